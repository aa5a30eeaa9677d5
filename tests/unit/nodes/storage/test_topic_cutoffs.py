"""A cut-off removes only the messages of its topic, wherever they are and whenever they arrive."""

import itertools
import sqlite3
from contextlib import closing

import pytest

from common.ids import new_id
from common.protocol.log_message import Message
from common.protocol.replication import Record
from common.topics import key_prefix
from nodes.storage.value_types import Range
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import ORIGIN, check_journal, commit_own, opened, range_of
from tests.support.nodes.memory import MemoryJournal
from tests.support.storage.commits import new_journal, pull

TOPICS = ("", "audit", "debug")


def batches():
    """Ranges of one origin: three messages of each topic, twice."""
    entries = [[Message(new_id(), topic or "default", topic=topic) for _ in range(3)] for topic in 2 * TOPICS]
    return [range_of(batch, after=3 * number) for number, batch in enumerate(entries)]


async def texts(journal):
    """What a read of all topics shows."""
    return sorted(message.msg for message in (await journal.read("", 100)).entries)


def all_but(topic):
    """The texts of `batches` without one topic."""
    return sorted(6 * [other or "default" for other in TOPICS if other != topic])


@pytest.mark.sampled
@pytest.mark.parametrize("tier", ["rows", "blocks", "files"])
@pytest.mark.parametrize("topic", [pytest.param("", marks=pytest.mark.slow), "debug"])
async def test_a_cutoff_leaves_the_other_topics(tier, topic):
    """Its bounds include them. It may come before or after them, and a replica that catches up gets the same."""
    ranges, cutoff = batches(), Range(12, 0, 1, (record_of(1, ORIGIN, 18, new_id(), topic),))
    for order in ([*ranges, cutoff], [cutoff, *ranges]):
        journal, told = new_journal(tier), []
        journal.engine.on_expired = told.append
        for part in order:
            await MemoryJournal.commit(journal, [part], None) if part is cutoff else await journal.commit([part], None)
        assert all_but(topic) == await texts(journal)
        await journal.engine.compactor.settle()
        assert all_but(topic) == await texts(journal) == await texts(await pull(new_journal(), journal))
        assert bool(told) == (not topic)  # the map has only `default`
        await check_journal(journal)


@pytest.mark.parametrize("tier", ["rows", "files"])
async def test_aliases_and_twins_expire_with_their_own_topic(tier):
    """Each message has a second record of another origin, and each origin's cut-off is needed to remove it."""
    journal = new_journal(tier)
    first = [Record(n, new_id(), topic, f"{topic} k", 1, topic=topic) for n, topic in enumerate(["audit", "debug"], 1)]
    repeats = [record._replace(id=new_id()) for record in first]
    for origin, records in enumerate([first, first, repeats], ORIGIN):
        await journal.commit([Range(origin, 0, 2, tuple(records))], None)
    for origin, topic in itertools.product(range(ORIGIN, ORIGIN + 3), ["", "debug"]):
        assert ["audit", "debug"] == await texts(journal)
        await commit_own(journal, [record_of(0, origin, 2, new_id(), topic)])
        await journal.engine.compactor.settle()

    assert ["audit"] == await texts(journal)
    for origin in range(ORIGIN, ORIGIN + 3):
        assert ["audit"] == [record.topic for record in (await journal.load(origin, 0, 2)).records if record.term >= 0]
    assert [("audit",), ("audit",)] == journal.tables.query("SELECT topic FROM alias_topics")


async def test_a_cutoff_replaces_only_earlier_ones_of_its_topic():
    """So their number does not grow with the decisions, and a late message of the other topic is still removed."""
    journal, ranges = new_journal(), batches()
    decisions = [record_of(0, ORIGIN, 18, new_id(), topic) for topic in ["audit", "debug", "debug", "", "debug"]]
    await commit_own(journal, decisions)
    await journal.commit(ranges, None)

    assert [("",), ("audit",), ("debug",)] == journal.tables.query("SELECT topic FROM cutoffs ORDER BY 1")
    assert [] == await texts(journal)


@pytest.mark.parametrize("tier", ["rows", "blocks", "files"])
async def test_a_plan_weighs_and_touches_only_its_topic(tier):
    """The catalog entries of the other topics stay as they are."""
    journal = new_journal(tier)
    await journal.commit(batches(), None)
    others = "SELECT * FROM segments JOIN segment_states USING (name) WHERE topic <> 'debug'"
    before, size_bytes = journal.tables.query(others), (await journal.topic_sizes())["debug"].bytes

    assert "" == await journal.find_excess("debug", size_bytes, seals=False)
    cutoffs = await journal.plan_cutoffs(await journal.find_excess("debug", 1, seals=False), topic="debug")
    await MemoryJournal.commit(journal, [Range(12, 0, 1, (cutoffs[0]._replace(sequence=1),))], None)

    assert all_but("debug") == await texts(journal)
    assert before == journal.tables.query(others)


async def test_the_last_release_can_still_insert_cutoffs_and_aliases(tmp_path):
    """It names no columns, and its cut-offs are those of `default`."""
    with opened(tmp_path / "journal"):
        pass
    with closing(sqlite3.connect(tmp_path / "journal")) as connection:
        connection.execute("INSERT INTO aliases VALUES (1, 1, ?, 0)", (new_id(),))
        connection.execute("INSERT INTO cutoffs VALUES (1, 1, 1, 1, ?, 1)", (new_id(),))
        assert [("",)] == connection.execute("SELECT topic FROM cutoffs").fetchall()


async def test_only_the_keys_of_removed_messages_are_forgotten_early():
    """The oldest go first, and only as far as they take too much room."""
    journal, ranges = new_journal("files"), []
    for number, topic in enumerate(["audit", "", "debug", "debug", "debug"], 1):
        record = Record(number, new_id(), "text", f"{key_prefix(topic)}k{number}", 1, topic=topic)
        await journal.commit([part := Range(ORIGIN, number - 1, number, (record,))], None)
        ranges.append(part)
    keys = [part.records[0].key for part in ranges]
    await commit_own(journal, [record_of(0, ORIGIN, 4, new_id(), topic) for topic in TOPICS])

    for above_bytes, forgotten in [(10_000, []), (1_000, keys[2:3]), (0, keys[2:4])]:
        await journal.maintenance.forget_removed_keys("debug", above_bytes)
        assert {*keys} - {*forgotten} == (await journal.find_keys(keys)).keys()
