"""Builds the report of what has changed in a range of time. `find_changes` is the entry point of this package.

It counts the lines of each kind, runs each detector on the counts, and selects the rows of the report. Only the same
hours of up to ten earlier days are read, so the cost does not grow with the age of the log.
"""

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, tzinfo
from functools import partial
from typing import NamedTuple

from msgspec.structs import asdict, replace

from common import ids
from common.analysis.changes import (
    missed_scheduled_jobs,
    releases_in_report,
    report_schema,
    service_series,
    silent_hosts,
    slowdowns,
    volume_drops,
    volume_rises,
)
from common.analysis.changes.baseline_periods import DAY_MS, MINUTE_MS, SECOND_MS, Timeline, timeline_of
from common.analysis.changes.hiding_ignored_errors import IgnoredKinds
from common.analysis.changes.leaving_out_copies import is_rise_of_errors, without_copies
from common.analysis.changes.log_queries import MAX_GROUPS, CountsByGroup, LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.ranking.ranked_rows import rank
from common.analysis.changes.release_detection import find_releases
from common.analysis.changes.report_schema import ChangeReport, ChangeRow, RareLine
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, Severity
from common.error_tracking.marks.mark_storage import StoredMark
from common.protocol.search import NO_SEARCH, Search
from common.query.error_tracking import classify_record
from common.query.reducers.message_templates import Paced
from common.text.plurals import counted

# A log is young if services that began recently have so many lines, and this many times those of the others.
YOUNG_LOG_LINES = 200
YOUNG_LOG_FACTOR = 3


class ChangeQuestion(NamedTuple):
    """Which changes are wanted.

    Attributes:
        zone: its clocks define the same hours of earlier days.
        query_prefix: `search` as a query that further terms may follow. It begins the query of each row.
        marks: the answer hides the kinds that these ignore, unless it `shows_ignored`.
    """

    since_ms: int
    until_ms: int
    now_ms: int
    search: Search = NO_SEARCH
    zone: tzinfo = UTC
    query_prefix: str = ""
    marks: Sequence[StoredMark] = ()
    shows_ignored: bool = False


def find_changes(
    question: ChangeQuestion, paced: Paced = iter, is_late: Callable[[], bool] = lambda: False
) -> RequestGenerator[ChangeReport]:
    """Compute the report of changes. This generator yields requests to the log, and must be sent their responses.

    Args:
        question: the range, the search and the options. The caller restricts each request to the permitted topics.
        paced: wraps each long loop, so that other work can run.
        is_late: once it returns True, no further earlier day is counted.
    """
    reader = LogReader(question.search, paced, is_late)
    until_ms = min(question.until_ms, question.now_ms)
    oldest_ms = yield from reader.oldest_ms()
    if oldest_ms is None or until_ms < oldest_ms + SECOND_MS or until_ms <= question.since_ms:
        return _empty_report(question)

    # Count the lines by kind. If collection really began later than the oldest line, count again from there.
    plan = partial(timeline_of, question.since_ms, until_ms, now_ms=question.now_ms, zone=question.zone)
    planned = plan(oldest_ms=oldest_ms)
    timeline, services = yield from _count_kinds(reader, planned)
    if not question.search and (real_start_ms := _effective_start_ms(services, timeline)):
        planned = plan(oldest_ms=real_start_ms)
        timeline, services = yield from _count_kinds(reader, planned)

    findings = yield from _run_detectors(reader, services, timeline)
    has_errors = any(map(is_rise_of_errors, findings))
    sdk_services = (yield from reader.services_with_events(timeline.range)) if has_errors else set()
    findings, is_copy = yield from without_copies(findings, services, sdk_services, reader, timeline)

    ignored = IgnoredKinds(question.marks)

    def is_hidden(service: str | None, key: str) -> bool:
        return not question.shows_ignored and bool(ignored.marks_of(service, key))

    # Choose and order the rows, and then fetch their examples.
    yield from ignored.read_topics(reader, timeline)
    chosen, left_out, hidden = yield from rank(findings, services, timeline, reader, is_hidden, is_copy=is_copy)
    yield from _count_copies(chosen, sdk_services, reader)
    listed = []
    for row in chosen:
        listed.append((yield from _report_row(row, ignored, reader, question.query_prefix)))  # noqa: PERF401

    releases, release_notes, _ = yield from find_releases(reader, question.since_ms, until_ms)
    blamed = yield from releases_in_report.errors_of_releases(chosen, releases, reader, timeline.range)
    listed, unlisted = releases_in_report.with_release_rows(listed, releases, blamed, until_ms)

    limits = list(_limit_notes(reader))
    # A stray old line does not make a long history. With a search, however, days without a match are history.
    first_ms = 0 if question.search else min((service.total.first_ms() for service in services), default=0)
    return ChangeReport(
        changes=listed,
        left_out=left_out + unlisted,
        since=ids.text_of_ms(timeline.range.start_ms),
        until=ids.text_of_ms(until_ms),
        messages=sum(service.total.total(timeline.range) for service in services),
        earlier_days=len(timeline.since(first_ms).days),
        approximate=bool(limits),
        notes=[*_history_notes(question, planned.since(first_ms)), *limits, *release_notes],
        hidden=hidden,
    )


def _empty_report(question: ChangeQuestion) -> ChangeReport:
    """Return the report for a range that lies outside the log."""
    since = ids.text_of_ms(question.since_ms)
    until = ids.text_of_ms(question.until_ms)
    note = "There is nothing to compare: the log has no lines that old, or the range is in the future."
    return ChangeReport(changes=[], left_out=0, since=since, until=until, messages=0, earlier_days=0, notes=[note])


def _run_detectors(
    reader: LogReader, services: Sequence[ServiceSeries], timeline: Timeline
) -> RequestGenerator[list[Deviation]]:
    """Return the findings of all detectors: rises and falls of each service, silent hosts, and slowdowns."""
    findings: list[Deviation] = []
    for service in services:
        # Judge each service only by the days on which it existed.
        service_timeline = timeline.since(service.total.first_ms())
        findings += volume_rises.find_rises(service, service_timeline, reader.paced)
        findings += filter(None, _find_falls(service, service_timeline, reader))
    findings += yield from silent_hosts.falls_of_hosts(reader, timeline)
    findings += yield from slowdowns.slowdowns(reader, [service.total for service in services], timeline)
    return findings


def _count_kinds(reader: LogReader, planned: Timeline) -> RequestGenerator[tuple[Timeline, list[ServiceSeries]]]:
    """Count the lines of each kind of message in all periods of a timeline, and return the series of each service.

    Earlier days are skipped if time or memory runs out, so this also returns the timeline without those.
    """
    counts: CountsByGroup = {}
    for period in filter(None, (planned.range, planned.before, planned.older)):
        yield from reader.count(counts, period, service_series.DIMENSIONS)
    timeline = yield from reader.count_days(counts, planned, service_series.DIMENSIONS)
    return timeline, list(service_series.by_service(counts, timeline.range, reader.paced))


def _effective_start_ms(services: Sequence[ServiceSeries], timeline: Timeline) -> int | None:
    """Return the time at which collection really began if that was recently, or else None.

    Suppose that collection began ten minutes ago, but picked up a few month-old lines of a package manager. If those
    counted as history, every service would look new. The sign of such a log is that nearly all lines come from services
    that began recently, and that no older service logs steadily.

    `timeline.range` is the period of the report, and `timeline.before` the period just before it.
    """
    # Leave out the services whose lines are mostly errors. Their sudden appearance is an incident to report, not the
    # start of collection.
    totals = [
        service.total
        for service in services
        if 2 * service.errors.total(timeline.range) <= service.total.total(timeline.range)
    ]

    # A service is old if it logged by the first step of the preceding period, and steady if it did in about half of
    # that period's steps or more.
    old = [total for total in totals if total.first_ms() < timeline.before.edges_ms[1]]
    young = [total for total in totals if total not in old]
    old_lines = sum(total.total(timeline.before, timeline.range) for total in old)
    young_lines = sum(total.total(timeline.before, timeline.range) for total in young)
    is_any_steady = any(2 * len(total.within(timeline.before).lines) >= len(timeline.before.edges_ms) for total in old)
    if is_any_steady or young_lines < max(YOUNG_LOG_LINES, YOUNG_LOG_FACTOR * old_lines):
        return None

    # Collection began with the first line of the busiest young service.
    start_ms = max(young, key=lambda total: total.total(timeline.range)).first_ms()
    return start_ms if start_ms + MINUTE_MS < timeline.range.end_ms else None


def _find_falls(service: ServiceSeries, timeline: Timeline, reader: LogReader) -> Iterator[Deviation | None]:
    """Yield a service's drops in volume and its missed job runs. The caller skips the Nones, which mean "no finding".

    It examines the service's total, and then each kind (class of similar messages).
    """
    if reader.may_lack_groups(timeline.range, service.total.service):  # Missing lines may just be uncounted.
        return
    yield volume_drops.fall_of(service.total, timeline)
    for series in reader.paced(service.kinds):
        if series.severity is Severity.ERROR:  # Fewer errors need no attention.
            continue
        # Fewer warnings are not worth reporting either. They are still tested for a missed run, because a job's line
        # such as "0 failed" only looks like a warning.
        fall = volume_drops.fall_of(series, timeline) if series.severity is Severity.HARMLESS else None
        if finding := fall or missed_scheduled_jobs.missed_run_of(series, timeline):
            yield finding
        else:
            # The series may merge several jobs, such as "backup <*> done", so test its variants one by one.
            yield from (missed_scheduled_jobs.missed_run_of(variant, timeline) for variant in series.variants)


def _count_copies(
    rows: Sequence[Deviation], sdk_services: set[str | None], reader: LogReader
) -> RequestGenerator[None]:
    """Set `copies` in the listed findings of new or rising errors, so that their summaries count each failure once."""
    for finding in (finding for row in rows for finding in (row, *row.others[: report_schema.LISTED_OTHERS])):
        if is_rise_of_errors(finding) and finding.lines > 1 and finding.series.service in sdk_services:
            copies = yield from reader.copies(finding.start_ms, finding.end_ms, query_of(finding.series))
            finding.copies = min(copies, finding.lines - 1)  # More lines may have arrived since they were counted.


def _report_row(
    row: Deviation, ignored: IgnoredKinds, reader: LogReader, query_prefix: str
) -> RequestGenerator[ChangeRow]:
    """Convert a finding into a row of the report.

    The row has the finding's kind (class of similar messages), the ids of the marks with which people ignore that kind,
    and the rare lines, such as a deployment, that came just before it.
    """
    listed = yield from _row_with_examples(row, reader, query_prefix)
    series = row.series

    # A series without a key is a total of its service, so it has no kind that could be ignored.
    if series.key is not None:
        listed = replace(listed, kind=classify_record.spelled(series.key), mark_ids=_ignoring_mark_ids(ignored, series))

    rare_lines = []
    for line in row.preceded_by:
        example = yield from reader.message_at(line.example_ms, query_of(line.series))
        finding = report_schema.finding_of(line, example, query_prefix)
        rare_lines.append(RareLine(**asdict(finding), example=report_schema.example_of(example) if example else None))

    summary = listed.summary
    elsewhere = {other.series.service for other in row.others} - {row.series.service}
    # The row lists the other services under `also`, but a digest notification omits that list, so the summary mentions
    # them.
    if row.is_fall and elsewhere:
        summary += f"; {counted(len(elsewhere), 'other service')} fell too"
    return replace(listed, summary=summary, preceded_by=rare_lines)


def _ignoring_mark_ids(ignored: IgnoredKinds, series: LineSeries) -> list[str]:
    """Return the ids of the marks with which people have ignored the messages of a series.

    A series may merge several kinds of messages, its `members`. If any of them is not ignored, the result is [].
    """
    kinds = series.members or [series]
    marks_by_kind = [ignored.marks_of(series.service, kind.key or "") for kind in kinds]
    if not all(marks_by_kind):
        return []
    return sorted({mark.id for marks in marks_by_kind for mark in marks})


def _row_with_examples(row: Deviation, reader: LogReader, query_prefix: str) -> RequestGenerator[ChangeRow]:
    """Fetch the example messages of a finding, and convert it into a row of the report.

    `row.others` are further findings about the same event. The first LISTED_OTHERS of them are listed under `also`.
    """
    # A job that did not run has no line to show, so its last run serves as the example.
    for finding in (row, *row.others[: report_schema.LISTED_OTHERS]):
        if finding.is_missed_run:
            finding.example_ms = yield from missed_scheduled_jobs.last_run_ms(finding, reader)
    example = yield from reader.message_at(row.example_ms, query_of(row.series))
    also = [report_schema.finding_of(other, None, query_prefix) for other in row.others[: report_schema.LISTED_OTHERS]]
    return ChangeRow(
        **asdict(report_schema.finding_of(row, example, query_prefix)),
        example=report_schema.example_of(example) if example else None,
        also=also,
        more_also=len(row.others) - len(also),
    )


def _history_notes(question: ChangeQuestion, timeline: Timeline) -> Iterator[str]:
    """Yield a warning if the log has too little history for a reliable comparison."""
    if timeline.range.start_ms > question.since_ms:
        start = ids.text_of_ms(timeline.range.start_ms)
        yield (
            f"There is little history: the lines until {start} count as usual, and only later changes are listed. "
            "Some may be missed; a range that starts later has more history."
        )
    elif timeline.range.length_ms > 7 * DAY_MS:
        return  # The preceding period is as long as the range, so it includes every weekday.
    elif not timeline.days:
        yield "There is little history: only the time before was compared, so daily events may be listed too."
    elif all(days_ago % 7 for days_ago in timeline.days):
        yield "There is less than a week of history, so weekends and weekly jobs may be listed too."


def _limit_notes(reader: LogReader) -> Iterator[str]:
    """Yield a note for the user about each limit that has left the report incomplete."""
    if reader.skipped:
        days = counted(len(reader.skipped), "earlier day")
        yield f"Time or memory ran out for {days}; ask again, or narrow the query."
    if reader.truncated:
        tables = [table for of_period in reader.truncated.values() for table in of_period]
        names = sorted({service or "(no service)" for table in tables for service in table.crowded_out})
        whose = "" if any(table.is_full for table in tables) else f" of {', '.join(names)}"
        yield (
            f"With over {MAX_GROUPS:,} kinds or hosts, falls{whose} may be missing, and old kinds new; "
            "narrow the query."
        )
    if reader.lacks_durations:
        yield "Some durations were not read, so slowdowns may be missing; narrow the query, or use fewer stages."
