"""A search in the shape of a line finds what a search in the line does."""

import random

import pytest
import re2

from common.formats.lines.regex_search_cache import CachedSearch

ATOMS = (
    *(r"\d", r"\w", r"\S", r"\b", r"\pN", r"\p{Nd}", ".", "a", " ", "5", "0", r"\x35", r"\x{37}", r"\065", r"\\7"),
    *("[0-4]", "[^7]", "[]3]", "[^]3]", r"[\]2]", "[[:digit:]]", "[[:alpha:]8]", "[!-5]", r"[\x00-\x33]", r"\[1"),
    *(r"\Q[\E4", "[3-[:alpha:]", "a{01}", "a{,2}", "(?:1|a)", "(?i:A6)"),
)


@pytest.mark.parametrize("seed", range(3))
def test_any_expression_finds_the_same_groups_in_a_line_and_its_shape(seed):
    chance = random.Random(seed)
    matches = 0
    for _ in range(80):
        first, second = (chance.choice(ATOMS) + chance.choice(("", "", "+", "*?", "{1,2}")) for _ in range(2))
        search = CachedSearch(re2.compile(f"(?P<g1>{first})(?P<g2>{second})".encode()), ("first", "second"))
        for _ in range(15):
            line = "".join(chance.choices([*"0123456789a [\\é", "a{01}", "a{02}", "a{,2}"], k=12)).encode()
            expected = search.plain_groups_in(line)
            assert search.groups_in(line) == expected, (first, second, line)
            matches += bool(expected)
    assert matches > 200


@pytest.mark.parametrize(
    ("expression", "tells_apart"),
    [(rb"(?P<g1>\d{1,3}) [0-9a-f]+\x27", False), (rb"ssh2", True), (rb"[1-5]\d\d", True), (rb"\Qa\E", True)],
)
def test_only_digits_that_match_text_make_lines_differ(expression, tells_apart):
    assert CachedSearch(re2.compile(expression)).tells_digits_apart == tells_apart
