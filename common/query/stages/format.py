"""The stage `format`, which parses stored lines at query time with a line format, as in `| format postgresql`."""

import functools
import json
import re
import threading
from collections.abc import Sequence
from typing import Annotated, Self

import msgspec
from msgspec import Meta

from common.errors import InvalidMessageError, RequestError
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FormatDescription
from common.query.conditions.condition_tree import Builtin, Subject
from common.query.grouping.group_by_dimensions import LEVEL, is_field
from common.query.pipelines.column_types import TIME, ColumnType, Kind, Name, Schema, Unit, is_internal
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.records.line_format_to_record import CONTAINERS
from common.query.records.query_time_line_parsing import DEFAULT_PARSERS, default_parser
from common.query.records.service_and_host import FROM_FIELDS
from common.query.stages.base import RowStage
from common.query.syntax.stage_arguments import StageParser

LISTED_NAMES = 32  # A table without `fields` shows at most so many of a format's fields.
_PLACE = "format reads stored messages, so it must come before fields, sort, limit and stats"


class ApplyFormat(RowStage, frozen=True, tag="format"):
    """Gives messages the fields and the level that a line format would have given them at ingestion.

    A row that does not fit stays as it is. The constructor raises ValueError for an invalid description.

    Attributes:
        keys: the format's description as JSON, with all that it inherits. So a node needs no configuration, and a rule
            keeps its meaning. It is "" if a program without the server's formats has only checked the syntax.
    """

    keyword = "format"
    usage = "format NAME"
    summary = "gives stored lines the fields and the level of a line format"
    example = "| format postgresql | sort duration_ms desc | limit 5"
    changes_level = True

    name: Name
    keys: Annotated[str, Meta(max_length=65_536)]

    def __post_init__(self) -> None:
        if self.keys:
            self.compiled()

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse the name of a format, and add a stage that carries that format's description.

        Without the server's formats, an unknown name is accepted, because only the syntax is being checked.
        """
        if not parser.schema.is_open or parser.has_table_stage:
            parser.fail(_PLACE, cls.example)
        catalog = parser.formats or FormatCatalog()
        known = {*catalog.configured, *builtins()}
        parser.expect("|".join(sorted(known)))
        start = parser.position
        bare = parser.take(r'[^\s|"]+')
        name = bare[0] if bare else parser.quoted()
        if not name:
            parser.fail("expected the name of a format; `threefold formats` lists them", cls.example, start)
        try:
            stage = cls.of(catalog.named(name)) if parser.formats or name in known else cls(name, "")
        except RequestError as error:
            parser.fail(str(error), cls.example, start)
        parser.add(stage)

    @classmethod
    def of(cls, line_format: CompiledFormat) -> Self:
        """Build the stage for a format. Unset keys are left out, so that a new key will not change old encodings."""
        keys = {key: getattr(line_format.description, key) for key in FormatDescription.__struct_fields__}
        needed = {key: value for key, value in keys.items() if value and key not in ("services", "base", "start")}
        if not line_format.has_pattern and keys["base"] in DEFAULT_PARSERS:  # Only its name tells the parser.
            needed["base"] = keys["base"]
        return cls(line_format.name, msgspec.json.encode(needed).decode())

    def compiled(self) -> CompiledFormat:
        if not self.keys:
            raise InvalidMessageError(f"the format {self.name!r} has no description")
        return _compiled(self.name, self.keys, threading.get_ident())

    def reads(self) -> Sequence[Subject]:
        return (Builtin.TEXT,)

    def writes(self) -> Sequence[str]:
        """The level, and the fields that the description names. A line may name any others."""
        if not self.keys:
            return (LEVEL,)
        line_format = self.compiled()
        parser = None if line_format.has_pattern else default_parser(line_format)
        names = dict.fromkeys([*(parser.names if parser else ()), *line_format.names])
        return (LEVEL, *[name for name in names if name not in ("level", *CONTAINERS)][:LISTED_NAMES])

    def changes(self, name: str) -> bool:
        return name == LEVEL or (is_field(name) and name not in (TIME, *FROM_FIELDS) and not is_internal(name))

    def cost(self) -> int:
        """That of its largest expression, because a scan applies each one in steps of its own."""
        patterns, extras = self.compiled().expressions() if self.keys else ([], [])
        sizes: list[int] = [expression.size for expression in (*patterns, *extras)]
        return max(1, max(sizes, default=0) // 2)

    def update(self, schema: Schema) -> None:
        if not schema.is_open:
            raise ValueError(_PLACE)
        for name in self.writes():
            schema.columns[name] = ColumnType(Kind.TEXT, Unit.LEVEL if name == LEVEL else Unit.NONE, source=name)

    def apply(self, rows: Rows) -> None:
        rows.read_by_format(self.compiled(), self.cost())


@functools.lru_cache(maxsize=128)
def _compiled(name: str, keys: str, _thread: int) -> CompiledFormat:
    """Each thread has its own, because the reader of a format's times has a state."""
    try:
        return CompiledFormat(name, msgspec.json.decode(keys, type=FormatDescription))
    except msgspec.DecodeError as error:
        raise ValueError(f"the description of the format is not valid: {error}") from error


def format_stage(name: str) -> str:
    """The text of the stage that applies a format."""
    is_bare = re.fullmatch(r"[\w.-]+", name)
    return f"format {name if is_bare else json.dumps(name, ensure_ascii=False)}"
