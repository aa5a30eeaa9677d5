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
    for kind in kinds:
        if not is_excluded(kind):
            remaining += [part for part in kind.members or [kind] if not is_excluded(part)]

    is_nothing_excluded = len(remaining) == sum(len(kind.members or [kind]) for kind in kinds)
    if is_nothing_excluded:
        return False

    remaining_series = replace(series, steps=sum_steps(part.steps for part in remaining))
    # For a finding about one host, the detector cannot run again, because kinds are not counted per host. Instead,
    # check whether the excluded kinds usually make up most of the service's lines.
    if series.host is not None:
        return 2 * remaining_series.total(*timeline.history) < service.total.total(*timeline.history)
    # If no kind remains, the excluded ones caused the finding. A missed run of a scheduled job is blamed on them in no
    # other case.
    if finding.is_missed_run or not remaining:
        return not remaining
    if finding.is_fall:
        return fall_of(remaining_series, timeline) is None
    if finding.type == "rose":
        return rise_of(remaining_series, timeline) is None

    # A finding of any other type, such as `new`, disappears only if no lines are left in the range.
    return not remaining_series.total(timeline.range)


def _kinds_covered_by(series: LineSeries, service: ServiceSeries) -> Sequence[LineSeries]:
    """Return the kinds of messages whose lines a series of `service` counts."""
    if series in service.failures:  # a total of all errors, or of one 5xx status
        return [kind for kind in service.kinds if is_part(kind, series)]
    if series.key is None:  # all lines of the service
        return service.kinds
    return [series]
