"""Sends lines through each route, at a facade with some line formats."""

import base64
import json
import tomllib
from datetime import UTC
from functools import partial
from types import SimpleNamespace

from common import config, ids
from common.formats.lines.catalog import FormatCatalog
from common.protocol.requests_and_replies import Append
from common.query.levels.log_levels import level_of
from common.text import times
from scripts.client.log_record_json import KEY, MSG, TIME
from scripts.command_line.commands.send_parse import ParsingSender, format_choice
from tests.support.filtering import JSON, collect_body, encoded
from tests.support.ingest import http_with

SENT = "2025-11-06T12:00:00Z"  # that of wrappers and shippers
SENT_NS = times.ns_of_text(SENT)
BATCH = 25  # so many records are read by column
NO_GUESSES = "[storage]\ndetect_formats = false\n"


def catalog_of(toml):
    settings = config.check(tomllib.loads(toml))
    return FormatCatalog(settings.formats, detects=settings.storage.detect_formats)


def file_of(lines, service="shop", **fields):
    data = "".join(f"{line}\n" for line in lines).encode()
    return collect_body(data, fields={"collector.service": service, **fields})


def entries_of(texts):
    return collect_body(b"", entries=[base64.b64encode(text.encode()).decode() for text in texts], backlog=1_000)


def texts_of(messages):
    return [message["msg"] for message in messages]


def requests(texts, service="shop"):
    """For each route, the path and a function that makes the body which stores some records of a service."""
    lines = "\n".join(texts).split("\n")
    docker = (json.dumps({"log": f"{line}\n", "stream": "stdout", "time": SENT}, separators=",:") for line in lines)
    journal = {"__REALTIME_TIMESTAMP": str(SENT_NS // 1_000), "_STREAM_ID": "a", "SYSLOG_IDENTIFIER": service}
    documents = [{"@timestamp": SENT, "service": {"name": service}, "message": text} for text in texts]
    resource = {
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]},
        "scopeLogs": [{"logRecords": [{"timeUnixNano": SENT_NS, "body": {"stringValue": line}} for line in lines]}],
    }

    def push(values):
        return {"streams": [{"stream": {"service": service}, "values": [[str(SENT_NS), value] for value in values]}]}

    return {
        "upload": (f"/v1/ingest?field.service={service}", lambda: "\n".join(lines)),
        "file": ("/v1/collect?", lambda: file_of(lines, service)),
        "docker": ("/v1/collect?", lambda: file_of(docker, service)),
        "kubelet": ("/v1/collect?", lambda: file_of((f"{SENT} stdout F {line}" for line in lines), service)),
        "journal": ("/v1/collect?", lambda: entries_of(json.dumps({"MESSAGE": line, **journal}) for line in lines)),
        "syslog": (
            "/v1/collect?",
            lambda: entries_of(f'<14>1 {SENT} web-1 {service} 7 - [a@1 k="v" ] {text}' for text in texts),
        ),
        "records": ("/v1/ingest?", lambda: documents),
        "bulk": ("/elastic/_bulk?", lambda: "".join(f'{{"create":{{}}}}\n{json.dumps(one)}\n' for one in documents)),
        "loki": ("/loki/api/v1/push?", lambda: push(texts)),
        "loki-joined": ("/loki/api/v1/push?multiline=true", lambda: push(lines)),
        "loki-docker": ("/loki/api/v1/push?", lambda: push(json.dumps({"log": text, "time": SENT}) for text in texts)),
        "otlp": ("/v1/logs?multiline=true", lambda: {"resourceLogs": [resource]}),
    }


ROUTES = (*requests([]), "send")


class Doors:
    """A facade with some formats, and a service that sends to it."""

    def __init__(self, system, toml="", service="shop", **filters):
        self._service = service
        self.catalog = catalog_of(toml)
        self.http = http_with(system, formats=self.catalog, **filters)
        self._calls = system.transport.called
        self._calls.clear()

    def store(self, route, texts, name=None):
        """The messages that some records become."""
        if route == "send":
            formats = partial(format_choice, self.catalog, name, {"service": self._service})
            sender = ParsingSender(SimpleNamespace(store=self._send), {}, UTC, may_repeat=False, formats=formats)
            list(sender.send(["\n".join([*texts, ""]).encode()], lambda: False))
        else:
            path, make_body = requests(texts, self._service)[route]
            self.post(f"{path}&parse={name or 'auto'}", make_body())
        return self.news()

    def post(self, path, body):
        response = self.http.simulate_post(path, body=encoded(body), headers=JSON)
        assert response.status_code < 300, response.text
        return response.json if response.text else None

    def news(self):
        """The messages that the nodes have got since the last call, in the order of their times."""
        sent = sorted(message for _, call in self._calls if isinstance(call, Append) for message in call.messages)
        self._calls.clear()
        return [*map(as_read, sent)]

    def check(self, example, name=None, routes=ROUTES, batch_routes=ROUTES):
        for route in routes:
            for count in (1, BATCH) if route in batch_routes else (1,):
                messages = self.store(route, [example.text] * count, name)
                assert count == len(messages), route
                for message in messages:
                    check_message(example, message, route)

    def _send(self, records, **_):
        path = f"/v1/messages?msg_field={MSG}&time_field={TIME}&key_field={KEY}&results=all"
        if batch := [json.loads(record) for record in records]:
            yield from self.post(path, batch)["results"]


def as_read(message):
    fields = json.loads(message.fields or "{}")
    return {
        "msg": message.msg,
        "time": ids.time_text(message.id),
        "fields": fields,
        "level": level_of(message.msg, fields) or None,
    }


def check_message(example, message, route):
    assert example.fields == {name: message.get("fields", {}).get(name) for name in example.fields}, route
    assert (example.level or ("info" if route == "syslog" else None)) == message.get("level"), route
    assert example.text.startswith('{"') or message["msg"].endswith(example.text), route
    if example.time:
        allowed = [example.time] if route in ("upload", "file", "send") else [example.time, SENT]
        assert times.ns_of_text(message["time"]) // 10**6 in [times.ns_of_text(at) // 10**6 for at in allowed], route
