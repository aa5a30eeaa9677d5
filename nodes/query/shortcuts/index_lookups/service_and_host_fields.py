"""Works out from the index of a part whether its messages get their service or host from fields or from the text.

The `subject` says which of the two is meant; see `evaluation.service_and_host`. If fields decide it, the index can
answer searches and counts by service or host. A *cube* is a table of counts in the index, with an *axis* for each
field.
"""

import functools

from common.query.conditions.condition_tree import Subject
from common.query.records.service_and_host import FIELDS, SUBJECTS, name_in
from nodes.query.evaluation.service_and_host import DENIED, MAY_NAME, name_or_denial
from nodes.storage.search_index_exports import MOST_VALUES, Cube, PartIndex

ONLY_FIELDS = "only fields name {}"  # a claim about a part


def needs_texts(part: PartIndex, subject: Subject) -> bool:
    """Return False if the index proves that no message of a part has its service or host from its text.

    That holds if fields name every message, or if no text looks as if it could name one, as a line of syslog does.
    """

    def prove() -> bool:
        fields = fields_in(part, subject)

        # The cube, a table of counts, has each combination of these fields' values. Check that each gives a name.
        if fields and (cube := part.cube(fields)) and None not in _names(subject, *cube):
            return True
        return not part.may_match_normalised(MAY_NAME[subject])

    return not part.is_proven(ONLY_FIELDS.format(subject), prove)


def is_named_by(field: str, part: PartIndex) -> bool:
    """True if no message of a part has its service or host from anywhere but `field`, which is `service` or `host`."""
    subject = SUBJECTS[f"@{field}"]

    def prove() -> bool:
        """Check that the field names every message, or that no other field and no text could name one."""
        fields = fields_in(part, subject)
        if fields[:1] == [field] and part.has_everywhere(field):
            known = part.values(field)
            if known.is_complete and all(name_in(field, value) is not None for value in known.values):
                return True
        return set(fields) <= {field} and not needs_texts(part, subject)

    return part.is_proven(f"only the field {field} names it", prove)


def fields_in(part: PartIndex, subject: Subject) -> list[str]:
    """The fields that may name the service or the host in a part, in the order of precedence."""
    if part.entry.overflow_names is None:
        return list(FIELDS[subject])
    return list(_among(subject, (*part.entry.fields, *part.entry.overflow_names)))


@functools.lru_cache(maxsize=256)
def _among(subject: Subject, names: tuple[str, ...]) -> tuple[str, ...]:
    """The fields among these names that may name the subject. Cached, because most parts have the same fields."""
    return tuple(field for field in FIELDS[subject] if field in names)


def axis(subject: Subject, fields: list[str], cube: Cube) -> tuple[list[str], bytes] | None:
    """Compute the service or host of each row of a cube, as a further axis: its values and one-byte codes.

    The cube must have all `fields_in` its part. Return None if there are too many values.
    """
    names = [None if name == DENIED else name for name in _names(subject, fields, cube)]
    values = [name for name in dict.fromkeys(names) if name is not None]
    codes = {name: code for code, name in enumerate([*values, None])}
    return (values, bytes(map(codes.__getitem__, names))) if len(values) <= MOST_VALUES else None


def _names(subject: Subject, fields: list[str], cube: Cube) -> list[str | None]:
    """Return the service or host for each row of a cube (a table of counts by these `fields`), or None for no name.

    The fields are tried in order of precedence, and the first that gives a name counts. The name is DENIED if a field
    says explicitly that there is none.
    """
    names: list[str | None] = [None] * len(cube.counts)
    for field in filter(fields.__contains__, FIELDS[subject]):
        axis_number = 1 + fields.index(field)  # The first axis of a cube has the levels.

        # Each row has a code that indexes the field's values. The code after the last one means that it is absent.
        by_code = [*(name_or_denial(field, value) for value in cube.values[axis_number]), None]
        names = [
            by_code[code] if name is None else name for name, code in zip(names, cube.codes[axis_number], strict=True)
        ]
    return names
