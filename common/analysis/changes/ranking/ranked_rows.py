"""Turns the findings of the detectors into the rows of a ranked report, with the most serious first.

`rank` hides the findings about ignored kinds, demotes noise, moves the likely origin of the incident to the top, and
groups related findings into rows. It never adds a finding. Threefold's own services are listed last.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from common.analysis.changes import grouping_findings as rows
from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.log_queries import LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.ranking import internet_noise, minor_findings, postgresql_errors
from common.analysis.changes.ranking.everyday_failures import is_background
from common.analysis.changes.ranking.incident_origin import origin_of, seriousness
from common.analysis.changes.ranking.message_kinds_behind_finding import is_due_to
from common.analysis.changes.ranking.preceding_events import attach_rare_lines
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries
from common.protocol.log_message import fields_of
from common.query.reducers.message_templates import Paced
from common.text.lazy_regex import lazy_regex

MAX_EXAMPLES = 40  # Each takes a request. Further findings are judged by their kinds alone.
# Examining a finding takes a pass over the kinds of its service. Beyond this, any refused request counts as noise.
MAX_EXAMINED = 100
TEXT_CHARACTERS = 1_000
LULL_SERVICES = 3
PROCESS_SERVICES = ("facade", "nodes", "registry")  # Threefold's processes log these names, which others may use too.

IsIgnored = Callable[[str | None, str], bool]  # takes a service, and the key or the template of a kind

_PEER_OR_ERROR_FIELD = lazy_regex(
    r"(?i)^(?:err|exception|cause|reason|(?:up|down)stream|backend|peer|target|dep(?:$|enden)|client|remote|ip$)"
)


class RankedRows(NamedTuple):
    """The rows to list, the number of further ones, and the number of findings about ignored kinds."""

    rows: list[Deviation]
    left_out: int
    hidden: int


def rank(
    findings: Sequence[Deviation],
    services: Sequence[ServiceSeries],
    timeline: Timeline,
    reader: LogReader,
    is_ignored: IsIgnored,
    *,
    is_copy: Callable[[LineSeries], bool],
) -> RequestGenerator[RankedRows]:
    """Rank the findings, and return their rows with the most serious first.

    A *finding* says that some lines differ from their history, and a *row* is a finding together with others about the
    same event. `is_ignored` tells whether people have chosen to ignore a kind (class of similar messages), and
    `is_copy` whether its lines only repeat the events of another kind.

    It modifies the findings: it sets `is_minor`, `others` and `preceded_by`. Like every `RequestGenerator`, it yields
    requests to the log, here mainly for example lines.
    """
    paced = reader.paced
    histories = {service.total.service: (service, timeline.since(service.total.first_ms())) for service in services}

    def is_ignored_kind(kind: LineSeries) -> bool:
        """Check each kind that a series merges, because an ignore rule for all of them may have exceptions."""
        return all(is_ignored(kind.service, part.key or "") for part in kind.members or [kind])

    def is_hidden(finding: Deviation) -> bool:
        if finding.is_fall and finding.series.key is None:  # Ignoring a kind must not hide that its service is down.
            return False
        history = histories.get(finding.series.service)
        return history is not None and is_due_to(is_ignored_kind, finding, *history)

    # Hide the ignored findings, and fetch an example line for the leading rises.
    visible = sorted((finding for finding in paced(findings) if not is_hidden(finding)), key=_sort_key)
    example_texts = {}
    rises = [finding for finding in visible if finding.is_important and not finding.is_fall]
    for finding in _select_across_services(rises, MAX_EXAMPLES):
        example_texts[finding] = yield from _example_text(finding, reader)

    kept = _demote_noise(visible, histories, example_texts, _postgresql_lines(rises, histories, paced), paced)
    kept.sort(key=_sort_key)

    # Move the likely origin of the incident to the top, and Threefold's own services to the end.
    step_ms = timeline.range.step_ms
    threefold_services = yield from _threefold_services(services, timeline, reader)
    threefold_findings = [finding for finding in kept if finding.series.service in threefold_services]
    user_findings = [finding for finding in kept if finding.series.service not in threefold_services]
    if user_findings and user_findings[0].is_important:
        origin = origin_of(_select_across_services(user_findings, rows.COMPARED_ROWS), example_texts, step_ms)
        origin.is_minor = False
        user_findings.sort(key=lambda finding: finding is not origin)
    all_rows = [*_group_into_rows(user_findings, step_ms, paced), *_group_into_rows(threefold_findings, step_ms, paced)]
    listed = _select_across_services(all_rows, rows.MAX_ROWS)

    # Attach rare lines, chosen among the kinds that have no finding of their own.
    series_with_findings = {finding.series for finding in findings}

    def may_be_trigger(kind: LineSeries) -> bool:
        """Check whether a kind of message may be shown as the possible cause of a finding, as a deployment would be.

        It must not have a finding of its own or repeat an error, come from Threefold itself, be ignored, or be about a
        refused client.
        """
        if kind in series_with_findings or is_copy(kind) or kind.service in threefold_services:
            return False
        return not is_ignored_kind(kind) and not internet_noise.is_refusal(kind)

    unreported = [kind for service in services for kind in paced(service.kinds) if may_be_trigger(kind)]
    attach_rare_lines([row for row in listed if not row.is_minor], unreported, timeline, paced)
    return RankedRows(listed, left_out=len(all_rows) - len(listed), hidden=len(findings) - len(visible))


def _demote_noise(
    findings: Sequence[Deviation],
    histories: Mapping[str | None, tuple[ServiceSeries, Timeline]],
    example_texts: Mapping[Deviation, str],
    postgresql_lines: Mapping[Deviation, int],
    paced: Paced,
) -> list[Deviation]:
    """Flag the findings that are only noise by setting their `is_minor`, and return those that stay in the report.

    Noise stays too. The only findings that are dropped are "missed runs" of something that is not a scheduled job.

    PostgreSQL logs one error with many different statements, and `postgresql_lines` counts its unusual lines across all
    of them. A count of 0 means that only the statement is new, and the error occurs at its usual rate.
    """
    kept = []
    fully_examined = set(_select_across_services(findings, MAX_EXAMINED))
    for finding in paced(findings):
        history = histories.get(finding.series.service)  # None if the table of kinds was truncated
        if not finding.is_important or history is None:
            kept.append(finding)
            continue
        service, timeline = history
        if finding.is_missed_run and not minor_findings.is_job(finding, service):
            continue

        # The full test for everyday failures is slow, so beyond MAX_EXAMINED findings a quick one stands in.
        if finding in fully_examined:
            is_usual = is_background(finding, service, timeline)
        else:
            is_usual = internet_noise.is_refusal(finding.series)

        # A PostgreSQL error may be spread over many statements, so judge a copy that has the lines of them all.
        judged = finding
        if finding in postgresql_lines:
            is_usual = is_usual or postgresql_lines[finding] == 0
            judged = replace(finding, lines=max(postgresql_lines[finding], finding.lines))
        example_text = example_texts.get(finding, "")
        finding.is_minor = is_usual or minor_findings.is_minor(judged, example_text, service, timeline)
        kept.append(finding)
    return kept


def _sort_key(finding: Deviation) -> tuple[float, ...]:
    """Sort important findings first, and then the more serious. In a tie, a service precedes its hosts and kinds."""
    is_unimportant = not finding.is_important
    is_about_one_kind = finding.series.key is not None
    is_about_one_host = finding.series.host is not None
    return (is_unimportant, -seriousness(finding), is_about_one_kind, is_about_one_host)  # False sorts before True.


def _postgresql_lines(
    findings: Sequence[Deviation], histories: Mapping[str | None, tuple[ServiceSeries, Timeline]], paced: Paced
) -> dict[Deviation, int]:
    """Map each finding about a new PostgreSQL error to the number of unusual lines of that error, with any statement.

    `histories` has the series and the timeline of each service. The number is 0 for an error at its usual rate.
    """
    by_service = defaultdict[str | None, list[Deviation]](list)
    for finding in findings:
        by_service[finding.series.service].append(finding)
    lines: dict[Deviation, int] = {}
    for service, history in histories.items():
        lines |= postgresql_errors.unusual_lines(by_service[service], *history, paced)
    return lines


def _threefold_services(
    services: Sequence[ServiceSeries], timeline: Timeline, reader: LogReader
) -> RequestGenerator[set[str]]:
    """Return the names of the services that are Threefold's own processes.

    A name such as `threefold-1` is enough. A generic name such as `nodes` counts only if all of its recent lines come
    from Threefold's systemd unit.
    """
    names = set()
    for service in services:
        name = service.total.service or ""
        if name.removesuffix(".service").partition("-")[0] == "threefold":
            names.add(name)
        elif name in PROCESS_SERVICES:
            # Search the range for a line from outside that unit. If the service was silent in it, go back to its last
            # line.
            end_ms = timeline.range.end_ms
            start_ms = min(timeline.range.start_ms, service.total.last_ms_before(end_ms))
            foreign = f"@service={name} -_SYSTEMD_UNIT=threefold.service"
            if not (yield from reader.messages(start_ms, end_ms, foreign, 1)):
                names.add(name)
    return names


def _select_across_services(findings: Sequence[Deviation], limit: int) -> list[Deviation]:
    """Select up to `limit` findings, so that one noisy service cannot fill the list. They keep their order.

    For three findings of service A followed by one of B, a limit of 2 selects the first of A and that of B. Two rules
    take precedence: the very first finding is always selected, and important findings come before the others. The
    caller passes them in ranked order, so the first may be the likely origin of the incident. A service that has taken
    two thirds of the places gets no more for being important.
    """
    count_by_service = Counter[str | None]()
    priorities = {}  # The lowest are chosen.
    for finding in findings:
        first_rank = 0 if finding is findings[0] else 1
        position_in_service = count_by_service[finding.series.service]
        importance_rank = 0 if finding.is_important and 3 * position_in_service < 2 * limit else 1
        priorities[finding] = (first_rank, importance_rank, position_in_service)
        count_by_service[finding.series.service] += 1

    chosen = set(sorted(findings, key=priorities.__getitem__)[:limit])
    return [finding for finding in findings if finding in chosen]


def _example_text(finding: Deviation, reader: LogReader) -> RequestGenerator[str]:
    """Fetch one line of a finding, and return its text followed by the fields that name an error or a peer.

    The result is "" if the line no longer exists.
    """
    message = yield from reader.message_at(finding.example_ms, query_of(finding.series))
    if not message:
        return ""
    # The frames of a trace are indented. They name much that has not failed.
    text = " ".join(line for line in message.msg.strip().splitlines() if not line[:1].isspace())
    fields = (
        f"{name}={value}" for name, value in fields_of(message.fields).items() if _PEER_OR_ERROR_FIELD.match(name)
    )
    return f"{text[:TEXT_CHARACTERS]} {' '.join(fields)[:TEXT_CHARACTERS]}"


def _group_into_rows(findings: Sequence[Deviation], step_ms: int, paced: Paced) -> list[Deviation]:
    """Group findings into the rows of a report, and merge drops in traffic that happened together into one row.

    A row is a finding with the related ones in its `others`. `step_ms` is the length of a time bucket.
    """
    report_rows = rows.group_in_order(findings, step_ms, paced)
    fall_rows = [row for row in report_rows if row.is_fall and not row.is_missed_run]
    merged_away = set[Deviation]()
    # Each drop is compared with all later ones, so only the top ones may absorb others. That keeps the work linear.
    for index, row in enumerate(paced(fall_rows[: rows.COMPARED_ROWS])):
        if row in merged_away:
            continue
        overlapping = [fall for fall in fall_rows[index + 1 :] if fall not in merged_away and fall.overlaps(row)]
        merged_falls = _falls_to_merge(row, overlapping, step_ms)
        row.others = [*merged_falls, *row.others]
        for fall in merged_falls:
            row.others += fall.others
        merged_away.update(merged_falls)
    return [row for row in report_rows if row not in merged_away]


def _falls_to_merge(row: Deviation, overlapping: Sequence[Deviation], step_ms: int) -> list[Deviation]:
    """Choose which of the `overlapping` drops in traffic (*falls*) belong in the same row as the drop `row`.

    Those of the same service always do. Those of other services do only if at least LULL_SERVICES services fell at
    about the same time, which suggests that there were just fewer visitors. `step_ms` is the length of a time bucket.
    """
    services_falling_together = {row.series.service}
    for fall in overlapping:
        tolerance_ms = 2 * step_ms + fall.uncertainty_ms + row.uncertainty_ms
        if abs(fall.began_ms - row.began_ms) <= tolerance_ms:
            services_falling_together.add(fall.series.service)

    if len(services_falling_together) >= LULL_SERVICES:
        return [fall for fall in overlapping if fall.series.service in services_falling_together]
    return [fall for fall in overlapping if fall.series.service == row.series.service]
