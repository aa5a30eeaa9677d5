"""Tests of the pools of REQ sockets, against a bare ROUTER socket that the test answers."""

import asyncio
import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import zmq

from common.errors import DisconnectedError, PeerError, TimedOutError, UnlistedError, UnreachableError
from common.hostport import split
from common.protocol import codec
from common.protocol.requests_and_replies import Lookup, LookupResult, Ping, Read, Tail
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count
from common.rpc.blocking_socket_pool import POOL_SOCKETS
from common.rpc.client import PooledTransport, SingleTransport
from common.rpc.client_socket import Dialer
from common.rpc.socket_pool import LANE_SOCKETS, Lane, RequestPool, lane_of
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import READY, handle, raw_server, serving_in_loop
from tests.support.waiting import becomes

NEVER_S = 60.0  # a timeout that no passing test reaches
both_pools = pytest.mark.parametrize("kind", [PooledTransport, SingleTransport])


class Rig:
    """A transport, and the server socket at which its requests arrive."""

    def __init__(self, transport, server, address, threads):
        self.transport, self.server, self.address, self._threads = transport, server, address, threads

    def call(self, request, timeout_s=NEVER_S):
        """The future reply to a request."""
        if isinstance(self.transport, PooledTransport):
            return asyncio.ensure_future(self.transport.call(self.address, request, timeout_s=timeout_s))
        return asyncio.wrap_future(
            self._threads.submit(self.transport.call, self.address, request, timeout_s=timeout_s)
        )

    async def receive(self, count):
        """The next messages at the server."""
        return [await self.server.recv_multipart() for _ in range(count)]

    async def answer(self, messages):
        """Answer each message with the name in its request."""
        for *envelope, frame in messages:
            name = getattr(codec.decode_request(frame)[0], "name", "none")
            await self.server.send_multipart([*envelope, codec.encode(LookupResult(name=name, values=()))])

    async def connections(self):
        """The number of connections to the server."""
        return sum(tuple(found.raddr) == split(self.address) for found in psutil.Process().net_connections())


@contextlib.asynccontextmanager
async def connected(kind, **options):
    """A rig whose transport has one idle socket."""
    (address,) = free_addresses(1)
    with contextlib.closing(kind(**options)) as transport, ThreadPoolExecutor(64) as threads:
        async with raw_server(address) as server:
            rig = Rig(transport, server, address, threads)

            async def answer_first():
                await rig.answer(await rig.receive(1))

            async def answers():
                with contextlib.suppress(UnreachableError):
                    return bool(await rig.call(Ping()))

            await asyncio.gather(answer_first(), becomes(True, answers))
            yield rig


@both_pools
async def test_calls_in_turn_reuse_one_req_socket(kind):
    """The server sees the type of the socket in the handshake."""
    seen = set()
    async with connected(kind) as rig:
        for _ in range(5):
            reply = rig.call(Ping())
            frames = await rig.server.recv_multipart(copy=False)
            seen.add((frames[0].bytes, frames[-1].get("Socket-Type")))
            await rig.answer([[frame.bytes for frame in frames]])
            await reply
    assert ["REQ"] == [socket_type for _, socket_type in seen]


@pytest.mark.slow
async def test_a_new_socket_waits_for_a_server_that_is_slow_with_its_handshake():
    """Otherwise the pool of a busy host cannot grow, and requests time out while they wait for a socket."""
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.closing(PooledTransport()) as transport:
        with pytest.raises(UnreachableError):
            await transport.call(f"127.0.0.1:{listener.getsockname()[1]}", Ping(), timeout_s=NEVER_S)
        with listener.accept()[0] as connection:
            connection.settimeout(2)
            assert connection.recv(1_000)  # the client's greeting

            with pytest.raises(TimeoutError):  # A closed connection would return at once.
                connection.recv(1_000)


@pytest.mark.parametrize(("kind", "size"), [(PooledTransport, LANE_SOCKETS), (SingleTransport, POOL_SOCKETS)])
async def test_a_pool_is_bounded_and_further_calls_wait(kind, size):
    """Each call gets its own reply. One that times out in the queue is reported as not sent, and never is."""
    names, peers = [f"n{number}" for number in range(3 * size)], set()
    async with connected(kind) as rig:
        replies = [rig.call(Lookup(name=name)) for name in names]
        for _ in range(3):
            held = await rig.receive(size)
            peers |= {message[0] for message in held}
            with pytest.raises(UnreachableError, match="no connection was available"):
                await rig.call(Ping(), 0.01)
            await rig.answer(reversed(held))
        assert names == [reply.name for reply in await asyncio.gather(*replies)]
        assert size == len(peers) == await rig.connections()


@both_pools
async def test_a_late_reply_is_not_taken_for_the_next_one(kind):
    """It arrives while the next request waits."""
    async with connected(kind) as rig:
        late = rig.call(Lookup(name="late"), 0.3)
        held = await rig.receive(1)
        with pytest.raises(TimedOutError):
            await late
        reply = rig.call(Lookup(name="next"))
        await rig.answer(held + await rig.receive(1))
        assert "next" == (await reply).name


@pytest.mark.slow
@both_pools
async def test_calls_fail_when_the_server_dies_and_succeed_when_it_is_back(kind):
    """No call waits for its timeout, and each one that was sent says so."""
    async with connected(kind) as rig:
        sent = [rig.call(Ping()) for _ in range(LANE_SOCKETS)]
        await rig.receive(len(sent))
        queued = [rig.call(Ping()) for _ in range(5)]
        rig.server.close()
        assert {DisconnectedError} == set(map(type, await asyncio.gather(*sent, return_exceptions=True)))
        for error in await asyncio.gather(*queued, return_exceptions=True):
            assert "no connection" == error.reason

        async def ping():
            with contextlib.suppress(PeerError):
                return await rig.call(Ping())

        async with serving_in_loop(handle, rig.address):
            await becomes(READY, ping)


@pytest.mark.slow
async def test_slow_requests_leave_sockets_for_others_and_spare_sockets_are_closed():
    """Scans cannot block reads, and neither can block posts or pings."""
    async with connected(PooledTransport, in_flight=512) as rig:
        replies, held = [], []
        for request in (Count(step_ms=60_000), Read(after="", limit=1), Ping()):
            replies += [rig.call(request) for _ in range(2 * LANE_SOCKETS)]
            held += await rig.receive(LANE_SOCKETS)
            assert isinstance(codec.decode_request(held[-1][-1])[0], type(request))
        await rig.answer(held)
        await rig.answer(await rig.receive(len(held)))
        await asyncio.gather(*replies)
        await becomes(1, rig.connections)


async def test_the_queue_is_limited_and_an_abandoned_address_empties_it():
    """Sent and queued requests fail differently, and the pool stays usable."""
    async with connected(PooledTransport, in_flight=LANE_SOCKETS + 1) as rig:
        replies = [rig.call(Ping()) for _ in range(LANE_SOCKETS + 1)]
        held = await rig.receive(LANE_SOCKETS)
        with pytest.raises(UnreachableError, match="requests are unanswered"):
            await rig.call(Ping())
        rig.transport.abandon(rig.address)
        errors = await asyncio.gather(*replies, return_exceptions=True)
        assert [UnlistedError] * LANE_SOCKETS + [UnreachableError] == list(map(type, errors))
        reply = rig.call(Lookup(name="next"))
        await rig.answer(held + await rig.receive(1))
        assert "next" == (await reply).name


async def test_a_cancelled_request_leaves_the_queue():
    """It is not sent."""
    async with connected(PooledTransport) as rig:
        first, cancelled, last = (
            rig.transport.send_when_connected(rig.address, Lookup(name=name), timeout_s=NEVER_S) for name in "abc"
        )
        cancelled.cancel()
        held = await rig.receive(2)
        assert {"a", "c"} == {codec.decode_request(message[-1])[0].name for message in held}
        await rig.answer(held)
        await asyncio.gather(first, last)


async def test_a_pool_that_cannot_open_sockets_shares_the_one_it_has():
    """As when the process is out of descriptors."""
    async with serving_in_loop(handle) as address:
        with zmq.Context() as context:
            context.set(zmq.MAX_SOCKETS, 4)
            with contextlib.closing(RequestPool(asyncio.get_running_loop(), Dialer(context), address)) as pool:

                async def pings(count=1):
                    with contextlib.suppress(UnreachableError):
                        calls = [pool.send(codec.encode(Ping()), NEVER_S, Lane.CONTROL) for _ in range(count)]
                        return list(map(codec.decode_reply, await asyncio.gather(*calls)))

                await becomes([READY], pings)
                assert [READY] * 50 == await pings(50)


@pytest.mark.parametrize(
    ("sent", "lane"),
    [
        (Ping(), Lane.CONTROL),
        (Read(after="", limit=1), Lane.READ),
        (Read(after="", limit=1, search=Search("word")), Lane.SCAN),
        (Count(step_ms=1_000), Lane.SCAN),
        (Tail(journal="", after=0), Lane.LONG_POLL),
    ],
)
def test_slow_requests_have_lanes_of_their_own(sent, lane):
    assert lane is lane_of(sent)
