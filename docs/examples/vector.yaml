# Vector: vector --config vector.yaml
# Ships each line of the files; the other members of an event become fields.
sources:
  app:
    type: file
    include: [/var/log/app/*.log]

sinks:
  threefold:
    type: http
    inputs: [app]
    uri: http://127.0.0.1:5000/v1/messages?msg_field=message&time_field=timestamp
    method: post
    encoding:
      codec: json
    framing:
      method: newline_delimited # sent as application/x-ndjson
    compression: gzip
    batch:
      max_events: 1000
      max_bytes: 1000000
    buffer:
      type: disk # events survive a restart of Vector
      max_size: 268435488
    healthcheck:
      uri: http://127.0.0.1:5000/livez
    # tls: # for https:// in both URIs, with a private CA
    #   ca_file: /etc/threefold/ca.pem
    # request:
    #   headers:
    #     Authorization: Bearer TOKEN
