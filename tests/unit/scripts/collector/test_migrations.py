"""The states of earlier releases, in cases that their real collectors do not reach in test_collector_upgrades.py."""

import base64
import json
from contextlib import closing

import pytest

from scripts.client import RefusedError
from scripts.collector.known_file_streams import Catalog
from scripts.collector.migrations.saved_values import changes_for
from scripts.collector.state import State
from tests.support.scripts.journal_collector import collect
from tests.unit.scripts.collector.fakes import MemoryState
from tests.unit.scripts.collector.journals import NOW_US, entry_at


def save(machine, values):
    with closing(State(machine.logs / "state")) as state:
        for name, value in values.items():
            state.set(name, value)
        state.finish()


def encoded(*entries):
    return [base64.b64encode(json.dumps(entry).encode()).decode() for entry in entries]


def test_the_cursor_of_0_4_0_is_continued_and_counts_only_once(machine):
    entries = [entry_at(1, "old boot"), entry_at(2, "stored", boot=2), entry_at(3, "unread", boot=2)]
    entries.append(entry_at(1, "earlier clock", boot=3, sequence=2, time_us=NOW_US - 10**9))
    save(machine, {"cursors": {str(machine.logs): entries[1]["__CURSOR"]}})

    for _ in range(2):
        assert collect(machine, entries, requests=4)
        assert ["earlier clock", "unread"] == machine.texts()


@pytest.mark.parametrize("is_refused", [False, True])
@pytest.mark.parametrize("is_first", [False, True])
def test_the_request_of_0_4_0_is_stored_once_even_if_it_must_be_split(machine, is_refused, is_first):
    entries = [entry_at(number, text) for number, text in enumerate(["a left", "b requested", "c unread"], 1)]
    folder = str(machine.logs)
    chunk = {"entries": encoded(*entries[:2]), "fields": {"service": "journal"}, "end": "open"}
    request = {"source": "journal", "key": "a" * 32, "query": "", "at": NOW_US / 10**6, "chunks": [chunk]}
    earlier = {} if is_first else {"cursors": {folder: entries[0]["__CURSOR"]}, "left entries": encoded(entries[0])}
    save(machine, earlier | {"pending": request | {"position": {folder: entries[1]["__CURSOR"]}}})

    def post(query, body, accept=machine.post):
        if is_refused and json.loads(body)["key"] == request["key"]:
            raise RefusedError(413, "too large")
        return accept(query, body)

    machine.post = post
    assert collect(machine, entries, requests=8)
    assert ["a left", "b requested", "c unread"] == machine.texts()


def test_leftover_entries_without_a_folder_belong_to_the_journal_that_was_followed_last():
    changes = changes_for({"cursors": {"dropped": "i=1", "last": "i=1", "boots": {}}, "left entries": ["dHJhY2U="]})

    assert ["dHJhY2U="] == changes["journal left last"]
    assert changes["left entries"] is None
    assert "journal progress boots" not in changes


@pytest.mark.parametrize(("cursor", "start"), [("i=1", None), ("i=2", [0, "i=2"])])
def test_a_cursor_counts_only_if_it_is_not_a_copy_of_the_positions(cursor, start):
    progress = {"folder": "j", "backlog_end_us": 0, "is_history": False, "start": None}
    changes = changes_for({"cursors": {"j": cursor}, "journal progress j": progress | {"old_cursor": "i=1"}})

    assert {"cursors": None, "journal progress j": progress | {"start": start}} == changes
    assert {} == changes_for({"journal progress j": changes["journal progress j"]})


@pytest.mark.parametrize(("path", "is_moved"), [("/a.log", False), ("/a.log.1", True)])
def test_a_stream_of_0_4_0_keeps_its_offset(path, is_moved):
    saved = {"id": "a", "label": "/a.log", "start": 0, "head": "head", "offset": 7, "path": path}
    stream = Catalog(MemoryState({"stream a": saved | {"family": "/a.log", "created_ns": 1}})).get("a")

    assert 7 == stream.offset
    assert is_moved == stream.is_moved
    assert 0 == stream.created_ns
