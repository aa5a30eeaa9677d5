"""The records that a format makes of a body, and how an arbitrary JSON object becomes such a record.

A LogRecord comes from a shipper, and is repaired if it is invalid. An ExactRecord comes through our own API, and is
stored as it is or refused. A *batch* holds consecutive records as one list (a column) for each attribute,
so that they can be converted without Python code for each. A *row* is an index into these lists.
"""

import enum
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain, groupby, repeat
from operator import attrgetter, itemgetter
from types import MappingProxyType
from typing import Any, NamedTuple, Self, overload

from msgspec import Struct
from msgspec.structs import astuple

from common.errors import RequestError
from common.protocol.search import NAME_CHARACTERS
from facade.ingest.encoding.fields import FEWEST_ROWS, json_of
from facade.ingest.parsing.record_times import ns_of, ns_of_each
from facade.ingest.turns import slices

RECORDS = 200_000  # limit on the records of one request: 20 MiB of short ones
VALUES = 100_000  # limit on the values in one record, which is decoded in one step: up to 20 MB and 50 ms
SHORTEST_BATCH = 6  # Fewer texts are parsed faster one by one. FEWEST_ROWS is that limit for flattening fields.
TOO_MANY_RECORDS = f"the body is over the limit of {RECORDS} records; send smaller batches"
TOO_MANY_VALUES = f"a record is over the limit of {VALUES} values"
KEY = re.compile("[!-~]+")  # visible ASCII
NO_FIELDS: Mapping[str, Any] = MappingProxyType({})
SHIPPERS_TIME_NAMES = ("@timestamp", "timestamp", "date")
LEVEL_NAMES = ("level", "log.level", "levelname", "severity")
_shared = attrgetter("shared")

# The fields that say when a line was written, and to which stream of a container. They are no data by themselves.
_FRAME = re.compile(r"[@_]?(time(stamp)?|date|ts)|_p|logtag", re.IGNORECASE)
_STREAMS = ("stdout", "stderr")
# The fields that only a shipper adds.
_SHIPPERS_MARK = re.compile(
    r"source_type|logtag|tailed_path|input\.type|agent\.(type|ephemeral_id)|log\.(offset|iostream)|@version"
    r"|(log\.file|@metadata|docker|kubernetes|k8s)\..*"
)
# The fields in which shippers say where they have read a line. Programs use many of these names, too.
_ORIGIN = re.compile(
    r"[@_]?((file|log|host|container|service|source|app|input|agent)[._]?(name|path|file|type|tag)"
    r"|(host|container|agent)[._](id|ephemeral_id|hostname|version|ip|mac|architecture|containerized|runtime)"
    r"|(log\.file|host\.os|container\.(image|labels)|ecs)\..*|(docker|kubernetes|k8s)([._].*)?|(?<=@)metadata\..*"
    r"|log\.(offset|iostream|flags)|file|host|container|service|(tailed_)?path"
    r"|offset|source|stream|tags?|p|(?<=@)version|app|job|env(ironment)?|time(stamp)?|date|ts)",
    re.IGNORECASE,
)


class Reading(enum.Enum):
    """What `lines` may do with the text of a record."""

    VERBATIM = enum.auto()  # it is not searched for fields
    KEEP = enum.auto()  # it gives fields, and is stored as it is
    SPLIT = enum.auto()  # also, if it is a JSON object, the text inside it is stored in its place
    DOCKER = enum.auto()  # also, an object without a text is stored compactly, like a line of JSON in a file


class Dated(enum.Enum):
    """Where the time of a record comes from, which decides whether a time inside its line replaces it."""

    GUESSED = enum.auto()  # from the start of the line, or from its neighbours in a file
    SHIPPED = enum.auto()  # it may be when a shipper has read the line
    LOGGED = enum.auto()  # from the application or its runtime, or the user has named it

    @staticmethod
    def by(name: str, members: Mapping[str, Any]) -> "Dated":
        """Whether a shipper or the application wrote the time in the member `name`.

        Beats, Logstash, Vector and Fluent Bit add the listed names, but no level. An object with a level is that of an
        application, whose text may be what a visitor has sent.
        """
        is_shipped = name in SHIPPERS_TIME_NAMES and members.keys().isdisjoint(LEVEL_NAMES)
        return Dated.SHIPPED if is_shipped else Dated.LOGGED


class Push(Struct, gc=False):
    """What a shipper has sent through Loki's API, before any parsing."""

    line: str
    labels: Mapping[str, Any]
    metadata: Mapping[str, Any]


class LogRecord(Struct, gc=False):
    """A record of a shipper. Invalid values are converted or truncated; the record is kept.

    Attributes:
        fields: any JSON values, also nested ones.
        time: a text or a number. If it is unreadable or in the future, it becomes the field `time_field`.
        key: a valid idempotency key, or "".
        shared: further fields, such as labels. They are encoded once for consecutive records with the same object.
        nearby_time: that of its neighbours in a file, which it gets if its line has none.
        has_job_of_line: its field `job`, if it has one, is a member of a JSON line, not a shipper's label.
        push: what its notes must restore, if it comes from Loki's API.
    """

    text: str
    fields: Mapping[str, Any]
    time: object = None
    time_field: str = "time"
    key: str = ""
    shared: Mapping[str, Any] = NO_FIELDS
    reading: Reading = Reading.KEEP
    dated: Dated = Dated.SHIPPED
    nearby_time: object = None
    has_job_of_line: bool = False
    push: Push | None = None


class LineSignature(NamedTuple):
    """How a JSON line that came through Loki's API is written, apart from its values.

    Two lines with the same LineSignature, and whose fields have the same `columns.signature_of`, differ only in their
    values. So `layouts` needs to examine only one of them.

    Attributes:
        text_name, time_name: the names of the members that have not become fields; each may be "".
        separator: what stands between the members.
        end: what follows the object.
        time_type: the Python type of the time's value.
        names: the names of all members.
    """

    text_name: str
    time_name: str
    separator: str
    end: str
    time_type: type
    names: tuple[str, ...]


class DecodedBatch(Struct, gc=False):
    """Consecutive records with the same `shared` fields, as columns of the attributes of LogRecord.

    A batch is converted in one step, so it has at most a few hundred records. A column that is left out has the default
    of its attribute in each row.

    Attributes:
        pushes: empty unless the records come from Loki's API.
        is_read: the fields, the level and the time in each text have been taken already.
        times_ns: the result of `ns`, once it is known.
        encoded: the result of `FieldEncoder.encode`, if it is known and no record needs repair.
        signatures: for each pushed line the items of its LineSignature, followed by items that stand for the names and
            types of its fields. None unless all values but the time are stored as they are, as the text or as fields.
        line_times: the time in each of these lines, unless that is a field.
    """

    texts: list[str]
    fields: list[Mapping[str, Any]]
    times: list[Any]
    time_fields: list[str]
    keys: list[str]
    shared: Mapping[str, Any] = NO_FIELDS
    readings: list[Reading] = []
    dated: list[Dated] = []
    nearby_times: list[Any] = []
    have_job_of_line: list[bool] = []
    pushes: list[Push] = []
    is_read: bool = False
    times_ns: list[int] = []
    encoded: list[str] = []
    signatures: list[tuple[Any, ...] | None] = []
    line_times: list[Any] = []

    def __post_init__(self) -> None:
        count = len(self.texts)
        self.readings = self.readings or [Reading.KEEP] * count
        self.dated = self.dated or [Dated.SHIPPED] * count
        self.nearby_times = self.nearby_times or [None] * count
        self.have_job_of_line = self.have_job_of_line or [False] * count

    @classmethod
    def of(cls, records: list[LogRecord]) -> Self:
        """The batch of records that have the same shared fields."""
        columns: list[Any] = list(map(list, zip(*map(astuple, records), strict=True)))
        batch = cls(*columns)
        batch.shared = records[0].shared
        if not records[0].push:
            batch.pushes = []
        return batch

    def records(self) -> Iterator[LogRecord]:
        first = self.texts, self.fields, self.times, self.time_fields, self.keys
        last = self.readings, self.dated, self.nearby_times, self.have_job_of_line, self.pushes or repeat(None)
        return map(LogRecord, *first, repeat(self.shared), *last)

    def record(self, row: int) -> LogRecord:
        return LogRecord(
            self.texts[row],
            self.fields[row],
            self.times[row],
            self.time_fields[row],
            self.keys[row],
            self.shared,
            self.readings[row],
            self.dated[row],
            self.nearby_times[row],
            self.have_job_of_line[row],
            self.pushes[row] if self.pushes else None,
        )

    def put(self, row: int, record: LogRecord) -> None:
        """Take what reading has changed in a record."""
        self.texts[row] = record.text
        self.fields[row] = record.fields
        self.time_fields[row] = record.time_field
        self.dated[row] = record.dated
        if record.time is not self.times[row]:
            self.times[row] = record.time
            if self.times_ns:
                self.times_ns[row] = ns_of(record.time)

    def ns(self) -> list[int]:
        """`ns_of` each time."""
        self.times_ns = self.times_ns or ns_of_each(self.times)
        return self.times_ns

    def between(self, start: int, end: int) -> "DecodedBatch":
        """The records from index `start` to before `end`."""
        if end - start >= len(self.texts) and not start:
            return self
        columns: list[Any] = [column[start:end] if type(column) is list else column for column in astuple(self)]
        return DecodedBatch(*columns)


class ExactRecord(Struct, gc=False):
    """A validated message, with its fields as JSON. It is stored unchanged or refused."""

    text: str
    fields: str = ""
    key: str = ""


class ExactBatch(Struct, gc=False):
    """Consecutive validated messages, as a column for each attribute of ExactRecord."""

    texts: list[str]
    fields: list[str]
    keys: list[str]


# An error rejects only its record; None is a blank line.
Item = LogRecord | DecodedBatch | ExactRecord | ExactBatch | RequestError | None


@dataclass(frozen=True, slots=True)
class MemberNames:
    """Where the records of a shipper have their text, time and key; all other members become fields.

    Attributes:
        msg_field: the member with the text; a name with dots may refer to a nested member.
        time_field, key_field: the members with the time and with an idempotency key; "" for none.
    """

    msg_field: str
    time_field: str = ""
    key_field: str = ""


def records_of(values: list[Any], member_names: MemberNames, key_characters: int) -> Iterator[Item]:
    """The records of decoded JSON values, which are modified.

    The result is that of `record_of` for each value. But consecutive objects that have a text, and a valid key if one
    is expected, are converted together, and yielded as one batch if they are many.
    """
    msg_field = member_names.msg_field
    time_field = member_names.time_field
    key_field = member_names.key_field

    def has_text(value: object) -> bool:
        return type(value) is dict and type(text := value.get(msg_field)) is str and bool(text.strip())

    try:  # the same test for all values at once, which spares most bodies a call for each
        all_have_text = all(map(str.strip, map(itemgetter(msg_field), values)))
    except (KeyError, TypeError):
        all_have_text = False
    groups = [(True, values)] if all_have_text else groupby(values, has_text)

    for have_text, group in groups:
        objects = list(group)
        keys = None
        if have_text and "." not in time_field:  # only `record_of` finds a nested member
            keys = _keys_in(objects, member_names, key_characters)
        if keys is None:
            yield from map(record_of, objects, repeat(member_names), repeat(key_characters))
            continue

        # What remains of each object after these members are removed is the record's fields.
        count = len(objects)
        texts = lines_of([members.pop(msg_field) for members in objects])
        times = [members.pop(time_field, None) for members in objects] if time_field else [None] * count
        if key_field:
            for members in objects:
                del members[key_field]
        if count < FEWEST_ROWS:  # too few for a batch; `gathered` joins them with the single records around them
            yield from map(LogRecord, texts, objects, times, repeat(time_field), keys)
        else:
            yield DecodedBatch(texts, objects, times, [time_field] * count, keys)


@overload
def gathered(items: Iterable[LogRecord | DecodedBatch]) -> Iterator[DecodedBatch]: ...
@overload
def gathered(items: Iterable[Item]) -> Iterator[Item]: ...
def gathered(items: Iterable[Item]) -> Iterator[Item]:
    """The same items, but neighbouring single records and short batches are joined into longer batches."""
    for is_short, neighbours in groupby(items, _is_short):
        if not is_short:
            yield from neighbours
            continue
        for records in slices(chain.from_iterable(map(_records_in, neighbours))):
            if any(map(_shared, records)):
                yield from (DecodedBatch.of([*same]) for _, same in groupby(records, lambda record: id(record.shared)))
            else:
                yield DecodedBatch.of(records)


def _is_short(item: object) -> bool:
    return type(item) is LogRecord or (type(item) is DecodedBatch and len(item.texts) < FEWEST_ROWS and not item.shared)


def _records_in(item: Any) -> Iterable[LogRecord]:
    return [item] if type(item) is LogRecord else item.records()


def are_keys(values: list[Any], key_characters: int) -> bool:
    """True if each of at least one value is a valid idempotency key."""
    try:
        return bool(KEY.fullmatch("".join(values))) and all(values) and max(map(len, values)) <= key_characters
    except TypeError:
        return False


def _keys_in(objects: list[dict[str, Any]], member_names: MemberNames, key_characters: int) -> list[str] | None:
    """The idempotency key of each object, or "" for each if no `key_field` is named.

    Returns None unless all keys are valid texts, in a member that is neither the text nor the time.
    """
    name = member_names.key_field
    if not name:
        return [""] * len(objects)
    if name in (member_names.msg_field, member_names.time_field):
        return None
    keys: list[Any] = [members.get(name) for members in objects]
    return keys if are_keys(keys, key_characters) else None


def record_of(
    value: object, member_names: MemberNames, key_characters: int = 255, *, may_be_shipped: bool = True
) -> LogRecord | RequestError | None:
    """The record of a decoded JSON object. One without a text has its whole JSON as its text.

    Returns None for a blank line, and an error for a value that is no object. An error as the value is passed on.
    """
    if not isinstance(value, dict):
        if isinstance(value, RequestError):
            return value
        return RequestError(f"a record must be a JSON object, not {json_type(value)}")
    fields = value.copy()
    text = pop_member(fields, member_names.msg_field)
    time = pop_member(fields, member_names.time_field) if member_names.time_field else None
    key = ""
    if member_names.key_field:
        without_key = fields.copy()  # an invalid key stays a field
        given = pop_member(without_key, member_names.key_field)
        if isinstance(given, (str, int)):
            given = str(given)
            if len(given) <= key_characters and KEY.fullmatch(given):
                key = given
                fields = without_key
    if is_blank(text, fields, member_names.msg_field, may_be_shipped=may_be_shipped):
        return None
    line = "" if text is None else line_of(text)
    return LogRecord(line or json_of(value), fields, time, member_names.time_field, key)


def is_blank(text: object, fields: Mapping[str, object], text_name: str = "", *, may_be_shipped: bool = True) -> bool:
    """True for a blank line of a log. An event without a text is not blank if it has data of its own.

    Fields such as `host` are the line's own, unless the record shows that a shipper has made it. Docker and Fluent Bit
    call the text `log`, and other shippers add a field of their own. None calls the text `msg`.
    """
    if not isinstance(text, str) or (text and not text.isspace()):
        return False
    names = []
    objects = [("", fields)]  # each with the prefix of its dotted names; the loop appends the nested ones
    for prefix, members in objects:
        for name, value in members.items():
            if type(value) is dict and len(prefix) < NAME_CHARACTERS:
                objects.append((f"{prefix}{name[:NAME_CHARACTERS]}.", value))
            elif value not in (None, "") and not (name == "stream" and value in _STREAMS):
                if not _ORIGIN.fullmatch(prefix + name):
                    return False
                names.append(prefix + name)
    if all(map(_FRAME.fullmatch, names)):
        return True
    if not may_be_shipped or text_name == "msg":
        return False
    return text_name == "log" or any(map(_SHIPPERS_MARK.fullmatch, names))


def line_of(text: object) -> str:
    """A text without its final newline, or the JSON of any other value."""
    return text.removesuffix("\n").removesuffix("\r") if isinstance(text, str) else json_of(text)


def lines_of(texts: list[str]) -> list[str]:
    """`line_of` each text. If no text has a line break, it returns the same list, and callers test for that."""
    joined = "".join(texts)
    return [text.removesuffix("\n").removesuffix("\r") for text in texts] if "\n" in joined or "\r" in joined else texts


def json_type(value: object) -> str:
    """The type of a JSON value, for an error message."""
    names = {dict: "an object", list: "an array", str: "a string", bool: "a boolean", type(None): "null"}
    return names.get(type(value), "a number")


def pop_member(members: dict[str, Any], name: str) -> Any:
    """Remove and return a member, or None. A name like `a.b` may also refer to a member of a nested object.

    That object is then replaced by a copy, so that a shallow copy of `members` is enough to keep the original intact.
    """
    if name in members or "." not in name:
        return members.pop(name, None)
    for dot in re.finditer(r"\.", name):  # names may have dots themselves, so each dot is tried as the separator
        outer_name = name[: dot.start()]
        if isinstance(members.get(outer_name), dict):
            nested = members[outer_name].copy()
            value = pop_member(nested, name[dot.end() :])
            if value is not None:
                members[outer_name] = nested
                return value
    return None
