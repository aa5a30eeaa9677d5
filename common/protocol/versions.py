"""Compatibility with older peers. All refuse unknown fields in requests, and wire versions 4 and 5 also in replies.

To add a field to a message, give it a default and name it in the message's `ADDED`. It is left out of the frame while
it has that default. A request says with its field `wire` that the sender tolerates added fields in the reply.
"""

import re
from collections.abc import Callable
from typing import TypeVar

from msgspec import UNSET, structs

from common.batches import batched
from common.errors import RefusedError
from common.protocol.codec import ADDED_DEFAULTS, Reply, Request
from common.protocol.content import OLD_FIELDS_BYTES, content_bytes
from common.protocol.messages import LIST_BYTES, PAGE_MESSAGES, WIRE, Append, Failure
from common.protocol.packed import wire_fields
from common.protocol.replication import CUTOFF, Replicate
from common.topics import NOT_USABLE

# Fields that a sender can do without: an older peer then gives the guarantees of its own version. A field that selects
# messages must never be listed here.
VERSION_7_FIELDS = ("fresh", "ticket", "scanners", "brief")
DISPENSABLE = ("wire", "session", "prefetch", "arrived_ms", *VERSION_7_FIELDS)

UNKNOWN_CLUSTER_ID = "unknown field `cluster_id`"  # in the refusal of a version without cluster ids

HISTORY_WIRE = 7  # the first version whose nodes look up old ids before an append, instead of in each commit
LARGE_FIELDS_WIRE = 6  # the first version whose messages may have fields of over OLD_FIELDS_BYTES
OLD_FIELDS_LIMIT = f"fields is over the limit of {OLD_FIELDS_BYTES} bytes, which holds until every process is upgraded"

T = TypeVar("T")


def negotiate(request: Request, send: Callable[[Request], T]) -> T:
    """Send a request so that its reply has all fields; repeat it in an older form if the peer needs that.

    Raises:
        PeerError: `send` failed.
    """
    if "wire" in request.__struct_fields__:
        request = structs.replace(request, wire=WIRE)
    while True:
        try:
            return send(request)
        except RefusedError as error:
            if (older := older_form(request, error.reason)) is None or older == request:
                raise
            request = older


def older_form(request: Request, reason: str) -> Request | None:
    """The request for an older peer if one of its DISPENSABLE fields is the reason of a refusal; else None.

    A peer that refuses a field of version 7 may know the other ones, so they are kept until it refuses one of them.
    """
    if refuses_version_7(reason):
        return for_version_6(request)
    if not any(f"unknown field `{name}`" in reason for name in DISPENSABLE):
        return None
    defaults = ADDED_DEFAULTS[type(request)] | ({"wire": UNSET} if "wire" in request.__struct_fields__ else {})
    return structs.replace(request, **{name: defaults[name] for name in DISPENSABLE if name in defaults})


def refuses_version_7(reason: str) -> bool:
    """True if an older peer has refused a request for one of the VERSION_7_FIELDS."""
    return any(f"unknown field `{name}`" in reason for name in VERSION_7_FIELDS)


def for_version_6(request: Request) -> Request:
    """The request without the VERSION_7_FIELDS."""
    defaults = ADDED_DEFAULTS[type(request)]
    return structs.replace(request, **{name: defaults[name] for name in VERSION_7_FIELDS if name in defaults})


def refuses_packed(request: Request, reason: str) -> bool:
    """True if an older node has refused a request for its packed batch. Versions 4 and 5 take no binary value."""
    is_packed = isinstance(request, Append | Replicate) and request.packed is not None
    return is_packed and ("max_bin_len(0)" in reason or "unknown field `packed`" in reason or refuses_keys(reason))


def refuses_keys(reason: str) -> bool:
    """True if a node of version 6 has refused a packed batch for its keys."""
    return "unknown field `keys`" in reason


def unpacked(request: Replicate) -> Replicate:
    """The first records of a request that fit a list. The peer's answer shows the sender where to continue."""
    if not request.packed:
        return request
    records = next(batched(request.all_records, content_bytes, max_bytes=LIST_BYTES, max_items=PAGE_MESSAGES))
    return structs.replace(
        request, records=tuple(records), upto=records[-1].sequence, key_term=0, arrived_ms=0, **wire_fields(None)
    )


def refuses_version_6(reason: str) -> bool:
    """True if this is why an older peer refuses a Replicate: it has `arrivals`, or a term that marks a cut-off."""
    return "unknown field `arrivals`" in reason or bool(re.search(r">= (0|-1) - at `\$\.records\[\d+]\[4]`", reason))


def refuses_large_fields(reason: str) -> bool:
    """True if this is why a node of any version refuses an Append: it has fields of over OLD_FIELDS_BYTES."""
    return bool(re.search(rf"(over the limit of|of length <=) {OLD_FIELDS_BYTES}\b", reason))


def refuses_topics(request: Request, reason: str) -> bool:
    """True if a node of any version has refused an Append for a topic.

    An older node refuses `topic` or `runs`, or a message that is too long a list, or the prefix of its key.
    """
    is_about_topics = NOT_USABLE in reason or re.search(
        r"unknown field `(topic|runs)`|`\$\.entries\[\d+](\[3])?`", reason
    )
    return isinstance(request, Append) and bool(is_about_topics) and request.has_topic


def for_version_5(request: Replicate) -> Replicate:
    """The records in a form that version 5 accepts: it applies its own retention, and dates keys by their ids."""
    records = tuple(record._replace(arrived_ms=0) for record in request.records if record.term != CUTOFF)
    return structs.replace(request, records=records)


def for_sender(request: Request, reply: Reply) -> Reply:
    """The reply without its added fields, unless the sender of the request tolerates them."""
    if (
        not reply.ADDED
        or isinstance(reply, Failure)
        or any(getattr(request, name, None) for name in ("wire", "scanners", "fresh"))
    ):
        return reply
    if getattr(reply, "unmatched", None):  # the sender knows stages
        return reply
    return structs.replace(reply, **ADDED_DEFAULTS[type(reply)])
