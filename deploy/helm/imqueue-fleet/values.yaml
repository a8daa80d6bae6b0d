# See README.md for details on every value.

# The imq-announcer and imqueue-cli images.
image:
  # Registry and owner, such as registry.example.com/team. Required.
  registry: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # Digests by image name, such as {imq-announcer: "sha256:..."}.
  digests: {}
  # Applies to all containers, including Redis. Leave empty for the Kubernetes default.
  pullPolicy: ""

# Objects are named RELEASE-broker and so on. Names can't be changed after installation.
# Names objects RELEASE-NAME-broker and labels them app.kubernetes.io/name=NAME.
nameOverride: ""
# Names objects FULLNAME-broker.
fullnameOverride: ""

# Brokers announce themselves to pods labeled imqueue-fleet=NAME. Defaults to the release name,
# with the overrides above. Two releases with the same fleet name and Secret form one fleet.
fleetName: ""

redis:
  # Redis 7 or later, or Valkey (valkey/valkey:9.1). Alpine won't work, because `drain` needs glibc.
  image: redis:7.4.12-bookworm
  # Message capacity per broker, in mb or gb.
  maxmemory: 256mb
  # Extra Redis arguments, such as [--loglevel, warning].
  extraArgs: []
  # Memory defaults to twice maxmemory (1.5 times without persistence), plus 64 MiB for `drain`.
  resources:
    requests: {cpu: 200m}
    limits: {cpu: 1}

announcer:
  # `sidecar`, or `module` to load unicaster.so into Redis.
  mode: sidecar
  # Resources for each sidecar and the init container.
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {cpu: 200m, memory: 64Mi}

# Resources for the dashboard and hooks.
cli:
  resources:
    requests: {cpu: 20m, memory: 96Mi}
    limits: {cpu: 500m, memory: 256Mi}

# The chart never sets `replicas`. For a fixed size, set minReplicas and maxReplicas to the same number.
autoscaling:
  # If disabled, the fleet keeps its size until you or KEDA scale it. A new fleet has one broker.
  enabled: true
  minReplicas: 3
  maxReplicas: 10
  # Target average CPU usage. Keep it below Redis's CPU limit.
  targetMillicores: 200
  # Target percentage of maxmemory. Leave room to absorb one broker's messages.
  targetMemoryPercent: 50
  # How long load must stay low before a broker is removed.
  scaleDownSeconds: 300

# How long a stopping broker has to move its messages, in seconds.
drainTimeout: 75

# How long a new broker must be ready before a rollout stops the next old one.
# If your services use `dns+`, add your DNS cache time.
minReadySeconds: 5

# How many brokers a node drain may evict at once.
podDisruptionBudget:
  enabled: true
  # A number or a percentage, such as 25%. The remaining brokers need room for the messages.
  maxUnavailable: 1
  # IfHealthyBudget or AlwaysAllow. Leave empty for the Kubernetes default.
  unhealthyPodEvictionPolicy: ""

auth:
  # A Secret with `password`, `keys` and, for the dashboard, `dashboard-password`.
  # If empty, the chart generates RELEASE-auth once, and never changes or deletes it.
  existingSecret: ""
  # Key names in the existing Secret.
  keyNames:
    password: password
    secondPassword: second-password
    keys: keys
    dashboardPassword: dashboard-password

# Gives each broker a volume with an append-only file. These values can't be changed after installation.
persistence:
  # Without it, a broker that crashes loses its waiting messages, scheduled jobs and dead letters.
  enabled: true
  # At least three times redis.maxmemory.
  size: 4Gi
  # Leave empty for the cluster's default StorageClass.
  storageClass: ""

# These values and the CA can't be changed after installation.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. After renewing with the same CA, run
  # `kubectl rollout restart` on the brokers before the old certificate expires, or drains will fail.
  existingSecret: ""
  # A DNS name in the certificate. It doesn't have to resolve.
  serverName: ""
  # Key names in the TLS Secret.
  keyNames:
    certificate: tls.crt
    privateKey: tls.key
    ca: ca.crt

# Other namespaces that run services. Each adds a sidecar and gets a copy of the generated Secret.
serviceNamespaces: []

# Only allows this fleet's pods to connect to Redis.
networkPolicy:
  enabled: false
  # Peers that can read the dashboard and metrics, such as Prometheus and KEDA, in `ingress.from` format.
  monitoringFrom: []

# Serves the dashboard, /metrics for Prometheus and /queues.json for KEDA.
dashboard:
  enabled: false

# Prometheus Operator resources. Enabling alerts also enables the PodMonitor, which enables the dashboard.
podMonitor:
  enabled: false
  labels: {}
alerts:
  enabled: false
  labels: {}
  # Base URL for runbook links: where your copy of docs/ is published, without the trailing "docs/".
  runbookBaseUrl: ""
  thresholds:
    # The share of a service's calls that may time out or be undeliverable.
    ImqueueCallsFailing: 0.1
    # The share of a queue's handlers that may throw or reject.
    ImqueueHandlersFailing: 0.1
    # The number of usable brokers that you need.
    ImqueueTooFewBrokers: 2

# The brokers' service account.
serviceAccount:
  annotations: {}

# Additions to the broker pod spec. Variables and mounts apply to Redis and the sidecars.
extraEnv: []
extraVolumeMounts: []
extraVolumes: []
extraInitContainers: []
# For example, redis_exporter. The PodMonitor scrapes any port named `metrics`.
extraContainers: []

# Broker scheduling. By default, brokers prefer separate nodes.
affinity: {}
# The chart adds the labelSelector.
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    matchLabelKeys: [pod-template-hash]

# Added to all objects and pods.
commonLabels: {}

# These apply to all pods. A high priority saves new brokers from waiting for a new node.
priorityClassName: ""
imagePullSecrets: []
nodeSelector: {}
tolerations: []
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  seccompProfile:
    type: RuntimeDefault
