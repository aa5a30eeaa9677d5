"""Detects regressions: kinds of errors that a user has marked as resolved, and that have occurred again.

It serves rules with the option `regressions`. A *mark* applies to one kind in one topic and service. `Match` tells
which kinds have arrived, but not in which topic and service. So the time range of the new matches is stored as
*unchecked*, and a table query over that range decides. The query is skipped if none of the kinds is resolved anywhere.

A resolution is reported once, or once for each environment if the rule is grouped by `@record(environment)`.

A mark that the state does not know yet is checked from the time at which it was made. That covers a mark that was
replicated late, and any time during which release 0.7.0 evaluated the rule.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common import fair_shares
from common.alerts.evaluator_protocol import MatchTally
from common.alerts.rules import Group, Rule
from common.analysis.error_marks.mark_storage import MarkIndex, MarkScope, StoredMark, environment_key
from common.protocol.log_message import Message, fields_of
from common.query import group_by_dimensions
from common.query.reducers.seen_message_kinds import GroupForm
from common.query.text_normalisation import FAILED_UNIT
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange, StoredRegressions, digest
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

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

    def covers(self, mark: StoredMark) -> bool:
        """Check whether this regression's notification also stands for the resolved `mark`, which then needs none.

        That is true of its own mark. It is also true of the same kind's marks in other services if the message is the
        failure of a systemd unit, because several services log one crash, such as systemd and the kernel.
        """
        if mark.kind_hash != self.mark.kind_hash or mark.scope.topic != self.mark.scope.topic:
            return False

        # `to_ms` is exclusive, so this says that the last match came after the mark was set.
        is_resolved_earlier = mark.at_ms + 1 < self.matches.to_ms
        return mark == self.mark or (is_resolved_earlier and FAILED_UNIT in fields_of(self.example.fields))


class RegressionWatch:
    """Watches for the regressions of one rule, and updates `state`. A failed or cancelled check changes nothing."""

    def __init__(self, state: StoredRegressions) -> None:
        self.state = state
        self._kinds: set[str] | None = None if state.unchecked else set()  # keys of unchecked arrivals; None if unknown
        self._since_check: list[MatchTally] | None = None  # the arrivals during a check
        self._checked_ms = 0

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
        return abs(now_ms - self._checked_ms) >= (CHECK_MS if self.state.unchecked else POLL_MS)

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
            resolved = {mark: digest(mark.id, mark.at_ms) for mark in marks if mark.state == "resolved"}
            reported = {
                resolution_id: self.state.reported.get(resolution_id, False) for resolution_id in resolved.values()
            }
            # The entries of single environments last as long as their resolution.
            reported |= {key: True for key in self.state.reported if " " in key and key.split()[0] in reported}
            watched = {mark: resolution_id for mark, resolution_id in resolved.items() if not reported[resolution_id]}

            # Query the time in which a `watched` kind may have come back. Each recurrence is a mark and an environment,
            # with the rows of its new messages.
            span = self._span_to_check(watched, now_ms)
            index = MarkIndex(marks)
            recurrences = await _find_recurrences(tables, rule, span, index) if span else {}

            # Report each recurrence, or remember its span for a later check. The services take turns.
            regressions: list[Regression] = []
            postponed = []
            for recurrence, rows in fair_shares.by_turns(recurrences.items(), lambda item: item[0].mark.scope):
                if not span or recurrence.mark not in watched or reported.get(recurrence.key):
                    continue
                mark_span = max(span[0], recurrence.mark.at_ms + 1), span[1]
                regression = None
                if len(regressions) < REPORTED_AT_ONCE and may_report(next(iter(rows)).group):
                    # If the first query began before this mark was set, query again to count only the later lines.
                    exact = (
                        recurrences if mark_span == span else await _find_recurrences(tables, rule, mark_span, index)
                    )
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
        # A mark that no check has seen yet is checked from when it was set, but not from before the rule got the option
        # `regressions` (`since_ms`).
        spans = [
            (max(mark.at_ms + 1, self.state.since_ms), now_ms + 1)
            for mark, mark_id in watched.items()
            if mark_id not in self.state.reported
        ]

        # The other marks need only the range of the matches since the last check, and only if a watched kind is among
        # those, or if their kinds are unknown (None).
        if watched and self.state.unchecked:
            from_ms, to_ms = self.state.unchecked
            if self._kinds is None or any(map(MarkIndex(watched).has_key, self._kinds)):
                spans.append((max(from_ms, min(mark.at_ms for mark in watched) + 1), to_ms))
        spans = [(from_ms, to_ms) for from_ms, to_ms in spans if from_ms < to_ms]
        return _enclosing(spans) if spans else None

    def _add_unchecked(self, span: Span) -> None:
        self.state.unchecked = _enclosing([span, self.state.unchecked or span])


async def _find_recurrences(
    tables: Tables, rule: Rule, span: Span, marks: MarkIndex
) -> dict[_Recurrence, dict[GroupForm, Row]]:
    """Find the errors that a user has marked as resolved, but that have occurred again during `span`.

    The result has an entry for each notification to send: one for each such mark, or for each mark and environment if
    the rule is grouped by environment. The entry counts the new messages by their group and masked text.
    """
    # A mark applies to one topic and service, so group by those too. It may also depend on the environment or the
    # release. These two are read only if a mark needs them, because nodes of 0.8.0 refuse them.
    deployment_by = (group_by_dimensions.ENVIRONMENT, group_by_dimensions.RELEASE) if marks.reads_record_values else ()
    regrouped_rule = replace(
        rule, by=(group_by_dimensions.TOPIC, "@service", *deployment_by, *rule.by, group_by_dimensions.RECORD_KEY)
    )

    is_per_environment = group_by_dimensions.ENVIRONMENT in rule.by
    form_cell_count = len(rule.by) + 1  # The last cells of a row are the rule's own dimensions and the kind.

    recurrences: dict[_Recurrence, dict[GroupForm, Row]] = {}
    counts = await tables.counts(regrouped_rule, span)
    for cells, row in counts.items():
        cell_of = dict(zip(regrouped_rule.by, cells, strict=True))
        scope = MarkScope.of(cell_of[group_by_dimensions.TOPIC], cell_of["@service"])
        environment = cell_of.get(group_by_dimensions.ENVIRONMENT)
        release = cell_of.get(group_by_dimensions.RELEASE)

        # The error is back if its kind has a mark, and its last message is one that ends this mark.
        mark = marks.find_for_key(scope, cell_of[group_by_dimensions.RECORD_KEY] or "", environment)
        if not mark or not mark.is_ended_by(row.last_ms, release):
            continue

        recurrence = _Recurrence(mark, environment_key(environment) if is_per_environment else None)
        rows_by_form = recurrences.setdefault(recurrence, {})
        form = GroupForm.of(cells[-form_cell_count:])
        rows_by_form[form] = _joined(rows_by_form[form], row) if form in rows_by_form else row
    return recurrences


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
    return Regression(*returned, list(rows), MatchRange(row.messages, row.ids, from_ms, row.last_ms + 1), example)


def _enclosing(spans: Sequence[Span]) -> Span:
    return min(from_ms for from_ms, _ in spans), max(to_ms for _, to_ms in spans)
