"""Tests of `threefold top`, with scripted responses and a clock that only its pauses move."""

from types import SimpleNamespace

from scripts.commands import status
from tests.support.commands import objects
from tests.unit.scripts.fakes import run_scripted


def test_top_shows_the_rate_of_each_interval_and_ends_with_the_last_state(monkeypatch):
    pauses_s = []
    monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda: sum(pauses_s)))
    monkeypatch.setattr(status, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=pauses_s.append)))
    states = [{"safe": served < 30, "logging_nodes": [{"address": "a", "served": served}]} for served in (10, 20, 30)]
    ended = run_scripted(status.top, ["--seconds", "1.5"], *states, form="ndjson")
    assert [10, 20] == [shown["logging_nodes"][0]["rate"] for shown in objects(ended.stdout)]
    assert status.DEGRADED == ended.exit_code
