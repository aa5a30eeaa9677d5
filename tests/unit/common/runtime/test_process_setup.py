"""Tests of common.runtime.process_setup."""

import asyncio
import errno
import io
import json
import os
import resource
import signal
import stat
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import config
from common.config import CONFIG_FILE
from common.errors import ConfigError
from common.runtime import process_setup
from scripts.command_line.admin import keys
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config

OWN, PEER = "127.0.0.1:5002", "127.0.0.1:5003"


def test_a_public_key_that_does_not_fit_the_secret_one_is_refused(tmp_path):
    """Otherwise no other process would admit this one, and nothing would say why."""
    write_config(tmp_path / "config.toml", more='[security]\nkeys = "keys"\n')
    settings, folder = config.load(tmp_path / "config.toml"), tmp_path / "keys"
    keys.write_pair(folder, OWN)
    assert process_setup.keyring_of(settings, tmp_path, OWN)
    keys.write_pair(folder, PEER)
    (folder / f"{PEER}.pub").replace(folder / f"{OWN}.pub")

    with pytest.raises(ConfigError, match=f"{OWN}.pub and {OWN}.key in .* do not belong together"):
        process_setup.keyring_of(settings, tmp_path, OWN)


@pytest.mark.slow
def test_a_server_ignores_a_hangup_and_writes_private_files(tmp_path):
    """It outlives its terminal, and what it writes is for its own account, whatever the umask was."""
    program = (
        "import os, signal, sys; from pathlib import Path; from common.runtime import process_setup\n"
        "def main():\n"
        "    os.kill(os.getpid(), signal.SIGHUP)\n"
        "    Path(sys.argv[1], 'folder').mkdir(); Path(sys.argv[1], 'file').write_text('x')\n"
        "os.umask(0o022); process_setup.entry('test', main, serves=True)()"
    )
    subprocess.run([sys.executable, "-c", program, str(tmp_path)], cwd=ROOT, check=True, timeout=30)

    assert [0o700, 0o600] == [stat.S_IMODE((tmp_path / name).stat().st_mode) for name in ("folder", "file")]


@pytest.mark.slow
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_a_closed_stream_is_not_taken_by_the_next_file(tmp_path, closed):
    """Otherwise log lines would go to whatever was opened next, such as a client's socket."""
    program = (
        "import sys; from common.runtime import process_setup\n"
        "def main():\n"
        "    with open(sys.argv[1], 'w') as file:\n"
        "        file.write(str(file.fileno()))\n"
        "process_setup.entry('test', main)()"
    )
    made = tmp_path / "made"
    command = f'"{sys.executable}" -c "$program" "{made}" {closed}'
    subprocess.run(["sh", "-c", command], cwd=ROOT, env=os.environ | {"program": program}, check=True, timeout=30)

    assert int(made.read_text()) > 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("output", "ended"),
    [("| :", (0, b"")), ("> /dev/full", (1, b"test: the output cannot be written: No space left on device\n"))],
)
def test_the_last_output_is_written_before_the_end(output, ended):
    """Whoever reads only the begin, as `head` does, causes no error; a full disk is one."""
    until_reader_left = "import select; poll = select.poll(); poll.register(1, 0); poll.poll()" if "|" in output else ""
    entry = "from common.runtime import process_setup; process_setup.entry('test', lambda: print(1))()"
    program = f"{until_reader_left}\n{entry}"
    command = ["bash", "-o", "pipefail", "-c", f'"{sys.executable}" -c "$program" {output}']
    found = subprocess.run(
        command, cwd=ROOT, env=os.environ | {"program": program}, capture_output=True, check=False, timeout=30
    )

    assert ended == (found.returncode, found.stderr)


def test_a_terminal_gets_no_commands():
    """Control characters are escaped for a terminal only; tabs and line ends stay."""

    class Terminal(io.StringIO):
        def isatty(self):
            return True

    text = "a\x1b[2Jb\x9bc\td\ne\x00"
    assert "a\\x1b[2Jb\\x9bc\td\ne\\x00" == process_setup.printable(text, Terminal())
    assert text == process_setup.printable(text, io.StringIO())


@pytest.fixture
def few_descriptors():
    """The system allows 4,096 open files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (4_096, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("few_descriptors")
def test_clients_get_the_descriptors_that_are_left(logged):
    """If these are fewer than the configured limit, that is logged."""
    assert 3_072 == process_setup.connections_for_clients(3_072)
    assert [] == logged
    assert 3_072 == process_setup.connections_for_clients(3_073)
    assert [("warning", 3_072, 3_073)] == [(line["log_level"], line["taken"], line["limit"]) for line in logged]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "left", "path"),
    [
        (["--config", "a", "status"], ["status"], "a"),
        (["cluster", "up", "--config=a"], ["cluster", "up"], "a"),
        (["send", "--", "--config", "a"], ["send", "--", "--config", "a"], None),
        (["status", "--config"], ["status", "--config"], None),
    ],
)
def test_the_configuration_may_be_named_anywhere(arguments, left, path):
    """Before and after a command; what follows `--` is text."""
    program = (
        "import json, os, sys; from common.runtime import process_setup\n"
        f"process_setup.entry('test', lambda: print(json.dumps([sys.argv[1:], os.environ.get({CONFIG_FILE!r})])))()"
    )
    environ = {name: value for name, value in os.environ.items() if name != CONFIG_FILE}
    command = [sys.executable, "-c", program, *arguments]
    printed = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, check=True, timeout=30).stdout

    assert [left, path] == json.loads(printed)


@pytest.mark.parametrize(
    "security", [{"require_token": True}, {"admin_token": "x" * 43}, {"admin_token_file": "admin"}]
)
def test_a_server_does_not_run_open_if_its_settings_ask_for_a_token(tmp_path, security):
    with pytest.raises(ConfigError, match="only with `threefold serve`"):
        process_setup.tokens_of(config.check({"security": security}), tmp_path)


async def test_a_crash_of_a_background_task_is_logged_and_a_cancellation_is_not(logged):
    async def crash():
        raise ZeroDivisionError

    crashing, waiting = process_setup.in_background(crash(), asyncio.Event().wait())
    await asyncio.wait([crashing])
    assert not waiting.done()
    waiting.cancel()
    await asyncio.wait([waiting])
    assert ["error"] == [line["log_level"] for line in logged]


@pytest.fixture
def enter(monkeypatch):
    """Runs a `main` as a program, without the changes that last for the whole process."""
    for name in (
        "logs",
        "tracing",
        "gc",
        "fast_startup",
        "signal",
        "discard_output",
        "_open_standard_streams",
        "_raise_descriptor_limit",
    ):
        monkeypatch.setattr(process_setup, name, Mock())
    monkeypatch.setattr(os, "umask", Mock())
    monkeypatch.setattr(sys, "argv", ["program"])
    return lambda main, **options: process_setup.entry("program", main, **options)()


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (ConfigError("a wrong key"), "program: a wrong key"),
        (OSError(errno.EPIPE, "broken"), 0),
        (OSError(errno.ENOSPC, "full"), "program: the output cannot be written: full"),
        (SystemExit(3), 3),
    ],
)
def test_an_expected_error_ends_a_program_without_a_traceback(enter, error, code):
    with pytest.raises(SystemExit) as caught:
        enter(Mock(side_effect=error))
    assert code == caught.value.code


@pytest.mark.parametrize("error", [OSError(errno.EPIPE, "broken"), OSError(errno.ENOSPC, "full", "journal")])
def test_a_server_hides_no_other_error_and_keeps_its_files_private(enter, error):
    with pytest.raises(OSError, match=error.strerror):
        enter(Mock(side_effect=error), serves=True)
    os.umask.assert_called_once_with(0o077)
    process_setup.signal.signal.assert_called_once_with(process_setup.signal.SIGHUP, process_setup.signal.SIG_IGN)


@pytest.mark.parametrize(
    ("arguments", "value", "rest"),
    [
        ("a --config=x b", "x", "a b"),
        ("a --config x b", "x", "a b"),
        ("a -- --config x", None, "a -- --config x"),
        ("--config -- x", None, "--config -- x"),
        ("--configs x", None, "--configs x"),
    ],
)
def test_an_option_is_taken_from_anywhere_before_two_dashes(arguments, value, rest):
    taken, others = process_setup.take_option("--config", arguments.split())
    assert value == taken
    assert rest.split() == others


def test_a_command_gets_the_configuration_that_is_named_after_it(enter, monkeypatch):
    monkeypatch.setenv(CONFIG_FILE, "earlier.toml")
    monkeypatch.setattr(sys, "argv", ["program", "status", "--config", "named.toml"])
    enter(lambda: None)
    assert "named.toml" == os.environ[CONFIG_FILE]
    assert ["program", "status"] == sys.argv


@pytest.mark.parametrize("main", [lambda: None, sys.exit])
def test_a_program_fails_if_its_last_output_cannot_be_written(enter, monkeypatch, main):
    monkeypatch.setattr(sys, "stdout", Mock(**{"flush.side_effect": OSError(errno.ENOSPC, "full")}))
    with pytest.raises(SystemExit, match="cannot be written"):
        enter(main)


def test_a_failure_keeps_its_exit_code_although_nobody_reads_the_output(enter, monkeypatch):
    monkeypatch.setattr(sys, "stdout", Mock(**{"flush.side_effect": BrokenPipeError}))
    with pytest.raises(SystemExit, match="3"):
        enter(lambda: sys.exit(3))


def test_clients_get_half_of_a_low_limit_on_descriptors(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (200, 200))
    assert 100 == process_setup.connections_for_clients(2_048)


async def test_sigterm_and_sigint_both_ask_a_server_to_stop(monkeypatch):
    handlers = {}
    monkeypatch.setattr(asyncio.get_running_loop(), "add_signal_handler", handlers.__setitem__)
    stop = process_setup.stop_on_signal()
    assert {signal.SIGTERM: stop.set, signal.SIGINT: stop.set} == handlers


def test_sigterm_and_a_hangup_let_a_launcher_clean_up(monkeypatch):
    handlers = {}
    monkeypatch.setattr(process_setup, "signal", Mock(SIGTERM="term", SIGHUP="hangup", signal=handlers.__setitem__))
    process_setup.exit_on_signal("launcher")
    for number in ("term", "hangup"):
        with pytest.raises(SystemExit, match="launcher"):
            handlers[number](number, None)


@pytest.mark.parametrize(
    ("soft", "hard", "raised", "warns"),
    [(1_024, 4_096, 4_096, True), (1_024, resource.RLIM_INFINITY, 16_384, False), (20_000, 30_000, None, False)],
)
def test_a_program_raises_its_limit_on_descriptors_as_far_as_it_may(monkeypatch, logged, soft, hard, raised, warns):
    limits = []
    for name in ("logs", "tracing", "gc", "fast_startup", "signal"):
        monkeypatch.setattr(process_setup, name, Mock())
    for name in ("stdin", "stdout", "stderr"):
        monkeypatch.setattr(sys, name, io.TextIOWrapper(io.BytesIO(), encoding="ascii"))
    monkeypatch.setattr(os, "umask", Mock())
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (soft, hard))
    monkeypatch.setattr(resource, "setrlimit", lambda _kind, limit: limits.append(limit))
    process_setup.entry("program", lambda: sys.stdout.write("é\ud800"), serves=True)()
    assert ([(raised, hard)] if raised else []) == limits
    assert warns == bool(logged)
    assert "é\\ud800".encode() == sys.stdout.buffer.getvalue(), "its output is UTF-8 in every locale"


def test_clients_get_all_connections_without_a_limit_on_descriptors(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (resource.RLIM_INFINITY,) * 2)
    assert 2_048 == process_setup.connections_for_clients(2_048)


def test_a_command_has_its_name_in_logs_and_traces_its_own_umask_and_ends_at_a_hangup(enter):
    enter(lambda: None, umask=process_setup.SHARED_UMASK)
    process_setup.logs.configure.assert_called_once_with("program")
    process_setup.tracing.configure.assert_called_once_with("program")
    os.umask.assert_called_once_with(0o022)
    process_setup.signal.signal.assert_not_called()


def test_a_command_whose_reader_has_left_has_not_failed(enter, monkeypatch):
    def main():
        monkeypatch.setattr(sys, "stdout", SimpleNamespace(flush=lambda: None))  # as click does
        sys.exit(1)

    with pytest.raises(SystemExit, match="0"):
        enter(main)


@pytest.mark.parametrize("number", [errno.EPIPE, errno.ENOSPC])
def test_output_that_cannot_be_written_is_not_tried_again_at_the_exit(enter, number):
    with pytest.raises(SystemExit):
        enter(Mock(side_effect=OSError(number, "failed")))
    process_setup.discard_output.assert_called_once_with()


async def test_a_cancelled_background_task_causes_no_error_in_the_loop():
    asyncio.get_running_loop().set_exception_handler(errors := Mock())
    (task,) = process_setup.in_background(asyncio.Event().wait())
    task.cancel()
    await asyncio.wait([task])
    errors.assert_not_called()


def test_the_arguments_of_a_server_stay_as_they_are(enter):
    sys.argv += ["--config", "named.toml"]
    enter(lambda: None, serves=True)
    assert ["program", "--config", "named.toml"] == sys.argv
