"""Builds the envelopes that Sentry's SDKs send, and posts them to a facade."""

import json
import uuid


def envelope(*items, **headers):
    """The body of a request. Each item is a type and a payload, which is bytes or is encoded as JSON."""
    lines = [json.dumps(headers).encode()]
    for item_type, payload in items:
        data = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
        lines += [json.dumps({"type": item_type, "length": len(data)}).encode(), data]
    return b"\n".join(lines) + b"\n"


def event(message="disk full", **members):
    """An item with an event that has a new id."""
    return "event", {"event_id": uuid.uuid4().hex, "platform": "python", "message": message, **members}


def crash(*frames, **members):
    """An item with an event for a KeyError. The last frame is the innermost."""
    frames = frames or [frame()]
    raised = {"type": "KeyError", "value": "'vat'", "stacktrace": {"frames": list(frames)}}
    return event(None, exception={"values": [raised]}, **members)


def frame(**members):
    return {"filename": "cart.py", "function": "total", "lineno": 23, "in_app": True, **members}


def logs(*texts, **members):
    return "log", {"items": [{"body": text, "level": "info", **members} for text in texts]}


def check_in(status="ok", **members):
    return "check_in", {"check_in_id": uuid.uuid4().hex, "monitor_slug": "backup", "status": status, **members}


def send(http, dsn, *items, **headers):
    """Post one envelope to a facade of a `MemorySystem`, and return the response. `headers` are the envelope's."""
    return http.simulate_post(dsn.path(), body=envelope(*items, **headers), headers=dsn.headers)
