"""Finds `rare` lines, such as a deployment or a restart, that came shortly before another finding.

Such a line may have triggered the change. A *kind* is a class of similar messages, and a *step* is a time bucket.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from common.analysis.changes.baseline_periods import MINUTE_MS, SECOND_MS, Timeline
from common.analysis.changes.time_series import Deviation, LineSeries
from common.analysis.changes.volume_drops import heartbeat_interval_ms
from common.query.error_tracking import classify_record
from common.text.lazy_regex import lazy_regex

LEAD_MS = 5 * MINUTE_MS  # how long before a finding such a line may be
BEFORE_RANGE_MS = MINUTE_MS  # and how long before the range
SKEW_MS = 2 * SECOND_MS  # It may be this much after a finding: a program logs what it has done.
MIN_LEAD_MS = 5 * SECOND_MS  # Being closer than this says no more.
MAX_RARE_STEPS = 4  # A rare kind has lines in at most so many steps of the range.
MAX_P_VALUE = 0.1  # the chance that a known kind comes as close to a finding
UNSEEN_STEPS = 0.7  # An unseen kind counts as if it had occurred this often.
# The strength of a line grows with the logarithms of its rarity and its closeness. It gains if it sounds like an action
# and if its finding is important, and loses if it came after the estimated beginning.
CLOSENESS_WEIGHT = 0.4  # Many effects take minutes, such as those of a leak or of a cached password.
LATENESS_WEIGHT = 1.0
ACTION_WEIGHT = 1.5
IMPORTANCE_WEIGHT = 1.5
MAX_STRENGTH_GAP = 2.5  # A line is dropped if another one before the same finding is stronger by more.

_ACTION = lazy_regex(
    r"(?<!, 0 )"  # In "2 added, 0 removed", the word only names a number.
    r"\b(?:deploy|releas|roll|migrat|upgrad|install|re(?:load|start|config|nam|vok|mov)|config|chang|alter|drop|grant"
    r"|delet|truncat|lock|flush|disabl|enabl|paus|stop|shut|kill|terminat|signal|sig[a-z]{3,4}\b|rotat|ch(?:mod|own)"
    r"|maintenance|drain|permission|password|flag|set\b|updat|sudo|command|listening|started|manual|import)"
)


def rare_lines(kinds: Iterable[LineSeries], findings: Sequence[Deviation], timeline: Timeline) -> list[Deviation]:
    """Find the infrequent lines, such as a deployment, that came shortly before a finding and may have triggered it.

    Each is scored (`strength`) by its rarity and its closeness in time, and the best are returned as findings of the
    type "rare". `kinds` has a series for each class of similar messages, without those that are already reported.
    """
    history_ms = sum(period.length_ms for period in timeline.history)
    candidates = defaultdict[Deviation, list[Deviation]](list)  # by the finding that follows them
    for series, first_ms, last_ms, lines in _steps_of_infrequent(kinds, timeline):
        later_findings = [row for row in findings if precedes(first_ms, row)]
        if not later_findings or _is_routine(series, first_ms, timeline):
            continue
        earlier_count = _occurrences_before(series, first_ms, lines)
        for finding in later_findings:
            lead_ms = finding.began_ms - first_ms
            lead_share = max(lead_ms, MIN_LEAD_MS) / history_ms
            # The product is the chance that a line seen `earlier_count` times comes this close by accident. One
            # occurrence is free, because a restart repeats the lines of the first start.
            if (earlier_count - 1) * lead_share <= MAX_P_VALUE:
                strength = _score(series, finding, lead_ms=lead_ms, lead_share=lead_share, earlier_count=earlier_count)
                rare = Deviation("rare", series, first_ms, last_ms + 1, lines, 0, first_ms, first_ms, strength)
                candidates[finding].append(rare)

    return _boost_and_select_strongest(candidates.values())


def _score(kind: LineSeries, finding: Deviation, *, lead_ms: int, lead_share: float, earlier_count: float) -> float:
    """Score how likely it is that a rare line, such as a deployment, caused a finding. Higher means more likely.

    `lead_ms` is the time from the line to the finding, and `lead_share` is that time as a share of the whole history.
    A line that was never seen and came seconds before the finding scores highest.
    """
    # Adding UNSEEN_STEPS avoids log(0) for a line that was never seen.
    score = -math.log(earlier_count + UNSEEN_STEPS) - CLOSENESS_WEIGHT * math.log(lead_share)
    came_after_finding = lead_ms < -SKEW_MS
    if came_after_finding:
        score -= LATENESS_WEIGHT
    action_bonus = ACTION_WEIGHT if is_action(kind) else 0
    importance_bonus = IMPORTANCE_WEIGHT if finding.is_important else 0
    return score + (action_bonus + importance_bonus)


def _boost_and_select_strongest(candidates_per_finding: Iterable[Sequence[Deviation]]) -> list[Deviation]:
    """Select the best rare lines, given the candidates that precede each finding.

    A candidate is dropped if its `strength` is more than MAX_STRENGTH_GAP below the highest for the same finding. A
    series that precedes several findings is returned once, with its highest strength. The strength of each finding's
    best candidate is raised in place.
    """
    best_by_series: dict[LineSeries, Deviation] = {}
    for candidates in candidates_per_finding:
        strongest = max(candidates, key=lambda rare: rare.strength)
        min_strength = strongest.strength - MAX_STRENGTH_GAP
        # This bonus makes the best line of each finding outrank the runners-up of other findings.
        strongest.strength += MAX_STRENGTH_GAP
        for rare in candidates:
            is_best_of_series = (
                rare.series not in best_by_series or rare.strength >= best_by_series[rare.series].strength
            )
            if rare.strength >= min_strength and is_best_of_series:
                best_by_series[rare.series] = rare
    return list(best_by_series.values())


def precedes(time_ms: int, finding: Deviation) -> bool:
    """True if a line at this time may have triggered a finding."""
    return -SKEW_MS - finding.uncertainty_ms <= finding.began_ms - time_ms <= LEAD_MS


def _steps_of_infrequent(kinds: Iterable[LineSeries], timeline: Timeline) -> Iterator[tuple[LineSeries, int, int, int]]:
    """Yield (series, first_ms, last_ms, lines) for each non-empty step of the kinds that are rare in the range.

    Steps up to BEFORE_RANGE_MS before the range are included, because the trigger of a change may lie there.
    """
    earliest_ms = timeline.range.start_ms - BEFORE_RANGE_MS
    for series in kinds:
        request = classify_record.request_of(series.key or "")
        if request and request.status.startswith(("4", "5")):  # A failed request has changed nothing.
            continue

        # A kind is rare if it occurs in few steps (time buckets), and does not come at regular intervals.
        active_steps = len(series.within(timeline.range).lines)
        if active_steps > MAX_RARE_STEPS or heartbeat_interval_ms(series, timeline.before):
            continue

        for period in (timeline.before, timeline.range):
            for first_ms, last_ms, lines in zip(*series.within(period), strict=True):
                if first_ms >= earliest_ms:
                    yield series, first_ms, last_ms, lines


def _is_routine(series: LineSeries, time_ms: int, timeline: Timeline) -> bool:
    """Check whether at least two earlier days had a line of this series at about the same time of day."""
    days_with_line = sum(
        any(abs(first_ms + day.shift_ms - time_ms) <= LEAD_MS for first_ms in series.within(day).firsts_ms)
        for day in timeline.days.values()
    )
    return days_with_line > 1


def _occurrences_before(series: LineSeries, time_ms: int, lines_at_once: int) -> float:
    """Estimate how often an event occurred before a time, if each occurrence writes `lines_at_once` lines."""
    steps = (step for active in series.steps.values() for step in zip(active.firsts_ms, active.lines, strict=True))
    return sum(max(1, lines / lines_at_once) for first_ms, lines in steps if first_ms < time_ms)


def is_action(series: LineSeries) -> bool:
    """True if a kind sounds as if somebody has changed something."""
    if request := classify_record.request_of(series.key or ""):
        return request.method in ("POST", "PUT", "PATCH", "DELETE") and request.status.startswith(("2", "3"))
    return bool(_ACTION.search(series.key or ""))
