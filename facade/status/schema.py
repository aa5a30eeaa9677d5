"""The status of the cluster in `/v1/cluster`. The texts of the fields appear in the description of the API."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType, field

Reachability = Literal["up", "suspect", "down"]

Address = Annotated[str, Meta(description="host:port")]


class ServerStatus(Struct, frozen=True, kw_only=True):
    """A registry, a messages node or a server."""

    address: Address
    status: Annotated[
        Reachability,
        Meta(
            description="`suspect`: it failed to answer a recent request and is tried last; `down`: it does not answer"
        ),
    ]
    since: Annotated[str, Meta(description="Start of the current status, as observed by this server (RFC 3339)")]
    version: Annotated[str, Meta(description="Version of the program; empty if unknown")] = ""
    round_trip_ms: Annotated[
        float | None, Meta(description="Milliseconds until its latest answer; null: it does not answer")
    ] = None
    lease_age_s: Annotated[
        float | None,
        Meta(description="Seconds since the last renewal of its lease, which is due each second; null: never"),
    ] = None


class NodeStatus(ServerStatus, frozen=True, kw_only=True):
    """A logging node: what it reports, and what this server observed."""

    state: Annotated[str, Meta(description="What it reports: starting, joining, ready or leaving; else down")]
    listed: Annotated[bool, Meta(description="A registry lists it, so that it gets requests")]
    reason: Annotated[str, Meta(description="Why it is not ready or cannot write; empty if there is no reason")] = ""
    cluster_id: Annotated[str, Meta(description="Id of its cluster; empty if it is down or has none yet")] = ""
    term: Annotated[int, Meta(description="Term of its in-sync set: each change of the set raises it")] = 0
    in_sync: Annotated[
        list[str],
        Meta(description="Listed nodes that confirm a record before it is acknowledged, including itself (host:port)"),
    ] = field(default_factory=list)
    missing_nodes: Annotated[
        list[str], Meta(description="Nodes that may have acknowledged messages which it lacks, after all were down")
    ] = field(default_factory=list)
    unconfirmed: Annotated[int, Meta(description="Records that it accepted and another node has not confirmed")] = 0
    started: Annotated[str, Meta(description="Start of its process (RFC 3339); empty if it does not answer")] = ""
    served: Annotated[int, Meta(description="Requests from this server that it answered")] = 0
    errors: Annotated[int, Meta(description="Requests from this server that it did not answer, or refused")] = 0
    p50_ms: Annotated[float | None, Meta(description="Median of its last 1,000 latencies, in ms; null: none")] = None
    p99_ms: Annotated[float | None, Meta(description="99th percentile of these latencies, in ms; null: none")] = None
    total: Annotated[int, Meta(description="Requests from all servers that it answered since its start")] = 0
    member: Annotated[str, Meta(description="host:port of the Hazelcast member that it started")] = ""
    members: Annotated[int, Meta(description="Number of Hazelcast members that it sees")] = 0
    messages: Annotated[int, Meta(description="Messages on its disk")] = 0
    journal_bytes: Annotated[int, Meta(description="Size of its journal in bytes, segments included")] = 0
    key_bytes: Annotated[int | None, Meta(description="The part that idempotency keys take; null: unknown")] = None
    erasure_bytes: Annotated[int | None, Meta(description="The part that erasures take; null: unknown")] = None
    segments: Annotated[int, Meta(description="Number of its segment files")] = 0
    sealed_messages: Annotated[int, Meta(description="Messages in these segments")] = 0
    synced: Annotated[str, Meta(description="Last flush of its journal to disk (RFC 3339)")] = ""
    clock_ahead_s: Annotated[
        float | None,
        Meta(description="Seconds by which its clock is ahead of that of this server, or behind if < 0; null: unknown"),
    ] = None
    free_bytes: Annotated[int | None, Meta(description="Free space that its journal may use; null: unknown")] = None
    full_in_s: Annotated[
        int | None,
        Meta(
            description="Seconds until that disk is full if messages arrive as in the last day; null: it does not fill"
        ),
    ] = None


class MemberStatus(Struct, frozen=True, kw_only=True):
    """A Hazelcast member, as the logging nodes see it."""

    address: Address
    uuid: Annotated[str, Meta(description="Its UUID; empty if no node sees it")]
    node: Annotated[str, Meta(description="Logging node that started it (host:port); empty if unknown")]
    partitions: Annotated[int, Meta(description="Partitions of the map that it owns; other members have copies")]
    seen_by: Annotated[list[str], Meta(description="Logging nodes that see it (host:port)")]
    entries: Annotated[int | None, Meta(description="Messages in the partitions that it owns; null: unknown")] = None


class HazelcastStatus(Struct, frozen=True, kw_only=True):
    """The Hazelcast map: the newest messages that fit its memory budget. The journals make them durable."""

    partitions: Annotated[int, Meta(description="Number of all partitions of the map")]
    entries: Annotated[int | None, Meta(description="Messages in the map; null: unknown")]
    members: list[MemberStatus]
    messages: Annotated[int, Meta(description="Messages in the topic `default`, which the map holds")] = 0
    feeder: Annotated[str, Meta(description="Logging node that feeds the map (host:port); empty if none does")] = ""
    summary: Annotated[str, Meta(description="Such as `10 of 10 messages in the map`; empty if unknown")] = ""


class TopicStatus(Struct, frozen=True, kw_only=True):
    """A topic. Its settings are those in force: each limit is the most generous one that any host has."""

    name: Annotated[str, Meta(description="Its name")]
    messages: Annotated[int, Meta(description="Number of its messages")]
    bytes: Annotated[int, Meta(description="Its size in bytes on one node, archive included")]
    oldest: Annotated[str, Meta(description="Time of its oldest message (RFC 3339); empty if it has none")]
    declared: Annotated[bool, Meta(description="The configuration of some host has it; false: it is only stored")]
    retention_days: Annotated[float, Meta(description="Days after which a message is removed; 0: never")]
    retention_gb: Annotated[float, Meta(description="GB above which the oldest messages are removed; 0: off")]
    erasable: Annotated[bool, Meta(description="Its messages can be erased")]


class LogStatus(Struct, frozen=True, kw_only=True):
    """The log as a whole: its size, its retention, and its last backup."""

    messages: Annotated[int, Meta(description="Messages in all topics")]
    bytes: Annotated[int, Meta(description="Their size in bytes on one node, archive included")]
    retention_days: Annotated[float, Meta(description="The age limit in the topic `default`; 0: none")]
    retention_gb: Annotated[float, Meta(description="The size limit in the topic `default`; 0: none")]
    backup_age_s: Annotated[
        int | None, Meta(description="Seconds since the last whole backup of a node that answers; null: none is known")
    ]
    unlisted_files: Annotated[
        int, Meta(description="Files that nodes keep for a repair, and that reads and erasures do not reach")
    ] = 0
    set_aside_folders: Annotated[
        int, Meta(description="Folders that restores and repairs have set aside, and that erasures do not reach")
    ] = 0
    folders_in_doubt: Annotated[
        int, Meta(description="Data folders that may be copies, and write nothing to the archive until they take over")
    ] = 0


class StatusEvent(Struct, frozen=True, kw_only=True):
    """A change of the cluster."""

    time: Annotated[str, Meta(description="When this server noticed the change (RFC 3339)")]
    kind: Annotated[
        Literal[
            "node-up",
            "node-down",
            "node-suspect",
            "node-changed",
            "member-joined",
            "member-left",
            "partitions-moved",
            "retry-burst",
            "registry-up",
            "registry-down",
            "replica-fenced",
            "replica-in-sync",
            "safe",
            "not-safe",
        ],
        Meta(description="Kind of change"),
    ]
    subject: Annotated[str, Meta(description="host:port of the process that changed; empty for the whole cluster")]
    text: Annotated[str, Meta(description="One sentence that describes the change")]


class RequestRateSample(Struct, frozen=True, kw_only=True):
    """The requests for messages that this server answered in one second."""

    time: Annotated[str, Meta(description="End of the second (RFC 3339)")]
    requests_per_s: Annotated[float, Meta(description="Requests per second")]
    p50_ms: Annotated[float | None, Meta(description="Median latency, in milliseconds; null: no requests")]
    p99_ms: Annotated[float | None, Meta(description="99th percentile of latency, in milliseconds; null: no requests")]


class RequestRateHistory(Struct, frozen=True, kw_only=True):
    """The request rate in the last five minutes."""

    samples: Annotated[list[RequestRateSample], Meta(description="One sample for each second, the oldest first")]


class RunningQuery(Struct, frozen=True, kw_only=True):
    """A query that this server has not answered yet."""

    seconds: Annotated[float, Meta(description="How long it has run")]
    client: Annotated[str, Meta(description="The name of its token or user, or else its address")]
    route: Annotated[str, Meta(description="The route that was requested, such as `/v1/table`")]
    query: Annotated[str, Meta(description="The first 500 characters of its text")]


class ClusterStatus(Struct, frozen=True, kw_only=True):
    """The status of the cluster, as one server sees it."""

    safe: Annotated[
        bool,
        Meta(description="Any two logging nodes may die without loss: all are in sync, and their settings agree"),
    ]
    one_copy: Annotated[
        bool,
        Meta(description="`threefold serve` runs the cluster on one host, which is healthy; `safe` is false then"),
    ] = False
    reason: Annotated[str, Meta(description="Why the cluster is safe or not")]
    cluster_id: Annotated[str, Meta(description="Id of the cluster; empty if no logging node reports one")] = ""
    time: Annotated[str, Meta(description="When the status was collected (RFC 3339)")]
    engine: Annotated[str, Meta(description="`hazelcast`, or `embedded` without a Hazelcast map; empty if unknown")]
    registries: list[ServerStatus]
    facades: list[ServerStatus]
    messages_nodes: list[ServerStatus]
    logging_nodes: list[NodeStatus]
    topics: (
        Annotated[list[TopicStatus], Meta(description="Absent unless topics are declared or stored")] | UnsetType
    ) = UNSET
    log: Annotated[LogStatus, Meta(description="Absent if no logging node answers")] | UnsetType = UNSET
    hazelcast: HazelcastStatus
    traffic: RequestRateSample
    warnings: Annotated[
        list[str],
        Meta(
            description="What needs attention though the cluster may be safe, each one sentence: clocks, disks, "
            "Hazelcast members, unprotected interfaces, settings that differ, calls of another cluster"
        ),
    ]
    events: Annotated[list[StatusEvent], Meta(description="The last 200 events, the newest first")]
    queries: (
        Annotated[list[RunningQuery], Meta(description="Up to 20 that have run for over 1 s; absent if there is none")]
        | UnsetType
    ) = UNSET
