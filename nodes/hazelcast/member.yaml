# Configuration of the Hazelcast member of a logging node. `${…}` is set on the command line by nodes/hazelcast/member_process.py.
# The cluster's name is in the variable HZ_CLUSTERNAME. What is not here has Hazelcast's default.
hazelcast:
  network:
    public-address: "${threefold.address}"
    port:
      port: ${threefold.port}
      auto-increment: false
    interfaces:
      enabled: true
      interfaces:
        - ${threefold.host}
    join:
      auto-detection:
        enabled: false
      tcp-ip:
        enabled: true
        member-list:
          - ${threefold.members}
    rest-api: # for GET /hazelcast/health, which tells the node whether its member serves
      enabled: true
      endpoint-groups:
        CLUSTER_READ:
          enabled: false
  # The default lists refuse classes that are known from attacks. A list of our own would have to allow every exception
  # that members send each other: without them a call that meets a migration hangs for two minutes.
  serialization:
    java-serialization-filter:
      defaults-disabled: false
  map:
    messages-map:
      backup-count: 2 # each of three members has all messages
      merge-policy: # after a split, the union of both sides could exceed the heap and bring back erased messages
        class-name: DiscardMergePolicy
      eviction: # a last resort; the feeder removes the oldest messages before this limit is reached
        eviction-policy: LRU
        max-size-policy: PER_PARTITION
        size: ${threefold.partition_messages}
  metrics: # for Management Center's charts; they cost an idle member 0.002 cores and 8 MB
    enabled: true
    jmx:
      enabled: false
  properties:
    hazelcast.socket.bind.any: false # listen at the configured address only
    hazelcast.phone.home.enabled: false
    # Periodic tasks that only write logs and statistics; the node checks the health of its member.
    hazelcast.health.monitoring.level: "OFF"
    hazelcast.network.stats.refresh.interval.seconds: 60
    hazelcast.partition.count: ${threefold.partitions}
    # Checked every 5 s, so a member that hangs is removed within a minute.
    hazelcast.max.no.heartbeat.seconds: 55
    # Compare backups with their owners every 5 minutes instead of 30 s; the feeder audits the map after each failover.
    hazelcast.partition.backup.sync.interval: 300
    # Look for the other side of a split every 5 s, instead of after 300 s and then every 120 s.
    hazelcast.merge.first.run.delay.seconds: 5
    hazelcast.merge.next.run.delay.seconds: 5
    hazelcast.wait.seconds.before.join: 0 # the default adds 5 s to every launch
