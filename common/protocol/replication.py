"""Defines the messages with which logging nodes replicate records, and agree with the registries on the in-sync set.

An *incarnation* is one life of a node, within which it numbers the records that it accepts. That incarnation is the
records' *origin*. A *term* is the version number of the in-sync set. See `nodes.replication` for the other terms.
"""

import enum
import itertools
from collections import abc
from dataclasses import dataclass
from typing import Annotated, NamedTuple, overload

from msgspec import UNSET, Meta, UnsetType

from common.errors import InvalidMessageError
from common.ids import first_id, time_ms
from common.protocol.log_message import (
    Cursor,
    Fields,
    IdempotencyKey,
    Incarnation,
    Message,
    MessageId,
    Sequence,
    Term,
    Text,
    Vector,
)
from common.protocol.packed_batch import Packed, TopicCounts
from common.protocol.requests_and_replies import (
    MEMBERS,
    PAGE_MESSAGES,
    Name,
    PackedKeys,
    Timestamp,
    Wire,
    WireReply,
    WireRequest,
    check_packed_keys,
)
from common.topics import Topic

ERASURE = -1  # the term of a record which says that the message with its id is erased
# The term of a record with which retention removes messages up to its id; see nodes.storage.write.retention.
CUTOFF = -2
# The term of a record without a key whose id may be anywhere in history, so that every replica looks it up.
REPEATED = 1


class Identity(NamedTuple):
    """Identifies one process of a logging node: its address (host:port) and its incarnation."""

    address: Name
    incarnation: Incarnation


class Member(NamedTuple):
    """A replica of an in-sync set.

    Attributes:
        address: host:port.
        incarnation: the incarnation of its process; after a restart the node is another member.
        since: the term in which it was added.
        listed: lookups return it to clients. False while it joins: it confirms records, but may lack earlier ones.
    """

    address: Name
    incarnation: Incarnation
    since: Term
    listed: bool

    @property
    def identity(self) -> Identity:
        return Identity(self.address, self.incarnation)


class InSyncSet(NamedTuple):
    """The replicas that must confirm a record before it is acknowledged.

    Attributes:
        term: the number of the set; each change increases it.
        members: the replicas, sorted by address.
    """

    term: Term
    members: Annotated[tuple[Member, ...], Meta(max_length=MEMBERS)]

    def find(self, identity: tuple[str, int]) -> Member | None:
        """The member with this address and incarnation; None if there is none."""
        address, incarnation = identity
        for member in self.members:
            if member.incarnation == incarnation and member.address == address:
                return member
        return None

    @property
    def listed(self) -> tuple[Member, ...]:
        """The members that lookups return to clients."""
        return tuple([member for member in self.members if member.listed])


NO_SET = InSyncSet(0, ())


class Lineage(NamedTuple):
    """How complete the log of a replica is. It decides who serves when replicas cannot compare their vectors.

    Attributes:
        term: the term of its last in-sync set, if it was listed there; else 0.
        written_term: the last term in which it may have acknowledged records.
        records: the sum of its version vector. Of two replicas, the one with the higher sum lacks fewer records.
        passed_over: (address, term) for each replica without which this log was continued. The log lacks what that
            replica has acknowledged in later terms.
    """

    term: Term = 0
    written_term: Term = 0
    records: Sequence = 0
    passed_over: Annotated[tuple[tuple[Name, Term], ...], Meta(max_length=MEMBERS)] = ()


class Record(NamedTuple):
    """A message in the form in which it is replicated.

    Attributes:
        sequence, id: its origin sequence and its id.
        msg, fields: its content.
        key: its idempotency key; None without one.
        term: the term of the replica that decided about the key, or 0; of two messages the higher term is kept.
            ERASURE: the record has no content, and erases its id. CUTOFF: it is a decision of retention.
            REPEATED, without a key: replicas may have the message already.
        arrived_ms: when its key arrived, if the time in its id is earlier; else 0.
        topic: of the message, or of the messages that a cut-off removes. A frame leaves it out if it is "".
    """

    sequence: Sequence
    id: MessageId
    msg: Text
    key: IdempotencyKey | None = None
    term: Annotated[int, Meta(ge=CUTOFF)] = 0
    fields: Fields = ""
    arrived_ms: Timestamp = 0
    topic: Topic = ""

    @classmethod
    def of(cls, message: Message, sequence: int, term: int = 0, arrived_ms: int = 0) -> "Record":
        """The record of a message with a number; without a key it has no arrival, and no term but REPEATED."""
        key = message.key or None
        return cls(sequence, message.id, message.msg, key, term, message.fields, arrived_ms, message.topic)


@dataclass(frozen=True, slots=True)
class PackedRecords(abc.Sequence[Record]):
    """The messages of a packed batch as records with consecutive numbers, from `first` on.

    Attributes:
        term, arrived_ms: if the batch has keys, the term in which they were decided, and when they arrived; a key
            counts from the time in its id if that is later.
    """

    first: int
    packed: Packed
    term: int = 0
    arrived_ms: int = 0

    @property
    def arrivals(self) -> list[int]:
        """The `arrived_ms` of each record: the batch's time of arrival if the record's id is older than that, else 0.

        An idempotency key counts from its arrival, so that time must be stored wherever the id does not tell it.
        """
        if not self.arrived_ms:
            return [0] * len(self)
        bound = first_id(self.arrived_ms)
        return [self.arrived_ms if message_id < bound else 0 for message_id in self.packed.columns.ids]

    @property
    def key_time_bounds(self) -> tuple[int, int]:
        """The earliest and the latest time from which a key counts."""
        message_ids = self.packed.columns.ids
        return max(time_ms(min(message_ids)), self.arrived_ms), max(time_ms(max(message_ids)), self.arrived_ms)

    def __len__(self) -> int:
        return len(self.packed)

    def __iter__(self) -> abc.Iterator[Record]:
        return map(self._record, self.packed, itertools.count(self.first))

    @overload
    def __getitem__(self, index: int) -> Record: ...
    @overload
    def __getitem__(self, index: slice) -> tuple[Record, ...]: ...
    def __getitem__(self, index: int | slice) -> Record | tuple[Record, ...]:
        numbers = range(self.first, self.first + len(self))
        if isinstance(index, slice):
            return tuple(map(self._record, self.packed[index], numbers[index]))
        return self._record(self.packed[index], numbers[index])

    def _record(self, message: Message, sequence: int) -> Record:
        is_late = self.arrived_ms and time_ms(message.id) < self.arrived_ms
        return Record.of(message, sequence, self.term, self.arrived_ms if is_late else 0)


class Join(WireRequest, frozen=True, kw_only=True):
    """Tells a logging node that `node` is not in sync and wants to join. Answered by ReplicaState.

    Attributes:
        node, incarnation: the sender.
        in_sync: the in-sync set of the sender. While it is in none: the other members of its last one, with the highest
            term that it has seen.
        vector: the complete version vector of its journal, or the next part of it; the last part has fewer than
            VECTOR_ENTRIES.
        wants_records: the receiver shall send the records that this vector lacks; set for one listed replica at a time,
            and for all replicas while none is listed.
        can_serve: it can serve clients once it is listed: its storage is open and has room, and a registry answers it.
    """

    node: Name
    incarnation: Incarnation
    in_sync: InSyncSet
    vector: Vector
    wants_records: bool
    can_serve: bool


class Heartbeat(WireRequest, frozen=True, kw_only=True):
    """Tells a member of the same in-sync set the replication progress of the sender. Answered by ReplicaState.

    Attributes:
        node, incarnation: the sender.
        in_sync: the in-sync set of the sender.
        vector: the complete version vector until the receiver has answered one; then only the entries that changed
            since the sender started.
        whole: the vector is complete.
        pending: the records beyond `vector` that the sender is committing.
        watermark: the sequence up to which the sender's own records are on the disk of each member of its in-sync set.
        wants_watermark: reads wait at the sender; the receiver shall send its own watermark as soon as it increases.
    """

    node: Name
    incarnation: Incarnation
    in_sync: InSyncSet
    vector: Vector
    pending: Vector
    watermark: Sequence
    wants_watermark: bool = False
    whole: bool = False


class ReplicaState(WireReply, frozen=True, kw_only=True):
    """The state of a logging node, in answer to Join or Heartbeat; fields as there.

    `ready` is true while it serves clients. Only the answer to a Join has the `lineage`. `unmet_nodes` are the peers
    that did not answer when its log was begun, until it meets one of them. They are not among `missing_nodes`.
    """

    node: Name
    incarnation: Incarnation
    ready: bool
    can_serve: bool
    in_sync: InSyncSet
    vector: Vector
    pending: Vector
    watermark: Sequence
    lineage: Lineage | None = None
    unmet_nodes: Annotated[tuple[Name, ...], Meta(max_length=MEMBERS)] | UnsetType = UNSET


class Replicate(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to store the records of one origin in (after, upto]. Answered by Replicated.

    A sequence in that range without a record was removed by retention or erased.

    The receiver accepts the records if it has everything up to `after`, and ignores duplicates. The sender continues
    from the `upto` of the reply.

    Attributes:
        node, incarnation: the sender.
        term: the term of the sender's in-sync set; 0 if it is in none.
        origin, after, upto: the range of origin sequences.
        records: the records of the range, in ascending order.
        watermark: as in Heartbeat.
        packed: instead of `records`, a message for each number of the range.
        keys, key_term, arrived_ms: the key of each packed message if they have keys; see PackedRecords.
        topic, runs: of the packed messages; see Packed.
    """

    node: Name
    incarnation: Incarnation
    term: Term
    origin: Incarnation
    after: Sequence
    upto: Sequence
    records: Annotated[tuple[Record, ...], Meta(max_length=PAGE_MESSAGES)]
    watermark: Sequence
    packed: Packed | None = None
    keys: PackedKeys = ()
    key_term: Term = 0
    arrived_ms: Timestamp = 0
    topic: Topic = ""
    runs: TopicCounts = ()

    @property
    def all_records(self) -> abc.Sequence[Record]:
        """The records, packed or not."""
        if not self.packed:
            return self.records
        packed = self.packed.with_keys(self.keys).in_topic(self.topic, self.runs)
        return PackedRecords(self.after + 1, packed, self.key_term, self.arrived_ms)

    def __post_init__(self) -> None:
        """Raise InvalidMessageError if the fields of a packed batch contradict the range or each other."""
        if self.packed and (self.records or len(self.packed) != self.upto - self.after):
            raise InvalidMessageError("Replicate: packed must have a message for each number, and records none")
        if not self.keys and (self.key_term or self.arrived_ms):
            raise InvalidMessageError("Replicate: key_term and arrived_ms need keys")
        check_packed_keys(self.packed, self.keys, self.topic, self.runs)


class Replicated(WireReply, frozen=True, kw_only=True):
    """Confirms that the records of `origin` up to `upto` are on the disk of `node`.

    `in_sync` is the receiver's in-sync set if its term is above the term of the request, or equal and the sender is not
    a member, else nil. A sender that is not a member is fenced, and nothing was stored.
    """

    node: Name
    incarnation: Incarnation
    term: Term
    origin: Incarnation
    upto: Sequence
    in_sync: InSyncSet | None = None


class Renew(WireRequest, frozen=True, kw_only=True):
    """Renews the lease of a logging node at a registry. Answered by Renewed.

    Attributes:
        node, incarnation: the sender.
        registry: the random number of the registry's start, from its last answer; 0 if unknown. A renewal with another
            number does not count, because it may have waited in a queue since before that start.
        in_sync: the in-sync set of `node`, or the last one that it was a member of.
        ready: it serves clients.
        lineage: that of its log; None while it can neither serve nor found a set.
    """

    node: Name
    incarnation: Incarnation
    registry: Incarnation
    in_sync: InSyncSet
    ready: bool
    wire: Wire = UNSET
    lineage: Lineage | None = None


class Fence(WireRequest, frozen=True, kw_only=True):
    """Asks a registry to remove members from the in-sync set; `node` must be a listed member. Answered by Renewed."""

    node: Name
    incarnation: Incarnation
    targets: Annotated[tuple[Identity, ...], Meta(max_length=MEMBERS)]


class Admit(WireRequest, frozen=True, kw_only=True):
    """Asks a registry to add `joiner` to the in-sync set, or to list it. Answered by Renewed.

    First, a listed member asks for a joiner that has nearly caught up: it is added, and confirms records, but is not
    listed. Then the joiner asks for itself, when it has all records from before it was added in term `since`: it is
    listed.
    """

    node: Name
    incarnation: Incarnation
    joiner: Identity
    since: Term = 0


class Bootstrap(WireRequest, frozen=True, kw_only=True):
    """Asks a registry to install a new in-sync set, if the last one is gone or contested. Answered by Renewed.

    `term` is the highest term that any of the `members` has seen; all `members` have the same records. `lineage` is
    the one that the new set would have.
    """

    node: Name
    incarnation: Incarnation
    term: Term
    members: Annotated[tuple[Identity, ...], Meta(max_length=MEMBERS)]
    lineage: Lineage | None = None


class Standing(enum.StrEnum):
    """The standing of a logging node at a registry."""

    STARTING = "starting"  # the registry itself has just started: nothing was done
    LISTED = "listed"  # a listed member of the in-sync set: lookups return it to clients
    JOINING = "joining"  # a member that confirms records, and is not listed yet
    OUTSIDE = "outside"  # not a member: it was fenced, or has not joined


class Renewed(WireReply, frozen=True, kw_only=True):
    """The registry's answer to a logging node.

    Attributes:
        registry: a random number that the registry draws at each start.
        standing: the standing of the node that asked.
        in_sync: the current in-sync set.
        live: host:port of its listed members that serve clients and whose leases have not lapsed.
        contested: a running replica that the set has passed over outranks its members, and may found another set.
    """

    registry: Incarnation
    standing: Standing
    in_sync: InSyncSet
    live: Annotated[tuple[Name, ...], Meta(max_length=MEMBERS)]
    contested: bool = False


RegistryRequest = Renew | Fence | Admit | Bootstrap  # what logging nodes ask the registries


class Digest(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for digests of its journal by hour, up to the id `until`. Answered by Digested."""

    from_hour: Annotated[int, Meta(ge=0)]
    until: MessageId


class HourDigest(NamedTuple):
    """The digest of one hour of a journal: hour since 1970 (by id), number of messages, sum of their checksums."""

    hour: int
    messages: int
    digest: int


class Digested(WireReply, frozen=True, kw_only=True):
    """The digests of the first PAGE_MESSAGES hours in which a journal has any message."""

    hours: Annotated[tuple[HourDigest, ...], Meta(max_length=PAGE_MESSAGES)]


class ListEntries(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for the messages in its journal with an id in (after, until]. Answered by Page."""

    after: Cursor
    until: MessageId


class ListErasures(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for the erasures in its journal with an id above `after`. Answered by ListedErasures."""

    after: Cursor


class ListedErasures(WireReply, frozen=True, kw_only=True):
    """The next erasure records in the order of their ids; none at the end."""

    records: Annotated[tuple[Record, ...], Meta(max_length=PAGE_MESSAGES)]


class Verify(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to compare its journal up to `until` with the others and repair it. Answered by Verified."""

    until: MessageId


class Verified(WireReply, frozen=True, kw_only=True):
    """A journal after its repair.

    The copies are replicated, so a record that several nodes lacked counts as repaired only at the first.

    Attributes:
        messages: the number of clients' messages.
        digest: the sum of the checksums of all messages, those of internal topics included.
        repaired: the number of messages and erasures that were copied.
    """

    node: Name
    messages: int
    digest: int
    repaired: int
