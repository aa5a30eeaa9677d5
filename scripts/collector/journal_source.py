"""The collector's source for systemd's journal. It builds batches of entries, and saves how far they are stored.

A thread reads the entries with a `BootReader`, which keeps one position for each boot. A server does not store the last
entries of a batch if their stack trace may continue. These *leftover* entries are saved in the state, and start the
next batch.
"""

import json
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, takewhile
from typing import Any, NamedTuple

from .combined_sources import Group
from .container_exit_details import ContainerFacts
from .journal_reader import BootReader, Position, Start
from .journalctl import Cursor, Journalctl
from .problem_reports import Reports
from .source_interface import SERVICE, Batch, QueuedSource, entries_chunk
from .state import State
from .systemd_unit_names import with_unit_name

QUEUE_BYTES = 2_097_152
# If the queue stays full for this long, journalctl is ended. Only a new one reveals entries that were deleted
# meanwhile.
BLOCKED_S = 5.0
RESTART_S = 2.0
PAUSE_S = 1.0  # After this time without a new entry, a stack trace is complete.
LEFT_SHARE = 0.9  # Leftover entries that need more than this share of a batch are stored as they are.
FEW_ENTRIES = 8  # In a batch of up to this many entries, their fields are sorted. For more, that takes too long.

_FIELDS = {SERVICE: "journal"}
_BOOTS_KEY = "boots"  # The position of a batch is {"boots": {folder: [the last position in each boot]}}.


class JournalOptions(NamedTuple):
    """How a journal is read.

    Attributes:
        query: the query string of its requests.
        since_us: the time from which its first start reads; 0 for all.
        is_new: this is its first start.
        uses_unit_names: `--unit-names`, which only a journal that was first read without such names needs.
        docker_folders: the folders that sources name for Docker's data.
    """

    query: str = ""
    since_us: int = 0
    is_new: bool = False
    uses_unit_names: bool = False
    docker_folders: tuple[str, ...] = ()


@dataclass
class Progress:
    """What is saved about the journal in one folder, besides its positions.

    Attributes:
        backlog_end_us: the time of the first start; 0 once the entries from before it are stored.
        is_history: as in a chunk.
        start: a Start, until the boots have got their positions from it.
    """

    folder: str
    backlog_end_us: int
    is_history: bool
    start: list[Any] | None = None


@contextmanager
def open_journals(
    wanted: Mapping[str, JournalOptions], state: State, reports: Reports, *, follows: bool
) -> Iterator[Group]:
    """Open the journals in the `wanted` folders as one source. The folder "" stands for this machine's journal.

    With `follows`, they keep waiting for new entries.
    """
    now_us = time.time_ns() // 1_000
    known = {saved["folder"]: Progress(**saved) for saved in state.load_all("journal progress ")}

    # A folder that the state does not know begins at --since, or at its start. All that it has now is a backlog.
    wanted = {folder: options._replace(is_new=folder not in known) for folder, options in wanted.items()}
    for folder in wanted.keys() - known.keys():
        start = list(Start(wanted[folder].since_us)) if wanted[folder].since_us else None
        known[folder] = Progress(folder, now_us, is_history=True, start=start)

    # A journal that is no longer wanted only finishes what the previous run has begun.
    journals = {
        folder: Journal(progress, wanted.get(folder), state, reports, follows=follows)
        for folder, progress in known.items()
    }

    def owner_of(batch: Batch) -> Journal | None:
        [folder] = batch.position[_BOOTS_KEY]
        return journals.get(folder)

    with closing(Group(journals.values(), owner_of)) as group:
        yield group


def position_prefix(folder: str) -> str:
    """Return how the names of a journal's positions in the state begin. The id of a boot follows."""
    return f"journal position {json.dumps(folder)} "  # quoted, so that it starts no other's


def positions_in(batch_position: Mapping[str, Any]) -> tuple[str, list[Any]]:
    """Return the folder of a batch's journal, and the last position that the batch reaches in each boot."""
    [(folder, positions)] = batch_position[_BOOTS_KEY].items()
    return folder, positions


def _with_sorted_fields(entry: bytes) -> bytes:
    """Return a JSON entry with its fields sorted by name. Invalid JSON is returned unchanged.

    journalctl prints the fields in a random order. In a fixed order, saved requests compress better.
    """
    try:
        return json.dumps(json.loads(entry), sort_keys=True, ensure_ascii=False, separators=(",", ":")).encode()
    except ValueError:
        return entry


class Journal(QueuedSource[Position]):
    """The journal in one folder, and the Sink of its reader. Without `options`, no further entries are read."""

    def __init__(
        self,
        progress: Progress,
        options: JournalOptions | None,
        state: State,
        reports: Reports,
        *,
        follows: bool,
    ) -> None:
        super().__init__(QUEUE_BYTES, options.query if options else "")
        self._progress, self._options, self._follows = progress, options, follows
        self._state, self._reports = state, reports
        self._folder = folder = progress.folder

        # Load what the previous run has saved: the position in each boot, where finished boots end, and leftover
        # entries.
        self._position_prefix = position_prefix(folder)
        self._positions = {saved[0]: Position(*saved) for saved in state.load_all(self._position_prefix)}
        self._ends: dict[str, str] = state.load(f"journal ends {folder}", {})
        self._leftover: list[str] = state.load(f"journal left {folder}", [])  # as in a chunk

        # A new journal names services after their units. Any other keeps its names, because rules may rely on them.
        self._uses_unit_names: bool = state.load(f"journal unit names {folder}", default=False)
        if options and (options.is_new or options.uses_unit_names):
            self._uses_unit_names = True
            state.set(f"journal unit names {folder}", value=True)
        self._save_progress()
        self._changes: deque[Callable[[], None]] = deque()  # from the reader; only the main thread changes the state
        self._last_activity_s = math.inf  # when an entry was last queued or acknowledged
        self._journalctl = Journalctl(folder, reports.warn, reports.unreadable)
        self._containers = ContainerFacts(options.docker_folders if options else (), self._journalctl.podman_name)
        self._reader: BootReader | None = None
        self._closed = threading.Event()
        self._thread: threading.Thread | None = None

    def poll(self, *, is_sending: bool) -> None:
        """Start the reader's thread once that is safe, or check that it is not stuck.

        Then save what it has reported.
        """
        super().poll(is_sending=is_sending)
        if self._reader:
            self._reader.watch()
        elif self._options and (self._options.is_new or not is_sending):
            # If the previous run has left a request, wait until that is acknowledged, because it moves the saved
            # positions. A journal that is read for the first time has no such request.
            self._start_reader()
        self._apply_changes()

    def _start_reader(self) -> None:
        """Start the thread that reads the journal, from the saved position in each boot."""
        # `start` is a starting point for the whole journal, such as the time of `--since`. It is saved only until the
        # reader has converted it into a position in each boot.
        start = Start(*self._progress.start) if self._progress.start else None
        self._reader = BootReader(
            self._journalctl, self, self._reports, positions=self._positions, ends=self._ends, start=start
        )
        # Do that conversion right away for `--since`. If the collector were killed first and the clock set back, the
        # saved time would select other entries in the next run.
        if start and start.since_us:
            self._reader.place()
        self._last_activity_s = time.monotonic()
        self._thread = threading.Thread(target=self._run, args=[self._reader], daemon=True)
        self._thread.start()

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """The next batch; None if nothing is due.

        The entries that a server has left over, because their stack trace may continue, go before the new ones. They
        are sent alone, to be stored as they are, if no further entry fits beside them or none is coming.
        """
        if self._query in refused:
            return None
        leftover_bytes = sum(map(len, self._leftover)) * 3 // 4  # they are in Base64

        if self._entries:
            next_entry, _position = self._entries[0]
            must_go_alone = leftover_bytes > min(LEFT_SHARE * most_bytes, most_bytes - len(next_entry))
        else:
            must_go_alone = self._has_ended() or time.monotonic() - self._last_activity_s >= PAUSE_S
        if self._leftover and must_go_alone:
            return self._leftover_batch(most_bytes)
        if not self._entries:
            return None
        return super().read(most_bytes - leftover_bytes)

    def _leftover_batch(self, most_bytes: int) -> Batch:
        """Build a batch that sends the leftover entries again, without any new ones.

        A server leaves over the last entries of a batch if their stack trace may continue. The new batch has as many of
        them as fit into `most_bytes`, but at least one. They were already read from the journal, so it advances no
        position.
        """
        # They may not all fit, because a response with status 413 may have lowered the limit.
        entry_sizes = (len(entry) * 3 // 4 for entry in self._leftover)  # 4 characters of Base64 encode 3 bytes.
        running_bytes = accumulate(entry_sizes)
        fitting_count = len([size for size in running_bytes if size <= most_bytes])
        entries = self._leftover[: max(1, fitting_count)]
        self._in_flight_count = 0  # So the acknowledgement removes no entry from the queue.

        # The backlog is the entries from before the collector's first start.
        is_in_backlog = bool(self._progress.backlog_end_us)
        backlog = len(entries) if is_in_backlog else 0
        chunk = {"entries": entries, "fields": _FIELDS, "backlog": backlog, "is_history": self._progress.is_history}
        no_progress: dict[str, Any] = {_BOOTS_KEY: {self._folder: []}}
        return Batch([chunk], no_progress, self._query, rereads=[0])

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        """Save how far a stored batch has reached in each boot, and which of its entries must be sent again.

        The server does not store the last entries of a batch if their stack trace may continue. It lists their indexes
        as "left", and these leftover entries start the next batch.
        """
        super().acknowledge(batch, results)
        self._apply_changes()
        chunk = batch.chunks[0]  # a batch of a journal has only one
        result = results[0]
        sent = chunk["entries"]
        progress = self._progress

        # The new leftover entries are those that the server did not store, and those that did not fit into the batch.
        left_by_server = [sent[index] for index in result.get("left", ())]
        not_sent = self._leftover[len(sent) :]
        self._save_leftover(left_by_server + not_sent)

        # Save how far the batch has reached in each boot.
        positions = batch.position[_BOOTS_KEY][self._folder]
        for values in positions:
            self._save_position(Position(*values))

        # The backlog consists of the entries from before the collector's first start, and "backlog" counts those in
        # this chunk. Once a later entry is stored, the backlog is over, and an old time can only mean a wrong clock.
        has_new_entries = chunk.get("backlog", len(sent)) < len(sent)
        if positions and has_new_entries and progress.backlog_end_us:
            progress.backlog_end_us = 0
            self._save_progress()

        # The server has found a recent record in the backlog, so it need no longer be treated as old history.
        if result.get("ends_history"):
            progress.is_history = False
            self._save_progress()
        self._last_activity_s = time.monotonic()

    def is_starting(self) -> bool:
        return not self._has_ended() and not (self._reader and self._reader.has_looked)

    def is_drained(self) -> bool:
        return self._has_ended() and super().is_drained() and not self._leftover and not self._changes

    def close(self) -> None:
        self._closed.set()
        self._journalctl.close()
        self._apply_changes()

    def put(self, entry: bytes, position: Position) -> bool:
        """Queue an entry for the reader's thread, with any details about its unit or container added.

        It then waits up to BLOCKED_S for the queue to have room. False tells the reader to stop for now.
        """
        if self._uses_unit_names:
            entry = with_unit_name(entry)
        self._put(self._containers.added_to(entry), position)
        self._last_activity_s = time.monotonic()
        return self._has_room(BLOCKED_S) and not self._closed.is_set()

    def placed(self, positions: list[Position]) -> None:
        self._changes.append(partial(self._save_start, positions))

    def ended(self, boot: str, cursor: str) -> None:
        self._changes.append(partial(self._save_end, boot, cursor))

    def _run(self, reader: BootReader) -> None:
        """Read the journal in a thread until it is closed. journalctl is restarted after a pause or a failure."""
        while not self._closed.is_set():
            try:
                # Start over while the queue is full, or if the reading was interrupted before the journal's end.
                if not self._has_room(RESTART_S) or not reader.read(follows=self._follows):
                    continue
            except (OSError, ValueError) as error:
                if not self._closed.is_set():
                    self._reports.unreadable("the journal", error)
            if not self._follows:
                return
            self._closed.wait(RESTART_S)

    def _has_ended(self) -> bool:
        return not self._options or bool(self._thread and not self._thread.is_alive())

    def _batch(self, entries: list[tuple[bytes, Position]], most_bytes: int) -> Batch:
        """Build a batch with a single chunk from queued entries, each of which comes with its position in the journal.

        The leftover entries go first: those that the server did not store last time, because their stack trace might
        continue. `"end": "open"` allows it to hold back the last entries again.
        """
        # Each request is saved compressed, and a fixed order of fields makes it smaller. For many entries, sorting
        # would take too long.
        if len(entries) <= FEW_ENTRIES:
            entries = [(_with_sorted_fields(entry), position) for entry, position in entries]

        # Only the first entry can be too large, because the queue hands out such an entry alone.
        first_entry, first_position = entries[0]
        if len(first_entry) > most_bytes:
            self._reports.loss(
                f"the journal's entry {first_position.cursor} is cut to the {most_bytes} bytes that a server takes"
            )
        chunk = entries_chunk((entry[:most_bytes] for entry, _position in entries), _FIELDS)
        chunk |= {"entries": self._leftover + chunk["entries"], "end": "open"}

        # Tell the server how many of the first entries are from before the collector's first start (`backlog_end_us`,
        # which is 0 once all those are stored). Their old times are genuine, and not the result of a wrong clock.
        positions = [position for _entry, position in entries]
        if end_us := self._progress.backlog_end_us:
            older = takewhile(lambda position: Cursor.parse(position.cursor).time_us < end_us, positions)
            chunk["backlog"] = len(self._leftover) + len(list(older))
            chunk["is_history"] = self._progress.is_history

        # The batch's position consists of the last position that it reaches in each boot.
        last_by_boot = {position.boot: position for position in positions}
        reached = {_BOOTS_KEY: {self._folder: list(last_by_boot.values())}}
        return Batch([chunk], reached, self._query, rereads=[0])

    def _apply_changes(self) -> None:
        while self._changes:
            self._changes.popleft()()

    def _save_start(self, positions: list[Position]) -> None:
        for position in positions:
            self._save_position(position)
        self._progress.start = None
        self._save_progress()

    def _save_end(self, boot: str, cursor: str) -> None:
        self._ends[boot] = cursor
        self._state.set(f"journal ends {self._folder}", self._ends)

    def _save_position(self, position: Position) -> None:
        """A vanished boot keeps its position, because its files may return, such as when /var is mounted."""
        self._positions[position.boot] = position
        self._state.set(self._position_prefix + position.boot, position)

    def _save_leftover(self, leftover: list[str]) -> None:
        """Replace the entries that must start the next batch, and write them to the state if they have changed."""
        if leftover != self._leftover:
            self._leftover = leftover
            self._state.set(f"journal left {self._folder}", leftover)

    def _save_progress(self) -> None:
        self._state.set(f"journal progress {self._folder}", vars(self._progress))
