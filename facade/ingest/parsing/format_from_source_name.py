"""Guesses line formats from the names of a record's source: its service, its file, or its container's image.

For example, a record with the field `container_image=postgres:16` suggests PostgreSQL's format. Every field that may
name a service counts, so the result does not depend on how a protocol arranges the fields.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Any

from common.formats.lines.catalog import CACHED_SERVICES, FormatCatalog
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.program_name_candidates import NAME_CHARACTERS
from common.query.conditions.condition_tree import Builtin
from common.query.records import service_and_host

PATH = "log.file.path"
# "filename" is Loki's label, but programs also use that name for their source code file.
FILE_FIELDS = (PATH, "filename")
CONTAINER_FIELDS = ("container_name", "CONTAINER_NAME", "container.name", "kubernetes.container_name", "container")
FEW_OBJECTS = 4  # More than so many are searched by column.

# By the collector, OpenTelemetry and Beats, then Promtail and Alloy, then Vector.
_FILE_FIELDS = (PATH, "log.file.name", "resource.log.file.path", "resource.log.file.name", "filename", "file")
_IMAGE_FIELDS = (
    *("container_image", "container.image.name", "resource.container.image.name", "image", "image_name"),
    *("IMAGE_NAME", "_image_name", "kubernetes.container_image", "kubernetes.container.image"),
)
_RANKS = {
    name: rank for rank, name in enumerate((*service_and_host.FIELDS[Builtin.SERVICE], *_FILE_FIELDS, *_IMAGE_FIELDS))
}
# These fields, and the objects in which they may be nested.
NAMING_MEMBERS = frozenset(start for name in _RANKS for start in accumulate(name.split("."), "{}.{}".format))


def detected_by(catalog: FormatCatalog, objects: Sequence[Mapping[str, Any]]) -> tuple[CompiledFormat, ...]:
    """Return the formats suggested by the service, file and image names in these sets of fields, in that order."""
    if len(objects) > FEW_OBJECTS:
        return catalog.detected(names_in(objects))
    # With few sets of fields, the same names come again and again, so the result is cached by (field, value).
    # NAMING_MEMBERS are the fields that may name a source, and the objects in which those may be nested.
    named = []
    for fields in objects:
        for member in NAMING_MEMBERS.intersection(fields):
            value = fields[member]
            if type(value) is str:
                named.append((member, value[-NAME_CHARACTERS:]))
            elif type(value) is dict:
                named += _naming_values([value], f"{member}.")
    return _cached_detected_by(catalog, tuple(named)) if named else ()


def names_in(objects: Sequence[Mapping[str, Any]]) -> list[str]:
    """Return the service, file and image names in these sets of fields, in that order."""
    return _names(_naming_values(objects, ""))


def _detected_by(catalog: FormatCatalog, named: Iterable[tuple[str, str]]) -> tuple[CompiledFormat, ...]:
    return catalog.detected(_names(named))


_cached_detected_by = lru_cache(CACHED_SERVICES)(_detected_by)


def _names(named: Iterable[tuple[str, str]]) -> list[str]:
    ranked = sorted((_RANKS[field], field, value) for field, value in named if field in _RANKS)
    return [name for _, field, value in ranked if (name := service_and_host.name_in(field, value))]


def _naming_values(objects: Sequence[Mapping[str, Any]], prefix: str) -> Iterator[tuple[str, str]]:
    """Yield (dotted name, value) for each distinct value of a field that may name a source.

    Nested objects are searched recursively, and `prefix` is their dotted name so far. All objects are handled together,
    because a batch has few distinct values.
    """
    # At the top level, the intersection quickly rules out most members. A nested one is tested by its dotted name.
    members = set[str]().union(*objects)
    if not prefix:
        members &= NAMING_MEMBERS
    for member in members:
        field = prefix + member
        if field not in NAMING_MEMBERS:
            continue
        column = [fields.get(member) for fields in objects]
        distinct_texts = {value for value in column if type(value) is str}
        for text in distinct_texts:
            yield field, text[-NAME_CHARACTERS:]  # only the end of a long one
        nested_objects = [value for value in column if type(value) is dict]
        if nested_objects:
            yield from _naming_values(nested_objects, f"{field}.")
