"""Detects whether a data folder was copied or only moved, so that a copy cannot harm its original's archive or peers.

At each start, a folder records its *home*, the path at which it runs, in the file home.json. The record also has the
identity of that very file (its inode and creation time), which a move keeps and a copy loses. At the next start:

- If the folder lies elsewhere, and the log is still at its home, it is a *copy*, and remembers that *original*.
- Otherwise, if home.json is still the same file, the folder has stayed or was moved.
- Otherwise it is *in doubt*: its files were copied, but no original can be seen. A copy in a container looks just like
  a folder that was put back, or moved to another file system. It runs, but only reads the archive that it came with,
  which is called an *inherited* archive.

A *roster* is a folder's list of the hosts of its cluster.
"""

import contextlib
import os
import shlex
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import unquote

import msgspec

from common import config, ids
from common.cluster.cluster_ids import are_of_different_families
from common.cluster.host_roster import Roster, read_roster
from common.config import data_folder_lookup
from common.data_folder.file_identity import FileIdentity, identity_of
from common.data_folder.migrations import missing_home_file
from common.errors import FatalError
from common.file_helpers import write_private

FILE = "home.json"  # in the data folder
MAX_COPY_IDS = 100  # A folder that is put back before each start would collect them without end.


class Original(msgspec.Struct, frozen=True):
    """A folder of which another one is a copy, and its archive."""

    path: str
    archive_url: str = ""

    def has_archive(self, url: str) -> bool:
        return _is_same_archive(url, self.archive_url)


class Home(msgspec.Struct, frozen=True):
    """Where a data folder belongs.

    Attributes:
        archive_url, cluster_name: the settings that a repair needs if serve.toml is lost.
        originals: the folders of which it is a copy.
        took_over_ms: when it replaced its original, which counts as a copy from then on; 0 if it never has.
        identity: the identity of FILE when it was written; None if it is unknown.
        inherited_archives: the URLs that came with copied files, and that an original may still use.
        copy_ids: a random id for each first start of copied files, the newest last. Backups note the newest one.
    """

    path: str
    archive_url: str = ""
    cluster_name: str = ""
    originals: tuple[Original, ...] = ()
    took_over_ms: int = 0
    identity: FileIdentity | None = None
    inherited_archives: tuple[str, ...] = ()
    copy_ids: tuple[str, ...] = ()


def read(folder: Path) -> Home | None:
    """Return the record of where a folder has last run, or None if no host has run in it.

    Without a valid home.json, the record is derived from serve.toml.
    """
    with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Home)
    last_start = missing_home_file.last_path_and_archive(folder)
    return Home(*last_start) if last_start else None


def is_at_home(folder: Path) -> bool:
    home = read(folder)
    return home is not None and _is_same(Path(home.path), folder)


def copy_ids_of(folder: Path) -> tuple[str, ...]:
    """See `Home.copy_ids`. A copy has all ids of its original, but the original lacks the copy's last one."""
    home = read(folder)
    return home.copy_ids if home else ()


def originals_of(folder: Path, others: Iterable[Path] = ()) -> list[Original]:
    """Return the data folders of which `folder` is a copy, including copies of copies. Return [] if it is not a copy.

    Each folder records in home.json the path at which it last ran (its *home*) and its known originals. A copy carries
    that file along, so the recorded paths are the first candidates. An original may have moved since, so `others`, the
    other data folders of this machine, are examined too. A folder's *roster*, its list of hosts, tells which log and
    which host it belongs to.
    """
    home = read(folder)
    recorded = [Original(home.path, home.archive_url), *home.originals] if home else []
    recorded = [original for original in recorded if not _is_same(Path(original.path), folder)]

    # A recorded path is an original if it may still hold the same log, unless this folder was moved from there.
    roster = _roster(folder)
    originals = {}
    for original in recorded:
        path = Path(original.path)
        if home and original.path == home.path and _was_moved_from_home(folder, home):
            continue
        if _may_have_journal(path) and not _are_different_logs(roster, _roster(path)):
            originals[path] = Original(original.path, (read(path) or original).archive_url)
    # A recorded original that is no longer at its path may be one of the other folders now.
    may_have_moved = not home or len(originals) < len(recorded)
    for other in others:
        other_home = read(other)
        if not other_home or other_home.originals or _is_same(other, folder):
            continue
        if home and _is_source_of(folder, home, other):
            continue

        # The other folder is an original if it is in use as the same host, and either is a missing original that has
        # moved there, or was declared the original (took over) more recently than this folder.
        has_taken_over = home and other_home.took_over_ms > home.took_over_ms
        is_in_use = is_at_home(other) and _may_have_journal(other)
        if (may_have_moved or has_taken_over) and is_in_use and _are_same_host(roster, _roster(other)):
            originals[other] = Original(str(other), other_home.archive_url)
    return list(originals.values())


def why_archive_is_read_only(folder: Path, settings: config.Config) -> str:
    """Return why a folder must not write to the configured archive and how to allow that, or "" if it may write."""
    if not _is_inherited_archive(folder, settings.archive.url):
        return ""
    # The lock file shows that `threefold serve` has run here. Nodes that are started by hand need another remedy.
    is_run_by_serve = settings.serve.host or os.path.lexists(folder / data_folder_lookup.LOCK)
    remedy = (
        "start it once with `threefold serve --take-over`" if is_run_by_serve else f"delete its {FILE}, and restart"
    )
    return f"the data folder may be a copy, so it writes nothing to the archive. If no original is in use, {remedy}"


def check_no_shared_files(folder: Path, original: Original) -> None:
    """Raise FatalError if a copy has links to the journal of its original, so that a change would reach both."""
    for file in sorted(folder.glob("journal-*.sqlite*")):
        if _is_same(file, Path(original.path, file.name)):
            command = shlex.join(["cp", "-aL", original.path, f"{folder}-2"])
            raise FatalError(
                f"{file} is a link to the same file as in {original.path}, so a change would reach that folder. "
                f"Make a real copy with `{command}`"
            )


def check_and_record_home(
    folder: Path,
    settings: config.Config,
    others: Iterable[Path],
    *,
    advice: str,
    takes_over: bool = False,
    joins: bool = False,
) -> None:
    """Check that a data folder may start, and record the path at which it runs (its *home*) in home.json.

    A folder made with `cp -r` still has the archive URL and the peers of its *original*, and would damage them. An
    *inherited* archive is one that came with copied files. The copy may only read it.

    Args:
        folder: the data folder.
        settings: the configuration of its processes.
        others: see `originals_of`.
        advice: the words that tell the operator how to ask for `takes_over`.
        takes_over: the operator wants this folder to replace its original, if it has one.
        joins: the operator adds it to a cluster as a further host, which uses the same archive.

    Raises:
        FatalError: it is a copy that would change its original, or the original's archive or peers.
    """
    originals = [] if joins else originals_of(folder, others)
    earlier = read(folder)
    took_over_ms = earlier.took_over_ms if earlier else 0

    # If no original was found, there may still be one that is not visible here and uses the configured archive.
    doubtful_url = "" if originals else settings.archive.url
    inherited = set() if joins else _inherited_archives(folder, doubtful_url)

    # A takeover makes this folder the original. Its time is recorded only if there was something to take over.
    if takes_over:
        if originals or _is_inherited_archive(folder, settings.archive.url):
            took_over_ms = ids.now_ms()
        originals = []
        inherited = set()

    for original in originals:
        check_no_shared_files(folder, original)
        _check_no_shared_archive_or_peers(folder, original, settings.archive.url, advice=advice)

    home = Home(
        path=str(folder),
        archive_url=settings.archive.url,
        cluster_name=settings.hazelcast.cluster_name,
        originals=tuple(originals),
        took_over_ms=took_over_ms,
        identity=earlier.identity if earlier else None,
        inherited_archives=tuple(sorted(inherited)),
        copy_ids=_next_copy_ids(folder, earlier) if earlier else (),
    )
    # `home` has the old `identity` only for this comparison, and `_write_home` puts in the new file's. A copied file is
    # rewritten even if nothing has changed, so that the next start does not take it for another copy.
    if home != earlier or not _has_original_home_file(folder, home):
        _write_home(folder, home)


def _check_no_shared_archive_or_peers(folder: Path, original: Original, archive_url: str, *, advice: str) -> None:
    """Raise FatalError if a copied folder would use the archive or the peers of its original, and say how to fix that.

    `archive_url` is the archive that the copy is configured with. `advice` tells the operator how to make the copy
    replace the original.
    """
    remedies = []
    if original.has_archive(archive_url):
        remedies.append(f"copy the archive {original.archive_url}, and set [archive] url to that copy")
    original_roster = _roster(Path(original.path))
    if _shares_peers(_roster(folder), original_roster):
        remedies.append(f"delete {folder / 'hosts.json'}, and start it with another --host and without --peers")
    if not remedies:
        return

    joining = ""
    if original_roster and len(original_roster.active) > 1:
        joining = f"To add it as a further host, start it without hosts.json and with --peers {original_roster.own}. "
    raise FatalError(
        f"{folder} is a copy of {original.path}, and would change the archive or the peers of that host. "
        f"To try it out, {'; also '.join(remedies)}. {joining}To replace the original permanently, {advice}"
    )


def _write_home(folder: Path, home: Home) -> None:
    """Write home.json, including that file's own identity (its inode), by which a start tells a move from a copy."""

    def text_for(file: Path) -> str:
        record = msgspec.structs.replace(home, identity=identity_of(file))
        return msgspec.json.encode(record).decode() + "\n"

    # A restart must work on a full disk. If the write fails, the old record leads to the same result next time.
    with contextlib.suppress(FatalError):
        write_private(folder / FILE, text_for)


def _has_original_home_file(folder: Path, home: Home) -> bool:
    """Check whether a folder's home.json is still the file that was originally written, and not a copy of it.

    `home.identity` has the inode and creation time of the original file. A move keeps these, and a copy does not. If
    they are unknown or cannot be read, the result is False.
    """
    with contextlib.suppress(OSError):
        return home.identity is not None and home.identity.matches(identity_of(folder / FILE))
    return False


def _may_be_new_copy(folder: Path, home: Home) -> bool:
    """Check whether the files of a folder may have been copied since its last start."""
    if home.identity:
        return not _has_original_home_file(folder, home)
    # A folder without a recorded identity is trusted, unless its old path cannot be inspected.
    return _is_inaccessible(Path(home.path))


def _next_copy_ids(folder: Path, home: Home) -> tuple[str, ...]:
    if not _may_be_new_copy(folder, home):
        return home.copy_ids
    return (*home.copy_ids, os.urandom(8).hex())[-MAX_COPY_IDS:]


def _inherited_archives(folder: Path, configured_url: str) -> set[str]:
    """Return the URLs of the archives that came with a copied data folder, and that its original may still use.

    The copy may only read those. They come from home.json, the folder's record of its last start. If that names no
    archive, the configured one counts, because the original may have been given it after the copy was made.
    """
    if not (home := read(folder)):
        return set()
    urls = {*home.inherited_archives, *(original.archive_url for original in home.originals)}
    if _may_be_new_copy(folder, home):
        urls.add(home.archive_url or configured_url)
    # If an inherited archive's folder is not visible here, the configured folder may be that same archive, mounted at
    # another path in a container. So it counts as inherited too, unless it is empty.
    is_any_unseen = any(url.startswith("file://") and not _has_files(url) for url in urls)
    if is_any_unseen and configured_url != home.archive_url and _has_files(configured_url):
        urls.add(configured_url)
    return urls - {""}


def _has_files(url: str) -> bool:
    """True if an archive is a folder in which this process sees anything."""
    with contextlib.suppress(OSError):
        return url.startswith("file://") and any(Path(_location(url)).iterdir())
    return False


def _is_inherited_archive(folder: Path, url: str) -> bool:
    """Check whether the configured archive `url` came with copied files, so that the folder may only read it."""
    return any(_is_same_archive(url, inherited) for inherited in _inherited_archives(folder, url))


def _is_source_of(folder: Path, home: Home, other: Path) -> bool:
    """True if a folder owns an archive that the other one has only inherited, so that the other one is the copy."""
    is_owner = _has_original_home_file(folder, home) and not _is_inherited_archive(folder, home.archive_url)
    return is_owner and _is_inherited_archive(other, home.archive_url)


def _was_moved_from_home(folder: Path, home: Home) -> bool:
    """Check whether a data folder was probably moved, rather than copied, from the path at which it last ran.

    `home` is the content of its home.json, and `home.path` is that old path.
    """
    path = Path(home.path)
    # A move keeps the inode of home.json. So does a snapshot of a file system, so the old path is checked too.
    if _has_original_home_file(folder, home):
        is_old_path_readable = os.access(path, os.R_OK, effective_ids=True)
        # If something is still there, this folder was moved only if what lies there is a copy of it.
        return not is_old_path_readable or _is_source_of(folder, home, path)
    # The files were copied, perhaps by a move to another file system. If the old path cannot be inspected, assume a
    # move only if the folder lists no other hosts, which a copy could harm. `None` stands for the list of hosts at the
    # old path, which cannot be read.
    return _is_inaccessible(path) and not _shares_peers(_roster(folder), None)


def _is_inaccessible(path: Path) -> bool:
    """True if this account cannot find out whether a path exists."""
    try:
        path.stat()
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)
    return False


def _is_same(first: Path, second: Path) -> bool:
    with contextlib.suppress(OSError):
        return first.samefile(second)
    return False


def _may_have_journal(folder: Path) -> bool:
    """Check whether a folder has a journal. One that cannot be listed, as of another account, may have one."""
    try:
        return any(name.startswith("journal-") for name in os.listdir(folder))  # noqa: PTH208
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)


def _roster(folder: Path) -> Roster | None:
    with contextlib.suppress(FatalError):
        return read_roster(folder)
    return None


def _shares_peers(copy: Roster | None, original: Roster | None) -> bool:
    """Check whether a copy's roster lists another host that also belongs to its original's cluster."""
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


def _is_same_archive(first: str, second: str) -> bool:
    if not (first and second):
        return False
    first, second = _location(first), _location(second)
    return first == second or _is_same(Path(first), Path(second))  # A folder may be mounted at two paths.


def _location(url: str) -> str:
    """Normalise the URL of an archive, so that two spellings of one location are equal."""
    if url.startswith("file://"):
        return os.path.realpath(unquote(url.removeprefix("file://")))
    bucket, _, prefix = url.removeprefix("s3://").partition("/")
    return f"s3://{bucket.lower()}/{unquote(prefix).strip('/')}"
