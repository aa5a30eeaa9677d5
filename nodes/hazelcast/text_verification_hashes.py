"""Keeps keyed hashes of the newest message texts, so that a node can verify the texts that it reads from the map.

Any Hazelcast client can write to the map, so a text from there is used only if it matches its hash.
"""

import hashlib
import heapq
import secrets
from collections.abc import Iterable
from typing import NamedTuple

from common.protocol.log_message import content_bytes
from common.protocol.replication import CUTOFF, ERASURE, Record
from common.protocol.requests_and_replies import PAGE_BYTES
from nodes.hazelcast.journal_to_map_feeder import MAPPED
from nodes.storage.value_types import KnownText

CAPACITY = 1_000  # The map returns this many texts within the timeout of a read.
DIGEST_BYTES = 16


class _Entry(NamedTuple):
    """The digest of a text, the size of the text with its fields, and the record that has it."""

    digest: bytes
    size_bytes: int
    origin: int
    sequence: int


class TextDigests:
    """The digests of the CAPACITY highest ids that were added. It keeps no text, and its key is never stored."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._entries: dict[str, _Entry] = {}
        self._ids: list[str] = []  # the keys of `_entries` as a heap, so the oldest is the first

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, message_id: str) -> bool:
        return message_id in self._entries

    @property
    def lower_bound(self) -> str:
        """No id below this one has a digest, or can get one."""
        return self._ids[0] if len(self._ids) == CAPACITY else ""

    def needs(self, origin: int, record: Record) -> bool:
        """Check whether a record is a message that belongs in the map, and lacks a digest that it could get.

        `origin` is the node incarnation that accepted the record. A digest from another record of that id is outdated.
        """
        if record.topic not in MAPPED or record.term in (ERASURE, CUTOFF):
            return False
        if entry := self._entries.get(record.id):
            return (entry.origin, entry.sequence) != (origin, record.sequence)

        # Only the highest ids are kept, so the digest of one at or below `lower_bound` would be evicted at once.
        return record.id > self.lower_bound

    def add(self, origin: int, record: Record) -> None:
        """Set the digest of a record's id, if it `needs` one. That may evict the oldest one."""
        if not self.needs(origin, record):
            return
        if record.id not in self._entries:
            heapq.heappush(self._ids, record.id)
        self._entries[record.id] = _Entry(self._digest(record.msg), content_bytes(record), origin, record.sequence)
        if len(self._ids) > CAPACITY:
            del self._entries[heapq.heappop(self._ids)]

    def verifiable(self, message_ids: Iterable[str]) -> list[str]:
        """Return those of the ids that have a digest, in order, stopping once their messages add up to PAGE_BYTES."""
        selected = []
        size_bytes = 0
        for message_id in message_ids:
            if entry := self._entries.get(message_id):
                selected.append(message_id)
                size_bytes += entry.size_bytes
                if size_bytes >= PAGE_BYTES:
                    break
        return selected

    def verify(self, message_id: str, text: str | None) -> KnownText | None:
        """Return the text with its record if it matches the digest of the id, else None."""
        entry = self._entries.get(message_id)
        if entry is None or text is None or not secrets.compare_digest(entry.digest, self._digest(text)):
            return None
        return KnownText(text, entry.origin, entry.sequence)

    def _digest(self, text: str) -> bytes:
        return hashlib.blake2b(text.encode(), key=self._key, digest_size=DIGEST_BYTES).digest()
