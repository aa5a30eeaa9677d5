"""Parses the text of a whole query into a condition and the stages after it. Each stage parses its own arguments.

    query = ">"? condition? ("|" stage)*

`parse` reads a *search*, which selects messages, and `parse_table` a query that computes a table. Both have this one
grammar, and a search only refuses the stages that need all rows. The leading `>` has no effect.

Log lines have pipes, so a `|` is a word unless the name of a stage or a filter follows it. After the first named stage,
every `|` begins a stage, so that a mistyped name is an error.
"""

import functools
import re
from typing import NamedTuple

from common.formats.lines.catalog import FormatCatalog
from common.query import stages
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Condition, Subject
from common.query.grouping.time_buckets import StepLength
from common.query.pipelines import pipeline_plans
from common.query.pipelines.column_types import INTERNAL, TIME, is_internal
from common.query.pipelines.expressions import Formula
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, STAGES, Plan, StagedQuery
from common.query.stages.base import RowStage, Stage
from common.query.stages.extract import Extract
from common.query.stages.fields import SelectFields
from common.query.stages.format import ApplyFormat
from common.query.stages.math import Intermediate
from common.query.stages.where import Where
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.query.syntax.stage_arguments import StageParser

EXAMPLE = "level>=error | stats count() as n by host | sort n desc | limit 10"
# A `|` that is a word, but probably was meant to begin a stage, as in `| wher took>5` or `|= "disk"`.
UNKNOWN_STAGE = r"(?<!\S)\|\s*[a-z=~]"

_PREFIX = r"\A\s*>\s"
# Any other keyword may be the name of a column in a valid query, as in `| fill >= 5`.
_RESERVED_KEYWORDS = ("stats", "math", "where", "sort", "limit", "extract", "regexp")
_FILTER_WITHOUT_WHERE = r'(?=[-("]|NOT\b|@\w+\(|[^\s|=~<>!]+\s*[=~<>!])'  # a plain word may be a mistyped stage


class TableQuery(NamedTuple):
    """A parsed table query.

    Attributes:
        search: selects the messages. It has the first stages, as long as they are `extract`, `format` and filters.
        filters: each condition on messages as it was typed, also those in the plan, for hints.
        search_text: `search` as a query.
    """

    search: Condition | StagedQuery
    plan: Plan
    filters: tuple[str, ...]
    search_text: str


def parse(query: str, *, has_topics: bool = False, formats: FormatCatalog | None = None) -> Condition | StagedQuery:
    """The tree of a search; EVERYTHING for a blank one.

    `@topic` is the topic of a message if the cluster `has_topics`. Otherwise it is a field.
    A search that is to run needs the `formats` of the server.

    Raises:
        QueryError: the query is not understood, or exceeds a limit.
    """
    return SearchParser(query, has_topics=has_topics, formats=formats).parse() if query.strip() else EVERYTHING


def parse_table(
    query: str, *, step_ms: StepLength = 0, tz: str = "", has_topics: bool = False, formats: FormatCatalog | None = None
) -> TableQuery:
    """The search and the plan of a query. With `step_ms`, each `stats` groups by TIME, unless the first one names it.

    Raises:
        QueryError: the query is not understood, or exceeds a limit.
    """
    return _TableParser(query, has_topics=has_topics, has_step=bool(step_ms), formats=formats).parse(step_ms, tz)


def without_prefix(query: str) -> str:
    """Remove the optional `> ` from the start of a query, so that the rest can become a part of another one."""
    return re.sub(_PREFIX, "", query)


@functools.cache
def _keyword_patterns() -> dict[str, type[Stage]]:
    """The regular expression for the name of each stage."""
    patterns = {}
    for keyword, stage_class in stages.by_keyword().items():
        words = "|".join((keyword, *stage_class.aliases))
        unless = "" if keyword in _RESERVED_KEYWORDS else r"(?!\s*[=~<>!])"
        patterns[rf'(?ai:{words})(?![^\s("|]){unless}'] = stage_class
    return patterns


@functools.cache
def _attached_stage() -> re.Pattern[str]:
    """Finds a stage that begins inside a word. It needs an argument, so `msg~error|fields` is one expression."""
    return re.compile(rf"\|\s*(?ai:(?:{'|'.join(stages.by_keyword())})\s+[^\s|]|where\()")


class PipelineParser(StageParser):
    """Parses a pipeline, and hands each stage to the `_place` of a subclass."""

    def __init__(
        self, query: str, *, has_topics: bool, has_step: bool = False, formats: FormatCatalog | None = None
    ) -> None:
        super().__init__(query, has_topics=has_topics, has_step=has_step, formats=formats)
        self.example = EXAMPLE
        self._pipe = rf"\|\s*(?:{'|'.join(_keyword_patterns())}|{_FILTER_WITHOUT_WHERE})"
        self._stage_start = 0
        self._filters: list[str] = []

    def add(self, stage: Stage) -> None:
        """Append a parsed stage, and update the schema. Raises QueryError if the stage cannot stand here."""
        self._place(stage)
        try:
            stage.advance(self.schema)
        except ValueError as error:
            self.fail(str(error), self.example, self._stage_start)
        self.last_stage = stage
        self.has_table_stage |= not isinstance(stage, RowStage)

    def intermediate(self, formula: Formula, start: int) -> str:
        """Add a hidden stage that computes a formula, and return the name of its column.

        The name is the formula's text from `start` on, unless a visible column already has that name.
        """
        name = self.typed_since(start)
        if name in self.schema.shown:  # that column must stay
            name = f"{INTERNAL}{start}"
        self.add(Intermediate(name, formula))
        return name

    def condition(self) -> Condition:
        """Parse a condition. If it filters messages, also remember its text for hints."""
        start = self.position
        condition = self._parse_or(0)
        if self.schema.is_open:
            self._filters.append(self._query[start : self.position].strip())
        return condition

    def optional_filter(self) -> None:
        if not self._is_at_end_of_filter():
            self.add(Where(self.condition()))

    def _is_at_end_of_filter(self) -> bool:
        return bool(self.take(rf"\s*(?=\Z|{self._pipe})"))

    def _first_filter(self) -> None:
        self.optional_filter()

    def _place(self, stage: Stage) -> None:
        raise NotImplementedError

    def _check_length(self) -> None:
        if len(self._query) > QUERY_CHARACTERS:
            self.fail(f"a query has at most {QUERY_CHARACTERS} characters", self.example, QUERY_CHARACTERS)

    def _whole_pipeline(self) -> None:
        """Parse a whole pipeline: an optional first filter, or `stats` without a `|`, and then the other stages."""
        self._check_length()
        self.take(_PREFIX)
        if self.take(r"\s*(?=stats\s+[\w.]+\()"):
            self._stage()
        elif not self.take(rf"\s*(?={UNKNOWN_STAGE})"):  # At the very start, that is an error instead of a word.
            self._first_filter()
        while self.take(r"\s*\|\s*"):
            self._stage()
        if not self.take(r"\s*\Z"):
            self.fail("this parenthesis was not opened", "(disk OR memory) full")

    def _stage(self) -> None:
        """Parse one stage after its `|`, and check that the next `|` or the end of the query follows."""
        self._stage_start = self.position
        stage_class = self._keyword_of_stage() or self._unnamed_stage()
        self._check_allowed(stage_class)
        self.example = stage_class.example
        stage_class.parse(self)
        self.take(r"\s*")
        if not self.take(r"(?=\||\Z)"):
            others = f"{stage_class.continuations} or " if stage_class.continuations else ""
            self.fail(f"expected {others}| and the next stage", stage_class.example)

    def _check_allowed(self, stage_class: type[Stage]) -> None:
        """Fail for a stage that this kind of query cannot have."""

    def _keyword_of_stage(self) -> type[Stage] | None:
        """Consume the keyword of a stage and return its class, or return None if no keyword follows."""
        for pattern, stage_class in _keyword_patterns().items():
            if self.take(rf"{pattern}\s*"):
                self._pipe = r"\|"
                return stage_class
        return None

    def _unnamed_stage(self) -> type[Stage]:
        """Return `Where` if a filter follows without its keyword. Otherwise raise an error that lists the stages."""
        if self.take(_FILTER_WITHOUT_WHERE):
            return Where
        word = re.split(r"\W", self._query[self.position :], maxsplit=1)[0].lower()
        known = stages.by_keyword()

        # If the word is another tool's name for one of our stages, show that stage as the example.
        example = next((stage.example for stage in known.values() if word in stage.foreign_names), EXAMPLE)
        return self.fail(f"expected a stage: {', '.join(known)}; quote a | or a word to search for it", example)

    def _term(self) -> Condition:
        if self.schema.is_open:
            self._check_term_on_messages()
        return super()._term()

    def _single_condition(self, subject: Subject, relation: str) -> Condition:
        if self._stage_start:
            return super()._single_condition(subject, relation)
        return super(StageParser, self)._single_condition(subject, relation)  # Here `"@time"` is a stored field.

    def _word(self) -> str:
        """Consume a bare word. It ends before an attached stage, as in `error|stats count()`."""
        start = self.position
        super()._word()
        if stage := _attached_stage().search(self._query, start):
            self.position = min(self.position, stage.start())
        return self._query[start : self.position]


class SearchParser(PipelineParser):
    """Parses a search; see `parse` of this module."""

    def __init__(self, query: str, *, has_topics: bool, formats: FormatCatalog | None = None) -> None:
        super().__init__(query, has_topics=has_topics, formats=formats)
        self.example = "disk full"
        self._condition_of_search: Condition = EVERYTHING
        self._row_stages: list[RowStage] = []

    def parse(self) -> Condition | StagedQuery:
        """Parse the search, and return its condition, or a StagedQuery if it has stages."""
        self._whole_pipeline()
        condition = self._condition_of_search
        return StagedQuery(condition, tuple(self._row_stages)) if self._row_stages else condition

    def _first_filter(self) -> None:
        if not self._is_at_end_of_filter():
            self._condition_of_search = self.condition()

    def _check_allowed(self, stage_class: type[Stage]) -> None:
        if not issubclass(stage_class, RowStage):
            reason = "this needs all rows, so it works only in threefold query and /v1/table"
            self.fail(reason, "threefold query '| stats count() by host'", self._stage_start)

    def _place(self, stage: Stage) -> None:
        """Append a stage to the search. Raises QueryError if it needs all rows, or if there are too many."""
        self._check_allowed(type(stage))
        if isinstance(stage, RowStage):
            self._row_stages.append(stage)
        if StagedQuery(EVERYTHING, tuple(self._row_stages)).is_too_long:
            reason = f"a search has at most {SEARCH_STAGES} stages"
            self.fail(reason, '| extract "<method> <path> <status>"', self._stage_start)


class _TableParser(PipelineParser):
    """Parses a table query, and divides its stages between the search that selects messages and the plan."""

    def __init__(self, query: str, *, has_topics: bool, has_step: bool, formats: FormatCatalog | None) -> None:
        super().__init__(query, has_topics=has_topics, has_step=has_step, formats=formats)
        self._search_stages: list[RowStage] = []
        self._plan_stages: list[Stage] = []
        self._selection_texts: list[str] = []  # of the filters before the first `extract`
        self._stage_texts: list[str] = []  # of the other stages of the search

    def parse(self, step_ms: StepLength, tz: str) -> TableQuery:
        """Parse the query. `step_ms` and `tz` define the time steps, unless the query sets its own step."""
        self._whole_pipeline()
        self._name_columns()
        search = pipeline_plans.combined([StagedQuery(EVERYTHING, tuple(self._search_stages))])
        step_ms = self.own_step or step_ms
        table = Plan(tuple(self._plan_stages), step_ms or 1, tz if step_ms else "")
        return TableQuery(search, table, tuple(self._filters), self._search_text())

    def _name_columns(self) -> None:
        """Add a final `fields` stage if no stage has fixed the table's columns.

        Such a table lists messages, and shows their times, the fields that its stages name, and their texts.
        """
        if self.has_step and not self.schema.is_grouped:
            self.fail("a step groups the rows of stats, which this query lacks", EXAMPLE)
        if not self.schema.is_open:  # A stage has already fixed the columns.
            return
        names = self._fields_named_by_stages()
        shown = [name for name in names if self.schema.type_of(name).is_shown and not is_internal(name)]
        columns: dict[str, Subject] = {name: name for name in (TIME, *shown)}
        columns.setdefault("msg", Builtin.TEXT)
        self._stage_start = self.position
        self.add(SelectFields(tuple(columns.items())))

    def _fields_named_by_stages(self) -> list[str]:
        """Return the fields that the stages read or write and that still exist at the end, in order of first use.

        For `| math took / 1000 as seconds`, these are "took" and "seconds".
        """
        named: dict[str, None] = {}  # This is an ordered set.
        for stage in (*self._search_stages, *self._plan_stages):
            if not stage.conditions():  # A field that is only tested by a filter gets no column.
                read_fields = [subject for subject in stage.reads() if isinstance(subject, str)]
                named |= dict.fromkeys(read_fields)
            # A stage that changes a name without writing it has removed that field, as `rename` does with the old name.
            removed = [name for name in named if name not in stage.writes() and stage.changes(name)]
            for name in removed:
                del named[name]
            named |= dict.fromkeys(stage.writes())
        return list(named)

    def _place(self, stage: Stage) -> None:
        """Assign a stage to the search, which selects the messages, or to the plan, which makes the table from them.

        The leading `extract`, `regexp`, `format` and `where` stages go into the search. From the first other stage on,
        all go into the plan.
        """
        if isinstance(stage, Extract | ApplyFormat):
            self._check_room_for_extraction()
        # Nodes of the previous release, and stored rules, expect exactly these stages in the search.
        if self._plan_stages or not isinstance(stage, Extract | ApplyFormat | Where):
            if len(self._plan_stages) == STAGES:
                self.fail(f"a table has at most {STAGES} stages and formulas", EXAMPLE, self._stage_start)
            self._plan_stages.append(stage)
            return

        # Keep the stage's text too. A filter before the first extraction belongs to the selection itself.
        self._search_stages.append(stage)
        if isinstance(stage, Extract | ApplyFormat):
            self._stage_texts.append(self._query[self._stage_start : self.position].strip())
        elif self._stage_texts:
            self._stage_texts.append(f"where {self._filters[-1]}")
        else:
            self._selection_texts.append(self._filters[-1])

    def _check_room_for_extraction(self) -> None:
        """Fail if the query already has as many `extract`, `regexp` and `format` stages as it may."""
        stages = (*self._search_stages, *self._plan_stages)
        extractions = sum(isinstance(stage, Extract | ApplyFormat) for stage in stages)
        if extractions == SEARCH_STAGES:
            reason = f"a query has at most {SEARCH_STAGES} stages extract, regexp and format"
            self.fail(reason, self.example, self._stage_start)

    def _search_text(self) -> str:
        """Rebuild the text of the search from the filters and stages that were put into it."""
        texts = self._selection_texts
        selection = texts[0] if len(texts) == 1 else " ".join(f"({text})" for text in texts)
        return " | ".join([selection, *self._stage_texts]).strip()
