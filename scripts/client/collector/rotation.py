"""Decides which file holds which stream, while files are renamed, copied, truncated, compressed and deleted.

A stream stays with its open file until the content there changes, or the file is deleted and read to its end. Then the
stream is homeless, as all are at a start. A file without a stream is, in this order:

1. the file of a homeless stream, if it has its inode and its content;
2. the new home of one, if it has a rotated name and all its content, or has replaced its file and has more;
3. a new stream, if its name is not a rotated one. So files with equal content do not hide each other;
4. a copy, which waits, as long as it is a prefix of a file that has a stream, and `copies` has no doubt;
5. the new home of a stream whose last bytes it lacks, because they were written after the copy was made;
6. a new stream that was rotated before it was seen, unless it is older than the first use of its pattern.
"""

import glob
import os
import resource
import stat
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from . import copies
from .content import SAMPLE_BYTES, OpenFile
from .labels import fields_of
from .listing import Listing, Name, uncompressed
from .reports import Reports
from .state import State
from .streams import Context, Stream

LIST_S = 5.0  # interval between listings while no known folder changes
SEARCH_S = 2.0  # how long the file of a homeless stream is searched for before a loss is reported
TRUNCATE_S = 5.0  # a rotation truncates the original within this time after copying it
DELETED_S, MOVED_S = 5.0, 300.0  # idle time after which a file that no pattern lists is closed
SETTLED_S = 60.0  # idle time after which a rotated file counts as complete, or as damaged
GONE_STREAMS = 2_000  # limit on the positions that are kept for files that may return, such as on a remounted disk
SPARE_DESCRIPTORS = 320  # for syslog's connections, the state and requests


class Tracker:
    """Keeps the files of some patterns open, and assigns their streams.

    Attributes:
        since: for each pattern that had `since` at its first use, that time in seconds since 1970.
        streams: all of them, by id.
        contexts: the context of each stream, by id.
        homes: the stream of each file that has one.
    """

    def __init__(
        self,
        patterns: Sequence[str],
        excluded: Sequence[str],
        state: State,
        reports: Reports,
        clock: Callable[[], float],
        *,
        since: Mapping[str, float] | None = None,
    ) -> None:
        self._state, self._reports, self._clock = state, reports, clock
        self._listing = Listing(patterns, [*excluded, f"{glob.escape(str(state.folder.resolve()))}/state.*"], reports)
        self._first_listing_ns: int | None = (now_ns := time.time_ns())  # None after the first update
        used_before: dict[str, int] = state.load("patterns", {})
        self._first_used_ns = dict.fromkeys(patterns, now_ns) | used_before
        self.since: dict[str, float] = state.load("since", {})
        self.since |= {pattern: time_s for pattern, time_s in (since or {}).items() if pattern not in used_before}
        state.set("since", self.since)
        state.set("patterns", self._first_used_ns)
        self.streams = {saved["id"]: Stream(**saved) for saved in state.load_all("stream ")}
        self.contexts = {stream_id: Context(stream_id) for stream_id in self.streams}
        self.contexts |= {saved["id"]: Context(**saved) for saved in state.load_all("context ")}
        self.homes: dict[OpenFile, Stream] = {}
        self._home_of: dict[Stream, OpenFile] = {}
        self._relatives = copies.Relatives(self.streams.values())
        self._files: dict[tuple[int, int], OpenFile] = {}  # by device and inode
        self._homeless: dict[int, list[Stream]] = {}  # by inode; 0 after a truncation
        for stream in self.streams.values():
            self._homeless.setdefault(_inode(stream), []).append(stream)
        self._searched_s: dict[Stream, float | None] = {s: None for s in self.streams.values() if not s.gone_at}
        self._skipped: set[OpenFile] = set()  # they need no stream, until they change or a stream becomes homeless
        self._undecided: set[OpenFile] = set()  # readable, but they neither have a stream nor are skipped
        self._list_at_s = self._thorough_at_s = clock()
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self._max_files = max(limit - SPARE_DESCRIPTORS, limit // 2)
        self._is_first = True

    def watch(self) -> None:
        """Open new files, so that they outlast their deletion. No stream changes, so a batch may be under way."""
        if self._clock() < self._list_at_s and not self._listing.has_changed():
            return
        self._list_at_s = self._clock() + LIST_S
        listed: dict[OpenFile, Name] = {}
        for name in self._listing.names():
            if (file := self._open(name)) and (file not in listed or name.is_matched > listed[file].is_matched):
                listed[file] = name
        for file in self._files.values():
            file.is_listed, file.name = file in listed, listed.get(file, file.name)

    def update(self) -> None:
        """Notice all changes, and assign streams. Positions must be up to date, so no batch may be under way."""
        now_s = self._clock()
        if is_thorough := now_s >= self._thorough_at_s:
            self._thorough_at_s = now_s + LIST_S

        def may_change(file: OpenFile) -> bool:
            return is_thorough or now_s - file.changed_s < SETTLED_S or not file.name.is_rotated

        # The order matters: a copy is complete before its original is truncated, and is made after that was written.
        self._each(self._follow, list(filter(may_change, self.homes)))
        self.watch()
        if self._is_first:
            self._is_first = False
            self._open_renamed()
        others = [f for f in self._files.values() if f not in self.homes and (f not in self._skipped or may_change(f))]
        self._each(self._refresh, sorted(others, key=lambda file: not file.name.is_rotated))
        self._assign([file for file in others if file not in self._skipped])
        for file in [file for file in self._skipped if _is_abandoned(file, now_s)]:
            self._close(file)
        for stream, since_s in list(self._searched_s.items()):
            if since_s is None:
                self._searched_s[stream] = self._clock()
            elif now_s - since_s >= SEARCH_S:
                self._give_up(stream)
        self._forget_oldest()
        self._first_listing_ns = None

    def verify(self, file: OpenFile) -> bool:
        """True if a file still holds its stream, which otherwise becomes homeless."""
        stream = self.homes[file]
        if stream.is_compressed and file.version == stream.version:
            return True
        if file.length() >= stream.length and stream.is_still_in(file):
            return True
        stream.identity = []
        self._evict(file)
        return False

    def is_settled(self) -> bool:
        """False while the file of a stream is being searched for, or the stream of a file."""
        return not (self._searched_s or self._undecided or self._is_first)

    def save(self, stream: Stream) -> None:
        self._state.set(f"stream {stream.id}", vars(stream))
        self._state.set(f"context {stream.id}", vars(self.contexts[stream.id]))

    def close(self) -> None:
        while self._files:
            self._files.popitem()[1].close()

    def _each(self, step: Callable[[OpenFile], object], files: list[OpenFile]) -> list[OpenFile]:
        """Apply a step, and return the files for which it is false. An unreadable file does not stop the others."""
        remaining = []
        for file in files:
            try:
                if not step(file):
                    remaining.append(file)
            except OSError as error:
                self._reports.unreadable(file.name.path, error)
                self._undecided.discard(file)
                if not file.is_listed:  # such as a stale handle of NFS
                    if file in self.homes:
                        self._evict(file)
                    self._close(file)
        return remaining

    def _open(self, name: Name) -> OpenFile | None:
        try:
            status = os.stat(name.path)
            if (key := (status.st_dev, status.st_ino)) in self._files or stat.S_ISDIR(status.st_mode):
                return self._files.get(key)
            if not stat.S_ISREG(status.st_mode):
                self._reports.unreadable(name.label, "it is no regular file; a pipe can go to `threefold send --parse`")
            elif len(self._files) >= self._max_files:
                self._reports.unreadable(f"all of {name.pattern}", "too many files are open; raise `ulimit -n`")
            else:
                descriptor = os.open(name.path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
                try:
                    if os.path.samestat(status, os.fstat(descriptor)):  # else the next listing finds it
                        self._files[key] = OpenFile(descriptor, name, self._clock())
                finally:
                    if key not in self._files:
                        os.close(descriptor)
            return self._files.get(key)
        except FileNotFoundError:
            pass
        except OSError as error:
            self._reports.unreadable(name.path, error)
        return None

    def _open_renamed(self) -> None:
        """Open the files that got an unusual name in their folder while no collector ran."""
        opened = {inode for _, inode in self._files}
        missing = {_inode(stream): stream for stream in self._searched_s if _inode(stream) not in opened}
        for folder in {os.path.dirname(stream.path) for stream in missing.values()}:
            with suppress(OSError), os.scandir(folder) as entries:
                for entry in entries:
                    if (stream := missing.get(entry.inode())) and entry.path != stream.path and entry.is_file():
                        name = Name(entry.path, stream.family, stream.label, "", is_matched=False)
                        if file := self._open(name):
                            file.is_listed = False
                            if not self._resume(file):
                                self._close(file)

    def _close(self, file: OpenFile) -> None:
        self._skipped.discard(file)
        del self._files[file.key]
        file.close()

    def _refresh(self, file: OpenFile) -> None:
        if file.refresh(self._clock()):
            self._skipped.discard(file)

    def _follow(self, file: OpenFile) -> None:
        stream, now_s = self.homes[file], self._clock()
        file.refresh(now_s)
        if file.version != stream.version or file.name.path != stream.path:
            head = file.head()[1] if len(stream.head) < SAMPLE_BYTES else b""
            if self.verify(file):
                stream.head = max(stream.head, head.decode("latin-1"), key=len)
                self._note(file, stream)
        elif _is_abandoned(file, now_s) and (stream.offset >= stream.length or stream.is_refused):
            stream.is_finished = True
            self._evict(file)
            self._close(file)

    def _assign(self, files: list[OpenFile]) -> None:
        self._undecided = set(files)
        files = self._each(self._is_unready, self._each(self._resume, files))
        files.sort(key=lambda file: (bool(file.compression), file.version[1]))
        rotated = self._each(self._continue_in_copy, [file for file in files if file.name.is_rotated])
        self._each(self._assign_current, [file for file in files if not file.name.is_rotated])
        self._each(self._assign_rotated, rotated)
        self._undecided = {file for file in self._undecided if file not in self.homes and file not in self._skipped}

    def _resume(self, file: OpenFile) -> bool:
        for stream in self._homeless.get(file.identity[0], ()):
            is_untouched = stream.is_compressed and stream.version == file.version
            if stream.identity == file.identity and (is_untouched or stream.is_all_in(file)):
                self._settle(file, stream)
                return True
        return False

    def _is_unready(self, file: OpenFile) -> bool:
        """True for a file that is empty, or is still being compressed."""
        is_recent, path = self._clock() - file.changed_s < SETTLED_S, file.name.path
        if is_recent and file.compression:
            file.length()  # finds any damage
        if is_recent and (file.damage or (path != uncompressed(path) and os.path.exists(uncompressed(path)))):
            return True
        if file.version[0] and file.head()[1]:
            return False
        if file.damage:
            self._reports.unreadable(path, file.damage)
        self._skipped.add(file)
        return True

    def _continue_in_copy(self, file: OpenFile) -> bool:
        def rank(stream: Stream) -> tuple[int, ...]:
            return copies.has_same_time(file, stream), not stream.gone_at, stream.length, stream.offset

        homeless = [stream for stream in self._relatives.of(file) if stream not in self._home_of]
        if self._is_history(file) and file.repeats_itself():
            homeless = [stream for stream in homeless if copies.has_same_time(file, stream)]
        for stream in sorted(homeless, key=rank, reverse=True):
            if copies.continues(file, stream):
                self._settle(file, stream)
                return True
        return False

    def _assign_current(self, file: OpenFile) -> None:
        replaced = [stream for stream in self._relatives.of(file) if copies.replaces(file, stream)]
        if any(self._home_of[stream].is_deleted() for stream in replaced if stream in self._home_of):
            return  # until that file is closed
        self._settle(file, next((stream for stream in replaced if stream not in self._home_of), None))

    def _assign_rotated(self, file: OpenFile) -> None:
        relatives = self._relatives.of(file)
        homes = [self._home_of[stream] for stream in relatives if stream in self._home_of]
        originals = [home for home in homes if copies.may_be_copy(file, home, self.homes[home])]
        if any(original.is_deleted() for original in originals):
            return  # until its stream is homeless, and takes one of the copies
        if not all(copies.may_be_written_again(file, original) for original in originals):
            self._skipped.add(file)
            return
        if originals and self._clock() - file.changed_s < TRUNCATE_S:
            return
        if relatives and (not all(map(self.verify, homes)) or file.refresh(self._clock())):
            return  # a rotation is under way, so this is decided at the next update
        if self._continue_in_copy(file):
            return
        for stream in relatives:
            may_fit = stream in self._searched_s and not stream.is_compressed and not copies.is_older(file, stream)
            if may_fit and stream.agrees_with(file) and file.length() < stream.length:
                if (lost := stream.length - max(stream.offset, file.length())) > 0 and not stream.is_refused:
                    self._reports.loss(f"{lost} bytes of {stream.label} are lost: its copy {file.name.path} lacks them")
                stream.end_with(file)
                self._settle(file, stream)
                return
        if self._is_history(file):
            self._skipped.add(file)
        else:
            self._settle(file, None)

    def _is_history(self, file: OpenFile) -> bool:
        """True for a rotated file that no pattern asks for, and that was complete at the first start."""
        written_ns = max(file.version[1], 0 if file.compression else file.birth_ns)  # history may be compressed later
        return not file.name.is_matched and written_ns < self._first_used_ns.get(file.name.pattern, 0)

    def _is_backlog(self, file: OpenFile) -> bool:
        """True if a file is older than the first use of its pattern. It may also have been moved here since."""
        first_used_ns: int = self._first_used_ns.get(file.name.pattern, 0)
        if file.compression or not file.birth_ns:
            return file.version[1] < first_used_ns or first_used_ns == self._first_listing_ns
        return file.created_ns < first_used_ns

    def _settle(self, file: OpenFile, stream: Stream | None) -> None:
        """Give a file a homeless stream, or else a new one."""
        if stream:
            self._remove_homeless(stream)
        else:
            start, head = file.head()
            stream = Stream(file.name.label, start, head.decode("latin-1"), start, file.created_ns)
            stream.fields = fields_of(file.name.label)
            is_backlog = self._is_backlog(file)
            self.contexts[stream.id] = Context(stream.id, None if is_backlog else 0, is_history=is_backlog)
            self._relatives.add(stream)
            self.streams[stream.id] = stream
        stream.gone_at, stream.is_finished = 0.0, False
        self.homes[file], self._home_of[stream] = stream, file
        self._note(file, stream)
        if (context := self.contexts[stream.id]).backlog_end is None:
            context.backlog_end = stream.length if file.compression else file.old_bytes
            self.save(stream)
        file.old_bytes = 0  # another stream in this file would follow a truncation
        if file.damage:
            self._reports.loss(f"{file.name.path} is damaged, and lost after byte {stream.length}: {file.damage}")

    def _note(self, file: OpenFile, stream: Stream) -> None:
        if (stream.identity, stream.version) != (file.identity, file.version):
            stream.length = file.length()
        self._relatives.remove(stream)
        stream.path, stream.family = file.name.path, file.name.family
        self._relatives.add(stream)
        stream.identity, stream.version, stream.is_compressed = file.identity, file.version, bool(file.compression)
        file.forget_head()
        self.save(stream)

    def _evict(self, file: OpenFile) -> None:
        stream = self.homes.pop(file)
        del self._home_of[stream]
        self._homeless.setdefault(_inode(stream), []).append(stream)
        self._searched_s[stream], self._list_at_s = None, self._clock()
        self._skipped.clear()
        self.save(stream)

    def _remove_homeless(self, stream: Stream) -> None:
        self._searched_s.pop(stream, None)
        self._homeless[_inode(stream)].remove(stream)
        if not self._homeless[_inode(stream)]:
            del self._homeless[_inode(stream)]

    def _give_up(self, stream: Stream) -> None:
        del self._searched_s[stream]
        stream.gone_at = time.time()
        self.save(stream)
        is_elsewhere = False  # its file exists, but is unreadable or no longer asked for
        with suppress(OSError):
            status = os.stat(stream.path)
            is_elsewhere = status.st_ino == _inode(stream) and (status.st_dev, status.st_ino) not in self._files
        if not (is_elsewhere or stream.is_finished or stream.is_refused):
            event = f"{stream.path} was truncated or removed, and no copy was found"
            if stream.length > stream.offset:
                self._reports.loss(f"{event}: at least {stream.length - stream.offset} bytes are lost")
            elif stream.path == stream.family or not (stream.is_compressed or os.path.exists(stream.family)):
                self._reports.loss(f"{event}: any lines after its first {stream.offset} bytes are lost")

    def _forget_oldest(self) -> None:
        if len(self.streams) - len(self.homes) - len(self._searched_s) <= GONE_STREAMS:
            return
        gone = (stream for stream in self.streams.values() if stream.gone_at)
        for stream in sorted(gone, key=lambda stream: (not stream.is_finished, stream.gone_at))[:-GONE_STREAMS]:
            self._remove_homeless(self.streams.pop(stream.id))
            self._relatives.remove(stream)
            del self.contexts[stream.id]
            self._state.set(f"context {stream.id}", None)
            self._state.set(f"stream {stream.id}", None)


def _inode(stream: Stream) -> int:
    return stream.identity[0] if stream.identity else 0


def _is_abandoned(file: OpenFile, now_s: float) -> bool:
    return not file.is_listed and now_s - file.changed_s >= (DELETED_S if file.is_deleted() else MOVED_S)
