"""Defines `SetupPlan`: the steps of `threefold setup`, which are shown, confirmed, and then run in order."""

import fcntl
import getpass
import os
import shutil
import sys
import textwrap
import weakref
from collections.abc import Callable
from typing import NamedTuple

from ..client.errors import Error
from ..client.printing import escaped
from .files_programs_systemd import UNITS, Machine, SetupError

HIDDEN = "(secret)"  # stands for a secret in a dry run
ERASE_LINE = "\r\x1b[K"
LOCK = "/run/threefold-setup.lock"


class Step(NamedTuple):
    """Only a dry run prints the `details`, such as the text of a file.

    At a terminal, the steps with the same `group` share one line of the plan, which lists their `item`s.
    """

    description: str
    action: Callable[[], object]
    details: str
    group: str = ""
    item: str = ""


class SetupPlan:
    """Collects steps and notes. The constructor raises SetupError without systemd or root, except in a dry run.

    While a plan exists, no other command can make one on this machine. With `locks_late`, that begins only in
    `carry_out`, which suits a command that usually changes nothing, and may run several times at once.
    """

    def __init__(self, machine: Machine, *, is_dry_run: bool, locks_late: bool = False) -> None:
        self.machine = machine
        self._is_dry_run = is_dry_run
        self._steps: list[Step] = []
        self._notes: list[str] = []
        if not machine.has("/run/systemd/system"):
            self.refuse(
                "systemd is not running on this machine. Let your own supervisor run `threefold serve --require-token` "
                "and `threefold collect`, or use the containers of docs/operate/containers.md"
            )
        elif not machine.is_root():
            self.refuse(
                f"setup needs root: run `sudo {sys.argv[0]} setup` with the same options. "
                "Without root, run `threefold serve` and `threefold collect` yourself"
            )
        if not locks_late:
            self._lock()

    def add(
        self, description: str, action: Callable[[], object], details: str = "", *, group: str = "", item: str = ""
    ) -> None:
        self._steps.append(Step(description, action, details, group, item))

    def add_file(self, name: str, text: str, purpose: str) -> None:
        """Write a file unless it exists."""
        if self.machine.has(name):
            self.note(f"{name} is kept as it is")
            return
        folder, _, item = name.rpartition("/")
        group = f"write in {UNITS}" if folder == UNITS else ""
        self.add(f"write {name}: {purpose}", lambda: self.machine.write(name, text), text, group=group, item=item)

    def note(self, text: str) -> None:
        self._notes.append(text)

    def refuse(self, reason: str) -> None:
        """Raise SetupError. A dry run only notes the reason, so that it can show the files on any machine."""
        if not self._is_dry_run:
            raise SetupError(reason)
        self.note(f"a real run would stop: {reason}")

    def carry_out(self, *, is_confirmed: bool, summary: str = "") -> None:
        """Show the plan, ask, run it, and say the summary. Raises SetupError if the answer is no, or a step fails."""
        self._lock()
        say("The plan:")
        if sys.stdout.isatty() and not self._is_dry_run:
            self._show_grouped_steps()
        else:
            self._show_all_steps()
        for note in self._notes:
            say(f"note: {note}")
        if self._is_dry_run:
            return
        if not is_confirmed:
            say("Go ahead? [y/N] ", end="")
            if sys.stdin.readline().strip().lower() not in ("y", "yes"):
                raise SetupError("nothing was changed; to go ahead, answer y, or add --yes")

        say("")
        umask = os.umask(0o022)  # The services must be able to enter the new folders.
        progress = ""
        try:
            for number, step in enumerate(self._steps, 1):
                progress = f"[{number}/{len(self._steps)}] {step.description.partition(': ')[0]}"
                _show_progress(progress)
                step.action()
        except (Error, OSError, ValueError) as error:
            if sys.stdout.isatty():
                say(progress)  # The failed step stays on the screen.
            raise SetupError(f"{error}\nAfter you have fixed that, run the same command again to continue.") from error
        finally:
            os.umask(umask)
            _erase_progress()
        if summary:
            say(f"\n{summary}")

    def _lock(self) -> None:
        """Take this machine's setup lock, and hold it until the plan is garbage collected or the process ends.

        Raises SetupError if another process has it. The same process can take it again.
        """
        if self._is_dry_run:
            return
        descriptor = os.open(self.machine.path(LOCK), os.O_WRONLY | os.O_CREAT, 0o600)
        weakref.finalize(self, os.close, descriptor)
        try:
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise SetupError(
                "another `threefold setup`, `invite` or `rotate` is running on this machine, so nothing was changed. "
                "Wait until it ends, and run this command again"
            ) from None

    def _show_all_steps(self) -> None:
        for number, step in enumerate(self._steps, 1):
            say(f"{number:3}. {step.description}")
            if self._is_dry_run and step.details:
                say(textwrap.indent(f"\n{step.details.strip()}\n", " " * 9))

    def _show_grouped_steps(self) -> None:
        """Print the steps for a terminal, with one line for all steps of the same group."""
        groups: dict[str, list[Step]] = {}
        for step in self._steps:
            groups.setdefault(step.group or step.description, []).append(step)
        for group, steps in groups.items():
            if len(steps) == 1:
                say(f"  - {steps[0].description}")
            else:
                say(f"  - {group}: {', '.join(step.item for step in steps)}")


def say(text: str, end: str = "\n") -> None:
    _erase_progress()
    sys.stdout.write(escaped(text, sys.stdout) + end)
    sys.stdout.flush()


def ask_secret(prompt: str) -> str:
    """Read a secret from the terminal without echo, or as a line of stdin. Return "" at the end of the input.

    Secrets are not taken as arguments, because sudo logs those to the journal.
    """
    _erase_progress()
    try:
        return (getpass.getpass(f"{prompt}: ") if sys.stdin.isatty() else sys.stdin.readline()).strip()
    except EOFError:
        return ""


def _show_progress(text: str) -> None:
    """Show the current step: as a line in a pipe, and on a terminal as text that the next output erases."""
    if _can_erase():
        say(text[: shutil.get_terminal_size().columns - 1], end="")  # A wrapped line could not be erased.
    elif not sys.stdout.isatty():
        say(text)


def _erase_progress() -> None:
    if _can_erase():
        sys.stdout.write(ERASE_LINE)
        sys.stdout.flush()


def _can_erase() -> bool:
    return sys.stdout.isatty() and os.environ.get("TERM") != "dumb"
