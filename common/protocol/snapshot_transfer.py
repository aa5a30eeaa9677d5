"""Defines the messages with which a logging node copies history from a peer: its files, or a range of records."""

from typing import Annotated

from msgspec import Meta

from common.protocol.log_message import Cursor, Incarnation, Sequence
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_MESSAGES, Name, WireReply, WireRequest
from common.topics import Topics

CHUNK_BYTES = 524_288  # The size of one Chunk. Heartbeats wait behind it on a slow link.


class TakeSnapshot(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to keep a consistent copy of its journal while it is read. Answered by SnapshotTaken."""


class SnapshotTaken(WireReply, frozen=True, kw_only=True):
    """The name of a new snapshot.

    The node discards a snapshot that is no longer read; see `IDLE_S` in `nodes.replication.snapshot_transfer`.
    """

    snapshot: Name


class ReadSnapshot(WireRequest, frozen=True, kw_only=True):
    """Asks for a part of a snapshot's database, or of a `segment` that this database lists. Answered by Chunk."""

    snapshot: Name
    offset: Annotated[int, Meta(ge=0, le=2**48)]
    segment: Annotated[str, Meta(max_length=128)] = ""


class Chunk(WireReply, frozen=True, kw_only=True):
    """A part of a file; the last one is shorter than CHUNK_BYTES."""

    data: bytes


class FetchRecords(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for the first records of an origin in (after, upto]. Answered by FetchedRecords.

    Attributes:
        first_id, last_id: only messages within these inclusive bounds are needed; "" for no bound.
        topics: only the messages of these are needed; None for all, also internal ones.
    """

    origin: Incarnation
    after: Sequence
    upto: Sequence
    first_id: Cursor = ""
    last_id: Cursor = ""
    topics: Topics = None


class FetchedRecords(WireReply, frozen=True, kw_only=True):
    """All requested records up to the sequence number `upto`, except those that were erased or have expired."""

    upto: Sequence
    records: Annotated[tuple[Record, ...], Meta(max_length=PAGE_MESSAGES)]
