"""Measures how much of a run's file its visible rows take, without encoding them.

A size limit cuts through all runs of a set at once, and tries several bounds in each round. To encode the rest of each
run for each bound would take seconds. So the stored size of a row group is divided among its rows, once. An equal
division would not do, because one message may take a thousand times the space of another.
"""

import itertools
from functools import partial

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from nodes.storage.segments.cache import Cache
from nodes.storage.segments.file_reader import FileReader

SLICES = 64  # a column is compressed in this many slices; within one, all bytes are taken to compress alike
FLUSH_BYTES = 12  # zstd adds about so much to end a slice, which would outweigh a slice of equal values
SMALL_SHARE = 1 / 50  # limit on the bytes of a row group in columns that are divided equally, which saves time


def visible_bytes(reader: FileReader, cache: Cache) -> int:
    """The share of a file's size that belongs to its visible rows. Index and footer are shared in proportion."""
    all_bytes = 0
    shown_bytes = 0.0
    for group, (start, stop) in enumerate(itertools.pairwise(reader.footer.starts)):
        group_bytes = reader.stored_bytes(group)
        all_bytes += group_bytes
        if reader.shows_all(range(start, stop)):
            shown_bytes += group_bytes
        elif 1 in reader.visible[start:stop]:
            sizes = cache.get((reader.segment.name, "row sizes", group), partial(_row_sizes, reader, group))
            shown_bytes += pc.sum(sizes.filter(reader.mask()[start:stop])).as_py()
    return int(reader.segment.size_bytes * shown_bytes / all_bytes)


def _row_sizes(reader: FileReader, group: int) -> tuple[pa.Array, int]:
    """The stored bytes of each row of a group, and the memory that this array takes.

    Each column is divided on its own. Keys or a field may be in only some rows, and a field takes far less space in a
    column than its JSON would suggest.
    """
    rows = reader.stored_columns(group)
    small_bytes = SMALL_SHARE * reader.stored_bytes(group) / rows.num_columns
    sizes = pa.repeat(0.0, len(rows))
    for name, column in zip(rows.column_names, rows.columns, strict=True):
        column_bytes = reader.stored_bytes(group, name)
        if column.null_count == len(column):
            weights = pa.repeat(1.0, len(column))
        elif column_bytes < small_bytes:
            weights = column.is_valid().cast(pa.float64())
        else:
            weights = _compressed_sizes(_as_lines(column))
        sizes = pc.add(sizes, pc.multiply(weights, column_bytes / pc.sum(weights).as_py()))
    return sizes, sizes.nbytes


def _as_lines(column: pa.Array) -> pa.Array:
    """Each value of a column as bytes that end with a newline, so that none is empty."""
    if pa.types.is_list(column.type):  # the fields that have no column
        pairs = pc.binary_join_element_wise(column.values.field("name"), column.values.field("value"), "=")
        column = pc.binary_join(pa.ListArray.from_arrays(column.offsets, pairs), " ")
    if pa.types.is_timestamp(column.type):
        column = column.view(pa.int64())
    if pa.types.is_integer(column.type):
        column = column.cast(pa.string())
    return pc.binary_join_element_wise(column.cast(pa.binary()).fill_null(b""), b"", b"\n")


def _compressed_sizes(texts: pa.Array) -> pa.Array:
    """The bytes that each text adds to the compressed texts after it.

    The stream begins with the newest texts, because those are the ones that a limit keeps. What older texts have in
    common with them is not freed by removing the older ones.
    """
    lengths = pc.binary_length(texts)
    sink = pa.MockOutputStream()  # only counts
    sizes = []
    with pa.CompressedOutputStream(sink, "zstd") as stream:
        for rows in reversed(_slices(lengths)):
            content = strings.content(texts[rows])
            size_before = sink.size()
            stream.write(content)
            stream.flush()
            slice_bytes = max(sink.size() - size_before - FLUSH_BYTES, 0.1)  # the sum is a divisor
            sizes.append(pc.multiply(lengths[rows], slice_bytes / len(content)))
    return pa.concat_arrays(sizes[::-1])


def _slices(lengths: pa.Array) -> list[slice]:
    """Consecutive rows with about equal sums of lengths. A row that is longer than such a slice is alone in its own."""
    ends = pc.cumulative_sum(lengths.cast(pa.int64()))
    total = ends[-1].as_py()
    marks = pa.array([total * number // SLICES for number in range(1, SLICES)], pa.int64())
    marked_rows = pc.search_sorted(ends, marks).to_pylist()
    bounds = {0, len(lengths), *marked_rows, *(row + 1 for row in marked_rows)}
    return list(itertools.starmap(slice, itertools.pairwise(sorted(bounds))))
