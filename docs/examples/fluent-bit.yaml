# Fluent Bit: fluent-bit --config fluent-bit.yaml
# A batch has up to 2 MB, which may be over 10,000 short lines: set `[limits] batch_messages = 50000` in config.toml.
# Ships each line of the files; the other members of a record, such as those of a Kubernetes filter, become fields.
service:
  flush: 1

pipeline:
  inputs:
    - name: tail
      tag: app
      path: /var/log/app/*.log
      path_key: file
      db: /var/lib/fluent-bit/app.db # remembers how far each file was read

  outputs:
    - name: http
      match: "*"
      host: 127.0.0.1
      port: 5000
      uri: /v1/messages?msg_field=log&time_field=date
      format: json # an array, which every version sends as application/json
      json_date_key: date
      json_date_format: iso8601
      compress: gzip
      retry_limit: no_limits # 408, 429 and 5xx are sent again; after another 4xx the batch is dropped
      # tls: on # for a facade with HTTPS
      # tls.verify_hostname: on
      # tls.ca_file: /etc/threefold/ca.pem
      # header: Authorization Bearer TOKEN
