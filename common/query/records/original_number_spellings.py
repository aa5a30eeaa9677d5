"""Preserves how a client has spelled its numbers, such as 19.90, 1e3 or 0.12345678901234567891.

Nodes accept only the shortest spelling of a float, so that equal numbers are one value in groups and indexes. The
original spellings are stored in a *note*, which is an additional last field, and a response puts them back:

    sent and returned   {"user":"ada","amount":19.90}
    stored              {"user":"ada","amount":19.9,"threefold.numbers":",19.90"}

The note has a comma for each `,"` before a number, which tells which member a spelling belongs to.
"""

import math
import re
from decimal import Decimal

from common.query.values.text_normalisation import HIDDEN, SPELLINGS

MARK = "\0"  # JSON has this character only as an escape

_NOTE_START = f',"{SPELLINGS}":"'
_HIDDEN_MEMBER = re.compile(rf',"(?:{"|".join(map(re.escape, sorted(HIDDEN)))})":"(?>(?:[^"\\]++|\\.)*)"')
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][-+]?[0-9]{1,9})?")


def stored(marked: str) -> str:
    """Convert a JSON object of fields to its stored form, in which each number has its shortest spelling.

    The original spellings go into a last field, the *note*: `{"user":"ada","amount":19.90}` is stored as
    `{"user":"ada","amount":19.9,"threefold.numbers":",19.90"}`. Each comma in the note skips one member.

    The caller has put the character MARK before and after each unusually spelled number. One that is too large for a
    float becomes a string.
    """
    parts = marked.split(MARK)  # the numbers are at the odd indexes
    if len(parts) == 3:  # noqa: PLR2004 (a shortcut for one number)
        before, spelling, after = parts
        if shortest := _shortest(spelling):
            commas = "," * before.count(',"')
            return f'{before}{shortest}{after[:-1]}{_NOTE_START}{commas}{spelling}"}}'

    # For each marked number, add a comma for every member since the previous one, and then its spelling.
    note = ""
    for index in range(1, len(parts), 2):
        spelling = parts[index]
        note += "," * parts[index - 1].count(',"')
        if shortest := _shortest(spelling):
            note += spelling
            parts[index] = shortest
        else:
            parts[index] = f'"{spelling}"'
    fields = "".join(parts)
    if not note.strip(","):
        return fields
    return f'{fields[:-1]}{_NOTE_START}{note}"}}'  # the note goes before the closing brace


def as_sent(fields: str) -> str:
    """Convert the JSON of stored fields back to what was sent, with the original spelling of each number.

    The note is removed, unless it does not fit the fields, or has digits that a client would lose by decoding floats.
    The internal fields in HIDDEN are always removed.
    """
    return _without_hidden(_respelled(fields)) if '"threefold.' in fields else fields


def _without_hidden(fields: str) -> str:
    members = _HIDDEN_MEMBER.sub("", "," + fields[1:-1])
    return "{" + members[1:] + "}"


def _respelled(fields: str) -> str:
    """Restore the original spellings of the numbers in a JSON object of fields, and remove the *note* that had them.

    `{"user":"ada","amount":19.9,"threefold.numbers":",19.90"}` becomes `{"user":"ada","amount":19.90}`. The fields stay
    unchanged if the note does not fit them.
    """
    if _NOTE_START not in fields:
        return fields
    before_note, _, from_note_on = fields.partition(_NOTE_START)
    note, _, after_note = from_note_on.partition('"')
    # Split like this, spelling number N belongs to the end of member number N. Most spellings are empty.
    members = before_note.split(',"')
    spellings = note.split(",")
    if len(spellings) > len(members) or not any(spellings):
        return fields

    is_exact = True
    for index, spelling in enumerate(spellings):
        if spelling:
            # A spelling may replace only a number with the same value.
            name, _, stored_number = members[index].rpartition('":')
            if not (stored_number and _NUMBER.fullmatch(spelling) and stored_number == _shortest(spelling)):
                return fields
            members[index] = f'{name}":{spelling}'
            is_exact = is_exact and Decimal(spelling) == Decimal(stored_number)
    # The note stays if a spelling has digits that a client would lose by decoding it as a float.
    return ',"'.join(members) + (after_note if is_exact else _NOTE_START + from_note_on)


def _shortest(spelling: str) -> str:
    """The token that nodes accept for a number; "" if it is too large for a float."""
    if spelling == "-0":  # an integer
        return "0"
    return repr(value) if math.isfinite(value := float(spelling)) else ""
