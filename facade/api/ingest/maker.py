"""Turns the records of any format into messages: gives each its id and its key, and encodes its fields."""

import hashlib
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from common import ids, times
from common.config import Limits
from common.errors import RequestError
from common.protocol.content import Message
from facade.api.ingest.fields import FieldEncoder
from facade.api.ingest.records import NO_FIELDS, ExactRecord, LogRecord

DAY_MS = 86_400_000
MARGIN_MS = 60_000  # before the end of retention: a message that old could be removed before it is confirmed
EARLIEST_S = 100_000_000  # 1973; a smaller number is rather an uptime, a count of days, or a date such as 20261124
FUTURE_MS = ids.AHEAD_MS // 2  # how far a record may be ahead, so that nodes whose clocks are a bit behind accept it

_NANOSECONDS = re.compile(r".{20}[0-9]{6}([0-9]{1,3})")  # which `datetime` drops
_fromisoformat = datetime.fromisoformat
_new = tuple.__new__  # makes a Message in half the time of its constructor

Convert = Callable[[LogRecord | ExactRecord], Message | RequestError]


class MessageMaker:
    """Makes the messages of a facade.

    Args:
        limits: the limits on their parts.
        new_id: makes ids, which sort by the time at which they were made.
        retention_days: days after which nodes remove messages; 0: never.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        limits: Limits | None = None,
        *,
        new_id: Callable[[], str] = ids.new_id,
        retention_days: float = 0.0,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self.limits = limits or Limits()
        self._new_id = new_id
        self._retention_ms = int(retention_days * DAY_MS)
        self._now_ms = now_ms
        self._record_ids = ids.RecordIds()
        self._encoder = FieldEncoder(self.limits)

    def converter(self, client: str = "", defaults: Mapping[str, Any] = NO_FIELDS) -> Convert:
        """A function that converts the records of one request, and returns an error for one older than retention.

        Args:
            client: the name of the client's token, or "". Each token has its own idempotency keys.
            defaults: fields for the records that lack them.
        """
        new_ids = ids.consecutive(self._new_id)
        shared, encoder = NO_FIELDS, FieldEncoder(self.limits, defaults) if defaults else self._encoder

        def convert(record: LogRecord | ExactRecord) -> Message | RequestError:
            nonlocal shared, encoder
            key = record.key
            if key and client:
                key = hashlib.sha256(f"{client}\0{key}".encode()).hexdigest()
            if type(record) is not LogRecord:
                return _new(Message, (next(new_ids), record.text, record.fields, key, ""))
            if record.shared is not shared:
                shared, encoder = record.shared, FieldEncoder(self.limits, {**defaults, **record.shared})
            fields, time_ns, now_ms = record.fields, _ns_of(record.time), self._now_ms()
            if time_ns is None or (age_ms := now_ms - time_ns // 1_000_000) < -FUTURE_MS:
                fields, time_ns = {record.time_field or "time": record.time, **fields}, 0
            elif time_ns and self._retention_ms and age_ms > self._retention_ms - MARGIN_MS:
                return RequestError(f"the record is older than the {self._retention_ms / DAY_MS:g} days of retention")
            text, encoded = encoder.encode(record.text, fields)
            message_id = self._record_ids.id_at(time_ns, now_ms) if time_ns else next(new_ids)
            return _new(Message, (message_id, text, encoded, key, ""))

        return convert


def _ns_of(time: object) -> int | None:
    """Nanoseconds since 1970, in UTC unless the time has an offset; 0 for no time, None for an unreadable one."""
    if type(time) is str and time[4:17:3] in ("--T::", "-- ::"):  # a shortcut for RFC 3339, which most shippers send
        try:
            moment = _fromisoformat(time)
            time_ns = int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1e6 + 0.5) * 1_000
        except ValueError:
            pass
        else:
            if time[26:27].isdigit() and (rest := _NANOSECONDS.match(time)):
                time_ns += int(rest[1].ljust(3, "0"))
            return time_ns if time_ns > 0 else 0
    try:
        if time and isinstance(time, str):
            return max(times.ns_of_text(time, UTC), 0)
        if time in (None, "", 0):
            return 0
        if isinstance(time, (int, float)):
            return round(time * 1_000_000) * 1_000 if EARLIEST_S <= time < times.SINCE_S else times.ns_of_number(time)
    except (ValueError, OverflowError):
        pass
    return None
