"""Stores the maps of a bundle whose chunks have all arrived, or renews those that are stored already."""

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import IO, cast

from msgspec.structs import replace

from common.client.replicated_objects import new_version, next_version
from common.errors import OverloadError, RequestError, ServiceError, TooLargeError
from facade.sentry.source_maps import pieces
from facade.sentry.source_maps.bundles import MIB, MapBundle
from facade.sentry.source_maps.catalogue import BlobEntry
from facade.sentry.source_maps.chunks import ChunkedFile
from facade.sentry.source_maps.cleanup import MAX_MAPS
from facade.sentry.source_maps.store import ABSENT_S, PRESENT_S, MapStore, upload_slot

BATCH_BYTES = 2 * MIB  # Small maps are written together, because a build may have thousands.
# The plugins give this request 30 s, and a failed upload does not fail their build. So after this wait for room, a
# bundle is stored anyway. That is rare, because its chunks have already waited for the room of its maps.
ROOM_WAIT_S = 20.0

_REMOVED_MEANWHILE = "a source map was removed during its upload; try again"


class BundleAssembly:
    """One attempt to store a bundle for some services. No new map is visible before all have their pieces."""

    def __init__(self, store: MapStore, services: Sequence[str], *, author: str, release: str) -> None:
        self._store = store
        self._services = services
        self._author = author
        self._release = release
        self._renewed: list[BlobEntry] = []
        self._written: list[BlobEntry] = []
        self._unwritten: list[pieces.NewBlob] = []
        self._stored_bytes = 0

    def run(self, chunks: Sequence[BlobEntry], checksum: str) -> int:
        """Store the maps, wait until every host finds them, and return their number.

        Raises RequestError for an invalid bundle, LostChunkError, and ServiceError.
        """
        store = self._store
        file = ChunkedFile(store, chunks)
        if file.size > store.cleanup.bundle_bytes:
            raise TooLargeError(
                f"the bundle has {file.size:,} bytes, and the limit is {store.cleanup.bundle_bytes:,}; "
                "upload one folder at a time"
            )
        deadline_s = store.client.clock() + ROOM_WAIT_S
        try:
            with upload_slot(store.assembling):
                if not all(chunk.is_assembled for chunk in chunks):  # A repeated request stores nothing new.
                    store.cleanup.wait_for_room(file.size * len(self._services), deadline_s, needed=chunks)
                self._verify(file, checksum)
                self._write_maps(MapBundle(cast("IO[bytes]", file), store.client.scheduler))
                has_replaced = self._complete(chunks)
        except RequestError:
            with suppress(ServiceError):  # They expire otherwise.
                store.cleanup.hide(self._written)
            raise
        finally:
            store.cleanup.schedule()
        store.client.scheduler.sleep(PRESENT_S if has_replaced else ABSENT_S)  # Other hosts trust their lists so long.
        return len(self._written) + len(self._renewed)

    def _verify(self, file: ChunkedFile, checksum: str) -> None:
        digest = hashlib.sha1(usedforsecurity=False)
        for data in self._store.client.scheduler.paced(iter(partial(file.read, MIB), b"")):
            digest.update(data)
        if digest.hexdigest() != checksum:
            raise RequestError(f"the chunks do not add up to the bundle {checksum}; upload it again")

    def _write_maps(self, bundle: MapBundle) -> None:
        """Write the pieces of each map that is not stored yet."""
        client = self._store.client
        for listed, *parts in bundle.maps():
            digest = pieces.in_thread(client, partial(_digest_of, parts))
            for service in self._services:
                description = {"author": self._author, "file": listed.file, "release": self._release}
                present = self._store.catalogue.maps.get((service, listed.debug_id))
                # After a restore, an entry may lack its pieces. Uploading the map again must mend that.
                if present and present.digest == digest and pieces.complete(client, [present]):
                    self._count(present)
                    self._renewed.append(replace(present, **description))
                    continue
                blob = pieces.pack(
                    client, parts, digest=digest, service=service, debug_id=listed.debug_id, **description
                )
                self._count(blob.entry)
                self._unwritten.append(blob)
                if sum(len(blob.data) for blob in self._unwritten) >= BATCH_BYTES:
                    self._flush()
            del parts  # Otherwise this map would stay in memory while the next one is read.
        self._flush()

    def _count(self, entry: BlobEntry) -> None:
        """Raise TooLargeError if this map would push out another one of the same upload."""
        self._stored_bytes += entry.stored_bytes
        if self._stored_bytes > self._store.cleanup.limit_bytes:
            raise TooLargeError(
                f"these source maps take over {self._store.cleanup.limit_bytes:,} bytes, which is the limit for all "
                "maps; raise `source_maps_gb` under `[storage]`"
            )
        if len(self._renewed) + len(self._written) + len(self._unwritten) >= MAX_MAPS:
            raise TooLargeError(f"these are over {MAX_MAPS:,} source maps, which is the limit; name fewer projects")

    def _flush(self) -> None:
        blobs, self._unwritten = self._unwritten, []
        self._written += [blob.entry for blob in blobs]
        self._store.catalogue.write(blob.entry for blob in blobs)
        pieces.write(self._store.client, blobs)

    def _complete(self, chunks: Sequence[BlobEntry]) -> bool:
        """Store the final entries, and apply the size limit. Return whether a debug id got another content."""
        catalogue = self._store.catalogue
        catalogue.refresh()
        # A hidden blob must not be revived, because its pieces may be gone by now.
        usable = {entry.name for entry in catalogue.entries if entry.state in ("writing", "stored")}
        entries = [*self._renewed, *self._written]
        if not all(entry.name in usable for entry in entries):
            raise OverloadError(_REMOVED_MEANWHILE, retry_after_s=1)

        final_entries = []
        has_replaced = False
        for entry in entries:
            present = catalogue.maps.get((entry.service, entry.debug_id), entry)
            has_replaced |= present.name != entry.name
            # A concurrent removal for the size limit takes the next version, so a renewal must go beyond that.
            latest = max(entry, present, key=lambda known: known.version)
            version = new_version(replace(latest, version=next_version(latest)))
            final_entries.append(replace(entry, state="stored", version=version))
        names = {chunk.name for chunk in chunks}
        used = [chunk for chunk in catalogue.chunks.values() if chunk.name in names and not chunk.is_assembled]
        final_entries += [replace(chunk, is_assembled=True, version=next_version(chunk)) for chunk in used]
        catalogue.write(final_entries)
        self._store.cleanup.limit_maps()

        # A removal has won if it came late enough, or if the other maps are from a host whose clock is ahead.
        if not all((entry.service, entry.debug_id) in catalogue.maps for entry in entries):
            raise OverloadError(_REMOVED_MEANWHILE, retry_after_s=1)
        return has_replaced


def _digest_of(parts: Sequence[bytes | bytearray]) -> str:
    digest = hashlib.sha256()
    for part in parts:
        digest.update(part)
    return digest.hexdigest()
