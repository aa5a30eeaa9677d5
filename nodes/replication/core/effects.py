"""Defines the settings of the replication core, and the effects that it returns.

The core does no I/O. Instead it returns *effects*: plain values, such as `Send` or `Commit`, that tell the runtime what
to do. The docstring of each effect names the method of `Core` to which the runtime reports the result.
"""

import enum
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass

from msgspec import Struct

from common.protocol.codec import Reply, Request
from common.protocol.log_message import Vector
from common.protocol.replication import InSyncSet, Lineage, RegistryRequest
from common.protocol.requests_and_replies import LEASE_S, RENEWAL_S
from nodes.storage.value_types import NO_ABSENCES, Absences, Range

Token = Hashable  # identifies a waiting request at the runtime


@dataclass(frozen=True, slots=True)
class Settings:
    """Times in seconds, and limits.

    Attributes:
        confirm_s, confirm_max_s: a member that leaves a request unanswered for longer is fenced: the first if its
            answers are quick (a commit takes about a millisecond), at most the second if they are slow.
        slow_commit_s: while the own commits take longer, a member gets several times their duration instead.
        confirm_ceiling_s: the limit on that time.
        usual_max_s: a member whose answers usually take longer is fenced, unless this replica is as slow.
        join_confirm_s: a joiner whose answers take longer is not admitted, unless the members are as slow.
        heartbeat_s: interval of renewals, and of heartbeats to a peer.
        lease_s: how long a registry lists a replica after a renewal.
        registry_s: timeout for the answer of a registry.
        retry_s: interval of a joiner's requests to the same peer.
        assemble_s: how long the founders of a set wait for members of earlier sets, which may have more records.
        gather_s: how long they wait for others that will soon be able to found it with them.
        source_s: a joiner that gets none of the records it lacks for this long asks another replica for them.
        contest_s: how long joiners try to reach the members of a contested set before they found another one.
        watermark_s: the longest delay of a watermark that a reader waits for, in case a Replicate carries it.
        pause_s: after this time without a new watermark, a heartbeat carries it, because no Replicate may follow. A
            member is asked for its vector at most this often while a repeated message waits for it.
        standstill_s: a tick that is later than this means that the process stood still.
        suspend_s: after a standstill of this length others may have fenced this replica: it accepts, acknowledges and
            shows nothing before a registry, or every member, has answered.
        stuck_s: a suspension or a commit that lasts longer makes no progress, unless recent commits were slow too.
        hold_down_s, hold_down_max_s: how long a fenced replica waits before it is admitted again: the first time, and
            at most; the wait doubles with each fence within a minute.
        join_lag: records that a joiner may lack when it is admitted.
        max_in_flight: the most unanswered Replicate messages to one peer.
        batch_records, batch_bytes: limits of one Replicate; the bytes count texts and fields only. Its answer shows
            that the receiver lives, so it must not take long on a busy machine.
        commit_records, commit_bytes: limits of one commit, so that none holds the disk for long.
        pending_bytes: bytes of texts and fields that wait for confirmations; above it, appends are refused.
        min_in_sync: nothing is accepted or acknowledged while fewer replicas are listed.
        newcomer: this replica was added to a running cluster. While neither it nor a reachable replica has ever been in
            a set, it waits for all configured replicas, however long that takes.
    """

    confirm_s: float = 0.25
    confirm_max_s: float = 2.0
    usual_max_s: float = 0.5
    join_confirm_s: float = 0.1
    heartbeat_s: float = RENEWAL_S
    lease_s: float = LEASE_S
    registry_s: float = 0.5
    retry_s: float = 0.2
    assemble_s: float = 10.0
    gather_s: float = 1.0
    source_s: float = 5.0
    contest_s: float = 5.0
    watermark_s: float = 0.001
    pause_s: float = 0.025
    standstill_s: float = 0.15
    suspend_s: float = 0.25
    stuck_s: float = 1.0
    hold_down_s: float = 0.5
    hold_down_max_s: float = 16.0
    join_lag: int = 2_000
    max_in_flight: int = 4
    batch_records: int = 1_000
    batch_bytes: int = 524_288
    commit_records: int = 1_000
    commit_bytes: int = 1_048_576
    pending_bytes: int = 67_108_864
    min_in_sync: int = 1
    newcomer: bool = False
    slow_commit_s: float = 0.1
    confirm_ceiling_s: float = 60.0


class Send(Struct, frozen=True):
    """Send a request to a peer; pass its answer, or None for none, to `Core.answered` with the number."""

    address: str
    number: int
    message: Request


class AnswerPeer(Struct, frozen=True):
    """Answer the request of a peer that the token identifies."""

    token: Token
    message: Reply


class Commit(Struct, frozen=True):
    """Store the ranges and the in-sync set, if any, in one flushed transaction; then call `Core.committed`.

    A `lineage` must be stored before the set, together with the `absences`.
    """

    ranges: tuple[Range, ...]
    in_sync: InSyncSet | None
    lineage: Lineage | None = None
    absences: Absences = NO_ABSENCES


class LoadRecords(Struct, frozen=True):
    """Read the records of one origin in (after, upto], as many as fit one Replicate; then call `Core.loaded`."""

    address: str
    origin: int
    after: int
    upto: int


class FindKeys(Struct, frozen=True):
    """Look up the claims of some idempotency keys; then call `Core.keys_found`."""

    keys: Sequence[str]


class Forward(Struct, frozen=True):
    """Tell the caller to split an append with idempotency keys among the replicas that own the keys.

    `places` maps the address of each owner to the indexes of its messages. `owners` are all the listed replicas, from
    which those were chosen.
    """

    token: Token
    places: Mapping[str, Sequence[int]]
    owners: tuple[str, ...] = ()


class AskRegistries(Struct, frozen=True):
    """Send a request to the registries, a Renew to each of them; pass the answer to `Core.registry_answered`."""

    message: RegistryRequest


class NewIncarnation(Struct, frozen=True):
    """Draw an incarnation and commit it; then call `Core.begin_incarnation`."""


class AppendOutcome(enum.Enum):
    """How an append ended."""

    STORED = "stored"  # on the disk of each in-sync replica
    REFUSED = "refused"  # certainly nothing was stored
    CONFLICT = "conflict"  # nothing was stored, because each message is in `conflicts`
    UNKNOWN = "unknown"  # the message may be stored


class FinishAppend(Struct, frozen=True):
    """Report the outcome of an append to its caller.

    Attributes:
        token: identifies the append.
        origin, upto: the origin of the records, and the sequence number of the last one.
        vector: replaces `origin` and `upto` for an append with repeats, whose records may be of several origins.
        stored_as, conflicts: for keyed messages, as in Appended.
        reason: why they are not stored.
    """

    token: Token
    outcome: AppendOutcome
    origin: int = 0
    upto: int = 0
    stored_as: Sequence[str] = ()
    conflicts: Sequence[int] = ()
    reason: str = ""
    vector: Vector = ()


Effect = Send | AnswerPeer | Commit | LoadRecords | FindKeys | Forward | AskRegistries | NewIncarnation | FinishAppend
