"""Asks the Linux kernel which account owns the other end of a local TCP connection; see sock_diag(7)."""

import socket
import struct
from pathlib import Path

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20  # the type of the request and of its reply; an error has another type
_NLM_F_REQUEST = 1  # Without NLM_F_DUMP, the kernel looks up one socket in its hash table instead of listing all.
_ALL_BITS = 0xFFFF_FFFF  # as the states: any; as the cookie: none
# A client that has only finished sending, like `nc -N`, is in FIN_WAIT1 or FIN_WAIT2.
_CONNECTED_STATES = (1, 4, 5)  # ESTABLISHED, FIN_WAIT1 and FIN_WAIT2

_HEADER = struct.Struct("=IHH8x")  # struct nlmsghdr: length, type, flags
_REQUEST = struct.Struct("=BB2xI")  # the start of struct inet_diag_req_v2: family, protocol, states
_SOCKET_ID = struct.Struct("!HH16s16s4xII")  # struct inet_diag_sockid: two ports, two addresses, the cookie
_REPLY = struct.Struct("=xB62xII")  # struct inet_diag_msg: state, uid, inode


def peer_uid(connection: socket.socket) -> int | None:
    """Return the user id of the client of an accepted connection, or None if it cannot be known.

    It is unknown for a client on another machine or in another network namespace, for one that has closed its socket,
    and on a kernel without sock_diag.
    """
    try:
        reply = _look_up_peer(connection)
        # This raises if the connection was reset meanwhile. Another account's socket may have its addresses by now.
        connection.getpeername()

        _length, message_type, _flags = _HEADER.unpack_from(reply)
        if message_type != _SOCK_DIAG_BY_FAMILY:
            return None
        state, uid, inode = _REPLY.unpack_from(reply, _HEADER.size)
        # Without a connected socket, the kernel returns one that listens at the client's port. A closed socket stays in
        # the table for a while, without an inode, and with the uid 0, which must not be taken for root.
        if state not in _CONNECTED_STATES or not inode or _stands_for_unmapped_accounts(uid):
            return None
    except OSError:
        return None
    return int(uid)


def _look_up_peer(connection: socket.socket) -> bytes:
    """Return the kernel's netlink message about the socket whose addresses mirror those of `connection`."""
    client_host, client_port = connection.getpeername()[:2]
    server_host, server_port = connection.getsockname()[:2]
    # The kernel finds an IPv4 socket by mapped addresses (::ffff:127.0.0.1) too, and the other way round.
    client, server = (
        socket.inet_pton(connection.family, host.partition("%")[0]) for host in (client_host, server_host)
    )
    request = _REQUEST.pack(connection.family, socket.IPPROTO_TCP, _ALL_BITS)
    request += _SOCKET_ID.pack(client_port, server_port, client, server, _ALL_BITS, _ALL_BITS)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.connect((0, 0))  # so that no process can answer in the kernel's place
        kernel.send(_HEADER.pack(_HEADER.size + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST) + request)
        return kernel.recv(8_192, socket.MSG_DONTWAIT)  # The kernel has answered before `send` returns.


def _stands_for_unmapped_accounts(uid: int) -> bool:
    """True for the overflow uid (usually 65534) in a user namespace, where all accounts from outside get that id."""
    if uid != int(Path("/proc/sys/kernel/overflowuid").read_text(encoding="ascii")):
        return False
    ranges = Path("/proc/self/uid_map").read_text(encoding="ascii").splitlines()
    return sum(int(line.split()[-1]) for line in ranges) < _ALL_BITS
