"""A drafted description takes a letter for the level only if that is likely."""

import pytest

from facade.analysis.log_sources.line_format_guessing import drafts


@pytest.mark.parametrize(("letters", "is_level"), [("NNNN", False), ("NNWE", True), ("IIII", True)])
def test_a_constant_flag_such_as_chronys_leap_status_is_no_level(letters, is_level):
    lines = [f"2027-01-02 00:49:24 192.0.2.1       {letter} 10 111 111" for letter in letters]

    assert is_level == any(draft.levels for draft in drafts(lines, lines))
