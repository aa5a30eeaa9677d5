"""Tests of the checks of cluster ids, between processes that call each other in memory."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from common import config
from common.cluster.cluster_id_gate import REVIEWS, BlockingGate, Gate, NetworkGate
from common.cluster.peer_version_check import OUTDATED, UPGRADE_ADVICE
from common.cluster.process_cluster_id import LASTING_S, QUIET_S, IdFollower, profile_of
from common.errors import ForeignError, OutdatedError, UnreachableError
from common.protocol.admin import Inspect, Report
from common.protocol.cluster_identity import Certainty, Identify
from common.protocol.replication import NO_SET, Join
from common.protocol.requests_and_replies import Code, Failure, LookupResult, Ping, State
from common.rpc.server import DirectHandler
from tests.support.cluster_ids import Blocking, node
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import ManualClock

READY = Report(service="test", state=State.READY)


class Servers:
    """A transport to servers by address.

    Attributes:
        handled: the ids of the requests that got past the checks.
    """

    def __init__(self):
        self.clock, self.handlers, self.handled = ManualClock(), {}, []

    def add(self, address, hosts, cluster_id):
        identity = IdFollower(node(address[0], hosts, cluster_id, Certainty.FINAL), clock=self.clock)
        identity.sources = lambda _other: ()
        self.handlers[address] = Gate(identity, self).guard(self.handle)
        return identity

    async def handle(self, request):
        self.handled.append(request.cluster_id)
        return READY

    async def call(self, address, request, *, timeout_s):
        del timeout_s
        if address not in self.handlers:
            raise UnreachableError(address, "no connection")
        return await self.handlers[address](request)


@pytest.fixture
def servers():
    """No servers yet."""
    return Servers()


@pytest.fixture(params=["async", "blocking"])
def call(request, servers):
    """Sends a request as a facade of the hosts 1 to 3 that has just started."""
    identity = IdFollower(node(9), clock=servers.clock)
    gate = Blocking(Gate(identity, servers)) if request.param == "async" else BlockingGate(identity, Blocking(servers))
    return lambda address, message=None: gate.call(address, message or Ping(), timeout_s=60.0)


def test_a_caller_learns_the_id_of_its_cluster_and_never_reaches_a_stranger(servers, call):
    """Also if the stranger is asked first, and when it is the only one left."""
    servers.add("1:5005", "1", "a")
    servers.add("2:5005", "123", "b")
    with pytest.raises(ForeignError):
        call("1:5005")
    assert READY == call("2:5005")
    del servers.handlers["2:5005"]
    with pytest.raises(ForeignError, match=r"another cluster \(id a, not b\)"):
        call("1:5005")

    assert ["b"] == servers.handled


def test_a_caller_follows_its_cluster_after_a_wipe(servers, call):
    """The same addresses have a new id."""
    for cluster_id in "ba":
        servers.add("1:5005", "123", cluster_id)
        call("1:5005")

    assert ["b", "a"] == servers.handled


def test_a_caller_of_an_outdated_server_is_told_what_to_do(servers, call):
    """The request is not repeated in another form, and the log says it once."""

    async def refuse(request):
        servers.handled.append(request)
        return OUTDATED

    servers.handlers["1:5005"] = refuse
    with capture_logs() as logs:
        for _ in range(2):
            with pytest.raises(OutdatedError, match=UPGRADE_ADVICE):
                call("1:5005")

    assert 2 == len(servers.handled)
    assert [UPGRADE_ADVICE] == [line["advice"] for line in logs]


async def test_a_process_without_an_id_cannot_replicate(servers):
    identity, replies = servers.add("1:5002", "1", "a"), []
    direct = Gate(identity, servers).guard_direct(DirectHandler((Join,), lambda _request, reply: reply(READY)))
    join = Join(node="2:5002", incarnation=1, in_sync=NO_SET, vector=(), wants_records=True, can_serve=True)
    direct.take(join, replies.append)
    direct.take(replace(join, node="3:5002", cluster_id="a"), replies.append)

    assert Code.INVALID == replies[0].code
    assert READY == replies[1]


def test_an_outdated_peer_is_reported_until_it_has_been_quiet(servers):
    identity = servers.add("1:5002", "1", "a")
    identity.note_outdated("2:5002")

    assert ("2:5002",) == identity.report().outdated
    servers.clock.now_s += QUIET_S
    assert () == identity.report().outdated


def test_a_server_reports_lasting_calls_of_another_cluster(servers):
    """Not the few refusals with which founders find their id. A request without an id is answered."""
    servers.add("1:5002", "1", "a")

    def report_after(seconds, *requests):
        servers.clock.now_s += seconds
        for request in requests:
            assert Code.FOREIGN == asyncio.run(servers.call("1:5002", request, timeout_s=1.0)).code
        return asyncio.run(servers.call("1:5002", Inspect(), timeout_s=1.0)).profile.foreign_calls

    assert "" == report_after(0, Ping(cluster_id="b"))
    assert "another cluster (id b)" in report_after(LASTING_S, Ping(cluster_id="b"))
    assert "" == report_after(QUIET_S)


def test_a_command_without_a_list_of_nodes_uses_any_cluster_at_its_registry(servers):
    """Such as `export` with the default configuration, beside a single host of `threefold serve`."""
    host = config.check({"service_ips": {"logging-service": ["127.0.0.1:5002"]}})
    registry = IdFollower(replace(profile_of(host, "127.0.0.1:5005"), cluster_id="a"), is_registry=True)
    registry.sources = lambda _other: ()
    servers.handlers["127.0.0.1:5005"] = Gate(registry, servers).guard(servers.handle)
    gate = BlockingGate(IdFollower(profile_of(config.Config())), Blocking(servers))

    assert READY == gate.call("127.0.0.1:5005", Ping(), timeout_s=1.0)


async def test_a_replica_of_another_cluster_is_refused_until_the_sources_confirm_its_id(servers):
    servers.add("1:5005", "123", "b")
    replies = []
    gate = Gate(IdFollower(node(9, cluster_id="a"), clock=servers.clock), servers)
    direct = gate.guard_direct(DirectHandler((Join,), lambda _request, reply: reply(READY)))
    join = Join(node="2:5002", incarnation=1, in_sync=NO_SET, vector=(), wants_records=True, can_serve=True)
    direct.take(replace(join, cluster_id="b"), replies.append)
    await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
    direct.take(replace(join, cluster_id="b"), replies.append)
    assert Code.FOREIGN == replies[0].code
    assert READY == replies[1]


async def test_a_profile_names_the_address_that_answered_and_only_a_report_has_the_digest(servers):
    servers.add("1:5005", "123", "a").token_digest = lambda: "digest"
    (profile,) = await Gate(IdFollower(node(9)), servers).profiles(["1:5005", "2:5005"])
    assert "1:5005" == profile.address
    assert not profile.token_digest
    assert "digest" == (await servers.call("1:5005", Inspect(), timeout_s=1.0)).profile.token_digest


def test_a_call_leaves_the_request_of_its_caller_unchanged(servers, call):
    servers.add("1:5005", "123", "a")
    request = Ping()
    call("1:5005", request)
    assert Ping() == request


async def test_a_server_learns_the_profile_of_a_process_that_introduces_itself(servers):
    identity = servers.add("1:5005", "1", "a")
    identity.introduced = Mock()
    await servers.call("1:5005", Identify(), timeout_s=1.0)
    await Gate(IdFollower(node(9)), servers).profiles(["1:5005"])
    identity.introduced.assert_called_once_with(node(9))
    assert [] == servers.handled


async def test_a_server_with_an_old_id_adopts_the_new_one_before_it_answers(servers):
    servers.add("1:5005", "123", "b")
    handler = Gate(IdFollower(node(9, cluster_id="a"), clock=servers.clock), servers).guard(servers.handle)
    await handler(Ping(cluster_id="b"))
    assert ["b"] == servers.handled
    assert "b" == (await handler(Ping(cluster_id="a"))).cluster_id


def test_another_refusal_is_returned_and_not_repeated(servers, call):
    refusal = Failure(code=Code.OVERLOADED, reason="busy")
    servers.handlers["1:5005"] = handler = AsyncMock(return_value=refusal)
    assert refusal == call("1:5005")
    assert 1 == handler.call_count


async def test_a_process_that_refuses_has_no_profile(servers):
    servers.handlers["1:5005"] = AsyncMock(return_value=Failure(code=Code.OVERLOADED, reason="busy"))
    assert [] == await Gate(IdFollower(node(9)), servers).profiles(["1:5005"])


async def test_the_configured_nodes_are_those_of_the_first_registry_that_lists_them(servers):
    servers.handlers["2:5005"] = AsyncMock(return_value=Failure(code=Code.STARTING, reason="starting"))
    for host in "34":
        listed = LookupResult(name="configured-logging-service", values=(f"{host}:5002",))
        servers.handlers[f"{host}:5005"] = AsyncMock(return_value=listed)
    gate = Gate(IdFollower(node(9)), servers)
    assert ("3:5002",) == await gate.configured_nodes(node(9, "1234").registries)
    assert () == await gate.configured_nodes(node(9, "12").registries)


@in_virtual_time
async def test_a_flood_of_foreign_ids_causes_few_reviews_at_a_time(servers):
    servers.handlers["1:5005"] = source = AsyncMock(return_value=READY)
    handler = Gate(IdFollower(node(9, cluster_id="a"), clock=servers.clock), servers).guard(servers.handle)
    await asyncio.gather(*(handler(Ping(cluster_id=f"b{number // 2}")) for number in range(4 * REVIEWS)))
    assert REVIEWS == source.call_count
    await handler(Ping(cluster_id="b0"))
    assert REVIEWS == source.call_count
    servers.clock.now_s += QUIET_S
    await handler(Ping(cluster_id="b0"))
    assert REVIEWS + 1 == source.call_count


async def test_the_gate_of_a_node_adds_its_id_and_passes_on_the_rest():
    network = Mock(refuses=AsyncMock(return_value=True))
    gate = NetworkGate(IdFollower(node(1, cluster_id="a")), network)
    assert network.send.return_value is gate.send("2:5002", Ping(), timeout_s=3.0)
    network.send.assert_called_once_with("2:5002", Ping(cluster_id="a"), timeout_s=3.0)
    gate.watch("2:5002", print)
    network.watch.assert_called_once_with("2:5002", print)
    assert await gate.refuses("2:5002")


def test_a_stranger_gets_each_request_once_and_causes_one_review_in_a_while(servers, call):
    servers.add("1:5005", "123", "a")
    call("1:5005")
    servers.handlers["1:5005"] = source = Mock(wraps=servers.handlers["1:5005"])
    servers.handlers["8:5002"] = stranger = AsyncMock(return_value=Failure(code=Code.OVERLOADED, reason="busy"))
    call("8:5002")
    assert 0 == source.call_count
    stranger.return_value = Failure(code=Code.FOREIGN, reason="another cluster", cluster_id="b")
    for _ in range(2):
        with pytest.raises(ForeignError):
            call("8:5002")
    assert 1 == source.call_count
    assert 3 == sum(isinstance(asked.args[0], Ping) for asked in stranger.call_args_list)


@in_virtual_time
async def test_a_call_waits_for_a_review_no_longer_than_its_timeout(servers):
    servers.add("8:5002", "8", "b")
    servers.handlers["1:5005"] = lambda _request: asyncio.sleep(9)
    with pytest.raises(ForeignError):
        await Gate(IdFollower(node(9)), servers).call("8:5002", Ping(), timeout_s=0.125)
    assert 0.125 == asyncio.get_running_loop().time()
