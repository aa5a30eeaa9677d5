"""Computes the size of each line pushed through Loki's API, for `bytes_over_time`, without restoring the line.

A pushed line is stored as a *layout*, which has literal pieces and holes for stored values. Its size is the sum of
those. That sum reads a column for each member of a JSON line, so a part with many such members stores it in its index.
"""

import math
from collections import defaultdict

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.labels.loki_labels import Label, label_of
from common.query.loki.pushed_line_expressions import Asked, PushReading, decode_reading
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.loki.restoring_pushed_lines import Hole, HoleSource
from common.query.pipelines.expressions import Formula, Value
from common.query.values.text_normalisation import LAYOUT
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.loki_lines import label_values
from nodes.query.evaluation.loki_lines.restore_lines_and_labels import PushedRecords, as_written
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts.error_tracking import number_column_encoding
from nodes.storage.arrow_batch_exports import Batch

MOST_SOURCES = 256  # Each costs a pass over all records, so with more it is faster to restore the lines.
LEAST_FIELDS = 8  # Lines that are made of fewer fields are measured quickly, so their sizes are not worth storing.
MOST_LAYOUTS = 1_000  # Decoding more would slow sealing down.
SECTION = "line sizes"  # its name in the index


def index_sections(part: Batch) -> dict[str, bytes]:
    """Return the section with the sizes of a new part's pushed lines, by its name, or {} if it needs none."""
    layouts = part.field(LAYOUT)
    if layouts is None or not (is_pushed := layouts.is_valid()).true_count:
        return {}
    records = PushedRecords(part, is_pushed, TimeBudget(math.inf))
    if len(layouts.dictionary_encode().dictionary) > MOST_LAYOUTS:
        return {}
    sources = {source for layout in records.layouts.distinct for source in layout.sources}
    if not LEAST_FIELDS <= len(sources) <= MOST_SOURCES:
        return {}
    return {SECTION: number_column_encoding.encoded({SECTION: spread(line_bytes(records), is_pushed)})}


@shortcut_for(BatchRows.evaluate)
def _length_of_lines(rows: BatchRows, formula: Formula, *_: object, **__: object) -> pa.Array | None:
    if not (isinstance(formula, Value) and formula.function == "length" and (label := label_of(formula.source))):
        return None
    sizes = sizes_of(rows.batch, label, rows.batch.mask, rows.budget)
    return None if sizes is None else sizes.cast(pa.float64())


def sizes_of(batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget) -> pa.Array | None:
    """Return the size in bytes of each wanted line.

    Return None unless the label stands for the unchanged line, and at least one wanted record was pushed.
    """
    if not label.reading or decode_reading(label.reading) != PushReading(Asked.LINE):
        return None
    stored = batch.as_stored()
    layouts = stored.field(LAYOUT)
    if layouts is None or not (is_pushed := pc.and_(layouts.is_valid(), wanted)).true_count:
        return None
    sizes = _pushed_sizes(stored, is_pushed, budget)
    if is_pushed.true_count == wanted.true_count:
        return sizes

    # The records that were not pushed have no layout. Get their lines in the usual way, and measure those.
    others = columns.plain(label_values.column(batch, label, pc.and_not(wanted, is_pushed), budget))
    return pc.coalesce(spread(sizes, is_pushed), pc.binary_length(others)).filter(wanted)


def _pushed_sizes(batch: Batch, mask: pa.Array, budget: TimeBudget) -> pa.Array:
    """Return the sizes of the pushed lines that `mask` selects, from the index if it has them."""
    part, rows = batch.index, batch.file_rows
    if not (part and rows and part.has_kind_section(SECTION)):
        return pa.concat_arrays(list(map(line_bytes, PushedRecords(batch, mask, budget).slices())))
    of_part = number_column_encoding.decoded(part.kind_section(SECTION, bytes, growth=1))[SECTION]
    return of_part.slice(rows.start - part.rows.start, len(rows)).filter(mask).cast(pa.int32())


def line_bytes(records: PushedRecords) -> pa.Array:
    """Return the size of each pushed line in bytes, without restoring the line.

    A line's *layout* is a template with holes for stored values, such as `user=<hole> ok`. If the hole has "ann", the
    size is 8 fixed bytes plus 3. A hole's source says where its value is stored.
    """
    distinct = records.layouts.distinct
    fixed_bytes = [0] * len(distinct)
    uses = defaultdict[HoleSource, list[int]](lambda: [0] * len(distinct))  # how often each layout has a source

    # Sum the fixed bytes of each layout, and count its holes. A timestamp has a fixed size, except for its extra
    # digits.
    for number, layout in enumerate(distinct):
        for part in layout.parts:
            if isinstance(part, str):
                fixed_bytes[number] += len(part.encode())
            elif isinstance(part.hole, Clock):
                fixed_bytes[number] += len(part.hole.spelled(0, ""))
                if part.hole.has_rest:
                    uses[part._replace(hole=Hole.REMAINDER)][number] += 1
            else:
                uses[part][number] += 1

        # Each source costs a pass over all records, so with very many it is faster to restore the lines.
        if len(uses) > MOST_SOURCES:
            return pc.binary_length(records.lines)

    # Add the length of each stored value as many times as the record's layout uses it.
    total = records.layouts.by_record(fixed_bytes, pa.int32())
    for source, counts in uses.items():
        records.budget.check()
        times = records.layouts.by_record(counts, pa.int32())
        values = records.stored(source)
        if source.is_escaped and source.hole in (Hole.TEXT, Hole.TEXT_AND_BREAK):
            # Only the records that use this source need escaping. Others may have whole lines as their texts, full of
            # quotes that are slow to escape. This filter makes them null and, unlike `columns.only`, drops their bytes.
            values = pc.filter(values, columns.true_or_null(len(records), times.cast(pa.bool_())), "emit_null")
        total = pc.add(total, pc.multiply(_lengths(as_written(source, values)), times))
    return total


def _lengths(values: pa.Array) -> pa.Array:
    """Return the length of each value in bytes, with 0 for null."""
    if isinstance(values, pa.DictionaryArray):
        lengths = pc.binary_length(values.dictionary).fill_null(0).take(values.indices)
    # Subtract neighbouring offsets, which are in buffer 1 of a string array. `binary_length` is several times slower
    # where nulls and values alternate.
    else:
        offsets = pa.Array.from_buffers(pa.int32(), len(values) + 1, [None, values.buffers()[1]], offset=values.offset)
        lengths = pc.subtract(offsets[1:], offsets[:-1])
    if not values.null_count:
        return lengths
    # This is faster than `fill_null`. The number behind a null is arbitrary, and is multiplied by 0.
    without_nulls = pa.Array.from_buffers(pa.int32(), len(values), [None, lengths.buffers()[1]])
    return pc.multiply(without_nulls, values.is_valid().cast(pa.int32()))
