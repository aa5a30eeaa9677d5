"""Uses the index of a part of a file to skip rows and columns that cannot match. It never skips a possible match.

A *term* is a leaf of a search's condition, and its *subject* is what it tests: a field, the text, the level, and so on.
Each `may_…` function returns False only if the index proves that nothing matches. True promises nothing.

The index lists the values of each field that has few. For other columns it has the *normalised texts*, which are the
distinct values with "0" for each number and id, and filters that tell which numbers and ids are absent.
"""

import functools
import re
from collections.abc import Callable, Iterable
from typing import TypeVar

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from common.formats.ansi_colours import without_colours
from common.protocol.search import Search
from common.query.arrow.columns import constant
from common.query.conditions import condition_tree, required_substrings
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.required_substrings import Words
from common.query.labels.loki_labels import Label, label_of
from common.query.loki import prefilters as loki_required
from common.query.protocol.search import condition_of
from common.query.records.derived_record_values import ValueSource, sources_among
from common.query.records.service_and_host import is_denial, name_in
from common.query.values import number_and_unit_parsing
from common.query.values.text_normalisation import LAYOUT, composed, folded
from common.topics import shown_name
from nodes.query.evaluation import apply_search_to_batch, derived_record_values
from nodes.query.evaluation.filters import Evaluator, is_cheap
from nodes.query.shortcut_hooks import once_per_object, shortcut_for
from nodes.query.shortcuts.index_lookups import (
    derived_value_fields,
    logql_label_fields,
    loki_push_label_fields,
    pruning_by_column_type,
    service_and_host_fields,
)
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import FIELD, OVERFLOW_COLUMN, TEXT_COLUMN, PartIndex

PYTHON_VALUES = 32  # A term is tested on the listed values of a field only if they are at most so many.

KeyT = TypeVar("KeyT")
T = TypeVar("T")

_DIGITS = re.compile("[0-9]+")
_IN_NUMBER_OR_BOOLEAN = re.compile("[-+.0-9e]+|[true]+|[false]+")


@shortcut_for(apply_search_to_batch.may_match)
def _skip_part(search: Search, part: PartIndex) -> bool | None:
    return None if _pruner_for(search)(part) else False


@shortcut_for(Evaluator.evaluate)
def _skip_condition(
    evaluator: Evaluator, condition: condition_tree.Condition, wanted: pa.Array | None = None
) -> pa.Array | None:
    """Decide a condition from the index: all false if no message can meet it, all true if every one passes a term.

    Return None if the rows must be tested.
    """
    part = evaluator.index
    if not part or (wanted is not None and not wanted.true_count):
        return None
    if not may_match(condition, part):
        return constant(len(evaluator.batch), value=False)
    if isinstance(condition, condition_tree.Term) and all_pass(condition, part):
        return constant(len(evaluator.batch), value=True)
    return None


@shortcut_for(Evaluator.may_pass_in)
def _skip_column(evaluator: Evaluator, term: condition_tree.Term, column: str) -> bool | None:
    return False if evaluator.index and column not in columns_for(term, evaluator.index) else None


@shortcut_for(Evaluator.may_pass_other_types)
def _skip_types(_evaluator: Evaluator, term: condition_tree.Term) -> bool | None:
    """Most words can occur only in strings, so the column with the types need not be read."""
    is_word = isinstance(term, condition_tree.Contains) and term.text and not _IN_NUMBER_OR_BOOLEAN.fullmatch(term.text)
    return False if is_word else None


@shortcut_for(Evaluator.may_have_colours)
@once_per_object
def _skip_colours(evaluator: Evaluator) -> bool | None:
    part = evaluator.batch.index
    return False if part and not any(map(part.may_have_colours, part.entry.text_columns)) else None


@shortcut_for(derived_record_values.sources_of)
def _sources_from_index(batch: Batch, spelling: str) -> tuple[ValueSource, ...] | None:
    """Return the fields that may give a value such as "@record(status)", or None if no index lists all fields."""
    return derived_value_fields.sources_in(batch.index, spelling) if batch.index else None


@functools.lru_cache(maxsize=256)
def _pruner_for(search: Search) -> Callable[[PartIndex], bool]:
    return pruner_of(condition_of(search) if apply_search_to_batch.uses_indexes(search) else condition_tree.EVERYTHING)


def _once_per_part(function: Callable[[KeyT, PartIndex], T]) -> Callable[[KeyT, PartIndex], T]:
    """Cache a function's results on the part, because planning a portion and filtering it ask the same questions."""

    @functools.wraps(function)
    def cached(key: KeyT, part: PartIndex) -> T:
        result: T | None = part.verdicts.get((function, key))
        if result is None:
            result = part.verdicts[function, key] = function(key, part)
        return result

    return cached


def may_match(condition: condition_tree.Condition, part: PartIndex) -> bool:
    """False if no message of a part meets a condition."""
    return pruner_of(condition)(part)


@functools.lru_cache(maxsize=1_024)
def pruner_of(condition: condition_tree.Condition) -> Callable[[PartIndex], bool]:
    """Compile a condition into a function that returns False for a part in which no message can meet it.

    A scan calls that function for each part, so the condition's tree is taken apart only once.
    """
    match condition:
        case condition_tree.And((operand,)) | condition_tree.Or((operand,)):
            return pruner_of(operand)
        case condition_tree.And(operands):
            return functools.partial(_all_allow, tuple(map(pruner_of, operands)))
        case condition_tree.Or(operands):
            return functools.partial(_any_allows, tuple(map(pruner_of, operands)))
        case condition_tree.Not(operand):
            return lambda part: not all_match(operand, part)
    return functools.partial(may_pass, condition)


def _all_allow(pruners: Iterable[Callable[[PartIndex], bool]], part: PartIndex) -> bool:
    for allows in pruners:  # noqa: SIM110 (twice as fast as a generator)
        if not allows(part):
            return False
    return True


def _any_allows(pruners: Iterable[Callable[[PartIndex], bool]], part: PartIndex) -> bool:
    for allows in pruners:  # noqa: SIM110
        if allows(part):
            return True
    return False


def all_match(condition: condition_tree.Condition, part: PartIndex) -> bool:
    """True if the index shows that every message of a part meets a condition. False promises nothing."""
    match condition:
        case condition_tree.And(operands):
            return all(all_match(operand, part) for operand in operands)
        case condition_tree.Or(operands):
            return any(all_match(operand, part) for operand in operands)
        case condition_tree.Not(operand):
            return not may_match(operand, part)
        # This is `field=*`, which asks only whether the field is present.
        case condition_tree.Contains(str(field), "") if not label_of(field):
            return part.has_everywhere(field)
    return all_pass(condition, part)


def all_pass(term: condition_tree.Term, part: PartIndex) -> bool:
    """True if the index shows that every message of a part passes a term, as when all are from the wanted service."""
    subject = term.subject
    if isinstance(term, condition_tree.IsNumber) or not is_cheap(term):  # the index does not know the types of values
        return False
    if label := label_of(subject):
        return _all_pass_label(term, label, part)
    if isinstance(subject, str):
        # A name that has several Unicode compositions may stand for more than one field.
        values = _values_everywhere(subject, part) if subject.isascii() else []
        return bool(values) and all(map(term.passes, values))
    if subject in (Builtin.SERVICE, Builtin.HOST) and (fields := service_and_host_fields.fields_in(part, subject)):
        field = fields[0]  # It overrules the others, provided that it gives each message a name.
        names = [name_in(field, value) for value in _values_everywhere(field, part)]
        return bool(names) and all(name and not is_denial(field, name) and term.passes(name) for name in names)

    # For a value such as `@record(status)`, the first source field must give every message a value that passes.
    if subject in condition_tree.RECORD_SPELLINGS and (
        sources := derived_value_fields.sources_in(part, condition_tree.RECORD_SPELLINGS[subject])
    ):
        given = derived_value_fields.listed_values(part, sources[0]) or ()
        return derived_value_fields.covers_all_rows(part, sources[0]) and all(map(_test_of(term), filter(None, given)))
    return False


def _all_pass_label(term: condition_tree.Term, label: Label, part: PartIndex) -> bool:
    """True if one field gives each message this label, and all its values pass."""
    if not (field := loki_push_label_fields.only_source(part, label)):
        return False
    known = part.values(field)

    # Test the listed values in Python only if they are few, or if the term merely asks whether the label is present.
    is_quick = len(known.values) <= PYTHON_VALUES or term == condition_tree.Contains(term.subject, "")
    return known.is_complete and is_quick and all(value and term.passes(value) for value in known.values)


def _values_everywhere(field: str, part: PartIndex) -> list[str]:
    """All values of a field, if each message has it and they are few; otherwise none."""
    values = part.few_values(field, PYTHON_VALUES)
    return values if values and part.has_everywhere(field) else []


@_once_per_part
def may_pass(term: condition_tree.Term, part: PartIndex) -> bool:  # noqa: PLR0911 (one for each kind of subject)
    """False if no message of a part passes a term."""
    subject = term.subject
    if isinstance(term, condition_tree.IsNumber):
        return bool(columns_for(term, part))

    # The parts of an error are parsed from the messages at query time, so the index knows nothing about them.
    if subject in condition_tree.ERROR_DIMENSIONS:
        return True
    if subject is Builtin.JSON_LINE:
        # A regular expression on the original JSON line requires some words, which must be in the stored values unless
        # they are in a field's name. That needs the names of all fields.
        fields = logql_label_fields.fields_in(part)
        return fields is None or may_match(loki_required.for_json_line(term, tuple(fields)), part)
    if label := label_of(subject):
        return _may_pass_label(term, label, part)
    if isinstance(subject, str):
        return may_pass_field(term, subject, part)
    if subject in (Builtin.SERVICE, Builtin.HOST):
        return _may_pass_service_or_host(term, part)
    if subject in condition_tree.RECORD_SPELLINGS:
        return _derived_value_may_pass(term, part)
    if subject in (Builtin.LEVEL, Builtin.TOPIC):
        values = part.levels() if subject is Builtin.LEVEL else [shown_name(part.topic)]
        return not is_cheap(term) or any(map(term.accepts, values))
    return bool(columns_for(term, part))  # The term tests the text, or all texts.


def _derived_value_may_pass(term: condition_tree.Term, part: PartIndex) -> bool:
    """Return False if the index proves that no message of a part passes a term on a value like `@record(status)`.

    Such a value is derived from one of several fields, its *sources*, because programs name the same thing differently.
    """
    spelling = condition_tree.RECORD_SPELLINGS[term.subject]
    sources = derived_value_fields.sources_in(part, spelling)
    if sources is None:  # The index lists only the names of the fields that have a column of their own.
        if _overflow_source_may_pass(term, part):
            return True
        sources = sources_among(spelling, part.entry.fields)
    return any(_source_may_pass(term, source, part) for source in sources)


def _overflow_source_may_pass(term: condition_tree.Term, part: PartIndex) -> bool:
    """Return False if the index proves that no field without a column (the overflow) supplies a value for a term.

    The names of those fields are unknown, so only an equality can be ruled out, if the overflow lacks its text.
    """
    if term.subject is Builtin.STATUS:  # Whether a status counts may depend on an HTTP method in the overflow.
        return True
    if term.subject in (Builtin.ROUTE, Builtin.BROWSER):  # These are rewritten, so no field need contain their text.
        return True
    if not isinstance(term, condition_tree.Equals):
        return True
    return may_pass_column(condition_tree.Contains(term.subject, term.text), OVERFLOW_COLUMN, part)


def _source_may_pass(term: condition_tree.Term, source: ValueSource, part: PartIndex) -> bool:
    """Return False if the index proves that one field cannot supply a value that passes a term.

    The term tests a derived value such as `@record(status)`, and `source` is a field from which that may come. With
    `source.is_piece`, the value is only a piece of the field's text, so it can equal "500" only if the field contains
    "500".
    """
    # If the index lists all values of the field, test what each one gives. Those that give nothing are skipped.
    if is_cheap(term) and (values := derived_value_fields.listed_values(part, source)) is not None:
        return any(map(_test_of(term), filter(None, values)))
    if source.rewrites:  # The field need not contain the value.
        return True
    if not source.is_piece:  # The value is that of the field, so whatever rules out the field's values applies.
        return may_pass_field(replace(term, subject=source.field), source.field, part)
    if isinstance(term, condition_tree.Equals):
        return may_pass_field(condition_tree.Contains(source.field, term.text), source.field, part)
    return True


def _may_pass_service_or_host(term: condition_tree.Term, part: PartIndex) -> bool:
    """False if neither the fields nor the texts of a part give a name that passes a term."""
    if any(_may_name(term, field, part) for field in service_and_host_fields.fields_in(part, term.subject)):
        return True
    if not service_and_host_fields.needs_texts(part, term.subject):
        return False
    # A name that comes from a text is a piece of that text. For other terms than equality, any text may do.
    name = term.text if isinstance(term, condition_tree.Equals) else ""
    return may_pass(condition_tree.Contains(Builtin.TEXT, name), part)


@_once_per_part
def columns_for(term: condition_tree.Term, part: PartIndex) -> list[str]:
    """Return the columns of a part in which a term on the text, on all texts, or on a number may match."""
    if isinstance(term, condition_tree.IsNumber):
        return _columns_with_number(term, part)
    columns = [TEXT_COLUMN] if term.subject is Builtin.TEXT else part.entry.text_columns
    if isinstance(term, condition_tree.Regex) and (digits := term.digits):
        columns = part.columns_with_number(columns, digits)
        columns = columns and part.candidates_for_word(columns, digits)
    elif isinstance(term, condition_tree.Contains):  # For a plain word, this quick test already rules out most columns.
        columns = part.candidates_for_word(columns, term.text)

        # ANY_VALUE also searches numbers and booleans, so add their columns if the word could occur in one.
        if term.subject is Builtin.ANY_VALUE and _IN_NUMBER_OR_BOOLEAN.fullmatch(term.text):
            columns += [FIELD + name for name in part.entry.fields if FIELD + name not in part.entry.text_columns]
    return [column for column in columns if may_pass_column(term, column, part)]


def _may_pass_label(term: condition_tree.Term, label: Label, part: PartIndex) -> bool:
    """Return False if the index shows that no message passes a term on a LogQL label, pushed through Loki or not."""
    # Only records that were pushed through Loki's API have a LAYOUT, and only for them does the `reading` define the
    # label. Without either, the label is just a stored field.
    if not label.reading or part.lacks(LAYOUT):
        return _may_pass_stored_label(term, label, part)
    if loki_push_label_fields.may_have_value(part, label) and may_match(loki_required.for_term(term, label), part):
        # The required words occur somewhere in the part, but that proves little: a proxy's texts may name every
        # service. So if the fields that hold the label are known, check those too.
        known = None if label.or_text else loki_push_label_fields.sources_in(part, label)
        return known is None or _may_pass_sources(term, label, known, part)

    # No pushed record can match, but the part may also have other records.
    return not part.has_everywhere(LAYOUT) and _may_pass_stored_label(term, label, part)


def _may_pass_stored_label(term: condition_tree.Term, label: Label, part: PartIndex) -> bool:
    """Return False if no stored field that may give a LogQL label its value passes a term."""
    # The index cannot judge a label whose value is not stored as such: a message inside a wrapper, which is stored with
    # escapes, or a JSON line that is rebuilt from several fields.
    if label.wrapper_start is not None or label.reads_rebuilt_line:
        return True
    if (known := logql_label_fields.sources_in(part, label)) is not None:
        return _may_pass_sources(term, label, known, part)

    # The index does not list all fields. A label that is derived from a record's origin may then be anything. For any
    # other, check the known source fields, and the overflow that holds the rest.
    if label.origin:
        return True
    in_columns = _may_pass_sources(term, label, label.sources(part.entry.fields), part)
    return in_columns or may_pass_column(term, OVERFLOW_COLUMN, part)


def _may_pass_sources(
    term: condition_tree.Term, label: Label, subjects: Iterable[condition_tree.Subject], part: PartIndex
) -> bool:
    """False if neither the default of a label nor a value of some of its sources passes a term."""
    if label.default and (not is_cheap(term) or term.accepts(label.default)):
        return True
    return any(may_pass(replace(term, subject=subject), part) for subject in subjects)


def _may_name(term: condition_tree.Term, field: str, part: PartIndex) -> bool:
    """Return False if no service or host that a field names in a part passes a term.

    The name may be only a piece of the field's value, which `name_in` extracts.
    """
    if field not in part.entry.fields or not is_cheap(term):
        return True

    # The list is empty unless the index has all values of the field, and they are few.
    if values := part.few_values(field, PYTHON_VALUES):
        names = (name_in(field, value) for value in values)
        return any(name is not None and term.passes(name) for name in names)
    if isinstance(term, condition_tree.Equals):  # The name is a piece of the field's value.
        return may_pass_field(condition_tree.Contains(field, term.text), field, part)
    return True


@functools.lru_cache(maxsize=64)
def _test_of(term: condition_tree.Term) -> Callable[[str], bool]:
    """`term.accepts` with a cache, because most parts have the same few values."""
    return functools.lru_cache(maxsize=2 * PYTHON_VALUES)(term.accepts)


def may_pass_field(term: condition_tree.Term, name: str, part: PartIndex) -> bool:
    """False if no value of a field passes a term."""
    # A name with accents may be stored in another Unicode composition, under which the index lists it.
    if not name.isascii():
        return True
    if name not in part.entry.fields:
        return not part.lacks(name) and may_pass_column(term, OVERFLOW_COLUMN, part)
    # The column's type or its bounds often rule out these terms, without loading its values. That matters because each
    # `name=value` also searches arrays, by a HasElement term.
    if isinstance(term, condition_tree.HasElement | condition_tree.Compare) and not pruning_by_column_type.may_pass(
        term, FIELD + name, part
    ):
        return False
    if is_cheap(term) and (values := part.few_values(name, PYTHON_VALUES)):
        plain = map(without_colours, values) if part.may_have_colours(FIELD + name) else ()
        # Test the values both with and without their colour codes, because the term may stand for one on a LogQL label.
        return any(map(_test_of(term), (*values, *plain)))
    return may_pass_column(term, FIELD + name, part)


def may_pass_column(term: condition_tree.Term, column: str, part: PartIndex) -> bool:
    """False if the index shows that no value of a column passes a term."""
    if isinstance(term, condition_tree.OneOf):
        return _may_be_one_of(term, column, part)
    if isinstance(term, condition_tree.ParsingTerm) and not pruning_by_column_type.may_pass(term, column, part):
        return False

    if (digits := whole_number_in(term)) and part.rows_with_number(column, digits) == []:
        return False

    # A match must contain certain words. Check that the column has them, then that one text has them all together, and
    # then that a whole value can match.
    required = required_substrings.required_by(term)
    if not _holds(required, functools.partial(part.may_contain, column)):
        return False
    if column == TEXT_COLUMN and not _may_occur_in_one_text(required, part):
        return False
    return _may_have_value(term, required, column, part)


@functools.lru_cache(maxsize=1_024)
def whole_number_in(term: condition_tree.Term) -> str:
    """Return digits that each value which passes a term has with no other digit next to them, or ""."""
    match term:
        case condition_tree.Regex():
            return term.digits
        case condition_tree.Equals():
            return max(_DIGITS.findall(term.text), key=len, default="")
    return ""


def _may_be_one_of(term: condition_tree.OneOf, column: str, part: PartIndex) -> bool:
    """Return False if the index shows that a column has none of a term's values."""
    if column.startswith(FIELD) and (known := part.values(column.removeprefix(FIELD))).is_complete:
        return not set(term.values).isdisjoint(known.values)

    # Without a complete list of the column's values, ask the index about each wanted value, unless they are too many.
    equalities = (condition_tree.Equals(term.subject, folded(value)) for value in term.values)
    return len(term.values) > required_substrings.MOST_WORDS or any(
        may_pass_column(equal, column, part) for equal in equalities
    )


def _may_have_value(term: condition_tree.Term, required: Words, column: str, part: PartIndex) -> bool:
    """Return False if the index shows that no whole value of a column can pass a term.

    An equality is looked up directly. For any other term, the `required` words must occur in the field's listed values,
    which are joined into one case-folded byte string. None means that there is no such list to check.
    """
    if isinstance(term, condition_tree.Equals):
        return part.may_equal(column, term.text)
    values = part.folded_values(column.removeprefix(FIELD)) if column.startswith(FIELD) and required.items else None
    return values is None or _holds(required, lambda word: word.encode() in values)


def _columns_with_number(term: condition_tree.IsNumber, part: PartIndex) -> list[str]:
    """Return the columns that may hold a term's number: those of fields, and the shared overflow column."""
    entry = part.entry
    names = (name for name in entry.fields if term.subject is Builtin.ANY_TEXT or term.subject == composed(name))
    columns = [FIELD + name for name in names]
    if entry.may_have_overflow:
        columns.append(OVERFLOW_COLUMN)

    possible = []
    for spelling in dict.fromkeys(term.spellings):
        equality = condition_tree.Equals(term.subject, spelling)
        listed = part.columns_with_number(columns, whole_number_in(equality))
        in_bounds = [column for column in listed if _may_be_within(term, entry.number_bounds.get(column))]
        candidates = in_bounds and part.candidates_for_number(in_bounds, spelling)
        possible += [column for column in candidates if may_pass_column(equality, column, part)]
    return possible


def _may_be_within(term: condition_tree.IsNumber, bounds: tuple[float, float] | None) -> bool:
    if not bounds:
        return True
    lowest, highest = bounds
    return any(
        number is None or lowest <= number <= highest for number in map(number_and_unit_parsing.number, term.spellings)
    )


def _may_occur_in_one_text(required: Words, part: PartIndex) -> bool:
    """Return False if the index proves that no single text of a part has the required words together.

    This rules out more than a test of each word alone, because each may occur in a different text.
    """
    if len(list(required)) <= 1 or part.normalised_texts(TEXT_COLUMN) is None:
        return True
    return bool(normalised_may_contain_words(required, part).true_count)


@_once_per_part
def normalised_may_contain_words(required: Words | str, part: PartIndex) -> pa.Array:
    """Return, for each distinct normalised text of a part, whether its messages may contain the required words.

    A normalised text is in lower case, with "0" for each number and id. `required` is one word, or a tree of words of
    which all or any are needed.
    """
    if isinstance(required, str):
        return part.normalised_may_contain(required)

    # With no words, "all of them" holds for every text, and "any of them" for none.
    if not required.items:
        return pa.repeat(pa.scalar(required.needs_all, pa.bool_()), len(part.distinct_normalised()))
    masks = (normalised_may_contain_words(item, part) for item in required.items)
    return functools.reduce(pc.and_ if required.needs_all else pc.or_, masks)


def _holds(required: Words | str, has: Callable[[str], bool]) -> bool:
    if isinstance(required, str):
        return has(required)
    return (all if required.needs_all else any)(_holds(item, has) for item in required.items)
