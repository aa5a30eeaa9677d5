"""A long log costs nothing while nobody asks, and its damage is found all the same."""

import asyncio
import contextlib
import itertools
import random

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.replication import ERASURE, Record
from common.protocol.search import Search
from nodes.handlers import disk_forecast
from nodes.logging_node import maintenance
from nodes.storage import transaction_runner
from nodes.storage.maintenance import journal_startup
from nodes.storage.maintenance.compaction import compactor
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Span, Tier
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS
from tests.support.nodes import long_log
from tests.support.nodes.journals import commit_own, expire, range_of, search_page
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import BEGIN_S, messages

ROWS = 1_000_000
BEGIN_MS = 1_000 * BEGIN_S
REAL = messages(40)


def opened(tables):
    """The journal of some tables."""
    tables.size_bytes = lambda: 10**9  # a small file would be checked as a whole
    return MemoryJournal(tables, itertools.count(100).__next__)


async def history(count):
    """The tables of a log with `count` synthetic sets of runs, and the REAL messages in one more file."""
    journal = opened(tables := MemoryTables())
    listed = list(long_log.entries(count, ROWS, BEGIN_MS - 48 * HOUR_MS))
    tables.folder.files.update((segment.name, long_log.CONTENT) for segment, _, _ in listed)
    await long_log.list_files(journal, listed)
    await journal.commit([range_of(REAL)], None)
    journal.maintenance.sealing = True
    await journal.engine.sealer.seal_all()
    return tables


@contextlib.contextmanager
def running(journal):
    """Run the jobs of a journal."""
    journal.maintenance.sealing = True
    jobs = (journal.engine.sealer.run(), journal.engine.compactor.run(), maintenance.check(journal))
    tasks = list(map(asyncio.create_task, jobs))
    yield
    assert all([task.cancel() for task in tasks])  # noqa: C419 (all are cancelled)


async def costs(count):
    """The instructions that SQLite runs for each thing that a node does, in hundreds."""
    tables, steps, figures = await history(count), itertools.count(), {}
    tables.connection.set_progress_handler(lambda: next(steps) < 0, 100)

    @contextlib.contextmanager
    def measured(name):
        before = next(steps)
        yield
        figures[name] = next(steps) - before

    with measured("start"):
        journal = opened(tables)
    middle_ms = BEGIN_MS - (48 + count // 2) * HOUR_MS
    middle = Span(long_log.ORIGIN, count // 2 * ROWS, count * ROWS)
    for name, work in {
        "status": lambda: disk_forecast.health(journal, BEGIN_MS, {}),
        "newest page": lambda: journal.read("", 10, newest_first=True),
        "one id": lambda: journal.get([REAL[5].id]),
        "ids far apart": lambda: journal.known_ids([ids.first_id(1), REAL[5].id]),
        "search": lambda: search_page(journal, ids.first_id(BEGIN_MS - HOUR_MS), 10, search=Search(contains="<7>")),
        "old hours": lambda: journal.hours(middle_ms // HOUR_MS - 5, ids.last_id(middle_ms // HOUR_MS * HOUR_MS - 1)),
        "position": lambda: journal.engine.in_background(
            lambda log: list(itertools.islice(catalog.of_origin(log.sql, middle), 3))
        ),
        "erasure": lambda: commit_own(journal, [Record(0, REAL[3].id, "", term=ERASURE)]),
    }.items():
        with measured(name):
            await work()
    await journal.engine.require_checked_catalog()  # once, before the first rewrite
    with running(journal), measured("jobs"):
        await journal.commit([range_of(messages(41)[40:], after=40)], None)
        await asyncio.sleep(40)
    with measured("retention"):
        assert 2 * ROWS == await expire(journal, ids.last_id(BEGIN_MS - (46 + count) * HOUR_MS - 1), above_bytes=1)
    return figures


@pytest.mark.slow
@in_virtual_time
async def test_no_work_grows_with_the_catalog():
    """Four times the segments cost a start, a status, a short read, the jobs and retention about the same."""
    short, long = await costs(320), await costs(1_280)
    assert {} == {name: (short[name], cost) for name, cost in long.items() if cost > 1.3 * short[name] + 5}


@pytest.mark.slow
@in_virtual_time
async def test_the_jobs_of_an_idle_journal_sleep():
    """Only the look for missing files goes on. The next commit is sealed in time all the same."""
    journal, statements = opened(tables := await history(3)), []
    with running(journal):
        await asyncio.sleep(70)
        tables.connection.set_trace_callback(statements.append)
        await asyncio.sleep(40)
        assert 40 / compactor.TIDY_S == pytest.approx(statements.count("BEGIN"), abs=1)
        await journal.commit([range_of(messages(41)[40:], after=40)], None)
        await asyncio.sleep(35)
        assert (size := await journal.size()).sealed_messages == size.messages == 3 * ROWS + 41


@pytest.mark.slow
@in_virtual_time
async def test_damage_anywhere_in_a_long_log_is_found(monkeypatch):
    """A missing, a truncated and an altered file. A stray one is kept, because nothing proves it redundant."""
    for module in (file_checks, journal_startup):
        monkeypatch.setattr(module, "STEP_FILES", 2 * long_log.RUNS)
    files = (tables := await history(3 * file_checks.STEP_FILES // long_log.RUNS)).folder.files
    missing, truncated, altered = sorted(files)[: 3 * file_checks.STEP_FILES : file_checks.STEP_FILES]
    del files[missing]
    files |= {truncated: b"", altered: b"x" + long_log.CONTENT[1:], "0-stray.parquet": b""}
    with running(journal := opened(tables)):
        await asyncio.sleep(400)
        assert {missing, truncated, altered} == set(journal.engine.segments.damaged)
        assert "0-stray.parquet" in files
        files |= dict.fromkeys(journal.engine.segments.damaged, long_log.CONTENT)
        await asyncio.sleep(120)
        assert {} == journal.engine.segments.damaged
        assert "0-stray.parquet" in files


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["DELETE FROM spans WHERE after = 0", "UPDATE totals SET visible_bytes = 1e12"])
async def test_a_damaged_long_catalog_reaches_no_peer(damage):
    """The opening does not read it, but the node neither sends records nor removes any."""
    tables = await history(transaction_runner.START_SEGMENTS // long_log.RUNS + 1)
    for use in (
        lambda one: one.load(long_log.ORIGIN, 0, 9),
        lambda one: one.find_excess("", 10**9, seals=True),
        lambda one: one.plan_cutoffs(ABOVE_ALL),
    ):
        (copy := tables.backup()).connection.execute(damage)
        with pytest.raises(StoreError, match=r"broken: .* damaged"):
            await use(opened(copy))


@pytest.mark.slow
async def test_the_indexes_of_the_catalog_miss_no_segment():
    """Random segments of every width, against a plain filter."""
    rng, journal = random.Random(1), opened(MemoryTables())

    def some_id():
        return ids.id_at(
            10**6 * (BEGIN_MS + rng.randrange(-(width := 9 ** rng.randrange(12)), width)), rng.randrange(9)
        )

    def some_span():
        return Span(7, after := rng.randrange(10 ** rng.randrange(1, 12)), after + 10 ** rng.randrange(12))

    listed = []
    for segment, _, sums in long_log.entries(200, 1, BEGIN_MS, runs=1):
        first_id, last_id = sorted([some_id(), some_id()])
        listed.append((segment._replace(first_id=first_id, last_id=last_id), [some_span()], sums))
    await long_log.list_files(journal, listed)
    sql, segments = journal.tables.connection, [segment for segment, _, _ in listed]
    bounds = [bound for segment in segments for bound in (segment.first_id, segment.last_id)]
    for _ in range(200):
        after, before = (rng.choice([one := rng.choice(bounds), one[:-1], f"{one}~", some_id(), "", "~"]) for _ in "ab")
        expected = {one for one in segments if one.last_id > after and one.first_id < before}
        oldest, newest = (list(catalog.overlapping(sql, after, before, newest_first=way)) for way in (False, True))
        assert sorted(expected) == sorted(oldest) == sorted(newest)
        assert oldest == sorted(oldest, key=lambda one: one.first_id)
        assert newest == sorted(newest, key=lambda one: one.last_id, reverse=True)

        wanted = sorted([some_id(), some_id(), rng.choice(bounds)])
        expected = {one for one in segments if any(one.first_id <= value <= one.last_id for value in wanted)}
        assert sorted(expected) == sorted(catalog.containing(sql, wanted, list(Tier)))

        span = some_span()._replace(**rng.choice([{}, {"after": rng.choice(listed)[1][0].upto - rng.randrange(2)}]))
        starts = [(own.after + 1, one) for one, (own,), _ in listed if own.upto > span.after and own.after < span.upto]
        reached = list(catalog.of_origin(sql, span))
        assert sorted(starts) == sorted(reached)
        assert sorted(start for start, _ in starts) == [pair[0] for pair in reached]
