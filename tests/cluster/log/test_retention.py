"""Tests of retention by size, keys of old records, and a restore, on real clusters."""

import json
import sqlite3
import time
from contextlib import closing

from tests.support.clusters import quiet, running_cluster
from tests.support.history import history_cluster, wait_until
from tests.support.http_client import client
from tests.support.ledger import Ledger
from tests.support.waiting import eventually

RECORDS = "/v1/messages?msg_field=log&time_field=time&key_field=key&results=all"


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


def test_the_size_limit_holds_at_every_node_beside_the_keys(tmp_path):
    """A node applies it when it starts."""
    with (
        running_cluster(tmp_path, engine="embedded", more="[storage]\nseal = false\nretention_gb = 0.001\n") as cluster,
        client(cluster.settings.facade.address) as http,
    ):

        def restart():
            cluster.kill([1])
            cluster.start([1], quiet)

        def size(number):
            return sum(file.stat().st_size for file in cluster.folder.glob(f"{cluster.journal(number).name}*"))

        position = http.call("GET", "/v1/messages?since=now").document["next"]
        records = [{"log": "x" * 600, "key": f"{number:064}"} for number in range(4_500)]
        assert ship(http, records[:1_500])[-3:] == ship(http, records[1_497:1_500])
        http.post("new")
        restart()
        eventually(lambda: len(http.read()) < 1_200)
        # SQLite's other tables and the gaps in its pages come on top, and so do unsealed keys of about 300 bytes.
        eventually(lambda: max(map(size, (1, 2, 3))) < 1_500_000 + 350 * 1_500)
        eventually(
            lambda: 1 == len({tuple(query(cluster, n, "SELECT id FROM messages ORDER BY id")) for n in (1, 2, 3)})
        )
        assert 1_100 < len(http.read()) < 1_200
        assert http.call("GET", f"/v1/messages?since={position}").document["truncated"]


def test_reads_are_served_after_a_restore(tmp_path):
    """The facade notices by itself that messages which it has acknowledged are gone."""
    with (
        running_cluster(tmp_path, engine="embedded", more="[storage]\nseal = false\nassemble_s = 3\n") as cluster,
        client(cluster.settings.facade.address) as http,
    ):
        http.post("saved")
        eventually(lambda: query(cluster, 1, "SELECT 1 FROM messages"))
        query(cluster, 1, "VACUUM INTO ?", (str(tmp_path / "backup"),))
        http.post("lost")
        cluster.kill([1, 2, 3])
        cluster.wipe([1, 2, 3])
        (tmp_path / "backup").replace(cluster.journal(1))
        cluster.start([1, 2, 3], quiet)

        eventually(lambda: "session reset" in (cluster.folder / "logs" / "facade.log").read_text())
        assert ["saved"] == http.read()


def test_a_typo_on_one_host_removes_nothing_until_all_have_it(tmp_path):
    """A rolling restart changes the limit. The cluster is safe after each step, and says that the limits differ."""
    with history_cluster(tmp_path, retention_gb=50) as cluster:
        ledger = Ledger(cluster)
        ledger.ship(ledger.records(time.time() - 3_600 + number for number in range(500)))
        cluster.configure(retention_gb=0.000001)
        for number in cluster.numbers[:2]:
            cluster.restart(f"logging-{number}")
            wait_until(lambda: cluster.get("/v1/cluster")["safe"] and "until all hosts agree" in cluster.warnings())
            assert 500 == cluster.count()
        cluster.restart("logging-3")

        wait_until(lambda: cluster.count() <= 61)  # the newest minute
