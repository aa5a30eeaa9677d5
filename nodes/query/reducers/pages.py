"""Finds a page of matching messages."""

import heapq
from collections.abc import Iterator

import pyarrow.compute as pc

from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, Read
from nodes.query import filters
from nodes.query.limits import ScanLimits
from nodes.storage.log.snapshot import Log
from nodes.storage.segments.arrow.batch import Batch
from nodes.storage.values import Matches

DECODED = 250  # messages that are decoded at once; a page of long texts ends after few of them


def scan(log: Log, request: Read, limits: ScanLimits) -> Matches:
    """The first matches in the requested order, and the cursor from which to continue."""
    found, used_bytes, cursor = list[Message](), 0, None
    reads_texts = filters.reads_texts(request.search)
    for window in filters.windows_of(log, request, limits, newest_first=request.newest_first, reads_texts=reads_texts):
        hits = (_hits(batch, request, limits) for batch in window.batches)
        for message in heapq.merge(*hits, reverse=request.newest_first):
            found.append(message)
            used_bytes += content_bytes(message)
            if len(found) == request.limit or used_bytes >= PAGE_BYTES:
                return Matches(found, message.id)
        cursor = window.end
        if limits.is_late():
            break
    return Matches(found, cursor)


def _hits(batch: Batch, request: Read, limits: ScanLimits) -> Iterator[Message]:
    mask = filters.matching(batch, request.search, limits)
    if not mask.true_count:
        return
    rows = pc.indices_nonzero(mask)
    rows = rows[-request.limit :].to_pylist()[::-1] if request.newest_first else rows[: request.limit].to_pylist()
    for start in range(0, len(rows), DECODED):
        yield from batch.messages(rows[start : start + DECODED])
