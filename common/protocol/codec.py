"""Encoding of messages to frames, and decoding.

A frame is one msgpack map: `v` (protocol version), `type` (kind of message) and the fields of the message. The frame of
a request may also have `context`: the context of the client request for which it is sent, and `cluster_id`.

A server refuses a request with an unknown field. To add a field, give it a default and name it in the message's
`ADDED`: it is left out of the frame while it has that default, so the previous release refuses only requests that use
it. The ADDED fields of a reply are also withheld from some senders; see `for_sender`. This module has all that depends
on the release of the other side.
"""

import copy
import re
from collections.abc import Mapping
from operator import attrgetter
from typing import TypeVar, get_args

import msgpack
import msgspec
from msgspec import UNSET
from msgspec.structs import force_setattr, replace

from common.errors import Cause, InvalidMessageError
from common.protocol.admin import (
    Compact,
    Compacted,
    ConfirmLimits,
    Excess,
    FindExcess,
    Inspect,
    Leases,
    ListLeases,
    Report,
)
from common.protocol.alerts import (
    AlertReport,
    FindErased,
    Forget,
    FoundErased,
    InspectAlerts,
    Match,
    Matched,
    SendTest,
    SentTest,
)
from common.protocol.content import VECTOR_ENTRIES
from common.protocol.hosts import HostsShared, ShareHosts
from common.protocol.identity import Identified, Identify
from common.protocol.messages import (
    OLDEST_WIRE,
    OUTDATED,
    REPLY_BYTES,
    REQUEST_BYTES,
    WIRE,
    Append,
    Appended,
    Arrived,
    Code,
    Count,
    Deregister,
    Describe,
    Description,
    Erase,
    Erased,
    Failure,
    LeaseGranted,
    Lookup,
    LookupResult,
    Ping,
    ReadSince,
    Register,
    ScanReply,
    ScanRequest,
    Status,
    Tail,
    Tailed,
    WireMessage,
)
from common.protocol.packed import Packed
from common.protocol.replication import (
    Admit,
    Bootstrap,
    Digest,
    Digested,
    Fence,
    Heartbeat,
    Join,
    ListedErasures,
    ListEntries,
    ListErasures,
    Renew,
    Renewed,
    ReplicaState,
    Replicate,
    Replicated,
    Verified,
    Verify,
)
from common.protocol.tables import Tabulate, Tabulated
from common.protocol.transfer import Chunk, FetchedRecords, FetchRecords, ReadSnapshot, SnapshotTaken, TakeSnapshot
from common.telemetry.request_context import RequestContext

Request = (
    Ping
    | Inspect
    | ListLeases
    | Lookup
    | Register
    | Deregister
    | Append
    | Erase
    | ScanRequest
    | Tabulate
    | ReadSince
    | Tail
    | Describe
    | Join
    | Heartbeat
    | Replicate
    | Renew
    | Fence
    | Admit
    | Bootstrap
    | Digest
    | ListEntries
    | ListErasures
    | Verify
    | Compact
    | FindExcess
    | ConfirmLimits
    | TakeSnapshot
    | ReadSnapshot
    | FetchRecords
    | ShareHosts
    | Identify
    | Match
    | Forget
    | FindErased
    | InspectAlerts
    | SendTest
)
Reply = (
    Status
    | Report
    | Leases
    | LookupResult
    | LeaseGranted
    | Appended
    | Erased
    | ScanReply
    | Tabulated
    | Arrived
    | Tailed
    | Description
    | ReplicaState
    | Replicated
    | Renewed
    | Digested
    | ListedErasures
    | Verified
    | Compacted
    | Excess
    | SnapshotTaken
    | Chunk
    | FetchedRecords
    | HostsShared
    | Identified
    | Matched
    | FoundErased
    | AlertReport
    | SentTest
    | Failure
)

# Frames that are longer than this are unpacked with msgpack first. It rejects an array that is too long before it reads
# the items; msgspec checks the length afterwards, which takes 0.3 s for a frame of 1 MB.
SCANNED_BYTES = 65_536
Decoded = TypeVar("Decoded", Request, Reply)

ADDED_DEFAULTS = {
    kind: {field.name: field.default for field in msgspec.structs.fields(kind) if field.name in kind.ADDED}
    for kind in (*get_args(Request), *get_args(Reply))
}
_LISTS_WITH_TOPICS = {
    kind: [name for name in ("entries", "records") if name in kind.__struct_fields__ and kind is not Report]
    for kind in ADDED_DEFAULTS
}
_REQUESTS_WITH_WIRE = {kind for kind in get_args(Request) if "wire" in kind.__struct_fields__}
_GROUPING = (Count, Match, Tabulate)
# Rules for new kinds group by these dimensions. Releases compute them differently, so a known bug would look new.
_KINDS_OF_RULES = re.compile(r'"\\u0000form"|"@error\(\\u0000kind')
# Releases before 0.3.0 refuse every request of a cluster with these words, and send no cause.
_UNKNOWN_CLUSTER_ID = re.compile(r"\w+: Object contains unknown field `cluster_id`")

_REQUEST_TYPES, _REPLY_TYPES = (
    {kind.__struct_config__.tag: kind for kind in get_args(kinds)} for kinds in (Request, Reply)
)


def _packed_of(_kind: type, data: object) -> Packed:
    if not isinstance(data, bytes):
        raise TypeError(f"expected `bytes`, got `{type(data).__name__}`")
    return Packed.checked(data)


# msgspec 0.22 inspects the types of a struct at their first use, and crashes the process if two threads trigger that at
# once. These decoders make it inspect all types at import.
_request_decoder: "msgspec.msgpack.Decoder[Request]" = msgspec.msgpack.Decoder(Request, dec_hook=_packed_of)
_reply_decoder: "msgspec.msgpack.Decoder[Reply]" = msgspec.msgpack.Decoder(Reply)
_encoder = msgspec.msgpack.Encoder(enc_hook=attrgetter("data"))


def encode(message: Request | Reply, context: RequestContext | None = None) -> bytes:
    kind = type(message)
    framed = copy.copy(message)  # `replace` would validate the message again
    force_setattr(framed, "v", OLDEST_WIRE)
    force_setattr(framed, "context", context or UNSET)
    if kind in _REQUESTS_WITH_WIRE and message.wire is UNSET:  # type: ignore[union-attr]
        force_setattr(framed, "wire", WIRE)
    for name in _LISTS_WITH_TOPICS.get(kind, ()):  # programs that know no topics expect the shorter list
        force_setattr(framed, name, [item if item.topic else item[:-1] for item in getattr(message, name)])
    if kind in _GROUPING:
        grouped_by = _dimensions_in(message)
        if "@record(" in grouped_by or _KINDS_OF_RULES.search(grouped_by):
            force_setattr(framed, "kinds", True)
    for name, default in ADDED_DEFAULTS.get(kind, {}).items():
        if getattr(framed, name) == default:
            force_setattr(framed, name, UNSET)
    return _encoder.encode(framed)


def decode_request(frame: bytes) -> tuple[Request, RequestContext | None]:
    """The request in a frame and its request context; raises InvalidMessageError for any other bytes."""
    request, context = _decode(_request_decoder, frame, REQUEST_BYTES, _REQUEST_TYPES)
    lacks_flag = isinstance(request, _GROUPING) and not request.kinds
    if lacks_flag and _KINDS_OF_RULES.search(_dimensions_in(request)):
        raise InvalidMessageError("the kinds of messages have changed; ask a node of the sender's release")
    return request, context


def _dimensions_in(request: object) -> str:
    """A JSON text that has all dimensions of one of _GROUPING."""
    match request:
        case Count():
            return msgspec.json.encode(request.group).decode()
        case Match():
            return msgspec.json.encode([watch.by for watch in request.watches]).decode()
    return request.plan if isinstance(request, Tabulate) else ""


def decode_reply(frame: bytes) -> Reply:
    """The reply in a frame; raises InvalidMessageError for any other bytes."""
    try:
        reply = _decode(_reply_decoder, frame, REPLY_BYTES, _REPLY_TYPES)[0]
    except InvalidMessageError as error:
        if error.cause is Cause.OUTDATED_PEER:  # such a server refuses every frame of ours
            return OUTDATED
        raise
    if isinstance(reply, Failure) and reply.code is Code.INVALID and _UNKNOWN_CLUSTER_ID.match(reply.reason):
        return OUTDATED
    return reply


def for_sender(request: Request, reply: Reply) -> Reply:
    """The reply without its ADDED fields, unless the request shows that its sender ignores unknown fields.

    Programs that were written for versions 4 and 5 of the protocol may reject them.
    """
    if not reply.ADDED or request.cluster_id is not UNSET or getattr(reply, "unmatched", None):
        return reply
    if any(getattr(request, name, None) for name in ("wire", "scanners", "fresh")):
        return reply
    return replace(reply, **ADDED_DEFAULTS[type(reply)])


def _decode(
    decoder: "msgspec.msgpack.Decoder[Decoded]", frame: bytes, limit_bytes: int, kinds: Mapping[str, type[WireMessage]]
) -> tuple[Decoded, RequestContext | None]:
    if len(frame) > limit_bytes:
        raise InvalidMessageError(f"a frame of {len(frame)} bytes is over the limit of {limit_bytes}")
    if len(frame) > SCANNED_BYTES:
        _unpack(frame)
    try:
        message = decoder.decode(frame)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise _why_invalid(_unpack(frame), kinds, error) from error
    if not OLDEST_WIRE <= message.v <= WIRE:
        raise _other_version(message.v or None)
    context = message.context or None
    force_setattr(message, "v", 0)
    force_setattr(message, "context", UNSET)
    return message, context


def _unpack(frame: bytes) -> object:
    """The msgpack content of a frame, message or not; raises InvalidMessageError beyond the limits of messages."""
    try:
        return msgpack.unpackb(
            frame,
            ext_hook=_no_extension,
            max_array_len=VECTOR_ENTRIES,
            max_map_len=VECTOR_ENTRIES,
            max_ext_len=0,
        )
    except (ValueError, TypeError, RecursionError, msgpack.exceptions.UnpackException) as error:
        reason = str(error)[:200] or type(error).__name__
        raise InvalidMessageError(f"a frame is not msgpack of ours: {reason}") from error


def _why_invalid(fields: object, kinds: Mapping[str, type[WireMessage]], error: Exception) -> InvalidMessageError:
    """The error for an invalid frame with this content. It tells another protocol version from a wrong message."""
    if not isinstance(fields, dict):
        return InvalidMessageError(f"a frame must be a msgpack map, not {type(fields).__name__}")
    if (version := fields.get("v")) not in range(OLDEST_WIRE, WIRE + 1):
        return _other_version(version)
    name = fields.get("type")
    kind = kinds.get(name) if isinstance(name, str) else None
    if kind is None:
        return InvalidMessageError(f"{_shown(name)} is no type of message here (known types: {', '.join(kinds)})")
    return InvalidMessageError(f"{kind.__name__}: {str(error)[:400]}")


def _other_version(version: object) -> InvalidMessageError:
    reason = f"protocol version {_shown(version)} is not {OLDEST_WIRE} to {WIRE}, the supported ones"
    return InvalidMessageError(reason, Cause.OUTDATED_PEER if version in range(1, OLDEST_WIRE) else None)


def _shown(value: object) -> str:
    """A value as a short text; only the type of a container, because it may be nested very deeply."""
    return repr(value)[:40] if isinstance(value, str | int | float | None) else type(value).__name__


def _no_extension(code: int, _data: bytes) -> object:
    raise ValueError(f"extension type {code} is not used")
