# OpenTelemetry Collector (contrib): otelcol-contrib --config otel-collector.yaml
# Ships each line of the files. Threefold finds the text, time, level and fields in a line.
extensions:
  file_storage: # read positions and unsent lines survive a restart
    directory: /var/lib/otelcol/storage
    create_directory: true

receivers:
  file_log:
    include: [/var/log/app/*.log]
    preserve_leading_whitespaces: true # the indentation shows which lines belong to a stack trace
    start_at: beginning
    storage: file_storage
    retry_on_failure: {enabled: true, max_elapsed_time: 0} # waits while the queue is full

processors:
  transform: # removes the time of reading, which would replace the line's own
    log_statements:
      - set(log.observed_time_unix_nano, 0)

exporters:
  otlp_http:
    endpoint: http://127.0.0.1:5000
    retry_on_failure: {max_elapsed_time: 0} # by default it gives up after 5 minutes
    sending_queue: {storage: file_storage, block_on_overflow: true}
    # logs_endpoint: http://127.0.0.1:5000/v1/logs?tz=Europe/Berlin # for local times without an offset
    # headers: {Authorization: Bearer TOKEN}
    # tls: {ca_file: /etc/threefold/ca.pem} # for https:// with a private CA

service:
  extensions: [file_storage]
  pipelines:
    logs: {receivers: [file_log], processors: [transform], exporters: [otlp_http]}
