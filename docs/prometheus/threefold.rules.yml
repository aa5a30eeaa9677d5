groups:
  - name: threefold
    rules:
      - alert: ThreefoldNodeDown
        expr: up{job="threefold-node"} == 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "Logging node {{ $labels.instance }} is not responding"
          description: "Reads and writes continue while one node is up. Restart this one with `threefold cluster start N` or your service manager."
      - alert: ThreefoldLastNode
        expr: (count(threefold_node_state{state="ready"} == 1) or vector(0)) < 2 unless on() (count(up{job="threefold-node"}) == 1 and on() (threefold_node_state{state="ready"} == 1 and on(instance) up == 1))
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "At most one logging node is ready"
          description: "If the last node fails, reads and writes stop. New messages exist only on its disk."
      - alert: ThreefoldNodeNotReady
        expr: threefold_node_state{state="ready"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Logging node {{ $labels.instance }} is running but not ready"
          description: "threefold_node_state has its state. See `threefold status` or its log for the reason."
      - alert: ThreefoldReplicaOutOfSync
        expr: threefold_replica_in_sync < on() group_left() count(up{job="threefold-node"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value }} logging nodes are in the in-sync set of {{ $labels.instance }}"
          description: "A logging node is down, fenced or joining, so new messages have fewer copies. `threefold status` names the node and the reason."
      - alert: ThreefoldRecordsUnconfirmed
        expr: threefold_replica_unconfirmed_records > 10000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Over 10,000 records of {{ $labels.instance }} are waiting for another node's confirmation"
          description: "A logging node lags behind the writes. Check its disk and the network between the hosts."
      - alert: ThreefoldMembersDisagree
        expr: max(threefold_hazelcast_members) - min(threefold_hazelcast_members) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The nodes see Hazelcast clusters of different sizes"
          description: "The network is split, or a member hangs. No message is at risk: the map is refilled from the journals."
      - alert: ThreefoldRequestsFail
        expr: sum(rate(threefold_http_requests_total{status=~"5.."}[5m])) / sum(rate(threefold_http_requests_total[5m])) > 0.01
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "More than 1 % of requests are failing"
          description: "The server logs the reason for each failure with its request_id."
      - alert: ThreefoldOverload
        expr: sum by (instance) (rate(threefold_http_refused_total[1m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Server {{ $labels.instance }} is rejecting requests because its queue is full"
          description: "Clients get 503 with Retry-After. Add servers, or find the source of the load."
      - alert: ThreefoldRegistryDown
        expr: sum by (instance) (rate(threefold_registry_lookups_total{outcome!="answered"}[1m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Server {{ $labels.instance }} cannot reach any registry"
          description: "It keeps using the last node list, and will not notice nodes that join or leave."
      - alert: ThreefoldMapMissed
        expr: sum(rate(threefold_map_appends_missed_total[5m])) > 0.1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Writes to the Hazelcast map are failing"
          description: "Puts fail or take over 0.1 s. No message is at risk. Check the Hazelcast members."
      - alert: ThreefoldDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(threefold_journal_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 commit latency of {{ $labels.instance }} is over 0.25 s"
          description: "A slow disk delays every write, and a node that confirms nothing for 0.25 s is fenced."
      - alert: ThreefoldWarnings
        expr: threefold_warnings > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Server {{ $labels.instance }} has {{ $value }} warnings about the cluster"
          description: "`threefold status` lists them. They concern clocks, disks, sealing, the Hazelcast map, alerts or open ports."
      - alert: ThreefoldDiskFillsUp
        expr: threefold_disk_full_seconds / 86400 < 14
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full in about {{ printf \"%.1f\" $value }} days"
          description: "This forecast uses the last day's write rate. Free disk space, or set `[storage] retention_days` or `retention_gb`. With an archive, lower `[archive] local_gb` instead."
      - alert: ThreefoldAlertsNotEvaluated
        expr: max(threefold_alert_evaluators) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No messages node evaluates the alert rules"
          description: "Notifications wait until one does. `threefold status` has the reason."
      - alert: ThreefoldAlertBroken
        expr: max by (rule) (threefold_alert_broken) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The alert rule {{ $labels.rule }} cannot be evaluated"
          description: "`threefold alerts list` has the reason."
      - alert: ThreefoldAlertLags
        expr: max by (rule) (threefold_alert_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The alert rule {{ $labels.rule }} is over a minute behind the log"
          description: "Its notifications are late. Simplify its query, or find the source of the load."
      - alert: ThreefoldAlertDeliveriesRetried
        expr: max by (rule) (threefold_alert_deliveries_pending) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Notifications of {{ $labels.rule }} do not reach a destination"
          description: "They are retried for a day. `threefold status` has the error."
      - alert: ThreefoldAlertDeliveriesFailed
        expr: max by (rule) (threefold_alert_deliveries_failed) > 0
        labels: { severity: critical }
        annotations:
          summary: "Notifications of {{ $labels.rule }} were given up"
          description: "The rule's history shows which."
      - alert: ThreefoldAlertMissedRecords
        expr: max by (rule) (threefold_alert_missed_time_seconds > 0) > time() - 86400
        labels: { severity: warning }
        annotations:
          summary: "Retention removed records before {{ $labels.rule }} saw them"
          description: "Matches among them were not reported. Raise the retention limit, or remove the cause of the lag."
