"""Sends entries of several lines in each way that they can arrive."""

import base64
import json
import time
from datetime import UTC, datetime

from tests.support.filtering import collect_body

NOW_S = int(time.time()) - 60
TIME = datetime.fromtimestamp(NOW_S, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def traceback_from(function):
    return f'Traceback (most recent call last):\n  File "shop.py", line 4, in {function}\n    pay()\nKeyError: 7'


CAUGHT, SCRIPT, MODULE = map(traceback_from, ("work", "<module>", "_run_module_as_main"))


def as_file(lines):
    return "".join(f"{line}\n" for line in lines).encode()


def docker_line(line, stream="stderr"):
    return json.dumps({"log": f"{line}\n", "stream": stream, "time": TIME}, separators=",:")


def journal(lines):
    members = {"__REALTIME_TIMESTAMP": f"{NOW_S}000000", "_STREAM_ID": "a", "PRIORITY": "6"}
    entries = [base64.b64encode(json.dumps({"MESSAGE": line, **members}).encode()).decode() for line in lines]
    return "/v1/collect", collect_body(b"", entries=entries)


def loki(lines, query="multiline=true"):
    values = [[f"{NOW_S}000000000", line] for line in lines]
    return f"/loki/api/v1/push?{query}", {"streams": [{"stream": {"app": "shop"}, "values": values}]}


def otlp(lines, query="", attribute="log.file.name"):
    members = {"timeUnixNano": NOW_S * 10**9, "attributes": [{"key": attribute, "value": {"stringValue": "a.log"}}]}
    records = [{"body": {"stringValue": line}, **members} for line in lines]
    return f"/v1/logs?{query}", {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}


WAYS = {
    "file": lambda lines: ("/v1/collect", collect_body(as_file(lines))),
    "docker": lambda lines: ("/v1/collect", collect_body(as_file(map(docker_line, lines)))),
    "kubelet": lambda lines: ("/v1/collect", collect_body(as_file(f"{TIME} stderr F {line}" for line in lines))),
    "journal": journal,
    "loki": loki,
    "otlp": otlp,
}


def stored(http, *requests):
    """The text and the level of each message, after these requests."""
    for path, body in requests:
        assert http.simulate_post(path, json=body).status_code < 300
    messages = http.simulate_get("/v1/messages", params={"with": "level", "limit": 1_000}).json["messages"]
    return [(message["msg"], message.get("level")) for message in messages]
