"""The command line client, run on a real cluster."""

import contextlib
import json
import os
import pty
import signal
import subprocess
import sys
import tempfile
import threading
from unittest import mock

import structlog
from click.testing import CliRunner

from common.errors import FatalError
from scripts.command_line import program
from scripts.launcher.background_processes import ROOT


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
    return _invoke(command(cluster, *arguments)[3:])


def threefold(*arguments, stdin="", **environ):
    """Run a command of `threefold` in this process, with more variables. Those that it sets itself are undone."""
    with mock.patch.dict(os.environ, environ), structlog.testing.capture_logs():  # or log lines would go to stdout
        return _invoke(list(map(str, arguments)), stdin)


def run_as_operator(cluster, *arguments, stdin=""):
    """Run a command that needs the configuration of a cluster, such as `export`, in this process."""
    return threefold(*arguments, stdin=stdin, THREEFOLD_CONFIG=str(cluster.path), COLUMNS="140")


def operate(cluster, *arguments, stdin=""):
    """The output of such a command, which must succeed."""
    ended = run_as_operator(cluster, *arguments, stdin=stdin)
    assert 0 == ended.returncode, ended.stdout + ended.stderr
    return ended.stdout


def _invoke(arguments, stdin=""):
    with tempfile.TemporaryFile() as file:  # `import` needs a descriptor
        file.write(stdin.encode())
        file.seek(0)
        ended = CliRunner().invoke(program.main, arguments, input=file, prog_name="threefold")
    has_error = ended.exception and not isinstance(ended.exception, SystemExit)
    if has_error and not isinstance(ended.exception, FatalError):
        raise ended.exception
    error = f"threefold: {ended.exception}\n" if has_error else ""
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
