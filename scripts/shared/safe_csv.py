"""Writes CSV that is safe to open in a spreadsheet, by preventing formula injection.

Anyone may have written a log's text, and a formula can run commands. So a cell such as `=1+1` is written as `'=1+1`.
The web page has a copy of these rules in facade/page/log/csv-formula-guard.js; a test compares both.
"""

import csv
import re
import unicodedata
from collections.abc import Iterable, Sequence
from typing import TextIO

from common.runtime.process_setup import printable

# A sign, also in its wide and small forms. One that follows a letter or a digit, as in a date, cannot start a cell.
_SIGN = re.compile("[-=+@\uff1d\uff0b\uff0d\uff20\ufe66\ufe62\ufe63\ufe6b](?<![0-9A-Za-z].)")
_BREAKS = frozenset(",;\t\n\v\f\r\x1c\x1d\x1e\x85\u2028\u2029")  # each ends a cell or a row in some spreadsheet
_INVISIBLE = frozenset(("Cc", "Cf", "Zs", "Zl", "Zp"))  # the Unicode categories of controls and spaces
_PROSE = (" +", " -", " @")  # as in "a, -b"
_LINKS = (" +http://", " +https://")  # as in the user agents of crawlers
_NUMBER = re.compile(r"[-+]?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_OWN_COLUMN = re.compile(r"@(time|service|host|level|topic|pattern|(record|error)\([a-z_]+\)|shape\([\w.@/:-]+\))")


def write_csv(stream: TextIO, header: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Write a table with guarded cells, also in its header. None is an empty cell."""
    is_terminal = stream.isatty()

    def cell(value: object) -> str:
        text = "" if value is None else guarded(str(value))
        return printable(text, stream) if is_terminal else text

    writer = csv.writer(stream)
    writer.writerow(name if is_own_column(name) else cell(name) for name in header)
    writer.writerows(map(cell, row) for row in rows)


def is_own_column(name: str) -> bool:
    """True for a name that the query language gives, such as `@time`. Programs look for it, and it runs nothing."""
    return bool(_OWN_COLUMN.fullmatch(name))


def guarded(text: str) -> str:
    """The text of a cell with a `'` before anything that could run as a formula. A number stays a number.

    A spreadsheet that splits at semicolons or tabs does not see our quotes, so a cell may also start inside the text.
    But prose such as `a; -b` stays as it is, unless a function or a command could follow.
    """
    needs_prefix = text.startswith(("\t", "\r"))
    if not (needs_prefix or _SIGN.search(text)) or _NUMBER.fullmatch(text):
        return text
    last_call = max(text.rfind("("), text.rfind("|"))  # A function needs a parenthesis, and a command a bar.
    parts: list[str] = []
    copied = 0  # the characters of the text that are in `parts`
    for sign in _SIGN.finditer(text):
        # A sign (=, +, - or @) starts a formula at the beginning of a cell. A spreadsheet may drop quotes and invisible
        # characters, so walk back over these to see whether the sign would end up first.
        start = sign.start()
        while start and _may_be_dropped(text[start - 1]):
            start -= 1
        if start == 0:
            needs_prefix = True

        # A separator or line break just before the sign may start a new cell, so insert a `'`: `a;=1` becomes `a;'=1`.
        before = max(sign.start() - 1, 0)
        is_prose = text.startswith(_LINKS, before) or (text.startswith(_PROSE, before) and last_call < sign.start())
        if not is_prose and not _BREAKS.isdisjoint(text[max(start - 1, 0) : sign.start()]):
            parts += text[copied : sign.start()], "'"
            copied = sign.start()
    return ("'" if needs_prefix else "") + "".join(parts) + text[copied:]


def _may_be_dropped(character: str) -> bool:
    return character == '"' or unicodedata.category(character) in _INVISIBLE
