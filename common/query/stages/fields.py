"""The stage `fields`, which keeps only the listed fields or columns, and can rename them with `as`."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta

from common.query.conditions.condition_tree import Builtin, Subject
from common.query.pipelines.column_types import COLUMNS, Name, Schema, is_internal
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.stages.base import RowStage
from common.query.syntax.stage_arguments import RESERVED, StageParser


class SelectFields(RowStage, frozen=True, tag="fields"):
    """Keeps only some fields or columns, in a given order.

    Attributes:
        columns: the name of each, with what it shows. They differ after `as`, and for `msg` and `level`.
    """

    keyword = "fields"
    foreign_names = ("table", "keep", "select", "project")
    usage = "fields NAME, …"
    summary = "keeps only these fields or columns, in this order"
    example = "took=* | sort took desc | limit 5 | fields @time, path, took"
    continuations = "as, a comma"

    columns: Annotated[tuple[tuple[Name, Name | Builtin], ...], Meta(min_length=1, max_length=COLUMNS)]

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse a list of `NAME` or `NAME as NEW_NAME`, and add the stage."""

        def column() -> tuple[str, Subject]:
            """Parse one item, and return the name of its column with the subject that fills it."""
            start = parser.position
            subject = parser.subject_or_call()
            if parser.keyword("as"):
                return parser.new_name(), subject
            # On messages, `msg` and `level` are parsed to built-in subjects with other names. The column keeps the
            # typed name.
            typed = parser.typed_since(start)
            return typed if parser.schema.is_open and typed in RESERVED else str(subject), subject

        parser.add(cls(parser.bracketed(column)))

    def reads(self) -> Sequence[Subject]:
        return [subject for _, subject in self.columns]

    def writes(self) -> Sequence[str]:
        return [name for name, _ in self.columns]

    def changes(self, name: str) -> bool:
        return not is_internal(name)

    def sources_of(self, name: str) -> Sequence[Subject]:
        return [dict(self.columns)[name]]

    def update(self, schema: Schema) -> None:
        columns = {name: schema.type_of(subject)._replace(is_shown=True) for name, subject in self.columns}
        if len(columns) < len(self.columns):
            raise ValueError("two columns have the same name")
        schema.close(columns | {name: column for name, column in schema.columns.items() if is_internal(name)})

    def apply(self, rows: Rows) -> None:
        rows.copy(dict(self.columns))
        rows.remove_others(self.writes())
