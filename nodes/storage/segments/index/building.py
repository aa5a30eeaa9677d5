"""Builds the index of a part from the columns that are written to its file."""

from collections.abc import Callable, Iterable, Iterator, Sequence

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.batches import batched
from common.protocol.summaries import SENT_VALUES
from common.query.arrow import strings
from common.query.dimensions import VALUE_CHARACTERS
from common.query.level_versions import RULES
from nodes.storage.segments.index import address_filter, cubes, excerpts, id_filter, layout, number_filter, shapes
from nodes.storage.segments.index.layout import OVERFLOW_COLUMN, TEXT_COLUMN, BuiltPart, PartEntry, Values
from nodes.storage.segments.parquet.columns import FIELD

# A column keeps its shapes if they have at most a share of its bytes, or are few anyway. Random text has no shapes.
SHAPE_SHARE, FEW_SHAPE_BYTES = 1 / 6, 16_000
MOST_SHAPES = 2**15  # their codes have 16 bits
SAMPLE, SAMPLE_SHARE = 2_000, 0.8  # it also has none if that share of a sample of its values has distinct ones
HASHED_FIELDS = 4  # limit on the fields whose whole values are hashed, which takes 2 bytes for each
SINGLE_VALUES = 100  # limit on the values that occur once, in a field with more than SENT_VALUES
OVERFLOW_NAMES = 64
# Limit on the filters of numbers and addresses together: bytes for each row, and for a part with very few rows.
FILTER_ROW_BYTES, LEAST_FILTER_BYTES = 1.48, 200
ADDRESS_SHARE = 2 / 3  # of that limit may go to addresses
SLICE_BYTES = 1_000_000  # of strings that are processed at once, because some steps hold the interpreter lock


def input_of(group: pa.RecordBatch) -> pa.RecordBatch:
    """What `build` needs of a row group. Fields and levels become dictionary arrays, which take less memory."""
    plain = {name: group[name] for name in ("id", "time", "layout", TEXT_COLUMN, OVERFLOW_COLUMN)}
    names = [name for name in group.column_names if name == "level" or name.startswith(FIELD)]
    return pa.record_batch(plain | {name: group[name].dictionary_encode() for name in names})


def build(groups: Sequence[pa.RecordBatch], names: Sequence[str], rest: Callable[[], None]) -> BuiltPart:
    """The index of some results of `input_of`; `names` are the fields with a column, and `rest` runs between steps."""
    table = pa.Table.from_batches(groups)
    fields = {}
    for name in names:
        if table[FIELD + name].null_count < len(table):
            fields[name] = table[FIELD + name].combine_chunks()
            rest()
    codes = set(b"".join(table["layout"].unique().to_pylist()))
    texts = {FIELD + name for number, name in enumerate(names) if 2 * number + 1 in codes}
    overflow_names, overflow_values, _ = pc.list_flatten(table[OVERFLOW_COLUMN]).combine_chunks().flatten()
    overflow_names = overflow_names.unique()

    sections = {layout.VALUES + name: msgspec.msgpack.encode(_values(column)) for name, column in fields.items()}
    # Reading a field is slow if it has many values. Ids are looked up most often.
    distinct = [name for name, column in fields.items() if len(column.dictionary) > SENT_VALUES]
    hashed = [FIELD + name for name in sorted(distinct, key=lambda name: not name.lower().endswith("id"))]
    hashed = hashed[:HASHED_FIELDS]
    columns = {TEXT_COLUMN: table[TEXT_COLUMN].chunks} | {FIELD + name: [fields[name].dictionary] for name in fields}
    if len(overflow_values):
        columns[OVERFLOW_COLUMN] = [overflow_values.unique()]
    texts |= columns.keys() & {TEXT_COLUMN, OVERFLOW_COLUMN}
    coloured = [name for name in sorted(texts) if any(map(strings.has_colours, columns.get(name, ())))]
    all_shapes, all_excerpts = {}, []
    for name, chunks in columns.items():
        if name not in texts and name not in hashed:
            all_excerpts.append(shapes.joined(pc.utf8_slice_codeunits(chunks[0], 0, number_filter.NUMBER_PREFIX)))
            continue
        found, ids, column_excerpts = _index_words(chunks, rest, is_hashed=name in hashed, is_coloured=name in coloured)
        if name in texts:
            all_excerpts += column_excerpts
        if ids:
            sections[layout.IDS + name] = ids
        if found is not None:
            all_shapes[name] = shapes.joined(found.dictionary)
            if name == TEXT_COLUMN:
                sections[layout.SHAPE_CODES] = found.indices.cast(pa.int16()).buffers()[1].to_pybytes()
    sections[layout.SHAPES] = msgspec.msgpack.encode(all_shapes)
    sections |= _numbers_and_addresses(all_excerpts, len(table), rest)

    levels = table["level"].combine_chunks()
    times = table["time"].combine_chunks().view(pa.int64())
    built = cubes.build(table["id"], times, levels, fields, rest)
    sections |= {f"{layout.CUBE}{number}": msgspec.msgpack.encode(cube) for number, (_, cube) in enumerate(built)}
    entry = PartEntry(
        length=len(table),
        first_id=table["id"][0].as_py(),
        last_id=table["id"][-1].as_py(),
        levels=levels.dictionary.to_pylist(),
        fields=list(fields),
        overflow_names=overflow_names.to_pylist() if len(overflow_names) <= OVERFLOW_NAMES else None,
        text_columns=sorted(texts),
        hashed_columns=hashed,
        cubes=[dimensions for dimensions, _ in built],
        level_rules=RULES,
        array_columns=[name for name in sorted(texts & columns.keys() - {TEXT_COLUMN}) if _has_arrays(columns[name])],
        coloured_columns=coloured,
    )
    return layout.pack(entry, sections)


def _index_words(
    chunks: Sequence[pa.Array], rest: Callable[[], None], *, is_hashed: bool, is_coloured: bool
) -> tuple[pa.Array | None, bytes, list[bytes]]:
    """The shape of each value as a dictionary array, or None if they are too diverse; the id filter; the excerpts."""
    keys, found, has_shapes, has_filter = list[pa.Array](), [], _has_shapes(chunks[0]), True
    column_excerpts = []
    for values in _slices(chunks):
        folded = searched = strings.folded(values)
        if is_coloured and strings.has_colours(values):
            searched = pa.concat_arrays([folded, strings.folded(strings.without_colours(values))])
        column_excerpts.append(excerpt := excerpts.of(searched))
        if has_filter:
            keys += [id_filter.grams_in(excerpt), *([id_filter.hashes_in(searched)] if is_hashed else [])]
            has_filter = sum(map(len, keys)) <= id_filter.MOST_KEYS
        if has_shapes:
            found.append(shapes.zeroed(folded))
        rest()
    joined = shapes.of_zeroed(pa.concat_arrays(found)) if found else None
    is_worth = joined is not None and _are_small(joined.dictionary, chunks)
    return joined if is_worth else None, id_filter.build(keys) if has_filter else id_filter.EVERYTHING, column_excerpts


def _numbers_and_addresses(all_excerpts: Sequence[bytes], rows: int, rest: Callable[[], None]) -> dict[str, bytes]:
    """The sections NUMBERS and ADDRESSES."""
    most_bytes = max(LEAST_FILTER_BYTES, int(FILTER_ROW_BYTES * rows))
    address_bytes = int(ADDRESS_SHARE * most_bytes)
    bits, keys = 0, pa.array([], pa.uint64())
    for some in batched(all_excerpts, len, max_bytes=SLICE_BYTES, max_items=len(all_excerpts)):
        excerpt = b" ".join(some)
        bits |= number_filter.bits_in(excerpt)
        if not address_filter.are_too_many(keys, address_bytes):
            keys = pa.concat_arrays([keys, address_filter.keys_in(excerpt)]).unique()
        rest()
    addresses = address_filter.build(keys, address_bytes)
    return {layout.ADDRESSES: addresses, layout.NUMBERS: number_filter.build(bits, most_bytes - len(addresses))}


def _are_small(distinct_shapes: pa.Array, chunks: Sequence[pa.Array]) -> bool:
    """True if some shapes take little space beside their column."""
    size = distinct_shapes.nbytes
    if size <= FEW_SHAPE_BYTES:
        return True
    if len(distinct_shapes) > MOST_SHAPES or size > SHAPE_SHARE * sum(chunk.nbytes for chunk in chunks):
        return False
    # Among much repeated text, random text is within that share, but its shapes would nearly double the file.
    stored = _compressed_bytes([distinct_shapes])
    return bool(stored <= size / 2 or stored <= _compressed_bytes(_folded(chunks)) / 2)


def _compressed_bytes(arrays: Iterable[pa.Array]) -> int:
    return sum(len(pa.compress(shapes.joined(values.drop_null()), "zstd")) for values in arrays)


def _folded(chunks: Sequence[pa.Array]) -> Iterator[pa.Array]:
    return map(strings.folded, _slices(chunks))


def _slices(chunks: Sequence[pa.Array]) -> Iterator[pa.Array]:
    return (values for chunk in chunks for values in strings.slices(chunk, SLICE_BYTES))


def _has_arrays(chunks: Sequence[pa.Array]) -> bool:
    return any(pc.starts_with(values, "[").true_count for values in chunks)


def _has_shapes(values: pa.Array) -> bool:
    if len(values) < 2 * SAMPLE:
        return True
    sample = values.take(pa.arange(0, len(values), len(values) // SAMPLE))
    return bool(len(shapes.shapes_of(strings.folded(sample)).dictionary) <= SAMPLE_SHARE * len(sample))


def _values(column: pa.Array) -> Values:
    is_short = pc.max(pc.binary_length(column.dictionary)).as_py() <= VALUE_CHARACTERS
    if not is_short:
        column = (
            pc.utf8_slice_codeunits(column.dictionary, 0, VALUE_CHARACTERS).dictionary_encode().take(column.indices)
        )
    counted = column.indices.drop_null().value_counts()
    if has_more := len(counted) > SENT_VALUES:
        repeated = pc.greater(counted.field("counts"), 1).true_count
        counted = counted.take(pc.top_k_unstable(counted.field("counts"), min(repeated + SINGLE_VALUES, SENT_VALUES)))
    return Values(
        messages=len(column) - column.null_count,
        values=column.dictionary.take(counted.field("values")).to_pylist(),
        counts=counted.field("counts").to_pylist(),
        has_more=has_more,
        is_complete=is_short and not has_more,
    )
