# README.md explains each value.

# The images imq-announcer and imqueue-cli.
image:
  # Required: their registry and owner, such as registry.example.com/team.
  registry: ""
  # Default: the appVersion of the chart.
  tag: ""
  # By the name of the image, such as {imq-announcer: "sha256:..."}.
  digests: {}
  # For all containers, also Redis. Default: that of Kubernetes.
  pullPolicy: ""

# Objects are named RELEASE-broker and so on. An upgrade cannot change these values.
# With nameOverride, they are named RELEASE-NAME-broker, and have the label app.kubernetes.io/name=NAME.
nameOverride: ""
# With fullnameOverride, they are named FULLNAME-broker.
fullnameOverride: ""

# Brokers announce themselves to the pods with the label imqueue-fleet=NAME. Default: the name of the release,
# with the overrides above. Two releases with the same name and Secret are one fleet.
fleetName: ""

redis:
  # Redis 7 or newer, or Valkey: valkey/valkey:9.1. `drain` runs in it and needs glibc, so not Alpine.
  image: redis:7.4.12-bookworm
  # In mb or gb.
  maxmemory: 256mb
  # More settings, such as [--maxclients, "40000"].
  extraArgs: []
  # The default memory is 1.5 times maxmemory (twice with persistence), plus 64 MiB for `drain`.
  resources:
    requests: {cpu: 200m}
    limits: {cpu: 1}

announcer:
  # `sidecar`, or `module` for unicaster.so inside Redis.
  mode: sidecar
  # For each sidecar, and for the init container.
  resources:
    requests: {cpu: 10m, memory: 16Mi}
    limits: {cpu: 200m, memory: 64Mi}

# For the dashboard and the hooks.
cli:
  resources:
    requests: {cpu: 20m, memory: 96Mi}
    limits: {cpu: 500m, memory: 256Mi}

# The chart never sets `replicas`. For a fixed size, set minReplicas and maxReplicas to the same number.
autoscaling:
  # Without the autoscaler, the fleet keeps its size until you or KEDA change it. A new fleet has one broker.
  enabled: true
  minReplicas: 3
  maxReplicas: 10
  # The average of the brokers. Keep it below their CPU limit.
  targetMillicores: 200
  # Of maxmemory. The other brokers must have room for the messages of one.
  targetMemoryPercent: 50
  # How long the load must be low before a broker leaves.
  scaleDownSeconds: 300

# Seconds that a stopping broker has to move its messages.
drainTimeout: 75

# Seconds that a new broker must be ready before a rollout stops the next old one.
# If services find the brokers by `dns+`, add the time for which your DNS caches.
minReadySeconds: 5

# How many brokers a node drain may evict at once.
podDisruptionBudget:
  enabled: true
  # A number, or a share such as 25%. The other brokers must have room for their messages.
  maxUnavailable: 1
  # IfHealthyBudget or AlwaysAllow. Default: that of Kubernetes.
  unhealthyPodEvictionPolicy: ""

auth:
  # A Secret with `password`, `keys` and, for the dashboard, `dashboard-password`.
  # Default: the chart generates RELEASE-auth once, and never changes or deletes it.
  existingSecret: ""
  # The names of the keys in the existing Secret.
  keyNames:
    password: password
    secondPassword: second-password
    keys: keys
    dashboardPassword: dashboard-password

# AOF on a volume for each broker. An upgrade cannot change these values.
persistence:
  enabled: false
  size: 4Gi
  storageClass: ""

# An upgrade cannot change these values, or the CA.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. After a renewal by the same CA, run `kubectl rollout restart`
  # on the brokers. Do so before the old certificate expires: `drain` checks it.
  existingSecret: ""
  # A DNS name of the certificate. It need not resolve.
  serverName: ""
  # The names of the keys in that Secret.
  keyNames:
    certificate: tls.crt
    privateKey: tls.key
    ca: ca.crt

# Other namespaces with services. Each adds a sidecar to the brokers, and gets a copy of the generated Secret.
serviceNamespaces: []

# Lets only the pods of this fleet connect to Redis.
networkPolicy:
  enabled: false
  # Who may read the dashboard and the metrics, such as Prometheus and KEDA. A list as in `ingress.from`.
  monitoringFrom: []

# The web page, /metrics for Prometheus and /queues.json for KEDA.
dashboard:
  enabled: false

# For the Prometheus Operator. Alerts imply the PodMonitor, which implies the dashboard.
podMonitor:
  enabled: false
  labels: {}
alerts:
  enabled: false
  labels: {}
  # Where your copy of the folder docs/ is published, without "docs/". Each alert links to its section there.
  runbookBaseUrl: ""

# That of the brokers.
serviceAccount:
  annotations: {}

# For the pods of the brokers, as in a pod spec. Redis and the sidecars get the variables and the mounts.
extraEnv: []
extraVolumeMounts: []
extraVolumes: []
extraInitContainers: []
# Such as redis_exporter. The PodMonitor scrapes a port with the name `metrics`.
extraContainers: []

# For the brokers. The default affinity prefers a node without a broker.
affinity: {}
# The chart adds the labelSelector.
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    matchLabelKeys: [pod-template-hash]

# For all objects and pods.
commonLabels: {}

# For all pods. With a high priority, a new broker need not wait for a new node.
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
