"""A scan that is divided among the nodes has the answer of the plain one, whatever happens to its splits."""

import asyncio
import contextlib
import itertools
import json
import math
import random
from collections import Counter, defaultdict
from functools import partial

import pytest
from msgspec.structs import replace

from common import ids
from common.errors import DisconnectedError, RefusedError
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Code, Page, Read
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count, Counted, ScanRequest
from common.telemetry.metrics import Timing
from facade.query import counts, message_patterns
from facade.query.client import parallel_scans
from facade.query.client.parallel_scans import DividedScan
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory
from nodes.storage.value_types import SegmentLimits
from tests.support.facade import NODES
from tests.support.facades.random_queries import random_query, random_sample
from tests.support.nodes.journals import commit_own, expire, opened, range_of
from tests.unit.facade.query.conftest import BEGIN_MS

NDJSON = {"Accept": "application/x-ndjson"}


class Network:
    """Carries the requests of a facade. Scans overtake each other, and `fault` may raise an error for each.

    Attributes:
        scans: the node and the request of each attempt at a scan.
        cuts: returns the cuts that replace those of a node.
        most_running: the largest number of scans that ran at once.
    """

    def __init__(self, system, rng):
        self._system, self._rng, self._running = system, rng, 0
        self.scans, self.most_running = [], 0
        self.fault, self.cuts = lambda _address, _request: None, lambda suggested: suggested

    def call(self, address, request, *, timeout_s):
        if not isinstance(request, ScanRequest):
            return self._system.transport.call(address, request, timeout_s=timeout_s)
        self.scans.append((address, request))
        self._running += 1
        self.most_running = max(self.most_running, self._running)
        try:
            for _ in range(self._rng.randrange(1, 6)):
                self._system.scheduler.sleep(0.0)
            self.fault(address, request)
            reply = self._system.transport.call(address, request, timeout_s=timeout_s)
        finally:
            self._running -= 1
        return replace(reply, cuts=self.cuts(reply.cuts)) if getattr(reply, "cuts", ()) else reply

    def assert_idle(self):
        """Abandoned splits end soon, without a further request, and release what they occupy."""
        self._system.scheduler.sleep(0.0)
        sent, load = len(self.scans), self._system.client.scan_load
        for _ in range(20):
            self._system.scheduler.sleep(0.0)
        assert sent == len(self.scans)
        assert 0 == self._running
        assert 0 == load.ahead
        assert set() == {*load.running.values()} - {0}


@pytest.fixture(autouse=True)
def _without_deadline(monkeypatch):
    """No answer depends on the speed of the machine."""
    for module in ("paging", "counts", "field_listing"):
        monkeypatch.setattr(f"facade.query.{module}.SEARCH_S", math.inf)


@pytest.fixture
def network(system):
    """The network of a facade that knows its nodes."""
    system.client.connection.transport = Network(system, random.Random(0))
    system.client.connection.addresses("logging-service")
    return system.client.transport


@pytest.fixture
def journal_of(system, tmp_path):
    """Gives each node a journal with a segment for each batch of messages, and rows. Its scans end after a portion."""

    async def fill(journal, batches, rows):
        journal.maintenance.sealing, stored = True, 0
        for batch in filter(None, [*batches, rows]):
            await journal.commit([range_of(batch, after=stored)], None)
            stored += len(batch)
            if batch is not rows:
                await journal.engine.sealer.seal_all()

    def make(batches, rows=()):
        journal = stack.enter_context(opened(tmp_path / "journal.sqlite"))
        journal.engine.sizes, journal.scan_s = SegmentLimits(group_rows=len(batches[0]) // 2), 0.0
        asyncio.run(fill(journal, batches, rows))
        messages = [*itertools.chain(*batches), *rows]
        asyncio.run(system.tables.journal.commit([range_of(messages)], None))  # gives the nodes their version vector
        for node in system.nodes.values():
            node.journal = journal
        return journal

    with contextlib.ExitStack() as stack:
        yield make


def ordered_batches(segments, length, fields=lambda _number: {}):
    """Messages `text 0` and so on, a second apart."""
    messages = [
        Message(ids.id_at((BEGIN_MS + 1_000 * n) * 10**6, n), f"text {n}", canonical({"a": 1} | fields(n)))
        for n in range(segments * length)
    ]
    return [messages[start : start + length] for start in range(0, len(messages), length)]


def uneven_message(rng):
    """Odd text and fields; in a burst of a millisecond or of a minute, within three days, or decades earlier."""
    sample, spread_ms = random_sample(rng), rng.choice((1, 60_000, 60_000, 259_200_000))
    time_ms = rng.randrange(10**12) if rng.random() < 0.01 else BEGIN_MS + rng.randrange(spread_ms)
    fields = sample.fields | {"took": rng.randrange(-50, 500)}
    return Message(ids.id_at(time_ms * 10**6, rng.getrandbits(60)), sample.text, canonical(fields))


def random_question(rng, messages):
    """The path, the parameters and the headers of any kind of scan."""
    params = {"q": random_query(rng, depth=1)[0]}
    for name, message in zip(("from", "to"), sorted(rng.sample(messages, 2)), strict=True):
        params |= {name: ids.time_text(message.id)} if rng.random() < 0.2 else {}
    cursor = {"after": rng.choice(messages).id} if rng.random() < 0.3 else {}
    order = {"order": rng.choice(("asc", "desc"))}
    steps = {"step": rng.choice(("all", "1d", "6h", "1m", "1s")), "tz": rng.choice(("UTC", "Asia/Kolkata"))}
    steps |= rng.choice(({}, {"by": "@level"}, {"by": "host,n", "top": 3})) | rng.choice(({}, {"of": "took"}))
    return rng.choice(
        [
            ("messages", params | cursor | order | {"limit": rng.choice((1, 7, 60, 1_000))}, {}),
            ("messages", params | cursor | order, NDJSON),
            ("counts", params | cursor | steps, {}),
            ("fields", params | rng.choice(({}, {"name": "host", "top": 2})), {}),
        ]
    )


@pytest.mark.slow
def test_divided_scans_equal_the_plain_one(system, http, network, journal_of):
    """For ordered and overlapping segments, rows and removals; with the cuts of nodes or any others, and failures."""
    rng, questions = random.Random(2), 14
    messages = [uneven_message(rng) for _ in range(400)]
    messages[:280] = sorted(messages[:280])
    journal = journal_of([messages[start : start + 40] for start in range(0, 360, 40)], messages[360:])
    asyncio.run(commit_own(journal, asyncio.run(journal.plan_erasure(messages[100].id))))
    assert asyncio.run(expire(journal, messages[10].id))

    def fail_sometimes(address, _request):
        if rng.random() < 0.1:
            raise rng.choice((DisconnectedError(address, "killed"), RefusedError(address, "fenced", Code.STARTING)))

    def answer(path, params, headers):
        response = http.simulate_get(f"/v1/{path}", params=params, headers=headers)
        assert 200 == response.status_code, response.text
        network.assert_idle()
        system.client.connection.probe_suspects()
        return [json.loads(line) for line in response.content.split(b"\n") if line]

    divided = 0
    # The questions are drawn first, or they would depend on how many requests have drawn a fault.
    for question in [random_question(rng, messages) for _ in range(questions)]:
        journal.scan_s, network.fault = math.inf, lambda *_: None
        plain = answer(*question)
        journal.scan_s, network.fault, network.most_running = 0.0, fail_sometimes, 0
        network.cuts = rng.choice((tuple, lambda _: tuple(message.id for message in rng.choices(messages, k=6))))

        assert plain == answer(*question), question
        divided += network.most_running > 1
    assert divided > questions / 3


@pytest.mark.slow
def test_a_long_scan_uses_each_node_once_at_a_time_and_a_short_one_takes_one_request(get, network, journal_of):
    """A page that the first matches will soon fill is not divided either."""
    journal = journal_of(ordered_batches(20, 20))
    assert 400 == get("counts", q="text", step="all")["counts"][0]["messages"]
    assert set(NODES) == {address for address, _ in network.scans}
    assert 3 == network.most_running

    network.most_running = 0
    assert 15 == len(get("messages", q="text", limit=15)["messages"])
    assert 1 == network.most_running

    journal.scan_s, network.scans = math.inf, []
    assert 400 == get("counts", q="text", step="all")["counts"][0]["messages"]
    assert 1 == len(network.scans)


@pytest.mark.slow
def test_a_split_that_no_node_answers_leaves_no_hole(http, network, journal_of):
    """A page ends before it with a cursor, a count and a field list fail, and a stream is aborted."""
    messages = list(itertools.chain(*(batches := ordered_batches(10, 20))))
    journal_of(batches)

    def fail_in_the_middle(address, request):
        if request.after < messages[100].id < (request.before or "g") and request.after and request.before:
            raise RefusedError(address, "a segment is damaged", Code.FAILED)

    network.fault = fail_in_the_middle
    page = http.simulate_get("/v1/messages?q=text&limit=1000").json
    assert [one.id for one in messages if one.id <= page["next"]] == [one["id"] for one in page["messages"]]
    assert messages[60].id < page["next"] < messages[100].id
    assert [503, 503] == [http.simulate_get(f"/v1/{path}?q=text").status_code for path in ("counts", "fields")]
    with pytest.raises(ConnectionAbortedError):
        http.simulate_get("/v1/messages?q=text", headers=NDJSON)
    network.assert_idle()


@pytest.mark.slow
def test_readers_that_stall_hold_a_limited_number_of_replies(system, network, journal_of):
    """Each by itself, and all together. Other scans then run undivided."""
    journal_of(ordered_batches(20, 20))
    request, load = Read(after="", limit=1_000, search=Search("text")), system.client.scan_load
    with contextlib.ExitStack() as stack:
        for readers in range(1, 7):
            scan = stack.enter_context(DividedScan(system.client, request, Page))
            assert all(page.entries for page in itertools.islice(scan, 2))
            for _ in range(100):
                system.scheduler.sleep(0.0)
            assert load.ahead <= min(readers * parallel_scans.AHEAD_PER_NODE * len(NODES), parallel_scans.MOST_AHEAD)
        assert parallel_scans.MOST_AHEAD == load.ahead
        assert 400 == sum(len(page.entries) for page in DividedScan(system.client, request, Page))
    network.assert_idle()


@pytest.mark.slow
def test_counts_on_one_small_machine_stay_with_one_node_until_it_fails(system, network, journal_of, monkeypatch):
    """That node has warm caches, and its threads use all processors."""
    monkeypatch.setattr("nodes.query.resources.threads.USES_ALL_PROCESSORS", True)
    journal_of(ordered_batches(4, 20)).shares_machine = True

    def nodes_of_a_count():
        network.scans.clear()
        replies = DividedScan(system.client, Count(step_ms=60_000, search=Search("text")), Counted)
        assert 80 == sum(step.messages for reply in replies for step in reply.steps)
        return {address for address, _ in network.scans}

    def refuse(address, _request):
        if address == first:
            raise RefusedError(address, "the disk has failed", Code.FAILED)

    (first,) = set.union(*(nodes_of_a_count() for _ in range(4)))
    network.fault = refuse
    nodes_of_a_count()
    assert first not in nodes_of_a_count()


@pytest.mark.slow
def test_an_abandoned_split_is_not_resumed(system, network, journal_of):
    """Its node then cancels it."""
    batches = ordered_batches(10, 20)
    journal_of(batches)

    def wait_for_the_bucket(address, request):
        if request.after >= batches[1][-1].id:
            raise RefusedError(address, "still reading", Code.PENDING)

    network.fault = wait_for_the_bucket
    with DividedScan(system.client, Read(after="", limit=1_000, search=Search("text")), Page) as scan:
        assert all(page.entries for page in itertools.islice(scan, 2))
        assert system.client.scan_load.ahead
    network.assert_idle()


@pytest.mark.slow
def test_patterns_wait_for_no_split_after_their_time_limit(system, network, journal_of):
    """Their limits add up to almost the time after which proxies close the connection."""
    journal_of(ordered_batches(20, 20))
    times_s = itertools.chain([0.0, 0.0], itertools.repeat(message_patterns.RANGE_S))  # late at the second reply
    search = message_patterns.PatternSearch(system.client, Timing(), bool, clock=times_s.__next__)
    answer = search.answer(message_patterns.parse({}))

    assert 20 == answer.messages
    assert answer.approximate is True
    assert 3 == network.most_running
    network.assert_idle()


def end_only_probes(journal, _address, request):
    """Let a probe end after one portion, and any other at the end of its range."""
    journal.scan_s = 0.0 if request.brief else math.inf


def test_counts_end_at_the_same_step(system, network, journal_of):
    """After 1,000 steps, however the replies are cut."""
    journal = journal_of(ordered_batches(7, 300))
    answers, question = [], counts.parse({"step": "1s"})
    for fault in (partial(end_only_probes, journal), lambda *_: None):
        journal.scan_s, network.fault = math.inf, fault
        answers.append(counts.count(system.client, question, Timing(), bool, clock=lambda: 0.0)[0])

    assert answers[0] == answers[1]
    assert network.most_running > 1
    assert 1_000 == len(answers[0].counts)
    assert ids.last_id(BEGIN_MS + 999_999) == answers[0].next


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"by": "user", "top": 2}, {"by": "user"}])
def test_steps_that_are_cut_anywhere_are_listed_once_and_whole(get, network, journal_of, monkeypatch, options):
    """Segments overlap, some seconds are empty, and replies and responses are full after seven steps."""
    for module in ("nodes.query.reducers", "facade.query"):
        monkeypatch.setattr(f"{module}.counts.PAGE_MESSAGES", 7)
    monkeypatch.setattr("nodes.storage.log.dividing_scans.MOST_GROUPS", 1)
    rng, messages, expected = random.Random(1), [], defaultdict(Counter)
    for number, second in enumerate(sorted(rng.choices(rng.sample(range(32), 25), k=240))):
        begin_ms, user = BEGIN_MS + 1_000 * second, rng.choice("aabcd")
        message_id = ids.id_at((begin_ms + rng.choice((0, 500, 999))) * 10**6, number)
        messages.append(Message(message_id, "text", canonical({"user": user})))
        expected[ids.text_of_ms(begin_ms)][user] += 1
    journal = journal_of([messages[:60], messages[60:180:2], messages[61:180:2], messages[180:]])
    network.cuts = lambda _: tuple(message.id for message in rng.choices(messages, k=12))
    top = options.get("top", 4) if options else 0
    for journal.scan_s in (0.0, math.inf):
        pages = [get("counts", step="1s", **options)]
        while pages[-1]["next"]:
            pages.append(get("counts", step="1s", after=pages[-1]["next"], **options))

        assert [
            (time, users.total(), sorted(users.items(), key=lambda item: (-item[1], item[0]))[:top])
            for time, users in expected.items()
        ] == [
            (step["time"], step["messages"], [*step.get("by", {}).items()]) for page in pages for step in page["counts"]
        ]
    assert sum(bool(request.before) for _, request in network.scans) > 3


@pytest.mark.slow
def test_a_short_count_of_many_values_stays_exact(system, network, journal_of):
    """Two replies would each lack some values, so it is asked again in one piece."""
    journal = journal_of(ordered_batches(1, 4_200, lambda number: {"client": number % 2_100}))
    network.fault = partial(end_only_probes, journal)
    question = counts.parse({"step": "all", "by": "client", "top": "1"})
    (step,) = counts.count(system.client, question, Timing(), bool, clock=lambda: 0.0)[0].counts

    assert [True, False] == [request.brief for _, request in network.scans]
    assert {"0": 2} == step.by
    assert step.more_values is True
    assert not bool(step.approximate)


@pytest.mark.slow
def test_a_node_finishes_a_step_of_many_values_in_overtime(system, network, journal_of, monkeypatch):
    """Each snapshot is given up after one portion, and threads read its batches."""
    journal = journal_of(ordered_batches(3, 300, lambda number: {"client": number % 450}))
    monkeypatch.setattr("nodes.query.reducers.counts.SENT_VALUES", 1)
    monkeypatch.setattr("nodes.query.scan.loop.THREAD_ROWS", 1)
    monkeypatch.setattr(QueryMemory, "of", lambda _: DEFAULT_MEMORY._replace(small_bytes=1))
    monkeypatch.setattr("nodes.query.query_engine.OVERTIME", 1e12)
    journal.scan_s = 1e-9
    question = counts.parse({"step": "all", "by": "client", "top": "2"})
    (step,) = counts.count(system.client, question, Timing(), bool, clock=lambda: 0.0)[0].counts

    assert 1 == len(network.scans)
    assert {"0": 2, "1": 2} == step.by
    assert not bool(step.approximate)
