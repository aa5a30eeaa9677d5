# Vector: vector --config vector.yaml
# Ships each line of the files. Threefold joins stack traces, and finds the text, time, level and fields in a line; the
# other members of an event become fields, too. Vector retries 408, 429 and 5xx without a limit.
sources:
  app:
    type: file
    include: [/var/log/app/*.log]
    max_line_bytes: 8000000 # Vector discards a longer line; by default, one of over 100 KiB
    max_read_bytes: 1000000 # by default it turns to the next file after 2 KiB, which cuts stack traces

sinks:
  threefold:
    type: http
    inputs: [app]
    uri: http://127.0.0.1:5000/v1/ingest # add ?tz=Europe/Berlin if the files have local times without an offset
    method: post
    encoding:
      codec: json # without `framing`, a batch is an array, whose items may exceed the 1 MiB of an NDJSON line
      except_fields: [timestamp] # the time of reading, which would replace the line's own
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
