"""Sealed messages on real clusters: clients see no difference, and nodes copy, repair and restore segments."""

import json
import sqlite3
import time
from contextlib import closing

import pytest

from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery.database_inspection import manifest_of
from scripts.client import Client, RefusedError
from tests.chaos.convergence import differing
from tests.support.cluster.stored_files import NODES
from tests.support.clusters import compact_all, fill, quiet, running_cluster, wait_for_all_nodes
from tests.support.commands import operate, url
from tests.support.http_client import client
from tests.support.nodes.journals import is_whole, sealed_texts
from tests.support.shipper import RECORDS
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def sealed(tmp_path_factory):
    """A new cluster with small segments, which has sealed some by itself."""
    folder, more = tmp_path_factory.mktemp("sealed"), "[storage]\nsegment_records = 200\nassemble_s = 3\n"
    with running_cluster(folder, engine="embedded", more=more) as cluster:
        fill(cluster, [f"filler {number}" for number in range(700)])
        eventually(lambda: all(len(manifest_of(cluster.journal(number)).segments) >= 3 for number in NODES))
        yield cluster


@pytest.fixture
def api(sealed):
    """A client of that cluster."""
    with Client(url(sealed)) as made:
        yield made


def ship(http, records):
    """Post records that are two days old, and return their ids."""
    body = json.dumps([record | {"time": time.time() - 172_800} for record in records]).encode()
    reply = http.call("POST", RECORDS, body, {"Content-Type": "application/json"})
    assert 200 == reply.status, reply
    return [result["id"] for result in reply.document["results"]]


def query(cluster, number, *statement):
    """The rows of a statement on the journal of a node."""
    with closing(sqlite3.connect(f"file:{cluster.journal(number)}?mode=ro", uri=True)) as journal:
        return journal.execute(*statement).fetchall()


def compact(cluster):
    """Seal every message at every node."""
    compact_all(cluster)
    assert [[]] * 3 == [query(cluster, number, "SELECT id FROM messages") for number in NODES]


def texts_of(cluster):
    """The texts of the whole log."""
    with client(cluster.settings.facade.address) as http:
        return http.read()


def test_clients_see_the_same_after_sealing(sealed, api):
    """Pages, ids, positions, counts and exports are equal; keys and imports store nothing twice."""
    position = api.position()
    records = [{"log": f"old {number}", "key": f"old-{number}", "n": [1, 1.0, "1"][number % 3]} for number in range(30)]
    with client(sealed.settings.facade.address) as http:
        message_ids = ship(http, records)

        def answers():
            pages = [f"/v1/messages?{part}" for part in ("order=asc", "order=desc", "field.n=1.0")]
            return (
                [http.call("GET", path).document["messages"] for path in pages],
                # Records of several origins arrive at each node in another order.
                sorted(api.page_since(position, {})["messages"], key=lambda message: message["id"]),
                api.message(message_ids[4]),
                http.call("GET", "/v1/counts?by=n&step=1d").document["counts"],
                operate(sealed, "export"),
            )

        before = answers()
        compact(sealed)
        assert before == answers()
        assert all(before[0])

        assert message_ids == ship(http, records)
        with pytest.raises(RefusedError):
            api.send("another text", key="old-1")
        operate(sealed, "import", stdin=before[-1])
        assert before[-1] == answers()[-1]


def test_erased_texts_leave_every_segment_without_an_operator(sealed, api):
    """They are hidden at once."""
    sent = api.send_many([f"{'secret' if number < 30 else 'public'} {number}" for number in range(50)])
    compact(sealed)
    for message in sent[:30]:
        api.erase(message.id)
    texts = sorted(texts_of(sealed))

    assert 0 == str(texts).count("secret")
    assert 20 == str(texts).count("public")
    eventually(lambda: all(texts == sorted(sealed_texts(sealed.journal(number)) or ()) for number in NODES))


def test_text_across_the_parts_of_a_sealed_entry_is_erased(sealed):
    before = sorted(texts_of(sealed))
    with client(sealed.settings.facade.address) as http:
        ship(http, [{"log": "a=1&" * 16_382 + "ada@example.org&b=2", "key": "long"}])
        compact(sealed)
        outcome = http.call("POST", "/v1/erasures", b'{"query": "ada@example.org", "confirm": true}').document

    assert 2 == outcome["erased"]
    assert before == sorted(texts_of(sealed))
    eventually(lambda: all(before == sorted(sealed_texts(sealed.journal(number)) or ()) for number in NODES))


def test_damaged_segments_are_rebuilt(sealed):
    """A deleted folder is noticed by the node itself; `verify` finds a changed byte at once."""
    compact(sealed)
    texts = texts_of(sealed)
    segments_of(sealed.journal(1)).rename(sealed.path.with_name("lost"))
    assert texts == texts_of(sealed)
    eventually(lambda: is_whole(sealed.journal(1)))

    file = min(segments_of(sealed.journal(2)).iterdir())
    file.write_bytes(b"p" + file.read_bytes()[1:])
    wait_for_all_nodes(sealed)
    operate(sealed, "cluster", "verify")
    assert is_whole(sealed.journal(2))
    assert 0 == differing(sealed, set(texts))


def test_a_backup_restores_a_cluster(sealed, api, tmp_path):
    """It has sealed and recent messages, and their keys; positions stay valid.

    The facade notices by itself that a message which it has acknowledged is gone.
    """
    operate(sealed, "backup", tmp_path)
    position, message_id = api.position(), api.send("recent", key="recent")
    wait_for_all_nodes(sealed)
    operate(sealed, "backup", tmp_path)
    texts = texts_of(sealed)
    api.send("after the backup")
    sealed.kill(NODES)
    operate(sealed, "cluster", "wipe", "-y")
    assert f"restored {len(texts):,} messages" in operate(sealed, "restore", tmp_path)
    sealed.start(NODES, quiet)

    assert 0 == differing(sealed, set(texts))
    eventually(lambda: "session reset" in (sealed.folder / "logs" / "facade.log").read_text())
    assert ["recent"] == [message["msg"] for message in api.page_since(position, {})["messages"]]
    assert message_id == api.send("recent", key="recent")


def test_a_joiner_copies_segment_files(sealed):
    """It has the very files of a peer afterwards."""
    fill(sealed, [f"for the joiner {number}" for number in range(1_000)])
    compact(sealed)
    sealed.kill([3])
    sealed.wipe([3])
    sealed.start([3], quiet)

    assert "copied the files of another node" in (sealed.folder / "logs" / "logging-3.log").read_text()
    *peers, joiner = (manifest_of(sealed.journal(number)).segments for number in NODES)
    assert joiner in peers
    assert 0 == differing(sealed, set(texts_of(sealed)))


def test_retention_removes_sealed_messages_at_every_node(sealed, api):
    """A reader that it has overtaken is told."""
    position = api.position()
    with client(sealed.settings.facade.address) as http:
        ship(http, [{"log": f"expired {number}"} for number in range(450)])
        api.send("young")
        compact(sealed)
        sealed.path.write_text(sealed.path.read_text() + "retention_gb = 0.000001\n")
        sealed.kill(NODES)
        sealed.start(NODES, quiet)
        eventually(lambda: "expired" not in str(http.read()))
        assert "young" in http.read()
        assert http.call("GET", f"/v1/messages?position={position}").document["truncated"]
    compact(sealed)

    assert "expired" not in str([eventually(lambda n=number: sealed_texts(sealed.journal(n))) for number in NODES])
