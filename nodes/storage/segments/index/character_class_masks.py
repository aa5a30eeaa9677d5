"""Finds digits, hexadecimal digits and separators in many texts at once, for the modules that build an index.

A *mask* is a Python integer whose bit `i` stands for byte `i` of the joined texts. A byte is *flagged* if its bit is
set. In "id 4f", the mask of digits flags byte 3, and `mask << 1` flags the byte that follows it. One operation on such
an integer tests 30 bytes a nanosecond, while an Arrow function that compares bytes manages two.

A *qword* is 8 bytes, read as a little-endian number.
"""

import functools
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings

GAP = b"\xfe"  # precedes each text, so that no hex string goes on into the next one; UTF-8 lacks this byte
QWORD_BYTES = 8
PADDING_QWORDS = 3  # follow the texts, so that 16 bytes can be read from any position
# Arrow clears 4 bytes for each bit of a bitmap. So a Python loop is faster if at most one bit in so many bytes is set.
SPARSE_BYTES = 16

# Two bits tell four classes of bytes apart: digits have both, letters the first, dots and colons the second.
_CLASSES = bytes((byte in b"0123456789abcdef") + 2 * (byte in b"0123456789.:") for byte in range(256))
_LOWEST_BITS = 0x0101010101010101  # of each byte of a qword
_GATHERING = 0x0102040810204080  # a multiplication by this moves those bits into the highest byte
_UNFLAGGED = pa.array([False] * PADDING_QWORDS)
_BYTE_MASKS = [sum(0xFF << 8 * bit for bit in range(8) if bits >> bit & 1) for bits in range(256)]
_BYTES_OF_BITS = pa.array(_BYTE_MASKS, pa.uint64())
_SHIFTS = pa.array([8 * (bits >> 1).bit_length() for bits in range(256)], pa.uint64())  # to the last flagged byte
_EARLIER_FLAGS = pa.array([bits & ~(1 << (bits >> 1).bit_length()) for bits in range(256)], pa.uint8())  # without it


class ByteMasks:
    """Some folded texts without nulls as one sequence of bytes, and the masks of its classes of bytes.

    Attributes:
        texts: a binary array of the texts, each after a GAP.
        qwords: their bytes as 64-bit numbers.
        digits: flags 0 to 9.
        hex_digits: flags those, and a to f.
        separators: flags dots and colons.
    """

    def __init__(self, folded: pa.Array) -> None:
        """Join the texts, translate each byte to its class, and pack the two bits of the classes into masks."""
        # Insert a GAP before each text. Then pad the bytes to whole qwords, with PADDING_QWORDS more at the end.
        self.texts = pc.binary_replace_slice(folded.view(pa.binary()), 0, 0, GAP)
        content = strings.content(self.texts) if len(folded) else b""
        padding = bytes(PADDING_QWORDS * QWORD_BYTES + -len(content) % QWORD_BYTES)
        data = b"".join([content, padding])
        self.qwords = array_of(data, pa.uint64())

        # Bit 0 of a class means "hexadecimal digit", and bit 1 "digit or separator". So a digit has both bits, and a
        # separator only bit 1.
        classes = array_of(data.translate(_CLASSES), pa.uint64())
        self.hex_digits = _mask_of_bit(classes, 0)
        digits_and_separators = _mask_of_bit(classes, 1)
        self.digits = digits_and_separators & self.hex_digits
        self.separators = digits_and_separators ^ self.digits

    def by_qword(self, mask: int) -> pa.Array:
        """Return a mask as one byte for each of the `qwords`."""
        return array_of(mask.to_bytes(len(self.qwords), "little"), pa.uint8())

    def expanded(self, mask: int) -> pa.Array:
        """Return a mask in the form of `qwords`, with all bits of the flagged bytes set."""
        return gathered(_BYTES_OF_BITS, self.by_qword(mask))

    def around(self, mask: int, before: int = 0) -> tuple[pa.Array, pa.Array]:
        """Select each qword (8 bytes of text) that `mask` flags, with `before` qwords before it and one after it.

        Later steps then work on these few instead of the whole text. If only qword 5 has a flagged byte and `before` is
        2, the qwords 3 to 6 are selected. Returns them, and for each of them the 8 bits of `mask` that belong to it.
        """
        flags = self.by_qword(mask)

        # Qword i is kept if any from i - 1 to i + `before` is flagged. Pad the flags at both ends, and OR those shifts.
        is_flagged = pa.concat_arrays([_UNFLAGGED[:1], flags.cast(pa.bool_()), _UNFLAGGED[:before]])
        is_kept = functools.reduce(pc.or_, (is_flagged[shift : shift + len(flags)] for shift in range(before + 2)))
        return self.qwords.filter(is_kept), flags.filter(is_kept)

    def positions(self, mask: int) -> pa.Array:
        """Return the positions of the flagged bytes in ascending order.

        It first finds the qwords that have any flag, and then the flags within those. A position is 8 * qword + byte.
        """
        flags = self.by_qword(mask)
        flagged_qwords = indices_of(flags.cast(pa.bool_()))  # most qwords have no flag, and are passed as a whole
        flag_indices = indices_of(bits_of(gathered(flags, flagged_qwords)))
        qword_starts = gathered(pc.shift_left(flagged_qwords, uint(3)), pc.shift_right(flag_indices, uint(3)))
        return pc.bit_wise_or(qword_starts, pc.bit_wise_and(flag_indices, uint(7)))

    def bytes_at(self, positions: pa.Array) -> pa.Array:
        """Return the byte at each position."""
        return array_of(self.qwords.buffers()[1], pa.uint8()).take(positions)

    def qwords_at(self, positions: pa.Array) -> pa.Array:
        """Return the qword that begins at each position."""
        shifts = pc.shift_left(pc.bit_wise_and(positions, uint(7)), uint(3))
        return self._shifted(pc.shift_right(positions, uint(3)), shifts)

    def qwords_from(self, mask: int) -> pa.Array:
        """Like `qwords_at` for the flagged bytes, but in any order. It is fastest if they are 8 bytes apart or more."""
        flags = self.by_qword(mask)
        flagged_qwords = indices_of(flags.cast(pa.bool_()))
        flags = gathered(flags, flagged_qwords)

        # Each round takes the last flagged byte of each qword, and goes on with the qwords that have another.
        rounds = [self._shifted(flagged_qwords, gathered(_SHIFTS, flags))]
        while (has_more := (flags := gathered(_EARLIER_FLAGS, flags)).cast(pa.bool_())).true_count:
            flags, flagged_qwords = flags.filter(has_more), flagged_qwords.filter(has_more)
            rounds.append(self._shifted(flagged_qwords, gathered(_SHIFTS, flags)))
        return pa.concat_arrays(rounds)

    def _shifted(self, indices: pa.Array, shifts: pa.Array) -> pa.Array:
        """Return the 64 bits that begin `shifts` bits into the qwords at `indices`."""
        # Join the upper bits of one qword with the lower bits of the next. That one must move up by 64 - shift, which
        # is done as 1 and then 63 - shift (the XOR), because Arrow ignores a shift by 64.
        low = pc.shift_right(gathered(self.qwords, indices), shifts)
        doubled = pc.shift_left(gathered(self.qwords[1:], indices), uint(1))
        return pc.bit_wise_or(low, pc.shift_left(doubled, pc.bit_wise_xor(shifts, uint(63))))


def sequence_starts(mask: int, length: int) -> int:
    """Flag each byte that begins a sequence of `length` flagged bytes."""
    for shift in _doublings(length):
        mask &= mask >> shift
    return mask


def array_of(data: bytes | pa.Buffer, kind: pa.DataType) -> pa.Array:
    """Return some bytes as an array of numbers, without a copy."""
    return pa.Array.from_buffers(kind, len(data) // kind.byte_width, [None, pa.py_buffer(data)])


def bytes_of(numbers: pa.Array) -> bytes:
    """Return the inverse of `array_of`, for a new array."""
    return bytes(numbers.buffers()[1][: len(numbers) * numbers.type.byte_width])


def bits_of(data: pa.Array) -> pa.Array:
    """Return the bits of a new array of bytes as booleans, without a copy."""
    return pa.Array.from_buffers(pa.bool_(), 8 * len(data), [None, data.buffers()[1]])


def bitmap_of(bits: pa.Array, size: int) -> int:
    """Return a bitmap of `size` bytes, as an integer, in which the bits at the positions `bits` are set.

    The positions must have a signed integer type, which Arrow requires.
    """
    # For few bits, a Python loop is faster than Arrow, whose time depends on the size of the bitmap.
    if len(bits) < size // SPARSE_BYTES:
        bitmap = bytearray(size)
        for bit in bits.to_pylist():
            bitmap[bit >> 3] |= 1 << (bit & 7)
        return int.from_bytes(bitmap, "little")

    # Arrow cannot set bits by position. But `inverse_permutation` gives an array that has a value at exactly these
    # positions, and null at all others, so its validity bitmap is the result.
    is_set = pc.inverse_permutation(bits, max_index=8 * size - 1, output_type=pa.int32()).is_valid()
    return int.from_bytes(is_set.buffers()[1][:size], "little")


def indices_of(booleans: pa.Array) -> pa.Array:
    """Return the same as `pc.indices_nonzero`, in less than half of its time."""
    return pa.arange(0, len(booleans)).view(pa.uint64()).filter(booleans)


def gathered(values: pa.Array, indices: pa.Array) -> pa.Array:
    """Return the values at indices that cannot be out of bounds. Checking them would take half of the time."""
    return pc.take(values, indices, boundscheck=False)


@functools.lru_cache(maxsize=256)
def uint(number: int) -> pa.Scalar:
    """Return a scalar with which arithmetic keeps its unsigned type, and wraps around."""
    return pa.scalar(number, pa.uint64())


def _mask_of_bit(qwords: pa.Array, bit: int) -> int:
    """Return the mask of the bytes in which the bit number `bit` is set."""
    # Keep that bit of each byte. The multiplication collects the 8 bits of each qword in its highest byte.
    bits = pc.bit_wise_and(qwords, uint(_LOWEST_BITS << bit))
    packed = pc.shift_right(pc.multiply(bits, uint(_GATHERING >> bit)), uint(56)).cast(pa.uint8(), safe=False)
    return int.from_bytes(bytes_of(packed), "little")


def _doublings(length: int) -> Iterator[int]:
    """Yield steps that grow a length from 1 to `length`, each at most doubling it. For 6, they are 1, 2 and 2."""
    reached = 1
    while reached < length:
        yield (step := min(reached, length - reached))
        reached += step
