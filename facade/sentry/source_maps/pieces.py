"""Stores the content of a chunk or a map as messages of an internal topic, called *pieces*.

Each part of the content is compressed by zlib. The results are joined, cut into pieces, and written in Base64. The ids
of a blob's pieces are consecutive, so its entry in the catalogue needs to name only the first.

Pieces are removed by erasure, and never by compaction. Compaction would copy all the others, and an archive's uploader
keeps a compacted topic in memory.
"""

import base64
import math
import secrets
import time
import uuid
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple, TypeVar

from msgspec.structs import replace

from common import ids
from common.client.discovery import LOGGING
from common.flow_control.batches import batched
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES, Erase, Erased
from common.telemetry.metrics import Timing
from common.topics import BLOBS_PREFIX
from facade.client.client import Client
from facade.client.write_outcomes import acknowledged
from facade.sentry.source_maps.catalogue import BlobEntry

TOPIC = f"{BLOBS_PREFIX}source-maps"
PIECE_BYTES = 48_000  # In Base64, this nearly fills a message.
COMPRESSION_LEVEL = 3  # Higher levels take twice the time, and save a tenth.

T = TypeVar("T")


class NewBlob(NamedTuple):
    """Compressed content that is not stored yet, and its entry in the state `writing`."""

    entry: BlobEntry
    data: bytes


def in_thread(client: Client, work: Callable[[], T]) -> T:
    """Do work that releases the interpreter lock, such as compressing or hashing, while other requests go on."""
    return client.scheduler.wait(client.scheduler.loop.run_in_executor(None, work))


def pack(client: Client, parts: Sequence[bytes | bytearray], **description: str) -> NewBlob:
    """Compress the parts of a new blob. `description` has further attributes of its entry."""
    data = in_thread(client, lambda: b"".join(zlib.compress(part, COMPRESSION_LEVEL) for part in parts))
    first_id = ids.id_at(time.time_ns(), secrets.randbits(61))  # The 62nd bit leaves room to count upwards.
    sizes = tuple(map(len, parts))
    entry = BlobEntry(first_id, ids.new_id(), "writing", len(data), sizes)
    return NewBlob(replace(entry, **description), data)


def write(client: Client, blobs: Iterable[NewBlob]) -> None:
    """Store the pieces on every in-sync node. Raises ServiceError."""
    messages = (
        Message(piece_id, base64.b64encode(data[start : start + PIECE_BYTES]).decode(), topic=TOPIC)
        for entry, data in blobs
        for piece_id, start in zip(_piece_ids(entry), range(0, len(data), PIECE_BYTES), strict=True)
    )
    for batch in batched(messages, lambda message: len(message.msg), max_bytes=LIST_BYTES, max_items=PAGE_MESSAGES):
        for outcome in client.batches.outcomes_of(batch, Timing(), fresh=True):
            acknowledged(outcome)


def read(client: Client, entry: BlobEntry) -> list[bytes] | None:
    """Return the parts of a blob, or None if a piece is missing or damaged. Raises ServiceError."""
    data = bytearray()
    try:
        for piece in _find(client, [entry]):
            data += base64.b64decode(piece.msg)
        if len(data) != entry.stored_bytes:
            return None
        return in_thread(client, lambda: _unpack(data, entry.sizes))
    except (ValueError, zlib.error):
        return None


def complete(client: Client, entries: Sequence[BlobEntry]) -> list[BlobEntry]:
    """Return those of the entries that have all their pieces. Raises ServiceError."""
    found_ids = {piece.id for piece in _find(client, entries)}
    return [entry for entry in entries if found_ids.issuperset(_piece_ids(entry))]


def erase(client: Client, entries: Iterable[BlobEntry]) -> None:
    """Erase whatever pieces these blobs have. Raises ServiceError."""
    piece_ids = [piece_id for entry in entries for piece_id in _piece_ids(entry)]
    for start in range(0, len(piece_ids), PAGE_MESSAGES):
        request = Erase(ids=tuple(piece_ids[start : start + PAGE_MESSAGES]), topics=(TOPIC,))
        client.internal(TOPIC).ask(LOGGING, request, Erased)


def _piece_ids(entry: BlobEntry) -> list[str]:
    first = uuid.UUID(entry.name).int
    return [str(uuid.UUID(int=first + index)) for index in range(math.ceil(entry.stored_bytes / PIECE_BYTES))]


def _find(client: Client, entries: Iterable[BlobEntry]) -> Iterator[Message]:
    return client.internal(TOPIC).find_all([piece_id for entry in entries for piece_id in _piece_ids(entry)])


def _unpack(data: bytes | bytearray, sizes: Sequence[int]) -> list[bytes] | None:
    """Decompress parts of the given sizes. Return None, or raise zlib.error, if the data is damaged."""
    parts = []
    for size in sizes:
        decompressor = zlib.decompressobj()
        part = decompressor.decompress(data, size + 1)
        if len(part) != size or not decompressor.eof:
            return None
        parts.append(part)
        data = decompressor.unused_data
    return parts
