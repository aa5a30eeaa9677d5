"""A short form of `make soak`."""

import json

from tests.support.processes import run_program

PARTS = {"registry-1", "registry-2", "messages-1", "facade", "logging-1", "logging-2", "logging-3"}


def test_a_soak_with_a_fault_breaks_no_promise(tmp_path):
    """With a random fault under load no promise is broken, no client gets an error, and every part is measured."""
    report = tmp_path / "soak.json"
    load = ("--minutes", "0.2", "--every", "7", "--rate", "15", "--engine", "embedded")
    ended = run_program("tests.chaos.soak", *load, "--report", str(report), timeout_s=300)
    assert 0 == ended.returncode, ended.stdout + ended.stderr
    found = json.loads(report.read_text())

    assert set() == {name for name, count in found["verdict"]["broken"].items() if count}
    assert 0 == found["differing"]
    assert 0 == found["errors"]
    assert [] == found["failures"]
    assert 1 == len(found["events"])
    assert min(found["verdict"]["acknowledged"], found["reads"], found["looks"]) > 1
    assert PARTS == {part for sample in found["samples"] for part in sample["parts"]}
