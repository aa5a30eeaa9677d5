"""Blocks, files and large files answer the questions of nodes.storage.segments.reader_interface.Reader alike."""

import functools
import hashlib
import sqlite3
import weakref
from unittest.mock import Mock

import pyarrow as pa
import pytest

from common import ids
from common.errors import DamagedError
from common.protocol.log_message import canonical
from common.protocol.replication import Record
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.db import schema
from nodes.storage.segments import compressed_sqlite_blocks, writer
from nodes.storage.segments.arrow import merging, sorting_and_splitting
from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.segments.catalog import Span
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.index import building, digit_sequence_bitmap, id_bloom_filter
from nodes.storage.segments.index.stored_format import MAGIC, TRAILER
from nodes.storage.segments.parquet import field_columns
from nodes.storage.segments.parquet.columns import SIZE, records_of
from nodes.storage.segments.reader_interface import Probe
from nodes.storage.value_types import ABOVE_ALL, RECORD_COLUMNS, Cutoff, SegmentLimits
from tests.support.nodes.journals import ORIGIN, packed_range
from tests.support.nodes.memory import MemoryFolder, MemoryTables
from tests.support.storage.damage import earlier_format, flipped
from tests.unit.nodes.storage.segments.journals import messages

MESSAGES = messages(6)
IDS = [message.id for message in MESSAGES]
SEQUENCES = [4, 1, 6, 2, 5, 3]  # of each row; they are also the arrival numbers
RECORDS = [Record.of(message._replace(key=f"key-{row}"), SEQUENCES[row], 1) for row, message in enumerate(MESSAGES)]
HIDDEN = 4
LIMITS = SegmentLimits(group_rows=2, indexed_rows=0)
DISK = MemoryTables().connection  # a disk that is never full
KINDS = ["block", "file", "large file"]


def encoded(*parts, limits=LIMITS, run_set=""):
    """A file with a part for each list of records."""
    outline, converted = writer.Outline(), []
    for records in parts:
        lists = dict(zip(RECORD_COLUMNS, zip(*records, strict=True), strict=True))
        lists |= {"origin": [ORIGIN] * len(records), "arrival": lists["sequence"]}
        converted.append(writer.rows_of(records_of(lists), limits, lambda: None))
        for rows in converted[-1]:
            outline.add(rows)
    file = writer.FileWriter(outline, limits, lambda: None, run_set)
    for batches in converted:
        file.add_part(batches)
    return file.finish()


def file_reader(file, data=None):
    """A reader of an encoded file with empty caches; `data` is what the disk has instead."""
    segments = Segments(MemoryFolder(DISK))
    segments.folder.write(file.segment.name, data or file.data)
    return FileReader(segments, file.segment, {})


def block_reader(records):
    """A reader of a new block, and the block's spans."""
    connection, segments = sqlite3.connect(":memory:"), Segments(MemoryFolder(DISK))
    weakref.finalize(segments, connection.close)
    schema.create_missing(connection)
    (entry,) = compressed_sqlite_blocks.write(connection, segments, ORIGIN, [records], 1)
    return compressed_sqlite_blocks.BlockReader(connection, segments, entry.segment), entry.spans


@functools.cache
def stored_as(kind):
    """A reader of RECORDS, and their spans."""
    if kind == "block":
        return block_reader(sorted(RECORDS))
    file = encoded(RECORDS) if kind == "file" else encoded(RECORDS[:1], RECORDS[1:3], RECORDS[3:], run_set="a")
    return file_reader(file), file.spans


@pytest.fixture(params=KINDS)
def reader(request):
    """A reader of RECORDS that hides one row."""
    whole, _ = stored_as(request.param)
    return whole.showing(whole.segment.hiding([HIDDEN]))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_the_catalog_entry_has_the_bounds_of_all_records(kind):
    whole, spans = stored_as(kind)

    assert [Span(ORIGIN, 0, 6)] == spans
    assert IDS[0] == whole.segment.first_id
    assert IDS[5] == whole.segment.last_id
    assert 1 == whole.segment.first_arrival
    assert 6 == whole.segment.last_arrival
    assert (0 if kind == "block" else 6) == whole.segment.newest_arrival
    assert "key-0" == whole.segment.first_key
    assert "key-5" == whole.segment.last_key
    assert 6 == whole.segment.keyed
    assert ids.time_ms(IDS[5]) == whole.segment.last_key_ms


def test_the_bounds_of_a_read_by_id_are_exclusive_in_both_directions(reader):
    between = [(IDS[row], row) for row in (1, 2, 3)]

    assert between == list(reader.by_id(IDS[0], IDS[5], newest_first=False))
    assert between[::-1] == list(reader.by_id(IDS[0], IDS[5], newest_first=True))
    assert 3 == reader.count_between(IDS[0], IDS[5])
    assert range(2, 4) == reader.rows_between(IDS[1], IDS[4])


@pytest.mark.parametrize("origin", [ORIGIN, None], ids=["sequence", "arrival"])
def test_a_read_by_number_has_the_visible_rows_of_its_range_in_order(reader, origin):
    assert [(1, 1), (2, 3), (3, 5), (4, 0), (6, 2)] == list(reader.by_number(origin, 0, 6))
    assert [(3, 5), (4, 0)] == list(reader.by_number(origin, 2, 4))
    assert [(1, 1)] == list(reader.by_number(origin, 0, 1))
    assert [(6, 2)] == list(reader.by_number(origin, 5, 6))
    assert [] == list(reader.by_number(ORIGIN + 1, 0, 6))


def test_ids_and_keys_are_found_unless_they_are_hidden(reader):
    assert [(IDS[0], 0)] == reader.find("id", Probe([IDS[0]]))
    assert [(IDS[5], 5)] == reader.find("id", Probe([IDS[HIDDEN], IDS[5], ids.previous(IDS[2])]))
    assert [("key-3", 3)] == reader.find("key", Probe(["key-3", f"key-{HIDDEN}", "key-9"]))


def test_a_cutoff_covers_the_visible_rows_of_its_origin_within_both_inclusive_bounds(reader):
    assert [0, 1, 3] == reader.covered(Cutoff(ORIGIN, 4, IDS[3]))
    assert [1, 3, 5] == reader.covered(Cutoff(ORIGIN, 3, IDS[5]))
    assert [0, 1, 2, 3] == reader.covered(Cutoff(ORIGIN, 6, IDS[4]))
    assert [] == reader.covered(Cutoff(ORIGIN + 1, 6, IDS[5]))


def test_the_last_sequence_is_that_of_the_visible_rows_below_an_id(reader):
    assert {ORIGIN: 4} == reader.last_sequences(IDS[2])
    assert {ORIGIN: 4} == reader.showing(reader.segment.hiding([2])).last_sequences(ABOVE_ALL)
    assert {} == reader.last_sequences(IDS[0])


def test_records_come_back_unchanged_in_the_order_that_was_asked_for(reader):
    for rows in ([5, 0, 2], [0, 1], [1], [3, 5]):
        assert [RECORDS[row] for row in rows] == [stored.record for stored in reader.stored(rows)]
    assert IDS[:HIDDEN] + IDS[5:] == pa.concat_batches(reader.records())["id"].to_pylist()


@pytest.mark.parametrize("kind", ["file", "large file"])
def test_a_file_selects_the_visible_rows_within_spans(kind):
    whole, _ = stored_as(kind)
    reader = whole.showing(whole.segment.hiding([HIDDEN]))

    assert bytes([1, 0, 0, 0, 0, 1]) == reader.within([Span(ORIGIN, 2, 4)])
    assert bytes([0, 1, 1, 0, 0, 0]) == reader.within([Span(ORIGIN, 0, 1), Span(ORIGIN, 4, 6)])
    assert bytes(6) == reader.within([Span(ORIGIN + 1, 0, 6)])


def test_a_block_selects_the_visible_rows_within_the_span_of_its_origin():
    whole, _ = block_reader(packed_range(MESSAGES).records)
    spans = [Span(ORIGIN + 1, 0, 6), Span(ORIGIN, 1, 4)]

    assert [IDS[1:4]] == list(map(list, whole.columns_within(spans, ["id"])))
    assert [IDS[1:4:2]] == whole.showing(whole.segment.hiding([2])).columns_within(spans, ["id"])


# Files


def test_a_file_keeps_its_keys_until_the_last_arrival_of_one():
    """That is an imported message with an old id."""
    arrived_ms = ids.time_ms(IDS[5]) + 60_000

    assert arrived_ms == encoded([RECORDS[0]._replace(arrived_ms=arrived_ms), *RECORDS[1:3]]).segment.last_key_ms


def test_records_that_are_far_apart_get_spans_of_their_own_which_a_read_by_number_covers():
    far = 2 * writer.SPAN_GAP
    file = encoded([RECORDS[0], RECORDS[1]._replace(sequence=far)], RECORDS[2:3])

    assert [Span(ORIGIN, 3, 6), Span(ORIGIN, far - 1, far)] == file.spans
    assert [(4, 0), (6, 2)] == list(file_reader(file).by_number(ORIGIN, 0, 6))


def test_a_field_without_a_column_is_kept_although_later_row_groups_have_none():
    """Of two spellings of a name, only one gets a column."""
    first = RECORDS[0]._replace(fields=canonical({"A": 1}))
    reader = file_reader(encoded([first, *RECORDS[1:3]]))

    assert first == reader.stored([0])[0].record


def test_a_scan_reads_each_value_of_a_field_with_just_over_256():
    values = [str(row // 2) for row in range(2 * 257)]
    records = [
        Record(row + 1, ids.first_id(row), "", fields=canonical({"a": value})) for row, value in enumerate(values)
    ]
    reader = file_reader(encoded(records, limits=SegmentLimits(indexed_rows=1_000)))

    assert values == reader.scanned_column("field.a", [0]).to_pylist()


def test_a_batch_leaves_hidden_rows_out_of_every_answer():
    whole = file_reader(encoded(RECORDS))
    (index,) = whole.indexes
    shown = [MESSAGES[row] for row in (0, 2, 3, 5)]
    batch = FileBatch(whole.showing(whole.segment.hiding([1, HIDDEN])), index.rows, None, index)
    last = pa.array([False, False, False, True])

    assert not batch.is_whole_part
    assert ["<5>"] == batch.texts_where(last).to_pylist()
    assert ["<5>"] == batch.field_where("a", last).to_pylist()
    assert shown[1:] == batch.contents([1, 2, 3])
    assert batch.file_rows is None  # so nothing is remembered for other snapshots


@pytest.mark.parametrize(
    "place",
    [
        pytest.param(lambda data: data.rindex(b"row_bytes"), id="footer"),
        pytest.param(lambda data: data.rindex(MAGIC), id="end of the index"),
        pytest.param(lambda data: data.rindex(MAGIC) + len(MAGIC) - TRAILER.size - 1, id="directory of the index"),
    ],
)
def test_a_flipped_bit_in_the_description_of_a_file_is_reported(place):
    file = encoded(RECORDS[:1])
    reader = file_reader(file, flipped(file.data, 8 * place(file.data)))

    with pytest.raises(DamagedError):
        _ = reader.indexes, reader.footer


def test_a_file_without_checksums_of_its_columns_is_verified_whole():
    """Those are the files of 0.3.0."""
    with earlier_format():
        file = encoded(RECORDS[:1])

    assert RECORDS[0] == file_reader(file).stored([0])[0].record
    with pytest.raises(DamagedError):
        file_reader(file, flipped(file.data, 0)).stored([0])


# Merging


def test_a_merge_keeps_one_row_of_each_id_and_that_is_the_last_to_arrive():
    earlier = pa.record_batch({"id": IDS[:2], "arrival": [1, 2]})
    later = pa.record_batch({"id": IDS[1:3], "arrival": [3, 4]})
    sources = [
        sorting_and_splitting.OrderedSource(IDS[1], iter([later])),
        sorting_and_splitting.OrderedSource(IDS[0], iter([earlier])),
    ]

    assert {"id": IDS[:3], "arrival": [1, 3, 4]} == pa.concat_batches(
        sorting_and_splitting.ascending(sources)
    ).to_pydict()


def test_rows_are_cut_at_the_limit_on_their_number_or_on_their_bytes():
    batches = [pa.record_batch({SIZE: sizes}) for sizes in ([1, 1, 1, 6], [4, 20, 1])]
    groups = sorting_and_splitting.in_groups(batches, most_rows=3, most_bytes=10)

    assert [[1, 1, 1], [6, 4], [20], [1]] == [group[SIZE].to_pylist() for group in groups]


def test_a_merge_derives_the_levels_of_an_earlier_release_again(monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(writer, "RULES", 0)
        earlier.setattr(Batch, "levels", lambda _: pa.array(["fatal"]).dictionary_encode())
        file = encoded([Record(1, IDS[0], "INFO started")])
    (rows,) = merging.merged_rows([file_reader(file)], LIMITS)

    assert ["info"] == rows["level"].to_pylist()


# Indexes


def test_an_index_does_not_take_truncated_values_for_all_values():
    value = "x" * (VALUE_CHARACTERS + 1)
    (index,) = file_reader(encoded([RECORDS[0]._replace(fields=canonical({"a": value}))])).indexes

    assert not index.values("a").is_complete
    assert index.may_equal("field.a", value)


def test_an_index_rules_out_no_field_if_it_cannot_list_all_names():
    names = [f"f{number}" for number in range(4)]
    record = RECORDS[0]._replace(fields=canonical(dict.fromkeys([*names, *map(str.upper, names)], 1)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(building, "OVERFLOW_NAMES", 3)
        (index,) = file_reader(encoded([record])).indexes

    assert index.entry.may_have_overflow
    assert not index.lacks("unknown")


def test_a_filter_that_is_too_small_for_its_keys_rules_out_nothing(monkeypatch):
    monkeypatch.setattr(id_bloom_filter, "MOST_KEYS", 1)
    word = "0123456789abcdef01234567"
    (index,) = file_reader(encoded([RECORDS[0]._replace(msg=word)])).indexes

    assert index.may_contain("msg", word)
    assert digit_sequence_bitmap.may_have(digit_sequence_bitmap.build(2**64 - 1, most_bytes=1), [7])


@pytest.mark.parametrize("shortest", [32, 16])
def test_each_id_of_a_field_is_found_whole_and_by_its_end(monkeypatch, shortest):
    """The column is indexed in several slices, and the last one may have only short ids."""
    monkeypatch.setattr(building, "SENT_VALUES", 2)
    monkeypatch.setattr(building, "SLICE_BYTES", 40)
    values = [hashlib.sha256(bytes(row)).hexdigest()[: shortest if row == 5 else 32] for row in range(6)]
    records = [record._replace(fields=canonical({"id": value})) for record, value in zip(RECORDS, values, strict=True)]
    (index,) = file_reader(encoded(records)).indexes

    for value in values:
        assert index.may_equal("field.id", value)
        assert index.may_contain("field.id", value)
        assert index.may_contain("field.id", value[-17:])


def varied_fields(row, *, has_few_layouts):
    """Fields with escapes and gaps. Unless they have few layouts, some get no column and some are kept verbatim."""
    if row % 7 == 0:
        return ""
    fields = {"n": row, "text": f'é "{row}"\n', "kind": f"k{row % 3}"} | ({"odd": True} if row % 2 else {})
    if has_few_layouts:
        return canonical(fields)
    return '{ "spaced": 1 }' if row % 11 == 0 else canonical(fields | {f"rare{row}": row})


@pytest.mark.parametrize("has_few_layouts", [True, False])
def test_paging_through_a_row_group_does_not_read_it_again_while_the_pages_fill_the_cache(monkeypatch, has_few_layouts):
    fields = [varied_fields(row, has_few_layouts=has_few_layouts) for row in range(3_000)]
    records = [Record(row + 1, ids.first_id(row + 1), f"text {row}", None, 0, fields[row]) for row in range(3_000)]
    reader = file_reader(encoded(records, limits=SegmentLimits()))
    cache = reader._segments.decoded
    cache.limit_bytes = 5_000_000
    reads = []
    read_group = reader._read_group
    monkeypatch.setattr(reader, "_read_group", lambda *given, **named: reads.append(1) or read_group(*given, **named))

    paged = []
    for start in range(0, len(records), 100):
        paged += [stored.record for stored in reader.stored(list(range(start, start + 100)))]
        cache.put(("the rest of the page", start), value=True, size=1_000_000)

    assert paged == records
    assert len(reads) == 2  # the first page alone, and then the whole row group


def test_pages_of_scattered_matches_decode_no_other_records(monkeypatch):
    fields = [varied_fields(row, has_few_layouts=True) for row in range(8_000)]
    records = [Record(row + 1, ids.first_id(row + 1), f"text {row}", None, 0, fields[row]) for row in range(8_000)]
    reader = file_reader(encoded(records, limits=SegmentLimits()))
    monkeypatch.setattr(field_columns, "decode", decode := Mock(wraps=field_columns.decode))

    pages = [reader.stored(list(range(start, start + 2_000, 20))) for start in range(0, len(records), 2_000)]

    assert [stored.record for page in pages for stored in page] == records[::20]
    assert [len(call.args[0]) for call in decode.call_args_list] == [100] * 4
