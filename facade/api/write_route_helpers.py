"""Headers, OpenAPI fragments and response helpers that all routes for storing messages share.

A *drop query* is a configured filter: the records that match it are acknowledged but not stored.
"""

from typing import Annotated, Literal

import falcon
import msgspec
from msgspec import Meta, Struct

from common.protocol.log_message import MESSAGE_BYTES
from facade.api.route_types import NODE_HEADER, Named
from facade.client.write_outcomes import Acknowledgement, Dropped

TENANT_HEADER = "X-Scope-OrgID"  # the tenant of Loki, which its shippers have a setting for
DROPPED_HEADER = "X-Dropped-Records"
CUT_HEADER = "X-Cut-Records"

Text = Annotated[
    str,
    Meta(description=f"The text: at most {MESSAGE_BYTES:,} bytes of UTF-8", min_length=1, max_length=MESSAGE_BYTES),
]
IsDropped = Annotated[Literal[True], Meta(description="A drop query has found it, so nothing is stored under this id")]
_Key = Annotated[
    str,
    Meta(
        pattern='^("[!-~]{1,255}"|[!#-~][!-~]{0,254}|"[!-~]{0,253}[!#-~]|")$',
        description="1 to 255 visible ASCII characters; a pair of quotes around them is not part of the key",
    ),
]
DROPPED_COUNT: Named = {DROPPED_HEADER: (int, "Number of records that a drop query has found, if any")}
CUT_COUNT: Named = {CUT_HEADER: (int, "Number of a batch's records that were too long even for parts, if any")}
WRITE_HEADERS = NODE_HEADER | DROPPED_COUNT | CUT_COUNT
KEY_HEADER: Named = {"Idempotency-Key": (_Key, "Repeating a post with the same key does not store the message again")}
REPLAYED_HEADER: Named = {"Idempotent-Replayed": (Literal["true"], "The message was already stored under its key")}
INTO_TOPIC: Named = {
    "topic": (Annotated[str, Meta(examples=["default"])], "Store in this topic, which must be declared"),
}
TENANT: Named = {TENANT_HEADER: (str, "Without `topic`: store in this topic if it is declared")}
WRITE_FAILS = (400, 413, 415, 422, 503)


class NewMessage(Struct, frozen=True):
    """A message to store."""

    msg: Text


def acknowledge(response: falcon.Response, stored: Acknowledgement | Dropped, body: msgspec.Struct) -> None:
    """Respond to the post of one message with `body`, and say whether it was stored, replayed or dropped."""
    if isinstance(stored, Dropped):
        set_dropped_header(response, 1)
        body = msgspec.structs.replace(body, dropped=True)
    else:
        response.set_header("X-Logging-Node", stored.node)
        if stored.replayed:
            response.set_header("Idempotent-Replayed", "true")
    response.data = msgspec.json.encode(body)


def set_dropped_header(response: falcon.Response, dropped: int) -> None:
    """Report in a header how many records the drop queries have discarded, if any.

    The response bodies of protocols such as OTLP could report these records only as failures, which they are not.
    """
    if dropped:
        response.set_header(DROPPED_HEADER, str(dropped))
