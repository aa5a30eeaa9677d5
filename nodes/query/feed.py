"""Reads the messages that a position lacks, in the order in which this journal received them.

The records of one origin arrive in the order of their numbers. So a page is a merge of the origins that the reader
lacks, and after each message the position is exact.

A message that was sent twice has two records. Journals differ in which of them is the alias, and in which comes first.
So a record is passed over if the position covers another record of its message.

A reader is told once that retention has removed records which it has not read. For that, its position carries a hash of
the cut-offs that were ahead of it when the position was made. Only those in the topics of the request count, and the
position passes the records of other topics without reading them.
"""

import contextlib
import heapq
import itertools
import math
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from common.batches import batched
from common.errors import StoreError
from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, ReadSince
from common.protocol.position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.replication import Record
from common.protocol.search import Search, search_cost
from common.query.cost import STEP_WORK
from nodes.query.limits import ScanLimits
from nodes.storage.log import pending
from nodes.storage.log.snapshot import Log
from nodes.storage.log.streams import READ_AHEAD, decoded
from nodes.storage.segments.catalog import SEALED
from nodes.storage.values import Stored
from nodes.storage.write import aliases

MERGED = 6  # limit on the origins of one page, because its positions name them
COMPARED = 256  # limit on the origins, the oldest first, among which those of a page are chosen
SCANNED = 2 * PAGE_MESSAGES  # limit on the records that one page looks at
SCANNED_COST = 50 * SCANNED  # and on their number times the cost of the search

_Arrival = tuple[int, bool, int, int, Stored]  # see `_records`


class FeedPage(NamedTuple):
    """The members of `common.protocol.messages.Arrived` that a journal knows."""

    entries: list[Message]
    positions: list[str]
    next: str
    more: bool
    truncated: bool = False
    unmatched: int = 0


def read(
    log: Log, wanted: ReadSince, limits: ScanLimits | None = None, *, stored: Mapping[int, int], live: Sequence[int]
) -> FeedPage:
    """The next page of a position, up to the version vector `stored`; `live` are the origins that may still grow."""
    present = log.vector  # a position must not pass records that this snapshot lacks
    stored = {origin: min(upto, present[origin]) for origin, upto in stored.items() if origin in present}
    if wanted.position == NOW:
        return FeedPage(
            [], [], Position.of(stored, stored, recent=sorted(stored, key=birth), active=live).text(), False
        )
    return _page(log, wanted, stored, live, limits or ScanLimits(math.inf))


def _page(log: Log, wanted: ReadSince, stored: Mapping[int, int], live: Sequence[int], limits: ScanLimits) -> FeedPage:
    position = Position.parse(wanted.position)
    told = position.named.pop(GAPS, 0)
    got = position.vector(stored)
    lacking = sorted((origin for origin, upto in stored.items() if upto > got.get(origin, 0)), key=birth)
    gaps = gaps_ahead(log, lacking, got)
    truncated = wanted.position != BEGINNING and bool(gaps) and hash_of(gaps) != told

    origins, last_arrival = next_origins(log, lacking, got, stored)
    if not position.named.keys() >= {*lacking, *live} or len(lacking) > MERGED:  # else only its numbers change
        position = Position.of(got, stored, recent=position.named, active=[*origins, *live])

    entries, positions, used_bytes = list[Message](), list[str](), 0
    ahead = READ_AHEAD if wanted.search else min(wanted.limit + 1, READ_AHEAD)
    tested, most, most_bytes = _tested(log, merged(log, origins, got, stored, ahead), wanted.search, limits)
    has_aliases = bool(origins) and aliases.exist(log)
    begun_at, unmatched = dict(got), 0
    with log.ending_early(lambda: got != begun_at):
        for scanned, (record, is_match, is_unmatched) in enumerate(tested):
            arrival, _, origin, sequence, holder = record
            if len(entries) == wanted.limit or used_bytes >= most_bytes or scanned == most or arrival > last_arrival:
                break
            is_new = not is_repeat(log, record, got, has_aliases=has_aliases)
            got[origin] = position.named[origin] = sequence
            message = log.message(holder)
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


def merged(
    log: Log, origins: Iterable[int], got: Mapping[int, int], stored: Mapping[int, int], ahead: int
) -> Iterator[_Arrival]:
    """The records of some origins between two vectors, by arrival; `ahead` of each are decoded at once."""
    return iter(heapq.merge(*(_records(log, origin, got.get(origin, 0), stored[origin], ahead) for origin in origins)))


def is_repeat(log: Log, record: _Arrival, got: Mapping[int, int], *, has_aliases: bool) -> bool:
    """True if a vector covers another record of the same message."""
    _, is_alias, _, _, holder = record
    if is_alias and holder.record.sequence <= got.get(holder.origin, 0):
        return True
    return has_aliases and _was_read_as_alias(log, holder.record, got)


def text_of(position: Position, gaps: Sequence[tuple[int, int, str]], got: Mapping[int, int]) -> str:
    """Encode a position with a hash of the `gaps` that are still ahead, so that they are reported only once."""
    ahead = [gap for gap in gaps if gap[1] > got.get(gap[0], 0)]
    return (position._replace(named=position.named | {GAPS: hash_of(ahead)}) if ahead else position).text()


def gaps_ahead(log: Log, lacking: Sequence[int], got: Mapping[int, int]) -> list[tuple[int, int, str]]:
    """(origin, sequence, bound) of each cut-off in the log's topics that the vector `got` has not passed."""
    cutoffs = pending.cutoffs_of_origins(log.sql, lacking) if lacking else []
    return sorted(
        (origin, upto, bound)
        for origin, upto, bound, topic in cutoffs
        if upto > got.get(origin, 0) and log.shows(topic)
    )


def next_origins(
    log: Log, lacking: list[int], got: dict[int, int], stored: Mapping[int, int]
) -> tuple[list[int], float]:
    """The origins of a page, and the arrival at which it must end. Like `_earliest`, it may advance `got`."""
    if len(lacking) <= MERGED:
        return lacking, math.inf
    begun = [origin for origin in lacking if got.get(origin)]
    if len(begun) <= MERGED:
        return _earliest(log, lacking[:COMPARED], got, stored)
    if log.topic_filter.topics is not None:  # else `more` would be true for the messages of other topics
        _earliest(log, lacking[:COMPARED], got, stored)
    # A position names each of them, so they are finished before others are begun.
    return [origin for origin in begun if got[origin] < stored[origin]][:MERGED], math.inf


def _was_read_as_alias(log: Log, record: Record, got: Mapping[int, int]) -> bool:
    """True if a vector covers an alias of a message. A reader may have passed an expired one without getting it."""
    return any(
        sequence <= got.get(origin, 0)
        and not any(
            cutoff.covers(record._replace(sequence=sequence))
            for cutoff in pending.cutoffs_of_origins(log.sql, [origin])
        )
        for origin, sequence in aliases.with_id(log, record.id)
    )


def _tested(
    log: Log, records: Iterator[_Arrival], search: Search, limits: ScanLimits
) -> tuple[Iterator[tuple[_Arrival, bool, bool]], int, int]:
    """An iterator of (record, matches, misses a stage), and how many records and bytes one page may test."""
    if not search:
        return ((record, True, False) for record in records), SCANNED, PAGE_BYTES
    from nodes.query import filters  # noqa: PLC0415
    from nodes.storage.segments.arrow.batch import MessageBatch  # noqa: PLC0415 (imports pyarrow)

    def test(part: Sequence[_Arrival]) -> Iterator[tuple[_Arrival, bool, bool]]:
        batch = filters.extracted(MessageBatch([log.message(record[-1]) for record in part]), search, limits)
        return zip(part, batch.mask.to_pylist(), batch.unmatched.to_pylist(), strict=True)

    cost = limits.admit(search_cost(search))
    most, most_bytes = min(SCANNED, 1 + SCANNED_COST // cost), min(PAGE_BYTES, 1 + STEP_WORK // cost)
    parts = batched(
        records, lambda record: content_bytes(record[-1].record), max_bytes=most_bytes, max_items=most // 4 + 1
    )
    return itertools.chain.from_iterable(map(test, parts)), most, most_bytes


def _records(log: Log, origin: int, after: int, upto: int, ahead: int) -> Iterator[_Arrival]:
    """For each record: the arrival of its message, whether it is an alias, its origin and sequence, and the message."""
    records = aliases.of_origin(log, origin, after, upto, read_ahead=ahead)
    if log.pending.has_unresolved:
        chunks = batched(records, lambda pair: content_bytes(pair[0]), max_bytes=PAGE_BYTES, max_items=ahead)
        records = itertools.chain.from_iterable(_with_sealed_holders(log, chunk) for chunk in chunks)
    for record, holder in records:
        yield holder.arrival, record is not holder.record, origin, record.sequence, holder


def _with_sealed_holders(log: Log, records: Sequence[tuple[Record, Stored]]) -> Iterator[tuple[Record, Stored]]:
    """Treat unresolved rows as the aliases of their sealed copies, which they will become.

    While those cannot be read, a consumer gets such a message again rather than nothing at all.
    """
    copies: dict[str, Stored] = {}
    unresolved = pending.unresolved_among(log.sql, (holder.record.id for _, holder in records))
    with contextlib.suppress(StoreError):
        places = dict(log.find(log.containing(unresolved, SEALED), "id", unresolved, log.unexpired_reader))
        copies = dict(zip(places, decoded(places.values()), strict=True))
    for record, holder in records:
        copy = copies.get(holder.record.id, holder)
        yield record, holder if (copy.origin, copy.record.sequence) == (holder.origin, holder.record.sequence) else copy


def hash_of(gaps: Sequence[tuple[int, int, str]]) -> int:
    """The value of GAPS in the position of a reader that has been told of some gaps."""
    return 1 + zlib.crc32(repr(gaps).encode())


def _earliest(
    log: Log, origins: Sequence[int], got: dict[int, int], stored: Mapping[int, int]
) -> tuple[list[int], float]:
    """The MERGED origins whose next messages arrived first, and the arrival at which another origin has its turn.

    Origins without any further message are entered into `got` as read.
    """
    arrivals = {}
    for origin in origins:
        if row := next(_records(log, origin, got.get(origin, 0), stored[origin], 1), None):
            arrivals[origin] = row[0]
        else:
            got[origin] = stored[origin]
    ordered = sorted(arrivals, key=arrivals.__getitem__)
    return ordered[:MERGED], arrivals[ordered[MERGED]] if len(ordered) > MERGED else math.inf
