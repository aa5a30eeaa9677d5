"""The messages with which a messages node evaluates alert rules, and with which facades ask it about them."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from common.alerts.notifications import LINES, Notification
from common.alerts.rules import MOST_RULES, Group, RuleName
from common.protocol import codec
from common.protocol.log_message import MessageId, Vector
from common.protocol.read_position import PositionText
from common.protocol.requests_and_replies import (
    LOG,
    Name,
    Reason,
    Ticket,
    Timestamp,
    WireReply,
    WireRequest,
)
from common.protocol.search import FieldName, Search
from common.protocol.status_diagnosis import Diagnosis
from common.query.grouping.group_by_dimensions import DIMENSIONS
from common.query.pipelines.column_types import Cell
from common.topics import Topics

WATCHES = 200  # limit on the searches of one Match
JOINED = 3  # limit on the further positions of one Watch
REPORTED_COLUMNS = 8  # limit on the columns of each caveat of a rule, so that those of all rules fit into one report
LISTED_GROUPS = 1_000  # limit on the firing groups that a report lists


class Watch(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A search of the messages that were stored after a position.

    Attributes:
        by, step_ms: the matches are tallied by these dimensions, and by steps of their own time; 0 for one step.
        groups: the limit on the groups in one reply. Further ones share the group ().
        also: further positions, whose messages count as read.
        until: a position at which it ends. What `position` has beyond it is left out of `next`.
        needs_ids: if False, a node may leave out the `ids` of the tallies, so that more of them fit into a reply.
        knows_details: asks for `has_details`. A node of the previous release also needs it to give kinds their details.
    """

    position: PositionText
    search: Search
    topics: Topics = None
    by: Annotated[tuple[FieldName, ...], Meta(max_length=DIMENSIONS)] = ()
    step_ms: Timestamp = 0
    groups: Annotated[int, Meta(ge=1)] = 1_000
    also: Annotated[tuple[PositionText, ...], Meta(max_length=JOINED)] = ()
    until: PositionText | None = None
    needs_ids: bool = True
    knows_details: bool = False


class MatchTally(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The matches of one group in one step: their number, the ids of the first ones, and the bounds of their times."""

    group: Group = ()
    messages: Annotated[int, Meta(ge=1)]
    ids: Annotated[tuple[MessageId, ...], Meta(max_length=LINES)] = ()
    has_details: bool = False  # Repeats `Watch.knows_details`. Only an evaluator of the previous release reads it.
    first_ms: Timestamp
    last_ms: Timestamp


class Watched(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of one Watch.

    Attributes:
        tallies: of all matches between its position and `next`. Groups beyond the limit share the group ().
        behind: the number of records, of any topic, that the node has beyond `next`, up to `until`.
        missing: the number of records up to `until` that the node does not have.
        truncated: as in Arrived.
        error: why the search cannot be evaluated; `next` is then its own position.
    """

    next: PositionText
    tallies: tuple[MatchTally, ...] = ()
    behind: Annotated[int, Meta(ge=0)] = 0
    missing: Annotated[int, Meta(ge=0)] = 0
    truncated: bool = False
    error: Reason = ""


class Match(WireRequest, frozen=True, kw_only=True):
    """Asks a logging node to evaluate many searches in one pass over new messages. Answered by Matched.

    Attributes:
        session, ticket: as in Read.
    """

    SUBJECT = LOG
    SCANS = True

    watches: Annotated[tuple[Watch, ...], Meta(min_length=1, max_length=WATCHES)]
    session: Vector = ()
    ticket: Ticket = 0


class Matched(WireReply, frozen=True, kw_only=True):
    """A result for each Watch. Those that have reached the same records have the same `next`; else as Arrived."""

    results: Annotated[tuple[Watched, ...], Meta(max_length=WATCHES)]
    node: Name
    took_ms: float = 0.0
    vector: Vector = ()


class InspectAlerts(WireRequest, frozen=True, kw_only=True):
    """Asks a messages node for the state of the rules; only a `name` gets its history. Answered by AlertReport."""

    SUBJECT = "alerts"

    name: Annotated[str, Meta(max_length=64)] = ""


class SendTest(WireRequest, frozen=True, kw_only=True):
    """Asks a messages node to send one test notification to each destination of a rule. Answered by SentTest."""

    name: RuleName


class ShareDiagnosis(WireRequest, frozen=True, kw_only=True):
    """Tells a messages node that `wants_diagnoses` what a facade's status says. Answered by DiagnosisShared."""

    diagnosis: Diagnosis


class DiagnosisShared(WireReply, frozen=True, kw_only=True):
    """Confirms a ShareDiagnosis."""


class Delivery(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A notification at one destination; `error` is that of the last attempt."""

    destination: str
    state: Literal["delivered", "pending", "failed"]
    attempts: int = 0
    error: Reason = ""


class Notified(Struct, frozen=True, kw_only=True):
    """An entry in the history of a rule. `by` has the dimensions of its group."""

    notification: Notification
    deliveries: tuple[Delivery, ...]
    by: tuple[str, ...] = ()


class FiringGroup(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A group that fires, since when, and the other columns of its latest row."""

    group: Group = ()
    since_ms: Timestamp = 0
    values: tuple[tuple[str, Cell], ...] = ()


class RuleCaveats(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The Caveats of the last window of a rule that had matches. `warning` has them in words."""

    warning: Reason = ""
    skipped: dict[str, int] = {}
    approximate: tuple[str, ...] = ()
    unmatched: int = 0


class RuleReport(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of a rule.

    Attributes:
        firing: the number of its groups that are above their threshold, absent, or in a cooldown.
        last_matched_ms: the time of the newest match that has arrived for its present query; 0 if none is known.
        lag_s, behind: for how long it has not been at the end of the log, and by how many records.
        pending, failed: its deliveries that are being retried after an error, and those that were given up.
        hidden_pending, hidden_failed: how many of them are about its earlier topics; a limited token may not see these.
        missed_ms: when retention last removed records that it had not read; 0 for never.
        error: why it cannot be evaluated, or the error of its oldest pending delivery.
        is_broken: it cannot be evaluated, so `error` is not about a destination.
        still_runs: it is broken only in part, as when it has reached a limit on its groups or kinds.
        history: its last notifications, the newest first.
        groups: up to LISTED_GROUPS of those that fire. Like `history`, only for the rule that the request names.
    """

    name: RuleName
    firing: int = 0
    last_fired_ms: Timestamp = 0
    last_matched_ms: Timestamp = 0
    lag_s: float = 0.0
    behind: int = 0
    pending: int = 0
    failed: int = 0
    hidden_pending: int = 0
    hidden_failed: int = 0
    missed_ms: Timestamp = 0
    error: Reason = ""
    is_broken: bool = False
    still_runs: bool = False
    caveats: RuleCaveats | None = None
    history: tuple[Notified, ...] = ()
    groups: tuple[FiringGroup, ...] = ()
    revision: str = ""  # of the RuleEntry to whose topics and dimensions the groups belong


class AlertReport(WireReply, frozen=True, kw_only=True):
    """The rules as a messages node sees them; none unless it `is_evaluating`. `problem` concerns all of them.

    Attributes:
        heartbeat_error: why the evaluator's last heartbeat failed. Unlike a problem, it causes no failover.
        store_error: why its commits fail. It sends notifications all the same, and a successor may repeat them.
        clock_ms, median_ms: the clock of its host, and the time by which it evaluates.
        wants_diagnoses: it evaluates a status rule, so facades must send it ShareDiagnosis.
    """

    node: Name
    is_evaluating: bool
    rules: Annotated[tuple[RuleReport, ...], Meta(max_length=2 * MOST_RULES)] = ()
    problem: Reason = ""
    heartbeat_error: Reason = ""
    store_error: Reason = ""
    clock_ms: Timestamp = 0
    median_ms: Timestamp = 0
    wants_diagnoses: bool = False


class SentTest(WireReply, frozen=True, kw_only=True):
    """The outcome of one attempt at each destination."""

    deliveries: tuple[Delivery, ...]


codec.register(Match, Matched, InspectAlerts, AlertReport, SendTest, SentTest, ShareDiagnosis, DiagnosisShared)
