"""Stores, removes and restores marks on behalf of one request.

Each entry keeps the mark that it has replaced, so any host can undo it, and no client can make up an earlier author.
A *change* names one entry, by the id of its mark and the end of its version. It can be undone only while that entry is
the latest, so an undo never removes a newer decision.
"""

from collections import ChainMap
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property

import structlog
from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import ObjectKind, new_version, next_version
from common.error_tracking.marks.mark_storage import (
    MARK_STORES,
    MARKS,
    MarkEntry,
    MarkScope,
    StoredMark,
    latest_entries,
    marks_in_force,
    store_of,
)
from common.errors import MissingError, PreconditionError, RequestError, ServiceError
from common.protocol.log_message import MESSAGE_BYTES
from common.telemetry.metrics import Timing
from common.topics import Topics, stored_name
from facade.client import replicated_objects
from facade.client.client import Client
from facade.error_tracking.marks.lookup import MARK_TABLES, MarkTables

log = structlog.get_logger()

MOST_MARKS = 10_000  # A cluster has at most this many, because one response lists them all.
VERSION_CHARACTERS = 8  # A change has this many from the end of its version, where they are random.

_Entries = dict[ObjectKind[MarkEntry], dict[str, MarkEntry]]  # by store, and by the id of the mark


@contextmanager
def changing_marks(client: Client, timing: Timing) -> Iterator["MarkChanges"]:
    """Read the marks in order to change them. Meanwhile no other request at this host does so."""
    with replicated_objects.exclusively(client):
        changes = MarkChanges(client, timing)
        yield changes
        may_compact = changes.prepare_compaction()
    if may_compact:
        for store in MARK_STORES:
            replicated_objects.compact_after_write(client, store, timing, changes.before.tables.by_topic[store.topic])


def described(mark: StoredMark) -> str:
    """Say who has made a mark and when, as in "user ada ignored it at 2026-11-24T08:00:00.000Z"."""
    return f"{mark.author or 'somebody'} {mark.state} it at {ids.text_of_ms(mark.at_ms)}"


class MarksInForce:
    """The marks that are neither removed nor expired, in all topics. They are read once, when they are first needed."""

    def __init__(self, client: Client, timing: Timing) -> None:
        self._client = client
        self._timing = timing
        self._now_ms = ids.now_ms()
        self._read: tuple[MarkTables, _Entries] | None = None

    def _snapshot(self) -> tuple[MarkTables, _Entries]:
        """Return the tables that all requests share, and a copy of their entries that does not change."""
        if self._read is None:
            tables = MARK_TABLES.read(self._client, self._timing)
            self._read = tables, {store: tables.by_topic[store.topic].entries.copy() for store in MARK_STORES}
        return self._read

    @property
    def tables(self) -> MarkTables:
        return self._snapshot()[0]

    @property
    def entries(self) -> _Entries:
        return self._snapshot()[1]

    def get(self, mark_id: str, topics: Topics = None) -> StoredMark | None:
        """Return the mark with this id, if it is in `topics`. None stands for all topics."""
        entries = [entries[mark_id] for entries in self.entries.values() if mark_id in entries]
        return next(iter(marks_in_force(entries, topics, self._now_ms)), None)

    def all_ids(self) -> set[str]:
        entries = (entry for entries in self.entries.values() for entry in entries.values())
        latest = latest_entries(entries).values()
        return {entry.name for entry in latest if entry.mark and not entry.mark.has_expired(self._now_ms)}

    def ignores_on(self, scope: MarkScope, kind: str) -> list[StoredMark]:
        """Return the ignores on a kind or its ancestors in a scope, whatever their environments and limits."""
        return [mark for mark in self.tables.ignores.on_kind(scope, kind) if self.get(mark.id) == mark]


class MarkChanges:
    """The latest entries in the internal topics that hold marks, as one request has read and written them.

    Attributes:
        before: the marks that were in force when the request began.
        undoable: the changes of this request that `undo` accepts, by the id of their mark.
    """

    def __init__(self, client: Client, timing: Timing) -> None:
        self._client = client
        self._timing = timing
        self.before = MarksInForce(client, timing)
        self._written: _Entries = {store: {} for store in MARK_STORES}
        self._entries = {store: ChainMap(self._written[store], self.before.entries[store]) for store in MARK_STORES}
        self._is_in_force: dict[str, bool] = {}  # by id, for the marks that this request has changed
        self.undoable: dict[str, str] = {}

    def require_room(self, mark_ids: set[str]) -> None:
        """Raise RequestError if these marks would take the cluster over its limit."""
        entry_count = sum(map(len, self.before.entries.values())) + len(self._is_in_force)
        if entry_count + len(mark_ids) <= MOST_MARKS:
            return
        in_force = self._ids_before - self._is_in_force.keys()
        in_force.update(mark_id for mark_id, is_in_force in self._is_in_force.items() if is_in_force)
        if mark_ids - in_force and len(in_force | mark_ids) > MOST_MARKS:
            raise RequestError(
                f"a cluster has at most {MOST_MARKS:,} marks; remove old ones with `threefold marks remove`"
            )

    def replace(self, mark_id: str, mark: StoredMark | None) -> None:
        """Store a new version of a mark, or remove the mark if `mark` is None.

        That is undoable, unless both marks have so many exceptions and releases that they exceed one message together.
        """
        entry = MarkEntry(mark_id, new_version(self._latest(mark_id)), mark, replaced=self.before.get(mark_id))
        if len(MARKS.encode(entry).encode()) > MESSAGE_BYTES:
            self._write(replace(entry, replaced=None))
            self.undoable.pop(mark_id, None)
        else:
            self._write(entry)
            self.undoable[mark_id] = _change_of(entry)

    def undo(self, change: str) -> StoredMark | None:
        """Put back what a change has replaced, and return that mark, if there was one. This may be repeated.

        Raises:
            MissingError: the client's topics have no such mark.
            PreconditionError: the mark has changed again since.
            RequestError: there are too many marks.
        """
        entry = self._latest(change.partition("-")[0])
        if entry is None or not (self._is_visible(entry) or (entry.undoes == change and not entry.mark)):
            raise MissingError("there is no such change; its mark may have been removed, or belong to another topic")
        if entry.undoes == change:
            return entry.mark
        if _change_of(entry) != change:
            since = described(entry.mark) if entry.mark else "its mark was removed"
            raise PreconditionError(f"it has changed again: {since}")
        if entry.replaced:
            self.require_room({entry.name})
        # With the lowest possible version, a mark that a colleague makes at another host at this moment still wins.
        self._write(MarkEntry(entry.name, next_version(entry), entry.replaced, undoes=change))
        return entry.replaced

    def prepare_compaction(self) -> bool:
        """Return True if this request should compact the stores, after making that safe.

        An earlier release wrote a change only to the stores in which it saw the mark, so another store may still have
        an older version. That must be removed first, or it would return when a compaction drops the later entry.
        """
        if not self._is_in_force or not any(table.needs_compaction() for table in self.before.tables.by_topic.values()):
            return False
        latest = latest_entries(entry for entries in self._entries.values() for entry in entries.values())
        outranked = [
            (store, latest[entry.name].for_other_stores())
            for store, entries in self._entries.items()
            for entry in entries.values()
            if entry.mark and entry.version < latest[entry.name].version
        ]
        try:
            for removal in outranked:
                replicated_objects.write_together(self._client, [removal], self._timing)
        except ServiceError as error:  # The request itself has succeeded, and the next one tries again.
            log.warning("marks were not compacted", reason=error)
            return False
        return True

    @cached_property
    def _ids_before(self) -> set[str]:
        return self.before.all_ids()

    def _is_visible(self, entry: MarkEntry) -> bool:
        """Check whether an entry is known to belong to the client's topics."""
        mark = entry.mark or entry.replaced
        topics = self._client.topics
        return topics is None or (mark is not None and stored_name(mark.scope.topic) in topics)

    def _latest(self, mark_id: str) -> MarkEntry | None:
        """Return a mark's latest entry in any store."""
        entries = (entries[mark_id] for entries in self._entries.values() if mark_id in entries)
        return latest_entries(entries).get(mark_id)

    def _write(self, entry: MarkEntry) -> None:
        """Store an entry, and a removal in each store that does not get its mark.

        Even a store that seems to lack the mark gets one, because a host beyond a network split may have put it there.
        Then no older version outlives a compaction, and a release that reads each store by itself agrees.
        """
        # The mark comes first, so that no reader has the removals without it.
        by_store = {store_of(entry.mark): entry} if entry.mark else {}
        for store in MARK_STORES:
            by_store.setdefault(store, entry.for_other_stores())
        replicated_objects.write_together(self._client, by_store.items(), self._timing)
        for store, written in by_store.items():
            self._written[store][entry.name] = written
        self._is_in_force[entry.name] = entry.mark is not None


def _change_of(entry: MarkEntry) -> str:
    version = entry.changed_as or entry.version
    return f"{entry.name}-{version[-VERSION_CHARACTERS:]}"
