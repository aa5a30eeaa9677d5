"""What a stage works on: rows, their names, and the types of their cells.

At first a row is a message, and the schema is *open*: a name is a field, a dimension of
`grouping.group_by_dimensions`, TIME or ID. A stage such as `stats` *closes* it. From then on, only the listed
columns exist.

A cell is absent (null), or has the Kind of its column:

- A text is a whole value as `as_text` spells it, so 200 and "200" are one group, and "" is not absent. Case matters.
- A number is a finite 64-bit float; any other result is absent. Whole numbers below 2**53 are written as integers.
- A time is a number of milliseconds since 1970 for all stages. The answer has it as `ids.text_of_ms` spells it.

Where a number is needed, a text is read as one if it spells a finite `condition_tree.NUMBER`, with or without blanks
around it. Any other text is *skipped*: it is treated as absent, and the answer counts it under the name of the column
being made.

The *order of cells* is: numbers and texts that spell one, by value and then by text; other texts, by code point. Absent
cells are last in both directions.
"""

import copy
import enum
from collections.abc import Callable, Mapping
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from common.query.conditions.condition_tree import EXACT_FLOATS, Builtin, Subject
from common.query.grouping.group_by_dimensions import LEVEL

COLUMNS = 64  # limit on the columns of a table
NAME_CHARACTERS = 256

TIME = "@time"  # the time in a message's id; as a dimension of the first `stats`, the start of its step
INTERNAL = "\0"  # begins the names that only programs use. No stage removes such a column, except for `stats`.
ID = f"{INTERNAL}id"  # the id of a message; "@id" is a common field
NOW = f"{INTERNAL}now"  # every row has it: the time at which the question is asked

Name = Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS)]
Cell = str | int | float | None


class Kind(enum.Enum):
    """The type of the cells of a column."""

    TEXT = enum.auto()
    NUMBER = enum.auto()
    TIME = enum.auto()


class Unit(enum.Enum):
    """What the cells of a column stand for. It tells how to read `1s` or `warning` in a comparison with them."""

    NONE = ""
    SECONDS = "seconds"
    MILLISECONDS = "milliseconds"
    BYTES = "bytes"
    LEVEL = "level"


class Precision(enum.IntEnum):
    """Which digits of a column's numbers are worth showing to a person. A result is no better than its worst input."""

    EXACT = enum.auto()  # All of them: the numbers are stored values, counts, or exact sums.
    FLOAT = enum.auto()  # All but the noise of a formula's floats, which makes 0.30000000000000004 of 0.1 + 0.2.
    ROUNDED = enum.auto()  # The first few: the numbers are means, percentiles, rates or other quotients.


class ColumnType(NamedTuple):
    """What is known about a column before the query runs.

    Attributes:
        source: the subject of stored messages whose values it has unchanged; None if it is computed.
        dimension: its place in the `by` of the last `stats`; None for other columns.
        is_step: it has the starts of steps of time.
        when_quiet: its cell for a step without messages.
        is_shown: False for an intermediate result, which the answer leaves out.
    """

    kind: Kind
    unit: Unit = Unit.NONE
    source: Subject | None = None
    dimension: int | None = None
    is_step: bool = False
    when_quiet: float | None = None
    is_shown: bool = True
    precision: Precision = Precision.EXACT


TEXTS = ColumnType(Kind.TEXT)
NUMBERS = ColumnType(Kind.NUMBER)
TIMES = ColumnType(Kind.TIME, Unit.MILLISECONDS)


class Schema:
    """The names that the next stage can use.

    Attributes:
        columns: in their order. While it `is_open`, only TIME and the names that stages have written.
        is_open: any other name is a field of a message.
        is_grouped: a row stands for a group of messages.
        dimensions: the number of columns by which the last `stats` has grouped.
    """

    def __init__(self) -> None:
        self.columns = {TIME: TIMES}
        self.is_open = True
        self.is_grouped = False
        self.dimensions = 0

    def copy(self) -> "Schema":
        other = copy.copy(self)
        other.columns = dict(self.columns)
        return other

    def type_of(self, subject: Subject) -> ColumnType:
        """Return the type of a column or a field. Raises ValueError if there is none of this name.

        Until a stage such as `stats` fixes the columns, the schema is *open*: rows are messages, and any unknown name
        is taken for a text field. NOW, the time of the query, always exists, and ID exists while a row is still one
        message.
        """
        if isinstance(subject, str) and subject in self.columns:
            return self.columns[subject]
        if subject == NOW:
            return TIMES
        if subject == ID and not self.is_grouped:
            return TEXTS
        if not self.is_open:
            raise ValueError(f"there is no column {subject}")
        return ColumnType(Kind.TEXT, Unit.LEVEL if subject == LEVEL else Unit.NONE, source=subject)

    def close(self, columns: Mapping[str, ColumnType]) -> None:
        """From now on, only these columns exist."""
        self.columns = dict(columns)
        self.is_open = False

    @property
    def shown(self) -> dict[str, ColumnType]:
        """The columns that an answer has."""
        return {name: column for name, column in self.columns.items() if column.is_shown}

    @property
    def step_column(self) -> str | None:
        """The dimension that has the starts of steps, if there is one."""
        steps = (name for name, column in self.columns.items() if column.is_step and column.dimension is not None)
        return next(steps, None)

    def dimension_names(self) -> list[str]:
        """The columns that tell the groups apart, without those that a later stage has replaced or removed."""
        by_place = {column.dimension: name for name, column in reversed(self.columns.items())}
        return [by_place[place] for place in range(self.dimensions) if place in by_place]


class Timeframe(NamedTuple):
    """The times that a question is about, in milliseconds since 1970.

    Attributes:
        from_ms, to_ms: the range, without its end; None for a side that has no bound.
        step_at: gives the start and the end of the step that contains a time.
    """

    from_ms: int | None
    to_ms: int | None
    now_ms: int
    step_at: Callable[[int], tuple[int, int]]


class PlanNode(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=str.lower):
    """The base of everything in a plan.

    A node is encoded as an array of its class name and its attributes. Alert rules store that, and nodes of the
    previous release decode it. So never rename a class or change its attributes; add a subclass instead.
    """


class SortKey(PlanNode, frozen=True):
    """A column by which rows are sorted."""

    subject: Name | Builtin
    descending: bool = False

    @property
    def column(self) -> str:
        return column_name(self.subject)


def column_name(subject: Subject) -> str:
    """The name under which a table keeps a subject of messages."""
    return subject if isinstance(subject, str) else f"{INTERNAL}{subject.name}"


def as_shown(cell: Cell) -> Cell:
    """A cell as an answer has it: a whole number is an integer."""
    return int(cell) if isinstance(cell, float) and cell.is_integer() and abs(cell) < EXACT_FLOATS else cell


def is_internal(name: str) -> bool:
    return name.startswith(INTERNAL)
