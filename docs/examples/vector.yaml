# Vector: vector --config vector.yaml
# Ships each line of the files. Threefold finds the text, time, level and fields in a line; the other members of an
# event become fields, too. Vector retries 408, 429 and 5xx without a limit.
sources:
  app:
    type: file
    include: [/var/log/app/*.log]

sinks:
  threefold:
    type: http
    inputs: [app]
    uri: http://127.0.0.1:5000/v1/ingest
    method: post
    encoding:
      codec: json
    framing:
      method: newline_delimited # sent as application/x-ndjson
    compression: gzip
    batch: # a small host refuses the default of 10 MB with 413, and Vector then drops the batch
      max_events: 1000
      max_bytes: 1000000
    buffer:
      type: disk # events survive a restart of Vector
      max_size: 268435488
      when_full: block
    healthcheck:
      uri: http://127.0.0.1:5000/livez
    # tls: # for https:// in both URIs, with a private CA
    #   ca_file: /etc/threefold/ca.pem
    # request:
    #   headers:
    #     Authorization: Bearer TOKEN
