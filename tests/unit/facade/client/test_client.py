"""Tests of facade.client.client over the in-memory transport: which node is asked, how often, and what it must have."""

import asyncio
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import ids
from common.alerts.evaluator_protocol import AlertReport, RuleReport, SentTest
from common.client.read_your_writes import RESET_AFTER_S
from common.errors import DisconnectedError, PeerError, UnavailableError
from common.protocol.log_message import Message, VectorEntry
from common.protocol.requests_and_replies import Append, Code, Failure, Lookup, LookupResult, Page, Read
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count, Counted
from common.telemetry.metrics import Timing
from facade.alerts import evaluator_client as alerts
from facade.client.client import Client
from facade.client.cluster_connection import EARLY_S, LATE_S
from facade.greenlet_scheduler import Scheduler
from tests.support.facade import MESSAGES, NODES, OTHER_REGISTRY, REGISTRY, MemorySystem
from tests.support.facades.faulty_nodes import POLICY
from tests.support.memory_node import MemoryNode, incarnation_of
from tests.support.memory_transport import MemoryTransport

STARTING = Failure(code=Code.STARTING, reason="it has just started")


def post(system, text="a"):
    """Store a message; returns the acknowledgement."""
    return system.client.append(Message(ids.new_id(), text))


# Registries


def test_the_registry_is_asked_before_every_access(system):
    """Each request begins with a lookup of its service."""
    post(system)
    system.client.page("")
    system.client.description()

    lookups = [request.name for _, request in system.transport.called if isinstance(request, Lookup)]
    assert ["logging-service", "logging-service", "messages-service"] == lookups


def test_get_facade_looks_up_each_service_once_and_sends_it_one_request(system):
    system.store_message("a")
    http = system.http()
    system.transport.called.clear()

    assert http.simulate_get("/facade").json["logs"] == ["a"]

    assert [address for address, _ in system.transport.called] == [REGISTRY, NODES[0], REGISTRY, MESSAGES]


def test_a_registry_that_does_not_answer_is_replaced_by_the_next_one(system):
    """A hung registry costs one timeout; then the other one is asked, also for other names."""
    system.transport.hang(REGISTRY)
    post(system)
    waited = system.now_s
    post(system)

    assert 0.5 == waited == system.now_s
    assert "the last one 0 s ago" in system.client.description()


def test_without_registries_their_last_answer_is_used(system):
    """A service without known addresses is unavailable until a registry answers a probe."""
    post(system)
    system.transport.kill(REGISTRY)
    system.transport.hang(OTHER_REGISTRY)

    assert [(NODES[0], 0.5)] * 2 == [(post(system).node, system.now_s) for _ in range(2)]
    with pytest.raises(UnavailableError, match="no messages node could serve the request: no registry answers"):
        system.client.description()
    system.transport.revive(REGISTRY)
    system.client.connection.probe_suspects()
    assert "the last one 0 s ago" in system.client.description()


def test_a_request_waits_while_the_registries_are_starting():
    """An earlier answer may list a replica that was fenced since then; after the deadline the request fails."""
    system = MemorySystem()
    listed = [LookupResult(name="logging-service", values=(node,)) for node in NODES[:2]]
    answers = [listed[0], *[STARTING] * 3, listed[1]]

    async def registry(_request):
        return answers.pop(0) if answers else STARTING

    handlers = {address: node.handle for address, node in system.nodes.items()}
    system.transport = MemoryTransport({**handlers, REGISTRY: registry}, sleep=system.advance)
    system.client = system.new_client()

    assert [*NODES[:2]] == [post(system).node for _ in range(2)] == system.attempts()
    assert 0.0 < system.now_s < 1.0
    with pytest.raises(UnavailableError, match=r"no logging node could serve .*: no registry lists one"):
        system.client.page("")
    assert 9.0 < system.now_s <= 11.0


class SlowRegistry:
    """A registry that takes 10 ms to answer, and a client.

    Attributes:
        lookups: their number so far.
        listed: the next answer; None for a defect.
        abandoned: the addresses whose answers nobody waits for any more.
    """

    def __init__(self, listed=NODES):
        self.scheduler, self.lookups, self.listed, self.abandoned = Scheduler(), 0, listed, []
        self.client = Client(self.scheduler, self, ["r:1"], POLICY, abandon=self.abandoned.append)

    def call(self, _address, request, *, timeout_s):
        """See Transport."""
        self.lookups += 1
        self.scheduler.sleep(min(0.01, timeout_s))
        if self.listed is None:
            raise OSError("too many open files")
        return LookupResult(name=request.name, values=self.listed)

    def look_up(self):
        """The addresses of the service."""
        return self.client.connection.addresses("logging-service")


def test_callers_of_one_turn_share_one_lookup():
    """A later caller has a lookup of its own, even while the first one is in flight, and so has one without a loop."""
    registry = SlowRegistry()

    def later():
        registry.scheduler.sleep(0.0)
        return registry.look_up()

    assert [NODES] * 3 == registry.scheduler.all([registry.look_up, registry.look_up, later])
    assert 2 == registry.lookups
    assert [NODES] * 2 == [registry.look_up() for _ in range(2)]
    assert 4 == registry.lookups


def test_an_early_lookup_serves_one_request_that_follows_at_once(system):
    """Each post still has a lookup of its own. The lookup of a refused post is not used later."""

    def lookups():
        return sum(isinstance(request, Lookup) for _, request in system.transport.called)

    system.client.connection.discovery.look_up_early()
    post(system)
    assert 1 == lookups()
    post(system)
    assert 2 == lookups()

    system.client.connection.discovery.look_up_early()
    system.advance(2 * EARLY_S)
    post(system)
    assert 4 == lookups()


def test_a_defect_is_raised_to_all_callers_of_a_lookup():
    """No caller waits for ever."""
    registry = SlowRegistry(listed=None)
    for ended in [registry.scheduler.started(registry.look_up) for _ in range(2)]:
        with pytest.raises(OSError, match="too many"):
            registry.scheduler.wait(ended, 1.0)


def test_nobody_waits_for_a_node_that_is_not_listed_any_more():
    """It hangs, and was fenced; while nobody is listed, nobody else can answer."""
    registry = SlowRegistry()
    for listed in (NODES, (), NODES[:2], NODES[:2]):
        registry.listed = listed
        registry.look_up()

    assert [NODES[2]] == registry.abandoned


# Nodes


def test_a_request_falls_back_to_the_next_node(system):
    """A dead node costs a send and a hung one a timeout; the next node gets the message with the same id."""
    system.transport.kill(NODES[0])
    system.transport.hang(NODES[1])
    stored = post(system)

    assert NODES[2] == stored.node
    assert 1.0 == system.now_s
    assert [(node, stored.id) for node in NODES] == [
        (node, request.entries[0].id) for node, request in system.transport.called if isinstance(request, Append)
    ]


def test_a_node_that_is_back_within_the_deadline_serves_the_request(system):
    """The client tries all nodes, also suspected ones, round after round until its deadline."""
    for node in NODES:
        system.transport.kill(node)

    def revive():
        system.scheduler.sleep(1.0)
        system.transport.revive(NODES[1])

    system.scheduler.spawn(revive)

    assert NODES[1] == post(system).node
    assert NODES[1] not in system.client.detector.suspects()


def test_a_hung_node_costs_only_one_timeout_until_it_answers_a_probe(system):
    """The first request waits for the hung node; later ones try it last, until a probe clears it."""
    system.transport.hang(NODES[0])
    assert [(NODES[1], 1.0)] * 10 == [(post(system).node, system.now_s) for _ in range(10)]
    system.client.connection.probe_suspects()
    assert (NODES[0],) == system.client.detector.suspects()
    system.transport.revive(NODES[0])
    system.client.connection.probe_suspects()

    assert () == system.client.detector.suspects()
    assert NODES[0] == post(system).node


def test_a_dead_messages_node_costs_a_reader_half_a_second_at_most(system):
    """A service that a reader can do without is tried only once."""
    for stop in (system.transport.kill, system.transport.hang):
        stop(MESSAGES)
        with pytest.raises(UnavailableError):
            system.client.description()
    assert system.now_s < 1.0


class RefusingNode(MemoryNode):
    """A node that refuses appends while its address is in `refusing`, which a test changes."""

    def __init__(self, address, tables, refusing):
        super().__init__(address, tables)
        self._refusing = refusing

    async def append(self, request):
        """See MemoryNode."""
        return STARTING if self.address in self._refusing else await super().append(request)


@pytest.mark.slow
def test_a_node_that_is_starting_is_passed_over():
    """A refusal is no unknown outcome: the next node is asked, and without one the message is not stored."""
    refusing = {*NODES}
    system = MemorySystem(partial(RefusingNode, refusing=refusing))
    with pytest.raises(UnavailableError, match="starting: it has just started"):
        post(system)
    refusing.remove(NODES[1])

    assert NODES[1] == post(system).node
    assert () == system.client.detector.suspects()


def test_a_message_is_looked_for_at_one_node(system):
    """A listed replica has every acknowledged message, so a message that it does not have does not exist."""
    stored = post(system)
    assert (Message(stored.id, "a", node=NODES[0]), NODES[0]) == system.client.find(stored.id)
    begin = len(system.attempts())

    assert (None, NODES[0]) == system.client.find(ids.new_id())
    assert [NODES[0]] == system.attempts()[begin:]


# Sessions


def test_the_session_of_a_read_has_all_acknowledged_and_read_records(system):
    """The record of a reply, and the version vector of a page, are in the session vector of the next read."""
    post(system)
    system.client.append_all([Message(ids.new_id(), "b"), Message(ids.new_id(), "c")])
    asyncio.run(system.nodes[NODES[1]].store([Message(ids.new_id(), "past this facade")]))
    system.client.page("")
    system.client.page("")

    own, other = (VectorEntry(incarnation_of(NODES[0]), 3), VectorEntry(incarnation_of(NODES[1]), 1))
    sessions = [request.session for _, request in system.transport.called if isinstance(request, Read)]
    assert [(own,), (own, other)] == sessions


def test_a_replica_that_lacks_an_acknowledged_record_is_passed_over():
    """It is no suspect for that; if no other replica has the record, a read fails, and a write succeeds."""
    system = MemorySystem(lambda address, _tables: MemoryNode(address))  # each has only the messages that it accepted
    system.transport.kill(NODES[0])
    post(system)
    system.transport.revive(NODES[0])
    system.client.detector.clear(NODES[0])
    begin = len(system.attempts())

    assert ["a"] == [entry.msg for entry in system.client.page("").entries]
    assert [*NODES[:2]] == system.attempts()[begin:]
    assert () == system.client.detector.suspects()


@pytest.mark.slow
def test_a_record_that_no_replica_has_is_given_up_after_some_seconds(logged):
    """Then the session is reset, which is counted and logged, and reads succeed without the record."""
    system = MemorySystem(lambda address, _tables: MemoryNode(address))
    post(system)
    system.transport.kill(NODES[0])

    assert () == system.client.page("").entries
    assert RESET_AFTER_S / 2 <= system.now_s <= RESET_AFTER_S
    assert ["warning"] == [line["log_level"] for line in logged if "session reset" in line["event"]]


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [True, False])
def test_a_restore_is_noticed_while_no_client_reads(is_lost):
    """The first read after `assemble_s` does not wait. While one replica has the records, the session is kept."""
    system = MemorySystem(lambda address, _tables: MemoryNode(address))
    post(system)
    system.transport.kill(NODES[0 if is_lost else 1])
    while system.now_s < RESET_AFTER_S:
        system.client.connection.probe_session()
        system.client.scheduler.sleep(0.3)
    began_s = system.now_s

    assert is_lost == system.client.session.resets
    assert (0 if is_lost else 1) == len(system.client.page("").entries)
    assert began_s == system.now_s


def test_the_report_is_that_of_the_messages_node_that_evaluates(system):
    def call(address, _request, **_):
        if address == "dead":
            raise PeerError(address, "no answer")
        return AlertReport(node=address, is_evaluating=address == "active")

    def report(*addresses):
        connection = SimpleNamespace(addresses=lambda _: addresses)
        return alerts.report(
            SimpleNamespace(connection=connection, scheduler=system.scheduler, transport=SimpleNamespace(call=call))
        )

    assert "active" == report("standby", "dead", "active").node
    assert report("standby", "dead") is None
    assert report() is None


def messages_node(system, *replies):
    """A client whose one messages node gives these replies, or raises them."""
    connection = SimpleNamespace(addresses=lambda _: [MESSAGES])
    return SimpleNamespace(
        connection=connection, scheduler=system.scheduler, transport=Mock(call=Mock(side_effect=replies))
    )


def evaluating(*names):
    return AlertReport(node=MESSAGES, is_evaluating=True, rules=tuple(RuleReport(name=name) for name in names))


def test_a_test_notification_waits_until_the_evaluator_knows_its_rule(system):
    client = messages_node(system, evaluating("other"), evaluating("other", "new"), SentTest(deliveries=()))

    assert alerts.send_test(client, "new") == ()


def test_a_test_notification_that_fails_is_not_sent_again(system):
    client = messages_node(system, evaluating("rule"), PeerError(MESSAGES, "no answer"))

    with pytest.raises(UnavailableError, match="no answer"):
        alerts.send_test(client, "rule")


@pytest.mark.slow
def test_a_limited_client_asks_only_for_the_topics_that_both_it_and_the_request_name(system):
    messages = [Message(ids.new_id(), topic, topic=topic) for topic in ("web", "db", "audit")]
    system.store(messages)
    limited = system.client.within(("web", "db"))

    limited.erase_all(tuple(message.id for message in messages), Timing(), topics=("web", "audit"))

    assert [entry.msg for entry in system.client.page("").entries] == ["db", "audit"]


def test_a_count_goes_straight_to_a_logging_node(system):
    system.client.scan(Count(after="", step_ms=3_600_000), Counted, Timing())
    system.client.scan(Count(after="", step_ms=3_600_000, search=Search("disk")), Counted, Timing())

    assert system.attempts() == [NODES[0], NODES[0]]
    assert [type(request) for _, request in system.transport.called] == [Lookup, Count] * 2


def test_scans_are_not_divided_among_suspected_nodes(system):
    post(system)
    system.client.detector.suspect(NODES[1])

    assert system.client.listed_nodes() == [NODES[0], NODES[2]]


def test_a_readiness_check_goes_on_until_a_node_is_ready(system):
    system.transport.kill(NODES[0])

    assert list(system.client.states(until_ready=True)) == [(NODES[0], "no connection"), (NODES[1], "ready")]
    assert len(list(system.client.states(until_ready=False))) == len(NODES)


def test_an_early_lookup_of_the_logging_nodes_serves_no_other_service(system):
    system.client.connection.discovery.look_up_early()

    assert system.client.connection.addresses("messages-service") == (MESSAGES,)


def test_a_late_request_is_abandoned_soon_after_its_node_has_left_the_list(virtual_scheduler):
    listed = [NODES[0]]
    abandoned = virtual_scheduler.event()

    def call(address, request, **_):
        if isinstance(request, Lookup):
            return LookupResult(name=request.name, values=tuple(listed))
        if address == NODES[0]:
            virtual_scheduler.loop.call_later(3 * LATE_S, listed.__setitem__, 0, NODES[1])
            abandoned.wait(POLICY.attempt_timeout_s)
            raise DisconnectedError(address, "abandoned")
        return Page(entries=(), next=None, node=address)

    clock = virtual_scheduler.loop.time
    client = Client(
        virtual_scheduler,
        SimpleNamespace(call=call),
        [REGISTRY],
        POLICY,
        abandon=lambda _: abandoned.set(),
        clock=clock,
    )
    client.connection.watch(virtual_scheduler.event())

    assert client.page("").node == NODES[1]
    assert clock() < POLICY.attempt_timeout_s
