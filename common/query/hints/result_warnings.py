"""Collects the warnings that accompany a query's result, such as skipped values or approximate columns.

Every interface that shows a result passes them on, so that a partial answer does not look like a complete one.
"""

import dataclasses
import json
from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from common.query.conditions.condition_tree import Unreadable
from common.query.hints import unparsable_values
from common.query.pipelines.column_types import is_internal
from common.query.values import number_and_unit_parsing

EXAMPLE_CHARACTERS = 100  # an example of a value is truncated to this length


class UnreadableValue(NamedTuple):
    """A value that a comparison could not read, so that the comparison was false."""

    term: Unreadable
    example: str


@dataclass
class Caveats:
    """The ways in which an answer may not be what its reader expects.

    Attributes:
        skipped: for each column, the number of values that it could not read as numbers.
        examples: one of these values for each such column.
        approximate: the columns that may not be exact.
        unmatched: the number of rows that did not fit a stage such as `extract`.
        unreadable: the first value that a comparison could not read.
        hint: the first warning of a stage about its input. It quotes no value.
    """

    skipped: Counter[str] = field(default_factory=Counter)
    examples: dict[str, str] = field(default_factory=dict)
    approximate: set[str] = field(default_factory=set)
    unmatched: int = 0
    unreadable: UnreadableValue | None = None
    hint: str = ""

    def __bool__(self) -> bool:
        return bool(self.skipped or self.approximate or self.unmatched or self.unreadable or self.hint)

    def skip(self, column: str, values: int, example: str) -> None:
        self.skipped[column] += values
        self.examples.setdefault(column, example[:EXAMPLE_CHARACTERS])

    def add(self, later: "Caveats") -> None:
        """Merge in the caveats of later rows. Counts are added, and the earlier examples and hint are kept."""
        self.skipped += later.skipped
        self.examples = later.examples | self.examples
        self.approximate |= later.approximate
        self.unmatched += later.unmatched
        self.unreadable = self.unreadable or later.unreadable
        self.hint = self.hint or later.hint

    def without_internal(self) -> "Caveats":
        """The caveats without those about the columns that a program has added to a user's query."""
        skipped = Counter({name: values for name, values in self.skipped.items() if not is_internal(name)})
        approximate = {name for name in self.approximate if not is_internal(name)}
        return dataclasses.replace(self, skipped=skipped, approximate=approximate)

    def sentences(self, *, quotes_values: bool = True) -> list[str]:
        """Describe the caveats in sentences, for an interface that can only show text.

        `unmatched` is left out, because most logs have lines that a pattern is not meant for. Without `quotes_values`,
        the sentences contain no values from the log.
        """
        sentences = [self.about_skipped(column, quotes_values=quotes_values) for column in self.skipped]
        if self.unreadable:
            sentences.append(unparsable_values.explained(*self.unreadable, quotes_value=quotes_values))
        if self.approximate:
            sentences.append(f"Approximate: {', '.join(sorted(self.approximate))}.")
        return [*sentences, self.hint] if self.hint else sentences

    def about_skipped(self, column: str, *, quotes_values: bool = True) -> str:
        """Return a sentence that says which values a column has skipped, with advice on how to read them."""
        example = self.examples[column]
        such_as = f", such as {json.dumps(example, ensure_ascii=False)}" if quotes_values else " that it cannot read"
        sentence = f"The column {column} skips values{such_as}."
        if number_and_unit_parsing.number(example) is not None:
            return f"{sentence} It has no unit, or is out of range."
        if number_and_unit_parsing.seconds(example) is not None:
            return f"{sentence} To read durations, write seconds(NAME), as in p99(seconds(dur))."
        if number_and_unit_parsing.size(example) is not None:
            return f"{sentence} To read sizes, write bytes(NAME), as in sum(bytes(size))."
        return sentence
