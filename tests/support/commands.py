"""The command line client, run on a real cluster."""

import contextlib
import json
import os
import pty
import signal
import subprocess
import sys
import threading

from click.testing import CliRunner

from common.errors import FatalError
from scripts import cli
from scripts.launcher.processes import ROOT


def command(cluster, *arguments):
    """The command line of the client, with the URL of the facade unless one is given first."""
    given = [] if "--url" in arguments[:1] else ["--url", url(cluster)]
    return [sys.executable, "-m", "scripts.cli", *given, *arguments]


def url(cluster):
    """The URL of the facade."""
    return f"http://{cluster.settings.facade.address}"


def run(cluster, *arguments, stdin=None):
    """Run the client until it ends: in this process, which is much cheaper, unless it has an input."""
    if stdin:
        return subprocess.run(
            command(cluster, *arguments), cwd=ROOT, input=stdin, capture_output=True, text=True, check=False, timeout=60
        )
    ended = CliRunner().invoke(cli.main, command(cluster, *arguments)[3:], prog_name="threefold")
    error = f"threefold: {ended.exception}\n" if isinstance(ended.exception, FatalError) else ""
    return subprocess.CompletedProcess(arguments, ended.exit_code, ended.stdout, ended.stderr + error)


def objects(printed):
    """The JSON objects in the lines of an output."""
    return [json.loads(line) for line in printed.splitlines()]


def table(ended):
    """The cells of a table that was printed into a pipe."""
    return [line.split("\t") for line in ended.stdout.splitlines()]


def on_terminal(cluster, *arguments):
    """What a command writes to a terminal."""
    screen, terminal = pty.openpty()
    environ, shown = os.environ | {"NO_COLOR": "", "TERM": "xterm", "COLUMNS": "100"}, b""
    with subprocess.Popen(command(cluster, *arguments), cwd=ROOT, stdout=terminal, stderr=terminal, env=environ):
        os.close(terminal)
        with contextlib.suppress(OSError):  # EIO when the command has ended
            while part := os.read(screen, 4_096):
                shown += part
    os.close(screen)
    return shown.decode()


@contextlib.contextmanager
def following(cluster, *arguments):
    """The messages that `tail -f` prints while the block runs."""
    with subprocess.Popen(
        [*command(cluster, "-o", "ndjson", "tail", "-f", *arguments)],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONUNBUFFERED": "1"},
    ) as process:
        texts = []
        reader = threading.Thread(target=_collect, args=[process.stdout, texts])
        reader.start()
        try:
            yield texts
        finally:
            process.send_signal(signal.SIGINT)
            try:
                assert 0 == process.wait(60.0)
            finally:
                process.kill()  # SIGINT is ignored in a background job of a shell
                reader.join(10.0)


def _collect(lines, texts):
    texts.extend(json.loads(line)["msg"] for line in lines)
