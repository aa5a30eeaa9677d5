"""Operations on whole Arrow arrays of strings: case folding, removing colours, and direct access to their buffers.

The conversions give the same results as their counterparts for single values, such as those in
`common.query.values.text_normalisation`.
"""

import bisect
import functools
import struct
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from common.formats import ansi_colours
from common.query.values.text_normalisation import TURKISH_I
from common.query.values.value_shapes import RULES, SHAPE_CHARACTERS

_CASED = range(0x80, 0x10000)  # beyond this, case folding equals lower case


def composed(values: pa.Array) -> pa.Array:
    """The values in normalisation form C."""
    return values if is_ascii(values) else pc.utf8_normalize(values, "NFC")


def folded(values: pa.Array) -> pa.Array:
    """Case-fold and normalise each value, which gives the form in which queries compare texts.

    ASCII values take a fast path, and only the others get the full Unicode treatment.
    """
    lowered = pc.ascii_lower(values)
    if is_ascii(lowered):
        return lowered
    is_unicode = pc.invert(pc.string_is_ascii(lowered)).fill_null(fill_value=False)
    texts = _fold_special(pc.utf8_lower(lowered.filter(is_unicode)))
    texts = pc.utf8_normalize(pc.replace_substring_regex(texts, TURKISH_I, "i"), "NFC")
    return pc.replace_with_mask(lowered, is_unicode, texts)


def has_colours(values: pa.Array) -> bool:
    """False if `without_colours` would change no value."""
    return len(values) > 0 and ansi_colours.ESCAPE.encode() in content(values).to_pybytes()


def without_colours(values: pa.Array) -> pa.Array:
    """Vectorised `ansi_colours.without_colours`; the same array if it has none."""
    return pc.replace_substring_regex(values, ansi_colours.CODE.pattern, "") if has_colours(values) else values


def shapes(values: pa.Array) -> pa.Array:
    """Return the shape of each value, as `shape_of` does for a single one: `/orders/17` becomes `/orders/*`."""
    values = pc.utf8_slice_codeunits(values, 0, SHAPE_CHARACTERS)
    for expression, replacement in RULES:
        # Apply the rule only once to each distinct value. Each rule makes more values equal, so encode them anew.
        distinct = values.dictionary_encode()
        values = pc.replace_substring_regex(distinct.dictionary, expression, replacement).take(distinct.indices)
    return values


def offsets_of(values: pa.Array) -> memoryview:
    """Where each value begins in the array's data buffer, and where the last one ends."""
    return memoryview(values.buffers()[1])[4 * values.offset : 4 * (values.offset + len(values) + 1)].cast("i")


def bounds(values: pa.Array) -> pa.Array:
    """`offsets_of` as an array."""
    return pa.Array.from_buffers(pa.int32(), len(values) + 1, [None, values.buffers()[1]], offset=values.offset)


def slices(values: pa.Array, most_bytes: int) -> Iterator[pa.Array]:
    """The values in slices of at most `most_bytes`; a longer value is a slice of its own."""
    offsets, start = offsets_of(values), 0
    while start < len(values):
        end = max(start + 1, bisect.bisect_right(offsets, offsets[start] + most_bytes) - 1)
        yield values.slice(start, end - start)
        start = end


def content(values: pa.Array) -> pa.Buffer:
    """The concatenated bytes of a non-empty array. Testing them at once is faster than testing each value."""
    _, offsets, data = values.buffers()
    start, end = (struct.unpack_from("i", offsets, 4 * (values.offset + row))[0] for row in (0, len(values)))
    return data.slice(start, end - start)


def identity(values: pa.Array) -> tuple[int, ...]:
    """A key that is equal for arrays of the same memory, as long as one of them is kept."""
    return (*(buffer.address if buffer else 0 for buffer in values.buffers()), values.offset, len(values))


def is_ascii(values: pa.Array) -> bool:
    """True if all values are ASCII."""
    return bool(content(values).to_pybytes().isascii())


def _fold_special(lowered: pa.Array) -> pa.Array:
    """Fold the lower-case letters that Arrow leaves alone, such as ß and the final sigma."""
    pattern = _special_letters()
    is_special = pc.match_substring_regex(lowered, pattern)
    texts = lowered.filter(is_special)
    while letters := pc.struct_field(pc.extract_regex(texts, pattern), 0).drop_null().unique().to_pylist():
        for letter in letters:
            texts = pc.replace_substring(texts, letter, letter.casefold())
    return pc.replace_with_mask(lowered, is_special, texts)


@functools.cache
def _special_letters() -> str:
    letters = "".join(letter for letter in map(chr, _CASED) if letter.lower() == letter != letter.casefold())
    return f"(?P<letter>[{letters}])"
