"""Tests of common.file_helpers: texts as editors, Windows and spreadsheets save them."""

import os
from types import SimpleNamespace
from unittest.mock import ANY, Mock

import pytest

from common import file_helpers
from common.errors import FatalError
from common.file_helpers import arriving_lines, read_text
from common.text.bytes_to_text import why_no_text
from tests.support.waiting import ManualClock


@pytest.mark.sampled
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("ends", ["\n", "\r\n"])
@pytest.mark.parametrize("step", [1, 3, 1_000])
def test_a_text_is_read_by_its_mark_however_it_arrives(encoding, ends, step):
    """Without a mark it is UTF-8. A pipe may deliver one byte after the other."""
    text = ends.join(["disk full", "", "café 😀", "last"])
    mark = "\ufeff".encode(encoding) if "16" in encoding else b""
    data = mark + text.encode(encoding)
    chunks = [data[at : at + step] for at in range(0, len(data), step)]

    assert text.split(ends) == [line.decode() for lines in arriving_lines(chunks) for line in lines]


def test_lines_arrive_when_they_are_complete():
    """Who types a line need not wait for the next one; files that were joined have a mark in the middle."""
    chunks = iter([b"one\ntw", b"o\n", b"\xef\xbb\xbfthree"])

    assert [[b"one"], [b"two"], [b"three"]] == list(arriving_lines(chunks))


def test_of_a_long_line_only_the_begin_is_kept():
    """It costs no more memory than a message."""
    (begin,), (end,) = arriving_lines([b"x" * 10] * 100 + [b"\n", b"next"], longest=50)

    assert 50 <= len(begin) <= 60
    assert b"next" == end
    # Begin and end together may be a valid line, which nobody wrote.
    assert [[b'["a",']] == list(arriving_lines([b'["a",', b'"b",', b'"c"]\n'], longest=5))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("schön".encode(), ""),
        ("a café".encode("latin-1"), "is not UTF-8 (byte 0xe9 after 'a caf')"),
        ("übung".encode("cp850"), "is not UTF-8 (byte 0x81 after '')"),
        ("hi".encode("utf-16-le"), "looks like UTF-16 without a byte order mark"),
        ("hi".encode("utf-16-be"), "looks like UTF-16 without a byte order mark"),
        (b"a\0b", ""),
        (b"a\0", "looks like UTF-16 without a byte order mark"),
    ],
)
def test_a_line_in_another_encoding_is_explained(line, reason):
    """The error names the first character that is wrong."""
    assert reason == why_no_text(line)


def test_a_file_in_another_encoding_is_named_by_its_line(tmp_path):
    """Also one in UTF-16 whose last character is cut off."""
    file = tmp_path / "file"
    file.write_bytes(b"one\r\n\xfcbung\r\n")
    with pytest.raises(ValueError, match=r"line 2 is not UTF-8 .*: save the file as UTF-8"):
        read_text(file)
    file.write_bytes("one\ntwo".encode("utf-16")[:-1])
    with pytest.raises(ValueError, match="line 2 is not UTF-8"):
        read_text(file)
    file.write_bytes("one".encode("utf-32"))
    with pytest.raises(ValueError, match=r"line 1 is not UTF-8 .*: save the file as UTF-8"):
        read_text(file)
    for ends in ("\r\n", "\r"):
        file.write_bytes(f"one{ends}twö".encode("utf-16"))
        assert "one\ntwö" == read_text(file)


def test_a_private_file_stays_private_despite_a_draft_that_a_crash_has_left(tmp_path):
    (tmp_path / "secret.new").write_text("old")
    (tmp_path / "secret.new").chmod(0o644)
    file_helpers.write_private(tmp_path / "secret", "new")
    assert "new" == (tmp_path / "secret").read_text()
    assert 0o600 == (tmp_path / "secret").stat().st_mode & 0o777


def test_a_flushed_file_keeps_nothing_of_a_longer_one(tmp_path):
    file_helpers.write_flushed(tmp_path / "file", b"a long text")
    file_helpers.write_flushed(tmp_path / "file", b"short")
    assert b"short" == (tmp_path / "file").read_bytes()
    assert 0o600 == (tmp_path / "file").stat().st_mode & 0o777


def test_a_flushed_file_has_its_content_when_it_is_synced(tmp_path, monkeypatch):
    sizes = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: sizes.append(os.fstat(descriptor).st_size))
    file_helpers.write_flushed(tmp_path / "file", b"text")
    assert [4] == sizes


def test_a_change_is_noticed_once_and_at_most_once_a_second():
    clock, versions = ManualClock(), iter("abcc")
    changes = file_helpers.ChangeDetector(versions.__next__, clock)
    assert [False, True, False, True, False] == [changes.noticed() for clock.now_s in (0.5, 1.0, 1.5, 2.0, 3.0)]


@pytest.mark.parametrize("changed", ["st_ctime_ns", "st_size", "st_ino"])
def test_a_file_has_a_new_version_even_if_its_time_of_modification_stays(changed):
    """As after `chmod`, `cp -p`, or two writes within one tick of the clock."""
    status = SimpleNamespace(st_mtime_ns=1, st_ctime_ns=1, st_size=1, st_ino=1)
    file = SimpleNamespace(stat=lambda: status)
    before = file_helpers.version_of(file)
    setattr(status, changed, 2)
    assert before != file_helpers.version_of(file)


def test_a_private_file_gets_a_private_folder_and_keeps_its_owner(tmp_path, monkeypatch):
    path = tmp_path / "new" / "keys" / "secret"
    file_helpers.write_private(path, "first")
    assert 0o700 == path.parent.stat().st_mode & 0o777
    monkeypatch.setattr(os, "fchown", Mock())
    file_helpers.write_private(path, "second")
    os.fchown.assert_called_once_with(ANY, path.stat().st_uid, path.stat().st_gid)


def test_a_failed_write_names_the_file_and_leaves_it_as_it_was(tmp_path, monkeypatch):
    path = tmp_path / "secret"
    path.write_text("old")
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(28, "disk full")))
    with pytest.raises(FatalError, match="secret: disk full"):
        file_helpers.write_private(path, "new")
    assert "old" == path.read_text()


def test_a_line_end_or_a_mark_that_came_in_an_earlier_chunk_is_removed():
    assert [[b"one"], [b"two"], [b"end"]] == list(arriving_lines([b"one\r", b"\n\xef\xbb\xbft", b"wo\n", b"end\r"]))


def test_an_error_shows_the_last_characters_before_a_wrong_byte():
    assert f"after '{'b' * 20}'" in why_no_text(b"a" + b"b" * 20 + b"\xff")


def test_null_bytes_among_text_are_no_utf_16():
    assert "" == why_no_text(b"one\0two\0\0three\0")


def test_a_short_first_line_does_not_wait_for_the_next_chunk():
    chunks = iter([b"a\n", b"b\n"])
    assert [b"a"] == next(arriving_lines(chunks))
    assert [b"b\n"] == list(chunks)
