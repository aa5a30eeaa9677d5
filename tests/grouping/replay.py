"""Sends recordings to a real host, and reads which records each row of Errors has. It uses only HTTP."""

import base64
import hashlib
import json
import secrets
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import NamedTuple

import urllib3

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses, is_free
from tests.grouping.recording import items_of
from tests.support.served import LONGEST_S, Foreground
from tests.support.waiting import eventually

SETUP = "[storage]\ndetect_formats = true\nmask_secrets = true\n"  # the defaults, which an earlier checkout may lack
ERRORS = "(level>=error OR @record(status) >= 500)"  # the search of the page's Errors
SERVE_PORTS = (0, 1, 2, 5, 12)  # `serve` listens on these, counted from its --port
TRIGGER = "collector.trigger"  # a field with the trigger's number, which differs for each trigger of a bug
CONNECTIONS = 8  # Adding a key mostly waits, so all programs do it at once.
HEAD_BYTES = 1024


class Listed(NamedTuple):
    """A record in a row of Errors."""

    trigger: int  # an index into its program's triggers
    row: int
    kind: str
    is_event: bool
    text: str


@contextmanager
def serving(folder, checkout=ROOT, settings=SETUP):
    """Yield the address of a new host, which runs the code of a checkout and keeps its data in a folder."""
    (folder / "config.toml").write_text(settings)
    port = eventually(_free_port)
    options = [
        "--engine",
        "embedded",
        "--port",
        str(port),
        "--config",
        folder / "config.toml",
        "--data",
        folder / "data",
    ]
    command = ["env", f"XDG_STATE_HOME={folder}", sys.executable, "-m", "scripts.cli", "serve", *options]
    host = Foreground(command, folder / "output", cwd=checkout)

    def is_ready():
        assert host.process.poll() is None, host.log.read_text()
        with suppress(urllib3.exceptions.HTTPError):
            return urllib3.request("GET", f"http://127.0.0.1:{port}/readyz", retries=False, timeout=5).status == 200
        return False

    try:
        eventually(is_ready, timeout_s=LONGEST_S)
        yield f"127.0.0.1:{port}"
    finally:
        host.kill()


def _free_port():
    port = int(free_addresses(1)[0].rpartition(":")[2])
    return all(is_free(f"127.0.0.1:{port + offset}") for offset in SERVE_PORTS) and port


def settings_for(names):
    """The settings of a host that has a topic for each of these programs."""
    return SETUP + "".join(f"[topics.{name}]\n" for name in names)


def replay(address, programs):
    """Store the triggers of each program, and return its `Listed` records, by program.

    A program's name is its service, and also its topic, so that the query of a row reads no other program's records.
    """
    # All requests can be repeated safely, and a busy machine may cause a 503.
    retries = urllib3.Retry(8, allowed_methods=None, status_forcelist=[503], backoff_factor=0.2)
    http = urllib3.connection_from_url(f"http://{address}", maxsize=CONNECTIONS, timeout=LONGEST_S, retries=retries)
    with http, ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(lambda name: _send(http, name, programs[name]), programs))
        # Read one at a time, because a list of errors that takes too long on a busy machine is only approximate.
        return {name: _read(http, name, triggers) for name, triggers in programs.items()}


def _call(http, method, path, **options):
    response = http.request(method, path, **options)
    assert response.status < 300, f"{method} {path}: {response.status} {response.data[:500]}"
    return response.json()


def _send(http, service, triggers):
    log = "".join(trigger.log for trigger in triggers).encode()
    head = base64.b64encode(log[:HEAD_BYTES]).decode()
    source = {"collector.service": service, "collector.host": "web-1", "log.file.path": f"/var/log/{service}/app.log"}
    chunks = []
    for number, trigger in enumerate(triggers):
        if trigger.log:
            data = base64.b64encode(trigger.log.encode()).decode()
            fields = source | {TRIGGER: str(number)}
            chunks.append({"data": data, "head": head, "is_first": not chunks, "fields": fields})
    if chunks:
        body = {"key": secrets.token_hex(16), "chunks": chunks}
        answer = _call(http, "POST", f"/v1/collect?tz=UTC&topic={service}", json=body)
        assert len(log) == sum(chunk["taken"] for chunk in answer["chunks"]), answer
        assert not any("rejected" in chunk or "refused" in chunk for chunk in answer["chunks"]), answer

    key = secrets.token_hex(16)
    digest = hashlib.sha256(key.encode()).hexdigest()
    settings = {"service": service, "topic": service, "sha256": digest, "rate": 1_000_000}
    keys = _call(http, "PUT", f"/v1/dsn-keys/{service}", json=settings)["keys"]
    (project,) = (listed["project"] for listed in keys if listed["name"] == service)
    logged = {int(message["fields"][TRIGGER]): message["time"] for message in _messages(http, service, "")}
    for number, trigger in enumerate(triggers):
        for envelope in trigger.envelopes:
            dated = _dated(envelope, logged[number]) if number in logged else envelope
            _call(http, "POST", f"/api/{project}/envelope/?sentry_key={key}", body=dated.encode())


def _dated(envelope, logged_time):
    """Give an envelope's event the time of its logged lines, which is that of the recording only if they print one.

    The host corrects a sender's clock by `sent_at`, so only that header changes.
    """
    timestamps = [payload["timestamp"] for _, payload in items_of(envelope)[1] if "timestamp" in payload]
    if not timestamps:
        return envelope
    first = timestamps[0]
    happened = datetime.fromisoformat(first) if isinstance(first, str) else datetime.fromtimestamp(first, UTC)
    sent_at = happened + (datetime.now(UTC) - datetime.fromisoformat(logged_time))
    headers, _, items = envelope.partition("\n")
    return f"{json.dumps(json.loads(headers) | {'sent_at': sent_at.isoformat()})}\n{items}"


def _read(http, service, triggers):
    trigger_by_id = {
        (payload.get("event_id") or payload.get("check_in_id") or "").replace("-", ""): number
        for number, trigger in enumerate(triggers)
        for envelope in trigger.envelopes
        for _headers, payload in items_of(envelope)[1]
    }
    search = {"q": f"{ERRORS} @service={service}", "topic": service, "by": "kind", "marks": "open", "top": 1000}
    answer = _call(http, "GET", "/v1/patterns", fields=search)
    assert not answer.get("approximate"), answer.get("note")
    assert not answer.get("more_patterns")
    listed = []
    for number, row in enumerate(answer["patterns"]):
        messages = list(_messages(http, service, row["query"]))
        assert row["messages"] == len(messages), f"The query of a row finds other records than it counts: {row}"
        for message in messages:
            fields = message["fields"]
            is_event = TRIGGER not in fields
            if is_event:
                trigger = trigger_by_id[fields.get("sentry.event_id") or fields["sentry.check_in.id"]]
            else:
                trigger = int(fields[TRIGGER])
            listed.append(Listed(trigger, number, row["kind"], is_event, message["msg"]))
    return listed


def _messages(http, topic, query):
    cursor = {}
    while True:
        page = _call(http, "GET", "/v1/messages", fields={"q": query, "topic": topic, "limit": 1000, **cursor})
        yield from page["messages"]
        if not page["next"]:
            return
        cursor = {"after": page["next"]}
