"""Searching blocks of joined strings never rules out a match."""

import random
import string

import pyarrow as pa
import pytest

from common.query.text import folded
from common.query.words import Words
from nodes.query.evaluation import filters
from nodes.query.shortcuts import block_search


def test_candidates_include_each_match_in_a_slice():
    chance = random.Random(1)
    for _ in range(30):
        values = chance.choices([None, "", "x"], k=2_000)
        rows = slice(chance.randrange(200), chance.randrange(1_800, 2_001))
        for row in (rows.start, rows.stop - 1, *chance.sample(range(2_000), 8)):
            values[row] = "".join(chance.choices("1\0é.\n", k=chance.randrange(9)))
        words = tuple("".join(chance.choices("1\0é.\n", k=chance.randint(1, 2))) for _ in range(2))
        mask = block_search.candidates(pa.array(values, pa.string())[rows], words).to_pylist()
        skipped = {value or "" for value, is_kept in zip(values[rows], mask, strict=True) if not is_kept}
        assert skipped
        assert not any(word in value for word in words for value in skipped)


def test_a_frequent_word_is_left_to_the_caller():
    assert block_search.candidates(pa.array(["404"] * 1_000), ("404",)) is None


def test_folding_neither_makes_nor_consumes_the_characters_that_skip_it():
    made = set(folded("\n".join(map(chr, range(0x80, 0x3000)))))
    for character in string.printable:
        if not filters.needs_folding(character):
            assert character not in made
            assert all(folded(character + chr(mark))[0] == character for mark in range(0x300, 0x370))


@pytest.mark.parametrize(
    ("required", "keywords"),
    [
        ("ab", ()),
        ("abc", ("abc",)),
        ("x" * 30, ("x" * block_search.LONGEST_KEYWORD,)),
        (Words(needs_all=True, items=("a", "disk", "timeout", "net")), ("timeout",)),
        (Words(needs_all=True, items=(Words(needs_all=False, items=("net", "timeout")), "disk")), ("disk",)),
        (Words(needs_all=False, items=("disk", "net")), ("disk", "net")),
        (Words(needs_all=False, items=("disk", "a")), ()),
    ],
)
def test_every_match_has_one_of_the_keywords_and_they_are_as_long_as_possible(required, keywords):
    assert block_search.keywords(required) == keywords
