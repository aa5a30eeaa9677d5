"""Real processes of `threefold collect`."""

import sys
from contextlib import contextmanager

from scripts.launcher.background_processes import ROOT
from tests.support.forking import templates
from tests.support.served import Foreground
from tests.support.waiting import eventually

LIGHT, FULL = "scripts.client", "scripts.cli"  # the command lines of the two installations


def command(folder, *arguments, program=LIGHT, forked=False):
    """`forked` saves the imports, and is only for this checkout."""
    python_m = templates.python_m() if forked else [sys.executable, "-m"]
    return [*python_m, program, "collect", "--state", folder / "state", *arguments]


@contextmanager
def collecting(folder, *arguments, program=LIGHT, checkout=ROOT, forked=False):
    """A collector that has started, with its state and output in a folder. It gets SIGKILL after the block."""
    collect = command(folder, *arguments, program=program, forked=forked)
    collector = Foreground(collect, folder / "output", cwd=checkout)
    try:
        eventually(lambda: "sending to" in collector.log.read_text() or collector.process.poll() is not None)
        assert "sending to" in collector.log.read_text(), collector.log.read_text()
        yield collector
    finally:
        collector.kill()
