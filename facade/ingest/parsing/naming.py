"""Finds the fields that name the source of a record: its service, its file, or its container's image."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any

from common.query import sources
from common.query.tree import Builtin

PATH = "log.file.path"

# By the collector, OpenTelemetry and Beats, then Promtail and Alloy, then Vector.
_FILE_FIELDS = (PATH, "log.file.name", "resource.log.file.path", "resource.log.file.name", "filename", "file")
_IMAGE_FIELDS = (
    *("container_image", "container.image.name", "resource.container.image.name", "image", "image_name"),
    *("IMAGE_NAME", "_image_name", "kubernetes.container_image", "kubernetes.container.image"),
)
_RANKS = {name: rank for rank, name in enumerate((*sources.FIELDS[Builtin.SERVICE], *_FILE_FIELDS, *_IMAGE_FIELDS))}
# These fields, and the objects in which they may be nested.
NAMING_MEMBERS = frozenset(start for name in _RANKS for start in accumulate(name.split("."), "{}.{}".format))


def names_in(objects: Sequence[Mapping[str, Any]]) -> list[str]:
    """The services, files and images that any of some objects names, in that order.

    Every field that may name a service counts, so the result does not depend on how a route arranges the fields.
    """
    named = sorted(_naming_values(objects, ""), key=lambda pair: _RANKS[pair[0]])
    return [name for field, value in named if (name := sources.name_in(field, value))]


def _naming_values(objects: Sequence[Mapping[str, Any]], prefix: str) -> Iterator[tuple[str, str]]:
    """Each naming field with each of its values. It works by column, because a batch has few different ones."""
    members = set[str]().union(*objects)
    for member in members if prefix else members & NAMING_MEMBERS:
        field = prefix + member
        if field in NAMING_MEMBERS:
            column = [fields.get(member) for fields in objects]
            if field in _RANKS:
                yield from ((field, value) for value in {value for value in column if type(value) is str})
            if nested := [value for value in column if type(value) is dict]:
                yield from _naming_values(nested, f"{field}.")
