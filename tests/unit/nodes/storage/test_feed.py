"""Tests of reading by position, on SQLite journals that have received the same records in different orders."""

import random
from collections import Counter
from contextlib import ExitStack

import pytest

from common.errors import InvalidMessageError
from common.ids import last_id
from common.protocol.log_message import Message
from common.protocol.read_position import EPOCH_S, NOW, Position, birth, draw_incarnation
from common.protocol.requests_and_replies import ReadSince
from common.protocol.search import Search
from nodes.query.query_engine import Scanner
from tests.support.nodes.journals import execute, expire, numbered_entries, opened, range_of


class Replica:
    """A journal with its vector."""

    def __init__(self, journal):
        self.journal, self.vector = journal, dict(journal.opened.vector)

    async def receive(self, *ranges):
        await self.journal.commit(ranges, None)
        self.vector |= {one.origin: one.upto for one in ranges}

    async def page(self, position, limit=1_000, **more):
        live = sorted(self.vector, key=birth)[-3:]
        return await Scanner(self.journal).since(
            ReadSince(position=position, limit=limit, each=True, **more), self.vector, live
        )


@pytest.fixture
def replicas(tmp_path):
    """Two empty journals."""
    with ExitStack() as stack:
        yield [Replica(stack.enter_context(opened(tmp_path / name))) for name in "ab"]


async def read_all(replicas, position="", limit=1_000):
    """The ids that a reader gets from some replicas in turn, and all positions."""
    found, positions = [], [position]
    for turn in range(10_000):
        page = await replicas[turn % len(replicas)].page(positions[-1], limit)
        found += [one.id for one in page.entries]
        positions += [*page.positions, page.next]
        if not page.more:
            return found, positions
    raise AssertionError("the reader does not get to the end")


def starts(count, *, old=False):
    """Two records for each of some starts; `old`: their incarnations have no time."""
    chance = random.Random(count)
    origins = [chance.getrandbits(63) | 1 if old else draw_incarnation((), EPOCH_S + n + 1) for n in range(count)]
    return [range_of(numbered_entries(2), origin=origin, after=100_000) for origin in origins]


def ids_of(ranges):
    """The ids of the records of some ranges."""
    return [record.id for one in ranges for record in one.records]


@pytest.mark.slow
@pytest.mark.parametrize("old", [False, True])
async def test_messages_come_in_the_order_of_their_arrival(replicas, old):
    """Also one that is dated back; and after each message, its position gives the rest."""
    ranges = starts(20, old=old)
    ranges.append(range_of([Message(last_id(1), "dated back")], origin=ranges[0].origin, after=ranges[0].upto))
    await replicas[0].receive(*ranges)

    assert ids_of(ranges) == (await read_all(replicas[:1], limit=7))[0]
    for place, position in enumerate((await replicas[0].page("")).positions, 1):
        assert ids_of(ranges)[place:] == (await read_all(replicas[:1], position))[0]


@pytest.mark.slow
@pytest.mark.parametrize("old", [False, True])
async def test_a_position_stays_short_after_hundreds_of_starts(replicas, old):
    """Each message comes once, whichever journal answers, and the next start repeats none."""
    ranges = starts(200, old=old)
    await replicas[0].receive(*ranges)
    await replicas[1].receive(*random.Random(1).sample(ranges, len(ranges)))
    found, positions = await read_all(replicas)
    now = (await replicas[0].page(NOW)).next
    await replicas[1].receive(new := range_of(numbered_entries(1), origin=draw_incarnation(replicas[1].vector, 0)))

    assert Counter(ids_of(ranges)) == Counter(found)
    assert max(map(len, [now, *positions])) < 500
    for position in (now, positions[-1]):
        assert ids_of([new]) == (await read_all(replicas[1:], position))[0]


@pytest.mark.slow
async def test_a_position_stays_short_when_each_start_began_with_an_old_message(replicas):
    """As after an import that was repeated: the first records of all origins come before any second one."""
    old = numbered_entries(1)
    ranges = [range_of(old + numbered_entries(2), origin=one.origin) for one in starts(100)]
    await replicas[0].receive(*ranges)
    found, positions = await read_all(replicas[:1])

    assert sorted({*ids_of(ranges)}) == sorted(found)
    assert max(map(len, positions)) < 500


@pytest.mark.slow
@pytest.mark.parametrize("is_known", [False, True])
async def test_records_of_a_folded_origin_that_come_late_are_not_missed(replicas, is_known):
    """A node returns after many starts of others with what it alone had. Only the starts near its own are repeated."""
    ranges = starts(100)
    await replicas[0].receive(*ranges)
    position = (await read_all(replicas[:1]))[1][-1]
    late = range_of(numbered_entries(1), origin=ranges[80].origin + (0 if is_known else 2), after=ranges[80].upto)
    await replicas[0].receive(late)
    found, positions = await read_all(replicas[:1], position)

    assert {*ids_of([late])} <= {*found} <= {*ids_of([late, *ranges[70:]])}
    assert [] == (await read_all(replicas[:1], positions[-1]))[0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_a_reader_misses_nothing_between_journals_that_differ(replicas, seed):
    """Journals lag behind each other, and some messages were sent to several nodes."""
    chance, messages, sent = random.Random(seed), numbered_entries(150), {}
    origins = [one.origin for one in starts(30, old=seed % 2)]
    for _ in range(200):
        ranges = sent.setdefault(origin := chance.choice(origins), [])
        ranges.append(range_of([chance.choice(messages)], origin=origin, after=len(ranges)))
    position, found = "", set()
    for _ in range(100):
        replica, origin = chance.choice(replicas), chance.choice(list(sent))
        await replica.receive(*sent[origin][replica.vector.get(origin, 0) :][: chance.randrange(9)])
        page = await chance.choice(replicas).page(position, chance.randrange(1, 9))
        position, found = page.next, found | {one.id for one in page.entries}
    await replicas[0].receive(*(everything := [one for ranges in sent.values() for one in ranges]))

    assert {*ids_of(everything)} == found | {*(await read_all(replicas[:1], position))[0]}


@pytest.mark.slow
async def test_a_message_that_was_sent_twice_comes_once(replicas):
    """Each journal has it under another record."""
    twice, later = numbered_entries(2)
    ranges = [range_of([twice], origin=1), range_of([twice, later], origin=3)]
    await replicas[0].receive(*ranges)
    await replicas[1].receive(*reversed(ranges))

    for replica in replicas:
        assert [twice.id, later.id] == (await read_all([replica]))[0]


@pytest.mark.slow
async def test_a_message_that_came_as_an_alias_does_not_come_again(replicas):
    """The reader got it from a journal that had only one of its records."""
    (twice,) = numbered_entries(1)
    ranges = [range_of([twice], origin=1), range_of([twice], origin=3)]
    await replicas[0].receive(ranges[0])
    await replicas[1].receive(*reversed(ranges))
    found, positions = await read_all(replicas[:1])

    assert [twice.id] == found
    assert [] == (await read_all(replicas[1:], positions[-1]))[0]


@pytest.mark.slow
async def test_an_alias_is_delivered_when_its_message_is_not_covered(replicas):
    """A message has yielded to a later one with its key. The reader gets it, at worst twice."""
    owner, yielding = (one._replace(msg="paid") for one in numbered_entries(2))
    await replicas[0].receive(range_of([yielding], origin=1, key="k"), range_of([owner], origin=3, key="k"))
    del replicas[0].vector[3]  # it was committed during the read
    await replicas[1].receive(*[await replicas[0].journal.load(origin, 0, 1) for origin in (1, 3)])
    found, positions = await read_all(replicas[:1])

    assert [owner.id] == found
    assert {owner.id} >= set((await read_all(replicas[1:], positions[-1]))[0])


@pytest.mark.slow
async def test_a_position_passes_what_has_expired_or_does_not_match(replicas):
    """The reader gets to the end all the same."""
    ranges, replica = starts(20), replicas[0]
    await replica.receive(*ranges)
    await expire(replica.journal, ids_of(ranges)[-5])
    page = await replica.page("", search=Search("0 TEXT"))

    assert ids_of(ranges)[-4::2] == [one.id for one in page.entries]
    assert page.more is False
    assert [] == (await replica.page(page.next)).entries


async def test_messages_that_an_earlier_version_repaired_are_read(path):
    """They had no records."""
    with opened(path) as journal:
        await journal.commit([stored := range_of(numbered_entries(3))], None)
    execute(path, "UPDATE messages SET origin = 0, sequence = NULL WHERE sequence = 2")
    with opened(path) as journal:
        assert ids_of([stored]) == (await read_all([Replica(journal)]))[0]


def test_a_position_that_was_cut_or_changed_is_refused():
    """Else it could cover messages that its reader has not got."""
    text = Position({2**62: 1_000}).text()
    changed = [text[:at] + ("B" if text[at] == "A" else "A") + text[at + 1 :] for at in range(len(text) - 1)]

    for wrong in (*changed, *(text[:end] for end in range(1, len(text))), "p1.é", "1h"):
        with pytest.raises(InvalidMessageError):
            Position.parse(wrong)
