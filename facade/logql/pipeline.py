"""Applies the stages of a log query to the lines that its search has found."""

import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from common.errors import CostlyQueryError, RequestError
from common.formats.colours import without_colours
from common.loki.stages import (
    SAME_LINE,
    Decolorize,
    Drop,
    FieldParser,
    Keep,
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
from common.query.labels import label_name
from common.query.message import DecodedMessage
from common.query.stages.extract import Extract
from common.query.tree import EVERYTHING, Builtin, Condition, Subject
from facade.logql import extraction, filters, syntax
from facade.logql.translation import ERROR_LABELS, MESSAGE_LABELS, WHOLE_LINE, Translation, stored_subject

LINE_S = 0.5  # limit on the processor time for one line
# Templates could double a line in each stage. Together they may write GROWTH times its size, plus EXTRA_CHARACTERS.
GROWTH, EXTRA_CHARACTERS = 16, 16_384


Choices = list[tuple[str, Condition]]  # of `drop` or `keep`: labels, each with the condition under which it is chosen


class LabelledLine:
    """A message on its way through a pipeline.

    Attributes:
        labels: all labels; none is empty.
        parsed: the names of those that a stage has made.
    """

    def __init__(self, text: str, fields: str, stream_labels: tuple[str, ...]) -> None:
        self._stream_labels = stream_labels
        self._message = DecodedMessage(text, fields)
        self.text = text
        self.labels = {name: value for name, value in self._message.labels.items() if name not in ERROR_LABELS}
        self.parsed: set[str] = set()
        self._message_labels = set(MESSAGE_LABELS)  # those that no stage has changed
        self._parsers: set[str] = set()
        self._is_formatted = False
        self._room = GROWTH * self._message.characters + EXTRA_CHARACTERS

    def value(self, label: str) -> str:
        """The value of a label, or ""."""
        if label in self.labels:
            return self.labels[label]
        return self._stored(label) if label in self._message_labels else ""

    def satisfies(self, condition: Condition) -> bool:
        """Test a condition whose subjects are the names of labels, and Builtin.TEXT for the line."""
        return filters.holds(condition, self._values)

    def parse_fields(self, parser: FieldParser) -> None:
        self._parsers.add(parser.kind)
        for label, field in parser.paths:
            if label_name(field) not in self._message.labels and self._message.has_object(field):
                raise syntax.UnsupportedError(
                    f"the {parser.kind} path {field!r} to an object", f'name one of its members, as in "{field}.id"'
                )
            self._set(label, self._stored(label_name(field)))

    def extract(self, stage: Extract) -> None:
        for label, value in stage.fields(self.text).items():
            self._set(label, value)

    def format(self, template: Template) -> None:
        self.text = self._rendered(template)
        self._is_formatted |= template != SAME_LINE

    def decolorize(self) -> None:
        self.text = without_colours(self.text)

    def assign(self, assignments: tuple[tuple[str, str | Template], ...]) -> None:
        for label, source in assignments:
            if isinstance(source, str):
                value = self.value(source) or self.value(label)
                self._remove(source)
            else:
                value = self._rendered(source)
            self._set(label, value)

    def drop(self, choices: Choices) -> None:
        for label in self._chosen(choices):
            self._remove(label)

    def keep(self, choices: Choices) -> None:
        for label in {*self.labels, *MESSAGE_LABELS} - self._chosen(choices):
            self._remove(label)

    def _chosen(self, choices: Choices) -> set[str]:
        return {label for label, condition in choices if self.satisfies(condition)}

    def _values(self, subject: Subject) -> Iterator[str]:
        """Until a line is formatted, line filters also search its fields, as they do on the nodes."""
        if isinstance(subject, str):
            yield self.value(subject)
            return
        yield self.text
        if not self._is_formatted:
            yield from self._message.strings_in_line(self._stream_labels)

    def _stored(self, label: str) -> str:
        subject = stored_subject(label, self._parsers)
        return self._message.values_of(subject).get(subject, "")

    def _rendered(self, template: Template) -> str:
        parts = [part if isinstance(part, str) else self._filled(part) for part in template]
        self._room -= sum(map(len, parts))
        if self._room < 0:
            raise RequestError(
                f"line_format and label_format make a line over {GROWTH} times as long; use shorter templates"
            )
        return "".join(parts)

    def _filled(self, placeholder: Placeholder) -> str:
        return self.text if placeholder.label is None else self.value(placeholder.label)

    def _set(self, label: str, value: str) -> None:
        self._remove(label)
        if value:
            self.labels[label] = value
            self.parsed.add(label)

    def _remove(self, label: str) -> None:
        self.labels.pop(label, None)
        self.parsed.discard(label)
        self._message_labels.discard(label)


class LogPipeline:
    """The work of the facade for a log query. The constructor raises RequestError."""

    def __init__(self, log: LogQuery, stream_labels: Iterable[str] = ()) -> None:
        self.translation = Translation(log, stream_labels)
        self._steps = [_step(stage) for stage in self.translation.remaining]

    def apply(self, text: str, fields: str) -> LabelledLine | None:
        """The line of a message that the search has found, given its stored fields; None if a filter rejects it.

        Raises:
            RequestError: the line takes too much time or memory.
        """
        line = LabelledLine(text, fields, self.translation.stream_labels)
        deadline_s = time.thread_time() + LINE_S
        for step in self._steps:
            if step(line) is False:
                return None
            if time.thread_time() > deadline_s:
                raise CostlyQueryError(f"the pipeline took more than {LINE_S} s for one line")
        return line


def _step(stage: PipelineStage) -> Callable[[LabelledLine], bool | None]:
    """A function that changes a line, or returns whether it passes a filter."""
    step: Callable[[LabelledLine], bool | None]
    match stage:
        case FieldParser():
            step = partial(LabelledLine.parse_fields, parser=stage)
        case TextParser():
            step = partial(LabelledLine.extract, stage=extraction.stage_of(stage, WHOLE_LINE))
        case LineFormat(template):
            step = partial(LabelledLine.format, template=template)
        case Decolorize():
            step = LabelledLine.decolorize
        case LabelFormat(assignments):
            step = partial(LabelledLine.assign, assignments=assignments)
        case Drop(labels):
            step = partial(LabelledLine.drop, choices=_choices(labels))
        case Keep(labels):
            step = partial(LabelledLine.keep, choices=_choices(labels))
        case LineFilter():
            step = partial(LabelledLine.satisfies, condition=filters.line_condition(stage, Builtin.TEXT))
        case _:
            step = partial(LabelledLine.satisfies, condition=filters.label_condition(stage, str))
    return step


def _choices(labels: tuple[str | LabelMatcher, ...]) -> Choices:
    return [
        (choice, EVERYTHING) if isinstance(choice, str) else (choice.label, filters.label_condition(choice, str))
        for choice in labels
    ]
