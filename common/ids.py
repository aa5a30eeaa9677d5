"""Creates and reads message ids. They are UUIDv7 (RFC 9562), so they sort by the time that they contain.

In `01a2d84c-8d28-7690-bdbf-e1dd73d8bdb2`, the first twelve digits are the milliseconds since 1970, and the 7 is the
version. `new_id` uses the current time. `RecordIds` uses the time that a record itself states: there, the three digits
after the 7 are the fraction of the millisecond, and the last 62 bits hold the record's *lateness* (12 bits for the
delay of its arrival) and a counter (50 bits). The functions at the end compute bounds for ranges of ids.
"""

import functools
import hashlib
import secrets
import struct
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from itertools import count, repeat
from operator import add

import uuid_utils

AHEAD_MS = 60_000  # how far the time of an id may be ahead of a clock of another process: clocks differ a little
STEP_BACK_MS = 2_000  # ids keep their order when the clock is set back by this much, as for a leap second
HIGHEST_MS = (1 << 48) - 1  # the highest time that an id can carry
_SECONDS, _MILLISECONDS = [f"{second:02}" for second in range(60)], [f".{ms:03}Z" for ms in range(1_000)]
LAST_TEXT_MS = 253_402_300_799_999  # the last millisecond of the year 9999
_LATE_NS, _MAX_LATENESS = (
    250_000_000,
    4_095,
)  # Lateness counts in steps of 0.25 s, up to this many, which is 17 minutes.
_ARRIVAL_BIT = 1 << 49  # `new_id` sets it, and the counter of `RecordIds` stays below it.
_USUAL_LATENESS = 16  # Most records arrive with less than this lateness.
_FEWEST_BY_DIGIT = 16  # Fewer ids are written faster one by one.
_TEMPLATE = b"tttttttt-tttt-7ttt-eeee-eeeeeeeeeeee "
_TIME_COLUMNS, _END_COLUMNS = ([index for index, byte in enumerate(_TEMPLATE) if byte == char] for char in b"te")


def new_id(clock_ns: Callable[[], int] = time.time_ns) -> str:
    """Return a new id with the current time, as text.

    The ids of one process are strictly increasing, unless the clock is set back by more than STEP_BACK_MS.
    """
    library_id = uuid_utils.uuid7()
    clock_ms = clock_ns() // 1_000_000
    number = library_id.int
    # Set _ARRIVAL_BIT, which tells this id from one with a record's own time. The bit lies within the library's
    # counter, so overwriting it would break the order. Insert it instead, and shift the lower bits down, which loses
    # only the last random bit.
    low_bits = number % (2 * _ARRIVAL_BIT)
    text = str(uuid_utils.UUID(int=number - low_bits + _ARRIVAL_BIT + (low_bits >> 1)))
    if library_id.timestamp <= clock_ms + STEP_BACK_MS:
        return text
    # The clock was set back, but the library stays at the highest time that it has seen, which nodes may refuse as too
    # far ahead. So replace the time, the first 13 characters. Its counter still orders the ids.
    return first_id(clock_ms)[:13] + text[13:]


def consecutive(make_id: Callable[[], str] = new_id) -> Iterator[str]:
    """Yield increasing ids for the messages of a batch. They are cheap to make, and compress to almost nothing.

    A series begins with an id of `make_id`, and counts its last three digits up. These digits are random and below the
    counter that orders the ids of a process, so a series neither meets nor overtakes the next id of `make_id`.
    """
    while True:
        yield (first := make_id())
        yield from map(add, repeat(first[:-3]), _last_digits()[int(first[-3:], 16) + 1 :])


def derived_series(message_id: str) -> Iterator[str]:
    """Yield an id, and then increasing ones of the same time that depend only on it.

    The next ids may be taken, so the series jumps by a distance that is as good as random.
    """
    yield message_id
    distance = 1 << 40 | int.from_bytes(hashlib.sha256(message_id.encode()).digest()[:5])
    yield from (str(uuid.UUID(int=number % (1 << 128))) for number in count(uuid.UUID(message_id).int + distance))


@functools.cache
def _last_digits() -> list[str]:
    return [f"{number:03x}" for number in range(16**3)]


class RecordIds:
    """Makes ids with the times of records. Records of one time sort in the order of their arrival.

    Of the 62 bits after the time, 12 say how late the record arrived, which orders the records of different facades.
    The other 50 are a counter with a random start, which keeps facades apart. Within a batch, it counts only the
    records of one time, so most ids have the same end, which takes almost no space in a segment.
    """

    def __init__(self) -> None:
        self._counter = 0b10 << 62 | secrets.randbits(49)  # with the two bits of the UUID variant
        self._arrival_ns = 0

    def ids_at(self, times_ns: Sequence[int], arrival_ms: int) -> list[str]:
        """Return a new id for each record of a batch, given the records' own times and the batch's time of arrival.

        An id has the record's time, then 12 bits of *lateness* (how long after that time it arrived), and then a 50-bit
        counter. So records with the same time sort in the order of their arrival. All times count from 1970.
        """
        self._arrival_ns = now_ns = max(self._arrival_ns, arrival_ms * 1_000_000)  # the clock may step back
        time_bits = [made_ns * 4_096 // 1_000_000 for made_ns in times_ns]  # in 4,096ths of a millisecond

        # Only records with the same time need different counters, so most get the same one, which compresses well.
        counters = _number_occurrences(time_bits, self._counter)
        self._counter = max(counters) + 1

        def lateness(times_ns: Iterable[int]) -> list[int]:
            """Return how late each record has arrived, in steps of _LATE_NS, shifted into its place in the id."""
            steps = [(now_ns - made_ns) // _LATE_NS for made_ns in times_ns]
            return [(_MAX_LATENESS if late > _MAX_LATENESS else late if late > 0 else 0) << 50 for late in steps]

        of_oldest, of_newest = lateness((min(times_ns), max(times_ns)))
        late_bits = (
            repeat(of_oldest) if of_oldest == of_newest else lateness(times_ns)
        )  # Usually all records are equally late.
        return _format_ids(time_bits, list(map(add, counters, late_bits)))


def with_record_times(message_ids: Sequence[str]) -> set[str]:
    """Return those of one sender's ids that contain the record's own time, and not the time of its arrival.

    Such ids come from `RecordIds`, which leaves _ARRIVAL_BIT clear, while `new_id` sets it. But a log may also have ids
    in which that bit is random. So an id must also look like the work of `RecordIds`: it has a typical lateness, or no
    fraction of a millisecond, or nearly the same counter as an id of another millisecond. Only about one in 400 of the
    random ids passes that.
    """
    # The end of an id is its last 62 bits: 12 of lateness, and 50 of the counter.
    ends = {message_id: uuid.UUID(message_id).int & ((1 << 62) - 1) for message_id in message_ids}
    # The upper 26 of a counter's 50 bits rarely change, so the ids of one `RecordIds` share them.
    counters = {message_id: (end >> 24) & ((1 << 26) - 1) for message_id, end in ends.items()}

    # Count in how many different milliseconds each of those prefixes occurs.
    counters_with_times = {(counter, time_ms(message_id)) for message_id, counter in counters.items()}
    times_by_counter = Counter(counter for counter, _ in counters_with_times)

    def is_of_record(message_id: str) -> bool:
        """Check whether an id lacks the arrival bit, and also looks like one from `RecordIds`."""
        lateness = ends[message_id] >> 50
        is_usual = (
            lateness < _USUAL_LATENESS or lateness == _MAX_LATENESS or message_id[15:18] == "000"
        )  # no fraction of a ms
        return not ends[message_id] & _ARRIVAL_BIT and (is_usual or times_by_counter[counters[message_id]] > 1)

    return set(filter(is_of_record, message_ids))


def _number_occurrences(values: Sequence[int], first: int) -> Sequence[int]:
    """Number the occurrences of each value separately, from `first` on: [7, 7, 9, 7] from 0 gives [0, 1, 0, 2]."""
    next_number = dict.fromkeys(values, first)
    if len(next_number) == len(values):
        return [first] * len(values)
    numbers = []
    for value in values:
        numbers.append(next_number[value])
        next_number[value] += 1
    return numbers


def _format_ids(time_bits: Sequence[int], last_bits: Sequence[int]) -> list[str]:
    """Format many ids as UUID texts, such as `01a2d84c-8d28-7690-bdbf-e1dd73d8bdb2`.

    For each id, `time_bits` has the 15 hex digits around the version digit 7, and `last_bits` has the final 16.
    """
    if len(time_bits) < _FEWEST_BY_DIGIT:
        all_digits = map("%015x%016x".__mod__, zip(time_bits, last_bits, strict=True))
        return [f"{d[:8]}-{d[8:12]}-7{d[12:15]}-{d[15:19]}-{d[19:]}" for d in all_digits]

    # For more ids, it is faster to repeat a template, "tttttttt-tttt-7ttt-eeee-eeeeeeeeeeee ", once for each id. Think
    # of the copies as the rows of a table, which is filled a whole column at a time: first each t, and then each e.
    texts = bytearray(_TEMPLATE * len(time_bits))
    for numbers, columns in ((time_bits, _TIME_COLUMNS), (last_bits, _END_COLUMNS)):
        digits = bytearray(struct.pack(f">{len(numbers)}Q", *numbers).hex(), "ascii")  # 16 hex digits for each number
        first_digit = 16 - len(columns)  # A time has only 15 digits, so its leading zero is skipped.
        for digit, column in enumerate(columns, first_digit):
            texts[column :: len(_TEMPLATE)] = digits[digit::16]
    return texts[:-1].decode().split(" ")


def id_at(made_ns: int, last: int) -> str:
    """Build the id that has the time `made_ns`, in nanoseconds since 1970, and `last` as its last 62 bits.

    The 12 bits after the milliseconds are the fraction of a millisecond (RFC 9562, method 3).
    """
    made_ms, rest_ns = divmod(made_ns, 1_000_000)
    number = (min(made_ms, HIGHEST_MS) << 80) | (0x7 << 76) | ((rest_ns << 12) // 1_000_000 << 64)
    digits = f"{number | (0b10 << 62) | last:032x}"
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


def now_ms() -> int:
    """The current time in milliseconds since 1970, the unit in which ids carry it."""
    return time.time_ns() // 1_000_000


def time_ms(message_id: str) -> int:
    """The creation time of an id, in milliseconds since 1970, from the first 48 bits of the UUIDv7."""
    return int(message_id[:8] + message_id[9:13], 16)


def time_ns(message_id: str) -> int:
    """The time of an id with its fraction of a millisecond: the first nanosecond for which `id_at` makes it."""
    fraction = min(max(int(message_id[14:18], 16) - 0x7000, 0), 0xFFF)  # other versions of UUID keep their order
    return time_ms(message_id) * 1_000_000 - (-fraction * 1_000_000 >> 12)


def time_text(message_id: str) -> str:
    """The creation time of an id as an RFC 3339 text in UTC."""
    return text_of_ms(time_ms(message_id))


def text_of_ms(ms: int) -> str:
    """Milliseconds since 1970 as an RFC 3339 text in UTC; later times become the end of 9999, the last year it has."""
    ms = min(ms, LAST_TEXT_MS)
    return _text_of_minute(ms // 60_000) + _SECONDS[ms // 1_000 % 60] + _MILLISECONDS[ms % 1_000]


@functools.lru_cache(maxsize=2_048)  # The times of a list of errors may lie in any minute of a day.
def _text_of_minute(minute: int) -> str:
    return datetime.fromtimestamp(60 * minute, UTC).isoformat().removesuffix("00+00:00")


def first_id(from_ms: int) -> str:
    """The lowest possible id of the millisecond `from_ms`."""
    stamp = f"{from_ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-0000-0000-000000000000"


def first_id_at(from_ns: int) -> str:
    """The lowest possible id whose `time_ns` is at least `from_ns`."""
    from_ms, fraction = divmod(((from_ns - 1) << 12) // 1_000_000 + 1, 4_096)
    first = first_id(from_ms)
    return f"{first[:14]}7{fraction:03x}{first[18:]}" if fraction else first


def previous(message_id: str) -> str:
    """The id directly below `message_id`; "" if that is the lowest one."""
    number = uuid.UUID(message_id).int
    return str(uuid.UUID(int=number - 1)) if number else ""


def following(message_id: str) -> str:
    """The id directly above `message_id`; "" if that is the highest one."""
    number = uuid.UUID(message_id).int + 1
    return "" if number >> 128 else str(uuid.UUID(int=number))


def around(message_id: str) -> tuple[str, str]:
    """The exclusive bounds of a range that contains only this id."""
    return previous(message_id), following(message_id)


def only_between(after: str, before: str) -> str | None:
    """Return the id between two exclusive bounds if there is room for exactly one, and otherwise None."""
    try:
        message_id = following(after)
        return message_id if around(message_id) == (after, before) else None
    except ValueError:  # A bound need not be an id: "" is below all of them.
        return None


def last_id(until_ms: int) -> str:
    """The highest possible id of the millisecond `until_ms`."""
    stamp = f"{until_ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-ffff-ffff-ffffffffffff"
