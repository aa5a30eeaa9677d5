"""Reads the objects that no manifest lists, for the proof that they may be deleted, and for a repair."""

from collections.abc import Iterator
from functools import partial

from common.errors import DamagedError
from nodes.storage.archive import spool
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.maintenance import proof
from nodes.storage.values import Stored


def messages_in(bucket: Bucket, name: str) -> Iterator[Stored]:
    """The messages of a segment or a spool, which is downloaded when the first is needed; raises StoreError."""
    download = partial(bucket.get, timeout_s=LONG_S)
    if not name.endswith(".json.gz"):
        yield from proof.messages_in(name, download)
    elif (data := download(name)) is not None:
        if not spool.has_content(name, data):
            raise DamagedError(f"{bucket.url_of(name)} is damaged")
        # The records beyond the vector only repeat the cluster's own records, and have no origin by which they expire.
        for origin, records in spool.up_to_vector(spool.decode(data)).items():
            yield from (Stored(record, origin, 0) for record in records)
