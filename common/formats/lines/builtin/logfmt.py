"""Parses logfmt, in which a line consists only of pairs, such as `level=warn msg="card declined" order=7`.

Like JSON, logfmt wraps the real message. So `unwrap_inner_message` uses this parser too, both at ingestion and in
queries.
"""

import re
from typing import Any

from common.formats.key_value_pairs import LINE_CHARACTERS, NAME, PAIR, PAIRS, fields_of_pairs
from common.formats.lines.format_schema import BuiltinDescription, FormatExample
from common.text.lazy_regex import lazy_regex

MARKER = "="

DESCRIPTION = BuiltinDescription(
    summary="two or more name=value, and nothing else",
    mark=MARKER,
    examples=(
        FormatExample(
            'time=2025-11-04T08:00:00Z level=warn msg="card declined" order=7 retry=true',
            {"order": 7, "retry": True},
            "2025-11-04T08:00:00Z",
            "warn",
        ),
    ),
)

STARTS_WITH_PAIR = lazy_regex(rf'{NAME}=(?![^\s"]*+(?<=,))', re.ASCII)  # a=1, b=2 is rather SQL or a sentence
_PAIRS_AND_FLAGS = lazy_regex(rf"(?:{PAIR}|({NAME}))(?:\s++|\Z)|.++", re.ASCII | re.DOTALL)


def logfmt_line(line: str) -> dict[str, Any] | None:
    """The fields of a line that consists of two or more `name=value`; None for any other line.

    A name without a value is a flag, and gets the value true, but only in a line with a quoted `msg`. Elsewhere it is
    rather a word of a sentence.
    """
    if len(line) > LINE_CHARACTERS or not STARTS_WITH_PAIR.match(line):
        return None
    # A match is (name, five groups for the types of value). At the first text that is not a pair, the expression takes
    # the rest of the line as one match with empty groups. So a last match with a name means that all fits.
    pairs = PAIRS.findall(line)
    last_name = pairs[-1][0]
    if last_name:
        return fields_of_pairs(pairs) if len(pairs) > 1 else None
    if 'msg="' not in line:
        return None

    # Try again, and also allow bare names. Such a flag is in a further, last group.
    pairs_and_flags = _PAIRS_AND_FLAGS.findall(line)
    if not any(pairs_and_flags[-1]):
        return None
    flag_value = ("", "", "", "true", "")  # the groups that PAIR has for the value in `name=true`
    return fields_of_pairs([(flag, *flag_value) if flag else tuple(pair) for *pair, flag in pairs_and_flags])
