"""Computes `@record(kind)`, the class of each message, for a whole batch.

A kind is identified by a *key*, which `common.query` derives from a message's form (its text with the variable parts
masked), its error, and the method, path and status of an HTTP request. These inputs are computed by column, and Python
combines only their distinct combinations.
"""

import hashlib
import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.arrow.columns import compact
from common.query.error_tracking import classify_record, http_requests
from common.query.error_tracking.exception_dimensions import ErrorFeatures
from common.query.error_tracking.http_requests import METHOD, PATH, STATUS, Role
from common.query.values.value_shapes import SHAPE_CHARACTERS
from nodes.query.evaluation import masked_message_patterns
from nodes.query.evaluation.error_tracking import error_dimensions
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch

FEW_VALUES = 32  # Python converts so many values in less time than Arrow takes to compile the expressions.
CACHED_ERRORS = 8_192  # about 4 MB

# The list of errors scans the same messages up to four times, and the newest ones have no kinds in an index yet. The
# keys are digests of a message's text and fields, because those can be large.
_features_by_digest: dict[bytes, ErrorFeatures] = {}


class TooDiverseError(Exception):
    """The keys of some messages would take more work than the caller allows."""


@hook
def of_batch(batch: Batch, mask: pa.Array, spell: Callable[[str], str] = classify_record.spelled) -> pa.Array:
    """Return the kind of each selected message, as a dictionary array without unused values.

    `spell` converts the internal key of a kind into the text that is returned.
    """
    stored = batch.as_stored()
    if not mask.true_count:
        return pa.array([], pa.string()).dictionary_encode()
    return spelled_keys(keys_of(stored, mask), spell)


def spelled_keys(keys: pa.Array, spell: Callable[[str], str]) -> pa.Array:
    """Apply `spell` to the distinct values of a dictionary array."""
    return _taken(pa.array(map(spell, keys.dictionary.to_pylist()), pa.string()).dictionary_encode(), keys.indices)


def keys_of(batch: Batch, mask: pa.Array, limit: float = math.inf) -> pa.Array:
    """Return the key of each selected message's kind, as a dictionary array. `mask` must select at least one.

    A kind is a class of similar messages, and its key is the text that identifies it. The key is built from the
    message's *form* (its text with the variable parts masked), the features of its exception, and the method, path and
    status if it is an HTTP request.

    Raises:
        TooDiverseError: there are more than `limit` forms, or more errors than that which Python must parse.
    """
    reads = itertools.count()
    selection = mask if mask.false_count else None
    names = batch.names()

    def first_of(fields: Sequence[str], convert: Callable[[pa.Array], pa.Array]) -> pa.Array | None:
        """Convert each of these fields, and return each message's first non-null result; None if there is none."""
        columns = (batch.field_where(name, selection) for name in fields)
        return coalesced([_converted(column, convert) for column in columns if _has_values(column)])

    def of_role(role: Role) -> pa.Array | None:
        """Return each message's HTTP status, method or path, from the best field that has a valid one."""
        return first_of(role.fields_among(names), lambda values: _valid_parts(values, role))

    def features_of(text: str, fields: Mapping[str, str]) -> ErrorFeatures:
        """Parse the error of one message, and count that against `limit`."""
        if next(reads) > limit:
            raise TooDiverseError
        return _cached_features(text, fields)

    # Compute the inputs by column: the forms of the text and of the error field, and the features of the error.
    forms = masked_message_patterns.of_stored_texts(batch, selection)
    error_forms = first_of(classify_record.error_fields(names), masked_message_patterns.of_texts)
    if any(column is not None and len(column.dictionary) > limit for column in (forms, error_forms)):
        raise TooDiverseError
    features, cause_forms, feature_numbers = error_dimensions.features(batch, mask, features_of)

    # A request needs a status, a method and a path, so stop reading at the first that the batch lacks.
    statuses = of_role(STATUS)
    methods = None if statuses is None else of_role(METHOD)
    paths = None if methods is None else of_role(PATH)

    # Build the key once for each distinct combination.
    rows, indices = _distinct_rows([forms, feature_numbers, error_forms, methods, paths, statuses])
    keys = []
    for form, number, error_form, method, path, status in rows:
        request = http_requests.from_parts(method, path, status)
        keys.append(classify_record.combined(features[number], request, form, error_form or "", cause_forms[number]))
    return _taken(pa.array(keys, pa.string()).dictionary_encode(), indices)


def _cached_features(text: str, fields: Mapping[str, str]) -> ErrorFeatures:
    digest = hashlib.blake2b(msgspec.msgpack.encode([text, *fields.items()]), digest_size=16).digest()
    features = _features_by_digest.get(digest)
    if features is None:
        if len(_features_by_digest) >= CACHED_ERRORS:
            _features_by_digest.clear()
        features = _features_by_digest[digest] = classify_record.features_of(text, fields)
    return features


def _has_values(column: pa.Array | None) -> bool:
    return column is not None and column.null_count < len(column)


def _valid_parts(values: pa.Array, role: Role) -> pa.Array:
    """Extract a request's status, method or path shape (the `role`) from each value, with null where it is invalid.

    A path's shape is the path with its variable parts masked, so `/users/7` and `/users/8` have the same one. This is
    `Role.part_of` for a whole column, and the result is a dictionary array.
    """
    if role is PATH and len(values) > FEW_VALUES:
        values = _with_equal_numbers(values)
    distinct = values.dictionary_encode()

    # Python converts a few values in less time than Arrow takes to compile the regular expression.
    if len(distinct.dictionary) <= FEW_VALUES:
        parts = pa.array(map(role.part_of, distinct.dictionary.to_pylist()), pa.string())
    else:
        parts = pc.struct_field(pc.extract_regex(distinct.dictionary, role.value), 0)
        parts = strings.shapes(parts) if role is PATH else parts
    return _taken(parts.dictionary_encode(), distinct.indices)


def _with_equal_numbers(paths: pa.Array) -> pa.Array:
    """Replace each numeric segment of a path by 0, as in `/users/0/cart`.

    That keeps the paths' shapes, and leaves few distinct paths for the slow regular expressions.
    """
    # A shape uses only the start of a very long path. Shortening its numbers would move that cut, and change the shape.
    if pc.max(pc.binary_length(paths)).as_py() > SHAPE_CHARACTERS:
        return paths
    lists = pc.split_pattern(paths, "/")
    segments = pc.if_else(pc.ascii_is_decimal(lists.values), "0", lists.values)
    return pc.binary_join(pa.ListArray.from_arrays(lists.offsets, segments), "/")


def _converted(column: pa.Array, convert: Callable[[pa.Array], pa.Array]) -> pa.Array:
    """Apply `convert` to a column that may have nulls or a dictionary, and return a dictionary array.

    `convert` accepts only plain values without nulls. So it gets the distinct values, and each row looks up its result.
    """
    if not isinstance(column, pa.DictionaryArray) and not column.null_count:
        return convert(column)
    column = compact(column.dictionary_encode())
    return _taken(convert(column.dictionary), column.indices)


def _taken(encoded: pa.Array, indices: pa.Array) -> pa.Array:
    """`take` for a dictionary array. If its values are all different, as they usually are, the indices can stay."""
    if len(encoded.dictionary) < len(encoded) or encoded.null_count:
        return encoded.take(indices)
    return pa.DictionaryArray.from_arrays(indices.cast(pa.int32(), safe=False), encoded.dictionary_decode(), safe=False)


def coalesced(columns: Sequence[pa.Array]) -> pa.Array | None:
    """Merge dictionary arrays into one that has each row's first value that is not null, like SQL's COALESCE.

    For example, ["a", null] and ["b", "c"] give ["a", "c"]. Return None if no array has any value.
    """
    columns = list(filter(_has_values, columns))
    if len(columns) <= 1:
        return columns[0] if columns else None
    # Give all arrays the same dictionary, so that their indices can be merged without decoding the values.
    unified = pa.chunked_array(columns).unify_dictionaries().chunks
    return pa.DictionaryArray.from_arrays(pc.coalesce(*(column.indices for column in unified)), unified[0].dictionary)


def _distinct_rows(columns: Sequence[pa.Array | None]) -> tuple[list[tuple[Any, ...]], pa.Array]:
    """Return the distinct rows of some dictionary arrays as tuples, and each row's index among them.

    For example, the columns ["a", "b", "a"] and None give `[("a", None), ("b", None)]` and [0, 1, 0]. A column that is
    None counts as all nulls. To compare rows quickly, each is encoded as one integer, whose digits are its indices.
    """
    encoded = _row_codes([column for column in columns if column is not None]).dictionary_encode()

    # Pick one example row for each distinct code, and read its values.
    examples = pc.inverse_permutation(encoded.indices, max_index=len(encoded.dictionary) - 1)
    cells = []
    for column in columns:
        if column is None:
            cells.append([None] * len(examples))
        else:
            cells.append(column.take(examples).dictionary_decode().to_pylist())
    return list(zip(*cells, strict=True)), encoded.indices


def _row_codes(columns: Sequence[pa.Array]) -> pa.Array:
    """Encode each row of some dictionary arrays as one integer, which is equal only for equal rows.

    A row's dictionary indices are the digits of its code, and each column's number of values is the base of its digit.
    So if the second column has 10 values, the indices 3 and 7 give 37. Null counts as a value, but the first column
    must have none.
    """
    first, *others = columns
    codes = first.indices
    code_limit = len(first.dictionary)  # All codes are below it.
    # Append each further column as a digit. Nulls get the highest digit.
    for column in others:
        base = len(column.dictionary) + bool(column.null_count)
        # A column with a single value cannot tell rows apart.
        if base == 1:
            continue
        # Before the codes would overflow 64 bits, renumber them from 0.
        if code_limit * base >= 2**63:
            codes = codes.dictionary_encode().indices
            code_limit = len(codes)
        digits = column.indices.fill_null(base - 1) if column.null_count else column.indices
        codes = pc.add(pc.multiply(codes, pa.scalar(base, pa.int64())), digits)
        code_limit *= base
    return codes
