"""Accumulates counts of messages by value, with statistics of a numeric field, in a bounded amount of memory.

A node adds up its batches in a `Summary`, and a facade adds up the nodes' replies in another. When there are too many
distinct values, only the most frequent are kept.
"""

import itertools
import math
import operator
import sys
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.grouping.percentile_sketch import PERCENT
from common.query.reducers.histograms import Histogram

if TYPE_CHECKING:
    from common.query.reducers.numeric_statistics import Distribution

KEPT_VALUES = 10_000  # distinct values that are counted exactly
FIELD_NAMES = 200  # limit on the fields in a survey
REST = "." * (VALUE_CHARACTERS + 1)  # stands for the messages in no listed group; no value or key looks like it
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
        added = dict(counts)
        self.add_distinct(added, added.values(), has_more=has_more)
        self.is_approximate |= is_approximate

    def add_distinct(self, values: Collection[str], counts: Iterable[int], *, has_more: bool) -> None:
        """Add the counts of some distinct values. `has_more` says that the source has left out rarer ones.

        If more than twice `limit` values have accumulated, only the `limit` most frequent are kept.
        """
        self.has_more |= has_more

        # When two parts are added and either has dropped values, a value may lack its count from one of them.
        self.is_approximate |= bool(self.has_more and self.counts and values)
        sums = map(operator.add, counts, map(self.counts.get, values, itertools.repeat(0)))
        dict.update(self.counts, zip(values, sums, strict=True))  # Counter.update adds in Python, at half the speed
        if len(self.counts) > 2 * self.limit:
            self.keep(self.limit)

    def keep(self, limit: int) -> None:
        """Keep only the most frequent values, in descending order; ties are ordered by value."""
        self.has_more |= len(self.counts) > limit

        # Python's sort is stable, so the inner sort decides the ties.
        ordered = sorted(sorted(self.counts), key=self.counts.__getitem__, reverse=True)
        if len(ordered) > limit or ordered != list(self.counts):  # a facade mostly gets them in order
            self.counts = Counter({value: self.counts[value] for value in ordered[:limit]})


def _new_distribution() -> "Distribution":
    # Every command imports this module, and the aggregates would delay its start.
    from common.query.reducers.numeric_statistics import Distribution  # noqa: PLC0415

    return Distribution()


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
        skipped: the values of the numeric field that are not numbers.
    """

    messages: int = 0
    values: Tally = field(default_factory=Tally)
    numbers: "defaultdict[str, Distribution]" = field(default_factory=lambda: defaultdict(_new_distribution))
    sort: str = ""
    histogram: Histogram | None = None
    skipped: int = 0

    @classmethod
    def for_count(cls, sort: str, bins: int) -> "Summary":
        """An empty summary. With `sort`, a rare value may be the first, so only `keep` drops values."""
        values = Tally(sys.maxsize if sort else KEPT_VALUES)
        return cls(values=values, sort=sort, histogram=Histogram(bins) if bins else None)

    def keep(self, limit: int) -> None:
        """Keep only the top `limit` values, by the statistic `sort` or else by frequency, in descending order.

        Ties in the statistic are ordered by frequency. The numbers of the dropped values are merged into REST.
        """
        tally = self.values
        if self.sort:
            # This drops nothing. It only sorts by frequency, which then decides the ties.
            tally.keep(len(tally.counts))
            tally.has_more |= len(tally.counts) > limit
            ordered = sorted(tally.counts, key=self._statistic, reverse=True)
            tally.counts = Counter({value: tally.counts[value] for value in ordered[:limit]})
        else:
            tally.keep(limit)

        # The keys "" (all messages) and REST (those in no listed group) always stay.
        if self.numbers:
            self.drop(self.numbers.keys() - tally.counts.keys() - {"", REST})

    def drop(self, values: Iterable[str]) -> None:
        """Move some values to the rest."""
        for value in sorted(values):  # the order of a sum must not depend on hashes
            del self.values.counts[value]
            if numbers := self.numbers.pop(value, None):
                self.numbers[REST].merge(numbers)

    def rename(self, names: Mapping[str, str]) -> None:
        """Give each value a new name, and add up those that get the same."""
        counts, self.values.counts = self.values.counts, Counter()
        for value, count in counts.items():
            self.values.counts[names[value]] += count
        numbers, self.numbers = self.numbers, defaultdict(_new_distribution)
        for value, part in numbers.items():
            self.numbers[names.get(value, value)].merge(part)

    def _statistic(self, value: str) -> float:
        if value not in self.numbers:
            return -math.inf
        return self.numbers[value].statistic(self.sort)


def most_common(fields: dict[str, Summary], limit: int = FIELD_NAMES) -> dict[str, Summary]:
    """The fields that most messages have, in descending order."""
    return dict(sorted(fields.items(), key=lambda item: (-item[1].messages, item[0]))[:limit])
