"""Removes the chunks and maps that are over the size limit, replaced, deleted or left behind.

Any number of facades may do so at once. The catalogue has all the state, so each can finish what another has begun.

Removals take seconds, so an upload waits for them if it would take the space in use too far beyond the size limit.
"""

import math
from collections.abc import Collection, Iterable

import structlog
from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import new_version, next_version
from common.errors import ServiceError
from facade.client.client import Client
from facade.sentry.source_maps import pieces
from facade.sentry.source_maps.catalogue import BlobCatalogue, BlobEntry, oldest_first

log = structlog.get_logger()

MAX_MAPS = 10_000  # Each facade has the whole catalogue in memory.
MAX_CHUNKS = 2_000
MAX_BUNDLE_BYTES = 200 * 2**20
UNFINISHED_MS = 3_600_000  # Chunks, and the pieces of a map that was never completed, are kept this long.
# Pieces are erased this long after their blob was hidden. By then a concurrent renewal has overruled the removal.
GRACE_S = 10.0
CHECK_S = 5.0
# Chunks and hidden blobs may exceed the size limit by this much. The rest, up to twice the limit, is for the nodes,
# which need room to rewrite their files.
EXTRA_SHARE = 1 / 4
LEAST_EXTRA_BYTES = 2_000_000
ROOM_POLL_S = 0.5
BUSY_PAUSE_S = 300.0  # the pause between two rounds while there are chunks
IDLE_PAUSE_S = 3_600.0  # the pause otherwise; such a round finishes the work of a host that never came back
FIRST_ROUND_S = 60.0


class BlobCleanup:
    """The removals of one facade.

    Attributes:
        limit_bytes: the limit on all maps together, as they are stored.
        bundle_bytes: the limit on one bundle, and on all chunks together.
    """

    def __init__(self, client: Client, catalogue: BlobCatalogue, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.bundle_bytes = min(limit_bytes, MAX_BUNDLE_BYTES)
        self._client = client
        self._catalogue = catalogue
        self._due_s = client.clock() + FIRST_ROUND_S
        self._is_in_round = False
        self._hidden_since_s: dict[BlobEntry, float] = {}  # by this facade's clock, because those of hosts differ

    def schedule(self) -> None:
        """Run a round soon, because the catalogue is about to change."""
        self._due_s = -math.inf

    def hide(self, entries: Iterable[BlobEntry], *, overrules_renewal: bool = False) -> None:
        """Begin to remove blobs. A concurrent renewal wins, unless `overrules_renewal`. Raises ServiceError."""
        version_after = new_version if overrules_renewal else next_version
        try:
            self._catalogue.write(replace(entry, state="removing", version=version_after(entry)) for entry in entries)
        finally:
            self.schedule()

    def limit_maps(self) -> None:
        """Hide the least recently uploaded maps that are over the limits. Raises ServiceError.

        Only an upload does this, so a host that has a lower limit by mistake removes nothing by merely running.
        """
        excess = _excess(self._catalogue.maps.values(), self.limit_bytes, MAX_MAPS)
        self.hide([*self._replaced(), *excess])  # Otherwise a replaced map would take the place of a hidden one.

    def limit_chunks(self) -> None:
        """Hide the oldest chunks that are over the limits. Raises ServiceError."""
        room_bytes = self.bundle_bytes + self.bundle_bytes // 100  # zlib slightly enlarges what is compressed already
        self.hide([*self._replaced(), *_excess(self._catalogue.chunks.values(), room_bytes, MAX_CHUNKS)])

    def wait_for_room(self, new_bytes: int, deadline_s: float, needed: Collection[BlobEntry] = ()) -> bool:
        """Remove what is no longer needed, until there is room for an upload. Return False if the deadline comes first.

        An upload never waits if nothing can be removed, however large it is. `needed` are its own chunks. Raises
        ServiceError.
        """
        catalogue = self._catalogue
        needed_names = {entry.name for entry in needed}
        room_bytes = self.limit_bytes + max(EXTRA_SHARE * self.limit_bytes, LEAST_EXTRA_BYTES)
        while True:
            chunks = [entry for entry in catalogue.chunks.values() if entry.name not in needed_names]
            # The chunks of other unfinished uploads count twice, because they will soon be stored as maps too.
            coming = [entry for entry in chunks if not entry.is_assembled]
            if sum(entry.stored_bytes for entry in (*catalogue.entries, *coming)) + new_bytes <= room_bytes:
                return True
            if assembled := [entry for entry in chunks if entry.is_assembled]:
                self.hide(assembled)
            if not any(entry.state == "removing" for entry in catalogue.entries):
                return True
            if self._client.clock() >= deadline_s:
                return False
            self.schedule()
            self._client.scheduler.started(self.run_if_due)  # A round may last beyond the deadline.
            self._client.scheduler.sleep(ROOM_POLL_S)

    def run_if_due(self) -> None:
        """Run a round if it is time. This is called every CHECK_S, and more often while an upload waits."""
        now_s = self._client.clock()
        if now_s < self._due_s or self._is_in_round:
            return
        self._due_s = now_s + IDLE_PAUSE_S
        self._is_in_round = True
        try:
            self._run_round()
        except ServiceError as error:
            log.info("old source maps were not removed yet", reason=error)
            self._due_s = now_s + FIRST_ROUND_S
        finally:
            self._is_in_round = False

    def _run_round(self) -> None:
        catalogue = self._catalogue
        began_s = self._client.clock()
        catalogue.refresh()

        # Erase what was hidden long enough before that read.
        hidden = [entry for entry in catalogue.entries if entry.state == "removing"]
        self._hidden_since_s = {entry: self._hidden_since_s.get(entry, self._client.clock()) for entry in hidden}
        due = [entry for entry in hidden if began_s - self._hidden_since_s[entry] >= GRACE_S]
        pieces.erase(self._client, due)
        catalogue.write(BlobEntry(entry.name, new_version(entry), "removed") for entry in due)
        if maps := sum(bool(entry.debug_id) for entry in due):
            log.info("source maps erased", maps=maps)

        # Hide what is no longer needed.
        writing = [entry for entry in catalogue.entries if entry.state == "writing"]
        unfinished = [*writing, *catalogue.chunks.values()]
        expired = [entry for entry in unfinished if ids.time_ms(entry.version) < ids.now_ms() - UNFINISHED_MS]
        if unneeded := [*expired, *self._replaced()]:
            self.hide(unneeded)
        catalogue.compact_if_due()

        if len(due) < len(hidden):
            self.schedule()
        elif unfinished:
            self._due_s = min(self._due_s, began_s + BUSY_PAUSE_S)

    def _replaced(self) -> list[BlobEntry]:
        """Return the complete blobs that a later upload of the same chunk or debug id has replaced."""
        catalogue = self._catalogue
        present = {entry.name for entry in (*catalogue.maps.values(), *catalogue.chunks.values())}
        return [entry for entry in catalogue.entries if entry.state == "stored" and entry.name not in present]


def _excess(entries: Iterable[BlobEntry], limit_bytes: int, limit_count: int) -> list[BlobEntry]:
    """Return the fewest of the oldest entries without which the others are within both limits."""
    ordered = oldest_first(entries)
    total_bytes = sum(entry.stored_bytes for entry in ordered)
    count = 0
    while total_bytes > limit_bytes or len(ordered) - count > limit_count:
        total_bytes -= ordered[count].stored_bytes
        count += 1
    return ordered[:count]
