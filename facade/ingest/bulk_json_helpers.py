"""Helpers for processing many JSON objects at once with built-in functions, which is faster than a Python loop.

They mainly find the member (the name and value) that holds each object's text or time. A *column* is a list with one
item for each object, and a *row* is an index into it. Only the common cases are decided here. Any other object is
reported as *undecided*, and the caller then reads it with the slower code for a single object.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import compress, count, repeat
from operator import contains, is_, itemgetter
from typing import Any, NamedTuple, TypeVar

from common.formats.timestamps import Timestamps, as_time

Members = dict[str, Any]
T = TypeVar("T")

_AS_ZEROS = bytes.maketrans(b"123456789", b"0" * 9)


class MemberColumn(NamedTuple):
    """One member of each of some objects, such as the one with its text.

    Attributes:
        names: the name of that member in each object; "" where an object has none, or is undecided.
        values: its value; None where the name is "".
        undecided: the rows whose member must be read by the code for a single object.
    """

    names: list[str]
    values: list[Any]
    undecided: list[int]

    def remove_from(self, objects: list[Members]) -> None:
        """Remove this member from each object that has a name here."""
        if all(self.names):
            list(map(dict.pop, objects, self.names))
        else:
            list(map(dict.pop, compress(objects, self.names), filter(None, self.names)))

    def clear(self, rows: Iterable[int]) -> None:
        """Treat some objects as if they lacked the member, so that `remove_from` leaves them as they are."""
        for row in rows:
            self.names[row], self.values[row] = "", None


def texts_in(objects: list[Members], names: Sequence[str]) -> MemberColumn:
    """Find each object's text: the first of the members `names`, such as "msg" and "message", that is not null.

    If that value is blank or is not a string, the object's index is listed as `undecided` and its text is cleared. The
    caller then reads it with the slower code for a single object.
    """
    column = _first_members(objects, names)
    try:
        if all(map(str.strip, column.values)):
            return column
    except TypeError:  # a value is missing, or is not text
        pass
    are_undecided = (text is not None and not (type(text) is str and text.strip()) for text in column.values)
    column.undecided.extend(rows_where(are_undecided))
    column.clear(column.undecided)
    return column


def times_in(objects: list[Members], names: Sequence[str], timestamps: Timestamps) -> MemberColumn:
    """Find each object's time: the first of the members `names`, such as "time" and "ts", that is not null.

    Unless that value is an RFC 3339 timestamp or a plausible Unix time, the object's index is listed as `undecided` and
    its time is cleared. The caller then reads it with the slower code for a single object.
    """
    column = _first_members(objects, names)
    if names and not _are_usual_times(column.values, timestamps):
        for row, time in enumerate(column.values):
            is_usual = timestamps.is_usual(time) if type(time) is str else time is None or as_time(time, timestamps)
            if not is_usual:
                column.undecided.append(row)
        column.clear(column.undecided)
    return column


def signature_of(members: Mapping[str, Any]) -> Hashable:
    """A value that is equal only for objects with the same names and types at all depths."""
    value_types = tuple(map(type, members.values()))
    if dict not in value_types:
        return tuple(members), value_types
    return tuple(members), value_types, *[signature_of(value) for value in members.values() if type(value) is dict]


def samples_of(times: list[str]) -> Iterable[str]:
    """Return one timestamp for each notation in `times`. Two have the same notation if only their digits differ."""
    notations = _with_zeros(times)
    if not notations:  # All have the same one.
        return times[:1]
    return dict(zip(notations, times, strict=True)).values()


def rows_by_notation(times: list[str]) -> Iterable[Sequence[int]]:
    """Group the indexes of timestamps that differ only in their digits and have the same offset from UTC.

    `10:00:00+01:00` and `11:30:59+01:00` are in one group, whereas `10:00:00+02:00` and `10:00:00.5+01:00` each begin
    another.
    """
    # The key is the timestamp with 0 for each digit. The list is empty if all keys would be the same.
    keys: Sequence[object] = _with_zeros(times)
    has_offsets = any("+" in time[-6:] or "-" in time[-6:] for time in samples_of(times))  # such as +01:00
    if has_offsets:  # The notation has the sign of an offset, but not its digits.
        offsets = map(itemgetter(slice(-5, None)), times)
        keys = list(zip(keys or repeat(""), offsets, strict=False))
    if not keys:
        return [range(len(times))]
    return rows_by_key(keys).values()


def rows_by_key(keys: Iterable[T]) -> dict[T, list[int]]:
    """The ascending indexes at which each key occurs."""
    rows = defaultdict(list)
    for row, key in enumerate(keys):
        rows[key].append(row)
    return rows


def rows_where(flags: Iterable[object]) -> list[int]:
    """The indexes of the true values."""
    return list(compress(count(), flags))


def rows_with(column: Sequence[Any], part: str) -> list[int]:
    """The indexes of the objects that have a member, or of the texts that contain a text."""
    return rows_where(map(contains, column, repeat(part)))


def picked(column: list[T], rows: Sequence[int]) -> list[T]:
    """The values in some ascending rows; the column itself if these are all."""
    return column if len(rows) == len(column) else list(map(column.__getitem__, rows))


def _with_zeros(texts: list[str]) -> Sequence[object]:
    """Return the notation of each text, as bytes in which every digit is replaced by 0.

    Return an empty list if all texts have the same notation. If a text contains a line break, the texts themselves may
    be returned instead.
    """
    # Translate all texts in one call. They are all alike if the result is its first line repeated.
    joined = "\n".join([*texts, ""]).encode(errors="replace").translate(_AS_ZEROS)
    if joined == joined[: joined.index(b"\n") + 1] * len(texts):
        return []
    notations = joined.split(b"\n")[:-1]
    return notations if len(notations) == len(texts) else texts  # the lengths differ if a text has a line break


def _first_members(objects: list[Members], names: Sequence[str]) -> MemberColumn:
    """Find for each object the first of `names` whose value is not null, and return those names and values."""
    if not names:
        return MemberColumn([""] * len(objects), [None] * len(objects), [])

    # Try the first name on all objects at once. Usually every object has it.
    chosen = [names[0]] * len(objects)
    values = list(map(dict.get, objects, chosen))
    if not all(values):
        # Try each further name on the rows that still have no value. A row that has none of them gets the name "".
        missing = rows_where(map(is_, values, repeat(None)))
        for name in names[1:]:
            for row in missing:
                chosen[row], values[row] = name, objects[row].get(name)
            missing = [row for row in missing if values[row] is None]
        for row in missing:
            chosen[row] = ""
    return MemberColumn(chosen, values, [])


def _are_usual_times(times: list[Any], timestamps: Timestamps) -> bool:
    """Check quickly whether all values are RFC 3339 timestamps, or all are plausible Unix times in one unit.

    False means only that the caller must check them one by one.
    """
    try:
        lowest, highest = min(times), max(times)
    except TypeError:
        return False

    # Check the extremes, and one sample of each notation (the timestamps that differ only in their digits).
    if type(lowest) is str:
        return all(map(timestamps.is_usual, (lowest, highest, *samples_of(times))))
    # Plausible times in different units differ by a factor of at least nine, so these all have one unit.
    return bool(as_time(lowest, timestamps) and as_time(highest, timestamps)) and highest < 2 * lowest
