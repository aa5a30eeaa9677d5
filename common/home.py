"""Tells a copied data folder from a moved one, so that a copy leaves its original's archive and peers alone.

A folder notes its *home*, the path at which it has last run. If it lies elsewhere, and its log is still at home, it is
a copy, and remembers that original. Otherwise it was moved.
"""

import contextlib
import os
import shlex
from collections.abc import Iterable
from pathlib import Path

import msgspec

from common import config, ids
from common.cluster.ids import are_of_different_families
from common.cluster.roster import Roster, read_roster
from common.config import data_folder
from common.errors import FatalError
from common.files import write_private

FILE = "home.json"  # in the data folder


class Original(msgspec.Struct, frozen=True):
    """A folder of which another one is a copy, and its archive."""

    path: str
    archive_url: str = ""

    def has_archive(self, url: str) -> bool:
        return bool(url) and _location(url) == _location(self.archive_url)


class Home(msgspec.Struct, frozen=True):
    """Where a data folder belongs.

    Attributes:
        archive_url, cluster_name: the settings that a repair needs if serve.toml is lost.
        originals: the folders of which it is a copy.
        took_over_ms: when it replaced its original, which counts as a copy from then on; 0 if it never has.
    """

    path: str
    archive_url: str = ""
    cluster_name: str = ""
    originals: tuple[Original, ...] = ()
    took_over_ms: int = 0


def read(folder: Path) -> Home | None:
    """The home of a folder; None if no host has run in it. Earlier releases noted it only in serve.toml."""
    with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Home)
    if not (path := data_folder.table_of_last_start(folder, "storage").get("directory")):
        return None
    return Home(str(path), str(data_folder.table_of_last_start(folder, "archive").get("url", "")))


def is_at_home(folder: Path) -> bool:
    home = read(folder)
    return home is not None and _is_same(Path(home.path), folder)


def originals_of(folder: Path, others: Iterable[Path] = ()) -> list[Original]:
    """The original of a copy, and the originals of that; none for any other folder.

    `others` are further data folders of this machine, because an original may have moved since it was copied.
    """
    home = read(folder)
    noted = [Original(home.path, home.archive_url), *home.originals] if home else []
    noted = [original for original in noted if not _is_same(Path(original.path), folder)]
    roster = _roster(folder)
    originals = {}
    for original in noted:
        path = Path(original.path)
        if _may_have_journal(path) and not _are_different_logs(roster, _roster(path)):
            originals[path] = Original(original.path, (read(path) or original).archive_url)
    may_have_moved = not home or len(originals) < len(noted)
    for other in others:
        its_home = read(other)
        if not its_home or its_home.originals or _is_same(other, folder):
            continue
        has_taken_over = home and its_home.took_over_ms > home.took_over_ms
        is_in_use = is_at_home(other) and _may_have_journal(other)
        if (may_have_moved or has_taken_over) and is_in_use and _are_same_host(roster, _roster(other)):
            originals[other] = Original(str(other), its_home.archive_url)
    return list(originals.values())


def check_no_shared_files(folder: Path, original: Original) -> None:
    """Raise FatalError if a copy has links to the journal of its original, so that a change would reach both."""
    for file in sorted(folder.glob("journal-*.sqlite*")):
        if _is_same(file, Path(original.path, file.name)):
            command = shlex.join(["cp", "-aL", original.path, f"{folder}-2"])
            raise FatalError(
                f"{file} is a link to the same file as in {original.path}, so a change would reach that folder. "
                f"Make a real copy with `{command}`"
            )


def settle(
    folder: Path,
    settings: config.Config,
    others: Iterable[Path],
    *,
    advice: str,
    takes_over: bool = False,
    joins: bool = False,
) -> None:
    """Note the home of a folder whose processes are about to start.

    Args:
        folder: the data folder.
        settings: the configuration of its processes.
        others: see `originals_of`.
        advice: how to ask for `takes_over`.
        takes_over: the operator wants this folder to replace its original, if it has one.
        joins: the operator adds it to a cluster as a further host, which uses the same archive.

    Raises:
        FatalError: it is a copy that would change its original, or the original's archive or peers.
    """
    originals = [] if joins else originals_of(folder, others)
    took_over_ms = earlier.took_over_ms if (earlier := read(folder)) else 0
    if takes_over and originals:
        originals = []
        took_over_ms = ids.now_ms()
    for original in originals:
        check_no_shared_files(folder, original)
        remedies = []
        if original.has_archive(settings.archive.url):
            remedies.append(f"copy the archive {original.archive_url}, and set [archive] url to that copy")
        its_roster = _roster(Path(original.path))
        if _shares_peers(_roster(folder), its_roster):
            remedies.append(f"delete {folder / 'hosts.json'}, and start it with another --host and without --peers")
        if remedies:
            joining = ""
            if its_roster and len(its_roster.active) > 1:
                joining = (
                    f"To add it as a further host, start it without hosts.json and with --peers {its_roster.own}. "
                )
            raise FatalError(
                f"{folder} is a copy of {original.path}, and would change the archive or the peers of that host. "
                f"To try it out, {'; also '.join(remedies)}. {joining}To let it replace the original for good, {advice}"
            )
    home = Home(str(folder), settings.archive.url, settings.hazelcast.cluster_name, tuple(originals), took_over_ms)
    if home != earlier:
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
