"""Derives `@record(status)` and similar values (`common.query.records.derived_record_values`) for whole columns.

A *source* is a field together with the tests that its value must pass. Most fields are dictionary-encoded, so each
distinct value is tested only once.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns, strings
from common.query.records.derived_record_values import ValueSource, sources_among
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch

_ENCODED = pa.dictionary(pa.int32(), pa.string())


@hook
def column(batch: Batch, spelling: str, mask: pa.Array | None = None) -> pa.Array:
    """Return a derived value of each stored message, or only of those that `mask` selects, as a dictionary array.

    `spelling` names the value, such as "@record(status)". A *source* is one field that may provide it, together with
    the tests that the field's value must pass.
    """
    batch = batch.as_stored()
    if mask is not None and not mask.false_count:
        mask = None  # It selects all messages.
    length = len(batch) if mask is None else mask.true_count
    if not length:
        return pa.nulls(0, _ENCODED)

    # Collect a column from each source, in order of precedence. For each message, the first value counts.
    candidates = []
    for source in sources_of(batch, spelling):
        values = _derive_from_source(source, batch, mask)
        if values is None:
            continue
        candidates.append(values)
        if not values.null_count:  # Every message has a value, so no later source can matter.
            break
    if not candidates:
        return pa.nulls(length, _ENCODED)
    if len(candidates) == 1:
        return candidates[0]
    return pc.coalesce(*map(columns.plain, candidates)).dictionary_encode()


@hook
def sources_of(batch: Batch, spelling: str) -> tuple[ValueSource, ...]:
    """The sources that may give the messages of a batch a derived value, in order of precedence."""
    return sources_among(spelling, batch.names())


def _derive_from_source(source: ValueSource, batch: Batch, mask: pa.Array | None) -> pa.Array | None:
    """Derive a value from one source for each selected message, and return the values as a dictionary array.

    For example, a source of `@record(status)` may be a field that counts only if its value looks like a status, and
    only beside an HTTP method. A message that fails these tests gets null. If all messages do, the result is None.
    This is `ValueSource.value_in` for a whole column.
    """
    field_values = batch.field_where(source.field, mask)
    if field_values is None:
        return None
    encoded = field_values.dictionary_encode()
    if len(encoded.dictionary) > len(encoded):  # A small part of a row group has the dictionary of the whole group.
        encoded = encoded.dictionary_decode().dictionary_encode()

    # Convert each distinct stored value once. `codes` points each row to its result, or is null if there is none.
    converted = _convert_field_values(source, encoded.dictionary.cast(pa.string())).dictionary_encode()
    codes = converted.indices.take(encoded.indices)

    # A value counts only where one of the sources in `needs` gives a value too, and none of those in `unless` does.
    if source.needs and _has_any_value(codes):
        has_needed_field = _rows_with_value(source.needs, batch, mask, len(codes))
        codes = columns.only(codes, has_needed_field)
    if source.unless and _has_any_value(codes):
        has_excluding_field = _rows_with_value(source.unless, batch, mask, len(codes))
        codes = columns.only(codes, pc.invert(has_excluding_field))
    return pa.DictionaryArray.from_arrays(codes, converted.dictionary) if _has_any_value(codes) else None


def _has_any_value(values: pa.Array) -> bool:
    return bool(values.null_count < len(values))


def _rows_with_value(sources: tuple[ValueSource, ...], batch: Batch, mask: pa.Array | None, length: int) -> pa.Array:
    """Return whether any of some sources gives a value, for each of the `length` selected messages."""
    has_value = columns.constant(length, value=False)
    for source in sources:
        if (values := _derive_from_source(source, batch, mask)) is not None:
            has_value = pc.or_(has_value, values.is_valid())
    return has_value


def _convert_field_values(source: ValueSource, values: pa.Array) -> pa.Array:
    """Return what each value of a source's field gives, or null if it is not valid; see `ValueSource.read`.

    A value must not match the regular expression `rejects`, which finds placeholders, and must match `accepts` if that
    is given. With `is_piece`, the result is only the group `v` of `accepts`, and not the whole value.
    """
    values = strings.without_colours(values)
    is_valid = pc.invert(pc.match_substring_regex(values, f"(?i){source.rejects}"))
    if source.is_piece:
        values = pc.struct_field(pc.extract_regex(values, f"(?i){source.accepts}"), "v")
    elif source.accepts:
        is_valid = pc.and_(is_valid, pc.match_substring_regex(values, f"(?i){source.accepts}"))
    values = pc.if_else(is_valid, values, pa.scalar(None, pa.string()))
    for expression, replacement in source.rewrites:
        distinct = values.dictionary_encode()  # Each rewrite makes more values equal.
        values = pc.replace_substring_regex(distinct.dictionary, expression, replacement).take(distinct.indices)
    return values
