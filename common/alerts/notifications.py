"""An alert notification as it is stored and listed.

It has only the ids of its example messages. Their texts are read for each delivery, so that erased ones are left out.
"""

import enum
from collections.abc import Container

from msgspec import Struct, field
from msgspec.structs import replace

from common.alerts.rules import Group, RuleKind
from common.topics import Topics

# The names of the `values` of a new kind of message: its pattern for people, the exact one for `@pattern=`, and the
# root cause in the stack trace of its example.
PATTERN, TEMPLATE, CAUSE = "pattern", "template", "cause"
FRAME, ERROR_KIND = "frame", "error_kind"  # `@error(frame)` and `@error(kind)`
RECORD_KIND = "record_kind"  # `@record(kind)`, perhaps with `<*>`
IGNORED_AT = "ignored_at"  # when a kind that is back, because it has surged, was ignored
RESOLVED_AT = "resolved_at"  # when a kind that is back was resolved
DIGEST_NOTES = "digest_notes"  # the name of the value that every digest has; see `common.alerts.daily_digest_rows`
PROBLEM, REMEDY, SEEN_BY = "problem", "remedy", "seen_by"  # the names of the `values` of a status rule
FLOOD_KINDS = 5  # more new kinds at once are one summary, at every destination
EXAMPLE_COLUMN = "threefold.example"  # A text column with this name chooses the lines of a notification.
LINES = 5  # limit on the messages that a notification shows
RESTORE_MARKER = "restored"  # a file in the data folder, from a restore until its notices are queued


Values = tuple[tuple[str, int | float | str | None], ...]
TextSources = tuple[tuple[str, str], ...]  # the name of a column, and the id of the message that it quotes


class Occasion(enum.StrEnum):
    """Why a notification is sent."""

    FIRING = "firing"
    REMINDER = "reminder"  # the group still fires
    RESOLVED = "resolved"  # its condition has ended
    UNWATCHED = "unwatched"  # the rule no longer covers it, so its state is unknown
    RESTORED = "restored"  # the log was restored, so groups that began to fire after its backup may never end
    TEST = "test"

    @property
    def is_firing(self) -> bool:
        return self in (Occasion.FIRING, Occasion.REMINDER)


class LabelSet(Struct, frozen=True, array_like=True):
    """The severity and the labels of one version of a rule."""

    severity: str | None
    labels: tuple[tuple[str, str], ...]


class Notification(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a rule reports at one time.

    Attributes:
        id: the same in every delivery, also after a takeover.
        rule, kind: the name of the rule, and its condition.
        topics: those that the rule read when it gathered the matches; it may have other ones by now.
        query: the one that found the matches. None stands for the query that the rule has now.
        group: the values of its dimensions; empty without any, and for the groups beyond the limit.
        count: the number of matches that it reports; for a threshold those of the window, and at its end those of the
            whole burst. For a digest, it is the number of changes, listed or not.
        ids: of up to LINES of them.
        from_ms, to_ms: the range of the records' times that it is about, the end exclusive.
        sources: ids of messages that have the values of its group.
        values: the computed columns of its row, each with its name.
        text_sources: for each of these columns that quotes a message, the id of that message.
        is_over: it fires for a burst or a silence that has already ended.
        new_kinds: the number of new kinds of messages that it reports. Its `kind` is then ANY, because it is an event
            like a match.
        occurrences: for one new kind, the failures that its matches report; 0 if each match is one.
        lasted_ms: at a resolution, for how long the group has fired or was silent; 0 if that is unknown.
        made_ms: when it was made, by the clock. It is only shown, and orders nothing.
        missing_nodes: the nodes without which the log may have been incomplete when it was made.
    """

    id: str
    rule: str
    kind: RuleKind
    occasion: Occasion
    made_ms: int
    topics: Topics = None
    query: str | None = None
    group: Group = ()
    count: int = 0
    ids: tuple[str, ...] = ()
    from_ms: int = 0
    to_ms: int = 0
    sources: tuple[str, ...] = field(default=(), name="witnesses")
    values: Values = ()
    text_sources: TextSources = ()
    is_over: bool = False
    new_kinds: int = 0
    occurrences: int = 0
    lasted_ms: int = 0
    missing_nodes: tuple[str, ...] = ()

    @property
    def is_digest(self) -> bool:
        return self.kind is RuleKind.ANY and any(name == DIGEST_NOTES for name, _ in self.values)

    @property
    def shown_kind(self) -> RuleKind:
        """The condition of its rule, as receivers are told."""
        if self.is_digest:
            return RuleKind.CHANGES
        return RuleKind.NEW if self.new_kinds else self.kind

    def found_by(self, query: str) -> "Notification":
        """Return the notification with this query, unless it already has one."""
        return replace(self, query=query) if self.query is None else self

    def without_texts(self, erased: Container[str]) -> "Notification":
        """Return the notification without the values that quote a message whose id is in `erased`."""
        values, text_sources = drop_texts(self.values, self.text_sources, erased)
        return replace(self, values=values, text_sources=text_sources)


def drop_texts(values: Values, sources: TextSources, erased: Container[str]) -> tuple[Values, TextSources]:
    """Leave out the computed columns that quote a message with one of these ids."""
    dropped = {name for name, source in sources if source in erased}
    return (
        tuple((name, cell) for name, cell in values if name not in dropped),
        tuple((name, source) for name, source in sources if name not in dropped),
    )
