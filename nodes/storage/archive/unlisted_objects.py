"""Reads objects in the bucket that no manifest lists, such as the remains of a failed upload.

The uploader needs their messages to prove that they may be deleted, and a repair may salvage messages from them.
"""

from collections.abc import Iterator

from common.errors import DamagedError
from nodes.storage.archive import recent_messages_file
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.segments import catalog
from nodes.storage.value_types import Stored


def download(bucket: Bucket, name: str) -> Iterator[Stored]:
    """Download a segment or a spool; raises StoreError. Its messages are decoded lazily, which raises DamagedError."""
    data = bucket.get(name, timeout_s=LONG_S)
    return (
        _in_spool(name, data)
        if data is not None and name.endswith(".json.gz")
        else safe_to_delete_check.messages_in(name, data)
    )


def is_intact(name: str, data: bytes) -> bool:
    """Return True if a segment or a spool has the content that its name promises."""
    return catalog.is_intact(name, data) or recent_messages_file.has_content(name, data)


def _in_spool(name: str, data: bytes) -> Iterator[Stored]:
    """Yield the messages of a spool file. Raises DamagedError if it does not match the hash in its name."""
    if not recent_messages_file.has_content(name, data):
        raise DamagedError(f"{name} is damaged")
    # The records beyond the vector only repeat the cluster's own records, and have no origin by which they expire.
    for origin, records in recent_messages_file.up_to_vector(recent_messages_file.decode(data)).items():
        yield from (Stored(record, origin, 0) for record in records)
