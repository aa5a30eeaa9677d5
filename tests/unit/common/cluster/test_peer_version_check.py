"""Peers are asked for their versions, and outdated ones are refused."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from common import VERSION
from common.alerts.evaluator_protocol import InspectAlerts, Match
from common.cluster.peer_version_check import (
    OUTDATED,
    OUTDATED_REPLICA,
    OUTDATED_S,
    SILENT_S,
    ReleaseCheckingNetwork,
    ReleaseCheckingTransport,
    is_outdated,
)
from common.errors import TimedOutError, UnreachableError
from common.protocol import codec
from common.protocol.admin import Inspect, Report
from common.protocol.replication import NO_SET, Heartbeat, Join
from common.protocol.requests_and_replies import (
    Append,
    Erase,
    FindErased,
    Forget,
    Lookup,
    Read,
    ReadSince,
    ReadTotal,
    State,
    Status,
    Tail,
)
from common.query.protocol.summary_requests import Count
from common.query.protocol.tables import Tabulate
from common.rpc.server import DirectHandler
from tests.support.cluster_ids import Blocking
from tests.support.versions import RELEASES
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import ManualClock

PEER = "2:5002"
ANSWER = Status(service="test", state=State.READY)
READ = Read(after="", limit=1)
JOIN = Join(node=PEER, incarnation=1, in_sync=NO_SET, vector=(), wants_records=True, can_serve=True)
HEARTBEAT = Heartbeat(node=PEER, incarnation=1, in_sync=NO_SET, vector=(), pending=(), watermark=0)


class Peer:
    """A network with one process. It tells its `version`, unless that is None."""

    def __init__(self, version):
        self.version, self.received, self.watcher = version, [], None

    async def call(self, address, request, *, timeout_s):  # noqa: ARG002
        self.received.append(request)
        if not isinstance(request, Inspect):
            return ANSWER
        if self.version is None:
            raise UnreachableError(address, "no connection")
        return Report(service="test", state=State.READY, version=self.version)

    def send(self, _address, request, *, timeout_s):  # noqa: ARG002
        self.received.append(request)
        reply = asyncio.get_running_loop().create_future()
        reply.set_result(codec.encode(ANSWER))
        return reply

    def watch(self, _address, watcher):
        self.watcher = watcher


def test_versions_are_compared_as_numbers():
    versions = ["0.2.0", "0.9.9", "0.11.0", "0.12.0", "1.0.0", "unknown"]

    assert ["0.2.0", "0.9.9"] == list(filter(is_outdated, versions))


def test_this_release_and_the_previous_one_are_the_only_ones_that_may_be_peers():
    versions = [*RELEASES, VERSION]

    assert versions[-2:] == [version for version in versions if not is_outdated(version)]


@pytest.mark.parametrize("is_blocking", [True, False])
def test_the_log_of_an_outdated_node_is_not_used_until_it_is_upgraded(is_blocking):
    """Its registry still is. A recent node is asked only once."""
    peer, clock = Peer("0.10.0"), ManualClock()
    if is_blocking:
        transport = ReleaseCheckingTransport(Blocking(peer), clock)
    else:
        transport = Blocking(ReleaseCheckingNetwork(peer, print, clock))
    lookup = Lookup(name="logging-service")

    assert OUTDATED == transport.call(PEER, READ, timeout_s=1.0)
    assert ANSWER == transport.call(PEER, lookup, timeout_s=1.0)
    peer.version = "0.11.0"
    for _ in range(2):
        clock.now_s += OUTDATED_S
        assert ANSWER == transport.call(PEER, READ, timeout_s=1.0)
    assert [Inspect(), lookup, Inspect(), READ, READ] == peer.received


@pytest.mark.parametrize(
    ("version", "expected"), [("0.10.0", []), ("0.11.0", [JOIN, HEARTBEAT]), (None, [JOIN, HEARTBEAT])]
)
async def test_requests_to_a_replica_wait_in_order_for_its_version(version, expected):
    peer = Peer(version)
    network = ReleaseCheckingNetwork(peer, print)

    frames = await asyncio.gather(*(network.send(PEER, request, timeout_s=1.0) for request in (JOIN, HEARTBEAT)))

    assert [Inspect(), *expected] == peer.received
    assert [ANSWER if expected else OUTDATED] * 2 == list(map(codec.decode_reply, frames))


async def test_a_replica_that_restarts_with_an_outdated_release_is_refused_and_named():
    peer, named = Peer("0.11.0"), []
    network = ReleaseCheckingNetwork(peer, named.append)
    network.watch(PEER, lambda _address, _up: None)
    direct = network.guard_direct(DirectHandler((Join,), lambda _request, reply: reply(ANSWER)))

    async def answer_after_restart(version):
        peer.version = version
        peer.watcher(PEER, True)
        reply = asyncio.get_running_loop().create_future()
        direct.take(JOIN, reply.set_result)
        return await reply

    assert ANSWER == await answer_after_restart("0.11.0")
    assert OUTDATED_REPLICA == await answer_after_restart("0.10.0")
    assert ANSWER == await answer_after_restart("0.11.0")
    assert [PEER] == named


def test_a_silent_peer_counts_as_recent_and_is_asked_again_later():
    peer, clock = Peer(None), ManualClock()
    transport = ReleaseCheckingTransport(Blocking(peer), clock)
    assert ANSWER == transport.call(PEER, READ, timeout_s=1.0)
    peer.version = "0.10.0"
    clock.now_s += SILENT_S - 1
    assert ANSWER == transport.call(PEER, READ, timeout_s=1.0)
    clock.now_s += 1
    assert OUTDATED == transport.call(PEER, READ, timeout_s=1.0)


async def test_no_join_is_sent_to_an_outdated_replica():
    peer = Peer("0.10.0")
    reply = await ReleaseCheckingNetwork(peer, lambda _address: None).send(PEER, JOIN, timeout_s=1.0)
    assert OUTDATED == codec.decode_reply(reply)
    assert JOIN not in peer.received


@pytest.mark.parametrize(
    ("version", "sent", "taken"), [("0.11.0", ANSWER, ANSWER), ("0.10.0", OUTDATED, OUTDATED_REPLICA)]
)
async def test_requests_after_the_check_of_a_replica_do_not_wait(version, sent, taken):
    peer, replies = Peer(version), []
    network = ReleaseCheckingNetwork(peer, lambda _address: None, ManualClock())
    await network.send(PEER, JOIN, timeout_s=1.0)
    assert sent == codec.decode_reply(network.send(PEER, JOIN, timeout_s=1.0).result())
    network.guard_direct(DirectHandler((Heartbeat,), lambda _request, reply: reply(ANSWER))).take(
        HEARTBEAT, replies.append
    )
    assert [taken] == replies
    assert 1 == peer.received.count(Inspect())


async def test_a_request_that_has_waited_for_the_check_gets_its_own_error():
    peer, unanswered = Peer("0.11.0"), asyncio.get_running_loop().create_future()
    unanswered.set_exception(TimedOutError(PEER, "no reply"))
    peer.send = Mock(side_effect=[UnreachableError(PEER, "no connection"), unanswered])
    network = ReleaseCheckingNetwork(peer, print)
    replies = [network.send(PEER, request, timeout_s=1.0) for request in (JOIN, HEARTBEAT)]
    errors = await asyncio.wait_for(asyncio.gather(*replies, return_exceptions=True), 10)
    assert [UnreachableError, TimedOutError] == [*map(type, errors)]


def test_an_outdated_node_gets_no_kind_of_request_about_the_log_or_about_alerts():
    transport = ReleaseCheckingTransport(Blocking(Peer("0.10.0")), ManualClock())
    for kind in (Append, Erase, Count, Tabulate, ReadSince, ReadTotal, Tail, Match, Forget, FindErased, InspectAlerts):
        assert OUTDATED == transport.call(PEER, Mock(kind), timeout_s=1.0), kind


@in_virtual_time
async def test_a_watcher_learns_of_each_change_and_only_a_new_connection_is_checked():
    peer, changes = Peer("0.11.0"), []
    ReleaseCheckingNetwork(peer, print).watch(PEER, lambda _address, is_up: changes.append(is_up))
    for is_up in (False, True, True):
        peer.watcher(PEER, is_up)
        await asyncio.sleep(1)
    assert [False, True, True] == changes
    assert [Inspect()] * 2 == peer.received


@pytest.mark.parametrize("refuses", [True, False])
async def test_a_refused_connection_is_reported_as_the_network_sees_it(refuses):
    network = Mock(refuses=AsyncMock(return_value=refuses))
    assert refuses is await ReleaseCheckingNetwork(network, print).refuses(PEER)


@in_virtual_time
async def test_a_request_that_has_waited_for_the_check_keeps_its_timeout_and_may_be_cancelled():
    peer, sent = Peer("0.11.0"), asyncio.get_running_loop().create_future()
    peer.send = Mock(return_value=sent)
    reply = ReleaseCheckingNetwork(peer, print).send(PEER, JOIN, timeout_s=7.0)
    sent.cancel()
    await asyncio.sleep(1)
    assert reply.cancelled()
    peer.send.assert_called_once_with(PEER, JOIN, timeout_s=7.0)


@in_virtual_time
async def test_the_first_join_of_an_outdated_replica_and_what_follows_it_are_refused():
    replies = []
    network = ReleaseCheckingNetwork(Peer("0.10.0"), lambda _address: None)
    direct = network.guard_direct(DirectHandler((Join, Heartbeat), lambda _request, reply: reply(ANSWER)))
    for request in (JOIN, HEARTBEAT):
        direct.take(request, replies.append)
    await asyncio.sleep(1)
    assert [OUTDATED_REPLICA] * 2 == replies
    assert (Join, Heartbeat) == direct.kinds


@in_virtual_time
async def test_simultaneous_requests_share_one_check_and_a_cancelled_one_causes_no_error():
    peer, errors = Peer("0.11.0"), Mock()
    asyncio.get_running_loop().set_exception_handler(errors)
    network = ReleaseCheckingNetwork(peer, print, ManualClock())
    network.send(PEER, JOIN, timeout_s=1.0).cancel()
    assert ANSWER == codec.decode_reply(await network.send(PEER, JOIN, timeout_s=1.0))
    network.guard_direct(DirectHandler((Join,), Mock())).take(JOIN, print)
    await asyncio.sleep(1)
    assert 1 == peer.received.count(Inspect())
    errors.assert_not_called()
