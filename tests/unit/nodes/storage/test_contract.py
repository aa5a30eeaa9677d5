"""The contract of nodes.storage.journal.SqliteJournal."""

import asyncio
import itertools
import math
import resource
from contextlib import closing, contextmanager

import pytest

from common.errors import StoreError
from common.ids import first_id, last_id
from common.protocol.log_message import Message
from common.protocol.replication import ERASURE, NO_SET, HourDigest, InSyncSet, Member, Record
from common.protocol.requests_and_replies import PAGE_BYTES
from common.protocol.search import Search
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import HOUR_MS, KEY_S, Claim, Opened, Range, checksum, digest, hour_of
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import claim_of_key, expire, messages_in, range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables

ONE, TWO = 11, 12  # incarnations of two nodes
IN_SYNC = InSyncSet(3, (Member("a:1", ONE, 1, True), Member("b:2", TWO, 2, False)))
TEXT = 'text "é" \n\x00 😀'


@pytest.fixture
def opening(tmp_path):
    """Opens a journal; each time the same one."""
    numbers = itertools.count(101)
    return lambda: closing(SqliteJournal(tmp_path / "x.sqlite", "test", "a:1", draw=lambda _: next(numbers)))


@pytest.fixture
def journal():
    """An empty journal in memory, whose scans have no deadline."""
    journal = MemoryJournal(MemoryTables(), itertools.count(101).__next__)
    journal.scan_s = math.inf
    return journal


@pytest.fixture
def journal_in_file(opening):
    """An empty journal with files and threads."""
    with opening() as opened:
        yield opened


@pytest.fixture
def no_room():
    """While its block runs, no journal can write: a file of this process may not have more than 1 kB."""

    @contextmanager
    def full():
        soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (1_000, hard))
        try:
            yield
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))

    return full()


def id_in_hour(hour, number=0):
    """The id of a message of an hour; ids are in the order of the numbers."""
    return f"{first_id(hour * HOUR_MS + number)[:13]}-7000-8000-{number:012x}"


def entries_of(numbers, *, hour=5, text=TEXT):
    """Messages of an hour, one for each number."""
    return [Message(id_in_hour(hour, number), f"{number} {text}") for number in numbers]


def run_on(opening, steps):
    """Run the steps on an open journal."""

    async def run():
        with opening() as journal:
            await steps(journal)

    asyncio.run(run())


@pytest.mark.slow
async def test_messages_are_read_in_id_order(journal_in_file):
    """Messages are read in the order of their ids, whatever the order of their commits, with both bounds excluded."""
    journal = journal_in_file
    entries = entries_of(range(50))
    await journal.commit([range_of(entries[::-1], origin=ONE)], None)
    assert entries == await messages_in(journal)
    assert entries[8:20] == await messages_in(journal, entries[7].id, 12)
    assert entries[8:20] == await messages_in(journal, entries[7].id, 100, before=entries[20].id)
    assert entries[:-4:-1] == await messages_in(journal, "", 3, newest_first=True)
    assert [] == await messages_in(journal, entries[-1].id, 100)


async def test_a_page_that_reached_its_limit_has_a_cursor(journal):
    """A page ends after a number of messages, or with the text that reaches PAGE_BYTES; the last one has no cursor."""
    entries = [Message(one.id, "x" * (PAGE_BYTES // 4)) for one in entries_of(range(6))]
    assert ([], None) == await journal.read("", 1)
    await journal.commit([range_of(entries, origin=ONE)], None)
    assert (entries[:4], entries[3].id) == await journal.read("", 100)
    assert (entries[4:], None) == await journal.read(entries[3].id, 100)
    assert (entries[:1:-1], entries[2].id) == await journal.read("", 100, newest_first=True)
    assert (entries[:2], entries[1].id) == await journal.read("", 2)


async def test_records_are_loaded_by_origin_and_sequence(journal):
    """Each origin has its own sequence."""
    one, two = range_of(entries_of(range(5)), origin=ONE, key="k"), range_of(entries_of(range(5, 8)), origin=TWO)
    await journal.commit([one, two], None)
    assert one == await journal.load(ONE, 0, 5)
    assert two == await journal.load(TWO, 0, 3)
    assert Range(ONE, 2, 4, one.records[2:4]) == await journal.load(ONE, 2, 4)


async def test_a_load_returns_at_most_1000_records(journal):
    """The range ends with its last record, and the next load continues up to the requested end."""
    whole = range_of(entries_of(range(1_500)), origin=ONE)
    await journal.commit([whole], None)
    assert Range(ONE, 0, 1_000, whole.records[:1_000]) == await journal.load(ONE, 0, 1_500)
    assert Range(ONE, 1_000, 1_500, whole.records[1_000:]) == await journal.load(ONE, 1_000, 1_500)


async def test_the_bytes_of_a_load_are_limited(journal):
    """A load of long texts is shorter, so that it fits into a frame."""
    whole = range_of(entries_of(range(20), text="é" * 30_000), origin=ONE)
    await journal.commit([whole], None)
    assert Range(ONE, 0, 8, whole.records[:8]) == await journal.load(ONE, 0, 20)


async def test_a_message_under_two_origins_is_stored_once(journal):
    """Its second record is an alias: both origins are complete, with the text that was stored first."""
    entries = entries_of(range(4))
    others = [Message(entry.id, "another text") for entry in entries[1:3]] + entries_of([9])
    await journal.commit([range_of(entries, origin=ONE)], None)
    await journal.commit([range_of(others, origin=TWO)], None)
    assert entries + others[-1:] == await messages_in(journal)
    assert range_of([*entries[1:3], others[-1]], origin=TWO) == await journal.load(TWO, 0, 3)
    assert 5 == (await journal.size()).messages


async def test_a_message_may_be_in_one_commit_under_two_origins(journal):
    """Two peers may send the same message at once."""
    one, two = range_of(entries_of([1, 2]), origin=ONE), range_of(entries_of([2, 3]), origin=TWO)
    await journal.commit([one, two], None)
    assert entries_of([1, 2, 3]) == await messages_in(journal)
    assert [one, two] == [await journal.load(ONE, 0, 2), await journal.load(TWO, 0, 2)]


async def test_a_repeated_commit_changes_nothing(journal):
    """Records up to the version vector are already stored, and are ignored."""
    whole = range_of(entries_of(range(4)), origin=ONE)
    await journal.commit([whole], None)
    await journal.commit([whole, range_of(entries_of([2, 3, 4]), origin=ONE, after=2)], None)
    assert entries_of(range(5)) == await messages_in(journal)
    assert range_of(entries_of(range(5)), origin=ONE) == await journal.load(ONE, 0, 5)


@pytest.mark.slow
def test_a_reopened_journal_has_what_was_committed(opening):
    """The version vector, the in-sync set and a new incarnation are available when a journal is opened."""

    async def first(journal):
        assert Opened(101, {}, None) == journal.opened
        assert 102 == await journal.new_incarnation()
        await journal.commit([range_of(entries_of(range(3)), origin=ONE), Range(TWO, 0, 7, ())], IN_SYNC)

    async def second(journal):
        assert Opened(103, {ONE: 3, TWO: 7}, IN_SYNC) == journal.opened
        assert 3 == journal.last_arrival()
        await journal.commit([range_of(entries_of([3]), origin=ONE, after=3)], NO_SET._replace(term=4))

    async def third(journal):
        assert Opened(104, {ONE: 4, TWO: 7}, NO_SET._replace(term=4)) == journal.opened
        assert entries_of(range(4)) == await messages_in(journal)

    for steps in (first, second, third):
        run_on(opening, steps)


def test_an_in_sync_set_is_remembered_without_room_for_it(opening, no_room):
    """A full disk keeps no record; it keeps that its set is outdated, until the next set is stored."""
    later = [IN_SYNC._replace(term=term) for term in (4, 5)]

    async def fill(journal):
        await journal.commit([range_of(entries_of([0]), origin=ONE)], IN_SYNC)
        with no_room:
            for in_sync in (None, later[0]):
                with pytest.raises(StoreError):
                    await journal.commit([range_of(entries_of([1]), origin=ONE, after=1)], in_sync)
            await journal.commit((), later[0])
        assert not journal.health.broken.is_set()
        await journal.commit([range_of(entries_of([1]), origin=ONE, after=1)], None)

    async def store(journal):
        assert {ONE: 2} == journal.opened.vector
        assert IN_SYNC._replace(members=()) == journal.opened.in_sync
        await journal.commit((), later[1])

    async def reopen(journal):
        assert later[1] == journal.opened.in_sync

    for steps in (fill, store, reopen):
        run_on(opening, steps)


async def test_an_idempotency_key_belongs_to_its_first_message(journal):
    """The claim has a digest of the text, and the record carries the key to other replicas."""
    now, other = (Message(last_id(4_102_444_800_000 + number), str(number)) for number in range(2))
    await journal.commit([range_of([now], origin=ONE, key="key")], None)
    await journal.commit([range_of([other], origin=TWO, key="key")], None)
    assert Claim(now.id, digest(Message("", "0")))[:3] == (await claim_of_key(journal, "key"))[:3]
    assert await claim_of_key(journal, "another") is None
    assert ["key"] == [record.key for record in (await journal.load(ONE, 0, 1)).records]


@pytest.mark.sampled
@pytest.mark.parametrize("order", list(itertools.permutations([(1, 1), (2, 2), (1, 3)])))
@pytest.mark.parametrize("at_once", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_of_two_messages_with_one_key_the_higher_term_stays(journal, order, *, at_once):
    """Journals agree on one message whatever the order of the commits, and a repair does not bring back the others."""
    removed, kept = (Message(last_id(4_102_444_800_000 + number), "text") for number in (1, 2))
    ranges = [
        Range(origin, 0, 1, (Record(1, (kept if number == 1 else removed).id, "text", "key", term),))
        for origin, (number, term) in enumerate(order, 21)
    ]
    for group in [ranges] if at_once else [[one] for one in ranges]:
        await journal.commit(group, None)
    assert [kept] == await messages_in(journal)
    assert [] == await journal.lacking([removed, kept])
    await journal.commit([range_of([removed], origin=31)], None)  # a record without its key, as of a repair
    assert [kept] == await messages_in(journal)
    assert Claim(kept.id, digest(Message("", "text")), 3)[:3] == (await claim_of_key(journal, "key"))[:3]
    assert 1 == (await journal.size()).messages
    assert [1] == [hour.messages for hour in (await journal.hours(0, last_id(4_200_000_000_000))).values()]
    assert ranges == [await journal.load(origin, 0, 1) for origin in (21, 22, 23)]


@pytest.mark.parametrize("first", [0, 1])
async def test_a_key_may_be_used_again_after_a_day(journal, first):
    """The times of the messages decide, not the order in which a journal gets them: a daily report is never dropped."""
    day = 4_102_444_800_000
    uses = [Message(last_id(day), "report"), Message(last_id(day + 1_000 * KEY_S), "report")]
    for origin in (first, 1 - first):
        await journal.commit(
            [Range(origin + 1, 0, 1, (Record(1, uses[origin].id, "report", "key", 9 - origin),))], None
        )
    assert uses == await messages_in(journal)
    assert Claim(uses[1].id, digest(Message("", "report")), 8)[:3] == (await claim_of_key(journal, "key"))[:3]


async def test_two_messages_with_one_key_and_different_texts_both_stay(journal):
    """No text is lost, and the key belongs to the first message."""
    one, two = (Message(last_id(4_102_444_800_000 + number), str(number)) for number in range(2))
    for origin, entry in ((ONE, one), (TWO, two)):
        await journal.commit([Range(origin, 0, 1, (Record(1, entry.id, entry.msg, "key", origin),))], None)
    assert [one, two] == await messages_in(journal)
    assert Claim(one.id, digest(Message("", "0")), ONE)[:3] == (await claim_of_key(journal, "key"))[:3]


async def test_arrivals_are_in_the_order_of_the_commits(journal):
    """Each arrival names the node that accepted the message, as the in-sync set identifies it."""
    assert 0 == journal.last_arrival()
    await journal.commit([range_of(entries_of([3, 1]), origin=ONE)], IN_SYNC)
    await journal.commit([range_of(entries_of([2]), origin=TWO)], None)
    await journal.commit([range_of(entries_of([0]), origin=13)], None)
    assert 4 == journal.last_arrival()
    found, reached = await journal.arrivals(0, 4)
    assert entries_of([3, 1, 2, 0]) == bare(found)
    assert 4 == reached
    assert ["a:1", "a:1", "b:2", ""] == [entry.node for entry in found]
    assert (found[1:3], 3) == await journal.arrivals(1, 3)
    assert ([], 9) == await journal.arrivals(4, 9)


@pytest.mark.slow
async def test_a_page_of_arrivals_is_limited(journal):
    """A follower that is far behind gets 1,000 arrivals at a time."""
    await journal.commit([range_of(entries_of(range(1_100)), origin=ONE)], None)
    assert (entries_of(range(1_000)), 1_000) == await journal.arrivals(0, 1_100)
    assert (entries_of(range(1_000, 1_100)), 1_100) == await journal.arrivals(1_000, 1_100)


def digests_of(hour, entries):
    """The digest of an hour that has these messages, as `hours` returns it."""
    return {hour: HourDigest(hour, len(entries), sum(checksum(entry) for entry in entries))} if entries else {}


async def test_hours_have_a_count_and_a_checksum(journal):
    """Digests begin with an hour, and end with an id that may be within the last hour."""
    five, six = entries_of(range(40), hour=5), entries_of(range(30), hour=6)
    await journal.commit([range_of(five + six, origin=ONE), range_of(six, origin=TWO)], None)
    assert digests_of(5, five) | digests_of(6, six) == await journal.hours(0, id_in_hour(9))
    assert digests_of(6, six) == await journal.hours(6, id_in_hour(9))
    assert digests_of(5, five) | digests_of(6, six[:11]) == await journal.hours(0, six[10].id)
    assert digests_of(5, five[:40]) == await journal.hours(0, last_id(6 * HOUR_MS - 1))
    assert {} == await journal.hours(7, id_in_hour(9))


async def test_messages_that_one_journal_lacks_reach_every_joiner(journal):
    """They are committed under a new origin, and a journal that has them stores aliases: that origin is complete."""
    entries = entries_of(range(4))
    await journal.commit([range_of(entries[::2], origin=ONE)], None)
    lacking = await journal.lacking(entries)
    assert entries[1::2] == lacking
    await journal.commit([range_of(lacking, origin=TWO)], None)
    assert [] == await journal.lacking(entries) == await journal.lacking([])
    assert range_of(lacking, origin=TWO) == await journal.load(TWO, 0, 2)
    with_key = range_of(lacking[:1], origin=13, key="key")  # its first record, which another journal had
    await journal.commit([with_key], None)
    assert with_key == await journal.load(13, 0, 1)
    assert digests_of(5, entries) == await journal.hours(0, id_in_hour(9))


@pytest.mark.slow
async def test_the_oldest_messages_are_removed_until_the_journal_is_small_enough(journal_in_file):
    """No more of them than that takes, and none above the given id."""
    journal = journal_in_file
    entries = entries_of(range(60), text="x" * 60_000)
    await journal.commit([range_of(entries, origin=ONE)], None)
    assert 10 == await expire(journal, entries[9].id, above_bytes=100_000)
    removed = await expire(journal, entries[-1].id, above_bytes=1_800_000)
    assert 15 <= removed <= 40
    assert entries[10 + removed] == (await messages_in(journal))[0]
    assert 0 == await expire(journal, entries[-1].id, above_bytes=1_800_000)


async def test_a_search_finds_what_matches(journal):
    """In the order of the ids, within the bounds, with the fields and the node of each message."""
    entries = [
        Message(id_in_hour(5, number), f"{'Disk' if number % 2 else 'cpu'} {number}", f'{{"level":"{number % 3}"}}')
        for number in range(12)
    ]
    await journal.commit([range_of(entries, origin=ONE)], IN_SYNC)
    disk, level = Search("disk"), Search("disk", (("level", "1"),))
    found = await search_page(journal, "", 100, search=disk)
    assert entries[1::2] == bare(found.entries)
    assert found.next is None
    assert {"a:1"} == {entry.node for entry in found.entries}
    assert [entries[1], entries[7]] == bare((await search_page(journal, "", 100, search=level)).entries)
    found = await search_page(journal, entries[1].id, 2, search=disk, before=entries[9].id, newest_first=True)
    assert [entries[7], entries[5]] == bare(found.entries)
    assert entries[5].id == found.next
    assert [] == (await search_page(journal, "", 100, search=Search("tape"))).entries


@pytest.mark.slow
async def test_fields_are_stored_with_their_message(journal_in_file):
    """They are in pages, arrivals, ranges for peers, and the digest of a key."""
    journal = journal_in_file
    entry = Message(last_id(4_102_444_800_000), "x", '{"a":"é"}')  # its key is not older than a day
    await journal.commit([range_of([entry], origin=ONE, key="key")], None)
    assert [entry] == await messages_in(journal)
    assert [entry] == bare((await journal.arrivals(0, 1))[0])
    assert range_of([entry], origin=ONE, key="key") == await journal.load(ONE, 0, 1)
    assert Claim(entry.id, digest(entry))[:3] == (await claim_of_key(journal, "key"))[:3]
    assert digest(entry) != digest(entry._replace(fields=""))
    assert digests_of(4_102_444_800_000 // HOUR_MS, [entry]) == await journal.hours(0, entry.id)


@pytest.mark.parametrize(("after_ms", "hour"), [(0, 7), (HOUR_MS - 1, 7), (HOUR_MS, 8)])
def test_an_id_belongs_to_the_hour_in_which_it_was_made(after_ms, hour):
    """Counted from 1970."""
    assert hour == hour_of(last_id(7 * HOUR_MS + after_ms))


def test_a_checksum_depends_on_id_and_text():
    """It is the same in every process: nodes compare it."""
    assert 0xCB29CCDB == checksum(Message("id", "text")) == checksum(Record(1, "id", "text"))
    assert 4 == len(
        {checksum(Message(*one)) for one in [("id", "text"), ("id", "texts"), ("it", "text"), ("id", "text", "{}")]}
    )


@pytest.mark.parametrize("fields", ["{bad", "[]", "5", '{"a": {"b": [1, null]}}', "[" * 5_000])
async def test_fields_of_a_broken_peer_do_no_harm(journal, fields):
    """A record is stored as it came; a search does not find its fields."""
    entry = Message(last_id(4_102_444_800_000), "text", fields)
    await journal.commit([range_of([entry], origin=ONE, key="key")], None)
    assert [entry] == bare((await search_page(journal, "", 10, search=Search("text"))).entries)
    assert [] == (await search_page(journal, "", 10, search=Search(fields=(("a", "1"),)))).entries
    assert digest(entry) != digest(entry._replace(fields=f"{fields}x"))


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
async def test_an_erased_message_stays_away_whichever_record_arrives_first(opening, order):
    """Peers get the erasure, and not the text. Neither a repair nor a later record brings it back."""
    secret, kept = Message(first_id(1), "secret"), Message(first_id(2), "kept")
    erasure = Range(TWO, 0, 1, (Record(1, secret.id, "", term=ERASURE),))
    with opening() as journal:
        for one in [range_of([secret, kept, secret]), erasure][::order]:
            await journal.commit([one], None)
    with opening() as journal:
        await journal.commit([range_of([secret], after=3)], None)

        assert [kept] == await messages_in(journal)
        assert [kept.id] == [one.id for one in (await journal.load(ONE, 0, 4)).records]
        assert {0: HourDigest(0, 1, checksum(kept))} == await journal.hours(0, last_id(2))
        assert [] == await journal.lacking([secret])
        await expire(journal, kept.id)
        assert erasure == await journal.load(TWO, 0, 1)
