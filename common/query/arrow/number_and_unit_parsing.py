"""Parses whole Arrow columns of strings as numbers, durations ("250ms") or sizes ("1.5 GiB").

These are the vectorised versions of `values.number_and_unit_parsing`. They accept plain and dictionary-encoded
strings, and return floats, with null for a value that cannot be parsed.
"""

import contextlib
import functools
import string
from collections.abc import Callable

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.values.number_and_unit_parsing import (
    AMOUNT_AND_UNIT,
    BLANKS,
    DURATION,
    GROUPED,
    NANOSECONDS,
    NUMBER,
    SIZE,
    SIZE_UNITS,
    ZERO,
)

Reader = Callable[[pa.Array], pa.Array]

# Arrow compiles a pattern for each call, and DURATION takes as long to compile as thousands of values take to match.
_USUAL_DURATION = r"^[0-9]+(?:\.[0-9]+)? ?m?s$"
_AMOUNT_CHARACTERS = "+-0123456789. "
_UNIT_CHARACTERS = string.ascii_letters + "\u00b5\u03bc "


def _for_any_encoding(read: Reader) -> Reader:
    """Decorate a parser of plain strings so that it also accepts dictionary-encoded and all-null columns."""

    @functools.wraps(read)
    def read_column(values: pa.Array) -> pa.Array:
        """Parse a dictionary only once, unless it has more entries than the column has rows."""
        if values.null_count == len(values):
            return pa.nulls(len(values), pa.float64())
        if not isinstance(values, pa.DictionaryArray):
            return read(values)
        if len(values.dictionary) > len(values):
            return read(values.dictionary_decode())
        return read_column(values.dictionary).take(values.indices)

    return read_column


def _skipping_colours(read: Reader) -> Reader:
    """Decorate a parser so that it ignores ANSI colour codes.

    A coloured value never parses, so the codes are only looked for, and removed, if some value has failed.
    """

    @functools.wraps(read)
    def read_column(values: pa.Array) -> pa.Array:
        result = read(values)
        if result.null_count > values.null_count and strings.has_colours(values):
            return read(strings.without_colours(values))
        return result

    return read_column


@_for_any_encoding
@_skipping_colours
def numbers(values: pa.Array) -> pa.Array:
    """The numbers that the values spell."""
    if not strings.content(values).to_pybytes().translate(None, b"0123456789."):  # saves the pattern
        with contextlib.suppress(pa.ArrowInvalid):
            return values.cast(pa.float64())
    return _matching(values, NUMBER).cast(pa.float64())


@_for_any_encoding
def lengths(values: pa.Array) -> pa.Array:
    """The number of bytes of each value."""
    return pc.binary_length(values).cast(pa.float64())


@_for_any_encoding
@_skipping_colours
def seconds(values: pa.Array) -> pa.Array:
    """Parse durations such as "250ms" or "-2m3s" into seconds. The only number accepted without a unit is zero."""
    # Texts that are not durations become null. The full pattern is slow to compile, so it is skipped if all values look
    # like "12ms" or "1.5s".
    are_usual = not pc.match_substring_regex(values, _USUAL_DURATION).false_count
    durations = values if are_usual else _matching(values, DURATION)
    total = pc.round(_nanoseconds(pc.ascii_lower(pc.ascii_ltrim(durations, "+-"))))
    result = pc.divide(total, pc.if_else(pc.starts_with(durations, "-"), -1e9, 1e9))

    # If some values could not be parsed, they may still be a bare zero.
    if result.null_count == values.null_count:
        return result
    return pc.coalesce(result, _matching(values, ZERO).cast(pa.float64()))


@_for_any_encoding
@_skipping_colours
def sizes(values: pa.Array) -> pa.Array:
    """Parse sizes such as "1.5 GiB", "1,024" or "512" into bytes."""
    values = _ungrouped(values)

    # If every value is a bare number, no units need to be read.
    plain = numbers(values)
    if plain.null_count == values.null_count:
        return plain

    # Each unit has a decimal exponent and a factor. The exponent is appended to the amount's text, as in "1.5e3" for
    # 1.5 kB, which avoids a rounding error. Binary units such as KiB use the factor.
    texts = pc.ascii_lower(_matching(values, SIZE))
    units = pc.index_in(pc.ascii_ltrim(texts, _AMOUNT_CHARACTERS), pa.array(list(SIZE_UNITS)))
    exponents, factors = (pa.array(column).take(units) for column in zip(*SIZE_UNITS.values(), strict=True))
    amounts = pc.binary_join_element_wise(pc.utf8_rtrim(texts, _UNIT_CHARACTERS), exponents, "")
    return pc.coalesce(plain, pc.multiply(amounts.cast(pa.float64()), factors))


def _ungrouped(values: pa.Array) -> pa.Array:
    """The values without the commas between their thousands."""
    if b"," not in strings.content(values).to_pybytes():
        return values
    return pc.coalesce(pc.replace_substring(_matching(values, GROUPED), ",", ""), values)


def _matching(values: pa.Array, pattern: str) -> pa.Array:
    """The values without the blanks around them; null for those that then do not match a pattern."""
    values = pc.ascii_trim(values, BLANKS)
    return _where(pc.match_substring_regex(values, f"^{pattern}$"), values)


def _nanoseconds(durations: pa.Array) -> pa.Array:
    """Convert valid, unsigned, lower-case durations to nanoseconds.

    Most have a single unit, as in "250ms", and are split by trimming. Compound ones such as "2m3s" need a slower
    regular expression, which takes off their first part, and then recursion.
    """
    # Trimming the amount off "2m3s" leaves "m3s", which is not a unit. So compound durations are null here.
    factors = _factors(pc.ascii_ltrim(durations, _AMOUNT_CHARACTERS))
    amounts = pc.utf8_rtrim(_where(factors.is_valid(), durations), _UNIT_CHARACTERS)
    total = pc.multiply(amounts.cast(pa.float64()), factors)
    is_compound = pc.and_(durations.is_valid(), total.is_null())
    if not is_compound.true_count:
        return total
    amounts, units, rest = pc.extract_regex(
        durations.filter(is_compound), f"^{AMOUNT_AND_UNIT} ?(?P<rest>.*)$"
    ).flatten()
    first = pc.multiply(amounts.cast(pa.float64()), _factors(units))
    others = _nanoseconds(_where(pc.not_equal(rest, ""), rest)).fill_null(0.0)
    return pc.replace_with_mask(total, is_compound, pc.add(first, others))


def _factors(units: pa.Array) -> pa.Array:
    return pa.array(list(NANOSECONDS.values())).take(pc.index_in(units, pa.array(list(NANOSECONDS))))


def _where(mask: pa.Array, values: pa.Array) -> pa.Array:
    return values if mask.true_count == len(values) else pc.if_else(mask, values, pa.scalar(None, pa.string()))
