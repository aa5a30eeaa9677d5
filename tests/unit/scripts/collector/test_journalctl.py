"""Tests of scripts.client.collector.journalctl that need no program."""

import io
from pathlib import Path

import pytest

from scripts.client.collector import journalctl


@pytest.mark.parametrize("padding", [60, 80, 200])
def test_of_a_long_entry_only_the_cursor_is_kept_and_a_torn_one_is_left_out(monkeypatch, padding):
    monkeypatch.setattr(journalctl, "ENTRY_BYTES", 80)
    short = b'{"__CURSOR":"i=b"}\n'
    output = io.BytesIO(b'{"A":"' + b"x" * padding + b'","__CURSOR":"i=a"}\n' + short + b'{"__CURSOR":"i=c"')
    assert {10: b"", 11: short} == {cursor.number: entry for entry, cursor in journalctl._entries_of(output)}


def test_the_machine_of_a_file_is_its_folder_unless_it_was_received():
    assert "abc" == journalctl.machine_of(Path("/journal/abc/system@1.journal"))
    assert "remote-web-1" == journalctl.machine_of(Path("/journal/remote/remote-web-1@1.journal"))
