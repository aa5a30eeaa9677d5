"""Tests for counts of messages. Pure.

A *score* is a one-sided likelihood-ratio statistic: the square of a z value, or 0 for a difference in the other
direction. *Odds* are matches for each other message. A *dispersion* is the variance of a count as a multiple of the
variance that independent messages would give it; scores are divided by it.
"""

import itertools
import math
import operator
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

ITERATIONS, PRECISION = 60, 1e-6  # of a fit
BURST_DEVIATIONS = 5
NOTABLE, CLEAR = 4.0, 9.0  # the scores of two and three standard deviations
FEWEST_SAMPLES = 6  # from which a dispersion is estimated
LOWER_MEAN = 0.3685  # of the lowest three quarters of a chi-squared distribution with one degree of freedom

Split = tuple[float, float]  # the messages with some property, and those without


@dataclass(frozen=True, slots=True)
class MatchCounts:
    """The messages that match the query and the others, in the time range and before it."""

    matches: float = 0
    others: float = 0
    earlier_matches: float = 0
    earlier_others: float = 0

    @property
    def cells(self) -> tuple[float, float, float, float]:
        return self.matches, self.others, self.earlier_matches, self.earlier_others

    @property
    def recent(self) -> Split:
        return self.matches, self.others

    @property
    def earlier(self) -> Split:
        return self.earlier_matches, self.earlier_others

    @property
    def pooled(self) -> Split:
        return self.matches + self.earlier_matches, self.others + self.earlier_others

    def __add__(self, other: "MatchCounts") -> "MatchCounts":
        return MatchCounts(*map(operator.add, self.cells, other.cells))

    def __sub__(self, other: "MatchCounts") -> "MatchCounts":
        """No count becomes negative, even if `other` is an estimate."""
        cells = list(map(operator.sub, self.cells, other.cells))
        return MatchCounts(*(cells if min(cells) >= 0 else [max(cell, 0) for cell in cells]))

    def mirrored(self) -> "MatchCounts":
        """The same counts with the two periods exchanged."""
        return MatchCounts(*self.earlier, *self.recent)


def p_value(score: float) -> float:
    return math.erfc(math.sqrt(score / 2)) / 2 if score > 0 else 1.0


def odds(split: Split) -> float:
    """The odds of a split. Half a message on each side keeps them finite."""
    return (split[0] + 0.5) / (split[1] + 0.5)


def excess_score(observed: Split, reference: Split, expected_ratio: float = 1.0) -> float:
    """The evidence that the `observed` odds are more than `expected_ratio` times those of the `reference`."""
    if expected_ratio != 1:
        return _score_of_ratio((observed[0], reference[1]), (observed[1], reference[0]), expected_ratio)
    surplus = observed[0] * reference[1] - observed[1] * reference[0]
    if surplus <= 0:
        return 0.0
    shift = surplus / (sum(observed) + sum(reference))
    return _deviance((observed[0], reference[1]), (observed[1], reference[0]), shift)


def difference_score(first: Split, second: Split) -> float:
    """The evidence that two odds differ, in either direction."""
    return excess_score(first, second) + excess_score(second, first)


def rise_score(counts: MatchCounts, rest: MatchCounts, expected_ratio: float = 1.0) -> float:
    """The evidence that the odds of `counts` rose by more than `expected_ratio` times the factor of the `rest`."""
    numerator = counts.matches, counts.earlier_others, rest.others, rest.earlier_matches
    denominator = counts.others, counts.earlier_matches, rest.matches, rest.earlier_others
    return _score_of_ratio(numerator, denominator, expected_ratio)


def rise_weights(counts: MatchCounts) -> Split:
    """The terms of one stratum in the numerator and the denominator of the Mantel-Haenszel odds ratio."""
    size = sum(counts.cells) or 1
    return counts.matches * counts.earlier_others / size, counts.others * counts.earlier_matches / size


def mix_factor(strata: Sequence[MatchCounts]) -> float:
    """The factor by which the odds of all strata together rise only because some have grown; 1 if chance explains it.

    Growth is that of the other messages, so a consequence of matching, such as a status, explains nothing.
    """
    whole = sum(strata, MatchCounts())
    if not (whole.others and whole.earlier_others and whole.earlier_matches):
        return 1.0
    surplus = variance = 0.0
    for stratum in strata:
        rest = whole - stratum
        traffic = (stratum.others, rest.others), (stratum.earlier_others, rest.earlier_others)
        if stratum.earlier_others and difference_score(*traffic) > CLEAR:
            earlier_share = stratum.earlier_others / whole.earlier_others
            growth = stratum.others / whole.others / earlier_share - 1
            usual = whole.earlier_matches * earlier_share
            surplus += (stratum.earlier_matches - usual) * growth
            variance += max(stratum.earlier_matches, usual) * growth**2
    return 1 + surplus / whole.earlier_matches if surplus > 2 * math.sqrt(variance) else 1.0


def inherited_odds(others: Iterable[tuple[float, MatchCounts]], whole: MatchCounts) -> float:
    """The earlier odds of some strata of a whole, each weighted with a number of other messages."""
    expected = size = 0.0
    for weight, stratum in others:
        splits = stratum.earlier, (whole - stratum).earlier
        differs = stratum.earlier_others and difference_score(*splits) > CLEAR
        expected += weight * odds((stratum if differs else whole).earlier)
        size += weight
    return expected / size if size else odds(whole.earlier)


def dispersion_among(scores: Iterable[float]) -> float:
    """The dispersion that the two-sided scores of a field's values show. A quarter of them may have really changed."""
    ordered = sorted(scores)
    if len(ordered) < FEWEST_SAMPLES:
        return 1.0
    lower = ordered[: len(ordered) * 3 // 4]
    return _beyond_chance(sum(lower) / len(lower) / LOWER_MEAN, len(ordered))


def dispersion_in_time(steps: Sequence[Split]) -> float:
    """The dispersion of a count over steps of time. Only neighbours are compared, so a lasting change adds little."""
    squares = variance = 0.0
    filled = [(count, count + rest) for count, rest in steps if count + rest]
    for (first, first_size), (second, second_size) in itertools.pairwise(filled):
        size = first_size + second_size
        rate = (first + second) / size
        squares += (first - rate * first_size) ** 2
        variance += rate * (1 - rate) * first_size * second_size / (size - 1)
    return _beyond_chance(squares / variance, len(filled)) if variance and len(filled) >= FEWEST_SAMPLES else 1.0


def without_bursts(steps: Sequence[Split]) -> list[Split]:
    """The steps with the usual count in place of each that is far higher. At most a tenth of them are bursts."""
    overall = odds((sum(count for count, _ in steps), sum(rest for _, rest in steps)))
    ordered = sorted(range(len(steps)), key=lambda index: overall * steps[index][1] - steps[index][0])
    highest, calm = ordered[: len(steps) // 10], ordered[len(steps) // 10 :]
    usual = sum(steps[index][0] for index in calm), sum(steps[index][1] for index in calm)
    levelled = list(steps)
    for index in highest:
        count, rest = steps[index]
        expected = odds(usual) * rest
        if count - expected > BURST_DEVIATIONS * math.sqrt(expected * (1 + odds(usual)) + 1):
            levelled[index] = expected, rest
    return levelled


def largest_burst(counts: Sequence[float]) -> float:
    """The most messages by which a step exceeds the median."""
    return max(counts) - sorted(counts)[len(counts) // 2] if counts else 0.0


def _beyond_chance(dispersion: float, samples: int) -> float:
    """An estimated dispersion, or 1 if that is within two of its standard errors."""
    return dispersion if dispersion > 1 + 3.6 / math.sqrt(samples) else 1.0


def _score_of_ratio(numerator: Sequence[float], denominator: Sequence[float], ratio: float) -> float:
    """The evidence that the product of some cells of a table is more than `ratio` times that of the other cells.

    The best fit with the same margins moves one amount out of each of the former and into each of the latter.
    """
    if math.prod(numerator) <= ratio * math.prod(denominator):
        return 0.0
    low, high = 0.0, min(numerator)
    shift = high / 2
    for _ in range(ITERATIONS):  # Newton's method, with a bisection whenever it leaves the interval
        above, below = [cell - shift for cell in numerator], [cell + shift for cell in denominator]
        error = math.log(math.prod(above) / math.prod(below) / ratio)
        if abs(error) < PRECISION or high - low < high * PRECISION**2:
            break
        low, high = (shift, high) if error > 0 else (low, shift)
        shift += error / sum([1 / cell for cell in above + below])
        if not low < shift < high:
            shift = (low + high) / 2
    return _deviance(numerator, denominator, shift)


def _deviance(numerator: Sequence[float], denominator: Sequence[float], shift: float) -> float:
    """The score of a table against its fit. Small counts would overstate it without the continuity correction."""
    fitted = [(cell - shift, 1) for cell in numerator] + [(cell + shift, -1) for cell in denominator]
    if (corrected := shift - 0.25) <= 0:
        return 0.0
    return max(2 * sum((cell + sign * corrected) * math.log1p(sign * corrected / cell) for cell, sign in fitted), 0.0)
