"""Caches what queries have computed from the parts of segment files, such as counts, for the next identical query.

A file is named by the hash of its content, so a result never becomes wrong. It is discarded only to free memory, or
because it may contain an erased value.
"""

import contextlib
import time
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from nodes.storage.segments.cache import Cache, CacheBudget
from nodes.storage.value_types import IdRange

RESULT_BYTES = 96_000_000
RESULT_SHARE = 1 / 4  # It takes at most this share of the limit on all caches, and no other cache evicts it.
ENTRY_BYTES = 700  # memory for an entry, besides its result
LARGE_BYTES = 64_000  # Larger results fill only half of the cache, so that a table of ids leaves room for others.
UNCHECKED_BYTES = 100_000  # The shared budget is enforced only after this many new bytes, because that is slow.
# A result that was used within this time is not evicted. Otherwise a question that does not fit would evict the
# results of all dashboards, and also its own before they are reused.
PROTECTED_S = 120


class ResultKey(NamedTuple):
    """A part of a file, and the digest of a question."""

    file: str
    first_id: str
    last_id: str
    question: bytes


class ResultCache(Cache):
    """Any thread may use it. Each value is a result with the time of its last use."""

    def __init__(self, budget: CacheBudget) -> None:
        super().__init__(RESULT_BYTES, budget, reserved_share=RESULT_SHARE)
        self._unchecked_bytes = 0
        self._erased_during: dict[object, IdRange | None] = {}  # for each running read

    def recall(self, key: ResultKey) -> Any:
        """Return the cached result for a key and note its use, or return None."""
        with self._lock:
            if key not in self._values:
                return None
            (result, _), size = self._values.pop(key)
            self._values[key] = (result, time.monotonic()), size
            return result

    def remember(self, key: ResultKey, result: object, size_bytes: int) -> None:
        """Cache a result, evicting the least recently used ones to make room.

        The new result is dropped instead if that would evict one that was used within the last PROTECTED_S.
        """
        size = size_bytes + ENTRY_BYTES

        # A large result is taken only if the cache is then at most half full.
        limit_bytes = self.reserved_bytes / 2 if size_bytes > LARGE_BYTES else self.reserved_bytes
        now_s = time.monotonic()
        with self._lock:
            # An entry is ((result, time of its last use), size), and the least recently used one comes first. An older
            # result under the same key does not count, because it is replaced.
            while self.size_bytes + size - self._values.get(key, (None, 0))[1] > limit_bytes:
                if not self._values:
                    return
                (_, used_s), _ = next(iter(self._values.values()))
                if now_s - used_s < PROTECTED_S:
                    return
                self.evict_oldest()

            _, replaced_size = self._values.pop(key, (None, 0))
            self._values[key] = (result, now_s), size
            self.size_bytes += size - replaced_size

            # The budget that all caches share is checked only after every UNCHECKED_BYTES.
            self._unchecked_bytes += size
            if self._unchecked_bytes > UNCHECKED_BYTES:
                self._unchecked_bytes = 0
                self._budget.make_room()

    def discard_erased(self, message_ids: Collection[str]) -> None:
        """Discard the results of all parts that may have the erased messages, and tell the running reads."""
        erased = IdRange(min(message_ids), max(message_ids))
        with self._lock:
            # A running read may still cache a result from before the erasure. Widen the range of ids that it must
            # discard again when it ends.
            for read, earlier in self._erased_during.items():
                first, last = earlier or erased
                self._erased_during[read] = IdRange(min(first, erased.first), max(last, erased.last))
        self._discard_within(erased)

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Wrap a read. When it ends, discard again the results of the parts that had erasures meanwhile.

        The read may have cached values from its older snapshot.
        """
        read = object()
        with self._lock:
            self._erased_during[read] = None
        try:
            yield
        finally:
            with self._lock:
                erased = self._erased_during.pop(read)
            if erased:
                self._discard_within(erased)

    def _discard_within(self, bounds: IdRange) -> None:
        self.discard_if(lambda key: key.first_id <= bounds.last and bounds.first <= key.last_id)
