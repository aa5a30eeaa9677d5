"""The main loop of a scan: passes the log to a reducer until the range ends, the reply is full or the time is up.

The log is read in *portions*. A portion has all messages in a range of ids, as batches of Arrow columns. A *reducer*
turns their matches into a reply, such as a page or a count. The batches of a ParallelReducer are read by other threads,
a few portions ahead, and the scan's own thread then adds the portions in order.

A *part* is a section of a stored file with an index of its own. A part is *summarised* if that index alone answers the
request. Arrow's functions release the interpreter lock, so the node serves posts meanwhile.
"""

import bisect
import importlib
import itertools
import pkgutil
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor
from functools import partial
from operator import methodcaller
from typing import Any, NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from common import ids
from common.protocol.requests_and_replies import BaseScanReply, Unmatched
from common.query.protocol.search import search_cost, stages_of
from common.query.protocol.summary_requests import ScanRequest
from nodes.query import reducers
from nodes.query.evaluation import apply_search_to_batch, later_parts
from nodes.query.evaluation.entries_with_words import EntriesWithWords
from nodes.query.reducers.base import ParallelReducer, PortionOverflowError, Reducer
from nodes.query.resources import threads
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.scan import parallel_split_points
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch, ScanPortion
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.search_index_exports import PartIndex, PartTests
from nodes.storage.value_types import ABOVE_ALL

THREAD_ROWS = 2_000  # a shorter batch is not handed to another thread
# A scan without texts needs this multiple of THREAD_ROWS, because its short batches mostly hold the interpreter lock.
FIELD_ROWS_FACTOR = 8
AHEAD_ROWS = 500_000  # no portion is started while threads have so many rows beyond the next portion to read
NARROWING = 8  # factor by which a reducer's cost grows when the first portion does not fit into a reply

for _module in pkgutil.iter_modules(reducers.__path__, f"{reducers.__name__}."):
    importlib.import_module(_module.name)  # registers its reducer


class ScannedBatch(NamedTuple):
    """The result of `ParallelReducer.prepare`, and the ids or times of the messages that did not fit a stage."""

    result: object
    unmatched: list[pa.Array]


class _Portion(NamedTuple):
    """A portion whose batches other threads may still be reading.

    Attributes:
        add: passes it to the reducer. It returns a cursor if the reply ends inside the portion, and else None.
        end: its last id in the direction of the scan; None for the last portion.
        unmatched: after `add`, the ids or times of its messages that did not fit a stage.
        threaded_rows: the number of its messages that other threads read.
    """

    add: Callable[[], str | None]
    end: str | None
    unmatched: list[pa.Array]
    threaded_rows: int = 0


class Scan:
    """The progress of a reducer through the range of its request.

    Attributes:
        cursor: up to which the reducer has the messages; None at the start and at the end.
        fills_cluster: the threads of this node can occupy the processors of all nodes.
        is_done: the range has ended, or the reply is full.
        unmatched: the ids or times of the messages that did not fit a stage.
    """

    def __init__(self, reducer: Reducer[Any]) -> None:
        self.reducer = reducer
        self.unmatched: list[pa.Array] = []
        self.cursor: str | None = None
        self.is_done = self.fills_cluster = False
        self._began_s = time.perf_counter()
        self._added_portions = 0
        self._has_overflowed_reply = False

    @classmethod
    def of(cls, request: ScanRequest, limits: ScanLimits, earlier: "Scan | None") -> "Scan":
        """The scan for an attempt at a request: that of an earlier attempt if it can continue, else a new one."""
        if earlier and isinstance(earlier.reducer, ParallelReducer):
            return earlier
        return cls(Reducer.by_request[type(request)](request, limits))

    def advance(self, snapshot: Snapshot, limits: ScanLimits) -> None:
        """Scan for one turn (time slice): add portions of the log until the scan is done or late, or grows large.

        At least one portion is added. If even the first does not fit into a reply, it starts again with narrower ones.
        """
        self.reducer.limits = limits
        while not self.is_done:
            try:
                with threads.pool() as pool:  # its threads end before the snapshot does
                    return self._add_portions(snapshot, pool)
            except PortionOverflowError:
                # A portion did not fit into the reply. If the reply has earlier ones, it simply ends before this one.
                if self.cursor is not None:
                    self.is_done = True  # The next reply covers this portion.
                elif not self._has_overflowed_reply:
                    # A portion may be long because it has many parts that their indexes answer. First retry without
                    # that.
                    self._has_overflowed_reply = True
                else:
                    # It still does not fit. A higher cost makes the portions narrower.
                    limits.budget.check()
                    self.reducer.cost = NARROWING * max(self.reducer.cost, 1)
        return None

    def reply(self, snapshot: Snapshot) -> BaseScanReply:
        """Build the reply from what the reducer has so far.

        If the time ran out, it may suggest *cuts*: ids at which the client can divide the rest among the nodes.
        """
        request = self.reducer.request
        limits = self.reducer.limits
        suggested: tuple[str, ...] = ()

        # `scanners` is the number of nodes among which the client would divide the rest; 0 if it would not.
        wants_cuts = request.scanners and self._is_faster_on_several_nodes(snapshot)
        if wants_cuts and self.cursor and limits.is_late() and not limits.budget.is_cancelled:
            # This is the time that one split should take, relative to the time that this scan has taken.
            split_ratio = limits.split_s / (time.perf_counter() - self._began_s)
            suggested = parallel_split_points.suggest(snapshot, request, self.cursor, split_ratio)

        reply = self.reducer.finish(self.cursor)
        unmatched = _count_unmatched(self.unmatched, self.reducer, self.cursor) if self.unmatched else ()
        return replace(
            reply,
            cuts=suggested,
            unmatched=unmatched,
            is_readable=self.reducer.readability.holds,
            omits_nothing=self.reducer.omissions.holds,
        )

    @hook
    def may_match(self, part: PartIndex) -> bool:
        """Return False if the index shows that a part of a file has no match, so that the scan skips it.

        Two checks run beside the scan, to find out whether the user needs a hint about the query, such as that a
        compared value was not a number. That may be the very reason why nothing matches, so they see a skipped part
        too.
        """
        if apply_search_to_batch.may_match(self.reducer.request.search, part) and self.reducer.may_match(part):
            return True
        self.reducer.readability.add_part(part)
        self.reducer.omissions.add_part(part)
        return False

    @hook
    def is_summarised(self, part: PartIndex) -> bool:
        """True if the scan reads no rows for a batch that is this whole part. A portion can have many of those."""
        return not stages_of(self.reducer.request.search) and self.reducer.is_summarised(part)

    @hook
    def is_quick(self, _part: PartIndex, /) -> bool:
        """True if a batch of this part takes little work, however many rows it has."""
        return False

    @hook
    def units_of_work(self, batches: list[Batch]) -> list[Batch]:
        """The batches of a portion as `prepare` gets them."""
        return batches

    @hook
    def prepare(self, batch: Batch, limits: ScanLimits) -> list[ScannedBatch]:
        """All the work of a ParallelReducer on a batch, in any thread. The result may come in several pieces."""
        return self.compute(batch, limits)

    @hook
    def compute(self, batch: Batch, limits: ScanLimits) -> list[ScannedBatch]:
        """Apply the search's stages, such as `extract`, to a batch, and let the reducer sum up the matches.

        The result is a list of one item, because a shortcut for this hook may return several pieces or none.
        """
        unmatched: list[pa.Array] = []
        reducer = cast("ParallelReducer[Any, object]", self.reducer)
        # `_after_stages` fills `unmatched` with the ids or times of the messages that did not fit a stage.
        return [ScannedBatch(reducer.prepare(self._after_stages(batch, limits, unmatched), limits), unmatched)]

    def _is_faster_on_several_nodes(self, snapshot: Snapshot) -> bool:
        """Check whether dividing the rest of the scan among several nodes could make it faster.

        It cannot if this node's threads already occupy all processors of the cluster, unless data comes from the
        archive.
        """
        reducer = self.reducer
        is_parallel = isinstance(reducer, ParallelReducer) and reducer.limits.allows_threads

        # `fills_cluster` means that all nodes run on this machine, and that one scan has a thread for each processor.
        uses_all_processors = self.fills_cluster and is_parallel and bool(reducer.request.search)
        return not uses_all_processors or snapshot.has_archive

    def _add_portions(self, snapshot: Snapshot, pool: Executor) -> None:
        """Add portions to the reducer from the cursor on, until the scan is done, late or cancelled, or grows large.

        A portion has all messages in a range of ids. Other threads prepare a few portions ahead, and this one adds them
        in order. Each call adds at least one portion, if any is left.
        """
        reducer = self.reducer
        limits = reducer.limits
        is_parallel = isinstance(reducer, ParallelReducer) and limits.allows_threads
        searches_texts = apply_search_to_batch.reads_texts(reducer.request.search)
        self._extend_deadline_unless_dividing_pays(snapshot, is_parallel=is_parallel, searches_texts=searches_texts)

        unstarted = self._plan_portions(snapshot)
        started = deque[_Portion]()
        was_large = reducer.is_large()
        is_first = True
        while True:
            began_s = time.monotonic()
            # A scan that must pause starts no further portion, but still adds those that it has started.
            if is_first or not self._must_pause(was_large=was_large):
                self._start_portions(unstarted, started, pool if is_parallel else None, searches_texts=searches_texts)
            is_first = False
            if not started:
                return

            oldest = started.popleft()
            # This warning lets a count end its reply before a step of time that may continue in unread portions.
            reducer.is_last_before_timeout = not started and limits.is_late()
            self._add_and_move_cursor(oldest)
            if self.is_done or limits.budget.is_cancelled:
                return

            if not started and self._needs_smaller_portions(last_portion_s=time.monotonic() - began_s):
                unstarted = self._plan_portions(snapshot)  # A new plan begins with small portions again.

    def _extend_deadline_unless_dividing_pays(
        self, snapshot: Snapshot, *, is_parallel: bool, searches_texts: bool
    ) -> None:
        """Give the first request of a scan the full time, if other nodes would not make the scan faster.

        That request normally returns early, so that the client can divide the rest among the nodes. This does not pay
        for a scan that reads only fields, for example, because those may be in the cache of this node.
        """
        reads_only_fields = is_parallel and not (searches_texts or self.reducer.reads_texts)
        if reads_only_fields or not self._is_faster_on_several_nodes(snapshot):
            self.reducer.limits.end_as_usual()

    def _add_and_move_cursor(self, portion: _Portion) -> None:
        """Add a portion to the reducer, move the cursor past what it has taken, and note whether the scan is done.

        "Done" refers to this reply, which may be full before the range ends. Only the range's last portion has no
        `end`.
        """
        early_cursor = portion.add()  # This is None unless the reply must end inside the portion.
        self.unmatched += portion.unmatched
        self._added_portions += 1
        self.cursor = early_cursor or portion.end
        self.is_done = bool(early_cursor) or portion.end is None or self.reducer.is_full()

    def _needs_smaller_portions(self, *, last_portion_s: float) -> bool:
        """True if the portions of a slow reducer have grown so far that the next would keep other queries waiting."""
        return not self.reducer.limits.may_grow(last_portion_s) and self.reducer.is_heavy()

    def _must_pause(self, *, was_large: bool) -> bool:
        """True if this turn's time is up, or if the state has just become so large that it needs permission to grow."""
        return self.reducer.limits.is_late() or (self.reducer.is_large() and not was_large)

    def _start_portions(
        self, unstarted: Iterator[ScanPortion], started: deque[_Portion], pool: Executor | None, *, searches_texts: bool
    ) -> None:
        """Start the next `unstarted` portions and append them to `started`, for as long as there is room.

        Without a `pool` of threads, nothing is read ahead, so there is room for only one.
        """
        while True:
            max_read_ahead = self._portions_ahead(searches_texts=searches_texts) if pool else 0
            if not _has_room(started, max_read_ahead):
                return
            portion = next(unstarted, None)
            if not portion:
                return
            started.append(self._start(portion, pool))

    def _portions_ahead(self, *, searches_texts: bool) -> int:
        """Return how many portions (ranges of ids) other threads may read in advance, beyond the one that is due next.

        The number starts at 0, and grows with the portions that the scan has added, up to the number of threads.
        """
        # Do not read ahead while other queries wait, because this scan's time slice lasts until all that it has started
        # is added.
        if self.reducer.limits.is_contended():
            return 0
        if searches_texts:
            return min(2 * self._added_portions, threads.THREADS)
        # Without a search in texts, a reply is often full after a few portions, which wastes those ahead.
        return min(self._added_portions // 2, threads.THREADS)

    def _plan_portions(self, snapshot: Snapshot) -> Iterator[ScanPortion]:
        """Return the rest of the scan's range as *portions*: ranges of ids whose messages are processed together.

        A costly search or reducer gets smaller portions, so that the time limit is checked often enough.
        """
        reducer = self.reducer
        request = reducer.request

        # Resume at the cursor, which replaces the bound from which the scan moves away.
        after = request.after
        before = request.before or ABOVE_ALL
        if self.cursor and request.newest_first:
            before = self.cursor
        elif self.cursor:
            after = self.cursor

        index_tests = self._index_tests()

        # A slow reducer begins with small portions if other queries are waiting.
        begins_small = reducer.limits.is_contended() and reducer.is_heavy()

        worst_case_search_cost, usual_search_cost = self._admit_search()
        portions = snapshot.portions(
            after,
            before,
            newest_first=request.newest_first,
            cost=worst_case_search_cost + reducer.cost,
            usual_cost=usual_search_cost + reducer.cost,
            reads_texts=reducer.reads_texts or apply_search_to_batch.reads_texts(request.search),
            likely_end=reducer.likely_end,
            reads_all=reducer.reads_all and not begins_small,
            shortcuts=index_tests,
        )
        if not (words := reducer.words_for_kinds):
            return portions
        entries = EntriesWithWords(snapshot, request.search, words, reducer.limits)
        return (portion._replace(batches=entries.added_to(portion.batches)) for portion in portions)

    def _admit_search(self) -> tuple[int, int]:
        """Put the search under the limits that its cost requires, and return its worst-case cost and its usual cost.

        Both calls below may set a time limit for each batch. For a very costly search, `admit` raises an exception, so
        that `ScanQueue` starts the scan again when no other costly one runs.
        """
        reducer = self.reducer
        cost = search_cost(reducer.request.search) + reducer.condition_cost
        worst_case_cost = reducer.limits.admit(cost)
        usual_cost = reducer.limits.expect(cost)
        return worst_case_cost, usual_cost

    def _index_tests(self) -> PartTests:
        """Return the tests by which the snapshot judges a part (a section of a file) from its index alone.

        They let it skip a part without matches, and take many parts into one portion if their indexes answer the
        request.
        """
        search = self.reducer.request.search
        tests = PartTests(cost=apply_search_to_batch.index_cost(search))
        if search:  # Otherwise every part matches.
            tests = tests._replace(may_match=self.may_match)
        # Do not allow such long portions again once one has been too large for the reply.
        if not self._has_overflowed_reply:
            tests = tests._replace(is_summarised=self.is_summarised, is_quick=self.is_quick)
        return tests

    def _start(self, portion: ScanPortion, pool: Executor | None) -> _Portion:
        """Begin to process a portion: hand its long batches to the threads of `pool`.

        All other work happens when `add` of the result is called.
        """
        reducer = self.reducer
        unmatched: list[pa.Array] = []

        # A plain reducer does all its work in `add`, in this thread. `unmatched` is filled meanwhile, with the messages
        # that do not fit a stage such as `extract`.
        if not isinstance(reducer, ParallelReducer):
            staged = (self._after_stages(batch, reducer.limits, unmatched) for batch in portion.batches)
            return _Portion(partial(reducer.add, staged), portion.end, unmatched)

        # Calling a task either waits for a thread, or does the work itself.
        tasks = deque[Callable[[], list[ScannedBatch]]]()
        threaded_rows = 0
        for batch in self.units_of_work(list(portion.batches)):
            # These reducers decode no message afterwards, so texts need no cache. The exception is a costly scan, which
            # has no pool: its portions are so small that several read the same row group.
            batch.caches_texts = not pool
            task = partial(self.prepare, batch, reducer.limits.fork() if pool else reducer.limits)
            if pool and self._is_worth_a_thread(batch):
                tasks.append(pool.submit(task).result)
                threaded_rows += len(batch)
            else:
                tasks.append(task)

        def add() -> str | None:
            """Wait for the prepared batches of the portion, and merge them into the reducer."""
            results = []
            while tasks:
                for prepared in tasks.popleft()():  # Dropping a task frees the columns of its batch.
                    results.append(prepared.result)
                    unmatched.extend(prepared.unmatched)
            return reducer.merge(reducer.condensed(results))

        return _Portion(add, portion.end, unmatched, threaded_rows)

    def _after_stages(self, batch: Batch, limits: ScanLimits, unmatched: list[pa.Array]) -> Batch:
        """Leave out the later parts of long entries, run the search's stages, and return the resulting batch.

        The ids or times of the messages that do not fit a stage, such as an `extract`, are appended to `unmatched`.
        """
        reducer = self.reducer
        search = reducer.request.search
        has_parts = not reducer.lists_parts and batch.has_parts()
        if has_parts or stages_of(search):
            matches = apply_search_to_batch.meeting_condition(batch, search, limits)
            counted = later_parts.counting(batch, matches, reducer.counted, limits.budget) if has_parts else matches
            wanted = counted
            if has_parts and reducer.further_parts:
                wanted = pc.or_(counted, later_parts.counting(batch, matches, reducer.further_parts, limits.budget))
            batch = staged = apply_search_to_batch.after_stages(batch, wanted, search, limits.budget)
            if wanted is not counted:
                staged.counted = counted
                staged.unmatched = pc.and_(staged.unmatched, counted)
            if staged.unmatched.true_count:
                unmatched.append(reducer.places_of(staged.stored, staged.unmatched))

        # These two checks run on the side. They spare the facade a second search for hints about the query, such as
        # that a compared value was not a number.
        reducer.omissions.add(batch, limits.budget)
        reducer.readability.add(batch, limits.budget)
        return batch

    def _is_worth_a_thread(self, batch: Batch) -> bool:
        """Check whether a batch takes enough work to be handed to another thread."""
        reads_texts = self.reducer.reads_texts or apply_search_to_batch.reads_texts(self.reducer.request.search)
        least_rows = THREAD_ROWS if reads_texts else FIELD_ROWS_FACTOR * THREAD_ROWS
        if not batch.allows_threads or len(batch) < least_rows:
            return False

        # Even a long batch is little work if its index answers most of the question (quick) or all of it (summarised).
        if batch.index and batch.file_rows and self.is_quick(batch.index):
            return False
        return not (batch.index and batch.is_whole_part and self.is_summarised(batch.index))


def _has_room(started: Sequence[_Portion], ahead: int) -> bool:
    """True if another portion may be started. In a large segment, one portion keeps all threads busy for a while."""
    rows_ahead = sum(portion.threaded_rows for portion in itertools.islice(started, 1, None))
    return len(started) <= ahead and rows_ahead < AHEAD_ROWS


def _count_unmatched(arrays: Sequence[pa.Array], reducer: Reducer[Any], cursor: str | None) -> Unmatched:
    """Count the messages that did not fit a stage, given their ids or times.

    A scan looks beyond its cursor, and a client may use only the start of a reply. So they are counted up to each
    cursor at which a response can end, and the next response counts none of them again.

    Returns: pairs of such a cursor and the number of messages since the previous one, if there are any. The cursor ""
        stands for the end of the range.
    """
    keys = pa.concat_arrays(arrays).sort()
    value_of = methodcaller("as_py")

    def total_until(stop: str) -> int:
        """Count the unmatched messages from the start of the scan up to a cursor; for "", all of them."""
        if not stop:
            return len(keys)
        bound = stop if reducer.stops_at_ids else ids.time_ms(stop)
        if reducer.request.newest_first:
            return len(keys) - bisect.bisect_left(keys, bound, key=value_of)
        return bisect.bisect_right(keys, bound, key=value_of)

    # Turn the running total at each stop into the count since the previous stop.
    stops = [*reducer.stops(cursor), cursor or ""]
    totals = itertools.pairwise([0, *map(total_until, stops)])
    return tuple(
        (stop, total - earlier) for stop, (earlier, total) in zip(stops, totals, strict=True) if total > earlier
    )
