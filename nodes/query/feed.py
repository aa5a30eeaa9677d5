"""Reads the messages that a position lacks, in the order in which this journal received them.

The records of one origin arrive in the order of their numbers. So a page is a merge of the origins that the reader
lacks, and after each message the position is exact.

A reader is told once that retention has removed records which it has not read. For that, its position carries a hash of
the cut-offs that were ahead of it when the position was made. Only those in the topics of the request count, and the
position passes the records of other topics without reading them.
"""

import itertools
import math
import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from common.batches import batched
from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, ReadSince
from common.protocol.position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.search import Search, search_cost
from common.query.cost import STEP_WORK
from nodes.query.limits import ScanLimits
from nodes.storage.snapshot import Snapshot
from nodes.storage.values import MERGED_ORIGINS, ArrivedRecord

SCANNED = 2 * PAGE_MESSAGES  # limit on the records that one page looks at
SCANNED_COST = 50 * SCANNED  # and on their number times the cost of the search


class FeedPage(NamedTuple):
    """The members of `common.protocol.messages.Arrived` that a journal knows."""

    entries: list[Message]
    positions: list[str]
    next: str
    more: bool
    truncated: bool = False
    unmatched: int = 0


def read(
    snapshot: Snapshot,
    wanted: ReadSince,
    limits: ScanLimits | None = None,
    *,
    stored: Mapping[int, int],
    live: Sequence[int],
) -> FeedPage:
    """The next page of a position, up to the version vector `stored`; `live` are the origins that may still grow."""
    present = snapshot.vector  # a position must not pass records that this snapshot lacks
    stored = {origin: min(upto, present[origin]) for origin, upto in stored.items() if origin in present}
    if wanted.position == NOW:
        return FeedPage(
            [], [], Position.of(stored, stored, recent=sorted(stored, key=birth), active=live).text(), False
        )
    return _page(snapshot, wanted, stored, live, limits or ScanLimits(math.inf))


def _page(
    snapshot: Snapshot, wanted: ReadSince, stored: Mapping[int, int], live: Sequence[int], limits: ScanLimits
) -> FeedPage:
    position = Position.parse(wanted.position)
    told = position.named.pop(GAPS, 0)
    got = position.vector(stored)
    lacking = sorted((origin for origin, upto in stored.items() if upto > got.get(origin, 0)), key=birth)
    gaps = snapshot.gaps_ahead(lacking, got)
    truncated = wanted.position != BEGINNING and bool(gaps) and hash_of(gaps) != told

    origins, last_arrival = snapshot.next_origins(lacking, got, stored)
    if not position.named.keys() >= {*lacking, *live} or len(lacking) > MERGED_ORIGINS:  # else only its numbers change
        position = Position.of(got, stored, recent=position.named, active=[*origins, *live])

    entries, positions, used_bytes = list[Message](), list[str](), 0
    records = snapshot.records(origins, got, stored, expected=None if wanted.search else wanted.limit + 1)
    tested, most, most_bytes = _tested(snapshot, records, wanted.search, limits)
    begun_at, unmatched = dict(got), 0
    with snapshot.ending_early(lambda: got != begun_at):
        for scanned, (record, is_match, is_unmatched) in enumerate(tested):
            arrival, _, origin, sequence, holder = record
            if len(entries) == wanted.limit or used_bytes >= most_bytes or scanned == most or arrival > last_arrival:
                break
            is_new = not snapshot.is_repeat(record, got)
            got[origin] = position.named[origin] = sequence
            message = snapshot.message(holder)
            used_bytes += content_bytes(message)
            unmatched += is_unmatched and is_new
            if is_match and is_new:
                entries.append(message)
                if wanted.each:
                    positions.append(text_of(position, gaps, got))
                    used_bytes += len(positions[-1])
        else:
            for origin in origins:  # its last numbers may have no messages
                got[origin] = position.named[origin] = stored[origin]
    has_more = any(got.get(origin, 0) < stored[origin] for origin in lacking)
    return FeedPage(entries, positions, text_of(position, gaps, got), has_more, truncated, unmatched)


def text_of(position: Position, gaps: Sequence[tuple[int, int, str]], got: Mapping[int, int]) -> str:
    """Encode a position with a hash of the `gaps` that are still ahead, so that they are reported only once."""
    ahead = [gap for gap in gaps if gap[1] > got.get(gap[0], 0)]
    return (position._replace(named=position.named | {GAPS: hash_of(ahead)}) if ahead else position).text()


def _tested(
    snapshot: Snapshot, records: Iterator[ArrivedRecord], search: Search, limits: ScanLimits
) -> tuple[Iterator[tuple[ArrivedRecord, bool, bool]], int, int]:
    """An iterator of (record, matches, misses a stage), and how many records and bytes one page may test."""
    if not search:
        return ((record, True, False) for record in records), SCANNED, PAGE_BYTES
    from nodes.query import searching  # noqa: PLC0415
    from nodes.storage.batch import MessageBatch  # noqa: PLC0415 (imports pyarrow)

    def test(part: Sequence[ArrivedRecord]) -> Iterator[tuple[ArrivedRecord, bool, bool]]:
        batch = searching.staged(MessageBatch([snapshot.message(record[-1]) for record in part]), search, limits)
        return zip(part, batch.mask.to_pylist(), batch.unmatched.to_pylist(), strict=True)

    cost = limits.admit(search_cost(search))
    most, most_bytes = min(SCANNED, 1 + SCANNED_COST // cost), min(PAGE_BYTES, 1 + STEP_WORK // cost)
    parts = batched(
        records, lambda record: content_bytes(record[-1].record), max_bytes=most_bytes, max_items=most // 4 + 1
    )
    return itertools.chain.from_iterable(map(test, parts)), most, most_bytes


def hash_of(gaps: Sequence[tuple[int, int, str]]) -> int:
    """The value of GAPS in the position of a reader that has been told of some gaps."""
    return 1 + zlib.crc32(repr(gaps).encode())
