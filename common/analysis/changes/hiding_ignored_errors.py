"""Decides which kinds of messages a report of changes hides, because people have marked them as ignored.

The report counts the lines of all topics and environments together, but a mark applies to one topic, and perhaps to one
environment. So a kind is hidden only if it is ignored in every such *place* in which it occurs. Otherwise a token for
one topic could hide the errors of another, and a mark for staging those of production.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.log_queries import MAX_GROUPS, LogReader, RequestGenerator
from common.error_tracking.marks.error_states import MarksOnEvents, MarkVerdicts, Occurrences, listed_keys
from common.error_tracking.marks.mark_storage import MarkIndex, MarkScope, StoredMark
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND

_Place = tuple[MarkScope, str | None]  # The second member is the environment.


class IgnoredKinds:
    """Looks up the marks that ignore a kind. Run `read_topics` first; until then, nothing counts as ignored."""

    def __init__(self, marks: Sequence[StoredMark]) -> None:
        ignores = [mark for mark in marks if mark.is_ignoring]
        self._marks = MarkIndex(ignores)
        self._services = {mark.scope.service for mark in ignores}
        self._places_by_service = defaultdict[str | None, set[_Place]](set)
        self._places_by_kind = defaultdict[tuple[str | None, str], set[tuple[_Place, str]]](set)  # with whole keys
        self._verdicts = MarkVerdicts(ignores)
        self._marks_on_events = MarksOnEvents(ignores)
        self._lines_by_kind = defaultdict[tuple[str | None, str], list[Occurrences]](list)  # where copies may matter

    def read_topics(self, reader: LogReader, timeline: Timeline) -> RequestGenerator[None]:
        """Find out in which topics and environments each service with an ignored error logs. `marks_of` needs this.

        People ignore an error in one *place*: a topic and service, perhaps with an environment. A report hides the
        error only if it is ignored in every place where it occurs, so those places must be known.
        """
        if not self._services:
            return

        # Group by environment only if some mark names one, because that is slower.
        group_by = f"@topic, @service, {ENVIRONMENT}" if self._marks.reads_record_values else "@topic, @service"
        for period in (timeline.range, *timeline.history):
            without_time_buckets = replace(period, step_ms=0)
            rows = yield from reader.rows(without_time_buckets, "", f"| stats count() by {group_by}")
            for topic, service, *optional_environment, _count in rows:
                scope, environment = _place_of(topic, service, *optional_environment)
                if scope.service in self._services:
                    self._places_by_service[service].add((scope, environment))

        # A kind may occur in only some of its service's places, and a mark may be on a kind that it had earlier.
        if self._places_by_service:
            yield from self._read_places_of_kinds(reader, timeline, group_by)

    def _read_places_of_kinds(self, reader: LogReader, timeline: Timeline, group_by: str) -> RequestGenerator[None]:
        """Find out in which topics and environments each kind of message occurs, and store that in `_places_by_kind`.

        `group_by` is "@topic, @service", perhaps followed by the environment.
        """
        stats_query = f"| stats count() by {group_by}, {RECORD_KIND} | limit {MAX_GROUPS}"
        # `step_ms=0` counts the whole range at once, without time buckets.
        rows = list((yield from reader.rows(replace(timeline.range, step_ms=0), "", stats_query)))
        # A truncated table may lack a place, so store nothing. `marks_of` then assumes that a kind occurs wherever its
        # service logs.
        if len(rows) >= MAX_GROUPS:
            return
        for topic, service, *optional_environment, kind, _count in reader.paced(rows):
            place = _place_of(topic, service, *optional_environment)
            # `listed` strips the details that only alert rules distinguish from the kind's key.
            self._places_by_kind[service, classify_record.listed(kind or "")].add((place, kind or ""))
        if services := self._services_to_examine():
            for lines in (yield from reader.occurrences(timeline.range, services, self._marks_on_events)):
                self._lines_by_kind[lines.scope.service, lines.own_key].append(lines)

    def _services_to_examine(self) -> set[str | None]:
        """Return the services with a limited mark, or with one that may cover copies only through their event."""
        services = set()
        for (service, _), places in self._places_by_kind.items():
            if service not in self._services:
                continue
            lacks_environment = any(environment is None for (_, environment), _ in places)
            for (scope, environment), whole_key in places:
                key, quote = listed_keys(whole_key)
                lines = Occurrences(scope, environment, None, key, 0, 0)
                may_cover_copies = (quote or (environment and lacks_environment)) and self._verdicts.mark_of(lines)
                if may_cover_copies or self._marks_on_events.limited.concern(lines):
                    services.add(service)
        return services

    def marks_of(self, service: str | None, key: str) -> list[StoredMark]:
        """Return the marks with which people ignore a kind of message, or [] unless it is ignored wherever it occurs.

        For example, a mark for staging does not hide an error that also occurs in production. `key` identifies the
        kind.
        """
        if occurrences := self._lines_by_kind.get((service, key)):
            found = list(map(self._verdicts.mark_of, occurrences))
            return list(filter(None, found)) if all(found) else []

        # If the kind's own places (topics and environments) are unknown, assume all places of its service.
        places = self._places_by_kind.get((service, key))
        places = places or {(place, key) for place in self._places_by_service.get(service, ())}
        marks = []
        for (scope, environment), whole_key in places:
            mark = self._marks.find_for_key(scope, whole_key, environment)
            if mark is None:
                return []
            marks.append(mark)
        return marks


def _place_of(topic: str, service: str | None, environment: str | None = None) -> _Place:
    """Build a place from the cells of a table's row, which has an environment only if the table is grouped by it."""
    return MarkScope.of(topic, service), environment
