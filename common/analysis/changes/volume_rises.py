"""Detects kinds of messages that were never seen before (`new`) or are much more frequent than usual (`rose`).

A *kind* is a class of similar messages, and its series counts them in time buckets, called steps. Logs come in bursts,
so the peak in the range is compared with the peaks of the history, not with a mean. The more severe the lines, the less
evidence is needed.
"""

import bisect
import math
from collections.abc import Iterator, Sequence
from statistics import median_high, median_low

from common.analysis.changes.baseline_periods import SECOND_MS, SteppedPeriod, Timeline
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.statistics import log_likelihood_ratio, max_sum_span, split_history, window_sums
from common.analysis.changes.time_series import Deviation, LineSeries, Severity
from common.query.error_tracking import classify_record
from common.query.reducers.message_templates import Paced

# A rise exceeds the usual peak by this factor, and twice that peak by this `log_likelihood_ratio`.
MIN_FACTOR = {Severity.HARMLESS: 4, Severity.TROUBLE: 3, Severity.ERROR: 3}
MIN_LOG_RATIO = {Severity.HARMLESS: 15, Severity.TROUBLE: 9, Severity.ERROR: 8}
ONSET_LOG_RATIO = 3  # A step just before a rise is included if chance explains its count in at most 5 % of cases.
SCATTERED_LINES = 3  # Up to this many lines in a step are not a burst.
MIN_PEAK = 0.15  # stands for a usual peak of no lines
# An unseen kind is new if chance would bring at most so many like it into a range.
MAX_FALSE_POSITIVES = {Severity.HARMLESS: 0.0001, Severity.TROUBLE: 0.001, Severity.ERROR: 0.01}
MIN_NEW_LINES = {Severity.HARMLESS: 4, Severity.TROUBLE: 2, Severity.ERROR: 1}
INFREQUENT_STEPS = 3  # A kind with lines in no more earlier steps could as well have been unseen.
# If a service has infrequent kinds in so many steps, and for this share of its lines, much of it is still unseen.
UNEXPLORED_STEPS = 5
UNEXPLORED_SHARE = 0.001
FEW_PATHS = 3  # With more failing paths, the row is about their status.


def find_rises(service: ServiceSeries, timeline: Timeline, paced: Paced) -> Iterator[Deviation]:
    """Yield the kinds of messages of one service that are new or rose, and then the rises in its totals of failures.

    The totals are "all errors" and one for each 5xx status. `series.steps` has an entry for each period in which a
    series has lines, so a single entry, for the range, means that it was never seen before.
    """
    infrequent = _count_rare_events(service, timeline)

    def deviation_of(series: LineSeries) -> Deviation | None:
        """Test a series for being new if only the range has its lines, and otherwise for a rise."""
        if timeline.range not in series.steps:
            return None
        if len(series.steps) == 1:
            return _new_kind(series, timeline, infrequent[series.severity])
        return rise_of(series, timeline)

    rises = []
    for series in paced(service.kinds):
        if rise := deviation_of(series):
            rises.append(rise)
        else:
            # A series such as "backup <*>" may be usual as a whole, while one of the kinds that it merges, such as
            # "backup failed", is new and more severe.
            severe_variants = (
                kind for kind in series.variants if kind.severity is Severity.ERROR or kind.severity > series.severity
            )
            rises += filter(None, (deviation_of(kind) for kind in severe_variants if len(kind.steps) == 1))
    harmless = [rise for rise in rises if not rise.is_important]
    # If the service itself is new, one finding for its total replaces those for its harmless kinds.
    if len(harmless) > 1 and not service.total.total(*timeline.history):
        rises = [as_new_finding(service.total, timeline.range), *(rise for rise in rises if rise.is_important)]
    yield from rises

    yield from _unexplained_failure_totals(service, rises, timeline)


def _unexplained_failure_totals(
    service: ServiceSeries, rises_of_kinds: Sequence[Deviation], timeline: Timeline
) -> Iterator[Deviation]:
    """Yield the rises in a service's "all errors", or in one 5xx status, that no single kind of message explains.

    For example, 50 different errors may each be too rare to report, while their sum stands out. A total is yielded if
    `rises_of_kinds` cover less than half of its lines. The total of a status is also yielded if more than FEW_PATHS of
    its URL paths have risen.
    """
    for failure_total in service.failures:
        total_rise = rise_of(failure_total, timeline)
        if not total_rise:
            continue
        parts = [rise for rise in rises_of_kinds if rise.overlaps(total_rise) and is_part(rise.series, failure_total)]
        is_explained = 2 * sum(part.lines for part in parts) >= total_rise.lines
        is_status_total = bool(failure_total.key)
        has_many_paths = len(parts) > FEW_PATHS
        if not is_explained or (is_status_total and has_many_paths):
            yield total_rise


def rise_of(series: LineSeries, timeline: Timeline) -> Deviation | None:
    """Return a finding if a series has significantly more lines in the range than its history explains, or else None.

    The series counts lines per step (time bucket). Its peak is the highest sum of 1, 2, 4 or more consecutive steps,
    which finds both short bursts and long rises. A peak must stand out against the usual peaks of the same width in the
    preceding period and on earlier days.
    """
    period = timeline.range
    if period not in series.steps:
        return None
    counts = series.counts(period)
    parts = split_history(series.counts_before(timeline), len(counts))
    strength, high = _most_significant_peak(series, timeline, counts, parts)
    if not strength:
        return None

    # Find the steps of the rise. Above `threshold`, a Poisson count is likelier at the peak's rate (`high`) than at the
    # usual rate (`low`).
    baseline_per_step = _baseline_per_step(series, timeline, parts)
    low = min(max(baseline_per_step, high / 100), high / 2)
    threshold = (high - low) / math.log(high / low)
    span = max_sum_span(count - threshold for count in counts)
    start = span.start
    while start and counts[start - 1] > max(low, 1) and log_likelihood_ratio(counts[start - 1], low) > ONSET_LOG_RATIO:
        start -= 1  # It began more weakly.

    # Estimate the time at which it began from the lines of its first step.
    start_ms, end_ms = period.edges_ms[start], period.edges_ms[span.stop]
    active = series.within(period)
    first = bisect.bisect_left(active.firsts_ms, start_ms)
    began_ms, last_ms = active.firsts_ms[first], active.lasts_ms[first]
    if low >= 1:  # The first lines of that step are the usual ones.
        began_ms = int(last_ms - (last_ms - began_ms) * min(1, (counts[start] - low) / (high - low)))
    return Deviation(
        "rose" if len(series.steps) > 1 else "new",
        series,
        start_ms,
        end_ms,
        lines=sum(counts[start : span.stop]),
        usual=baseline_per_step * (end_ms - start_ms) / period.step_ms,
        began_ms=began_ms,
        uncertainty_ms=period.edges_ms[min(span.start + 2, span.stop)] - began_ms,  # A stray line may have preceded it.
        example_ms=last_ms,
    )


def _most_significant_peak(
    series: LineSeries, timeline: Timeline, lines_per_step: Sequence[int], earlier_parts: Sequence[Sequence[int]]
) -> tuple[float, float]:
    """Find the burst of lines that stands out most from a series' history. Return (significance, lines per step).

    `lines_per_step` has the lines in each step (time bucket) of the range. A burst may be short or long, so windows of
    1, 2, 4 and more steps are tried. The fullest window of each width is its *peak*, and is compared with the usual
    peaks of that width. `earlier_parts` has the counts of the preceding period, divided into parts.

    The significance is a log-likelihood ratio. The result is (0, 0) if no peak stands out.
    """
    # A sparse series would often have a usual peak of 0, against which anything stands out. So its average rate serves
    # as a minimum. Bursts are capped for that average, and one line is added to keep it above 0.
    capped_earlier_lines = sum(min(lines, SCATTERED_LINES) for lines in series.within(timeline.before).lines) + 1
    earlier_step_count = sum(map(len, earlier_parts))
    total_lines = sum(lines_per_step)
    fullest_step_lines = max(lines_per_step)

    best_significance_and_rate = (0.0, 0.0)
    for width in _window_widths(len(lines_per_step)):
        min_usual_peak = max(MIN_PEAK, width * capped_earlier_lines / earlier_step_count)
        highest_possible_peak = min(total_lines, width * fullest_step_lines)
        if not _stands_out(highest_possible_peak, min_usual_peak, series.severity):
            continue  # This saves computing the sliding sums.

        peak = int(max(window_sums(lines_per_step, width)))
        usual_peaks = _usual_peaks(series, timeline, earlier_parts, width)
        significance = _significance(peak, usual_peaks, min_usual_peak, series.severity)
        if significance is not None:
            best_significance_and_rate = max(best_significance_and_rate, (significance, peak / width))
    return best_significance_and_rate


def _window_widths(step_count: int) -> list[int]:
    """Return widths that double until one covers all steps: 1, 2, 4, 8 and 12 for 12 steps."""
    widths = []
    width = 1
    while width < step_count:
        widths.append(width)
        width *= 2
    return [*widths, step_count]


def _significance(peak: int, usual_peaks: Iterator[float], min_usual: float, severity: Severity) -> float | None:
    """Measure how far a peak number of lines exceeds the highest of the usual peaks, as a log-likelihood ratio.

    Return None as soon as the peak fails to stand out against one of `usual_peaks`, which saves computing the others.
    A usual peak below `min_usual` counts as `min_usual`.
    """
    highest_usual = min_usual
    for usual_peak in usual_peaks:
        highest_usual = max(highest_usual, usual_peak)
        if not _stands_out(peak, highest_usual, severity):
            return None
    return log_likelihood_ratio(peak, 2 * highest_usual)  # The factor is the same safety margin as in `_stands_out`.


def as_new_finding(series: LineSeries, period: SteppedPeriod) -> Deviation:
    """The finding that all lines of a series in a period are new."""
    active = series.within(period)
    first_ms, lines = active.firsts_ms[0], sum(active.lines)
    return Deviation("new", series, first_ms, active.lasts_ms[-1] + 1, lines, 0, began_ms=first_ms, example_ms=first_ms)


def _stands_out(peak: int, usual: float, severity: Severity) -> bool:
    return peak >= MIN_FACTOR[severity] * usual and log_likelihood_ratio(peak, 2 * usual) >= MIN_LOG_RATIO[severity]


def _usual_peaks(series: LineSeries, timeline: Timeline, parts: Sequence[Sequence[int]], width: int) -> Iterator[float]:
    """Yield the usual peak count in `width` consecutive time buckets, by each source of history, the cheapest first.

    A rise must exceed all of them. Any earlier peak excuses harmless lines. Errors use a median or the second highest
    peak instead, so that one earlier incident does not hide the next. `parts` has the counts of the period just before
    the range, cut into several parts.
    """
    is_harmless = series.severity is Severity.HARMLESS
    peaks = [max(window_sums(part, width)) for part in parts]
    yield max(peaks) if is_harmless else median_low(peaks)

    width_ms = width * timeline.range.step_ms

    # `older` is the remaining history of a log that is too young to have earlier days.
    if timeline.older and is_harmless:
        yield _peak(series, timeline.older, width_ms)
    days = {days_ago: _peak(series, period, width_ms) for days_ago, period in timeline.days.items()}
    if days:
        highest_two = sorted(days.values())[-2:]
        yield min(highest_two) if series.severity is Severity.ERROR else max(highest_two)

    # The same weekday of earlier weeks excuses a weekly peak.
    if weeks := [peak for days_ago, peak in days.items() if days_ago % 7 == 0]:
        yield median_low(weeks)


def _peak(series: LineSeries, period: SteppedPeriod, width_ms: int) -> float:
    """Estimate the highest count that a series had within any `width_ms` of a period, whose steps may be longer."""
    counts = series.counts(period)
    width = math.ceil(width_ms / period.step_ms)
    # The whole steps cover more than `width_ms`. A burst may lie entirely within `width_ms`, so subtract only the
    # steady lines (the median count) of the excess time.
    return max(window_sums(counts, width)) - median_low(counts) * (width - width_ms / period.step_ms)


def _baseline_per_step(series: LineSeries, timeline: Timeline, parts: Sequence[Sequence[int]]) -> float:
    """The usual count in one step: the median of the preceding period or of earlier days, whichever is higher."""
    days = [series.total(day) * timeline.range.step_ms / day.length_ms for day in timeline.days.values()]
    return max(median_low(sum(part) / len(part) for part in parts), median_high(days or [0]))


def _new_kind(series: LineSeries, timeline: Timeline, rare_events: int) -> Deviation | None:
    """Return a `new` finding for a kind of message never seen before, unless it has too few lines or may be chance.

    `rare_events` is how often the service logged infrequent kinds in its history. A service that does so often, such as
    a site with many seldom visited pages, will keep producing unseen kinds without any change.
    """
    new = as_new_finding(series, timeline.range)
    # This is the chance that lines at random times all lie in the range, and as close together as these.
    all_ms = sum(period.length_ms for period in (timeline.range, *timeline.history))
    closeness = min(max(new.end_ms - new.start_ms, SECOND_MS) / all_ms, 1)
    chance = timeline.range.length_ms / all_ms * new.lines * closeness ** (new.lines - 1)
    is_chance = rare_events * chance > MAX_FALSE_POSITIVES[series.severity]
    return None if is_chance or new.lines < MIN_NEW_LINES[series.severity] else new


def _count_rare_events(service: ServiceSeries, timeline: Timeline) -> dict[Severity, int]:
    """Estimate how often a service logs kinds of messages that were never seen before, for each severity.

    Following Good and Turing, the number of infrequent kinds in the history predicts that of unseen ones. The higher it
    is, the more evidence a "new" finding needs. The lines of one second count as one event.
    """
    seconds = _seconds_with_infrequent_kinds(service, timeline)
    all_events = len(set().union(*seconds.values()))

    # From this number of events on, rare kinds are a habit of the service, and many more are probably still unseen.
    unexplored_events = max(UNEXPLORED_STEPS, UNEXPLORED_SHARE * service.total.total(*timeline.history))
    # Errors are judged against errors: seldom visited pages make no failure likelier.
    errors = len(seconds[Severity.ERROR])
    if errors < unexplored_events:
        errors = max(0, errors - INFREQUENT_STEPS)  # Discount one earlier incident.

    # In such a service, a new warning is no more surprising than any other new line. Elsewhere, warnings are judged
    # only against earlier warnings and errors.
    if all_events >= unexplored_events:
        return {Severity.HARMLESS: all_events, Severity.TROUBLE: all_events, Severity.ERROR: errors}
    return {
        Severity.HARMLESS: 1 + all_events,
        Severity.TROUBLE: len(seconds[Severity.TROUBLE] | seconds[Severity.ERROR]),
        Severity.ERROR: errors,
    }


def _seconds_with_infrequent_kinds(service: ServiceSeries, timeline: Timeline) -> dict[Severity, set[int]]:
    """Return, for each severity, the seconds of the history in which the service logged an infrequent kind.

    The caller counts each second as one event, to estimate how often unseen kinds turn up by chance. A kind is
    infrequent if it has lines in at most INFREQUENT_STEPS steps (time buckets) of the history. Only the first line of
    each step counts, and its time is given in seconds since 1970.
    """
    seconds = {severity: set[int]() for severity in Severity}
    # A series may merge several kinds, its `variants`. Those that are errors also count by themselves.
    error_variants = []
    for series in service.kinds:
        error_variants += [kind for kind in series.variants if kind.severity is Severity.ERROR]

    for series in (*service.kinds, *error_variants):
        steps_with_lines = sum(len(series.within(period).lines) for period in timeline.history)
        if steps_with_lines > INFREQUENT_STEPS:
            continue
        for period in timeline.history:
            seconds[series.severity].update(first_ms // SECOND_MS for first_ms in series.within(period).firsts_ms)
    return seconds


def is_part(kind: LineSeries, failures: LineSeries) -> bool:
    """Check whether a kind of message is counted in one of its service's totals of failures.

    A total without a key has all errors. Any other has all requests with one status, and its key ends with that status.
    """
    if failures.key is None:
        return kind.severity is Severity.ERROR
    request = classify_record.request_of(kind.key or "")
    return request is not None and failures.key.endswith(request.status)
