"""Converts the fields of messages between JSON texts and the columns of a segment file.

Fields have three forms: a JSON text for each message; the *long form* `FieldArrays`, with one element for each field of
each message; and the columns of a file. In a file, each frequent field has a column, and all others share the column
`overflow`. The column `layout` keeps their order and types. It has one byte for each field: twice its column number,
plus 1 for a string. So with the columns a and b, `{"b":"x","a":1}` has the layout bytes 3 and 0. The column `verbatim`
has the original JSON of the rare messages that cannot be rebuilt exactly.

*Rows* are a record batch with the columns of a file. The order of its field columns gives their numbers.
"""

import functools
import itertools
from collections import Counter
from collections.abc import Callable, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.log_message import canonical
from nodes.storage.segments.arrow import json_field_conversion as field_arrays
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays
from nodes.storage.segments.parquet.columns import FIELD, FIELD_COLUMNS, OVERFLOW, OVERFLOW_TYPE, RECORDS

FEW_LAYOUTS = 8  # Up to this many, JSON is joined layout by layout, which has a lower fixed cost than the long form.

_NO_NAMES = pa.array([], pa.string())
_ONE = pa.scalar(1, pa.uint8())


def names_of(rows: pa.RecordBatch) -> list[str]:
    """Return the fields that have a column, by column number."""
    return [name.removeprefix(FIELD) for name in rows.schema.names if name.startswith(FIELD)]


def counts_of(rows: pa.RecordBatch) -> Counter[str]:
    """Return how many rows have each field. Of the fields in the overflow, only the most frequent are counted."""
    counts = Counter({name: len(rows) - rows[FIELD + name].null_count for name in names_of(rows)})
    overflow_names = _overflow_names(rows)
    return counts + frequent_names(overflow_names) if len(overflow_names) else counts


def frequent_names(names: pa.Array) -> Counter[str]:
    """Count the most frequent names of a long form. The others have no chance of a column."""
    return most_frequent(names, 2 * FIELD_COLUMNS)


def most_frequent(values: pa.Array, limit: int) -> Counter[str]:
    """Count the most frequent of some strings without nulls."""
    counted = values.value_counts()
    order = pc.array_sort_indices(counted.field("counts"), order="descending")
    return Counter({entry["values"]: entry["counts"] for entry in counted.take(order[:limit]).to_pylist()})


def without_dictionary(column: pa.Array) -> pa.Array:
    """Return a column with plain values."""
    return column.dictionary_decode() if isinstance(column, pa.DictionaryArray) else column


def encode(texts: pa.Array, parsed: FieldArrays, inexact: list[int], names: Sequence[str]) -> dict[str, pa.Array]:
    """Build the columns in which a file stores the fields of some messages.

    Each field in `names` gets a column, and all others share `overflow`. `layout` has the order and the types of each
    message's fields. `verbatim` has the original JSON where those columns cannot reproduce it, and else null.

    Args:
        texts: the fields of each message as JSON.
        parsed: the same fields from `json_field_conversion.split`, as arrays with one element for each field.
        inexact: the indices of the texts that cannot be rebuilt from `parsed`.
        names: the fields that get a column of their own.
    """
    count = len(texts)
    columns = _from_long_form(parsed, count, names)

    # A value is lost if a message has one name twice, because a column holds only one. That is rare, so the JSON of all
    # these messages is then kept.
    in_columns = sum(count - columns[FIELD + name].null_count for name in names)
    in_overflow = len(columns["overflow"].values)
    if in_columns + in_overflow < len(parsed.rows):
        return columns | {"verbatim": texts}

    # Otherwise only the inexact texts are.
    if not inexact:
        return columns | {"verbatim": pa.nulls(count, pa.string())}
    is_inexact = pc.is_in(pa.arange(0, count), pa.array(inexact, pa.int64()))
    return columns | {"verbatim": pc.if_else(is_inexact, texts, None)}


def rearranged(rows: pa.RecordBatch, names: Sequence[str]) -> dict[str, pa.Array]:
    """Convert the fields of some rows of one file for another file, in which the fields `names` have columns.

    Returns those columns, `overflow` with all other fields, and `layout`, which refers to the columns by number.
    """
    old_names = names_of(rows)
    count = len(rows)

    # A field loses its column if it has values and is not in `names`. It gains one if it is in the overflow and in
    # `names`.
    loses_column = any(rows[FIELD + name].null_count < count for name in old_names if name not in names)
    overflow_names = _overflow_names(rows)
    gains_column = len(overflow_names) and pc.is_in(overflow_names, pa.array(names, pa.string())).true_count
    if loses_column or gains_column:  # Values move between the overflow and the columns.
        return _from_long_form(long_form(rows, old_names), count, names)

    # No value moves, so the columns are kept, and only their numbers in `layout` change.
    absent = pa.nulls(count, pa.string())
    columns = {FIELD + name: rows[FIELD + name] if name in old_names else absent for name in names}
    return columns | {"layout": _renumbered(rows["layout"], old_names, names), "overflow": rows["overflow"]}


def without_empty(rows: pa.RecordBatch) -> pa.RecordBatch:
    """Drop the field columns that are null in all rows, and renumber `layout` to match."""
    count = len(rows)
    kept = rows.select(
        [
            index
            for index, name in enumerate(rows.schema.names)
            if not name.startswith(FIELD) or rows.column(index).null_count < count
        ]
    )
    layout = _renumbered(rows["layout"], names_of(rows), names_of(kept))
    return kept.set_column(kept.schema.get_field_index("layout"), "layout", layout)


def decode(rows: pa.RecordBatch, names: Sequence[str]) -> pa.RecordBatch:
    """Return rows of a file as RECORDS; `names` are the fields that have a column."""
    fields = as_json(rows, names)
    return pa.record_batch([fields if name == "fields" else rows[name] for name in RECORDS.names], schema=RECORDS)


def as_json(rows: pa.RecordBatch, names: Sequence[str]) -> pa.Array:
    """Rebuild the original JSON text of each row's fields, by the fastest method that fits these rows.

    `names` are the fields that have a column.
    """
    if len(rows) == 1 and not rows["overflow"][0].as_py():
        return pa.array([_json_of_one(rows, names)], pa.string())

    # Few layouts without overflow are joined layout by layout. All else goes through the long form.
    layouts = rows["layout"].dictionary_encode()
    used_layouts = layouts.indices.unique()
    if len(used_layouts) > FEW_LAYOUTS or not len(rows) or len(rows["overflow"].flatten()):
        texts = field_arrays.join(long_form(rows, names, field_arrays.escape), len(rows))
    else:
        texts = _joined_by_layout(rows, names, layouts, used_layouts)

    # A verbatim text, where there is one, overrides the rebuilt one.
    return pc.coalesce(rows["verbatim"], texts) if rows["verbatim"].null_count < len(rows) else texts


def long_form(
    rows: pa.RecordBatch, names: Sequence[str], convert: Callable[[pa.Array], pa.Array] = lambda values: values
) -> FieldArrays:
    """Convert the field columns of some rows to the *long form*: arrays with one element for each field of each row.

    For {"a":1,"b":"x"} and {"a":2}, that is rows=[0, 0, 1], names=[a, b, a] and values=[1, x, 2]. `names` are the
    fields that have a column. `convert` is applied to the values of each column, or to its dictionary. The dictionaries
    of the result may have a value several times, and unused entries.
    """
    count = len(rows)
    # A row's `layout` has a byte for each of its fields: twice the column number, plus 1 for a string. So all those
    # bytes in a row are already the long form's elements. View them as lists of numbers, without a copy.
    layout = rows["layout"].cast(pa.binary())
    _, offsets, data = layout.buffers()
    all_codes = pa.Array.from_buffers(pa.uint8(), data.size, [None, data])
    lists = pa.Array.from_buffers(pa.list_(pa.uint8()), count, [None, offsets], 0, layout.offset, [all_codes])
    codes = lists.flatten()
    parents = lists.value_parent_indices()  # the row of each field
    numbers = pc.shift_right(codes, _ONE)  # its column number
    is_text = pc.bit_wise_and(codes, _ONE).cast(pa.bool_())

    # A field in the overflow has no column. Its number becomes null here, and its indices are filled in below.
    overflow = rows["overflow"].flatten()
    if len(overflow):
        is_overflow = pc.equal(numbers, pa.scalar(OVERFLOW, pa.uint8()))
        numbers = pc.if_else(is_overflow, pa.scalar(None, pa.uint8()), numbers)

    # The result's dictionary will be the values of all columns end to end, where column n begins at `starts[n]`.
    # Collect each column's values, and the index that each row has among them.
    all_rows = pa.arange(0, count).cast(pa.int32())
    indices = []
    values = []
    for name in names:
        column = rows[FIELD + name]
        if isinstance(column, pa.DictionaryArray) and len(column.dictionary) <= count:
            indices.append(column.indices)
            values.append(column.dictionary)
        else:  # A few rows may come with the dictionary of a whole row group, which is not worth converting.
            indices.append(all_rows)
            values.append(without_dictionary(column))
    starts = pa.array(itertools.accumulate(map(len, values), initial=0), pa.int32())
    # `grid` has those indices column after column, so that of a field is at (column number * count + row). Adding the
    # column's start makes it an index into the result's dictionary.
    grid = pa.chunked_array(indices, pa.int32()).combine_chunks()
    cells = pc.add(pc.multiply(numbers, pa.scalar(count, pa.int64())), parents)
    value_indices = pc.add(grid.take(cells), starts.take(numbers))
    name_indices = numbers.cast(pa.int32())
    all_names = pa.array(names, pa.string())

    # Fill in the fields without a column, which `overflow` lists in the same order as the layouts do. Their names and
    # values go at the end of the dictionaries.
    if len(overflow):
        other_names = overflow.field("name").dictionary_encode()
        name_indices = _filled(name_indices, other_names.indices, len(names))
        value_indices = _filled(value_indices, pa.arange(0, len(overflow)), starts[-1].as_py())
        all_names = pa.concat_arrays([all_names, other_names.dictionary])
        values.append(overflow.field("value"))
    all_values = pa.chunked_array(map(convert, values), pa.string()).combine_chunks()
    return FieldArrays(
        parents,
        pa.DictionaryArray.from_arrays(name_indices, all_names, safe=False),
        pa.DictionaryArray.from_arrays(value_indices, all_values, safe=False),
        is_text,
    )


def _overflow_names(rows: pa.RecordBatch) -> pa.Array:
    """Return the name of each field in the overflow.

    Most files have none, and flattening their nulls would take time.
    """
    overflow = rows["overflow"]
    return _NO_NAMES if overflow.null_count == len(rows) else overflow.flatten().field("name")


def _filled(indices: pa.Array, others: pa.Array, start: int) -> pa.Array:
    """Replace each null among some indices by the next of `others`, which count from `start`."""
    shifted = pc.add(others.cast(pa.int32()), pa.scalar(start, pa.int32()))
    return pc.replace_with_mask(indices, indices.is_null(), shifted)


def _from_long_form(parsed: FieldArrays, count: int, names: Sequence[str]) -> dict[str, pa.Array]:
    """Make a file's columns for the fields of `count` messages, from arrays with one element for each field.

    Each field in `names` gets a column, and all others go into the list column `overflow`. The column `layout` has one
    byte for each field of a message: twice its column number (or twice OVERFLOW), plus 1 for a string.
    """
    numbers = pc.index_in(parsed.names.dictionary, pa.array(names, pa.string()))  # null for a name without a column
    # Fill all columns in one call: `grid` has them end to end, and each value's index is scattered to the cell (column
    # number * count + row). Cells that get none are null.
    cells = pc.add(pc.multiply(numbers, count).take(parsed.names.indices), parsed.rows)
    grid = pc.scatter(parsed.values.indices, cells, max_index=len(names) * count)
    columns = {
        FIELD + name: parsed.values.dictionary.take(grid.slice(number * count, count))
        for number, name in enumerate(names)
    }

    # Compute the layout byte of each field. Those of a row are consecutive, so offsets turn them into the column.
    doubled = pc.multiply(numbers.fill_null(OVERFLOW), 2).cast(pa.uint8())
    codes = pc.add(doubled.take(parsed.names.indices), parsed.is_text.cast(pa.uint8()))
    buffers = [None, field_arrays.offsets(parsed.rows, count).buffers()[1], codes.buffers()[1]]
    columns["layout"] = pa.Array.from_buffers(pa.binary(), count, buffers)

    others = parsed.filter(cells.is_null())  # the fields without a column
    members = [others.names.dictionary_decode(), others.values.dictionary_decode(), others.is_text]
    entries = pa.StructArray.from_arrays(members, type=OVERFLOW_TYPE.value_type)
    columns["overflow"] = pa.ListArray.from_arrays(field_arrays.offsets(others.rows, count), entries)
    return columns


def _renumbered(layout: pa.Array, old_names: Sequence[str], names: Sequence[str]) -> pa.Array:
    """Translate the column numbers in `layout` from the field columns `old_names` to the field columns `names`.

    `names` must include every field that the rows have.
    """
    if old_names == names:
        return layout
    if isinstance(layout, pa.DictionaryArray):
        return pa.DictionaryArray.from_arrays(layout.indices, _renumbered(layout.dictionary, old_names, names))

    # A layout byte is twice the column number, plus 1 for a string. Build a table that maps both bytes of each old
    # column to those of the new one, and apply it to the whole buffer at once.
    new_numbers = {name: number for number, name in enumerate(names)}
    table = bytearray(range(256))
    for old, name in enumerate(old_names):
        new = new_numbers.get(name, old)
        table[2 * old] = 2 * new
        table[2 * old + 1] = 2 * new + 1
    _, offsets, data = layout.buffers()
    translated = pa.py_buffer(data.to_pybytes().translate(table))
    return pa.Array.from_buffers(pa.binary(), len(layout), [None, offsets, translated], offset=layout.offset)


def _json_of_one(row: pa.RecordBatch, names: Sequence[str]) -> str:
    """Build the JSON of a single row without overflow in Python, which is ten times as fast as Arrow for one row."""
    if row["verbatim"][0].is_valid:
        return str(row["verbatim"][0].as_py())
    members = []
    for code in row["layout"][0].as_py():
        # A layout byte is twice the column number, plus 1 for a string.
        number, is_text = divmod(code, 2)
        value = row[FIELD + names[number]][0].as_py()
        members.append(f"{canonical(names[number])}:{canonical(value) if is_text else value}")
    return "{" + ",".join(members) + "}" if members else ""


def _joined_by_layout(rows: pa.RecordBatch, names: Sequence[str], layouts: pa.Array, used: pa.Array) -> pa.Array:
    """Build the JSON of rows without overflow, with one Arrow call for each distinct layout.

    Rows with the same layout differ only in their values. `layouts` is the dictionary-encoded column `layout`, and
    `used` has the indices that occur in it.
    """
    values = pa.record_batch(
        {"row": pa.arange(0, len(rows))} | {FIELD + name: _escaped(rows[FIELD + name]) for name in names}
    )
    if len(used) == 1:
        return _joined(values, names, layouts[0].as_py())

    # Build the texts of each layout separately, and then put all of them back into the order of their rows.
    texts, positions = [], []
    for index in used:
        of_layout = values.take(pc.indices_nonzero(pc.equal(layouts.indices, index)))
        texts.append(_joined(of_layout, names, layouts.dictionary[index.as_py()].as_py()))
        positions.append(of_layout["row"])
    return pa.concat_arrays(texts).take(pc.inverse_permutation(pa.concat_arrays(positions)))


def _joined(values: pa.RecordBatch, names: Sequence[str], layout: bytes) -> pa.Array:
    """Return the JSON of rows that have the same fields in the same order, given their escaped values.

    `layout` has a byte for each field: twice its column number, plus 1 for a string. The texts are joined from
    constants and columns in turn, such as `{"a":"`, column a, `","b":`, column b, and `}`.
    """
    if not layout:
        return pa.repeat(_text(""), len(values))
    pieces: list[pa.Array | pa.Scalar] = []
    before_name = "{"
    for code in layout:
        number, is_text = divmod(code, 2)
        name = names[number]
        quote = '"' if is_text else ""
        pieces += _text(f"{before_name}{canonical(name)}:{quote}"), values[FIELD + name]
        before_name = f"{quote},"  # The next constant also closes this value.

    # The last argument is the separator, which is empty.
    return pc.binary_join_element_wise(*pieces, _text(f"{quote}}}"), _text(""))


def _escaped(column: pa.Array) -> pa.Array:
    """Return the values of a column as plain strings, escaped for JSON but without the surrounding quotes."""
    if column.null_count == len(column):  # no layout has it
        return column
    if isinstance(column, pa.DictionaryArray):
        if len(column.dictionary) <= len(column):
            return _escaped(column.dictionary).take(column.indices)
        column = column.dictionary_decode()
    return field_arrays.escape(column)


@functools.lru_cache(maxsize=1_024)
def _text(text: str) -> pa.Scalar:
    return pa.scalar(text, pa.string())
