"""The handshake of a WebSocket (RFC 6455). WSGI cannot hand over a connection, so it needs the built-in server."""

import re
from collections.abc import Generator

import falcon

from common.errors import RequestError
from facade.api.responses import Stream, StreamSemaphore

UPGRADE = "threefold.upgrade"  # WSGI key of a function that takes the Stream of messages to send after a 101
VERSION = "13"


def accept(
    request: falcon.Request, response: falcon.Response, messages: Generator[bytes, None, None], streams: StreamSemaphore
) -> None:
    """Switch to a WebSocket that sends `messages`. An error before the first message is an ordinary HTTP response.

    Raises:
        RequestError: the request is not a valid handshake, or the server has no WebSockets.
        OverloadError: too many streams are open.
    """
    from wsproto.utilities import generate_accept_token  # noqa: PLC0415 (most facades never need it)

    if UPGRADE not in request.env:
        raise RequestError(
            f"{request.path} is a WebSocket, which is not supported under a WSGI server such as waitress; "
            "use the built-in server, or GET /v1/messages with Accept: text/event-stream"
        )

    # Validate the handshake. The key is 16 bytes in base64, which makes 22 characters and `==`.
    upgrade, connection, version, key = (
        request.get_header(name) or ""
        for name in ("Upgrade", "Connection", "Sec-WebSocket-Version", "Sec-WebSocket-Key")
    )
    if request.method != "GET" or upgrade.lower() != "websocket" or "upgrade" not in connection.lower():
        raise RequestError(
            f"{request.path} is a WebSocket: it needs the headers Upgrade: websocket and Connection: Upgrade, "
            "which a proxy must pass on"
        )
    if version != VERSION or not re.fullmatch("[A-Za-z0-9+/]{22}==", key):
        response.set_header("Sec-WebSocket-Version", VERSION)
        raise RequestError(f"a WebSocket needs Sec-WebSocket-Version: {VERSION}, and a Sec-WebSocket-Key of 16 bytes")

    # Hand the messages to the server, which releases the stream's slot when the WebSocket ends.
    streams.admit()
    request.env[UPGRADE](Stream(messages, streams.release))
    response.status = falcon.HTTP_101
    response.set_header("Sec-WebSocket-Accept", generate_accept_token(key.encode()).decode())
