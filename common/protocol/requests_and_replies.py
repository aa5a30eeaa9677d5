"""Defines the base classes of all requests and replies, and the messages that store, read and erase log entries.

`common.protocol.replication` has the messages of replication. A feature defines its own on the same base classes, as
`common.query.protocol` and `common.alerts.evaluator_protocol` do. `common.protocol.codec` encodes and decodes them all.

Decoding checks all types and limits, so a received message is valid. Constructors do not repeat those checks, which
would cost 3 us for each record of a batch. They check only the rules that annotations cannot express, such as those
that involve two fields or the length of a text in bytes, and raise InvalidMessageError.
"""

import enum
from collections.abc import Sequence
from typing import Annotated, ClassVar

from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import Cause, InvalidMessageError
from common.protocol.log_message import MESSAGE_BYTES, Cursor, Message, MessageId, Text, Vector, text_bytes
from common.protocol.packed_batch import Packed, TopicCounts
from common.protocol.read_position import PositionText
from common.protocol.search import NO_SEARCH, Search
from common.telemetry.request_context import RequestContext
from common.topics import Topic, Topics

OLDEST_WIRE = 4  # the lowest version of the protocol that is accepted; it stands in each frame
WIRE = 7  # the version that the processes of a cluster speak with each other

RENEWAL_S = 1.0  # interval between two renewals
LEASE_S = 3.0  # three renewals: one may be late, and a dead process is listed no longer than this

MEMBERS = 100  # limit on the replicas in an in-sync set
PAGE_MESSAGES = 1_000  # limit on the messages of one page; facades serve other requests after each page
ERASED_AT_ONCE = 100  # A node erases so many messages in one commit. It may divide a larger request.
READ_IDS = 30  # limit on the ids of one Read; so many of the largest messages fit REPLY_BYTES
HOLD_S = 30.0  # time limit of a node for a request without a ticket, whose client may have left long ago
PENDING_S = 0.6  # a node answers PENDING after this wait for a request with a ticket; well within a facade's attempt
TAIL_S = 1.0  # duration of the long poll of a Tail when there are no new messages
SCANNERS = 8  # limit on the nodes for which one scan is cut
CUT_ROUNDS = 4  # limit on the cuts in a reply, for each of these nodes
PAGE_BYTES = 1_048_576  # limit on the texts and fields of one page; a page ends after the message that reaches it
REQUEST_BYTES = 1_048_576  # limit on one frame to a server; fits a batch of PAGE_MESSAGES
# The limit on the texts and fields in a list of messages. With ids and keys, it stays below REQUEST_BYTES.
LIST_BYTES = 524_288
REPLY_BYTES = 4_194_304  # limit on one frame to a client: PAGE_BYTES, one more message, 128 bytes for each message

Name = Annotated[str, Meta(min_length=1, max_length=64)]
# This release neither sends nor reads it. The previous one sends it, and a request with an unknown field is refused.
Wire = Annotated[int, Meta(ge=OLDEST_WIRE)] | UnsetType
Milliseconds = Annotated[float, Meta(ge=0)]  # the time that a node took for a request
Timestamp = Annotated[int, Meta(ge=0, lt=2**48)]  # milliseconds since 1970, as in an id
# A random number that all attempts of one request share, so that a node can answer PENDING and resume; 0 for none.
Ticket = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Scanners = Annotated[int, Meta(ge=0, le=SCANNERS)]
Cuts = Annotated[tuple[MessageId, ...], Meta(max_length=CUT_ROUNDS * SCANNERS)]
# Messages that did not fit a stage of the search: their number up to each of some cursors, from the one before it on.
# The cursor "" is the end of the request's range.
Unmatched = Annotated[tuple[tuple[Cursor, Annotated[int, Meta(ge=0)]], ...], Meta(max_length=PAGE_MESSAGES + 2)]
ClusterIdText = Annotated[str, Meta(pattern=r"^[0-9a-z.]{0,64}\Z")]  # empty: the process has none yet
PackedKeys = Annotated[tuple[str, ...], Meta(max_length=PAGE_MESSAGES)]  # see `check_packed_keys`
LOG = "log"  # see `WireRequest.SUBJECT`
NOT_ERASABLE = "erasure is not allowed"  # begins the reason of a refused Erase
REASON_CHARACTERS = 1_000  # two sentences with a path and an address; `failure` cuts longer ones
Reason = Annotated[str, Meta(max_length=REASON_CHARACTERS)]


class WireMessage(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="type", tag=str.lower):
    """The base of all messages. A request with an unknown field is refused, because the field may be a condition.

    Attributes:
        v: the protocol version; 0 outside of a frame.
        context: the context of the client request that caused this one; unset outside of a frame.
        cluster_id: the sender's id, in a request and in a Failure with the code FOREIGN; see `common.cluster`.
            Probes and other programs may leave it out.

    Only `common.protocol.codec` sets `v` and `context`.
    """

    v: int = 0
    context: RequestContext | UnsetType | None = UNSET
    cluster_id: ClusterIdText | UnsetType = UNSET


class WireRequest(WireMessage, frozen=True, kw_only=True, omit_defaults=True):
    """The base of all requests. Its class attributes tell the transports how to treat a type that they do not know.

    Attributes:
        SUBJECT: LOG if a client reads or changes the log with it, or else the name of the feature that it asks about.
            Requests that keep the cluster running have none.
        SCANS: it may scan many messages, so it must not take the sockets of quick requests.
    """

    SUBJECT: ClassVar[str] = ""
    SCANS: ClassVar[bool] = False


class WireReply(WireMessage, frozen=True, kw_only=True, forbid_unknown_fields=False):
    """The base of all replies. Unknown fields are ignored, so that a later version can add information.

    Attributes:
        missing_nodes: in a logging node's answer to a read, and in its state: the nodes that may have acknowledged
            messages which its log lacks. It is unset if the log is complete.
        is_isolated: in such an answer: the node has restarted without them, and has met no other node since.
    """

    missing_nodes: Annotated[tuple[Name, ...], Meta(max_length=MEMBERS)] | UnsetType = UNSET
    is_isolated: bool | UnsetType = UNSET


class Ping(WireRequest, frozen=True, kw_only=True):
    """Asks any server what it is and whether it can serve. Answered by Status.

    Attributes:
        session: a logging node that is ready answers BEHIND if it lacks any of this vector.
    """

    session: Vector = ()


class Lookup(WireRequest, frozen=True, kw_only=True):
    """Asks the registry for the values under `name`. Answered by LookupResult."""

    name: Name


class Register(WireRequest, frozen=True, kw_only=True):
    """Registers `address` for the service `name` at a registry, or renews its lease. Answered by LeaseGranted.

    Logging nodes use `common.protocol.replication.Renew` instead.

    The sender repeats it every RENEWAL_S.
    """

    name: Name
    address: Name
    wire: Wire = UNSET


class Deregister(WireRequest, frozen=True, kw_only=True):
    """Removes the registration of `address` for the service `name` at a registry. Answered by LeaseGranted."""

    name: Name
    address: Name


class Append(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to store messages, each exactly once. Answered by Appended when all are stored.

    An entry whose id the lookup finds stored, merged or erased is confirmed without a new record, and its key is
    neither checked nor claimed. If the lookup fails, as while the archive is away, the reply is STARTING.

    Attributes:
        entries: the messages with their ids. A message with an idempotency key is stored under the id of the first
            message with this key, and is not stored if that message has another content.
        forwarded: another logging node forwards the request, because the receiver decides about its key.
        contexts: the request context of each message, if the batch has messages of several client requests.
        arrived_ms: the time from which the idempotency keys count; 0: the times in the ids.
        packed, keys: a batch instead of `entries`, and the key of each of its messages if they have keys.
        owners: in a forwarded request, the listed replicas among which the sender has found the owner of the keys.
        fresh: the sender has made all ids itself, so only its own retry can repeat them. Other ids are looked up.
        ticket: as in BaseScan.
        topic: of the packed batch. Each of the `entries` has its own. A node accepts undeclared topics.
        runs: instead of `topic`, for a packed batch of several topics; see `Packed.topic_counts`.
    """

    SUBJECT = LOG

    entries: Annotated[tuple[Message, ...], Meta(max_length=PAGE_MESSAGES)]
    forwarded: bool = False
    contexts: Annotated[tuple[RequestContext, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    arrived_ms: Timestamp = 0
    packed: Packed | None = None
    fresh: bool = False
    ticket: Ticket = 0
    keys: PackedKeys = ()
    owners: Annotated[tuple[Name, ...], Meta(max_length=MEMBERS)] = ()
    topic: Topic = ""
    runs: TopicCounts = ()

    @property
    def messages(self) -> Sequence[Message]:
        """The messages, packed or not."""
        return self.packed.with_keys(self.keys).in_topic(self.topic, self.runs) if self.packed else self.entries

    @property
    def topics_written(self) -> set[str]:
        if self.packed:
            return {topic for topic, _ in self.runs} or {self.topic}
        return {entry.topic for entry in self.entries}

    @property
    def is_batch(self) -> bool:
        """True if a client sent these messages together; False for single posts, also if they share this request."""
        return len(self.packed or self.entries) > 1 and not self.contexts

    def __post_init__(self) -> None:
        """Check the rules that the field types cannot express, and raise InvalidMessageError if one is broken."""
        if self.packed and self.entries:
            raise InvalidMessageError("Append: give either entries or packed")
        check_packed_keys(self.packed, self.keys, self.topic, self.runs)
        if self.contexts and len(self.contexts) != len(self.entries):
            raise InvalidMessageError(f"Append: {len(self.contexts)} contexts for {len(self.entries)} entries")
        for entry in self.entries:
            if not entry.msg.isascii() and text_bytes(entry.msg) > MESSAGE_BYTES:
                raise InvalidMessageError(f"Append: msg is over {MESSAGE_BYTES} bytes of UTF-8")
            if entry.key and entry.key.rpartition(" ")[0] != entry.topic:
                raise InvalidMessageError("Append: a key must have the prefix of its message's topic, and no other")


def check_packed_keys(packed: Packed | None, keys: Sequence[str], topic: str = "", runs: TopicCounts = ()) -> None:
    """Raise InvalidMessageError unless the fields that accompany a packed batch are consistent with it.

    `keys` has one idempotency key for each message. `runs` has (topic, number of messages) pairs for a batch of several
    topics, and cannot be combined with `keys` or `topic`. Without a batch, all three must be empty.
    """
    if runs and (keys or topic or not packed or sum(count for _, count in runs) != len(packed)):
        raise InvalidMessageError("runs must add up to the messages of packed, and exclude keys and topic")
    if (keys or topic) and not packed:
        raise InvalidMessageError(f"{'keys' if keys else 'topic'} needs packed")
    if keys and packed:
        packed.check_keys(keys, topic)


class Erase(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to erase messages in all journals. Answered by Erased.

    If one of them is in a topic that is not erasable, none is erased, and the refusal has the cause
    NOT_ERASABLE. A request without any id only asks whether its `topics` may be erased in bulk.

    Attributes:
        id: one message.
        ids: the messages of a bulk erasure.
        session, ticket, topics: as in BaseScan.
    """

    SUBJECT = LOG

    id: Cursor = ""
    ids: Annotated[tuple[MessageId, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    session: Vector = ()
    ticket: Ticket = 0
    topics: Topics = None

    @property
    def is_bulk(self) -> bool:
        """False for the erasure of one `id`."""
        return bool(self.ids) or not self.id


class Forget(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to remove the messages of an internal topic that a position covers. Answered by Erased.

    In the reply, `known` is false if there was nothing to remove.
    """

    SUBJECT = LOG

    topic: Topic
    position: PositionText
    session: Vector = ()


class FindErased(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node which of these messages it knows to be erased. Answered by FoundErased."""

    SUBJECT = LOG

    ids: Annotated[tuple[MessageId, ...], Meta(max_length=PAGE_MESSAGES)]


class BaseScan(WireRequest, frozen=True, kw_only=True):
    """Selects the messages of a scan. The type of a request names its reducer, and adds that reducer's options.

    Attributes:
        after, before: exclusive bounds of the ids; "" for no bound.
        search: only messages that match.
        session: the session vector of the client; a logging node that lacks any of it answers BEHIND.
        ticket: lets a slow node answer PENDING; the same request then waits for the same work again.
        scanners: the number of nodes among which the client would divide the scan. If it is not 0, a scan that ends at
            its deadline suggests `cuts`.
        brief: the request is a probe: it has an early deadline, so that the client gets its cuts soon.
        topics: only messages of these topics; the node answers as if no others existed.
    """

    SUBJECT = LOG
    SCANS = True

    after: Cursor = ""
    before: Cursor = ""
    search: Search = NO_SEARCH
    session: Vector = ()
    ticket: Ticket = 0
    scanners: Scanners = 0
    brief: bool = False
    topics: Topics = None

    @property
    def needs_scan(self) -> bool:
        """False if a node can look the answer up."""
        return True


class Read(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for messages in the order of their ids. Answered by Page.

    With a search, a page may be short, even empty, although `next` continues it.

    Attributes:
        limit: the largest number of messages.
        newest_first: descending order, starting at `before`.
        skips_damage: leave out damaged segments instead of failing; only in ascending order, and without a search.
        ids: look these ids up instead of reading a range. The page has all that exist, in ascending order.
    """

    after: Cursor
    limit: Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)]
    newest_first: bool = False
    skips_damage: bool = False
    ids: Annotated[tuple[MessageId, ...], Meta(max_length=READ_IDS)] = ()

    def __post_init__(self) -> None:
        if self.ids and (self.search or self.skips_damage):
            raise InvalidMessageError("Read: give ids without search and skips_damage")

    @property
    def needs_scan(self) -> bool:
        return bool(self.search)


class ReadSince(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for the messages that a position lacks, in the order of arrival. Answered by Arrived.

    Attributes:
        position: see `common.protocol.read_position`.
        limit, search, session, ticket, topics: as in Read.
        each: the answer shall have the position after each message.
    """

    SUBJECT = LOG

    position: PositionText
    limit: Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)]
    search: Search = NO_SEARCH
    session: Vector = ()
    each: bool = False
    wire: Wire = UNSET
    ticket: Ticket = 0
    topics: Topics = None


class Tail(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node for new messages, in the order in which its journal stored them. Answered by Tailed.

    A long poll: the answer is sent when there are new messages, or after TAIL_S.

    Attributes:
        journal: the name of the journal; "" if unknown. A node with another journal answers without messages, only with
            the current end of its journal.
        after: the number of the last message in that journal that the client has.
        prefetch: a position that the sender will read from next. The node may answer that read in the same reply.
        session, topics: as in BaseScan.
    """

    SUBJECT = LOG

    journal: Annotated[str, Meta(max_length=64)]
    after: Annotated[int, Meta(ge=0)]
    prefetch: PositionText = ""
    session: Vector = ()
    wire: Wire = UNSET
    topics: Topics = None


class Describe(WireRequest, frozen=True, kw_only=True):
    """Asks the messages node for a sentence about the log. Answered by Description.

    Attributes:
        session, topics: as in BaseScan.
    """

    session: Vector = ()
    topics: Topics = None


class ReadKeys(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node which messages have these idempotency keys. Answered by KeyOwners.

    Attributes:
        session: as in BaseScan.
    """

    SUBJECT = LOG

    keys: PackedKeys
    session: Vector = ()


class ReadTotal(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node how many messages there are, and which is the last. Answered by Total.

    Attributes:
        session, topics: as in BaseScan.
    """

    SUBJECT = LOG

    session: Vector = ()
    topics: Topics = None


class LookupResult(WireReply, frozen=True, kw_only=True):
    """The values under `name` at the registry: the addresses of a service, or a setting."""

    name: Name
    values: Annotated[tuple[str, ...], Meta(max_length=1_000)]


class LeaseGranted(WireReply, frozen=True, kw_only=True):
    """Confirms a lease: lookups return the address for `seconds` from now, and longer if the lease is renewed."""

    seconds: Annotated[float, Meta(ge=0)]


class Appended(WireReply, frozen=True, kw_only=True):
    """Confirms that the messages are stored, except conflicts.

    Attributes:
        node: host:port of the node that the client asked.
        stored_as: the id under which each message is stored, in the order of the request; empty if no message has an
            idempotency key, so that each is stored under its own id. It may also be empty if that is true of a packed
            batch with keys.
        conflicts: the places, from 0, of messages whose idempotency key belongs to another content; they are not
            stored, and `stored_as` names the message that owns the key.
        took_ms: milliseconds that the node took.
        vector: the incarnations that accepted the messages, and the origin sequence of the last one of each. After a
            repeated idempotency key it covers further records, which all replicas have.
        flooded: the topics of a batch whose next batches may have to wait for retention.
    """

    node: Name
    stored_as: Annotated[tuple[MessageId, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    conflicts: Annotated[tuple[Annotated[int, Meta(ge=0)], ...], Meta(max_length=PAGE_MESSAGES)] = ()
    took_ms: Milliseconds = 0.0
    vector: Vector = ()
    flooded: Annotated[tuple[Topic, ...], Meta(max_length=PAGE_MESSAGES)] = ()


class Erased(WireReply, frozen=True, kw_only=True):
    """Confirms that the messages are erased, now or earlier; `known` is false if none exists. See Appended.

    Attributes:
        unknown: those of the request's `ids` that no message has. None if it has named no message.
    """

    known: bool
    node: Name
    vector: Vector = ()
    unknown: Annotated[tuple[MessageId, ...], Meta(max_length=PAGE_MESSAGES)] | None = None


class FoundErased(WireReply, frozen=True, kw_only=True):
    """Lists those of the requested ids that were erased. Messages that retention has removed do not count."""

    ids: Annotated[tuple[MessageId, ...], Meta(max_length=PAGE_MESSAGES)]
    node: Name


class BaseScanReply(WireReply, frozen=True, kw_only=True):
    """The result of a reducer for the start of a scan's range.

    Attributes:
        next: the cursor from which to continue; None if the range was scanned to its end.
        node: host:port of the node that answers.
        vector: the version vector of the node at the time of the read; only entries that changed since it started.
        cuts: ids that divide the rest of the range into splits of similar work; each is the last one of its split. If
            there are CUT_ROUNDS for each of the request's `scanners`, the last split may be much longer.
        unmatched: the messages up to `next` that did not fit a stage of the search.
        is_readable: the node has checked that the comparisons and statistics can read all values up to `next`.
            None if the request has neither.
        omits_nothing: the node has checked that the search has no omission up to `next`; see
            `common.query.hints.missed_match_hints`. None if there was nothing to check.
    """

    next: Cursor | None
    node: Annotated[str, Meta(max_length=64)] = ""
    vector: Vector = ()
    cuts: Cuts = ()
    unmatched: Unmatched = ()
    is_readable: bool | None = None
    omits_nothing: bool | None = None

    @property
    def results(self) -> int:
        """The number of items that count towards a client's limit; 0 if clients read the whole range."""
        return 0


class Page(BaseScanReply, frozen=True, kw_only=True):
    """Messages in the requested order, and the milliseconds that the node took.

    `skipped` describes each damaged segment that `Read.skips_damage` has left out.
    """

    entries: Annotated[tuple[Message, ...], Meta(max_length=PAGE_MESSAGES)]
    node: Name
    took_ms: Milliseconds = 0.0
    skipped: Annotated[
        tuple[Annotated[str, Meta(max_length=REASON_CHARACTERS)], ...], Meta(max_length=PAGE_MESSAGES)
    ] = ()

    @property
    def results(self) -> int:
        return len(self.entries)


class Arrived(WireReply, frozen=True, kw_only=True):
    """Messages that a position lacks.

    Attributes:
        entries: the messages; they may be few, even none, although there are `more`.
        positions: the position after each of them, if that was asked for.
        next: the position after all of them.
        more: the node has further records already.
        node, took_ms, vector: as in Page.
        truncated: retention has removed records that the position had not read.
        unmatched: the number of messages up to `next` that did not fit a stage of the search.
        removals: for internal topics, a hash that changes whenever messages are removed from them; otherwise 0.
    """

    entries: Annotated[tuple[Message, ...], Meta(max_length=PAGE_MESSAGES)]
    positions: Annotated[tuple[PositionText, ...], Meta(max_length=PAGE_MESSAGES)]
    next: PositionText
    more: bool
    node: Name
    took_ms: Milliseconds = 0.0
    vector: Vector = ()
    truncated: bool = False
    unmatched: Annotated[int, Meta(ge=0)] = 0
    removals: int = 0


class Tailed(WireReply, frozen=True, kw_only=True):
    """New messages of a journal, in the order in which it stored them.

    Attributes:
        journal: the name of the journal.
        next: the number in the journal up to which these are all messages, for the next Tail.
        more: the journal has more messages already.
        node: host:port of the node that answers.
        vector: as in Page.
        position: set if the node has answered `prefetch`. It is then the `next` of an Arrived, and `entries`, `more`,
            `positions` and `truncated` are those of that Arrived.
    """

    journal: Name
    entries: Annotated[tuple[Message, ...], Meta(max_length=PAGE_MESSAGES)]
    next: Annotated[int, Meta(ge=0)]
    more: bool
    node: Name
    vector: Vector = ()
    position: PositionText = ""
    positions: Annotated[tuple[PositionText, ...], Meta(max_length=PAGE_MESSAGES)] = ()
    truncated: bool = False


class KeyOwners(WireReply, frozen=True, kw_only=True):
    """Each requested key that is in use, with the id of its message. That message may have been erased.

    Attributes:
        vector: covers those messages, even if they are older than the node's process.
    """

    owners: Annotated[tuple[tuple[str, MessageId], ...], Meta(max_length=PAGE_MESSAGES)]
    vector: Vector = ()


class Total(WireReply, frozen=True, kw_only=True):
    """The number of messages in the log, and their highest id, which is "" if there are none."""

    messages: Annotated[int, Meta(ge=0)]
    last_id: Cursor


class Description(WireReply, frozen=True, kw_only=True):
    """What the messages node says about the log."""

    text: Text


class State(enum.StrEnum):
    """The state of a server."""

    STARTING = "starting"  # a registry that waits for renewals
    JOINING = "joining"  # it is not in sync, and catches up with the other replicas
    READY = "ready"
    LEAVING = "leaving"  # it is stopping, and finishes the requests that it has accepted


class Status(WireReply, frozen=True, kw_only=True):
    """The kind of server at an address, its state, and the number of Hazelcast members that it sees.

    Attributes:
        uptime_s: for how long a logging node has been ready without a break.
        is_in_doubt: its data folder may be a copy, so it never uploads to the archive.
        held: how many records a ready logging node has of each origin in the Ping's session.
    """

    service: Name
    state: State
    members: int = 0
    uptime_s: float | None = None
    is_in_doubt: bool = False
    held: Vector | None = None


class Code(enum.StrEnum):
    """The reason of a Failure; for all codes except FAILED and PENDING, the request was not carried out."""

    INVALID = "invalid"  # not a valid request for this server; sending it again cannot help
    UNKNOWN_NAME = "unknown-name"  # the registry has no values under this name
    OVERLOADED = "overloaded"  # too many requests in flight
    STARTING = "starting"  # not ready, for any reason
    BEHIND = "behind"  # the session vector of the client is ahead of this node
    FORBIDDEN = "forbidden"  # the sender's key belongs to another address than the request names, or was removed
    FOREIGN = "foreign"  # the request has the id of another cluster
    AHEAD = "ahead"  # the time in an id is too far ahead of the node's clock
    PENDING = "pending"  # the node is still working on a request with a ticket: send it the same request again
    FAILED = "failed"  # an error while the request was handled; it may have been carried out


class Failure(WireReply, frozen=True, kw_only=True):
    """The reply of a server that refused a request or failed.

    Attributes:
        reason: a sentence for people.
        cause: a `common.errors.Cause`, or one that a later release has added.
    """

    code: Code
    reason: Reason
    cause: Name | None = None


def failure(code: Code, reason: str, cause: Cause | None = None) -> Failure:
    """A Failure with a reason of any length, which is cut after REASON_CHARACTERS."""
    return Failure(code=code, reason=reason[:REASON_CHARACTERS], cause=cause)
