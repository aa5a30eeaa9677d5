"""Tests of scripts.launcher.processes."""

import os
import signal
import stat
import subprocess
import sys
from functools import partial

import psutil
import pytest

from common.errors import FatalError
from scripts.launcher import processes
from tests.support.waiting import eventually


@pytest.mark.slow
def test_a_process_is_gone_only_when_its_last_thread_has_ended():
    """The first thread is a zombie before that, and waiting for the process would not reap it yet."""
    program = "import threading\nfor _ in range(200): threading.Thread(target=input).start()\nprint()"
    for _ in range(6):
        with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
            assert child.stdout
            child.stdout.readline()
            child.kill()
            found = psutil.Process(child.pid)
            eventually(partial(processes.gone, found), pause=lambda: None)
            assert -signal.SIGKILL == child.poll()


def test_a_process_gets_its_environment_and_a_private_log(tmp_path):
    """Nothing else of this process is in it. Logs have texts of messages: the account's umask does not matter."""
    environ, before = {"THREEFOLD_FACADE__THREADS": "7", "LC_CTYPE": "C.UTF-8"}, os.umask(0o022)
    log = tmp_path / "data" / "logs" / "printer.log"
    try:
        program = ("timeit", "-n1", "-r1", "import os", "print(dict(os.environ))")
        pid = processes.start(program, log, environ=environ)
        eventually(lambda: processes.exit_status(pid) is not None)
    finally:
        os.umask(before)

    assert 0 == processes.exit_status(pid)
    assert str(environ) == log.read_text().splitlines()[0]
    assert [0o600, 0o700, 0o700] == [stat.S_IMODE(one.stat().st_mode) for one in (log, *log.parents[:2])]


def test_a_process_of_another_account_is_named():
    """The launcher finds it by its command line, and may not end it."""
    own = psutil.Process()

    def refuse(process):
        raise psutil.AccessDenied(process.pid)

    with pytest.raises(FatalError, match=f"process {own.pid} belongs to {own.username()}: stop it as that account"):
        processes.end([own], refuse)


def test_a_process_that_has_ended_meanwhile_can_be_stopped():
    """`down` finds all processes first, and one may end before its turn."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        process = psutil.Process(child.pid)
        assert process in processes.tree(psutil.Process())

    assert [process] == processes.tree(process)
    processes.end(processes.tree(process), psutil.Process.kill)
