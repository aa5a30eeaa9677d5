"""Recognises and removes the ANSI escape codes with which programs colour their output.

The codes are stored with a message, but parsing and matching skip them. Other control sequences are treated like
colours, because programs mix them in: grep, for example, erases the line after each colour.
"""

import bisect
from collections.abc import Callable

from common.text.lazy_regex import lazy_regex

ESCAPE = "\x1b"  # begins each code, so a text without it has no colours
CODE = lazy_regex(r"\x1b(?:\[[0-9;:?]*[A-Za-z]|\(B)")  # also valid for RE2

# RE2 expressions for the index's normalised texts, which are in lower case, and have 0 for each sequence of hexadecimal
# digits.
CODE_IN_NORMALISED_TEXT = r"\x1b[\[(][0;:?]*[a-z]?"  # a final letter from a to f may have become a part of a 0
COLOUR_IN_PATTERN = r"\x1b\[[0;]*m"  # what patterns leave out; saved `@pattern=` queries depend on it

# ESCAPE as itself or as RE2 spells it, or the rest of a colour, such as `[31m`. But `[5m]` is a duration.
_MENTION = lazy_regex(r"\x1b|\\(?:x1[bB]|x\{0*1[bB]\}|0?33)|\[\d[\d;]{0,20}m(?!\\?\])")


def without_colours(text: str) -> str:
    """The text as a terminal shows it."""
    return CODE.sub("", text) if ESCAPE in text else text


def mentions_colours(wanted: str) -> bool:
    """True if a phrase or a regular expression asks for the codes themselves, so that it needs the stored text."""
    return bool(_MENTION.search(wanted))


def locator(text: str) -> Callable[[int], int]:
    """Return a function that maps an index in `without_colours(text)` to the index of that character in `text`."""
    code_offsets = []  # of the codes, in the text without them
    skipped = [0]  # the total length of the first 0, 1, 2 … codes
    for code in CODE.finditer(text):
        code_offsets.append(code.start() - skipped[-1])
        skipped.append(skipped[-1] + len(code[0]))
    return lambda index: index + skipped[bisect.bisect_right(code_offsets, index)]
