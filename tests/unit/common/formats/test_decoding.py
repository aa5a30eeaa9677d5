"""Tests of files with more than one encoding."""

import pytest

from common.formats.decoding import text_lines


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_lines_of_utf_16_may_follow_utf_8(encoding, end):
    """PowerShell appends them."""
    lines = ["Ada paid 5 € today", "Zoë paid 7 €", "nobody paid"]
    body = b"start\n" + f"\ufeff{end.join(lines)}{end}".encode(encoding)

    assert [line for some in text_lines([body]) for line in some if line] == ["start", *lines]
