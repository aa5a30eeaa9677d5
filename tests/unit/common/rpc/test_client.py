"""Tests of common.rpc.client: one contract for all transports, and what pipelined requests promise beyond it."""

import asyncio
import contextlib

import pytest

from common.errors import DisconnectedError, FailedError, RefusedError, TimedOutError, UnreachableError
from common.protocol import codec, requests_and_replies
from common.protocol.requests_and_replies import (
    Code,
    Describe,
    Description,
    Failure,
    Lookup,
    LookupResult,
    Ping,
    Status,
)
from common.rpc.client import PipelinedTransport, PooledTransport, SingleTransport, ask
from common.rpc.sockets import PEER_IN_FLIGHT
from common.security.curve_keyring import Keyring
from common.telemetry import request_context
from common.telemetry.request_context import RequestContext
from scripts.command_line.admin import keys
from scripts.launcher.free_ports import free_addresses
from tests.support.memory_transport import AsyncMemoryTransport, MemoryTransport
from tests.support.servers import (
    READY,
    handle,
    piped,
    raw_server,
    ready_after,
    reply_or_none,
    serving,
    serving_in_loop,
    until_connected,
)
from tests.support.waiting import becomes, eventually

CLIENT = "127.0.0.1:1"


def holding():
    """A handler like `handle`, which answers a Lookup with the name "hang" only when a Describe has followed."""
    released = asyncio.Event()

    async def answer(request):
        if request == Lookup(name="hang"):
            await released.wait()
            return READY
        if request == Describe():
            released.set()
        return await handle(request)

    return answer


class InLoop:
    """Calls an asynchronous transport from a test that blocks."""

    def __init__(self, transport):
        self._transport = transport

    def call(self, address, request, *, timeout_s):
        """The reply of one call, in a loop of its own."""
        return asyncio.run(self._transport.call(address, request, timeout_s=timeout_s))


@pytest.fixture(params=["single", "waiting", "memory", "memory in a loop"])
def endpoint(request):
    """A transport, and an address at which `holding` answers."""
    answer = holding()
    if request.param.startswith("memory"):
        twin = MemoryTransport({"a:1": answer}) if request.param == "memory" else AsyncMemoryTransport({"a:1": answer})
        yield (twin if request.param == "memory" else InLoop(twin)), "a:1"
        return
    opened = piped(None) if request.param == "waiting" else contextlib.closing(SingleTransport())
    with serving(answer) as address, opened as transport:
        eventually(lambda: reply_or_none(transport, address))
        yield transport, address


def test_a_request_gets_the_reply_of_the_handler(endpoint):
    """A refusal, a failed step and a defect are different errors; that of a defect has no details."""
    transport, address = endpoint

    assert "hi" == ask(transport, address, Describe(), Description, timeout_s=10.0).text
    for name, error, text in [
        ("refuse", RefusedError, "starting: not yet"),
        ("store", FailedError, "failed: the store is away"),
        ("defect", FailedError, "failed: internal error"),
        ("other", FailedError, "expected the reply Status, got Description"),
    ]:
        with pytest.raises(error, match=text):
            ask(transport, address, Lookup(name=name), Status, timeout_s=10.0)
    assert READY == ask(transport, address, Ping(), Status, timeout_s=10.0)


def test_an_address_without_a_server_is_unreachable_at_once(endpoint):
    """The call does not wait for its timeout; a registry may list anything, also what is no address."""
    transport, _ = endpoint

    for nowhere in (*free_addresses(1), "nowhere", "127.0.0.1:", "127.0.0.1:99999", "a b:1", "127.0.0.1:0x"):
        with pytest.raises(UnreachableError, match="no connection"):
            transport.call(nowhere, Ping(), timeout_s=86_400.0)


def test_a_request_without_an_answer_times_out(endpoint):
    """The request was sent, so its outcome is unknown; the transport can be used again."""
    transport, address = endpoint

    if not isinstance(transport, MemoryTransport):  # it waits for its handler; see `hang` below
        with pytest.raises(TimedOutError, match=r"no reply in 0.1 s"):
            transport.call(address, Lookup(name="hang"), timeout_s=0.1)
    assert Description(text="hi") == transport.call(address, Describe(), timeout_s=5.0)


@pytest.mark.parametrize("blocking", [True, False])
def test_a_twin_in_memory_can_kill_hang_cut_and_revive(blocking):
    """Each fault has its error, and a cut connection breaks only after the request was handled."""
    handled = []

    async def note(request):
        handled.append(request)
        return READY

    twin = MemoryTransport({"a:1": note}) if blocking else AsyncMemoryTransport({"a:1": note})
    transport = twin if blocking else InLoop(twin)
    for fault, error in ((twin.kill, UnreachableError), (twin.hang, TimedOutError), (twin.cut, DisconnectedError)):
        fault("a:1")
        with pytest.raises(error):
            transport.call("a:1", Ping(), timeout_s=0.01)
        twin.revive("a:1")
    assert READY == transport.call("a:1", Ping(), timeout_s=5.0)
    assert [Ping()] * 2 == handled


# Pipelined requests


@contextlib.contextmanager
def pipelined(keyring=None, **options):
    """A transport that is closed at the end."""
    with contextlib.closing(PipelinedTransport(keyring, **options)) as transport:
        yield transport


async def connect(transport, address):
    """Wait for the first connection, without sending a request."""
    up = asyncio.Event()
    transport.watch(address, lambda _address, is_up: is_up and up.set())
    await asyncio.wait_for(up.wait(), 60.0)


async def ready(_request):
    """Answer every request."""
    return READY


async def test_the_context_of_the_client_request_travels_with_a_call():
    """So that one request can be found in the logs of all processes."""
    contexts = []

    async def note(_request):
        contexts.append(request_context.current())
        return READY

    async with serving_in_loop(note) as address:
        with pipelined() as transport:
            await connect(transport, address)
            for context in (RequestContext("order-7", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"), None):
                with request_context.use(context):
                    await transport.call(address, Ping(), timeout_s=1.0)
    assert ["order-7", None] == [found.request_id if found else None for found in contexts]


async def test_requests_arrive_in_their_order_and_do_not_wait_for_each_other():
    """Otherwise records would have gaps, and a slow request would hold up the later ones; each gets its own reply."""
    received, last = [], asyncio.Event()

    async def echo(request):
        received.append(request.name)
        if request.name == "last":
            last.set()
        await last.wait()
        return LookupResult(name=request.name, values=())

    names = [*map(str, range(15)), "last"]
    async with serving_in_loop(echo) as address:
        with pipelined() as transport:  # the first request waits for the connection, and the others for it
            calls = (transport.call(address, Lookup(name=name), timeout_s=5.0) for name in names)
            assert names == [reply.name for reply in await asyncio.gather(*calls)]
            await asyncio.gather(*(transport.send(address, Lookup(name=name), timeout_s=1.0) for name in names))
    assert 2 * names == received


@pytest.mark.slow
async def test_replies_that_are_sent_together_all_arrive():
    """One commit answers many requests: no reply is dropped, although libzmq limits the messages in a socket."""
    may_answer = asyncio.Event()
    async with serving_in_loop(ready_after(may_answer), peer_in_flight=PEER_IN_FLIGHT) as address:
        with pipelined() as transport:
            await connect(transport, address)
            for _ in range(5):
                may_answer.clear()
                calls = [transport.call(address, Ping(), timeout_s=5.0) for _ in range(PEER_IN_FLIGHT)]
                asyncio.get_running_loop().call_later(0.005, may_answer.set)
                assert [READY] * PEER_IN_FLIGHT == await asyncio.gather(*calls)


async def test_the_requests_in_flight_are_limited():
    """One more is not sent; when a reply arrives, there is room again. Replies to no request are ignored."""
    (address,) = free_addresses(1)
    async with raw_server(address) as server:
        with pipelined(in_flight=4) as transport:
            await connect(transport, address)
            replies = [transport.send_when_connected(address, Ping(), timeout_s=10.0) for _ in range(4)]
            envelopes = [(await server.recv_multipart())[:3] for _ in replies]
            with pytest.raises(UnreachableError, match="4 requests are unanswered"):
                transport.send(address, Ping(), timeout_s=10.0)
            for peer, number, empty in reversed(envelopes):
                for frames in ([b"\xff\xff\xff\xff", empty, b"x"], [b"short", empty, b"x"], [b"x"], [number, b"x"]):
                    await server.send_multipart([peer, *frames])
                await server.send_multipart([peer, number, empty, number])
            assert [number for _, number, _ in envelopes] == await asyncio.gather(*replies)
            last = transport.send(address, Ping(), timeout_s=10.0)
            await server.recv_multipart()
        with pytest.raises(DisconnectedError, match="the connection was closed"):
            await last


async def test_an_invalid_reply_is_a_failure_of_the_peer():
    """The request was sent, so its outcome is unknown; a huge reply breaks the connection."""
    (address,) = free_addresses(1)
    async with raw_server(address) as server:
        with pipelined() as transport:
            await connect(transport, address)
            for reply, error in [
                (b"\xc1", FailedError),
                (bytes(requests_and_replies.REPLY_BYTES + 1), DisconnectedError),
            ]:
                calling = asyncio.create_task(transport.call(address, Ping(), timeout_s=5.0))
                await server.send_multipart([*(await server.recv_multipart())[:3], reply])
                with pytest.raises(error, match=r"answered with an invalid frame|the connection broke"):
                    await calling


async def test_a_late_reply_is_dropped_after_the_timeout():
    """The next request gets its own reply."""
    may_answer = asyncio.Event()

    async def slow_ping(request):
        if isinstance(request, Ping):
            await may_answer.wait()
            return READY
        return LookupResult(name=request.name, values=())

    async with serving_in_loop(slow_ping) as address:
        with pipelined() as transport:
            await connect(transport, address)
            with pytest.raises(TimedOutError):
                await transport.call(address, Ping(), timeout_s=0.1)
            may_answer.set()
            for name in ("a", "b"):
                assert name == (await transport.call(address, Lookup(name=name), timeout_s=1.0)).name


async def test_a_request_to_an_abandoned_address_fails_at_once():
    """The connection stays, and serves later requests."""
    may_answer = asyncio.Event()
    async with serving_in_loop(ready_after(may_answer)) as address:
        with pipelined() as transport:
            transport.abandon(address)  # it has had no request yet
            await connect(transport, address)
            asking = transport.send(address, Ping(), timeout_s=5.0)
            transport.abandon(address)
            with pytest.raises(DisconnectedError, match="no longer listed"):
                await asking
            may_answer.set()
            assert READY == await transport.call(address, Ping(), timeout_s=1.0)


async def test_a_watcher_learns_of_a_connection_that_a_request_made_before():
    """Otherwise a node that has asked a peer for its status would not notice the death of that peer."""
    (address,), changes = free_addresses(1), []

    async def all_changes():
        return [up for _, up in changes]

    with pipelined() as transport:
        async with serving_in_loop(ready, address):
            await until_connected(transport, address)
            transport.watch(address, lambda *change: changes.append(change))
            await becomes([True], all_changes)
        await becomes([True, False], all_changes)


async def test_a_watcher_learns_of_each_connection():
    """Requests in flight fail at once when the server dies; later ones are not sent until there is a server again."""
    changes = []
    (address,) = free_addresses(1)

    async def last_change():
        return changes[-1:]

    with pipelined() as transport:
        async with raw_server(address) as server:
            transport.watch(address, lambda *change: changes.append(change))
            await becomes([(address, True)], last_change)
            replies = [transport.send(address, Ping(), timeout_s=10.0) for _ in range(3)]
            for _ in replies:
                await server.recv_multipart()
        for reply in replies:
            with pytest.raises(DisconnectedError, match="the connection broke before the reply"):
                await reply
        assert [(address, True), (address, False)] == changes
        with pytest.raises(UnreachableError, match="no connection"):
            transport.send(address, Ping(), timeout_s=10.0)
        async with serving_in_loop(ready, address):
            await becomes([(address, True)], last_change)
            assert READY == codec.decode_reply(await transport.send(address, Ping(), timeout_s=1.0))


async def another_program(_reader, writer):
    """Greet a connection in another binary protocol."""
    writer.write(bytes(100))
    await writer.drain()
    writer.close()


@pytest.mark.parametrize(
    ("kind", "watched"), [(PipelinedTransport, True), (PipelinedTransport, False), (PooledTransport, False)]
)
async def test_a_peer_is_reached_again_after_another_program_answered_at_its_port(kind, watched):
    """Libzmq gives up such a connection for good, so it is replaced: a watched one by itself, others for a request."""
    (address,), changes = free_addresses(1), []
    with contextlib.closing(kind()) as transport:
        async with await asyncio.start_server(another_program, *address.split(":")):
            if watched:
                transport.watch(address, lambda *change: changes.append(change))
            for _ in range(3):
                with pytest.raises((UnreachableError, DisconnectedError)):
                    await transport.call(address, Ping(), timeout_s=0.5)
        async with serving_in_loop(ready, address):
            if watched:

                async def last_change():
                    return changes[-1:]

                await becomes([(address, True)], last_change)
            await until_connected(transport, address)


@pytest.mark.parametrize("kind", [PipelinedTransport, PooledTransport])
async def test_a_server_with_a_new_key_is_reached_again(kind, tmp_path, monkeypatch):
    """The next request uses the new public key, on a new connection."""
    monkeypatch.setattr("common.file_helpers.CHECK_INTERVAL_S", 0.05)
    (address,) = free_addresses(1)
    keys.write_pair(tmp_path, CLIENT)
    with contextlib.closing(kind(Keyring(tmp_path, CLIENT))) as transport:
        for replace in (False, True):
            keys.write_pair(tmp_path, address, replace=replace)
            async with serving_in_loop(ready, address, keyring=Keyring(tmp_path, address)):
                await until_connected(transport, address)


async def test_a_port_without_a_listener_refuses_connections():
    """A host that refuses is told apart from a port with a listener."""
    server = await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    with pipelined() as transport:
        async with server:
            assert not await transport.refuses(address)
        assert await transport.refuses(address)


async def test_a_refusal_is_a_reply_like_any_other():
    """`call` returns it; `ask` and `expected` make an error of it."""
    async with serving_in_loop(handle) as address:
        with pipelined() as transport:
            await connect(transport, address)
            refused = await transport.call(address, Lookup(name="refuse"), timeout_s=5.0)
            assert Failure(code=Code.STARTING, reason="not yet") == refused


def test_a_blocking_request_works_while_a_loop_runs(transport):
    """As in a notebook, or in a test that drives a browser."""

    async def call(address):
        return transport.call(address, Ping(), timeout_s=5.0)

    with serving(handle) as address:
        assert asyncio.run(call(address)) == READY
