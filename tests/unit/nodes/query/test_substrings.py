"""Searching the joined bytes of strings gives the results of searching each one."""

import random
import string

import pyarrow as pa

from common.query.text import folded
from nodes.query import substrings


def test_words_are_found_only_within_one_value():
    chance = random.Random(1)
    for _ in range(300):
        values = [chance.choice([None, "".join(chance.choices("1\0é", k=chance.randrange(6)))]) for _ in range(40)]
        words = ["".join(chance.choices("1\0é", k=chance.randint(1, 4))) for _ in range(2)]
        rows = slice(chance.randrange(20), chance.randrange(20, 41))
        expected = [any(word in (value or "") for word in words) for value in values[rows]]
        assert substrings.containing(pa.array(values, pa.string())[rows], words).to_pylist() == expected


def test_a_frequent_word_is_left_to_the_caller():
    assert substrings.containing(pa.array(["404"] * 1_000), ["404"]) is None


def test_folding_neither_makes_nor_consumes_the_characters_that_skip_it():
    made = set(folded("\n".join(map(chr, range(0x80, 0x3000)))))
    for character in string.printable:
        if not substrings.needs_folding(character):
            assert character not in made
            assert all(folded(character + chr(mark))[0] == character for mark in range(0x300, 0x370))
