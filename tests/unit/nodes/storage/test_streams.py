"""Streams decode the messages of segments in chunks."""

from types import SimpleNamespace

import pytest

from common import ids
from common.protocol.replication import Record
from nodes.storage.log.ordered_merge import OBJECTS_AHEAD, READ_AHEAD, Place, decoded, descending_id, merge
from nodes.storage.value_types import DEFAULT_LIMITS, LOAD_BYTES, Stored


class _ArchivedRun:
    """A reader that counts how often it decodes rows."""

    segment = SimpleNamespace(is_archived=True, run_set="0123456789ab")

    def __init__(self):
        self.calls = 0

    def row_bytes(self, _row):
        return 200

    def stored(self, rows):
        self.calls += 1
        return rows


def test_a_chunk_decodes_each_run_of_an_archived_set_once():
    """Each call has a high fixed cost, so a page of archived history must not take its rows a few at a time."""
    runs = [_ArchivedRun() for _ in range(DEFAULT_LIMITS.runs)]
    places = [Place(runs[row % len(runs)], row) for row in range(READ_AHEAD)]

    assert list(range(READ_AHEAD)) == list(decoded(places))
    assert [1] * len(runs) == [run.calls for run in runs]


def test_a_descending_merge_orders_the_ids_of_one_millisecond():
    newest_first = [ids.id_at(10**18, number) for number in (4, 3, 2, 1)]
    pairs = [(message_id, None) for message_id in newest_first]
    rows = [pairs[0], pairs[3]]
    sealed = pairs[1:3]

    merged = merge(iter(rows), [(newest_first[1], iter(sealed))], descending_id)

    assert [message_id for message_id, _ in merged] == newest_first


@pytest.mark.parametrize(
    ("is_archived", "row_bytes", "read_ahead", "expected"),
    [
        pytest.param(False, 1, 3, 3, id="rows"),
        pytest.param(False, LOAD_BYTES // 4, READ_AHEAD, 5, id="bytes"),
        pytest.param(True, 1, READ_AHEAD, OBJECTS_AHEAD, id="objects"),
        pytest.param(False, 1, READ_AHEAD, 20, id="local files"),
    ],
)
def test_the_first_message_is_decoded_with_a_limited_number_of_others(is_archived, row_bytes, read_ahead, expected):
    readers = [_ArchivedRun() for _ in range(20)]
    for reader in readers:
        reader.segment = SimpleNamespace(is_archived=is_archived, run_set="")
        reader.row_bytes = lambda _row: row_bytes
    stream = decoded(map(Place, readers, range(20)), read_ahead)

    assert 0 == next(stream)
    assert expected == sum(reader.calls for reader in readers)
    assert list(range(1, 20)) == list(stream)


def test_the_texts_and_fields_of_rows_count_towards_the_size_of_a_chunk():
    reader, half = _ArchivedRun(), "x" * (LOAD_BYTES // 2)
    row = Stored(Record(1, "id", half, fields=half), origin=11, arrival=1)

    assert [0, row, 1] == list(decoded([Place(reader, 0), row, Place(reader, 1)]))
    assert 2 == reader.calls


def test_a_merge_opens_a_source_only_when_it_reaches_its_bound():
    opened = []

    def source(*numbers):
        opened.append(numbers[0])
        yield from ((number, None) for number in numbers)

    merged = merge(source(1, 6), [(2, source(3, 4)), (5, source(5))], int)
    for number, expected in ((1, [1]), (3, [1, 3]), (4, [1, 3]), (5, [1, 3, 5]), (6, [1, 3, 5])):
        assert (number, None) == next(merged)
        assert expected == opened
