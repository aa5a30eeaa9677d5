"""A cluster in memory, and the real Iceberg table to which it is exported."""

import asyncio
import json
import random
import time
import uuid
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace
from pyiceberg.catalog import load_catalog
from pyiceberg.io.pyarrow import write_file
from pyiceberg.partitioning import PartitionFieldValue, PartitionKey
from pyiceberg.table import WriteTask

from common import ids
from common.client.log_client import RetryPolicy
from common.protocol.admin import Inspect
from common.protocol.cluster_identity import Profile
from common.protocol.log_message import Message
from common.protocol.replication import ListedErasures, ListErasures
from common.protocol.requests_and_replies import Erase
from common.protocol.snapshot_transfer import FetchedRecords, FetchRecords
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from nodes.storage.value_types import Range
from registry.service_directory import Directory
from scripts.command_line.admin import export
from scripts.iceberg.export_command import export_table
from scripts.iceberg.exporter import IcebergExporter
from scripts.iceberg.table_schema import BY_DAY, SCHEMA
from scripts.iceberg.table_writer import TableWriter
from tests.support.commands import threefold
from tests.support.memory_node import MemoryNode, register_nodes
from tests.support.memory_transport import MemoryTransport


class Node(MemoryNode):
    """The only node of a cluster."""

    def __init__(self, *messages, cluster_id="c1", address="node:1", tables=None):
        super().__init__(address, tables)
        self.cluster_id = cluster_id
        if messages:
            self.add(*messages)

    def restarted(self):
        """The next life of this node, whose records have another origin."""
        return Node(cluster_id=self.cluster_id, address="node:2", tables=self.tables)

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
        for cutoff in asyncio.run(self.journal.plan_cutoffs(last.id)):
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

    def delete_in_engine(self, text, branch="main"):
        """Rewrite the file with a text, as another program does."""
        table = self.table()
        for task in table.scan().use_ref(branch).plan_files():
            rows = pq.ParquetFile(task.file.file_path.removeprefix("file://")).read()
            if text in rows["msg"].to_pylist():
                kept = rows.filter(pc.not_equal(rows["msg"], text))
                partition = PartitionKey(
                    [PartitionFieldValue(BY_DAY.fields[0], task.file.partition[0])], BY_DAY, SCHEMA
                )
                writes = (
                    [WriteTask(uuid.uuid4(), 0, SCHEMA, kept.to_batches(), partition_key=partition)] if kept else []
                )
                with table.transaction() as transaction, transaction.update_snapshot(branch=branch).overwrite() as new:
                    new.delete_data_file(task.file)
                    for file in write_file(table.io, table.metadata, iter(writes)):
                        new.append_data_file(file)

    def files(self, pattern="*"):
        return {path for path in Path(self.table().location().removeprefix("file://")).rglob(pattern) if path.is_file()}

    def texts_on_disk(self):
        """The texts in all data files, also in those that no snapshot uses."""
        return sorted(
            text for path in self.files("*.parquet") for text in pq.ParquetFile(path).read()["msg"].to_pylist()
        )

    @contextmanager
    def edited_metadata(self):
        """The metadata as JSON, for what another engine or an earlier release would have written."""
        path = Path(self.table().metadata_location.removeprefix("file://"))
        metadata = json.loads(path.read_text())
        yield metadata
        path.write_text(json.dumps(metadata))

    def before_next_commit(self, act):
        commit = TableWriter._commit_once

        def delayed(*arguments):
            self._monkeypatch.setattr(TableWriter, "_commit_once", commit)
            act()
            commit(*arguments)

        self._monkeypatch.setattr(TableWriter, "_commit_once", delayed)


@contextmanager
def local_lake(tmp_path, monkeypatch):
    (tmp_path / "config.toml").write_text("[topics.audit]")
    (tmp_path / ".pyiceberg.yaml").write_text("max-workers: 1")  # It hides the catalogs of the user.
    monkeypatch.setenv("THREEFOLD_CONFIG", str(tmp_path / "config.toml"))
    for variable in ("XDG_STATE_HOME", "PYICEBERG_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.setattr("scripts.shared.data_folder_selection.select", lambda *_: None)
    (folder := tmp_path / "threefold/iceberg").mkdir(parents=True)
    with load_catalog("default", type="sql", uri=f"sqlite:///{folder}/catalog.db", warehouse=str(folder)) as catalog:
        yield Lake(catalog, monkeypatch)


def message(text, fields="", *, day=20_000, topic=""):
    return Message(ids.id_at(day * 86_400 * 10**9, random.getrandbits(62)), text, fields, topic=topic)


class Clock:
    """The time of day of this process, which stands still until it is moved."""

    def __init__(self, monkeypatch, *, day=20_001):
        self.now_s = day * 86_400
        monkeypatch.setattr(time, "time", lambda: self.now_s)
        monkeypatch.setattr(time, "time_ns", lambda: int(self.now_s * 10**9))


def follow(node, between_rounds, **options):
    """Run `--follow`. Instead of each pause, call a function, until that returns False."""

    def sleep(_seconds):
        if not between_rounds():
            raise KeyboardInterrupt

    client = node.client()
    client.scheduler.sleep = sleep
    with suppress(KeyboardInterrupt):
        export_table(client, "logs.shop", catalog=None, cluster=None, every_s=30.0, **options)


@pytest.fixture
def lake(tmp_path, monkeypatch):
    with local_lake(tmp_path, monkeypatch) as lake:
        yield lake


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


def export_beside(lake, node):
    IcebergExporter(node.client(), lake.table(), None, print, int).catch_up()
