"""Derives cheap prefilters for LogQL filters: words that a stored record must contain if its line can match.

Restoring the original line of a record is slow, but indexes and columns find words quickly. A restored line is pieced
together from the record's text, its fields, its hidden notes and its timestamp (a *clock*). So any part of a searched
text that cannot span two such pieces must be inside one stored value.

The conditions here may match too much, but never too little. EVERYTHING means that nothing can be ruled out.
"""

import functools
import re

from common.query.conditions import required_substrings
from common.query.conditions.condition_tree import (
    EVERYTHING,
    And,
    Builtin,
    Condition,
    Contains,
    OneOf,
    Or,
    Regex,
    Term,
    terms,
)
from common.query.conditions.required_substrings import Words
from common.query.labels.loki_labels import DEFAULTS, DETECTED_LEVEL, NO_NAME, Label
from common.query.loki import filters_to_conditions, rebuild_line_timestamps
from common.query.loki.logql_syntax_tree import LabelFormat, LabelMatcher, LineFilter, PipelineStage, changes_line
from common.query.loki.pushed_line_expressions import Asked, PushReading, decode_reading
from common.query.loki.rebuild_json_lines import MESSAGE_NAMES
from common.query.loki.run_pipeline_on_line import ERROR_LABELS
from common.query.values.text_normalisation import EXTRACTED

MOST_WORDS = 48
WORDS_OF_TEXT = 3  # the longest ones
SHORTEST_WORD = 2

# Only ASCII, because folding may join other characters. Excluded are $ and quotes, which a layout encodes, and the
# punctuation of JSON, which may end a value.
_INSIDE_VALUE = re.compile(r"[!#%&(-+\--9;-Z^-z|~]+")
# A value ends only at such punctuation, so words with blanks between them belong to the same one.
_PHRASE = re.compile(f"{_INSIDE_VALUE.pattern}(?: {_INSIDE_VALUE.pattern})*")
_NEVER_ESCAPED = re.compile("[A-Za-z0-9]+")
_HAS_UNICODE_ESCAPE = Contains(Builtin.ANY_VALUE, "\\u")  # any character may be written as \u0041


@functools.lru_cache(maxsize=256)
def for_term(term: Term, label: Label) -> Condition:
    """Return a cheap condition that a record from Loki's push API must meet in order to match a term on `label`.

    The label's *reading* is a question about the record's original line, which is slow to restore. Words can be
    required only if it asks whether the line passes some filters, or asks for a label that no stage changes. Otherwise
    the result is EVERYTHING, which rules nothing out.
    """
    reading = decode_reading(label.reading)
    condition: Condition = EVERYTHING
    if reading.asked is Asked.PASSES:
        condition = _prefilter_for_stages(reading.stages)
    elif isinstance(term, OneOf) and not reading.stages:
        condition = _any_of([_prefilter_for_value(reading.label, value) for value in term.values])
    return _limited(condition)


@functools.lru_cache(maxsize=256)
def for_line_filter(line_filter: LineFilter) -> Condition:
    """Return a prefilter that a pushed record must pass if its line contains one of a filter's values."""
    return _limited(_prefilter_for_line_filter(line_filter))


@functools.lru_cache(maxsize=256)
def for_json_line(term: Term, fields: tuple[str, ...]) -> Condition:
    """Return a cheap condition that a record must meet if its original JSON line matches a term, such as a regex.

    That line is not stored, and rebuilding it is slow. So this requires the term's literal words to occur in the stored
    values. `fields` are the names that such a record may have. Words that occur in these names are not required,
    because they may match a key of the JSON instead of a value.
    """
    keys = " ".join((*fields, *MESSAGE_NAMES)).lower()

    def of_words(required: Words | str) -> Condition:
        """Translate the words that the term requires, an and/or tree, into a condition on the stored values."""
        if not isinstance(required, str):
            operands = [of_words(item) for item in required.items]
            return And(tuple(operands)) if required.needs_all else _any_of(operands)

        # Require the longest pieces that JSON never escapes, except those that may be in a key or a Unicode escape.
        pieces = (_without_escape_letter(required, piece) for piece in _NEVER_ESCAPED.finditer(required))
        in_values = sorted((word for word in pieces if word not in keys and "u00" not in word), key=len, reverse=True)
        return And(tuple(Contains(Builtin.ANY_VALUE, word) for word in in_values[:WORDS_OF_TEXT]))

    return _limited(of_words(required_substrings.required_by(term)))


def _limited(condition: Condition) -> Condition:
    return condition if sum(1 for _ in terms(condition)) <= MOST_WORDS else EVERYTHING


def _prefilter_for_stages(stages: tuple[PipelineStage, ...]) -> Condition:
    """Return a cheap condition that a stored record must meet if its line passes the filters of a LogQL pipeline.

    For `|= "timeout" | user="alice"`, the record must contain "timeout" and normally "alice". Only line filters that
    are not negated, and label filters with `=`, require any words. EVERYTHING is the condition that rules nothing out.
    """
    conditions = []
    for stage in stages:
        if changes_line(stage) or isinstance(stage, LabelFormat):  # later filters may see what was never stored
            break
        if isinstance(stage, LineFilter) and not stage.is_negated:
            conditions.append(_prefilter_for_line_filter(stage))
        elif isinstance(stage, LabelMatcher) and stage.operator == "=":
            # A line with a Unicode escape may spell the value differently, so it cannot be ruled out.
            conditions.append(_any_of([_prefilter_for_value(stage.label, stage.value), _HAS_UNICODE_ESCAPE]))
    return And(tuple(condition for condition in conditions if condition != EVERYTHING))


def _prefilter_for_line_filter(line_filter: LineFilter) -> Condition:
    """Return a cheap condition that a record must meet if its line passes a filter such as `|= "disk" or "memory"`."""
    if not line_filter.is_regex:
        return _any_of([_prefilter_for_text(value) for value in line_filter.values])
    expressions = filters_to_conditions.line_expressions(line_filter)
    required_words = (required_substrings.required_by(Regex(Builtin.TEXT, expression)) for expression in expressions)
    return _any_of([_prefilter_for_words(words) for words in required_words])


def _prefilter_for_words(required: Words | str) -> Condition:
    """Return a cheap condition that a record must meet if its line has the words that a regular expression needs.

    `required` is one word, or a group of requirements of which either all or at least one must hold. For example, `disk
    (full|gone)` needs "disk", and "full" or "gone".
    """
    if isinstance(required, str):
        return _prefilter_for_text(required)
    operands = [_prefilter_for_words(item) for item in required.items]
    if required.needs_all:
        return And(tuple(operand for operand in operands if operand != EVERYTHING))
    return _any_of(operands)


def _prefilter_for_text(text: str) -> Condition:
    """Return a cheap condition that a record must meet if its original line contains `text`.

    The line is not stored whole, but as separate values. So `text` is cut at the punctuation where one value could end
    and the next begin, and the longest pieces must each occur in some value. For `"order":"failed"`, these are "order"
    and "failed".
    """
    pieces = []
    for match in _PHRASE.finditer(text):
        phrase = _trim_unreliable_letters(text, match)

        # A phrase is normally required as a whole. It is split into words if it may be a timestamp, which is tested
        # word by word, or if its first word is so short that it may be the end of an escape.
        words = phrase.lower().split(" ")
        may_be_timestamp = all(rebuild_line_timestamps.may_be_in_time(word) for word in words)
        if may_be_timestamp or len(words[0]) < SHORTEST_WORD:
            pieces += words
        else:
            pieces.append(phrase)
    return _require_longest_pieces(pieces)


def _trim_unreliable_letters(text: str, phrase_match: re.Match[str]) -> str:
    r"""Return a phrase of the searched `text`, without a first or last letter that may be stored differently.

    The first letter may be the end of an escape, like the n of `\n`, which is stored as a line break. The last letter
    may be followed by a combining accent, and an index stores "e" and its accent as one letter, "é".
    """
    phrase = _without_escape_letter(text, phrase_match)
    end = phrase_match.end()
    may_take_accent = end == len(text) or not text[end].isascii()
    if may_take_accent and phrase[-1:].isalpha():
        return phrase[:-1]
    return phrase


def _without_escape_letter(text: str, piece: re.Match[str]) -> str:
    """Return a piece of `text` without a leading n, r or t that may be the end of an escape.

    The stored value has a line break or a tab there. At the very start of `text`, the backslash may be in the line just
    before the match, so "timeout" gives "imeout".
    """
    may_follow_backslash = piece.start() == 0 or text[piece.start() - 1] == "\\"
    return piece[0][1:] if may_follow_backslash and piece[0][0] in "nrtNRT" else piece[0]


def _prefilter_for_value(label: str, value: str) -> Condition:
    """Return a cheap condition that a stored record must meet if its label has this value.

    For the value `/api/orders`, the record must contain "api" and "orders". The result is EVERYTHING, which rules
    nothing out, if the value may be computed instead of stored, like that of `detected_level`. The same applies to a
    value with non-ASCII characters, because the line may have escaped them.
    """
    is_derived = label.removesuffix(EXTRACTED) in (DETECTED_LEVEL, *ERROR_LABELS) or value == DEFAULTS.get(label)
    if is_derived or not value.isascii():
        return EVERYTHING
    return _require_longest_pieces([_without_escape_letter(value, piece) for piece in _NEVER_ESCAPED.finditer(value)])


def _require_longest_pieces(pieces: list[str]) -> Condition:
    """Require each of the WORDS_OF_TEXT longest pieces somewhere in a record. If all are too short, require nothing."""
    longest = sorted(dict.fromkeys(map(str.lower, pieces)), key=len, reverse=True)[:WORDS_OF_TEXT]
    return And(tuple(_anywhere(word) for word in longest if len(word) >= SHORTEST_WORD))


def _anywhere(word: str) -> Condition:
    """Return the condition that a word is in some stored value, or may be part of the line's timestamp."""
    stored = Contains(Builtin.ANY_VALUE, word)
    if not rebuild_line_timestamps.may_be_in_time(word):
        return stored
    in_clock = Label(NO_NAME, reading=PushReading(Asked.IN_CLOCK, word).encoded())
    return Or((stored, Contains(in_clock.subject, "")))


def _any_of(operands: list[Condition]) -> Condition:
    return EVERYTHING if EVERYTHING in operands else Or(tuple(operands))
