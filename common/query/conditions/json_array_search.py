"""Lets queries search the elements of arrays, which are stored as JSON text such as `["red", "green"]`.

Decoding each value would be slow, so this module builds RE2 patterns that find an element in the JSON text. They can
miss an element if the array is deeply nested or uses optional escapes. Such arrays match IRREGULAR, and are decoded
with `elements` instead.
"""

import json
import re
from collections.abc import Sequence

import re2

from common.query.values.text_normalisation import as_text, folded

WILDCARDS = 8  # limit on the stars of an element in a pattern; many would make RE2 slow
MOST_WORDS = 8  # limit on the words that an index looks up for an element; further ones would rule out little more

_CHARACTER = r'(?:[^"\\]|\\.)'
_FLAT = rf'[^][{{}}"]|"{_CHARACTER}*"'  # a string, or a character outside strings that is not a bracket
_SHALLOW = rf"(?:{_FLAT}|[\[{{](?:{_FLAT})*[]}}])*"
_EARLIER = rf"(?:{_FLAT}|[\[{{]{_SHALLOW}[]}}])*"  # elements, nested at most two deep
# An array with an optional escape or with deeper nesting, in which `having` may miss an element.
IRREGULAR = rf"(?s)^\[(?:.*\\[u/]|{_EARLIER}[\[{{]{_SHALLOW}[\[{{](?:{_FLAT})*[\[{{])"

_decode = json.JSONDecoder(parse_int=str, parse_float=str).decode


def having(element: str) -> str:
    """The pattern for an array with an element whose JSON matches a pattern."""
    return rf"(?s)^\[(?:{_EARLIER},)?\s*(?:{element})\s*(?:,.*)?\]$"


def element_of(parts: Sequence[str]) -> str:
    """Build the RE2 pattern for the JSON of one array element that matches a value with wildcards.

    `parts` are the literal pieces between the wildcards, so `a*b` is ["a", "b"]. The pattern matches a string, and also
    a boolean or a number if the parts could spell one.
    """
    escaped = (re2.escape(json.dumps(part, ensure_ascii=False)[1:-1]) for part in parts)
    choices = ['"' + f"{_CHARACTER}*".join(escaped) + '"']
    if len("".join(parts)) <= len("false"):
        choices += (word for word in ("true", "false") if re.fullmatch(".*".join(map(re.escape, parts)), word))
    if re.fullmatch(r"[-0-9.]+(e[-+]?[0-9]+)?", "".join(parts)):
        choices.append("[-+0-9.e]*".join(map(re2.escape, parts)))
    return "|".join(choices)


def words_of(parts: Sequence[str]) -> list[str]:
    """The longest pieces of some folded parts that no encoder of JSON escapes, the longest last."""
    return sorted(re.findall(r"[a-z0-9 _.:@-]+", "\n".join(parts)), key=len)[-MOST_WORDS:]


def elements(value: str) -> list[str]:
    """Return the strings, numbers and booleans of a JSON array as case-folded texts; [] for any other value."""
    try:
        items = _decode(value) if value.startswith("[") else []
    except (ValueError, RecursionError):
        return []
    return [folded(as_text(item)) for item in items if isinstance(item, str | bool)]
