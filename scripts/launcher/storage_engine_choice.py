"""Chooses the storage engine for a host of `threefold serve`: Hazelcast or embedded.

With Hazelcast, the host also runs a Java process, the *member*, which holds messages in a distributed map. The journal
on disk is the same with both engines, so switching loses nothing.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

import structlog
from msgspec.structs import replace

from common import config, hostport
from common.config import data_folder_lookup
from common.errors import FatalError
from common.runtime import memory_budget
from common.settings import Serve
from nodes.hazelcast import java_and_jar_lookup

log = structlog.get_logger()

HAZELCAST, EMBEDDED = "hazelcast", "embedded"
WITHOUT_MAP = "running the embedded engine: everything works except the Hazelcast map"
RETRY_MARKER = "hazelcast-wanted"  # in the data folder: the last start was embedded only because Hazelcast failed


def choose_engine(
    named: str | None, given: config.Config, folder: Path, this_host: str, *, prepare_java: Callable[[], object]
) -> str:
    """Return the engine that the user has named, or else choose one.

    The choice is Hazelcast if it is installed or this host has used it before, provided that a member can start.
    Otherwise it is the embedded engine.

    Args:
        named: the engine in `--engine` or the configuration; None if neither has one.
        given: the user's configuration.
        folder: the data folder.
        this_host: the host:port of this host.
        prepare_java: finds Java and the jar, and downloads that if necessary; raises FatalError.

    Raises:
        FatalError: Hazelcast was named, and no member can start.
    """
    # No member has to be started here: the engine is embedded, or the user runs Hazelcast separately.
    if named == EMBEDDED or not given.hazelcast.launch:
        _note_failure(folder, has_failed=False)
        return named or HAZELCAST
    if named:
        _prepare_member(this_host, prepare_java)
        return HAZELCAST
    if not (java_and_jar_lookup.is_installed() or _has_wanted_hazelcast(folder)):
        return EMBEDDED

    # Fall back to the embedded engine if no member can start. The note makes the next start try Hazelcast again.
    reason = _why_no_member(given, this_host, prepare_java)
    _note_failure(folder, has_failed=bool(reason))
    if reason:
        log.warning(WITHOUT_MAP, reason=reason)
        return EMBEDDED
    return HAZELCAST


def _has_wanted_hazelcast(folder: Path) -> bool:
    """True if the last start ran Hazelcast or tried to. The machine's Java and a cached jar may suffice for that."""
    if (folder / RETRY_MARKER).exists():
        return True
    storage = data_folder_lookup.table_of_last_start(folder, "storage")
    return bool(storage) and storage.get("engine", HAZELCAST) == HAZELCAST  # the file leaves out defaults


def _note_failure(folder: Path, *, has_failed: bool) -> None:
    """Create or remove the file that makes the next start try Hazelcast again."""
    with contextlib.suppress(OSError):  # a restart must not need room on the disk
        if has_failed:
            (folder / RETRY_MARKER).touch()
        else:
            (folder / RETRY_MARKER).unlink(missing_ok=True)


def _why_no_member(given: config.Config, this_host: str, prepare_java: Callable[[], object]) -> str:
    """Prepare to run a Hazelcast member. Return the reason if that is impossible, such as too little memory, or ""."""
    with_member = replace(given, serve=Serve(host=this_host), storage=replace(given.storage, engine=HAZELCAST))
    if shortage := memory_budget.why_too_small(with_member):
        return shortage
    try:
        _prepare_member(this_host, prepare_java)
    except FatalError as error:
        return str(error)
    return ""


def _prepare_member(this_host: str, prepare_java: Callable[[], object]) -> None:
    """Raise FatalError unless a Hazelcast member can start at this host."""
    host = hostport.split(this_host)[0]
    if hostport.is_name(host):
        raise FatalError(f"Hazelcast needs an IP address as --host, not {host}: use one, or `--engine embedded`")
    prepare_java()
