"""The stage `rename`, which gives a field or a column another name, as in `| rename took as took_ms`."""

from collections.abc import Sequence

from common.query.conditions.condition_tree import Subject
from common.query.grouping import group_by_dimensions
from common.query.pipelines.column_types import TIME, Name, Schema
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.records import service_and_host
from common.query.stages.base import RowStage
from common.query.syntax.stage_arguments import StageParser


class Rename(RowStage, frozen=True):
    """Gives a field or a column another name. It replaces whatever had that name, also in rows that lack the field."""

    keyword = "rename"
    usage = "rename NAME as NAME, …"
    summary = "gives a field or column another name, and replaces one that had this name"
    example = "| rename took as took_ms | stats max(took_ms)"
    continuations = "a comma"

    old: Name
    new: Name

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse a list of `OLD as NEW`, and add one stage for each. Built-in names such as `@time` are refused."""

        def add_one() -> None:
            start = parser.position
            old = parser.subject()
            if not isinstance(old, str) or (parser.schema.is_open and not _is_field(old)):
                reason = "only a field can be renamed; to show this under another name, use fields"
                parser.fail(reason, "| fields @time as at, msg as text", start)
            if not parser.keyword("as"):
                parser.fail("expected as and the new name", cls.example)
            parser.add(cls(old, parser.new_name()))

        parser.listed(add_one)

    def reads(self) -> Sequence[Subject]:
        return (self.old,)

    def writes(self) -> Sequence[str]:
        return (self.new,)

    def changes(self, name: str) -> bool:
        return name in (self.old, self.new)

    def update(self, schema: Schema) -> None:
        """Rename the column in the schema. It keeps its position, and replaces any column that had the new name."""
        columns = schema.columns | {self.old: schema.type_of(self.old)}
        if self.new != self.old:
            columns.pop(self.new, None)
        schema.columns = {self.new if name == self.old else name: column for name, column in columns.items()}

    def apply(self, rows: Rows) -> None:
        rows.copy({self.new: self.old})
        if self.new != self.old:
            rows.remove(self.old)


def _is_field(name: str) -> bool:
    return group_by_dimensions.is_field(name) and name not in (TIME, *service_and_host.FROM_FIELDS)
