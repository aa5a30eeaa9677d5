"""Tests of `threefold export --iceberg`, with a node in memory and a real table."""

import asyncio
import random
from contextlib import nullcontext

import duckdb
import pytest
from msgspec.structs import replace
from pyiceberg.catalog import load_catalog

from common import ids
from common.client.log import RetryPolicy
from common.protocol.admin import Inspect
from common.protocol.content import Message
from common.protocol.identity import Profile
from common.protocol.messages import Erase
from common.protocol.replication import ListedErasures, ListErasures
from common.protocol.transfer import FetchedRecords, FetchRecords
from facade.client.client import Client
from facade.scheduler import Scheduler
from nodes.storage.values import Range
from registry.directory import Directory
from scripts import export
from scripts.iceberg import exporter
from scripts.iceberg.rows import BY_DAY, SCHEMA
from scripts.iceberg.table import TableWriter
from tests.support.commands import threefold
from tests.support.manual import blocks
from tests.support.memory_node import MemoryNode, register_nodes
from tests.support.memory_transport import MemoryTransport


class Node(MemoryNode):
    """The only node of a cluster."""

    def __init__(self, *messages, cluster_id="c1"):
        super().__init__("node:1")
        self.cluster_id = cluster_id
        self.add(*messages)

    async def handle(self, request):
        match request:
            case Inspect():
                profile = Profile(address="", name="test", cluster_id=self.cluster_id, nodes=(), registries=())
                return replace(await super().handle(request), profile=profile)
            case ListErasures():
                return ListedErasures(records=tuple(await self.journal.removals(request.after)))
            case FetchRecords():
                loaded = await self.journal.load(request.origin, request.after, request.upto, topics=request.topics)
                return FetchedRecords(upto=loaded.upto, records=tuple(loaded.records))
        return await super().handle(request)

    def add(self, *messages):
        asyncio.run(self.store(messages))

    def remove(self, erased):
        asyncio.run(self.erase(Erase(id=erased.id)))

    def expire(self, last):
        (cutoff,) = asyncio.run(self.journal.plan_cutoffs(last.id))
        after, self._sequence = self._sequence, self._sequence + 1
        asyncio.run(self.commit(Range(self.incarnation, after, after + 1, (cutoff._replace(sequence=after + 1),))))

    def client(self):
        directory = Directory({}, {}, clock=lambda: 0.0)
        asyncio.run(register_nodes(directory, [self.address]))
        transport = MemoryTransport({self.address: self.handle, "registry:1": directory.handle})
        return Client(Scheduler(), transport, ["registry:1"], RetryPolicy(30.0, 30.0, rounds=1))


class Lake:
    """The local catalog, and the command that writes to it."""

    def __init__(self, catalog, monkeypatch):
        self.catalog, self._monkeypatch = catalog, monkeypatch

    def run(self, node, *options, **environ):
        self._monkeypatch.setattr(export, "connected", lambda *_: nullcontext(node.client()))
        return threefold("export", *options, **environ)

    def export(self, node, *options, code=0, **environ):
        ended = self.run(node, "--iceberg", "logs.shop", *options, **environ)
        assert code == ended.returncode, ended.stderr
        return ended.stderr

    def table(self):
        return self.catalog.load_table("logs.shop")

    def texts(self):
        return sorted(self.table().scan().to_arrow()["msg"].to_pylist())

    def before_next_commit(self, act):
        commit = TableWriter._commit_once

        def delayed(*arguments):
            self._monkeypatch.setattr(TableWriter, "_commit_once", commit)
            act()
            commit(*arguments)

        self._monkeypatch.setattr(TableWriter, "_commit_once", delayed)


@pytest.fixture
def lake(tmp_path, monkeypatch):
    (tmp_path / "config.toml").write_text("[topics.audit]")
    (tmp_path / ".pyiceberg.yaml").write_text("max-workers: 1")  # It hides the catalogs of the user.
    monkeypatch.setenv("THREEFOLD_CONFIG", str(tmp_path / "config.toml"))
    for variable in ("XDG_STATE_HOME", "PYICEBERG_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.setattr("scripts.shared.selection.select", lambda *_: None)
    (folder := tmp_path / "threefold/iceberg").mkdir(parents=True)
    with load_catalog("default", type="sql", uri=f"sqlite:///{folder}/catalog.db", warehouse=str(folder)) as catalog:
        yield Lake(catalog, monkeypatch)


def message(text, fields="", *, day=20_000, topic=""):
    return Message(ids.id_at(day * 86_400 * 10**9, random.getrandbits(62)), text, fields, topic=topic)


def test_rows_have_the_names_of_queries_and_the_fields_as_sent(lake, capsys):
    fields = '{"app":"api","hostname":"h","level":"WARNING","v":1.1,"threefold.numbers":",,,1.10"}'
    paid = message("é\0\n", fields, topic="audit")
    said = lake.export(Node(paid, message("plain", day=3)), "--cluster", "eu")
    plain, row = lake.table().scan().to_arrow().sort_by("id").to_pylist()

    assert "2024-10-04T00:00:00+00:00" == row.pop("time").isoformat()
    assert [("app", "api"), ("hostname", "h"), ("level", "WARNING"), ("v", "1.10")] == row.pop("fields")
    assert [paid.id, "eu", "audit", "api", "h", "warn", "é\0\n"] == list(row.values())
    assert ["default", None, None, None, "plain", []] == list(plain.values())[3:]
    assert {3, 20_000} == {task.file.partition[0] for task in lake.table().scan().plan_files()}
    printed = {}
    exec("\n".join(line.strip() for line in said.splitlines()[2:5]), printed)  # noqa: S102
    printed["table"].catalog.close()
    assert "api" in capsys.readouterr().out


def test_erasures_reach_the_table_and_a_gap_is_reported_once(lake):
    node = Node(message("old", day=1), secret := message("secret"), message("kept"))
    lake.export(node)
    node.remove(secret)
    node.add(missed := message("missed", day=2), message("new"))
    node.expire(missed)

    assert "gap:" in lake.export(node, code=1)
    assert ["kept", "new", "old"] == lake.texts()
    before = lake.table().metadata_location
    lake.export(node)
    assert before == lake.table().metadata_location


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("cluster_id", "topics", "expected"), [("c1", None, "ab"), ("c1", ("audit",), "ab"), ("c2", None, "aabb")]
)
def test_another_exporter_commits_first(lake, cluster_id, topics, expected):
    """Each cluster has its messages once."""
    messages = message("a"), message("b", topic="audit")

    def overtake():
        client = Node(*messages, cluster_id=cluster_id).client().within(topics)
        exporter.IcebergExporter(client, lake.table(), None, print, int).catch_up()

    lake.before_next_commit(overtake)
    lake.export(Node(*messages))

    assert list(expected) == lake.texts()


@pytest.mark.slow
def test_a_message_that_is_erased_on_its_way_leaves_at_the_next_run_and_only_in_its_cluster(lake):
    node = Node(secret := message("secret"))
    lake.export(Node(secret, cluster_id="c2"))
    lake.before_next_commit(lambda: node.remove(secret))
    lake.export(node)
    lake.export(node)

    assert ["c2"] == lake.table().scan().to_arrow()["cluster"].to_pylist()


@pytest.mark.slow
def test_a_failed_commit_skips_nothing(lake, monkeypatch):
    monkeypatch.setattr("scripts.iceberg.feed.PAGE_MESSAGES", 1)
    monkeypatch.setattr(exporter, "PART_SIZE", 1)
    monkeypatch.setattr(exporter, "COMMIT_PARTS", 2)
    node = Node(*map(message, "abcde"))
    lake.before_next_commit(lambda: 1 / 0)
    lake.export(node, code=1)
    lake.export(node)

    assert list("abcde") == lake.texts()


@pytest.mark.slow
def test_other_topics_a_rollback_a_restore_and_a_wipe_neither_skip_nor_double(lake):
    first = message("a"), message("b", topic="audit")
    node = Node(*first)
    lake.export(node, "--topic", "audit", "--cluster", "eu")
    assert ["b"] == lake.texts()
    snapshot_id = lake.table().current_snapshot().snapshot_id
    lake.export(node)
    lake.table().manage_snapshots().rollback_to_snapshot(snapshot_id).commit()
    lake.export(node)
    assert ["a", "b"] == lake.texts()

    node.remove(first[0])
    lake.export(node)
    assert ["b"] == lake.texts()
    lake.export(Node(*first))
    assert ["a", "b"] == lake.texts()

    lake.export(Node(*first, message("c"), cluster_id="c2"), "--cluster", "eu")
    assert "as eu" in lake.export(node, "--cluster", "us", code=1)
    assert ["a", "b", "c"] == lake.texts()


def test_mistakes_are_named_and_write_nothing(lake):
    node = Node(message("a"))
    assert "logs.shop" in lake.run(node, "--iceberg", "shop").stderr
    assert "--iceberg" in lake.run(node, "--follow").stderr
    assert "no catalog 'prod'" in lake.export(node, "--catalog", "prod", code=1)
    assert "one of prod" in lake.export(node, code=1, PYICEBERG_CATALOG__PROD__URI="nonsense")
    assert "nonsense" in lake.export(node, code=1, PYICEBERG_CATALOG__DEFAULT__URI="nonsense")
    assert [] == lake.catalog.list_namespaces()

    lake.catalog.create_namespace("logs")
    foreign = lake.catalog.create_table("logs.shop", SCHEMA, partition_spec=BY_DAY)
    assert "was not made by" in lake.export(node, code=1)
    assert foreign.metadata_location == lake.table().metadata_location


def test_the_recipe_for_duckdb_is_exact(lake, tmp_path):
    failed, erased = (message(text, '{"service":"web","status":500}') for text in ("failed", "erased"))
    node = Node(failed, failed, erased, message("plain"))
    node.remove(erased)
    (tmp_path / "messages.ndjson").write_text(lake.run(node).stdout)
    (query,) = blocks("docs/internals/storage.md", "## Reading the log with DuckDB", "sql")

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        assert [("web", 1, "failed")] == database.sql(query.replace("'messages", f"'{tmp_path}/messages")).fetchall()
