"""Evaluates search conditions on a single message in plain Python, and finds the parts of it to highlight.

Facades use it to filter live streams and to highlight results. Nodes scan stored messages by column instead, and use it
only to match alert rules on a few new records. A *term* is a leaf of a condition, and its *subject* is what it tests:
the text, a field, the level, and so on.
"""

import itertools
import json
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property

from common.formats import ansi_colours
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import FieldValue, fields_of
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import (
    Builtin,
    Condition,
    Contains,
    IsNumber,
    LineRegex,
    Pattern,
    Regex,
    Subject,
    Term,
    WildWord,
    compiled,
    ignores_colours,
)
from common.query.error_tracking import classify_record, exception_dimensions
from common.query.error_tracking.kind_details import covering_names
from common.query.grouping.group_by_dimensions import RECORD_KEY
from common.query.labels import host_pod_file_labels
from common.query.labels.host_pod_file_labels import Origin
from common.query.labels.loki_labels import Label, is_in_line, label_of, labels_of
from common.query.levels.log_levels import level_of
from common.query.loki import rebuild_json_lines, restoring_pushed_lines
from common.query.loki.pushed_line_expressions import decode_reading
from common.query.loki.run_pipeline_on_line import JSON_ERROR
from common.query.records import derived_record_values, service_and_host
from common.query.records.original_number_spellings import as_sent
from common.query.values.masking_for_patterns import error_of, form_of, with_error
from common.query.values.text_normalisation import LAYOUT, NOTES, as_text, composed, folded
from common.topics import shown_name

SPANS = 50  # limit on the highlighted matches of one term in one value

_ESCAPE_IN_JSON = json.dumps(ansi_colours.ESCAPE).strip('"')

Span = tuple[int, int]  # start and end, in code points
Normalise = Callable[[str], str]


class DecodedMessage:
    """The text and the topic of a message, and its fields, which are decoded from JSON when they are first needed."""

    def __init__(self, text: str, fields: str, topic: str = "", message_id: str = "") -> None:
        self.id = message_id
        self._text = text
        self._topic = topic
        self._encoded_fields = fields
        self._has_colours = ansi_colours.ESCAPE in text or _ESCAPE_IN_JSON in fields
        self.characters = len(text) + len(fields)
        self._normalised_values: dict[tuple[str, Normalise], _Normalised] = {}
        self._position_converters: dict[Subject, Callable[[int], int]] = {}

    @cached_property
    def level(self) -> str:
        """The normalised level, or ""."""
        return level_of(self._text, self.fields)

    @cached_property
    def labels(self) -> dict[str, str]:
        """The stored fields, the service and the level, as Loki's API names them."""
        return labels_of(self.fields, self.level)

    def label(self, name: str, origin: Origin) -> str:
        """Return the value of a Loki label, or "".

        Labels such as `pod` can also be derived from what our collector stores, here `k8s.pod.name`. `origin` says
        whether to do so, and which of the two values wins.
        """
        stored_value = self.labels.get(name, "")
        if not origin:
            return stored_value
        inputs = host_pod_file_labels.inputs(name, origin, self.fields)
        if not inputs:
            return stored_value
        values: dict[Subject, str] = {}
        for subject in inputs:
            if isinstance(subject, str):
                values[subject] = as_text(self.fields[subject])
            else:
                values[subject] = next(iter(self.values_of(subject).values()), "")
        return host_pod_file_labels.value(name, origin, stored_value, values)

    @cached_property
    def pushed(self) -> restoring_pushed_lines.PushedEntry:
        """What a shipper has pushed through Loki's API. Only a message with the field LAYOUT has that."""
        return restoring_pushed_lines.restore(self.id, self._text, self.fields, self.level)

    def strings_in_line(self, stream_labels: tuple[str, ...]) -> list[str]:
        """The values of the fields that a line filter of LogQL searches."""
        return [text for name, text in self._texts.items() if isinstance(name, str) and is_in_line(name, stream_labels)]

    def json_lines(self, pattern: str) -> list[str]:
        """If the message was collected as a line of JSON, the spellings of that line in which a pattern is searched."""
        if service_and_host.COLLECTOR_HOST not in self.fields:
            return []
        return rebuild_json_lines.spellings(self._text, as_sent(self._encoded_fields), pattern)

    @cached_property
    def rebuilt_line(self) -> str:
        """The text; but if that is the message of a collected JSON line, the usual spelling of that line."""
        if service_and_host.COLLECTOR_HOST not in self.fields:
            return self._text
        return rebuild_json_lines.rebuilt(self._text, as_sent(self._encoded_fields))

    @property
    def json_error(self) -> str:
        """The `__error__` of a collected line that is not a JSON object; otherwise ""."""
        return (
            JSON_ERROR
            if service_and_host.COLLECTOR_HOST in self.fields and not self.rebuilt_line.startswith("{")
            else ""
        )

    def with_text(self, text: str) -> "DecodedMessage":
        return DecodedMessage(text, self._encoded_fields, self._topic, self.id)

    def has_object(self, path: str) -> bool:
        """True if some fields are the members of an object, as `user.id` is of `user`."""
        return any(name.startswith(f"{path}.") for name in self.fields)

    @property
    def form(self) -> str:
        """The form by which patterns group this message."""
        error = error_of(self.fields)
        return with_error(form_of(self._text), error and form_of(error))

    @cached_property
    def kind(self) -> str:
        """Its `@record(kind)`."""
        return classify_record.spelled(self.kind_key)

    @cached_property
    def kind_key(self) -> str:
        return classify_record.key_of(self._text, self.fields)

    def satisfies(self, condition: Condition) -> bool:
        return condition_tree.holds(condition, self.passes)

    def passes(self, term: Term) -> bool:  # noqa: PLR0911 (one for each kind)
        """Check whether the message matches one term, which it does if any value of the term's subject matches."""
        match term:
            # One search in all texts together rules out most words.
            case Contains(Builtin.ANY_TEXT, text) | Regex(Builtin.ANY_TEXT, digits=text) if (
                text and not self._has_colours and text not in self._all_text
            ):
                return False
            case Contains(text=text):
                return any(text in self._folded(value) for value in self._tested_by(term).values())
            case IsNumber():
                return bool(self._fields_with_number(term))
            case LineRegex(Builtin.ANY_TEXT):
                return any(map(term.passes, (self._text, *self.strings_in_line(term.stream_labels))))
            case Regex(Builtin.JSON_LINE, pattern):
                return any(map(term.accepts, self.json_lines(pattern)))
            case Pattern():
                return term.accepts(self._text, error_of(self.fields))
            case _:
                return any(map(term.accepts, self._tested_by(term).values()))

    def matched_by(self, term: Term) -> set[Subject]:
        """Return the places in which a term matches: the text, or the names of fields."""
        if isinstance(term, IsNumber):
            return set(self._fields_with_number(term))
        if isinstance(term, Pattern):
            return {Builtin.TEXT}
        return {subject for subject, value in self._tested_by(term).items() if term.accepts(value)}

    def matches(self, terms: Iterable[Term]) -> Iterator[dict[Subject, list[Span]]]:
        """Yield the spans to highlight for some terms, by the text or field that they lie in. Spans may overlap.

        Each item is a small step of the work, so that the caller can pause between them. An item may be empty.
        """
        is_colourless = not self._has_colours
        for term in terms:
            if term.subject in condition_tree.ERROR_DIMENSIONS:  # A derived value has no place in the message.
                continue
            values = self._tested_by(term)
            if term.subject in service_and_host.FROM_FIELDS.values():
                # For `@service` and the like, the field that has given the value is highlighted as a whole.
                yield self._whole_fields(
                    name for name, value in values.items() if isinstance(name, str) and term.accepts(value)
                )
            elif isinstance(term, IsNumber):
                yield self._whole_fields(self._fields_with_number(term))
            elif isinstance(term, Regex) and term.digits:
                yield self._spans_by_subject(term, values)
            elif isinstance(term, Regex | WildWord):
                for subject, value in values.items():
                    yield from self._expression_spans(term, subject, value)
                    yield {}  # The search that finds no further match is a step, too.
            elif isinstance(term, Contains) and term.subject is Builtin.ANY_TEXT and term.text and is_colourless:
                yield self._word_spans(term)  # This is a faster way for the usual search for a word.
            else:
                yield self._spans_by_subject(term, values)

    def _spans_by_subject(self, term: Term, tested_texts: Mapping[Subject, str]) -> dict[Subject, list[Span]]:
        """Return the (start, end) positions to highlight for a search term, keyed by the text or field that has them.

        `tested_texts` has the texts that the term tests, under the same keys. Those without a match are left out.
        """
        by_subject = {}
        for subject, value in tested_texts.items():
            if spans := self._spans(term, value):
                by_subject[subject] = self._spans_in_stored_value(term, subject, spans)
        return by_subject

    def _expression_spans(
        self, term: Regex | WildWord, subject: Subject, value: str
    ) -> Iterator[dict[Subject, list[Span]]]:
        """Yield each match in one value as a step of its own, because RE2 may read the whole rest to find it."""
        normalised = self._normalised(value, composed if isinstance(term, Regex) else folded)
        for match in itertools.islice(compiled(term.expression).finditer(normalised.text), SPANS):
            start, end = match.span()
            spans = [normalised.source(start, end)] if start < end else []
            yield {subject: self._spans_in_stored_value(term, subject, spans)}

    def _tested_by(self, term: Term) -> dict[Subject, str]:
        """The values of a term's subject, in the form that it accepts."""
        values = self.values_of(term.subject)
        if self._has_colours and ignores_colours(term):
            return {subject: ansi_colours.without_colours(value) for subject, value in values.items()}
        return values

    def _spans_in_stored_value(self, term: Term, subject: Subject, spans: list[Span]) -> list[Span]:
        """Shift (start, end) positions so that they refer to the stored value, which may contain ANSI colour codes.

        Most terms search a value with its colour codes removed, so their `spans` do not count those characters. If
        nothing was removed, the spans are returned unchanged. `subject` names the value: the text, or a field.
        """
        if not (self._has_colours and ignores_colours(term) and subject in self._texts):
            return spans
        if subject not in self._position_converters:
            self._position_converters[subject] = ansi_colours.locator(self._texts[subject])
        stored_position = self._position_converters[subject]
        # `end` is exclusive, so locate the last character instead. A colour code after it then stays outside the span.
        return [(stored_position(start), stored_position(end - 1) + 1) for start, end in spans if start < end]

    def _fields_with_number(self, term: IsNumber) -> list[str]:
        """Return the names of the fields that hold a number which `term` accepts, among the fields that it tests."""
        names = [name for name, value in self.fields.items() if not isinstance(value, str) and term.accepts(str(value))]
        # The term tests either all fields (ANY_TEXT), or the one that it names. `composed` normalises Unicode.
        return [name for name in names if term.subject in (Builtin.ANY_TEXT, composed(name))]

    def _whole_fields(self, names: Iterable[Subject]) -> dict[Subject, list[Span]]:
        return {name: [(0, len(as_text(self.fields[str(name)])))] for name in names}

    def _word_spans(self, word: Contains) -> dict[Subject, list[Span]]:
        """Return the spans at which a word occurs, for the text and for each field that contains it.

        It counts the occurrences in all values at once first, so that it can stop when it has found them all.
        """
        spans: dict[Subject, list[Span]] = {}

        # `_all_text` has all values, case-folded and joined by line breaks.
        remaining = self._all_text.count(word.text)
        for subject, value in self._texts.items():
            # A word with a line break may match across two values, which makes that count unreliable.
            if remaining <= 0 and "\n" not in word.text:
                break
            if value_spans := self._spans(word, value):
                spans[subject] = value_spans
                remaining -= len(value_spans)
        return spans

    def _spans(self, term: Term, value: str) -> list[Span]:
        """Return the spans of a value to highlight for a term: each occurrence of a word, or else the whole value."""
        if isinstance(term, Pattern):  # `@pattern` highlights nothing.
            return []
        if isinstance(term, Regex) and term.digits:  # Its own pattern also covers the characters around the number.
            numbers = re.finditer(f"(?<![0-9]){term.digits}(?![0-9])", value) if term.digits in value else ()
            return [number.span() for number in itertools.islice(numbers, SPANS)]
        if not isinstance(term, Contains) or not term.text:
            return [(0, len(value))] if term.accepts(value) else []
        if term.text not in self._folded(value):
            return []

        # Search in the folded text, and translate each hit back to its position in the original value.
        normalised = self._normalised(value, folded)
        spans: list[Span] = []
        end = 0
        while len(spans) < SPANS:
            start = normalised.text.find(term.text, end)
            if start < 0:
                break
            end = start + len(term.text)
            spans.append(normalised.source(start, end))
        return spans

    def _folded(self, value: str) -> str:
        return value.lower() if value.isascii() else self._normalised(value, folded).text

    def _normalised(self, value: str, normalise: Normalise) -> "_Normalised":
        if (value, normalise) not in self._normalised_values:
            self._normalised_values[value, normalise] = _Normalised(value, normalise)
        return self._normalised_values[value, normalise]

    @cached_property
    def fields(self) -> dict[str, FieldValue]:
        """The stored fields."""
        return fields_of(self._encoded_fields)

    @cached_property
    def _texts(self) -> dict[Subject, str]:
        values: Iterable[tuple[Subject, FieldValue]] = [(Builtin.TEXT, self._text), *self.fields.items()]
        return {name: value for name, value in values if isinstance(value, str) and name not in NOTES}

    @cached_property
    def _all_text(self) -> str:
        """All texts, folded and joined. One search in them rules out most words."""
        texts = self._texts.values()
        return joined.lower() if (joined := "\n".join(texts)).isascii() else "\n".join(map(self._folded, texts))

    def values_of(self, subject: Subject) -> dict[Subject, str]:  # noqa: PLR0911 (one for each kind)
        """Return the values that a term with this subject tests, keyed by the field or built-in that holds each.

        Most subjects have one value or none. ANY_TEXT has the text and every string field.
        """
        match subject:
            case Builtin.TEXT | Builtin.JSON_LINE:
                return {subject: self._text}
            case Builtin.LEVEL:
                return {subject: self.level} if self.level else {}
            case Builtin.TOPIC:
                return {subject: shown_name(self._topic)}
            case Builtin.SERVICE | Builtin.HOST:
                return service_and_host.source_of(subject, self._text, self.fields)
            case Builtin.ANY_TEXT | Builtin.ANY_VALUE:
                return self._texts
            case Builtin.RECORD_KIND:
                _, *wider_names = covering_names(self.kind)  # A filter on a kind also finds its parts.
                return {subject: self.kind, **{f"{RECORD_KEY} {name}": name for name in wider_names}}
            case Builtin() if subject in condition_tree.RECORD_SPELLINGS:
                return dict(
                    derived_record_values.source_of(condition_tree.RECORD_SPELLINGS[subject], self.fields).items()
                )
            case Builtin():
                value = exception_dimensions.part_of(condition_tree.ERROR_DIMENSIONS[subject], self._text, self.fields)
                return {} if value is None else {subject: value}
            case _:
                return self._values_named(subject)

    def _values_named(self, subject: str) -> dict[Subject, str]:
        """Return the value of a LogQL label or of a field, keyed by its name; {} if the message lacks it.

        Several fields can match, because the same name may be stored in different Unicode normal forms.
        """
        if label := label_of(subject):
            value = self._label_value(label)
            return {subject: value} if value else {}
        if self._encoded_fields.isascii() and "\\u" not in self._encoded_fields:  # Each name has one composition.
            return {subject: as_text(self.fields[subject])} if subject in self.fields else {}
        return {name: as_text(value) for name, value in self.fields.items() if composed(name) == subject}

    def _label_value(self, label: Label) -> str | None:
        """Return the value of a LogQL label for this message, trying the label's fallbacks in order."""
        # A message pushed through Loki's API can restore its original line, and `reading` says what to take from that.
        if label.reading and LAYOUT in self.fields:
            return decode_reading(label.reading).of_entry(self.pushed)

        # The label asks for the original JSON line of a collected record, or for the error that `| json` would give.
        if label.reads_rebuilt_line:
            return self.json_error if label.or_text == "error" else self.rebuilt_line
        value = self.label(label.name, label.origin) or self.label(label.or_label, label.origin)
        if value or not label.or_text:
            return value

        # The last fallback is the text, or the message inside it if it begins like a wrapper.
        if label.wrapper_start is not None and self._text.startswith(label.wrapper_start):
            inner_text, _ = unwrapped(self._text)
            return inner_text
        return self._text


class _Normalised:
    """A value in the form in which terms search it."""

    def __init__(self, value: str, normalise: Normalise) -> None:
        self._value, self._normalise = value, normalise
        self.text = normalise(value)

    def source(self, start: int, end: int) -> Span:
        """The part of the value from which a part of `text` comes."""
        if self._value.isascii() or self.text == self._value:
            return start, end
        return self._letters[start][0], self._letters[end - 1][1]

    @cached_property
    def _letters(self) -> list[Span]:
        """For each character of the normalised `text`, the span of the original letter that it comes from.

        A letter includes its accents. It may give several characters, as "ß" gives "ss", which then have the same span.
        """
        value = self._value
        starts = [index for index, character in enumerate(value) if not (index and _joins_previous(character))]
        letters = itertools.pairwise([*starts, len(value)])
        return [(start, end) for start, end in letters for _ in self._normalise(value[start:end])]


def _joins_previous(character: str) -> bool:
    """True for an accent, and for the vowel or final consonant of a decomposed Korean syllable."""
    return unicodedata.category(character)[0] == "M" or "\u1160" <= character <= "\u11ff"


def merged(spans: Iterable[Span]) -> list[Span]:
    """Merge overlapping and adjacent spans, and return the result in ascending order."""
    result: list[Span] = []
    for start, end in sorted(spans):
        if result and start <= result[-1][1]:
            result[-1] = (result[-1][0], max(end, result[-1][1]))
        else:
            result.append((start, end))
    return result
