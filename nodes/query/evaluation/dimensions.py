"""The columns by which counts and tables group a batch; see `common.query.dimensions`."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.arrow.columns import compact, has_one_value, without_nulls
from common.query.dimensions import (
    END,
    ERROR_PARTS,
    ESCAPES,
    KIND,
    KIND_PER_FRAME,
    LEVEL,
    OF_ERRORS,
    PATTERN,
    PRESENT,
    RECORD_KEY,
    RECORD_KIND,
    TEXT,
    TOPIC,
    characters_of,
    is_field,
    skeleton_field,
)
from common.query.kinds.keys import spelled
from common.query.labels import label_of, may_read_text
from common.query.schema import INTERNAL
from nodes.query.evaluation import errors, masking, record_kinds, staged
from nodes.storage.batch import Batch, columns_named

COMPUTED_COST = 8  # of a dimension that is computed from each value, in the unit of `common.query.cost`


def cost_of(dimensions: Sequence[str]) -> int:
    """The work that some dimensions add to a scan."""
    # Kinds cost more for each batch than for each message, so windows that cut the parts of files would be slower.
    cheap = (LEVEL, TOPIC, RECORD_KIND, RECORD_KEY)
    return sum(1 if is_field(name) or name in cheap else COMPUTED_COST for name in dimensions)


def reads_texts(dimensions: Sequence[str]) -> bool:
    """True if any of the dimensions is computed from the texts."""
    return any(
        skeleton_field(name) == TEXT or name in (PATTERN, *OF_ERRORS) or may_read_text(name) for name in dimensions
    )


def is_stored_name(name: str) -> bool:
    """False for a name whose cells are derived, or that may be stored in several Unicode compositions."""
    return is_field(name) and name.isascii() and not name.startswith(("@", INTERNAL)) and not label_of(name)


def keys(batch: Batch, dimensions: Sequence[str], mask: pa.Array) -> pa.Array:
    """The key of the group of each message for which a mask is true, as a dictionary array."""
    joined, *others = (_key_parts(_encoded(column(batch, name, mask)), characters_of(name)) for name in dimensions)
    for parts in others:
        size = pa.scalar(len(parts.dictionary), pa.int64())
        pairs = pc.add(pc.multiply(joined.indices, size), parts.indices).dictionary_encode()
        firsts = pc.divide(pairs.dictionary, size)
        seconds = pc.subtract(pairs.dictionary, pc.multiply(firsts, size))
        texts = pc.binary_join_element_wise(joined.dictionary.take(firsts), parts.dictionary.take(seconds), "")
        joined = pa.DictionaryArray.from_arrays(pairs.indices, texts, safe=False)
    return joined


def column(batch: Batch, dimension: str, mask: pa.Array) -> pa.Array:
    """The values of the selected messages, as plain strings or with a dictionary that may have duplicates."""
    skeleton_source = skeleton_field(dimension)
    if dimension == PATTERN:
        return masking.of_batch(batch, mask)
    if dimension in ERROR_PARTS:
        return errors.part(batch, dimension, mask)
    if dimension in (KIND, KIND_PER_FRAME):
        return errors.kinds(batch, mask, per_frame=dimension == KIND_PER_FRAME)
    if dimension in (RECORD_KIND, RECORD_KEY):
        return record_kinds.of_batch(batch, mask, spelled if dimension == RECORD_KIND else str)
    if dimension == LEVEL:
        columns = [batch.levels()]
    elif dimension == TOPIC:
        columns = [batch.topics()]
    elif skeleton_source:
        columns = [batch.texts()] if skeleton_source == TEXT else columns_named(batch, skeleton_source)
    else:
        columns = staged.columns_of(batch, dimension)
    values = first_of(columns, mask)
    if skeleton_source:
        values = _encoded(values)
        return pa.DictionaryArray.from_arrays(values.indices, strings.skeletons(values.dictionary), safe=False)
    return values


def first_of(columns: Sequence[pa.Array], mask: pa.Array) -> pa.Array:
    """The first value that each selected message has in some columns."""
    if mask.false_count:
        columns = [_selected(values, mask) for values in columns]
    if len(columns) > 1:
        return pc.coalesce(*(values.cast(pa.string()) for values in columns))
    return columns[0] if columns else pa.nulls(mask.true_count, pa.string())


def _selected(values: pa.Array, mask: pa.Array) -> pa.Array:
    if has_one_value(values):
        return values[: mask.true_count]
    if values.type == pa.string() and mask == values.is_valid():
        return without_nulls(values, pc.indices_nonzero(mask))
    return values.filter(mask)


def _encoded(values: pa.Array) -> pa.Array:
    return compact(values.dictionary_encode())


def _key_parts(column: pa.Array, characters: int) -> pa.Array:
    """`key_of` for each single value, as a dictionary array without nulls or duplicates."""
    distinct = pc.utf8_slice_codeunits(column.dictionary.cast(pa.string()), 0, characters).dictionary_encode()
    texts = distinct.dictionary
    for plain, escaped in ESCAPES:
        texts = pc.replace_substring(texts, plain, escaped)
    parts = pa.concat_arrays([pc.binary_join_element_wise(PRESENT, texts, END, ""), pa.array([END])])
    indices = distinct.indices.take(column.indices)
    return pa.DictionaryArray.from_arrays(indices.fill_null(len(texts)) if indices.null_count else indices, parts)
