"""Detects that a service logs much less (`fell`) or nothing (`stopped`) on one of its hosts.

The total of a service can hide this while its other hosts go on. A host that was silent throughout the period before
the range is not reported.
"""

from collections import Counter

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.log_queries import CountsByGroup, LogReader, RequestGenerator
from common.analysis.changes.time_series import Deviation, LineSeries
from common.analysis.changes.volume_drops import fall_of

_DIMENSIONS = "@service, @host"


def falls_of_hosts(reader: LogReader, timeline: Timeline) -> RequestGenerator[list[Deviation]]:
    """Find the hosts on which a service logs much less than usual, unless new hosts have taken over their traffic.

    `timeline.range` is the period of the report, and `timeline.before` the period just before it.
    """
    if not (yield from reader.may_have_several_hosts(timeline.before.start_ms, timeline.range.end_ms)):
        return []
    counts: CountsByGroup = {}
    for period in (timeline.range, timeline.before):
        yield from reader.count(counts, period, _DIMENSIONS)
    hosts = [LineSeries(service, steps, host=host) for (service, host), steps in counts.items() if host is not None]

    # With one host, the service's total already shows any fall.
    if len({series.host for series in hosts}) <= 1:
        return []
    # In a truncated table, a missing host means nothing.
    hosts = [series for series in reader.paced(hosts) if not reader.may_lack_groups(timeline.range, series.service)]

    # Earlier days are read only if a host has fallen against the preceding period.
    recent = timeline._replace(days={})
    recent_falls = [fall for series in reader.paced(hosts) if (fall := fall_of(series, recent))]

    missing_lines = _missing_lines_by_service(recent_falls, hosts, timeline)
    candidates = [fall.series for fall in recent_falls if missing_lines[fall.series.service] > 0]
    if candidates:
        timeline = yield from reader.count_days(counts, timeline, _DIMENSIONS)  # That adds to the steps of each series.
    falls = (fall_of(series, timeline.since(series.first_ms())) for series in reader.paced(candidates))
    return list(filter(None, falls))


def _missing_lines_by_service(
    host_falls: list[Deviation], host_series: list[LineSeries], timeline: Timeline
) -> Counter[str | None]:
    """Count the lines that each service has lost on hosts that went quiet, less those that new hosts have taken over.

    A result of 0 or less means that the traffic has only moved, as when a pod is replaced.
    """
    missing_lines = Counter[str | None]()
    for fall in host_falls:
        missing_lines[fall.series.service] += int(fall.usual) - fall.lines
    for series in host_series:
        # A new host, such as a replacement pod, counts double, so making up for half of the lost lines is enough.
        is_new_host = timeline.before not in series.steps
        if is_new_host:
            missing_lines[series.service] -= 2 * series.total(timeline.range)
    return missing_lines
