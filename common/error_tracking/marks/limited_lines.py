"""Divides the occurrences of the errors that have a limited mark by the caller, route or host that it names.

Grouping by these values is slow, and can give many rows. So a table of occurrences is first read without them, and only
the errors with such a mark are read again. Without limited marks, nothing is read.

If several senders report such an error, it is read with all that tells its failures apart, and
`messages_of_one_failure.py` pairs its messages. Those outside the user's search and range take part, because leaving
out a line would free its event for another line.
"""

import functools
import itertools
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from urllib.parse import unquote

from msgspec.structs import replace

from common.error_tracking.logged_copies import (
    NAMED_KINDS,
    WINDOW_MS,
    Reads,
    condition_for,
    fine_step_ms,
    follow_events,
    id_bounds,
    runs_of,
)
from common.error_tracking.marks.error_states import (
    LimitedMarks,
    MarksOnEvents,
    Occurrences,
    Sender,
    occurrences_from_rows,
    occurrences_plan,
)
from common.error_tracking.marks.mark_storage import MarkScope, environment_key
from common.error_tracking.marks.search_conditions import narrowed_search
from common.error_tracking.messages_of_one_failure import (
    Clues,
    Report,
    count_once,
    note_names_of_hosts,
    share_limit_values,
)
from common.protocol.search import NO_SEARCH
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import http_requests, sentry_fields
from common.query.grouping.group_by_dimensions import CALLER, ROUTE, TRACE
from common.query.grouping.time_buckets import trend_step_ms
from common.query.pipelines.expressions import Dimension, Value
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.stages.extract import Extract

# Up to so many messages are read by trace id and in short steps, which may take a row for each.
MOST_SINGLE_MESSAGES = 20_000

# Flask and Django log a crash below a heading that names the path of its request.
_HEADING = Extract(
    Builtin.TEXT, r"^[^\n]*(?:Exception on|Internal Server Error:) (?P<path>/\S*)", ("threefold.heading",)
)
_CLUES = {
    "clue_caller": CALLER,
    "clue_host": "@host",
    "clue_route": ROUTE,
    "clue_heading": f"@shape({_HEADING.names[0]})",
    "clue_url": f"@shape({sentry_fields.REQUEST_URL})",
}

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

    # Indexes tell quickly which of these errors have several senders.
    first_ms, last_ms = min(lines.first_ms for lines in concerned), max(lines.last_ms for lines in concerned)
    after, before = id_bounds(first_ms - WINDOW_MS, last_ms + WINDOW_MS)
    surroundings = replace(request, after=after, before=before, search=NO_SEARCH)
    plan = occurrences_plan(by_sender=True)
    answer = yield replace(_narrowed(surroundings, concerned), plan=encoded_plan(plan))
    nearby = list(occurrences_from_rows(plan, answer.rows()))
    joins = {(lines.scope, lines.logged_key): lines for lines in concerned if lines.logged_key}
    senders = defaultdict[_Error, set[Sender]](set)
    for lines in itertools.chain(concerned, nearby):
        senders[lines.scope, lines.key].add(lines.sender)
    to_pair = [lines for lines in concerned if len(senders[lines.scope, lines.key]) > 1]
    paired_kinds = _own_kinds(to_pair)

    divided: list[Occurrences] = []
    if alone := [lines for lines in concerned if (lines.scope, lines.own_key) not in paired_kinds]:
        plan = occurrences_plan(step_ms, by_sender=True, limits=marks.names)
        answer = yield replace(_narrowed(request, alone), plan=encoded_plan(plan))
        kinds = _own_kinds(alone)
        rows = [lines for lines in occurrences_from_rows(plan, answer.rows()) if (lines.scope, lines.key) in kinds]
        divided += (report.lines for report in _following_as(followed, [Report(lines, Clues()) for lines in rows]))

    if to_pair:
        nearby_count = sum(lines.messages for lines in nearby if (lines.scope, lines.key) in paired_kinds)
        read_count = nearby_count if len(paired_kinds) <= NAMED_KINDS else sum(lines.messages for lines in nearby)
        by_trace = read_count <= MOST_SINGLE_MESSAGES
        reports_step_ms = fine_step_ms(step_ms) if by_trace else step_ms or trend_step_ms(first_ms, last_ms)
        read = functools.partial(_read_reports, to_pair, marks.names, reports_step_ms, by_trace=by_trace)
        matches = yield from read(request)
        others = []
        if sum(report.lines.messages for report in matches) < nearby_count:
            others = _without((yield from read(surroundings)), matches, reports_step_ms)
        for report in others:
            if copies := joins.get((report.lines.scope, report.lines.key)):
                report.lines = _following_like(copies, report.lines)
        divided += _paired(list(_following_as(followed, matches)), others, marks)

    # During an upgrade, the node that has answered now may give a line another kind. Such lines stay undivided.
    origins = set(map(_origin, divided))
    return [lines for lines in followed if _origin(lines) not in origins] + divided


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
    rows: Sequence[Occurrences], limits: Sequence[str], step_ms: int, request: Tabulate, *, by_trace: bool
) -> Reads[list[Report]]:
    """Read the messages that have the own kinds of `rows`, by their clues."""
    sources = _CLUES | {"clue_trace": TRACE} if by_trace else _CLUES
    also_by = [Dimension(name, Value(source)) for name, source in sources.items()]
    plan = occurrences_plan(step_ms, by_sender=True, limits=limits, also_by=also_by)
    answer = yield replace(_narrowed(request, rows), plan=encoded_plan(replace(plan, stages=(_HEADING, *plan.stages))))
    table = list(answer.rows())
    start = list(plan.stages[0].writes()).index(also_by[0].name)
    kinds = _own_kinds(rows)
    paths_of = functools.cache(_paths_of)
    reports = []
    for cells, lines in zip(table, occurrences_from_rows(plan, table), strict=True):
        if (lines.scope, lines.key) not in kinds:
            continue
        caller, host, route, heading, url = cells[start : start + len(_CLUES)]
        trace = cells[start + len(_CLUES)] if by_trace else None
        clues = Clues(
            environment=environment_key(lines.environment),
            caller=caller or "",
            remote_host=dict(lines.limit_values).get("remote_host", ""),
            paths=paths_of(route, heading, url),
            host=host or "",
            has_trace=bool(trace),
        )
        reports.append(Report(lines, clues, trace or ""))
    return reports


def _paths_of(route: str | None, heading: str | None, url: str | None) -> frozenset[str]:
    """Return the paths by which a message knows its request. A route that is only a name is none of them."""
    url_path = unquote(http_requests.PATH.part_of(url) or "").partition(" ")[0] if url else ""
    return frozenset(path for path in (route, heading, url_path) if path and path.startswith("/"))


def _without(reports: Iterable[Report], matches: Iterable[Report], step_ms: int) -> list[Report]:
    """Take from `reports` the messages that `matches` has too."""

    def group_of(report: Report) -> object:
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
            rest.append(Report(lines, report.clues, report.trace))
    return rest


def _following_as(followed: Iterable[Occurrences], reports: Sequence[Report]) -> Iterator[Report]:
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
            yield Report(_following_like(model, report.lines._replace(messages=count)), report.clues, report.trace)
            remaining -= count
            models[0] = model._replace(messages=model.messages - count)
            if len(models) > 1 and not models[0].messages:
                models.popleft()


def _following_like(model: Occurrences, lines: Occurrences) -> Occurrences:
    return lines._replace(key=model.key, logged_key=model.logged_key, event=model.event, sender=model.sender)


def _paired(matches: Sequence[Report], others: Sequence[Report], marks: LimitedMarks) -> list[Occurrences]:
    """Return the rows of `matches` with their `partner_values` and `failures`."""
    others_by_error = _by_error(others)
    result = []
    for error, reports in _by_error(matches).items():
        if not marks.concern(reports[0].lines):  # These lines have the kind of some copies, but follow no event.
            result += (report.lines for report in reports)
            continue
        with_others = [*reports, *others_by_error.get(error, ())]
        note_names_of_hosts(with_others)
        for burst in runs_of(with_others, WINDOW_MS):
            _find_routes_of_paths(burst)
        share_limit_values(with_others, marks.cover)
        failures = count_once(reports, marks.cover)
        result += (report.lines._replace(failures=count) for report, count in zip(reports, failures, strict=True))
    return result


def _by_error(reports: Iterable[Report]) -> Mapping[_Error, list[Report]]:
    by_error = defaultdict[_Error, list[Report]](list)
    for report in reports:
        by_error[report.lines.scope, report.lines.key].append(report)
    return by_error


def _find_routes_of_paths(burst: Collection[Report]) -> None:
    """Relate the paths that lines name, such as `/cart/tea`, to the routes of events, such as `/cart/*`.

    One path has one route. So a line has the route of the events with its path, even if its own event was lost.
    """
    routes_by_path = defaultdict[str, set[str]](set)
    for report in burst:
        if report.lines.is_sent:
            for path in report.clues.paths:
                routes_by_path[path].add(dict(report.lines.limit_values).get("route", ""))
    by_last_segment = defaultdict[str, list[str]](list)
    for path in routes_by_path:
        by_last_segment[path.rpartition("/")[2]].append(path)

    @functools.cache
    def similar_to(path: str) -> frozenset[str]:
        candidates = (*by_last_segment[path.rpartition("/")[2]], *by_last_segment["*"])
        return frozenset(other for other in candidates if _may_be_same(path, other))

    for report in burst:
        if report.lines.is_sent or not report.clues.paths:
            continue
        routes = set[str]().union(*(routes_by_path.get(path, ()) for path in report.clues.paths))
        if not routes:  # An event may spell the path in another way, which must not count as a contradiction.
            report.clues = report.clues._replace(paths=report.clues.paths.union(*map(similar_to, report.clues.paths)))
        # A route that is only a name may depend on the method too.
        elif len(routes) == 1 and (route := routes.pop()).startswith("/"):
            report.lines = report.lines._replace(partner_values=(("route", route),))


def _may_be_same(path: str, events_path: str) -> bool:
    """True if an event's path ends with a line's, which lacks the prefix under which its application is mounted."""
    segments, events_segments = path.split("/")[1:], events_path.split("/")[1:]
    pairs = zip(reversed(segments), reversed(events_segments), strict=False)
    return len(segments) <= len(events_segments) and all(other in (segment, "*") for segment, other in pairs)
