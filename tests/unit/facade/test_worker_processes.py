"""Tests of facade.worker_processes: processes that share a listening socket."""

import itertools
import signal
import subprocess
import sys
from unittest.mock import Mock

import pytest

from common.errors import FatalError
from common.hostport import split
from facade import worker_processes
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses


@pytest.mark.slow
def test_a_worker_that_fails_is_logged_and_restarted(tmp_path):
    """A worker that ends with status 1 is started again after a while, until the facade is stopped."""
    script = tmp_path / "broken.py"
    script.write_text(
        "from common.telemetry import logs\nfrom facade import worker_processes as workers\nlogs.configure('test')\n"
        "def work():\n    print('worker', flush=True)\n    raise ZeroDivisionError('oops')\n"
        "workers.run(1, work)\n"
    )
    with subprocess.Popen(
        [sys.executable, str(script)],
        cwd=ROOT,
        env={"PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as started:
        assert started.stdout
        assert ["worker\n", "worker\n"] == [started.stdout.readline() for _ in range(2)]
        started.terminate()
        _, errors = started.communicate(timeout=10.0)
    assert 0 == started.returncode
    assert "a worker ended" in errors
    assert '"status":1' in errors


def test_a_taken_port_is_an_error_of_one_sentence():
    """A second facade at an address cannot start."""
    (address,) = free_addresses(1)
    with worker_processes.listen(*split(address)) as listening:
        listening.listen()
        with pytest.raises(FatalError, match=f"cannot listen at {address}: the port is taken"):
            worker_processes.listen(*split(address))


def test_an_address_of_another_machine_is_an_error_of_one_sentence():
    """The error has the reason that the system gives."""
    with pytest.raises(FatalError, match=r"cannot listen at 192\.0\.2\.1:5000: "):
        worker_processes.listen("192.0.2.1", 5_000)


def test_a_worker_is_replaced_until_a_signal_stops_all_of_them(monkeypatch, logged):
    """The system is a mock, so no process is started or signalled."""
    system, signals, on_stop = Mock(), Mock(SIGTERM=signal.SIGTERM), Mock()
    system.fork.side_effect = itertools.count(101)

    def ends():
        yield 101, 1
        _number, handler = signals.signal.call_args.args
        handler()
        yield 102, 0
        yield 103, 0

    system.wait.side_effect = ends()
    for name, value in {"os": system, "signal": signals, "RESTART_S": 0}.items():
        monkeypatch.setattr(worker_processes, name, value)
    worker_processes.run(2, Mock(), on_stop=on_stop)
    assert {102, 103} == {call.args[0] for call in system.kill.call_args_list}
    assert 3 == system.fork.call_count == system.wait.call_count
    assert [101] == [line["pid"] for line in logged]
    on_stop.assert_called_once()


@pytest.mark.parametrize(("error", "code"), [(None, 0), (ZeroDivisionError, 1)])
def test_a_worker_dies_with_its_parent_takes_signals_and_exits_with_the_outcome_of_its_work(monkeypatch, error, code):
    """The system is a mock that plays the new process."""
    calls = Mock(**{"os.fork.return_value": 0, "work.side_effect": error})
    exit_process = Mock(side_effect=SystemExit)
    calls.os.configure_mock(_exit=exit_process)
    for name in ("os", "signal", "process_setup"):
        monkeypatch.setattr(worker_processes, name, getattr(calls, name))
    with pytest.raises(SystemExit):
        worker_processes.run(1, calls.work)
    calls.work.assert_called_once()
    exit_process.assert_called_once_with(code)
    calls.process_setup.die_with_parent.return_value.assert_called_once()
    calls.signal.signal.assert_any_call(signal.SIGTERM, calls.signal.SIG_DFL)
    masks = [call.args[0] for call in calls.signal.pthread_sigmask.call_args_list]
    assert masks == [calls.signal.SIG_BLOCK, calls.signal.SIG_UNBLOCK]
