"""Rebuilds the timestamp texts of lines that were pushed through Loki's API, from the times of their records.

A `Clock` describes how a line wrote its time. This is `common.query.loki.rebuild_line_timestamps.Clock.spelled` for
whole columns.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.loki.rebuild_line_timestamps import DIGITS, EPOCH, ISO, TICK_NS, Clock

_FRACTIONS = 4_096  # of a millisecond, in the three digits of an id that follow its version


def spelled(clock: Clock, times_ms: pa.Array, message_ids: pa.Array | None, rests: pa.Array | str) -> pa.Array:
    """Format each time as a pushed line wrote it, such as `2026-11-24T08:00:00.123Z` or `1795507200.123`.

    Args:
        clock: the style of the timestamp, its zone, and whether it has 0, 3 or 6 digits of a fraction.
        times_ms: the time of each record.
        message_ids: the ids, which encode the microseconds. None unless the clock has 6 digits.
        rests: the digits after those, which were stored separately, or "" if there are none.
    """
    # Format each distinct whole second once: as ten digits, or as a date and time in the clock's zone.
    seconds = pc.divide(times_ms, 1_000)
    distinct = seconds.dictionary_encode()
    if clock.style in (EPOCH, DIGITS):
        whole = _padded(distinct.dictionary, 10)
    else:
        whole = pc.add(distinct.dictionary, clock.offset_s).cast(pa.timestamp("s")).cast(pa.string())
        whole = pc.replace_substring(whole, " ", "T") if clock.style == ISO else whole

    # Append the milliseconds (after a point, except in the DIGITS style), the microseconds, the rest and the zone.
    pieces: list[pa.Array | str] = [whole.take(distinct.indices)]
    if clock.digits:
        separator = "" if clock.style == DIGITS else "."
        milliseconds = pc.subtract(times_ms, pc.multiply(seconds, 1_000))
        pieces += [separator, _padded(milliseconds, 3)]
    if message_ids is not None:
        pieces.append(_padded(_microseconds(message_ids), 3))
    return pc.binary_join_element_wise(*pieces, rests, clock.zone, "")


def _microseconds(message_ids: pa.Array) -> pa.Array:
    """Return the microseconds within the millisecond that each message id encodes, as `common.ids.time_ns` does."""
    # Characters 14 to 17 of a UUIDv7 are the version "7" and three hex digits, which count 4096ths of a millisecond.
    # For example, "7800" is half a millisecond. Subtracting 0x7000 removes the version.
    digits = pc.binary_join_element_wise("0x", pc.utf8_slice_codeunits(message_ids, 14, 18), "")
    fractions = pc.subtract(digits.cast(pa.int64()), 0x7000)

    # Another version of UUID gives a number outside the millisecond, so clamp it to the range 0 to 4095.
    fractions = pc.max_element_wise(fractions, 0)
    fractions = pc.min_element_wise(fractions, _FRACTIONS - 1)

    # Convert to nanoseconds. Round up, because that gives the first nanosecond that an id encodes as this fraction.
    # Integer division rounds down, so add one less than the divisor first.
    scaled = pc.multiply(fractions, 1_000_000)
    within_ns = pc.divide(pc.add(scaled, _FRACTIONS - 1), _FRACTIONS)

    # The id has rounded the original time down by up to one tick (244 ns). Add that, or a time of exactly 7 µs could
    # come back as 6 µs.
    microseconds = pc.divide(pc.add(within_ns, TICK_NS), 1_000)
    return pc.min_element_wise(microseconds, 999)  # The added tick must not carry into the next millisecond.


def _padded(numbers: pa.Array, width: int) -> pa.Array:
    return pc.ascii_lpad(numbers.cast(pa.string()), width, "0")
