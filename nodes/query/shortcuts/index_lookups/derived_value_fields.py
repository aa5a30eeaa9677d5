"""Works out from the index of a part which fields give its messages `@record(status)` and the other derived values.

A *source* is a field together with the tests that its value must pass; see `common.query.derived_record_values`. The
index stores only fields, never a derived value, so a later release may change the sources without rewriting any file.
"""

import functools
from collections.abc import Iterable, Mapping, Sequence

from common.query.condition_tree import Subject
from common.query.derived_record_values import ValueSource, sources_among
from nodes.storage.search_index_exports import MOST_VALUES, Cube, PartIndex

FEW_VALUES = 64  # The listed values of a field are read in Python only if they are at most so many.

read = functools.lru_cache(maxsize=4_096)(ValueSource.read)  # Most parts have the same few values.


def sources_in(part: PartIndex, spelling: str) -> tuple[ValueSource, ...] | None:
    """Return the fields that may give a derived value in a part, or None if the index does not list all its fields.

    `spelling` names the value, such as "@record(status)". Each source is a field with the tests that its value must
    pass. A field is left out if none of its values counts, as when each `status` is a word. So are the fields after one
    that gives every message a value. The result is cached in `part.verdicts`.
    """
    if part.entry.overflow_names is None:
        return None
    candidates = sources_among(spelling, (*part.entry.fields, *part.entry.overflow_names))
    if not candidates:
        return ()
    key = sources_in, spelling
    if key not in part.verdicts:
        sources = []
        for source in candidates:
            # `values` has what the source derives from each distinct value of its field. It is None if the index does
            # not list them all, and then the source may give a value.
            values = listed_values(part, source)
            if values is None or any(values):
                sources.append(source)
            if values and gives_all(part, source):
                break
        part.verdicts[key] = tuple(sources)
    known: tuple[ValueSource, ...] = part.verdicts[key]
    return known


def listed_values(part: PartIndex, source: ValueSource) -> list[str | None] | None:
    """Return what a source derives from each distinct value of its field in a part, with None for a rejected value.

    For example, a `status` field with the values "200" and "pending" may give ["200", None] as HTTP statuses. Return
    None instead of a list unless the index lists all values of the field, and they are at most FEW_VALUES.
    """
    values = part.few_values(source.field, FEW_VALUES) if source.field in part.entry.fields else None
    return [read(source, value) for value in values] if values else None


def gives_all(part: PartIndex, source: ValueSource) -> bool:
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
        by_value = {value: read(source, value) for value in set(fields[source.field]) if value is not None}
        values = [None if value is None else by_value[value] for value in fields[source.field]]

        # A value counts only where `needs` gives a value too, and `unless` gives none. The first source with one wins.
        if source.needs:
            evidence = derived(source.needs, fields, rows)
            values = [value if other else None for value, other in zip(values, evidence, strict=True)]
        if source.unless:
            objections = derived(source.unless, fields, rows)
            values = [None if other else value for value, other in zip(values, objections, strict=True)]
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
        number = axes.index(field)
        by_code = [*cube.values[number], None]
        columns[field] = list(map(by_code.__getitem__, cube.codes[number]))

    by_row = derived(sources, columns, len(cube.counts))
    values = [value for value in dict.fromkeys(by_row) if value is not None]
    codes = {value: code for code, value in enumerate([*values, None])}
    if len(values) > MOST_VALUES:
        return None
    return values, bytes(map(codes.__getitem__, by_row))
