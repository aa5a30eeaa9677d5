"""Tests of common.formats.bytes_to_lines: the encodings and line ends of log files."""

import json

import pytest

from common.errors import RequestError
from common.formats import bytes_to_lines, journalctl_output
from common.formats.bytes_to_lines import lines_within, text_lines


def all_lines(*chunks, **options):
    return [line for lines in text_lines(chunks, **options) for line in lines]


@pytest.mark.parametrize(
    "data",
    [
        "first\nsecond".encode("utf-16-le"),
        "first\nsecond".encode("utf-16-be"),
        "first\nsecond".encode("utf-16"),
        b"\0first\nsecond",
        b"\0\0\0\0first\nsecond",
        b"first\rsecond\r",
        b"first\r\n\0\0\0second\x1a",
    ],
)
def test_a_file_has_the_same_lines_however_it_was_saved(data):
    assert ["first", "second"] == all_lines(data)


@pytest.mark.parametrize(("start", "kind"), [(b"\x1f\x8b", "compressed"), (b"LPKSHHRH", "binary")])
def test_a_signature_counts_only_at_the_start_of_a_file(start, kind):
    with pytest.raises(RequestError, match=kind):
        all_lines(start + b"\r\ntext\n")
    assert "text" == lines_within(start + b"\r\ntext\n")[1]


def test_the_export_of_a_journal_is_json_wherever_its_chunks_end():
    start, rest = (
        b"__CURSOR=1\n",
        b"MESSAGE\n" + (3).to_bytes(8, "little") + b"a\nb\n__CURSOR=2\nTAG=x\nTAG=y\n\n-- the end",
    )
    for cut in range(len(rest)):
        first, second, other = all_lines(start + rest[:cut], rest[cut:])
        assert {"__CURSOR": "1", "MESSAGE": "a\nb"} == json.loads(first)
        assert {"__CURSOR": "2", "TAG": "x", "TAG_2": "y"} == json.loads(second)
        assert "-- the end" == other
    assert ["__CURSOR=1"] == all_lines(start, verbatim=True)


@pytest.mark.parametrize("bom", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-32-le", "utf-32-be"])
def test_utf_32_is_refused_by_name(bom, encoding):
    with pytest.raises(RequestError, match="UTF-32"):
        all_lines(f"{bom}first\nsecond".encode(encoding))


@pytest.mark.parametrize("bom", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_latin_text_that_is_appended_in_utf_16_is_readable_without_its_nuls(bom, encoding):
    data = b"start\n" + f"{bom}paid\r\ncafé\r\n".encode(encoding) + "Dvořák\n".encode()

    assert ["start", "paid", "café", "Dvořák"] == lines_within(data)
    for cut in range(len(b"start\n"), len(data)):
        assert ["start", "paid", "café", "Dvořák"] == all_lines(data[:cut], data[cut:])


def test_a_byte_order_mark_is_removed_within_a_file_too():
    assert ["first", "second"] == lines_within("\ufefffirst\nsecond\n".encode())


@pytest.mark.parametrize(("limit", "value"), [("ENTRY_FIELDS", 2), ("ENTRY_BYTES", 3)])
def test_a_large_entry_of_a_journal_is_split_without_loss(monkeypatch, limit, value):
    monkeypatch.setattr(journalctl_output, limit, value)

    entries = all_lines(b"__CURSOR=123\nA=4\nB=5\n")

    assert [{"__CURSOR": "123", "A": "4"}, {"B": "5"}] == [*map(json.loads, entries)]


@pytest.mark.parametrize("rest", [b"WARNING\nno length\n", b"WARNING\n" + (99).to_bytes(8, "little") + b"no length\n"])
def test_a_line_that_only_resembles_a_binary_field_is_text(rest):
    _, first, second = all_lines(b"__CURSOR=1\n" + rest)

    assert "WARNING" == first
    assert second.endswith("no length")


def test_a_carriage_return_ends_no_line_in_a_file_with_line_feeds_or_in_a_character_of_utf_16():
    assert ["10%\r20%", "done"] == all_lines(b"10%\r20%\ndone\n")
    assert ["first", "second"] == all_lines(b"first\r", b"\nsecond\r\n")
    assert ["Dvořák čeká"] == all_lines("Dvořák čeká".encode("utf-16"))


def test_the_rest_of_an_overlong_line_is_dropped_but_not_the_next_line(monkeypatch):
    monkeypatch.setattr(bytes_to_lines, "LINE_BYTES", 10)

    first, second = all_lines(*[b"x" * 8] * 10, b"\nnext\n")

    assert len(first) < 30
    assert "next" == second


@pytest.mark.parametrize("data", [b"first\r\nsecond\r\n", b"first\n\0\0second\n", b"first\nsecond\x1a"])
def test_the_middle_of_a_file_loses_its_line_ends_holes_and_end_mark(data):
    assert ["first", "second"] == lines_within(data)


def test_an_entry_of_a_journal_has_both_a_cursor_and_a_time_and_arrives_with_its_chunk():
    chunks = [b"__CURSOR=1\n__REALTIME_TIMESTAMP=2\n\n", b"WARNING\nno length\n", b"A=3\n"]

    first, second, last = text_lines(chunks)

    assert [{"__CURSOR": "1", "__REALTIME_TIMESTAMP": "2"}] == [*map(json.loads, first)]
    assert ["WARNING", "no length"] == second
    assert [{"A": "3"}] == [*map(json.loads, last)]


def test_a_field_of_a_journal_may_have_exactly_the_limit_and_a_longer_line_is_ended(monkeypatch):
    monkeypatch.setattr(journalctl_output, "ENTRY_BYTES", 4)

    (entry,) = all_lines(b"__CURSOR=1\nDATA\n" + (4).to_bytes(8, "little") + b"a\nb", b"c\n")

    assert "a\nbc" == json.loads(entry)["DATA"]
    assert ["abcde", "f"] == all_lines(b"__CURSOR=1\n", b"abcd", b"e", b"f\n")[1:]
