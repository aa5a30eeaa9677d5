"""Tests of scripts.collector.opening_sources: what the sources of a plan get from their options."""

import json
from contextlib import ExitStack
from urllib.parse import parse_qs

import pytest

from scripts.collector import opening_sources
from scripts.collector.options import Settings
from scripts.collector.problem_reports import Reports
from scripts.collector.source_interface import Batch
from scripts.collector.source_settings import Plan
from scripts.collector.syslog import Syslog
from tests.unit.scripts.collector.fakes import MemoryState


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Opens the inputs of some settings, which are named 0, 1 and so on. All calls share one state."""
    monkeypatch.setattr("shutil.which", lambda name: name)
    state = MemoryState()
    state.folder = tmp_path / "state"
    with ExitStack() as stack:
        yield lambda *sources: opening_sources.open_inputs(
            Plan(sources[0], {str(number): source for number, source in enumerate(sources)}),
            state,
            Reports(state),
            stack,
        )


@pytest.mark.parametrize("source", [{"patterns": ["/a.log"]}, {"journal": True}, {"journal_dir": "/j"}])
@pytest.mark.parametrize(
    ("first", "second", "warns"), [("1h", "60m", False), ("1h", None, False), ("1h", "2h", True), (None, "now", True)]
)
def test_a_since_that_differs_from_that_of_the_first_start_is_named(start, capsys, source, first, second, warns):
    start(Settings(**source, since=first))
    assert "--since" not in capsys.readouterr().err
    start(Settings(**source, since=second))
    assert warns == ("--since" in capsys.readouterr().err)


@pytest.mark.parametrize(("since", "has_limit"), [("1h", True), ("36500d", False)])
def test_the_query_string_of_since_is_checked_too_unless_it_reaches_back_before_1970(start, since, has_limit):
    queries = start(Settings(["/a.log"], since=since)).queries
    assert has_limit == any("since" in parse_qs(query) for query in queries)


def test_a_query_string_that_sources_share_is_named_after_the_first(start):
    opened = start(Settings(journal=True), Settings(["/a.log"]), Settings(["/b.log"], topic="b"))
    assert {"0", "2"} == set(opened.queries.values())


@pytest.mark.parametrize("is_default_folder", [False, True])
@pytest.mark.parametrize("journal", [False, True])
def test_a_container_that_logs_to_an_unread_journal_is_named(
    start, tmp_path, monkeypatch, capsys, is_default_folder, journal
):
    (folder := tmp_path / "containers/abc").mkdir(parents=True)
    (folder / "hostconfig.json").write_text(json.dumps({"LogConfig": {"Type": "journald"}}))
    monkeypatch.setattr(opening_sources, "DOCKER_FOLDER", str(tmp_path) if is_default_folder else "/absent")
    start(Settings(docker=True) if is_default_folder else Settings(docker_dir=str(tmp_path)), Settings(["/a"], journal))
    assert journal != ("container abc" in capsys.readouterr().err)


def test_a_saved_request_of_syslog_returns_to_the_source_with_its_address(start, monkeypatch):
    class Unbound(Syslog):
        def __init__(self, addresses, reports, query):
            super().__init__([], reports, query=query)
            self.has_made = lambda batch: batch.position in addresses

    monkeypatch.setattr(opening_sources, "Syslog", Unbound)
    opened = start(Settings(syslog=["a:1"], topic="a"), Settings(syslog=["b:2"], topic="b"))
    assert ["b"] == parse_qs(opened.sources["syslog"].query_for(Batch([], ("b", 2))))["topic"]
    assert "" == opened.sources["syslog"].query_for(Batch([], ("c", 3)))


def warnings_of(opened, capsys):
    for _ in range(2):
        opened.sources["files"].poll(is_sending=False)
    return capsys.readouterr().err.splitlines()


@pytest.fixture
def container(tmp_path):
    (folder := tmp_path / "containers/abc").mkdir(parents=True)
    (folder / "abc-json.log").touch()
    (tmp_path / "app.log").touch()


@pytest.mark.usefixtures("container")
def test_an_exclusion_that_turns_off_all_containers_is_named_once(start, tmp_path, capsys):
    source = Settings([f"{tmp_path}/**/*.log"], docker_dir=str(tmp_path), exclude=["*.tmp", "*-json.log"])
    [warning] = warnings_of(start(source), capsys)
    assert "--docker-dir" in warning
    assert warning.endswith("excluded by '*-json.log'")


@pytest.mark.usefixtures("container")
def test_a_source_whose_files_all_go_to_an_earlier_source_is_named(start, tmp_path, capsys):
    assert [] == warnings_of(start(Settings([f"{tmp_path}/**/*.log"], docker_dir=str(tmp_path))), capsys)
    [warning] = warnings_of(start(Settings([f"{tmp_path}/**/*.log"]), Settings(docker_dir=str(tmp_path))), capsys)
    assert "1: --docker-dir" in warning
    assert "earlier source: 0" in warning


def test_a_machine_without_pods_is_named(start, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("scripts.collector.options.POD_LOGS", f"{tmp_path}/pods/*/*/*.log*")
    [warning] = warnings_of(start(Settings(kubernetes=True)), capsys)
    assert "--kubernetes" in warning
    assert f"no folder {tmp_path}/pods" in warning
