"""Answers Read requests, the ordinary search: returns one page of matching messages, the oldest or the newest first."""

import heapq
from collections.abc import Iterable, Iterator

from common.protocol.log_message import Message, content_bytes
from common.protocol.requests_and_replies import PAGE_BYTES, Page, Read
from common.query.arrow.columns import true_rows
from nodes.query.reducers.base import Reducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

DECODED = 250  # messages that are decoded at once; a page of long texts ends after few of them


class PageReducer(Reducer[Read], answers=Read):
    """The first matches in the requested order."""

    reads_texts = False  # only those of the few matches
    stops_at_ids = lists_parts = True

    def __init__(self, request: Read, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self._messages: list[Message] = []
        self._bytes = 0

    def add(self, batches: Iterable[Batch]) -> str | None:
        """Add the matches of one portion in order. Return the last message's id as the cursor if the page is full."""
        for message in heapq.merge(*map(self._first_matches, batches), reverse=self.request.newest_first):
            self._messages.append(message)
            self._bytes += content_bytes(message)
            if len(self._messages) == self.request.limit or self._bytes >= PAGE_BYTES:
                return message.id
        return None

    @hook
    def may_match(self, _part: PartIndex, /) -> bool:
        return True

    def finish(self, cursor: str | None) -> Page:
        return Page(entries=tuple(self._messages), next=cursor, node="")

    def stops(self, _cursor: str | None) -> list[str]:
        return [message.id for message in self._messages]

    def _first_matches(self, batch: Batch) -> Iterator[Message]:
        rows, limit = true_rows(self.matches(batch)), self.request.limit
        rows = rows[-limit:].to_pylist()[::-1] if self.request.newest_first else rows[:limit].to_pylist()
        for start in range(0, len(rows), DECODED):
            yield from batch.messages(rows[start : start + DECODED])
