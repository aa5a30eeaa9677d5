"""`python -m tests.support.standstills server|client`: an event loop stands still while its peer sends much, and dies.

It is a program of its own, because a failed assertion in libzmq aborts the whole process.
"""

import asyncio
import socket
import struct
import sys
import time
from contextlib import closing

from common.hostport import split
from common.protocol import codec
from common.protocol.requests_and_replies import Ping
from common.rpc.client import PipelinedTransport
from common.rpc.client_socket import IN_FLIGHT
from common.rpc.sockets import HEARTBEAT_MS, PEER_IN_FLIGHT
from scripts.launcher.free_ports import free_addresses
from tests.support import servers
from tests.support.hostile import GREETING, READY

ARRIVAL_S = 0.3  # for libzmq's thread to read what was sent
SERVER_STANDSTILL_S = 5.5  # the servers of 0.4.0 sent a heartbeat after 5 s


async def server():
    """A client fills the queue of its connection and resets it. The server answers others afterwards."""
    async with servers.serving_in_loop(servers.handle, peer_in_flight=PEER_IN_FLIGHT) as address:
        request = codec.encode(Ping())
        frames = b"\x01\x00" + bytes([0, len(request)]) + request  # the empty delimiter, and the body
        with socket.create_connection(split(address), timeout=60.0) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # `close` resets
            connection.sendall(GREETING + READY)
            stand_still(ARRIVAL_S)
            connection.sendall(frames * 4 * PEER_IN_FLIGHT)
            stand_still(ARRIVAL_S)
        stand_still(SERVER_STANDSTILL_S)
        with closing(PipelinedTransport()) as transport:
            await servers.until_connected(transport, address)


async def client():
    """A server answers as many requests as a client may have in flight, and ends. The client reaches its successor."""
    (address,) = free_addresses(1)
    with closing(PipelinedTransport()) as transport:
        with servers.serving(servers.handle, address=address):
            await servers.until_connected(transport, address)  # libzmq still counts this reply as queued
            replies = [transport.send(address, Ping(), timeout_s=60.0) for _ in range(IN_FLIGHT)]
            stand_still(ARRIVAL_S)
        stand_still(2.5 * HEARTBEAT_MS / 1_000)  # the first heartbeat causes a reset, and the second one follows it
        await asyncio.gather(*replies, return_exceptions=True)
        with servers.serving(servers.handle, address=address):
            await servers.until_connected(transport, address)


def stand_still(seconds):
    """Block the event loop; libzmq's thread goes on."""
    time.sleep(seconds)


if __name__ == "__main__":
    asyncio.run({"server": server, "client": client}[sys.argv[1]]())
