"""Defines `MapStore`, through which a facade finds and loads the source maps that were uploaded at any host."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple, Self

from common.client.discovery import LOGGING
from common.config import Config
from common.errors import OverloadError, UnavailableError
from facade.api.handler_dependencies import AdapterState
from facade.client.client import Client
from facade.greenlet_scheduler import Event, Semaphore
from facade.sentry.source_maps import pieces
from facade.sentry.source_maps.catalogue import BlobCatalogue, BlobEntry
from facade.sentry.source_maps.cleanup import CHECK_S, BlobCleanup

# For this long a facade trusts its catalogue that a map is absent, or that it is present. An upload or a deletion waits
# as long before it succeeds, so it is then in effect at every host.
ABSENT_S = 0.25
PRESENT_S = 2.0
WAITING_UPLOADS = 32
STALLED_S = 60.0


class StoredMap(NamedTuple):
    """A source map, and its minified script, which is b"" if it was not uploaded."""

    map_json: bytes
    script: bytes


class MapStore(AdapterState):
    """The source maps of the cluster, as one facade sees them. A debug id is a UUID in lower case, with hyphens.

    Attributes:
        receiving, assembling: limit how many requests have chunks, or the files of a bundle, in memory.
    """

    def __init__(self, client: Client, limit_bytes: int) -> None:
        self.client = client
        self.catalogue = BlobCatalogue(client)
        self.cleanup = BlobCleanup(client, self.catalogue, limit_bytes)
        self.receiving = Semaphore(client.scheduler, 2, queue=WAITING_UPLOADS)
        self.assembling = Semaphore(client.scheduler, 1, queue=WAITING_UPLOADS)

    @classmethod
    def create(cls, client: Client, settings: Config, _folder: Path | None, /) -> Self:
        return cls(client, int(settings.storage.source_maps_gb * 10**9))

    def start(self, stop: Event, /) -> None:
        self.client.scheduler.repeat(CHECK_S, self.cleanup.run_if_due, stop)

    def version_of(self, service: str, debug_id: str, timeout_s: float) -> str | None:
        """Identify a map's present content, or return None if there is none. A mere renewal keeps the version.

        Raises UnavailableError after `timeout_s`.
        """
        entry = self.entry_of(service, debug_id, timeout_s)
        return entry.name if entry else None

    def load(self, service: str, debug_id: str, timeout_s: float) -> StoredMap | None:
        """Read a map, or return None if it is missing or damaged. Raises UnavailableError after `timeout_s`."""
        scheduler = self.client.scheduler
        ends_s = self.client.clock() + timeout_s
        entry = self.entry_of(service, debug_id, timeout_s)
        if entry is None:
            return None
        reading = scheduler.started(partial(pieces.read, self.client, entry))
        try:
            parts = scheduler.wait(reading, max(ends_s - self.client.clock(), 0))
        except TimeoutError as error:
            raise UnavailableError(LOGGING, f"the source map {debug_id} was not read in time") from error
        return StoredMap(*parts) if parts else None

    def entry_of(self, service: str, debug_id: str, timeout_s: float) -> BlobEntry | None:
        """Like `version_of`, but return the whole entry, whose `sizes` say how much memory `load` needs."""
        is_known = (service, debug_id) in self.catalogue.maps
        self.catalogue.require_newer_than(PRESENT_S if is_known else ABSENT_S, timeout_s)
        return self.catalogue.maps.get((service, debug_id))


@contextmanager
def upload_slot(slots: Semaphore) -> Iterator[None]:
    """Hold one of the slots for uploads during the block. Raises OverloadError if too many wait, or none moves."""
    if not slots.acquire(STALLED_S):
        raise OverloadError("other uploads of source maps are still being stored; try again", retry_after_s=5)
    try:
        yield
    finally:
        slots.release()
