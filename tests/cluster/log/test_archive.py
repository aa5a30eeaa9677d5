"""A cluster whose history is in a real S3 server. The tests build on each other's log, in their order."""

import asyncio
import json
import random
import re
import shlex
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import urllib3

from common.errors import PeerError, StoreError
from common.protocol.admin import Inspect, Report
from common.rpc.client import ask
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery.restore_from_bucket import restore_journal as restore_archive
from nodes.storage.segments.catalog import topic_of
from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.chaos.convergence import differing
from tests.support import seaweedfs
from tests.support.cluster.stored_files import NODES
from tests.support.clusters import compact_all, fill, quiet, running_cluster, wait_for_all_nodes
from tests.support.commands import operate, url
from tests.support.http_client import client
from tests.support.storage.uploads import TwoNodes
from tests.support.waiting import eventually
from tests.unit.nodes.storage.archive.nodes import Node
from tests.unit.nodes.storage.segments.journals import everything

pytestmark = pytest.mark.needs(seaweedfs.PROGRAM)

URL, LOCAL_BYTES, WAIT_S = f"s3://{seaweedfs.BUCKET}/production", 100_000, 180
SETTINGS = f"""[storage]
segment_records = 500
assemble_s = 3
[archive]
url = "{URL}"
local_gb = {LOCAL_BYTES / 1e9:f}
interval_minutes = 0.05
"""
_draw = random.Random(0).randbytes
TEXTS = [f"{number} {_draw(200).hex()}" for number in range(5_000)]  # compressed, ten times LOCAL_BYTES


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """The S3 server, which this process and those that it starts are set up to use."""
    with seaweedfs.s3_server(tmp_path_factory.mktemp("s3")) as running, pytest.MonkeyPatch.context() as patch:
        for name, value in running.environ.items():
            patch.setenv(name, value)
        patch.setenv("AWS_ENDPOINT_URL_S3", running.environ["AWS_ENDPOINT_URL"])
        patch.setenv("NO_PROXY", "127.0.0.1")
        yield running


@pytest.fixture(scope="module")
def archived(server, tmp_path_factory):
    """A cluster that has archived TEXTS by itself, although its uploader was killed meanwhile."""
    del server
    with running_cluster(tmp_path_factory.mktemp("archived"), engine="embedded", more=SETTINGS) as cluster:
        fill(cluster, TEXTS[:3_000])
        eventually(lambda: Bucket(URL).names("history"), timeout_s=WAIT_S)
        nodes = cluster.settings.service_ips.logging_service
        uploader = nodes.index(min(nodes)) + 1
        cluster.kill([uploader])
        fill(cluster, TEXTS[3_000:])
        cluster.start([uploader], quiet)
        wait_until_archived(cluster)
        yield cluster


@pytest.fixture
def api(archived):
    """A client of that cluster."""
    with Client(url(archived), retry_s=60) as made:
        yield made


def wait_until_archived(cluster):
    """Wait until every node has moved all messages into the archive, and is within its limit."""

    def is_archived(number):
        node = cluster.settings.service_ips.logging_service[number - 1]
        try:
            report = ask(cluster.transport, node, Inspect(), Report, timeout_s=5)
            return report.archive and not report.archive.waiting and local_bytes(cluster, number) <= LOCAL_BYTES
        except (PeerError, FileNotFoundError):
            return False

    eventually(lambda: all(map(is_archived, NODES)), timeout_s=WAIT_S, pause=lambda: time.sleep(0.3))


def local_bytes(cluster, number):
    """The size of a node's segment files."""
    return sum(file.stat().st_size for file in segments_of(cluster.journal(number)).rglob("*.parquet*"))


def texts_in_bucket():
    """The texts in all objects, also in those that no manifest lists."""
    bucket = Bucket(URL)
    files = filter(None, map(bucket.get, bucket.names("history")))
    return sorted(text for data in files for text in pq.ParquetFile(pa.BufferReader(data)).read()["msg"].to_pylist())


def warnings_of(http):
    """The warnings about the archive."""
    return [text for text in http.call("GET", "/v1/cluster").document["warnings"] if "archive" in text]


def test_every_read_of_a_log_of_ten_times_the_disk_equals_the_input(archived, api):
    """In both orders, by position, by id, as a search, a count and an export."""
    assert sum(map(Bucket(URL).size, Bucket(URL).names("history"))) > 10 * LOCAL_BYTES
    messages = list(api.read())
    exported = operate(archived, "export").splitlines()

    assert TEXTS == [message.text for message in messages] == [json.loads(line)["msg"] for line in exported]
    assert TEXTS[::-1] == [message.text for message in api.read(newest_first=True)]
    assert sorted(TEXTS) == sorted(message.text for message in api.read(position=""))
    assert TEXTS[7] == api.get(messages[7].id).text
    assert [TEXTS[9]] == [message.text for message in api.read(TEXTS[9][-30:])]
    with client(archived.settings.facade.address) as http:
        counts = http.call("GET", "/v1/counts?step=all&q=abc").document["counts"]
        assert [sum("abc" in text for text in TEXTS)] == [step["messages"] for step in counts]
    operate(archived, "import", stdin="\n".join(exported[:700]))
    assert TEXTS == [message.text for message in api.read()]


def test_a_new_node_downloads_no_history(archived):
    """Only the newest object; it serves all of them nevertheless."""
    wait_for_all_nodes(archived)
    archived.kill([3])
    archived.wipe([3])
    archived.start([3], quiet)

    assert "copied the files of another node" in (archived.folder / "logs" / "logging-3.log").read_text()
    assert len(list(segments_of(archived.journal(3)).rglob("*.parquet"))) <= 1
    assert 0 == differing(archived, set(TEXTS))


def test_while_the_bucket_hangs_only_old_reads_fail(archived, api, server):
    """They are a 503 and never short. Nothing local is dropped, a warning says why, and all recovers by itself."""
    archived.kill(NODES)  # empties their caches
    archived.start(NODES, quiet)
    last, texts = next(api.read(newest_first=True)).id, [f"meanwhile {text}" for text in TEXTS[:1_000]]
    with client(archived.settings.facade.address) as http:
        psutil.Process(server.process.pid).send_signal(signal.SIGSTOP)
        try:
            nodes = archived.settings.service_ips.logging_service
            eventually(lambda: all(node in str(warnings_of(http)) for node in nodes), timeout_s=WAIT_S)
            api.send_many(texts)
            recent = http.call("GET", f"/v1/messages?after={last}&limit=1000").document["messages"]
            assert texts == [message["msg"] for message in recent]
            eventually(lambda: all(local_bytes(archived, number) > LOCAL_BYTES for number in NODES), timeout_s=WAIT_S)
            lag = "does not answer in time; it is .* behind, and lacks 1,000"
            eventually(lambda: re.search(lag, str(warnings_of(http))))
            with urllib3.PoolManager(timeout=60, retries=False, maxsize=3) as pools, ThreadPoolExecutor() as threads:
                paths = ("/facade", "/v1/messages", "/v1/counts?step=all&q=abc")
                for reply in threads.map(lambda path: pools.request("GET", url(archived) + path), paths):
                    assert 503 == reply.status
                    assert "needs archived messages" in reply.data.decode()
        finally:
            psutil.Process(server.process.pid).send_signal(signal.SIGCONT)
        wait_until_archived(archived)
        eventually(lambda: not warnings_of(http))
    assert [*TEXTS, *texts] == [message.text for message in api.read()]


def test_the_bucket_alone_restores_the_cluster_without_erased_messages(archived, api):
    """By the documented commands. Erased texts, and the objects of the killed uploader, leave the bucket."""
    api.send("keyed", key="order-7")
    messages = list(api.read())
    for message in (messages.pop(10), messages.pop(-2)):
        api.erase(message.id)
    wait_until_archived(archived)
    texts = sorted(message.text for message in messages)
    eventually(lambda: texts == texts_in_bucket(), timeout_s=WAIT_S, pause=lambda: time.sleep(2))
    archived.kill(NODES)
    runbook = (ROOT / "docs/reference/backups.md").read_text().partition("### Restore from the bucket")[2]
    (restore,) = (shlex.split(line) for line in re.findall(r"^\$ threefold (.*)", runbook, re.MULTILINE))
    operate(archived, "cluster", "wipe", "--yes")
    printed = operate(archived, *restore)
    archived.start(NODES, quiet)

    assert re.fullmatch(rf"restored {len(texts):,} messages .*\nthe archive is complete up to 2.*\n", printed)
    assert 0 == differing(archived, set(texts))
    assert messages[-1].id == api.send("keyed", key="order-7")
    api.send("after the restore")
    compact_all(archived)
    wait_until_archived(archived)
    assert {*texts, "after the restore"} == set(texts_in_bucket())  # merged objects stay for their grace period

    with client(archived.settings.facade.address) as http:  # The address lies across the cut between two parts.
        assert 200 == http.call("POST", "/v1/ingest", b"a=1&" * 16_382 + b"ada@example.org&b=2").status
        compact_all(archived)
        wait_until_archived(archived)
        parts = set(texts_in_bucket()) - {*texts, "after the restore"}
        assert 2 == len(parts)
        outcome = http.call("POST", "/v1/erasures", b'{"query": "ada@example.org", "confirm": true}').document
    assert 2 == outcome["erased"]
    wait_until_archived(archived)
    eventually(lambda: parts.isdisjoint(texts_in_bucket()), timeout_s=WAIT_S, pause=lambda: time.sleep(2))


def test_the_spool_is_replaced_and_restored(server, tmp_path):
    """The server ends with the objects of the flood, and one spool for the quiet topic."""
    del server
    bucket, nodes = Bucket(f"s3://{seaweedfs.BUCKET}/topics"), []

    def node(name, **options):
        nodes.append(Node(tmp_path, name, url=bucket.url, **options))
        return nodes[-1]

    async def flood_and_restore():
        topics = await TwoNodes.started(node)
        for _ in range(2):
            await topics.flood("audit")
        await restore_archive(bucket, "test", tmp_path / "restored" / "journal.sqlite")
        assert topics.sent == await everything(node("restored").journal)

    try:
        asyncio.run(flood_and_restore())

        assert ["", "debug", "debug"] == sorted(map(topic_of, bucket.names("history")))
        assert 1 == len(bucket.names("spool"))
    finally:
        for one in nodes:
            one.close()


def test_one_of_several_writers_creates_an_object(server):
    """The commit of a manifest relies on it."""
    del server
    bucket = Bucket(f"s3://{seaweedfs.BUCKET}/race")
    bucket.probe()
    with ThreadPoolExecutor(3) as threads:
        for name in map(str, range(10)):
            created = list(threads.map(bucket.create, [name] * 3, [b"0", b"1", b"2"]))
            assert 1 == sum(created)
            assert b"%d" % created.index(True) == bucket.get(name)


@pytest.mark.parametrize(
    ("variable", "cause"),
    [("AWS_SECRET_ACCESS_KEY", "refuses the credentials"), ("AWS_ENDPOINT_URL_S3", "refuses connections")],
)
def test_a_failure_names_its_cause(server, monkeypatch, variable, cause):
    """In one line, without the secret."""
    del server
    monkeypatch.setenv(variable, f"http://{free_addresses(1)[0]}")
    with pytest.raises(StoreError, match=rf"^{URL} {cause}( \(\w+\))?$"):
        Bucket(URL).get("probe")
