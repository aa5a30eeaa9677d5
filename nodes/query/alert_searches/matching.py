"""Answers a Match request: runs the search of each alert rule (a *watch*) over the messages that it has not seen yet.

Watches that have read the same records, and have the same end, share a *cursor*. Cursors take turns, each with one
chunk of records, until all are at their end or the time is over. A chunk counts for a watch as a whole or not at all,
so its position is exact. The matches are returned as *tallies*: counts by group and step of time.

A watch that needs too much time for a chunk, or too much room in the reply, is *set aside*: the others go on without
it, and it gets a cursor of its own with shorter chunks.

An *origin* is one life of a node, which numbers the records that it accepts. A *version vector* maps each origin to the
last of those numbers that somebody has, and a *position* is such a vector encoded as text. A *gap* is a range of
records that retention has removed before a reader got them.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import NamedTuple

import pyarrow as pa

from common.alerts.evaluator_protocol import Match, Watch, Watched
from common.errors import InvalidMessageError, OverrunError
from common.protocol.read_position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.requests_and_replies import REASON_CHARACTERS
from common.protocol.search import NO_SEARCH, TOO_COSTLY, Search
from common.query.arrow.columns import constant
from common.query.conditions import counting_entries
from common.query.conditions.condition_tree import Condition
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.group_by_dimensions import refuse_unknown
from common.query.protocol.search import condition_of, search_cost, stages_of
from common.topics import Topics
from nodes.query import live_feed
from nodes.query.alert_searches.match_counts import BatchTallier, MatchTallies
from nodes.query.evaluation import apply_search_to_batch, group_by_dimensions, later_parts
from nodes.query.evaluation.entries_with_words import EntriesWithWords
from nodes.query.evaluation.filters import FOLDED_SLICES, Evaluator
from nodes.query.resources.scan_time_limits import BATCH_S, UNLIMITED_COST, ScanLimits
from nodes.query.scan import restrict_to_topics
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch, RecordChunk
from nodes.storage.read_snapshot import Snapshot

CHUNK_RECORDS = 32_768
NARROWING = 32  # The chunks of a watch shrink by this factor whenever it is set aside.
WIDENING = 4  # After each chunk, those of a cursor grow by this factor, up to CHUNK_RECORDS.
SHARED_S = 0.25  # limit on the processor time of one search for a batch of several messages
CHUNK_S = 2 * BATCH_S  # after this much processor time for one chunk, only cheap searches are still evaluated
OVERTIME_S = 2.0  # for so long after the scan should return, cursors that have not moved yet still get their turn
# Limits on the tallies of a reply. The rest of a frame is for the positions, 1.6 MB at worst.
SHARED_BYTES, TALLY_BYTES = 1_500_000, 2_200_000


class _WatchRange(NamedTuple):
    """The records that a Watch asks for: those that neither `position` nor any of `also` covers, up to `until`."""

    position: str
    also: tuple[str, ...]
    until: str | None


class _Watcher:
    """A valid Watch and its result so far; the constructor raises InvalidMessageError for any other."""

    def __init__(self, watch: Watch, view_of: Callable[[Topics, Search], Snapshot]) -> None:
        """Prepare one alert rule's search. `view_of` gives a snapshot with only the topics that it may match."""
        refuse_unknown(watch.by)
        self.watch = watch

        # Pass the search only if it names topics, so that all other watches of the same topics share one cached view.
        self.view = view_of(watch.topics, watch.search if restrict_to_topics.names_topics(watch.search) else NO_SEARCH)
        self.cost = search_cost(watch.search) + group_by_dimensions.cost_of(watch.by)
        self.tallies = MatchTallies(watch.groups)
        self.gaps: list[tuple[int, int, str]] = []  # the records that retention removed before the watch read them
        self.missing = 0  # the number of records up to the watch's end that this node does not have
        self.is_truncated = self.is_too_costly = False


@dataclass
class _Cursor:
    """Watchers that have read the same records.

    Attributes:
        seen: the version vector of these records.
        end: the version vector up to which it reads.
        recent: origins that its position names while there is room, the most recently used one last.
        records: limit on its next chunk.
        has_moved: its watchers have advanced in this request.
        is_aside: it was made for a single watcher that was set aside.
    """

    seen: dict[int, int]
    end: Mapping[int, int]
    recent: list[int]
    watchers: list[_Watcher] = field(default_factory=list)
    records: int = CHUNK_RECORDS
    has_moved: bool = False
    is_aside: bool = False


class _OpenedRange(NamedTuple):
    """What all watches with the same _WatchRange share.

    Attributes:
        reported_gaps_hash: identifies the gaps that the reader already knows; 0 for none.
        lacking_origins: the origins with records that the cursor has yet to read, the oldest first.
        missing_records: the number of records up to `until` that this node does not have.
    """

    cursor: _Cursor
    reported_gaps_hash: int
    lacking_origins: list[int]
    missing_records: int


def match(
    snapshot: Snapshot, request: Match, limits: ScanLimits, *, stored: Mapping[int, int], live: Sequence[int]
) -> tuple[Watched, ...]:
    """Run each alert rule's search (a watch) over the records that it has not seen, and return the results in order.

    `stored` maps each origin (one life of a node) to the number of its last record that may be read. `live` are the
    origins that may still grow.
    """
    present = snapshot.vector  # a position must not pass records that this snapshot lacks
    scan = _Scan(snapshot, {origin: min(upto, present[origin]) for origin, upto in stored.items() if origin in present})

    # An invalid watch gives its error result at once, instead of a watcher.
    watchers = list(map(scan.add, request.watches))
    scan.run(limits, request.ticket)
    results = scan.results(live)
    return tuple(results[watcher] if isinstance(watcher, _Watcher) else watcher for watcher in watchers)


class _Scan:
    """The cursors of one request."""

    def __init__(self, snapshot: Snapshot, stored: Mapping[int, int]) -> None:
        self._snapshot, self._stored = snapshot, stored
        self._cursors: list[_Cursor] = []
        self._opened: dict[_WatchRange, _OpenedRange] = {}
        self._gaps: dict[tuple[_WatchRange, Snapshot], list[tuple[int, int, str]]] = {}
        self._view_of = cache(partial(restrict_to_topics.of_request, snapshot))
        self._used_bytes = 0

    def add(self, watch: Watch) -> _Watcher | Watched:
        """Attach a watch to the cursor for its position, and return its watcher, or its error if invalid."""
        watch_range = _WatchRange(watch.position, watch.also, watch.until)
        try:
            watcher = _Watcher(watch, self._view_of)
            if watch_range not in self._opened:
                self._opened[watch_range] = self._open(watch_range)
        except InvalidMessageError as error:
            return Watched(next=watch.position, error=str(error)[:REASON_CHARACTERS])
        opened = self._opened[watch_range]
        opened.cursor.watchers.append(watcher)
        watcher.missing = opened.missing_records

        # A gap is a range of records that retention removed before the watch read them. Report those, unless the watch
        # starts from the beginning, or the hash in its position shows that it knows them already.
        if opened.lacking_origins:
            key = watch_range, watcher.view  # Only the gaps in the topics of a watch count.
            if key not in self._gaps:
                self._gaps[key] = watcher.view.gaps_ahead(opened.lacking_origins, opened.cursor.seen)
            watcher.gaps = self._gaps[key]
            if watcher.gaps and watch.position != BEGINNING:
                watcher.is_truncated = live_feed.hash_of(watcher.gaps) != opened.reported_gaps_hash
        return watcher

    def run(self, limits: ScanLimits, turn: int) -> None:
        """Advance the cursors in turn, one chunk of records at a time, until all are at their end or the reply is due.

        A *cursor* stands for the watches that have read the same records. A watch that is too slow or too large for a
        chunk is *set aside*: it gets a cursor of its own, with shorter chunks. `turn` decides which cursor goes first,
        so that no cursor is always the one that is left without time.
        """
        waiting = _rotated([cursor for cursor in self._cursors if self._behind(cursor)], turn)
        limits.admit(max((watcher.cost for cursor in waiting for watcher in cursor.watchers), default=0))
        overtime_ends_s: float | None = None
        with self._snapshot.ending_early(self._has_moved):
            while waiting:
                cursor = waiting.pop(0)
                # Stop when the reply is half full. A chunk that overfilled it would set watches aside, and each of
                # those would then read the log on its own.
                if limits.is_late() or self._used_bytes > SHARED_BYTES / 2:
                    # The reply is due. Only cursors that have not moved yet still get a turn, during the overtime.
                    if overtime_ends_s is None:
                        overtime_ends_s = time.monotonic() + OVERTIME_S
                    if cursor.has_moved:
                        continue
                    # Even after the overtime, the request goes on until at least one cursor has made progress.
                    if time.monotonic() > overtime_ends_s and self._has_moved():
                        continue
                aside = self._step(cursor, limits)
                self._cursors += aside
                if cursor.is_aside:
                    # This watch was already set aside. If it failed again, retry it at once with a still shorter chunk.
                    # If all such watches took turns at failing, none might make progress in time.
                    waiting = [*aside, *waiting]
                else:
                    waiting += _rotated(aside, turn)
                if cursor.watchers and self._behind(cursor):
                    waiting.append(cursor)

    def results(self, live: Sequence[int]) -> dict[_Watcher, Watched]:
        """Return each watcher's result: its new position and its tallies, or an error if its search is too costly.

        Cursors that have read the same records get the same position.
        """
        by_vector: dict[frozenset[tuple[int, int]], list[_Cursor]] = {}
        for cursor in self._cursors:
            if cursor.watchers:
                by_vector.setdefault(frozenset(cursor.seen.items()), []).append(cursor)
        results = {}
        for cursors in by_vector.values():
            seen = cursors[0].seen
            # The reader may have got more of an origin from another node than this one has. The position must name
            # such origins, because it could otherwise only say "all that this node has".
            ahead_of_node = sorted(origin for origin, upto in seen.items() if upto > self._stored.get(origin, 0))
            recent = _interleaved([cursor.recent for cursor in cursors])
            position = Position.of(seen, self._stored, recent=recent, active=[*ahead_of_node, *live])
            text_without_gaps = position.text()
            for cursor in cursors:
                behind = self._behind(cursor)
                for watcher in cursor.watchers:
                    if watcher.is_too_costly and not cursor.has_moved and not watcher.tallies.size_bytes:
                        # A costly search is an error only if it has made no progress at all.
                        results[watcher] = Watched(next=watcher.watch.position, behind=behind, error=TOO_COSTLY)
                        continue
                    results[watcher] = Watched(
                        next=live_feed.text_of(position, watcher.gaps, seen) if watcher.gaps else text_without_gaps,
                        tallies=watcher.tallies.result(),
                        behind=behind,
                        missing=watcher.missing,
                        truncated=watcher.is_truncated,
                    )
        return results

    def _open(self, watch_range: _WatchRange) -> _OpenedRange:
        """Decode the positions of a watch's range, and find or create the cursor that starts and ends there.

        A position is the text form of a version vector, which maps each origin (one life of a node) to the number of
        its last record that was read. The watch wants the records after `position` and after all of `also`, up to
        `until`. Raises InvalidMessageError for an invalid position.
        """
        stored = self._stored
        if watch_range.position == NOW:
            position = Position({origin: stored[origin] for origin in sorted(stored, key=birth)})
        else:
            position = Position.parse(watch_range.position)
        # Under the pseudo-origin GAPS, a position carries a hash of the lost records that the reader was already told
        # of.
        reported_gaps_hash = position.named.pop(GAPS, 0)

        # A record counts as read if any of the positions covers it. A position has only a hash for its older origins,
        # so a node cannot always tell what it covers: `vector` is the least that it may cover, and `bound` the most.
        seen = {origin: upto for origin, upto in position.vector(stored).items() if upto}
        for other_position in watch_range.also:
            for origin, upto in Position.parse(other_position).vector(stored).items():
                if origin != GAPS and upto > seen.get(origin, 0):
                    seen[origin] = upto

        end = stored
        missing_records = 0
        if watch_range.until is not None:
            bound = stored if watch_range.until == NOW else Position.parse(watch_range.until).bound(stored)
            # What was read beyond `until` does not count. An origin that `until` lacks gets no entry.
            seen = {origin: min(upto, bound[origin]) for origin, upto in seen.items() if bound.get(origin)}
            # The cursor reads up to `until`, as far as this node has the records. The others are missing.
            end = {origin: min(upto, bound.get(origin, 0)) for origin, upto in stored.items()}
            missing_records = min(sum(bound.values()) - sum(end.values()), 2**63 - 1)  # The wire has 64 bits for it.

        # Different texts may stand for the same vectors. Their watches then share a cursor.
        for cursor in self._cursors:
            if cursor.seen == seen and cursor.end == end:
                break
        else:
            cursor = _Cursor(seen, end, recent=[])
            self._cursors.append(cursor)

        # A position has room to name only some origins. Keep track of those that these positions name, to prefer them.
        cursor.recent = _interleaved([cursor.recent, list(position.named)])
        return _OpenedRange(cursor, reported_gaps_hash, self._lacking(cursor), missing_records)

    def _step(self, cursor: _Cursor, limits: ScanLimits) -> list[_Cursor]:
        """Run the searches of a cursor's watchers on the next chunk of records, and move the cursor past it.

        A watcher takes the whole chunk or none of it, so that its position stays exact. It is left behind if its search
        takes too long, or if its new counts (tallies) do not fit into the reply. Return a new cursor for each such
        watcher, on which it retries with a shorter chunk.
        """
        # Read the next chunk from the topics that any watcher sees, and run the searches, the cheapest first.
        watchers = sorted(cursor.watchers, key=lambda watcher: watcher.cost)
        wanted_views = {watcher.view for watcher in watchers}
        snapshot = self._snapshot.narrowed(lambda topic: any(view.shows(topic) for view in wanted_views))
        lacking = {origin: cursor.end[origin] for origin in self._lacking(cursor)}
        chunk = snapshot.chunk(cursor.seen, lacking, cursor.records, is_exact=cursor.is_aside)
        is_single = cursor.records == 1
        additions = _evaluate(chunk, watchers, limits, is_single=is_single)

        # `_evaluate` has left out the searches that took too long.
        for watcher in watchers:
            if watcher not in additions:
                watcher.is_too_costly = True

        # A watcher moves only if all its new tallies fit into the reply. The smallest go first, so that most do.
        most_bytes = TALLY_BYTES if cursor.is_aside else SHARED_BYTES
        growth_bytes = {watcher: watcher.tallies.growth_by(tallies) for watcher, tallies in additions.items()}
        moved = set()
        for watcher in sorted(growth_bytes, key=growth_bytes.__getitem__):
            needed_bytes = growth_bytes[watcher]
            if needed_bytes == 0 or self._used_bytes + needed_bytes <= most_bytes:
                watcher.tallies.update(additions[watcher])
                self._used_bytes += needed_bytes
                moved.add(watcher)

        # The others stay at the start of the chunk, each on a cursor of its own.
        records = max(cursor.records // NARROWING, 1)
        aside = [
            _Cursor(dict(cursor.seen), cursor.end, cursor.recent, [watcher], records, cursor.has_moved, is_aside=True)
            for watcher in watchers
            if watcher not in moved
        ]
        if is_single:
            # No chunk is shorter, so the reply is full. These cursors get a result, but no further turn.
            self._cursors += aside
            aside = []

        # Advance the cursor. The origins just read become the most recent, and the next chunk may be longer.
        cursor.watchers = [watcher for watcher in watchers if watcher in moved]
        cursor.seen |= chunk.upto
        untouched_origins = [origin for origin in cursor.recent if origin not in chunk.upto]
        cursor.recent = [*untouched_origins, *chunk.upto]
        cursor.records = min(WIDENING * cursor.records, CHUNK_RECORDS)
        cursor.has_moved = bool(moved)
        return aside

    def _lacking(self, cursor: _Cursor) -> list[int]:
        """The origins with records that a cursor has yet to read, the oldest first."""
        return sorted((origin for origin, upto in cursor.end.items() if upto > cursor.seen.get(origin, 0)), key=birth)

    def _behind(self, cursor: _Cursor) -> int:
        """The number of records that a cursor has yet to read."""
        return sum(max(upto - cursor.seen.get(origin, 0), 0) for origin, upto in cursor.end.items())

    def _has_moved(self) -> bool:
        return any(cursor.has_moved for cursor in self._cursors)


def _evaluate(
    chunk: RecordChunk, watchers: Sequence[_Watcher], limits: ScanLimits, *, is_single: bool
) -> dict[_Watcher, MatchTallies]:
    """Run each watcher's search on a chunk, and return its new tallies. One that takes too long is left out.

    `is_single` means that the chunk has one record, so that a shorter one cannot be tried.
    """
    additions = {watcher: watcher.tallies.addition() for watcher in watchers}
    ends_s = time.thread_time() + CHUNK_S
    searches = frozenset(watcher.watch.search for watcher in watchers)
    limits.budget.limit_s = BATCH_S if is_single else SHARED_S
    for topic, batch in chunk.batches:
        # A shortcut may finish some watchers at once. The others share one evaluator.
        interested = [watcher for watcher in additions if watcher.view.shows(topic)]
        if not interested:
            continue
        has_parts = batch.has_parts()
        watches = {additions[watcher]: watcher.watch for watcher in interested}
        finished = set() if has_parts else tally_directly(batch, topic, watches)
        remaining = [watcher for watcher in interested if additions[watcher] not in finished]
        if not remaining:
            continue
        evaluator = evaluator_for(batch, searches, limits.budget)
        tallier = BatchTallier(batch)
        for watcher in remaining:
            # Once the chunk's time is used up, leave out the costly searches.
            if watcher.cost > UNLIMITED_COST and not is_single and time.thread_time() > ends_s:
                del additions[watcher]
                continue
            limits.start_batch(len(batch))
            search = watcher.watch.search
            counted = counting_entries.counted(search, watcher.watch.by) if has_parts else None
            try:
                staged_batch, mask = matches_of(evaluator, search, limits.budget, counted)
                entries = _entries_with_words(batch, watcher, limits) if has_parts else None
                if entries:
                    staged = apply_search_to_batch.staged(entries, search, limits)
                    BatchTallier(entries).tally(additions[watcher], staged, staged.mask, watcher.watch)
            except OverrunError:
                if limits.budget.is_cancelled:
                    raise
                if not is_single:
                    del additions[watcher]
                    continue
                # The message counts as a match, because a false alarm is better than a rule that is stuck.
                staged_batch, mask = batch, constant(len(batch), value=True)
            tallier.tally(additions[watcher], staged_batch, mask, watcher.watch)
    return additions


def _entries_with_words(batch: Batch, watcher: _Watcher, limits: ScanLimits) -> Batch | None:
    """Return the long entries that may match a watch by kind only because of a later part in a batch."""
    search = watcher.watch.search
    words = counting_entries.words_for_kinds(search, watcher.watch.by)
    return EntriesWithWords(watcher.view, search, words, limits).of_batch(batch) if words else None


@hook
def tally_directly(_batch: Batch, _topic: str, _watches: Mapping[MatchTallies, Watch], /) -> set[MatchTallies]:
    """Add the matches of any watches that need no evaluator to their tallies, and return those tallies."""
    return set()


@hook
def evaluator_for(batch: Batch, _searches: frozenset[Search], budget: TimeBudget, /) -> Evaluator:
    """The evaluator that some searches share for a batch."""
    return Evaluator(batch, None, budget, FOLDED_SLICES)


def matches_of(
    evaluator: Evaluator, search: Search, budget: TimeBudget, counted: Condition | None = None
) -> tuple[Batch, pa.Array]:
    """Run a search on the evaluator's batch. Return the batch with the extracted fields, and a mask of its matches.

    If the batch has parts of long entries, `counted` says which count. Raises OverrunError if the budget is used up.
    """
    batch = evaluator.batch
    if batch.index and not apply_search_to_batch.may_match(search, batch.index):
        return batch, constant(len(batch), value=False)
    mask = evaluator.evaluate(condition_of(search))
    if counted is not None:
        mask = later_parts.counting(batch, mask, counted, budget)
    if not (stages_of(search) and mask.true_count):
        return batch, mask
    extracted = apply_search_to_batch.after_stages(batch, mask, search, budget)
    return extracted, extracted.mask


def _interleaved(orders: Iterable[Sequence[int]]) -> list[int]:
    """Merge lists of origins, ordering each origin by its smallest distance from the end of any list."""
    ranked = sorted((rank, origin) for order in orders for rank, origin in enumerate(reversed(order)))
    return list(dict.fromkeys(origin for _, origin in ranked))[::-1]


def _rotated(cursors: list[_Cursor], turn: int) -> list[_Cursor]:
    start = turn % max(len(cursors), 1)
    return cursors[start:] + cursors[:start]
