"""Defines the requests with which operators inspect and maintain a server, and the reports that answer them."""

import enum
from functools import cache
from typing import Annotated, Any, Literal, NamedTuple

from msgspec import UNSET, Meta, Struct, convert

from common import VERSION
from common.protocol.cluster_identity import Profile
from common.protocol.log_message import Cursor, MessageId
from common.protocol.requests_and_replies import LOG, LookupResult, Name, Reason, State, Wire, WireReply, WireRequest
from common.topics import Topic, TopicSettings

REPORTED_TOPICS = 1_000  # limit on the topics of a report; those that were declared once may still be stored
Count = Annotated[int, Meta(ge=0)]
REPORTED_FOLDERS = 20  # limit on the folders that a report lists as set aside
FilePath = Annotated[str, Meta(max_length=4_096)]
Since = Annotated[int, Meta(ge=0)]  # milliseconds since 1970, 0 for never


class Inspect(WireRequest, frozen=True, kw_only=True):
    """Asks any server for its status. Answered by Report within a fraction of a second; slower details are left out."""

    wire: Wire = UNSET


class ListLeases(WireRequest, frozen=True, kw_only=True):
    """Asks a registry for all registered and configured addresses. Answered by Leases."""


class Compact(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to seal and merge everything now. Answered by Compacted when the space is free."""


class Compacted(WireReply, frozen=True, kw_only=True):
    """The size of a node's journal with its segments, before and after it was compacted, and their number."""

    node: Name
    before_bytes: Count
    journal_bytes: Count
    segments: Count


class FindExcess(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node what exceeds a topic's size limit. Answered by Excess.

    Without `exact`, the node may leave most of a segment in excess.
    """

    topic: Topic = ""
    exact: bool = False


class Excess(WireReply, frozen=True, kw_only=True):
    """The id up to which a node finds the messages of a topic to be in excess; empty if none is."""

    until: Cursor = ""


LimitKey = Literal["retention_days", "retention_gb"]


class ConfirmedLimit(NamedTuple):
    """The value of one limit of a topic; 0 for no limit."""

    topic: Topic
    key: LimitKey
    value: Annotated[float, Meta(ge=0)]


class ConfirmLimits(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to let some limits count for the node `host`, which is down. Answered by Report.

    The limits count until that node answers again. The reply is FORBIDDEN if it answers now.
    """

    host: Name
    limits: Annotated[tuple[ConfirmedLimit, ...], Meta(min_length=1, max_length=REPORTED_TOPICS)]

    def __post_init__(self) -> None:
        # A value that no configuration may have could not be read back from the journal.
        for limit in self.limits:
            convert({limit.key: limit.value}, TopicSettings)


class Sealing(enum.StrEnum):
    """Whether a logging node seals records into segments."""

    ON = "on"
    OFF = "off"  # by its configuration
    OPT_IN = "opt-in"  # an earlier version made the log, and the operator has not decided
    WAITING = "waiting"  # until all nodes are known to read segments


class HazelcastMember(NamedTuple):
    """A Hazelcast member as a logging node sees it, and the number of partitions that it owns."""

    uuid: Name
    address: Name
    partitions: Count


class MapReport(Struct, frozen=True, kw_only=True):
    """What the node that feeds the Hazelcast map knows about it.

    Attributes:
        shares: the UUID of each member, and the number of messages that it owns.
        unverified_s: seconds since the map was last seen to be complete; a few when all is well.
    """

    shares: Annotated[tuple[tuple[Name, Count], ...], Meta(max_length=1_000)]
    unverified_s: Annotated[float, Meta(ge=0)]


MAP_WAIT_S = 0.5  # how long a node waits for the map before it answers FindInMap
SHOWN_CHARACTERS = 200  # of each value in FoundInMap


class FindInMap(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node what the Hazelcast map has under these ids. Answered by FoundInMap."""

    SUBJECT = LOG

    ids: Annotated[tuple[MessageId, ...], Meta(max_length=100)]


class OwnedEntry(NamedTuple):
    """The key of an entry of the map, the start of its value, and host:port of its owner; "" if that is unknown."""

    key: MessageId
    value: str
    member: str


class FoundInMap(WireReply, frozen=True, kw_only=True):
    """The entries that were found, in the order of the request. `problem` says why entries may be missing."""

    found: Annotated[tuple[OwnedEntry, ...], Meta(max_length=100)] = ()
    problem: Reason = ""


class ArchiveReport(Struct, frozen=True, kw_only=True):
    """What a logging node knows about the archive.

    Attributes:
        messages, size_bytes, copied_bytes: what the archive has, and how much of it is on the node's disk, too.
        waiting, lag_s: the number of messages that it lacks, and the seconds since it had all messages and erasures.
        requests, received_bytes: what this process has asked of the bucket since its start.
        problem: why it cannot be used, or is behind; empty if all is well.
        is_lost: the bucket was emptied or replaced after messages had moved into it.
        damaged_objects: how many of its objects the node has found damaged or missing.
        doubt: why the node only reads the archive. It is also the `problem`, unless there is another one.
    """

    messages: Count
    size_bytes: Count
    copied_bytes: Count
    waiting: Count
    lag_s: Annotated[float, Meta(ge=0)]
    requests: Count
    received_bytes: Count
    problem: Reason
    damaged_objects: Count = 0
    is_lost: bool = False
    doubt: Reason = ""


class AbsentHost(Struct, frozen=True, kw_only=True):
    """A logging node outside of the in-sync set, and the settings of one topic that count for it.

    Attributes:
        is_known: False if it has never answered, so that it counts as having no limits.
        is_confirmed: an operator has confirmed limits in its name.
    """

    address: Name
    settings: TopicSettings
    is_known: bool = True
    is_confirmed: bool = False


class TopicReport(Struct, frozen=True, kw_only=True):
    """What a logging node stores of a topic, and how its configuration declares it.

    Attributes:
        topic: its name in records.
        messages, size_bytes, oldest_ms: its messages, their size with the archive, and the time of the oldest one.
        declared: False if the node only stores it.
        retention_days, retention_gb, erasable: the settings of this node.
        problem: why the node cannot apply the limits, or "".
        in_force: the settings that the node applies, given those of all hosts.
        absent: the peers that are not in sync.
        needs_clock: the limit of age waits, because no peer has confirmed the time since the node started.
    """

    topic: Topic
    messages: Count = 0
    size_bytes: Count = 0
    oldest_ms: Since = 0
    declared: bool = True
    retention_days: Annotated[float, Meta(ge=0)] = 0.0
    retention_gb: Annotated[float, Meta(ge=0)] = 0.0
    erasable: bool = True
    problem: Reason | None = None
    in_force: TopicSettings | None = None
    absent: Annotated[tuple[AbsentHost, ...], Meta(max_length=1_000)] = ()
    needs_clock: bool = False


class Report(WireReply, frozen=True, kw_only=True):
    """The status of a server; only logging nodes set the fields from `served` on.

    Attributes:
        service, state, version: the kind of server, its state and its software version.
        since_ms: when its state last changed.
        started_ms: when its process started.
        served, failed: the number of requests since then that it answered, and that failed.
        engine: "hazelcast" or "embedded".
        own_member: host:port of the Hazelcast member that it started.
        members: the Hazelcast cluster as it sees it.
        entries: the size of the map; the last known size while the map does not answer, -1 if unknown.
        messages, journal_bytes: the number of messages in its journal, and the size of the journal.
        synced_ms: when the journal was last flushed to the disk.
        slow_flush_ms: how long a flush takes while its disk is slow; otherwise 0.
        hanging_flush_ms: for how long a flush has been waiting while its disk hangs; otherwise 0.
        term: the term of its in-sync set.
        in_sync: host:port of the listed replicas of that set, including its own; empty if it is in no set.
        unconfirmed: the number of records that it accepted and that some other replica has not confirmed.
        reason: why it is not ready or cannot write; empty if it is ready and can write.
        map: set by the node that feeds the Hazelcast map.
        key_bytes, retention_bytes: the space that idempotency keys take, and the size limit in force (0: none).
        erasure_bytes: the space that erasures take in its journal; None from other processes than logging nodes.
        segments, sealed_messages, sealed_bytes: its segments, and their share of `messages` and `journal_bytes`.
        damaged_segments: how many of them are damaged or missing.
        sealing, sealing_reason: whether it seals, and why it does not or why that fails.
        inherited: an earlier version made the log.
        archive: set if it uses an archive.
        profile: the cluster id and the settings of any server.
        topics: `default`, then each other topic that it declares or stores.
        has_alerts: it stores entries of alert rules, so the messages nodes are worth asking about them.
        has_gap_reports: it stores collectors' reports of gaps in the log, so the status should read them.
        backup_ms: when the last whole backup of its journal began.
        folder, set_aside: its data folder, and the names of the newest folders that were set aside there.
        strays, first_stray: the number of unlisted files and objects that it keeps, and the path or URL of one.
        unreadable: why it cannot read the note of the last backup or the folder of set-aside data, and what to do.
    """

    service: Name
    state: State
    version: Name = VERSION
    since_ms: Since = 0
    started_ms: Since = 0
    served: Count = 0
    failed: Count = 0
    engine: Annotated[str, Meta(max_length=64)] = ""
    own_member: Annotated[str, Meta(max_length=64)] = ""
    members: Annotated[tuple[HazelcastMember, ...], Meta(max_length=1_000)] = ()
    entries: int = -1
    messages: Count = 0
    journal_bytes: Count = 0
    synced_ms: Since = 0
    term: Count = 0
    in_sync: Annotated[tuple[Name, ...], Meta(max_length=1_000)] = ()
    unconfirmed: Count = 0
    reason: Reason = ""
    map: MapReport | None = None
    key_bytes: Count = 0
    retention_bytes: Count = 0
    segments: Count = 0
    sealed_messages: Count = 0
    sealed_bytes: Count = 0
    damaged_segments: Count = 0
    sealing: Sealing | None = None
    sealing_reason: Reason = ""
    inherited: bool = False
    archive: ArchiveReport | None = None
    profile: Profile | None = None
    topics: Annotated[tuple[TopicReport, ...], Meta(max_length=REPORTED_TOPICS)] = ()
    has_alerts: bool = False
    erasure_bytes: Count | None = None
    backup_ms: Since = 0
    folder: FilePath = ""
    set_aside: Annotated[tuple[FilePath, ...], Meta(max_length=REPORTED_FOLDERS)] = ()
    strays: Count = 0
    first_stray: FilePath = ""
    unreadable: Reason = ""
    slow_flush_ms: Count = 0
    hanging_flush_ms: Count = 0
    has_gap_reports: bool = False


HEALTH = "health"  # a logging node answers a Lookup of this name with its Health


class Health(NamedTuple):
    """The clock and the disk of a logging node.

    The numbers travel as the texts of a LookupResult.

    Attributes:
        now_ms: its clock, in milliseconds since 1970.
        free_bytes: the free space that its journal may use; -1 if unknown.
        full_s: seconds until that space is used up, if messages keep arriving as in the last day; -1 if it is not.
    """

    now_ms: int
    free_bytes: int = -1
    full_s: int = -1

    def result(self) -> LookupResult:
        """The answer to a Lookup of HEALTH."""
        return LookupResult(name=HEALTH, values=tuple(map(str, self)))

    @classmethod
    def of(cls, result: LookupResult) -> "Health":
        """The health in an answer, of which a later version may tell more; raises ValueError if it has none."""
        now_ms, *more = map(int, result.values[: len(cls._fields)])
        return cls(now_ms, *more)


# The answers to these two names are one text of JSON. For TOPIC_SETTINGS, it has the TopicSettings by topic. For
# HOST_SETTINGS, it has the node itself under "" and its peers by address; see `nodes.topics.remembered_host_settings`.
TOPIC_SETTINGS = "topic-settings"  # a logging node answers a Lookup of this name with its own topic settings
HOST_SETTINGS = "host-settings"  # a logging node answers a Lookup of this name with each host's topic settings


class LeaseInfo(NamedTuple):
    """The lease of an address at a registry.

    Attributes:
        service, address: the service, and host:port.
        listed: lookups return the address now.
        alive: the lease has not lapsed.
        configured: the address is in config.toml, so lookups return it if the service has no live lease.
        renewed_s: seconds since the last renewal; -1 if there was none.
    """

    service: Name
    address: Name
    listed: bool
    alive: bool
    configured: bool
    renewed_s: Annotated[float, Meta(ge=-1)]


class Leases(WireReply, frozen=True, kw_only=True):
    """All addresses of a registry, up to 1,000, and the Hazelcast members in its configuration."""

    leases: Annotated[tuple[LeaseInfo, ...], Meta(max_length=1_000)]
    members: Annotated[tuple[str, ...], Meta(max_length=100)]


def report(service: str, state: State, **more: Any) -> Report:
    """A Report of this process; `more` sets further fields. `since_ms` defaults to the start of the process."""
    started_ms = _started_ms()
    defaults = {"started_ms": started_ms, "since_ms": started_ms}
    return Report(service=service, state=state, **{**defaults, **more})


@cache
def _started_ms() -> int:
    import psutil  # noqa: PLC0415 (each command imports this module)

    return int(1_000 * psutil.Process().create_time())
