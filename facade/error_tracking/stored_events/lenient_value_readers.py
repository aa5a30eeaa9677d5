"""Reads the members of a payload. SDKs differ in the types that they use, and anybody can send anything.

None of these functions raises an error. A member of an unusable type counts as missing, so the rest is still stored.
"""

import re
from collections.abc import Mapping
from typing import Any

from common.query.levels import log_level_from_fields
from facade.ingest.filters.nested_masking import is_named_pair

_UUID = re.compile(r"[0-9a-f]{32}")


def as_text(value: object) -> str:
    """Return a string or a number as text, and "" for any other value."""
    is_scalar = isinstance(value, str | int | float)
    return str(value) if is_scalar else ""


def as_object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def as_mapping(value: object) -> dict[str, Any]:
    """Read tags or headers, which are either an object or a list of [name, value] pairs."""
    if isinstance(value, list):
        return {pair[0]: pair[1] for pair in value if is_named_pair(pair)}
    return as_object(value)


def as_entries(value: object) -> list[dict[str, Any]]:
    """Read exceptions, threads or breadcrumbs: a list of objects, which most SDKs wrap in {"values": …}."""
    entries = value.get("values") if isinstance(value, dict) else value
    return [entry for entry in as_list(entries) if isinstance(entry, dict)]


def as_level(value: object, default: str) -> str:
    """Translate an SDK's level to ours. JavaScript calls the level of `console.log` "log"."""
    name = as_text(value).lower()
    return log_level_from_fields.INFO if name == "log" else log_level_from_fields.NAMES.get(name, default)


def as_uuid(value: object) -> str:
    """Return a UUID as 32 hexadecimal digits in lower case. Return "" if it is invalid, or consists of zeros."""
    digits = as_text(value).replace("-", "").lower()
    return digits if _UUID.fullmatch(digits) and digits.strip("0") else ""


def without_empty(members: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out the members that say nothing. The values 0 and false are kept."""
    return {name: value for name, value in members.items() if value not in (None, "", [], {})}
