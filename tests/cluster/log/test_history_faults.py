"""History survives kills and full disks, and a bucket that cannot be used stops no write."""

import contextlib
import shutil
import time

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from nodes.storage.db.reserve import reserve_of
from tests.support.disks import fill
from tests.support.history import history_cluster, repeating, wait_until
from tests.support.ledger import HOUR_S, Consumer, Ledger
from tests.support.processes import run_command
from tests.support.s3 import s3_mock
from tests.support.waiting import eventually

with_and_without_archive = pytest.mark.parametrize("has_archive", [False, True], ids=["disk", "archive"])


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


def segment_files(cluster, number):
    """The Parquet files of a node."""
    with contextlib.suppress(FileNotFoundError):
        return set(cluster.folder.glob(f"{cluster.journal(number).name}*/**/*.parquet"))
    return set()


def sealed_texts(cluster, s3):
    """The texts in the Parquet files of all nodes and of the bucket."""
    contents = [data for key, data in dict(s3.objects).items() if key.endswith(".parquet")]
    for file in set().union(*(segment_files(cluster, number) for number in cluster.numbers)):
        with contextlib.suppress(FileNotFoundError):
            contents.append(file.read_bytes())
    tables = (pq.ParquetFile(pa.BufferReader(data)).read(["msg"]) for data in contents)
    return {text for table in tables for text in table["msg"].to_pylist()}


def test_a_shipper_with_a_slow_clock_is_served_while_the_bucket_is_away(tmp_path, s3):
    """Its records are dated within the archived history. They are stored like all others, and no node leaves."""
    archive = {"url": s3.url, "local_gb": 0}
    with history_cluster(tmp_path, segment_records=1_000, min_in_sync=2, archive=archive) as cluster:
        ledger, start_s = Ledger(cluster), time.time() - 2 * HOUR_S
        ledger.ship(ledger.records(start_s + 0.7 * n for n in range(10_000)))
        cluster.compact_all()
        s3.is_down = True
        cluster.restart()
        wait_until(lambda: all(cluster.metric("threefold_archive_failing", number) for number in cluster.numbers))

        for _ in range(20):
            ledger.ship(ledger.records([time.time() - HOUR_S] * 50))
            ledger.ship_now()
        cluster.wait_until_in_sync()

        s3.is_down = False
        ledger.assert_all_reads()


def test_a_malformed_variable_is_named_and_stops_only_the_archive(tmp_path, s3):
    """The status and `compact` name it, without a secret or the advice to restore. A corrected node uploads."""
    mistakes = {"AWS_ENDPOINT_URL": f"127.0.0.1:{s3.server_port}", "AWS_ACCESS_KEY_ID": "hunter2\n"}
    with history_cluster(tmp_path, nodes=1, archive={"url": s3.url}) as cluster:
        ledger = Ledger(cluster)
        for variable, value in mistakes.items():
            cluster.environ.update(s3.environ | {variable: value})
            cluster.restart()
            ledger.ship_now(10)
            warnings = wait_until(lambda: s3.url in (text := cluster.warnings()) and text)
            assert variable in warnings
            assert "restore" not in warnings
            compacted = cluster.command("cluster", "compact")
            assert (1, True) == (compacted.returncode, variable in compacted.stderr)
            assert "hunter2" not in warnings + compacted.stderr + (cluster.folder / "logs/logging-1.log").read_text()

        cluster.environ.update(s3.environ)
        cluster.restart()
        cluster.compact_all()
        cluster.restore(s3.url)
        ledger.assert_all_reads()


@with_and_without_archive
def test_a_mixed_load_survives_kills_a_wipe_and_a_restore(tmp_path, s3, has_archive):
    """Nodes die just after they write a segment. A consumer misses nothing, and erased texts leave all files."""
    archive = {"url": s3.url, "local_gb": 0.001} if has_archive else None
    with history_cluster(tmp_path, segment_records=2_000, archive=archive) as cluster:
        ledger, consumer = Ledger(cluster), Consumer(cluster)
        with repeating(ledger.ship_mixture, consumer.catch_up, pause_s=1.0):
            for number in (1, 2, 3):
                known = segment_files(cluster, number)
                eventually(lambda number=number, known=known: segment_files(cluster, number) - known, timeout_s=120)
                cluster.kill([number])
                if number == 3:
                    cluster.wipe([number])
                cluster.launch()
                if number == 2:
                    before_backup = ledger.copy()
                    cluster.operate("backup", tmp_path / "backup")
        cluster.wait_until_in_sync()
        assert set() == ledger.stored.keys() - consumer.catch_up().keys()
        ledger.assert_all_reads()
        cluster.compact_all()
        erased_texts = set(ledger.erased.values()) - ledger.unconfirmed.keys()
        wait_until(lambda: not erased_texts & sealed_texts(cluster, s3))

        cluster.restore(s3.url if has_archive else tmp_path / "backup")
        if not has_archive:
            restored = {message["id"] for message in cluster.messages()}
            assert set() == before_backup.stored.keys() - restored - ledger.erased.keys()
            assert set() == before_backup.erased.keys() & restored
            ledger.stored |= {message_id: (ledger.erased[message_id], "") for message_id in restored & {*ledger.erased}}
            for message_id in restored & ledger.erased.keys():
                ledger.erase(message_id)
            ledger.stored = {message_id: row for message_id, row in ledger.stored.items() if message_id in restored}
            ledger.keyed = {message_id: row for message_id, row in ledger.keyed.items() if message_id in restored}
        ledger.assert_all_reads()


@pytest.mark.needs("mount", "root")
def test_an_erasure_by_query_works_on_a_full_disk(tmp_path, small_disk):
    """It is recorded although posts are refused meanwhile. Every node packs the erasures, and reports their size."""
    with history_cluster(tmp_path) as cluster:
        for user in ["bob", *["ada"] * 12]:
            assert 200 == cluster.request("POST", "/v1/messages?msg_field=log", [{"log": "x", "user": user}] * 1_000)[0]
        cluster.compact_all()
        fill(small_disk)
        wait_until(lambda: cluster.request("POST", "/v1/messages", {"msg": "x" * 50_000})[0] == 503)

        with repeating(lambda: cluster.request("POST", "/v1/messages", {"msg": "x"}), pause_s=0.1):
            status, record = cluster.request("POST", "/v1/erasures", {"query": "user=ada", "confirm": True})

        assert (200, "complete", 12_000) == (status, record.get("state"), record.get("erased")), record
        assert [record] == cluster.get("/v1/erasures")["erasures"]
        assert (0, 1_000) == (cluster.count(q="user=ada"), cluster.count(q="user=bob"))

        def are_packed():
            sizes = [node["erasure_bytes"] or 0 for node in cluster.get("/v1/cluster")["logging_nodes"]]
            return all(16 <= size / 12_000 < 30 for size in [*sizes, cluster.metric("threefold_erasure_bytes")])

        wait_until(are_packed)


@pytest.mark.needs("mount", "root")
@with_and_without_archive
def test_a_disk_that_fills_while_the_node_seals_loses_nothing(tmp_path, small_disk, s3, has_archive):
    """The space ends at different steps, and once the node is killed then. It resumes when there is room again."""
    archive = {"url": s3.url, "local_gb": 0.0001} if has_archive else None
    with history_cluster(tmp_path, nodes=1, segment_records=5_000, archive=archive) as cluster:
        ledger, ballast, failures = Ledger(cluster), small_disk / "ballast", 0
        for room_bytes in (0, 60_000, 200_000, 500_000):
            ledger.ship_mixture()
            ledger.ship_mixture()
            reserve_of(cluster.journal(1)).unlink(missing_ok=True)  # with it, sealing would succeed
            with contextlib.suppress(OSError):  # the node may take some of the space meanwhile
                ballast.write_bytes(bytes(max(shutil.disk_usage(small_disk).free - room_bytes, 0)))
            failures += cluster.command("cluster", "compact").returncode
            if room_bytes == 200_000:
                cluster.end()
            ballast.unlink()
            cluster.launch()

        assert failures
        ledger.assert_all_reads()
        cluster.compact_all()
        ledger.assert_all_reads()
