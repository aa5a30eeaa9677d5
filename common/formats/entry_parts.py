"""Names the fields that tie together the *parts* of a log entry that is too long for one message.

The *later* parts, which are all but the first, repeat the entry's small fields, and have its normalised level in the
ordinary field `level`. `common.query.conditions.counting_entries` keeps them from being counted as further entries.
"""

import re
from collections.abc import Iterable, Mapping

from common.protocol.log_message import Message, fields_of

LONGEST_ENTRY_BYTES = 1_000_000  # limit on the text of all parts of an entry, unless the collector has sent it
PART = "threefold.part"  # such as 2/3, or 2/? if the end of the entry is in a later request
ENTRY = "threefold.entry"  # a hash that all parts of an entry share; older parts lack it
MOVED = "threefold.moved"  # in the last part: says where each field that was moved into the text begins
LATER_PART = "^(?:[2-9]|[1-9][0-9]+)/"  # matches the value of PART in all parts but the first; also valid for RE2
ANY_PART = "^([1-9][0-9]{0,9})/"  # matches it in every part, and captures the number

_NUMBER = re.compile(ANY_PART)


def number_of(fields: Mapping[str, object]) -> int:
    """Return which part of its entry a message is, counted from 1. Return 0 for a message that is a whole entry."""
    match = _NUMBER.match(str(fields.get(PART, "")))
    return int(match[1]) if match else 0


def is_part(message: Message) -> bool:
    return PART in message.fields and number_of(fields_of(message.fields)) > 0


def may_have_part(encoded_fields: Iterable[str]) -> bool:
    """Check without parsing whether any of some messages, given by their fields as JSON, may be a part."""
    return PART in "".join(encoded_fields)


def total_of(fields: Mapping[str, object]) -> str:
    """Return the number of parts that a part states for its entry, or "?"."""
    return str(fields[PART]).partition("/")[2]


def is_later(part: str) -> bool:
    """True if a value of the field PART numbers any part but the first."""
    return bool(re.match(LATER_PART, part))
