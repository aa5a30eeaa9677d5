"""Tests of the checks of cluster ids, between processes that call each other in memory."""

import asyncio

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from common import config
from common.cluster.gate import BlockingGate, Gate
from common.cluster.identity import LASTING_S, QUIET_S, IdFollower, profile_of
from common.errors import ForeignError, OutdatedError, UnreachableError
from common.protocol import codec
from common.protocol.admin import Inspect, Report
from common.protocol.identity import Certainty
from common.protocol.messages import UPGRADE_ADVICE, Code, Failure, Ping, Register, State
from common.protocol.replication import NO_SET, Join
from common.rpc.server import DirectHandler
from tests.support.waiting import ManualClock
from tests.unit.common.cluster.test_ids import node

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


class Blocking:
    """A blocking transport on top of another one."""

    def __init__(self, transport):
        self.call = lambda *arguments, **options: asyncio.run(transport.call(*arguments, **options))


@pytest.fixture
def servers():
    """No servers yet."""
    return Servers()


@pytest.fixture(params=["async", "blocking"])
def call(request, servers):
    """Sends a request as a facade of the hosts 1 to 3 that has just started."""
    identity = IdFollower(node(9), clock=servers.clock)
    gate = Blocking(Gate(identity, servers)) if request.param == "async" else BlockingGate(identity, Blocking(servers))
    return lambda address, message=None: gate.call(address, message or Ping(), timeout_s=1.0)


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
        reason = "Ping: Object contains unknown field `cluster_id`"
        return codec.decode_reply(codec.encode(Failure(code=Code.INVALID, reason=reason)))

    servers.handlers["1:5005"] = refuse
    with capture_logs() as logs:
        for _ in range(2):
            with pytest.raises(OutdatedError, match=UPGRADE_ADVICE):
                call("1:5005")

    assert 2 == len(servers.handled)
    assert [UPGRADE_ADVICE] == [line["advice"] for line in logs]


async def test_an_outdated_process_gets_a_lease_but_cannot_replicate(servers):
    """The server reports both callers for as long as they keep calling."""
    identity, replies = servers.add("1:5002", "1", "a"), []
    direct = Gate(identity, servers).guard_direct(DirectHandler((Join,), lambda _request, reply: reply(READY)))
    join = Join(node="2:5002", incarnation=1, in_sync=NO_SET, vector=(), wants_records=True, can_serve=True)
    direct.take(join, replies.append)
    direct.take(replace(join, node="3:5002", cluster_id="a"), replies.append)

    assert Code.INVALID == replies[0].code
    assert READY == replies[1]
    assert READY == await servers.call("1:5002", Register(name="facade", address="2:5000", wire=6), timeout_s=1.0)
    assert ("2:5002", "2:5000") == identity.report().outdated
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
