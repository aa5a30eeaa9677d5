"""History survives full disks, and a bucket that cannot be used stops no write."""

import contextlib
import os
import shutil
import sqlite3
from unittest import mock

import pytest

from nodes.storage.db.disk_reserve import reserve_of
from tests.support.clusters import compact_all
from tests.support.disks import fill
from tests.support.history import history_cluster, repeating, wait_until
from tests.support.processes import run_command
from tests.support.s3 import s3_mock
from tests.support.shipper import Shipper
from tests.support.waiting import eventually


@pytest.fixture
def s3():
    """The bucket, which this process and those that it starts are set up to use."""
    with s3_mock() as server, server.in_environment():
        yield server


@pytest.fixture
def small_disk(tmp_path):
    """The data folder of a cluster in `tmp_path`, on a file system of 60 MB."""
    (folder := tmp_path / "data").mkdir()
    run_command("mount", "-t", "tmpfs", "-o", "size=60m,mode=700", "small", str(folder))
    yield folder
    run_command("umount", str(folder))


def test_a_malformed_variable_is_named_and_stops_only_the_archive(tmp_path, s3):
    """The status and `compact` name it, without a secret or the advice to restore. A corrected node uploads.

    The unit tests of the bucket have the other mistakes.
    """
    variable = "AWS_ACCESS_KEY_ID"
    with (
        mock.patch.dict(os.environ, {variable: "hunter2\n"}),
        history_cluster(tmp_path, nodes=1, archive={"url": s3.url}) as cluster,
    ):
        shipper = Shipper(cluster)
        shipper.ship_now(300)
        warnings = wait_until(lambda: s3.url in (text := cluster.warnings()) and text)
        assert variable in warnings
        assert "restore" not in warnings
        compacted = cluster.command("cluster", "compact")
        assert 1 == compacted.returncode
        assert variable in compacted.stderr
        assert "hunter2" not in warnings + compacted.stderr + (cluster.folder / "logs/logging-1.log").read_text()

        cluster.environ.update(s3.environ)
        cluster.restart()
        compact_all(cluster)
        cluster.end()
        cluster.wipe([1])
        assert "restored 300 messages" in cluster.operate("restore", s3.url)
        assert [] == cluster.crashes()


@pytest.mark.needs("mount", "root")
def test_an_erasure_by_query_works_on_a_full_disk(tmp_path, small_disk):
    """It is recorded although posts are refused meanwhile. Every node packs the erasures, and reports their size."""
    with history_cluster(tmp_path, nodes=2) as cluster:
        for user in ["bob", *["ada"] * 12]:
            assert 200 == cluster.request("POST", "/v1/messages?msg_field=log", [{"log": "x", "user": user}] * 1_000)[0]
        compact_all(cluster)
        fill(small_disk)
        wait_until(lambda: cluster.request("POST", "/v1/messages", {"msg": "x" * 50_000})[0] == 503)

        with repeating(lambda: cluster.request("POST", "/v1/messages", {"msg": "x"}), pause_s=0.1):
            status, record = cluster.request("POST", "/v1/erasures", {"query": "user=ada", "confirm": True})

        assert 200 == status, record
        assert "complete" == record.get("state"), record
        assert 12_000 == record.get("erased"), record
        assert [record] == cluster.get("/v1/erasures")["erasures"]
        assert 0 == cluster.count(q="user=ada")
        assert 1_000 == cluster.count(q="user=bob")

        def are_packed():
            sizes = [node["erasure_bytes"] or 0 for node in cluster.get("/v1/cluster")["logging_nodes"]]
            return all(16 <= size / 12_000 < 30 for size in [*sizes, cluster.metric("threefold_erasure_bytes")])

        wait_until(are_packed)


@pytest.mark.needs("mount", "root")
def test_a_disk_that_fills_while_the_node_seals_loses_nothing(tmp_path, small_disk, s3):
    """The space ends at different steps, and once the node is killed then. It resumes when there is room again."""
    archive = {"url": s3.url, "local_gb": 0.0001}
    with history_cluster(tmp_path, nodes=1, segment_records=5_000, archive=archive) as cluster:
        shipper, ballast = Shipper(cluster), small_disk / "other"
        shipper.ship_now()
        compact_all(cluster)  # the next upload, which would seal, is then due in an hour

        # This attempt must fail: the records are too few to be sealed unasked, and the node has nothing to free.
        for _ in range(20):
            shipper.ship_now(stack=os.urandom(16_000).hex())
        with contextlib.closing(sqlite3.connect(cluster.journal(1))) as journal:
            eventually(lambda: journal.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone() == (0, 0, 0))
        reserve_of(cluster.journal(1)).unlink()
        fill(small_disk)
        assert "was not compacted" in cluster.command("cluster", "compact").stderr
        ballast.unlink()

        # These may succeed, if the node frees its write-ahead log or an uploaded segment in time.
        for room_bytes in (15_000, 50_000, 125_000):
            shipper.ship_mixture()
            reserve_of(cluster.journal(1)).unlink(missing_ok=True)  # with it, sealing would succeed
            with contextlib.suppress(OSError):  # the node may take some of the space meanwhile
                ballast.write_bytes(bytes(max(shutil.disk_usage(small_disk).free - room_bytes, 0)))
            cluster.command("cluster", "compact")
            if room_bytes == 50_000:
                cluster.end()
            ballast.unlink()
            cluster.launch()

        compact_all(cluster)
        shipper.assert_all_reads()
