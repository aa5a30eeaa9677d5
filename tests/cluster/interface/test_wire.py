"""Tests of common/protocol/DESIGN.md on a real cluster."""

import re
import subprocess
import sys
from functools import partial

import msgpack
import zmq

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.http_client import client
from tests.support.waiting import eventually

ID = "018bcfe5-687b-7fff-bfff-ffffffffffff"
NEXT = "018bcfe5-687c-7000-8000-000000000000"  # other tests store later messages
PASSING = ("starting", "failed")  # the codes of a server that is joining, or was too slow


def test_a_client_needs_only_zeromq_and_msgpack(embedded_cluster):
    """Without our code it looks up a node, stores a message, reads it back, and gets errors that it can read."""
    with zmq.Context() as context:

        def attempt(address, fields):
            with context.socket(zmq.REQ) as socket:
                socket.setsockopt(zmq.LINGER, 0)
                socket.connect(f"tcp://{address}")
                socket.send(msgpack.packb({"v": 4, **fields}))
                reply = msgpack.unpackb(socket.recv()) if socket.poll(5_000) else {}
                return reply.get("code") not in PASSING and reply

        def ask(address, **fields):
            return eventually(partial(attempt, address, fields))

        def all_nodes():
            reply = ask(embedded_cluster.settings.registry.addresses[0], type="lookup", name="logging-service")
            return len(reply.get("values", ())) == 3 and reply

        lookup = eventually(all_nodes)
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
    assert 4 == stored["v"]
    assert "appended" == stored["type"]
    assert node == stored["node"]
    expected = [[ID, "from afar é", "", "", node]]
    assert expected == page["entries"]
    assert page["next"] is None
    assert [expected] * len(lookup["values"]) == others
    assert "failure" == behind["type"]
    assert "behind" == behind["code"]
    assert "failure" == wrong["type"]
    assert "invalid" == wrong["code"]
    assert "entries" in wrong["reason"]


def test_the_documented_client_stores_and_reads(embedded_cluster, tmp_path):
    """It runs as printed, outside the project, and falls back from a dead address. HTTP clients see its message."""
    program = re.search(r"```python\n(.*?)```", (ROOT / "common/protocol/DESIGN.md").read_text(), re.DOTALL)[1]
    assert "sys.argv" in program
    registries = [*free_addresses(1), *embedded_cluster.settings.registry.addresses]

    def served():
        """The program gives each address one second, and then gives up."""
        command = [sys.executable, "-I", "-c", program, *registries]
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ended.returncode == 0 or "ConnectionError: " in ended.stderr, ended.stderr
        return ended.returncode == 0 and ended

    output = eventually(served).stdout

    (message_id,) = re.findall(r"^(\S+) hello from REQ$", output, re.MULTILINE)
    with client(embedded_cluster.settings.facade.address) as http:
        assert "hello from REQ" == http.call("GET", f"/v1/messages/{message_id}").document["msg"]
