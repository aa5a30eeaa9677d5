"""Summaries of bounded size that can be merged: a node adds up batches, and a facade adds up the nodes' replies."""

import bisect
import itertools
import math
import sys
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from common.query.reducers.histograms import Histogram

VALUE_CHARACTERS = 100  # values are counted by this many of their first characters
KEPT_VALUES = 10_000  # distinct values that are counted exactly
EXACT_NUMBERS = 1_000  # percentiles of up to this many numbers are exact
BUCKET_RATIO = 1.01  # beyond that, a number may stand for others that differ by less than this factor
KEPT_POINTS = 4_000  # of one distribution, before neighbours are merged
FIELD_NAMES = 200  # limit on the fields in a survey
REST = "." * (VALUE_CHARACTERS + 1)  # stands for the messages in no listed group; no value or key looks like it
PERCENT = r"(100|[0-9]{1,2}(\.[0-9]{1,4})?)"
STATISTIC = f"sum|mean|min|max|p{PERCENT}"  # by which groups can be sorted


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
        if len(ordered) > limit or ordered != list(self.counts):  # a facade mostly gets them in order
            self.counts = Counter({value: self.counts[value] for value in ordered[:limit]})


@dataclass
class Distribution:
    """The numbers of a field. `points[i]` is one of them, and stands for `weights[i]` numbers in its bucket."""

    total: float = 0.0
    lowest: float = math.inf
    points: list[float] = field(default_factory=list)
    weights: list[int] = field(default_factory=list)

    def add(self, total: float, lowest: float, points: Sequence[float], weights: Sequence[int]) -> None:
        self.total += total
        self.lowest = min(self.lowest, lowest)
        self.points += points
        self.weights += weights
        if len(self.points) > KEPT_POINTS:
            self._merge_buckets()

    def statistics(self, percents: Sequence[str]) -> dict[str, float]:
        """The count, sum, mean, minimum and maximum, and some percentiles."""
        size = sum(self.weights)
        ranked = zip(percents, self.percentiles(percents), strict=True) if percents else ()
        usual = {"count": size, "sum": self.total, "mean": self.total / size, "min": self.lowest}
        return usual | {"max": max(self.points)} | {f"p{percent}": value for percent, value in ranked}

    def percentiles(self, percents: Sequence[str]) -> list[float]:
        """For each percentage, the lowest number that this share of all numbers does not exceed (nearest rank)."""
        if len(self.points) == 1:  # as in most of very many groups
            return self.points * len(percents)
        order = sorted(range(len(self.points)), key=self.points.__getitem__)
        ranks = list(itertools.accumulate(map(self.weights.__getitem__, order)))
        return [self.points[order[bisect.bisect_left(ranks, _rank(percent, ranks[-1]))]] for percent in percents]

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
        numbers: the distribution of a numeric field for each of these values, under REST for the messages that have
            none of them, and under "" for all messages.
        sort: the STATISTIC by which values are kept; "" for their frequency.
        histogram: of all numbers, if one is wanted.
    """

    messages: int = 0
    values: Tally = field(default_factory=Tally)
    numbers: defaultdict[str, Distribution] = field(default_factory=lambda: defaultdict(Distribution))
    sort: str = ""
    histogram: Histogram | None = None

    @classmethod
    def for_count(cls, sort: str, bins: int) -> "Summary":
        """An empty summary. With `sort`, a rare value may be the first, so only `keep` drops values."""
        values = Tally(sys.maxsize if sort else KEPT_VALUES)
        return cls(values=values, sort=sort, histogram=Histogram(bins) if bins else None)

    def keep(self, limit: int) -> None:
        """Keep only the first values, in descending order. Ties are ordered by frequency."""
        tally = self.values
        if self.sort:
            tally.keep(len(tally.counts))
            tally.has_more |= len(tally.counts) > limit
            ordered = sorted(tally.counts, key=self._statistic, reverse=True)
            tally.counts = Counter({value: tally.counts[value] for value in ordered[:limit]})
        else:
            tally.keep(limit)
        if self.numbers:
            self.drop(self.numbers.keys() - tally.counts.keys() - {"", REST})

    def drop(self, values: Iterable[str]) -> None:
        """Move some values to the rest."""
        dropped = Distribution()
        for value in sorted(values):  # the order of a sum must not depend on hashes
            del self.values.counts[value]
            if numbers := self.numbers.pop(value, None):
                dropped.total += numbers.total
                dropped.lowest = min(dropped.lowest, numbers.lowest)
                dropped.points += numbers.points
                dropped.weights += numbers.weights
        if dropped.points:
            self.numbers[REST].add(dropped.total, dropped.lowest, dropped.points, dropped.weights)

    def rename(self, names: Mapping[str, str]) -> None:
        """Give each value a new name, and add up those that get the same."""
        counts, self.values.counts = self.values.counts, Counter()
        for value, count in counts.items():
            self.values.counts[names[value]] += count
        numbers, self.numbers = self.numbers, defaultdict(Distribution)
        for value, part in numbers.items():
            self.numbers[names.get(value, value)].add(part.total, part.lowest, part.points, part.weights)

    def _statistic(self, value: str) -> float:
        if value not in self.numbers:
            return -math.inf
        return self.numbers[value].statistics([self.sort[1:]] if self.sort.startswith("p") else [])[self.sort]


def most_common(fields: dict[str, Summary], limit: int = FIELD_NAMES) -> dict[str, Summary]:
    """The fields that most messages have, in descending order."""
    return dict(sorted(fields.items(), key=lambda item: (-item[1].messages, item[0]))[:limit])


def _rank(percent: str, size: int) -> int:
    """A PERCENT of `size`, rounded up. It uses integers, because floats would round, and fractions are slow."""
    whole, _, decimals = percent.partition(".")
    rank, remainder = divmod(int(whole + decimals) * size, 100 * 10 ** len(decimals))
    return int(rank + bool(remainder))
