"""Caches what a scan has computed from each part of a file, so that repeating a query costs only the new data.

A result depends only on the rows of a file, which never change, and on the *question*: the request without its range.
Late records, merges and restores bring other files, and a token's topics select whole files. A part that hides a row,
after an erasure or a cut-off, gets no result from here. A scan that reads `now()` is never cached.

A portion may end inside a part. The part is then cached in *pieces*, each for a range of rows, and a later batch takes
those that lie within it. A page needs the messages themselves, so for a page only the skipped parts are cached.
"""

import functools
import hashlib
import itertools
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from types import GenericAlias
from typing import Any, NamedTuple, cast

import pyarrow as pa
from msgspec.structs import replace

from common.protocol.requests_and_replies import Read
from common.query.pipelines.column_types import NOW
from common.query.protocol.search import stages_of
from common.query.protocol.summary_requests import Classify, Count, Survey
from common.query.stages.base import Stage
from nodes.query import shortcut_hooks
from nodes.query.reducers.base import Reducer
from nodes.query.reducers.field_listing import BatchFields, FieldReducer
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.cached_result_compression import PackedResult, packed
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.scan.loop import Scan, ScannedBatch
from nodes.query.shortcut_hooks import once_per_object, shortcut_for, without_shortcuts
from nodes.query.shortcuts.error_tracking.counts_for_reducers import PartCells
from nodes.query.shortcuts.joined_parts import prepare_together
from nodes.storage.arrow_batch_exports import Batch, JoinedBatch
from nodes.storage.search_index_exports import PartIndex
from nodes.storage.value_types import ABOVE_ALL

MOST_PIECES = 64  # of one part
MOST_BYTES = 2_000_000  # A larger result takes about as long to merge as to compute.
# A result is bulky if it keeps this size and this share when it is compressed. Packing such results slows a scan by a
# fifth, so the first scan of a question stops remembering after FIRST_BULKY_BYTES of them.
BULKY_BYTES = 200_000
BULKY_SHARE = 0.7
FIRST_BULKY_BYTES = 2_000_000
LEAST_PRUNING_S = 0.0002  # Skipping a part that quickly is not worth remembering.
PIECE_BYTES = 500  # memory for a piece, besides its content

_SKIPPED = "skipped"  # stands for a part that has no match, and that has passed the checks for advice
_plain_may_match = without_shortcuts(Scan.may_match)


class _Doubts(NamedTuple):
    """Which checks for hints about the query (`reducers.query_hint_checks`) had failed when a part was read."""

    readability: bool
    omissions: bool


class _Piece(NamedTuple):
    """The result of `Scan.prepare` for some rows."""

    rows: range
    result: PackedResult
    doubts: _Doubts


class _Pieces(NamedTuple):
    """The pieces of a part, in the order of their rows. They do not overlap."""

    pieces: tuple[_Piece, ...] = ()


@dataclass
class _UnpackedParts:
    """The parts that one turn of a scan takes whole from the cache, and the size of their results."""

    first_ids: set[str] = field(default_factory=set)
    size_bytes: int = 0


@shortcut_for(Scan.may_match)
def _may_match(scan: Scan, part: PartIndex) -> bool | None:
    """Decide whether a scan must read a part. A slow decision to skip it is cached for the next such scan.

    The `question` is the cache key: a hash of the request without its range. Return None to decline if the scan has no
    search, or must not be cached.
    """
    if not (scan.reducer.request.search and (question := _question_of(scan.reducer))):
        return None
    known = part.recall(question) if _was_asked_before(scan.reducer) else None
    if known is _SKIPPED:
        return False
    began_s = time.perf_counter()

    # Any other entry is a cached result, so an earlier scan has already found that the part may match.
    if known or _plain_may_match(scan, part):
        return True
    was_slow = time.perf_counter() - began_s >= LEAST_PRUNING_S

    # A cached skip bypasses the two checks for hints about the query, so cache it only if neither has failed.
    if was_slow and False not in (scan.reducer.readability.holds, scan.reducer.omissions.holds):
        part.remember(question, _SKIPPED, 0)
    return False


@shortcut_for(Scan.is_summarised)
def _has_whole_part(scan: Scan, part: PartIndex) -> bool | None:
    """Return True if the result for a whole part is cached, so that no rows must be read; otherwise decline.

    A portion unpacks all such results at once, so their total size in one turn is limited.
    """
    if not _was_asked_before(scan.reducer):
        return None

    # Parts that need no reading make a portion very long. The numbers for a count's statistics would then fit a reply
    # only as an approximation, so such a count keeps its usual portions.
    request = scan.reducer.request
    if isinstance(request, Count) and request.of:
        return None

    # A part is cached in pieces, each for a range of rows. They never overlap, so their lengths tell if they cover it.
    question = _question_of(scan.reducer)
    pieces = _pieces_of(part, question) if question else ()
    if not pieces or sum(len(piece.rows) for piece in pieces) < len(part.rows):
        return None

    # Charge each part once to this turn's allowance for unpacked results.
    limits = scan.reducer.limits
    turn = _unpacked_in(limits)
    if part.entry.first_id not in turn.first_ids:
        if turn.size_bytes > limits.memory.merged_bytes:
            return None
        turn.first_ids.add(part.entry.first_id)
        turn.size_bytes += sum(piece.result.full_bytes for piece in pieces)
    return True


@shortcut_for(Scan.is_quick)
def _is_quick(scan: Scan, part: PartIndex) -> bool | None:
    """Answer `Scan.is_quick` with False if the result for a whole part of a file is cached and can be used.

    Such a part is not scanned at all. The answer keeps the shortcut `kind_cells` from being asked, which would evaluate
    the part's index in vain. For any other part the result is None, which leaves the question to that shortcut.
    """
    request = scan.reducer.request
    is_within_range = part.is_between(request.after, request.before or ABOVE_ALL)
    return False if is_within_range and _has_whole_part(scan, part) else None


@shortcut_for(Scan.prepare)
def _prepare(scan: Scan, batch: Batch, limits: ScanLimits) -> list[ScannedBatch] | None:
    """Build a batch's result from the cached pieces that lie within it, and compute and cache the gaps.

    A *piece* is the result of the same query (the `question`) for a range of a part's rows. If the batch has the rows 0
    to 900, and a piece covers 200 to 500, then only 0 to 200 and 500 to 900 are computed.
    """
    question = _question_of(scan.reducer)
    part, rows = batch.index, batch.file_rows
    if not (question and part and rows):
        return None
    is_whole_count = isinstance(scan.reducer.request, Count) and batch.is_whole_part
    if is_whole_count and without_shortcuts(Scan.is_summarised)(scan, part):  # The index is as quick as the cache.
        return None

    def compute(gap: range) -> list[ScannedBatch]:
        """Compute the result for a range of rows that is not cached, and cache it if that is worthwhile."""
        if not gap:
            return []
        computed = scan.compute(batch.of_rows(gap), limits)
        # Cells that are not reduced yet come straight from the index, which is as quick as the cache.
        if len(computed) == 1 and not isinstance(computed[0].result, PartCells):
            _add_piece(part, question, gap, computed[0], scan.reducer)
        return computed

    prepared = []
    start = rows.start
    for piece in _pieces_of(part, question):
        if start <= piece.rows.start and piece.rows.stop <= rows.stop:
            prepared += compute(range(start, piece.rows.start))
            prepared.append(ScannedBatch(*piece.result.unpacked()))
            # The checks for hints about the query do not see cached rows, so repeat any failure that they had back
            # then.
            _restore_doubts(scan.reducer, piece.doubts)
            start = piece.rows.stop
    return prepared + compute(range(start, rows.stop))


@shortcut_for(prepare_together)
def _prepare_together(scan: Scan, joined: JoinedBatch, limits: ScanLimits) -> list[ScannedBatch] | None:
    """Return the cached result for a batch of joined parts, or compute and cache it.

    The entry serves only exactly the same parts.
    """
    if not (question := _question_of(scan.reducer)):
        return None
    question += b" joined"  # A single joined part must not share the entry of its pieces.

    # The entry is stored on the first part, under a key that also names all the others.
    first, *others = (part.index for part in joined.parts if part.index)
    if known := first.recall(question, *others):
        results, doubts = known

        # The checks for hints about the query do not see cached rows, so repeat any failure that they had back then.
        _restore_doubts(scan.reducer, doubts)
        return [ScannedBatch(*result.unpacked()) for result in results]
    prepared = without_shortcuts(prepare_together)(scan, joined, limits)

    # Cache the results only if every one of them can be packed within its share of the size limit.
    most_bytes = MOST_BYTES * len(joined.parts)
    results = [result for scanned in prepared if (result := _packed(scanned, most_bytes // len(prepared)))]
    if len(results) == len(prepared):
        size_bytes = sum(PIECE_BYTES + len(result.content) for result in results)
        first.remember(question, (results, _doubts_of(scan.reducer)), size_bytes, *others)
    return prepared


@shortcut_for(FieldReducer.count)
def _count_fields(reducer: FieldReducer, batch: Batch) -> BatchFields | None:
    """Return the cached field counts of a batch, or compute and cache them.

    An entry serves only exactly the same rows, because the most frequent values of pieces do not add up.
    """
    question = _question_of(reducer)
    part, rows = batch.index, batch.file_rows
    if not (question and part and rows) or (batch.is_whole_part and reducer.is_summarised(part)):
        return None
    # A key of their own hides these entries from `_has_whole_part`. That would put many cached parts into one portion,
    # and adding up field counts is too slow for that.
    question += b"fields"
    for piece in _pieces_of(part, question):
        if piece.rows == rows:
            return cast("BatchFields", piece.result.unpacked())
    counted = without_shortcuts(FieldReducer.count)(reducer, batch)
    if counted.messages and (result := packed(counted, BatchFields, MOST_BYTES)):
        _store_piece(part, question, _Piece(rows, result, _doubts_of(reducer)))
    return counted


@once_per_object
def _question_of(reducer: Reducer[Any]) -> bytes | None:
    """Return the cache key of a scan: a hash of all that its result for given rows depends on.

    Return None if the scan's results must not be cached.
    """
    request = reducer.request
    stages: list[Stage] = [*stages_of(request.search)]
    question: object

    # The messages of a page are not cached, only the parts to skip, and those depend on the search alone.
    if isinstance(request, Read):
        question = request.search
    elif isinstance(request, Count | Classify | Survey):
        # Blank out what does not affect the result for given rows: the range, the topics, and how the scan is run.
        whole = replace(request, after="", before="", session=(), ticket=0, scanners=0, brief=False, topics=None)
        question = replace(whole, final=None) if isinstance(whole, Count) else whole
    elif isinstance(reducer, TableReducer) and reducer.stats:  # The rows that a list keeps depend on earlier parts.
        stages += reducer.scanned
        question = request.search, replace(reducer.plan, stages=tuple(reducer.scanned))
    else:
        return None
    if any(NOW in stage.reads() for stage in stages):
        return None
    # A request may quote a value that is erased later, so the cache gets only this digest.
    return hashlib.sha256(repr((question, sorted(shortcut_hooks.switched_off))).encode()).digest()


@once_per_object
def _was_asked_before(reducer: Reducer[Any]) -> bool:
    """False for the first scan of a question, which then plans its portions without a look-up for each part."""
    return next(_scan_counter(_question_of(reducer))) > 0


@functools.lru_cache(maxsize=4_096)
def _scan_counter(_question: bytes | None) -> Iterator[int]:
    return itertools.count()


@once_per_object
def _bulky_results(_reducer: Reducer[Any]) -> list[int]:
    """The sizes of the results of a scan that are large and hardly compress, as lists of ids do."""
    return []


@once_per_object
def _unpacked_in(_turn: ScanLimits) -> _UnpackedParts:
    return _UnpackedParts()


def _pieces_of(part: PartIndex, question: bytes) -> tuple[_Piece, ...]:
    known = part.recall(question)
    return known.pieces if isinstance(known, _Pieces) else ()


def _add_piece(part: PartIndex, question: bytes, rows: range, scanned: ScannedBatch, reducer: Reducer[Any]) -> None:
    """Cache the result for some rows, unless they overlap a cached piece, as the moving edge of a range does.

    The first scan of a question stops caching after FIRST_BULKY_BYTES of large results that hardly compress.
    """
    if any(piece.rows.start < rows.stop and rows.start < piece.rows.stop for piece in _pieces_of(part, question)):
        return

    # Packing such results slows a scan, which is wasted if the query is never repeated. So only a first scan records
    # their sizes here, and a repeated one caches them all.
    bulky_sizes = _bulky_results(reducer)
    if sum(bulky_sizes) < FIRST_BULKY_BYTES and (result := _packed(scanned, MOST_BYTES)):
        _store_piece(part, question, _Piece(rows, result, _doubts_of(reducer)))
        if len(result.content) > max(BULKY_BYTES, BULKY_SHARE * result.full_bytes) and not _was_asked_before(reducer):
            bulky_sizes.append(len(result.content))


def _store_piece(part: PartIndex, question: bytes, new: _Piece) -> None:
    """Put a piece into a part's cache entry, replacing the pieces that it overlaps."""
    rows = new.rows
    earlier = _pieces_of(part, question)  # Another thread may have added one meanwhile.
    if len(earlier) == MOST_PIECES:  # Narrow ranges have fragmented the part. A wider one can then start over.
        earlier = ()
    before = (piece for piece in earlier if piece.rows.stop <= rows.start)
    after = (piece for piece in earlier if piece.rows.start >= rows.stop)
    pieces = (*before, new, *after)
    part.remember(question, _Pieces(pieces), sum(PIECE_BYTES + len(piece.result.content) for piece in pieces))


def _packed(scanned: ScannedBatch, most_bytes: int) -> PackedResult | None:
    return packed(scanned, GenericAlias(tuple, (type(scanned.result), list[pa.Array])), most_bytes)


def _doubts_of(reducer: Reducer[Any]) -> _Doubts:
    """A doubt may stem from another part. That only costs the facade a second search."""
    return _Doubts(not reducer.readability.holds, not reducer.omissions.holds)


def _restore_doubts(reducer: Reducer[Any], doubts: _Doubts) -> None:
    for check, is_doubtful in zip((reducer.readability, reducer.omissions), doubts, strict=True):
        if check.holds and is_doubtful:
            check.holds = False
