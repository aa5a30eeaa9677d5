"""Follows systemd's journal through `journalctl`.

Its position is the cursor of the last sent entry, and the entries that a server has left because their stack trace may
continue. These are saved with the cursor, and start the next batch.
"""

import json
import math
import os
import re
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import accumulate, takewhile
from pathlib import Path
from typing import IO, Any

from .reports import Reports
from .source import SERVICE, Batch, QueuedSource, entries_chunk
from .state import State

QUEUE_BYTES = 2_097_152
ENTRY_BYTES = 393_216  # a larger entry, such as a core dump, loses its large fields
BLOCKED_S = 5.0  # then journalctl is ended: only a new one reveals that entries were vacuumed meanwhile
RESTART_S = 2.0
PAUSE_S = 1.0  # without a new entry, after which a stack trace is complete
LEFT_SHARE = 0.9  # of a batch; left entries that need more are stored as they are
MACHINE_ID = Path("/etc/machine-id")
FOLDERS = ("/var/log/journal", "/run/log/journal")

_FIELDS = {SERVICE: "journal"}
_CURSOR = re.compile(rb'"__CURSOR" ?: ?"([^"]+)"')
_CURSOR_BYTES = 512
_CURSOR_TIME = re.compile(r"(?:^|;)t=([0-9a-f]+)")  # microseconds since 1970


class Journal(QueuedSource):
    """Reads the journal in `folder` ("": this machine's; None: disabled). With `follows`, it waits for new entries."""

    def __init__(self, folder: str | None, state: State, reports: Reports, *, follows: bool) -> None:
        super().__init__(QUEUE_BYTES)
        self._folder, self._state, self._reports, self._follows = folder, state, reports, follows
        self._stored: dict[str | None, str] = state.load("cursors", {})  # by folder
        self._left: list[str] = state.load("left entries", [])  # as in a chunk
        # By folder: the time of the first start of a release after 0.4.0; 0 once the entries from before it are stored.
        self._backlogs: dict[str | None, int] = state.load("journal backlogs", {})
        self._is_history: dict[str | None, bool] = state.load("journal histories", {})  # as in a chunk
        if folder is not None and folder not in self._backlogs:
            self._backlogs[folder] = time.time_ns() // 1_000
            self._is_history[folder] = folder not in self._stored
            self._save_backlogs()
        self._active_s = math.inf  # when an entry was last queued or acknowledged
        self._cursor = ""  # of the last queued entry
        self._losses: deque[str] = deque()
        self._processes: list[subprocess.Popen[bytes]] = []
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def poll(self, *, is_sending: bool) -> None:
        super().poll(is_sending=is_sending)
        if self._folder is not None and not self._thread.ident and not is_sending:  # a replay has moved the cursor
            self._cursor = self._stored.get(self._folder, "")
            self._active_s = time.monotonic()
            self._thread.start()
        while self._losses:
            self._reports.loss(self._losses.popleft())

    def read(self, most_bytes: int) -> Batch | None:
        left_bytes = sum(map(len, self._left)) * 3 // 4  # they are in Base64
        if self._entries:
            is_final = left_bytes > min(LEFT_SHARE * most_bytes, most_bytes - len(self._entries[0][0]))
        else:
            is_final = self._has_ended() or time.monotonic() - self._active_s >= PAUSE_S
        if self._left and is_final:
            sizes = accumulate(len(entry) * 3 // 4 for entry in self._left)  # a 413 may have lowered the limit
            entries = self._left[: max(1, sum(size <= most_bytes for size in sizes))]
            self._sent = 0
            backlog = len(entries) if self._backlogs.get(self._folder) else 0
            is_history = self._is_history.get(self._folder, False)
            return Batch([{"entries": entries, "fields": _FIELDS, "backlog": backlog, "is_history": is_history}], {})
        return super().read(most_bytes - left_bytes) if self._entries else None

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        super().acknowledge(batch, results)
        sent = batch.chunks[0]["entries"]
        self._left = [sent[index] for index in results[0].get("left", ())] + self._left[len(sent) :]
        self._stored |= batch.position
        has_new_entries = batch.chunks[0].get("backlog", len(sent)) < len(sent)
        for folder in batch.position:
            if has_new_entries and self._backlogs.get(folder):  # from here on, an old time means a wrong clock
                self._backlogs[folder] = 0
                self._save_backlogs()
        if results[0].get("ends_history"):
            self._is_history |= dict.fromkeys(batch.position or self._backlogs.keys() & {self._folder}, False)
            self._save_backlogs()
        self._active_s = time.monotonic()
        self._state.set("left entries", self._left)
        self._state.set("cursors", self._stored)

    def is_drained(self) -> bool:
        return self._has_ended() and super().is_drained() and not self._left and not self._losses

    def close(self) -> None:
        self._closed.set()
        for process in list(self._processes):
            process.kill()

    def _save_backlogs(self) -> None:
        self._state.set("journal backlogs", self._backlogs)
        self._state.set("journal histories", self._is_history)

    def _has_ended(self) -> bool:
        return self._folder is None or bool(self._thread.ident and not self._thread.is_alive())

    def _batch(self, entries: list[tuple[bytes, str]], most_bytes: int) -> Batch:
        first, cursor = entries[0]
        if len(first) > most_bytes:
            self._reports.loss(f"the journal's entry {cursor} is cut to the {most_bytes} bytes that a facade takes")
        chunk = entries_chunk((entry[:most_bytes] for entry, _ in entries), _FIELDS)
        chunk |= {"entries": self._left + chunk["entries"], "end": "open"}
        if first_start_us := self._backlogs.get(self._folder):
            older = takewhile(lambda entry: _time_us(entry[1]) < first_start_us, entries)
            chunk["backlog"] = len(self._left) + len(list(older))
            chunk["is_history"] = self._is_history.get(self._folder, False)
        return Batch([chunk], {self._folder: entries[-1][1]})

    def _run(self) -> None:
        while not self._closed.is_set():
            try:
                if not self._has_room(RESTART_S) or not self._queue_entries():
                    continue
            except (OSError, ValueError) as error:
                if not self._closed.is_set():
                    self._reports.unreadable("the journal", error)
            if not self._follows:
                return
            self._closed.wait(RESTART_S)

    def _queue_entries(self) -> bool:
        """Run journalctl once; False if it was ended because the queue is full."""
        self._check_files()
        # --after-cursor would hide that the entry is gone.
        start, expected = [f"--cursor={self._cursor}"] if self._cursor else [], self._cursor
        with self._journalctl("--output=json", "--all", "--no-tail", *start, *["--follow"] * self._follows) as process:
            for entry, cursor in self._entries_of(process.stdout):
                previous, expected = expected, ""
                if previous and _entry_id(previous) == _entry_id(cursor):
                    continue
                if previous:
                    self._losses.append(
                        f"the journal was vacuumed or reset: any entries between {previous} and {cursor} are lost"
                    )
                self._put(entry or self._shortened(cursor), cursor)
                self._cursor, self._active_s = cursor, time.monotonic()
                if not self._has_room(BLOCKED_S) or self._closed.is_set():
                    return False
            if process.wait():
                raise OSError(f"journalctl ended with code {process.returncode}")
        return True

    def _check_files(self) -> None:
        """Report what journalctl would skip without failing."""
        folders = [Path(self._folder)] if self._folder else [Path(folder, _machine_id()) for folder in FOLDERS]
        folders += [inner for folder in folders for inner in folder.glob("[0-9a-f]" * 32)]
        files = [file for folder in folders for file in folder.glob("*.journal*")]
        if not files:
            self._reports.unreadable("the journal", f"no journal file is visible in {folders[0]}")
        if denied := next(filter(_is_denied, files), None):
            self._reports.unreadable(str(denied), "permission denied; add this user to the group systemd-journal")
        if len(set(map(_machine_of, files))) > 1:
            self._reports.unreadable(
                f"all of {folders[0]}",
                "it has the journals of several machines, whose late entries journalctl skips; collect on each machine",
            )

    def _entries_of(self, output: IO[bytes]) -> Iterator[tuple[bytes, str]]:
        """Each entry with its cursor. One over ENTRY_BYTES is empty."""
        while line := output.readline(ENTRY_BYTES):
            cursor, entry = _CURSOR.search(line), line
            while not line.endswith(b"\n"):
                if not (more := output.readline(ENTRY_BYTES)):
                    return
                line, entry = line[-_CURSOR_BYTES:] + more, b""
                cursor = cursor or _CURSOR.search(line)
            if cursor:
                yield entry, cursor[1].decode()

    def _shortened(self, cursor: str) -> bytes:
        """An entry with the start of its message. Without --all, journalctl leaves out fields over 4 KiB."""
        with self._journalctl("--output=json", f"--cursor={cursor}", "--lines=1") as process:
            line = process.stdout.readline(ENTRY_BYTES // 2)
        with self._journalctl("--output=cat", "--all", f"--cursor={cursor}", "--lines=1") as process:
            message = process.stdout.read(ENTRY_BYTES // 8).decode(errors="replace")
        self._losses.append(f"the journal's entry {cursor} has over {ENTRY_BYTES} bytes, so its large fields are cut")
        fields = json.loads(line) if line.endswith(b"\n") else {"__CURSOR": cursor}
        return json.dumps(fields | {"MESSAGE": message}).encode()

    @contextmanager
    def _journalctl(self, *options: str) -> Iterator[Any]:
        """A process, which is killed after the block. Its hints, such as about permissions, become warnings."""
        # Without --merge, --follow shows only the latest boot in some versions, such as 252.
        # One cursor cannot follow several machines, so the journals received from others are left out.
        selection = f"--directory={self._folder}" if self._folder else f"_MACHINE_ID={_machine_id()}"
        command = ["journalctl", "--merge", *options, selection]
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0
        ) as process:
            self._processes.append(process)
            hints = threading.Thread(target=self._report_hints, args=[process.stderr], daemon=True)
            hints.start()
            try:
                yield process
            finally:
                process.kill()
                hints.join(RESTART_S)
                self._processes.remove(process)

    def _report_hints(self, hints: IO[bytes]) -> None:
        for line in hints:
            self._reports.warn(f"journalctl: {line.decode(errors='replace').strip()}")


def _machine_id() -> str:
    if not (MACHINE_ID.exists() and (machine_id := MACHINE_ID.read_text().strip())):
        raise ValueError(f"{MACHINE_ID} is missing or empty; name the folder, as in --journal-dir {FOLDERS[0]}")
    return machine_id


def _machine_of(file: Path) -> str:
    """Each machine has a folder, or from systemd-journal-remote files such as remote-web-1@….journal."""
    return file.stem.partition("@")[0] if file.name.startswith("remote-") else file.parent.name


def _is_denied(file: Path) -> bool:
    """Unlike `os.access`, opening a file takes the capabilities of this process into account."""
    try:
        os.close(os.open(file, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def _time_us(cursor: str) -> int:
    return int(match[1], 16) if (match := _CURSOR_TIME.search(cursor)) else 0


def _entry_id(cursor: str) -> list[str]:
    """A cursor without its sequence number, which changes when journald moves the entry from /run to /var."""
    return [part for part in cursor.split(";") if not part.startswith(("s=", "i="))] or [cursor]
