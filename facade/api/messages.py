"""Makes messages of what clients post: checks it, or makes it fit, and gives each message its id."""

import hashlib
import json
import math
import random
import re
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC
from typing import Any

from common import ids, times
from common.config import Limits
from common.errors import InvalidMessageError, RequestError, TooLargeError
from common.protocol.content import Message, canonical, text_bytes
from common.protocol.search import NAME_CHARACTERS

_KEY = re.compile("[!-~]+")  # visible ASCII
DAY_MS = 86_400_000
MARGIN_MS = 60_000  # before the end of retention: a message that old could be removed before it is confirmed
EARLIEST_S = 100_000_000  # 1973; a smaller number is rather an uptime, a count of days, or a date such as 20261124
FUTURE_MS = ids.AHEAD_MS // 2  # that the time of a record may be ahead: nodes whose clocks are a bit behind take it

# Fields that say what did not fit into a record: the names of shortened texts, and the number of left out fields.
CUT, DROPPED = "threefold.cut", "threefold.dropped"
NOTES_BYTES = 160  # of JSON for both
TOO_DEEP = "nested too deeply"  # replaces such a value
SHORTEST_BYTES = 16  # to which a text is cut; then fields are left out


class MessageMaker:
    """Makes messages.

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
        self._record_ids = RecordIds(now_ms)

    def of_text(self, text: str, fields: str = "", key: str = "") -> Message:
        """A message with this text; raises RequestError if it is empty, TooLargeError if it is too long."""
        if not text:
            raise RequestError("No message provided")
        if (length := _utf_8_bytes(text, "msg")) > self.limits.message_bytes:
            raise TooLargeError(f"msg has {length} bytes of UTF-8, over the limit of {self.limits.message_bytes}")
        return Message(self._new_id(), text, fields, key)

    def of_object(self, value: object, *, is_legacy: bool = False) -> Message:
        """The message of a JSON object with `msg`, and perhaps `fields` and `key`; other members become fields, too.

        Args:
            value: the decoded JSON.
            is_legacy: it is from a client of `/facade`, for which every member but `msg` is a field like any other.

        Raises:
            RequestError: a part is not valid, or (TooLargeError) exceeds its limit.
        """
        if not isinstance(value, dict):
            raise RequestError(f"the body must be a JSON object, not {json_type(value)}")
        members: dict[str, Any] = dict(value)
        if "msg" not in members:
            hint = "" if is_legacy else ': the text belongs in `msg`, such as {"msg":"disk full"}'
            raise RequestError(f"No message provided{hint}")  # clients of /facade compare this text
        if not isinstance(text := members.pop("msg"), str):
            raise RequestError(f"msg must be a JSON string, not {json_type(text)}")
        key, fitted = "", ""
        fields: dict[str, Any] = {}
        if not is_legacy and "key" in members:
            if not isinstance(key := members.pop("key"), str):
                raise RequestError(f"key must be a JSON string, not {json_type(key)}")
            key = checked_key(key, self.limits, "key")
        if not is_legacy and (fields := members.pop("fields", None) or {}):
            if not isinstance(fields, dict):
                raise RequestError(f"fields must be a JSON object, not {json_type(fields)}")
            fitted = checked_fields(fields, self.limits)
        if members:
            others = {name: value for name, value in members.items() if name not in fields}
            _, fitted = fitting("", fields | others, self.limits)
        return self.of_text(text, fitted, key)

    def of_record(self, text: str, fields: Mapping[str, object], made: object = None, time_field: str = "") -> Message:
        """The message of a record that a program has written, and nobody can mend: what does not fit is made to fit.

        Args:
            text: the text of the record.
            fields: what else it has, see `fitting`.
            made: its time as a text or a number. If it cannot be read, or is in the future, the message has the time at
                which it came, and `made` becomes a field.
            time_field: the name of that field.

        Raises:
            RequestError: the record is older than messages are kept.
        """
        made_ns = _ns_of(made)
        if made_ns is None or made_ns // 1_000_000 > self._now_ms() + FUTURE_MS:
            fields, made_ns = {time_field or "time": made, **fields}, 0
        text, fitted = fitting(text, fields, self.limits)
        if not made_ns:
            return Message(self._new_id(), text, fitted)
        if self._retention_ms and made_ns // 1_000_000 < self._now_ms() - self._retention_ms + MARGIN_MS:
            raise RequestError(f"the record is older than the {self._retention_ms / DAY_MS:g} days of retention")
        return Message(self._record_ids.id_at(made_ns), text, fitted)

    def with_key(self, message: Message, header: str | None, client: str) -> Message:
        """The message with the key in its request's `Idempotency-Key`, if there is one, as nodes know keys.

        Args:
            message: the message, perhaps with a key of its own.
            header: the header, with or without the quotes of the IETF draft.
            client: the name of the client's token; "" without tokens. Keys of two clients are different keys.

        Raises:
            RequestError: the key is not valid, or not the one in the message.
        """
        key = message.key
        if header is not None:
            quoted = len(header) > 1 and header[0] == header[-1] == '"'
            key = checked_key(header[1:-1] if quoted else header, self.limits, "Idempotency-Key")
            if message.key and message.key != key:
                raise RequestError("Idempotency-Key and the key in the message differ; give one of them")
        if not key:
            return message
        return message._replace(key=hashlib.sha256(f"{client}\0{key}".encode()).hexdigest() if client else key)

    def key_of_record(self, value: object) -> str:
        """The idempotency key in a record; "" if the value cannot be one."""
        key = str(value) if isinstance(value, int) else value
        is_key = isinstance(key, str) and len(key) <= self.limits.key_characters and _KEY.fullmatch(key)
        return str(key) if is_key else ""


class RecordIds:
    """Makes ids with the times of records. Records of one time sort in the order in which they came.

    Behind the time an id has 62 bits: 12 say how late the record came, so that also the records of two facades keep
    their order, and the other 50 are random for the first record of a time, and grow by random steps for the next ones.
    """

    LATE_MS, LATEST = 250, 4_095  # the unit in which lateness is counted; what is later than 17 minutes counts as that
    STEP_BITS = 25  # a step of so many bits leaves room for 30 million records of one time
    TIMES = 65_536  # limit on the times that are remembered

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._last: OrderedDict[int, int] = OrderedDict()

    def id_at(self, made_ns: int) -> str:
        """A new id with a time in nanoseconds since 1970."""
        late = min(max(self._now_ms() - made_ns // 1_000_000, 0) // self.LATE_MS, self.LATEST)
        following = self._last.pop(made_ns, 0) + 1 + random.getrandbits(self.STEP_BITS)
        self._last[made_ns] = last = max(following, late << 50 | random.getrandbits(49))
        if len(self._last) > self.TIMES:
            self._last.popitem(last=False)
        return ids.id_at(made_ns, last)


def each_message(
    values: Iterable[Any], read: Callable[[Any], Message | None]
) -> Iterator[Message | RequestError | None]:
    """What `read` makes of each value, or the error of a value that is not valid, so that it costs no other one."""
    for value in values:
        try:
            yield value if isinstance(value, RequestError) else read(value)
        except RequestError as error:
            yield error


def checked_key(key: str, limits: Limits, name: str) -> str:
    """The same idempotency key, after checking that it is visible ASCII; the error refers to it as `name`."""
    if len(key) > limits.key_characters or not _KEY.fullmatch(key):
        raise RequestError(f"{name} must be 1 to {limits.key_characters} visible ASCII characters, such as order-7")
    return key


def checked_fields(fields: Mapping[str, object], limits: Limits) -> str:
    """Fields as compact JSON, "" if there are none.

    Raises:
        RequestError: a name or a value is not valid, or (TooLargeError) there are too many.
    """
    if len(fields) > limits.fields:
        raise TooLargeError(f"fields has {len(fields)} members, over the limit of {limits.fields}")
    for name, value in fields.items():
        if not 1 <= len(name) <= NAME_CHARACTERS:
            raise RequestError(f"the name of a field has 1 to {NAME_CHARACTERS} characters, not {len(name)}")
        if not isinstance(value, str | int | float):
            raise RequestError(f"the field {name[:40]!r} must be text, a number or a boolean, not {json_type(value)}")
        if isinstance(value, float) and not math.isfinite(value):
            raise RequestError(f"the field {name[:40]!r} is not a finite number")
    text = canonical(fields) if fields else ""
    if (length := _utf_8_bytes(text, "fields")) > limits.fields_bytes:
        raise TooLargeError(f"fields has {length} bytes of JSON, over the limit of {limits.fields_bytes}")
    return text


def fitting(text: str, members: Mapping[str, object], limits: Limits) -> tuple[str, str]:
    """A text and fields that fit the limits, the fields as compact JSON.

    Members of nested objects become fields with names such as `kubernetes.pod`, lists become JSON text, and null is
    left out. What is too long is cut, and fields over the limits are left out; the fields CUT and DROPPED say so.
    """
    whole = as_unicode(text)
    text = _cut(whole, limits.message_bytes)
    cut = ["msg"] if text != whole else []
    fields, dropped = _flat(members, limits.fields)
    fitted = canonical(fields) if fields else ""
    if not cut and not dropped and len(fitted.encode()) <= limits.fields_bytes:
        return text, fitted
    while len(fields) > max(limits.fields - 2, 0):  # two are CUT and DROPPED
        fields.popitem()
        dropped += 1
    cut += _shorten(fields, limits.fields_bytes - NOTES_BYTES)
    while fields and len(canonical(fields).encode()) > limits.fields_bytes - NOTES_BYTES:
        fields.popitem()
        dropped += 1
    if cut:
        fields[CUT] = _cut(",".join(cut), NOTES_BYTES // 3)
    if dropped:
        fields[DROPPED] = dropped
    fitted = canonical(fields)
    return text, fitted if len(fitted.encode()) <= limits.fields_bytes else ""


def as_unicode(text: str) -> str:
    """The text with a replacement character for each half of a surrogate pair, which UTF-8 cannot encode."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    return text


def json_type(value: object) -> str:
    """What a JSON value is, for an error."""
    names = {dict: "an object", list: "an array", str: "a string", bool: "a boolean", type(None): "null"}
    return names.get(type(value), "a number")


def _flat(members: Mapping[str, object], most: int) -> tuple[dict[str, str | int | float], int]:
    """The first fields of a record, and the number of the others. Not recursive."""
    fields: dict[str, str | int | float] = {}
    dropped = 0
    waiting = [("", name, value) for name, value in members.items()][::-1]
    while waiting:
        prefix, own, value = waiting.pop()
        name = full = as_unicode((prefix + own)[:NAME_CHARACTERS]) or "unnamed"
        if isinstance(value, dict):
            waiting.extend([(f"{name}.", inner, one) for inner, one in value.items()][::-1])
        elif value is not None and len(fields) >= most:
            dropped += 1
        elif value is not None:
            number = 2
            while name in fields:  # {"a.b": 1, "a": {"b": 2}}, or names that were cut
                name, number = f"{full[: NAME_CHARACTERS - 4]}_{number}", number + 1
            fields[name] = _scalar(value)
    return fields, dropped


def _scalar(value: object) -> str | int | float:
    """The value of a field; what is neither text nor number becomes its JSON, as far as it has one."""
    if isinstance(value, str):
        return as_unicode(value)
    if isinstance(value, int) or (isinstance(value, float) and math.isfinite(value)):
        return value
    try:
        return as_unicode(json.dumps(value, ensure_ascii=False, separators=(",", ":")))  # also NaN and Infinity
    except RecursionError:
        return TOO_DEEP


def _shorten(fields: dict[str, str | int | float], limit_bytes: int) -> list[str]:
    """Cut the longest texts until all fields fit as JSON, or none is longer than SHORTEST_BYTES; return their names."""
    sizes = {name: len(canonical(value).encode()) for name, value in fields.items() if isinstance(value, str)}
    room = limit_bytes - len(canonical(fields).encode()) + sum(sizes.values())
    for place, (_, size) in enumerate(ordered := sorted(sizes.items(), key=lambda one: one[1])):
        share = max(room // (len(ordered) - place), SHORTEST_BYTES)
        if size > share:
            cut = [name for name, _ in ordered[place:]]
            for name in cut:
                fields[name] = _cut(str(fields[name]), share - 2, lambda text: len(canonical(text).encode()) - 2)
            return cut
        room -= size
    return []


def _cut(text: str, most: int, length: Callable[[str], int] = lambda text: len(text.encode())) -> str:
    """The longest begin of a text, or nearly so, whose length is at most `most`."""
    text = text[: most + 1]
    while (size := length(text)) > most:
        text = text[: min(len(text) * most // size, len(text) - 1)]
    return text


def _ns_of(made: object) -> int | None:
    """Nanoseconds since 1970, in UTC unless the time has an offset; 0 for no time, None for what is not one."""
    if made in (None, "", 0):
        return 0
    try:
        if isinstance(made, int | float) and EARLIEST_S <= made < times.SINCE_S:
            return round(made * 1_000_000) * 1_000
        if isinstance(made, str):
            return max(times.ns_of_text(made, UTC), 0)
        if isinstance(made, int | float) and not isinstance(made, bool):
            return times.ns_of_number(made)
    except (ValueError, OverflowError):
        pass
    return None


def _utf_8_bytes(text: str, name: str) -> int:
    try:
        return text_bytes(text, name)
    except InvalidMessageError as error:
        raise RequestError(str(error)) from error
