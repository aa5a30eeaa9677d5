"""Flattens the fields of ordinary records.

Nested members get names like `kubernetes.pod`, lists become JSON text, and null is left out.

The records of a batch usually have similar members. They are then flattened column by column, so that names are joined
and checked once, and no Python code runs for each value.
"""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from graphlib import TopologicalSorter
from itertools import chain, pairwise, zip_longest
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from common.protocol.content import is_plain_float
from common.protocol.search import NAME_CHARACTERS

TOO_DEEP = "nested too deeply"  # replaces such a value
FEWEST_ROWS = 24  # fewer records are flattened faster one by one
COLUMNS = 64  # limit on the different members of records that are flattened by column; each takes time in all records

Flat = dict[str, Any]

_SCALARS = {str, int, bool, float, NoneType}
_encode_any = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode  # also NaN and Infinity


class FlatRecords(NamedTuple):
    """Flattened records.

    Attributes:
        rows: for each record an object that msgspec encodes as `canonical` encodes its fields.
        names: the names of all fields.
        width: no record has more fields.
    """

    rows: list[Any]
    names: Collection[str]
    width: int


def by_column(records: list[Mapping[str, Any]]) -> FlatRecords | None:
    """The records as structs; None if they are few, differ too much, or one of them needs repair."""
    columns: dict[str, Sequence[Any]] = {}
    if len(records) >= FEWEST_ROWS:
        with suppress(ValueError, TypeError):  # TypeError: a mapping that is not a dict
            _add_columns(columns, "", records, COLUMNS)
            rows: list[Any] = [*map(_row_type(tuple(columns)), *columns.values())] if columns else [{}] * len(records)
            return FlatRecords(rows, columns.keys(), len(columns))
    return None


def by_record(records: list[Mapping[str, Any]]) -> FlatRecords:
    """The records as dicts; raises ValueError if one of them needs repair."""
    rows: list[Flat] = [{} for _ in records]
    if sum(map(_add_members, rows, [""] * len(rows), records)) != sum(widths := list(map(len, rows))):
        raise ValueError("two fields have one name")
    return FlatRecords(rows, set[str]().union(*rows), max(widths))


def json_of(value: object) -> str:
    """Any decoded value as compact JSON."""
    try:
        return _encode_any(value)
    except RecursionError:
        return TOO_DEEP


def _add_columns(columns: dict[str, Sequence[Any]], prefix: str, objects: Sequence[Any], room: int) -> int:
    """Add a column for each member of the objects, with None where it is missing.

    Returns how much is left of the `room` for members. Raises ValueError if there are more, or for an odd value.
    """
    shapes = set(map(tuple, objects))
    if (room := room - len(set().union(*shapes))) < 0:
        raise ValueError("too many columns")
    for member, values in _members(objects, shapes):
        if len(name := prefix + member) > NAME_CHARACTERS:  # `_row_type` would keep it in its cache
            raise ValueError("long name")
        column = values
        kinds = set(map(type, column))
        if kinds <= {dict, NoneType} and 0 < len(name) < NAME_CHARACTERS:
            nested = [value or {} for value in column] if NoneType in kinds else column
            room = _add_columns(columns, f"{name}.", nested, room)
            continue
        if list in kinds:
            column = [json_of(value) if type(value) is list else value for value in column]
        if float in kinds and not all(is_plain_float(value) for value in filter(None, column) if type(value) is float):
            raise ValueError("unusual number")
        if name in columns or not kinds - {list} <= _SCALARS:
            raise ValueError("unusual member")
        columns[name] = column
    return room


def _members(objects: Sequence[Any], shapes: set[tuple[str, ...]]) -> Iterable[tuple[str, Sequence[Any]]]:
    """Each name with its values, in an order that keeps that of each shape; raises ValueError if there is none."""
    longest = max(shapes, key=len)
    if all(shape == longest[: len(shape)] for shape in shapes):
        return zip(longest, zip_longest(*map(dict.values, objects)), strict=True)
    order = TopologicalSorter[str](dict.fromkeys(chain.from_iterable(shapes), ()))
    for before, after in set(chain.from_iterable(map(pairwise, shapes))):
        order.add(after, before)
    return ((name, [members.get(name) for members in objects]) for name in order.static_order())


@lru_cache(maxsize=16)
def _row_type(names: tuple[str, ...]) -> type[msgspec.Struct]:
    """A struct that is encoded with these names, without None. Raises ValueError for a name that JSON escapes."""
    renamed = {f"field_{index}": name for index, name in enumerate(names)}
    attributes = [(attribute, Any, None) for attribute in renamed]
    return msgspec.defstruct("Row", attributes, rename=renamed, omit_defaults=True, gc=False)


def _add_members(flat: Flat, prefix: str, members: Mapping[str, Any]) -> int:
    """Add the fields of an object, and return their number; raises ValueError for an odd value."""
    count = len(members)
    for name, value in members.items():
        kind = type(value)
        if kind is str or kind is int or kind is bool or (kind is float and is_plain_float(value)):
            flat[prefix + name] = value
        elif kind is dict and 0 < len(prefix) + len(name) < NAME_CHARACTERS:
            count += _add_members(flat, f"{prefix}{name}.", value) - 1
        elif kind is list:
            flat[prefix + name] = json_of(value)
        elif value is None:
            count -= 1
        else:
            raise ValueError("unusual value")
    return count
