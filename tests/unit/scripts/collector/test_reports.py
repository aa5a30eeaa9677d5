"""Tests of scripts.collector.problem_reports."""

import base64
import json
from types import SimpleNamespace

import pytest

from scripts.collector import problem_reports as module
from scripts.collector.problem_reports import STORED_AGAIN, Reports
from tests.support.waiting import ManualClock
from tests.unit.scripts.collector.fakes import MemoryState


def waiting(reports, most_bytes=100_000):
    batch = reports.read(most_bytes)
    records = [json.loads(base64.b64decode(entry)) for entry in batch.chunks[0]["entries"]] if batch else []
    return [f"{record['level']}: {record['msg']}" for record in records]


def test_reports_outlast_a_restart_until_they_are_stored_and_losses_go_first():
    reports = Reports(state := MemoryState())
    reports.doubt("a")
    reports.doubt("b")
    reports.loss("c")
    reports = Reports(state := state.restarted())
    assert ["error: c", "warning: a", "warning: b"] == waiting(reports)
    reports.acknowledge(reports.read(module.REPORT_BYTES), [])
    assert not reports.is_drained()
    assert ["warning: b"] == waiting(Reports(state.restarted()))
    assert reports.read(100_000, refused={""}) is None


@pytest.mark.parametrize(
    ("kind", "arguments", "fails"),
    [("loss", "a", True), ("unreadable", "ab", True), ("doubt", "a", False), ("warn", "a", False)],
)
def test_only_a_loss_or_unreadable_input_is_a_failure(kind, arguments, fails):
    getattr(reports := Reports(MemoryState()), kind)(*arguments)
    assert fails == reports.has_failures


def test_an_unreadable_file_is_printed_every_ten_minutes_and_stored_once_a_day(capsys):
    reports = Reports(MemoryState(), clock := ManualClock(1_000.0))
    for clock.now_s in (0, 599, 600, 86_399, 86_400):
        reports.unreadable("a\n", PermissionError(13, "denied"))
    assert 3 == capsys.readouterr().err.count("cannot read a\\n: denied")
    assert ["warning: cannot read a\\n: denied"] * 2 == waiting(reports)


def test_the_end_of_a_problem_is_told_once_and_its_return_at_once(capsys):
    reports = Reports(MemoryState(), ManualClock(1_000.0))
    for _ in range(2):
        reports.end_outage()
        reports.warn("down", "delivery")
        reports.warn("still down", "delivery")
    assert ["down", STORED_AGAIN, "down"] == [line.rpartition(": ")[2] for line in capsys.readouterr().err.splitlines()]
    assert reports.is_drained()


def test_reports_beyond_the_limit_become_one_notice(monkeypatch):
    monkeypatch.setattr(module, "MAX_WAITING", 2)
    reports = Reports(MemoryState())
    for text in "abcd":
        reports.loss(text)
    assert ["error: a", "error: b", f"error: {module.OVERFLOW}"] == waiting(reports)


def test_a_waiting_loss_keeps_the_collector_from_being_drained():
    reports = Reports(MemoryState())
    reports.loss("a")
    assert not reports.is_drained()


def test_warnings_with_different_texts_are_each_printed_once(capsys):
    reports = Reports(MemoryState(), ManualClock(1_000.0))
    for text in "abab":
        reports.warn(text)
    assert 2 == len(capsys.readouterr().err.splitlines())


def test_stored_reports_are_not_sent_again_after_a_restart():
    reports = Reports(state := MemoryState())
    reports.loss("a")
    reports.doubt("b")
    reports.acknowledge(reports.read(100_000), [])
    assert Reports(state.restarted()).is_drained()


def test_a_loss_is_stored_although_it_cannot_be_printed(monkeypatch):
    def fail(_text):
        raise BrokenPipeError

    monkeypatch.setattr(module, "sys", SimpleNamespace(stderr=SimpleNamespace(write=fail)))
    (reports := Reports(MemoryState())).loss("a")
    assert ["error: a"] == waiting(reports)
