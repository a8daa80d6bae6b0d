# Prometheus alert rules for the metrics of `imqueue-udp-cluster serve`.
# `namespace` and `job` keep fleets apart. `max` merges the replicas of one `serve`.
# `runbook_url` is relative to the package. The chart prefixes it with `alerts.runbookBaseUrl`.
groups:
  - name: imqueue
    rules:
      - alert: ImqueueTooFewBrokers
        expr: max by (namespace, job) (imqueue_fleet_usable_brokers) < 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Usable brokers: {{ $value }}. Failover needs two."
          runbook_url: "docs/troubleshooting.md#imqueuetoofewbrokers"

      - alert: ImqueueBrokerUnusable
        expr: max by (namespace, job, broker) (imqueue_broker_up) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.broker }} is not accepting messages."
          runbook_url: "docs/troubleshooting.md#imqueuebrokerunusable"

      - alert: ImqueueBrokerNearlyFull
        expr: max by (namespace, job, broker) (imqueue_broker_memory_used_bytes / imqueue_broker_memory_max_bytes) > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.broker }} is using {{ $value | humanizePercentage }} of its maxmemory."
          runbook_url: "docs/troubleshooting.md#imqueuebrokernearlyfull"

      # Evaluated per broker, so it fires even if the consumers only miss one of them.
      - alert: ImqueueNoConsumer
        expr: max by (namespace, job, queue) (imqueue_queue_waiting_messages > 0 and imqueue_queue_consumers == 0)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Messages for {{ $labels.queue }} are waiting on a broker that no consumer reads."
          runbook_url: "docs/troubleshooting.md#imqueuenoconsumer"

      - alert: ImqueueOverdueMessages
        expr: max by (namespace, job, queue) (imqueue_queue_overdue_messages) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Delayed messages for {{ $labels.queue }} are overdue."
          runbook_url: "docs/troubleshooting.md#imqueueoverduemessages"

      - alert: ImqueueDeadLetters
        expr: max by (namespace, job, queue) (imqueue_queue_dead_letters) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }} has dead letters: messages whose handlers kept failing."
          runbook_url: "docs/troubleshooting.md#imqueuedeadletters"

      - alert: ImqueueQueueGrowing
        expr: max by (namespace, job, queue) (imqueue_fleet_waiting_messages > 100 and delta(imqueue_fleet_waiting_messages[5m]) > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.queue }} backlog has been growing for 10 minutes."
          runbook_url: "docs/troubleshooting.md#imqueuequeuegrowing"

      # The next two metrics come from your own processes, not from `serve`.
      # `for` matches the range, so a momentary burst of failures doesn't fire.
      - alert: ImqueueCallsFailing
        expr: >-
          sum by (namespace, queue) (rate(imqueue_manager_calls_total{outcome!="answered"}[3m]))
          / sum by (namespace, queue) (rate(imqueue_manager_calls_total[3m])) > 0.1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.queue }} are failing or timing out."
          runbook_url: "docs/troubleshooting.md#imqueuecallsfailing"

      - alert: ImqueueCallsSkipped
        expr: sum by (namespace, queue) (rate(imqueue_manager_queue_skipped_total[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }} is overloaded and is skipping calls that have waited too long."
          runbook_url: "docs/troubleshooting.md#imqueuecallsskipped"

      # The rules above can't fire for anything that `serve` can't see.
      - alert: ImqueueMonitoringIncomplete
        expr: >-
          max by (namespace, job) (imqueue_fleet_complete) == 0
          or (max by (namespace, job) (max_over_time(imqueue_fleet_complete[1h])) unless max by (namespace, job) (imqueue_fleet_complete))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "serve is down or cannot see all queues."
          runbook_url: "docs/troubleshooting.md#imqueuemonitoringincomplete"
