"""Decodes the escapes that could hide a secret from the masks, and maps positions back to the original text.

A text may have several *layers* of escapes: colour codes, backslashes, URL encoding, and the doubled quotes of CSV.
They are removed one at a time. For example, `password%3Dx` becomes `password=x`, where the masks find the value.
"""

import json
from bisect import bisect_right
from collections.abc import Callable, Iterator
from re import Match, Pattern
from typing import NamedTuple

from common.formats import ansi_colours
from common.text.lazy_regex import lazy_regex

MOST_LAYERS = 12  # a shipper's JSON around Docker's, an application's and a URL in a URL are six

_CONTROL_CHARACTERS = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
# One character as escaped bytes of UTF-8, or else one byte. {0} stands before each byte, and a dot is a hex digit.
_UTF_8 = "{0}(?i:[cd].{0}[89ab].|e.(?:{0}[89ab].){{2}}|f.(?:{0}[89ab].){{3}}|..)".replace(".", "[0-9a-f]")
_SURROGATE_PAIR = r"\\u(?i:d[89ab][0-9a-f]{2})\\u(?i:d[c-f][0-9a-f]{2})"


class Escaping(NamedTuple):
    """A way to escape characters.

    Attributes:
        marker: a string that every escape contains.
        escape: finds one escape, which stands for one character or none.
        unescape: returns that character.
        quote: how a double quote is written.
    """

    marker: str
    escape: Pattern[str]
    unescape: Callable[[Match[str]], str]
    quote: str = '"'

    def decode(self, text: str) -> str:
        return self.escape.sub(self.unescape, text)


def _decode_hex(digits: str) -> str:
    """Decode one character, which is a byte of Latin-1 or several of UTF-8: both `e9` and `c3a9` give `é`."""
    data = bytes.fromhex(digits)
    # Invalid UTF-8, such as `c080`, decodes to several U+FFFD, but an escape may stand for only one character.
    return data.decode("latin-1") if len(data) == 1 else data.decode(errors="replace")[0]


def _decode_backslash(escape: Match[str]) -> str:
    r"""Return the text that a matched escape stands for, such as `\u00e9`, `\x41` or `\n`."""
    sequence = escape[0]
    letter = sequence[1]
    if letter == "u":
        return str(json.loads(f'"{sequence}"'))
    return _decode_hex(sequence.replace("\\x", "")) if letter == "x" else _CONTROL_CHARACTERS.get(letter, letter)


COLOURS = Escaping(ansi_colours.ESCAPE, ansi_colours.CODE, lambda _: "")
BACKSLASHES = Escaping(  # of JSON, logfmt, Python and nginx
    "\\",
    lazy_regex("|".join((r"""\\[ntrbf"'/\\]""", _SURROGATE_PAIR, r"\\u[0-9a-fA-F]{4}", _UTF_8.format(r"(?-i:\\x)")))),
    _decode_backslash,
    '\\"',
)
PERCENTS = Escaping("%", lazy_regex(_UTF_8.format("%")), lambda escape: _decode_hex(escape[0].replace("%", "")))
# A plus is a blank in a form, but not in the offset of a time.
PLUSES = Escaping("+", lazy_regex(r"\+(?<=\S\+)(?!\d\d:?[03]0\b)"), lambda _: " ")
# Two quotes are one in a cell of CSV, but not where they look like an empty string.
DOUBLED_QUOTES = Escaping(
    '""', lazy_regex(r"""\"\"(?:(?<![=:,\[(> ]..)|(?![\s,;&|')\]}]|/?>|\Z))"""), lambda _: '"', '""'
)


def outer_layer(text: str) -> Escaping | None:
    """The layer of a text that is to be decoded next; None for a text without escapes."""
    for layer in (COLOURS, BACKSLASHES, PERCENTS, PLUSES, DOUBLED_QUOTES):
        if layer.marker in text and layer.escape.search(text):
            return layer
    return None


def readings(text: str) -> Iterator[str]:
    """Yield the text itself, and then the text after each further layer of escapes has been decoded."""
    yield text
    for _ in range(MOST_LAYERS):
        if not (layer := outer_layer(text)):
            return
        yield (text := layer.decode(text))


class Locator:
    """Maps positions in a decoded text back to the original text, which still has one layer of escapes."""

    def __init__(self, layer: Escaping, text: str) -> None:
        """Record where each escape of `text` stands, both in `text` and in its decoded form.

        For example, `a%3Db` decodes to `a=b`. Its escape covers 1 to 2 in the decoded text, and 1 to 4 in the original.
        """
        # The two lists have an item for each escape, after a dummy that saves a special case for the first one.
        # `_starts` has its start in the decoded text, and `_escapes` has (decoded end, original start, original end).
        self._starts = [0]
        self._escapes = [(0, 0, 0)]
        for escape in layer.escape.finditer(text):
            # The characters since the previous escape are the same in both texts.
            decoded_end, _, end = self._escapes[-1]
            start = decoded_end + escape.start() - end
            self._starts.append(start)
            self._escapes.append((start + len(layer.unescape(escape)), *escape.span()))

    def span(self, index: int) -> tuple[int, int]:
        """Return the range of the original text from which the decoded character at `index` came.

        If `a%3Db` was decoded to `a=b`, index 1 gives (1, 4), and index 2 gives (4, 5).
        """
        # Find the last escape that starts at or before the character. The character is either its result, or a plain
        # one at the same distance after it in both texts.
        decoded_end, start, end = self._escapes[bisect_right(self._starts, index) - 1]
        if index < decoded_end:
            return start, end
        return end + index - decoded_end, end + index - decoded_end + 1
