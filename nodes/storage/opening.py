"""Opens a journal: checks its identity and format, and begins a new incarnation."""

import contextlib
import sqlite3
import uuid
from collections.abc import Callable, Collection
from pathlib import Path

import structlog

from common.errors import FatalError
from nodes.storage import integrity, migrations
from nodes.storage.contents import Contents, contents
from nodes.storage.database import in_transaction
from nodes.storage.files import Files
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.store import Segments
from nodes.storage.tables import (
    BLOCK_FORMAT,
    ERASURE_FORMAT,
    FORMAT,
    SEGMENT_FORMAT,
    in_sync_set,
    new_incarnation,
    set_meta,
)
from nodes.storage.values import Opened

log = structlog.get_logger()


INHERITED = "inherited"  # in the table `meta` if an earlier version has written to the journal
ADVICE = "remove it with `threefold cluster wipe N`, with the number of this node, then the peers fill it again"


def open_tables(
    connection: sqlite3.Connection,
    files: Files,
    cluster_name: str,
    address: str,
    draw: Callable[[Collection[int]], int],
    *,
    left: Path | None = None,
) -> tuple[str, Segments, Contents, Opened]:
    """Create, check or convert the tables; returns the journal's name, segments, and content.

    The caller runs this in a transaction. `left` is a file whose messages are adopted; see `left_by_embedded`.

    Raises:
        FatalError: the tables are damaged or lost, belong to another cluster, or have another format.
    """
    if not integrity.columns(connection, "messages") and files.folder.sizes():  # a new journal would delete them
        raise FatalError(
            f"{files.path} is missing or empty, but {files.folder.path} has segments, which may be the only copy of "
            f"their messages: put the file back, or {ADVICE}"
        )
    name = _identify(connection, files.path, cluster_name, address)
    segments = Segments(files.folder, catalog.listed(connection))
    segments.last_id, segments.last_archived_id = catalog.last_ids(connection)
    if left:
        migrations.adopt(Log(connection, segments), left)
        set_meta(connection, {INHERITED: "1"})
    connection.execute("DELETE FROM incarnations WHERE upto = 0")  # incarnations that stored nothing
    migrations.number_repaired(connection, draw)
    incarnation = new_incarnation(connection, address, draw)
    held = contents(connection)
    vector = {origin: version.upto for origin, version in held.versions.items() if version.upto}
    return name, segments, held, Opened(incarnation, vector, in_sync_set(connection))


def _identify(connection: sqlite3.Connection, path: Path, cluster_name: str, address: str) -> str:
    """Create missing tables and store whose journal this is; return the name of the journal."""
    found_format, found = migrations.format_of(connection)
    if found_format not in (migrations.FORMAT_1, FORMAT, ERASURE_FORMAT, SEGMENT_FORMAT, BLOCK_FORMAT):
        raise FatalError(f"{path} is a journal of format {found_format!r}, not {FORMAT!r} to {BLOCK_FORMAT!r}")
    if found.get("cluster", cluster_name) != cluster_name:
        raise FatalError(f"{path} is a journal of cluster {found['cluster']!r}, not {cluster_name!r}")
    if "damage" in found:
        raise FatalError(f"{path}: {found['damage']}; {ADVICE}")
    name = found.get("journal") or str(uuid.uuid4())
    has_checksums = integrity.has_checksums(connection)
    if found_format == migrations.FORMAT_1:
        migrations.convert(connection, name)
        found_format = FORMAT
    if has_checksums and not integrity.columns(connection, "blocks"):
        integrity.check_tables(connection, integrity.SUMMED)  # the upgrade computes the checksums again
        migrations.upgrade(connection)
    elif has_checksums:
        integrity.check_tables(connection, integrity.REMOVING)
    else:
        is_new = not integrity.columns(connection, "messages")
        migrations.upgrade(connection)
        set_meta(connection, {} if is_new else {INHERITED: "1"})
    integrity.maintain(connection)
    if found.get("address", address) != address:
        log.warning("the journal was made by another node", path=str(path), node=found["address"])
        name = str(uuid.uuid4())
    set_meta(connection, {"format": found_format, "cluster": cluster_name, "journal": name, "address": address})
    return name


def remember_damage(connection: sqlite3.Connection, reason: str) -> None:
    """Keep the journal from being opened again, if it can still be written; else the damage must be found again."""
    with contextlib.suppress(sqlite3.Error):
        in_transaction(connection, lambda _: set_meta(connection, {"damage": reason}))
