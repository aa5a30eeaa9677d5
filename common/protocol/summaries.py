"""The states of reducers (`common.query.reducers`) as they travel from a node to a facade."""

import bisect
import itertools
from typing import Annotated, NamedTuple

from msgspec import Meta

from common.protocol.content import Cursor
from common.query.dimensions import KEY_CHARACTERS
from common.query.levels import LEVELS
from common.query.masking import FORM_CHARACTERS
from common.query.reducers.histograms import CELLS_PER_BIN, HIGHEST_EXPONENT, LOWEST_EXPONENT, MOST_BINS
from common.query.reducers.summaries import KEPT_POINTS, Summary
from common.query.steps import TREND_STEPS

SENT_VALUES = 2_000  # limit on the values of one summary
SENT_BYTES = 400_000  # limit on the keys of one summary, which may be much longer than plain values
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
    points: Annotated[tuple[float, ...], Meta(max_length=KEPT_POINTS)]
    weights: Annotated[tuple[_Number, ...], Meta(max_length=KEPT_POINTS)]


class SentSummary(NamedTuple):
    """The members of a Summary and of its Tally."""

    messages: _Number
    values: Annotated[tuple[tuple[_Value, _Number], ...], Meta(max_length=SENT_VALUES)] = ()
    has_more: bool = False
    is_approximate: bool = False
    numbers: Annotated[tuple[SentNumbers, ...], Meta(max_length=2 * SENT_VALUES)] = ()

    @classmethod
    def of(cls, summary: Summary, limit: int, *, has_keys: bool = False) -> "SentSummary":
        """Reduce a summary to its `limit` first values, and convert it."""
        summary.keep(min(limit, SENT_VALUES))
        tally = summary.values
        if has_keys:
            sizes = list(itertools.accumulate(len(key.encode()) for key in tally.counts))
            if (fitting := bisect.bisect(sizes, SENT_BYTES)) < len(sizes):
                summary.keep(fitting)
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


class FormCount(NamedTuple):
    """The messages that have one form.

    Attributes:
        form: see `common.query.masking`.
        messages: their number.
        level: the highest one, as an index of LEVELS; -1 if none has a level.
        first_ms: the time of the oldest.
        last_id: of the newest.
        steps: the steps of time that have any, counted from 1970.
        counts: the messages in each of these.
    """

    form: Annotated[str, Meta(max_length=FORM_CHARACTERS)]
    messages: _Number
    level: Annotated[int, Meta(ge=-1, lt=len(LEVELS))]
    first_ms: _Number = 0
    last_id: Cursor = ""
    steps: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
    counts: Annotated[tuple[_Number, ...], Meta(max_length=TREND_STEPS)] = ()
