"""The state machine that tracks the bursts of one group, for alert rules that count over time windows.

A *burst* is a series of consecutive windows in which the group fires. A rule is evaluated at regular *steps*, each of
which has one window. `table_query_condition.py` evaluates the windows, in any order, and tells this machine about each
one that fires. A burst is announced when it begins. It stays open until the windows after it have had time to receive
their records, and none of them fires. Then one more query counts its matches for the notification of its end.

If the rule has a `for` duration, a burst is announced only when its *episode* (its firing windows, with short gaps
bridged) has lasted that long; see `common.alerts.minimum_duration`. This module reads no clock and makes no queries.
"""

import enum
from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.alerts import minimum_duration, repeats
from common.alerts.rules import Rule
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.state import GroupState, MatchRange
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

REMEMBERED_BURSTS = 200  # A group remembers this many bursts. A late record in an older one reports it again.


class BurstPhase(enum.Enum):
    """Where a group is in a burst."""

    QUIET = enum.auto()
    FIRING = enum.auto()
    ENDING = enum.auto()  # its burst is over, but the matches have yet to be counted


class BurstEvent(enum.Enum):
    """What `table_query_condition.py` has found out about a group."""

    FIRES = enum.auto()  # a window fires, and the burst may go on
    FIRED = enum.auto()  # a window is found to fire when its burst is already over
    TIME_IS_UP = enum.auto()  # the windows after the burst have had time to fill, and none fires
    COUNTED = enum.auto()  # the matches of the ended burst have been counted


TRANSITIONS = {
    (BurstPhase.QUIET, BurstEvent.FIRES): BurstPhase.FIRING,
    (BurstPhase.QUIET, BurstEvent.FIRED): BurstPhase.ENDING,
    (BurstPhase.FIRING, BurstEvent.FIRES): BurstPhase.FIRING,
    (BurstPhase.FIRING, BurstEvent.FIRED): BurstPhase.FIRING,  # an earlier burst says nothing about the present one
    (BurstPhase.FIRING, BurstEvent.TIME_IS_UP): BurstPhase.ENDING,
    (BurstPhase.ENDING, BurstEvent.FIRES): BurstPhase.FIRING,
    (BurstPhase.ENDING, BurstEvent.FIRED): BurstPhase.ENDING,
    (BurstPhase.ENDING, BurstEvent.COUNTED): BurstPhase.QUIET,
}


class FiringWindow(NamedTuple):
    """The row of a group in the window of one step, or in each of several empty windows. `span` is what they cover."""

    steps: Span
    span: Span
    row: Row


def phase_of(group: GroupState) -> BurstPhase:
    if group.is_firing:
        return BurstPhase.FIRING
    return BurstPhase.ENDING if group.unfinished else BurstPhase.QUIET


def add_window(group: GroupState, rule: Rule, window: FiringWindow, event: BurstEvent) -> None:
    """Record a window in which the group fires, and prepare a notification if the window begins a burst.

    A burst is a series of consecutive windows that fire. `group.bursts` has the time ranges of all steps that have
    fired, where a step is the interval between two evaluations. With a `for` duration, bursts that are at most that far
    apart form one *episode*, which is announced only when it has lasted that long.

    `event` is FIRES if the burst may go on, and FIRED if the window was evaluated so late that its burst is over.
    """
    # A window is evaluated again when it gets late records, and must not be announced twice.
    is_known = time_range_sets.contains(group.bursts, window.steps[0])
    if event is BurstEvent.FIRED and _fills_gap(group, rule, window.steps):  # the burst around it was reported
        is_known = True
    is_repeat = rule.reports_each_window and repeats.is_reported(rule, window.steps[0], group.bursts)

    # Remember that it has fired. If a flapping group has too many bursts, merge them into episodes before dropping the
    # oldest, so that a long `for` still sees when its episode began.
    group.bursts = time_range_sets.joined([*group.bursts, window.steps])
    if len(group.bursts) > REMEMBERED_BURSTS:
        group.bursts = minimum_duration.episodes(group.bursts, rule.for_ms)[-REMEMBERED_BURSTS:]
    group.add_sources(window.row.ids)

    # A known window only refreshes the numbers that are shown, and only if it is the newest (ending at `since_ms`).
    if is_known:
        if group.is_firing and window.steps[1] >= group.since_ms:
            _set_latest_window(group, window)
        return

    # The window is new. With `for`, a burst that is not announced yet waits until its episode has lasted long enough,
    # and then counts from the start of that episode.
    steps = window.steps
    is_continued = _continues_burst(group, rule, steps)
    if rule.for_ms and not is_continued:
        steps = next(
            episode for episode in minimum_duration.episodes(group.bursts, rule.for_ms) if episode[1] >= steps[1]
        )
        if not minimum_duration.has_lasted(steps, rule):
            return

    # Leave the matches for the next notification. A plain threshold repeats it, and other rules do not.
    if not is_continued or is_repeat:
        group.gather_event(_matches_of(window), window.span[0])
    _extend(group, steps, window)
    _transition(group, event)


def is_burst_announced(
    group: GroupState, rule: Rule, announced_window_end_ms: int, assumed_firing: Sequence[Span] = ()
) -> bool:
    """Check whether the group's open alert belongs to its current burst (its latest series of firing windows).

    It does, unless the window that opened the alert lies in a known earlier burst. With bursts at 10:00-10:05 and
    10:20-10:30, a window that ended at 10:03 gives False. One that ended at 10:19, in no known burst, gives True: after
    a network split, this node evaluates the latest windows first, and may not have found the announced one yet.

    Two bursts count as one if they are at most the rule's `for` apart, or if the time ranges in `assumed_firing` fill
    the gap between them.

    The result is always False for a rule that reports each window, because one alert does not cover its whole burst.
    """
    if phase_of(group) is not BurstPhase.FIRING or not group.bursts or rule.reports_each_window:
        return False
    current_start_ms, _ = group.bursts[-1]
    merged_bursts = minimum_duration.episodes([*group.bursts, *assumed_firing], rule.for_ms)
    earlier_bursts = [(from_ms, to_ms) for from_ms, to_ms in merged_bursts if to_ms < current_start_ms]
    return not time_range_sets.contains(earlier_bursts, announced_window_end_ms - 1)  # The end is exclusive.


def keep_firing(group: GroupState, steps: Span) -> None:
    """Continue a burst without a new announcement, because the group also fires at `steps` under the edited rule.

    What the old rule found from those steps on is replaced by them, both in `bursts` (all steps that have fired) and in
    `unfinished` (those that were announced, and whose end is not reported yet). `since_ms` is the end of the last one.
    """
    later = steps[0], ids.HIGHEST_MS
    group.bursts = time_range_sets.joined([*time_range_sets.without(group.bursts, later), steps])
    group.unfinished = time_range_sets.joined([*time_range_sets.without(group.unfinished, later), steps])
    group.since_ms = steps[1]


def remove_window(group: GroupState, steps: Span) -> None:
    """Forget the group's latest window, which no longer fires because of late or erased records."""
    group.bursts = time_range_sets.without(group.bursts, steps)
    group.since_ms = min(group.since_ms, group.bursts[-1][1] if group.bursts else 0)


def resume_burst(group: GroupState) -> None:
    """Further late records show that a burst which seemed over may go on."""
    _transition(group, BurstEvent.FIRES)


def end_burst(group: GroupState) -> None:
    _transition(group, BurstEvent.TIME_IS_UP)


def finish_burst(group: GroupState, size: MatchRange) -> None:
    """Give an ended burst the matches that its resolution reports."""
    group.ending = size
    _transition(group, BurstEvent.COUNTED)


def _transition(group: GroupState, event: BurstEvent) -> None:
    """Move a group to the phase that the table TRANSITIONS gives for its current phase and `event`.

    The phase has no attribute of its own. `phase_of` derives it from `is_firing` and `unfinished`, which are
    stored, so those are set here.
    """
    phase = TRANSITIONS[phase_of(group), event]
    group.is_firing = phase is BurstPhase.FIRING
    if phase is BurstPhase.QUIET:
        group.unfinished = []


def _continues_burst(group: GroupState, rule: Rule, steps: Span) -> bool:
    """Check whether these steps belong to a burst that is already announced, and whose end is not reported yet.

    That is so while the group fires, and for steps within the rule's `for` time of such a burst (`group.unfinished`).
    """
    if group.is_firing:
        return True

    # The extra millisecond makes ranges overlap that would only touch.
    adjoining = steps[0] - rule.for_ms - 1, steps[1] + rule.for_ms + 1
    return time_range_sets.overlaps(group.unfinished, adjoining)


def _fills_gap(group: GroupState, rule: Rule, steps: Span) -> bool:
    """Check whether these steps lie in the middle of a burst that has already ended and been reported.

    For example, the windows of 10:00 and 10:02 fired and were resolved, while that of 10:01 still waited for late
    records. When it fires too, it is not a new incident. A rule that reports each period may still report this one.
    """
    if phase_of(group) is not BurstPhase.QUIET:
        return False
    if rule.reports_each_window:
        return not repeats.is_reported(rule, steps[0], group.bursts)

    # A late record easily adds a few short steps to either end of a burst. Only a whole further window is news.
    is_partial_window = rule.slides_by_default and steps[1] % rule.window_ms
    margin_ms = rule.window_ms if is_partial_window else 0

    # Join the bursts across short gaps, and look for a joined range around the steps that lasted long enough for the
    # rule's `for` to announce it. Without `for`, a gap is short if it is at most a window's length (`reach_ms`).
    return any(
        episode[0] - margin_ms < steps[0] < episode[1] + margin_ms and minimum_duration.has_lasted(episode, rule)
        for episode in minimum_duration.episodes(group.bursts, rule.for_ms or rule.reach_ms)
    )


def _extend(group: GroupState, steps: Span, window: FiringWindow) -> None:
    """Add steps to the announced burst whose end is not reported yet (`group.unfinished`), or begin one with them."""
    # Windows come in any order. Only the newest of a burst sets its end, `since_ms`, and the numbers that are shown.
    if phase_of(group) is BurstPhase.QUIET or steps[1] >= group.since_ms:
        group.since_ms = steps[1]
        _set_latest_window(group, window)
    group.unfinished = time_range_sets.joined([*group.unfinished, steps])

    # Matches that were counted for the end of a burst are out of date now.
    group.ending = None


def _set_latest_window(group: GroupState, window: FiringWindow) -> None:
    """Make this window the one whose matches and values appear in notifications and reports."""
    group.latest = _matches_of(window)
    group.values = window.row.values
    group.text_sources = window.row.text_sources


def _matches_of(window: FiringWindow) -> MatchRange:
    return MatchRange(window.row.messages, window.row.example_ids, *(window.row.span or window.span))
