"""Answers a Match: evaluates many searches on the messages that their positions lack.

Watches that have read the same records, and have the same end, share a *cursor*. Cursors take turns, each with one
chunk of records, until all are at their end or the time is over. A chunk counts for a watch as a whole or not at
all, so its position is exact.

A watch that needs too much time for a chunk, or too much room in the reply, is *set aside*: the others go on without
it, and it gets a cursor of its own with shorter chunks.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial

from msgspec import structs

from common.errors import InvalidMessageError, OverrunError
from common.protocol.alerts import Match, Watch, Watched
from common.protocol.messages import REASON_CHARACTERS
from common.protocol.position import BEGINNING, GAPS, NOW, Position, birth
from common.protocol.search import NO_SEARCH, TOO_COSTLY, Search, search_cost, upgraded_search
from common.topics import Topics
from nodes.query import dimensions, feed, views
from nodes.query.limits import BATCH_S, UNLIMITED_COST, ScanLimits
from nodes.query.watches.match_tallies import MatchTallies, Selector
from nodes.query.watches.prefilter import SharedFilter, prefilter_of
from nodes.storage.batch import RecordChunk
from nodes.storage.snapshot import Snapshot

CHUNK_RECORDS = 32_768
NARROWING = 32  # by which the chunks of a watch shrink whenever it is set aside
SHARED_S = 0.25  # limit on the processor time of one search for a batch of several messages
CHUNK_S = 2 * BATCH_S  # after this much processor time for one chunk, only cheap searches are still evaluated
OVERTIME_S = 2.0  # for so long after the scan should return, cursors that have not moved yet still get their turn
# Limits on the tallies of a reply. The rest of a frame is for the positions, 1.6 MB at worst.
SHARED_BYTES, TALLY_BYTES = 1_500_000, 2_200_000

_Range = tuple[str, tuple[str, ...], str | None]  # `position`, `also` and `until` of a Watch


class _Watcher:
    """A valid Watch and its result so far; the constructor raises InvalidMessageError for any other."""

    def __init__(self, watch: Watch, view_of: Callable[[Topics, Search], Snapshot]) -> None:
        self.watch = watch
        self.view = view_of(watch.topics, watch.search if views.names_topics(watch.search) else NO_SEARCH)
        self.cost = search_cost(watch.search) + dimensions.cost_of(watch.by)
        self.tallies = MatchTallies(watch.groups)
        self.gaps: list[tuple[int, int, str]] = []
        self.missing = 0
        self.is_truncated = self.is_too_costly = False


@dataclass
class _Cursor:
    """Watchers that have read the same records.

    Attributes:
        got: the version vector of these records.
        end: the version vector up to which it reads.
        recent: origins that its position names while there is room, the most recently used one last.
        records: limit on its next chunk.
    """

    got: dict[int, int]
    end: Mapping[int, int]
    recent: list[int]
    watchers: list[_Watcher] = field(default_factory=list)
    records: int = CHUNK_RECORDS
    has_moved: bool = False
    is_aside: bool = False


def match(
    snapshot: Snapshot, request: Match, limits: ScanLimits, *, stored: Mapping[int, int], live: Sequence[int]
) -> tuple[Watched, ...]:
    """The result of each watch, up to the version vector `stored`; `live` are the origins that may still grow."""
    present = snapshot.vector  # a position must not pass records that this snapshot lacks
    scan = _Scan(snapshot, {origin: min(upto, present[origin]) for origin, upto in stored.items() if origin in present})
    watchers = list(map(scan.add, request.watches))
    scan.run(limits, request.ticket)
    results = scan.results(live)
    return tuple(results[watcher] if isinstance(watcher, _Watcher) else watcher for watcher in watchers)


class _Scan:
    """The cursors of one request."""

    def __init__(self, snapshot: Snapshot, stored: Mapping[int, int]) -> None:
        self._snapshot, self._stored = snapshot, stored
        self._cursors: list[_Cursor] = []
        self._opened: dict[_Range, tuple[_Cursor, int, list[int], int]] = {}  # see `_open`
        self._gaps: dict[tuple[_Range, Snapshot], list[tuple[int, int, str]]] = {}
        self._view_of = cache(partial(views.of_request, snapshot))
        self._used_bytes = 0

    def add(self, watch: Watch) -> _Watcher | Watched:
        """Put a watch on the cursor of its position, or return its error."""
        asked = watch.position, watch.also, watch.until
        try:
            watcher = _Watcher(structs.replace(watch, search=upgraded_search(watch.search)), self._view_of)
            cursor, told, lacking, watcher.missing = self._open(asked)
        except InvalidMessageError as error:
            return Watched(next=watch.position, error=str(error)[:REASON_CHARACTERS])
        cursor.watchers.append(watcher)
        if lacking:
            key = asked, watcher.view
            if key not in self._gaps:
                self._gaps[key] = watcher.view.gaps_ahead(lacking, cursor.got)
            watcher.gaps = gaps = self._gaps[key]
            watcher.is_truncated = watch.position != BEGINNING and bool(gaps) and feed.hash_of(gaps) != told
        return watcher

    def run(self, limits: ScanLimits, turn: int) -> None:
        """Move the cursors. `turn` decides which is first, so that none is always left without time."""
        waiting = _rotated([cursor for cursor in self._cursors if self._behind(cursor)], turn)
        limits.admit(max((watcher.cost for cursor in waiting for watcher in cursor.watchers), default=0))
        ends_s: float | None = None
        with self._snapshot.ending_early(self._has_moved):
            while waiting:
                cursor = waiting.pop(0)
                if limits.is_late() or self._used_bytes > SHARED_BYTES:
                    ends_s = ends_s or time.monotonic() + OVERTIME_S
                    if cursor.has_moved or (time.monotonic() > ends_s and self._has_moved()):
                        continue
                aside = self._step(cursor, limits)
                self._cursors += aside
                # A watch is narrowed until it moves before the next one begins, or none might move in time.
                waiting = [*aside, *waiting] if cursor.is_aside else [*waiting, *_rotated(aside, turn)]
                if cursor.watchers and self._behind(cursor):
                    waiting.append(cursor)

    def results(self, live: Sequence[int]) -> dict[_Watcher, Watched]:
        """The result of each watcher. Cursors that have met get one position."""
        by_vector: dict[frozenset[tuple[int, int]], list[_Cursor]] = {}
        for cursor in filter(lambda cursor: cursor.watchers, self._cursors):
            by_vector.setdefault(frozenset(cursor.got.items()), []).append(cursor)
        results = {}
        for cursors in by_vector.values():
            got = cursors[0].got
            unknown = sorted(origin for origin, upto in got.items() if upto > self._stored.get(origin, 0))
            recent = _interleaved([cursor.recent for cursor in cursors])
            position = Position.of(got, self._stored, recent=recent, active=[*unknown, *live])
            text = position.text()
            for cursor in cursors:
                behind = self._behind(cursor)
                for watcher in cursor.watchers:
                    if watcher.is_too_costly and not cursor.has_moved and not watcher.tallies.size_bytes:
                        results[watcher] = Watched(next=watcher.watch.position, behind=behind, error=TOO_COSTLY)
                        continue
                    results[watcher] = Watched(
                        next=feed.text_of(position, watcher.gaps, got) if watcher.gaps else text,
                        tallies=watcher.tallies.result(),
                        behind=behind,
                        missing=watcher.missing,
                        truncated=watcher.is_truncated,
                    )
        return results

    def _open(self, asked: _Range) -> tuple[_Cursor, int, list[int], int]:
        """The cursor of a range, the hash of the gaps already reported, its unread origins, and `Watched.missing`."""
        if asked not in self._opened:
            text, also, until = asked
            stored = self._stored
            position = Position(dict(sorted(stored.items(), key=lambda entry: birth(entry[0]))))
            position = position if text == NOW else Position.parse(text)
            told = position.named.pop(GAPS, 0)
            got = {origin: upto for origin, upto in position.vector(stored).items() if upto}
            for other in also:
                joined = Position.parse(other).vector(stored).items()
                got |= {origin: upto for origin, upto in joined if origin != GAPS and upto > got.get(origin, 0)}
            end, missing = stored, 0
            if until is not None:
                bound = stored if until == NOW else Position.parse(until).bound(stored)
                got = {origin: min(upto, bound[origin]) for origin, upto in got.items() if bound.get(origin)}
                end = {origin: min(upto, bound.get(origin, 0)) for origin, upto in stored.items()}
                missing = min(sum(bound.values()) - sum(end.values()), 2**63 - 1)
            if not (cursor := next((known for known in self._cursors if known.got == got and known.end == end), None)):
                self._cursors.append(cursor := _Cursor(got, end, []))
            cursor.recent = _interleaved([cursor.recent, list(position.named)])
            self._opened[asked] = cursor, told, self._lacking(cursor), missing
        return self._opened[asked]

    def _step(self, cursor: _Cursor, limits: ScanLimits) -> list[_Cursor]:
        """Move a cursor by one chunk; returns the cursors of the watchers that it has set aside."""
        watchers = sorted(cursor.watchers, key=lambda watcher: watcher.cost)
        wanted = {watcher.view for watcher in watchers}
        snapshot = self._snapshot.narrowed(lambda topic: any(view.shows(topic) for view in wanted))
        lacking = {origin: cursor.end[origin] for origin in self._lacking(cursor)}
        chunk = snapshot.chunk(cursor.got, lacking, cursor.records, is_exact=cursor.is_aside)
        found = _evaluate(chunk, watchers, limits, is_single=cursor.records == 1)
        for watcher in watchers:
            watcher.is_too_costly |= watcher not in found

        room = (TALLY_BYTES if cursor.is_aside else SHARED_BYTES) - self._used_bytes
        growth = {watcher: watcher.tallies.growth_by(tallies) for watcher, tallies in found.items()}
        moved = set()
        for watcher in sorted(growth, key=growth.__getitem__):
            if not growth[watcher] or growth[watcher] <= room:
                watcher.tallies.update(found[watcher])
                room -= growth[watcher]
                self._used_bytes += growth[watcher]
                moved.add(watcher)

        records = max(cursor.records // NARROWING, 1)
        aside = [
            _Cursor(dict(cursor.got), cursor.end, cursor.recent, [watcher], records, cursor.has_moved, is_aside=True)
            for watcher in watchers
            if watcher not in moved
        ]
        if cursor.records == 1 and aside:  # the reply is full
            self._cursors += aside
            aside = []
        cursor.watchers = [watcher for watcher in watchers if watcher in moved]
        cursor.got |= chunk.upto
        cursor.recent = [*(origin for origin in cursor.recent if origin not in chunk.upto), *chunk.upto]
        cursor.records, cursor.has_moved = min(4 * cursor.records, CHUNK_RECORDS), bool(moved)
        return aside

    def _lacking(self, cursor: _Cursor) -> list[int]:
        return sorted((origin for origin, upto in cursor.end.items() if upto > cursor.got.get(origin, 0)), key=birth)

    def _behind(self, cursor: _Cursor) -> int:
        return sum(max(upto - cursor.got.get(origin, 0), 0) for origin, upto in cursor.end.items())

    def _has_moved(self) -> bool:
        return any(cursor.has_moved for cursor in self._cursors)


def _evaluate(
    chunk: RecordChunk, watchers: Sequence[_Watcher], limits: ScanLimits, *, is_single: bool
) -> dict[_Watcher, MatchTallies]:
    """The matches of each watcher that can afford a chunk. A single message that is too costly counts as a match."""
    found = {watcher: watcher.tallies.addition() for watcher in watchers}
    ends_s = time.thread_time() + CHUNK_S
    prefilter = prefilter_of(frozenset(watcher.watch.search for watcher in watchers))
    limits.budget.limit_s = BATCH_S if is_single else SHARED_S
    for topic, batch in chunk.batches:
        shared, selector = SharedFilter(batch, prefilter, limits.budget), Selector(batch)
        for watcher in [watcher for watcher in found if watcher.view.shows(topic)]:
            if watcher.cost > UNLIMITED_COST and not is_single and time.thread_time() > ends_s:
                del found[watcher]
                continue
            limits.start_batch(len(batch))
            try:
                matches = shared.matches(watcher.watch.search)
            except OverrunError:
                if limits.budget.is_cancelled:
                    raise
                if not is_single:
                    del found[watcher]
                    continue
                matches = shared.everything()
            selector.tally(found[watcher], *matches, watcher.watch)
    return found


def _interleaved(orders: Iterable[Sequence[int]]) -> list[int]:
    """Merge lists of origins, ordering each origin by its smallest distance from the end of any list."""
    ranked = sorted((rank, origin) for order in orders for rank, origin in enumerate(reversed(order)))
    return list(dict.fromkeys(origin for _, origin in ranked))[::-1]


def _rotated(cursors: list[_Cursor], turn: int) -> list[_Cursor]:
    start = turn % max(len(cursors), 1)
    return cursors[start:] + cursors[:start]
