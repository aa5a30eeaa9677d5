"""Compatibility with peers of wire versions 4 and 5, which refuse unknown fields in replies as well as in requests.

To add a field to a message, give it a default and name it in the message's `ADDED`. It is left out of the frame while
it has that default. A request says with its field `wire` that the sender tolerates added fields in the reply.
"""

from collections.abc import Callable
from typing import TypeVar

from msgspec import structs

from common.errors import RefusedError
from common.protocol.codec import ADDED_DEFAULTS, Reply, Request
from common.protocol.messages import WIRE, Code

T = TypeVar("T")


def negotiate(request: Request, send: Callable[[Request], T]) -> T:
    """Send a request so that its reply has all fields; repeat it unchanged if the peer is too old for that.

    Raises:
        PeerError: `send` failed.
    """
    if "wire" in request.__struct_fields__:
        try:
            return send(structs.replace(request, wire=WIRE))
        except RefusedError as error:
            if not is_unknown_field(error, "wire"):
                raise
    return send(request)


def is_unknown_field(error: RefusedError, name: str) -> bool:
    """True if a peer refused a request because its version does not have this field."""
    return error.code == Code.INVALID and f"unknown field `{name}`" in error.reason


def for_sender(request: Request, reply: Reply) -> Reply:
    """The reply without its added fields, unless the sender of the request tolerates them."""
    if not reply.ADDED or getattr(request, "wire", None):
        return reply
    return structs.replace(reply, **ADDED_DEFAULTS[type(reply)])
