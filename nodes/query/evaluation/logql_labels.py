"""Computes the labels of LogQL (`common.query.labels.loki_labels`) for whole columns.

The *sources* of a label are the fields that may give its value, and perhaps the level or the text. For each message,
the first source with a non-empty value counts, and otherwise the label's default. A label that also uses the origin of
a record is derived once for each combination of the values that it reads.
"""

from collections.abc import Iterable, Iterator

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.unwrap_inner_messages import inner_texts
from common.query.conditions.condition_tree import Builtin, Subject
from common.query.labels.loki_labels import Label
from nodes.query.evaluation import service_and_host
from nodes.storage.arrow_batch_exports import Batch


def column(batch: Batch, label: Label) -> pa.Array:
    """Return a LogQL label's value for each stored message, as plain or dictionary-encoded strings with null for none.

    Usually that is the first of the label's source fields that has a value. A label with an `origin` also depends on
    where the record came from, such as its service, and is computed from all those inputs if the batch has any.
    """
    if label.origin:
        fields = batch.names()
        if inputs := label.origin_inputs(fields):
            return _derived_column(batch, label, [*label.sources(fields), *inputs])
    return first_values(len(batch), _source_columns(batch, label))


def first_values(length: int, columns: Iterable[pa.Array]) -> pa.Array:
    """Return the first non-empty value of each row among these columns. It stops reading when all rows have one."""
    values = pa.nulls(length, pa.string())
    for candidates in map(_without_empty, columns):
        values = candidates if values.null_count == length else coalesced(values, candidates)
        if not values.null_count:
            break
    return values


def _derived_column(batch: Batch, label: Label, subjects: list[Subject]) -> pa.Array:
    """Return a label that is computed from several values of each message, as a dictionary array.

    `subjects` are those inputs: the names of fields, or the derived service or host. `Label.derived` is slow Python, so
    it is called only once for each distinct combination of their values.
    """
    columns: dict[Subject, pa.Array] = {}
    for subject in dict.fromkeys(subjects):
        values = batch.field(subject) if isinstance(subject, str) else service_and_host.column(batch, subject)
        if values is not None:
            columns[subject] = values.dictionary_encode()
    combinations = _combination_numbers(columns.values(), len(batch))

    # Pick one example row of each combination: for the numbers [0, 1, 0], these are the last rows, [2, 1]. Derive the
    # label of each example, and give it to all rows of its combination.
    example_rows = pc.inverse_permutation(combinations).drop_null()
    examples = {subject: values.take(example_rows).cast(pa.string()).to_pylist() for subject, values in columns.items()}
    results = []
    for index in range(len(example_rows)):
        inputs = {subject: texts[index] or "" for subject, texts in examples.items()}
        results.append(label.derived(inputs))
    return pa.array(results, pa.string()).dictionary_encode().take(combinations)


def _combination_numbers(columns: Iterable[pa.Array], length: int) -> pa.Array:
    """Number the distinct combinations of values in some dictionary arrays from 0, and return each row's number.

    `length` is the number of rows. The columns ["a", "a", "b", "a"] and ["x", "y", "x", "x"] give [0, 1, 2, 0].
    """
    combinations = pa.repeat(pa.scalar(0, pa.int32()), length)
    for values in columns:
        null_code = len(values.dictionary)  # It follows the last real code.
        separates_rows = len(values.dictionary) > 1 or values.null_count
        if separates_rows:
            codes = values.indices.cast(pa.int64()).fill_null(null_code)
            # Pack the number so far and this code into one integer, and renumber the results from 0.
            pairs = pc.add(pc.multiply(combinations.cast(pa.int64()), null_code + 1), codes)
            combinations = pairs.dictionary_encode().indices
    return combinations


def _source_columns(batch: Batch, label: Label) -> Iterator[pa.Array]:
    """Yield the column of each source of a label, and then its default. Each is read only when it is asked for."""
    for source in label.sources(batch.names()):
        if source is Builtin.TEXT and label.wrapper_start is not None:
            # The label wants the message inside a wrapper, such as "hi" of `{"msg":"hi"}`. Only the texts that begin
            # with `wrapper_start` are unwrapped, and the others stay as they are.
            texts = batch.texts()
            wrappers = pc.if_else(pc.starts_with(texts, label.wrapper_start), texts, None)
            yield pc.coalesce(inner_texts(wrappers), texts)
        elif not isinstance(source, str):
            yield batch.levels() if source is Builtin.LEVEL else batch.texts()
        elif (values := batch.field(source)) is not None:
            yield values

    # The default is a constant column: every row points to the only entry of the dictionary.
    if label.default:
        yield pa.DictionaryArray.from_arrays(pa.repeat(pa.scalar(0, pa.int32()), len(batch)), [label.default])


def _without_empty(values: pa.Array) -> pa.Array:
    """Replace empty strings by null. A dictionary array stays encoded."""
    if not isinstance(values, pa.DictionaryArray):
        is_empty = pc.equal(values, "")
        return pc.if_else(is_empty, None, values) if is_empty.true_count else values
    if not (is_empty := pc.equal(values.dictionary, "")).true_count:
        return values
    indices = pc.if_else(is_empty.take(values.indices), None, values.indices)
    return pa.DictionaryArray.from_arrays(indices, values.dictionary, safe=False)


def coalesced(first: pa.Array, second: pa.Array) -> pa.Array:
    """Return `first` with its nulls filled from `second`. Unlike `pc.coalesce`, it keeps two dictionaries encoded."""
    if not (isinstance(first, pa.DictionaryArray) and isinstance(second, pa.DictionaryArray)):
        return pc.coalesce(first.cast(pa.string()), second.cast(pa.string()))
    first, second = pa.chunked_array([first, second]).unify_dictionaries().chunks
    return pa.DictionaryArray.from_arrays(pc.coalesce(first.indices, second.indices), first.dictionary, safe=False)
