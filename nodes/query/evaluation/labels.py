"""Computes the labels of LogQL (`common.query.labels`) for whole columns, and from indexes.

The *sources* of a label are the fields that may give its value, and perhaps the level or the text. For each message,
the first source with a non-empty value counts, and otherwise the label's default. A label that also uses the origin of
a record is derived once for each combination of the values that it reads.
"""

from collections.abc import Iterable, Iterator

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.unwrapping import inner_texts
from common.query.labels import DETECTED_LEVEL, Label
from common.query.loki.origins import Origin
from common.query.sources import SERVICE_NAME, UNKNOWN_SERVICE
from common.query.tree import Builtin, Subject
from nodes.query.evaluation import sources as services_and_hosts
from nodes.storage.batch import Batch
from nodes.storage.index import MOST_VALUES, Cube, PartIndex


def column(batch: Batch, label: Label) -> pa.Array:
    """The label of each stored message, as plain or dictionary-encoded strings with null for none."""
    if batch.index:
        label = simplified(label, batch.index)
    if label.origin:
        fields = (fields_in(batch.index) if batch.index else None) or batch.names()
        if inputs := label.origin_inputs(fields):
            return _derived_column(batch, label, [*label.sources(fields), *inputs])
    return first_values(len(batch), _source_columns(batch, label))


def simplified(label: Label, part: PartIndex) -> Label:
    """The label without its `origin`, if that changes no value in a part."""
    if not label.origin or (fields := fields_in(part)) is None:
        return label
    plain = label._replace(origin=Origin.IGNORED)
    if not label.origin_inputs(fields):
        return plain
    if label.origin is not Origin.FALLBACK or label.or_label:
        return label
    for field in map(str, label.sources(fields)):
        if label.name == SERVICE_NAME and _may_be_unknown(field, part):
            break
        if _is_always_set(field, part):
            return plain
    return label


def first_values(length: int, columns: Iterable[pa.Array]) -> pa.Array:
    """The first value of each row that is not empty. A column is taken only while some rows have no value."""
    values = pa.nulls(length, pa.string())
    for candidates in map(_without_empty, columns):
        values = candidates if values.null_count == length else coalesced(values, candidates)
        if not values.null_count:
            break
    return values


def sources_in(part: PartIndex, label: Label) -> list[Subject] | None:
    """The sources that a label needs in a part; None if the part has more names of fields than its index lists."""
    fields = fields_in(part)
    if fields is None and label.name != DETECTED_LEVEL:
        return None
    sources = label.sources(fields or ())
    if simplified(label, part).origin:
        return list(dict.fromkeys([*sources, *label.origin_inputs(fields or ())]))
    for count, source in enumerate(sources[:-1], 1):
        if isinstance(source, str) and _is_always_set(source, part):  # then a smaller cube suffices
            return sources[:count]
    return sources


def axis(label: Label, source_axes: list[int], cube: Cube) -> tuple[list[str], bytes] | None:
    """Derive a label for each combination of a cube, which is a table of counts by the values of some fields.

    Args:
        label: the one to derive.
        source_axes: the numbers of the cube's axes that have its sources, in the order of precedence.
        cube: each of its axes has a list of values, and for each combination a one-byte code, which is an index into
            that list. The code after the last index stands for an absent value.

    Returns: the values and the codes of such an axis for the label; None if it has too many values.
    """
    candidates = [label.default, *(value for source in source_axes for value in cube.values[source])]
    values = list(dict.fromkeys(filter(None, candidates)))  # An empty value counts as absent.
    if len(values) > MOST_VALUES:
        return None
    code_of = {value: code for code, value in enumerate(values)}
    absent = len(values)
    codes = bytes([absent]) * len(cube.counts)
    for rank, source in enumerate(source_axes):
        # Convert the codes of this source to those of the label. They fill in the combinations without a value.
        conversion = bytes(code_of.get(value, absent) for value in cube.values[source]).ljust(256, bytes([absent]))
        fallbacks = cube.codes[source].translate(conversion)
        if rank == 0:
            codes = fallbacks
        elif absent in codes:
            codes = bytes(other if code == absent else code for code, other in zip(codes, fallbacks, strict=True))
    if label.default:
        codes = codes.replace(bytes([absent]), bytes([code_of[label.default]]))
    return values, codes


def derived_axis(label: Label, axes: dict[Subject, int], cube: Cube) -> tuple[list[str], bytes] | None:
    """Like `axis`, for a label with an `origin`. `axes` has the number of the axis of each of its `sources_in`."""
    combinations = list(zip(*(cube.codes[at] for at in axes.values()), strict=True))
    choices = [[*cube.values[at], ""] for at in axes.values()]
    results = {
        codes: label.derived({subject: texts[code] for subject, texts, code in zip(axes, choices, codes, strict=True)})
        for codes in dict.fromkeys(combinations)
    }
    values = list(dict.fromkeys(filter(None, results.values())))
    if len(values) > MOST_VALUES:
        return None
    code_of = {value: code for code, value in enumerate([*values, None])}
    return values, bytes(code_of[results[codes]] for codes in combinations)


def _derived_column(batch: Batch, label: Label, subjects: list[Subject]) -> pa.Array:
    """`Label.derived` for each message. It is called for one row of each combination of the subjects' values."""
    columns: dict[Subject, pa.Array] = {}
    combinations = pa.repeat(pa.scalar(0, pa.int32()), len(batch))
    for subject in dict.fromkeys(subjects):
        values = batch.field(subject) if isinstance(subject, str) else services_and_hosts.column(batch, subject)
        if values is None:
            continue
        values = columns[subject] = values.dictionary_encode()
        absent = len(values.dictionary)
        if absent > 1 or values.null_count:
            codes = values.indices.cast(pa.int64()).fill_null(absent)
            pairs = pc.add(pc.multiply(combinations.cast(pa.int64()), absent + 1), codes)
            combinations = pairs.dictionary_encode().indices
    rows = pc.inverse_permutation(combinations).drop_null()
    samples = {subject: values.take(rows).cast(pa.string()).to_pylist() for subject, values in columns.items()}
    results = [
        label.derived({subject: texts[row] or "" for subject, texts in samples.items()}) for row in range(len(rows))
    ]
    return pa.array(results, pa.string()).dictionary_encode().take(combinations)


def fields_in(part: PartIndex) -> list[str] | None:
    """The names of all fields of a part; None if its index does not list them all."""
    others = part.entry.overflow_names
    return None if others is None else [*part.entry.fields, *others]


def _may_be_unknown(field: str, part: PartIndex) -> bool:
    if field not in part.entry.fields:
        return True
    known = part.values(field)
    return not known.is_complete or UNKNOWN_SERVICE in known.values


def _is_always_set(field: str, part: PartIndex) -> bool:
    """True if a cube shows that each message of a part has a value in a field, and none is empty."""

    def prove() -> bool:
        named_cube = part.cube([field])
        if not named_cube:
            return False
        names, cube = named_cube
        at = 1 + names.index(field)  # The first axis has the levels.
        absent_code = len(cube.values[at])
        return "" not in cube.values[at] and absent_code not in cube.codes[at]

    return part.is_proven(f"{field} is always set", prove)


def _source_columns(batch: Batch, label: Label) -> Iterator[pa.Array]:
    """Yield the column of each source of a label, and then its default. Each is read only when it is asked for."""
    sources = sources_in(batch.index, label) if batch.index else None
    if sources is None:
        sources = label.sources(batch.names())
    for source in sources:
        if source is Builtin.TEXT and label.wrapper_start is not None:
            # Of a text that wraps a message, as a JSON object may, that message counts.
            texts = batch.texts()
            wrappers = pc.if_else(pc.starts_with(texts, label.wrapper_start), texts, None)
            yield pc.coalesce(inner_texts(wrappers), texts)
        elif not isinstance(source, str):
            yield batch.levels() if source is Builtin.LEVEL else batch.texts()
        elif (values := batch.field(source)) is not None:
            yield values
    if label.default:
        yield pa.DictionaryArray.from_arrays(pa.repeat(pa.scalar(0, pa.int32()), len(batch)), [label.default])


def _without_empty(values: pa.Array) -> pa.Array:
    if not isinstance(values, pa.DictionaryArray):
        is_empty = pc.equal(values, "")
        return pc.if_else(is_empty, None, values) if is_empty.true_count else values
    if not (is_empty := pc.equal(values.dictionary, "")).true_count:
        return values
    indices = pc.if_else(is_empty.take(values.indices), None, values.indices)
    return pa.DictionaryArray.from_arrays(indices, values.dictionary, safe=False)


def coalesced(first: pa.Array, second: pa.Array) -> pa.Array:
    """Like `pc.coalesce`, which would decode dictionaries."""
    if not (isinstance(first, pa.DictionaryArray) and isinstance(second, pa.DictionaryArray)):
        return pc.coalesce(first.cast(pa.string()), second.cast(pa.string()))
    first, second = pa.chunked_array([first, second]).unify_dictionaries().chunks
    return pa.DictionaryArray.from_arrays(pc.coalesce(first.indices, second.indices), first.dictionary, safe=False)
