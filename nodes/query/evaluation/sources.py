"""Derives the service and the host of messages (`common.query.sources`) for whole columns, and from indexes.

The *subject* says which of the two is wanted. The first of the subject's FIELDS that gives a name decides. If none
does, the name may come from the text, as in a line of syslog. Reading texts is slow, so this module tries to prove
from the index of a *part* of a file that no text is needed.
"""

import functools
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.colours import ESCAPE
from common.formats.prefixes import MAY_NAME_HOST, MAY_NAME_SERVICE
from common.query.sources import FIELDS, SUBJECTS, is_denial, name_in, name_in_text
from common.query.tree import Builtin, Subject
from nodes.storage.batch import Batch
from nodes.storage.index import MOST_VALUES, Cube, PartIndex

_MAY_NAME: dict[Subject, str] = {
    Builtin.SERVICE: f"{MAY_NAME_SERVICE}|{ESCAPE}",
    Builtin.HOST: f"{MAY_NAME_HOST}|{ESCAPE}",
}
_DENIED = "\ud800"  # stands for the name of a message whose note says that it has none; no stored text has this
_ONLY_FIELDS = "only fields name {}"  # a claim about a part


def column(batch: Batch, subject: Subject) -> pa.Array:
    """The service or the host of each stored message, as a dictionary array with null for none."""

    def of_part(part: Batch) -> pa.Array:
        if part.index and not needs_texts(part.index, subject):
            return _derived(part, subject, reads_texts=False)
        return part.cached(f"names of {subject}", lambda whole: _derived(whole, subject, reads_texts=True))

    return batch.as_stored().by_part(of_part)


def needs_texts(part: PartIndex, subject: Subject) -> bool:
    """False if no message of a part has its service or host from its text."""

    def prove() -> bool:
        fields = fields_in(part, subject)
        if fields and (cube := part.cube(fields)) and None not in _names(subject, *cube):
            return True
        return not part.may_have_shape(_MAY_NAME[subject])

    return not part.is_proven(_ONLY_FIELDS.format(subject), prove)


def is_named_by(field: str, part: PartIndex) -> bool:
    """True if no message of a part has its service or host from anywhere but `field`, which is `service` or `host`."""
    subject = SUBJECTS[f"@{field}"]

    def prove() -> bool:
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
    """The values and codes of a further axis for a cube that has all `fields_in` its part; None if too many."""
    names = [None if name == _DENIED else name for name in _names(subject, fields, cube)]
    values = [name for name in dict.fromkeys(names) if name is not None]
    codes = {name: code for code, name in enumerate([*values, None])}
    return (values, bytes(map(codes.__getitem__, names))) if len(values) <= MOST_VALUES else None


def _derived(batch: Batch, subject: Subject, *, reads_texts: bool) -> pa.Array:
    """The service or the host of each message, as a dictionary array with null for none.

    With `reads_texts`, a message that no field names may get its name from its text. A batch with an index must then
    have all rows of its part, because the result may be noted for the whole part.
    """
    present_fields = fields_in(batch.index, subject) if batch.index else set(batch.names())
    # The result grows in these two: a code for each distinct name, and the code of each row, or null so far.
    codes: dict[str, int] = {}
    row_codes = pa.nulls(len(batch), pa.int32())

    def filled_in(names: Iterable[str | None], name_indices: pa.Array) -> pa.Array:
        """`row_codes`, in which each row that has no name yet gets the one of `names` that its index selects."""
        name_codes = [None if name is None else codes.setdefault(name, len(codes)) for name in names]
        return pc.coalesce(row_codes, pa.array(name_codes, pa.int32()).take(name_indices))

    for field in FIELDS[subject]:  # They are in the order of precedence.
        if not row_codes.null_count:
            break
        stored = batch.field(field) if field in present_fields else None
        if stored is None:
            continue
        values = stored.dictionary_encode()
        if len(values.dictionary) > len(values):
            # A small part of a row group has the dictionary of the whole group. Drop its unused entries.
            values = values.dictionary_decode().dictionary_encode()
        row_codes = filled_in((_name_in(field, value) for value in values.dictionary.to_pylist()), values.indices)

    if reads_texts:
        unnamed_by_fields = row_codes.null_count
        if unnamed_by_fields:
            values = _of_texts(batch, subject, row_codes.is_null())
            row_codes = filled_in(values.dictionary.to_pylist(), values.indices)
        if batch.index and row_codes.null_count == unnamed_by_fields:
            # No text gave a name, so later scans of this part need not read them.
            batch.index.confirm(_ONLY_FIELDS.format(subject))

    if _DENIED in codes:
        # _DENIED has kept later fields and the text from naming these messages. In the result, it becomes null.
        names = pa.array([None if name == _DENIED else name for name in codes], pa.string()).dictionary_encode()
        return names.take(row_codes)
    return pa.DictionaryArray.from_arrays(row_codes, pa.array(list(codes), pa.string()))


def _name_in(field: str, value: str) -> str | None:
    name = name_in(field, value)
    return _DENIED if is_denial(field, name) else name


def _names(subject: Subject, fields: list[str], cube: Cube) -> list[str | None]:
    """For each combination of a cube with these `fields`, the service or the host that they name, or None."""
    names: list[str | None] = [None] * len(cube.counts)
    for field in filter(fields.__contains__, FIELDS[subject]):
        at = 1 + fields.index(field)  # The first axis of a cube has the levels.
        by_code = [*(_name_in(field, value) for value in cube.values[at]), None]
        names = [by_code[code] if name is None else name for name, code in zip(names, cube.codes[at], strict=True)]
    return names


def _of_texts(batch: Batch, subject: Subject, wanted: pa.Array) -> pa.Array:
    """The names in the texts of the wanted messages, as a dictionary array with null for all others."""
    names = pa.nulls(len(batch), pa.string())
    pattern = _MAY_NAME[subject]  # Parsing in Python is slow, so it gets only the texts that match this.
    if (shapes := batch.shapes()) is None:
        wanted = pc.and_(wanted, pc.match_substring_regex(batch.texts(), pattern))
    else:
        wanted = pc.and_(wanted, pc.match_substring_regex(shapes.dictionary, pattern).take(shapes.indices))
    if wanted.true_count:
        parsed_names = [name_in_text(subject, text) for text in batch.texts_where(wanted).to_pylist()]
        names = pc.replace_with_mask(names, wanted, pa.array(parsed_names, pa.string()))
    return names.dictionary_encode()
