"""A plan: steps that are shown, confirmed, and then run in order."""

import getpass
import os
import re
import sys
import textwrap
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from ..errors import Error
from ..printing import escaped
from .machine import Machine, SetupError

HIDDEN = "(secret)"  # stands for a secret in a dry run


class Step(NamedTuple):
    """Only a dry run prints the `details`, such as the text of a file."""

    description: str
    action: Callable[[], object]
    details: str


class SetupPlan:
    """Raises SetupError at once without systemd or root, unless it is for a dry run."""

    def __init__(self, machine: Machine, *, is_dry_run: bool) -> None:
        self.machine = machine
        self._is_dry_run = is_dry_run
        self._steps: list[Step] = []
        self._notes: list[str] = []
        if not machine.has("/run/systemd/system"):
            self.refuse(
                "systemd does not run on this machine. Let your own supervisor run `threefold serve --require-token` "
                "and `threefold collect`, or use the containers of docs/operate/containers.md"
            )
        elif not machine.is_root():
            self.refuse(
                f"setup needs root: run `sudo {sys.argv[0]} setup` with the same options. "
                "Without root, run `threefold serve` and `threefold collect` yourself"
            )

    def add(self, description: str, action: Callable[[], object], details: str = "") -> None:
        self._steps.append(Step(description, action, details))

    def add_file(self, name: str, text: str, purpose: str) -> None:
        """Write a file unless it exists."""
        if self.machine.has(name):
            self.note(f"{name} is kept as it is")
        else:
            self.add(f"write {name}: {purpose}", lambda: self.machine.write(name, text), text)

    def note(self, text: str) -> None:
        self._notes.append(text)

    def refuse(self, reason: str) -> None:
        """Raise SetupError. A dry run only notes the reason, so that it can show the files on any machine."""
        if not self._is_dry_run:
            raise SetupError(reason)
        self.note(f"a real run would stop: {reason}")

    def carry_out(self, *, is_confirmed: bool) -> None:
        """Show the plan, ask, and run it. Raises SetupError if the answer is no, or a step fails."""
        say("The plan:")
        for number, step in enumerate(self._steps, 1):
            say(f"{number:3}. {step.description}")
            if self._is_dry_run and step.details:
                say(textwrap.indent(f"\n{step.details.strip()}\n", " " * 9))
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
        try:
            for number, step in enumerate(self._steps, 1):
                say(f"[{number}/{len(self._steps)}] {step.description.partition(': ')[0]}")
                step.action()
        except (Error, OSError, ValueError) as error:
            raise SetupError(f"{error}\nAfter you have fixed that, run the same command again to continue.") from error
        finally:
            os.umask(umask)


def say(text: str, end: str = "\n") -> None:
    sys.stdout.write(escaped(text, sys.stdout) + end)
    sys.stdout.flush()


def ask_secret(prompt: str) -> str:
    """A line from the terminal or stdin. As an argument, sudo would log the secret to the journal."""
    try:
        return (getpass.getpass(f"{prompt}: ") if sys.stdin.isatty() else sys.stdin.readline()).strip()
    except EOFError:
        return ""


def template(name: str, replacements: Mapping[str, str] | None = None) -> str:
    """The text of a file in `units`, with this machine's paths in place of the usual ones."""
    text = (Path(__file__).parent / "units" / name).read_text()
    if not replacements:
        return text
    return re.sub("|".join(map(re.escape, replacements)), lambda match: replacements[match[0]], text)
