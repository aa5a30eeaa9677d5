"""Misbehaving peers at the ZeroMQ port of a node, and the memory and the latency of that node."""

import contextlib
import os
import socket
import time
from statistics import median

import psutil
import zmq

from common.hostport import split
from common.protocol import codec
from common.protocol.requests_and_replies import PAGE_MESSAGES, Ping, Read, Status
from common.rpc.client import ask

IDLE = 1_000  # idle connections
PAGES = 3_000  # requested pages of 300 kB each, which are never read

# The greeting and the READY command of ZMTP 3.0 with the NULL mechanism (rfc.zeromq.org/spec/23).
GREETING = b"\xff" + bytes(8) + b"\x7f" + b"\x03\x00" + b"NULL".ljust(20, b"\0") + b"\0" + bytes(31)
_PROPERTIES = b"\x05READY\x0bSocket-Type\x00\x00\x00\x06DEALER\x08Identity\x00\x00\x00\x00"
READY = bytes([4, len(_PROPERTIES)]) + _PROPERTIES


class Node:
    """The attacked node: the first logging node of a cluster."""

    def __init__(self, cluster, transport):
        self.address = cluster.settings.service_ips.logging_service[0]
        (pid,) = [status.pid for status in cluster.status() if status.spec.address == self.address]
        self.process = psutil.Process(pid)
        self._transport = transport

    def memory_mb(self):
        """The resident memory of its process."""
        return float(self.process.memory_info().rss) / 1e6

    def ping_ms(self):
        """The median latency of 20 pings."""
        return median(self._ping_ms() for _ in range(20))

    def _ping_ms(self):
        began_s = time.perf_counter()
        ask(self._transport, self.address, Ping(), Status, timeout_s=5.0)
        return 1_000 * (time.perf_counter() - began_s)

    def connected(self):
        """A new raw TCP connection to the node."""
        return socket.create_connection(split(self.address), timeout=10.0)


def garbage(node, _held):
    """Send bytes that are not ZeroMQ on 300 connections; the node closes each."""
    for _ in range(300):
        with node.connected() as stranger, contextlib.suppress(OSError):
            stranger.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" + os.urandom(10_000))


def half_handshakes(node, held):
    """Begin 300 handshakes and send nothing more; the node closes each after ten seconds."""
    for _ in range(300):
        held.enter_context(node.connected()).sendall(GREETING[:20])


def announced_gigabytes(node, held):
    """Complete 100 handshakes and announce a frame of 2 GiB on each; the node closes each and keeps nothing for it."""
    for _ in range(100):
        stranger = held.enter_context(node.connected())
        with contextlib.suppress(OSError):
            stranger.sendall(GREETING + READY + b"\x02" + (2**31).to_bytes(8, "big") + bytes(100_000))


def idle_connections(node, held):
    """Complete IDLE handshakes and send nothing more."""
    for _ in range(IDLE):
        held.enter_context(node.connected()).sendall(GREETING + READY)


def unread_pages(node, held):
    """Request PAGES pages and read none; the node must keep only a few of them."""
    context = held.enter_context(zmq.Context())
    greedy = held.enter_context(context.socket(zmq.DEALER))
    greedy.linger, greedy.rcvhwm, greedy.sndhwm = 0, 1, PAGES
    greedy.connect(f"tcp://{node.address}")
    for _ in range(PAGES):
        greedy.send_multipart([b"", codec.encode(Read(after="", limit=PAGE_MESSAGES))])
