"""Gives access to one of systemd's journals: runs `journalctl`, parses its cursors, and reads the files' headers."""

import json
import os
import re
import struct
import subprocess
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, NamedTuple

ENTRY_BYTES = 393_216  # a larger entry, such as a core dump, loses its large fields
HINTS_S = 2.0  # How long to wait for the last lines on stderr of a process that has ended.
LOOKUP_S = 5.0  # The timeout for finding the name of a Podman container. No entries are read during that search.
MACHINE_ID = Path("/etc/machine-id")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
FOLDERS = ("/var/log/journal", "/run/log/journal")  # the persistent journal, and the one in memory
# journalctl inherits only what it needs to start. Other variables, such as SYSTEMD_COLORS, can change its output.
INHERITED_VARIABLES = ("PATH", "LD_LIBRARY_PATH")

_CURSOR = re.compile(rb'"__CURSOR" ?: ?"([^"]+)"')
_CURSOR_BYTES = 512
_REMARK = re.compile(rb"(-- .*)?\n")  # Some versions print lines such as "-- No entries --" between the entries.
_HEADER = struct.Struct("<56x16s16s64xQQQ")  # tail_entry_boot_id, seqnum_id, n_entries, tail_ and head_entry_seqnum


class Cursor(NamedTuple):
    """The address of an entry. Its sequence and number may change when journald moves it from /run to /var."""

    text: str
    sequence: str
    number: int
    boot: str
    monotonic_us: int
    time_us: int
    content_hash: str

    @classmethod
    def parse(cls, text: str) -> "Cursor":
        """Parse a cursor such as "s=…;i=1a;b=…;m=…;t=…;x=…".

        Its numbers are hexadecimal, and missing parts are 0 or "".
        """
        parts = dict(re.findall(r"(\w)=([0-9a-f]+)", text))
        return cls(
            text,
            sequence=parts.get("s", ""),
            number=int(parts.get("i", "0"), 16),
            boot=parts.get("b", ""),
            monotonic_us=int(parts.get("m", "0"), 16),
            time_us=int(parts.get("t", "0"), 16),
            content_hash=parts.get("x", ""),
        )

    def has_same_times(self, other: "Cursor") -> bool:
        """True also for different lines that journald has read from a program at once."""
        return (self.monotonic_us, self.time_us) == (other.monotonic_us, other.time_us)


class Header(NamedTuple):
    """What a file says about its entries."""

    last_boot: str
    sequence: str
    first_number: int
    last_number: int


Entry = tuple[bytes, Cursor]  # its JSON, which is empty if it has over ENTRY_BYTES


class Journalctl:
    """The journal in `folder`, or for "" this machine's. Raises OSError or ValueError if it cannot be read.

    `on_hint` gets what the program prints to stderr, such as advice about permissions. `on_unreadable` gets the name of
    what had to be skipped, and the reason.
    """

    def __init__(self, folder: str, on_hint: Callable[[str], None], on_unreadable: Callable[[str, str], None]) -> None:
        self.folder, self._on_hint, self._on_unreadable = folder, on_hint, on_unreadable
        self.is_closed = False
        self._processes: list[subprocess.Popen[bytes]] = []

    def files(self) -> list[Path]:
        """The files that journalctl reads. All in memory are local, although the initrd has its own machine id."""
        persistent, in_memory = FOLDERS
        folders = [Path(self.folder)] if self.folder else [Path(persistent, _machine_id()), Path(in_memory)]
        folders += [inner for folder in folders for inner in folder.glob("[0-9a-f]" * 32)]
        return [file for folder in folders for file in folder.glob("*.journal*")]

    def boots(self) -> set[str]:
        """The ids of all boots. Unlike --list-boots, this does not depend on the order of the entries."""
        with self._run("--field=_BOOT_ID") as process:
            boots = set(re.findall("(?m)^[0-9a-f]{32}$", process.stdout.read().decode(errors="replace")))
            _check_exit(process)
        return boots

    def entries(self, boot: str, *options: str) -> Generator[Entry, None, None]:
        """The entries of one boot, in the order of their arrival. Close the iterator to end the process."""
        with self._run(*self._selection(boot, *options), "--output=json", "--all") as process:
            for entry, cursor in _lines_of(process.stdout):
                if cursor:
                    yield entry, cursor
                elif not _REMARK.fullmatch(entry):  # The line itself is not quoted, because it may have a secret.
                    self._on_unreadable(
                        f"the boot {boot} of the journal", "journalctl prints lines that are not entries"
                    )
            _check_exit(process)

    def shortened(self, boot: str, cursor: Cursor) -> bytes:
        """Return an oversized entry as JSON, with only its small fields and the start of its message.

        This takes two runs of journalctl. Without --all it leaves out fields over 4 KiB, so the second fetches the
        message.
        """
        options = self._selection(boot, f"--cursor={cursor.text}", "--lines=1")
        with self._run(*options, "--output=json") as process:
            line = process.stdout.readline(ENTRY_BYTES // 2)
        with self._run(*options, "--output=cat", "--all") as process:
            message = process.stdout.read(ENTRY_BYTES // 8).decode(errors="replace")
        fields = json.loads(line) if line.endswith(b"\n") else {"__CURSOR": cursor.text}
        return json.dumps(fields | {"MESSAGE": message}).encode()

    def podman_name(self, container_id: str) -> str:
        """Return the name in Podman's latest event about a container, whichever user runs it.

        Returns "" if there is no such event, or if the search takes longer than LOOKUP_S.
        """
        with self._run("--merge", f"PODMAN_ID={container_id}", "--lines=1", "--output=json") as process:

            def give_up() -> None:
                self._on_hint(f"journalctl has not found the name of the container {container_id[:12]} in time")
                process.kill()

            timer = threading.Timer(LOOKUP_S, give_up)
            timer.start()
            try:
                line = process.stdout.readline(ENTRY_BYTES)
            finally:
                timer.cancel()
        is_whole_entry = line.startswith(b"{") and line.rstrip().endswith(b"}")
        return str(json.loads(line).get("PODMAN_NAME") or "") if is_whole_entry else ""

    def kill(self) -> None:
        """End the running processes, from any thread."""
        for process in list(self._processes):
            process.kill()

    def close(self) -> None:
        self.is_closed = True
        self.kill()

    def _selection(self, boot: str, *options: str) -> list[str]:
        """Return `options` with those that select all entries of a boot, whichever machine id they have."""
        # Without --merge, --follow shows only the running boot. But --merge also adds the folders of other machines,
        # such as of containers, which share this machine's boot id. So the local journal gets it only if it must.
        follows_other_boot = "--follow" in options and boot != running_boot()
        merge = ["--merge"] if self.folder or follows_other_boot else []
        return [*merge, f"_BOOT_ID={boot}", *options]

    @contextmanager
    def _run(self, *options: str) -> Iterator[Any]:
        """Start journalctl with these options and yield the process, which is killed after the block."""
        command = ["journalctl", *options]
        if self.folder:
            command.append(f"--directory={self.folder}")
        variables = {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
        with subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=variables,
            process_group=0,
        ) as process:
            self._processes.append(process)
            hints = threading.Thread(target=self._report_hints, args=[process.stderr], daemon=True)
            hints.start()
            try:
                yield process
            finally:
                process.kill()
                hints.join(HINTS_S)
                self._processes.remove(process)

    def _report_hints(self, hints: IO[bytes]) -> None:
        for line in hints:
            self._on_hint(f"journalctl: {line.decode(errors='replace').strip()}")


def header_of(file: Path) -> Header | None:
    """Read the header of a journal file. Return None if it has no entries or is unreadable; raise PermissionError."""
    try:
        with file.open("rb", buffering=0) as opened:
            boot, sequence, entries, last_number, first_number = _HEADER.unpack(opened.read(_HEADER.size))
    except PermissionError:
        raise
    except (OSError, struct.error):
        return None
    return Header(boot.hex(), sequence.hex(), first_number, last_number) if entries else None


def cursor_in(entry: bytes) -> Cursor | None:
    """Return the cursor of an entry in JSON, unless it was cut off."""
    match = _CURSOR.search(entry)
    return Cursor.parse(match[1].decode(errors="replace")) if match else None


def running_boot() -> str:
    return BOOT_ID.read_text().strip().replace("-", "") if BOOT_ID.exists() else ""


def machine_of(file: Path) -> str:
    """The machine of a file: its folder, or for systemd-journal-remote its name, as in remote-web-1@….journal."""
    return file.stem.partition("@")[0] if file.name.startswith("remote-") else file.parent.name


def _machine_id() -> str:
    if not (MACHINE_ID.exists() and (machine_id := MACHINE_ID.read_text().strip())):
        raise ValueError(f"{MACHINE_ID} is missing or empty; name the folder, as in --journal-dir {FOLDERS[0]}")
    return machine_id


def _check_exit(process: subprocess.Popen[bytes]) -> None:
    if process.wait():
        raise OSError(f"journalctl ended with code {process.returncode}")


def _lines_of(output: IO[bytes]) -> Iterator[tuple[bytes, Cursor | None]]:
    """Yield each line of journalctl's JSON output with its cursor, or with None if it has none.

    A line over ENTRY_BYTES is yielded as b"" with its cursor, which bounds the memory.
    """
    while line := output.readline(ENTRY_BYTES):
        entry = line
        cursor = _CURSOR.search(line)
        while not line.endswith(b"\n"):  # the line is too long, so its rest is only searched for the cursor
            more = output.readline(ENTRY_BYTES)
            if not more:
                return
            entry = b""
            line = line[-_CURSOR_BYTES:] + more  # the cursor may span two reads
            cursor = cursor or _CURSOR.search(line)
        yield entry, Cursor.parse(cursor[1].decode(errors="replace")) if cursor else None
