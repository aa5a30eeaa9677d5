"""Counts how far an error reaches: how often and when it has occurred, where, and for how many users.

The first table covers the whole log. The others read only the time between the error's first and last line.
"""

import operator
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from common import ids
from common.error_tracking.failure_clues import FailureReport, make_comparable
from common.error_tracking.failure_counts import count_failures, failure_trend, failures_by_row
from common.error_tracking.logged_copies import WINDOW_MS
from common.error_tracking.marks.error_states import SENDER_FIELDS, MarksOnEvents, Occurrences, Sender, listed_keys
from common.error_tracking.marks.mark_storage import MarkScope, StoredMark
from common.error_tracking.messages_of_one_failure import count_once
from common.errors import CostlyQueryError, TableLimitError
from common.query.error_tracking.sentry_fields import FINGERPRINT
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND, RELEASE, TOPIC, USER
from common.query.grouping.time_buckets import trend_step_ms
from facade.error_tracking.error_page.error_query import ErrorSelection
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.error_page.schema import AffectedValue, ErrorTrend
from facade.error_tracking.marks.schema import KindSource

MOST_GROUPS = 50_000
MOST_VALUES = 100  # A page lists at most this many values in each list, such as the hosts.

# Users are counted separately. Without them, nodes can often compute this table from the kinds in their indexes.
BY_GROUP = f"{TOPIC}, @service, {RECORD_KIND}, {ENVIRONMENT}, {RELEASE}, @host, {', '.join(SENDER_FIELDS)}"
GROUPS_QUERY = (
    "| stats count() as n, min(@time) as oldest, max(@time) as newest{counts} by {by}"
    " | math oldest + 0 as oldest | math newest + 0 as newest | sort newest desc | limit {limit}"
)


class LineGroup(NamedTuple):
    """The lines of an error that agree in everything by which its page and its marks distinguish them."""

    scope: MarkScope
    key: str
    environment: str | None
    release: str | None
    host: str | None
    messages: int
    first_ms: int
    last_ms: int
    sender: Sender

    def as_occurrences(self) -> Occurrences:
        """Convert this group to `Occurrences`, the input for deciding whether the error is ignored or resolved."""
        key, _ = listed_keys(self.key)
        counts = self.messages, self.last_ms, self.first_ms
        return Occurrences(self.scope, self.environment, self.release, key, *counts, sender=self.sender)


def read_groups(reader: PageReader, query: str) -> list[LineGroup]:
    """Count an error's lines in the whole log, by topic, service, kind, environment, release, host and sender.

    The group with the newest line comes first. The groups are also divided by steps of time if possible, so that
    `read_trend` can often draw the error's chart from them without another scan.
    """
    # Choose a step that suits the time from the first line of the whole log until now.
    oldest_lines = reader.messages(query="", bounds=IdBounds(), limit=1)
    now_ms = ids.now_ms()
    log_start_ms = min(ids.time_ms(oldest_lines[0].id), now_ms) if oldest_lines else now_ms
    step_ms = trend_step_ms(log_start_ms, now_ms)

    # A table with MOST_GROUPS rows has been cut off. Then try again without the steps of time, which gives fewer rows.
    for by in (f"{BY_GROUP}, bin({step_ms // 1_000}s)", BY_GROUP):
        rows = reader.table(query, GROUPS_QUERY.format(counts="", by=by, limit=MOST_GROUPS), IdBounds())
        if len(rows) < MOST_GROUPS:
            break
    else:
        reader.omissions.append(
            f"The error has over {MOST_GROUPS:,} combinations of kind, release and host, so the older ones are not "
            "counted; name a service or an environment."
        )
    return [group_of_row(row) for row in rows]


def group_of_row(row: Sequence[Any]) -> LineGroup:
    """Convert a row of the table query GROUPS_QUERY whose dimensions begin with BY_GROUP.

    `read_groups` groups by time bucket too, unless that gives too many rows. So that column may be missing. It is not
    needed, because the first and the last time tell the bucket.
    """
    topic, service, key, environment, release, host, *sender_and_step, messages, first_ms, last_ms = row
    return LineGroup(
        scope=MarkScope.of(topic, service),
        key=key or "",
        environment=None if environment is None else str(environment),
        release=None if release is None else str(release),
        host=None if host is None else str(host),
        messages=messages,
        first_ms=int(first_ms),
        last_ms=int(last_ms),
        sender=Sender.of(*sender_and_step[: len(SENDER_FIELDS)]),
    )


def time_span(groups: Sequence[LineGroup]) -> tuple[int, int]:
    """The times of the first and the last line, in milliseconds since 1970."""
    return min(group.first_ms for group in groups), max(group.last_ms for group in groups)


def read_trend(
    reader: PageReader, selection: ErrorSelection, query: str, groups: Sequence[LineGroup], marks: Sequence[StoredMark]
) -> tuple[ErrorTrend, set[Sender], Sequence[Occurrences]]:
    """Count the lines and the failures in each step of time. The steps continue until now, to show if it has stopped.

    Also return the senders that are not just copies, and the occurrences to which `marks` can be applied.
    """
    first_ms, last_ms = time_span(groups)
    end_ms = max(last_ms, ids.now_ms())
    step_ms = trend_step_ms(first_ms, end_ms)
    rows: Sequence[Occurrences] = [group.as_occurrences() for group in groups]
    narrow_marks = MarksOnEvents(marks)
    is_limited = any(map(narrow_marks.limited.concern, rows))
    # The groups already give the counts, unless one of them crosses a step, or a mark needs more than they tell.
    crosses_steps = any(group.first_ms // step_ms != group.last_ms // step_ms for group in groups)
    if crosses_steps or is_limited or any(map(narrow_marks.matter_for, rows)):
        rows = reader.occurrences(query, first_ms, last_ms, step_ms, marks)

    steps = range(first_ms // step_ms, end_ms // step_ms + 1)
    messages = Counter[int]()
    occurrences = Counter[int]()
    senders = set()
    for lines, failures in zip(rows, failures_by_row(rows), strict=True):
        messages[lines.first_ms // step_ms] += lines.messages
        if failures:
            senders.add(lines.sender)
    has_row = query == selection.query(only_errors=True)
    listed = _read_as_listed(reader, selection, groups, step_ms, marks if is_limited else ()) if has_row else []
    for start_ms, failures in failure_trend(listed or rows, step_ms).items():
        # A copy may lie just outside the steps.
        occurrences[min(max(start_ms // step_ms, steps[0]), steps[-1])] += failures
    trend = ErrorTrend(
        start=ids.text_of_ms(steps.start * step_ms),
        step_s=step_ms // 1_000,
        counts=[messages[step] for step in steps],
        occurrences=[occurrences[step] for step in steps],
    )
    # A limited mark may cover an event through a copy of another kind, which only the listed lines include.
    return trend, senders, listed if is_limited and listed else rows


def _read_as_listed(
    reader: PageReader,
    selection: ErrorSelection,
    groups: Sequence[LineGroup],
    step_ms: int,
    marks: Sequence[StoredMark],
) -> list[Occurrences]:
    """Return the lines that the error's row counts in the list, or nothing if those are the page's own lines.

    They differ if logged copies cannot have the kind of their events, as with a logger's template. The row of the
    events then counts those copies, and the row of the copies' kind does not; see `logged_copies.py`.
    """
    first_ms, last_ms = time_span(groups)
    span = max(first_ms - WINDOW_MS, 0), min(last_ms + WINDOW_MS, ids.HIGHEST_MS)
    query = selection.query_for_all_kinds
    keys, quotes = zip(*(listed_keys(group.key) for group in groups), strict=True)
    if not any(quotes):
        if any(group.sender is Sender.EVENT for group in groups):
            return []
        if not reader.messages(f"{query} {FINGERPRINT}=*", IdBounds.of_times(*span), limit=1):
            return []
    own_keys = set(keys)
    try:
        return [lines for lines in reader.occurrences(query, *span, step_ms, marks) if lines.key in own_keys]
    except (CostlyQueryError, TableLimitError):
        reader.omissions.append("There are too many other errors to find the logged copies among them.")
        return []


def read_users(reader: PageReader, query: str, groups: Sequence[LineGroup]) -> int | None:
    """Count the distinct users. Return None if no line names one, because the number is then unknown, and not 0."""
    # The additional term lets indexes skip the parts of the log in which no line has a user.
    rows = reader.table(f"{query} {USER} = *", f"| stats distinct({USER})", IdBounds.of_times(*time_span(groups)))
    user_count = int(rows[0][0])
    return user_count or None


def sources_of(groups: Sequence[LineGroup]) -> list[KindSource]:
    """Return the topics and services in which an error occurs, the one with most lines first."""
    counts = Counter[MarkScope]()
    for group in groups:
        counts[group.scope] += group.messages
    return [KindSource(scope.topic, scope.service) for scope, _ in counts.most_common()]


def affected(groups: Sequence[LineGroup], value_of: Callable[[LineGroup], str | None]) -> list[AffectedValue]:
    """Add up the groups by a value such as their host, the most frequent first. Lines without one are left out."""
    by_value = defaultdict[str, list[LineGroup]](list)
    for group in groups:
        if value := value_of(group):
            by_value[value].append(group)
    return ranked(by_value)


def hosts_of(groups: Sequence[LineGroup]) -> list[AffectedValue]:
    """Add up the groups by host. If an SDK and a collector name it differently, a failure counts under the latter name.

    That name lasts, unlike a container's, and it has the failures whose events were sampled away.
    """
    hosts = affected(groups, operator.attrgetter("host"))
    reports_by_error = defaultdict[object, list[FailureReport]](list)
    for group in groups:
        if group.host:
            lines = group.as_occurrences()
            reports_by_error[lines.scope, lines.key].append(FailureReport.of(lines, host=group.host))
    reports = [report for of_error in reports_by_error.values() for report in of_error]
    for of_error in reports_by_error.values():
        make_comparable(of_error)
    if not {"sdk", "collector"} <= {report.clues.host_named_by for report in reports}:
        return hosts

    failures = Counter[str]()
    for of_error in reports_by_error.values():
        for report, count in zip(of_error, count_once(of_error, lambda lines: not lines.is_sent), strict=True):
            failures[report.clues.host] += count
    counted = (replace(host, occurrences=failures[host.value]) for host in hosts)
    return _most_frequent_first(host for host in counted if host.occurrences)


def ranked(by_value: Mapping[str, Sequence[LineGroup]]) -> list[AffectedValue]:
    """Add up the groups of each value, and put the most frequent value first."""
    values = []
    for name, members in by_value.items():
        messages = sum(group.messages for group in members)
        occurrences = count_failures([group.as_occurrences() for group in members])
        first_ms, last_ms = time_span(members)
        values.append(AffectedValue(name, messages, occurrences, ids.text_of_ms(first_ms), ids.text_of_ms(last_ms)))
    return _most_frequent_first(values)


def _most_frequent_first(values: Iterable[AffectedValue]) -> list[AffectedValue]:
    return sorted(values, key=lambda entry: (-entry.occurrences, entry.value))
