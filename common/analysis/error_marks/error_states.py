"""Decides which lines of an error are hidden, and whether the error is open, back, resolved or ignored.

The input is a table of *occurrences*, which has a row for each kind, topic, service, environment and release. Errors
and an error's page both judge such a table with `MarkVerdicts`, so they cannot disagree.
"""

import functools
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Literal, NamedTuple

from common.analysis.error_marks.mark_storage import MarkIndex, MarkScope, StoredMark
from common.query.column_types import ID, TIME
from common.query.expressions import Aggregate, Dimension, Value
from common.query.group_by_dimensions import ENVIRONMENT, LEVEL, RECORD_KEY, RELEASE, TOPIC
from common.query.message_kinds import classify_record
from common.query.pipeline_plans import Plan
from common.query.stages.math import Math
from common.query.stages.stats import Stats

ErrorState = Literal["open", "back", "resolved", "ignored"]


class Occurrences(NamedTuple):
    """The lines that have the same scope, environment, release and kind. `key` identifies the kind.

    In a table with steps, they also have the same level and step of time, and only then are `level` and `last_id` set.
    `earlier_key` identifies the kind that the lines had up to release 0.9.0, or is "" if that was the same.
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
    earlier_key: str = ""

    @property
    def kind(self) -> str:
        """The value of `@record(kind)`."""
        return classify_record.spelled(self.key)

    @property
    def earlier_kind(self) -> str:
        return classify_record.spelled(self.earlier_key or self.key)


def listed_keys(key: str) -> tuple[str, str]:
    """Divide a key as nodes report it into `Occurrences.key` and `Occurrences.earlier_key`."""
    present, earlier = classify_record.listed(key), classify_record.listed(classify_record.earlier_key(key))
    return present, "" if earlier == present else earlier


def occurrences_plan(step_ms: int = 0, *, by_environment_and_release: bool = True) -> Plan:
    """Build the query that counts lines by topic, service and kind of error, with their first and last times.

    Nodes of release 0.8.0 refuse `by_environment_and_release`. A `step_ms` above 0 also groups by level and by time
    buckets of that length, and adds each group's newest message id. The caller can then show a trend and an example for
    each group.
    """
    group_by = {"topic": TOPIC, "service": "@service", "key": RECORD_KEY}
    if by_environment_and_release:
        group_by |= {"environment": ENVIRONMENT, "release": RELEASE}
    columns = [Aggregate("n", "count"), Aggregate("first", "min", Value(TIME)), Aggregate("last", "max", Value(TIME))]
    if step_ms:
        group_by |= {"severity": LEVEL, TIME: TIME}
        columns.append(Aggregate("newest", "last", Value(ID)))
    dimensions = tuple(Dimension(name, Value(source)) for name, source in group_by.items())
    stats = Stats(tuple(columns), dimensions)

    # A formula reads a time as milliseconds since 1970, so `first = first` turns that column into a number.
    times_to_milliseconds = (Math(name, Value(name)) for name in ("first", "last"))
    return Plan((stats, *times_to_milliseconds), step_ms=step_ms or 1)  # Without time buckets, the step is 1.


def occurrences_from_rows(plan: Plan, rows: Iterable[Sequence[Any]]) -> Iterator[Occurrences]:
    """Convert the rows of a table to Occurrences. `plan` is the table's query, as `occurrences_plan` has built it."""
    stats_stage = plan.stages[0]
    column_names = stats_stage.writes()
    # Most rows repeat the scope and the key of another row, so these conversions are cached.
    scope_of = functools.cache(MarkScope.of)
    keys_of = functools.cache(listed_keys)
    for cells in rows:
        row = dict(zip(column_names, cells, strict=True))
        key, earlier_key = keys_of(row["key"] or "")
        yield Occurrences(
            scope=scope_of(row["topic"], row["service"]),
            environment=row.get("environment"),
            release=row.get("release"),
            key=key,
            messages=int(row["n"]),
            last_ms=int(row["last"]),
            first_ms=int(row["first"]),
            level=row.get("severity"),
            last_id=row.get("newest", ""),
            earlier_key=earlier_key,
        )


class MarkVerdicts:
    """Applies marks to occurrences. Pass all occurrences to `note_recurrences` before you ask for any state.

    A resolution ends as a whole: one later line brings back all lines that its mark covers, including the earlier ones.
    """

    def __init__(self, marks: Iterable[StoredMark]) -> None:
        self._index = MarkIndex(marks)
        self._mark_cache: dict[tuple[MarkScope, str, str, str | None], StoredMark | None] = {}
        self._ended_resolutions = set[StoredMark]()

    def note_recurrences(self, occurrences: Iterable[Occurrences]) -> None:
        """Remember the "resolved" marks whose error has occurred again in these lines. `state_of` then says "back".

        Call this with all occurrences before the first `state_of`, because one recurrence ends a mark for all its
        lines.
        """
        for lines in occurrences:
            mark = self.mark_of(lines)
            if mark and mark.is_ended_by(lines.last_ms, lines.release):
                self._ended_resolutions.add(mark)

    def mark_of(self, lines: Occurrences) -> StoredMark | None:
        """Return the mark that applies to these lines, or None. Lookups are cached, because many rows repeat them."""
        # The kinds are computed from the keys, so these identify them without that work.
        cache_key = lines.scope, lines.key, lines.earlier_key, lines.environment
        if cache_key not in self._mark_cache:
            self._mark_cache[cache_key] = self._index.find(
                lines.scope, lines.kind, lines.environment, lines.earlier_kind
            )
        return self._mark_cache[cache_key]

    def state_of(self, lines: Occurrences) -> ErrorState:
        """Return "open" for lines without a mark, "back" if their resolution has ended, and else the mark's state."""
        mark = self.mark_of(lines)
        if mark is None:
            return "open"
        return "back" if mark in self._ended_resolutions else mark.state

    def is_hidden(self, lines: Occurrences) -> bool:
        return self.state_of(lines) in ("ignored", "resolved")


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
