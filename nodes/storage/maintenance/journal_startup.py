"""Prepares a journal's tables when a node starts: checks their identity and format, upgrades and loads them.

Each start also begins a new *incarnation*, the random number under which this run of the node numbers its records.
"""

import contextlib
import sqlite3
import uuid
from collections.abc import Callable, Collection
from pathlib import Path

import structlog

from common.errors import FatalError
from nodes.storage.db import checksums, packed_erasure_records, schema
from nodes.storage.db.connections import in_transaction
from nodes.storage.db.locking_and_opening import Files
from nodes.storage.db.metadata_tables import HOLDER, absences, in_sync_set, lineage, new_incarnation, set_meta
from nodes.storage.db.repair_advice import repair_advice
from nodes.storage.db.schema import FORMAT_1, FORMATS
from nodes.storage.db.writer_cache import WriterCache, read_cache
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.damage.file_checks import STEP_FILES
from nodes.storage.migrations import journal_upgrade
from nodes.storage.segments import catalog
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.value_types import Opened

log = structlog.get_logger()


def open_tables(
    connection: sqlite3.Connection,
    files: Files,
    cluster_name: str,
    address: str,
    draw: Callable[[Collection[int]], int],
    *,
    left: Path | None = None,
) -> tuple[str, Segments, WriterCache, Opened]:
    """Create, check or convert the tables, and start a new incarnation. The caller provides the transaction.

    `left` is the result of `left_by_embedded`. `draw` returns an incarnation that is not among the known ones.

    Returns: the journal's name, its segment files, the writer's cache, and its state at the opening.

    Raises:
        FatalError: the tables are damaged or lost, belong to another cluster, or have another format.
    """
    has_segments = any(files.folder.names()) or any(files.folder.names(f"{catalog.HISTORY}/"))
    if has_segments and not schema.columns(connection, "messages"):
        raise FatalError(
            f"{files.path} is missing or empty, but {files.folder.path} has segments, which may be the only copy of "
            f"their messages: {repair_advice(files.path.parent)}"
        )

    # Check and upgrade the tables, and load what they say about the segments.
    name = _identify(connection, files.path, cluster_name, address)
    segments = Segments(files.folder)
    segments.look_for(segment for _, segment in catalog.page(connection, None, STEP_FILES))
    segments.last_id = catalog.last_id(connection)
    segments.claims.load(connection)

    journal_upgrade.upgrade_records(LogWriter(connection, segments), left, draw)

    # Start the new incarnation.
    connection.execute("DELETE FROM incarnations WHERE upto = 0")  # incarnations that stored nothing
    incarnation = new_incarnation(connection, address, draw)

    # Load the writer's cache, and derive the version vector from it.
    packed_erasure_records.check_count(connection)
    cache = read_cache(connection, segments.erasures)
    vector = {origin: version.upto for origin, version in cache.versions.items() if version.upto}
    opened = Opened(incarnation, vector, in_sync_set(connection), lineage(connection), absences(connection))
    return name, segments, cache, opened


def _identify(connection: sqlite3.Connection, path: Path, cluster_name: str, address: str) -> str:
    """Check that the journal has a known format and belongs to this cluster, upgrade it, and record its owner.

    Returns the journal's name, a UUID, which is new if the file is new or was copied from another node. Raises
    FatalError if the journal must not be used.
    """
    journal_format, old_meta = schema.format_of(connection)
    _require_usable(path, journal_format, old_meta, cluster_name)

    name = old_meta.get("journal") or str(uuid.uuid4())
    journal_format = journal_upgrade.upgrade_tables(connection, journal_format, name)

    # From now on, triggers update the checksums with each write.
    checksums.maintain(connection)

    # A copy from another node gets a new name, because followers remember arrival numbers by the journal's name.
    if old_meta.get("address", address) != address:
        log.warning("the journal was made by another node", path=str(path), node=old_meta["address"])
        name = str(uuid.uuid4())
        # The holder is the node that last used the cluster id, by which a copy from another cluster is recognised.
        # If none is stored, it is the node that made the journal.
        set_meta(connection, {HOLDER: old_meta.get(HOLDER, old_meta["address"])})
    set_meta(connection, {"format": journal_format, "cluster": cluster_name, "journal": name, "address": address})
    return name


def _require_usable(path: Path, journal_format: str, meta: dict[str, str], cluster_name: str) -> None:
    """Raise FatalError if a journal has an unknown format, belongs to another cluster, or is flagged as damaged."""
    if journal_format not in (FORMAT_1, *FORMATS):
        raise FatalError(f"{path} is a journal of format {journal_format!r}, not {FORMATS[0]!r} to {FORMATS[-1]!r}")
    if meta.get("cluster", cluster_name) != cluster_name:
        raise FatalError(f"{path} is a journal of cluster {meta['cluster']!r}, not {cluster_name!r}")
    if "damage" in meta:
        raise FatalError(f"{path}: {meta['damage']}; {repair_advice(path.parent)}")


def remember_damage(connection: sqlite3.Connection, reason: str) -> None:
    """Keep the journal from being opened again, if it can still be written; else the damage must be found again."""
    with contextlib.suppress(sqlite3.Error):
        in_transaction(connection, lambda _: set_meta(connection, {"damage": reason}))
