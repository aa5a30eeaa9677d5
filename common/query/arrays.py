"""RE2 patterns for the elements of arrays, which are stored as JSON in a string."""

import json
import re
from collections.abc import Sequence

import re2

_CHARACTER = r'(?:[^"\\]|\\.)'
_FLAT = rf'[^][{{}}"]|"{_CHARACTER}*"'  # a string, or a character outside strings that is no bracket
_EARLIER = rf"(?:{_FLAT}|[\[{{](?:{_FLAT}|[\[{{](?:{_FLAT})*[]}}])*[]}}])*"  # elements, nested at most two deep


def having(element: str) -> str:
    """The pattern for an array with an element whose JSON matches a pattern."""
    return rf"(?s)^\[(?:{_EARLIER},)?\s*(?:{element})\s*(?:,.*)?\]$"


def element_of(parts: Sequence[str]) -> str:
    """The pattern for a string, number or boolean that consists of some parts with anything between them."""
    string = '"' + f"{_CHARACTER}*".join(re2.escape(escaped(part)) for part in parts) + '"'
    if re.fullmatch(r"true|false|[-0-9.]+(e[-+][0-9]+)?", "".join(parts)):
        return f"{string}|{'[-0-9.]*'.join(map(re2.escape, parts))}"
    return string


def escaped(text: str) -> str:
    """A text as it is stored inside an array."""
    return json.dumps(text, ensure_ascii=False)[1:-1]
