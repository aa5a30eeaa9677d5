"""The stage `extract`, which makes fields from a text by a template such as `"took <ms>ms"`.

The template is translated to one RE2 expression, so the stage `regexp` shares the class `Extract`.
"""

from collections.abc import Callable, Sequence
from typing import Annotated, ClassVar

from msgspec import Meta

from common.formats.ansi_colours import without_colours
from common.formats.extract_pattern_to_regex import template_expression
from common.formats.unwrap_inner_message import unwrapped
from common.query.arrow.lazy_imports import Column, pa, pc, strings, unwrapping
from common.query.conditions.condition_tree import (
    PATTERN_INSTRUCTIONS,
    Builtin,
    Subject,
    compiled,
    is_read_without_colours,
)
from common.query.conditions.search_cost_limits import STEP_WORK, TimeBudget
from common.query.functions.base import CellFunction
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.stages.base import RowStage
from common.query.syntax.conditions import KEYWORD_END, LETTER, PATTERN_CHARACTERS
from common.query.syntax.stage_arguments import StageParser
from common.query.values.text_normalisation import composed

NAMES = 32  # limit on the fields of one stage


class Extract(RowStage, frozen=True):
    """Makes fields from the first match of a pattern. The constructor raises ValueError for an invalid or large one.

    A row that does not fit stays as it is.

    Attributes:
        source: the text, or the name of a field. If the text is a wrapper, the message inside it is tried first.
        pattern: for RE2. All its groups have names, which Arrow needs.
        names: the field that each group makes, unless it is empty. Of equal names, the last one with a value counts.
    """

    keyword = "extract"
    foreign_names: ClassVar[tuple[str, ...]] = ("parse", "pattern")
    usage = 'extract "TEMPLATE" from NAME'
    summary = "makes a field of each `<name>` in the template"
    example = '| extract "took <ms>ms" | stats mean(ms)'

    source: Subject
    pattern: str
    names: Annotated[tuple[Annotated[str, Meta(min_length=1, max_length=128)], ...], Meta(min_length=1)]

    def __post_init__(self) -> None:
        regex = compiled(self.expression, captures=True)
        if regex.programsize > PATTERN_INSTRUCTIONS:
            raise ValueError("pattern too large")
        if not regex.groups == len(regex.groupindex) == len(self.names) <= NAMES:
            raise ValueError(f"it may have {NAMES} names, which begin with a letter")
        if isinstance(self.source, Builtin) and self.source is not Builtin.TEXT:
            raise ValueError("its source must be the text or a field")

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        parse_pattern(parser, from_template, '| extract "took <ms>ms on <host>"', is_raw=False)

    def reads(self) -> Sequence[Subject]:
        return (self.source,)

    def writes(self) -> Sequence[str]:
        return self.names

    def cost(self) -> int:
        return max(1, int(compiled(self.expression, captures=True).programsize) // 2)

    def apply(self, rows: Rows) -> None:
        """Match the pattern against each row's source, and write each non-empty group to its field."""
        function = FirstMatch(self, rows.budget)
        if isinstance(self.source, str):
            matches = rows.compute(function, rows.field(self.source))
        else:
            matches = rows.compute_from_text(function)
        rows.count_unmatched(matches)
        for number, name in enumerate(self.names):
            rows.write_present(name, rows.compute(_Capture(number), matches))

    @property
    def expression(self) -> str:
        """The pattern with its flags."""
        return f"(?i){self.pattern}"

    @property
    def ignores_colours(self) -> bool:
        return is_read_without_colours(self.source, self.pattern)

    def captures(self, value: str) -> list[str] | None:
        """Match the pattern against one value, and return the text of each group, or None if it does not match.

        If the value is a wrapper such as Docker's JSON, the message inside it is tried first.
        """
        regex = compiled(self.expression, captures=True)
        if self.ignores_colours:
            value = without_colours(value)
        inner = value
        if self.source is Builtin.TEXT:  # The text may be a wrapper around the real message, such as Docker's JSON.
            inner, _ = unwrapped(value)
        if self.ignores_colours:
            inner = without_colours(inner)  # The wrapper had escaped these colours.
        for candidate in dict.fromkeys((inner, value)):
            if match := regex.search(composed(candidate).encode()):  # bytes need no offsets
                return [text.decode() if text else "" for text in match.groups()]
        return None

    def fields(self, value: str) -> dict[str, str]:
        """The fields in a value; none if it does not fit."""
        return {name: text for name, text in zip(self.names, self.captures(value) or (), strict=False) if text}


class FirstMatch(CellFunction):
    """The groups of a match: a list for one text, and a struct for each text of a column."""

    def __init__(self, stage: Extract, budget: TimeBudget) -> None:
        self.stage = stage
        self._budget = budget

    def of_cells(self, text: str) -> list[str] | None:
        return self.stage.captures(text)

    def of_columns(self, texts: Column) -> Column:
        encoded = texts.dictionary_encode()  # hashing a value is many times as fast as capturing from it
        if 0 < len(encoded.dictionary) < len(texts):
            return self._captured(encoded.dictionary).take(encoded.indices)
        return self._captured(texts.cast(pa.string()))

    def _captured(self, texts: Column) -> Column:
        """Match the pattern against a column of texts, and return a struct of the groups for each, or null.

        It is the vectorised `Extract.captures`. It works in slices, so that the time budget is checked between them.
        """
        stage = self.stage
        parts = []
        for stored in strings.slices(texts, STEP_WORK // stage.cost()):
            chunk = strings.without_colours(stored) if stage.ignores_colours else stored

            # For the message's text, as opposed to a field, prefer the message inside a wrapper wherever that fits.
            inner = None if isinstance(stage.source, str) else unwrapping.inner_texts(chunk)
            with self._budget:
                candidates = strings.composed(chunk)
                if inner is not None and inner.null_count < len(inner):
                    inner = strings.composed(strings.without_colours(inner) if stage.ignores_colours else inner)
                    fits = pc.match_substring_regex(inner, stage.expression).fill_null(fill_value=False)
                    candidates = pc.if_else(fits, inner, candidates)
                parts.append(self._groups(candidates))
        return pa.concat_arrays(parts)

    def _groups(self, texts: Column) -> Column:
        """The groups in texts that are unwrapped and composed already."""
        return pc.extract_regex(texts, self.stage.expression)


class _Capture(CellFunction):
    """The text of one group of a FirstMatch; absent if it is empty."""

    def __init__(self, number: int) -> None:
        self._number = number

    def of_cells(self, captures: list[str]) -> str | None:
        return captures[self._number] or None

    def of_columns(self, matches: Column) -> Column:
        texts = pc.struct_field(matches, self._number)
        return pc.if_else(pc.equal(texts, ""), pa.scalar(None, pa.string()), texts)


def parse_pattern(parser: StageParser, build: Callable[[Subject, str], Extract], example: str, *, is_raw: bool) -> None:
    """Parse `"PATTERN" from NAME`, and the filter that may follow it without a `|`."""
    start = parser.position
    pattern = parser.quoted(is_raw=is_raw)
    if pattern is None:
        parser.fail("expected a pattern in double quotes", example)
    if len(pattern) > PATTERN_CHARACTERS:
        parser.fail(f"a pattern has at most {PATTERN_CHARACTERS} characters", example, start)
    source = _parse_source(parser)
    try:
        stage = build(source, composed(pattern))
    except ValueError as error:
        parser.fail(f"this pattern is not valid ({error})", example, start)
    parser.add(stage)
    parser.optional_filter()


def _parse_source(parser: StageParser) -> Subject:
    """Consume `from NAME` if that follows. The default is the text, which is the column `msg` after `stats`."""
    is_on_messages = parser.schema.is_open
    parser.expect("from")
    if not parser.take(rf"\s*(?i:from){KEYWORD_END}\s*"):
        return Builtin.TEXT if is_on_messages else "msg"
    bare_name = parser.take(rf"{LETTER}(?:[./-]*{LETTER})*(?![^\s|])")
    if bare_name:
        return Builtin.TEXT if is_on_messages and bare_name[0] == "msg" else composed(bare_name[0])
    quoted_name = parser.quoted()  # In quotes, even "msg" is a field.
    if not quoted_name:
        parser.fail("expected the name of a field after from", '| extract "/orders/<order>" from path')
    return composed(quoted_name)


def from_template(source: Subject, template: str) -> Extract:
    """The stage of `| extract "took <ms>ms"`; raises ValueError with the reason."""
    return Extract(source, *template_expression(template))
