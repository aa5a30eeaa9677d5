"""Programs of the project as processes, started by a test."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

from common.errors import FatalError, PeerError
from common.protocol.requests_and_replies import Ping, Status
from common.rpc.client import ask
from scripts.launcher.background_processes import ROOT
from tests.support.waiting import eventually

LONGEST_RUN_S = 120
COMMAND_S = 10.0  # timeout of a system command


def run_program(
    *arguments,
    stdin=None,
    timeout_s=LONGEST_RUN_S,
    **environ,
):
    """Run `python -m …` until it ends by itself.

    Args:
        arguments: the module and its arguments.
        stdin: its standard input.
        timeout_s: after how many seconds it is killed, which fails the test.
        environ: variables that are added to the environment.
    """
    return subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout_s,
        env=os.environ | environ,
        check=False,
    )


def run_on_cluster(cluster, program, *arguments, stdin=None):
    """Run a program of an operator on a cluster."""
    return run_program(program, "--config", str(cluster.path), *arguments, stdin=stdin, COLUMNS="140")


@contextmanager
def started(*arguments, **environ):
    """Run `python -m …` in the background; SIGTERM ends it after the block, and its exit code must be 0."""
    command = [sys.executable, "-m", *arguments]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.DEVNULL, env=os.environ | environ) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                assert 0 == process.wait(timeout=60)
            finally:
                process.kill()


def wait_for(transport, address, state):
    """Wait until a server is in a state; its status then."""

    def probe():
        try:
            status = ask(transport, address, Ping(), Status, timeout_s=2.0)
        except PeerError:
            return None
        return status if status.state is state else None

    return eventually(probe)


def run_command(*command, text=""):
    """Run a system command with `text` as its input.

    Raises:
        FatalError: the command is not installed, fails, or takes more than COMMAND_S.
    """
    try:
        subprocess.run(command, input=text, capture_output=True, text=True, check=True, timeout=COMMAND_S)
    except FileNotFoundError as error:
        raise FatalError(f"{command[0]} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise FatalError(f"{' '.join(command)}: not done in {COMMAND_S} s") from error
    except subprocess.CalledProcessError as error:
        raise FatalError(f"{' '.join(command)}: {error.stderr.strip()}") from error
