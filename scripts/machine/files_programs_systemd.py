"""Gives `threefold setup` access to the machine that it sets up: its files, its programs and systemd.

Everything goes through `Machine`, so that tests can use a temporary folder and fake commands instead.
"""

import glob
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from ..client.errors import Error

SETTINGS = "/etc/threefold"
COLLECTOR_ENVIRONMENT = f"{SETTINGS}/collect.env"
SOURCES = f"{SETTINGS}/sources.toml"
UNITS = "/etc/systemd/system"
JOURNAL_LINES = 12  # of a failed unit, in an error


class SetupError(Error):
    """Raised when the setup cannot go on. The text has the cause, and what to do."""


class Machine:
    """The local machine. Methods take absolute paths, and resolve them below `root`, which only tests change."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root

    def path(self, name: str) -> Path:
        return self._root / name.lstrip("/")

    def has(self, name: str) -> bool:
        return os.path.lexists(self.path(name))

    def glob(self, pattern: str) -> list[str]:
        """The paths that match as they do for the collector. Closed folders are skipped."""
        paths = glob.iglob(pattern.lstrip("/"), root_dir=self._root, recursive=True)  # noqa: PTH207
        return sorted(f"/{path}" for path in paths)

    def read(self, name: str) -> str:
        """The text of a file; empty if it is missing or unreadable."""
        try:
            return self.path(name).read_text(errors="replace")
        except OSError:
            return ""

    def read_exactly(self, name: str) -> str:
        """Like `read`, but `write` turns the text into the same bytes again, whatever their encoding and line ends."""
        try:
            return self.path(name).read_bytes().decode(errors="surrogateescape")
        except OSError:
            return ""

    def write(self, name: str, text: str, mode: int = 0o644, *, owner: tuple[int, int] = (-1, -1)) -> None:
        """Write a file atomically, because the next run would keep a partial one."""
        path = self.path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile("wb", dir=path.parent, prefix=".setup-", delete=False) as file:
            file.write(text.encode(errors="surrogateescape"))
            file.flush()
            os.fchown(file.fileno(), *owner)
            os.fchmod(file.fileno(), mode)
            os.fsync(file.fileno())
        Path(file.name).replace(path)

    def rewrite(self, name: str, text: str) -> None:
        """Like `write`, but an existing file keeps its owner and mode, and a link to it stays a link."""
        if not self.has(name):
            self.write(name, text)
            return
        status = self.path(name).stat()
        target = self.path(name).resolve().relative_to(self._root.resolve())
        self.write(f"/{target}", text, status.st_mode & 0o777, owner=(status.st_uid, status.st_gid))

    def create(self, name: str, text: str, mode: int = 0o644) -> None:
        """Write a new file. Raises SetupError if it exists with another text."""
        if not self.has(name):
            self.write(name, text, mode)
        elif self.read(name).strip() != text.strip():
            raise SetupError(f"{name} exists with different content: if nothing else uses it, delete it")

    def append(self, name: str, text: str) -> None:
        with self.path(name).open("a") as file:
            file.write(text)

    def delete(self, name: str) -> None:
        """Delete a file, a link or a whole folder, if it exists."""
        path = self.path(name)
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)

    def is_root(self) -> bool:
        return os.geteuid() == 0

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def now_s(self) -> float:
        return time.monotonic()

    def polls(self, limit_s: float) -> Iterator[float]:
        """Yield the seconds since the first poll until `limit_s` is over. The caller sleeps for a second in each.

        A poll can take much longer than its sleep, as when it asks a host that hangs, so the clock decides.
        """
        started_s = self.now_s()
        waited_s = 0.0
        while waited_s < limit_s:
            yield waited_s
            waited_s = max(waited_s + 1, self.now_s() - started_s)

    def run(
        self,
        *command: str,
        variables: Mapping[str, str] | None = None,
        timeout_s: float | None = None,
        with_stderr: bool = False,
    ) -> str:
        """The output of a command. Secrets belong in `variables`, because every user can see the arguments.

        Raises:
            SetupError: the command has failed.
        """
        # The caller's variables could select another server or configuration than those of the services.
        environ = {name: value for name, value in os.environ.items() if not name.startswith(("FACADE_", "THREEFOLD_"))}
        environ.update(variables or {})
        try:
            ended = subprocess.run(
                command,
                env=environ,
                cwd="/",
                input="",
                capture_output=True,
                errors="replace",
                check=False,
                timeout=timeout_s,
            )
        except OSError as error:
            raise SetupError(f"cannot run {command[0]}: {error.strerror}") from error
        except subprocess.TimeoutExpired as error:
            raise SetupError(f"{command[0]} did not finish within {timeout_s} s") from error
        whole_output = (ended.stdout + ended.stderr).strip()
        if ended.returncode:
            raise SetupError(f"`{shlex.join(command)}` failed:\n{whole_output}")
        return whole_output if with_stderr else ended.stdout.strip()

    def command_of(self, unit: str) -> str | None:
        """Return the last ExecStart of a unit and its drop-ins: "" if there is none, None without such a unit."""
        try:
            text = self.run("systemctl", "cat", unit)
        except SetupError:
            return None
        commands: list[str] = re.findall(r"(?m)^\s*ExecStart\s*=(.*)", text.replace("\\\n", " "))
        return commands[-1] if commands else ""

    def start(self, unit: str) -> None:
        """Start a unit unless it runs, and enable it at boot. An error includes the unit's last journal lines."""
        self.run("systemctl", "daemon-reload")
        try:
            self.run("systemctl", "enable", "--now", unit)
        except SetupError as error:
            raise SetupError(f"{error}\n{self.journal_of(unit)}") from error

    def restart_if_edited(self, unit: str, *files: str) -> None:
        """Restart a running unit if one of its files has changed since its start."""
        # systemd's start time is monotonic, and a file's time is by the wall clock, so compare their ages.
        started_us = self.run("systemctl", "show", "--property=ExecMainStartTimestampMonotonic", "--value", unit)
        running_s = time.monotonic() - int(started_us) / 1e6
        if any(time.time() - self.path(file).stat().st_ctime < running_s for file in filter(self.has, files)):
            self.run("systemctl", "try-restart", unit)

    def is_active(self, unit: str) -> bool:
        """True if a unit runs, or waits for a restart."""
        return self.run("systemctl", "show", "--property=ActiveState", "--value", unit) not in ("inactive", "failed")

    def is_running(self, unit: str) -> bool:
        return self.run("systemctl", "show", "--property=SubState", "--value", unit) in ("start", "running")

    def check_running(self, unit: str) -> None:
        """Raise SetupError, with the unit's last lines, if it has stopped or waits for a restart."""
        if not self.is_running(unit):
            raise SetupError(f"{unit} has stopped. {self.journal_of(unit)}")

    def journal_of(self, unit: str) -> str:
        lines = self.run("journalctl", f"--unit={unit}", f"--lines={JOURNAL_LINES}", "--output=cat")
        return f"`journalctl -u {unit}` ends with:\n{lines}"


def variables_in(text: str) -> dict[str, str]:
    """Return the variables in the text of a unit's EnvironmentFile."""
    return {name: value.strip("\"' ") for name, value in re.findall(r"(?m)^(\w+)=(.*)", text)}
