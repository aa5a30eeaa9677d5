"""Applies the stages of a LogQL pipeline, such as `| json | line_format ...`, to the messages that the nodes found.

The nodes have already evaluated all that they can; see `translate_to_search`. A line that was pushed through Loki's API
is restored and parsed as Loki would. Any other record was parsed when it was stored, and is handled by `StoredLine`.
"""

import time
from collections.abc import Iterable, Sequence

from common.errors import CostlyQueryError
from common.protocol.log_message import Message
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.message_matching import DecodedMessage
from common.query.labels.host_pod_file_labels import COLLECTED, DERIVED_LABELS, Origin
from common.query.labels.loki_labels import label_name
from common.query.loki import filters_to_conditions, parsers_to_extract_stages
from common.query.loki.logql_syntax_tree import (
    SAME_LINE,
    FieldParser,
    LabelMatcher,
    LineFilter,
    LogQuery,
    NumberFilter,
    PipelineStage,
    Template,
    TextParser,
)
from common.query.loki.run_pipeline_on_line import ERROR, ERROR_LABELS, LabelledLine
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.values.text_normalisation import LAYOUT
from facade.loki.logql.metric_syntax_tree import UnsupportedError
from facade.loki.logql.translate_to_search import MESSAGE_LABELS, WHOLE_LINE, Translation, stored_subject

LINE_S = 0.5  # One line gets at most this much processor time.


class LogPipeline:
    """The part of a log query that the facade applies to each line. The constructor raises RequestError.

    Args:
        stream_labels: the fields that count as stream labels, from the setting `loki_labels`.
    """

    def __init__(self, log: LogQuery, stream_labels: Iterable[str] = ()) -> None:
        self._stream_labels = set(stream_labels)
        self.translation = Translation(log, self._stream_labels)

    def apply(self, stored: Message) -> LabelledLine | None:
        """Run the remaining stages on a found message, and return its line, or None if a filter rejects it.

        Raises:
            RequestError: the line takes too much time or memory.
        """
        message = DecodedMessage(stored.msg, stored.fields, message_id=stored.id)
        stages: Sequence[PipelineStage]
        if LAYOUT in message.fields:  # Only a record from Loki's push route has this field.
            line = LabelledLine.of(message.pushed)
            stages = self.translation.stages_for_pushed
        elif self.translation.refusal:
            # The query has a stage that works only on pushed lines, such as `json` after `line_format`.
            raise UnsupportedError(*self.translation.refusal)
        else:
            line = StoredLine(message, self._stream_labels, self.translation)
            stages = self.translation.remaining

        # Run the stages within a limit on CPU time. The line gets the check too, so that a slow stage can call it.
        deadline_s = time.thread_time() + LINE_S

        def check_time() -> None:
            if time.thread_time() > deadline_s:
                raise CostlyQueryError(f"the pipeline took more than {LINE_S} s for one line")

        line.check_time = check_time
        for stage in stages:
            if not line.apply(stage):
                return None
            check_time()
        return line


class StoredLine(LabelledLine):
    """The line of a record that did not come through Loki's API. It was parsed already, so its fields are labels.

    Args:
        stream_labels: the names of the labels that count as those of its stream.
        translation: the translated query.
    """

    def __init__(self, message: DecodedMessage, stream_labels: set[str], translation: Translation) -> None:
        """Start from the record's fields as labels, and from its text or its rebuilt JSON as the line."""
        # `__error__` belongs to the pipeline, so no field may set it. Labels such as `service_name` are derived.
        labels = {name: value for name, value in message.labels.items() if name not in ERROR_LABELS}
        labels |= {name: value for name in sorted(DERIVED_LABELS) if (value := message.label(name, Origin.PREFERRED))}

        # A collected JSON line is stored as its message and fields. Queries see it rebuilt as JSON.
        self._original_text = message.rebuilt_line
        super().__init__(self._original_text, {}, labels)

        # A collected record's stream also has the collector's labels.
        if COLLECTOR_HOST in message.fields:
            stream_labels = stream_labels.union(COLLECTED)
        self.stream = stream_labels & labels.keys()

        self._message = message

        # A line filter searches the record's fields as well as its text, but not these stream labels.
        self._unsearched_labels = translation.stream_labels

        # After a parser, the text stands in for labels such as `msg`, until a stage changes them.
        self._message_labels = set(MESSAGE_LABELS)
        self._parsers: set[str] = set()
        self._is_formatted = False

    def get(self, label: str) -> str | None:
        if label in self.labels:
            return self.labels[label]
        if label in self._message_labels:  # After a parser, the text stands in for a label such as `msg`.
            return self._stored(label) or None
        return None

    def key(self, label: str, origin: Origin | None) -> str | None:
        """The value of a label for grouping, computed in the facade as `Translation.key` has the nodes compute it."""
        if origin is None or label not in self.labels:
            return self.get(label)
        return self._message.label(label, origin) or None

    def _passes_line_filter(self, line_filter: LineFilter) -> bool:
        """Check whether this line passes a filter such as `|= "timeout"`.

        Parts of the original line may have been stored as fields, so those are searched too (ANY_TEXT), as on the
        nodes. But after `line_format` has replaced the line, only the new text is searched.
        """
        if self._is_formatted:
            condition = filters_to_conditions.line_condition(line_filter, Builtin.TEXT)
            return filters_to_conditions.holds(condition, lambda _subject: (self.text,))

        # The stage `decolorize` changes the text without counting as formatting.
        message = self._message if self.text == self._original_text else self._message.with_text(self.text)
        condition = filters_to_conditions.line_condition(line_filter, Builtin.ANY_TEXT, self._unsearched_labels)
        return message.satisfies(condition)

    def _matches(self, matcher: LabelMatcher, value: str) -> bool:
        return filters_to_conditions.matches(matcher, value)

    def _compares(self, number_filter: NumberFilter) -> bool:
        return filters_to_conditions.holds(
            filters_to_conditions.label_condition(number_filter, str), lambda _: (self.value(number_filter.label),)
        )

    def _parse_fields(self, parser: FieldParser) -> None:
        """Apply `| json` or `| logfmt`. The record was parsed when it was stored, so its fields are labels already.

        Only a path needs work: `| json id="order.id"` copies the stored field `order.id` to the label `id`. Raises
        UnsupportedError for a path to an object, because only its flattened members are stored.
        """
        self._parsers.add(parser.kind)

        # A collected line that was not JSON gets `__error__`, as it would in Loki.
        if parser.kind == "json":
            self._set(ERROR, self._message.json_error)
        for label, path in parser.paths:
            field = ".".join(path)
            if label_name(field) not in self._message.labels and self._message.has_object(field):
                raise UnsupportedError(
                    f"the {parser.kind} path {field!r} to an object", f'name one of its members, as in "{field}.id"'
                )
            self._set(label, self._stored(label_name(field)))

    def _parse_text(self, parser: TextParser) -> None:
        for label, value in parsers_to_extract_stages.stage_of(parser, WHOLE_LINE).fields(self.text).items():
            self._set(label, value)

    def _format(self, template: Template) -> None:
        super()._format(template)
        self._is_formatted |= template != SAME_LINE

    def _rename(self, source: str, label: str) -> None:
        value = self.value(source) or self.value(label)
        self._remove(source)
        self._set(label, value)

    def _stored(self, label: str) -> str:
        """The value of a label in the stored record, given the parsers that have run; "" if it is absent."""
        subject = stored_subject(label, self._parsers)
        return self._message.values_of(subject).get(subject, "")

    def _all_names(self) -> set[str]:
        return {*self.labels, *MESSAGE_LABELS}

    def _set(self, label: str, value: str) -> None:
        self._remove(label)
        if value:
            super()._set(label, value)

    def _remove(self, label: str) -> None:
        super()._remove(label)
        self._message_labels.discard(label)
