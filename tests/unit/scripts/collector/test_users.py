"""The collector as a service's user, also after root has run it on the same state."""

import os
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from scripts.client.collector.listing import Listing
from scripts.client.collector.reports import Reports
from scripts.client.collector.state import State, StateError
from tests.unit.scripts.collector.fakes import MemoryState

pytestmark = pytest.mark.needs("root")
SERVICE = 61_234


@pytest.fixture
def home():
    """A folder of the service's user, who could not reach one below `tmp_path`."""
    with tempfile.TemporaryDirectory() as name:
        os.chown(name, SERVICE, SERVICE)
        yield Path(name)


@contextmanager
def as_service():
    os.seteuid(SERVICE)
    try:
        yield
    finally:
        os.seteuid(0)


def save_position(folder):
    with closing(State(folder)) as state:
        state.set("position", 7)
        state.commit()
        return {path.stat().st_uid for path in folder.iterdir()}


@pytest.mark.parametrize("name", ["", "state/threefold-collect"])
def test_the_service_continues_where_root_has_stopped(home, name):
    assert {SERVICE} == save_position(home / name), "also the write-ahead log, which a kill would leave"
    with as_service(), closing(State(home / name)) as state:
        assert 7 == state.load("position")


@pytest.mark.parametrize("name", ["", "state.sqlite", "state.sqlite-wal", "state.recent"])
def test_a_state_that_cannot_be_read_is_an_error_and_stays_whole(home, name):
    save_position(home)
    (home / name).touch(0o600)
    os.chown(home / name, 0, 0)
    with as_service(), pytest.raises(StateError, match="chown"):
        State(home)
    os.chown(home / name, SERVICE, SERVICE)
    with as_service(), closing(State(home)) as state:
        assert 7 == state.load("position")


def test_an_unreadable_folder_behind_a_wildcard_is_named_if_no_file_matches(home, capsys):
    (home / "shop").mkdir(0o700)
    (home / "shop/log").mkdir()
    (home / "shop/log/app.log").touch()
    with as_service():
        assert [] == Listing([f"{home}/*/log/*.log"], [], Reports(MemoryState()), {}).names()
    assert f"may not read {home}/shop" in capsys.readouterr().err
