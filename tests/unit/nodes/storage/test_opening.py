"""Tests of nodes.storage.maintenance.journal_startup: journals of format 1 are converted, and damage is found."""

import asyncio
import itertools
import sqlite3
import subprocess
import sys
import zlib
from contextlib import ExitStack, closing

import pytest

from common import config
from common.errors import FatalError
from common.ids import previous
from common.protocol import codec
from common.protocol.log_message import Message, canonical
from common.protocol.replication import ERASURE, Replicate
from nodes.storage.db.metadata_tables import INHERITED
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance import journal_startup
from nodes.storage.migrations import embedded_engine_import
from nodes.storage.transaction_runner import START_MESSAGES
from nodes.storage.value_types import Retention, digest
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import (
    check_journal,
    claim_of_key,
    execute,
    messages_in,
    numbered_entries,
    opened,
    range_of,
)
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.replicas import serving_registry
from tests.support.selection.cases import quick_only
from tests.support.versions import unpack
from tests.unit.nodes.storage.tiers import holding, restarted, sent

ODD = ["plain", "", "café 😀", "two\nlines\r\n", "a\x00b", "\ufeffmark", '"quoted" \\ %s', "'; DROP TABLE messages; --"]
ODD += [" spaces ", "שלום e\u0301", "\x7f\x1b[31m", "x" * 2_000]


def posted(version):
    """What the data of a version must hold: the text, the key and the fields of each message, in their order."""
    found = [(f"{n} {ODD[n % 12]}", None if n % 5 else f"order-{n}!~/", "") for n in range(300)]
    if not version.startswith("db34e4d"):
        fields = [{"level": "error", "café": f'"{n}', "n": n} for n in range(20)]
        found += [(f"{n} with fields", None, canonical(one)) for n, one in enumerate(fields)]
    return found


async def holds(journal, version):
    """Whether a journal has every message and key of a version, in records that peers accept."""
    await check_journal(journal)
    found_by_id = {}  # a message that was posted twice with its key has two records
    for origin, upto in journal.opened.vector.items():
        found = (await journal.load(origin, 0, upto)).records
        message = Replicate(
            node="a:1", incarnation=1, term=1, origin=origin, after=0, upto=upto, records=found, watermark=0
        )
        assert (message, None) == codec.decode_request(codec.encode(message))
        found_by_id |= {record.id: record for record in found if record.term != ERASURE}
    records = [found_by_id[one] for one in sorted(found_by_id)]
    stored = [Message(record.id, record.msg, record.fields) for record in records]
    assert stored == await messages_in(journal) == sorted(bare((await journal.arrivals(0, journal.last_arrival()))[0]))
    for record in records:
        if record.key:
            assert (record.id, digest(record)) == (await claim_of_key(journal, record.key))[:2]
    return posted(version) == [(record.msg, record.key, record.fields) for record in records]


def opened_then(path, address="a:1"):
    """A journal of the earlier cluster, opened at the time when its messages were made, so that no key is too old."""
    return closing(SqliteJournal(path, "earlier", address, clock=lambda: 1_797_922_000.0))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "version",
    quick_only(
        ["db34e4d-hazelcast", "50c0d90-embedded", "b5032b9-erasure"],
        ["db34e4d-hazelcast", "50c0d90-hazelcast", "50c0d90-embedded", "b5032b9-embedded", "b5032b9-erasure"],
    ),
)
async def test_a_journal_of_an_earlier_version_keeps_every_message_and_key(path, version):
    """Its name and its arrival numbers are kept, too, because followers remember them; new messages follow."""
    unpack(version, path)
    with closing(sqlite3.connect(path)) as connection:
        (name,) = connection.execute("SELECT value FROM meta WHERE name = 'journal'").fetchone()
        (last,) = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages'").fetchone()
        address = dict(connection.execute("SELECT * FROM meta")).get("address", "a:1")
    with opened_then(path, address) as journal:
        assert "1" == journal.engine.meta_at_opening[INHERITED]
        assert name == journal.name
        assert await holds(journal, version)
        await journal.commit([range_of(numbered_entries(1))], None)
        assert last + 1 == journal.last_arrival()


@pytest.mark.slow
async def test_the_erasures_of_an_earlier_version_stay_in_force(path):
    """Neither their ids nor a second id of the key bring the text back."""
    unpack("b5032b9-erasure", path)
    with opened_then(path) as journal:
        again = [Message(message_id, "a password") for message_id in journal.erased]
        twin = Message(previous(again[0].id), "a password")
        await journal.commit([range_of(again), range_of([twin], origin=12, key="secret")], None)

        assert 2 == len(again)
        assert "" == (await claim_of_key(journal, "secret")).digest
        assert await holds(journal, "b5032b9-erasure")


@pytest.mark.parametrize("days", [0, 7])
async def test_what_an_earlier_version_removed_does_not_return_by_itself(path, days):
    """A merged id may belong to an erased text. An expired message is repaired only if retention is off."""
    unpack("b5032b9-erasure", path)
    expired, merged = numbered_entries(2)
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("INSERT INTO meta VALUES ('floor', ?)", (expired.id,))
        connection.execute("INSERT INTO superseded VALUES (?)", (merged.id,))
    with closing(SqliteJournal(path, "earlier", "a:1", retention=Retention(days))) as journal:
        assert ([] if days else [expired]) == await journal.lacking([expired, merged])
        await journal.commit([range_of([expired, merged]), range_of([merged], origin=12, key="forgotten")], None)
        assert [expired] == await journal.get([expired.id, merged.id])


# The file that all nodes shared with the embedded engine of db34e4d


@pytest.mark.slow
async def test_one_node_adopts_the_messages_of_the_embedded_engine(path):
    """Nodes that start at once: one has them all, the others get them by replication; a later start changes nothing."""
    unpack("db34e4d-embedded", path.parent / "messages.sqlite")
    paths = [path.with_name(f"{number}.sqlite") for number in range(3)]
    for _ in range(2):
        with ExitStack() as stack:
            starts = (asyncio.to_thread(opened_then, one, one.name) for one in paths)
            journals = [stack.enter_context(made) for made in await asyncio.gather(*starts)]
            (adopter,) = [one for one in journals if one.opened.vector]
            assert await holds(adopter, "db34e4d-embedded")
    assert not (path.parent / "messages.sqlite").exists()
    assert (path.parent / "messages.sqlite.adopted").exists()


@pytest.mark.slow
async def test_an_adoption_that_a_crash_interrupts_is_repeated(path):
    """Nothing is stored twice, whether the node died before its commit or after it."""
    left = path.parent / "messages.sqlite"
    unpack("db34e4d-embedded", left)
    with pytest.raises(ZeroDivisionError):
        SqliteJournal(path, "earlier", "a:1", draw=lambda _: 1 // 0)
    assert left.exists()
    for _ in range(2):
        with opened_then(path) as journal:
            assert "1" == journal.engine.meta_at_opening[INHERITED]
            assert await holds(journal, "db34e4d-embedded")
        left.with_name("messages.sqlite.adopted").rename(left)


@pytest.mark.slow
async def test_a_journal_with_messages_adopts_what_it_lacks(path):
    """People who have upgraded before have new messages, and may have imported the old ones."""
    left = path.parent / "messages.sqlite"
    new = numbered_entries(3)
    with opened_then(path) as journal:
        await journal.commit([range_of(new)], None)
    unpack("db34e4d-embedded", left)
    with closing(sqlite3.connect(left)) as connection:
        imported = [Message(*row) for row in connection.execute("SELECT id, msg FROM messages LIMIT 100")]
    with opened_then(path.with_name("other.sqlite"), "b:2"):  # adopts them, so that they are left once more
        pass
    left.with_name("messages.sqlite.adopted").rename(left)
    with opened_then(path) as journal:
        assert [text for text, _, _ in posted("db34e4d")] + [one.msg for one in new] == [
            one.msg for one in await messages_in(journal)
        ]
        assert imported == (await messages_in(journal))[:100]


@pytest.mark.parametrize("fault", ["in use", "another cluster", "an empty file", "damaged", "no journal of its format"])
def test_messages_that_cannot_be_adopted_are_left_where_they_are(path, logged, fault):
    """A start that would show an empty log fails with the cure; another cluster's messages are none of its own."""
    left = path.parent / "messages.sqlite"
    unpack("db34e4d-embedded", left)
    with closing(sqlite3.connect(left, isolation_level=None)) as other:
        if fault == "another cluster":
            other.execute("UPDATE meta SET value = 'other' WHERE name = 'cluster'")
        elif fault == "an empty file":
            left.write_bytes(b"")
        elif fault == "no journal of its format":
            other.execute("ALTER TABLE messages RENAME COLUMN seq TO arrival")
        elif fault == "damaged":
            other.execute("UPDATE messages SET msg = 'x' WHERE seq = 7")
        else:
            other.execute("PRAGMA journal_mode = WAL").fetchone()
            other.execute("SELECT count(*) FROM messages").fetchone()
        if fault != "in use":
            other.close()
        if fault in ("another cluster", "an empty file"):
            with opened_then(path) as journal:
                assert {} == journal.opened.vector
            assert ["a file with no messages of this cluster is not adopted"] == [line["event"] for line in logged]
        else:
            with pytest.raises(
                FatalError, match=r"cannot adopt the messages in .*messages.sqlite: .*; stop every process"
            ):
                opened_then(path)
    assert left.exists()


# The tables of format 1.
FORMAT_1 = (
    "CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID",
    """CREATE TABLE IF NOT EXISTS messages (seq INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
        msg TEXT NOT NULL, key TEXT, origin TEXT NOT NULL, crc INTEGER NOT NULL)""",
    "CREATE TABLE IF NOT EXISTS keys (key TEXT PRIMARY KEY, id TEXT, digest TEXT, made_s REAL) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS keys_by_age ON keys (made_s)",
    "CREATE TABLE IF NOT EXISTS cursors (journal TEXT PRIMARY KEY, seq INTEGER, whole INTEGER, address TEXT)",
)


def make_format_1(path, name, messages):
    """Make a journal of format 1, from which one message was removed at its end."""
    path.parent.mkdir(exist_ok=True)
    execute(path, "PRAGMA auto_vacuum = INCREMENTAL", "PRAGMA journal_mode = WAL", *FORMAT_1)
    with closing(sqlite3.connect(path)) as connection, connection:
        meta = {"format": "1", "cluster": "test", "journal": name}
        connection.executemany("INSERT INTO meta VALUES (?, ?)", meta.items())
        rows = [
            (entry.id, entry.msg, zlib.crc32(f"{entry.id} {entry.msg}".encode()))
            for entry in [*messages, *numbered_entries(1)]
        ]
        connection.executemany("INSERT INTO messages (id, msg, origin, crc) VALUES (?, ?, 'b:2', ?)", rows)
        connection.execute("DELETE FROM messages WHERE id = ?", (rows[-1][0],))
        connection.execute("INSERT INTO cursors VALUES ('other', 1, 1, 'b:2')")


@pytest.mark.slow
async def test_converted_journals_can_exchange_records(tmp_path):
    """Each has an incarnation of its own, and messages that both had become aliases."""
    messages = numbered_entries(5)
    paths = [tmp_path / "one.sqlite", tmp_path / "two.sqlite"]
    make_format_1(paths[0], "name of one", messages[:4])
    make_format_1(paths[1], "name of two", messages[3:])
    with opened(paths[0]) as one, opened(paths[1]) as two:
        ((origin_one, upto_one),) = one.opened.vector.items()
        ((origin_two, upto_two),) = two.opened.vector.items()
        assert [4, 2] == [upto_one, upto_two]
        assert origin_one != origin_two
        await one.commit([await two.load(origin_two, 0, upto_two)], None)
        await two.commit([await one.load(origin_one, 0, upto_one)], None)
        for journal in (one, two):
            assert messages == await messages_in(journal)
            assert [4, 2] == [len((await journal.load(origin, 0, 9)).records) for origin in (origin_one, origin_two)]
        assert (messages[:4], 5) == await one.arrivals(0, 5)  # number 5 is that of the message that was removed
        assert one.last_arrival() > 5


@pytest.mark.slow
def test_diverged_copies_are_converted_to_different_incarnations(tmp_path):
    """Different records never share an origin and a sequence; equal files get the same incarnation."""
    messages = numbered_entries(5)
    found = []
    for name, kept in (("a", messages[:4]), ("b", messages[:3]), ("c", messages[:3])):
        path = tmp_path / name / "x.sqlite"
        make_format_1(path, "one name", kept)
        with opened(path) as journal:
            found.extend(journal.opened.vector)
    assert found[0] != found[1] == found[2]


async def test_an_empty_journal_of_format_1_is_converted(path):
    """The journal may lack a name, if its node died before it had one."""
    path.parent.mkdir()
    execute(path, "PRAGMA journal_mode = WAL", *FORMAT_1)
    with opened(path) as journal:
        assert {} == journal.opened.vector
        await journal.commit([range_of(numbered_entries(1))], None)
        assert 1 == journal.last_arrival()


@pytest.mark.slow
def test_a_node_that_finds_damage_leaves_and_says_so(tmp_path):
    """It starts without reading the whole journal, and finds the damage while it serves. Then it does not start."""
    write_config(tmp_path / "config.toml", nodes=1)
    settings = config.load(tmp_path / "config.toml")
    (address,), (registry,) = settings.service_ips.logging_service, settings.registry.addresses
    port = address.partition(":")[2]
    path = tmp_path / "data" / f"journal-{port}.sqlite"
    journal = SqliteJournal(path, settings.hazelcast.cluster_name, address)
    asyncio.run(journal.commit([range_of(numbered_entries(5 * START_MESSAGES))], None))
    journal.close()
    execute(path, "UPDATE messages SET msg = CAST(x'ee' AS TEXT) WHERE arrival = 1")
    command = [sys.executable, "-m", "nodes", "logging", "--port", port, "--engine", "embedded"]
    command += ["--config", str(tmp_path / "config.toml")]

    with serving_registry(address=registry):
        ended = [
            subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=60.0)
            for _ in range(2)
        ]
    assert [1, 1] == [one.returncode for one in ended]
    for phase in ("ready", "leaving"):
        assert [True, False] == [f'"phase":"{phase}"' in one.stderr for one in ended]
    for one in ended:
        assert "is damaged; stop the host" in one.stderr.splitlines()[-1]
        assert "`threefold repair --data " in one.stderr.splitlines()[-1]


def test_a_journal_keeps_its_name_at_its_address_and_remembers_its_first_holder_elsewhere():
    tables, draw = MemoryTables(), itertools.count(100).__next__
    first, again, moved, moved_again = (
        MemoryJournal(tables, draw, address=address) for address in ("a:1", "a:1", "b:1", "c:1")
    )

    assert first.name == again.name
    assert 3 == len({first.name, moved.name, moved_again.name})
    assert "a:1" == moved_again.engine.meta_at_opening[journal_startup.HOLDER]
    assert INHERITED not in moved_again.engine.meta_at_opening
    assert [(103,)] == tables.query("SELECT incarnation FROM incarnations"), "unused ones are dropped"


async def test_the_opening_notes_a_missing_file_and_refuses_segments_without_a_database():
    journal = await holding("files", sent(11, *numbered_entries(1)))
    files = journal.tables.folder.files
    without_database = MemoryTables()
    without_database.folder.files = dict(files)
    with pytest.raises(FatalError, match="has segments"):
        MemoryJournal(without_database, lambda: 100)

    name, _ = files.popitem()
    assert [name] == list(restarted(journal).repairs.damaged)


def test_damage_that_cannot_be_noted_causes_no_further_error():
    journal_startup.remember_damage(MemoryTables().connection, "the table meta is missing")


async def test_the_messages_of_the_embedded_engine_are_adopted_page_by_page(path, monkeypatch):
    monkeypatch.setattr(embedded_engine_import, "PAGE_MESSAGES", 120)
    unpack("db34e4d-embedded", path.parent / "messages.sqlite")
    with opened_then(path) as journal:
        assert [300] == list(journal.opened.vector.values())
