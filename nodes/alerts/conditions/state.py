"""The stored state of an alert rule's condition, from which another evaluator can continue.

The terms (group, burst, silence, unreported) are explained in this package's `__init__.py`.
"""

import hashlib
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec
from msgspec import Struct

from common.alerts.notifications import LINES, Notification, TextSources, Values
from common.alerts.rules import Group, Rule, RuleEntry, RuleKind
from common.topics import Topics
from nodes.alerts.conditions.time_range_sets import Span

GROUPS = 100_000  # limit on the groups of a rule
SOURCES = 2  # ids that are kept for each group, so that one erasure does not drop its values
TOO_MANY_GROUPS = f"it has over {GROUPS:,} groups; divide them among rules, such as with host=web-*"


class MatchRange(NamedTuple):
    """The number of matches in a range of time, and the ids of some."""

    messages: int
    ids: tuple[str, ...]
    from_ms: int
    to_ms: int

    @classmethod
    def without_matches(cls, from_ms: int, to_ms: int) -> "MatchRange":
        """Make a range for a notification that reports only a time, such as that of a silence or a cluster problem."""
        return cls(messages=0, ids=(), from_ms=from_ms, to_ms=to_ms)


class Sighting(NamedTuple):
    """An observation of matches dated far in the past, which may come from an import; see `live_or_backfill.py`.

    Attributes:
        dated_ms: the timestamp of the newest one.
        from_ms, to_ms: they arrived between these times.
        is_lone: they are the first such matches since a sign of life, and look like a single heartbeat.
    """

    dated_ms: int
    from_ms: int
    to_ms: int
    is_lone: bool


class GroupState(Struct, array_like=True):
    """A group that has something to report, is in a cooldown, fires, or is watched.

    It is stored as an array, so a new field goes last, and no field is removed.

    Attributes:
        has_unreported: it has matches, a burst or a silence that must be reported, also if that has ended.
        count, ids, from_ms, to_ms: the matches that no notification covers yet; `unreported` returns them together.
        event_id: deduplicates the notification of an unreported burst or silence, whose id is derived from it.
        fired_ms: when its cooldown began.
        is_firing: its condition holds, whatever receivers were told.
        since_ms: the end of the last window of its burst, or the time from which its silence counts.
        sources: the ids of its latest known matches, which tell whether its values were erased.
        latest, values: the matches and the computed columns of its last window that fired.
        ending: the matches that its resolution reports.
        dated_ms, lag_ms: the own time of its last match, and by how much its matches arrive after their own times.
            With windows, they are the StoredShipper for which its burst waits.
        bursts: the steps whose windows have fired.
        unfinished: the announced steps that no `ending` has counted.
        held_until_ms: unused. It keeps the later items of stored states in their places.
        text_sources: the messages that `values` quote.
        sighting: for an absence, its old matches that do not count as a sign of life yet.
        told_as: the values under which it began to fire, if an upgrade has changed them since.
        period_ms: the usual time between its signs of life; 0 if that is unknown.
    """

    group: Group
    count: int = 0
    ids: tuple[str, ...] = ()
    from_ms: int = 0
    to_ms: int = 0
    event_id: str = ""
    fired_ms: int = 0
    is_firing: bool = False
    since_ms: int = 0
    sources: tuple[str, ...] = ()
    has_unreported: bool = False
    latest: MatchRange | None = None
    values: Values = ()
    ending: MatchRange | None = None
    dated_ms: int = 0
    lag_ms: int = 0
    bursts: list[Span] = []
    unfinished: list[Span] = []
    held_until_ms: int = 0
    text_sources: TextSources = ()
    sighting: Sighting | None = None
    told_as: Group = ()
    period_ms: int = 0

    @property
    def unreported(self) -> MatchRange:
        return MatchRange(self.count, self.ids, self.from_ms, self.to_ms)

    def gather(self, matches: MatchRange) -> None:
        """Add matches to those that the next notification of this group reports."""
        self.from_ms = min(self.from_ms, matches.from_ms) if self.has_unreported else matches.from_ms
        self.to_ms = max(self.to_ms, matches.to_ms) if self.has_unreported else matches.to_ms
        self.count += matches.messages
        self.ids = (*self.ids, *matches.ids)[:LINES]
        self.has_unreported = True

    def gather_event(self, matches: MatchRange, began_ms: int) -> None:
        """Note a burst or a silence as unreported. Every evaluator that finds it gives it the same `began_ms`."""
        self.event_id = digest(self.event_id if self.has_unreported else "", began_ms, self.group)
        self.gather(matches)

    def clear_unreported(self) -> None:
        self.has_unreported = False
        self.count = 0
        self.ids = ()

    def add_sources(self, ids: tuple[str, ...]) -> None:
        if self.group:
            self.sources = tuple(dict.fromkeys((*self.sources, *ids)))[-SOURCES:]


class StoredShipper(NamedTuple):
    """The timestamp of a shipper's newest match, and how late its matches arrive; see `shipper_lateness_estimates`."""

    newest_ms: int
    late_ms: int


class StoredWindows(Struct, omit_defaults=True):
    """The windows that a successor must query.

    Attributes:
        stale: the steps whose windows have new matches.
        read_ms: all matches that arrived before this time were observed.
        paused_ms, resumed_ms: the last window before an outage of ours, and the end of the shippers' time to retry.
        front: the slowest shipper of the whole rule. A rule that fires for an empty window waits for it.
        filling: the own times of the newest matches of the late windows that are not full yet.
    """

    stale: list[Span] = []
    read_ms: int = 0
    paused_ms: int = 0
    resumed_ms: int = 0
    front: StoredShipper | None = None
    filling: list[int] = []


class StoredKinds(Struct, omit_defaults=True):
    """What a rule for new kinds of messages knows beyond the log. It has no texts.

    Attributes:
        last_ms: by the digest of a group and a form, the time of its latest message.
        is_complete: `last_ms` has all forms that the rule knew at its position.
        unnamed, unnamed_kinds: the matches of the new kinds that the next summary only counts, and their number.
        before_edit_ms: like `last_ms`, for the forms that the rule knew before an edit, and that the log has lost.
        crowded_out: if `last_ms` is complete except for some senders, their digests.
        own_ms: the times, or 0, that replace some of `last_ms`; see `migrations/wordless_digests.py`.
    """

    last_ms: dict[str, int] = {}
    is_complete: bool = False
    unnamed: MatchRange | None = None
    unnamed_kinds: int = 0
    before_edit_ms: dict[str, int] = {}
    crowded_out: tuple[str, ...] = ()
    own_ms: dict[str, int] = {}


class StoredRegressions(Struct, omit_defaults=True):
    """What a rule knows of resolved kinds; see `resolved_error_regressions.py`.

    Attributes:
        since_ms: when the rule began to watch for them.
        reported: by the digest of each known resolution, whether its kind was reported as back. For a rule that is
            grouped by environment, a blank and the digest of each reported environment follow in further keys.
        unchecked: the own times of the matches that were not compared with the marks yet.
    """

    since_ms: int
    reported: dict[str, bool] = {}
    unchecked: Span | None = None


class ConditionState(Struct, omit_defaults=True):
    """What the evaluator stores of a rule beside its position.

    Attributes:
        kind, by, topics, condition: of the rule to which the rest belongs; see `condition_id`.
        checked_ms: the condition was evaluated up to this time; 0 in a new state.
        is_partial: `groups` lacks some that had a match shortly before `checked_ms`; the log has them.
        is_waiting: an absence has only the group (), which stands for the whole rule until a group has a match.
        is_edited: the rule is new or changed, and the log has yet to tell which groups it covers.
        has_dropped: receivers have yet to be told which groups that change has dropped.
        retirements: the times of those that were applied, by version. None is later than the evaluator's clock.
        closing: notifications that are not queued yet: the last ones of dropped groups, and those of new kinds.
        kinds, regressions: only for a rule that reports new kinds.
        digested_ms: the time from which the next digest reports.
        release: the version whose spelling the values of the groups have; see `group_renaming_on_upgrade.py`.
        hosts: for a status rule, the `since` of each host's last known join, by its address.
    """

    kind: RuleKind = RuleKind.ANY
    by: tuple[str, ...] = ()
    topics: Topics = None
    condition: str = ""
    groups: list[GroupState] = []
    windows: StoredWindows = msgspec.field(default_factory=StoredWindows)
    checked_ms: int = 0
    is_partial: bool = False
    is_waiting: bool = False
    is_edited: bool = False
    has_dropped: bool = False
    retirements: dict[str, int] = {}
    closing: list[Notification] = []
    kinds: StoredKinds | None = None
    regressions: StoredRegressions | None = None
    release: str = ""
    digested_ms: int = 0
    hosts: dict[str, int] = {}

    @property
    def holders(self) -> list[GroupState | Notification]:
        """The groups and the queued notifications, which are all that may hold values from messages."""
        return [*self.groups, *self.closing]

    @property
    def has_reported_all(self) -> bool:
        """True if the matches that it has observed are all in notifications, and have no further effect."""
        if self.kind is not RuleKind.ANY or self.kinds:
            return False
        return not self.closing and not any(group.has_unreported for group in self.groups)


def condition_id(entry: RuleEntry, rule: Rule) -> str:
    """A digest of all that a state depends on. An any-match rule keeps its state when its query changes."""
    # The revision gives new ids to a rule that is changed back. Otherwise its notifications count as repeats.
    search = entry.original.search if entry.original else rule.search
    searched = None if rule.kind is RuleKind.ANY else (search, rule.above, rule.window_ms, entry.revision)
    return digest(entry.origin, rule.kind, rule.by, rule.topics, searched)


def sources(holders: Iterable[GroupState | Notification]) -> Iterator[tuple[Group, str]]:
    """Yield the ids of the messages that stored values come from, so that the caller can check for erasures.

    `holders` are group states and queued notifications. An id that backs a group's values comes with that group, as in
    `(("web-1",), id)`. Two other sorts of id come with the empty group: that of a message which a computed text such as
    `last(error)` quotes, and one match of each firing window, whose erasure makes the rule evaluate that window again.
    """
    for holder in holders:
        for source in holder.sources if holder.group else ():
            yield holder.group, source
        for _, source in holder.text_sources:
            yield (), source
        if isinstance(holder, GroupState) and holder.is_firing and holder.latest:
            for source in holder.latest.ids[-1:]:
                yield (), source


def digest(*parts: object, characters: int = 12) -> str:
    """A hash of some values, which is the same in every process."""
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:characters]
