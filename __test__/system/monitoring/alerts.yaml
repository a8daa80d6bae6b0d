# Input for `promtool test rules`, which checks the real thresholds and durations. The "bad" fleet is
# just over each limit and the "good" one is just under, although they share broker and queue names.
# dashboards.spec.js adds the rules and the `job` labels of each installation.
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'imqueue_fleet_usable_brokers{namespace="bad"}', values: 1x40}
      - {series: 'imqueue_fleet_usable_brokers{namespace="good"}', values: 2x40}
      - {series: 'imqueue_fleet_complete{namespace="bad"}', values: 0x40}
      - {series: 'imqueue_fleet_complete{namespace="good"}', values: 1x40}
      - {series: 'imqueue_broker_up{namespace="bad", broker="b"}', values: 0x40}
      - {series: 'imqueue_broker_up{namespace="good", broker="b"}', values: 1x40}
      - {series: 'imqueue_broker_memory_used_bytes{namespace="bad", broker="b"}', values: 81x40}
      - {series: 'imqueue_broker_memory_used_bytes{namespace="good", broker="b"}', values: 79x40}
      - {series: 'imqueue_broker_memory_max_bytes{namespace="bad", broker="b"}', values: 100x40}
      - {series: 'imqueue_broker_memory_max_bytes{namespace="good", broker="b"}', values: 100x40}
      - {series: 'imqueue_queue_waiting_messages{namespace="bad", broker="b", queue="q"}', values: 5x40}
      - {series: 'imqueue_queue_waiting_messages{namespace="good", broker="b", queue="q"}', values: 5x40}
      - {series: 'imqueue_queue_consumers{namespace="bad", broker="b", queue="q"}', values: 0x40}
      - {series: 'imqueue_queue_consumers{namespace="good", broker="b", queue="q"}', values: 1x40}
      - {series: 'imqueue_queue_overdue_messages{namespace="bad", broker="b", queue="q"}', values: 1x40}
      - {series: 'imqueue_queue_overdue_messages{namespace="good", broker="b", queue="q"}', values: 0x40}
      - {series: 'imqueue_queue_dead_letters{namespace="bad", broker="b", queue="q"}', values: 1x40}
      - {series: 'imqueue_queue_dead_letters{namespace="good", broker="b", queue="q"}', values: 0x40}
      - {series: 'imqueue_fleet_waiting_messages{namespace="bad", queue="q"}', values: 0+50x40}
      - {series: 'imqueue_fleet_waiting_messages{namespace="bad", queue="stuck"}', values: 101x40}
      - {series: 'imqueue_fleet_waiting_messages{namespace="good", queue="q"}', values: 5000-1x40}
      - {series: 'imqueue_manager_queue_skipped_total{namespace="bad", queue="q"}', values: 0x20 0+5x20}
      - {series: 'imqueue_manager_queue_skipped_total{namespace="good", queue="q"}', values: 0x10 70x30}
      - {series: 'imqueue_manager_calls_total{namespace="bad", queue="q", outcome="answered"}', values: 0+89x40}
      - {series: 'imqueue_manager_calls_total{namespace="bad", queue="q", outcome="failed"}', values: 0+5x40}
      - {series: 'imqueue_manager_calls_total{namespace="bad", queue="q", outcome="timeout"}', values: 0+6x40}
      - {series: 'imqueue_manager_calls_total{namespace="good", queue="q", outcome="answered"}', values: 0+91x40}
      - {series: 'imqueue_manager_calls_total{namespace="good", queue="q", outcome="failed"}', values: 0+9x40}
      - {series: 'imqueue_manager_calls_total{namespace="good", queue="sign-in", outcome="error"}', values: 0+50x40}
      # One burst of timeouts, which is still within the range when the alerts are checked.
      - {series: 'imqueue_manager_calls_total{namespace="good", queue="burst", outcome="timeout"}', values: 0x27 500x12}
      - {series: 'imqueue_manager_queue_handled_total{namespace="bad", queue="q"}', values: 0+100x40}
      - {series: 'imqueue_manager_queue_failed_total{namespace="bad", queue="q"}', values: 0+11x40}
      - {series: 'imqueue_manager_queue_handled_total{namespace="good", queue="q"}', values: 0+100x40}
      - {series: 'imqueue_manager_queue_failed_total{namespace="good", queue="q"}', values: 0+9x40}
      - {series: 'imqueue_manager_queue_timeouts_total{namespace="bad", queue="q"}', values: 0x26 1x13}
      - {series: 'imqueue_manager_queue_timeouts_total{namespace="good", queue="q"}', values: 0x23 1x16}
      # Two workers take turns, and a worker is replaced.
      - {series: 'imqueue_manager_ready{namespace="bad", worker="1"}', values: 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale}
      - {series: 'imqueue_manager_ready{namespace="bad", worker="2"}', values: stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1}
      - {series: 'imqueue_manager_ready{namespace="good", worker="1"}', values: 1x20 stale}
      - {series: 'imqueue_manager_ready{namespace="good", worker="2"}', values: _x21 1x20}
      # After a restart, `serve` no longer knows that a broker is missing, but its sidecar does.
      - {series: 'imqueue_fleet_missing_brokers{namespace="bad"}', values: 0x40}
      - {series: 'imq_announcer_redis_state{namespace="bad", state="stopped"}', values: 1x40}
      - {series: 'imq_announcer_redis_state{namespace="good", state="leaving"}', values: 1x40}
      - {series: 'imq_announcer_redis_state{namespace="good", state="loading"}', values: 0x26 1x3 0x10}
      - {series: 'imqueue_fleet_complete{namespace="gone"}', values: 1x5}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: []}
      - expr: count without (alertstate, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="ImqueueTooFewBrokers", namespace="bad"}'}
          - {value: 1, labels: '{alertname="ImqueueBrokerUnusable", namespace="bad", broker="b"}'}
          - {value: 1, labels: '{alertname="ImqueueBrokerNearlyFull", namespace="bad", broker="b"}'}
          - {value: 1, labels: '{alertname="ImqueueNoConsumer", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueOverdueMessages", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueDeadLetters", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueQueueGrowing", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueQueueGrowing", namespace="bad", queue="stuck"}'}
          - {value: 1, labels: '{alertname="ImqueueCallsFailing", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueCallsSkipped", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueMonitoringIncomplete", namespace="bad"}'}
          - {value: 1, labels: '{alertname="ImqueueMonitoringIncomplete", namespace="gone"}'}
          - {value: 1, labels: '{alertname="ImqueueHandlersFailing", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueHandlersTimingOut", namespace="bad", queue="q"}'}
          - {value: 1, labels: '{alertname="ImqueueMetricsPortShared", namespace="bad"}'}
          - {value: 1, labels: '{alertname="ImqueueBrokerMissing", namespace="bad"}'}

  # A `serve` that's gone keeps raising one alert, even once its last sample is out of range.
  - interval: 1m
    input_series:
      - {series: 'imqueue_fleet_complete{namespace="gone"}', values: 1x5}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 3h, exp_samples: [{value: 1, labels: '{}'}]}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 25h, exp_samples: [{value: 1, labels: '{}'}]}

  # A backlog of 2,000 fails on the default schedule: three times in 13 seconds, then after 71 and
  # 671. One worker was already being scraped, and the other started with the backlog.
  - interval: 1m
    input_series:
      - {series: 'imqueue_manager_queue_handled_total{queue="running"}', values: 0 6000 8000x9 10000}
      - {series: 'imqueue_manager_queue_failed_total{queue="running"}', values: 0 6000 8000x9 10000}
      - {series: 'imqueue_manager_queue_handled_total{queue="new"}', values: _ 6000 8000x9 10000}
      - {series: 'imqueue_manager_queue_failed_total{queue="new"}', values: _ 6000 8000x9 10000}
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertname="ImqueueHandlersFailing", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{value: 1, labels: '{queue="running"}'}, {value: 1, labels: '{queue="new"}'}]

  # On three quiet queues, one, two and four jobs succeed on their first retry.
  - interval: 1m
    input_series:
      - {series: 'imqueue_manager_queue_handled_total{queue="one"}', values: 0x5 2x10}
      - {series: 'imqueue_manager_queue_failed_total{queue="one"}', values: 0x5 1x10}
      - {series: 'imqueue_manager_queue_handled_total{queue="two"}', values: 0x5 4x10}
      - {series: 'imqueue_manager_queue_failed_total{queue="two"}', values: 0x5 2x10}
      - {series: 'imqueue_manager_queue_handled_total{queue="four"}', values: 0x5 8x10}
      - {series: 'imqueue_manager_queue_failed_total{queue="four"}', values: 0x5 4x10}
    promql_expr_test:
      - expr: count by (queue) (last_over_time(ALERTS{alertname="ImqueueHandlersFailing", alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: [{value: 1, labels: '{queue="four"}'}]

  # A single timeout raises the alert for 5 minutes, even if it precedes the first scrape, falls
  # in a gap between scrapes, or is followed by an exit. An old one doesn't raise it again.
  - interval: 1m
    input_series:
      - {series: 'imqueue_manager_queue_timeouts_total{queue="first"}', values: 0x29 1x20}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="new"}', values: _x30 1x20}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="exited"}', values: 0x29 1 stale}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="gap"}', values: 0x21 stale _x7 1x20}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="never"}', values: _x30 0x20}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="unscraped"}', values: 3x19 stale _x9 3x20}
      - {series: 'imqueue_manager_queue_timeouts_total{queue="restarted"}', values: 3x29 0x20}
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertname="ImqueueHandlersTimingOut", alertstate="firing"})
        eval_time: 32m
        exp_samples:
          - {value: 1, labels: '{queue="first"}'}
          - {value: 1, labels: '{queue="new"}'}
          - {value: 1, labels: '{queue="exited"}'}
          - {value: 1, labels: '{queue="gap"}'}
      - {expr: 'ALERTS{alertname="ImqueueHandlersTimingOut"}', eval_time: 36m, exp_samples: []}
