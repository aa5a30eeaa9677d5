"""Drives a connection of the built-in server without a socket."""

import asyncio
import contextlib
import ssl
from functools import partial
from unittest.mock import Mock

from common.config import Limits
from facade.api.route_types import PathRuleTable
from facade.feature_wiring import ROUTES
from facade.server.connection import READ_BYTES, Connection
from scripts.shared.certificate_pinning import unverified_context
from tests.support.servers import hello
from tests.support.waiting import ManualClock

GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
LIMITS = Limits()
HEADERS = {  # with the example of RFC 6455
    "Upgrade": "WebSocket",
    "Connection": "keep-alive, Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
}


def advance(running, seconds):
    """Move the clock of a server that has read what was sent, and let it check its deadlines."""

    async def check():
        for _ in range(5):
            await asyncio.sleep(0)
        running.server.scheduler.now_s += seconds
        for connection in tuple(running.server.connections):
            connection.check()

    asyncio.run_coroutine_threadsafe(check(), running.server.scheduler.loop).result()


class Client:
    """One connection whose server and transport are mocks. A request is answered when a test says so."""

    def __init__(self, scheduler, new_connection=Connection):
        self.clock = ManualClock()
        self.server = Mock(
            scheduler=scheduler,
            application=hello,
            routes=ROUTES,
            rules=PathRuleTable(ROUTES),
            accepting=True,
            crowded=False,
            body_slots=None,
        )
        self.server.received = memoryview(bytearray(4 * READ_BYTES))
        self.server.opened.return_value = False
        self.transport = Mock(**{"is_closing.return_value": False, "get_write_buffer_size.return_value": 0})
        extras = {"peername": ("192.0.2.1", 1), "socket": Mock(**{"fileno.side_effect": OSError})}
        self.transport.get_extra_info = extras.get
        self.connection = new_connection(self.server, LIMITS, clock=self.clock)
        self.connection.connection_made(self.transport)

    def send(self, data):
        self.server.received[: len(data)] = data
        self.connection.buffer_updated(len(data))

    def check_after(self, seconds):
        self.clock.now_s += seconds
        self.connection.check()

    @property
    def received(self):
        return b"".join(call.args[0] for call in self.transport.write.call_args_list)


class Records:
    """The client's side of TLS on a socket, for tests that choose when each byte is sent."""

    def __init__(self, connection):
        self.socket, self.incoming, self.outgoing = connection, ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = unverified_context().wrap_bio(self.incoming, self.outgoing)

    def until_done(self, call):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return call()
            if self.outgoing.pending:
                self.socket.sendall(self.outgoing.read())
            self.incoming.write(received := self.socket.recv(65_536))
            assert received

    def hello(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
        return self.outgoing.read()

    def encrypted(self, text):
        self.until_done(self.tls.do_handshake)
        self.tls.write(text)
        return self.outgoing.read()

    def read(self):
        return self.until_done(partial(self.tls.read, 65_536))
