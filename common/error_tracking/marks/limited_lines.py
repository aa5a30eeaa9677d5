"""Divides the occurrences of the errors that have a limited mark by the caller, route or host that it names.

Grouping by these values is slow, and can give many rows. So a table of occurrences is first read without them, and only
the errors with such a mark are read again. Without limited marks, nothing is read.

If several senders report such an error, it is read with all that tells its failures apart, and
`messages_of_one_failure.py` pairs its messages. Those outside the user's search and range take part, because leaving
out a line would free its event for another line.
"""

import itertools
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common import ids
from common.error_tracking import failure_clues
from common.error_tracking.failure_clues import FailureReport
from common.error_tracking.logged_copies import (
    COUNT_PLAN,
    NAMED_KINDS,
    WINDOW_MS,
    Reads,
    condition_for,
    fine_step_ms,
    follow_events,
    id_bounds,
    runs_of,
    span_of,
)
from common.error_tracking.marks.error_states import (
    LimitedMarks,
    MarksOnEvents,
    Occurrences,
    Sender,
    occurrences_from_rows,
    occurrences_plan,
)
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.search_conditions import in_services, narrowed_search
from common.error_tracking.marks.terms_for_partners import terms_for_partners
from common.error_tracking.messages_of_one_failure import count_once, share_limit_values
from common.error_tracking.two_names_of_a_host import join_host_names
from common.protocol.search import NO_SEARCH
from common.query.conditions.condition_tree import EVERYTHING, Not
from common.query.error_tracking import sentry_fields
from common.query.grouping.group_by_dimensions import TRACE
from common.query.grouping.time_buckets import trend_step_ms
from common.query.pipelines.expressions import Dimension, Value
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax.parser import parse

# With fewer clues, more lines stay open, but the failures still add up.
MOST_MESSAGES_BY_TRACE = 20_000  # Each of these may take a row, also because they are read in short steps.
MOST_MESSAGES_BY_PATH = 100_000  # Each of these may take a row, if the paths have names in them.

_COPIES_WITH_TRACES = encoded_search(parse(f"-{sentry_fields.FINGERPRINT}=* {TRACE}=*"))

_Error = tuple[MarkScope, str]  # a scope and a key


def ready_for_marks(
    occurrences: Sequence[Occurrences], request: Tabulate, marks: MarksOnEvents, *, step_ms: int = 0
) -> Reads[list[Occurrences]]:
    """Give `occurrences` the events and values that `marks` need. They are the answer to `request`, by sender."""
    followed = yield from follow_events(occurrences, request.search, marks.matter_for, step_ms=step_ms)
    return (yield from divided_by_limits(followed, request, marks.limited, step_ms))


def divided_by_limits(
    followed: list[Occurrences], request: Tabulate, marks: LimitedMarks, step_ms: int = 0
) -> Reads[list[Occurrences]]:
    """Divide the rows that `marks` concern. `follow_events` has made `followed` from the answer to `request`."""
    concerned = list(filter(marks.concern, followed)) if marks.names else []
    if not concerned:
        return followed

    # The table tells which of these errors have several senders, except for the messages that it has left out.
    first_ms, last_ms = span_of(concerned)
    plan = occurrences_plan(by_sender=True)
    left_out: list[Occurrences] = []
    surroundings = []
    for part in _surroundings(request, first_ms - WINDOW_MS, last_ms + WINDOW_MS):
        answer = yield replace(_narrowed(part.request, concerned), plan=encoded_plan(plan))
        if rows := list(occurrences_from_rows(plan, answer.rows())):
            left_out += rows
            surroundings.append(part)
    senders = defaultdict[_Error, set[Sender]](set)
    for lines in itertools.chain(concerned, left_out):
        senders[lines.scope, lines.key].add(lines.sender)
    to_pair = [lines for lines in concerned if len(senders[lines.scope, lines.key]) > 1]
    paired_kinds = _own_kinds(to_pair)

    divided: list[Occurrences] = []
    if alone := [lines for lines in concerned if (lines.scope, lines.own_key) not in paired_kinds]:
        plan = occurrences_plan(step_ms, by_sender=True, limits=marks.names)
        answer = yield replace(_narrowed(request, alone), plan=encoded_plan(plan))
        kinds = _own_kinds(alone)
        rows = [lines for lines in occurrences_from_rows(plan, answer.rows()) if (lines.scope, lines.key) in kinds]
        divided += (report.lines for report in _following_as(followed, list(map(FailureReport.of, rows))))

    if to_pair:
        divided += yield from _read_and_pair(
            to_pair, followed, left_out, marks, request=request, surroundings=surroundings, step_ms=step_ms
        )

    # During an upgrade, the node that has answered now may give a line another kind. Such lines stay undivided.
    origins = set(map(_origin, divided))
    return [lines for lines in followed if _origin(lines) not in origins] + divided


class _Surroundings(NamedTuple):
    """A request for messages that a table has left out. If it `has_matches`, it also finds those of the table."""

    request: Tabulate
    has_matches: bool = False


def _surroundings(request: Tabulate, first_ms: int, last_ms: int) -> Iterator[_Surroundings]:
    """Yield requests for the messages between two times that the range or the search of `request` excludes."""
    after, before = id_bounds(first_ms, last_ms)
    everything = replace(request, after=after, before=before, search=NO_SEARCH)
    staged = staged_of(request.search)
    if staged.stages:  # What stages drop cannot be written as a condition.
        yield _Surroundings(everything, has_matches=True)
        return
    # All bounds are exclusive, so each margin reaches one id into the bound of the range.
    if after < request.after:
        yield _Surroundings(replace(everything, before=ids.following(request.after)))
        after = request.after
    if request.before and (not before or request.before < before):
        yield _Surroundings(replace(everything, after=ids.previous(request.before)))
        before = request.before
    if staged.condition != EVERYTHING:
        yield _Surroundings(replace(request, after=after, before=before, search=encoded_search(Not(staged.condition))))


def _read_and_pair(
    rows: Sequence[Occurrences],
    followed: Sequence[Occurrences],
    left_out: Sequence[Occurrences],
    marks: LimitedMarks,
    *,
    request: Tabulate,
    surroundings: Sequence[_Surroundings],
    step_ms: int,
) -> Reads[list[Occurrences]]:
    """Read some `rows` of `followed` again by their clues, and pair them. `left_out` counts the `surroundings`."""
    kinds = _own_kinds(rows)
    services = {lines.scope.service for lines in rows}
    of_services = [lines for lines in followed if lines.scope.service in services]
    size = sum(lines.messages for lines in of_services if (lines.scope, lines.own_key) in kinds)
    # A condition on the kind makes a node classify each line twice, which pays only if it leaves out most of them.
    service_size = sum(lines.messages for lines in of_services)
    if service_size <= 2 * size or len(kinds) > NAMED_KINDS:
        size = service_size
        request = replace(request, search=narrowed_search(request.search, in_services(services)))
    else:
        request = _narrowed(request, rows)
    size += sum(lines.messages for lines in left_out if lines.scope.service in services)

    sources, length_ms = yield from _clues_and_step(rows, size, request, step_ms)
    matches = yield from _read_reports(request, kinds, marks.names, sources, length_ms)
    others = []
    for part in surroundings:
        reports = yield from _read_reports(_narrowed(part.request, rows), kinds, marks.names, sources, length_ms)
        others += _without(reports, matches, length_ms) if part.has_matches else reports
    joins = {(lines.scope, lines.logged_key): lines for lines in rows if lines.logged_key}
    for report in others:
        if copies := joins.get((report.lines.scope, report.lines.key)):
            report.lines = _following_like(copies, report.lines)
    return (yield from _paired(list(_following_as(followed, matches)), others, marks, request))


def _clues_and_step(
    rows: Sequence[Occurrences], size: int, request: Tabulate, step_ms: int
) -> Reads[tuple[Sequence[str], int]]:
    """Choose the clues and the step of time to group `size` messages by.

    Only short steps tell whether a line was written near an event. They give nearly a row for each message, so a flood
    is read in the steps of its chart, and then only the clues of its lines can hide them.
    """
    first_ms, last_ms = span_of(rows)
    if size > MOST_MESSAGES_BY_TRACE:
        sources = failure_clues.PLACES_AND_PATHS if size <= MOST_MESSAGES_BY_PATH else failure_clues.PLACES
        return sources, step_ms or max(trend_step_ms(first_ms, last_ms), WINDOW_MS)

    # Nearly every event has a trace id of its own, and so would take a row. That is useless unless copies have ids.
    # This asks about whole services, because a condition on the kind would parse each stack trace once more.
    after, before = id_bounds(first_ms - WINDOW_MS, last_ms + WINDOW_MS)
    search = narrowed_search(_COPIES_WITH_TRACES, in_services({lines.scope.service for lines in rows}))
    answer = yield replace(request, after=after, before=before, search=search, plan=COUNT_PLAN)
    copies_have_traces = any(count for (count,) in answer.rows())
    return failure_clues.ALL_SOURCES if copies_have_traces else failure_clues.PLACES_AND_PATHS, fine_step_ms(step_ms)


def _own_kinds(rows: Iterable[Occurrences]) -> set[_Error]:
    return {(lines.scope, lines.own_key) for lines in rows}


def _narrowed(request: Tabulate, rows: Iterable[Occurrences]) -> Tabulate:
    """Narrow a request to the kinds that these lines have themselves."""
    own = {(lines.scope, lines.own_key): lines for lines in rows}
    condition = condition_for(lines._replace(key=lines.own_key) for lines in own.values())
    return replace(request, search=narrowed_search(request.search, condition))


def _origin(lines: Occurrences) -> tuple[object, ...]:
    """Like `Occurrences.origin`, but the same before and after access lines have followed their events."""
    return lines.scope, lines.environment, lines.release, lines.own_key, min(lines.sender, Sender.LINE), lines.quote


def _read_reports(
    request: Tabulate, kinds: set[_Error], limits: Sequence[str], sources: Sequence[str], step_ms: int
) -> Reads[list[FailureReport]]:
    """Read the messages that have one of `kinds` themselves, by their clues."""
    also_by = [Dimension(f"clue_{number}", Value(source)) for number, source in enumerate(sources)]
    plan = occurrences_plan(step_ms, by_sender=True, limits=limits, also_by=also_by)
    with_heading = replace(plan, stages=(failure_clues.HEADING, *plan.stages))
    answer = yield replace(request, plan=encoded_plan(with_heading))
    table = list(answer.rows())
    start = list(plan.stages[0].writes()).index(also_by[0].name)
    return [
        FailureReport.of(lines, *cells[start : start + len(sources)])
        for cells, lines in zip(table, occurrences_from_rows(plan, table), strict=True)
        if (lines.scope, lines.key) in kinds
    ]


def _without(reports: Iterable[FailureReport], matches: Iterable[FailureReport], step_ms: int) -> list[FailureReport]:
    """Take from `reports` the messages that `matches` has too."""

    def group_of(report: FailureReport) -> object:
        return report.lines.origin, report.lines.level, report.first_ms // step_ms, report.clues, report.trace

    matched = Counter[object]()
    for report in matches:
        matched[group_of(report)] += report.lines.messages
    rest = []
    for report in reports:
        group = group_of(report)
        count = min(matched[group], report.lines.messages)
        matched[group] -= count
        if count < report.lines.messages:
            lines = report.lines._replace(messages=report.lines.messages - count)
            rest.append(report.with_lines(lines))
    return rest


def _following_as(followed: Iterable[Occurrences], reports: Sequence[FailureReport]) -> Iterator[FailureReport]:
    """Let messages that were read again follow the same events as before, by counting them off in the order of time."""
    kinds = _own_kinds(report.lines for report in reports)
    earlier = defaultdict[object, deque[Occurrences]](deque)
    of_kinds = (lines for lines in followed if (lines.scope, lines.own_key) in kinds)
    for lines in sorted(of_kinds, key=lambda lines: lines.first_ms):
        earlier[_origin(lines)].append(lines)

    with_events = {origin for origin, rows in earlier.items() if any(lines.event for lines in rows)}
    for report in sorted(reports, key=lambda report: report.first_ms):
        origin = _origin(report.lines)
        if origin not in with_events:
            if origin in earlier:
                yield report
            continue
        models = earlier[origin]
        remaining = report.lines.messages
        while remaining:
            model = models[0]
            # The last row also stands for the lines that have arrived since.
            count = min(remaining, model.messages) if len(models) > 1 else remaining
            yield report.with_lines(_following_like(model, report.lines._replace(messages=count)))
            remaining -= count
            models[0] = model._replace(messages=model.messages - count)
            if len(models) > 1 and not models[0].messages:
                models.popleft()


def _following_like(model: Occurrences, lines: Occurrences) -> Occurrences:
    return lines._replace(key=model.key, logged_key=model.logged_key, event=model.event, sender=model.sender)


def _paired(
    matches: Sequence[FailureReport], others: Sequence[FailureReport], marks: LimitedMarks, request: Tabulate
) -> Reads[list[Occurrences]]:
    """Return the rows of `matches` with their `partner_values`, `failures` and `partner_term` filled in."""
    others_by_error = _by_error(others)
    result: list[Occurrences] = []
    for error, reports in _by_error(matches).items():
        if not marks.concern(reports[0].lines):  # These lines have the kind of some copies, but follow no event.
            result += (report.lines for report in reports)
            continue
        with_others = [*reports, *others_by_error.get(error, ())]
        for burst in runs_of(with_others, WINDOW_MS):
            failure_clues.add_routes_of_paths(burst)
        failure_clues.make_comparable(with_others)
        yield from join_host_names(with_others, request)
        share_limit_values(with_others, marks.cover)
        failures = count_once(reports, marks.cover)
        terms = terms_for_partners(reports, marks.cover)
        for report, count, term in zip(reports, failures, terms, strict=True):
            result.append(report.lines._replace(failures=count, partner_term=term))
    return result


def _by_error(reports: Iterable[FailureReport]) -> Mapping[_Error, list[FailureReport]]:
    by_error = defaultdict[_Error, list[FailureReport]](list)
    for report in reports:
        by_error[report.lines.scope, report.lines.key].append(report)
    return by_error
