"""Finds the hosts on which a service `fell` or `stopped`."""

from collections import Counter

from common.changes.falls import fall_of
from common.changes.periods import Timeline
from common.changes.reading import Asking, CountsByGroup, LogReader
from common.changes.series import Deviation, LineSeries

_DIMENSIONS = "@service, @host"


def falls_of_hosts(reader: LogReader, timeline: Timeline) -> Asking[list[Deviation]]:
    counts: CountsByGroup = {}
    for period in (timeline.range, timeline.before):
        yield from reader.count(counts, period, _DIMENSIONS)
    hosts = [LineSeries(service, steps, host=host) for (service, host), steps in counts.items() if host is not None]
    if len({series.host for series in hosts}) <= 1:  # Its services tell the same.
        return []

    # Earlier days are read only if the time before leaves a suspicion.
    suspects = [series for series in reader.paced(hosts) if fall_of(series, timeline._replace(days={}))]
    newcomers = Counter(series.service for series in hosts if timeline.before not in series.steps)
    leavers = Counter(series.service for series in suspects)
    suspects = [series for series in suspects if newcomers[series.service] < leavers[series.service]]  # not new pods
    if suspects:
        for period in timeline.days.values():
            yield from reader.count(counts, period, _DIMENSIONS)  # That adds to the steps of each series.
    falls = (fall_of(series, timeline.since(series.first_ms())) for series in reader.paced(suspects))
    return list(filter(None, falls))
