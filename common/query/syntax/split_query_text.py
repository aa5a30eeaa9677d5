"""Splits the text of a query into its *parts*, which are its filters and stages as they were typed.

For example, `error | stats count()` has the parts `error` and `stats count()`. The real parsers do the splitting, so it
always agrees with how the query runs. `editor_outline` and `autocompletion` use the parts to rewrite and to complete
queries.
"""

import dataclasses
from collections.abc import Sequence
from dataclasses import dataclass, field

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog
from common.query.conditions.condition_tree import Condition
from common.query.grouping.time_buckets import StepLength
from common.query.pipelines.column_types import Schema
from common.query.stages.base import RowStage, Stage
from common.query.stages.where import Where
from common.query.syntax.parser import PipelineParser


@dataclass
class Part:
    """A stage as it was typed, or a filter.

    Attributes:
        start: its position in the query.
        keyword: that of the stage; "" for a filter without one.
        text: for a filter only the condition, without `where`.
        stages: what it stands for in a plan. Those that compute its formulas come first.
        is_on_messages: its results are still messages, with all their fields.
    """

    start: int
    keyword: str = ""
    text: str = ""
    stages: list[Stage] = field(default_factory=list)
    is_on_messages: bool = True

    @property
    def is_filter(self) -> bool:
        return self.keyword in ("", Where.keyword)

    @property
    def has_only_row_stages(self) -> bool:
        return all(isinstance(stage, RowStage) for stage in self.stages)

    @property
    def written(self) -> str:
        """Its text after a `|`."""
        return f"{Where.keyword} {self.text}" if self.is_filter else self.text

    @property
    def writes_columns(self) -> bool:
        """False if it only selects or orders rows."""
        return bool(self.stages and self.stages[-1].writes())


@dataclass
class SplitQuery:
    """How a parser has understood a query.

    Attributes:
        parts: the first one is the filter before all stages, which may be empty. After a `mistake`, the last one is
            incomplete.
        schema: after the last stage.
        has_step: it was read as a question with a step of time.
        own_step: the step that the query names with `bin(…)`, or 0.
    """

    parts: list[Part]
    schema: Schema
    mistake: QueryError | None
    has_step: bool
    own_step: StepLength

    @property
    def needs_all_rows(self) -> bool:
        return not all(part.has_only_row_stages for part in self.parts)


def read_pipeline(query: str, *, has_topics: bool, formats: FormatCatalog | None = None) -> SplitQuery:
    """Split a query into its parts. A syntax error is returned in `mistake`, not raised.

    Some stages are valid only with a time step, so a query that fails without one is tried again with one.
    """
    reading = PipelineReader(query, has_topics=has_topics, formats=formats).read()
    if reading.mistake is None:
        return reading
    with_step = PipelineReader(query, has_topics=has_topics, formats=formats, has_step=True).read()
    if with_step.mistake is None or len(with_step.parts) > len(reading.parts):
        return with_step
    # Both readings fail, so the one that got further has the more useful mistake.
    return with_step if with_step.mistake.position > reading.mistake.position else reading


def selection_of(parts: Sequence[Part]) -> list[Part]:
    """Return the leading parts that a search can run: filters, and row stages that keep all fields of a message."""
    selection = []
    for part in parts:
        if not (part.has_only_row_stages and part.is_on_messages):
            break
        selection.append(part)
    return selection


def without_filters(parts: Sequence[Part]) -> list[Part]:
    """The parts that write fields, after an empty filter."""
    return [Part(0), *(part for part in parts if part.writes_columns)]


def merged_filters(parts: Sequence[Part]) -> list[Part]:
    """Join all filters before the first stage into one part, to which an editor can add terms."""
    count = next((index for index, part in enumerate(parts) if not part.is_filter), len(parts))
    texts = [part.text for part in parts[:count] if part.text]
    if len(texts) > 1:
        texts = [f"({text})" for text in texts]
    return [dataclasses.replace(parts[0], text=" ".join(texts)), *parts[count:]]


def joined(parts: Sequence[Part]) -> str:
    """The text of the query that consists of these parts."""
    first, *others = parts
    return " | ".join([first.text, *(part.written for part in others)]).strip()


class PipelineReader(PipelineParser):
    """Notes the parts of any query, whether it is a search or a table."""

    parts: list[Part]
    is_negated = False  # The present term is under an odd number of negations.

    def read(self) -> SplitQuery:
        """Parse the query, and return the parts that were recorded, together with any syntax error."""
        self.parts = [Part(0)]
        mistake = None
        try:
            self._whole_pipeline()
        except QueryError as error:
            mistake = error
        first, *others = self.parts
        parts = [first, *(part for part in others if part.text or part.keyword)]
        return SplitQuery(parts, self.schema, mistake, self.has_step, self.own_step)

    def add(self, stage: Stage) -> None:
        super().add(stage)
        self.parts[-1].stages.append(stage)
        self.parts[-1].is_on_messages = self.schema.is_open

    def optional_filter(self) -> None:
        if not self.parts[-1].is_filter:  # it follows a stage without a `|`
            self._end_stage()
            self.parts.append(Part(self.position))
        super().optional_filter()

    def _place(self, stage: Stage) -> None:
        """Limits are left to the parsers of searches and tables."""

    def _negation(self, depth: int) -> Condition:
        self.is_negated = not self.is_negated
        condition = super()._negation(depth)
        self.is_negated = not self.is_negated
        return condition

    def _parse_or(self, depth: int) -> Condition:
        """Parse a condition. If it is the whole of a filter, record its text in the current part."""
        start = self.position
        condition = super()._parse_or(depth)
        if depth == 0 and self.parts[-1].is_filter:
            self.parts[-1].text = self._query[start : self.position].strip()
        return condition

    def _stage(self) -> None:
        self.parts.append(Part(self.position))
        super()._stage()
        self._end_stage()

    def _keyword_of_stage(self) -> type[Stage] | None:
        stage_class = super()._keyword_of_stage()
        if stage_class:
            self.parts[-1].keyword = stage_class.keyword
        return stage_class

    def _end_stage(self) -> None:
        part = self.parts[-1]
        if not part.is_filter and not part.text:
            part.text = self._query[part.start : self.position].strip()
