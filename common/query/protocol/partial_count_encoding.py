"""Defines how the partial results of counts (see `common.query.reducers`) are sent from a node to a facade.

The facade merges the summaries of consecutive replies. Statistics of the messages that are in no listed group are sent
under the special value `common.query.reducers.counts_by_value.REST`, a text of dots that is longer than any real value.
"""

import bisect
import itertools
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated, NamedTuple

from msgspec import Meta

from common.protocol.log_message import Cursor
from common.query.conditions.condition_tree import EXACT_FLOATS
from common.query.grouping.group_by_dimensions import KEY_CHARACTERS
from common.query.grouping.percentile_sketch import PERCENT
from common.query.grouping.time_buckets import TREND_STEPS
from common.query.levels.log_levels import LEVELS
from common.query.reducers.counts_by_value import Summary
from common.query.reducers.histograms import CELLS_PER_BIN, HIGHEST_EXPONENT, LOWEST_EXPONENT, MOST_BINS

SENT_VALUES = 2_000  # limit on the values of one summary
SENT_BYTES = 400_000  # limit on the keys of one summary, which may be much longer than plain values
PART_POINTS = 4_000  # limit on the points of one part of a distribution
REPLY_FORMS = 10_000  # limit on the forms of a reply

_Number = Annotated[int, Meta(ge=0)]
_Value = Annotated[str, Meta(max_length=KEY_CHARACTERS)]


class SentHistogram(NamedTuple):
    """The exponent of a Histogram, and each of its cells with its count."""

    exponent: Annotated[int, Meta(ge=LOWEST_EXPONENT, le=HIGHEST_EXPONENT)]
    cells: Annotated[tuple[tuple[int, _Number], ...], Meta(max_length=CELLS_PER_BIN * MOST_BINS)]


class SentNumbers(NamedTuple):
    """The members of a Distribution, or of a part of it, after the value whose messages it describes."""

    value: _Value
    total: float
    lowest: float
    points: Annotated[tuple[float, ...], Meta(max_length=PART_POINTS)]
    weights: Annotated[tuple[_Number, ...], Meta(max_length=PART_POINTS)]


class SentSummary(NamedTuple):
    """The members of a Summary and of its Tally."""

    messages: _Number
    values: Annotated[tuple[tuple[_Value, _Number], ...], Meta(max_length=SENT_VALUES)] = ()
    has_more: bool = False
    is_approximate: bool = False
    numbers: Annotated[tuple[SentNumbers, ...], Meta(max_length=2 * SENT_VALUES)] = ()

    @classmethod
    def of(cls, summary: Summary, limit: int, *, has_keys: bool = False, percents: Sequence[str] = ()) -> "SentSummary":
        """Convert a summary (counts by value, with statistics of a number) for sending from a node to a facade.

        The summary is first reduced in place to its top `limit` values. With `has_keys`, the values are keys of kinds
        or patterns, which may be long, so they are also limited to SENT_BYTES. With `percents`, each value's
        distribution keeps only the numbers that are needed for these percentiles.
        """
        summary.keep(min(limit, SENT_VALUES))
        tally = summary.values
        if has_keys:
            fitting_keys = _count_fitting_keys(tally.counts)
            if fitting_keys < len(tally.counts):
                summary.keep(fitting_keys)
        if percents:
            for numbers in summary.numbers.values():
                numbers.thin(percents)

        parts = tuple(_distribution_parts(summary))
        return cls(summary.messages, tuple(tally.counts.items()), tally.has_more, tally.is_approximate, parts)

    def add_to(self, summary: Summary) -> None:
        """Merge this into a summary of other messages."""
        summary.messages += self.messages
        summary.values.add(self.values, has_more=self.has_more, is_approximate=self.is_approximate)
        for part in self.numbers:
            summary.numbers[part.value].add(part.total, part.lowest, part.points, part.weights)


def _count_fitting_keys(keys: Iterable[str]) -> int:
    """Count how many of the first keys fit into SENT_BYTES together."""
    running_bytes = list(itertools.accumulate(len(key.encode()) for key in keys))
    return bisect.bisect(running_bytes, SENT_BYTES)


def _distribution_parts(summary: Summary) -> Iterator[SentNumbers]:
    """Split the numbers that a summary has collected for each value into parts that are small enough to send.

    A summary may hold, for example, the durations of the requests for each host. Each part has at most PART_POINTS of
    these numbers, with their weights.
    """
    for group_value, distribution in summary.numbers.items():
        for start in range(0, len(distribution.points.numbers), PART_POINTS):
            end = start + PART_POINTS
            yield SentNumbers(
                value=group_value,
                # Only the first part has the total, because the receiver adds up the totals of all parts.
                total=distribution.total.number if start == 0 else 0.0,
                lowest=distribution.lowest.number,
                points=tuple(distribution.points.numbers[start:end]),
                weights=tuple(distribution.points.weights[start:end]),
            )


class SentCaveats(NamedTuple):
    """What is not exact about the numbers of a SentSummary.

    Attributes:
        skipped: as in Summary.
        sketched, rounded: the values whose points are a sketch, and those whose total may not be exact.
        too_large: those of the latter whose mean may not be exact either.
    """

    skipped: _Number = 0
    sketched: Annotated[tuple[_Value, ...], Meta(max_length=2 * SENT_VALUES)] = ()
    rounded: Annotated[tuple[_Value, ...], Meta(max_length=2 * SENT_VALUES)] = ()
    too_large: Annotated[tuple[_Value, ...], Meta(max_length=2 * SENT_VALUES)] = ()

    @classmethod
    def of(cls, summary: Summary) -> "SentCaveats":
        sketched = tuple(value for value, numbers in summary.numbers.items() if numbers.points.is_sketched)
        rounded = tuple(value for value, numbers in summary.numbers.items() if numbers.is_rounded)
        too_large = tuple(value for value in rounded if summary.numbers[value].total.is_too_large)
        return cls(summary.skipped, sketched, rounded, too_large)

    def add_to(self, summary: Summary) -> None:
        """Merge these caveats into a summary. Call it before `SentSummary.add_to`."""
        summary.skipped += self.skipped
        for value in self.sketched:
            summary.numbers[value].points.is_sketched = True

        # A sum has no flags for being inexact, so raise the counters from which it derives that.
        for value in self.rounded:
            summary.numbers[value].total.long_numbers += 1
        for value in self.too_large:
            summary.numbers[value].total.magnitude += EXACT_FLOATS


class FinalSteps(NamedTuple):
    """What the facade needs of each step. A node sends only that for a step that lies wholly within one reply.

    Attributes:
        after, before: the id range of the whole query; one request may cover only a part of it.
        percents: the percentiles.
        top: limit on the groups.
        unlisted: the keys of the groups that belong to the rest.
    """

    after: Cursor
    before: Cursor
    percents: Annotated[tuple[Annotated[str, Meta(pattern=rf"^{PERCENT}\Z")], ...], Meta(min_length=1, max_length=11)]
    top: Annotated[int, Meta(ge=1, le=SENT_VALUES)]
    unlisted: Annotated[tuple[_Value, ...], Meta(max_length=2)] = ()


class FormCount(NamedTuple):
    """The messages that have one form.

    Attributes:
        form: see `common.query.values.masking_for_patterns`; or the key of a kind, which may be longer than any form.
        messages: their number.
        level: the highest one, as an index of LEVELS; -1 if none has a level.
        first_ms: the time of the oldest.
        last_id: of the newest.
        steps: the steps of time that have any, counted from 1970.
        counts: the messages in each of these.
    """

    form: _Value
    messages: _Number
    level: Annotated[int, Meta(ge=-1, lt=len(LEVELS))]
    first_ms: _Number = 0
    last_id: Cursor = ""
    steps: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
    counts: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
