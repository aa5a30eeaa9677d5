"""Tracks the *hot set*: the newest messages that fit the memory budget of the Hazelcast map.

Ids sort by time, so the hot set is simply all messages above one id, the *floor*. The texts are not kept. Each message
has a *fingerprint* instead: one integer with its size in the high bits, and a checksum in the low 32 bits.
"""

import heapq
import zlib
from collections.abc import Iterable, KeysView

from common.protocol.log_message import Message
from nodes.hazelcast.codec import Text
from nodes.storage.value_types import ABOVE_ALL

ENTRY_BYTES = 240  # heap that an entry takes in a member in addition to its text


class HotSet:
    """The ids, sizes and checksums of all messages above `floor`. It does no I/O.

    Args:
        budget_bytes: limit on the heap that one copy of the messages takes in the members.

    Attributes:
        floor: the highest id that is left out; "" if the whole log fits. It starts above all ids; `extend` lowers it.
    """

    def __init__(self, budget_bytes: int, partitions: int) -> None:
        self.floor = ABOVE_ALL
        self._floor_bytes = 0  # size of the message `floor`, 0 if unknown
        self._expired = ""  # messages up to this id are too old
        self._free_bytes = budget_bytes
        self._fingerprints: list[dict[str, int]] = [{} for _ in range(partitions)]
        self._oldest: list[str] = []  # a heap of the ids; discarded ones stay until they reach its top

    def __len__(self) -> int:
        return sum(self.counts())

    def counts(self) -> list[int]:
        """The number of messages in each partition."""
        return list(map(len, self._fingerprints))

    def ids(self, partition: int) -> KeysView[str]:
        """A live view of the ids in a partition."""
        return self._fingerprints[partition].keys()

    def up_to(self, until: str) -> list[str]:
        """The ids up to a bound; some may have been discarded."""
        return [message_id for message_id in self._oldest if message_id <= until] if until > self.floor else []

    def partition(self, message_id: str) -> int:
        return Text(message_id).partition(len(self._fingerprints))

    def size(self, message_id: str) -> int:
        """Return the bytes that a message takes in a member, or 0 if it is not in the hot set."""
        return self._fingerprints[self.partition(message_id)].get(message_id, 0) >> 32

    def matches(self, message_id: str, text: str | None) -> bool:
        """Check whether the hot set has this message with this text."""
        return text is not None and self._fingerprints[self.partition(message_id)].get(message_id) == _fingerprint(text)

    @property
    def has_room(self) -> bool:
        """Whether the log may have an older message that fits."""
        return self.floor > self._expired and self._free_bytes >= self._floor_bytes

    def extend(self, messages: Iterable[Message], next_floor: str) -> None:
        """Add older messages, given newest first, for as long as they fit.

        `floor` is the highest id that is not in the set. It ends up at the first message that does not fit, or at
        `next_floor` if all do.
        """
        for message in messages:
            fingerprint = _fingerprint(message.msg)

            # Make this message the floor, so that `has_room` tests whether it fits. The upper bits are its size.
            self.floor, self._floor_bytes = message.id, fingerprint >> 32
            if not self.has_room:
                return
            self._insert(message.id, fingerprint)
        self.floor, self._floor_bytes = next_floor, 0

    def add(self, messages: Iterable[Message]) -> list[str]:
        """Add messages in any order, and evict the oldest until the budget is met.

        Return the ids that do not belong in the map, which may include some of the given ones.
        """
        evicted = []
        for message in messages:
            if message.id > self.floor:
                self._insert(message.id, _fingerprint(message.msg))
            else:
                evicted.append(message.id)
        while self._free_bytes < 0:
            evicted.append(self._evict())
        return evicted

    def expire(self, until: str, limit: int) -> list[str]:
        """Evict up to `limit` messages whose ids are at most `until`, and return their ids."""
        self._expired, evicted = until, list[str]()
        while self._oldest and self._oldest[0] <= until and len(evicted) < limit:
            evicted.append(self._evict())
        return evicted

    def discard(self, message_id: str) -> None:
        """Forget a message that has left the log."""
        self._remove(message_id)
        if message_id == self.floor:
            self._floor_bytes = 0
        # An id cannot be removed from the middle of the heap, so it stays there until it reaches the top, where its
        # size is then 0. Dropping up to two of those in each call keeps the heap from growing, and each call short.
        for _ in range(2):
            if self._oldest and not self.size(self._oldest[0]):
                heapq.heappop(self._oldest)

    def _insert(self, message_id: str, fingerprint: int) -> None:
        """Add or replace the fingerprint of a message, and charge its size to the budget."""
        fingerprints = self._fingerprints[self.partition(message_id)]
        if not (previous := fingerprints.get(message_id, 0)):
            heapq.heappush(self._oldest, message_id)
        fingerprints[message_id] = fingerprint

        # A fingerprint has the entry's size above its lowest 32 bits. `previous` is 0 for a new id.
        self._free_bytes += (previous >> 32) - (fingerprint >> 32)

    def _evict(self) -> str:
        self.floor = heapq.heappop(self._oldest)
        self._floor_bytes = self._remove(self.floor)
        return self.floor

    def _remove(self, message_id: str) -> int:
        size = self._fingerprints[self.partition(message_id)].pop(message_id, 0) >> 32
        self._free_bytes += size
        return size


def _fingerprint(text: str) -> int:
    """Pack an entry's size and CRC-32 into one integer, which takes a quarter of the memory of a pair."""
    encoded = text.encode()
    return (ENTRY_BYTES + len(encoded)) << 32 | zlib.crc32(encoded)
