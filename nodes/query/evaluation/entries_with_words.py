"""Lets a word in a later part of a long entry find that entry, in a count by kind such as the list of errors.

An entry has the kind of its first part, so a later part cannot count by itself. Instead, the scan gets a further batch,
which has a row for each such entry: the first part, with the texts of the later parts that have a word of the search.
"""

import bisect
from collections.abc import Iterable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.formats.entry_parts import ENTRY, PART
from common.protocol.log_message import Message, fields_of
from common.protocol.search import Search
from common.query.conditions.condition_tree import Condition
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.evaluation.filters import Evaluator
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.storage.arrow_batch_exports import Batch, MessageBatch
from nodes.storage.read_snapshot import Snapshot

# All parts have the time of their entry. If it has none, each request of the collector dates its own parts.
FIRST_PART_MS = 10_000


class EntriesWithWords:
    """Finds the long entries whose first parts do not match a search, but whose later parts have some of its words.

    `words` is the result of `counting_entries.words_for_kinds`. It reads the snapshot, so only its thread may use it.
    """

    def __init__(self, snapshot: Snapshot, search: Search, words: Condition, limits: ScanLimits) -> None:
        self._snapshot = snapshot
        self._search = search
        self._words = words
        self._limits = limits

    def added_to(self, batches: Iterable[Batch]) -> Iterator[Batch]:
        """Yield the batches, each followed by its entries if it has any."""
        for batch in batches:
            yield batch
            if batch.has_parts() and (entries := self.of_batch(batch)):
                yield entries

    def of_batch(self, batch: Batch) -> Batch | None:
        """Return the entries of the later parts in a batch, which the search has yet to test, or None."""
        self._limits.start_batch(len(batch))
        has_word = Evaluator(batch, batch.index, self._limits.budget, 0).evaluate(self._words)
        if not has_word.true_count:
            return None

        first_parts = _FirstParts(batch)
        entries: dict[str, list[Message]] = {}  # by the id of the first part
        for later in sorted(batch.messages(pc.indices_nonzero(has_word).to_pylist()), key=lambda part: part.id):
            if first := first_parts.of(later) or self._find_first(later):
                entries.setdefault(first.id, [first]).append(later)
        if not entries:
            return None

        # A first part that matches by itself has counted already.
        firsts = MessageBatch([parts[0] for parts in entries.values()])
        has_counted = apply_search_to_batch.matching(firsts, self._search, self._limits).to_pylist()
        uncounted = [parts for parts, counts in zip(entries.values(), has_counted, strict=True) if not counts]
        return _EntryBatch(uncounted) if uncounted else None

    def _find_first(self, later: Message) -> Message | None:
        """Search the log for a first part that is in another batch."""
        time_ms = ids.time_ms(later.id)
        ranges = [(ids.previous(ids.first_id(max(time_ms - FIRST_PART_MS, 0))), later.id)]
        if ENTRY in fields_of(later.fields):
            ranges.append((later.id, ids.last_id(time_ms)))
        for after, before in ranges:
            for portion in self._snapshot.portions(after, before, newest_first=True, reads_texts=False):
                firsts = [_FirstParts(batch).of(later) for batch in portion.batches if batch.has_parts()]
                if any(firsts):
                    return max(filter(None, firsts), key=lambda first: first.id)
        return None


class _FirstParts:
    """The first parts in a batch."""

    def __init__(self, batch: Batch) -> None:
        self._batch = batch
        self._read: dict[int, Message] = {}
        self._by_hash: dict[str, list[tuple[str, int]]] = {}  # their ids and rows, in ascending order

        is_first = pc.starts_with(pc.cast(batch.field(PART), pa.string()), "1/").fill_null(fill_value=False)
        rows = pc.indices_nonzero(is_first).to_pylist()
        if not rows:
            return
        column = batch.field(ENTRY)
        hashes = [None] * len(rows) if column is None else column.filter(is_first).to_pylist()
        for first_id, row, entry_hash in sorted(zip(batch.ids_where(is_first).to_pylist(), rows, hashes, strict=True)):
            self._by_hash.setdefault(entry_hash or "", []).append((first_id, row))

    def of(self, later: Message) -> Message | None:
        """Return the nearest first part before a later one that has its hash. Without a hash, that is a guess."""
        entry_hash = str(fields_of(later.fields).get(ENTRY, ""))
        firsts = self._by_hash.get(entry_hash, [])
        earlier = bisect.bisect(firsts, (later.id, 0))
        # A second request may have given the later part a lower id of the same time.
        if not (earlier or (entry_hash and firsts)):
            return None
        _, row = firsts[max(earlier - 1, 0)]
        if row not in self._read:
            (self._read[row],) = self._batch.messages([row])
        return self._read[row] if self._read[row].topic == later.topic else None


class _EntryBatch(MessageBatch):
    """Has a row for each list of parts. A search reads all their texts, but only the first part decides the kind."""

    def __init__(self, entries: Sequence[Sequence[Message]]) -> None:
        rows = []
        for first, *later in entries:
            # The row must have the time of the later part, because an earlier one may precede the scan's range.
            has_same_time = ids.time_ms(first.id) == ids.time_ms(later[0].id)
            row = first if has_same_time else first._replace(id=later[0].id)
            rows.append((row, "\n".join(part.msg for part in (first, *later))))
        rows.sort(key=lambda pair: pair[0].id)
        super().__init__([row._replace(msg=text) for row, text in rows])
        self._first_parts = MessageBatch([row for row, _ in rows])

    def as_stored(self) -> Batch:
        return self._first_parts
