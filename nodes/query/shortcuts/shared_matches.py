"""Caches which rows of a file match a condition, so that a page, its chart and its field list search only once.

For each part and condition, the cache has two bitmaps: the rows that were searched, and the matches among them. A
request waits while another one searches the same part, so requests that arrive together share their work, too.

The rows of a file never change, and a token's topics select whole files. A part that hides a row, after an erasure or a
cut-off, gets no matches from here. The cache has no value of a message, and only a hash of the condition.
"""

import contextlib
import functools
import hashlib
import threading
import weakref
from collections.abc import Hashable, Iterator

import pyarrow as pa

from common.protocol.search import Search
from common.query.conditions import condition_tree
from common.query.hints.unparsable_values import unreadable_tests
from common.query.protocol.search import condition_of, search_cost, stages_of
from nodes.query import shortcut_hooks
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.resources.scan_time_limits import UNLIMITED_COST, ScanLimits
from nodes.query.shortcut_hooks import shortcut_for, without_shortcuts
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import KnownMatches, PartIndex

WAIT_S = 1.0  # After waiting so long for another request, a request searches the part itself.

_locks = weakref.WeakValueDictionary[Hashable, threading.Lock]()
_locks_lock = threading.Lock()


@shortcut_for(apply_search_to_batch.meeting_condition)
def _shared(batch: Batch, search: Search, limits: ScanLimits) -> pa.Array | None:
    """Return a batch's matches from the cached bitmaps, after searching the rows that they do not cover yet.

    For each part and condition (identified by `digest`), the cache has the rows that were `searched`, and the `matches`
    among them. Decline if the search has no condition, or if the batch is not a plain range of a file's rows.
    """
    rows = batch.file_rows
    digest = _digest_of(search, frozenset(shortcut_hooks.switched_off))
    if not (digest and rows):
        return None
    part = batch.cached_matches()
    limits.start_batch(len(batch))
    with _exclusive((part, digest)):
        # Both are integers in which bit N stands for row N of the part. A first search of the whole part is simple.
        searched, matches = part.recall(digest)
        if not searched and rows == part.rows:
            mask = without_shortcuts(apply_search_to_batch.meeting_condition)(batch, search, limits)
            part.remember_all(digest, mask)
            return mask
        wanted = part.bitmap_of(rows)
        if wanted & ~searched:
            # Texts are decoded a whole row group at a time, so search all of those rows now, for the next batch.
            rows_to_cover = batch.decoded_rows() if _takes_whole_groups(search) else rows
            missing = part.bitmap_of(rows_to_cover) & ~searched
            # A batch has consecutive rows, so the gap reaches from the first missing row to the last. `x & -x` keeps
            # only the lowest set bit. If `missing` is 0b10100, the gap has the rows 2 to 4.
            lowest_bit = missing & -missing
            gap = part.rows[lowest_bit.bit_length() - 1 : missing.bit_length()]
            mask = without_shortcuts(apply_search_to_batch.meeting_condition)(batch.of_rows(gap), search, limits)
            limits.messages = len(batch)  # The stages and the reducer work on the batch, not on the gap.
            matches |= _bitmap_of(mask) << (gap.start - part.rows.start)
            part.remember(digest, KnownMatches(searched | part.bitmap_of(gap), matches))

    # Cut out the bits of this batch's rows.
    return _mask_of((matches & wanted) >> (rows.start - part.rows.start), len(rows))


@shortcut_for(apply_search_to_batch.may_match)
def _may_match(search: Search, part: PartIndex) -> bool | None:
    """Skip a part in which this condition has matched nothing before. Decline if it was never searched.

    For a part that was searched, the index is not asked again.
    """
    digest = _digest_of(search, frozenset(shortcut_hooks.switched_off))
    if not digest:
        return None
    searched, matches = part.known_matches(digest)
    if not searched:
        return None
    if matches or searched.bit_count() < len(part.rows):
        return True
    # Nothing matches, so the part can usually be skipped. But with a comparison such as `took>5`, the scan must still
    # check its rows for values that are not numbers, or the facade would make a second search for those.
    return bool(stages_of(search) or unreadable_tests(condition_of(search)))


@functools.lru_cache(maxsize=256)
def _digest_of(search: Search, switched_off: frozenset[str]) -> bytes | None:
    """A digest of the condition before the stages of a search; None if it has none."""
    condition = apply_search_to_batch.bare_condition(search)  # A table wraps its condition.
    if condition == condition_tree.EVERYTHING:
        return None
    return hashlib.sha256(repr((condition, sorted(switched_off))).encode()).digest()


def _takes_whole_groups(search: Search) -> bool:
    """True if the rest of a row group is searched too, so that the next portion need not decode it again.

    A costly search must keep to its narrow portions, and stages reuse the columns that were decoded for their batch.
    """
    return apply_search_to_batch.reads_texts(search) and not stages_of(search) and search_cost(search) <= UNLIMITED_COST


@contextlib.contextmanager
def _exclusive(key: Hashable) -> Iterator[None]:
    """Wait up to WAIT_S until no other thread is in a block with this key. Overlapping blocks only repeat work."""
    with _locks_lock:
        lock = _locks.setdefault(key, threading.Lock())
    is_held = lock.acquire(timeout=WAIT_S)
    try:
        yield
    finally:
        if is_held:
            lock.release()


def _bitmap_of(mask: pa.Array) -> int:
    return (int.from_bytes(mask.buffers()[1], "little") >> int(mask.offset)) & ((1 << len(mask)) - 1)


def _mask_of(bitmap: int, length: int) -> pa.Array:
    return pa.Array.from_buffers(pa.bool_(), length, [None, pa.py_buffer(bitmap.to_bytes(length // 8 + 1, "little"))])
