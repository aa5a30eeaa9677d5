groups:
  - name: threefold
    rules:
      - alert: ThreefoldNodeDown
        expr: up{job="threefold-node"} == 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "Logging node {{ $labels.instance }} does not answer"
          description: "Messages are still read and written as long as one node lives. Start it again: `python -m scripts.cluster start N`."
      - alert: ThreefoldLastNode
        expr: (count(threefold_node_state{state="ready"} == 1) or vector(0)) < 2
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "At most one logging node is ready"
          description: "Without one nothing is read or written; what only it has is at risk with its disk."
      - alert: ThreefoldNodeNotReady
        expr: threefold_node_state{state="ready"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Logging node {{ $labels.instance }} answers and cannot serve"
          description: "Its state is in threefold_node_state; the page, /v1/cluster and its log say why."
      - alert: ThreefoldReplicaOutOfSync
        expr: threefold_replica_in_sync < on() group_left() count(up{job="threefold-node"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Only {{ $value }} replicas are in the in-sync set of {{ $labels.instance }}"
          description: "A logging node is down, was fenced or is joining: records are acknowledged without it, so not any two nodes may die now. The page says which one, and why."
      - alert: ThreefoldRecordsUnconfirmed
        expr: threefold_replica_unconfirmed_records > 10000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Over 10,000 records of {{ $labels.instance }} wait for another replica to confirm them"
          description: "A replica confirms more slowly than records are accepted: look at its disk and at the network between the nodes."
      - alert: ThreefoldMembersDisagree
        expr: max(threefold_hazelcast_members) - min(threefold_hazelcast_members) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The nodes see Hazelcast clusters of different sizes"
          description: "The network is cut between them, or a member hangs. No message is at risk: the map is refilled from the journals."
      - alert: ThreefoldRequestsFail
        expr: sum(rate(threefold_http_requests_total{status=~"5.."}[5m])) / sum(rate(threefold_http_requests_total[5m])) > 0.01
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "More than 1 of 100 requests fail"
          description: "The facade's log has the reason of each, under its request_id."
      - alert: ThreefoldOverload
        expr: sum by (instance) (rate(threefold_http_refused_total[1m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Facade {{ $labels.instance }} refuses requests, because too many wait"
          description: "Clients get 503 with Retry-After; add facades, or find out who sends so much."
      - alert: ThreefoldRegistryDown
        expr: sum by (instance) (rate(threefold_registry_lookups_total{outcome!="answered"}[1m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "No registry answers facade {{ $labels.instance }}"
          description: "It goes on with the last good answer; nodes that come or go meanwhile are not noticed."
      - alert: ThreefoldMapMissed
        expr: sum(rate(threefold_map_appends_missed_total[5m])) > 0.1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The map does not take what the journals take"
          description: "Puts of occasional posts fail or take over 0.1 s. No message is at risk. Check the Hazelcast members."
      - alert: ThreefoldDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(threefold_journal_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "1 of 100 commits on {{ $labels.instance }} takes over 0.25 s"
          description: "A replica that confirms nothing for 0.25 s is fenced; a slow disk makes each message slow."
      - alert: ThreefoldWarnings
        expr: threefold_warnings > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Facade {{ $labels.instance }} has {{ $value }} warnings about the cluster"
          description: "The page and `/v1/cluster` have their sentences: clocks, disks, Hazelcast members, open ports."
      - alert: ThreefoldDiskFillsUp
        expr: threefold_disk_full_seconds / 86400 < 14
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full in about {{ printf \"%.1f\" $value }} days"
          description: "If messages keep arriving as in the last day. Make room, or set `[storage] retention_days` or `retention_gb`."
