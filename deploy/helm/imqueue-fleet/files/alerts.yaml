# Prometheus alert rules. `critical` means that delivery is failing, and `warning` that it soon may.
#
# The `imqueue_manager_*` metrics come from your own processes, and the other `imqueue_*` metrics
# from `imqueue-udp-cluster serve`. `namespace` and `job` keep fleets apart. `max` merges the
# replicas of one `serve`.
#
# The chart limits the fleet's metrics to its own job, sets the number at the end of an `expr` from
# `alerts.thresholds`, and prefixes each `runbook_url` with `alerts.runbookBaseUrl`.
groups:
  - name: imqueue
    rules:
      - alert: ImqueueNoBrokers
        expr: max by (namespace, job) (imqueue_fleet_usable_brokers) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No broker is accepting messages."
          runbook_url: "docs/troubleshooting.md#imqueuenobrokers"

      - alert: ImqueueTooFewBrokers
        expr: max by (namespace, job) (imqueue_fleet_usable_brokers) < 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Too few brokers are usable: {{ $value }}."
          runbook_url: "docs/troubleshooting.md#imqueuetoofewbrokers"

      # A sidecar still knows about its broker if `serve` has restarted or the fleet has scaled out.
      - alert: ImqueueBrokerMissing
        expr: >-
          max by (namespace, job) (imqueue_fleet_missing_brokers) > 0
          or sum by (namespace, job) (imq_announcer_redis_state{state=~"stopped|starting|loading|hanging|unreachable|refused"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Brokers that stopped without a drain and have not returned: {{ $value }}."
          runbook_url: "docs/troubleshooting.md#imqueuebrokermissing"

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
        expr: >-
          max by (namespace, job, queue) (
          (imqueue_queue_waiting_messages > 0 or imqueue_queue_leased_messages > 0) and imqueue_queue_consumers == 0)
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
        expr: max by (namespace, job, queue) (imqueue_fleet_waiting_messages > 100 and delta(imqueue_fleet_waiting_messages[5m]) >= 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.queue }} backlog has been growing or stuck for 10 minutes."
          runbook_url: "docs/troubleshooting.md#imqueuequeuegrowing"

      # An `error` is an answer from the service, so it doesn't count.
      # `for` matches the range, so a momentary burst of failures doesn't fire.
      - alert: ImqueueCallsFailing
        expr: >-
          sum by (namespace, queue) (rate(imqueue_manager_calls_total{outcome=~"failed|timeout"}[3m]))
          / sum by (namespace, queue) (rate(imqueue_manager_calls_total[3m])) > 0.1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.queue }} are timing out or cannot be delivered."
          runbook_url: "docs/troubleshooting.md#imqueuecallsfailing"

      # A failed backlog goes quiet after 90 seconds, until its last attempt 10 minutes later. The
      # range exceeds `for` so that this still fires before the first dead letter.
      # It takes a few failures, since a single one is already a large share of a quiet queue.
      - alert: ImqueueHandlersFailing
        expr: >-
          (sum by (namespace, queue) (increase(imqueue_manager_queue_failed_total[5m])) > 3)
          / sum by (namespace, queue) (increase(imqueue_manager_queue_handled_total[5m])) > 0.1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the handlers for {{ $labels.queue }} are failing."
          runbook_url: "docs/troubleshooting.md#imqueuehandlersfailing"

      # `increase` needs two samples, so it misses timeouts before a process's first scrape or during
      # a gap. The rest of the rule covers those: a counter above 0 that's new or has changed.
      - alert: ImqueueHandlersTimingOut
        expr: >-
          sum by (namespace, queue) (increase(imqueue_manager_queue_timeouts_total[5m]) > 0
          or (imqueue_manager_queue_timeouts_total > 0
          unless imqueue_manager_queue_timeouts_total == last_over_time(imqueue_manager_queue_timeouts_total[15m] offset 5m)))
        labels:
          severity: warning
        annotations:
          summary: "Handlers for {{ $labels.queue }} are running longer than handlerTimeout."
          runbook_url: "docs/troubleshooting.md#imqueuehandlerstimingout"

      - alert: ImqueueCallsSkipped
        expr: sum by (namespace, queue) (rate(imqueue_manager_queue_skipped_total[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.queue }} is overloaded and is skipping calls that have waited too long."
          runbook_url: "docs/troubleshooting.md#imqueuecallsskipped"

      # Workers that share a port take turns answering, so each scrape only sees one of them.
      - alert: ImqueueMetricsPortShared
        expr: >-
          count by (namespace, job, instance) (last_over_time(imqueue_manager_ready{worker!=""}[5m]))
          > count by (namespace, job, instance) (imqueue_manager_ready{worker!=""})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Several processes share {{ $labels.instance }}, so their metrics are incomplete."
          runbook_url: "docs/troubleshooting.md#imqueuemetricsportshared"

      # The fleet's rules can't fire for anything that `serve` can't see. `absent` covers a `serve`
      # that was never scraped or has been gone for over a day.
      - alert: ImqueueMonitoringIncomplete
        expr: >-
          max by (namespace, job) (imqueue_fleet_complete) == 0
          or (max by (namespace, job) (max_over_time(imqueue_fleet_complete[1d])) unless max by (namespace, job) (imqueue_fleet_complete))
          or on () absent(imqueue_fleet_complete)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "serve is down or cannot see all queues."
          runbook_url: "docs/troubleshooting.md#imqueuemonitoringincomplete"
