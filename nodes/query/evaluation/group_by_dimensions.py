"""Computes, for a batch of messages, the values by which counts and tables group them.

A *dimension* is a name after `by`: a field such as `host`, or a derived value such as `@level` or `@pattern`. See
`common.query.grouping.group_by_dimensions` for their meaning. A *mask* is a boolean array that selects messages of the
batch.
"""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.arrow.columns import compact, has_one_value, without_nulls
from common.query.error_tracking.classify_record import spelled
from common.query.grouping.group_by_dimensions import (
    END,
    ERROR_PARTS,
    ESCAPES,
    LEVEL,
    OF_ERRORS,
    PATTERN,
    PRESENT,
    RECORD_KEY,
    RECORD_KIND,
    RECORD_VALUES,
    TEXT,
    TOPIC,
    characters_of,
    is_field,
    shape_field,
)
from common.query.labels.loki_labels import label_of, may_read_text
from common.query.pipelines.column_types import INTERNAL
from nodes.query.evaluation import batch_after_stages, derived_record_values, masked_message_patterns
from nodes.query.evaluation.error_tracking import error_dimensions, message_kinds
from nodes.storage.arrow_batch_exports import Batch, columns_named

COMPUTED_COST = 8  # of a dimension that is computed from each value, in the unit of `search_cost_limits`


def cost_of(dimensions: Sequence[str]) -> int:
    """Estimate the work that grouping by these dimensions adds to a scan, in the unit of `search_cost_limits`."""
    # Kinds count as cheap because their cost is mostly per batch. A higher cost would make batches smaller, and so
    # slower.
    cheap = (LEVEL, TOPIC, RECORD_KIND, RECORD_KEY)
    return sum(1 if is_field(name) or name in cheap else COMPUTED_COST for name in dimensions)


def reads_texts(dimensions: Sequence[str]) -> bool:
    """True if any of the dimensions is computed from the texts."""
    return any(shape_field(name) == TEXT or name in (PATTERN, *OF_ERRORS) or may_read_text(name) for name in dimensions)


def is_stored_name(name: str) -> bool:
    """Check whether a name is a plain stored field: not derived, and with only one Unicode composition."""
    return is_field(name) and name.isascii() and not name.startswith(("@", INTERNAL)) and not label_of(name)


def keys(batch: Batch, dimensions: Sequence[str], mask: pa.Array) -> pa.Array:
    """Return the group key of each message that `mask` selects, as a dictionary array.

    A key is one string with the values of all dimensions, each written as "=", the value and a separator. For `by host,
    status` it is "=web-1|=500|", where | stands for the separator END.

    Concatenating strings for every row would be slow. So the dimensions are added one at a time to `joined`, the key so
    far, and only the distinct combinations are concatenated.
    """
    joined, *others = (_key_parts(_encoded(column(batch, name, mask)), characters_of(name)) for name in dimensions)
    for parts in others:
        joined = _concatenated(joined, parts)
    return joined


def _concatenated(left: pa.Array, right: pa.Array) -> pa.Array:
    """Concatenate two dictionary arrays of texts row by row. Each distinct pair is concatenated only once."""
    # Pack each row's two indices into one number. With 10 values in `right`, the indices 3 and 7 give 37.
    size = pa.scalar(len(right.dictionary), pa.int64())
    pairs = pc.add(pc.multiply(left.indices, size), right.indices).dictionary_encode()

    # Unpack only the distinct numbers, as quotient and remainder.
    left_indices = pc.divide(pairs.dictionary, size)
    right_indices = pc.subtract(pairs.dictionary, pc.multiply(left_indices, size))
    texts = pc.binary_join_element_wise(left.dictionary.take(left_indices), right.dictionary.take(right_indices), "")
    return pa.DictionaryArray.from_arrays(pairs.indices, texts, safe=False)


def column(batch: Batch, dimension: str, mask: pa.Array) -> pa.Array:  # noqa: PLR0911 (one for each kind)
    """Return one dimension's value for each message that `mask` selects.

    A dimension is a name after `by`: a field such as `host`, or a derived value such as `@pattern`. For `@shape(path)`,
    `shape_source` is "path", and the result is that field with its variable parts masked.

    The result has plain strings, or a dictionary that may contain duplicates.
    """
    shape_source = shape_field(dimension)
    if dimension == PATTERN:
        return masked_message_patterns.of_batch(batch, mask)
    if dimension in ERROR_PARTS:
        return error_dimensions.part(batch, dimension, mask)
    if dimension in (RECORD_KIND, RECORD_KEY):
        # RECORD_KIND asks for the kind as users see it, and RECORD_KEY for its internal key, which `str` leaves as is.
        return message_kinds.of_batch(batch, mask, spelled if dimension == RECORD_KIND else str)
    if dimension in RECORD_VALUES:
        return derived_record_values.column(batch, dimension, mask)

    if dimension == LEVEL:
        return first_of([batch.levels()], mask)
    if dimension == TOPIC:
        return first_of([batch.topics()], mask)
    if shape_source:
        return _shapes(batch, shape_source, mask)
    return first_of(batch_after_stages.columns_of(batch, dimension), mask)


def _shapes(batch: Batch, source: str, mask: pa.Array) -> pa.Array:
    """Return `@shape(source)` for each selected message: the field `source`, or the text, with variable parts masked.

    For example, the paths "/users/7" and "/users/8" have the same shape. Each distinct value is masked only once.
    """
    columns = [batch.texts()] if source == TEXT else columns_named(batch, source)
    values = _encoded(first_of(columns, mask))
    return pa.DictionaryArray.from_arrays(values.indices, strings.shapes(values.dictionary), safe=False)


def first_of(columns: Sequence[pa.Array], mask: pa.Array) -> pa.Array:
    """Return, for each selected message, its first non-null value among these columns."""
    if mask.false_count:
        columns = [_selected(values, mask) for values in columns]
    if len(columns) > 1:
        return pc.coalesce(*(values.cast(pa.string()) for values in columns))
    return columns[0] if columns else pa.nulls(mask.true_count, pa.string())


def _selected(values: pa.Array, mask: pa.Array) -> pa.Array:
    """Return `values.filter(mask)`, with faster ways for a constant column and for a mask that only drops nulls."""
    # If all rows are equal, any rows will do, and a slice copies nothing.
    if has_one_value(values):
        return values[: mask.true_count]

    # Nulls take no bytes, so dropping just those can share the column's buffer of text.
    if values.type == pa.string() and mask == values.is_valid():
        return without_nulls(values, pc.indices_nonzero(mask))
    return values.filter(mask)


def _encoded(values: pa.Array) -> pa.Array:
    return compact(values.dictionary_encode())


def _key_parts(column: pa.Array, characters: int) -> pa.Array:
    """Encode each dictionary value as its part of a group key, as `key_of` in `common.query.grouping` does.

    A value is cut to `characters` and escaped, and is then put between PRESENT ("=") and the separator END. So "web-1"
    becomes "=web-1" + END, and a missing value becomes END alone. The result is a dictionary array without nulls or
    duplicates.
    """
    # Work on the distinct values. Cutting may make some of them equal, so encode them again.
    distinct = pc.utf8_slice_codeunits(column.dictionary.cast(pa.string()), 0, characters).dictionary_encode()
    texts = distinct.dictionary
    for plain, escaped in ESCAPES:
        texts = pc.replace_substring(texts, plain, escaped)

    # The extra last entry, at the index `len(texts)`, is for the rows without a value.
    parts = pa.concat_arrays([pc.binary_join_element_wise(PRESENT, texts, END, ""), pa.array([END])])
    indices = distinct.indices.take(column.indices)
    return pa.DictionaryArray.from_arrays(indices.fill_null(len(texts)) if indices.null_count else indices, parts)
