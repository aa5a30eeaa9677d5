"""Alert rules, and the entries of the internal topic in which facades store them."""

import enum
from typing import Annotated, Literal

from msgspec import Meta, Struct

from common.protocol.roster_exchange import HostEntry
from common.protocol.search import Search
from common.topics import ALERTS_TOPIC, Topics

TOPIC = ALERTS_TOPIC
MOST_RULES = 1_000
RULE_NAME = "[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
LATE_MS = 86_400_000  # a late record recounts its window if that has ended at most this long ago
WATCH_LOOKBACK_MS = 35 * 86_400_000  # limit on how far a new absence rule reads back; enough for monthly jobs
WATCH_GRACE_MS = 300_000  # a new absence rule reads this much more, and waits up to this long before it fires
OVERDUE_LOOKBACK_MS = 7 * 86_400_000  # how far beyond its duration the last match of a stopped sender is looked for
STEPS_PER_WINDOW = 10  # Without `every`, a threshold's window slides in this many steps, each of which costs a query.

RuleName = Annotated[str, Meta(pattern=rf"^{RULE_NAME}\Z")]
Group = tuple[str | None, ...]  # a value for each dimension of `Rule.by`; None where a message has none
Severity = Literal["critical", "error", "warning", "info"]


class RuleKind(enum.StrEnum):
    """When a rule fires."""

    ANY = "any"  # for every match
    ABOVE = "above"  # when a window has more matches than a threshold
    ABSENT = "absent"  # when nothing has matched for some time
    COMPUTED = "computed"  # for each row that a table query gives for a window, or each problem of the status
    NEW = "new"  # once for each kind of message that has not occurred for some time
    CHANGES = "changes"  # once a day, if something important has changed; its notification is a *digest*

    @property
    def has_state(self) -> bool:
        """True if a group fires until a later notification ends it. The other kinds report events."""
        return self not in (RuleKind.ANY, RuleKind.NEW, RuleKind.CHANGES)


class Rule(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A valid rule.

    Attributes:
        query, search: as the user wrote it, and as nodes evaluate it.
        topics: the topics that it reads.
        notify: the names of its destinations in `[notify]`.
        by: dimensions; each group of their values fires by itself.
        cooldown_ms: the least time between two notifications of a group.
        above, window_ms: the threshold, and the length of the windows.
        every_ms: the `step_ms` that the user has chosen, or 0.
        plan: the stages of a table query after `search`; see `encoded_plan`. `by` then has the dimensions of its last
            `stats`, which are its first columns. The other columns are the values of a group.
        absent_ms: the time without a match after which it fires.
        skip_down_hosts: it does not report the absence of a host that is reported as down.
        new_ms: a kind of message is new if it has not occurred for this time.
        changes_at, tz: the time of day at which its digest is due, such as "08:00", and the zone of that time.
        status_ms: it reads no messages, and fires for each problem that the cluster's status has had for this time.
        delay_ms: how late records may arrive, for windows and absences; 0 if the evaluator is to learn that.
        for_ms: how long windows must fire before the rule does, and how long none must fire before it resolves.
        remind_ms: the time after which a group that still fires is reported again; 0 for never.
        severity, labels, runbook: passed on to the destinations. Labels are sorted pairs; the runbook is a URL.
        title: the heading of its notifications for people; see `common.alerts.title_templates`.
        default_title: the heading if it has no `title`. Reading the rule sets it, and it is not stored.
    """

    name: RuleName
    query: str
    search: Search
    notify: tuple[str, ...]
    topics: Topics = None
    by: tuple[str, ...] = ()
    cooldown_ms: int = 0
    above: int | None = None
    window_ms: int = 0
    absent_ms: int = 0
    every_ms: int = 0
    plan: str = ""
    remind_ms: int = 0
    severity: Severity | None = None
    labels: tuple[tuple[str, str], ...] = ()
    runbook: str = ""
    title: str = ""
    delay_ms: int = 0
    for_ms: int = 0
    new_ms: int = 0
    changes_at: str = ""
    tz: str = ""
    status_ms: int = 0
    skip_down_hosts: bool = False
    default_title: str = ""

    @property
    def watches_status(self) -> bool:
        """True if the rule fires for problems in the cluster's status, instead of reading messages."""
        return bool(self.status_ms)

    @property
    def kind(self) -> RuleKind:
        if self.changes_at:
            return RuleKind.CHANGES
        if self.new_ms:
            return RuleKind.NEW
        # A status rule has no kind of its own. Its problems are rows, which are reported like those of a table.
        if self.window_ms or self.watches_status:
            return RuleKind.COMPUTED if self.above is None else RuleKind.ABOVE
        return RuleKind.ABSENT if self.absent_ms else RuleKind.ANY

    @property
    def step_ms(self) -> int:
        """A window ends at each multiple of this time since 1970."""
        if self.every_ms or self.above is None:
            return self.every_ms or self.window_ms
        # The steps divide the window evenly. They last at least a second, except in a window of under two seconds.
        steps = min(max(self.window_ms // 1_000, 2), STEPS_PER_WINDOW)
        while self.window_ms % steps:
            steps -= 1
        return self.window_ms // steps

    @property
    def slides_by_default(self) -> bool:
        """True if its windows overlap although the user has not chosen a step."""
        return not self.every_ms and self.step_ms < self.window_ms

    @property
    def fires_between_steps(self) -> bool:
        """True for a threshold whose window slides continuously; see `straddling_bursts`.

        Fixed windows are the user's choice. And with `for`, a burst that only just fits the window is too short anyway.
        """
        return self.above is not None and self.step_ms < self.window_ms and not self.for_ms

    @property
    def lasting_ms(self) -> int:
        """How long after the first firing window a further one must fire, to satisfy `for`.

        A blip stays in a sliding window for the window's length, so that time does not count, unless `every` is given.
        """
        return self.for_ms + self.window_ms if self.for_ms and self.slides_by_default else self.for_ms

    @property
    def reach_ms(self) -> int:
        """The window's length, rounded up to whole steps: a record affects the windows that end within this time."""
        if not self.window_ms:
            return 0
        padding_ms = -self.window_ms % self.step_ms
        return self.window_ms + padding_ms

    @property
    def reports_each_window(self) -> bool:
        """True if a burst is reported once in each period; see `repeats`. Other rules report only its start."""
        return self.kind is RuleKind.ABOVE and not self.for_ms and self.every_ms in (0, self.window_ms)

    @property
    def watched(self) -> tuple[object, ...]:
        """The settings that decide which records the rule reads and how it counts them, for comparing versions."""
        windows = self.above, self.window_ms, self.every_ms, self.plan
        return self.search, self.topics, self.by, self.kind, windows, self.new_ms, self.changes_at, self.tz

    def subdivides(self, earlier_by: tuple[str, ...]) -> bool:
        """True if the rule groups by `earlier_by` and perhaps further fields, as `service, env` does for `service`."""
        return self.by[: len(earlier_by)] == earlier_by


def enclosing_groups(group: Group) -> list[Group]:
    """Return a group and all wider ones that contain it: ("cart", "prod") gives [(), ("cart",), ("cart", "prod")]."""
    return [group[:length] for length in range(len(group) + 1)]


def pager_refusal(destination: str) -> str:
    return f"{destination} is a pager, which takes no digest; notify a chat, an e-mail address or a webhook"


def watched_since_ms(rule: Rule, start_ms: int) -> int:
    """Return how far back a new absence rule looks: it watches the groups that have had a match since then.

    `start_ms` is when the rule began. With `by`, it looks back a little more than the silence that it allows, so that a
    host which is long gone does not fire. Without `by`, it looks a further week back, so that a job which is already
    overdue fires.
    """
    if not rule.by:
        return start_ms - rule.absent_ms - rule.delay_ms - OVERDUE_LOOKBACK_MS
    return start_ms - min(rule.absent_ms, WATCH_LOOKBACK_MS) - rule.delay_ms - WATCH_GRACE_MS


def first_absence_ms(rule: Rule, start_ms: int) -> int:
    """The earliest time at which an absence rule that begins at `start_ms` fires."""
    return start_ms + min(rule.absent_ms, WATCH_GRACE_MS)


class OriginalSearch(Struct, frozen=True):
    """The search and the plan of a rule as they are stored, if reading the rule has converted them.

    The rule's stored state is tied to this spelling, so a copy of the entry keeps it. A different one would count as an
    edit, and restart the rule.

    Attributes:
        has_new_meaning: the query meant something else when it was stored.
    """

    search: Search
    plan: str
    has_new_meaning: bool = False


class RuleEntry(Struct, frozen=True, kw_only=True, tag="rule"):
    """The creation, change or removal of a rule, as JSON in a message. Of two entries, the higher `version` counts.

    Attributes:
        version: an id, above that of the entry which it replaces. A copy that compaction makes keeps it.
        rule: None if the rule was removed.
        origin: the version that made the rule. Changes keep it, and with it the rule's progress and history.
        position, made_ms: where and when the rule began.
        revision, changed_at: the version that last changed what the rule watches, and the position of the log then.
        muted_until_ms: no notification is sent before this time.
        by_changed_ms: when `by` last changed. Earlier notifications have other groups.
        mute_scopes: the scopes of the group mutes from before `by` got further dimensions. These mutes still apply.
        author, edited_ms: the token or user that last made, changed or removed the rule, and when.
        muted_by: the token or user that last muted it.
        removed_topics: in a removal, the topics of the rule. They decide who may learn of the removal.
        hosts: for a status rule, the cluster's hosts when the rule was stored. Only other hosts count as new.
        original: see OriginalSearch. Reading the entry sets it.
        knew_texts: its rule was stored without `per_kind`, so it may know errors by their text. Reading sets it.
    """

    name: RuleName
    version: str
    rule: Rule | None
    origin: str = ""
    position: str = ""
    made_ms: int = 0
    revision: str = ""
    changed_at: str = ""
    muted_until_ms: int = 0
    by_changed_ms: int = 0
    mute_scopes: tuple[str, ...] = ()
    author: str = ""
    edited_ms: int = 0
    muted_by: str = ""
    removed_topics: Topics = None
    hosts: tuple[HostEntry, ...] = ()
    original: OriginalSearch | None = None
    knew_texts: bool = False

    @property
    def has_new_meaning(self) -> bool:
        """True if an upgrade has changed the meaning of its query, and nobody has saved the rule since."""
        return self.original is not None and self.original.has_new_meaning


class GroupEntry(Struct, frozen=True):
    """An entry about one group of a rule. Of two with the same type, scope and group, the higher `version` counts.

    Attributes:
        name, origin: those of the RuleEntry.
        scope: the result of `scope_of` when it was made. The entry ends when a change of the rule changes that.
    """

    name: str
    origin: str
    scope: str
    group: Group
    version: str

    @classmethod
    def scope_of(cls, entry: RuleEntry) -> str:
        """A key that changes when the rule is created anew or gets other dimensions, which invalidates its groups."""
        return f"{entry.origin} {entry.by_changed_ms}"

    @classmethod
    def scopes_of(cls, entry: RuleEntry) -> tuple[str, ...]:
        """Return the values of `scope` with which a stored mute or retirement still applies to this rule.

        An entry stores the rule's `scope_of` at the time when it was made, so by default any change of that ends it.
        """
        return (cls.scope_of(entry),)


class GroupMute(GroupEntry, frozen=True, tag="mute"):
    """Nothing about the group is sent before `until_ms`. With 0 it ends an earlier mute."""

    until_ms: int
    author: str = ""

    @classmethod
    def scope_of(cls, entry: RuleEntry) -> str:
        """Include the topics, so that changing them ends the mute: the rule's new readers must not learn the group."""
        topics = entry.rule.topics if entry.rule else None
        return " ".join([GroupEntry.scope_of(entry), *(topics or ())])

    @classmethod
    def scopes_of(cls, entry: RuleEntry) -> tuple[str, ...]:
        """Also accept the scopes from before `by` got further fields: muting "cart" still covers ("cart", "prod")."""
        return (*entry.mute_scopes, cls.scope_of(entry))


class Retirement(GroupEntry, frozen=True, tag="retirement"):
    """From `at_ms` on, the group is no longer watched until it has a new match. An evaluator applies it once."""

    at_ms: int
    author: str = ""
    topics: Topics = None  # of the rule at that time; only their readers may learn the group
