"""Tests of common.rpc.server on real sockets."""

import asyncio
import contextlib
import socket
import struct
from pathlib import Path

import pytest
import zmq

from common.errors import DisconnectedError, FatalError, InvalidMessageError, PeerError, StoreError
from common.hostport import split
from common.protocol import codec, requests_and_replies
from common.protocol.replication import NO_SET, Admit, Bootstrap, Fence, Heartbeat, Identity, Join, Renew, Replicate
from common.protocol.requests_and_replies import Code, Deregister, Describe, Failure, LeaseGranted, Ping, Register
from common.rpc.client import PipelinedTransport, SingleTransport
from common.rpc.server import LAST_REPLIES_S, SURPLUS, DirectHandler, Server, answer_request, shut_down
from common.security.curve_keyring import Keyring
from scripts.command_line.admin import keys
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import (
    READY,
    handle,
    reply_or_none,
    running_in_thread,
    serving,
    serving_in_loop,
    single,
    until_connected,
)
from tests.support.waiting import ManualClock, eventually


@pytest.mark.parametrize("limit", ["in_flight", "peer_in_flight"])
async def test_a_request_over_a_limit_is_refused_at_once(limit):
    """It is answered OVERLOADED instead of being queued, and later ones are served; one peer does not stop others."""
    may_answer = asyncio.Event()

    async def hold_pings(request):
        if request == Ping():
            await may_answer.wait()
        return READY

    async with serving_in_loop(hold_pings, **{limit: 2}) as address:
        with contextlib.closing(PipelinedTransport()) as transport, contextlib.closing(PipelinedTransport()) as other:
            may_answer.set()
            for client in (transport, other):
                await until_connected(client, address)
            may_answer.clear()
            calls = [asyncio.create_task(transport.call(address, Ping(), timeout_s=5.0)) for _ in range(3)]
            (refused,), _ = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
            of_whom = "are" if limit == "in_flight" else "of yours are"
            assert Failure(code=Code.OVERLOADED, reason=f"2 requests {of_whom} in flight") == refused.result()
            of_other = await other.call(address, Describe(), timeout_s=5.0)
            may_answer.set()
            assert (Code.OVERLOADED if limit == "in_flight" else None) == getattr(of_other, "code", None)
            assert 2 == [*await asyncio.gather(*calls)].count(READY)
            assert READY == await transport.call(address, Ping(), timeout_s=5.0)


def requests_of(sender):
    """Each kind of request that names its sender."""
    replica = {"node": sender, "incarnation": 1}
    return [
        Register(name="logging-service", address=sender),
        Deregister(name="logging-service", address=sender),
        Join(**replica, in_sync=NO_SET, vector=(), wants_records=True, can_serve=True),
        Heartbeat(**replica, in_sync=NO_SET, vector=(), pending=(), watermark=0),
        Replicate(**replica, term=1, origin=1, after=0, upto=0, records=(), watermark=0),
        Renew(**replica, registry=0, in_sync=NO_SET, ready=True),
        Fence(**replica, targets=()),
        Admit(**replica, joiner=Identity("127.0.0.1:3", 1)),
        Bootstrap(**replica, term=1, members=()),
    ]


def test_a_key_speaks_only_for_its_own_address_and_only_until_it_is_removed(tmp_path):
    """An address that begins or ends like its own is another one. A removal also applies to an open connection."""
    (address,), client, clock = free_addresses(1), "127.0.0.1:12", ManualClock()
    for name in (address, client):
        keys.write_pair(tmp_path, name)

    async def grant(_request):
        return LeaseGranted(seconds=1.0)

    def code_of(request):
        return getattr(transport.call(address, request, timeout_s=60.0), "code", None)

    with (
        serving(grant, address=address, keyring=Keyring(tmp_path, address, clock=clock)),
        contextlib.closing(SingleTransport(Keyring(tmp_path, client))) as transport,
    ):
        for request in requests_of(client):
            assert code_of(request) is None, request
        for other in ("127.0.0.1:1", "127.0.0.1:123", "127.0.0.2:12", "27.0.0.1:12"):
            for request in requests_of(other):
                assert Code.FORBIDDEN is code_of(request), request
        (tmp_path / f"{client}.pub").unlink()
        clock.now_s += 1
        assert Code.FORBIDDEN is code_of(Ping())


def test_a_defect_in_a_direct_handler_is_a_failure_and_frees_its_place(transport):
    with serving(handle, direct=DirectHandler((Describe,), lambda _request, _reply: 1 / 0), in_flight=1) as address:
        assert Code.FAILED is transport.call(address, Describe(), timeout_s=60.0).code
        assert READY == transport.call(address, Ping(), timeout_s=60.0)


async def test_a_stopping_server_answers_accepted_requests(transport):
    """A request that is in flight when the server is told to stop gets its reply."""
    (address,), stop = free_addresses(1), asyncio.Event()

    async def stop_and_answer(_request):
        stop.set()
        await asyncio.sleep(2 * LAST_REPLIES_S)  # a timer of the same loop: without draining, the server closes first
        return READY

    calling = asyncio.to_thread(transport.call, address, Ping(), timeout_s=60.0)
    assert [None, READY] == await asyncio.gather(Server(address, stop_and_answer).serve(stop), calling)


async def test_no_handler_outlives_its_server(transport, monkeypatch):
    """A node closes its journal after its server, and may go on in the same loop to copy the files of a peer."""
    (address,), stop, handlers = free_addresses(1), asyncio.Event(), []
    monkeypatch.setattr("common.rpc.server.DRAIN_S", 0.01)

    async def stop_and_hang(_request):
        handlers.append(asyncio.current_task())
        stop.set()
        await asyncio.Event().wait()

    calling = asyncio.to_thread(transport.call, address, Ping(), timeout_s=60.0)
    _, error = await asyncio.gather(Server(address, stop_and_hang).serve(stop), calling, return_exceptions=True)

    assert [True] == [handler.cancelled() for handler in handlers]
    assert isinstance(error, PeerError)


OTHER_PROTOCOLS = (
    b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",  # TLS
    b"SSH-2.0-OpenSSH_9.2\r\n",
    b"*1\r\n$4\r\nPING\r\n",  # Redis
    b"CP2",  # Hazelcast
    b"\xff\xfd\x03\xff\xfb\x18\xff\xfb\x1f\xff\xfb\x20",  # telnet
    b"\xff" + bytes(8) + b"\x7f\x01\x03",  # ZMTP 2
    b"\n",
    b"",  # a client that waits for a banner
)


@pytest.mark.parametrize("keyed", [False, True])
def test_a_client_of_another_protocol_is_disconnected(tmp_path, keyed, monkeypatch):
    """After the timeout of a handshake, whatever it sends."""
    monkeypatch.setattr("common.rpc.sockets.HANDSHAKE_MS", 100)
    (address,) = free_addresses(1)
    keys.write_pair(tmp_path, address)
    ring = Keyring(tmp_path, address) if keyed else None
    with serving(handle, address=address, keyring=ring), contextlib.ExitStack() as stack:
        clients = {}
        for greeting in OTHER_PROTOCOLS:
            clients[greeting] = stack.enter_context(socket.create_connection(split(address), timeout=5.0))
            clients[greeting].sendall(greeting)
        assert [] == [greeting for greeting, client in clients.items() if not is_closed(client)]


def is_closed(connection):
    """True if the server closes a connection before a read times out."""
    try:
        while connection.recv(1_000):
            pass
    except (ConnectionResetError, TimeoutError) as error:
        return isinstance(error, ConnectionResetError)
    return True


def test_invalid_frames_get_an_error_and_others_are_served(transport):
    """The reply to any frames that are no request is INVALID."""
    with serving(handle) as address, zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.setsockopt(zmq.LINGER, 0)
        dealer.setsockopt(zmq.RCVTIMEO, 5_000)
        dealer.connect(f"tcp://{address}")
        for frames in ([b"", b"\xc1"], [b"", b"a", b"b"], [b""], [b"no delimiter"], [b"x", b"", codec.encode(READY)]):
            dealer.send_multipart(frames)
            reply = codec.decode_reply(dealer.recv_multipart()[-1])
            assert isinstance(reply, Failure)
            assert Code.INVALID is reply.code
        assert READY == transport.call(address, Ping(), timeout_s=1.0)


def test_a_frame_over_the_limit_closes_only_its_connection(transport):
    """The connection is closed before memory is allocated for the frame; bytes that are not ZMTP do no harm either."""
    greeting = b"\xff" + bytes(8) + b"\x7f\x03\x00NULL" + bytes(16 + 32)  # ZMTP 3.0 without security
    ready = b"\x04\x19\x05READY\x0bSocket-Type\x00\x00\x00\x03REQ"
    with serving(handle) as address:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=5.0) as raw:
            raw.sendall(greeting + ready + b"\x02" + struct.pack(">Q", 2**31) + bytes(100))
            while raw.recv(4_096):  # until the server closes
                pass
        with socket.create_connection((host, int(port)), timeout=5.0) as raw:
            raw.sendall(b"GET / HTTP/1.1\r\n\r\n" * 10)
        with pytest.raises(DisconnectedError):
            transport.call(address, OversizedMessage(), timeout_s=5.0)  # type: ignore[arg-type]
        assert READY == eventually(lambda: reply_or_none(transport, address))


class OversizedMessage(requests_and_replies.WireMessage, frozen=True, kw_only=True):
    """A message that is larger than any server accepts."""

    filling: str = "x" * (requests_and_replies.REQUEST_BYTES + 1)


def test_a_taken_port_is_an_error_of_one_sentence():
    """A second server at an address cannot start."""
    with serving(handle) as address, pytest.raises(FatalError, match=f"cannot listen at {address}: the port is taken"):
        Server(address, handle)


def test_connections_over_the_limit_are_closed():
    """The existing connections stay open, and new ones are accepted once some of them are closed."""
    (address,) = free_addresses(1)
    server = Server(address, handle, connections=2)
    with running_in_thread(server), single(None) as first, single(None) as later:
        with single(None) as second:
            assert [READY] * 2 == [client.call(address, Ping(), timeout_s=60.0) for client in (first, second)]
            with zmq.Context() as context, context.socket(zmq.REQ) as surplus:
                surplus.connect(f"tcp://{address}")
                eventually(lambda: server.refused[SURPLUS] >= 2)  # it reconnects only after it was closed
            assert READY == first.call(address, Ping(), timeout_s=60.0)
        assert READY == eventually(lambda: reply_or_none(later, address))


@pytest.mark.parametrize(
    ("error", "code", "reason"),
    [
        (InvalidMessageError("bad id"), Code.INVALID, "bad id"),
        (StoreError("the disk is full"), Code.FAILED, "the disk is full"),
        (KeyError("secret"), Code.FAILED, "internal error"),
    ],
)
async def test_an_error_of_a_handler_is_a_failure(logged, error, code, reason):
    """A defect is logged, and the peer does not see its details."""

    async def fail(_request):
        raise error

    assert Failure(code=code, reason=reason) == await answer_request(fail, Ping(), None)
    defects = ["unexpected exception in a handler"] if isinstance(error, KeyError) else []
    assert defects == [line["event"] for line in logged]


def test_only_a_connection_to_the_port_is_shut_down():
    """A descriptor may belong to something else by now, which must not be shut down."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        server.accept()[0] as accepted,
        Path("/dev/null").open() as file,
        socket.socket(socket.AF_UNIX) as unnamed,
    ):
        port = server.getsockname()[1]
        for other in (client.fileno(), file.fileno(), unnamed.fileno(), 10_000):
            shut_down(other, port)
        client.sendall(b"x")
        assert b"x" == accepted.recv(1)
        assert "" == file.read()

        shut_down(accepted.fileno(), port)
        assert b"" == client.recv(1)
