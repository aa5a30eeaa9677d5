"""Counts the messages that did not fit a stage, in the part of the log that a reply covers.

A scan looks beyond its cursor, and a facade may use only the start of a reply. So they are counted up to each cursor at
which a response can end, and no message is counted again by the next response.
"""

import bisect
from collections.abc import Iterable, Sequence
from typing import Any

from common import ids
from common.protocol.messages import Count, Page, Read, Unmatched
from common.query.steps import step_at
from common.times import zone_of
from nodes.query.limits import ScanLimits
from nodes.storage.values import ABOVE_ALL


def of_page(request: Read, page: Page, limits: ScanLimits) -> Unmatched:
    """A response can end after each message."""
    if not limits.unmatched:
        return ()
    found, cursors = _sorted(limits.unmatched), [*(entry.id for entry in page.entries), page.next or ""]
    if request.newest_first:
        return _differences(cursors, (len(found) - bisect.bisect_left(found, one, key=_value) for one in cursors))
    return _differences(cursors, (bisect.bisect_right(found, one or ABOVE_ALL, key=_value) for one in cursors))


def of_steps(request: Count, begins_ms: Iterable[int], cursor: str | None, limits: ScanLimits) -> Unmatched:
    """A response can end before each step. The step in which the reply ends may have matches in the next reply only."""
    if not limits.unmatched:
        return ()
    starts = set(begins_ms)
    if end := cursor or request.before:
        starts.add(step_at(ids.time_ms(end), request.step_ms, zone_of(request.tz) if request.tz else None)[0])
    found, cursors = _sorted(limits.unmatched), [*(ids.last_id(ms - 1) for ms in sorted(starts) if ms), cursor or ""]
    bounds_ms = (ids.time_ms(one) if one else ids.HIGHEST_MS for one in cursors)
    return _differences(cursors, (bisect.bisect_right(found, bound_ms, key=_value) for bound_ms in bounds_ms))


def of_windows(cursor: str | None, limits: ScanLimits) -> Unmatched:
    """For a scan that ends with a window, and whose reply is used whole."""
    return _differences([cursor or ""], [sum(map(len, limits.unmatched))])


def _sorted(arrays: list[Any]) -> Sequence[Any]:
    import pyarrow as pa  # noqa: PLC0415 (a node imports it when it is first needed)

    return pa.concat_arrays(arrays).sort()  # type: ignore[no-any-return]


def _value(scalar: Any) -> Any:
    return scalar.as_py()


def _differences(cursors: Sequence[str], totals: Iterable[int]) -> Unmatched:
    sums = [0, *totals]
    return tuple(
        (cursor, now - before) for cursor, before, now in zip(cursors, sums, sums[1:], strict=False) if now > before
    )
