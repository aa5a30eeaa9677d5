"""Computes the error dimensions, such as `@error(type)`, for a whole batch; see `exception_dimensions`.

Parsing a stack trace in Python is slow, so only the *suspects* are parsed. These are the messages with a *clue*, a
cheap sign of an error such as the word "exception" or a line break. A *form* is a text with its variable parts masked.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import Any, TypeVar

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import compact, constant, only, without_unused
from common.query.error_tracking import exception_dimensions, root_cause_exception, sentry_fields
from common.query.error_tracking.exception_dimensions import ErrorFeatures
from common.query.error_tracking.exceptions import prefilter, sentry_events
from common.query.grouping.group_by_dimensions import ERROR_PARTS
from common.query.values.text_normalisation import FAILED_UNIT
from nodes.query.evaluation import masked_message_patterns
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch

T = TypeVar("T")

# Python searches so few texts in less time than Arrow takes to compile the expression.
FEW_TEXTS = 100
FEW_BYTES = 2_000


def part(batch: Batch, dimension: str, mask: pa.Array) -> pa.Array:
    """Return one part of each selected message's error, as a dictionary array.

    `dimension` is one of ERROR_PARTS. For example, `@error(type)` gives "ValueError" for a Python traceback of that
    type.
    """
    read = functools.partial(exception_dimensions.part_of, dimension)

    # A type or a frame is a name from the program's code, so traces that differ only in numbers can share one result.
    # An error's message quotes values such as ids, so it must not be shared. The last argument of `_read_distinct` is
    # None to forbid sharing, or else returns the names in a result, here the result itself.
    is_message = ERROR_PARTS[dimension] == "message"
    values, indices = _read_distinct(batch.as_stored(), mask, read, None if is_message else lambda value: value)
    return pa.array(values, pa.string()).dictionary_encode().take(indices)


def features(
    batch: Batch, mask: pa.Array, read: Callable[[str, Mapping[str, str]], ErrorFeatures]
) -> tuple[list[ErrorFeatures], list[str], pa.Array]:
    """Extract with `read` the features that identify the error of each selected message.

    `read(text, fields)` returns one ErrorFeatures for a message. Its `cause` is the line of the root cause in a stack
    trace, or "". The *form* of a cause is that line with the variable parts, such as numbers and ids, masked.

    Returns:
        The distinct features, the form of the cause of each, and a dictionary array with each selected message's index
        into those two lists.
    """
    # The signature has the exception's type and identifiers. `_read_distinct` needs it to decide whether messages that
    # differ only in numbers can share one result.
    distinct, index_by_message = _read_distinct(batch, mask, read, lambda result: result.exact_text)
    cause_lines = [result.cause for result in distinct]
    cause_forms = (
        masked_message_patterns.of_texts(pa.array(cause_lines)).to_pylist() if any(cause_lines) else cause_lines
    )
    return distinct, cause_forms, pa.DictionaryArray.from_arrays(index_by_message, pa.arange(0, len(distinct)))


def _read_distinct(
    batch: Batch,
    mask: pa.Array,
    read: Callable[[str, Mapping[str, str]], T],
    names_in: Callable[[T], str | None] | None,
) -> tuple[list[T], pa.Array]:
    """Parse the errors of the selected messages, and return the distinct results and each message's index among them.

    `read` parses one message, given its text and its fields. That is slow, so only the *suspects* are parsed: the
    messages with a cheap sign of an error, such as the word "exception". If only the second of three messages has a
    traceback, the result may be `[None, "KeyError"]` with the indices `[0, 1, 0]`.

    `names_in` returns the names from the program's code in a result, such as "KeyError". If they have no digit, a
    shortcut reuses the result for messages that differ only in numbers. None means that results quote variable values,
    and must not be reused.
    """
    results = {read("", {}): 0}  # Maps each result to its index. Index 0 is the result for "no error".
    suspects = SuspectMessages(batch, mask) if mask.true_count else None
    if not suspects or not suspects.mask.true_count:
        return [*results], pa.repeat(pa.scalar(0, pa.int32()), mask.true_count)
    indices = read_suspects(suspects, constant(suspects.mask.true_count, value=True), read, results, names_in)

    # `indices` has an element for each suspect. Put them at their rows, and give all other messages the index 0.
    return [*results], spread(indices, suspects.mask.filter(mask)).fill_null(0)


@hook
def read_suspects(
    suspects: "SuspectMessages",
    wanted: pa.Array,
    read: Callable[[str, Mapping[str, str]], Any],
    results: dict[Any, int],
    _names_in: Callable[[Any], str | None] | None,
    /,
) -> pa.Array:
    """Parse the wanted suspects (messages that may describe an error) with `read`, and return each result's index.

    `results` maps the distinct results so far to their indices, and new ones are added to it. `_names_in` is only for
    the shortcut of this hook.
    """
    values = (read(text, fields) for text, fields in suspects.contents(wanted))
    return pa.array([results.setdefault(value, len(results)) for value in values], pa.int32())


class SuspectMessages:
    """The selected messages of a batch that may describe an error, because their text or a field has a clue.

    If there are many, a stricter test (`exceptions.evidence`) leaves out those in which parsing would find nothing.

    Attributes:
        mask: selects them in the batch.
        texts: their texts, or empty strings if no text has a clue.
        text_codes: for each, a number that identifies its normalised text; -1 if the text has no clue.
        fields: the columns that may describe their errors.
    """

    def __init__(self, batch: Batch, mask: pa.Array) -> None:
        """Find the suspects among the messages that `mask` selects, and read their texts and error fields.

        A *clue* is a cheap sign of an error, such as the word "exception" or a line break. Texts are searched for clues
        in their normalised form (lower case, with "0" for each number), because few of those are distinct.
        """
        normalised = masked_message_patterns.normalised_in(batch, mask if mask.false_count else None)
        text_has_clue = _has_clue(normalised)
        is_suspect = text_has_clue
        fields_with_clues = []
        for name, has_clue in _clues_in_fields(batch, mask):
            fields_with_clues.append(name)
            is_suspect = pc.or_(is_suspect, has_clue)

        # Keep only the suspects. `is_suspect` covers the selected messages, but `self.mask` covers the whole batch.
        self.mask = spread(is_suspect, mask).fill_null(fill_value=False)
        normalised = normalised.filter(is_suspect)

        # Equal normalised texts get equal codes. A text without a clue gets -1, because only its fields matter.
        self.text_codes = pc.if_else(text_has_clue.filter(is_suspect), normalised.indices, -1)
        self.texts = batch.texts_where(self.mask) if text_has_clue.true_count else pa.repeat("", len(normalised))

        self.fields = _error_fields(batch, self.mask, fields_with_clues) if is_suspect.true_count else {}
        # A stricter test can rule out more suspects, but only among texts of a single line. Its regular expression
        # takes 3 ms to compile, which pays only if there are many of those.
        if len(self.texts) > FEW_TEXTS and pc.match_substring(self.texts, "\n").false_count > FEW_TEXTS:
            self._keep_those_with_evidence()

    def contents(self, wanted: pa.Array) -> list[tuple[str, dict[str, str]]]:
        """Return the text and the relevant fields of each message that `wanted` selects."""
        texts = self.texts.filter(wanted).to_pylist()
        rows: list[dict[str, str]] = [{} for _ in texts]
        for name, column in self.fields.items():
            for fields, value in zip(rows, column.filter(wanted).dictionary_decode().to_pylist(), strict=True):
                if value is not None:
                    fields[name] = value
        return list(zip(texts, rows, strict=True))

    def _keep_those_with_evidence(self) -> None:
        """Narrow these messages, which have only a cheap sign of an error, to those that pass a stricter test.

        For example, the word "exception" alone is such a sign. A message stays if its text or one of its fields passes
        the test, so that fewer messages need the slow parser.
        """
        kept = _has_evidence(self.texts)
        for name, column in self.fields.items():
            # Stop once every message has passed.
            if not kept.false_count:
                break
            # Some fields count whatever their value is, such as one with an exception's type. So do error fields: they
            # are parsed as a continuation of the text, so testing the two separately could miss an error.
            any_value_counts = _is_clue_by_name(name) or name in root_cause_exception.ERROR_FIELDS
            kept = pc.or_(kept, column.is_valid() if any_value_counts else _has_evidence(column))

        if kept.false_count:
            self._keep_only(kept)

    def _keep_only(self, keeps_suspect: pa.Array) -> None:
        """Narrow every attribute to the suspects that a mask selects, and drop the fields that have no value left."""
        # `keeps_suspect` has an element for each suspect, and `self.mask` one for each message of the batch.
        self.mask = spread(keeps_suspect, self.mask).fill_null(fill_value=False)
        self.texts = self.texts.filter(keeps_suspect)
        self.text_codes = self.text_codes.filter(keeps_suspect)
        fields = {}
        for name, column in self.fields.items():
            remaining = column.filter(keeps_suspect)
            if remaining.null_count < len(remaining):
                fields[name] = without_unused(remaining)
        self.fields = fields


def _clues_in_fields(batch: Batch, mask: pa.Array) -> Iterator[tuple[str, pa.Array]]:
    """Yield each field that has a sign of an error, with a mask of the selected messages in which it has one."""
    for name in _fields_to_examine(batch):
        column = batch.field_where(name, mask)
        if column is None:
            continue
        # Some fields, such as one that declares an exception's type, are a clue whatever their value is.
        has_clue = column.is_valid() if _is_clue_by_name(name) else _has_clue(column)
        if has_clue.true_count:
            yield name, has_clue


def _error_fields(batch: Batch, mask: pa.Array, fields_with_clues: list[str]) -> dict[str, pa.Array]:
    """Read the fields that the error parser needs, as a column for each name with the messages that `mask` selects.

    These are the `fields_with_clues`, which have a sign of an error such as the word "exception", and the fields that
    the parser reads together with those (`is_companion`). Columns without any value are left out, and so are the
    details of Sentry events that cannot change the error.
    """
    fields = {}
    for name in batch.names():
        if name in fields_with_clues or root_cause_exception.is_companion(name, fields_with_clues):
            column = batch.field_where(name, mask)
            if column is not None and column.null_count < len(column):
                fields[name] = without_unused(column)
    return _without_sentry_details(fields) if sentry_fields.FINGERPRINT in fields else fields


def _without_sentry_details(fields: dict[str, pa.Array]) -> dict[str, pa.Array]:
    """Return the columns without those values of Sentry events that cannot change their errors, such as breadcrumbs.

    These differ in each event, so they would keep the events of one bug from sharing a result. A record counts as an
    event if it has Sentry's fingerprint. All other records keep their values.
    """
    is_not_event = fields[sentry_fields.FINGERPRINT].is_null()
    kept = {}
    for name, column in fields.items():
        if name in sentry_events.FIELDS or not name.startswith(sentry_fields.PREFIX):
            kept[name] = column
        elif (remaining := only(column, is_not_event)).null_count < len(remaining):
            kept[name] = without_unused(remaining)
    return kept


@hook
def columns_to_examine(batch: Batch) -> set[str]:
    """Return the fields with a column of their own that may have a sign of an error.

    Without a shortcut for this hook, these are all of them.
    """
    return set(batch.columns)


def _fields_to_examine(batch: Batch) -> list[str]:
    """Return the names of the fields that may have a clue, which is a cheap sign of an error such as "exception"."""
    names = columns_to_examine(batch)

    # The fields without a column of their own are in the overflow. Add those in which some value has a clue.
    overflow = batch.overflow()
    names.update(pc.unique(overflow.names.filter(_has_clue(overflow.values))).to_pylist())

    # Some fields, such as one that declares an exception's type, count whatever their value is.
    return sorted(names.union(filter(_is_clue_by_name, batch.names())))


def _is_clue_by_name(field: str) -> bool:
    """True for a field that is a sign of an error whatever its value is, such as one with an exception's type."""
    return root_cause_exception.is_clue(field) or field in ERROR_PARTS or field == FAILED_UNIT


def _has_clue(column: pa.Array) -> pa.Array:
    """Return whether each value has a cheap sign of an error, such as the word "exception". Null counts as false."""
    if not len(column):
        return constant(0, value=False)
    if isinstance(column, pa.DictionaryArray):
        column = compact(column)
        return _has_clue(column.dictionary).take(column.indices).fill_null(fill_value=False)

    # Python searches a few short texts in less time than Arrow takes to compile the expression.
    if len(column) <= FEW_TEXTS and column.nbytes <= FEW_BYTES:
        return pa.array([root_cause_exception.has_clue(text or "") for text in column.to_pylist()], pa.bool_())
    return pc.match_substring_regex(column, f"(?i){root_cause_exception.CLUE}").fill_null(fill_value=False)


def _has_evidence(column: pa.Array) -> pa.Array:
    """Return whether each value may really describe an error, by a stricter test than that of `_has_clue`.

    A value that is longer than `prefilter.MAX_CHARACTERS` always passes.
    """
    if isinstance(column, pa.DictionaryArray):
        return _has_evidence(column.dictionary).take(column.indices).fill_null(fill_value=False)
    is_long = pc.greater(pc.binary_length(column), prefilter.MAX_CHARACTERS)
    return pc.or_(is_long, pc.match_substring_regex(column, prefilter.EVIDENCE))
