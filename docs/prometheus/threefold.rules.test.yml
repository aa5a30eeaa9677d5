rule_files: [threefold.rules.yml]
evaluation_interval: 15s
tests:
  - name: a single host that is ready raises no alert
    interval: 15s
    input_series:
      - series: 'up{job="threefold-node", instance="a"}'
        values: "1x12"
      - series: 'threefold_node_state{instance="a", state="ready"}'
        values: "1x12"
    alert_rule_test:
      - eval_time: 2m
        alertname: ThreefoldLastNode
  - interval: 15s
    input_series:
      - series: 'up{job="threefold-node", instance="a"}'
        values: "1 1 1 0x9"
      - series: 'threefold_node_state{instance="a", state="ready"}'
        values: "1 1 1 stale _x8"
      - series: 'threefold_node_state{instance="b", state="ready"}'
        values: "1x12"
    alert_rule_test:
      - eval_time: 30s
        alertname: ThreefoldNodeDown
      - eval_time: 2m
        alertname: ThreefoldNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: threefold-node }
            exp_annotations:
              summary: "Logging node a is not responding"
              description: "Reads and writes continue while one node is up. Restart this one with `threefold cluster start N` or your service manager."
      - eval_time: 2m
        alertname: ThreefoldLastNode
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "At most one logging node is ready"
              description: "If the last node fails, reads and writes stop. New messages exist only on its disk."
  - interval: 15s
    input_series:
      - series: 'up{job="threefold-node", instance="a"}'
        values: "0x12"
    alert_rule_test:
      - eval_time: 1m
        alertname: ThreefoldLastNode
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "At most one logging node is ready"
              description: "If the last node fails, reads and writes stop. New messages exist only on its disk."
  - interval: 15s
    input_series:
      - series: 'up{job="threefold-node", instance="a"}'
        values: "1x16"
      - series: 'up{job="threefold-node", instance="b"}'
        values: "1x16"
      - series: 'up{job="threefold-node", instance="c"}'
        values: "1x4 0x11"
      - series: 'threefold_replica_in_sync{job="threefold-node", instance="a"}'
        values: "3x4 2x11"
      - series: 'threefold_replica_in_sync{job="threefold-node", instance="b"}'
        values: "3x16"
      - series: 'threefold_node_state{job="threefold-node", instance="a", state="ready"}'
        values: "1x4 0x11"
      - series: 'threefold_node_state{job="threefold-node", instance="b", state="ready"}'
        values: "1x16"
      - series: 'threefold_replica_unconfirmed_records{job="threefold-node", instance="a"}'
        values: "0x4 10001x11"
      - series: 'threefold_replica_unconfirmed_records{job="threefold-node", instance="b"}'
        values: "10001 0 10001 0 10001 0 10001 0 10001 0 10001 0 10001 0 10001 0 10000"
    alert_rule_test:
      - eval_time: 2m
        alertname: ThreefoldReplicaOutOfSync
      - eval_time: 2m30s
        alertname: ThreefoldReplicaOutOfSync
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: threefold-node }
            exp_annotations:
              summary: "Only 2 logging nodes are in the in-sync set of a"
              description: "A logging node is down, fenced or joining, so new messages have fewer copies. `threefold status` names the node and the reason."
      - eval_time: 2m
        alertname: ThreefoldNodeNotReady
      - eval_time: 2m30s
        alertname: ThreefoldNodeNotReady
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: threefold-node, state: ready }
            exp_annotations:
              summary: "Logging node a is running but not ready"
              description: "threefold_node_state has its state. See `threefold status` or its log for the reason."
      - eval_time: 2m
        alertname: ThreefoldRecordsUnconfirmed
      - eval_time: 2m30s
        alertname: ThreefoldRecordsUnconfirmed
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: threefold-node }
            exp_annotations:
              summary: "Over 10,000 records of a are waiting for another node's confirmation"
              description: "A logging node lags behind the writes. Check its disk and the network between the hosts."
  - interval: 5m
    input_series:
      - series: 'threefold_disk_full_seconds{job="threefold-node", instance="a"}'
        values: "1300000 777600x6"
      - series: 'threefold_disk_full_seconds{job="threefold-node", instance="b"}'
        values: "1300000x7"
    alert_rule_test:
      - eval_time: 10m
        alertname: ThreefoldDiskFillsUp
      - eval_time: 15m
        alertname: ThreefoldDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: threefold-node }
            exp_annotations:
              summary: "The disk of a will be full in about 9.0 days"
              description: "This forecast uses the last day's write rate. Free disk space, or set `[storage] retention_days` or `retention_gb`. With an archive, lower `[archive] local_gb` instead."
  - name: alert rules raise one alert for all facades, and none for a takeover or a healthy rule
    interval: 1m
    input_series:
      - series: 'threefold_alert_evaluators{instance="f"}'
        values: "1 0 1 1 1 0x10"
      - series: 'threefold_alert_broken{instance="f", rule="a"}'
        values: "0x4 1x10"
      - series: 'threefold_alert_broken{instance="g", rule="a"}'
        values: "0x4 1x10"
      - series: 'threefold_alert_broken{instance="f", rule="b"}'
        values: "0x15"
      - series: 'threefold_alert_lag_seconds{instance="f", rule="a"}'
        values: "0 90 0 0 0 90x10"
      - series: 'threefold_alert_deliveries_pending{instance="f", rule="a"}'
        values: "0 1 0 0 0 2x10"
      - series: 'threefold_alert_deliveries_failed{instance="f", rule="a"}'
        values: "0x4 1x10"
      - series: 'threefold_alert_missed_time_seconds{instance="f", rule="a"}'
        values: "0x4 300x10"
    alert_rule_test:
      - eval_time: 1m
        alertname: ThreefoldAlertsNotEvaluated
      - eval_time: 11m
        alertname: ThreefoldAlertsNotEvaluated
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "No messages node evaluates the alert rules"
              description: "Notifications wait until one does. `threefold status` has the reason."
      - eval_time: 1m
        alertname: ThreefoldAlertBroken
      - eval_time: 11m
        alertname: ThreefoldAlertBroken
        exp_alerts:
          - exp_labels: { severity: warning, rule: a }
            exp_annotations:
              summary: "The alert rule a cannot be evaluated"
              description: "`threefold alerts list` has the reason."
      - eval_time: 1m
        alertname: ThreefoldAlertLags
      - eval_time: 11m
        alertname: ThreefoldAlertLags
        exp_alerts:
          - exp_labels: { severity: warning, rule: a }
            exp_annotations:
              summary: "The alert rule a is over a minute behind the log"
              description: "Its notifications are late. Simplify its query, or find the source of the load."
      - eval_time: 1m
        alertname: ThreefoldAlertDeliveriesRetried
      - eval_time: 11m
        alertname: ThreefoldAlertDeliveriesRetried
        exp_alerts:
          - exp_labels: { severity: warning, rule: a }
            exp_annotations:
              summary: "Notifications of a do not reach a destination"
              description: "They are retried for a day. `threefold status` has the error."
      - eval_time: 4m
        alertname: ThreefoldAlertDeliveriesFailed
      - eval_time: 11m
        alertname: ThreefoldAlertDeliveriesFailed
        exp_alerts:
          - exp_labels: { severity: critical, rule: a }
            exp_annotations:
              summary: "Notifications of a were given up"
              description: "The rule's history shows which."
      - eval_time: 4m
        alertname: ThreefoldAlertMissedRecords
      - eval_time: 11m
        alertname: ThreefoldAlertMissedRecords
        exp_alerts:
          - exp_labels: { severity: warning, rule: a }
            exp_annotations:
              summary: "Retention removed records before a saw them"
              description: "Matches among them were not reported. Raise the retention limit, or remove the cause of the lag."
