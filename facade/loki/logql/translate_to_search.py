"""Translates a LogQL log query into a search that the logging nodes can run.

One search covers two types of records at once:

- *Pushed* records came through Loki's API. The nodes apply the stages to them; see
  `common.query.loki.pushed_line_expressions`.
- Records of *other routes* were parsed into fields when they were stored. The translation walks through the stages, and
  tracks the *source* of the line and of each label. A filter on a stored value becomes a condition for the nodes. A
  filter on a *formatted* value, which only the facade can compute, is left to `facade.loki.logql.pipeline`.

A *subject* is what a condition tests on the nodes: a field, the text, or an encoded lookup of a label. A source is a
subject, or else one of `Derived`. The *origin* says whether the collector's labels or a line's own fields win.
"""

import enum
from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import RequestError
from common.formats.unwrap_inner_message import TEXT_NAMES
from common.protocol.search import TREE_CHARACTERS
from common.query.conditions.condition_tree import EVERYTHING, And, Builtin, Condition, Contains, Not, Or, Subject
from common.query.labels.host_pod_file_labels import COLLECTED, Origin
from common.query.labels.loki_labels import NO_NAME, Label, extracted_name, label_name, label_of, may_read_text
from common.query.loki import filters_to_conditions, parsers_to_extract_stages
from common.query.loki.logql_syntax_tree import (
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
    names_in,
)
from common.query.loki.pushed_line_expressions import Asked, PushReading
from common.query.loki.run_pipeline_on_line import ERROR, ERROR_LABELS
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, StagedQuery, combined
from common.query.protocol.search import encoded_search
from common.query.stages.base import RowStage
from common.query.stages.extract import Extract
from common.query.stages.where import Where
from common.query.syntax.conditions import TERMS
from common.query.values.text_normalisation import LAYOUT

MESSAGE_LABELS = frozenset(("message", "msg", "log"))  # After a parser, the text stands in for these if missing.
_OTHER_TEXT_LABELS = frozenset(map(label_name, TEXT_NAMES)) - MESSAGE_LABELS  # such as `event`; also ordinary fields
# No field has this label. Unlike Builtin.TEXT, it gives an Extract the line with its wrapper.
WHOLE_LINE = Label("whole line", or_text="line").subject
REBUILT_LINE = Label("whole line", or_text="rebuilt").subject
_JSON_ERROR = Label(NO_NAME, or_text="error").subject
NO_LABEL = Label(NO_NAME).subject
IS_PUSHED = Contains(LAYOUT, "")


class Derived(enum.Enum):
    """A value that the nodes do not have for the records of other routes."""

    ABSENT = enum.auto()  # no line has it
    FORMATTED = enum.auto()  # the facade computes it for each line


Source = Subject | Derived


def stored_subject(label: str, parsers: set[str], origin: Origin = Origin.IGNORED) -> str:
    """The subject of a label that no stage has changed, given the parsers so far: `json`, `logfmt` or both.

    Ingestion does not store `msg` as a field: it becomes the text, or stays inside a line that is stored whole.
    """
    if "logfmt" in parsers and label in ("msg", "message"):
        return Label(label, or_text="logfmt").subject
    if "json" in parsers and label in MESSAGE_LABELS:
        return Label(label, or_text="line" if label == "log" else "json").subject  # Docker's `log` is a whole line
    return Label.named(label, origin).subject


def either(stored: str, pushed: PushReading) -> str:
    """A subject that evaluates `pushed` for records from Loki's push route, and `stored` for all others."""
    return (label_of(stored) or Label(stored))._replace(reading=pushed.encoded()).subject


def selected_subject(label: str) -> str:
    """The subject of a label as a selector sees it."""
    return either(Label.named(label).subject, PushReading(Asked.STREAM_LABEL, label))


class Translation:
    """What the nodes can do for a log query. The constructor raises RequestError.

    Attributes:
        query, search: find all lines of the log query. Unless `is_exact`, they also find others.
        stream_labels: the given labels and those in the selector, which line filters do not search.
        remaining, stages_for_pushed: the stages that the facade must still apply to other and to pushed records.
        refusal: the construct that cannot work on a record of another route, with advice. Pushed records allow it.
    """

    def __init__(self, log: LogQuery, stream_labels: Iterable[str] = ()) -> None:
        """Translate the selector and then each stage, and assemble the search from the resulting conditions.

        Records that were *pushed* through Loki's API are parsed by the query's stages. All others were parsed when they
        were stored. For those, the walk through the stages tracks the *source* of the line and of each label: a stored
        value that the nodes can test, ABSENT, or FORMATTED if only the facade can compute it.
        """
        self.stream_labels = tuple(sorted({*stream_labels, *(matcher.label for matcher in log.selector)}))
        self._line_source: Source = Builtin.TEXT
        self.remaining: list[PipelineStage] = []
        self.stages_for_pushed = [stage for stage in log.stages if not isinstance(stage, LineFilter | LabelMatcher)]
        self.refusal: tuple[str, str] | None = None

        # The state of the walk through the stages.
        self._all_stages = log.stages
        self._sources: dict[str, Source] = dict.fromkeys(ERROR_LABELS, Derived.ABSENT)  # of the changed labels
        self._kept: set[str] | None = None  # after `keep`, the unchanged labels that still exist
        self._named: list[str] = []  # the labels that stages set or keep by name
        self._removing_stage = ""  # the stage that has removed labels, which a parser could not restore
        self._parsers: set[str] = set()
        self._is_line_ingested = True  # the line is still a text whose fields ingestion has stored
        self._extractions: list[Extract] = []  # the `pattern` and `regexp` stages that the nodes run
        self._conditions: list[list[Condition]] = [[]]  # before the first of `_extractions`, and after each

        if sum(map(_term_count, (*log.selector, *log.stages))) > TERMS:
            raise RequestError(f'a log query is over the limit of {TERMS} filters and stages; combine some: |~ "a|b|c"')
        self._select(log.selector)
        self._add_stages(log.stages)

        self.query = combined([self._staged_query()])
        self.search = encoded_search(self.query)
        if len(self.search.tree) > TREE_CHARACTERS:
            raise RequestError('the filters are too long in total; one like host=~"web-.*" can replace a long list')

    def _staged_query(self) -> StagedQuery:
        """Assemble the search for the nodes from the conditions and the extractions that have been collected.

        The result is like `A | extract … | where B`.
        """
        # `_conditions` has one list for the start of the query, and then one for each extraction.
        before_extractions, *after_each_extraction = (And(tuple(conditions)) for conditions in self._conditions)
        stages: list[RowStage] = []
        for extraction, condition in zip(self._extractions, after_each_extraction, strict=True):
            stages += [extraction, Where(condition)]
        return StagedQuery(before_extractions, tuple(stages))

    @property
    def is_exact(self) -> bool:
        """True if the search applies all filters."""
        return not any(isinstance(stage, LineFilter | LabelFilter) for stage in self.remaining)

    @property
    def created(self) -> list[str]:
        """The labels that the stages make or keep by name, without those that are dropped later."""
        return [label for label in dict.fromkeys(self._named) if self.source(label) is not Derived.ABSENT]

    def subject(self, label: str, asked: Asked = Asked.LABEL) -> str | None:
        """The subject of a label after the last stage; None if only the facade can compute it."""
        return self._with_reading(self.source(label), PushReading.after(self._all_stages, asked, label))

    def line_subject(self) -> str | None:
        """The subject of the line after the last stage; None if only the facade can compute it."""
        if isinstance(self._line_source, Derived):
            return None
        stored = self._line_source if isinstance(self._line_source, str) else REBUILT_LINE
        return either(stored, PushReading.after(self._all_stages, Asked.LINE))

    def key(self, label: str, *, of_pushed: bool, of_others: bool, origin: Origin | None = None) -> str | None:
        """Return the expression (*subject*) by which the nodes can group on a label, or None if only the facade can.

        One subject covers both types of records. `of_pushed` says whether to read the label in those that were pushed
        through Loki's API, and `of_others` in all others; otherwise it counts as absent there. `origin` overrides
        whether the collector's label or the line's own field wins, unless a stage has changed the label.
        """
        reading = PushReading.after(self._all_stages, Asked.LABEL, label) if of_pushed else PushReading(Asked.NOTHING)
        source = self.source(label) if of_others else Derived.ABSENT
        if origin is not None and source == self._subject(label):
            source = Label.named(label, origin).subject
        return self._with_reading(source, reading)

    def origin_of_unnamed(self, label: str) -> Origin | None:
        """The origin to use when grouping by a label that the query does not name; None for the default origin.

        Labels that only the collector adds are ignored, so that a new pod or a rotated file starts no new series.
        """
        if label not in COLLECTED:
            return None
        return Origin.HIDING

    def key_of_all_labels(self, without: Iterable[str], *, keeps_empty: bool) -> str:
        """The subject for all labels of a pushed record, except for some."""
        stages = (*self._all_stages, Drop(tuple(sorted(without))))
        return either(NO_LABEL, PushReading.after(stages, Asked.ALL_LABELS if keeps_empty else Asked.LABELS_WITH_VALUE))

    def source(self, label: str) -> Source:
        """Return where a label's value comes from after the stages so far, in records not pushed through Loki's API.

        The result is an expression that the nodes can evaluate, ABSENT if no line has the label, or FORMATTED if only
        the facade can compute it.
        """
        # The query cannot run on such records. Leaving everything to the facade makes it fail when it meets one.
        if self.refusal:
            return Derived.FORMATTED

        # `_sources` has the labels that a stage has changed, and `_kept` the others that have survived `keep`.
        if label in self._sources:
            return self._sources[label]
        if self._kept is not None and label not in self._kept:
            return Derived.ABSENT
        return self._subject(label)

    def _with_reading(self, source: Source, reading: PushReading) -> str | None:
        """One subject for `reading` in pushed records and `source` in others; None if only the facade has `source`."""
        if source is Derived.FORMATTED:
            return None
        return either(source if isinstance(source, str) else NO_LABEL, reading)

    def _subject(self, label: str) -> str:
        return stored_subject(label, self._parsers, Origin.PREFERRED)

    def _is_unchanged(self, label: str) -> bool:
        return self.source(label) == self._subject(label)

    def _with_text_fallback(self, stage: LabelFilter) -> LabelFilter:
        """Rewrite a label filter so that it also tests the message, for names that ingestion may have made the text.

        For example, `{"event": "login"}` is stored with the text `login` and no field. So `| json | event="login"` must
        test `msg` in the lines that have no label `event`.
        """
        match stage:
            case FilterGroup(operator, operands):
                return FilterGroup(operator, tuple(map(self._with_text_fallback, operands)))
            case LabelMatcher(label, "=" | "!=", value) if value and label in _OTHER_TEXT_LABELS:
                if "json" in self._parsers and self._is_unchanged(label) and self._is_unchanged("msg"):
                    # With `=`, the result is `event="login" or (event="" and msg="login")`. With `!=`, it is the
                    # negation of that.
                    fallback = (replace(stage, value=""), replace(stage, label="msg"))
                    if stage.operator == "=":
                        return FilterGroup("or", (stage, FilterGroup("and", fallback)))
                    return FilterGroup("and", (stage, FilterGroup("or", fallback)))
        return stage

    def _select(self, selector: Iterable[LabelMatcher]) -> None:
        for matcher in selector:
            self._conditions[0].append(filters_to_conditions.label_condition(matcher, selected_subject))

    def _add_stages(self, stages: tuple[PipelineStage, ...]) -> None:
        """Translate the stages in order, adding the conditions of their filters to the search.

        Records that were *pushed* through Loki's API are parsed by the query, and all others were parsed when they were
        stored. A filter on a label that no stage has changed means the same for both, and becomes one condition. Any
        other filter is translated for the other records here, and pushed records get one condition for the whole
        pipeline.
        """
        needs_pipeline = False
        for index, stage in enumerate(stages):
            if not isinstance(stage, LineFilter | LabelFilter):
                self._transform(stage)
            elif isinstance(stage, LabelMatcher) and self._fits_one_condition(stage, stages[:index]):
                self._add_as_one_condition(stage)
            else:
                self._filter(stage if isinstance(stage, LineFilter) else self._with_text_fallback(stage))
                needs_pipeline = True
        if needs_pipeline:
            # The nodes run all stages on a pushed line. PASSES is a value that exists only if no filter rejects the
            # line, and `Contains(value, "")` tests for existence.
            passes = Contains(either(NO_LABEL, PushReading(Asked.PASSES, stages=stages)), "")
            self._conditions[0].append(Or((Not(IS_PUSHED), passes)))

    def _fits_one_condition(self, matcher: LabelMatcher, earlier_stages: tuple[PipelineStage, ...]) -> bool:
        """Check whether a filter such as `| app="web"` can become one condition for all records.

        Records that were *pushed* through Loki's API usually need another condition than the rest. One is enough if
        none of the `earlier_stages` affects the label in either type, and the filter is not an empty regular
        expression.
        """
        label = matcher.label
        may_change_in_pushed = bool(PushReading.after(earlier_stages, Asked.LABEL, label).stages)
        if may_change_in_pushed:
            return False
        is_unchanged_in_others = self.source(label) == Label.named(label).subject
        # As in Loki, `| app=~""` matches every pushed line. That exception does not apply to the other records.
        return is_unchanged_in_others and not filters_to_conditions.has_empty_expression(matcher)

    def _add_as_one_condition(self, matcher: LabelMatcher) -> None:
        """Add a filter such as `| app="web"` to the search, as one condition for all records.

        `either` reads the label in one way from records that were pushed through Loki's API, and in another from the
        rest. Unlike two conditions, a single one can be counted from the nodes' precomputed counts (*cubes*).
        """
        stored_label = Label.named(matcher.label).subject
        subject = either(stored=stored_label, pushed=PushReading(Asked.LABEL, matcher.label))
        after_last_extraction = self._conditions[-1]
        after_last_extraction.append(filters_to_conditions.label_condition(matcher, lambda _: subject))

    def _filter(self, stage: LineFilter | LabelFilter) -> None:
        """Translate a filter for the records that did not come through Loki's API.

        If the nodes have the values that it tests, it becomes a condition of the search. If one is *formatted*, like
        the result of a template, only the facade can compute it, so the filter is added to `remaining`.
        """

        def subject_of(label: str) -> Subject | None:
            source = self.source(label)
            return None if isinstance(source, Derived) else source

        # Build the condition. For a formatted value it is never run, and only shows whether the filter passes
        # everything, so any subject (the thing that it tests) will do: the text, or by `str` the label's name.
        if isinstance(stage, LineFilter):
            is_formatted = isinstance(self._line_source, Derived)
            condition = filters_to_conditions.line_condition(stage, self._line_filter_subject(), self.stream_labels)
        else:
            is_formatted = any(
                self.source(test.label) is Derived.FORMATTED for test in filters_to_conditions.tests_in(stage)
            )
            condition = filters_to_conditions.label_condition(stage, str if is_formatted else subject_of)

        # A filter that passes every line needs no work anywhere.
        if condition == EVERYTHING:
            return
        if is_formatted:
            self.remaining.append(stage)
        else:
            # Pushed records pass here, because `_add_stages` gives them a condition of their own.
            self._conditions[-1].append(Or((IS_PUSHED, condition)))

    def _line_filter_subject(self) -> Subject:
        """Return the value in which the nodes look for the text of a line filter such as `|= "timeout"`.

        The source of the line is a `Derived` if the nodes do not have that value, as after a template in `line_format`.
        The stored text then stands in.
        """
        if isinstance(self._line_source, Derived):
            return Builtin.TEXT
        if self._line_source is Builtin.TEXT:
            return Builtin.ANY_TEXT  # Search the fields too, because they were part of the original line.
        return self._line_source

    def _transform(self, stage: PipelineStage) -> None:
        """Track how a stage that is not a filter changes the line and the labels, for the sake of later filters.

        `_line_source` and `_sources` say where the nodes find each value, or are FORMATTED if only the facade can
        compute it. The facade also applies the stage itself, to the lines that it returns.
        """
        self.remaining.append(stage)
        match stage:
            case FieldParser():
                self._parse_fields(stage)
            case TextParser():
                self._extract(stage)
            case LineFormat(template) if template != SAME_LINE:
                self._line_source = self._source_of_template(template)
                self._is_line_ingested = self._is_stored_message(self._line_source)
            case Decolorize():
                self._line_source = Derived.FORMATTED
            case LabelFormat(assignments):
                for label, value in assignments:
                    self._assign(label, value)
            case Drop(choices):
                self._drop(choices)
            case Keep(choices):
                self._keep(choices)

    def _parse_fields(self, parser: FieldParser) -> None:
        """Translate `| json` or `| logfmt` for the records of other routes, which were parsed when they were stored.

        The stage only maps labels to stored fields. If earlier stages make that impossible, `refusal` is set.
        """
        reason = "lines that did not come through Loki's API were parsed when they were stored"

        # A real parser would read the line that `line_format` has made, or bring back the labels that `drop` or `keep`
        # has removed. The stored fields can do neither.
        if not self._is_line_ingested:
            self.refusal = f"`{parser.kind}` after `line_format`", f"{reason}; use regexp or pattern"
        elif self._removing_stage and not parser.paths:
            self.refusal = (
                f"`{parser.kind}` after `{self._removing_stage}`",
                f"{reason}; write | {parser.kind} | {self._removing_stage} …",
            )

        # Note the parser. `| json` also sets `__error__`.
        self._parsers.add(parser.kind)
        if parser.kind == "json":
            self._sources[ERROR] = _JSON_ERROR

        # A label with a path, as in `| json id="order.id"`, refers to the stored field of that path. If an earlier
        # extraction has replaced that field, only the facade can tell its value.
        for label, path in parser.paths:
            subject = stored_subject(label_name(".".join(path)), self._parsers)
            self._sources[label] = Derived.FORMATTED if self._is_extracted(subject) else subject
            self._named.append(label)

    def _is_stored_message(self, source: Source) -> bool:
        """True if a source may read the stored text of a message, and no extraction has overwritten it."""
        return isinstance(source, str) and may_read_text(source) and not self._is_extracted(source)

    def _is_extracted(self, subject: str) -> bool:
        return any(extracted_name(subject) in stage.names for stage in self._extractions)

    def _extract(self, parser: TextParser) -> None:
        """Translate `| pattern` or `| regexp` to an Extract stage on the nodes, which sets labels in matching lines.

        If only the facade can compute the current line, or the search has too many stages already, those labels become
        FORMATTED: filters on them are then left to the facade.
        """
        # The stage must not read lines that were pushed through Loki's API, because those run the whole pipeline apart.
        line = self._line_source if isinstance(self._line_source, str) else REBUILT_LINE
        stage = parsers_to_extract_stages.stage_of(parser, either(line, PushReading(Asked.NOTHING)))
        self._named += stage.names
        if isinstance(self._line_source, Derived) or len(self._extractions) == SEARCH_STAGES:
            self._sources |= dict.fromkeys(stage.names, Derived.FORMATTED)
            return

        # Later filters must be tested after this stage, so they get a new list of conditions.
        self._extractions.append(stage)
        self._conditions.append([])

        def is_overwritten(source: Source) -> bool:
            return isinstance(source, str) and extracted_name(source) in stage.names

        # On the nodes, the stage overwrites the stored value of each label that it sets. That breaks two cases, which
        # are left to the facade. After `label_format b=a`, the alias `b` still needs the old `a`. And where the line
        # does not match, a label that an earlier stage has changed would revert to its stored value.
        aliases = [label for label, source in self._sources.items() if is_overwritten(source)]
        for label in (*aliases, *stage.names):
            if not self._is_unchanged(label):
                self._sources[label] = Derived.FORMATTED
        if is_overwritten(self._line_source):
            self._line_source = Derived.FORMATTED

    def _assign(self, label: str, value: str | Template) -> None:
        """One assignment of `label_format`: `value` is a template, or the name of a label that is renamed."""
        if isinstance(value, str):
            # In a line without the old label, the new one keeps the value that it had.
            renamed = self._coalesce(self.source(value), self.source(label))
            self._sources[value] = Derived.ABSENT
            self._sources[label] = renamed
        else:
            self._sources[label] = self._source_of_template(value)
        self._named.append(label)

    def _coalesce(self, preferred: Source, other: Source) -> Source:
        """Return a source that gives the value of `preferred`, or that of `other` in the lines where it is missing.

        `label_format new=old` needs this, because `new` keeps its value in a line without `old`. A *source* is an
        expression that the nodes can evaluate (a *subject*), ABSENT, or FORMATTED if only the facade can compute the
        value. FORMATTED is always correct but slower, and is returned if no single subject can express the result.
        """
        if preferred is Derived.ABSENT:
            return other
        if other is Derived.ABSENT:
            return preferred

        # Decode both subjects to labels. The result is None for a source that is not the lookup of a label.
        first = label_of(preferred) if isinstance(preferred, str) else None
        second = label_of(other) if isinstance(other, str) else None
        # It has a default or falls back to the text, so it always exists.
        if first and (first.default or first.or_text):
            return preferred
        # A subject can fall back only once, and only to a plain stored label. Anything else is left to the facade.
        if not first or not second or first.or_label or second.or_label:
            return Derived.FORMATTED

        # An origin says whether the collector's label or the line's own field wins. The combined subject has only one
        # for both names, so each label must be the plain one of that origin.
        origin = first.origin or second.origin
        shares_origin = all(label == Label.named(label.name, origin) for label in (first, second))
        if second.default or not shares_origin or self._is_extracted(second.subject):
            return Derived.FORMATTED
        return Label(first.name, or_label=second.name, origin=origin).subject

    def _source_of_template(self, template: Template) -> Source:
        """The source of a template's result. The nodes have it only if the template is one label, or the line."""
        match template:
            case ():
                return Derived.ABSENT
            case (Placeholder(str(label)),):
                return self.source(label)
            case (Placeholder(None),):
                return REBUILT_LINE if self._line_source is Builtin.TEXT else self._line_source
        return Derived.FORMATTED

    def _drop(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        self._choose_by_value(choices)
        self._sources |= {label: Derived.ABSENT for label in choices if isinstance(label, str)}
        if any(choice not in ERROR_LABELS for choice in choices):
            self._removing_stage = "drop"

    def _keep(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        """Track the effect of `| keep`: every label that it does not list, except `__error__`, becomes absent."""
        # A label that is kept only for some values, as in `keep level="error"`, is left to the facade.
        self._choose_by_value(choices)
        labels = names_in(choices)

        # `_kept` limits the labels that no stage has changed, and is None before the first `keep`. `_sources` has the
        # changed ones.
        self._kept = set(labels) if self._kept is None else self._kept.intersection(labels)
        self._sources = {label: source for label, source in self._sources.items() if label in (*labels, ERROR)}
        self._named += labels
        self._removing_stage = "keep"

    def _choose_by_value(self, choices: tuple[str | LabelMatcher, ...]) -> None:
        """Leave to the facade the labels that `drop` or `keep` selects by value, as they remain in only some lines."""
        for choice in choices:
            if isinstance(choice, LabelMatcher) and self.source(choice.label) is not Derived.ABSENT:
                self._sources[choice.label] = Derived.FORMATTED


def _term_count(stage: PipelineStage) -> int:
    """The number of terms that a stage counts towards the search limit `TERMS`."""
    match stage:
        case LineFilter(values=values):
            return len(values)
        case FilterGroup(operands=operands):
            return sum(map(_term_count, operands))
        case Drop(choices) | Keep(choices):
            return 1 + sum(isinstance(choice, LabelMatcher) for choice in choices)
    return 1
