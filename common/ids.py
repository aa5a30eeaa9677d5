"""Message ids: UUIDv7 (RFC 9562), which sort by the time of their creation."""

import functools
import secrets
import time
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime

import uuid_utils

AHEAD_MS = 60_000  # how far the time of an id may be ahead of a clock of another process: clocks differ a little
HIGHEST_MS = (1 << 48) - 1  # the highest time that an id can carry
_LAST_MS = 253_402_300_799_999  # the last millisecond of the year 9999
_LATE_MS, _LATEST = 250, 4_095  # the unit of lateness in `RecordIds`; over 17 minutes count as 17
_THREE_DIGITS = [f"{number:03x}" for number in range(16**3)]


def new_id() -> str:
    """A new id in canonical text form; the ids of one process are strictly increasing, also within a millisecond."""
    return str(uuid_utils.uuid7())


def consecutive(make_id: Callable[[], str] = new_id) -> Iterator[str]:
    """Increasing ids for the messages of a batch. They are cheap to make, and compress to almost nothing.

    Each run begins with an id of `make_id`, and counts its last three digits up. These digits are random and below the
    counter that orders the ids of a process, so a run neither meets nor overtakes the next id of `make_id`.
    """
    while True:
        yield (first := make_id())
        yield from map(first[:-3].__add__, _THREE_DIGITS[int(first[-3:], 16) + 1 :])


class RecordIds:
    """Makes ids with the times of records. Records of one time sort in the order of their arrival.

    Of the 62 bits after the time, 12 say how late the record arrived, which orders the records of different facades.
    The other 50 are a counter with a random start, which keeps facades apart and compresses well.
    """

    def __init__(self) -> None:
        self._run, self._count = secrets.randbits(37), 0  # the counter: its first 38 bits, and its last 12
        self._arrival_ms = 0
        self._period = self._late = -1  # for which the digits in `_start` and `_middle` are valid
        self._start = self._middle = ""

    def id_at(self, made_ns: int, arrival_ms: int) -> str:
        """A new id for a record that was made and has arrived at these times since 1970."""
        if arrival_ms > self._arrival_ms:  # noqa: PLR1730 (`max` is slower); a clock that steps back must not reorder
            self._arrival_ms = arrival_ms
        made_ms = made_ns // 1_000_000
        late = (self._arrival_ms - made_ms) // _LATE_MS
        late = _LATEST if late > _LATEST else late if late > 0 else 0
        self._count = count = (self._count + 1) & 0xFFF
        if not count or late != self._late or made_ms >> 12 != self._period:  # else only nine digits change
            self._run, self._late, self._period = self._run + (not count), late, made_ms >> 12
            template = id_at(made_ns, late << 50 | self._run << 12)
            self._start, self._middle = template[:10], template[18:33]
        digits, fraction = _THREE_DIGITS, made_ns % 1_000_000 * 4_096 // 1_000_000
        return f"{self._start}{digits[made_ms & 0xFFF]}-7{digits[fraction]}{self._middle}{digits[count]}"


def id_at(made_ns: int, last: int) -> str:
    """The id with a time in nanoseconds since 1970, and these last 62 bits.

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


def time_text(message_id: str) -> str:
    """The creation time of an id as an RFC 3339 text in UTC."""
    return text_of_ms(time_ms(message_id))


def text_of_ms(ms: int) -> str:
    """Milliseconds since 1970 as an RFC 3339 text in UTC; later times become the end of 9999, the last year it has."""
    second, rest_ms = divmod(min(ms, _LAST_MS), 1_000)
    return f"{_text_of_second(second)}.{rest_ms:03}Z"


@functools.lru_cache(maxsize=256)  # the messages of a page were made in a few seconds, as a rule
def _text_of_second(second: int) -> str:
    return datetime.fromtimestamp(second, UTC).isoformat().removesuffix("+00:00")


def first_id(from_ms: int) -> str:
    """The lowest possible id of the millisecond `from_ms`."""
    stamp = f"{from_ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-0000-0000-000000000000"


def previous(message_id: str) -> str:
    """The id directly below `message_id`; "" if that is the lowest one."""
    number = uuid.UUID(message_id).int
    return str(uuid.UUID(int=number - 1)) if number else ""


def last_id(until_ms: int) -> str:
    """The highest possible id of the millisecond `until_ms`."""
    stamp = f"{until_ms:012x}"
    return f"{stamp[:8]}-{stamp[8:]}-ffff-ffff-ffffffffffff"
