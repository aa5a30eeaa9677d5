# A Loki for the comparison: `loki -config.file=loki.yaml -config.expand-env`, in an empty folder.
auth_enabled: true # Each run has its own tenants.
analytics: { reporting_enabled: false }
server:
  http_listen_address: 127.0.0.1
  http_listen_port: ${HTTP_PORT:-3100}
  grpc_listen_address: 127.0.0.1
  grpc_listen_port: ${GRPC_PORT:-9095}
  log_level: error
common:
  instance_addr: 127.0.0.1
  path_prefix: data
  replication_factor: 1
  ring: { kvstore: { store: inmemory } }
  storage: { filesystem: { chunks_directory: data/chunks, rules_directory: data/rules } }
memberlist: { bind_addr: [127.0.0.1], bind_port: 0, advertise_addr: 127.0.0.1 }
schema_config:
  configs:
    - { from: 2025-01-01, store: tsdb, object_store: filesystem, schema: v13, index: { prefix: index_, period: 24h } }
ingester:
  lifecycler: { min_ready_duration: 0s }
  wal: { enabled: false }
  query_store_max_look_back_period: -1ns # no limit, because the streams have a fixed time in the past
querier: { query_ingesters_within: 0s }
limits_config: { reject_old_samples: false }
# Sharding rewrites queries, and a cache may answer them. The comparison is with the engine itself.
query_range:
  parallelise_shardable_queries: false
  cache_index_stats_results: false
  cache_series_results: false
  cache_label_results: false
  cache_volume_results: false
