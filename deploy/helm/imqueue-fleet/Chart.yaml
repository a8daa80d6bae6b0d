apiVersion: v2
name: imqueue-fleet
description: Redis brokers for @imqueue, with signed service discovery, autoscaling and drain
version: 0.1.0-rc.1
appVersion: 0.1.0-rc.1
# Required for native sidecars and per-container autoscaling metrics.
kubeVersion: ">=1.30.0-0"
