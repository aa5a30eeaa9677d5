"""Reads the records that a consumer has not seen yet, in the order in which this journal received them.

Each record has an origin and a sequence number. `got` is the consumer's version vector, with the last number that it
has read of each origin, and `stored` is the journal's.

A message that was sent twice has two records: the *holder*, which is stored with the content, and an *alias*. Journals
differ in which is which, and in which comes first. So a consumer skips a record if its vector covers another record of
the same message.
"""

import contextlib
import heapq
import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence

from common.errors import StoreError
from common.flow_control.batches import batched
from common.protocol.log_message import content_bytes
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_BYTES
from nodes.storage.log import pending_removals
from nodes.storage.log.ordered_merge import decoded
from nodes.storage.log.reader import Log
from nodes.storage.segments.catalog import SEALED
from nodes.storage.value_types import MERGED_ORIGINS, ArrivedRecord, Stored
from nodes.storage.write import duplicate_records

COMPARED = 256  # The origins of a page are chosen among at most this many, the oldest first.


def merged(
    log: Log, origins: Iterable[int], got: Mapping[int, int], stored: Mapping[int, int], ahead: int
) -> Iterator[ArrivedRecord]:
    """Return the records of some origins between two vectors, by arrival; `ahead` of each are decoded at once."""
    return iter(heapq.merge(*(_records(log, origin, got.get(origin, 0), stored[origin], ahead) for origin in origins)))


def is_repeat(log: Log, record: ArrivedRecord, got: Mapping[int, int], *, has_aliases: bool) -> bool:
    """Return True if a reader at the version vector `got` has read this record's message through another record.

    A message that was sent twice has two: the *holder*, which is stored with the content, and an *alias*. `has_aliases`
    is False if the journal has no alias at all.
    """
    _, is_alias, _, _, holder = record
    if is_alias and holder.record.sequence <= got.get(holder.origin, 0):
        return True
    return has_aliases and _was_read_as_alias(log, holder.record, got)


def gaps_ahead(log: Log, lacking: Sequence[int], got: Mapping[int, int]) -> list[tuple[int, int, str]]:
    """Return the gaps that lie ahead of a consumer: the places where retention removed records that it has not read.

    Retention removes records with a *cut-off*, which covers one origin's records in one topic, up to both a sequence
    number and a message id. A cut-off is a gap if its sequence number is higher than the consumer's in `got`. Each gap
    is returned as (origin, last sequence number, last message id).

    `lacking` lists the origins of which the journal has received more than the consumer has read. Only those origins
    are checked, and only in the topics that `log` shows.
    """
    cutoffs = pending_removals.cutoffs_of_origins(log.sql, lacking) if lacking else []
    return sorted(
        (origin, last_sequence, last_id)
        for origin, last_sequence, last_id, topic in cutoffs
        if last_sequence > got.get(origin, 0) and log.shows(topic)
    )


def next_origins(
    log: Log, lacking: list[int], got: dict[int, int], stored: Mapping[int, int]
) -> tuple[list[int], float]:
    """Choose the origins (runs of nodes) whose records the next page merges by arrival.

    `lacking` are the origins in which the reader's sequence number in `got` is behind the journal's in `stored`. The
    reader's position must list each origin that it has partly read, so a page takes at most MERGED_ORIGINS of them.

    Returns: those origins, and the arrival number after which the page must end, or infinity. As a side effect, origins
    without any further message may be entered into `got` as read.
    """
    if len(lacking) <= MERGED_ORIGINS:
        return lacking, math.inf

    # There are too many to merge at once. An origin is *begun* if the reader has some of its records. While few are,
    # choose those whose next messages arrived first.
    begun = [origin for origin in lacking if got.get(origin)]
    if len(begun) <= MERGED_ORIGINS:
        return _earliest(log, lacking[:COMPARED], got, stored)
    if log.topic_filter.topics is not None:
        # The reader sees only some topics. Advance `got` for the origins whose remaining messages are all in other
        # topics, or the page would claim that there is more to read. The result of the call is not needed.
        _earliest(log, lacking[:COMPARED], got, stored)
    # Too many are begun already. Finish some of those first, regardless of the order of arrival.
    unfinished = [origin for origin in begun if got[origin] < stored[origin]]
    return unfinished[:MERGED_ORIGINS], math.inf


def _was_read_as_alias(log: Log, record: Record, got: Mapping[int, int]) -> bool:
    """Return True if a reader at the version vector `got` has passed an alias, a second record, of this message.

    An alias that retention has removed does not count, because the reader may have passed its number without getting
    it.
    """
    for origin, sequence in duplicate_records.with_id(log, record.id):
        if sequence > got.get(origin, 0):
            continue
        alias = record._replace(sequence=sequence)
        has_expired = any(cutoff.covers(alias) for cutoff in pending_removals.cutoffs_of_origins(log.sql, [origin]))
        if not has_expired:
            return True
    return False


def _records(log: Log, origin: int, after: int, upto: int, ahead: int) -> Iterator[ArrivedRecord]:
    """Yield (arrival number, is alias, origin, sequence number, message) for an origin's records in (after, upto].

    A message that was sent twice is stored with one of its records, the *holder*, and the other is an *alias*. `ahead`
    records are decoded at once.
    """
    records = duplicate_records.of_origin(log, origin, after, upto, read_ahead=ahead)

    # Some rows may be duplicates of sealed messages, which the compactor has not checked yet. Do that here, in chunks.
    if log.pending.has_unresolved:
        chunks = batched(records, lambda pair: content_bytes(pair[0]), max_bytes=PAGE_BYTES, max_items=ahead)
        records = itertools.chain.from_iterable(_with_sealed_holders(log, chunk) for chunk in chunks)
    for record, holder in records:
        yield holder.arrival, record is not holder.record, origin, record.sequence, holder


def _with_sealed_holders(log: Log, records: Sequence[tuple[Record, Stored]]) -> Iterator[tuple[Record, Stored]]:
    """Replace the message in each (record, stored message) pair by its copy in a segment, if there is one.

    A commit does not open segments. So an id that arrives again is stored as a row, and is listed as *unresolved* until
    the compactor makes that row an alias of the sealed message. Doing the same here lets the caller recognise the
    repeat. If the segment cannot be read, the pair stays as it is: the consumer then gets the message twice rather than
    nothing at all.
    """
    # Look up the sealed copies of the unresolved ids.
    copies: dict[str, Stored] = {}
    unresolved = pending_removals.unresolved_among(log.sql, (holder.record.id for _, holder in records))
    with contextlib.suppress(StoreError):
        places = dict(log.find(log.containing(unresolved, SEALED), "id", unresolved, log.unexpired_reader))
        copies = dict(zip(places, decoded(places.values()), strict=True))

    for record, holder in records:
        copy = copies.get(holder.record.id, holder)

        # If the copy is this very record, keep `holder`: the caller recognises an alias by `record is not
        # holder.record`.
        is_same_record = (copy.origin, copy.record.sequence) == (holder.origin, holder.record.sequence)
        yield record, holder if is_same_record else copy


def _earliest(
    log: Log, origins: Sequence[int], got: dict[int, int], stored: Mapping[int, int]
) -> tuple[list[int], float]:
    """Choose the MERGED_ORIGINS origins whose next messages arrived first.

    Also returns the arrival number of the next message of any other origin, where the page must end, or infinity.
    Origins without any further message are entered into `got` as read.
    """
    # Peek at the next record of each origin. Its first item is its arrival number.
    arrivals = {}
    for origin in origins:
        first_record = next(_records(log, origin, got.get(origin, 0), stored[origin], 1), None)
        if first_record:
            arrivals[origin], *_ = first_record
        else:
            got[origin] = stored[origin]

    ordered = sorted(arrivals, key=lambda origin: arrivals[origin])
    if len(ordered) <= MERGED_ORIGINS:
        return ordered, math.inf
    first_left_out = ordered[MERGED_ORIGINS]
    return ordered[:MERGED_ORIGINS], arrivals[first_left_out]
