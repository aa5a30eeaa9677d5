"""The scan: passes the log to a reducer, window by window, until the range ends, the reply is full or time is up.

Arrow kernels release the interpreter lock, so the node serves posts meanwhile.
"""

import bisect
import importlib
import itertools
import pkgutil
import time
from collections.abc import Iterator, Sequence
from functools import partial
from operator import methodcaller
from typing import Any

import pyarrow as pa
from msgspec.structs import replace

from common import ids
from common.protocol.messages import BaseScanReply, ScanRequest, Unmatched
from common.protocol.search import condition_of, search_cost, stages_of
from common.query import tree
from nodes.query import cuts, filters, pruning, reducers
from nodes.query.limits import ScanLimits
from nodes.query.reducers.base import Reducer, WindowOverflowError
from nodes.storage.log.snapshot import Log
from nodes.storage.log.windows import ScanWindow, Shortcuts, windows
from nodes.storage.segments.arrow.batch import Batch
from nodes.storage.values import ABOVE_ALL

NARROWING = 8  # factor by which a reducer's cost grows when the first window does not fit into a reply

for _module in pkgutil.iter_modules(reducers.__path__, f"{reducers.__name__}."):
    importlib.import_module(_module.name)  # registers its reducer


def run(log: Log, request: ScanRequest, limits: ScanLimits) -> BaseScanReply:
    """The reply to a request. One that ends at its deadline suggests cuts, if the client would divide the rest."""
    began_s, reducer = time.perf_counter(), Reducer.by_request[type(request)](request, limits)
    while (reply := _reduce(log, reducer)) is None:
        limits.budget.check()
        reducer.cost = NARROWING * max(reducer.cost, 1)
    if request.scanners and reply.next and limits.is_late() and not limits.budget.is_cancelled:
        split_ratio = limits.split_s / (time.perf_counter() - began_s)
        return replace(reply, cuts=cuts.suggest(log, request, reply.next, split_ratio))
    return reply


def _reduce(log: Log, reducer: Reducer[Any]) -> BaseScanReply | None:
    """The reply of a reducer; None if not even the first window fits into it."""
    search, limits = reducer.request.search, reducer.limits
    cursor, unmatched = None, list[pa.Array]()

    def with_extracted_fields(batch: Batch) -> Batch:
        extracted = filters.extracted(batch, search, limits)
        if extracted.unmatched.true_count:
            keys = batch.ids() if reducer.stops_at_ids else batch.times()  # times are faster to read
            unmatched.append(keys.filter(extracted.unmatched))
        return extracted

    for batches, end in _windows(log, reducer):
        before_window = len(unmatched)
        try:
            stop = reducer.add(map(with_extracted_fields, batches) if stages_of(search) else batches)
        except WindowOverflowError:
            if cursor is None:
                return None
            del unmatched[before_window:]  # the next reply covers this window
            break
        cursor = stop or end
        if stop or reducer.is_full() or limits.is_late():
            break
    reply = reducer.finish(cursor)
    return replace(reply, unmatched=_count_unmatched(unmatched, reducer, cursor)) if unmatched else reply


def _windows(log: Log, reducer: Reducer[Any]) -> Iterator[ScanWindow]:
    """The windows of a reducer's request, without the parts that their indexes rule out."""
    request, search = reducer.request, reducer.request.search
    condition = condition_of(search) if pruning.uses_indexes(search) else tree.EVERYTHING
    may_match = partial(pruning.may_match, condition)
    return windows(
        log,
        request.after,
        request.before or ABOVE_ALL,
        newest_first=request.newest_first,
        cost=reducer.limits.admit(search_cost(search)) + reducer.cost,
        reads_texts=reducer.reads_texts or filters.reads_texts(search),
        # An index knows nothing about extracted fields.
        shortcuts=Shortcuts(may_match) if stages_of(search) else Shortcuts(may_match, reducer.is_summarised),
    )


def _count_unmatched(arrays: Sequence[pa.Array], reducer: Reducer[Any], cursor: str | None) -> Unmatched:
    """Count the messages that did not fit a stage, given their ids or times.

    A scan looks beyond its cursor, and a client may use only the start of a reply. So they are counted up to each
    cursor at which a response can end, and the next response counts none of them again.
    """
    keys, value_of = pa.concat_arrays(arrays).sort(), methodcaller("as_py")

    def total_until(stop: str) -> int:
        if not stop:
            return len(keys)
        bound = stop if reducer.stops_at_ids else ids.time_ms(stop)
        if reducer.request.newest_first:
            return len(keys) - bisect.bisect_left(keys, bound, key=value_of)
        return bisect.bisect_right(keys, bound, key=value_of)

    stops = [*reducer.stops(cursor), cursor or ""]
    totals = itertools.pairwise([0, *map(total_until, stops)])
    return tuple(
        (stop, total - earlier) for stop, (earlier, total) in zip(stops, totals, strict=True) if total > earlier
    )
