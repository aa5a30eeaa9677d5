"""Serves the live feed: reads the messages that a reader has not seen yet, in the order in which they arrived here.

An *origin* is one life of a node, which numbers the records that it accepts. A *version vector* maps each origin to the
last of those numbers that somebody has, and a *position* is the reader's vector encoded as text.

The records of one origin arrive in the order of their numbers. So a page is a merge of the origins that the reader
lacks, and after each message the position is exact.

A *gap* is a range of records that retention has removed before the reader got them. The reader is told about it once.
For that, its position carries a hash of the gaps that were ahead of it when the position was made. Only gaps in the
topics of the request count, and the position passes the records of other topics without reading them.
"""

import itertools
import math
import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from common.flow_control.batches import batched
from common.protocol.log_message import Message, content_bytes
from common.protocol.read_position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES, ReadSince
from common.protocol.search import Search
from common.query.conditions.search_cost_limits import STEP_WORK
from common.query.protocol.search import search_cost
from common.topics import is_internal
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.value_types import MERGED_ORIGINS, ArrivedRecord, FeedPage

SCANNED = 2 * PAGE_MESSAGES  # limit on the records that one page looks at
SCANNED_COST = 50 * SCANNED  # limit on the number of those records, multiplied by the cost of the search


class _SearchedRecords(NamedTuple):
    """The records of the feed with the results of a search, and how much of them one page may look at.

    `tested` yields (record, is_match, is_unmatched). The last flag says that the record did not fit a stage of the
    search, such as `extract`.
    """

    tested: Iterator[tuple[ArrivedRecord, bool, bool]]
    most_records: int
    most_bytes: int


def read(
    snapshot: Snapshot,
    wanted: ReadSince,
    limits: ScanLimits | None = None,
    *,
    stored: Mapping[int, int],
    live: Sequence[int],
) -> FeedPage:
    """Return the next page of messages after the request's position, up to the version vector `stored`.

    An origin is one life of a node, and `stored` maps each origin to the number of its last record that may be read.
    `live` are the origins that may still grow. For the position NOW, the page is empty and has the end's position.
    """
    present = snapshot.vector  # a position must not pass records that this snapshot lacks
    stored = {origin: min(upto, present[origin]) for origin, upto in stored.items() if origin in present}
    if wanted.position == NOW:
        at_end = Position.of(stored, stored, recent=sorted(stored, key=birth), active=live)
        return FeedPage(entries=[], positions=[], next=at_end.text(), more=False)
    page = _page(snapshot, wanted, stored, live, limits or ScanLimits(math.inf))
    if wanted.topics and all(map(is_internal, wanted.topics)):
        # A reader that keeps these messages in memory must also learn of removals behind its position.
        return page._replace(removals=hash_of(snapshot.gaps_ahead(list(present), {})))
    return page


def _page(
    snapshot: Snapshot, wanted: ReadSince, stored: Mapping[int, int], live: Sequence[int], limits: ScanLimits
) -> FeedPage:
    """Read on from the position of a request, until the page is full or has reached the version vector `stored`.

    An *origin* is one life of a node, which numbers its records. `stored` and `seen` map each origin to the last number
    that may be read, and to the last that the reader has. The *position* is `seen` in a compact form, and must be kept
    in step with it. A *gap* is a range of records that retention removed before the reader got them.
    """
    # Find the origins of which the reader lacks records.
    position = Position.parse(wanted.position)
    reported_gaps_hash = position.named.pop(GAPS, 0)  # GAPS is a pseudo-origin that carries this hash.
    seen = position.vector(stored)
    lacking = sorted((origin for origin, upto in stored.items() if upto > seen.get(origin, 0)), key=birth)

    # Report lost records, unless the reader knows these gaps already or starts from the beginning.
    gaps = snapshot.gaps_ahead(lacking, seen)
    truncated = False
    if gaps and wanted.position != BEGINNING:
        truncated = hash_of(gaps) != reported_gaps_hash

    # A page merges only a few origins. It must end after `last_arrival`, because another origin's record is next.
    origins, last_arrival = snapshot.next_origins(lacking, seen, stored)
    # A position lists only some origins by name, and summarises the others. The loop below updates named entries, so
    # the position is encoded anew unless it already names all origins that can change.
    names_all_changing = position.named.keys() >= {*lacking, *live}
    if not names_all_changing or len(lacking) > MERGED_ORIGINS:
        position = Position.of(seen, stored, recent=position.named, active=[*origins, *live])

    expected_records = None if wanted.search else wanted.limit + 1
    records = snapshot.records(origins, seen, stored, expected=expected_records)
    tested, most_records, most_bytes = _search_records(snapshot, records, wanted.search, limits)

    # Fill the page, and advance the position record by record.
    entries: list[Message] = []
    positions: list[str] = []
    used_bytes = 0
    unmatched = 0
    seen_at_start = dict(seen)
    with snapshot.ending_early(has_progress=lambda: seen != seen_at_start):
        for scanned, (record, is_match, is_unmatched) in enumerate(tested):
            arrival, _, origin, sequence, holder = record
            is_full = len(entries) == wanted.limit or used_bytes >= most_bytes or scanned == most_records
            if is_full or arrival > last_arrival:
                break
            is_repeat = snapshot.is_repeat(record, seen)  # The message was sent twice, and the reader has it already.
            # The position passes every record, also one that is not returned.
            seen[origin] = position.named[origin] = sequence
            message = snapshot.message(holder)
            used_bytes += content_bytes(message)
            if is_repeat:
                continue
            # The reply counts the messages that did not fit a stage of the search, such as `extract`.
            if is_unmatched:
                unmatched += 1
            if is_match:
                entries.append(message)
                # The reader wants a position after each message, so that it can resume in the middle of a page.
                if wanted.each:
                    positions.append(text_of(position, gaps, seen))
                    used_bytes += len(positions[-1])
        else:
            # All records are read. The last numbers of an origin may have no messages, so the position skips those.
            for origin in origins:
                seen[origin] = position.named[origin] = stored[origin]

    has_more = any(seen.get(origin, 0) < stored[origin] for origin in lacking)
    return FeedPage(entries, positions, text_of(position, gaps, seen), has_more, truncated, unmatched)


def text_of(position: Position, gaps: Sequence[tuple[int, int, str]], seen: Mapping[int, int]) -> str:
    """Encode a position with a hash of the `gaps` that are still ahead, so that they are reported only once."""
    ahead = [(origin, upto, highest_id) for origin, upto, highest_id in gaps if upto > seen.get(origin, 0)]
    if ahead:
        position = position._replace(named=position.named | {GAPS: hash_of(ahead)})
    return position.text()


def _search_records(
    snapshot: Snapshot, records: Iterator[ArrivedRecord], search: Search, limits: ScanLimits
) -> _SearchedRecords:
    """Test the live feed's next records against a search, lazily and a batch at a time.

    Each result is (record, whether it matches, whether it did not fit a stage such as `extract`). The costlier the
    search, the fewer records and bytes one page may look at. Without a search, every record matches.
    """
    if not search:
        all_matching = ((record, True, False) for record in records)
        return _SearchedRecords(all_matching, most_records=SCANNED, most_bytes=PAGE_BYTES)
    from nodes.query.evaluation import apply_search_to_batch  # noqa: PLC0415
    from nodes.storage.arrow_batch_exports import MessageBatch  # noqa: PLC0415 (imports pyarrow)

    def size_of(arrived: ArrivedRecord) -> int:
        _, _, _, _, stored = arrived
        return content_bytes(stored.record)

    def test(chunk: Sequence[ArrivedRecord]) -> Iterator[tuple[ArrivedRecord, bool, bool]]:
        messages = [snapshot.message(stored) for _, _, _, _, stored in chunk]
        batch = apply_search_to_batch.staged(MessageBatch(messages), search, limits)
        return zip(chunk, batch.mask.to_pylist(), batch.unmatched.to_pylist(), strict=True)

    # The added 1 ensures progress however costly the search is. Each batch has about a quarter of a page's records.
    # `admit` returns a higher cost on a retry after a timeout, and raises if the search must wait to run alone.
    cost = limits.admit(search_cost(search))
    most_records = min(SCANNED, 1 + SCANNED_COST // cost)
    most_bytes = min(PAGE_BYTES, 1 + STEP_WORK // cost)
    chunks = batched(records, size_of, max_bytes=most_bytes, max_items=most_records // 4 + 1)
    tested = itertools.chain.from_iterable(map(test, chunks))
    return _SearchedRecords(tested, most_records, most_bytes)


def hash_of(gaps: Sequence[tuple[int, int, str]]) -> int:
    """The value of GAPS in the position of a reader that has been told of some gaps."""
    return 1 + zlib.crc32(repr(gaps).encode())
