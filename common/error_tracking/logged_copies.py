"""Decides which logged lines are copies of an event that a Sentry SDK has sent. Errors, marks and alerts all ask here.

Django both sends and logs a crash, but only the event has an environment and a release. So a line that lacks one of
these *follows* an event of the same topic, service and kind within WINDOW_MS, before or after it, and takes what it
lacks from that event. Any other line counts alone. A line never follows an event of another environment or release.
It takes no route or host in this way; `messages_of_one_failure.py` decides that.

Some copies cannot have their event's kind: the line lacks the logger's template or Go's stack trace, or it has a prefix
such as `ERROR shop.sync`. Such an event has a *quote*, which usually is the pattern of its message. A line whose kind
ends with that follows the event in the same way, and takes its kind too. `copy_kinds.py` says how the two may differ.
An exception without a stack trace needs no quote, but the program's own words must fit; see `own_words.py`.

A server's access line, of a kind such as `POST /cart/* 500`, shares only the request with its event. That is weaker
evidence, so these lines follow only all together: each burst of them must have exactly as many events with that method
and path, and all of these must be one error. A single line too many leaves the request its own row, with all its lines.

Nothing is remembered, so every process reaches the same result. The input is a table of occurrences, whose rows have
only a count and the first and last time. That decides most rows: if both ends have an event, and the events are as many
as the lines, all lines are copies. Only the remaining rows are read again, in steps of WINDOW_MS.
"""

import bisect
import functools
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from typing import Protocol, TypeVar

from common import ids
from common.error_tracking import merging_similar_kinds
from common.error_tracking.marks.error_states import Occurrences, Sender, occurrences_from_rows, occurrences_plan
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.search_conditions import error_condition, in_services, narrowed_search
from common.protocol.search import Search
from common.query.conditions.condition_tree import Condition, Or
from common.query.error_tracking import (
    classify_record,
    copy_kinds,
    http_requests,
    kind_details,
    own_words,
    sentry_fields,
)
from common.query.grouping.group_by_dimensions import STATUS
from common.query.pipelines.expressions import Dimension, Value
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import Answer, Tabulate, encoded_plan
from common.query.syntax.parser import parse, parse_table
from common.text.lazy_regex import lazy_regex

WINDOW_MS = 120_000  # The time of a line may be that of its collection, which can lag behind.
TIE_MS = 10_000  # Events whose distances from some lines differ by less than this share those lines.
NAMED_KINDS = 20  # A query for more kinds than this names only their services.
MOST_KINDS_PER_QUOTE = 50  # A quote of more kinds identifies none, and pairing them would take quadratic time.
MOST_SPANS = 4  # More ranges of time than this are read as one.
CRASH_STATUS = "500"  # Servers answer with it if a handler raises an exception.
MOST_REQUEST_MESSAGES = 20_000  # At most this many access lines and events are paired, since each may be a table's row.

# A logger's format may add ids after the message, such as the `trace_id=…` that links a line to its error.
_TRAILING_IDS = lazy_regex(r"(?: [\w.]*id=<#>)+$")

# The SDK's own log of an exception counts as an event, because it has the same environment and release.
_FIELDS_OF_EVENTS = sentry_fields.ENVIRONMENT, sentry_fields.RELEASE, sentry_fields.TEMPLATE, sentry_fields.FINGERPRINT
EVENTS = encoded_search(parse(" OR ".join(f"{name}=*" for name in _FIELDS_OF_EVENTS)))
COUNT_PLAN = encoded_plan(parse_table("| stats count()").plan)
_COUNT_BY_SERVICE = encoded_plan(parse_table(f"| stats count(), count({sentry_fields.REQUEST_URL}) by @service").plan)
EVENTS_OF_REQUESTS = f"{sentry_fields.FINGERPRINT}=* {sentry_fields.REQUEST_URL}=*"
_FAILED_REQUESTS = encoded_search(parse(f"{STATUS} = {CRASH_STATUS} OR ({EVENTS_OF_REQUESTS})"))
_REQUEST_OF_EVENT = (
    Dimension("method", Value(sentry_fields.REQUEST_METHOD)),
    Dimension("url", Value(f"@shape({sentry_fields.REQUEST_URL})")),
)


class _Timed(Protocol):
    @property
    def first_ms(self) -> int: ...

    @property
    def last_ms(self) -> int: ...


_Row = TypeVar("_Row", bound=_Timed)
_Result = TypeVar("_Result")
Reads = Generator[Tabulate, Answer, _Result]  # It yields requests, and is sent the whole answer to each.
_Error = tuple[MarkScope, str]  # a scope, and the key that the lines have themselves


def follow_events(
    occurrences: Sequence[Occurrences],
    search: Search,
    matters: Callable[[Occurrences], bool],
    *,
    step_ms: int = 0,
    other_events: Iterable[Occurrences] = (),
) -> Reads[list[Occurrences]]:
    """Return `occurrences` with `Occurrences.event` set for the copies. A row is divided if only some lines are copies.

    Args:
        occurrences: the rows of a table from `occurrences_plan`, by sender.
        search: that table's search. Lines also follow the events that it does not match.
        matters: tells whether the caller needs the environment and the release of some lines. Other lines are examined
            only if they may be copies of an event with a quote. So usually nothing is read.
        step_ms: that table's step, which no row of the result crosses.
        other_events: further events whose quotes count.
    """
    known_events = [row for row in itertools.chain(occurrences, other_events) if row.is_event]
    occurrences, access_lines = yield from _follow_requests(occurrences, known_events)
    quotes = _quotes_in(occurrences, [row for row in known_events if row.quote])
    quotes |= _same_exceptions(((lines.scope, lines.key) for lines in occurrences), known_events)
    wanted = [lines for lines in occurrences if matters(lines) or (quotes and (lines.scope, lines.key) in quotes)]
    wanted = [lines for lines in wanted if not lines.is_event]
    if not wanted:
        return [*occurrences, *access_lines]
    if not quotes and not any(row.is_sent for row in occurrences) and not (yield from _has_events_near(wanted)):
        return [*occurrences, *access_lines]
    origins = {lines.origin for lines in wanted}
    examined: list[Occurrences] = []
    keys = {lines.key for lines in wanted}
    result: list[Occurrences] = []
    for lines in occurrences:
        (examined if lines.key in keys and lines.origin in origins else result).append(lines)

    # First use the events that the table already has.
    events = _Events((row for row in result if row.is_event), examined, quotes)
    balanced = events.balanced(examined)
    certain = {lines for lines in examined if (events.cover_ends if lines in balanced else events.cover)(lines)}
    doubtful = [lines for lines in wanted if lines not in certain]

    # Rows are read again by time, so a row that overlaps a doubtful one must not be counted from this table as well.
    doubtful_origins = {lines.origin for lines in doubtful}
    decided = [lines for lines in examined if lines.origin not in doubtful_origins]
    runs = runs_of((lines for lines in examined if lines.origin in doubtful_origins), gap_ms=0)
    for rows, is_doubtful in _batches(runs, set(doubtful)):
        if is_doubtful:
            result += yield from _read_closely(rows, quotes, search, fine_step_ms(step_ms))
        else:
            decided += rows
    for lines in decided:
        result += events.copies(lines) if lines in certain else [lines]
    return result + access_lines


def fine_step_ms(step_ms: int) -> int:
    """Return a step of at most WINDOW_MS that divides the step of a table."""
    return WINDOW_MS if step_ms % WINDOW_MS == 0 else min(step_ms, WINDOW_MS // 2)


def _follow_requests(
    occurrences: Sequence[Occurrences], known_events: Iterable[Occurrences]
) -> Reads[tuple[Sequence[Occurrences], list[Occurrences]]]:
    """Divide a table into its other rows, and the access lines that follow an error among `known_events`."""
    errors = {(row.scope, row.key) for row in known_events if row.sender is Sender.EVENT}
    scopes = {scope for scope, _ in errors}
    crashes = set(filter(is_crash, {lines.key for lines in occurrences})) if scopes else set()
    candidates = [row for row in occurrences if row.key in crashes and row.scope in scopes and not row.is_event]
    if not candidates:
        return occurrences, []

    rows_by_request = yield from _read_requests(candidates)
    partners = [
        event._replace(quote=request_key)
        for (_, request_key), rows in rows_by_request.items()
        for event in _sole_cause(rows)
        if (event.scope, event.key) in errors
    ]
    if not partners:
        return occurrences, []
    events = _Events(partners, candidates, {request: [request[1]] for request in rows_by_request})
    unpaired = {(lines.scope, lines.key) for lines in candidates if not events.near(lines)}
    paired = [lines for lines in candidates if (lines.scope, lines.key) not in unpaired]
    copies = [copy._replace(sender=Sender.ACCESS_LINE) for lines in paired for copy in events.copies(lines)]
    replaced = set(paired)
    return [lines for lines in occurrences if lines not in replaced], copies


def is_crash(key: str) -> bool:
    """True for the key of a request with CRASH_STATUS."""
    return key.endswith(CRASH_STATUS) and bool(classify_record.request_of(key))


def _read_requests(lines: Sequence[Occurrences]) -> Reads[dict[_Error, list[Occurrences]]]:
    """Read the access lines with CRASH_STATUS and the events around some lines, by the key of their request.

    The user's search does not apply, because it could leave out the very lines that have no event.
    """
    after, before = id_bounds(min(map(_first_ms, lines)) - WINDOW_MS, max(row.last_ms for row in lines) + WINDOW_MS)
    search = narrowed_search(_FAILED_REQUESTS, in_services({row.scope.service for row in lines}))
    answer = yield Tabulate(after=after, before=before, search=search, plan=_COUNT_BY_SERVICE)
    # The quiet services come first, so that a flood in one leaves the others paired.
    counts = [(service, count) for service, count, events in answer.rows() if events]
    counts.sort(key=lambda row: row[1])
    totals = itertools.accumulate(count for _, count in counts)
    services = [service for (service, _), total in zip(counts, totals, strict=True) if total <= MOST_REQUEST_MESSAGES]
    if not services:
        return {}

    plan = occurrences_plan(WINDOW_MS, by_sender=True, with_examples=False, also_by=_REQUEST_OF_EVENT)
    search = narrowed_search(_FAILED_REQUESTS, in_services(services))
    answer = yield Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
    table = list(answer.rows())
    method_column, url_column = map(list(plan.stages[0].writes()).index, ("method", "url"))
    rows_by_request = defaultdict[_Error, list[Occurrences]](list)
    # Many rows have the same request, so each is parsed only once.
    is_request = functools.cache(is_crash)
    key_of_request = functools.cache(_key_of_crash)
    for cells, row in zip(table, occurrences_from_rows(plan, table), strict=True):
        if row.sender is Sender.EVENT:
            if key := key_of_request(cells[method_column], cells[url_column]):
                rows_by_request[row.scope, key].append(row)
        elif not row.is_event and is_request(row.key):
            rows_by_request[row.scope, row.key].append(row)
    return rows_by_request


def _key_of_crash(method: str | None, url: str | None) -> str:
    """Return the key that the access line of an event's request would have, or "" if the request is unknown."""
    request = http_requests.from_parts(method, http_requests.PATH.part_of(url or ""), CRASH_STATUS)
    return classify_record.exact(request.kind) if request and request.path != http_requests.ABSENT else ""


def _sole_cause(rows: Iterable[Occurrences]) -> list[Occurrences]:
    """Return the events among the rows of one request, if they are one error and explain all its lines; or else []."""
    partners: list[Occurrences] = []
    for burst in runs_of(rows, WINDOW_MS):
        events = [row for row in burst if row.is_event]
        line_count = sum(row.messages for row in burst if not row.is_event)
        if not line_count:
            continue
        if line_count != sum(row.messages for row in events):
            return []
        partners += events
    return partners if len({row.key for row in partners}) == 1 else []


def _read_closely(
    doubtful: list[Occurrences], quotes: Mapping[_Error, list[str]], search: Search, step_ms: int
) -> Reads[list[Occurrences]]:
    """Read the doubtful rows again, in steps so short that an event is near enough to every line of its step."""
    from_ms, to_ms = span_of(doubtful)
    may_differ_in_kind = any((lines.scope, lines.key) in quotes for lines in doubtful)
    services = {lines.scope.service for lines in doubtful}
    events_search = narrowed_search(EVENTS, in_services(services) if may_differ_in_kind else condition_for(doubtful))
    events = _Events(
        (yield from _read(events_search, from_ms - WINDOW_MS, to_ms + WINDOW_MS, step_ms)), doubtful, quotes
    )
    result: list[Occurrences] = []
    mixed = []
    for lines in doubtful:
        if events.cover(lines):
            result += events.copies(lines)
        elif lines.messages > 1 and events.near(lines):
            mixed.append(lines)
        else:
            result.append(lines)
    if not mixed:
        return result

    # The shorter steps replace all rows of these origins.
    origins = {lines.origin for lines in mixed}
    result = [lines for lines in result if lines.origin not in origins]
    lines_search = narrowed_search(search, condition_for(mixed))
    for lines in (yield from _read(lines_search, from_ms, to_ms, step_ms)):
        if lines.origin in origins:
            result += events.copies(lines) if events.cover(lines) else [lines]
    return result


class _Events:
    """Rows of events, by the error that their logged copies have. Only those that concern `examined` are kept."""

    def __init__(
        self, rows: Iterable[Occurrences], examined: Iterable[Occurrences], quotes: Mapping[_Error, list[str]]
    ) -> None:
        self._rows: dict[_Error, list[Occurrences]] = {(lines.scope, lines.key): [] for lines in examined}
        self._longest_ms = Counter[_Error]()
        rows = sorted(rows, key=_first_ms)
        # If events have a line's own exception, its words decide, and no quote does. A quote lacks the words, so it
        # would let "cannot charge the card" follow the event of "cannot load the widget".
        copy_keys = defaultdict[_Error, list[str]](list)  # by the scope, and the quote or the key of their events
        for (scope, key), fitting in {**quotes, **_same_exceptions(self._rows, rows)}.items():
            for quote_or_key in fitting:
                copy_keys[scope, quote_or_key].append(key)
        for row in rows:
            by_quote = copy_keys.get((row.scope, row.quote), ())
            by_words = copy_keys.get((row.scope, row.key), ())
            for key in {row.key, *by_quote, *by_words}:
                error = row.scope, key
                if error in self._rows:
                    self._rows[error].append(row)
                    self._longest_ms[error] = max(self._longest_ms[error], row.last_ms - row.first_ms)

    def near(self, lines: Occurrences) -> list[Occurrences]:
        """Return the rows of events that some of these lines may follow."""
        error = lines.scope, lines.key
        rows = self._rows[error]
        start = bisect.bisect_left(rows, lines.first_ms - WINDOW_MS - self._longest_ms[error], key=_first_ms)
        stop = bisect.bisect_right(rows, lines.last_ms + WINDOW_MS, key=_first_ms)
        return [row for row in rows[start:stop] if distance_ms(lines, row) <= WINDOW_MS and _may_follow(lines, row)]

    def cover(self, lines: Occurrences) -> bool:
        """True if each moment from the first to the last of these lines certainly has an event within WINDOW_MS."""
        uncovered_ms = lines.first_ms
        for time_ms in sorted(self._times_ms(lines)):
            if time_ms - WINDOW_MS <= uncovered_ms:
                uncovered_ms = max(uncovered_ms, time_ms + WINDOW_MS + 1)
        return uncovered_ms > lines.last_ms

    def cover_ends(self, lines: Occurrences) -> bool:
        """True if both the first and the last of these lines have an event within WINDOW_MS."""
        times_ms = self._times_ms(lines)
        ends_ms = lines.first_ms, lines.last_ms
        return all(any(abs(time_ms - end_ms) <= WINDOW_MS for time_ms in times_ms) for end_ms in ends_ms)

    def balanced(self, examined: Iterable[Occurrences]) -> set[Occurrences]:
        """Return the rows in whose time there is one event for each line, or two if the SDK also sends its log."""
        by_error = defaultdict[_Error, list[Occurrences]](list)
        for lines in examined:
            by_error[lines.scope, lines.key].append(lines)
        balanced = set()
        for error, rows in by_error.items():
            # An event and its copy may fall into neighbouring steps, so longer runs are compared too.
            for gap_ms in (0, WINDOW_MS):
                for run in runs_of([*rows, *self._rows[error]], gap_ms):
                    logged = [row for row in run if not row.is_event]
                    line_count = sum(row.messages for row in logged)
                    event_count = sum(row.messages for row in run) - line_count
                    if event_count in (line_count, 2 * line_count):
                        balanced.update(logged)
        return balanced

    def copies(self, lines: Occurrences) -> Iterator[Occurrences]:
        """Assign lines to their nearest events. If those differ, as in their environment, each gets its share."""
        near = sorted(self.near(lines), key=lambda row: distance_ms(lines, row))
        limit_ms = distance_ms(lines, near[0]) + TIE_MS
        nearest = [row for row in near if distance_ms(lines, row) <= limit_ms]
        if lines.messages == 1 or len({row.origin for row in nearest}) == 1:
            yield lines.following(near[0])
            return
        event_count = sum(row.messages for row in nearest)
        events_so_far = 0
        lines_so_far = 0
        for row in nearest:
            events_so_far += row.messages
            share = round(lines.messages * events_so_far / event_count) - lines_so_far
            lines_so_far += share
            if share:
                # The times of the share are unknown. Those of the whole row could end another environment's resolution.
                last_ms = min(max(row.last_ms, lines.first_ms), lines.last_ms)
                yield lines._replace(messages=share, last_ms=last_ms).following(row)

    def _times_ms(self, lines: Occurrences) -> list[int]:
        return [time_ms for row in self.near(lines) for time_ms in (row.first_ms, row.last_ms)]


def _quotes_in(occurrences: Iterable[Occurrences], events: Sequence[Occurrences]) -> dict[_Error, list[str]]:
    """Find the kinds of lines that end with the quote of one of `events`, and return the longest quotes of each."""
    if not events:
        return {}
    scopes = {row.scope for row in events}
    quoted_kinds = {(row.scope, row.quote, row.key) for row in events}
    kind_counts = Counter((scope, quote) for scope, quote, _ in quoted_kinds)
    quotes_by_outline = defaultdict[_Error, list[str]](list)
    for (scope, quote), count in kind_counts.items():
        if count <= MOST_KINDS_PER_QUOTE:
            quotes_by_outline[scope, copy_kinds.outline(quote)].append(quote)
    errors = {(lines.scope, lines.key) for lines in occurrences if lines.scope in scopes and not lines.is_event}
    found = {}
    for scope, key in errors - {(row.scope, row.key) for row in events}:
        kind, details = kind_details.split(classify_record.as_quoted(key))
        spellings = dict.fromkeys([kind, _TRAILING_IDS.sub("", kind), classify_record.without_code(kind)])
        for ending in itertools.chain.from_iterable(map(own_words.endings, spellings)):
            candidates = sorted(quotes_by_outline.get((scope, copy_kinds.outline(ending)), ()))[:MOST_KINDS_PER_QUOTE]
            if fitting := [quote for quote in candidates if copy_kinds.fits(ending + details, quote)]:
                found[scope, key] = fitting
                break
    return found


def _same_exceptions(errors: Iterable[_Error], events: Iterable[Occurrences]) -> dict[_Error, list[str]]:
    """Like `_quotes_in`, but with the keys of the events that differ only in the program's own words."""
    keys_by_scope = defaultdict[MarkScope, set[str]](set)
    for scope, key in {(row.scope, row.key) for row in events}:
        if own_words.may_have_words(key):
            keys_by_scope[scope].add(key)
    if not keys_by_scope:
        return {}
    finders = {scope: own_words.EventsByWords(sorted(keys)) for scope, keys in keys_by_scope.items()}
    found = {}
    for scope, key in set(errors):
        if (
            scope in finders
            and key not in keys_by_scope[scope]
            and (fitting := finders[scope].fitting(key)) is not None
        ):
            found[scope, key] = fitting

    # An event without words fits any words. If lines from several places fit it, none is known to be its copy.
    wordings = defaultdict[_Error, list[str]](list)
    for (scope, key), fitting in found.items():
        if fitting and not own_words.split(fitting[0])[1]:
            wordings[scope, fitting[0]].append(key)
    for (scope, _), keys in wordings.items():
        if len(keys) > 1 and len(list(merging_similar_kinds.merged(dict.fromkeys(sorted(keys), 1)))) > 1:
            found |= {(scope, key): [] for key in keys}
    return found


def _may_follow(lines: Occurrences, event: Occurrences) -> bool:
    """False if the lines name another environment or release than the event."""
    if lines.release and event.release and lines.release != event.release:
        return False
    return not lines.differs_in_environment(event)


def _first_ms(row: _Timed) -> int:
    return row.first_ms


def span_of(rows: Collection[_Timed]) -> tuple[int, int]:
    """The times of the first and the last message of some rows."""
    return min(row.first_ms for row in rows), max(row.last_ms for row in rows)


def distance_ms(lines: Occurrences, event: Occurrences) -> int:
    """The time between the spans of two rows, or 0 if they overlap."""
    return max(event.first_ms - lines.last_ms, lines.first_ms - event.last_ms, 0)


def runs_of(rows: Iterable[_Row], gap_ms: int) -> list[list[_Row]]:
    """Divide rows wherever more than `gap_ms` pass between them."""
    runs: list[list[_Row]] = []
    end_ms = 0
    for row in sorted(rows, key=_first_ms):
        if not runs or row.first_ms > end_ms + gap_ms:
            runs.append([])
        runs[-1].append(row)
        end_ms = max(end_ms, row.last_ms)
    return runs


def _batches(runs: list[list[Occurrences]], doubtful: set[Occurrences]) -> list[tuple[list[Occurrences], bool]]:
    """Join neighbouring runs into few batches, and tell for each whether it has doubtful rows."""
    groups = itertools.groupby(runs, key=lambda run: not doubtful.isdisjoint(run))
    batches = [([row for run in group for row in run], is_doubtful) for is_doubtful, group in groups]
    if sum(is_doubtful for _, is_doubtful in batches) > MOST_SPANS:
        return [([row for run in runs for row in run], True)]
    return batches


def condition_for(rows: Iterable[Occurrences]) -> Condition:
    """Select at least the lines of these rows, and their events."""
    errors = {(own_words.split(lines.key)[0], lines.scope.service) for lines in rows}
    if len(errors) > NAMED_KINDS:
        return in_services({service for _, service in errors})
    return Or(tuple(error_condition(classify_record.spelled(key), service) for key, service in errors))


def _has_events_near(rows: Sequence[Occurrences]) -> Reads[bool]:
    """Check whether any SDK has sent anything around the time of these rows. Without SDKs, indexes answer at once."""
    after, before = id_bounds(min(map(_first_ms, rows)) - WINDOW_MS, max(row.last_ms for row in rows) + WINDOW_MS)
    answer = yield Tabulate(after=after, before=before, search=EVENTS, plan=COUNT_PLAN)
    return any(count for (count,) in answer.rows())


def id_bounds(first_ms: int, last_ms: int) -> tuple[str, str]:
    """Return the exclusive bounds that include both times."""
    after = ids.last_id(first_ms - 1) if first_ms > 0 else ""
    before = ids.first_id(last_ms + 1) if last_ms < ids.HIGHEST_MS else ""
    return after, before


def _read(search: Search, first_ms: int, last_ms: int, step_ms: int) -> Reads[list[Occurrences]]:
    plan = occurrences_plan(step_ms, by_sender=True)
    after, before = id_bounds(first_ms, last_ms)
    answer = yield Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
    return list(occurrences_from_rows(plan, answer.rows()))
