"""Applies the stages of a LogQL pipeline, such as `| json | status >= 500`, to one line and its labels.

This module defines what the stages mean, following Loki. `nodes.query.evaluation.loki_lines` computes the usual ones
faster for whole columns.
"""

import functools
from collections.abc import Callable, Iterable, Mapping

from common.errors import RequestError
from common.formats.ansi_colours import without_colours
from common.query.conditions.condition_tree import compiled
from common.query.loki import filters_to_conditions, label_value_parsing, parsers, parsers_to_extract_stages
from common.query.loki.logql_syntax_tree import (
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
    NumberFilter,
    PipelineStage,
    Placeholder,
    Template,
    TextParser,
    names_in,
)
from common.query.loki.restoring_pushed_lines import PushedEntry
from common.query.values.text_normalisation import EXTRACTED

ERROR, ERROR_DETAILS = ERROR_LABELS = ("__error__", "__error_details__")
JSON_ERROR, FILTER_ERROR = "JSONParserErr", "LabelFilterErr"
JSON_STARTS = ('"', "{", "[")  # `| json name="path"` gives any other line an error
# Templates could double a line in each stage. Together they may write GROWTH times its size, plus EXTRA_CHARACTERS.
GROWTH, EXTRA_CHARACTERS = 16, 16_384


class LabelledLine:
    """A line on its way through a pipeline.

    Attributes:
        labels: all of them. As in Loki, a parser or a template may make an empty one.
        check_time: is called before each test of a label, and may raise. One stage can have many.
        stream: the names of its stream's labels, even if a stage has removed them.
        parsed: the names of the labels that a stage has made. All others are structured metadata.
    """

    def __init__(self, text: str, stream: Mapping[str, str], metadata: Mapping[str, str]) -> None:
        self.text = text
        self.stream = set(stream)
        self.parsed: set[str] = set()
        self.check_time: Callable[[], None] = lambda: None
        self.labels = {**stream, **metadata}
        self._made: set[str] = set()  # like `parsed`, with the labels that were removed later
        self._characters_left = GROWTH * (len(text) + sum(map(len, self.labels.values()))) + EXTRA_CHARACTERS

    @classmethod
    def of(cls, entry: PushedEntry) -> "LabelledLine":
        return cls(entry.line, entry.stream, entry.metadata)

    def get(self, label: str) -> str | None:
        """The value of a label, which may be empty; None if it is absent."""
        return self.labels.get(label)

    def value(self, label: str) -> str:
        """The value of a label, or ""."""
        return self.get(label) or ""

    def apply(self, stage: PipelineStage) -> bool:
        """Apply a stage; False if it is a filter that rejects the line. Raises RequestError beyond a limit."""
        if isinstance(stage, LineFilter):
            return self._passes_line_filter(stage)
        if isinstance(stage, LabelFilter):
            return self._passes(stage)
        self._transform(stage)
        return True

    def _transform(self, stage: PipelineStage) -> None:
        """Apply a stage that is not a filter, and so changes the line or its labels."""
        match stage:
            case FieldParser():
                self._parse_fields(stage)
            case TextParser():
                self._parse_text(stage)
            case LineFormat(template):
                self._format(template)
            case Decolorize():
                self.text = without_colours(self.text)
            case LabelFormat(assignments):
                self._assign(assignments)
            case Drop(choices):
                for label in self._selected_labels(choices):
                    self._remove(label)
            case Keep(choices):
                for label in self._all_names() - self._selected_labels(choices) - set(ERROR_LABELS):
                    self._remove(label)

    # Filters

    def _passes_line_filter(self, line_filter: LineFilter) -> bool:
        """Check whether the line contains one of the filter's texts or expressions, or none if it is negated."""
        is_found = any(
            compiled(expression).search(self.text) for expression in filters_to_conditions.line_expressions(line_filter)
        )
        return is_found != line_filter.is_negated

    def _passes(self, label_filter: LabelFilter) -> bool:
        """Check whether the line passes a label filter or a group of them.

        A failed conversion sets the error labels.
        """
        self.check_time()
        match label_filter:
            case FilterGroup("or", operands):
                return any(map(self._passes, operands))
            case FilterGroup(_, operands):
                results = list(map(self._passes, operands))  # each may set an error
                return all(results)
            case LabelMatcher(label):
                return self._matches(label_filter, self.value(label))
        return self._compares(label_filter)

    def _matches(self, matcher: LabelMatcher, value: str) -> bool:
        return filters_to_conditions.matches_pushed(matcher, value)

    def _compares(self, number_filter: NumberFilter) -> bool:
        """Check whether a label passes a numeric filter.

        As in Loki, a value that cannot be parsed passes and sets the error labels, unless the filter is strict.
        """
        if (value := self.get(number_filter.label)) is None:
            return False
        try:
            return label_value_parsing.compare(number_filter, value)
        except ValueError as error:
            if number_filter.is_strict:
                return False
            if not self.value(ERROR):
                self._fail(FILTER_ERROR, str(error))
            return True

    # Parsers

    def _parse_fields(self, parser: FieldParser) -> None:
        """Apply `| json` or `| logfmt`, which adds the line's members or pairs as labels."""
        if parser.paths and parser.kind == "json":
            self._take_json_paths(parser.paths)
        elif parser.paths:
            self._take_logfmt_keys(parser.paths)
        elif parser.kind == "logfmt":
            pairs = parsers.logfmt_pairs(self.text)
            self._add((name, value) for name, value in pairs if value or parser.keeps_empty)
        else:
            members, error = parsers.parse_json(self.text)
            self._add((name, parsers.value_of(member)) for name, member in parsers.members_by_label(members).items())
            if error:
                self._fail(JSON_ERROR, error)

    def _take_json_paths(self, paths: Iterable[tuple[str, tuple[str, ...]]]) -> None:
        """Apply `| json name="path"`, which sets each label to the member at its path.

        Unlike plain `| json`, it replaces labels that earlier parsers have made, and ignores most syntax errors. A
        missing member gives an empty label.
        """
        if not self.text:
            return
        if self.text[0] not in JSON_STARTS:
            self._set(ERROR, JSON_ERROR)
            return
        members = parsers.members_by_path(self.text)
        for label, path in paths:
            member = members.get(path)
            if member and member.kind is not parsers.JsonType.INVALID:
                self._set(self._free_name(label), parsers.value_of(member))
                continue
            if member:
                self._fail(JSON_ERROR, member.source)
            if label not in self.labels:
                self._set(label, "")

    def _take_logfmt_keys(self, paths: Iterable[tuple[str, tuple[str, ...]]]) -> None:
        """Apply `| logfmt name="key"`, which sets each label to the value of its key, or to "" if that is missing.

        A label that the sender has set is not overwritten: the value goes to NAME_extracted.
        """
        labels = {key: label for label, (key,) in paths}
        for label in labels.values():
            if not self._is_sent(label):
                self._set(label, "")
        for key, value in parsers.logfmt_pairs(self.text):
            # A key also sets a wanted label of its own name.
            label = labels.get(key, key)
            if label not in labels.values():
                continue
            if self._is_sent(label):
                self._add([(label, value)])
            else:
                self._set(label, value)

    def _parse_text(self, parser: TextParser) -> None:
        """Apply `| pattern` or `| regexp`, which adds the captured parts of the line as labels."""
        if parser.kind == "pattern":
            self._add(_pattern(parser.expression).labels(self.text))
            return
        stage = parsers_to_extract_stages.regexp_of(parser)
        if match := compiled(stage.expression, captures=True).search(self.text.encode()):  # bytes need no offsets
            self._add(zip(stage.names, (text.decode() if text else "" for text in match.groups()), strict=True))

    def _add(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Add what a parser has found. The first value of a name stays."""
        for key, value in pairs:
            if (name := self._free_name(key)) not in self._made:
                self._set(name, value)

    def _free_name(self, name: str) -> str:
        """A line's content never replaces a label or the metadata of its sender."""
        return name + EXTRACTED if self._is_sent(name) else name

    def _is_sent(self, name: str) -> bool:
        return name in self.stream or (name in self.labels and name not in self.parsed)

    def _fail(self, error: str, details: str) -> None:
        self._set(ERROR, error)
        self._set(ERROR_DETAILS, details)

    # Formatting

    def _format(self, template: Template) -> None:
        self.text = self._rendered(template)

    def _assign(self, assignments: Iterable[tuple[str, str | Template]]) -> None:
        """Apply `| label_format`: rename a label if the source is a name, or else render a template into it."""
        for label, source in assignments:
            if isinstance(source, str):
                self._rename(source, label)
            else:
                self._set(label, self._rendered(source))

    def _rename(self, source: str, label: str) -> None:
        if (value := self.get(source)) is not None:
            self._set(label, value)
            self._remove(source)

    def _rendered(self, template: Template) -> str:
        """Fill a template with the line and its labels. Raises RequestError once templates have written too much."""
        parts = [part if isinstance(part, str) else self._filled(part) for part in template]
        self._characters_left -= sum(map(len, parts))
        if self._characters_left < 0:
            raise RequestError(
                f"line_format and label_format make a line over {GROWTH} times as long; use shorter templates"
            )
        return "".join(parts)

    def _filled(self, placeholder: Placeholder) -> str:
        return self.text if placeholder.label is None else self.value(placeholder.label)

    def _selected_labels(self, arguments: tuple[str | LabelMatcher, ...]) -> set[str]:
        """Return the labels of this line that the arguments of a `drop` or `keep` stage select.

        In `| drop host, level="debug"`, `host` is always selected, and `level` only if it has that value.
        """
        selected = set()
        for argument, label in zip(arguments, names_in(arguments), strict=True):
            self.check_time()
            if isinstance(argument, str) or filters_to_conditions.matches(argument, self.value(label)):
                selected.add(label)
        return selected

    def _all_names(self) -> set[str]:
        return set(self.labels)

    def _set(self, label: str, value: str) -> None:
        self.labels[label] = value
        self.parsed.add(label)
        self._made.add(label)

    def _remove(self, label: str) -> None:
        self.labels.pop(label, None)
        self.parsed.discard(label)


_pattern = functools.lru_cache(maxsize=64)(parsers.LinePattern.of)
