image:
  # Registry and owner of the images imq-announcer and imqueue-cli.
  registry: imqueue
  # Default: the appVersion of the chart.
  tag: ""

redis:
  # Redis 6.2 or newer, or Valkey: valkey/valkey:9.1. `drain` runs in it and needs glibc, so not Alpine.
  image: redis:7.4.12-bookworm
  # In mb or gb. The container gets 1.5 times as much memory (twice with persistence), and 64 MiB for `drain`.
  maxmemory: 640mb
  # The CPU request. Redis uses one core at most.
  cpu: 1

# For a fixed size, set both to the same number. Otherwise you need the Metrics Server.
autoscaling:
  minReplicas: 2
  maxReplicas: 10

# `sidecar`, or `module` for unicaster.so inside Redis.
announcer: sidecar

# Seconds that a stopping broker has to move its messages.
drainTimeout: 75

auth:
  # A Secret with `password` and `keys`. Default: the chart generates one, and keeps it after an uninstall.
  existingSecret: ""
  # Rotates the generated password and key, in three upgrades: add, switch, done.
  rotation: done

# AOF on a volume for each broker. Size and class cannot be changed by an upgrade.
persistence:
  enabled: false
  # Runs brokers with and without persistence, while you switch it on or off.
  migrate: false
  size: 4Gi
  storageClass: ""

# Services need @imqueue/core 3.5 or newer. A running fleet cannot switch TLS, or change its CA or serverName.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. After a renewal by the same CA, run `kubectl rollout restart`
  # on the brokers. Do so before the old certificate expires: `drain` checks it.
  existingSecret: ""
  # A DNS name of the certificate. It need not resolve.
  serverName: ""

# Other namespaces with services. Each adds a sidecar to the brokers, and gets a copy of the generated Secret.
serviceNamespaces: []

# Lets only pods of this fleet connect to Redis. Metrics and dashboard stay open.
networkPolicy:
  enabled: false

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

# Skips the upgrade checks for this one revision. A refused upgrade names the number.
forceRevision: 0

# For all pods.
imagePullSecrets: []
nodeSelector: {}
tolerations: []
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  seccompProfile:
    type: RuntimeDefault
