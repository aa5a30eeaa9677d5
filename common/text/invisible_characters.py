"""Escapes the characters that a program can read but a person cannot see.

Unicode's tags and variation selectors can spell whole sentences that no screen shows. A log could use them to instruct
a coding agent behind the back of its user. But some invisible characters belong to ordinary text, such as the joiners
in Persian and in emoji. Those stay where their script uses them, but only singly, so a run of them cannot spell a text.
"""

import json
import re
from collections.abc import Callable

# These are the control characters except tab and line feed, the separators of lines, the code points that Unicode
# calls "default ignorable", and those that have no agreed glyph: surrogates, private use and the unassigned planes.
_INVISIBLE = (
    r"\x00-\x08\x0b-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u2028-\u202e"
    r"\u2060-\u206f\u3164\ud800-\uf8ff\ufdd0-\ufdef\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufffc\ufffe\uffff"
    r"\U00013430-\U0001343f\U0001bca0-\U0001bca3\U0001d159\U0001d173-\U0001d17a\U00040000-\U0010ffff"
)

_RIGHT_TO_LEFT = r"\u0590-\u061b\u061d-\u08ff\ufb1d-\ufdcf\ufe70-\ufefc\U0001e900-\U0001e95f"
_MONGOLIAN = r"\u1820-\u18aa"
# Thai, Lao, Tibetan, Myanmar and Khmer have no spaces between words, and mark them with a zero-width space.
_UNSPACED = r"\u0e00-\u109f\u1780-\u17b3\u17b6-\u17ff"
_INDIC = r"\u0900-\u0dff\u1a20-\u1aaf\u1b00-\u1c4f\ua800-\uabff\U00011000-\U00011fff"
_HAN = r"\u3400-\u9fff\uf900-\ufaff\U00020000-\U0003ffff"
_EMOJI = (
    r"\xa9\xae\u203c\u2049\u2122\u2139\u2194-\u21aa\u231a-\u23ff\u24c2\u25aa-\u27bf\u2934\u2935\u2b05-\u2b55"
    r"\u3030\u303d\u3297\u3299\U0001f000-\U0001faff"
)
# The flags of England, Scotland and Wales are the only ordinary use of tags.
_FLAG_TAGS = "|".join("".join(chr(0xE0000 + ord(letter)) for letter in code) for code in ("gbeng", "gbsct", "gbwls"))

# Each use requires a visible character beside it, so a run of invisible ones never matches.
_ORDINARY_USES = (
    rf"(?<=[{_RIGHT_TO_LEFT}{_INDIC}{_UNSPACED}{_MONGOLIAN}])[\u200c\u200d]",  # joiners, which choose a letter's form
    rf"(?<=[{_UNSPACED}])\u200b",
    rf"(?<=[{_RIGHT_TO_LEFT}])[\u061c\u200e\u200f]",  # marks of direction, which cannot reverse a word
    rf"(?<![{_INVISIBLE}])[\u061c\u200e\u200f](?=[{_RIGHT_TO_LEFT}])",
    rf"(?<=[{_MONGOLIAN}])[\u180b-\u180f]",
    rf"(?<=[{_HAN}])[\ufe00-\ufe02\U000e0100-\U000e011f]",  # the registered variants, as in Japanese names
    rf"(?<=[{_EMOJI}])(?:\ufe0f?\u200d(?=[{_EMOJI}])|[\ufe0e\ufe0f])",
    r"(?<=[0-9#*])\ufe0f(?=\u20e3)",  # keycap emoji
    rf"(?<=\U0001f3f4)(?:{_FLAG_TAGS})\U000e007f",
)
# The lookahead is for speed: the alternatives are tried only at an invisible character.
_PATTERN = rf"(?=[{_INVISIBLE}])(?:(?P<ordinary>{'|'.join(_ORDINARY_USES)})|.)"


def _python_escape(character: str) -> str:
    return character.encode("unicode_escape").decode()


def json_escape(character: str) -> str:
    """Return the escape sequence of a character in JSON, which is also valid in a quoted value of a query."""
    return json.dumps(character)[1:-1]  # without the quotes


def escape_invisible(text: str, escape: Callable[[str], str] = _python_escape) -> str:
    r"""Replace each invisible character by an escape sequence such as `\u202e`. Tabs and line feeds stay.

    `escape` returns the sequence for one character, if it must have another syntax than Python's.
    """
    return re.sub(_PATTERN, lambda match: match["ordinary"] or escape(match[0]), text)


def without_invisible(text: str, filler: str) -> str:
    """Replace each invisible character by `filler`, which may be empty. Tabs and line feeds stay."""
    return escape_invisible(text, lambda _character: filler)
