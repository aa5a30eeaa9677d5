"""Detects regressions: kinds of errors that a user has marked as resolved, and that have occurred again.

A *mark* applies to one kind in one topic and service. `Match` tells which kinds have arrived, but not in which topic
and service. So the time range of the new matches is stored as *unchecked*, and a table query over that range decides.
The query is skipped if none of the kinds is resolved anywhere.

A resolution is reported once, or once for each environment if the rule is grouped by `@record(environment)`. A logged
copy counts as its event does. If a kind also comes as events, a line that counts alone waits until none can follow.

A mark that the state does not know yet is checked from the time at which it was made. That covers a mark that was
replicated late. An ignore that a surge has ended counts as a resolution that was made just before that surge.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from common import fair_shares
from common.alerts.evaluator_protocol import MatchTally
from common.alerts.rules import Group, Rule
from common.error_tracking.known_kinds import GroupForm
from common.error_tracking.logged_copies import EVENTS, WINDOW_MS
from common.error_tracking.marks.error_states import MarkVerdicts, Occurrences
from common.error_tracking.marks.mark_storage import MarkIndex, StoredMark, environment_key
from common.error_tracking.marks.search_conditions import error_condition, narrowed_search
from common.protocol.log_message import Message, fields_of
from common.query.grouping import group_by_dimensions
from common.query.values.text_normalisation import FAILED_UNIT
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange, StoredRegressions, digest
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from nodes.alerts.error_tracking.lines_and_events import failures_of_forms, lines_for_marks

CHECK_MS = 2_000  # the least time between two checks of arrivals
POLL_MS = 60_000  # Without arrivals, the marks are read this often.
REMEMBERED_KINDS = 2_000  # If more kinds arrive between two checks, the table is not skipped.
REPORTED_AT_ONCE = 200
REPORTED_ENVIRONMENTS = 100  # After so many environments, a resolution counts as reported for all, to limit the state.


class _Recurrence(NamedTuple):
    """What one notification is about: a resolved mark, and an `environment_key` if the rule is grouped by that."""

    mark: StoredMark
    environment: str | None

    @property
    def key(self) -> str:
        """The key under which `StoredRegressions.reported` remembers whether this notification was sent.

        It is a hash of the mark and the time at which it was set. If there is an environment, a space and a hash of
        that follow, as in "3fa1 9c0e".
        """
        resolution = digest(self.mark.id, self.mark.at_ms)
        return resolution if self.environment is None else f"{resolution} {digest(self.environment)}"


class Regression(NamedTuple):
    """A resolved mark, with the forms that have occurred since. `matches` and `example` are of the first form.

    `environment` is None unless the rule is grouped by it.
    """

    mark: StoredMark
    environment: str | None
    forms: list[GroupForm]
    matches: MatchRange
    example: Message
    failures: int = 0  # that the matches report; 0 if each is one

    def covers(self, mark: StoredMark) -> bool:
        """Check whether this regression's notification also stands for the resolved `mark`, which then needs none.

        That is true of its own mark. It is also true of the same kind's marks in other services if the message is the
        failure of a systemd unit, because several services log one crash, such as systemd and the kernel.
        """
        if (
            mark.kind_hash != self.mark.kind_hash
            or mark.scope.topic != self.mark.scope.topic
            or mark.only != self.mark.only
        ):
            return False

        # `to_ms` is exclusive, so this says that the last match came after the mark was set.
        is_resolved_earlier = mark.back_from_ms < self.matches.to_ms
        return mark == self.mark or (is_resolved_earlier and FAILED_UNIT in fields_of(self.example.fields))


class RegressionWatch:
    """Watches for the regressions of one rule, and updates `state`. A failed or cancelled check changes nothing."""

    def __init__(self, state: StoredRegressions) -> None:
        self.state = state
        self._kinds: set[str] | None = None if state.unchecked else set()  # keys of unchecked arrivals; None if unknown
        self._since_check: list[MatchTally] | None = None  # the arrivals during a check
        self._checked_ms = 0
        self._may_surge_ms = 0  # when lines last arrived while an ignore awaited a surge

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Add the time range and the kinds of new matches to what the next check must cover."""
        # A check is running, and will clear what is unchecked when it ends. It then observes these matches again.
        if self._since_check is not None:
            self._since_check += tallies
        for tally in tallies:
            self._add_unchecked((tally.first_ms, tally.last_ms + 1))

            # The kind is the last value of a tally's group. If a tally has none, or there are too many, `_kinds`
            # becomes None, which means that any kind may have arrived.
            if self._kinds is not None and tally.group and len(self._kinds) < REMEMBERED_KINDS:
                self._kinds.add(tally.group[-1] or "")
            else:
                self._kinds = None

    def is_due(self, now_ms: int) -> bool:
        # A surge is stored in its mark a moment after its lines have arrived, so the marks are read often for a while.
        is_active = self.state.unchecked or abs(now_ms - self._may_surge_ms) < POLL_MS
        return abs(now_ms - self._checked_ms) >= (CHECK_MS if is_active else POLL_MS)

    async def check(
        self, tables: Tables, rule: Rule, now_ms: int, may_report: Callable[[Group], bool]
    ) -> list[Regression]:
        """Query the log for kinds of errors that a user has marked as resolved, and return those that are back.

        A *resolution* is one such mark with the time at which it was set. Each is returned only once, or once for each
        environment if the rule is grouped by that. It is postponed to a later check if `may_report` refuses its group,
        as during a cooldown, or if there are more than REPORTED_AT_ONCE.
        """
        # Collect the matches that arrive during the awaits below. They are observed again at the end.
        arrivals = self._since_check = []
        try:
            # Rebuild `reported` for the present resolutions, each of which is identified by a hash. An entry such as
            # {"3fa1": False} is one that has not come back yet, and {"3fa1 9c0e": True} one that was reported for the
            # environment whose hash follows the space.
            marks = await tables.marks(rule.topics, now_ms)
            if self.state.unchecked and any(mark.awaits_surge for mark in marks):
                self._may_surge_ms = now_ms
            resolved = {mark: digest(mark.id, mark.at_ms) for mark in marks if not mark.is_ignoring}
            reported = {
                resolution_id: self.state.reported.get(resolution_id, False) for resolution_id in resolved.values()
            }
            # The entries of single environments last as long as their resolution.
            reported |= {key: True for key in self.state.reported if " " in key and key.split()[0] in reported}
            watched = {mark: resolution_id for mark, resolution_id in resolved.items() if not reported[resolution_id]}

            # Query the time in which a `watched` kind may have come back. Each recurrence is a mark and an environment,
            # with the rows of its new messages.
            span = self._span_to_check(watched, now_ms)
            find = partial(_find_recurrences, tables, rule, marks=marks, now_ms=now_ms)
            recurrences, postponed = await find(span) if span else ({}, [])

            # Report each recurrence, or remember its span for a later check. The services take turns.
            regressions: list[Regression] = []
            for recurrence, rows in fair_shares.by_turns(recurrences.items(), lambda item: item[0].mark.scope):
                if not span or recurrence.mark not in watched or reported.get(recurrence.key):
                    continue
                mark_span = max(span[0], recurrence.mark.back_from_ms), span[1]
                regression = None
                if len(regressions) < REPORTED_AT_ONCE and may_report(next(iter(rows)).group):
                    # If the first query began before this mark was set, query again to count only the later lines.
                    exact = recurrences
                    if mark_span != span:
                        exact, _ = await find(mark_span)
                    regression = await _regression(tables, rule, recurrence, exact.get(recurrence, {}), mark_span[0])
                if regression:
                    regressions.append(regression)
                    covered = filter(regression.covers, watched)
                    reported |= {_Recurrence(mark, recurrence.environment).key: True for mark in covered}
                else:  # such as during a cooldown
                    postponed.append(mark_span)
        finally:
            self._since_check = None

        # The check has succeeded, so update the state. A resolution that was reported for many environments is done.
        self._checked_ms = now_ms
        environments = Counter(key.split()[0] for key in reported if " " in key)
        reported |= {
            resolution_id: True for resolution_id, number in environments.items() if number >= REPORTED_ENVIRONMENTS
        }
        self.state.reported = reported

        # Only what has arrived meanwhile, or was postponed, stays unchecked. `_kinds = None` stands for any kind.
        self.state.unchecked = None
        self._kinds = set()
        self.observe(arrivals)
        if postponed:
            self._add_unchecked(_enclosing(postponed))
            self._kinds = None
        return regressions

    def _span_to_check(self, watched: dict[StoredMark, str], now_ms: int) -> Span | None:
        """Return the time range in which a resolved kind may have come back, or None if no query is needed.

        `watched` has the marks of the resolved kinds that are not reported yet, each with its key in `state.reported`.
        """
        # A mark that no check has seen yet is checked from when it was set, but not from before `since_ms`.
        spans = [
            (max(mark.back_from_ms, self.state.since_ms), now_ms + 1)
            for mark, mark_id in watched.items()
            if mark_id not in self.state.reported
        ]

        # The other marks need only the range of the matches since the last check, and only if a watched kind is among
        # those, or if their kinds are unknown (None).
        if watched and self.state.unchecked:
            from_ms, to_ms = self.state.unchecked
            if self._kinds is None or any(map(MarkIndex(watched).has_key, self._kinds)):
                spans.append((max(from_ms, min(mark.back_from_ms for mark in watched)), to_ms))
        spans = [(from_ms, to_ms) for from_ms, to_ms in spans if from_ms < to_ms]
        return _enclosing(spans) if spans else None

    def _add_unchecked(self, span: Span) -> None:
        self.state.unchecked = _enclosing([span, self.state.unchecked or span])


async def _find_recurrences(
    tables: Tables, rule: Rule, span: Span, *, marks: Sequence[StoredMark], now_ms: int
) -> tuple[dict[_Recurrence, dict[GroupForm, Row]], list[Span]]:
    """Find the errors that a user has marked as resolved, but that have occurred again during `span`.

    The result has an entry for each notification to send: one for each such mark, or for each mark and environment if
    the rule is grouped by environment. The entry counts the new messages by their group and masked text. It comes
    with the spans to check again, because their lines may still get an event.
    """
    is_per_environment = group_by_dimensions.ENVIRONMENT in rule.by
    resolutions = MarkIndex(mark for mark in marks if not mark.is_ignoring)
    found = await lines_for_marks(tables, rule, span, marks)
    verdicts = MarkVerdicts(marks)
    environments = {mark.environment for mark in marks if mark.environment and not mark.is_ignoring}

    recurrences: dict[_Recurrence, dict[GroupForm, Row]] = {}
    postponed = []
    counted = set()
    # The first form of a recurrence supplies its example, and an event tells more than its copy.
    for form, row, lines in sorted(found, key=lambda item: not item.lines.is_sent):
        environment = lines.environment or (lines.event.environment if lines.event else None)
        is_alone = not (lines.is_sent or lines.event)
        own_mark = verdicts.mark_of(lines)
        # A line without an environment may come from the one in which its events were resolved.
        is_unplaced = is_alone and not own_mark and not environment
        mark = _resolution_in_any_environment(resolutions, environments, lines) if is_unplaced else own_mark
        if not mark or not lines.ends(mark):
            continue

        lacks_environment = not environment and (is_per_environment or is_unplaced)
        lacks_release = not lines.release and mark.releases
        if is_alone and (lacks_environment or lacks_release):
            events = narrowed_search(EVENTS, error_condition(lines.kind, lines.scope.service))
            has_events = await tables.has_match(rule, events, (mark.at_ms - rule.new_ms, now_ms + 1))
            if has_events and abs(now_ms - max(lines.first_ms, mark.at_ms)) < WINDOW_MS:
                postponed.append((lines.first_ms, span[1]))
                continue
            if is_unplaced and not has_events:
                continue

        recurrence = _Recurrence(mark, environment_key(environment) if is_per_environment or is_unplaced else None)
        if (recurrence, form, row.ids) not in counted:  # The lines of a row may follow several events.
            counted.add((recurrence, form, row.ids))
            rows_by_form = recurrences.setdefault(recurrence, {})
            rows_by_form[form] = _joined(rows_by_form[form], row) if form in rows_by_form else row
    return recurrences, postponed


def _resolution_in_any_environment(
    resolutions: MarkIndex, environments: set[str], lines: Occurrences
) -> StoredMark | None:
    marks = (resolutions.find(lines.scope, lines.kind, None, name, lines.limit_values) for name in environments)
    return max(filter(None, marks), key=lambda mark: (mark.at_ms, mark.id), default=None)


def _joined(first: Row, second: Row) -> Row:
    """Add up the rows of one form that differ in their release or their environment."""
    return max(first, second, key=lambda row: row.last_ms)._replace(messages=first.messages + second.messages)


async def _regression(
    tables: Tables, rule: Rule, returned: _Recurrence, rows: dict[GroupForm, Row], from_ms: int
) -> Regression | None:
    """Build the report of a resolved kind that is back, or return None if its messages have been erased.

    `returned` has the mark and the environment. `rows` counts its messages since `from_ms` by form (masked text), and
    the first form supplies the count and the example.
    """
    row = next(iter(rows.values()), None)
    if row is None or not (example := await tables.first_message(rule, row.ids)):
        return None
    matches = MatchRange(row.messages, row.ids, from_ms, row.last_ms + 1)
    failures = Counter[GroupForm]()
    if row.messages > 1:
        failures = await failures_of_forms(
            tables, rule, (from_ms, matches.to_ms), lambda lines: lines.ends(returned.mark)
        )
    return Regression(*returned, list(rows), matches, example, failures[next(iter(rows))])


def _enclosing(spans: Sequence[Span]) -> Span:
    return min(from_ms for from_ms, _ in spans), max(to_ms for _, to_ms in spans)
