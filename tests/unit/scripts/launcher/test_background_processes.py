"""Tests of scripts.launcher.background_processes."""

import os
import signal
import stat
import subprocess
import sys
from functools import partial
from types import SimpleNamespace

import psutil
import pytest

from common.errors import FatalError
from scripts.launcher import background_processes
from tests.support.waiting import ManualClock, eventually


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
            eventually(partial(background_processes.gone, found), pause=lambda: None)
            assert -signal.SIGKILL == child.poll()


def test_a_process_gets_its_environment_and_a_private_log(tmp_path):
    """Nothing else of this process is in it. Logs have texts of messages: the account's umask does not matter."""
    environ, before = {"THREEFOLD_FACADE__THREADS": "7", "LC_CTYPE": "C.UTF-8"}, os.umask(0o022)
    log = tmp_path / "data" / "logs" / "printer.log"
    try:
        program = ("timeit", "-n1", "-r1", "import os", "print(dict(os.environ))")
        pid = background_processes.start(program, log, environ=environ)
        eventually(lambda: background_processes.exit_status(pid) is not None)
    finally:
        os.umask(before)

    assert 0 == background_processes.exit_status(pid)
    assert str(environ) == log.read_text().splitlines()[0]
    assert [0o600, 0o700, 0o700] == [stat.S_IMODE(one.stat().st_mode) for one in (log, *log.parents[:2])]


def test_a_process_of_another_account_is_named():
    """The launcher finds it by its command line, and may not end it."""
    own = psutil.Process()

    def refuse(process):
        raise psutil.AccessDenied(process.pid)

    with pytest.raises(FatalError, match=f"process {own.pid} belongs to {own.username()}: stop it as that account"):
        background_processes.end([own], refuse)


def test_a_process_that_has_ended_meanwhile_can_be_stopped():
    """`down` finds all processes first, and one may end before its turn."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        process = psutil.Process(child.pid)
        assert process in background_processes.tree(psutil.Process())

    assert [process] == background_processes.tree(process)
    background_processes.end(background_processes.tree(process), psutil.Process.kill)


def stand_in(*command, status=psutil.STATUS_RUNNING, threads=1, is_running=True, parent=None, pid=7):
    """A description of a process. It cannot be signalled."""
    return SimpleNamespace(
        pid=pid,
        name=lambda: command[0],
        cmdline=lambda: list(command),
        status=lambda: status,
        num_threads=lambda: threads,
        is_running=lambda: is_running,
        parent=lambda: parent,
        parents=lambda: [parent] if parent else [],
    )


@pytest.mark.parametrize(
    ("state", "is_gone"),
    [
        ({}, False),
        ({"is_running": False}, True),
        ({"status": psutil.STATUS_ZOMBIE}, True),
        ({"status": psutil.STATUS_ZOMBIE, "threads": 2}, False),
    ],
)
def test_a_zombie_is_gone_only_without_other_threads(state, is_gone):
    assert is_gone == background_processes.gone(stand_in(**state))


def test_only_the_living_main_processes_of_clusters_are_found(monkeypatch):
    facade = stand_in("python", "-m", "facade", "--config=/a=b.toml", "x=y")
    others = [
        stand_in(*facade.cmdline(), parent=facade),
        stand_in("python", "-m", "nodes", status=psutil.STATUS_ZOMBIE),
        stand_in("python", "-m", "nodes2"),
        stand_in("nodes"),
    ]
    monkeypatch.setattr(psutil, "process_iter", lambda: [*others, facade])
    assert {("facade", "--config", "/a=b.toml", "x=y"): facade} == dict(background_processes.running())


def test_all_processes_are_signalled_before_the_wait_for_the_slowest(monkeypatch):
    clock, signalled_s = ManualClock(), []

    def sleep(seconds):
        clock.now_s += seconds

    monkeypatch.setattr(background_processes, "time", SimpleNamespace(monotonic=clock, sleep=sleep))
    slow = stand_in()
    slow.is_running = lambda: clock.now_s < 3
    background_processes.end([stand_in(is_running=False), slow], lambda _process: signalled_s.append(clock.now_s))
    assert [0, 0] == signalled_s
    assert 3 <= clock.now_s <= 3 + background_processes.LONGEST_POLL_S


@pytest.mark.parametrize(
    ("port", "parent", "expected"),
    [
        (5000, stand_in("python", "-m", "nodes", "--config", "/srv/logs/config.toml"), "in /srv/logs, process 7"),
        (5000, stand_in("proxy", "--config", "/etc/proxy"), "by java, process 7"),
        (5001, None, "by another process"),
    ],
)
def test_the_owner_of_a_port_is_named_by_its_cluster_or_its_program(monkeypatch, port, parent, expected):
    listener = SimpleNamespace(pid=7, status=psutil.CONN_LISTEN, laddr=("127.0.0.1", port))
    closed = SimpleNamespace(pid=8, status=psutil.CONN_CLOSE_WAIT, laddr=("127.0.0.1", 5000))
    monkeypatch.setattr(psutil, "net_connections", lambda _kind: [closed, listener])
    monkeypatch.setattr(psutil, "Process", lambda pid: stand_in("java", parent=parent, pid=pid))
    assert background_processes.owner("127.0.0.1:5000").endswith(expected)


def test_a_log_that_cannot_be_written_is_named(tmp_path):
    (tmp_path / "data").touch()
    with pytest.raises(FatalError, match=r"cannot start nodes with its log in .*node\.log"):
        background_processes.start(["nodes"], tmp_path / "data" / "logs" / "node.log", environ={})
