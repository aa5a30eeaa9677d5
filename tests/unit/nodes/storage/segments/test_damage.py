"""A flipped bit gives the right answer or a storage error, and is never copied. FLIPS=all tries every bit."""

import itertools
import math
import os
import random

import pytest
from msgspec.structs import replace

from common.alerts.evaluator_protocol import Match, Watch
from common.errors import StoreError
from common.protocol.log_message import canonical
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import BaseScanReply, Read, ReadSince
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Classify, Count, Survey
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.storage.segments.arrow import merging
from nodes.storage.segments.cache import Cache
from nodes.storage.segments.index.stored_format import MAGIC
from tests.support.nodes.journals import ORIGIN, range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.storage.damage import damage, earlier_format, flipped, header_bits
from tests.unit.nodes.storage.segments.journals import BEGIN_S, LARGE, TINY, erase, everything, files, messages, sealing

ALL = messages(20)
# They make a set of three runs. Only one service has the field `b`.
FIELDS = [{"service": "web"}, {"service": "db", "b": 1}, {"service": "web"}, {}, {"service": "web"}]
OF_SERVICES = [one._replace(fields=canonical({"a": one.msg} | FIELDS[n % 5])) for n, one in enumerate(ALL)]
BY_ARRIVAL = 5  # the place of that read in `answers`
FLIPS = os.environ.get("FLIPS", "30")


async def answers(journal, caches, sent=ALL):
    """The answer to each kind of read, or None for an error. No read knows of the damage that another has found."""
    word, field, vector = encoded_search(parse('"<1"')), encoded_search(parse('a="<7>"')), {ORIGIN: len(ALL)}
    for name in caches:
        setattr(journal.engine.segments, name, Cache(10**8))
    results = []
    for read in (
        journal.read("", 100),
        journal.read(ALL[3].id, 5, newest_first=True),
        journal.get([ALL[3].id]),
        journal.lacking([*sent, messages(21)[20]]),
        journal.load(ORIGIN, 0, len(ALL)),
        journal.arrivals(0, len(ALL)),
        Scanner(journal).since(ReadSince(position=BEGINNING, limit=100), vector, []),
        Scanner(journal).match(Match(watches=(Watch(position=BEGINNING, search=word),)), vector, []),
        Scanner(journal).scan(Read(after="", limit=100, search=word)),
        Scanner(journal).scan(Read(after="", limit=100, search=field)),
        Scanner(journal).scan(Count(step_ms=7_000, by_level=True)),
        Scanner(journal).scan(Count(step_ms=60_000, by=("a",))),
        Scanner(journal).scan(Survey()),
        Scanner(journal).scan(Classify()),
        journal.hours(0, ALL[9].id),
        journal.plan_erasure(ALL[3].id),
    ):
        journal.engine.segments.damaged = {}
        try:
            answer = await read
        except StoreError:
            assert journal.engine.segments.damaged
            answer = None
        if isinstance(answer, BaseScanReply):  # without its index, a node leaves the search for a hint to the facade
            answer = replace(answer, omits_nothing=None)
        results.append(answer)
    return results


@pytest.mark.slow
@pytest.mark.parametrize("was_read", [False, True], ids=["unread", "read"])
@pytest.mark.parametrize("is_earlier", [False, True], ids=["present", "earlier"])
async def test_a_flipped_bit_never_changes_an_answer(is_earlier, was_read):
    """Whether it flips before the first read of the file or after it. A repair then brings all answers back."""
    tables, sizes = MemoryTables(), TINY._replace(group_rows=20, indexed_rows=0)
    journal = MemoryJournal(tables, itertools.count(100).__next__, sizes=sizes, clock=lambda: BEGIN_S)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    await journal.commit([range_of(ALL)], None)
    with earlier_format(is_used=is_earlier):
        await journal.engine.sealer.seal_all()
    ((name, data),) = tables.folder.files.items()
    right, bits = await answers(journal, []), range(8 * len(data))
    assert None not in right
    if FLIPS != "all":
        chosen = [*header_bits(data)[96:160], *random.Random(0).sample(bits, int(FLIPS))]
        bits = [8 * data.index(MAGIC), *(chosen[::4] if was_read else chosen)]

    caches = ["decoded", "hashes", "indexes", *(() if was_read else ("footers", "checksums"))]
    for bit in bits:
        tables.folder.files[name] = flipped(data, bit)
        for answer, expected in zip(await answers(journal, caches), right, strict=True):
            assert answer in (None, expected), bit

    await journal.repairs.verify()
    await journal.repairs.rebuild(name, [range_of(ALL)])
    assert right == await answers(journal, caches)


@pytest.mark.slow
async def test_a_flipped_bit_in_a_run_never_changes_an_answer():
    """No read takes the other runs for the whole set. A repair brings all answers back."""
    tables, sizes = MemoryTables(), LARGE._replace(segment_rows=10, group_rows=10, indexed_rows=0)
    journal = MemoryJournal(tables, itertools.count(100).__next__, sizes=sizes, clock=lambda: BEGIN_S)
    journal.maintenance.sealing, journal.scan_s = True, math.inf
    await journal.commit([range_of(OF_SERVICES)], None)
    await journal.engine.compactor.compact()
    runs, caches = dict(tables.folder.files), ["decoded", "hashes", "indexes", "footers", "checksums"]
    right = await answers(journal, [], OF_SERVICES)
    assert 3 == len(runs)
    assert None not in right

    for name, data in runs.items():
        bits = range(8 * len(data))
        for bit in bits if FLIPS == "all" else random.Random(0).sample(bits, int(FLIPS) // len(runs)):
            tables.folder.files[name] = flipped(data, bit)
            for answer, expected in zip(await answers(journal, caches, OF_SERVICES), right, strict=True):
                assert answer in (None, expected), (name, bit)
        await journal.repairs.verify()
        await journal.repairs.rebuild(name, [range_of(OF_SERVICES)])
        repaired = await answers(journal, caches, OF_SERVICES)
        assert OF_SERVICES == sorted(repaired[BY_ARRIVAL][0])  # only the file had the arrival numbers
        right[BY_ARRIVAL] = repaired[BY_ARRIVAL]
        assert right == repaired


@pytest.mark.slow
@pytest.mark.parametrize("is_earlier", [False, True])
async def test_damage_during_a_large_merge_is_not_copied(path, is_earlier):
    """The merge has opened its sources long before it reads their last rows."""
    with sealing(path, LARGE._replace(unmerged=0)) as journal:
        await journal.commit([range_of(messages(80))], None)
        with earlier_format(is_used=is_earlier):
            await journal.engine.sealer.seal_all()
        read, last = merging.sums_of_rows, files(path)[-1]
        intact = []
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                merging,
                "sums_of_rows",
                lambda rows: (intact or intact.append(damage(last, group=3)), read(rows))[1],
            )
            await journal.engine.compactor.compact()

        assert [last.name] == list(journal.engine.segments.damaged)
        await journal.repairs.rebuild(last.name, [range_of(messages(80))])
        assert messages(80) == await everything(journal)


async def test_a_rewrite_that_fails_holds_up_no_other(path):
    """The error comes after the others are done."""
    with sealing(path) as journal:
        await journal.commit([range_of(sent := messages(60))], None)
        await journal.engine.sealer.seal_all()
        await erase(journal, sent[::20])
        before = files(path)
        damage(before[1], group=1)
        with pytest.raises(StoreError, match=before[1].name):
            await journal.engine.compactor.rewrite()
        assert [False, True, False] == [file.exists() for file in before]
