"""Follows systemd's journal through `journalctl`. Its position is the cursor of the last stored entry."""

import json
import re
import subprocess
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any

from .reports import Reports
from .source import SERVICE, Batch, QueuedSource, entries_chunk
from .state import State

QUEUE_BYTES = 2_097_152
ENTRY_BYTES = 393_216  # a larger entry, such as a core dump, loses its large fields
BLOCKED_S = 5.0  # then journalctl is ended: only a new one reveals that entries were vacuumed meanwhile
RESTART_S = 2.0

_CURSOR = re.compile(rb'"__CURSOR" ?: ?"([^"]+)"')
_CURSOR_BYTES = 512


class Journal(QueuedSource):
    """Reads the journal in `folder`: "" is that of the machine, and None is none. It ends unless it `follows`."""

    def __init__(self, folder: str | None, state: State, reports: Reports, *, follows: bool) -> None:
        super().__init__(QUEUE_BYTES)
        self._folder, self._state, self._reports, self._follows = folder, state, reports, follows
        self._stored: dict[str | None, str] = state.load("cursors", {})  # by folder
        self._cursor = ""  # of the last queued entry
        self._losses: deque[str] = deque()
        self._processes: list[subprocess.Popen[bytes]] = []
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def poll(self, *, is_sending: bool) -> None:
        super().poll(is_sending=is_sending)
        if self._folder is not None and not self._thread.ident and not is_sending:  # a replay has moved the cursor
            self._cursor = self._stored.get(self._folder, "")
            self._thread.start()
        while self._losses:
            self._reports.loss(self._losses.popleft())

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        super().acknowledge(batch, results)
        self._stored |= batch.position
        self._state.set("cursors", self._stored)

    def is_drained(self) -> bool:
        has_ended = self._folder is None or bool(self._thread.ident and not self._thread.is_alive())
        return has_ended and super().is_drained() and not self._losses

    def close(self) -> None:
        self._closed.set()
        for process in list(self._processes):
            process.kill()

    def _batch(self, entries: list[tuple[bytes, str]], most_bytes: int) -> Batch:
        first, cursor = entries[0]
        if len(first) > most_bytes:
            self._reports.loss(f"the journal's entry {cursor} is cut to the {most_bytes} bytes that a facade takes")
        chunk = entries_chunk((entry[:most_bytes] for entry, _ in entries), {SERVICE: "journal"})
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
                self._cursor = cursor
                if not self._has_room(BLOCKED_S) or self._closed.is_set():
                    return False
            if process.wait():
                raise OSError(f"journalctl ended with code {process.returncode}")
        return True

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
        command = ["journalctl", "--merge", *options, *([f"--directory={self._folder}"] if self._folder else [])]
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0
        ) as process:
            self._processes.append(process)
            hints = threading.Thread(target=self._pass_on, args=[process.stderr], daemon=True)
            hints.start()
            try:
                yield process
            finally:
                process.kill()
                hints.join(RESTART_S)
                self._processes.remove(process)

    def _pass_on(self, hints: IO[bytes]) -> None:
        for line in hints:
            self._reports.warn(f"journalctl: {line.decode(errors='replace').strip()}")


def _entry_id(cursor: str) -> list[str]:
    """A cursor without its sequence number, which changes when journald moves the entry from /run to /var."""
    return [part for part in cursor.split(";") if not part.startswith(("s=", "i="))] or [cursor]
