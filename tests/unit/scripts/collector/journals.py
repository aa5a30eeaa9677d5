"""Stand-ins for journalctl, which have their entries in a list."""

import json
import struct
import time
from itertools import dropwhile
from pathlib import Path

from scripts.collector.journalctl import Cursor, Journalctl

NOW_US = time.time_ns() // 1_000


def entry_at(number, text, *, boot=1, sequence=1, time_us=NOW_US, monotonic_us=None):
    monotonic_us = number if monotonic_us is None else monotonic_us
    cursor = f"s={sequence:032x};i={number:x};b={boot:032x};m={monotonic_us:x};t={time_us:x};x={text.encode().hex()}"
    return {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "__CURSOR": cursor}


class ListedJournal(Journalctl):
    """Seeks as journalctl does: by the number in the same sequence, else by the clock of the boot, else by the time.

    The entries before the number `oldest` are vacuumed while they are being read.
    """

    def __init__(self, file, entries, oldest):
        super().__init__(str(file.parent), print, print)
        entries = [{"__CURSOR": entry_at(index, "")["__CURSOR"]} | entry for index, entry in enumerate(entries, 1)]
        self._entries = [(json.dumps(entry).encode(), Cursor.parse(entry["__CURSOR"])) for entry in entries]
        for _, last in self._entries[-1:]:
            ids = bytes.fromhex(last.boot + last.sequence)
            numbers = struct.pack("<QQQ", len(entries), last.number, oldest or self._entries[0][1].number)
            file.write_bytes(bytes(56) + ids + bytes(64) + numbers)

    def boots(self):
        return {cursor.boot for _, cursor in self._entries}

    def entries(self, boot, *options):
        given = dict(option.partition("=")[::2] for option in options)
        start, since_us = Cursor.parse(given.get("--cursor", "")), float(given.get("--since", "@0")[1:]) * 10**6

        def is_before(entry):
            cursor = entry[1]
            if cursor.sequence == start.sequence:
                return cursor.number < start.number
            if cursor.boot == start.boot:
                return cursor.monotonic_us < start.monotonic_us
            return cursor.time_us < max(start.time_us, since_us)

        selected = list(dropwhile(is_before, (entry for entry in self._entries if entry[1].boot == boot)))
        yield from selected[-1:] if "--lines" in given else selected


class ChangingJournal(Journalctl):
    """Has the entries that a test has last given to `change`, and a file for each name."""

    def __init__(self, folder):
        super().__init__(str(folder), print, print)
        self._files = {}

    def change(self, entries, name="system.journal"):
        self._files[name] = ListedJournal(Path(self.folder, name), entries, 0)

    def boots(self):
        return {boot for file in self._files.values() for boot in file.boots()}

    def entries(self, boot, *options):
        for file in self._files.values():
            yield from file.entries(boot, *options)
