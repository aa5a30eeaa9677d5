"""Tests of files with more than one encoding."""

import json

import pytest

from common.errors import RequestError
from common.formats import journal
from common.formats.decoding import lines_within, text_lines


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_lines_of_utf_16_may_follow_utf_8(encoding, end):
    """PowerShell appends them."""
    lines = ["Ada paid 5 € today", "Zoë paid 7 €", "nobody paid"]
    body = b"start\n" + f"\ufeff{end.join(lines)}{end}".encode(encoding)

    assert [line for some in text_lines([body]) for line in some if line] == ["start", *lines]


def all_lines(*chunks, **options):
    return [line for lines in text_lines(chunks, **options) for line in lines]


@pytest.mark.parametrize(
    "data",
    [
        "first\nsecond".encode("utf-16-le"),
        "first\nsecond".encode("utf-16-be"),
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


def test_a_byte_order_mark_is_removed_within_a_file_too():
    assert ["first", "second"] == lines_within("\ufefffirst\nsecond\n".encode())


def test_a_line_with_a_few_null_bytes_is_no_utf_16():
    line = "a\0b\0c\0d\0 and a long text after them"

    assert ["start", line] == all_lines(f"start\n{line}\n".encode())


@pytest.mark.parametrize(("limit", "value"), [("ENTRY_FIELDS", 2), ("ENTRY_BYTES", 3)])
def test_a_large_entry_of_a_journal_is_split_without_loss(monkeypatch, limit, value):
    monkeypatch.setattr(journal, limit, value)

    entries = all_lines(b"__CURSOR=123\nA=4\nB=5\n")

    assert [{"__CURSOR": "123", "A": "4"}, {"B": "5"}] == [*map(json.loads, entries)]


@pytest.mark.parametrize("rest", [b"WARNING\nno length\n", b"WARNING\n" + (99).to_bytes(8, "little") + b"no length\n"])
def test_a_line_that_only_resembles_a_binary_field_is_text(rest):
    _, first, second = all_lines(b"__CURSOR=1\n" + rest)

    assert "WARNING" == first
    assert second.endswith("no length")
