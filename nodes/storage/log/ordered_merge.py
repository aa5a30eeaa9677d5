"""Helpers for reading messages in order from many segments: a lazy merge, and decoding in chunks."""

import heapq
import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from nodes.storage.segments.reader_interface import Reader
from nodes.storage.value_types import DEFAULT_LIMITS, LOAD_BYTES, Stored

READ_AHEAD = 501  # An iterator decodes this many sealed records at once. Twice that is a full page and a look beyond.
OBJECTS_AHEAD = 8  # Those records come from at most this many archived files (objects in the bucket).
# The same limit if some of the files are *runs*, the parts of one large segment. It has room for all runs of a segment.
RUNS_AHEAD = OBJECTS_AHEAD + DEFAULT_LIMITS.runs


class Place(NamedTuple):
    """Where a message is in a block or a file."""

    reader: Reader
    row: int


def descending_id(message_id: str) -> int:
    """Return a sort key that reverses the order of ids."""
    return -int(message_id.replace("-", ""), 16)


def merge(
    first: Iterator[tuple[Any, Any]],
    others: Iterable[tuple[Any, Iterator[tuple[Any, Any]]]],
    key: Callable[[Any], Any],
) -> Iterator[tuple[Any, Any]]:
    """Merge iterators of pairs that are ordered by the `key` of their first element.

    Each of the `others` comes with a bound that none of its pairs precedes, and they are ordered by those bounds. A
    source is started only when the merge reaches its bound, so a short read opens few segments.
    """
    # The heap has the next pair of each started source, as (key, tiebreak, pair, source). The tiebreak keeps Python
    # from comparing the pairs. Plain tuples are used because this runs for each message.
    heap: list[tuple[Any, int, tuple[Any, Any], Iterator[tuple[Any, Any]]]] = []
    tiebreaks = itertools.count()

    def push(source: Iterator[tuple[Any, Any]]) -> None:
        if pair := next(source, None):
            heapq.heappush(heap, (key(pair[0]), next(tiebreaks), pair, source))

    def pop_before(limit: Any) -> Iterator[tuple[Any, Any]]:
        """Yield the pairs whose keys are below `limit`; all of them if it is None."""
        while heap and (limit is None or heap[0][0] < limit):
            _, _, pair, source = heapq.heappop(heap)
            yield pair

            # Most pairs follow one of the same source, so stay with it, without the heap, until another one is due.
            due = heap[0][0] if heap and (limit is None or heap[0][0] < limit) else limit
            for pair in source:
                if due is not None and (pair_key := key(pair[0])) >= due:
                    heapq.heappush(heap, (pair_key, next(tiebreaks), pair, source))
                    break
                yield pair

    # Before a source is started, yield all pairs that precede its bound.
    push(first)
    for bound, source in others:
        yield from pop_before(key(bound))
        push(source)
    yield from pop_before(None)


def decoded(messages: Iterable[Stored | Place], read_ahead: int = READ_AHEAD) -> Iterator[Stored]:
    """Yield the messages in their order, and decode each one that is given only as a `Place` (a row of a segment).

    Decoding has a high fixed cost, so the messages are taken in chunks. A chunk ends at `read_ahead` messages, at
    LOAD_BYTES, or when it touches too many archived files, each of which may need a download.
    """
    messages = iter(messages)
    for first in messages:
        if isinstance(first, Stored):
            yield first
            continue
        # The loop goes on after this chunk. Each reader decodes all of its rows in one call, and the results are then
        # dealt out in the original order.
        chunk, rows_by_reader = _take_chunk(itertools.chain([first], messages), read_ahead)
        records = {reader: iter(reader.stored(rows)) for reader, rows in rows_by_reader.items()}
        yield from [next(records[message.reader]) if isinstance(message, Place) else message for message in chunk]


def _take_chunk(
    messages: Iterator[Stored | Place], max_messages: int
) -> tuple[list[Stored | Place], dict[Reader, list[int]]]:
    """Take as many of the next messages as should be decoded together. Return them, and the rows of each reader.

    A `Stored` is a message that is decoded already, and a `Place` points to a row of a file. The chunk ends at
    `max_messages`, above LOAD_BYTES, or when its rows are in too many archived files, each of which may need a
    download.
    """
    chunk = []
    rows_by_reader: dict[Reader, list[int]] = {}
    size_bytes = archived_files = 0
    max_archived_files = OBJECTS_AHEAD
    for message in itertools.islice(messages, max(max_messages, 1)):
        chunk.append(message)
        if isinstance(message, Place):
            reader, row = message
            size_bytes += reader.row_bytes(row)
            if reader not in rows_by_reader:
                rows_by_reader[reader] = []
                if reader.segment.is_archived:
                    archived_files += 1
                    # A file with a `run_set` is one of several *runs* into which a large segment is split. Consecutive
                    # messages alternate between the runs, so the usual limit would end each chunk after a few rows.
                    if reader.segment.run_set:
                        max_archived_files = RUNS_AHEAD
            rows_by_reader[reader].append(row)
        else:
            size_bytes += len(message.record.msg) + len(message.record.fields)
        if size_bytes > LOAD_BYTES or archived_files >= max_archived_files:
            break
    return chunk, rows_by_reader


def by_reader(places: Iterable[Place]) -> dict[Reader, list[int]]:
    rows = defaultdict(list)
    for reader, row in places:
        rows[reader].append(row)
    return rows
