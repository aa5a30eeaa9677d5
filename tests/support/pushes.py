"""For each route of shippers, a function that makes the JSON body with some texts."""

import json

_NS = "1763971200000000000"
PUSHES = {
    "/v1/ingest": lambda texts: json.dumps([{"message": text} for text in texts]),
    "/v1/messages?msg_field=log": lambda texts: json.dumps([{"log": text} for text in texts]),
    "/loki/api/v1/push": lambda texts: json.dumps({"streams": [{"stream": {}, "values": [[_NS, t] for t in texts]}]}),
    "/elastic/logs/_bulk": lambda texts: "".join(f'{{"index":{{}}}}\n{{"message":"{text}"}}\n' for text in texts),
    "/v1/logs": lambda texts: json.dumps(
        {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": text}} for text in texts]}]}]}
    ),
}
