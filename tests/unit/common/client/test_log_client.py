"""Tests of common.client.log_client and discovery on virtual time: who is asked, in which order, and for how long."""

import asyncio
from itertools import islice
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import ids
from common.client.discovery import LOGGING, Discovery
from common.client.log_client import REFUSAL_S, AheadError, LogClient, RetryPolicy, loop_time
from common.client.peer_health import LookupOutcome
from common.client.progress_deadlines import Progress
from common.client.query_quarantine import QUARANTINE_S
from common.client.read_your_writes import Session
from common.client.retry_policy import BACKOFF
from common.client.waiting_for_slow_nodes import FRESH_S
from common.cluster.host_roster import Roster
from common.errors import (
    AttemptUnknownError,
    Cause,
    CostlyQueryError,
    DisconnectedError,
    FailedError,
    NotErasableError,
    RefusedError,
    TimedOutError,
    UnavailableError,
    UnlistedError,
    UnreachableError,
)
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import (
    Append,
    Appended,
    Code,
    Lookup,
    LookupResult,
    Page,
    Read,
    State,
    Status,
    Tail,
    failure,
)
from common.protocol.roster_exchange import HostEntry
from common.protocol.search import Search
from common.telemetry.metrics import Timing
from tests.support.virtual_time import in_virtual_time

POLICY = RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0)
READ = Read(after="", limit=1)


class Network:
    """Two registries, R and S, and nodes with lower-case names.

    Attributes:
        listed: the nodes that each registry lists.
        faults: by address, a Failure, or the seconds after which an attempt fails.
        asked: the addresses of all calls.
    """

    def __init__(self, nodes="abc", policy=POLICY, *, is_proxy=False):
        self.listed, self.faults, self.asked, self.last_request = dict.fromkeys("RS", nodes), {}, "", None
        self.discovery = Discovery(self, "RS")
        self.client = LogClient(self.discovery, policy, None if is_proxy else Session(clock=loop_time), shuffled=list)

    async def call(self, address, request, *, timeout_s):
        self.asked, self.last_request = self.asked + address, request
        if isinstance(fault := self.faults.get(address), float):
            await asyncio.sleep(min(fault, timeout_s))
            raise TimedOutError(address, "no reply")
        if isinstance(request, Lookup):
            return fault or LookupResult(name=request.name, values=tuple(self.listed[address]))
        return fault or Page(entries=(), next=None, node=address, vector=((7, 9),))

    def read(self):
        return self.client.ask(READ, Page)


def test_the_pause_between_rounds_doubles_up_to_a_limit():
    assert [0.0, 0.05, 0.1, 0.2, 0.4, 0.4] == [*islice(POLICY.pauses(), 6)]


@in_virtual_time
async def test_a_lookup_is_reused_until_it_is_too_old_or_an_attempt_fails():
    network = Network("a", RetryPolicy(1.0, 10.0, lookup_age_s=1.0))
    for _ in range(3):
        await asyncio.sleep(0.6)
        await network.read()
    assert "RaaRa" == network.asked

    network.asked = ""
    network.listed["R"] = "b"
    network.faults["a"] = failure(Code.STARTING, "fenced")
    await network.read()
    assert "aRb" == network.asked


@in_virtual_time
async def test_each_round_has_a_lookup_and_tries_each_node_once():
    """The error has a node's own explanation rather than the last timeout."""
    network = Network(policy=RetryPolicy(1.0, 10.0, rounds=2))
    network.faults = {"a": 0.0, "b": failure(Code.STARTING, "disk full"), "c": 0.0}
    with pytest.raises(UnavailableError, match="disk full"):
        await network.read()

    assert "RabcRbac" == network.asked


@pytest.mark.sampled
@pytest.mark.parametrize("nodes", ["", "a", "ab", "abcdefghijklm"])
@pytest.mark.parametrize("attempt_s", [0.0, 0.3, 5.0])
@in_virtual_time
async def test_a_request_ends_at_its_deadline(nodes, attempt_s):
    """With dead or hung nodes, many or none, and not much before."""
    network = Network(nodes)
    network.faults = dict.fromkeys(nodes, attempt_s)
    with pytest.raises(UnavailableError):
        await network.read()

    assert POLICY.deadline_s - BACKOFF.longest_s <= loop_time() <= POLICY.deadline_s + 1e-6


@pytest.mark.parametrize(
    ("cause", "error", "asked"),
    [
        (Cause.COSTLY_SEARCH, CostlyQueryError, "Ra"),
        (Cause.NOT_ERASABLE, NotErasableError, "Ra"),
        (None, UnavailableError, "Rabc"),
    ],
)
@in_virtual_time
async def test_a_refusal_that_no_retry_can_change_ends_the_request(cause, error, asked):
    network = Network()
    network.faults = dict.fromkeys("abc", failure(Code.INVALID, "any words", cause))
    with pytest.raises(error):
        await network.read()

    assert asked == network.asked


@in_virtual_time
async def test_a_sticky_client_keeps_its_node_until_it_fails():
    network = Network(policy=RetryPolicy(1.0, 10.0, rounds=1, is_sticky=True))
    for network.faults in ({}, {}, {"a": failure(Code.STARTING, "joining")}, {}):
        await network.read()

    assert "RaaaRbb" == network.asked


@pytest.mark.parametrize(("is_proxy", "session"), [(False, ((7, 9),)), (True, ((1, 2),))])
@in_virtual_time
async def test_a_proxy_passes_on_the_session_of_its_caller(is_proxy, session):
    network = Network(is_proxy=is_proxy)
    await network.read()
    await network.client.ask(Read(after="", limit=1, session=((1, 2),)), Page)

    assert session == network.last_request.session
    assert is_proxy == (not network.last_request.ticket)


@in_virtual_time
async def test_a_registry_that_lists_nobody_does_not_hide_the_nodes():
    network = Network()
    network.listed["R"] = ""

    assert "a" == (await network.read()).node


@in_virtual_time
async def test_the_last_answer_is_used_unless_a_registry_is_starting():
    """A suspected registry is asked only without an earlier answer, so that it does not delay every request."""
    network = Network("a")
    network.faults = {"R": 5.0, "S": 0.0}
    with pytest.raises(UnavailableError, match=r"no registry answers .*no reply"):
        await network.read()
    answers = []
    for network.faults["S"] in (None, failure(Code.STARTING, "starting"), 0.0, 0.0):
        answers += [await network.discovery.addresses(LOGGING)]

    assert [("a",), (), ("a",), ("a",)] == answers
    assert "RSRSSS" == network.asked
    assert {"answered": 1, "stale": 2, "failed": 2} == network.discovery.statistics.lookups


# Slow nodes

PROGRESS = failure(Code.PENDING, "still working", Cause.PROGRESS)
SEARCH = Read(after="", limit=1, search=Search("word"))


class SlowNetwork(Network):
    """Its nodes take `latency_s` for each reply, and go through `script`: replies, and types of errors."""

    def __init__(self, nodes="abc", *, script=(), latency_s=0.6):
        super().__init__(nodes)
        self.script, self.latency_s = list(script), latency_s

    async def call(self, address, request, *, timeout_s):
        reply = await super().call(address, request, timeout_s=timeout_s)
        if isinstance(request, Lookup):
            return reply
        await asyncio.sleep(min(self.latency_s, timeout_s))
        if timeout_s < self.latency_s:
            raise TimedOutError(address, "no reply")
        step = self.script.pop(0) if self.script else reply
        if isinstance(step, type):
            raise step(address, "scripted")
        return step


@pytest.mark.parametrize(("nodes", "asked"), [("a", "Ra"), ("abc", "RabcRabcRa")])
@in_virtual_time
async def test_the_timeout_of_an_attempt_fails_no_request_if_there_is_no_quicker_node(nodes, asked):
    network = SlowNetwork(nodes, latency_s=2.5)
    await network.client.ask(READ, Page, policy=RetryPolicy(attempt_timeout_s=1.0, deadline_s=20.0))

    assert asked == network.asked


@in_virtual_time
async def test_a_hung_node_that_is_no_longer_listed_does_not_get_the_whole_deadline():
    """Two nodes hang, and are fenced while a request goes through the addresses of its earlier lookup."""
    network = Network()
    network.faults = {"a": 60.0, "b": 60.0}
    reading = asyncio.create_task(network.read())
    await asyncio.sleep(POLICY.attempt_timeout_s / 2)
    network.listed["R"] = "c"
    await network.discovery.addresses(LOGGING)

    assert "c" == (await reading).node
    assert pytest.approx(2 * POLICY.attempt_timeout_s) == loop_time()


@in_virtual_time
async def test_only_progress_renews_the_deadline():
    network = SlowNetwork(script=[PROGRESS] * 50 + [failure(Code.PENDING, "waiting")] * 50)
    with pytest.raises(UnavailableError, match="waiting"):
        await network.read()

    assert pytest.approx(50 * 0.6 + POLICY.deadline_s, abs=1.0) == loop_time()
    assert {"R", "a"} == set(network.asked)


@in_virtual_time
async def test_a_caller_can_stop_waiting_for_a_slow_node():
    network = SlowNetwork(script=[PROGRESS] * 50)
    with pytest.raises(UnavailableError):
        await network.client.ask(READ, Page, must_end=lambda: loop_time() > 2)

    assert loop_time() < 3


@in_virtual_time
async def test_an_append_that_a_node_has_begun_may_be_stored_whatever_follows():
    """After some time its ids are no longer fresh, so that the next node looks them up."""
    refusals = [failure(Code.STARTING, "fenced")] * 100
    network, failures = SlowNetwork(script=[PROGRESS] * 20 + refusals), []
    with pytest.raises(UnavailableError):
        await network.client.ask(Append(entries=(), fresh=True), Appended, failures=failures)

    assert isinstance(failures[0], AttemptUnknownError)
    assert not network.last_request.fresh


@in_virtual_time
async def test_a_query_on_which_two_nodes_have_died_reaches_no_third_for_a_while():
    """Not when its client repeats it either. Other queries do."""
    network = SlowNetwork(script=[PROGRESS, DisconnectedError] * 2)
    for _ in range(2):
        with pytest.raises(UnavailableError, match="died twice"):
            await network.client.ask(SEARCH, Page)
    assert "c" not in network.asked

    await network.client.ask(Read(after="", limit=1, search=Search("other")), Page)
    await asyncio.sleep(QUARANTINE_S)
    await network.client.ask(SEARCH, Page)


@pytest.mark.parametrize(
    "script",
    [[PROGRESS, DisconnectedError, DisconnectedError], [PROGRESS, UnlistedError] * 2],
    ids=["killed together", "fenced in turn"],
)
@in_virtual_time
async def test_a_query_survives_the_loss_of_two_nodes_that_it_has_not_caused(script):
    assert "c" == (await SlowNetwork(script=script).client.ask(SEARCH, Page)).node


FRESH_APPEND = Append(entries=(Message(ids.id_at(10**18, 1), "text"),), fresh=True)


@in_virtual_time
async def test_a_preferred_node_is_tried_first_unless_it_is_suspected():
    network = Network()
    await network.client.ask(READ, Page, first="c")
    network.discovery.detector.suspect("c")
    await network.client.ask(READ, Page, first="c")
    assert "RcRa" == network.asked


@in_virtual_time
async def test_a_node_whose_clock_is_behind_is_asked_to_store_last_for_a_while():
    network = Network("ab")
    network.faults = {"a": failure(Code.AHEAD, "ahead")}
    await network.client.ask(FRESH_APPEND, Page)
    network.faults, network.asked = {}, ""
    await network.client.ask(FRESH_APPEND, Page)
    assert "Rb" == network.asked
    assert "a" == (await network.read()).node, "it still serves reads"
    await asyncio.sleep(REFUSAL_S + 1)
    assert "a" == (await network.client.ask(FRESH_APPEND, Page)).node


@in_virtual_time
async def test_a_message_that_is_ahead_of_all_clocks_is_not_sent_again():
    network = Network("ab")
    network.faults = dict.fromkeys("ab", failure(Code.AHEAD, "ahead"))
    with pytest.raises(AheadError, match="clocks of a, b"):
        await network.client.ask(FRESH_APPEND, Appended)
    assert "Rab" == network.asked


@in_virtual_time
async def test_a_write_fails_at_once_only_if_every_disk_is_full():
    full = failure(Code.STARTING, "disk full", Cause.DISK_FULL)
    network = Network("ab")
    network.faults = dict.fromkeys("ab", full)
    with pytest.raises(UnavailableError, match="b: disk full"):
        await network.client.ask(FRESH_APPEND, Appended)
    assert "Rab" == network.asked

    network = Network("ab")
    network.faults = {"a": full, "b": failure(Code.STARTING, "joining")}
    with pytest.raises(UnavailableError):
        await network.client.ask(FRESH_APPEND, Appended)
    assert network.asked.count("b") > 1

    del network.faults["b"]
    await network.client.ask(FRESH_APPEND, Page)


@pytest.mark.parametrize(("delay_s", "is_fresh"), [(FRESH_S - 1, True), (FRESH_S + 1, False)])
@in_virtual_time
async def test_a_late_retry_does_not_call_its_ids_fresh(delay_s, is_fresh):
    network = Network("ab", RetryPolicy(60.0, 60.0))
    network.faults = {"a": delay_s}
    await network.client.ask(FRESH_APPEND, Page)
    assert is_fresh == network.last_request.fresh


@pytest.mark.parametrize(
    ("keys", "fault", "is_fresh"),
    [
        pytest.param(["", ""], Code.FAILED, False, id="a batch that may be stored"),
        pytest.param(["", ""], Code.STARTING, True, id="a batch that was refused"),
        pytest.param(["a", "b"], Code.FAILED, True, id="its keys are looked up"),
        pytest.param([""], Code.FAILED, True, id="a single message"),
    ],
)
@in_virtual_time
async def test_the_next_node_looks_up_the_ids_of_a_batch_that_may_be_stored(keys, fault, is_fresh):
    network = Network("ab")
    network.faults = {"a": failure(fault, "why")}
    entries = tuple(Message(ids.new_id(), "text", key=key) for key in keys)
    await network.client.ask(Append(entries=entries, fresh=True), Page)
    assert is_fresh == network.last_request.fresh


@in_virtual_time
async def test_the_wait_in_a_queue_counts_toward_the_deadline():
    network = Network("a")
    network.faults = {"a": 99.0}
    with pytest.raises(UnavailableError):
        await network.client.ask(READ, Page, waited_s=7.0)
    assert pytest.approx(POLICY.deadline_s - 7.0) == loop_time()


@in_virtual_time
async def test_an_optional_request_does_not_wait_long_for_the_only_node():
    network = Network("a", RetryPolicy(1.0, 10.0, rounds=1, is_optional=True))
    network.faults = {"a": 99.0}
    with pytest.raises(UnavailableError):
        await network.read()
    assert pytest.approx(1.0) == loop_time()


@in_virtual_time
async def test_a_success_is_progress_for_the_requests_that_wait():
    progress = Progress(loop_time)
    await asyncio.sleep(5)
    await Network().client.ask(READ, Page, progress=progress)
    await asyncio.sleep(2)
    assert pytest.approx(2) == progress.stalled_s(began_s=0)
    assert pytest.approx(1) == progress.stalled_s(began_s=6)


@in_virtual_time
async def test_lookups_are_counted_by_outcome_and_skip_hung_registries():
    network = Network()
    await network.discovery.addresses(LOGGING)
    network.faults = dict.fromkeys("RS", 0.0)
    for _ in range(2):
        await network.discovery.addresses(LOGGING)
    assert "RRS" == network.asked
    with pytest.raises(UnavailableError, match="no registry answers"):
        await network.discovery.addresses("messages-service")
    counts = {LookupOutcome.ANSWERED: 1, LookupOutcome.STALE: 2, LookupOutcome.FAILED: 1}
    assert counts == network.discovery.statistics.lookups


@in_virtual_time
async def test_a_probe_clears_ready_nodes_and_registries_and_skips_removed_hosts():
    network = Network()
    network.faults = {
        "a": Status(service=LOGGING, state=State.READY),
        "b": Status(service=LOGGING, state=State.STARTING),
        "c": 0.0,
        "R": Status(service="registry", state=State.STARTING),
    }
    network.discovery.use_roster(
        Roster("own:5000", (HostEntry("own:5000", 0), HostEntry("gone:5000", 0))).without("gone:5000")
    )
    for address in (*network.faults, "gone:5002"):
        network.discovery.detector.suspect(address)
    await network.discovery.probe_suspects()
    assert ("b", "c") == network.discovery.detector.suspects()
    assert "gone" not in network.asked
    assert ("own:5005",) == network.discovery.registries


WAITING = failure(Code.PENDING, "waiting")


@pytest.mark.parametrize("code", [Code.AHEAD, Code.INVALID])
@in_virtual_time
async def test_a_refusal_is_not_final_while_another_node_only_starts(code):
    network = SlowNetwork("ab", script=[failure(code, "refused"), failure(Code.STARTING, "joining")])
    assert "a" == (await network.read()).node


@in_virtual_time
async def test_each_round_is_judged_by_its_own_failures():
    network = SlowNetwork("ab", script=[failure(Code.STARTING, "joining")] * 2 + [failure(Code.AHEAD, "ahead")] * 2)
    with pytest.raises(AheadError):
        await network.client.ask(FRESH_APPEND, Page)


@in_virtual_time
async def test_an_append_outlasts_a_round_of_nodes_that_do_not_understand_it():
    network = SlowNetwork("a", script=[failure(Code.INVALID, "unknown field")])
    assert "a" == (await network.client.ask(FRESH_APPEND, Page)).node


@in_virtual_time
async def test_the_timeout_does_not_grow_while_some_node_answers():
    network = Network("ab", RetryPolicy(1.0, 10.0, rounds=2))
    network.faults = {"a": 99.0, "b": failure(Code.STARTING, "joining")}
    with pytest.raises(UnavailableError):
        await network.read()
    assert pytest.approx(2.05) == loop_time()


@in_virtual_time
async def test_the_next_round_begins_with_the_node_that_has_begun_the_work():
    refusal = failure(Code.STARTING, "joining")
    network = SlowNetwork("ab", script=[refusal, PROGRESS, refusal])
    assert "b" == (await network.read()).node


@pytest.mark.parametrize(("script", "node"), [([WAITING] * 4, "b"), ([WAITING, WAITING, PROGRESS] * 3, "a")])
@in_virtual_time
async def test_a_node_is_left_only_when_it_has_stalled_since_its_last_progress(script, node):
    policy = RetryPolicy(1.0, 10.0, stalled_s=2.0)
    assert node == (await SlowNetwork(script=script).client.ask(READ, Page, policy=policy)).node


@in_virtual_time
async def test_a_request_with_a_short_deadline_lasts_while_its_node_makes_progress():
    """The requests that queue behind it learn of that progress, too."""
    network, progress = SlowNetwork(script=[PROGRESS] * 5, latency_s=0.1), Progress(loop_time)
    reading = asyncio.create_task(network.client.ask(READ, Page, policy=RetryPolicy(0.2, 0.2), progress=progress))
    await asyncio.sleep(0.35)
    assert pytest.approx(0.05) == progress.stalled_s(began_s=0)
    assert "a" == (await reading).node


@in_virtual_time
async def test_an_append_that_is_still_pending_at_its_deadline_may_be_stored():
    failures = []
    with pytest.raises(UnavailableError):
        await SlowNetwork(script=[WAITING] * 50).client.ask(FRESH_APPEND, Appended, failures=failures)
    assert isinstance(failures[-1], AttemptUnknownError)


@in_virtual_time
async def test_only_a_read_is_given_up_when_its_client_has_left():
    network = Network()
    network.faults = {"a": 0.0}
    client = LogClient(network.discovery, POLICY, None, shuffled=list, is_abandoned=lambda: True)
    assert "b" == (await client.ask(FRESH_APPEND, Page)).node
    network.faults = {"b": 0.0}
    with pytest.raises(UnavailableError):
        await client.ask(SEARCH, Page)


@in_virtual_time
async def test_only_an_answered_read_shows_that_a_replica_covers_the_session():
    network, session = Network(), Session(clock=loop_time)
    client = LogClient(network.discovery, POLICY, session)
    await client.ask(FRESH_APPEND, Page)
    assert session.covered_s < 0
    await client.ask(READ, Page)
    assert 0 == session.covered_s


@in_virtual_time
async def test_messages_are_fetched_by_id_only_from_the_given_topics():
    network = Network()
    await network.client.messages([ids.first_id(5)], ("web",))
    assert ("web",) == network.last_request.topics


@in_virtual_time
async def test_one_starting_registry_among_dead_ones_withholds_the_last_answer():
    network = Network()
    await network.discovery.addresses(LOGGING)
    network.faults = {"R": 0.0, "S": failure(Code.STARTING, "starting")}
    assert () == await network.discovery.addresses(LOGGING)


@in_virtual_time
async def test_the_newest_answer_is_used_while_the_registries_are_overloaded():
    network = Network()
    for network.listed["R"] in ("abc", "b"):
        await network.discovery.addresses(LOGGING)
    network.faults = dict.fromkeys("RS", failure(Code.OVERLOADED, "busy"))
    assert ("b",) == await network.discovery.addresses(LOGGING)


@in_virtual_time
async def test_a_suspect_is_cleared_by_an_answer_or_by_a_probe_in_the_background():
    network = Network("ab")
    probing = asyncio.create_task(network.discovery.keep_probing())
    await asyncio.sleep(1)
    network.faults = dict.fromkeys("ab", 0.0)
    with pytest.raises(UnavailableError):
        await network.client.ask(READ, Page, policy=RetryPolicy(1.0, 10.0, rounds=1))
    network.faults = {"b": Status(service=LOGGING, state=State.READY)}
    await network.read()
    assert ("b",) == network.discovery.detector.suspects()
    await asyncio.sleep(1)
    assert () == network.discovery.detector.suspects()
    probing.cancel()


@in_virtual_time
async def test_each_attempt_is_timed_and_counted_at_its_node():
    network, timing = SlowNetwork(script=[failure(Code.STARTING, "joining")], latency_s=0.25), Timing(loop_time)
    network.faults = {"R": 0.125}
    await asyncio.sleep(5)
    await network.client.ask(READ, Page, timing=timing)
    assert 0.125 == timing.spent_s["registry"]
    assert 0.5 == timing.spent_s["node"]
    assert 0 == timing.spent_s["store"]
    counts = network.discovery.statistics.nodes
    assert {"starting": 1} == counts["a"].failures
    assert 0 == counts["a"].answers
    assert [0.25] == list(counts["b"].recent_s)


@in_virtual_time
async def test_the_time_within_a_node_is_taken_from_its_reply():
    timing = Timing(loop_time)
    await SlowNetwork(script=[SimpleNamespace(took_ms=40.0)]).client.ask(READ, SimpleNamespace, timing=timing)
    assert 0.04 == timing.spent_s["store"]


@in_virtual_time
async def test_the_wait_of_a_long_poll_is_no_latency():
    network = SlowNetwork()
    await network.client.ask(Tail(journal="", after=0), Page)
    assert {} == network.discovery.statistics.nodes


@in_virtual_time
async def test_messages_are_fetched_one_by_one_in_the_order_of_their_ids():
    """One that was removed is left out."""
    first, last = (Message(ids.id_at(10**18, number), "text") for number in (1, 3))
    pages = [Page(entries=entries, next=None, node="a") for entries in ((first,), (), (last,))]
    network = SlowNetwork(script=pages)
    assert [first, last] == await network.client.messages([first.id, ids.following(first.id), last.id], None)
    assert last.id == ids.only_between(network.last_request.after, network.last_request.before)
    assert 1 == network.last_request.limit


@in_virtual_time
async def test_a_request_keeps_its_ticket_and_gets_one_only_if_it_has_none():
    network = Network()
    network.faults = {"a": 0.0}
    client = LogClient(network.discovery, POLICY, Session(), shuffled=list, new_ticket=iter([5, 6]).__next__)
    await client.ask(READ, Page)
    assert 5 == network.last_request.ticket
    await client.ask(Read(after="", limit=1, ticket=9), Page)
    assert 9 == network.last_request.ticket


@in_virtual_time
async def test_a_sticky_client_has_a_node_for_each_service():
    network = Network(policy=RetryPolicy(1.0, 10.0, is_sticky=True))
    await network.read()
    network.listed["R"] = "m"
    assert "m" == (await network.client.ask(READ, Page, service="messages-service")).node
    assert "a" == (await network.read()).node


@in_virtual_time
async def test_a_sticky_node_that_has_failed_is_not_preferred_any_more():
    network = Network("ab", RetryPolicy(1.0, 10.0, rounds=1, is_sticky=True))
    await network.read()
    network.faults = dict.fromkeys("ab", failure(Code.STARTING, "joining"))
    with pytest.raises(UnavailableError):
        await network.read()
    network.faults, network.listed["R"] = {}, "ba"
    assert "b" == (await network.read()).node


@pytest.mark.parametrize(
    ("script", "named"),
    [
        ([FailedError, FailedError, failure(Code.STARTING, "joining")], "b: scripted"),
        ([failure(Code.STARTING, "joining"), failure(Code.BEHIND, "less"), UnreachableError], "b: behind: less"),
        ([UnreachableError] * 3, "c: scripted"),
    ],
)
@in_virtual_time
async def test_the_error_has_the_last_of_the_most_telling_failures(script, named):
    with pytest.raises(UnavailableError) as caught:
        await SlowNetwork(script=script).client.ask(READ, Page, policy=RetryPolicy(1.0, 10.0, rounds=1))
    assert named == caught.value.reason
    assert LOGGING == caught.value.service


@in_virtual_time
async def test_a_dead_node_does_not_keep_a_refusal_from_being_final():
    with pytest.raises(UnavailableError, match=r"finish the upgrade.*unknown field"):
        await SlowNetwork("ab", script=[UnreachableError, failure(Code.INVALID, "unknown field")]).read()


@in_virtual_time
async def test_a_refused_erasure_has_the_words_of_the_node():
    with pytest.raises(NotErasableError, match=r"^audit is kept$"):
        await SlowNetwork(script=[failure(Code.INVALID, "audit is kept", Cause.NOT_ERASABLE)]).read()


@in_virtual_time
async def test_a_read_is_served_without_its_session_if_no_node_ever_covers_it():
    network, session = (
        SlowNetwork("a", script=[failure(Code.BEHIND, "less")] * 3),
        Session(reset_after_s=1, clock=loop_time),
    )
    session.observe([(1, 5)])
    await LogClient(network.discovery, POLICY, session).ask(READ, Page)
    assert () == network.last_request.session
    assert ((7, 9),) == session.vector


@in_virtual_time
async def test_a_slow_search_is_not_resumed_after_its_client_has_left():
    network = SlowNetwork(script=[PROGRESS] * 9)
    client = LogClient(network.discovery, POLICY, None, shuffled=list, is_abandoned=lambda: loop_time() > 1)
    with pytest.raises(UnavailableError):
        await client.ask(SEARCH, Page)
    assert "Raa" == network.asked


@pytest.mark.parametrize(
    ("error", "is_suspected"),
    [(UnreachableError, True), (TimedOutError, True), (DisconnectedError, True), (FailedError, False)],
)
@in_virtual_time
async def test_only_a_node_that_does_not_answer_is_suspected_and_reported_once(error, is_suspected):
    on_suspect = Mock()
    discovery = Discovery(SlowNetwork(script=[error] * 2), "R", on_suspect=on_suspect)
    for _ in range(2):
        with pytest.raises(error):
            await discovery.call("a", READ, Page, 1.0)
    assert is_suspected == ("a" in discovery.detector)
    assert int(is_suspected) == on_suspect.call_count


@in_virtual_time
async def test_a_suspect_that_only_refuses_stays_suspected():
    discovery = Discovery(SlowNetwork(script=[failure(Code.STARTING, "joining")]), "R")
    discovery.detector.suspect("a")
    with pytest.raises(RefusedError):
        await discovery.call("a", READ, Page, 1.0)
    assert "a" in discovery.detector


@in_virtual_time
async def test_a_dead_suspect_does_not_keep_the_next_one_from_being_probed():
    network = Network()
    network.faults = {"a": 0.0, "b": failure(Code.OVERLOADED, "busy"), "c": Status(service=LOGGING, state=State.READY)}
    for address in "abc":
        network.discovery.detector.suspect(address)
    await network.discovery.probe_suspects()
    assert ("a", "b") == network.discovery.detector.suspects()


@in_virtual_time
async def test_only_a_clock_that_is_behind_moves_a_node_to_the_end_for_later_writes():
    network = SlowNetwork("ab", script=[failure(Code.OVERLOADED, "busy")])
    await network.client.ask(FRESH_APPEND, Page)
    assert "a" == (await network.client.ask(FRESH_APPEND, Page)).node


@in_virtual_time
async def test_a_read_whose_client_has_left_is_still_tried_once():
    client = LogClient(Network().discovery, POLICY, None, shuffled=list, is_abandoned=lambda: True)
    assert "a" == (await client.ask(SEARCH, Page)).node


@in_virtual_time
async def test_an_empty_listing_does_not_lengthen_the_timeout():
    network = Network("", RetryPolicy(1.0, 10.0, rounds=2))
    network.faults = {"a": 99.0}
    reading = asyncio.create_task(network.read())
    await asyncio.sleep(0.01)
    network.listed["R"] = "ab"
    await reading
    assert pytest.approx(1.05) == loop_time()


@in_virtual_time
async def test_an_append_that_times_out_after_its_node_has_begun_is_counted_as_a_timeout():
    network = SlowNetwork(script=[PROGRESS, TimedOutError])
    await network.client.ask(FRESH_APPEND, Page)
    assert {"timedout": 1} == network.discovery.statistics.nodes["a"].failures
