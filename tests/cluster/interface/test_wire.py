"""Tests of docs/wire.md on a real cluster."""

import re
import subprocess
import sys
from functools import partial

import msgpack
import zmq

from scripts.launcher.ports import free_addresses
from scripts.launcher.processes import ROOT
from tests.support.http_client import client
from tests.support.waiting import eventually

ID = "018bcfe5-687b-7fff-bfff-ffffffffffff"
NEXT = "018bcfe5-687c-7000-8000-000000000000"  # other tests store later messages


def test_a_client_needs_only_zeromq_and_msgpack(embedded_cluster):
    """Without our code it looks up a node, stores a message, reads it back, and gets errors that it can read."""
    with zmq.Context() as context:

        def ask(address, **fields):
            with context.socket(zmq.REQ) as socket:
                socket.setsockopt(zmq.RCVTIMEO, 5_000)
                socket.setsockopt(zmq.LINGER, 0)
                socket.connect(f"tcp://{address}")
                socket.send(msgpack.packb({"v": 4, **fields}))
                return msgpack.unpackb(socket.recv())

        lookup = ask(embedded_cluster.settings.registry.addresses[0], type="lookup", name="logging-service")
        node = lookup["values"][0]
        stored = ask(node, type="append", entries=[[ID, "from afar é"]])
        page = ask(node, type="read", after="", before=NEXT, limit=10)
        seen = stored["vector"]

        def own_entries(address):
            """The messages of a node once it has what this client has written; until then it answers "behind"."""
            return ask(address, type="read", after="", before=NEXT, limit=10, session=seen).get("entries")

        others = [eventually(partial(own_entries, other)) for other in lookup["values"]]
        behind = ask(node, type="read", after="", before=NEXT, limit=10, session=[[stored["vector"][0][0], 1_000_000]])
        wrong = ask(node, type="append", entries=[["7", "x"]])

    assert {"v": 4, "type": "lookupresult", "name": "logging-service", "values": lookup["values"]} == lookup
    assert (4, "appended", node) == tuple(stored[name] for name in ("v", "type", "node"))
    expected = [[ID, "from afar é", "", "", node]]
    assert (expected, None) == (page["entries"], page["next"])
    assert [expected] * len(lookup["values"]) == others
    assert ("failure", "behind") == (behind["type"], behind["code"])
    assert ("failure", "invalid") == (wrong["type"], wrong["code"])
    assert "entries" in wrong["reason"]


def test_the_documented_client_stores_and_reads(embedded_cluster, tmp_path):
    """It runs as printed, outside the project, and falls back from a dead address. HTTP clients see its message."""
    program = re.search(r"```python\n(.*?)```", (ROOT / "docs/wire.md").read_text(), re.DOTALL)[1]
    assert "sys.argv" in program
    registries = [*free_addresses(1), *embedded_cluster.settings.registry.addresses]
    output = subprocess.check_output([sys.executable, "-I", "-c", program, *registries], cwd=tmp_path, text=True)

    (message_id,) = re.findall(r"^(\S+) hello from REQ$", output, re.MULTILINE)
    with client(embedded_cluster.settings.facade.address) as http:
        assert "hello from REQ" == http.call("GET", f"/v1/messages/{message_id}").document["msg"]
