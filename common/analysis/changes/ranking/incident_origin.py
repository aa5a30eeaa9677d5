"""Scores how serious each finding is, and picks the one at which the most serious incident probably began.

The callers of a broken service often log more errors than that service does. So the origin is not simply the loudest
finding: the callers' errors begin later, and say that a call has failed.
"""

import math
from collections.abc import Mapping, Sequence

from common.analysis.changes.baseline_periods import MINUTE_MS, SECOND_MS
from common.analysis.changes.ranking.failed_service_calls import failed_calls
from common.analysis.changes.time_series import Deviation, Severity
from common.query.error_tracking import classify_record
from common.text.lazy_regex import lazy_regex

# All weights are in points. Ten times as many lines give one more point.
SEVERITY_POINTS = {Severity.HARMLESS: 0.0, Severity.TROUBLE: 2.0, Severity.ERROR: 3.0}
SILENCE_POINTS = 3.0  # A whole service or a job has stopped.
FALL_POINTS = 0.5
BREAKDOWN_POINTS = 1.5
FAMILIAR_POINTS = -0.7  # Such lines also occur when all is well.
# Within an incident:
MAX_SIZE_POINTS = 0.7  # Being louder than five lines says nothing about being the cause.
BLAMING_POINTS = -3.0  # Its service blames another one that has findings.
BLAMED_POINTS = 1.0
SYMPTOM_POINTS = -1.5  # It does not say what is wrong with its own service.
STRAY_POINTS = -2.0
FIRST_POINTS = 1.0

INCIDENT_MS = 2 * MINUTE_MS  # Findings that begin so close together count as one incident.
SKEW_MS = 2 * SECOND_MS
STRAY_LINES = 2

BREAKDOWN = lazy_regex(
    r"(?i)fatal|panic|out ?of ?memory|\boom|killed|segfault|core dump|corrupt|no space left|disk (?:is )?full"
    r"|read-only file|too many open files|failed with result|main process exited|\.service failed"
    r"|\bcritical\b|(?:can ?not|can't|could not|unable to|failed to) (?:start|boot)\b|startup failed"
)
_NO_REASON = lazy_regex(r"(?i)(?:failed|could not|cannot|unable to|internal (?:server )?error)[^:(,;]*$")


def seriousness(finding: Deviation, max_size_points: float = math.inf) -> float:
    """Score how serious a finding is, in points. More points rank it higher in the report.

    Its size gives one point for each factor of ten in the number of extra or missing lines, up to `max_size_points`.
    Further points depend on what happened. For example, 100 lines of a new error get 2 points for their size and 3 for
    being errors, plus 1.5 if they say "out of memory".
    """
    series = finding.series
    extra_or_missing_lines = max(1, abs(finding.lines - finding.usual))
    size_points = min(math.log10(extra_or_missing_lines), max_size_points)
    if finding.is_fall:
        # A missed job, or the near silence of a whole service, is worse than other drops.
        is_whole_service = series.key is None
        is_silence = finding.is_missed_run or (finding.is_collapse and is_whole_service)
        return size_points + (SILENCE_POINTS if is_silence else FALL_POINTS)

    points = size_points + SEVERITY_POINTS[series.severity]
    # Add up to one point, for a thousandfold slowdown. The service that causes a delay slows down by a higher factor
    # than its callers, whose durations include other work.
    if slowdown := finding.slowdown:
        # A usual duration of 0 gives no factor, so the limit above which a line counts as slow stands in.
        usual_duration = slowdown.usual if slowdown.usual > 0 else slowdown.limit
        factor = slowdown.worst / usual_duration
        return points + min(math.log10(factor) / 3, 1)

    # Lines that also occur when all is well lose points: FAMILIAR_POINTS is negative.
    if finding.usual >= 1:
        points += FAMILIAR_POINTS
    if BREAKDOWN.search(series.key or ""):
        points += BREAKDOWN_POINTS
    return points


def origin_of(findings: Sequence[Deviation], texts: Mapping[Deviation, str], step_ms: int) -> Deviation:
    """Return the finding that most likely caused the incident around `findings[0]`, the most serious finding.

    The incident consists of the findings at about that time. Each gets a score of suspicion, which is higher if it
    began first or if other services blame its service, and lower if it looks like a mere symptom. `texts` has an
    example line of each finding, with its fields.
    """
    most_serious = findings[0]
    concurrent = [
        finding
        for finding in findings
        if finding.overlaps(most_serious) or abs(finding.began_ms - most_serious.began_ms) <= INCIDENT_MS
    ]

    # `blamed` has the services that failed calls point to, and `blaming` those that logged such calls.
    calls = failed_calls(concurrent, texts)
    blamed = {service for services in calls.values() for service in services}
    blaming = {finding.series.service for finding, services in calls.items() if services}

    def is_in_incident(finding: Deviation) -> bool:
        """Check whether a finding belongs to the incident: it is blamed, or is important and began in time."""
        if finding.series.service in blamed:
            return True
        lead_ms = most_serious.began_ms - finding.began_ms
        is_near = abs(lead_ms) <= INCIDENT_MS + min(step_ms, finding.uncertainty_ms + most_serious.uncertainty_ms)

        # If the most serious finding reports a failed call, its cause may have begun much earlier.
        return finding.is_important and (is_near or (lead_ms > 0 and most_serious in calls))

    # The onset is the time by which the incident had certainly begun. Stray findings, which have only a line or two,
    # may be coincidences, and do not count.
    incident = list(filter(is_in_incident, concurrent))
    sustained = [finding for finding in incident if not _is_stray(finding)]
    rises = [finding for finding in sustained if not finding.is_fall]
    onset_ms = min((finding.began_ms + finding.uncertainty_ms for finding in sustained), default=most_serious.began_ms)

    def suspicion(finding: Deviation) -> float:
        """Score how likely a finding is to be the origin, in points: its seriousness, adjusted by the evidence."""
        points = seriousness(finding, MAX_SIZE_POINTS)
        is_blamed = finding.series.service in blamed
        if finding.series.service in blaming:
            points += BLAMING_POINTS
        # Even a warning of a blamed service matters, so a low score is raised halfway to that of an error.
        elif is_blamed:
            points = max(points, (points + SEVERITY_POINTS[Severity.ERROR]) / 2) + BLAMED_POINTS
        if _is_symptom(finding, calls, rises):
            points += SYMPTOM_POINTS
        if _is_stray(finding) and not is_blamed:
            points += STRAY_POINTS
        # Reward the findings that began at the onset. Sparse lines show up later than frequent ones with the same
        # cause, so they may be late by two of their average pauses.
        pause_ms = 0 if finding.is_fall else (finding.end_ms - finding.start_ms) / finding.lines
        if finding.began_ms - 2 * pause_ms <= onset_ms + SKEW_MS:
            points += FIRST_POINTS
        return points

    return max(incident, key=lambda finding: (suspicion(finding), -finding.began_ms), default=most_serious)


def _is_symptom(finding: Deviation, calls: Mapping[Deviation, set[str]], rises: Sequence[Deviation]) -> bool:
    """Check whether a finding may well be the effect of a fault elsewhere, rather than its cause.

    A *fall* is a finding about fewer lines than usual, and `rises` has the incident's other findings. `calls` maps the
    findings that report a failed call, such as "connection refused", to the services that they name, which may be none.
    """
    if finding.is_fall:
        # A fall that came before all rises cannot be their effect.
        if all(rise.began_ms > finding.began_ms + finding.uncertainty_ms for rise in rises):
            return False
        # A service falls silent either because its callers have failed (a symptom), or because it has crashed. It may
        # have crashed if a failed call names it, or if a failed call names nobody and is not just an access log line.
        for call, blamed in calls.items():
            could_mean_any_service = not blamed and not _is_request(call)
            if finding.series.service in blamed or could_mean_any_service:
                return False
        return True

    # A rise is a symptom if it reports a failed call, or does not say what has failed, like a bare HTTP status or
    # "internal server error".
    is_vague = _is_request(finding) or bool(_NO_REASON.search(finding.series.key or ""))
    return finding in calls or (is_vague and not finding.slowdown)


def _is_request(finding: Deviation) -> bool:
    return classify_record.request_of(finding.series.key or "") is not None


def _is_stray(finding: Deviation) -> bool:
    """True for a line or two, which may lie within an incident by chance."""
    return max(finding.lines, finding.usual) <= STRAY_LINES and not BREAKDOWN.search(finding.series.key or "")
