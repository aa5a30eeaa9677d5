"""Translates a log query to a search.

The translation walks through the stages, and tracks from which subject the line and each label come. A filter on such
values becomes a condition for the nodes. A filter on a value that only the facade can format is left to
`facade.logql.pipeline`, which gives each stage the same meaning for a single line.
"""

import enum
from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import RequestError
from common.formats.wrappers import TEXT_NAMES
from common.loki.stages import (
    SAME_LINE,
    Decolorize,
    Drop,
    FieldParser,
    FilterGroup,
    Keep,
    LabelFilter,
    LabelFormat,
    LabelMatcher,
    LineFilter,
    LineFormat,
    LogQuery,
    PipelineStage,
    Placeholder,
    Template,
    TextParser,
)
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.labels import Label, extracted_name, label_name, label_of, may_read_text
from common.query.plan import SEARCH_STAGES, StagedQuery, combined
from common.query.stages.base import RowStage
from common.query.stages.extract import Extract
from common.query.stages.where import Where
from common.query.syntax.conditions import TERMS
from common.query.tree import EVERYTHING, And, Builtin, Condition, Subject
from facade.logql import extraction, filters
from facade.logql.syntax import UnsupportedError

MESSAGE_LABELS = frozenset(("message", "msg", "log"))  # after a parser, the text replaces a missing one
_OTHER_TEXT_LABELS = frozenset(map(label_name, TEXT_NAMES)) - MESSAGE_LABELS  # such as `event`; also ordinary fields
ERROR_LABELS = ("__error__", "__error_details__")  # always empty
# No field has this label. Unlike Builtin.TEXT, it gives an Extract the line with its wrapper.
WHOLE_LINE = Label("whole line", or_text="line").subject


class Derived(enum.Enum):
    """A value that the nodes do not have."""

    ABSENT = enum.auto()  # no line has it
    FORMATTED = enum.auto()  # the facade computes it for each line


Source = Subject | Derived


def stored_subject(label: str, parsers: set[str]) -> str:
    """The subject of a label that no stage has changed, given the parsers so far: `json`, `logfmt` or both.

    Ingestion does not store `msg` as a field: it becomes the text, or stays inside a line that is stored whole.
    """
    if "logfmt" in parsers and label in ("msg", "message"):
        return Label(label, or_text="logfmt").subject
    if "json" in parsers and label in MESSAGE_LABELS:
        return Label(label, or_text="line" if label == "log" else "json").subject  # Docker's `log` is a whole line
    return Label(label).subject


class Translation:
    """What the nodes can do for a log query. The constructor raises RequestError.

    Attributes:
        query, search: find all lines of the log query. Unless `is_exact`, they also find others.
        stream_labels: the given labels and those in the selector, which line filters do not search.
        line: the source of the line after the last stage.
        remaining: the stages without the filters that the search applies.
    """

    def __init__(self, log: LogQuery, stream_labels: Iterable[str] = ()) -> None:
        self.stream_labels = tuple(sorted({*stream_labels, *(matcher.label for matcher in log.selector)}))
        self.line: Source = Builtin.TEXT
        self.remaining: list[PipelineStage] = []
        self._sources: dict[str, Source] = dict.fromkeys(ERROR_LABELS, Derived.ABSENT)  # of the changed labels
        self._kept: set[str] | None = None  # after `keep`, the unchanged labels that still exist
        self._named: list[str] = []
        self._remover = ""  # the stage that has removed labels, which a parser could not restore
        self._parsers: set[str] = set()
        self._is_line_ingested = True  # ingestion has parsed what is now the line
        self._stages: list[Extract] = []
        self._conditions: list[list[Condition]] = [[]]  # before the first of `_stages`, and after each

        if sum(map(_size, (*log.selector, *log.stages))) > TERMS:
            raise RequestError(f'a log query is over the limit of {TERMS} filters and stages; join some: |~ "a|b|c"')
        for stage in (*log.selector, *log.stages):
            if isinstance(stage, LineFilter):
                self._filter(stage)
            elif isinstance(stage, LabelFilter):
                self._filter(self._with_text_fallback(stage))
            else:
                self._transform(stage)
        first, *later = (And(tuple(conditions)) for conditions in self._conditions)
        stages: list[RowStage] = []
        for stage_of_search, condition in zip(self._stages, later, strict=True):
            stages += stage_of_search, Where(condition)
        self.query = combined([StagedQuery(first, tuple(stages))])
        self.search = Search.of(self.query)
        if len(self.search.tree) > TREE_CHARACTERS:
            raise RequestError('the filters are too long together; one like host=~"web-.*" can replace a long list')

    @property
    def is_exact(self) -> bool:
        """True if the search applies all filters."""
        return not any(isinstance(stage, LineFilter | LabelFilter) for stage in self.remaining)

    @property
    def created(self) -> list[str]:
        """The labels that the stages make or keep by name, without those that are dropped later."""
        return [label for label in dict.fromkeys(self._named) if self.source(label) is not Derived.ABSENT]

    def source(self, label: str) -> Source:
        """The source of a label after the last stage."""
        if label in self._sources:
            return self._sources[label]
        return self._subject(label) if self._kept is None or label in self._kept else Derived.ABSENT

    def _subject(self, label: str) -> str:
        return stored_subject(label, self._parsers)

    def _is_unchanged(self, label: str) -> bool:
        return self.source(label) == self._subject(label)

    def _with_text_fallback(self, stage: LabelFilter) -> LabelFilter:
        """Ingestion may have made `event` the text, so `| json | event="login"` tests `msg` in lines without it."""
        match stage:
            case FilterGroup(operator, operands):
                return FilterGroup(operator, tuple(map(self._with_text_fallback, operands)))
            case LabelMatcher(label, "=" | "!=", value) if value and label in _OTHER_TEXT_LABELS:
                if "json" in self._parsers and self._is_unchanged(label) and self._is_unchanged("msg"):
                    fallback = (replace(stage, value=""), replace(stage, label="msg"))
                    if stage.operator == "=":
                        return FilterGroup("or", (stage, FilterGroup("and", fallback)))
                    return FilterGroup("and", (stage, FilterGroup("or", fallback)))
        return stage

    def _filter(self, stage: LineFilter | LabelFilter) -> None:
        def subject_of(label: str) -> Subject | None:
            return None if isinstance(source := self.source(label), Derived) else source

        if isinstance(stage, LineFilter):
            if not isinstance(self.line, Derived):
                subject = Builtin.ANY_TEXT if self.line is Builtin.TEXT else self.line
                self._conditions[-1].append(filters.line_condition(stage, subject, self.stream_labels))
            elif filters.line_condition(stage, Builtin.TEXT) != EVERYTHING:
                self.remaining.append(stage)
        elif Derived.FORMATTED in map(self.source, filters.labels_in(stage)):
            self.remaining.append(stage)
        else:
            self._conditions[-1].append(filters.label_condition(stage, subject_of))

    def _transform(self, stage: PipelineStage) -> None:
        self.remaining.append(stage)
        match stage:
            case FieldParser():
                self._parse_fields(stage)
            case TextParser():
                self._extract(stage)
            case LineFormat(template) if template != SAME_LINE:
                self.line = self._source_of_template(template)
                self._is_line_ingested = self._is_stored_message(self.line)
            case Decolorize():
                self.line = Derived.FORMATTED
            case LabelFormat(assignments):
                for label, value in assignments:
                    self._assign(label, value)
            case Drop(choices):
                self._drop(choices)
            case Keep(choices):
                self._keep(choices)

    def _parse_fields(self, parser: FieldParser) -> None:
        if not self._is_line_ingested:
            raise UnsupportedError(
                f"`{parser.kind}` after `line_format`", "lines are parsed when they are stored; use regexp or pattern"
            )
        if self._remover and not parser.paths:
            raise UnsupportedError(
                f"`{parser.kind}` after `{self._remover}`", f"write | {parser.kind} | {self._remover} …"
            )
        self._parsers.add(parser.kind)
        for label, field in parser.paths:
            subject = self._subject(label_name(field))
            self._sources[label] = Derived.FORMATTED if self._is_extracted(subject) else subject
            self._named.append(label)

    def _is_stored_message(self, source: Source) -> bool:
        return isinstance(source, str) and may_read_text(source) and not self._is_extracted(source)

    def _is_extracted(self, subject: str) -> bool:
        return any(extracted_name(subject) in stage.names for stage in self._stages)

    def _extract(self, parser: TextParser) -> None:
        """On the nodes, a stage overwrites the subjects of its labels in the lines that fit it."""
        stage = extraction.stage_of(parser, self.line if isinstance(self.line, str) else WHOLE_LINE)
        self._named += stage.names
        if isinstance(self.line, Derived) or len(self._stages) == SEARCH_STAGES:
            self._sources |= dict.fromkeys(stage.names, Derived.FORMATTED)
            return
        self._stages.append(stage)
        self._conditions.append([])

        def is_overwritten(source: Source) -> bool:
            return isinstance(source, str) and extracted_name(source) in stage.names

        # An alias still needs the overwritten value, and a changed label must not fall back to the stored one.
        aliases = [label for label, source in self._sources.items() if is_overwritten(source)]
        for label in (*aliases, *stage.names):
            if not self._is_unchanged(label):
                self._sources[label] = Derived.FORMATTED
        if is_overwritten(self.line):
            self.line = Derived.FORMATTED

    def _assign(self, label: str, value: str | Template) -> None:
        if isinstance(value, str):
            self._sources |= {value: Derived.ABSENT, label: self._first_of(self.source(value), self.source(label))}
        else:
            self._sources[label] = self._source_of_template(value)
        self._named.append(label)

    def _first_of(self, preferred: Source, other: Source) -> Source:
        """The source of a value that comes from `other` in the lines where `preferred` has none."""
        if Derived.ABSENT in (preferred, other):
            return other if preferred is Derived.ABSENT else preferred
        first, second = (label_of(source) if isinstance(source, str) else None for source in (preferred, other))
        if first and (first.default or first.or_text):  # every line has it
            return preferred
        if not first or not second or first.or_label or second.or_label:
            return Derived.FORMATTED
        if second.default or second.or_text or self._is_extracted(second.subject):
            return Derived.FORMATTED
        return Label(first.name, or_label=second.name).subject

    def _source_of_template(self, template: Template) -> Source:
        match template:
            case ():
                return Derived.ABSENT
            case (Placeholder(str(label)),):
                return self.source(label)
            case (Placeholder(None),):
                return WHOLE_LINE if self.line is Builtin.TEXT else self.line
        return Derived.FORMATTED

    def _drop(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        self._choose_by_value(choices)
        self._sources |= {label: Derived.ABSENT for label in choices if isinstance(label, str)}
        if any(choice not in ERROR_LABELS for choice in choices):
            self._remover = "drop"

    def _keep(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        self._choose_by_value(choices)
        labels = [choice if isinstance(choice, str) else choice.label for choice in choices]
        self._kept = set(labels) if self._kept is None else self._kept.intersection(labels)
        self._sources = {label: source for label, source in self._sources.items() if label in labels}
        self._named += labels
        self._remover = "keep"

    def _choose_by_value(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        """A label that `drop` or `keep` chooses by its value stays only in some lines."""
        for choice in choices:
            if isinstance(choice, LabelMatcher) and self.source(choice.label) is not Derived.ABSENT:
                self._sources[choice.label] = Derived.FORMATTED


def _size(stage: PipelineStage) -> int:
    """What a stage counts towards the limit on terms, which is that of any search."""
    match stage:
        case LineFilter(values=values):
            return len(values)
        case FilterGroup(operands=operands):
            return sum(map(_size, operands))
        case Drop(choices) | Keep(choices):
            return 1 + sum(isinstance(choice, LabelMatcher) for choice in choices)
    return 1
