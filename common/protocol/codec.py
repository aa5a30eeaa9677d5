"""Encodes requests and replies as msgpack frames, and decodes and validates the frames that arrive.

A frame is one msgpack map with the protocol version, the type of message and its fields. For example,
`Lookup(name="facade")` becomes `{"type": "lookup", "v": 4, "name": "facade"}`. A request may also have `cluster_id`,
and `context`, which identifies the client request for which it is sent.

A server refuses a request with an unknown field, so a request leaves out the fields that have their defaults. The
previous release then refuses only the requests that use a new field. msgspec compares by identity, so give a new field
the default None, False, 0, "" or (), and never change a default. A reply has all its fields.

The codec knows the core's messages. The module that defines a feature's messages adds them with `register`, so a
process decodes the messages of exactly those features that it imports.
"""

import copy
import threading
from collections.abc import Mapping
from operator import attrgetter
from typing import Generic, TypeVar, Union

import msgpack
import msgspec
from msgspec import UNSET
from msgspec.structs import force_setattr

from common.errors import InvalidMessageError
from common.protocol import (
    admin,
    cluster_identity,
    replication,
    requests_and_replies,
    roster_exchange,
    snapshot_transfer,
    token_files,
)
from common.protocol.log_message import VECTOR_ENTRIES
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import (
    OLDEST_WIRE,
    REPLY_BYTES,
    REQUEST_BYTES,
    WIRE,
    WireMessage,
    WireReply,
    WireRequest,
)
from common.telemetry.request_context import RequestContext

Request = WireRequest
Reply = WireReply

# Frames that are longer than this are first checked with the msgpack library. It rejects an overlong array before it
# reads the items; msgspec checks the length afterwards, which takes 0.3 s for a frame of 1 MB.
SCANNED_BYTES = 65_536
Decoded = TypeVar("Decoded", Request, Reply)


class _MessageTypes(Generic[Decoded]):
    """The registered requests or replies by their names in frames, and a decoder for all of them."""

    decoder: "msgspec.msgpack.Decoder[Decoded]"

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.by_name: dict[str, type[Decoded]] = {}

    def add(self, new_types: list[type[Decoded]]) -> None:
        """Register further message types, and rebuild the decoder so that it accepts them too."""
        # The decoder raises TypeError if two types have the same name.
        self.decoder = msgspec.msgpack.Decoder(Union[(*self.by_name.values(), *new_types)], dec_hook=_packed_of)
        self.by_name = self.by_name | {
            str(message_type.__struct_config__.tag): message_type for message_type in new_types
        }


REQUESTS = _MessageTypes[Request](REQUEST_BYTES)
REPLIES = _MessageTypes[Reply](REPLY_BYTES)
_lists_with_topics: dict[type[WireMessage], list[str]] = {}
_encoder = msgspec.msgpack.Encoder(enc_hook=attrgetter("data"))
_register_lock = threading.Lock()  # Each registration replaces the decoders, so two at once could lose a type.


def register(*message_types: type[WireMessage]) -> None:
    """Add types of requests and replies. A type must be registered before it is encoded or decoded."""
    with _register_lock:
        for message_type in message_types:
            # Note for `encode` which lists have items with a topic.
            fields = message_type.__struct_fields__
            if message_type is not admin.Report:  # its fields of these names are counts
                _lists_with_topics[message_type] = [name for name in ("entries", "records") if name in fields]
        REQUESTS.add([message_type for message_type in message_types if issubclass(message_type, Request)])
        REPLIES.add([message_type for message_type in message_types if issubclass(message_type, Reply)])


def encode(message: Request | Reply, context: RequestContext | None = None) -> bytes:
    """Encode a message as a frame.

    `context` identifies the client request that has caused it. The message itself is not changed.
    """
    message_type = type(message)
    framed = copy.copy(message)  # Work on a copy. `replace` would validate the message again, which is slow.

    # `v` is the oldest protocol version that can read the frame.
    force_setattr(framed, "v", OLDEST_WIRE)
    force_setattr(framed, "context", context or UNSET)
    # `topic` is the last item of each tuple. It is left out for `default`, which most items have.
    for name in _lists_with_topics.get(message_type, ()):
        force_setattr(framed, name, [item if item.topic else item[:-1] for item in getattr(message, name)])
    return _encoder.encode(framed)


def decode_request(frame: bytes) -> tuple[Request, RequestContext | None]:
    """The request in a frame and its request context; raises InvalidMessageError for any other bytes."""
    return _decode(frame, REQUESTS)


def decode_reply(frame: bytes) -> Reply:
    """Decode a reply, or raise InvalidMessageError."""
    return _decode(frame, REPLIES)[0]


def _decode(frame: bytes, types: _MessageTypes[Decoded]) -> tuple[Decoded, RequestContext | None]:
    """Decode and validate a frame, and return its message and its request context, if it has one.

    Raises InvalidMessageError if the frame is too large, malformed, or of an unsupported version.
    """
    if len(frame) > types.limit_bytes:
        raise InvalidMessageError(f"a frame of {len(frame)} bytes is over the limit of {types.limit_bytes}")

    # msgspec checks the length of an array only after reading it, which is slow. So a large frame is first parsed by
    # the msgpack library, which rejects an overlong array at once.
    if len(frame) > SCANNED_BYTES:
        _unpack(frame)
    try:
        message = types.decoder.decode(frame)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise _why_invalid(_unpack(frame), types.by_name, error) from error
    if not OLDEST_WIRE <= message.v <= WIRE:
        raise _other_version(message.v or None)

    # Reset the fields that `encode` has added, so that the message equals the one that was sent.
    context = message.context or None
    force_setattr(message, "v", 0)
    force_setattr(message, "context", UNSET)
    return message, context


def _packed_of(_type: type, data: object) -> Packed:
    if not isinstance(data, bytes):
        raise TypeError(f"expected `bytes`, got `{type(data).__name__}`")
    return Packed.checked(data)


def _unpack(frame: bytes) -> object:
    """Parse a frame as plain msgpack, without a schema. Raises InvalidMessageError if it is malformed or too large."""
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


def _why_invalid(
    fields: object, types_by_name: Mapping[str, type[WireMessage]], error: Exception
) -> InvalidMessageError:
    """Build the error for a frame that could not be decoded, from its plain msgpack content `fields`.

    The error names the first problem: not a map, an unsupported version, an unknown type, or an invalid field.
    """
    if not isinstance(fields, dict):
        return InvalidMessageError(f"a frame must be a msgpack map, not {type(fields).__name__}")
    if (version := fields.get("v")) not in range(OLDEST_WIRE, WIRE + 1):
        return _other_version(version)
    name = fields.get("type")
    message_type = types_by_name.get(name) if isinstance(name, str) else None
    if message_type is None:
        return InvalidMessageError(
            f"{_shown(name)} is no type of message here (known types: {', '.join(types_by_name)})"
        )
    return InvalidMessageError(f"{message_type.__name__}: {str(error)[:400]}")


def _other_version(version: object) -> InvalidMessageError:
    reason = f"protocol version {_shown(version)} is not {OLDEST_WIRE} to {WIRE}, the supported ones"
    return InvalidMessageError(reason)


def _shown(value: object) -> str:
    """A value as a short text; only the type of a container, because it may be nested very deeply."""
    return repr(value)[:40] if isinstance(value, str | int | float | None) else type(value).__name__


def _no_extension(code: int, _data: bytes) -> object:
    raise ValueError(f"extension type {code} is not used")


register(
    *(requests_and_replies.Ping, requests_and_replies.Status, requests_and_replies.Failure),
    *(
        requests_and_replies.Lookup,
        requests_and_replies.LookupResult,
        requests_and_replies.Register,
        requests_and_replies.Deregister,
        requests_and_replies.LeaseGranted,
    ),
    *(
        requests_and_replies.Append,
        requests_and_replies.Appended,
        requests_and_replies.Read,
        requests_and_replies.Page,
        requests_and_replies.Describe,
        requests_and_replies.Description,
    ),
    *(
        requests_and_replies.ReadSince,
        requests_and_replies.Arrived,
        requests_and_replies.Tail,
        requests_and_replies.Tailed,
        requests_and_replies.ReadTotal,
        requests_and_replies.Total,
        requests_and_replies.ReadKeys,
        requests_and_replies.KeyOwners,
    ),
    *(
        requests_and_replies.Erase,
        requests_and_replies.Forget,
        requests_and_replies.Erased,
        requests_and_replies.FindErased,
        requests_and_replies.FoundErased,
    ),
    *(replication.Join, replication.Heartbeat, replication.ReplicaState),
    *(replication.Replicate, replication.Replicated),
    *(replication.Renew, replication.Fence, replication.Admit, replication.Bootstrap, replication.Renewed),
    *(replication.Digest, replication.Digested, replication.Verify, replication.Verified),
    *(replication.ListEntries, replication.ListErasures, replication.ListedErasures),
    *(
        snapshot_transfer.TakeSnapshot,
        snapshot_transfer.SnapshotTaken,
        snapshot_transfer.ReadSnapshot,
        snapshot_transfer.Chunk,
    ),
    *(snapshot_transfer.FetchRecords, snapshot_transfer.FetchedRecords),
    *(admin.Inspect, admin.Report, admin.ListLeases, admin.Leases),
    *(admin.Compact, admin.Compacted, admin.FindExcess, admin.Excess, admin.ConfirmLimits),
    *(admin.FindInMap, admin.FoundInMap),
    *(token_files.ReadTokenFile, token_files.FileTokens),
    *(roster_exchange.ShareHosts, roster_exchange.HostsShared),
    *(cluster_identity.Identify, cluster_identity.Identified),
)
