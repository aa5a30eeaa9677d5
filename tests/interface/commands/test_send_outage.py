"""`app | threefold send` outlasts an outage, in both command lines."""

import subprocess
import sys
from contextlib import contextmanager

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.collecting import FULL, LIGHT
from tests.support.collector import collecting
from tests.support.waiting import eventually

pytestmark = pytest.mark.parametrize("program", [FULL, LIGHT])


@contextmanager
def sending(program, server, *options, after_end_s=600):
    code = f"import runpy, scripts.client.pipe_retries as retries; retries.AFTER_END_S = {after_end_s}\n"
    code += f"runpy.run_module('{program}', run_name='__main__')"
    command = [sys.executable, "-c", code, "send", "--url", server.url, *options]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, cwd=ROOT, bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def begin_outage(process, server):
    process.stdin.write(b"before\n")
    process.stdout.readline()
    server.status = lambda _records: 502
    process.stdin.write(b"during\n")


def test_lines_wait_for_the_server_with_the_same_keys_even_if_the_application_ends(program):
    with collecting() as server, sending(program, server) as process:
        begin_outage(process, server)
        assert b"retrying" in process.stderr.readline()
        process.stdin.write(b"last\n")
        process.stdin.close()
        eventually(lambda: len(server.requests) > 2)
        server.status = lambda _records: 200
        assert 0 == process.wait(30)

    assert ["before", "during", "last"] == [record["msg"] for record in server.records]
    assert 3 == len({record["key"] for _, records in server.requests for record in records})


def test_it_gives_up_some_time_after_the_end_of_the_pipe(program):
    with collecting() as server, sending(program, server, after_end_s=0) as process:
        begin_outage(process, server)
        eventually(lambda: len(server.requests) > 2)
        assert process.poll() is None
        process.stdin.close()
        assert 1 == process.wait(30)


@pytest.mark.parametrize(
    ("status", "options", "is_open"), [(502, [], False), (502, ["--retry=0"], True), (401, [], True)]
)
def test_it_fails_at_once_for_echo_without_retries_and_after_a_refusal(program, status, options, is_open):
    with collecting() as server, sending(program, server, *options) as process:
        server.status = lambda _records: status
        process.stdin.write(b"line\n")
        if not is_open:
            process.stdin.close()
        assert 1 == process.wait(30)
    assert 1 == len(server.requests)
