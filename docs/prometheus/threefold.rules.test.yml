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
              summary: "Only 2 replicas are in the in-sync set of a"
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
              summary: "Over 10,000 records of a are waiting for a replica's confirmation"
              description: "A replica is not keeping up with writes. Check its disk and the network between the nodes."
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
              description: "This forecast uses the last day's write rate. Free disk space, or set `[storage] retention_days` or `retention_gb`."
