"""Finds the time at which a rise of the matches began, if that was before the requested range.

People notice a problem after it has begun. The time just before their range then has the problem too, and would hide
its cause if it served as the baseline. This module does no I/O.
"""

from collections.abc import Iterable, Mapping

from facade.analysis.compare.significance import MIN_ODDS_RATIO
from facade.analysis.compare.statistics import THREE_SIGMA, Split, dispersion_in_time, excess_score

ONSET_SCORE = 16.0  # This is four standard deviations, because the best of some hundred times is tested.


def healthy_until(steps: Mapping[int, Split], start_ms: int) -> int | None:
    """Return a time shortly before the matches rose to the rate that they have in the range.

    `steps` has the matches and the other messages of each step of time, by its beginning, up to the end of the range.
    The range begins at `start_ms`. The result is None if there was no lasting rise before that, or if the range has a
    further rise of its own, which is then what the user asks about.
    """
    times = sorted(steps)
    splits = [steps[time] for time in times]
    first_recent = sum(time < start_ms for time in times)
    recent = _total(splits[first_recent:])

    # Try each step as the first one of the rise, and take the one that divides the rates most clearly.
    def contrast(first: int) -> float:
        return excess_score(_total(splits[first:]), _total(splits[:first]))

    onset = max(range(1, len(splits)), key=contrast, default=0)
    if not 1 < onset <= first_recent:
        return None

    # The range itself must have the higher rate, and bursts must not explain it.
    dispersion = max(dispersion_in_time(splits[:onset]), dispersion_in_time(splits[onset:]))
    if excess_score(recent, _total(splits[:onset]), MIN_ODDS_RATIO) < ONSET_SCORE * dispersion:
        return None

    # A rise begins in the middle of a step, so the two steps around `onset` count for neither side.
    has_risen_again = excess_score(recent, _total(splits[onset + 1 : first_recent]), MIN_ODDS_RATIO) > THREE_SIGMA
    return None if has_risen_again else times[onset - 1]


def _total(splits: Iterable[Split]) -> Split:
    matches = others = 0.0
    for step_matches, step_others in splits:
        matches += step_matches
        others += step_others
    return matches, others
