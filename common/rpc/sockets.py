"""Configures the ZeroMQ sockets of all processes: their limits, timeouts, monitors and CURVE encryption."""

import itertools
import logging
from collections.abc import Sequence
from types import SimpleNamespace

import structlog
import zmq
import zmq.backend
from zmq.auth.thread import ThreadAuthenticator

from common.errors import UnreachableError
from common.protocol.requests_and_replies import REPLY_BYTES, REQUEST_BYTES
from common.security.curve_keyring import Keyring

log = structlog.get_logger()

# Plain ints: arithmetic on pyzmq's enums is slower than the calls that take them.
_POLLIN, _NOBLOCK, _MORE = int(zmq.POLLIN), int(zmq.NOBLOCK), int(zmq.NOBLOCK | zmq.SNDMORE)
_send = zmq.backend.Socket.send  # zmq.Socket.send wraps this in Python, for options that we do not use
_monitor_numbers = itertools.count()
# A peer that does not finish the handshake is disconnected after once or twice this time. A busy host with a small
# share of a core needs seconds for a handshake. A shorter limit would close each new socket, so no pool could grow.
HANDSHAKE_MS = 5_000
HEARTBEAT_MS = 1_000  # detects a lost host on an idle connection ...
HEARTBEAT_TIMEOUT_MS = 3_000  # ... after three missed heartbeats
KEEPALIVE_S = 5  # a server's system probes a silent connection at this interval ...
KEEPALIVE_PROBES = 2  # ... and closes it when so many probes are unanswered
LOST_CLIENT_MS = 1_000 * KEEPALIVE_S * (1 + KEEPALIVE_PROBES)  # the same time, for a reply that is not acknowledged
PEER_IN_FLIGHT = 64  # unanswered requests of one connection
# Timeout of one attempt to connect. The system's own timeout after a lost packet is seconds long, which would delay the
# recovery from a network split.
CONNECT_MS = 500
SOCKETS = 16_384  # in one process; a connection takes 3: the socket and both ends of its monitor

HANDSHAKE_FAILED = (
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_AUTH
)
UP = zmq.EVENT_HANDSHAKE_SUCCEEDED  # events that a client monitors
DOWN = zmq.EVENT_DISCONNECTED | zmq.EVENT_CONNECT_RETRIED | HANDSHAKE_FAILED
_DOMAIN = "threefold"  # of ZAP, ZeroMQ's authentication protocol; a non-empty name is required


def new_context() -> "zmq.Context[zmq.Socket[bytes]]":
    """A context for the connections of one process; threads may share it, but not its sockets."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    context.set(zmq.MAX_SOCKETS, SOCKETS)
    return context


def prepare_client(socket: "zmq.Socket[bytes]", reconnect_ms: tuple[int, int], in_flight: int) -> None:
    """Set the options of a client socket.

    Args:
        socket: a REQ or DEALER socket that is not connected yet.
        reconnect_ms: the shortest and the longest pause between attempts to connect.
        in_flight: limit on its unanswered requests.
    """
    _set_limits(socket, REPLY_BYTES, in_flight)
    # With heartbeats, libzmq may abort the process while this queue is full, so all replies must fit; see DESIGN.md.
    socket.setsockopt(zmq.RCVHWM, _high_water_mark(in_flight))
    socket.setsockopt(zmq.HEARTBEAT_IVL, HEARTBEAT_MS)
    socket.setsockopt(zmq.HEARTBEAT_TIMEOUT, HEARTBEAT_TIMEOUT_MS)
    socket.setsockopt(zmq.LINGER, 0)
    socket.setsockopt(zmq.IMMEDIATE, 1)  # never queue requests while there is no connection
    socket.setsockopt(zmq.CONNECT_TIMEOUT, CONNECT_MS)
    socket.setsockopt(zmq.RECONNECT_IVL, reconnect_ms[0])
    socket.setsockopt(zmq.RECONNECT_IVL_MAX, reconnect_ms[1])


def prepare_server(socket: "zmq.Socket[bytes]", peer_in_flight: int) -> None:
    """Set the options of a server socket; `peer_in_flight` is the limit on the requests of one connection."""
    _set_limits(socket, REQUEST_BYTES, peer_in_flight)
    socket.setsockopt(zmq.RCVHWM, peer_in_flight)
    # Any client can fill that queue, so a server must not send heartbeats. TCP frees the connections of lost hosts.
    socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, KEEPALIVE_S)
    socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, KEEPALIVE_S)
    socket.setsockopt(zmq.TCP_KEEPALIVE_CNT, KEEPALIVE_PROBES)
    socket.setsockopt(zmq.TCP_MAXRT, LOST_CLIENT_MS)  # TCP sends no probes while a reply is unacknowledged


def _set_limits(socket: "zmq.Socket[bytes]", frame_bytes: int, in_flight: int) -> None:
    """Set the limits of any socket: the bytes of a received frame, and the messages that wait to be sent to a peer."""
    socket.setsockopt(zmq.MAXMSGSIZE, frame_bytes)  # libzmq disconnects a peer that announces a larger frame
    socket.setsockopt(zmq.SNDHWM, _high_water_mark(in_flight))  # further replies are dropped
    socket.setsockopt(zmq.HANDSHAKE_IVL, HANDSHAKE_MS)
    # Without a ZAP domain, libzmq takes any other protocol for ZMTP 1.0, which has neither handshake nor heartbeats,
    # and keeps the connection forever. With one, it accepts ZMTP 3 only, even if there is no authenticator.
    socket.setsockopt_string(zmq.ZAP_DOMAIN, _DOMAIN)
    socket.setsockopt(zmq.TCP_KEEPALIVE, 1)


def _high_water_mark(messages: int) -> int:
    """The size of a queue that always has room for so many messages: libzmq's count lags by up to half of the size."""
    return 2 * messages + 1


def endpoint(socket: "zmq.Socket[bytes]", address: str) -> str:
    """The endpoint of a host:port, for `bind` and `connect`; allows the socket IPv6 if the host is such an address."""
    if address.startswith("["):
        socket.setsockopt(zmq.IPV6, 1)  # not for names: they would be resolved to IPv6 first
    return f"tcp://{address}"


def readable(socket: "zmq.Socket[bytes]") -> bool:
    """True if a message can be received now."""
    return bool(int(socket.getsockopt(zmq.EVENTS)) & _POLLIN)


def send_frames(socket: "zmq.Socket[bytes]", frames: Sequence[bytes]) -> None:
    """Send a message without waiting, faster than `send_multipart`; raises zmq.ZMQError."""
    for frame in frames[:-1]:
        _send(socket, frame, _MORE)
    _send(socket, frames[-1], _NOBLOCK)


def receive_frames(socket: "zmq.Socket[bytes]") -> list[bytes]:
    """Receive a message without waiting, faster than `recv_multipart`; raises zmq.Again if there is none."""
    frames = []
    while True:
        frame = socket.recv(_NOBLOCK, copy=False)
        frames.append(frame.bytes)
        if not frame.more:
            return frames


def monitor_of(socket: "zmq.Socket[bytes]", events: int) -> "zmq.Socket[bytes]":
    """A monitor with a unique name; pyzmq would derive the name from a descriptor, and those are reused."""
    return socket.get_monitor_socket(events, f"inproc://monitor-{next(_monitor_numbers)}")


def key_pair() -> tuple[str, str]:
    """A new public key and its secret key, in Z85."""
    public, secret = zmq.curve_keypair()
    return public.decode(), secret.decode()


def public_half(secret: str) -> str:
    """The public key that belongs to a secret key, in Z85."""
    return zmq.curve_public(secret.encode()).decode()


def key_of_server(keyring: Keyring, address: str) -> str:
    """The public key of the server at an address; raises UnreachableError if the keyring does not have it."""
    if (key := keyring.key_of(address)) is None:
        raise UnreachableError(address, "its public key is not known here: copy its .pub file to the keys folder")
    return key


def encrypt_client(socket: "zmq.Socket[bytes]", keyring: Keyring, server_key: str) -> None:
    """Make a client socket use the keys of this process, and connect only to a server with this public key."""
    _use_keys(socket, keyring)
    socket.setsockopt_string(zmq.CURVE_SERVERKEY, server_key)


def encrypt_server(socket: "zmq.Socket[bytes]", keyring: Keyring) -> None:
    """Make a server socket use the keys of this process, and admit only clients that `admission` accepts."""
    _use_keys(socket, keyring)
    socket.setsockopt(zmq.CURVE_SERVER, 1)
    socket.setsockopt_string(zmq.ZAP_DOMAIN, _DOMAIN)
    socket.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)  # refuse everybody while there is no authenticator


def name_of(keyring: Keyring, key: str | None) -> str | None:
    """Return the name to which a client's public key belongs, or None if it is unknown or the lookup fails.

    An exception would end the thread of pyzmq's authenticator, and then nobody could connect any more.
    """
    try:
        return keyring.name_of(key)
    except Exception:
        log.exception("the key of a client could not be looked up")
        return None


def admission(context: "zmq.Context[zmq.Socket[bytes]]", keyring: Keyring) -> ThreadAuthenticator:
    """Start the ZAP authenticator that admits clients with a key in the keyring; it runs in a thread of its own."""
    logger = logging.getLogger("threefold.zap")
    logger.setLevel(logging.CRITICAL)  # the listener counts refusals
    authenticator = ThreadAuthenticator(context, log=logger)
    authenticator.start()
    credentials = SimpleNamespace(callback=lambda _domain, key: name_of(keyring, key.decode()) is not None)
    authenticator.configure_curve_callback(_DOMAIN, credentials)
    return authenticator


def _use_keys(socket: "zmq.Socket[bytes]", keyring: Keyring) -> None:
    socket.setsockopt_string(zmq.CURVE_PUBLICKEY, keyring.public)
    socket.setsockopt_string(zmq.CURVE_SECRETKEY, keyring.secret)
