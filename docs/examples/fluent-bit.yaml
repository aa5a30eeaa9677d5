# Fluent Bit: fluent-bit --config fluent-bit.yaml
# Ships each line of the files. Threefold finds the text, time, level and fields in a line; the other members of a
# record, such as those of a Kubernetes filter, become fields, too.
service:
  flush: 1
  scheduler.cap: 30 # seconds between retries, at most; by default 2,000
  storage.path: /var/lib/fluent-bit/buffer

pipeline:
  inputs:
    - name: tail
      tag: app
      path: /var/log/app/*.log
      path_key: file
      read_from_head: true # also the lines that a file had before the first start
      buffer_max_size: 1M # by default, a line of over 32 kB ends the reading of its file
      truncate_long_lines: true # keeps the start of a longer line; remove this for a version before 4.2
      skip_long_lines: true
      db: /var/lib/fluent-bit/app.db # remembers how far each file was read
      storage.type: filesystem # lines that are read but not yet sent survive a restart

  outputs:
    - name: http
      match: "*"
      host: 127.0.0.1
      port: 5000
      uri: /v1/ingest # add ?tz=Europe/Berlin if the files have local times without an offset
      format: json
      json_date_key: false # omits the time of reading; remove this if a parser takes the time out of the line
      compress: gzip
      retry_limit: no_limits # by default 1; 408, 429 and 5xx are sent again, but not another 4xx
      storage.total_limit_size: 1G # beyond it, the oldest lines are dropped
      log_response_payload: false
      # tls: on # for a facade with HTTPS
      # tls.verify_hostname: on
      # tls.ca_file: /etc/threefold/ca.pem
      # header: Authorization Bearer TOKEN
