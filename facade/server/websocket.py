"""The server's side of a WebSocket that only sends messages. `facade.api.websocket_handshake` opens it."""

from collections.abc import Iterable
from typing import Protocol

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

from facade import greenlet_scheduler

# The client has this long to confirm a close frame. Closing the socket earlier could reset it and lose the reason.
CLOSE_S = 1.0


class UpgradedConnection(Protocol):
    """What a WebSocket needs of its `facade.server.connection.Connection`."""

    closed: greenlet_scheduler.Event

    @property
    def unread(self) -> bool: ...
    def write_soon(self, data: bytes) -> None: ...


class WebSocket:
    """Sends text messages, answers pings and close frames, and discards the client's messages."""

    def __init__(self, channel: UpgradedConnection) -> None:
        self._channel = channel
        self._protocol = Connection(ConnectionType.SERVER)
        self._close = CloseConnection(
            CloseReason.GOING_AWAY, "the server is stopping, the token was revoked, or a user must reconnect"
        )

    def send_all(self, messages: Iterable[bytes]) -> None:
        """Send each message as text, or a ping if it is empty, and finally a close frame.

        If the iterator raises ConnectionAbortedError, its text becomes the reason in the close frame.

        Raises:
            ClientLeftError: the connection is broken.
        """
        try:
            for message in messages:
                if self._channel.closed.is_set():
                    break
                self._send(TextMessage(message.decode()) if message else Ping())
        except ConnectionAbortedError as error:
            self._close = CloseConnection(CloseReason.INTERNAL_ERROR, str(error))
        self._send(self._close)
        self._channel.closed.wait(CLOSE_S)

    def received(self, data: bytes) -> None:
        """Process bytes from the client: answer a ping, and note a close frame.

        It runs on the loop, and never waits.
        """
        if self._channel.closed.is_set():
            return
        self._protocol.receive_data(data)
        ping = None
        for event in self._protocol.events():
            if isinstance(event, CloseConnection):  # wsproto also reports an invalid frame in this way
                self._close = event.response()
                self._channel.closed.set()
                return
            if isinstance(event, Ping):
                ping = event  # only the latest one needs an answer
        if ping and self._protocol.state is ConnectionState.OPEN and not self._channel.unread:
            self._send(ping.response())

    def _send(self, event: Event) -> None:
        self._channel.write_soon(self._protocol.send(event))
