"""A short form of `make torture`: faults that only real disks, processes and networks have."""

import json
from dataclasses import asdict

import pytest

from tests.chaos import checker, history
from tests.support.processes import run_program

LEAST = 150  # writes of a run
LOAD = ("--least", str(LEAST), "--pause", "0.6", "--hang", "6", "--engine", "embedded")


@pytest.mark.parametrize(
    "faults",
    [
        pytest.param("pause-node+torn+failing+segments", marks=pytest.mark.needs("strace")),
        pytest.param("slow-link+split", marks=pytest.mark.needs("ip", "nft", "tc", "root")),
    ],
)
def test_faults_break_no_promise(tmp_path, faults):
    """A node hangs, loses the end of its log, fails to flush and loses segments; a link is slow, then split.

    Under load nothing is lost, doubled or stale, and no client gets an error.
    """
    report = tmp_path / "report.json"
    files = ("--report", str(report), "--history", str(tmp_path))
    ended = run_program("tests.chaos.torture", "--faults", faults, "--seed", "3", *LOAD, *files, timeout_s=300)
    assert 0 == ended.returncode, ended.stdout + ended.stderr
    (result,) = json.loads(report.read_text())["results"]

    assert 0 == result["errors"]
    assert "" == result["first_error"]
    assert result["reads"] > 5
    assert result["verdict"]["acknowledged"] >= LEAST
    assert result["verdict"] == asdict(checker.check(*history.load(tmp_path / f"{faults}-3.jsonl")))
