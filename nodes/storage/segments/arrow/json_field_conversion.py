"""Converts the fields of many messages between JSON texts and Arrow arrays, mostly without the interpreter lock.

The arrays are in *long form*: they have one element for each field of each message. `split` and `join` convert so:

    ['{"a":1,"b":"x"}', '{"a":2}']  <->  rows=[0, 0, 1], names=["a", "b", "a"], values=["1", "x", "2"],
                                         is_text=[False, True, False]

Fields are stored as canonical JSON, in which `,"` separates the members (name-value pairs) of an object. Logs repeat
most members, so the texts are split there and only the distinct members are parsed. A text that does not split into
valid members, for example because a string ends with a comma, is decoded in Python.
"""

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.log_message import canonical, fields_of
from common.query.arrow import strings

_ESCAPED_BYTES = bytes(range(0x20)) + b'"\\'  # JSON escapes these in a string
_CHARACTER = r'[^"\\\x00-\x1f]'
_ESCAPE = r'\\(["\\bfnrt]|u00(0[0-7bef]|1[0-9a-f]))'  # only those that `canonical` writes
_MEMBER = rf'^{_CHARACTER}*":("({_CHARACTER}|{_ESCAPE})*"|-?[0-9][0-9.e+-]*|true|false)$'  # without its first quote

_INDEX_TYPES = pa.uint8(), pa.uint16(), pa.uint32()
_FIRST_OFFSET = pa.array([0], pa.int32())

# The punctuation of `join`, which explains the states. `_AROUND_NAMES` is indexed by 2 * state + is_text, and `_ENDS`
# by the state after the last field.
_AROUND_NAMES = [pa.array([before, after]) for before in ('{"', ',"', '","') for after in ('":', '":"')]
_ENDS = pa.array(["", "}", '"}'])
_FIRST_STATE = pa.array([0], pa.int8())
_NOTHING = pa.scalar("")

_dumps = partial(json.dumps, ensure_ascii=False, separators=(",", ":"))


class FieldArrays(NamedTuple):
    """Fields in long form: equally long arrays with one element for each field of each message.

    Attributes:
        rows: the index of the message, ascending.
        names, values: dictionary arrays of strings. A number or a boolean is its JSON token.
        is_text: whether the value is a JSON string.
    """

    rows: pa.Array
    names: pa.Array
    values: pa.Array
    is_text: pa.Array

    def filter(self, mask: pa.Array) -> "FieldArrays":
        return FieldArrays(*(array.filter(mask) for array in self))


def split(fields: pa.Array) -> tuple[FieldArrays, list[int]]:
    """Parse an array of JSON objects, one for each message, into parallel arrays with one element for each field.

    For example, ['{"a":1,"b":"x"}', '{"a":2}'] gives rows=[0, 0, 1], names=["a", "b", "a"] and values=["1", "x", "2"].
    Also returns the indices of the texts that `join` would not reproduce byte for byte, so that the caller can keep
    those verbatim.
    """
    # Cut `{"a":1,"b":"x"}` into the members `a":1` and `b":"x"`.
    is_object = pc.and_(pc.starts_with(fields, '{"'), pc.ends_with(fields, "}"))
    objects = pc.if_else(is_object, fields, None) if is_object.false_count else fields
    contents = pc.binary_slice(objects.view(pa.binary()), 2, -1).view(pa.string())
    lists = pc.split_pattern(contents, ',"')
    members = lists.flatten().dictionary_encode()

    # That cut goes wrong if a text is not a compact object, or has `,"` elsewhere, as in `{"a":"x,"}`. Some piece
    # then fails the regex _MEMBER, and Python decodes that text instead. An empty text just has no fields.
    is_invalid = pc.invert(pc.match_substring_regex(members.dictionary, _MEMBER))
    irregular_rows = set(pc.indices_nonzero(pc.and_not(pc.not_equal(fields, ""), is_object)).to_pylist())
    if is_invalid.true_count:
        irregular_rows.update(lists.value_parent_indices().filter(is_invalid.take(members.indices)).to_pylist())
    inexact_rows = []
    if irregular_rows:
        replaced: list[list[bytes] | None] = [None] * len(fields)
        for row in irregular_rows:
            text = fields[row].as_py()
            decoded = fields_of(text)
            replaced[row] = [_member(name, value) for name, value in decoded.items()]
            # `join` gives "" for an empty object, spells all values canonically, and turns nested ones into strings.
            if not decoded or _dumps(decoded) != text or {list, dict} & set(map(type, decoded.values())):
                inexact_rows.append(row)

        # `replaced` is null for the regular rows, so these keep their members, and the others get those from Python.
        lists = pc.coalesce(pa.array(replaced, lists.type), lists)
        members = lists.flatten().dictionary_encode()

    return _parse_members(members, lists.value_parent_indices()), inexact_rows


def _parse_members(members: pa.DictionaryArray, rows: pa.Array) -> FieldArrays:
    """Split members such as `b":"x"` into names and values. `rows` has the message to which each one belongs.

    Each distinct member is parsed only once.
    """
    pairs = pc.split_pattern(members.dictionary, '":', max_splits=1)
    names = pc.list_element(pairs, 0)
    json_values = pc.list_element(pairs, 1)
    # A string loses its quotes and escapes, and any other value stays as it is.
    is_text = pc.starts_with(json_values, '"')
    unquoted = pc.utf8_slice_codeunits(pc.if_else(is_text, json_values, ""), 1, -1)
    values = pc.if_else(is_text, _unescape(unquoted), json_values)
    return FieldArrays(
        rows=rows,
        names=_unescape(names).dictionary_encode().take(members.indices),
        values=values.dictionary_encode().take(members.indices),
        is_text=is_text.take(members.indices),
    )


def gathered(sources: Sequence[tuple[FieldArrays, Sequence[int]]], order: pa.Array) -> FieldArrays:
    """Select some messages from several sources, reorder them, and return their fields, one array element for each.

    Args:
        sources: the fields of each source, with the ascending rows (messages) to take from it.
        order: for each row of the result, its position among all the taken rows, counted source after source. If
            two sources give 2 rows and 1 row, [2, 0, 1] puts the row of the second source first.
    """
    pieces = []
    start = 0

    # Take the wanted rows of each source, and number them on from those of the sources before it.
    for members, rows in sources:
        piece = _fields_of_rows(members, rows)
        pieces.append(piece._replace(rows=pc.add(piece.rows, pa.scalar(start, pa.int64()))))
        start += len(rows)
    joined = FieldArrays(*map(pa.concat_arrays, zip(*pieces, strict=True)))

    # Move each field to the row of its message in the result, unless the order is right already.
    order = order.cast(pa.int64())
    if order == pa.arange(0, len(order)):
        return joined
    joined = joined._replace(rows=pc.inverse_permutation(order).take(joined.rows))
    by_row = pc.sort_indices(joined.rows)  # It is stable, so the fields of a message keep their order.
    return FieldArrays(*(array.take(by_row) for array in joined))


def _fields_of_rows(fields: FieldArrays, kept_rows: Sequence[int]) -> FieldArrays:
    """Keep only the fields of the messages whose numbers are in the ascending `kept_rows`, and renumber those from 0.

    `fields.rows` has the number of the message to which each field belongs. If that is [0, 0, 1, 2] and `kept_rows` is
    [0, 2], the third field is dropped, and the result has [0, 0, 1]. `kept_rows` must not be empty.
    """
    if not len(fields.rows):
        return fields
    highest_row = max(fields.rows[-1].as_py(), kept_rows[-1])
    if highest_row < len(kept_rows):  # `kept_rows` is 0, 1, 2, ..., and includes every row that has fields.
        return fields
    new_rows = pc.index_in(fields.rows, pa.array(kept_rows, pa.int64())).cast(pa.int64())  # null for the other rows
    selected = fields._replace(rows=new_rows).filter(new_rows.is_valid())
    # Encoding the names again removes those from the dictionary that only the dropped fields had.
    return selected._replace(names=selected.names.dictionary_decode().dictionary_encode())


def join(members: FieldArrays, count: int) -> pa.Array:
    """Serialise the fields of `count` messages as one canonical JSON object each. This is the inverse of `split`.

    The values in `members` must be escaped already (see `escape`). A message without fields gets an empty string.
    """
    if not len(members.rows):
        return pa.repeat(_NOTHING, count)
    # Each field is two pieces: its value, and before it a prefix, which is everything since the previous value. So
    # `{"a":"x","b":1}` is `{"a":"`, `x`, `","b":` and `1`, followed by its end. Each name has six possible prefixes.
    names = escape(members.names.dictionary)
    prefixes = [pc.binary_join_element_wise(before, names, after, _NOTHING) for before, after in _AROUND_NAMES]
    values = members.values.dictionary
    pieces = pa.concat_arrays([values, *prefixes])
    # No field refers to a null, and `take` is faster if it need not look for any.
    pieces = pa.Array.from_buffers(pa.string(), len(pieces), [None, *pieces.buffers()[1:]])

    # The prefix of a field depends on the *state* that the field before it has left: 0 if there is none in this message
    # (the prefix begins with `{"`), 1 after a number or a boolean (`,"`), and 2 after a string, which must still be
    # closed (`","`). Multiplying by `has_previous` resets the state at the start of a message.
    is_text = members.is_text.cast(pa.int8())
    states = pa.concat_arrays([_FIRST_STATE, pc.add(is_text, pa.scalar(1, pa.int8()))])
    has_previous = pa.concat_arrays([_FIRST_STATE, pc.equal(members.rows[1:], members.rows[:-1]).cast(pa.int8())])
    states_before = pc.multiply(states[:-1], has_previous)

    # It also depends on whether the value is a string, which needs an opening quote. That makes six variants, numbered
    # 2 * state + is_text. After the values, `pieces` has the prefixes of all names for variant 0, then for variant 1,
    # and so on. So a field's prefix is at the start of its variant plus the index of its name.
    prefix_variants = pc.add(pc.add(states_before, states_before), is_text)
    prefix_starts = pa.arange(len(values), len(pieces), len(names))
    prefix_indices = pc.add(prefix_starts.take(prefix_variants), members.names.indices)

    # One `take` lays prefix, value, prefix, value, ... end to end in one buffer. Keeping only the offsets at which a
    # message begins (piece 2 * its first field) turns the same bytes into one text for each message.
    _, piece_offsets, data = pieces.take(interleaved(prefix_indices, members.values.indices)).buffers()
    piece_offsets = pa.Array.from_buffers(pa.int32(), 2 * len(is_text) + 1, [None, piece_offsets])
    field_offsets = offsets(members.rows, count)
    text_offsets = piece_offsets.take(pc.add(field_offsets, field_offsets))
    texts = pa.Array.from_buffers(pa.string(), count, [None, text_offsets.buffers()[1], data])

    # Close each text according to the state after its last field, which is 0 for a message without fields.
    has_fields = pc.not_equal(field_offsets[1:], field_offsets[:-1]).cast(pa.int8())
    last_states = pc.multiply(states.take(field_offsets[1:]), has_fields)
    return pc.binary_join_element_wise(texts, _ENDS.take(last_states), _NOTHING)


def offsets(rows: pa.Array, count: int) -> pa.Array:
    """Return the offsets of an Arrow list array with `count` lists, given the list (row) to which each element belongs.

    `rows` must ascend. For example, rows=[0, 0, 2] and count=3 give [0, 2, 2, 3].
    """
    # Find where each row's run of elements ends, and put that at the row's position. Rows without elements get null.
    by_row = pc.run_end_encode(rows)
    ends = pc.scatter(by_row.run_ends, by_row.values, max_index=count - 1) if count else by_row.run_ends
    return pc.fill_null_forward(pa.concat_arrays([_FIRST_OFFSET, ends]))  # an empty list ends where the last one did


def narrowed(column: pa.Array) -> pa.Array:
    """Return a copy of a dictionary array with the smallest integer type for its indices, to save memory in a cache."""
    values = pa.concat_arrays([column.dictionary])  # without spare capacity
    narrowest = next(kind for kind in _INDEX_TYPES if len(values) <= 2**kind.bit_width)
    return pa.DictionaryArray.from_arrays(column.indices.cast(narrowest, safe=False), values, safe=False)


def interleaved(even: pa.Array, odd: pa.Array) -> pa.Array:
    """Alternate the elements of two arrays of indices. Each pair is computed as one little-endian 64-bit number."""
    pairs = pc.add(even, pc.multiply(odd, pa.scalar(2**32, pa.int64())))
    return pa.Array.from_buffers(pa.int32(), 2 * len(pairs), [None, pairs.buffers()[1]])


def _member(name: str, value: object) -> bytes:
    """Encode one field as `name":value`, the form that _MEMBER matches.

    Nested values become strings and lone surrogates are replaced. Only a broken peer sends either.
    """
    # A quote in the name is written as a Unicode escape, so that the member can be split at its first `":`.
    unquoted = _dumps(name)[1:-1].replace('\\"', "\\u0022")
    token = _dumps(_dumps(value) if isinstance(value, list | dict) else value)
    return f'{unquoted}":{token}'.encode(errors="replace")


def _unescape(texts: pa.Array) -> pa.Array:
    return _convert(texts, pc.match_substring(texts, "\\"), lambda text: msgspec.json.decode(f'"{text}"'))


def escape(texts: pa.Array) -> pa.Array:
    """Escape each string for JSON, without adding the surrounding quotes."""
    if texts.null_count == len(texts):
        return texts
    content = strings.content(texts).to_pybytes()
    if len(content.translate(None, _ESCAPED_BYTES)) == len(content):  # This is much faster than a test of each text.
        return texts
    return _convert(texts, pc.match_substring_regex(texts, r'["\\\x00-\x1f]'), lambda text: canonical(text)[1:-1])


def _convert(texts: pa.Array, mask: pa.Array, convert: Callable[[str], str]) -> pa.Array:
    """Apply the Python function `convert` to the texts that `mask` selects, and leave the others unchanged."""
    if not mask.true_count:
        return texts
    return pc.replace_with_mask(texts, mask, pa.array(map(convert, texts.filter(mask).to_pylist()), pa.string()))
