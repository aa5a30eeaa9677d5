"""The bodies of requests and responses of `/v1/alerts`. The descriptions appear in the OpenAPI document."""

from typing import Annotated, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from common.alerts.notifications import Occasion
from common.alerts.rules import Severity
from common.query.pipelines.column_types import Cell
from facade.query.schema import Hint

Change = Literal["created", "changed", "unchanged"]
Duration = Annotated[str, Meta(examples=["5m"])] | float  # a text such as 1h30m, or seconds
Scalar = str | int | float | bool
GroupValues = Annotated[dict[str, str | None], Meta(description="The value of each dimension of `by`")]
GroupRequest = Annotated[
    dict[str, Scalar | None], Meta(description="A value for each dimension of `by`", examples=[{"host": "web-1"}])
]
CaveatText = Annotated[str, Meta(description="What its table has skipped or approximated, in words")]
SuggestedQuery = Annotated[str, Meta(description="The query that was probably meant, ready to store")]
SkippedValues = Annotated[
    dict[str, int], Meta(description="By column: values that were not numbers, in the last window")
]
Values = Annotated[dict[str, Cell], Meta(description="The computed columns of the group's row")]


class AlertRequest(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"lasting": "for"}):
    """A rule. Without `window`, `absent`, `new`, `changes` and `status`, it fires for every match."""

    query: (
        Annotated[
            str,
            Meta(
                description="A search, or a table query with `stats`; `changes` and `status` need none",
                examples=["level>=error"],
            ),
        ]
        | UnsetType
    ) = UNSET
    notify: Annotated[str | list[str], Meta(description="Names of configured destinations; a rule needs one")] = ""
    by: Annotated[str | list[str] | None, Meta(description="Each group of these dimensions fires by itself")] = None
    cooldown: Annotated[Duration | None, Meta(description="The minimum time between notifications of a group")] = None
    above: Annotated[int | None, Meta(description="Fire when a window has more matches than this")] = None
    window: Annotated[Duration | None, Meta(description="With `above` or `stats`: the length of the windows")] = None
    absent: Annotated[Duration | None, Meta(description="Fire when nothing has matched for this time")] = None
    topic: Annotated[str | list[str] | None, Meta(description="Only these topics: a list, or with commas")] = None
    every: Annotated[Duration | None, Meta(description="The time between the ends of two windows")] = None
    remind: Annotated[Duration | None, Meta(description="Report a group again while it fires, this often")] = None
    severity: Annotated[str | None, Meta(description="critical, error, warning or info", examples=["error"])] = None
    labels: Annotated[dict[str, Scalar] | None, Meta(description="Passed on to the destinations")] = None
    runbook: Annotated[str | None, Meta(description="The URL of instructions for whoever is notified")] = None
    title: Annotated[str | None, Meta(description="The heading for people, with placeholders such as `{count}`")] = None
    delay: Annotated[Duration | None, Meta(description="With `window` or `absent`: how late records may arrive")] = None
    lasting: Annotated[Duration | None, Meta(description="With `window`: fire and resolve only after this time")] = None
    new: Annotated[Duration | None, Meta(description="Fire for each kind of message not seen for this time")] = None
    changes: Annotated[str | None, Meta(description="Send a daily digest of changes at this time, as in 08:00")] = None
    tz: Annotated[str | None, Meta(description="With `changes`: the zone of that time; by default UTC")] = None
    status: Annotated[Duration | None, Meta(description="Fire for each status problem that lasts this long")] = None
    skip_down_hosts: Annotated[bool | None, Meta(description="With `absent`: skip hosts reported as down")] = None


class MuteRequest(Struct, frozen=True, forbid_unknown_fields=True, rename={"duration": "for"}):
    """For how long nothing is sent about a rule, or about one of its groups."""

    duration: Annotated[Duration, Meta(description="A duration from now; `0s` ends a mute")]
    group: Annotated[GroupRequest | None, Meta(description="Only this group, instead of the whole rule")] = None


class RetireRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """The group that a rule stops watching."""

    group: GroupRequest


class AlertGroup(Struct, frozen=True):
    """A group that fires."""

    group: GroupValues
    since: Annotated[str | None, Meta(description="When it began to fire")]
    values: Values
    link: Annotated[str, Meta(description="Its messages in the web UI, relative to the UI's address")]
    title: Annotated[str, Meta(description="The rule's title for it, if all placeholders are known")] | UnsetType = (
        UNSET
    )


class AlertMute(Struct, frozen=True):
    """The mute of one group."""

    group: GroupValues
    until: Annotated[str, Meta(description="When it ends")]
    muted_by: Annotated[str, Meta(description="The token or user that muted it")] | UnsetType = UNSET


class AlertRetirement(Struct, frozen=True):
    """The last retirement of one group."""

    group: GroupValues
    retired: Annotated[str, Meta(description="When it was retired")]
    retired_by: Annotated[str, Meta(description="The token or user that retired it")] | UnsetType = UNSET


class AlertSender(Struct, frozen=True, rename={"is_overdue": "overdue"}):
    """A group of an absence rule."""

    group: GroupValues
    last_seen: Annotated[str, Meta(description="The time of its last match")]
    is_overdue: Annotated[bool, Meta(description="That is longer ago than the rule allows")]


class AlertSenderList(Struct, frozen=True):
    """Some groups of an absence rule."""

    count: Annotated[int, Meta(description="The number of all of them")]
    groups: Annotated[list[AlertSender], Meta(description="Up to 100 of them")]


class AlertSenders(Struct, frozen=True, kw_only=True, rename={"since": "from", "is_complete": "complete"}):
    """The groups that have had a match within the duration of an absence rule, or in the week before."""

    since: Annotated[str, Meta(description="How far back the log was searched")]
    is_complete: Annotated[bool, Meta(description="False if the search was cut short, so that groups may be missing")]
    watched: Annotated[AlertSenderList, Meta(description="The rule fires when they are overdue; longest silent first")]
    stopped: Annotated[
        AlertSenderList, Meta(description="Overdue before the rule began; not watched until they return")
    ]
    unwatched: Annotated[AlertSenderList, Meta(description="Not overdue, but watched only from their next match on")]


class AlertDelivery(Struct, frozen=True):
    """A notification at one destination."""

    destination: Annotated[str, Meta(description="The name of the destination")]
    state: Annotated[Literal["delivered", "pending", "failed"], Meta(description="`pending` ones are retried")]
    attempts: Annotated[int, Meta(description="The number of attempts so far")]
    error: Annotated[str | None, Meta(description="Why the last attempt failed")]


class AlertNotification(Struct, frozen=True, kw_only=True, rename={"since": "from", "until": "to"}):
    """An entry in the history of a rule."""

    id: Annotated[str, Meta(description="The same in every delivery")]
    time: Annotated[str, Meta(description="When it was made")]
    occasion: Annotated[Occasion, Meta(description="Why it was sent")]
    group: GroupValues
    values: Values
    count: Annotated[int, Meta(description="The number of matches that it reports; for a digest, of changes")]
    ids: Annotated[list[str], Meta(description="The ids of up to five of them")]
    since: Annotated[str, Meta(description="The start of the time range that it is about")]
    until: Annotated[str, Meta(description="The end of that range")]
    link: Annotated[str, Meta(description="Its matches in the web UI, relative to the UI's address")]
    deliveries: Annotated[list[AlertDelivery], Meta(description="Its state at each destination")]


class Alert(Struct, frozen=True, kw_only=True, rename={"lasting": "for"}):
    """A rule and its state."""

    name: Annotated[str, Meta(description="The name of the rule")]
    kind: Annotated[
        Literal["any", "above", "absent"], Meta(description="See also `computed`, `new`, `changes`, `status`")
    ]
    computed: Annotated[bool, Meta(description="True if its query has stats; it then fires for any row")]
    query: Annotated[str, Meta(description="Its search or table query")]
    notify: Annotated[list[str], Meta(description="The names of its destinations")]
    by: Annotated[list[str], Meta(description="The dimensions of its groups")]
    cooldown: Annotated[str | None, Meta(description="The minimum time between notifications of a group")]
    above: Annotated[int | None, Meta(description="The threshold")]
    window: Annotated[str | None, Meta(description="The length of the windows")]
    absent: Annotated[str | None, Meta(description="The time without a match after which it fires")]
    topic: Annotated[list[str] | None, Meta(description="The topics that it reads; null for all")]
    every: Annotated[str | None, Meta(description="The time between the ends of two windows, if it was given")]
    remind: Annotated[str | None, Meta(description="How often a group is reported again while it fires")]
    severity: Annotated[Severity | None, Meta(description="How urgent its notifications are")]
    labels: Annotated[dict[str, str], Meta(description="Passed on to the destinations")]
    runbook: Annotated[str | None, Meta(description="The URL of instructions for whoever is notified")]
    title: Annotated[str, Meta(description="The heading for people, with its placeholders")] | UnsetType = UNSET
    delay: Annotated[str | None, Meta(description="How late records may arrive; null if the rule learns that")]
    lasting: Annotated[str | None, Meta(description="How long its condition must last before it fires or resolves")]
    new: Annotated[str | None, Meta(description="It fires for any kind of message not seen for this time")]
    skip_down_hosts: Annotated[bool, Meta(description="Present if it skips hosts that are down")] | UnsetType = UNSET
    changes: Annotated[str, Meta(description="For a digest: the time of day at which it is due")] | UnsetType = UNSET
    tz: Annotated[str, Meta(description="For a digest: the zone of that time")] | UnsetType = UNSET
    status: Annotated[str, Meta(description="For a status rule: how long a problem must last")] | UnsetType = UNSET
    state: Annotated[
        Literal["ok", "firing", "muted", "unknown"], Meta(description="`unknown` unless a node has evaluated it")
    ]
    muted_until: Annotated[str | None, Meta(description="When its mute ends")]
    muted_groups: Annotated[list[AlertMute], Meta(description="The groups that have a mute of their own")]
    firing: Annotated[int, Meta(description="The number of its groups that fire")]
    last_fired: Annotated[str | None, Meta(description="When it last fired")]
    last_matched: Annotated[str | None, Meta(description="The time of the newest match since it has had this query")]
    lag_s: Annotated[float, Meta(description="For how many seconds it has not been at the end of the log")]
    behind: Annotated[int, Meta(description="The records that it has not read; 0 for a token that is limited")]
    pending: Annotated[int, Meta(description="Its deliveries that are being retried")]
    failed: Annotated[int, Meta(description="Its deliveries that were given up")]
    missed: Annotated[str | None, Meta(description="When retention last removed records that it had not read")]
    error: Annotated[str | None, Meta(description="Why it is not evaluated, or why a delivery is pending")]
    warning: Annotated[str, Meta(description="What may keep it quiet by mistake, in words")] | UnsetType = UNSET
    suggestion: SuggestedQuery | UnsetType = UNSET
    skipped: SkippedValues | UnsetType = UNSET
    approximate: Annotated[list[str], Meta(description="The columns that may not be exact")] | UnsetType = UNSET
    unmatched: Annotated[int, Meta(description="The messages that did not fit a stage")] | UnsetType = UNSET
    changed_by: Annotated[str, Meta(description="The token or user that last changed it")] | UnsetType = UNSET
    changed: Annotated[str, Meta(description="When that token or user changed it")] | UnsetType = UNSET
    muted_by: Annotated[str, Meta(description="The token or user that muted it")] | UnsetType = UNSET
    etag: Annotated[str, Meta(description="Identifies its settings, for `If-Match`")] = ""
    history: Annotated[list[AlertNotification], Meta(description="The newest first; only in a GET")] | UnsetType = UNSET
    groups: Annotated[list[AlertGroup], Meta(description="Up to 1,000 that fire; only in a GET")] | UnsetType = UNSET
    retired_groups: Annotated[list[AlertRetirement], Meta(description="Of the last week; in a GET")] | UnsetType = UNSET
    stopped: Annotated[AlertSenderList, Meta(description="Overdue, but not watched; in a GET")] | UnsetType = UNSET
    hint: Annotated[str, Meta(description="Why a muted or retired group may be mistyped")] | UnsetType = UNSET
    change: Annotated[Change, Meta(description="What a PUT has done")] | UnsetType = UNSET


class AlertDestination(Struct, frozen=True):
    """A destination in the configuration of this server."""

    name: Annotated[str, Meta(description="Its name in `[notify]`")]
    kind: Annotated[str, Meta(description="The kind of service, such as `webhook`")]


class AlertList(Struct, frozen=True):
    """The rules that a token may see."""

    alerts: Annotated[list[Alert], Meta(description="The rules by name, without their history")]
    destinations: Annotated[list[AlertDestination], Meta(description="What rules may notify")]
    evaluator: Annotated[str | None, Meta(description="host:port of the messages node that evaluates the rules")]


class AlertTest(Struct, frozen=True):
    """The outcome of a test notification."""

    deliveries: Annotated[list[AlertDelivery], Meta(description="One attempt at each destination")]


class AlertFiring(Struct, frozen=True, kw_only=True, rename={"since": "from", "until": "to"}):
    """A time for which a group would have fired."""

    since: Annotated[str, Meta(description="When it would have fired")]
    until: Annotated[str | None, Meta(description="When that would have ended; null if it would still fire")]
    group: GroupValues
    values: Values
    worst: Annotated[dict[str, float], Meta(description="The worst value of each column that has a threshold")]


class AlertPreview(Struct, frozen=True, rename={"since": "from", "until": "to", "is_approximate": "approximate"}):
    """When a rule would have fired in the last day."""

    notifications: Annotated[int, Meta(description="How often it would have fired; resolutions are not counted")]
    matches: Annotated[int, Meta(description="The number of matching messages")]
    since: Annotated[str, Meta(description="The start of the range: a day ago, or later if the search took too long")]
    until: Annotated[str, Meta(description="Its end, which is now")]
    is_approximate: Annotated[bool, Meta(description="`notifications` is an estimate")]
    firings: Annotated[list[AlertFiring], Meta(description="The last 100, the oldest first")]
    senders: Annotated[AlertSenders, Meta(description="With `absent`: the groups that it watches")] | UnsetType = UNSET
    hint: Hint | UnsetType = UNSET
    warning: CaveatText | UnsetType = UNSET
    suggestion: SuggestedQuery | UnsetType = UNSET
