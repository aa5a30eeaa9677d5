"""Checks whether a finding about many kinds of messages is caused by only some of them.

For example, a rise in "all errors" may consist only of an ignored kind. Ranking then treats it like that kind.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, sum_steps
from common.analysis.changes.volume_drops import fall_of
from common.analysis.changes.volume_rises import is_part, rise_of


def is_due_to(
    is_excluded: Callable[[LineSeries], bool], finding: Deviation, service: ServiceSeries, timeline: Timeline
) -> bool:
    """Check whether a finding is caused only by the kinds of messages for which `is_excluded` is true.

    For example, a rise in "all errors" may consist only of one error that people have chosen to ignore. To find out,
    this counts the finding's lines again without those kinds, and tests whether the rise or fall is still there.
    """
    series = finding.series
    kinds = _kinds_covered_by(series, service)

    # A series may merge several similar kinds, its `members`, which can be excluded one by one.
    remaining = []
    is_anything_excluded = False
    for kind in kinds:
        is_wholly_excluded = is_excluded(kind)
        for part in kind.members or [kind]:
            if is_wholly_excluded or is_excluded(part):
                is_anything_excluded = True
            else:
                remaining.append(part)
    if not is_anything_excluded:
        return False

    remaining_series = replace(series, steps=sum_steps(part.steps for part in remaining))
    # For a finding about one host, the detector cannot run again, because kinds are not counted per host. Instead,
    # check whether the excluded kinds usually make up most of the service's lines.
    if series.host is not None:
        remaining_lines = remaining_series.total(*timeline.history)
        service_lines = service.total.total(*timeline.history)
        return 2 * remaining_lines < service_lines
    return not remaining or not _is_still_detected(finding, remaining_series, timeline)


def _is_still_detected(finding: Deviation, remaining_series: LineSeries, timeline: Timeline) -> bool:
    """Check whether a finding would also be reported for `remaining_series`, which counts only some of its lines."""
    if finding.is_missed_run:  # If a scheduled job did not run, all of its lines are missing.
        return True
    if finding.is_fall:
        return fall_of(remaining_series, timeline) is not None
    if finding.type == "rose":
        return rise_of(remaining_series, timeline) is not None

    # A finding of any other type, such as `new`, disappears only if no lines are left in the range.
    return remaining_series.total(timeline.range) > 0


def _kinds_covered_by(series: LineSeries, service: ServiceSeries) -> Sequence[LineSeries]:
    """Return the kinds of messages whose lines a series of `service` counts."""
    is_failure_total = series in service.failures  # all errors, or all requests with one 5xx status
    if is_failure_total:
        return [kind for kind in service.kinds if is_part(kind, series)]
    is_service_total = series.key is None
    return service.kinds if is_service_total else [series]
