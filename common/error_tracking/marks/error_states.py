"""Decides which lines of an error are hidden, and whether the error is open, back, resolved or ignored.

The input is a table of *occurrences*, which has a row for each kind, topic, service, environment and release. Errors
and an error's page both judge such a table with `MarkVerdicts`, so they cannot disagree.
"""

import enum
import functools
import operator
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from common.error_tracking.marks.mark_limits import DIMENSION_OF, LimitValues, limit_values_in
from common.error_tracking.marks.mark_storage import MarkIndex, MarkScope, StoredMark, environment_key
from common.error_tracking.migrations.joined_copies import is_older_than_join
from common.query.error_tracking import classify_record, sentry_fields
from common.query.grouping.group_by_dimensions import ENVIRONMENT, LEVEL, RECORD_KEY, RELEASE, TOPIC
from common.query.pipelines.column_types import ID, TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.stages.math import Math
from common.query.stages.stats import Stats

ErrorState = Literal["open", "back", "resolved", "ignored"]

# A table tells senders apart by these fields. Only an event has the first, and only the records of SDKs have any.
SENDER_FIELDS = sentry_fields.FINGERPRINT, sentry_fields.SDK, sentry_fields.ENVIRONMENT, sentry_fields.RELEASE


class Sender(enum.IntEnum):
    """How a message has reached the log. One failure may come in all these ways, and the lowest tells most about it."""

    EVENT = 0  # an event of a Sentry SDK
    SDK_LOG = 1  # a log that a Sentry SDK has sent
    LINE = 2  # anything else
    ACCESS_LINE = 3  # a server's line for a request with status 500, once it follows the event of that request

    @staticmethod
    def of(fingerprint: object = None, *other_values: object) -> "Sender":
        """Return the sender of a message that has these values in SENDER_FIELDS."""
        if fingerprint:
            return Sender.EVENT
        return Sender.SDK_LOG if any(other_values) else Sender.LINE


class Occurrences(NamedTuple):
    """The lines that have the same scope, environment, release and kind. `key` identifies the kind.

    In a table with steps, they also have the same level and step of time, and only then are `level` and `last_id` set.

    `sender` is known only in a table with `by_sender`, and is LINE in any other. `event` is the row of
    events of which the lines are logged copies; see `logged_copies.py`. Copies keep their own `environment` and
    `release`.
    """

    scope: MarkScope
    environment: str | None
    release: str | None
    key: str
    messages: int
    last_ms: int
    first_ms: int = 0
    level: str | None = None
    last_id: str = ""
    sender: Sender = Sender.LINE
    event: "Occurrences | None" = None
    logged_key: str = ""  # the key that copies have themselves, if they have taken another from their event
    quote: str = ""  # for events, the end of their copies' kind; see `classify_record`
    limit_values: LimitValues = ()  # only those that a table was asked for; see `limited_lines.py`
    partner_values: LimitValues = ()  # those that other messages about the same failures have
    failures: int | None = None  # how many failures count in this row, if a limited mark has divided its error
    partner_term: str = ""  # selects these lines if a mark covers them by their `partner_values`, and no open ones

    @property
    def all_limit_values(self) -> LimitValues:
        """The values to which marks apply. A limit may have two, as when an SDK and a collector name the host."""
        return self.limit_values + self.partner_values

    @property
    def is_sent(self) -> bool:
        """True for the records of a Sentry SDK."""
        return self.sender < Sender.LINE

    @property
    def is_event(self) -> bool:
        return self.is_sent or bool(self.quote)

    def differs_in_environment(self, other: "Occurrences") -> bool:
        """True if both rows name an environment, and not the same."""
        if not (self.environment and other.environment):
            return False
        return environment_key(self.environment) != environment_key(other.environment)

    def following(self, event: "Occurrences") -> "Occurrences":
        """Return these lines as the copies of an event."""
        if event.key == self.key:
            return self._replace(event=event)
        return self._replace(event=event, key=event.key, logged_key=self.key)

    @property
    def own_key(self) -> str:
        """The key that the lines would have without their event."""
        return self.logged_key or self.key

    @property
    def origin(self) -> tuple[object, ...]:
        """All that tells these lines from others, except for their time, level, `limit_values` and event."""
        return self.scope, self.environment, self.release, self.own_key, self.sender, self.quote

    def ends(self, mark: StoredMark) -> bool:
        """Check whether these lines reopen an error that `mark` has resolved."""
        event_release = self.event.release if self.event else None
        return mark.is_ended_by(self.last_ms, self.release or event_release)

    @property
    def kind(self) -> str:
        """The value of `@record(kind)`."""
        return classify_record.spelled(self.key)


def listed_keys(key: str) -> tuple[str, str]:
    """Divide a key as nodes report it into the members `key` and `quote` of `Occurrences`."""
    return classify_record.listed(key), classify_record.quote_in(key)


def occurrences_plan(
    step_ms: int = 0,
    *,
    by_sender: bool = False,
    limits: Iterable[str] = (),
    with_examples: bool = True,
    also_by: Iterable[Dimension] = (),
) -> Plan:
    """Build the query that counts lines by topic, service, kind of error, environment and release.

    Each group has its first and last time. A `step_ms` above 0 also groups by time buckets of that length. Together
    with `with_examples`, it groups by level too, and adds each group's newest message id, which indexes cannot supply.
    `by_sender` tells the records of Sentry's SDKs from the others. `limits` are keys of DIMENSION_OF to group by.
    The caller must read the columns of `also_by` itself.
    """
    group_by = {
        "topic": TOPIC,
        "service": "@service",
        "key": RECORD_KEY,
        "environment": ENVIRONMENT,
        "release": RELEASE,
    }
    if by_sender:
        group_by |= {name: name for name in SENDER_FIELDS}
    group_by |= {name: DIMENSION_OF[name] for name in limits}
    columns = [Aggregate("n", "count"), Aggregate("first", "min", Value(TIME)), Aggregate("last", "max", Value(TIME))]
    if step_ms and with_examples:
        group_by["severity"] = LEVEL
        columns.append(Aggregate("newest", "last", Value(ID)))
    if step_ms:
        group_by[TIME] = TIME
    dimensions = tuple(Dimension(name, Value(source)) for name, source in group_by.items())
    stats = Stats(tuple(columns), (*also_by, *dimensions))

    # A formula reads a time as milliseconds since 1970, so `first = first` turns that column into a number.
    times_to_milliseconds = (Math(name, Value(name)) for name in ("first", "last"))
    return Plan((stats, *times_to_milliseconds), step_ms=step_ms or 1)  # Without time buckets, the step is 1.


def occurrences_from_rows(plan: Plan, rows: Iterable[Sequence[Any]]) -> Iterator[Occurrences]:
    """Convert the rows of a table to Occurrences. `plan` is the table's query, as `occurrences_plan` has built it."""
    names = list(plan.stages[0].writes())
    limits = [name for name in DIMENSION_OF if name in names]
    place_cells = operator.itemgetter(*map(names.index, ("topic", "service", "environment", "release")))
    sender_columns = [names.index(name) for name in SENDER_FIELDS if name in names]
    sender_cells = operator.itemgetter(*sender_columns) if sender_columns else lambda _: ()
    key_and_counts = operator.itemgetter(*map(names.index, ("key", "n", "last", "first")))
    example_cells = operator.itemgetter(*map(names.index, ("severity", "newest"))) if "newest" in names else None

    # A table repeats each of these many times, so they are converted only once.
    scope_of = functools.cache(MarkScope.of)
    keys_of = functools.cache(listed_keys)
    sender_of = functools.cache(Sender.of)

    for cells in rows:
        topic, service, environment, release = place_cells(cells)
        reported_key, messages, last_ms, first_ms = key_and_counts(cells)
        key, quote = keys_of(reported_key or "")
        level, last_id = example_cells(cells) if example_cells else (None, "")
        sender = sender_of(*sender_cells(cells))
        limit_values = limit_values_in(dict(zip(names, cells, strict=True)), limits) if limits else ()
        place = scope_of(topic, service), environment, release, key
        counts = int(messages), int(last_ms), int(first_ms)
        yield Occurrences._make((*place, *counts, level, last_id, sender, None, "", quote, limit_values, (), None, ""))


class MarkVerdicts:
    """Applies marks to occurrences. Pass all occurrences to `note_recurrences` before you ask for any state.

    A resolution ends as a whole: one later line brings back all lines that its mark covers, including the earlier ones.
    """

    def __init__(self, marks: Iterable[StoredMark]) -> None:
        marks = list(marks)
        self._has_marks = bool(marks)
        self._index = MarkIndex(marks)
        self._mark_cache: dict[tuple[object, ...], StoredMark | None] = {}
        self._ended_resolutions = set[StoredMark]()

    def note_recurrences(self, occurrences: Iterable[Occurrences]) -> None:
        """Remember the "resolved" marks whose error has occurred again in these lines. `state_of` then says "back".

        Call this with all occurrences before the first `state_of`, because one recurrence ends a mark for all its
        lines.
        """
        for lines in occurrences:
            mark = self.mark_of(lines)
            if mark and lines.ends(mark):
                self._ended_resolutions.add(mark)

    def mark_of(self, lines: Occurrences) -> StoredMark | None:
        """Return the mark that applies to these lines, or None. Lookups are cached, because many rows repeat them."""
        if not self._has_marks:
            return None
        # The kinds are computed from the keys, so these identify them without that work.
        event_environment = lines.event.environment if lines.event else None
        limit_values = lines.all_limit_values
        cache_key = lines.scope, lines.key, lines.logged_key, lines.environment, event_environment, limit_values
        if cache_key not in self._mark_cache:
            mark = self._index.find(lines.scope, lines.kind, lines.environment, event_environment, limit_values)
            if lines.logged_key and (mark is None or is_older_than_join(mark, lines.logged_key, lines.key)):
                mark = self._older_mark_on_copies(lines)
            self._mark_cache[cache_key] = mark
        return self._mark_cache[cache_key]

    def _older_mark_on_copies(self, copies: Occurrences) -> StoredMark | None:
        """Return the mark that was made on the copies' own kind while they were a row of their own, or None."""
        own_kind = classify_record.spelled(copies.logged_key)
        event_environment = copies.event.environment if copies.event else None
        mark = self._index.find(copies.scope, own_kind, copies.environment, event_environment)
        if copies.sender is Sender.ACCESS_LINE:  # These are a row of their own whenever one of them lacks an event.
            return mark
        return mark if mark and is_older_than_join(mark, copies.logged_key, copies.key) else None

    def state_of(self, lines: Occurrences) -> ErrorState:
        """Return "open" for lines without a mark, "back" if their mark has ended, and else the mark's state."""
        mark = self.mark_of(lines)
        if mark is None:
            return "open"
        return "back" if mark.surged_ms or mark in self._ended_resolutions else mark.state

    def is_hidden(self, lines: Occurrences) -> bool:
        return self.state_of(lines) in ("ignored", "resolved")


class LimitedMarks:
    """The marks that are limited to one caller, route or host.

    Attributes:
        names: the keys of DIMENSION_OF that they use.
    """

    def __init__(self, marks: Iterable[StoredMark]) -> None:
        limited = [mark for mark in marks if mark.only]
        used = {mark.only.by for mark in limited if mark.only}
        self.names = [name for name in DIMENSION_OF if name in used]
        index = MarkIndex(limited)
        self._is_marked = functools.cache(lambda scope, key: bool(index.on_kind(scope, classify_record.spelled(key))))
        self._verdicts = MarkVerdicts(limited)

    def concern(self, lines: Occurrences) -> bool:
        """True if one of the marks is on the kind of these lines, so that their `limit_values` are needed."""
        return bool(self.names and self._is_marked(lines.scope, lines.key))

    def cover(self, lines: Occurrences) -> bool:
        """True if one of the marks applies to these lines."""
        return self._verdicts.mark_of(lines) is not None


class MarksOnEvents:
    """Tells which lines could get another state by following an event, so that only those need to be paired.

    That takes a mark on an environment, on releases or with a limit. An instance is falsy if there is no such mark.
    """

    def __init__(self, marks: Iterable[StoredMark]) -> None:
        narrow = [mark for mark in marks if mark.reads_record_values or mark.only]
        self.limited = LimitedMarks(narrow)
        self._has_marks = bool(narrow)
        index = MarkIndex(narrow)
        self._may_be_marked = functools.cache(index.has_key)
        self._by_environment = MarkVerdicts(
            replace(mark, environment=None, only=None) for mark in narrow if mark.environment
        )
        self._by_release = MarkVerdicts(replace(mark, environment=None, only=None) for mark in narrow if mark.releases)

    def __bool__(self) -> bool:
        return self._has_marks

    def matter_for(self, lines: Occurrences) -> bool:
        """True if a mark on these lines' kind depends on an environment or a release that they lack."""
        if not self._has_marks:
            return False
        if (lines.environment and lines.release) or not self._may_be_marked(lines.key):
            return False
        if not lines.environment and self._by_environment.mark_of(lines):
            return True
        mark = None if lines.release else self._by_release.mark_of(lines)
        return mark is not None and lines.last_ms > mark.at_ms


def state_and_marks(
    marks: Iterable[StoredMark], occurrences: Sequence[Occurrences]
) -> tuple[ErrorState, set[StoredMark]]:
    """Return the state of one error and the marks that apply to it, given all of its occurrences.

    If its parts differ, as when it is ignored in only one environment, the state that needs most attention counts. So
    it is "back" or "open" exactly if the list of errors shows some of its lines. An error without lines is open.
    """
    verdicts = MarkVerdicts(marks)
    verdicts.note_recurrences(occurrences)
    states = set(map(verdicts.state_of, occurrences))
    by_urgency: tuple[ErrorState, ...] = "back", "open", "resolved", "ignored"
    default: ErrorState = "open"
    state = next((state for state in by_urgency if state in states), default)
    applied_marks = set(filter(None, map(verdicts.mark_of, occurrences)))
    return state, applied_marks
