"""Streams decode the messages of segments in chunks."""

from types import SimpleNamespace

from common import ids
from nodes.storage.log.streams import READ_AHEAD, Place, decoded, descending_id, merge
from nodes.storage.values import DEFAULT_LIMITS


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
