"""What the operations of a facade's client ask of which node, and what it checks in the background."""

import asyncio
from functools import partial

import pytest

from common import ids
from common.errors import OverloadError, UnavailableError, UnreachableError
from common.protocol.log_message import Message, VectorEntry
from common.protocol.requests_and_replies import (
    TAIL_S,
    Appended,
    Arrived,
    Code,
    Erased,
    Failure,
    Lookup,
    LookupResult,
    Page,
    Ping,
    State,
    Status,
    Tailed,
)
from common.protocol.search import NO_SEARCH
from common.query.protocol.summary_requests import Count, Counted
from common.query.protocol.tables import Tabulate, Tabulated
from common.telemetry.metrics import Timing
from facade.alerts import evaluator_client as alerts
from facade.client import cluster_connection
from facade.client.batch_writes import BATCH_SHARE
from facade.client.client import COMPARISONS, FEED_READS, WAITING_COMPARISONS, Client
from facade.query.client.table_queries import fetch_table
from tests.support.facade import MESSAGES, NODES, REGISTRY
from tests.support.facades.faulty_nodes import POLICY

ID = ids.first_id(5)
HOURLY = Count(step_ms=3_600_000)
REPLIES = {
    "Read": partial(Page, entries=(), next=None),
    "ReadSince": partial(Arrived, entries=(), positions=(), next="", more=False),
    "Tail": partial(Tailed, journal="j", entries=(), next=0, more=False),
    "Erase": partial(Erased, known=True),
    "Count": partial(Counted, steps=(), next=None),
    "Append": partial(Appended, vector=(VectorEntry(3, 1),)),
    "Tabulate": partial(Tabulated, rows=b"[]", pages=1),
    "Ping": lambda node: Status(service=node, state=State.READY),
}


class EmptyNodes:
    """A client in virtual time, and a transport whose nodes have no messages.

    Attributes:
        asked, requests, timeouts_s: of each call to a node.
        dead: the addresses that do not answer.
        takes_s: the duration of each answer of a node.
    """

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.listed = NODES
        self.asked, self.requests, self.timeouts_s = [], [], []
        self.dead = set()
        self.takes_s = self.lookups = 0
        self.client = Client(scheduler, self, [REGISTRY], POLICY, clock=scheduler.time, shuffled=list)

    def call(self, address, request, *, timeout_s):
        if address in self.dead:
            raise UnreachableError(address, "no answer")
        if isinstance(request, Lookup):
            self.lookups += 1
            return LookupResult(name=request.name, values=self.listed if "logging" in request.name else (MESSAGES,))
        self.asked.append(address)
        self.requests.append(request)
        self.timeouts_s.append(timeout_s)
        self.scheduler.sleep(self.takes_s)
        return REPLIES[type(request).__name__](node=address)

    def watch(self):
        self.client.connection.watch(self.scheduler.event())


@pytest.fixture
def nodes(virtual_scheduler):
    return EmptyNodes(virtual_scheduler)


@pytest.mark.parametrize(
    "operation",
    [
        lambda client, timing: client.erase(ID, timing),
        lambda client, timing: client.erase_all((ID,), timing),
        lambda client, timing: client.page("", timing=timing),
        lambda client, timing: client.since("", 1, NO_SEARCH, each=False, timing=timing),
        lambda client, timing: client.find(ID, timing),
        lambda client, timing: client.scan(HOURLY, Counted, timing),
        lambda client, timing: client.scan(HOURLY, Counted, timing, first=NODES[0]),
        lambda client, timing: client.append(Message(ID, "a"), timing),
        lambda client, timing: client.append_all([Message(ID, "a")], timing),
        lambda client, timing: fetch_table(client, Tabulate(after="", plan="{}"), timing, bool, print),
    ],
)
def test_each_operation_records_its_time_at_the_nodes(nodes, operation):
    timing = Timing()

    operation(nodes.client, timing)

    assert timing.spent_s["node"] > 0


def test_a_read_that_continues_at_a_node_asks_that_node_first(nodes):
    nodes.client.since("", 1, NO_SEARCH, each=False, timing=Timing(), first=NODES[1])
    nodes.client.tail("j", 0, NODES[2])
    nodes.client.scan(HOURLY, Counted, Timing(), first=NODES[1])

    assert nodes.asked == [NODES[1], NODES[2], NODES[1]]


def test_a_long_poll_a_bulk_erasure_and_a_batch_get_longer_attempts_than_other_requests(nodes):
    nodes.client.tail("j", 0, "")
    nodes.client.erase_all((ID,), Timing())
    nodes.client.append_all([Message(ID, "a")] * 2)
    nodes.client.append(Message(ID, "a"))

    poll_s, erasure_s, batch_s, post_s = nodes.timeouts_s
    assert poll_s > TAIL_S
    assert erasure_s == batch_s == BATCH_SHARE * POLICY.deadline_s
    assert post_s == POLICY.attempt_timeout_s


def test_only_the_ids_of_posts_are_called_fresh(nodes):
    nodes.client.append(Message(ID, "a"))
    nodes.client.append(Message(ID, "a", key="key"))
    nodes.client.posts.append_urgent("_alerts", "a")
    nodes.client.append_all([Message(ID, "a")])

    assert [request.fresh for request in nodes.requests] == [True, True, True, False]
    assert [len(request.contexts) for request in nodes.requests] == [1, 1, 0, 0]


def test_a_count_does_not_need_the_messages_node(nodes):
    nodes.dead.add(MESSAGES)

    assert nodes.client.scan(HOURLY, Counted, Timing()).node == NODES[0]
    assert nodes.scheduler.time() < 1


def test_a_message_is_looked_for_only_under_its_own_id(nodes):
    nodes.client.find(ID)

    [request] = nodes.requests
    assert ids.following(request.after) == ID == ids.previous(request.before)


def test_a_read_by_position_is_refused_if_the_earlier_ones_do_not_end(nodes):
    nodes.takes_s = 2 * POLICY.deadline_s
    read = partial(nodes.client.since, "", 1, NO_SEARCH, each=False, timing=Timing())
    for _ in range(FEED_READS):
        nodes.scheduler.spawn(read)
    nodes.scheduler.sleep(0.1)

    with pytest.raises(OverloadError):
        read()
    assert len(nodes.asked) == FEED_READS


def test_only_a_limited_number_of_comparisons_wait(nodes):
    acquire = partial(nodes.client.comparisons.acquire, 60)
    turns = [nodes.scheduler.started(acquire) for _ in range(COMPARISONS + WAITING_COMPARISONS + 1)]
    nodes.scheduler.sleep(1)

    assert [turn.result() for turn in turns if turn.done()] == [*[True] * COMPARISONS, False]


@pytest.mark.parametrize(
    ("listed", "timeout_s"), [(1, cluster_connection.ONLY_NODE_TIMEOUT_S), (2, cluster_connection.STATE_TIMEOUT_S)]
)
def test_a_readiness_check_waits_longer_for_the_only_node(nodes, listed, timeout_s):
    nodes.listed = NODES[:listed]

    list(nodes.client.states(until_ready=True))

    assert nodes.timeouts_s == [timeout_s]


def test_no_address_is_known_until_a_registry_has_answered(nodes):
    nodes.dead.add(REGISTRY)

    assert nodes.client.connection.addresses("logging-service") == ()
    assert nodes.client.listed_nodes() == []


def test_posts_that_arrive_together_begin_one_early_lookup_which_serves_the_next_request(nodes):
    nodes.scheduler.sleep(100)
    for _ in range(2):
        nodes.client.connection.discovery.look_up_early()
    nodes.client.page("")

    assert nodes.lookups == 1


def test_a_suspected_node_is_cleared_in_the_background(nodes):
    nodes.watch()
    for _ in range(2):
        nodes.dead.add(NODES[0])
        nodes.client.page("")
        assert nodes.client.detector.suspects() == (NODES[0],)
        nodes.dead.clear()
        nodes.scheduler.sleep(5)

        assert nodes.client.detector.suspects() == ()
        assert not nodes.client.connection.discovery.has_suspects.is_set()


def test_neither_a_long_poll_nor_an_answered_request_causes_further_lookups(nodes):
    nodes.watch()
    nodes.client.page("")
    nodes.takes_s = TAIL_S
    nodes.client.tail("j", 0, "")
    nodes.scheduler.sleep(5)

    assert nodes.lookups == 2
    assert not any(isinstance(request, Ping) for request in nodes.requests)


def test_one_node_is_asked_whether_it_covers_the_session_but_not_again_at_once(nodes):
    nodes.client.append(Message(ID, "a"))
    nodes.scheduler.sleep(1)

    for _ in range(2):
        nodes.client.connection.probe_session()

    _, ping = nodes.requests
    assert ping.session == (VectorEntry(3, 1),)
    nodes.watch()
    nodes.scheduler.sleep(5)
    assert len(nodes.requests) > 2


def test_a_probe_of_the_session_that_no_node_answers_looks_for_other_nodes(nodes):
    nodes.listed = NODES[:1]
    nodes.client.append(Message(ID, "a"))
    nodes.scheduler.sleep(1)
    nodes.dead.add(NODES[0])
    nodes.listed = NODES[1:]

    nodes.client.connection.probe_session()

    assert nodes.client.listed_nodes() == list(NODES[1:])


def test_a_test_notification_says_that_no_node_evaluates_without_waiting_for_dead_ones(nodes):
    nodes.dead.add(MESSAGES)

    with pytest.raises(UnavailableError, match=alerts.NO_EVALUATOR):
        alerts.send_test(nodes.client, "rule")
    assert nodes.scheduler.time() == pytest.approx(alerts.TEST_ROUNDS * alerts.TEST_PAUSE_S)


def test_a_coroutine_that_suspends_is_a_defect():
    with pytest.raises(RuntimeError, match="scheduler"):
        cluster_connection.run(asyncio.sleep(0))


def test_writes_to_the_only_node_replace_the_probe_of_the_session_until_it_has_restarted(nodes, monkeypatch):
    nodes.listed = NODES[:1]

    def is_probed(origin, sequence):
        monkeypatch.setitem(REPLIES, "Append", partial(Appended, vector=(VectorEntry(origin, sequence),)))
        nodes.client.append(Message(ID, "a"))
        nodes.scheduler.sleep(1)
        nodes.client.connection.probe_session()
        return isinstance(nodes.requests[-1], Ping)

    assert is_probed(3, 1)
    assert not is_probed(3, 2)
    assert is_probed(3, 2)
    monkeypatch.setitem(REPLIES, "Ping", lambda node: Failure(code=Code.BEHIND, reason=node))
    assert is_probed(4, 1)
    assert is_probed(4, 2)
