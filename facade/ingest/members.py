"""The names that the members of a record will have as fields."""

from collections.abc import Iterator, Mapping
from typing import Any

from common.protocol.search import NAME_CHARACTERS
from common.query.text import EXTRACTED
from facade.ingest.records import line_of

Leaf = tuple[str, Any]  # a dotted name and its value


def leaves_of(members: Mapping[str, Any], prefix: str = "") -> Iterator[Leaf]:
    """The values other than null, with their dotted names. An object below a name that is too long is one value."""
    for name, value in members.items():
        if type(value) is dict and len(prefix) + len(name) < NAME_CHARACTERS:
            yield from leaves_of(value, f"{prefix}{name}.")
        elif value is not None:
            yield prefix + name, value


def name_beside(known: Mapping[str, Any], name: str, value: object) -> str:
    """The first of NAME, NAME_extracted and so on that is free, or that has this value already."""
    while name in known and known[name] not in (value, line_of(value)):  # a label is always a text
        name += EXTRACTED
    return name
