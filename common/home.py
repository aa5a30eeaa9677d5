"""Tells a copied data folder from a moved one, so that a copy leaves its original's archive and peers alone.

A folder notes its *home*, the path at which it has run. If it lies elsewhere, and its log is still at home, it is a
copy. Otherwise it was moved, and its next start makes the new path its home.
"""

import contextlib
import os
import shlex
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import msgspec

from common import config
from common.cluster.ids import are_of_different_families
from common.cluster.roster import Roster, read_roster
from common.config import data_folder
from common.errors import FatalError
from common.files import write_private

FILE = "home.json"  # in the data folder


class Home(msgspec.Struct, frozen=True):
    """Where a data folder belongs, and the settings there that a repair needs if serve.toml is lost."""

    path: str
    archive_url: str = ""
    cluster_name: str = ""


class Original(NamedTuple):
    """The folder of which another one is a copy, and its archive."""

    folder: Path
    archive_url: str

    def has_archive(self, url: str) -> bool:
        return bool(url) and _location(url) == _location(self.archive_url)


def read(folder: Path) -> Home | None:
    """The home of a folder; None if no host has run in it. Earlier releases noted it only in serve.toml."""
    with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Home)
    if not (path := data_folder.table_of_last_start(folder, "storage").get("directory")):
        return None
    return Home(str(path), str(data_folder.table_of_last_start(folder, "archive").get("url", "")))


def original_of(folder: Path, others: Iterable[Path] = ()) -> Original | None:
    """The original of a copy; None for any other folder.

    `others` are further data folders of this machine, because the original may have moved since it was copied.
    """
    home = read(folder)
    if not home or _is_same(Path(home.path), folder):
        return None
    roster = _roster(folder)
    if _may_have_journal(path := Path(home.path)) and not _are_different_logs(roster, _roster(path)):
        return Original(path, (read(path) or home).archive_url)
    for other in others:
        its_home, its_roster = read(other), _roster(other)
        is_at_home = its_home and _is_same(Path(its_home.path), other) and _may_have_journal(other)
        if its_home and is_at_home and _are_same_host(roster, its_roster):
            return Original(other, its_home.archive_url)
    return None


def check_no_shared_files(folder: Path, original: Original) -> None:
    """Raise FatalError if a copy has links to the journal of its original, so that a change would reach both."""
    for file in sorted(folder.glob("journal-*.sqlite*")):
        if _is_same(file, original.folder / file.name):
            command = shlex.join(["cp", "-aL", str(original.folder), f"{folder}-2"])
            raise FatalError(
                f"{file} is a link to the same file as in {original.folder}, so a change would reach that folder. "
                f"Make a real copy with `{command}`"
            )


def settle(folder: Path, settings: config.Config, others: Iterable[Path], *, takes_over: bool, advice: str) -> None:
    """Note the home of a folder whose processes are about to start. A copy keeps that of its original.

    Args:
        folder: the data folder.
        settings: the configuration of its processes.
        others: see `original_of`.
        takes_over: the operator wants this folder to replace its original, if it has one.
        advice: how to ask for that.

    Raises:
        FatalError: it is a copy that would change its original, or the original's archive or peers.
    """
    home = Home(str(folder), settings.archive.url, settings.hazelcast.cluster_name)
    if not takes_over and (original := original_of(folder, others)):
        check_no_shared_files(folder, original)
        remedies = []
        if original.has_archive(settings.archive.url):
            remedies.append(f"copy the archive {original.archive_url}, and set [archive] url to that copy")
        if _shares_peers(_roster(folder), _roster(original.folder)):
            remedies.append(f"delete {folder / 'hosts.json'}, and start it with another --host and without --peers")
        if remedies:
            raise FatalError(
                f"{folder} is a copy of {original.folder}, and would change the archive or the peers of that host. "
                f"To try it out, {'; also '.join(remedies)}. To let it replace the original for good, {advice}"
            )
        home = msgspec.structs.replace(home, path=str(original.folder), archive_url=original.archive_url)
    if home != read(folder):
        with contextlib.suppress(FatalError):  # A restart must not need room on the disk.
            write_private(folder / FILE, msgspec.json.encode(home).decode() + "\n")


def _is_same(first: Path, second: Path) -> bool:
    with contextlib.suppress(OSError):
        return first.samefile(second)
    return False


def _may_have_journal(folder: Path) -> bool:
    """False only if a folder is known to be gone or wiped. It may belong to another account."""
    try:
        return any(name.startswith("journal-") for name in os.listdir(folder))  # noqa: PTH208
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)


def _roster(folder: Path) -> Roster | None:
    with contextlib.suppress(FatalError):
        return read_roster(folder)
    return None


def _shares_peers(copy: Roster | None, original: Roster | None) -> bool:
    """True if a copy lists other hosts of its original's cluster. Hosts that have joined only the copy are its own."""
    peers = set(copy.active) - {copy.own} if copy else set()
    if original is None:  # It cannot be read, so it may list them.
        return bool(peers)
    return not peers.isdisjoint(original.active)


def _are_different_logs(first: Roster | None, second: Roster | None) -> bool:
    """True if two folders are known to have different logs, as when a new one has begun at the old path."""
    return bool(first and second and are_of_different_families(first.cluster_id, second.cluster_id))


def _are_same_host(first: Roster | None, second: Roster | None) -> bool:
    """True if two rosters are known to be of the same log, and do not belong to two different hosts of its cluster."""
    if not (first and second and first.cluster_id and second.cluster_id) or _are_different_logs(first, second):
        return False
    return first.own == second.own or second.own not in first.active


def _location(url: str) -> str:
    """Normalise the URL of an archive, so that two spellings of one location are equal."""
    path = url.removeprefix("file://")
    return url.rstrip("/") if path == url else os.path.realpath(path)
