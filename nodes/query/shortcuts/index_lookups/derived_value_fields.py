"""Works out from the index of a part which fields give its messages `@record(status)` and the other derived values.

A *source* is a field together with the tests that its value must pass; see
`common.query.records.derived_record_values`. The index stores only fields, never a derived value, so a later release
may change the sources without rewriting any file.
"""

import functools
from collections.abc import Iterable, Mapping, Sequence

from common.query.conditions.condition_tree import Subject
from common.query.records.derived_record_values import ValueSource, sources_among
from nodes.storage.search_index_exports import MOST_VALUES, Cube, PartIndex

FEW_VALUES = 64  # The listed values of a field are read in Python only if they are at most so many.

read = functools.lru_cache(maxsize=4_096)(ValueSource.read)  # Most parts have the same few values.


def sources_in(part: PartIndex, spelling: str) -> tuple[ValueSource, ...] | None:
    """Return the fields that may give a derived value in a part, or None if the index does not list all its fields.

    `spelling` names the value, such as "@record(status)". Each source is a field with the tests that its value must
    pass. The result is cached in `part.verdicts`.
    """
    if part.entry.overflow_names is None:
        return None
    candidates = sources_among(spelling, (*part.entry.fields, *part.entry.overflow_names))
    if not candidates:
        return ()
    cache_key = (sources_in, spelling)
    if cache_key not in part.verdicts:
        part.verdicts[cache_key] = _useful_sources(part, candidates)
    sources: tuple[ValueSource, ...] = part.verdicts[cache_key]
    return sources


def _useful_sources(part: PartIndex, candidates: Iterable[ValueSource]) -> tuple[ValueSource, ...]:
    """Leave out the candidates that cannot matter in a part. They are given in order of precedence.

    A source cannot matter if it rejects all values of its field, as when each `status` is a word. Nor can any source
    after one that gives every message a value.
    """
    useful = []
    for source in candidates:
        values = listed_values(part, source)
        if values is None:  # The index does not list the field's values, so any of them may count.
            useful.append(source)
            continue
        if any(values):
            useful.append(source)
        if covers_all_rows(part, source):
            break
    return tuple(useful)


def listed_values(part: PartIndex, source: ValueSource) -> list[str | None] | None:
    """Return what a source derives from each distinct value of its field in a part, with None for a rejected value.

    For example, a `status` field with the values "200" and "pending" may give ["200", None] as HTTP statuses. Return
    None instead of a list unless the index lists all values of the field, and they are at most FEW_VALUES.
    """
    values = part.few_values(source.field, FEW_VALUES) if source.field in part.entry.fields else None
    return [read(source, value) for value in values] if values else None


def covers_all_rows(part: PartIndex, source: ValueSource) -> bool:
    """True if the index shows that a source gives a value to every message of a part."""
    # A source that depends on other fields (`needs`, `unless`) may not apply to every message.
    if source.needs or source.unless or not (values := listed_values(part, source)):
        return False
    return all(values) and part.has_everywhere(source.field)


def fields_of(sources: Iterable[ValueSource]) -> list[str]:
    """The fields that some sources read, including those that only decide whether another one counts."""
    involved = [other for source in sources for other in (source, *source.needs, *source.unless)]
    return list(dict.fromkeys(source.field for source in involved))


def derived(sources: Sequence[ValueSource], fields: Mapping[str, Sequence[str | None]], rows: int) -> list[str | None]:
    """Derive a value such as `@record(status)` for each row of a small table, with None where it has none.

    `fields` has a column for each field that the `sources` read. A source is a field with the tests that its value must
    pass. It may also depend on other sources: a `status` may count only beside an HTTP method, for example.
    """
    result: list[str | None] = [None] * rows
    for source in sources:
        # Convert each distinct value of the field once. One that fails the source's tests becomes None.
        column = fields[source.field]
        converted = {stored: read(source, stored) for stored in set(column) if stored is not None}
        values = [None if stored is None else converted[stored] for stored in column]

        # A value counts only in the rows where `needs` gives a value too, and `unless` gives none.
        if source.needs:
            needed_values = derived(source.needs, fields, rows)
            values = [value if needed else None for value, needed in zip(values, needed_values, strict=True)]
        if source.unless:
            excluding_values = derived(source.unless, fields, rows)
            values = [None if excluding else value for value, excluding in zip(values, excluding_values, strict=True)]

        # In each row, the first source with a value wins.
        result = [earlier or value for earlier, value in zip(result, values, strict=True)]
    return result


def axis(sources: Sequence[ValueSource], axes: Sequence[Subject], cube: Cube) -> tuple[list[str], bytes] | None:
    """Compute a derived value, such as `@record(status)`, for each row of a cube, as a further axis of that cube.

    A cube is a table of counts in the index, and an axis is one of its columns: the distinct values, and a one-byte
    code for each row. `axes` has the subject of each existing axis. Return the new axis's values and codes, or None if
    there are too many values.
    """
    # Decode each field's axis into a value for each row. On every axis, the code after the last value means absent.
    columns = {}
    for field in fields_of(sources):
        axis_index = axes.index(field)
        value_by_code = [*cube.values[axis_index], None]
        columns[field] = list(map(value_by_code.__getitem__, cube.codes[axis_index]))

    # Derive each row's value, and encode those: ["500", None, "500"] gives the values ["500"] and the codes [0, 1, 0].
    row_values = derived(sources, columns, rows=len(cube.counts))
    distinct_values = [value for value in dict.fromkeys(row_values) if value is not None]
    if len(distinct_values) > MOST_VALUES:
        return None
    code_by_value = {value: code for code, value in enumerate([*distinct_values, None])}
    return distinct_values, bytes(map(code_by_value.__getitem__, row_values))
