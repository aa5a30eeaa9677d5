"""Reads systemd's journal boot by boot, so that each entry is read exactly once even if the clock was changed.

journalctl orders two entries by their sequence numbers if their files share a sequence, else by the monotonic clock if
they belong to the same boot, and else by the wall clock. It skips whatever is before its cursor in that order. So a
single cursor loses entries when a boot starts with new files and an earlier clock. Therefore each boot is read by
itself, and has its own position. A boot without a position is read from its start.

A *pass* reads the boots that may have new entries, and then follows the latest one until another boot gets an entry.
The folder of `--journal-dir` may hold the journals of several machines. To *vacuum* is journald's word for deleting old
journal files.
"""

import glob
import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple, Protocol

from .file_listing import obstacle_to
from .journalctl import ENTRY_BYTES, FOLDERS, Cursor, Entry, Header, Journalctl, header_of, machine_of, running_boot
from .migrations import single_cursor
from .problem_reports import Reports

WATCH_S = 1.0  # The time between two looks at the headers of the files.


class Position(NamedTuple):
    """The last entry that was read of a boot.

    Attributes:
        rank: its place among the entries with the same times, from 1. With 0, it is the first entry to read instead.
    """

    boot: str
    cursor: str
    rank: int


class Start(NamedTuple):
    """Where the boots that exist at the first pass begin: at a time, or after a cursor (see `single_cursor`)."""

    since_us: int = 0
    cursor: str = ""


class _Survey(NamedTuple):
    """What a journal has at the start of a pass.

    Attributes:
        listed: the boots that journalctl lists.
        boots: those, and the boots that the headers name.
        latest: the boot to follow.
    """

    headers: set[Header]
    listed: set[str]
    boots: set[str]
    latest: str


class Sink(Protocol):
    """Receives the entries and positions that a `BootReader` finds. It is called in the reader's thread."""

    def put(self, entry: bytes, position: Position) -> bool:
        """Queue an entry; False if the reader must pause."""

    def placed(self, positions: list[Position]) -> None:
        """Save the positions that replace the Start."""

    def ended(self, boot: str, cursor: str) -> None:
        """Save that no entry of a boot is expected after this cursor."""


class BootReader:
    """Reads each boot of a journal from its saved position, and passes the entries to a sink.

    `positions` and `ends` are keyed by boot id. `ends` has the last cursor of each boot that is over.

    Attributes:
        has_looked: a pass has reached the end of the journal, or has failed.
    """

    def __init__(
        self,
        journal: Journalctl,
        sink: Sink,
        reports: Reports,
        *,
        positions: dict[str, Position],
        ends: dict[str, str],
        start: Start | None,
    ) -> None:
        self._journal, self._sink, self._reports = journal, sink, reports
        self._positions, self._final_cursors, self._pending_start = dict(positions), dict(ends), start
        self._headers_at_last_pass: set[Header] | None = None  # at the start of the last complete pass
        self._watched: set[Header] = set()  # at the last call of `watch`
        self._last_printed_numbers: dict[tuple[str, str], int] = {}  # by boot and sequence id
        self._earlier_file: Path | None = None  # the last that `_is_vacuumed` has found; it tries that first
        self._is_following = self._is_interrupted = False
        self._lock = threading.Lock()  # an interruption must not hit the next pass
        self._watch_at_s = 0.0
        self.has_looked = False

    def read(self, *, follows: bool) -> bool:
        """Read all new entries of all boots, and with `follows` keep waiting for more from the latest boot.

        Returns False if that was interrupted, so that the caller should call again. Raises OSError and ValueError.
        """
        try:
            survey = self._survey()
            if survey and not self._catch_up(survey):
                return False
        except (OSError, ValueError):
            self.has_looked = True
            raise
        self.has_looked = True
        if not survey:
            return True

        # Remember the headers of the journal files, so that `watch` and the next call can tell which have grown.
        self._headers_at_last_pass, self._watched = survey.headers, set()
        return self._follow(survey.latest) if follows else True

    def place(self) -> None:
        """Turn the Start into positions now, if the journal can be read. Else the first pass does that."""
        with suppress(OSError, ValueError):
            self._survey()

    def watch(self) -> None:
        """Interrupt `journalctl --follow` if the journal files have an entry that it has not printed.

        Such an entry belongs to another boot, or journalctl was not notified of it, as in a folder that was created
        after its start. The main thread calls this while the reader's thread is blocked in `read`, which then starts
        anew.
        """
        if not self._is_following or time.monotonic() < self._watch_at_s:
            return
        self._watch_at_s = time.monotonic() + WATCH_S
        # Check the headers from the previous call (`_watched`), since journalctl has had time to print their entries.
        # Those that are unchanged since it began to follow (`_headers_at_last_pass`) need no check.
        changed = self._watched - (self._headers_at_last_pass or set())
        is_stuck = any(self._has_unprinted_entries(header) for header in changed)

        # The lock ensures that this kills the journalctl that follows, and not one that was started afterwards.
        with self._lock:
            if is_stuck and self._is_following:
                self._is_interrupted = True
                self._journal.kill()
        with suppress(OSError, ValueError):
            self._watched = set(self._read_headers(self._journal.files()).values())

    def _has_unprinted_entries(self, header: Header) -> bool:
        """Check whether a journal file's header names a later entry than the last one that journalctl has printed."""
        last_printed = self._last_printed_numbers.get((header.last_boot, header.sequence), 0)
        return header.last_number > last_printed

    def _survey(self) -> _Survey | None:
        """Find out which boots the journal has, and which is the latest. Return None if its files have no entries.

        The first time, this also converts the requested start into a position in each boot.
        """
        files = self._journal.files()
        if not files:  # journalctl would print nothing and succeed
            folder = self._journal.folder or FOLDERS[0]
            raise ValueError(f"no journal file is visible in {folder}{obstacle_to(f'{glob.escape(folder)}/*')}")
        headers = self._read_headers(files)
        if not headers:
            if not self.has_looked:
                self._reports.warn(f"no readable journal file in {files[0].parent} has an entry yet")
            return None
        listed = self._journal.boots()
        if not listed:
            self._reports.unreadable(str(min(headers)), "it is damaged, or its entries have no _BOOT_ID")
        boots = listed | {header.last_boot for header in headers.values()}  # a damaged file cuts the list short

        # The latest boot is the running one. If the journal does not have that, it is the last boot of the newest file.
        latest = running_boot()
        if latest not in boots:
            newest_file = max(headers, key=_recency_key)
            latest = headers[newest_file].last_boot
        if self._pending_start:
            is_one_machine = len(set(map(machine_of, files))) == 1
            self._convert_start_to_positions(self._pending_start, boots, latest if is_one_machine else "")
        return _Survey(set(headers.values()), listed, boots, latest)

    def _read_headers(self, files: list[Path]) -> dict[Path, Header]:
        """Return the header of each journal file that has entries. Report it if this user may not read some files."""
        headers, denied = {}, []
        for file in files:
            try:
                if header := header_of(file):
                    headers[file] = header
            except PermissionError:
                denied.append(file)
        if denied:  # journalctl would skip them without failing
            self._reports.unreadable(str(min(denied)), "permission denied; add this user to the group systemd-journal")
        return headers

    def _convert_start_to_positions(self, start: Start, boots: set[str], latest_boot: str) -> None:
        """Turn one starting point for the whole journal into a read position in each boot, and save these positions.

        `latest_boot` is the id of the newest boot, or "" if the boots belong to several machines and so have no order.
        `_pending_start` is then cleared, so that this happens only once.
        """
        if start.cursor:
            unfinished = {boot for boot in boots if not self._is_finished(boot)}
            positions = list(map(Position._make, single_cursor.positions_at(start.cursor, unfinished, latest_boot)))
        else:
            # A boot that already has a position keeps it.
            positions = list(self._positions_at_time(start.since_us, boots - self._positions.keys()))
        self._positions |= {position.boot: position for position in positions}
        self._pending_start = None
        self._sink.placed(positions)

    def _positions_at_time(self, since_us: int, boots: set[str]) -> Iterator[Position]:
        """Yield each boot's position: at its first entry since `since_us`, or after its last if all are older."""
        # A position with 0 means that its entry is still unread, and one with 1 that reading continues after it.
        for boot in boots:
            last = self._first_entry(boot, "--lines=1")  # before the search, so that no new entry falls between them
            if first := self._first_entry(boot, f"--since=@{since_us // 10**6}.{since_us % 10**6:06}"):
                yield Position(boot, first.text, 0)
            elif last:
                yield Position(boot, last.text, 1)

    def _boots_with_new_entries(self, survey: _Survey) -> set[str]:
        """Return the ids of the boots that may have unread entries, so that the others need no run of journalctl.

        `survey` describes the journal as it is now. A boot is finished if it is over and was read completely.
        """
        headers, listed_by_journalctl, boots, _latest = survey
        unfinished_boots = {boot for boot in boots if not self._is_finished(boot)}
        # The first time, there are no headers to compare with. A finished boot of this machine cannot grow, but a
        # folder given by `--journal-dir` may still receive entries for any boot.
        if self._headers_at_last_pass is None:
            return boots if self._journal.folder else unfinished_boots

        # A header changes when its file gains an entry, and names the boot of that entry.
        grown_boots = {header.last_boot for header in headers - self._headers_at_last_pass}
        # If a header names a boot that journalctl does not list, any boot may have grown. Old releases of
        # systemd-journal-remote cause that, because they write the receiver's boot into the header.
        if grown_boots - listed_by_journalctl:
            return boots
        return unfinished_boots | grown_boots

    def _catch_up(self, survey: _Survey) -> bool:
        """Read each boot that may have new entries to its end, the oldest first.

        Return False if that was interrupted.
        """
        latest = survey.latest
        first_entries: dict[str, Cursor | None] = {}  # None if a boot has no entries; a damaged one is left out
        for boot in self._boots_with_new_entries(survey) | {latest}:
            with self._tolerating_damage(boot):
                first_entries[boot] = self._first_entry(boot)

        self._end_vacuumed_boots(survey, first_entries)

        # The latest boot goes last whatever its clock says, and it does not end, because it is followed afterwards.
        in_order = sorted((boot == latest, first.time_us, boot) for boot, first in first_entries.items() if first)
        for is_latest, _time_us, boot in in_order:
            with self._tolerating_damage(boot):
                if not self._read_boot(boot):
                    return False
                if not is_latest and boot in self._positions:
                    self._end_boot(boot)
        return True

    def _end_vacuumed_boots(self, survey: _Survey, first_entries: dict[str, Cursor | None]) -> None:
        """Mark as finished each earlier boot whose entries journald has deleted (vacuumed), and report unread ones.

        `first_entries` maps each examined boot to the first entry that still exists at or after its read position, or
        to None. The sequence numbers of these entries can show how many entries of a deleted boot are lost.
        """
        surviving_entries = [first for first in first_entries.values() if first]
        for boot in self._positions.keys() - {survey.latest}:
            has_vanished = boot not in survey.boots
            has_no_entries_left = boot in first_entries and not first_entries[boot]
            if has_vanished or has_no_entries_left:
                self._end_vanished_boot(boot, surviving_entries)

    @contextmanager
    def _tolerating_damage(self, boot: str) -> Iterator[None]:
        """Report and suppress a failure to read one boot, so that a damaged boot does not block the others."""
        try:
            yield
        except OSError as error:
            if self._journal.is_closed:
                raise
            self._reports.unreadable(f"the boot {boot} of the journal", error)

    def _first_entry(self, boot: str, *options: str) -> Cursor | None:
        """Return the cursor of a boot's first entry that the journalctl `options` select, or None if there is none.

        Without options, it looks from the boot's saved position on.
        """
        with closing(self._journal.entries(boot, *(options or self._options_from_position(boot)))) as entries:
            return next((cursor for _, cursor in entries), None)

    def _options_from_position(self, boot: str) -> list[str]:
        """Return the options that make journalctl print a boot from its saved position on, or else from its start."""
        # --cursor prints the entry at the position too. With --after-cursor, its deletion would go unnoticed.
        position = self._positions.get(boot)
        # Without --no-tail, --follow would limit the output of existing entries to the last few.
        return ["--no-tail", f"--cursor={position.cursor}"] if position else ["--no-tail"]

    def _follow(self, boot: str) -> bool:
        """Read a boot and wait for its new entries. Return False if `watch` or a full sink has interrupted that."""
        self._is_following = True
        try:
            return self._read_boot(boot, "--follow")
        except OSError:
            if not self._is_interrupted:
                raise
            return False
        finally:
            with self._lock:
                self._is_following = self._is_interrupted = False

    def _read_boot(self, boot: str, *options: str) -> bool:
        """Pass the entries that follow a boot's position to the sink. Return False if the sink asks for a pause.

        `options` are further arguments for journalctl. Entries that were vacuumed before they were read are reported.
        """
        while True:  # Each iteration starts journalctl at the current position.
            position = self._positions.get(boot, Position(boot, "", 0))
            previous = Cursor.parse(position.cursor)
            # Several entries may have the same timestamps, and the rank says which of them was read last, from 1. A
            # rank of 0 means that nothing was read yet, so the entry at the cursor is itself still unread.
            rank = position.rank
            with closing(self._journal.entries(boot, *self._options_from_position(boot), *options)) as entries:
                unread = self._skip_read_entries(position, entries) if rank else []
                # If `_skip_read_entries` returns entries, it has already reported the gap before them.
                may_lack_entries = bool(rank) and not unread
                for entry, cursor in itertools.chain(unread, entries):
                    is_new_sequence = (boot, cursor.sequence) not in self._last_printed_numbers
                    self._last_printed_numbers[boot, cursor.sequence] = cursor.number
                    if is_new_sequence and rank:
                        # journald has begun a new numbering (sequence), as when it moves entries from /run to /var.
                        # journalctl repeats or skips entries meanwhile, so start it again at the position.
                        break
                    # A jump in the sequence numbers is a loss only if the previous entry has been deleted, too.
                    has_jumped = cursor.sequence == previous.sequence and cursor.number > previous.number + 1
                    if may_lack_entries and has_jumped and self._is_vacuumed(previous):
                        self._report_gap(previous, cursor)  # journald deleted them before journalctl got there.
                    may_lack_entries = True
                    # Advance the position, and pass the entry on.
                    rank = rank + 1 if cursor.has_same_times(previous) else 1
                    previous = cursor
                    whole = entry or self._shortened(boot, cursor)  # an entry that is too long arrives empty
                    self._positions[boot] = Position(boot, cursor.text, rank)
                    if not self._sink.put(whole, self._positions[boot]):
                        return False
                else:  # no `break`: journalctl has printed its last entry
                    return True

    def _skip_read_entries(self, position: Position, entries: Iterator[Entry]) -> list[Entry]:
        """Advance journalctl's `entries` past those that were read before, the last of which is at `position`.

        Normally the very first entry is the one at `position`, and the result is []. If journald has deleted that
        entry, this reports the gap, and returns the entries that it took from the iterator while searching. The caller
        must process those, because they are unread.

        Early in a boot, journald moves entries from /run to /var, which gives them a new sequence id and new cursors. A
        moved entry is therefore recognised by its timestamps and its content. Several entries may share their
        timestamps, and `position.rank` says how many of those were read.
        """
        last_read = Cursor.parse(position.cursor)
        consumed = []
        for entry, cursor in entries:
            self._last_printed_numbers[position.boot, cursor.sequence] = cursor.number
            is_moved = cursor.sequence != last_read.sequence
            # Newer releases of journalctl seek by the wall clock too, and may then start before the position.
            if is_moved and cursor.monotonic_us < last_read.monotonic_us:
                continue
            consumed.append((entry, cursor))
            if cursor.text == last_read.text:
                return []

            # The cursor differs. This is already a later entry, unless it was moved and has the same timestamps.
            may_be_last_read = is_moved and cursor.has_same_times(last_read)
            if not may_be_last_read:
                break
            if cursor.content_hash == last_read.content_hash and len(consumed) >= position.rank:
                return []

        # The entry at `position` was not found, so journald has deleted it.
        if consumed:
            _entry, first_unread = consumed[0]
            self._report_gap(last_read, first_unread)
        return consumed

    def _is_vacuumed(self, cursor: Cursor) -> bool:
        """Check whether the journal file with the entry at `cursor` has been deleted.

        A jump in the sequence numbers does not prove that, because the missing entries may be in files that are not
        read.
        """

        def starts_before(file: Path) -> bool:
            with suppress(PermissionError):
                if header := header_of(file):
                    return header.sequence == cursor.sequence and header.first_number <= cursor.number
            return False

        # journald deletes its oldest files first, so the entry remains if any file of its sequence starts at or before
        # it. The file that proved this last time is tried first, which usually saves reading all headers.
        if self._earlier_file and starts_before(self._earlier_file):
            return False
        self._earlier_file = next(filter(starts_before, self._journal.files()), None)
        return self._earlier_file is None

    def _shortened(self, boot: str, cursor: Cursor) -> bytes:
        """Fetch an oversized entry again with its large fields cut, and report the loss."""
        entry = self._journal.shortened(boot, cursor)
        if self._is_interrupted or self._journal.is_closed:  # the entry may be incomplete
            raise InterruptedError
        self._reports.loss(
            f"the journal's entry {cursor.text} has over {ENTRY_BYTES} bytes, so its large fields are cut"
        )
        return entry

    def _is_finished(self, boot: str) -> bool:
        return boot in self._positions and self._positions[boot].cursor == self._final_cursors.get(boot)

    def _end_boot(self, boot: str) -> None:
        """Record that a boot is over and was read up to its current position, unless that is recorded already."""
        if not self._is_finished(boot):
            self._final_cursors[boot] = self._positions[boot].cursor
            self._sink.ended(boot, self._final_cursors[boot])

    def _end_vanished_boot(self, boot: str, next_entries: list[Cursor]) -> None:
        """End a boot that has vanished from the journal, and report a gap if it was not read to its end.

        `next_entries` has the next entry of each remaining boot. The nearest one shows how many entries are missing.
        """
        position = self._positions[boot]
        last = Cursor.parse(position.cursor)

        # A cursor from another boot only marks where reading began, and says nothing about this boot's entries.
        if last.boot == boot and not self._is_finished(boot):
            later = [first for first in next_entries if first.sequence == last.sequence and first.number > last.number]
            self._report_gap(last, min(later, key=lambda first: first.number, default=None))
        self._end_boot(boot)

    def _report_gap(self, last: Cursor, following: Cursor | None) -> None:
        """Report that entries between `last`, which was read, and `following` were deleted before they could be read.

        If both belong to the same sequence, their numbers tell how many are lost. Otherwise the loss is only possible.
        """
        name = f"the journal in {self._journal.folder}" if self._journal.folder else "the journal"
        place = f"after {datetime.fromtimestamp(last.time_us / 1e6, UTC):%Y-%m-%dT%H:%M:%SZ} in the boot {last.boot}"
        if not following or following.sequence != last.sequence:
            self._reports.doubt(f"{name} was vacuumed, or cleared by a reboot: entries {place} may be missing")
            return
        missing = following.number - last.number - 1
        if missing > 0:
            self._reports.loss(f"{name} was vacuumed: {missing} entries {place} are lost")


def _recency_key(file: Path) -> tuple[bool, bool, int]:
    """Return a sort key that is highest for the journal file that is most likely being written now.

    The active system journal ranks first, then any other active file. The modification time only breaks ties, because
    the clock may have been set back.
    """
    is_system_journal = file.name == "system.journal"
    is_active = "@" not in file.name  # journald adds "@" and a suffix when it archives a file.
    try:
        return is_system_journal, is_active, file.stat().st_mtime_ns
    except OSError:
        return False, False, 0
