"""Decides which findings are too minor to send a digest, and which "missed runs" do not belong to a real job.

A finding is a deviation of some log lines from their history. Ranking demotes the minor ones, and drops false jobs.
"""

import math

from common.analysis.changes.baseline_periods import HOUR_MS, Timeline
from common.analysis.changes.ranking import internet_noise
from common.analysis.changes.ranking.harmless_warnings import is_harmless_warning
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation
from common.analysis.changes.volume_drops import LONG_STEP_MS, MIN_FACTOR, heartbeat_interval_ms
from common.query.error_tracking import classify_record
from common.query.reducers.message_templates import names_trouble
from common.text.lazy_regex import lazy_regex

MAX_FALSE_JOBS = 0.01  # the chance that any kind of a service is as punctual
CATCH_UP_MS = 12 * HOUR_MS  # A job that runs again within this time needs no attention.
WEEKEND_DAYS = 3  # the most among the earlier days of a workday

_COUNT_OF_FAILURES = lazy_regex(r"(?i)\b(?:0|no|without) (?:fail|error|warn|expired|missing)\w*|\w+(?:=|: ?)0\b")
_FAILURE = lazy_regex(r"(?i)could ?n[o']t|can ?not|can't|unable to|not found")
_JOB_PATH = lazy_regex(r"(?i)cron|\bjobs?/|task|backup|sync|export|import|schedul|report")
_SYSLOG_HOST = lazy_regex(r"(?<=0 )\S+ (?=[\w./-]+\[0\]: )")  # in a key, between the time and the program


def is_job(missed: Deviation, service: ServiceSeries) -> bool:
    """Check whether a missed run belongs to a real scheduled job, such as a nightly backup.

    The detector only saw lines that come at regular times. They are not a job if they are page visits or failures, or
    if their timing may be a coincidence.
    """
    series = missed.series

    # `exp(-strength)` is the chance that one kind of message is so punctual by accident. The more kinds a service has,
    # the likelier it is that one of them is.
    if internet_noise.is_refusal(series) or len(service.kinds) * math.exp(-missed.strength) > MAX_FALSE_JOBS:
        return False
    # Crawlers are punctual too, so a GET request counts only if its path sounds like a job, as "/cron" does.
    if request := classify_record.request_of(series.key or ""):
        return request.method not in ("GET", "HEAD") or bool(_JOB_PATH.search(request.path))
    # Lines about failures are not a job. But a healthy job may report "0 failed" or remove "expired" sessions, so those
    # words are dropped first.
    words = _COUNT_OF_FAILURES.sub("", series.key or "").replace("expired", "")
    return not (names_trouble(words) or _FAILURE.search(words))


def is_minor(finding: Deviation, text: str, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding is too minor to notify anybody. `text` is one of its lines, or empty.

    Minor findings are refused requests of outsiders, a renamed host, a job that has caught up, an ordinary quiet
    period, and harmless warnings.
    """
    series = finding.series
    if internet_noise.is_about_refused_outsiders(finding, text, service, timeline):
        return True
    if finding.is_fall and _is_host_renamed(finding, service, timeline):
        return True
    if finding.is_missed_run:
        return any(0 < run_ms - finding.began_ms < CATCH_UP_MS for run_ms in series.within(timeline.range).firsts_ms)
    if finding.is_fall:
        return _is_ordinary_lull(finding, timeline)
    if finding.slowdown or classify_record.request_of(series.key or ""):
        return False
    return is_harmless_warning(finding, text, service, timeline)


def _is_host_renamed(fall: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether some syslog lines only seem to have stopped, because they continue under a new host name.

    The host name is part of such a line's key, so a rename ends one kind and starts another.
    """
    message, has_host = _SYSLOG_HOST.subn("", fall.series.key or "", count=1)
    if not has_host:
        return False
    last_ms = fall.series.last_ms_before(timeline.range.end_ms)

    # Look for the same message under another host name that began after the old one's last line, and has at least half
    # of the expected lines.
    return any(
        kind.first_ms() > last_ms and 2 * kind.total(timeline.range) >= fall.usual
        for kind in service.kinds
        if _SYSLOG_HOST.sub("", kind.key or "", count=1) == message
    )


def _is_ordinary_lull(fall: Deviation, timeline: Timeline) -> bool:
    """Check whether a drop in the number of lines over hours may only mean that there were fewer visitors.

    That is assumed for page views and for partial drops, but not for lines that come at regular intervals. A drop to a
    tenth or less (`is_collapse`) is ordinary only if these hours were similarly quiet on earlier days.
    """
    series = fall.series

    # Short time buckets mean a short range, in which a drop is not explained by the time of day.
    if timeline.range.step_ms < LONG_STEP_MS:
        return False
    request = classify_record.request_of(series.key or "")
    if request and request.method in ("GET", "HEAD"):  # If a page failed, that would be a finding of its own.
        return True
    if heartbeat_interval_ms(series, timeline.before):
        return False
    if not fall.is_collapse:
        return True

    as_quiet = _similarly_quiet_days(fall, timeline)

    # Weekends alone must not excuse a quiet workday, so it takes more quiet days than that, or the same weekday.
    return len(as_quiet) > WEEKEND_DAYS or any(days_ago % 7 == 0 for days_ago in as_quiet)


def _similarly_quiet_days(fall: Deviation, timeline: Timeline) -> list[int]:
    """Return the earlier days on which the same hours were about as quiet as during a drop in the number of lines.

    [1, 7] means yesterday and a week ago. "About as quiet" allows up to MIN_FACTOR times as many lines as in the drop.
    """
    series = fall.series
    is_service_total = series.key is None
    quiet_days = []
    for days_ago, day in timeline.days.items():
        if is_service_total and day.end_ms <= series.first_ms():
            continue  # The service did not exist yet.
        # Subtracting `shift_ms` moves a time to the same hour of that earlier day.
        lines = series.lines_between(day, fall.start_ms - day.shift_ms, fall.end_ms - day.shift_ms)
        if lines <= MIN_FACTOR * fall.lines:
            quiet_days.append(days_ago)
    return quiet_days
