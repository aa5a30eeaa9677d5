"""The interfaces of stages.

A stage is a frozen struct with its arguments as attributes. To add one, subclass RowStage, or TableStage if it needs
to see all rows. Set the class attributes of Stage, and define:

- `parse`, with the methods of `common.query.syntax.stage_arguments.StageParser`;
- `reads` and `writes`, and `update` unless it writes only texts;
- `apply`, with the methods of Rows or WholeTable in `common.query.pipelines.stage_row_interfaces`.

Planning, encoding, completion, help and the manual follow from these.
"""

from collections.abc import Sequence
from typing import Any, ClassVar

from common.query.conditions.condition_tree import Condition, Subject, Unreadable
from common.query.hints.unparsable_values import unreadable_tests
from common.query.pipelines.column_types import COLUMNS, TEXTS, PlanNode, Schema
from common.query.pipelines.stage_row_interfaces import Rows, WholeTable


class Stage(PlanNode, frozen=True):
    """One step of a pipeline.

    Attributes:
        keyword: the word after the `|`, in lower case; "" if only other stages or programs make this one.
        aliases: further keywords.
        foreign_names: what other tools call it. They are refused, and a suggestion has this name instead.
        usage: how it is written, such as `limit N`.
        summary: what it does, for the manual's table.
        example: a table query that uses it. Tests run it on sample messages; see tests/unit/common/query.
        continuations: what may follow where `parse` has stopped, for the error if something else does.
        changes_level: no filter on the level is moved before it.
    """

    keyword: ClassVar[str] = ""
    aliases: ClassVar[tuple[str, ...]] = ()
    foreign_names: ClassVar[tuple[str, ...]] = ()
    usage: ClassVar[str] = ""
    summary: ClassVar[str] = ""
    example: ClassVar[str] = ""
    continuations: ClassVar[str] = ""
    changes_level: ClassVar[bool] = False

    @classmethod
    def parse(cls, parser: Any) -> None:
        """Consume what follows the keyword from a StageParser, and pass one or more stages to its `add`."""
        raise NotImplementedError

    def reads(self) -> Sequence[Subject]:
        """The names whose cells it needs."""
        return ()

    def writes(self) -> Sequence[str]:
        """The names that get new cells. A stage that writes none is taken to select or to order rows."""
        return ()

    def changes(self, name: str) -> bool:
        """True if it writes or removes a name. No filter on that name is then moved before this stage."""
        return name in self.writes()

    def sources_of(self, name: str) -> Sequence[Subject]:  # noqa: ARG002
        """What one of the written names is computed from. It is approximate if any of them is."""
        return self.reads()

    def conditions(self) -> Sequence[Condition]:
        """The conditions that it tests on its input."""
        return ()

    def unreadable_tests(self) -> dict[Unreadable, Condition]:
        """The tests that find an example of the values which it cannot read; see `hints.unparsable_values`."""
        return {term: test for condition in self.conditions() for term, test in unreadable_tests(condition).items()}

    def cost(self) -> int:
        """Its worst-case work besides that of its conditions, in the unit of `conditions.search_cost_limits`."""
        return 0

    def uses_range(self) -> bool:
        """True if its result depends on the bounds of the time range, and not only on the messages in it."""
        return False

    def hint(self, schema: Schema, earlier: "Sequence[Stage]") -> str:  # noqa: ARG002
        """A warning if it is valid after some stages, but probably does not do there what its author expects."""
        return ""

    def update(self, schema: Schema) -> None:
        """Turn the schema of its input into that of its output; raises ValueError if it cannot stand there."""
        for name in self.writes():
            schema.columns[name] = TEXTS

    def advance(self, schema: Schema) -> None:
        """Apply this stage to a schema. Raises ValueError if it reads a missing column or makes too many."""
        for subject in self.reads():
            schema.type_of(subject)
        self.update(schema)
        if not schema.is_open and len(schema.columns) > COLUMNS:
            raise ValueError(f"a table has at most {COLUMNS} columns")


class RowStage(Stage, frozen=True):
    """A stage that treats each row by itself. It works in searches, tables, live streams and rules."""

    def apply(self, rows: Rows) -> None:
        """Change or drop some rows, of which there is at least one."""
        raise NotImplementedError


class TableStage(Stage, frozen=True):
    """A stage that needs all rows. It works in tables, and in the rules that compute one.

    If the query has time steps, the stage gets the rows of all steps in one table. `common.query.functions.total` shows
    how to work within each step.

    Attributes:
        only_orders: it changes nothing but the order of the rows.
        keeps_first_rows: it drops a row only because of the rows before it. So a scan may apply it to the messages
            that it has so far, and need not keep them all.
    """

    only_orders: ClassVar[bool] = False
    keeps_first_rows: ClassVar[bool] = False

    def apply(self, table: WholeTable) -> None:
        raise NotImplementedError
