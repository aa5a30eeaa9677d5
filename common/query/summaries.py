"""Summaries of bounded size that can be merged: a node adds up batches, and a facade adds up the nodes' replies."""

import bisect
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from fractions import Fraction

VALUE_CHARACTERS = 100  # values are counted by this many of their first characters
KEPT_VALUES = 10_000  # distinct values that are counted exactly
EXACT_NUMBERS = 1_000  # percentiles of up to this many numbers are exact
BUCKET_RATIO = 1.01  # beyond that, a number may stand for others that differ by less than this factor
KEPT_POINTS = 4_000  # of one distribution, before neighbours are merged
FIELD_NAMES = 200  # limit on the fields in a survey


@dataclass
class Tally:
    """The most frequent values of a field.

    Attributes:
        limit: the number of values that survive when there are too many.
        counts: messages by value.
        has_more: less frequent values were dropped.
        is_approximate: a count may be too low, because its value may have been dropped from one of several parts.
    """

    limit: int = KEPT_VALUES
    counts: Counter[str] = field(default_factory=Counter)
    has_more: bool = False
    is_approximate: bool = False

    def add(self, counts: Collection[tuple[str, int]], *, has_more: bool, is_approximate: bool = False) -> None:
        """Add the most frequent values of further messages."""
        self.has_more |= has_more
        self.is_approximate |= is_approximate or bool(self.has_more and self.counts and counts)
        self.counts.update(dict(counts))
        if len(self.counts) > 2 * self.limit:
            self.keep(self.limit)

    def keep(self, limit: int) -> None:
        """Keep only the most frequent values, in descending order; ties are ordered by value."""
        self.has_more |= len(self.counts) > limit
        ordered = sorted(sorted(self.counts), key=self.counts.__getitem__, reverse=True)
        self.counts = Counter({value: self.counts[value] for value in ordered[:limit]})


@dataclass
class Distribution:
    """The numbers of a field. `points[i]` is one of them, and stands for `weights[i]` numbers in its bucket."""

    total: float = 0.0
    lowest: float = math.inf
    points: list[float] = field(default_factory=list)
    weights: list[int] = field(default_factory=list)

    def add(self, total: float, lowest: float, points: Sequence[float], weights: Sequence[int]) -> None:
        """Add further numbers."""
        self.total += total
        self.lowest = min(self.lowest, lowest)
        self.points += points
        self.weights += weights
        if len(self.points) > KEPT_POINTS:
            self._merge_buckets()

    def percentiles(self, percents: Sequence[str]) -> list[float]:
        """For each percentage, the lowest number that this share of all numbers does not exceed (nearest rank)."""
        points, weights = zip(*sorted(zip(self.points, self.weights, strict=True)), strict=True)
        ranks = list(itertools.accumulate(weights))
        return [points[bisect.bisect_left(ranks, math.ceil(Fraction(share) * ranks[-1] / 100))] for share in percents]

    def _merge_buckets(self) -> None:
        """Keep the highest point of each bucket, so that the maximum stays exact and errors do not add up."""
        highest, weights = {}, Counter[object]()
        for point, weight in sorted(zip(self.points, self.weights, strict=True)):
            bucket = point and (point > 0, math.floor(math.log(abs(point), BUCKET_RATIO)))
            highest[bucket] = point
            weights[bucket] += weight
        self.points, self.weights = list(highest.values()), list(weights.values())


@dataclass
class Summary:
    """What is known about the messages of one step of time, or about those that have one field.

    Attributes:
        messages: their number.
        values: the values by which they are grouped.
        numbers: the distribution of a numeric field for each of these values, and under "" for all messages.
    """

    messages: int = 0
    values: Tally = field(default_factory=Tally)
    numbers: defaultdict[str, Distribution] = field(default_factory=lambda: defaultdict(Distribution))

    def keep(self, limit: int) -> None:
        """Keep only the most frequent values, and their numbers."""
        self.values.keep(limit)
        for value in self.numbers.keys() - self.values.counts.keys() - {""}:
            del self.numbers[value]


def most_common(fields: dict[str, Summary], limit: int = FIELD_NAMES) -> dict[str, Summary]:
    """The fields that most messages have, in descending order."""
    return dict(sorted(fields.items(), key=lambda item: (-item[1].messages, item[0]))[:limit])
