"""The service and the host (`common.query.sources`) for whole columns, and from indexes."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.sources import FIELDS, SUBJECTS, name_in
from common.query.tree import Subject
from nodes.query.extraction import ExtractedBatch
from nodes.storage.segments.arrow.batch import Batch, columns_named
from nodes.storage.segments.index.cubes import MOST_VALUES
from nodes.storage.segments.index.layout import Cube
from nodes.storage.segments.index.parts import PartIndex


def columns_of(batch: Batch, name: str) -> list[pa.Array]:
    """Like `columns_named`, but `@service` and `@host` are derived."""
    return [column(batch, SUBJECTS[name])] if name in SUBJECTS else columns_named(batch, name)


def column(batch: Batch, subject: Subject) -> pa.Array:
    """The service or the host of each stored message, as a dictionary array with null for none."""
    batch = batch.stored if isinstance(batch, ExtractedBatch) else batch
    present = fields_in(batch.index, subject) if batch.index else set(batch.names())
    indices, codes = pa.nulls(len(batch), pa.int32()), dict[str, int]()
    for field in FIELDS[subject]:
        if indices.null_count and field in present and (stored := batch.field(field)) is not None:
            values = stored.dictionary_encode()
            if len(values.dictionary) > len(values):  # a small part of a row group
                values = values.dictionary_decode().dictionary_encode()
            names = (name_in(field, value) for value in values.dictionary.to_pylist())
            of_values = [None if name is None else codes.setdefault(name, len(codes)) for name in names]
            indices = pc.coalesce(indices, pa.array(of_values, pa.int32()).take(values.indices))
    return pa.DictionaryArray.from_arrays(indices, pa.array(list(codes), pa.string()))


def fields_in(part: PartIndex, subject: Subject) -> list[str]:
    """The fields that may name the service or the host in a part, in the order of precedence."""
    return [field for field in FIELDS[subject] if not part.lacks(field)]


def axis(subject: Subject, fields: list[str], cube: Cube) -> tuple[list[str], bytes] | None:
    """The values and codes of a further axis for a cube that has all `fields_in` its part; None if too many."""
    names: list[str | None] = [None] * len(cube.counts)
    for field in filter(fields.__contains__, FIELDS[subject]):
        at = 1 + fields.index(field)
        of_codes = [*(name_in(field, value) for value in cube.values[at]), None]
        names = [of_codes[code] if name is None else name for name, code in zip(names, cube.codes[at], strict=True)]
    values = [name for name in dict.fromkeys(names) if name is not None]
    codes = {name: code for code, name in enumerate([*values, None])}
    return (values, bytes(map(codes.__getitem__, names))) if len(values) <= MOST_VALUES else None
