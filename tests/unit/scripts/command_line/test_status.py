"""Tests of `threefold status` and `top`, with scripted responses and a clock that only its pauses move."""

from types import SimpleNamespace

import pytest

from scripts.command_line.commands import status
from tests.support.commands import objects
from tests.unit.scripts.fakes import run_scripted


def test_status_prints_the_warnings_of_rules_and_keeps_its_exit_code(monkeypatch):
    monkeypatch.setattr(status.output, "cluster", lambda *_: None)
    cluster = {"safe": True, "logging_nodes": [{"state": "ready"}]}
    rules = {"alerts": [{"name": "fine"}, {"name": "dead", "warning": "Try: status>=500"}]}
    ended = run_scripted(status.status, [], cluster, rules)
    assert "warning: the rule dead: Try: status>=500\n" == ended.stderr
    assert 0 == ended.exit_code


def test_top_shows_the_rate_of_each_interval_and_ends_with_the_last_state(monkeypatch):
    pauses_s = []
    monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda: sum(pauses_s)))
    monkeypatch.setattr(status, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=pauses_s.append)))
    states = [
        {"safe": served < 30, "one_copy": False, "logging_nodes": [{"address": "a", "served": served}]}
        for served in (10, 20, 30)
    ]
    ended = run_scripted(status.top, ["--seconds", "1.5"], *states, form="ndjson")
    assert [10, 20] == [shown["logging_nodes"][0]["rate"] for shown in objects(ended.stdout)]
    assert status.DEGRADED == ended.exit_code


def test_top_runs_until_an_interrupt_and_its_table_has_the_rate_of_a_new_node(monkeypatch):
    pauses_s = []
    monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda: sum(pauses_s)))
    monkeypatch.setattr(status, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=pauses_s.append)))
    node = {"address": "a", "state": "ready", "in_sync": ["a", "b"], "term": 3, "served": 7, "errors": 0}
    later = {"safe": True, "logging_nodes": [node | {"p50_ms": 1, "p99_ms": None}]}
    ended = run_scripted(
        status.top, [], {"safe": False, "one_copy": False, "logging_nodes": []}, later, KeyboardInterrupt()
    )
    assert 0 == ended.exit_code
    assert "a\tready\t7.0\t2\t3\t7\t0\t1\t" == ended.stdout.splitlines()[1]


@pytest.mark.parametrize("seconds", ["soon", "1e999", "99ms"])
def test_top_refuses_a_duration_that_it_cannot_wait_for(seconds):
    assert 2 == run_scripted(status.top, ["--seconds", seconds]).exit_code
