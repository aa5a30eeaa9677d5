"""Writes one log line through each route, for the tests of what topics drop and mask."""

import base64
import json
import time
import uuid


def collect_body(data, **chunk):
    """The body of `POST /v1/collect` with one chunk of a file."""
    return {"key": uuid.uuid4().hex, "chunks": [{"data": base64.b64encode(data).decode(), **chunk}]}


def writes(line):
    """For each route, a path and a JSON body that store a line."""
    record = {"body": {"stringValue": line}}
    return {
        "facade": ("/facade", {"msg": line}),
        "message": ("/v1/messages", {"msg": line}),
        "batch": ("/v1/messages", [{"msg": line}]),
        "records": ("/v1/messages?msg_field=log", [{"log": line}]),
        "ingest": ("/v1/ingest", {"message": line}),
        "collect": ("/v1/collect", collect_body(f"{line}\n".encode())),
        "otlp": ("/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}),
        "loki": ("/loki/api/v1/push", {"streams": [{"stream": {"app": "a"}, "values": [[f"{time.time_ns()}", line]]}]}),
        "document": ("/elastic/logs/_doc", {"message": line}),
        "bulk": ("/elastic/_bulk", f'{{"create":{{}}}}\n{json.dumps({"message": line})}\n'),
    }


def encoded(body):
    """A body of `writes` as bytes."""
    return (body if isinstance(body, str) else json.dumps(body)).encode()


ROUTES = tuple(writes(""))
JSON = {"Content-Type": "application/json"}
