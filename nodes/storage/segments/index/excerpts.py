"""Excerpts: the bytes of folded texts that may belong to an id, a long number or an address.

Most bytes of a log are words, so the filters of an index are built faster from excerpts than from the texts.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings

SHORTEST = 6  # bytes of anything that a filter looks for
FEW_BYTES = 20_000  # shorter texts are their own excerpt

_MARGIN = pa.repeat(pa.scalar(value=False), SHORTEST)


def of(folded: pa.Array) -> bytes:
    """Each run of at least SHORTEST hexadecimal digits, dots and colons, with the byte after it; and maybe more.

    The texts are joined without a separator, so a run may go on into the next one.
    """
    content = strings.content(folded)
    if content.size <= max(FEW_BYTES, SHORTEST):
        return bytes(content)
    data = as_array(content)
    starts = run_starts(pc.or_(is_between(data, ".", ":"), is_between(data, "a", "f")))
    is_kept = pa.concat_arrays([_MARGIN, starts, _MARGIN[1:]])
    for shift in (1, 2, 3):  # extends each start over the next SHORTEST bytes
        is_kept = pc.or_(is_kept[shift:], is_kept[:-shift])
    kept = data.filter(is_kept)
    return bytes(kept.buffers()[1][: len(kept)])


def as_array(data: bytes | pa.Buffer) -> pa.Array:
    """Some bytes as an array of numbers, without a copy."""
    return pa.Array.from_buffers(pa.uint8(), len(data), [None, pa.py_buffer(data)])


def is_between(data: pa.Array, first: str, last: str) -> pa.Array:
    """Whether each byte lies in an inclusive range of characters."""
    return pc.less_equal(pc.subtract(data, uint(ord(first), 8)), uint(ord(last) - ord(first), 8))


def run_starts(mask: pa.Array) -> pa.Array:
    """Whether each window of SHORTEST values is all true. The mask must have at least one window."""
    for shift in (1, 2, 2):
        mask = pc.and_(mask[shift:], mask[:-shift])
    return mask


def uint(number: int, bits: int = 64) -> pa.Scalar:
    """A scalar with which arithmetic keeps its unsigned type, and wraps around."""
    return pa.scalar(number, f"uint{bits}")
