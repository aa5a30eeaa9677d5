"""Keeps the log files open, so that they stay readable when a rotation renames or deletes them.

A file is *listed* if a pattern matches its name, or the name that it had before a rotation.
"""

import fcntl
import os
import resource
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

from .file_listing import Listing, Name
from .plain_or_compressed_reader import OpenFile
from .problem_reports import Reports

LIST_S = 5.0  # interval between listings while no known folder changes
SPARE_DESCRIPTORS = 320  # for syslog's connections, the state and requests


class OpenFiles:
    """The set of open files. Each file is opened once, however many names and links it has."""

    def __init__(self, listing: Listing, reports: Reports, clock: Callable[[], float]) -> None:
        self._listing, self._reports, self._clock = listing, reports, clock
        self._files: dict[tuple[int, int], OpenFile] = {}  # by device and inode
        self._list_at_s = clock()
        limit, _hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._max_files = max(limit - SPARE_DESCRIPTORS, limit // 2)

    def __iter__(self) -> Iterator[OpenFile]:
        return iter(list(self._files.values()))

    def relist(self, *, is_urgent: bool) -> None:
        """Open new files and update the names of the others, if a folder may have changed."""
        is_due = is_urgent or self._clock() >= self._list_at_s or self._listing.has_changed()
        if not is_due:
            return
        self._list_at_s = self._clock() + LIST_S

        # A file with several names keeps the first, but a name that a pattern matches beats a merely rotated one.
        listed: dict[OpenFile, Name] = {}
        for name in self._listing.names():
            file = self._open_listed(name)
            if not file:
                continue
            earlier_name = listed.get(file)
            if earlier_name is None or (name.is_matched and not earlier_name.is_matched):
                listed[file] = name

        # An open file that is no longer listed keeps its last name.
        for file in self._files.values():
            file.is_listed = file in listed
            file.name = listed.get(file, file.name)

    def open_neighbours(
        self, folder: str, changed_after_ns: int, is_wanted: Callable[[OpenFile], bool]
    ) -> list[OpenFile]:
        """Open the files in and below `folder` that changed after a time, and return those that `is_wanted` accepts.

        The others are closed again, and files that are already open are left out. The user has not asked for these
        files, so errors are ignored.
        """
        wanted = []
        for path in self._listing.neighbours(folder, changed_after_ns):
            with suppress(OSError), ExitStack() as unless_wanted:
                status = os.stat(path)
                if self.has(status) or len(self._files) >= self._max_files:
                    continue
                if file := self._open(Name(path), status):
                    # The file is closed on leaving the block, even after an error, unless `pop_all` cancels that.
                    unless_wanted.callback(self.close, file)
                    file.is_listed = False
                    if is_wanted(file):
                        unless_wanted.pop_all()
                        wanted.append(file)
        return wanted

    def has(self, status: os.stat_result) -> bool:
        return (status.st_dev, status.st_ino) in self._files

    def close(self, file: OpenFile) -> None:
        del self._files[file.key]
        file.close()

    def _open_listed(self, name: Name) -> OpenFile | None:
        """Return the open file for a name, opening it if necessary.

        Return None, and report any problem, if that fails.
        """
        try:
            status = os.stat(name.path)
            if self.has(status):
                return self._files[status.st_dev, status.st_ino]
            if stat.S_ISDIR(status.st_mode):
                return None
            if not stat.S_ISREG(status.st_mode):
                self._reports.unreadable(name.label, "it is not a regular file; send pipes to `threefold send --parse`")
            elif len(self._files) >= self._max_files:
                self._reports.unreadable(f"all of {name.pattern}", "too many files are open; raise `ulimit -n`")
            else:
                return self._open(name, status)
        except FileNotFoundError:
            pass
        except OSError as error:
            self._reports.unreadable(name.path, error)
        return None

    def _open(self, name: Name, status: os.stat_result) -> OpenFile | None:
        """Open and register the file that `status` describes.

        Returns None if another file has taken its name meanwhile. The next listing finds that one.
        """
        descriptor = os.open(name.path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
        file = None
        try:
            # O_NOATIME saves a disk write after each read, but is allowed only to the file's owner.
            with suppress(OSError):
                fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_NONBLOCK | os.O_NOATIME)
            if os.path.samestat(status, os.fstat(descriptor)):
                file = OpenFile(descriptor, name, self._clock())
                self._files[file.key] = file
        finally:
            if not file:
                os.close(descriptor)
        return file
