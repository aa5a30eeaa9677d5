"""A table that does not fit into memory gives the same rows from the disk, or a clear refusal."""

import asyncio
import contextlib
import errno

import msgspec
import pyarrow as pa
import pytest

from common import ids
from common.errors import TableLimitError
from common.protocol.log_message import canonical
from common.protocol.replication import Record
from common.runtime.memory_budget import ROOMY
from facade.query.table_handler import parse
from nodes.query.query_engine import Scanner
from nodes.query.reducers import hash_partitions
from nodes.query.resources import spill
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import Range

RECORDS = 800
SMALL = ROOMY._replace(queries=40_000)
TOP_URLS = "| stats count() as n, p99(took), distinct(user), first(user) by url | where n>0 | sort n desc | limit 5"


@pytest.fixture
def rows_of(tmp_path, monkeypatch):
    """Computes tables at once, with some memory, and returns the rows of each."""
    monkeypatch.setattr(hash_partitions, "SHARDS", 4)
    monkeypatch.setattr(spill, "FREE_BYTES", 0)  # the test's folder may be small

    def record(number):
        fields = {"url": f"https://shop.example/{number % 760}/index.html", "user": f"u{number % 7}", "took": number}
        return Record(number, ids.id_at(10**18 + number * 10**6, number), "GET", fields=canonical(fields))

    async def compute(memory, queries):
        with contextlib.closing(SqliteJournal(tmp_path / "journal.sqlite", "test", "a:1", memory=memory)) as journal:
            await journal.commit([Range(1, 0, RECORDS, [*map(record, range(1, RECORDS + 1))])], None)
            journal.scan_s = 0.0  # so that the tables take turns
            scanner = Scanner(journal)
            tables = await asyncio.gather(*(scanner.table(parse({"q": query}).request) for query in queries))
        return [msgspec.json.decode(pages[0].json_rows()) for pages in tables]

    return lambda memory, *queries: asyncio.run(compute(memory, queries))


def test_large_tables_give_the_same_rows_with_little_memory(rows_of, monkeypatch, tmp_path):
    queries = TOP_URLS, "| stats distinct(url) by user", "| stats count() as n by url | stats count() by n"
    expected = rows_of(ROOMY, *queries)
    spilled, original = [], spill.Workspace.spilled
    monkeypatch.setattr(spill.Workspace, "spilled", lambda *arguments: spilled.append(1) or original(*arguments))

    assert expected == rows_of(SMALL, *queries)
    assert spilled
    assert [] == [file.name for file in tmp_path.iterdir() if not file.name.startswith("journal")]


def test_a_spilled_table_takes_no_memory_of_arrow(tmp_path, monkeypatch):
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    table = pa.table({"number": pa.arange(0, 1_000_000)})
    before_bytes = pa.total_allocated_bytes()
    copy = spill.Workspace(folder=tmp_path).spilled(table)
    spill.release_memory()

    assert table == copy
    assert pa.total_allocated_bytes() - before_bytes < table.nbytes / 10


@pytest.mark.slow
def test_a_full_disk_refuses_only_the_table_that_needs_it(rows_of, monkeypatch):
    monkeypatch.setattr(spill, "FREE_BYTES", 2**62)

    assert [[[RECORDS]]] == rows_of(SMALL, "| stats count()")
    with pytest.raises(TableLimitError, match="budget_mb"):
        rows_of(SMALL, TOP_URLS)


@pytest.mark.slow
def test_an_answer_that_does_not_fit_is_refused_with_advice(rows_of):
    with pytest.raises(TableLimitError, match="limit 1000"):
        rows_of(SMALL, "| stats count() by url")


def test_tables_that_outgrow_a_file_continue_in_another_and_stay_intact(tmp_path, monkeypatch):
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    monkeypatch.setattr(spill, "FILE_BYTES", 2_000)
    tables = [pa.table({"number": pa.arange(rows, 2 * rows)}) for rows in (50, 60, 100, 1_000)]
    assert tables == list(map(spill.Workspace(folder=tmp_path).spilled, tables))


def test_a_disk_that_fails_refuses_the_table_with_its_reason_and_serves_the_next_one(tmp_path, monkeypatch):
    def fail(*_arguments):
        raise OSError(errno.EDQUOT, "over the quota")

    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    workspace, table = spill.Workspace(folder=tmp_path), pa.table({"number": [1]})
    with monkeypatch.context() as patch:
        patch.setattr(spill.os, "pwrite", fail)
        with pytest.raises(TableLimitError, match="over the quota"):
            workspace.spilled(table)
    assert workspace.spilled(table) == table


def test_a_table_is_spilled_to_the_folder_of_its_workspace(tmp_path, monkeypatch):
    folders, original = [], spill.tempfile.TemporaryFile
    monkeypatch.setattr(spill, "FREE_BYTES", 0)
    monkeypatch.setattr(spill.tempfile, "TemporaryFile", lambda **options: folders.append(options["dir"]) or original())
    table = pa.table({"number": [1]})
    spill.Workspace(folder=tmp_path).spilled(table)
    assert folders == [tmp_path]
    with pytest.raises(TableLimitError):
        spill.Workspace(folder=tmp_path / "absent").spilled(table)
