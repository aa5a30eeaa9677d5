"""When a scan returns, when it gets overtime, and which queries wait for each other."""

import asyncio
from types import SimpleNamespace

import pytest

from common import ids
from common.errors import Cause, InvalidMessageError, OverrunError
from common.protocol.requests_and_replies import Read
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.summary_requests import Count
from common.query.protocol.tables import Answer
from common.runtime.memory_budget import ROOMY
from nodes.query import query_engine
from nodes.query.reducers import counts
from nodes.query.reducers.table import finish_and_encode
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources import spill, threads
from nodes.query.resources.scan_time_limits import BATCH_S, GRACE, PROBE_SHARE, SPLIT_SHARE, ScanLimits
from nodes.query.resources.scheduling import PrioritySemaphore, WorkTime
from nodes.query.scan import parallel_split_points
from nodes.query.scan.loop import Scan
from nodes.storage.arrow_batch_exports import MessageBatch, ScanPortion
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.query.small_logs import NOW_MS, message, search_of, table_request

HOSTS = "abc"
PORTIONS = [[message(ms=NOW_MS + 1_000 * second, host=host) for host in HOSTS] for second in range(12)]
TEXT = search_of("text")
LITTLE_MEMORY = ROOMY._replace(queries=1_000)  # Three groups are a large state.
BY_HOST = "| stats count() by host"
HEAVY = '| regexp "(?P<letter>.?)" | stats count() by letter'


class SlowLog:
    """A journal that is its own snapshot. Each portion that a scan begins takes a second on the clock `now_s`.

    Attributes:
        turns: the name of the task of each read.
        waits_s: for some of these names, the time of the event loop that each read takes.
        options: of the last call to `portions`.
    """

    def __init__(self):
        self.lists = PORTIONS
        self.now_s = 0
        self.scan_s = 0.5
        self.scan_threads = 2
        self.memory = ROOMY
        self.folder = None
        self.shares_machine = self.has_archive = False
        self.turns, self.waits_s, self.options = [], {}, {}

    def portions(self, after, _before, **options):
        self.options = options
        for messages in self.lists:
            if messages[-1].id > after:
                self.now_s += 1
                yield ScanPortion(
                    iter([MessageBatch(messages)]), None if messages is self.lists[-1] else messages[-1].id
                )

    async def long_read(self, work, _view, turn):
        name = asyncio.current_task().get_name()
        async with turn():
            await asyncio.sleep(self.waits_s.get(name, 0))
            self.turns.append(name)
            return work(self)

    async def request(self, call):
        return call()

    def scan(self, request):
        return query_engine.Scanner(self).scan(request)


@pytest.fixture
def log(monkeypatch):
    """A reply has room for two values of a step."""
    log = SlowLog()
    clock = SimpleNamespace(monotonic=lambda: log.now_s, perf_counter=lambda: log.now_s)
    for module in ("resources.scan_time_limits", "scan.loop", "query_engine", "resources.scheduling"):
        monkeypatch.setattr(f"nodes.query.{module}.time", clock)
    monkeypatch.setattr(threads, "THREADS", 2)
    monkeypatch.setattr(threads, "USES_ALL_PROCESSORS", True)
    monkeypatch.setattr(counts, "SENT_VALUES", 2)
    return log


@pytest.fixture
def soon_slow(monkeypatch):
    """A query is slow after its first portion."""
    monkeypatch.setattr("nodes.query.resources.scheduling.QUICK_TURNS", 1)


@pytest.fixture
def suggestions(monkeypatch):
    """The cursor and the ratio of each request for cuts."""
    asked = []

    def suggest(_snapshot, _request, cursor, split_ratio):
        asked.append(SimpleNamespace(cursor=cursor, split_ratio=split_ratio))
        return (PORTIONS[-2][-1].id,)

    monkeypatch.setattr(parallel_split_points, "suggest", suggest)
    return asked


def end_of(portions):
    return PORTIONS[portions - 1][-1].id


def at_once(**queries):
    return asyncio.gather(*(asyncio.create_task(query, name=name) for name, query in queries.items()))


@pytest.mark.parametrize(("is_probe", "late_s"), [(False, 10), (True, 10 * PROBE_SHARE)])
def test_a_scan_is_late_at_its_deadline_and_very_late_after_its_grace(log, is_probe, late_s):
    limits = ScanLimits(10, is_probe=is_probe)
    log.now_s = late_s - 0.1
    assert not limits.is_late()
    log.now_s = late_s
    assert limits.is_late()
    log.now_s = late_s + 10 * GRACE - 0.1
    assert not limits.is_very_late()
    log.now_s = late_s + 10 * GRACE
    assert limits.is_very_late()


@pytest.mark.parametrize(("brief", "portions"), [(False, 3), (True, 1)])
async def test_a_page_ends_with_the_portion_in_which_its_time_runs_out(log, brief, portions):
    log.scan_s = 2.5
    page = await log.scan(Read(after="", limit=100, brief=brief))
    assert page.next == end_of(portions)
    assert len(page.entries) == len(HOSTS) * portions


async def test_a_full_page_reads_no_further_portion(log):
    log.scan_s = 60
    page = await log.scan(Read(after="", limit=4))
    assert page.next == PORTIONS[1][0].id
    assert log.now_s == 2


async def test_a_full_count_reads_no_further_portion(log, monkeypatch):
    monkeypatch.setattr(counts, "PAGE_MESSAGES", 2)
    log.scan_s = 60
    assert (await log.scan(Count(step_ms=1_000, by=("host",)))).next == end_of(2)
    assert log.now_s == 2


@pytest.mark.parametrize(
    ("options", "shares_machine", "is_early"),
    [
        ({"search": TEXT}, False, True),
        ({"group": ("@pattern",)}, False, True),
        ({"search": search_of("host=a")}, False, False),
        ({"search": TEXT}, True, False),
    ],
    ids=["searches texts", "groups by texts", "reads only fields", "no processor is left"],
)
async def test_a_probe_returns_early_only_if_other_nodes_could_help(log, options, shares_machine, is_early):
    log.scan_s, log.shares_machine = 2.5, shares_machine
    reply = await log.scan(Count(step_ms=ALL_MS - 1, brief=True, **options))
    assert (reply.next == end_of(1)) == is_early


@pytest.mark.parametrize(("query", "portions"), [("text", 4), ("host=a", 2)])
async def test_a_late_scan_keeps_the_portions_that_it_has_read_ahead(log, query, portions):
    log.scan_s = 1.5
    reply = await log.scan(Count(step_ms=1_000, search=search_of(query)))
    assert len(reply.steps) == portions
    assert log.now_s == portions


async def test_a_late_grouped_count_leaves_only_its_last_step_to_the_next_reply(log):
    """That step may continue in a portion which the scan has not begun."""
    log.scan_s = 1.5
    reply = await log.scan(Count(step_ms=1_000, by=("host",), search=TEXT))
    assert len(reply.steps) == 3
    assert reply.next == ids.last_id(NOW_MS + 2_999)


async def test_a_late_scan_suggests_cuts_from_its_cursor_by_its_speed(log, suggestions):
    log.now_s, log.scan_s = 100, 1.5
    page = await log.scan(Read(after="", limit=100, scanners=3))
    [asked] = suggestions
    assert page.cuts == (end_of(11),)
    assert asked.cursor == end_of(2)
    assert asked.split_ratio == pytest.approx(SPLIT_SHARE * 1.5 / 2)


@pytest.mark.parametrize(
    "options",
    [{"scanners": 0}, {"limit": 1}, {"after": end_of(10)}],
    ids=["not asked for", "full in time", "at the end"],
)
async def test_a_scan_suggests_no_cuts_that_its_client_cannot_use(log, suggestions, options):
    log.scan_s = 1.5
    assert not (await log.scan(Read(**{"after": "", "limit": 100, "scanners": 3} | options))).cuts
    assert not suggestions


@pytest.mark.usefixtures("suggestions")
@pytest.mark.parametrize("reason", [None, "own machine", "free processors", "archive", "no search", "one thread"])
async def test_a_scan_is_divided_unless_its_threads_fill_the_machine_of_all_nodes(log, reason, monkeypatch):
    log.shares_machine = reason != "own machine"
    log.has_archive = reason == "archive"
    monkeypatch.setattr(threads, "USES_ALL_PROCESSORS", reason != "free processors")
    options = {"scanners": 3} if reason == "no search" else {"scanners": 3, "search": TEXT}
    request = Read(after="", limit=100, **options) if reason == "one thread" else Count(step_ms=1_000, **options)
    assert bool((await log.scan(request)).cuts) == bool(reason)


def test_a_cancelled_scan_is_not_divided(log, suggestions):
    limits = ScanLimits(0)
    scan = Scan.of(Read(after="", limit=100, scanners=3), limits, None)
    scan.advance(log, limits)
    limits.cancel()
    assert not scan.reply(log).cuts
    assert not suggestions


def test_a_repeated_attempt_continues_a_count_but_begins_a_page_again(log):
    """A page may already have a part of the portion that failed."""
    limits = ScanLimits(0)
    count, read = Count(step_ms=1_000), Read(after="", limit=100)
    counting, reading = Scan.of(count, limits, None), Scan.of(read, limits, None)
    counting.advance(log, limits)
    reading.advance(log, limits)
    assert Scan.of(count, limits, counting).cursor == end_of(1)
    assert Scan.of(read, limits, reading).cursor is None


def test_each_turn_of_a_scan_has_its_own_deadline(log):
    scan = Scan.of(Count(step_ms=1_000), ScanLimits(0), None)
    scan.advance(log, ScanLimits(2.5))
    assert scan.cursor == end_of(3)


@pytest.mark.parametrize(
    ("options", "portions"),
    [
        ({"ticket": 1}, 3),
        ({}, 1),
        ({"ticket": 1, "search": search_of("host=a")}, 1),
    ],
    ids=["needs it", "cannot wait", "is exact without it"],
)
async def test_a_step_with_many_values_gets_overtime_if_its_client_can_wait(log, options, portions):
    log.lists = PORTIONS[:3]
    reply = await log.scan(Count(step_ms=ALL_MS, by=("host",), **options))
    assert len(log.turns) == portions
    assert reply.next == (None if portions == 3 else end_of(1))
    assert dict(reply.summaries[0].values)["a"] == portions


async def test_overtime_has_an_end(log):
    log.scan_s = 1.5 / query_engine.OVERTIME
    assert (await log.scan(Count(step_ms=ALL_MS, by=("host",), ticket=1))).next == end_of(2)


@pytest.mark.parametrize(("memory", "turns"), [(ROOMY, "ababab"), (LITTLE_MEMORY, "abaabb")], ids=["small", "large"])
@pytest.mark.usefixtures("soon_slow")
@in_virtual_time
async def test_only_one_large_count_continues_at_a_time(log, memory, turns):
    log.lists, log.memory = PORTIONS[:3], memory
    shared, request = query_engine.Scanner(log), Count(step_ms=ALL_MS, by=("host",), ticket=1)
    replies = await at_once(a=shared.scan(request), b=shared.scan(request))
    assert "".join(log.turns) == turns
    assert [reply.steps[0].messages for reply in replies] == [9, 9]


@pytest.mark.usefixtures("soon_slow")
@in_virtual_time
async def test_a_large_count_that_gets_no_turn_in_its_overtime_returns_what_it_has(log):
    log.lists, log.memory, log.waits_s = PORTIONS[:3], LITTLE_MEMORY, {"a": 100, "b": 101}
    shared, request = query_engine.Scanner(log), Count(step_ms=ALL_MS, by=("host",), ticket=1)
    first, second = await at_once(a=shared.scan(request), b=shared.scan(request))
    assert first.next is None
    assert second.next == end_of(1)
    assert second.steps[0].messages == 3


@pytest.mark.parametrize("free_bytes", [0, 2**62], ids=["on the disk", "in memory, if the disk is full"])
@pytest.mark.usefixtures("soon_slow")
@in_virtual_time
async def test_a_large_table_waits_until_another_has_ended(log, free_bytes, monkeypatch, tmp_path):
    spilling, original = [], TableReducer.spill

    def noted_spill(reducer):
        spilling.append(asyncio.current_task().get_name())
        original(reducer)

    monkeypatch.setattr(TableReducer, "spill", noted_spill)
    monkeypatch.setattr(spill, "FREE_BYTES", free_bytes)
    log.lists, log.memory, log.folder = PORTIONS[:3], LITTLE_MEMORY, tmp_path
    shared, request = query_engine.Scanner(log), table_request(BY_HOST)
    _, pages = await at_once(a=shared.table(request), b=shared.table(request))
    assert "".join(log.turns) == "abaabb"
    assert spilling == ["b"]
    assert list(Answer(pages).rows()) == [[host, 3] for host in HOSTS]


@pytest.mark.parametrize(
    ("memory", "trial_turns", "turns"),
    [(ROOMY, 3, "baba"), (ROOMY, 1, "baabb"), (LITTLE_MEMORY, 3, "baba")],
    ids=["quick", "slow", "large"],
)
@in_virtual_time
async def test_only_a_quick_table_passes_the_running_ones(log, memory, trial_turns, turns, monkeypatch):
    monkeypatch.setattr(query_engine, "TABLES", 1)
    monkeypatch.setattr("nodes.query.resources.scheduling.QUICK_TURNS", trial_turns)
    log.lists, log.memory, log.waits_s = PORTIONS[:2], memory, {"a": 10}
    shared, request = query_engine.Scanner(log), table_request(BY_HOST)
    _, pages = await at_once(a=shared.table(request), b=shared.table(request))
    assert "".join(log.turns) == turns
    assert Answer(pages).messages == 6


@pytest.mark.sampled
@pytest.mark.parametrize("memory", [ROOMY, LITTLE_MEMORY], ids=["small", "large"])
@pytest.mark.parametrize("slow_kind", ["table", "count"])
@in_virtual_time
async def test_quick_queries_do_not_wait_beside_four_slow_ones(log, memory, slow_kind):
    log.memory, log.waits_s, log.scan_s = memory, dict.fromkeys("abcd", 10), 0.9
    shared, loop = query_engine.Scanner(log), asyncio.get_running_loop()

    async def slow(step_ms):
        if slow_kind == "table":
            return Answer(await shared.table(table_request(BY_HOST))).messages
        cursor, messages = "", 0
        while cursor is not None:
            reply = await shared.scan(Count(step_ms=step_ms, after=cursor, search=search_of(f"-host={step_ms}")))
            cursor, messages = reply.next, messages + sum(step.messages for step in reply.steps)
        return messages

    async def quick():
        await asyncio.sleep(305)
        began_s = loop.time()
        pages = await shared.table(table_request(BY_HOST, after=end_of(10)))
        count = await shared.scan(Count(step_ms=ALL_MS, by=("host",), ticket=1, after=end_of(10)))
        assert Answer(pages).messages == count.steps[0].messages == 6
        return loop.time() - began_s

    *totals, waited_s = await at_once(a=slow(1), b=slow(2), c=slow(4), d=slow(5), q=quick())
    assert waited_s == 0
    assert totals == [36] * 4


@pytest.mark.parametrize(
    ("names", "query", "scan_s", "plans"),
    [
        ("a", HEAVY, 1.5, [True]),
        ("ab", HEAVY, 60, [False]),
        ("ab", HEAVY, 1.5, [False, False]),
        ("ab", BY_HOST, 1.5, [True]),
    ],
    ids=["alone", "quick portions", "slow portions", "ordinary panels"],
)
@in_virtual_time
async def test_beside_another_query_heavy_portions_begin_small_and_grow_only_while_they_are_quick(
    log, names, query, scan_s, plans
):
    begins_large, portions = [], log.portions

    def noted_portions(*bounds, **options):
        if asyncio.current_task().get_name() == "a":
            begins_large.append(options["reads_all"])
        return portions(*bounds, **options)

    log.lists, log.scan_s, log.portions = PORTIONS[:2], scan_s, noted_portions
    shared = query_engine.Scanner(log)
    tables = await at_once(**{name: shared.table(table_request(query)) for name in names})
    assert begins_large == plans
    assert Answer(tables[0]).messages == 6


@in_virtual_time
async def test_a_scan_that_has_waited_for_a_thread_still_gets_its_whole_turn(log):
    log.scan_s = 2.5
    shared = query_engine.Scanner(log)
    replies = await at_once(**{name: shared.scan(Count(step_ms=1_000)) for name in "abcd"})
    assert min(reply.next for reply in replies) == end_of(3)


@in_virtual_time
async def test_the_newest_query_goes_first_but_none_starves_and_a_cancelled_one_keeps_no_slot(monkeypatch):
    monkeypatch.setattr("nodes.query.resources.scheduling.PASSED_BY", 3)
    semaphore, order = PrioritySemaphore(1), []

    async def run(name, used_turns=0):
        usage = WorkTime(1)
        usage.turns = used_turns
        async with semaphore.held(usage):
            order.append(name)
            await asyncio.sleep(1)

    tasks = [asyncio.create_task(query) for query in (run("a"), run("S", 1), *map(run, "bcdefg"))]
    await asyncio.sleep(0.5)
    tasks[0].cancel()
    tasks[2].cancel()
    await asyncio.wait(tasks)
    assert "".join(order) == "adcefSg"


@pytest.mark.slow
@in_virtual_time
async def test_a_query_that_began_alone_and_a_table_that_merges_much_leave_a_thread_to_quick_ones(log):
    async def large():
        await asyncio.sleep(1)
        return await shared.table(table_request(f"{BY_HOST} | limit 1"))

    async def quick():
        await asyncio.sleep(15)  # The large table has had its first turn.
        async with asyncio.timeout(1):
            return await shared.scan(Count(step_ms=1_000, after=end_of(11)))

    log.memory, log.scan_s, log.waits_s = LITTLE_MEMORY, 60, {"a": 100, "b": 10}
    log.lists = [[message(host=f"host {number}") for number in range(9)], PORTIONS[-1]]
    shared = query_engine.Scanner(log)
    *_, reply = await at_once(a=shared.scan(Count(step_ms=1_000)), b=large(), q=quick())
    assert reply.steps[0].messages == 3


@in_virtual_time
async def test_a_medium_table_does_not_wait_until_larger_ones_have_finished(log):
    async def request(call):
        if call.__name__ == "finish" and asyncio.current_task().get_name() != "q":
            await asyncio.sleep(100)
        return call()

    async def quick():
        await asyncio.sleep(1)
        async with asyncio.timeout(1):
            return await shared.table(table_request(BY_HOST, after=end_of(11)))

    log.memory, log.scan_s, log.request = LITTLE_MEMORY, 60, request
    log.lists = [[message(host=f"host {number}") for number in range(9)], PORTIONS[-1]]
    shared, large = query_engine.Scanner(log), table_request(f"{BY_HOST} | limit 1")
    *_, pages = await at_once(a=shared.table(large), b=shared.table(large), q=quick())
    assert Answer(pages).messages == 3


async def test_a_table_whose_last_stages_overrun_is_refused_as_too_costly(log, monkeypatch):
    monkeypatch.setattr(finish_and_encode, "BATCH_S", -1)
    log.lists = PORTIONS[:1]
    with pytest.raises(InvalidMessageError) as refusal:
        await query_engine.Scanner(log).table(table_request(f"{BY_HOST} | where host=a"))
    assert refusal.value.cause is Cause.COSTLY_SEARCH


async def test_the_last_stages_of_a_table_have_the_limits_of_the_node_and_stop_with_its_request(log, monkeypatch):
    given = []
    monkeypatch.setattr(finish_and_encode, "pages_of", lambda _reducer, _unmatched, limits: given.append(limits))
    log.lists, log.memory = PORTIONS[:1], LITTLE_MEMORY
    shared = query_engine.Scanner(log)
    await shared.table(table_request(BY_HOST))
    [limits] = given
    assert limits.memory == shared.memory
    with pytest.raises(OverrunError):
        limits.budget.check()


async def test_the_unmatched_messages_of_a_count_are_reported_by_step(log):
    log.lists, log.scan_s = PORTIONS[:2], 60
    reply = await log.scan(Count(step_ms=1_000, search=search_of('| extract "took <ms>ms"')))
    assert list(reply.unmatched) == [(ids.last_id(NOW_MS + 999), 3), ("", 3)]


@pytest.mark.parametrize(
    ("scan_request", "reads_texts", "reads_all"),
    [
        (Read(after="", limit=1), False, False),
        (Read(after="", limit=1, search=TEXT), True, False),
        (Count(step_ms=1_000, by=("host",)), False, True),
        (Count(step_ms=1_000, group=("host", "@pattern")), True, True),
    ],
)
async def test_a_scan_tells_the_storage_what_it_will_read(log, scan_request, reads_texts, reads_all):
    """The storage then fetches no texts from the bucket for a scan that needs none."""
    await log.scan(scan_request)
    assert log.options["reads_texts"] == reads_texts
    assert log.options["reads_all"] == reads_all


def test_the_portions_of_a_repeated_scan_shrink_by_its_narrowing_and_have_a_budget(log):
    limits = ScanLimits(0, narrowing=32)
    scan = Scan.of(
        Count(step_ms=1_000, group=("host",), search=search_of(" ".join("abcdefghijklmnopqrst"))), limits, None
    )
    scan.advance(log, limits)
    assert log.options["cost"] == 20 * 32 + 1
    assert log.options["usual_cost"] == 20 * 32 + 1
    assert limits.budget.limit_s == BATCH_S
