"""The collector's positions belong to the log that has received their lines."""

import base64
import json
from types import SimpleNamespace

import pytest

from scripts.client import UnavailableError
from scripts.collector import position_backups, run
from scripts.collector.options import Settings


class Log:
    """A cluster at some URLs. Its id is "" while its servers do not know it yet."""

    facades = 1
    authorities = list

    def __init__(self, cluster_id, *urls):
        self.cluster_id, self.urls, self.url = cluster_id, list(urls), urls[0]
        self._text_by_key = {}
        self.outages = 0
        self.loses_responses = False

    @property
    def lines(self):
        return "".join(self._text_by_key.values()).split()

    def answer(self, _method, _path, body=None, *_, **_options):
        if self.outages:
            self.outages -= 1
            raise UnavailableError("down")
        request = json.loads(body)
        texts = [base64.b64decode(chunk.get("data", "")).decode() for chunk in request["chunks"]]
        self._text_by_key[request["key"]] = "".join(texts)
        if self.loses_responses and any(texts):
            raise KillError
        answer = {"stored": 0, "chunks": [{"taken": len(text), "records": 1} for text in texts]}
        return answer | {"cluster_id": self.cluster_id}, {}


class KillError(Exception):
    """Ends a collector while its request is pending."""


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setattr(run, "POLL_S", 0.01)
    file, state = tmp_path / "app.log", tmp_path / "state"

    def collect(log, *lines, **flags):
        with file.open("a") as output:
            output.writelines(f"{line}\n" for line in lines)
        assert 0 == run.collect(log, Settings([str(file)], state=str(state), once=True, tz="UTC", **flags))
        return log.lines

    return SimpleNamespace(collect=collect, state=state)


def test_each_log_gets_every_line_once(machine):
    trial, real = Log("a", "http://trial"), Log("b", "http://real")
    machine.collect(trial, "one")
    real.outages = 1
    assert ["one", "two"] == machine.collect(real, "two")
    assert ["one", "two", "three"] == machine.collect(trial, "three")
    assert ["one", "two", "three"] == machine.collect(real)


def test_a_pending_request_stays_with_its_log(machine):
    trial, real = Log("a", "http://trial"), Log("b", "http://real")
    trial.loses_responses = True
    with pytest.raises(KillError):
        machine.collect(trial, "one")
    trial.loses_responses = False
    assert ["one", "two"] == machine.collect(real, "two")
    assert ["one", "two"] == machine.collect(trial)


@pytest.mark.parametrize(
    ("second", "lines", "warning"),
    [
        (lambda: Log("a", "http://moved"), ["two"], ""),
        (lambda: Log("a.moved", "http://moved"), ["two"], "moved or restored"),
        (lambda: Log("b", "http://trial"), ["two"], "another log than before"),
        (lambda: Log("b", "http://new", "http://trial"), ["two"], "another log than before"),
        (lambda: Log("", "http://trial"), ["two"], ""),
    ],
)
def test_lines_are_sent_again_only_if_both_the_id_and_the_urls_differ(machine, capsys, second, lines, warning):
    machine.collect(Log("a", "http://trial"), "one")
    log = second()
    assert lines == machine.collect(log, "two")
    output = capsys.readouterr().err
    assert warning in output
    assert bool(warning) == ("--once --again" in output)

    assert lines == machine.collect(log)
    assert "warning" not in capsys.readouterr().err


def test_positions_that_were_saved_without_an_id_are_kept_at_other_urls(machine, capsys):
    machine.collect(Log("", "http://trial"), "one")
    assert ["two"] == machine.collect(Log("b", "http://real"), "two")
    assert "cannot tell" in capsys.readouterr().err


def test_rewound_positions_adopt_the_restored_log(machine, capsys):
    log = Log("a", "http://lost")
    machine.collect(log, "saved")
    positions = position_backups.read_positions(machine.state)
    machine.collect(log, "lost")
    position_backups.rewind(machine.state, positions, "a restore")
    assert ["lost"] == machine.collect(Log("a.copy", "http://restored"))
    assert "warning" not in capsys.readouterr().err


def test_a_second_reading_for_another_log_makes_the_collector_skip_nothing(machine):
    log = Log("a", "http://trial")
    machine.collect(log, "one")
    assert ["one", "two"] == machine.collect(Log("b", "http://real"), "two", again=True)
    assert ["one", "two"] == machine.collect(log)
