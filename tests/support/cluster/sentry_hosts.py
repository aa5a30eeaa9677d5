"""Sends Sentry's events and source maps to the hosts of a real cluster, and watches their memory."""

import json
import secrets
from contextlib import suppress
from pathlib import Path

from common.security.tokens import digest_of
from tests.support.dsn import Dsn
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.sentry import crash, envelope
from tests.support.served import LONGEST_S
from tests.support.source_maps import large_map

HOSTS = (1, 2, 3)
MIB = 2**20
GROWTH_MIB = 150  # limit on what the costly envelopes may add to the peak memory of a facade


def add_dsn_at(address, service):
    key = secrets.token_hex(16)
    body = json.dumps({"service": service, "sha256": digest_of(key), "rate": 100_000}).encode()
    with client(address) as http:
        reply = http.call("PUT", f"/v1/dsn-keys/{service}", body, {"Content-Type": "application/json"})
    assert 201 == reply.status, reply.document
    return Dsn(key, reply.document["keys"][0]["project"])


def status_of_post(address, dsn, body, coding="identity"):
    """The status with which a facade answers an envelope; None if it does not answer."""
    with suppress(*CLIENT_ERRORS), client(address, LONGEST_S) as http:
        return http.call("POST", dsn.path(), body, dsn.headers | {"Content-Encoding": coding}).status
    return None


def peak_memory_mib(process):
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1_024


def call(address, method, path):
    with client(address, LONGEST_S) as http:
        return http.call(method, path)


def listed_maps(address):
    """The stored sizes by debug id; None if the host cannot tell yet."""
    reply = call(address, "GET", "/v1/source-maps")
    return {row["id"]: row["stored_bytes"] for row in reply.document["source_maps"]} if reply.status == 200 else None


def map_of(debug_id):
    """A map of several pieces, whose first line of source names it."""
    outline = json.loads(large_map(debug_id))
    outline["sourcesContent"][0] = f"throw new Error('{debug_id[:8]}');\n{outline['sourcesContent'][0]}"
    return json.dumps(outline).encode()


def is_applied(address, dsn, debug_id):
    """Send an event from the script of a map, and check whether it is stored with the source line."""
    script = "https://shop.example/a.js"
    frame = {"filename": script, "abs_path": script, "function": "f", "lineno": 1, "colno": 1, "in_app": True}
    images = [{"type": "sourcemap", "code_file": script, "debug_id": debug_id}]
    item = crash(frame, platform="javascript", debug_meta={"images": images})
    if status_of_post(address, dsn, envelope(item)) != 200:
        return False
    stored = call(address, "GET", f"/v1/messages?q=sentry.event_id%3D{item[1]['event_id']}").document
    return f"new Error('{debug_id[:8]}')" in json.dumps(stored)
