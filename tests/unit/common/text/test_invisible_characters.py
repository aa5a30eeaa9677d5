"""Invisible text is escaped, and ordinary text in any script is not."""

# ruff: noqa: RUF001 (the examples are in other scripts)

import sys
import unicodedata

import pytest

from common.text.invisible_characters import escape_invisible

TAGS = "".join(chr(0xE0000 + ord(letter)) for letter in "obey")
SELECTORS = "".join(chr(0xE00F0 + ord(letter)) for letter in "obey")  # a variation selector for each byte
ORDINARY = {
    "Latin": "größer\tcafe\u0301\u00a0!\n",
    "Persian": "می\u200cخواهم",
    "Hebrew": "שלום\u200f! (\u200fעולם)",
    "Arabic number sign": "\u0600١٢",
    "Hindi": "क्\u200dष",
    "Malayalam": "അവന്\u200d ",
    "Thai": "ภาษา\u200bไทย",
    "Mongolian": "ᠭᠠᠵᠠᠷ\u180eᠠ",
    "Japanese": "葛\U000e0100城\u3000市",
    "emoji": "⚠\ufe0f 👩🏽\u200d💻 ❤\ufe0f\u200d🔥 🏳\ufe0f\u200d⚧\ufe0f 1\ufe0f\u20e3 🇺🇦",
    "Scotland": "🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
}


@pytest.mark.parametrize("name", ORDINARY)
def test_ordinary_text_stays(name):
    assert ORDINARY[name] == escape_invisible(ORDINARY[name])


@pytest.mark.parametrize("before", ["", "a", "1", "é", "ی", "ก", "葛", "😀", "🏴"])
@pytest.mark.parametrize(
    "hidden", [TAGS, f"{TAGS}\U000e007f", SELECTORS, "\u202e\u2066", "\u2062\u2064", "\u3164\uffa0", "\ufeff\xad\x1b"]
)
def test_hidden_text_is_escaped_after_any_character(before, hidden):
    assert before + hidden.encode("unicode_escape").decode() == escape_invisible(before + hidden)


@pytest.mark.parametrize("character", "\u200b\u200c\u200d\u200e\u200f\u061c\u180b\ufe00\ufe0f\U000e0100")
def test_what_a_script_needs_is_escaped_elsewhere_and_in_a_run(character):
    assert escape_invisible(f"a{character}b").isascii()
    for letter in "یकกᠠ葛😀":
        assert escape_invisible(letter + character * 9 + letter).count(character) <= 1


def test_every_control_and_format_character_is_escaped_unless_it_is_visible():
    candidates = map(chr, [*range(0x20000), *range(0xE0000, 0xE1000), sys.maxunicode])
    controls = [one for one in candidates if unicodedata.category(one) in ("Cc", "Cf", "Cs", "Co", "Zl", "Zp")]
    number_signs = "\u0600\u0601\u0602\u0603\u0604\u0605\u06dd\u070f\u0890\u0891\u08e2\U000110bd\U000110cd"

    assert f"\t\n{number_signs}" == "".join(one for one in controls if escape_invisible(one) == one)
