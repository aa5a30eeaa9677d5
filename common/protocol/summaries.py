"""The summaries of `common.query.summaries` as they travel from a node to a facade."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from common.protocol.search import Wanted
from common.query.summaries import KEPT_POINTS, Summary

SENT_VALUES = 2_000  # limit on the values of one summary

_Number = Annotated[int, Meta(ge=0)]


class SentNumbers(NamedTuple):
    """The members of a Distribution, or of a part of it, after the value whose messages it describes."""

    value: Wanted
    total: float
    lowest: float
    points: Annotated[tuple[float, ...], Meta(max_length=KEPT_POINTS)]
    weights: Annotated[tuple[_Number, ...], Meta(max_length=KEPT_POINTS)]


class SentSummary(NamedTuple):
    """The members of a Summary and of its Tally."""

    messages: _Number
    values: Annotated[tuple[tuple[Wanted, _Number], ...], Meta(max_length=SENT_VALUES)] = ()
    has_more: bool = False
    is_approximate: bool = False
    numbers: Annotated[tuple[SentNumbers, ...], Meta(max_length=2 * SENT_VALUES)] = ()

    @classmethod
    def of(cls, summary: Summary, limit: int) -> "SentSummary":
        """Reduce a summary to its `limit` most frequent values, and convert it."""
        summary.keep(min(limit, SENT_VALUES))
        tally = summary.values
        parts = tuple(
            SentNumbers(
                value,
                0.0 if start else numbers.total,
                numbers.lowest,
                tuple(numbers.points[start : start + KEPT_POINTS]),
                tuple(numbers.weights[start : start + KEPT_POINTS]),
            )
            for value, numbers in summary.numbers.items()
            for start in range(0, len(numbers.points), KEPT_POINTS)
        )
        return cls(summary.messages, tuple(tally.counts.items()), tally.has_more, tally.is_approximate, parts)

    def add_to(self, summary: Summary) -> None:
        """Merge this into a summary of other messages."""
        summary.messages += self.messages
        summary.values.add(self.values, has_more=self.has_more, is_approximate=self.is_approximate)
        for part in self.numbers:
            summary.numbers[part.value].add(part.total, part.lowest, part.points, part.weights)
