"""Defines the records that protocols decode from a request, and converts a shipper's JSON objects to such records.

A LogRecord comes from a log shipper, and is repaired if it is invalid or too large. An ExactRecord comes through our
own API, and is either stored as it is or refused. A *batch* holds consecutive records as one list (a column) for each
attribute, so that they can be converted without a Python loop. A *row* is an index into these lists. A *member* is a
name with its value in a JSON object.
"""

import enum
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby, repeat
from operator import attrgetter, itemgetter
from types import MappingProxyType
from typing import Any, Self, TypeVar, overload

from msgspec import Struct
from msgspec.structs import astuple

from common.errors import RequestError
from common.protocol.log_message import NAME_CHARACTERS
from facade.ingest.cooperative_yielding import slices
from facade.ingest.encoding.fields import FEWEST_ROWS, json_of
from facade.ingest.parsing.record_times import ns_of, ns_of_each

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

# The fields that say when a line was written, and to which stream of a container. They are not data by themselves.
_TIME_OR_TAG_FIELD = re.compile(r"[@_]?(time(stamp)?|date|ts)|_p|logtag", re.IGNORECASE)
_STREAMS = ("stdout", "stderr")
# The fields that only a shipper adds.
_SHIPPER_FIELD = re.compile(
    r"source_type|logtag|tailed_path|input\.type|agent\.(type|ephemeral_id)|log\.(offset|iostream)|@version"
    r"|(log\.file|@metadata|docker|kubernetes|k8s)\..*"
)
# The fields in which shippers say where they have read a line. Programs use many of these names, too.
_ORIGIN_FIELD = re.compile(
    r"[@_]?((file|log|host|container|service|source|app|input|agent)[._]?(name|path|file|type|tag)"
    r"|(host|container|agent)[._](id|ephemeral_id|hostname|version|ip|mac|architecture|containerized|runtime)"
    r"|(log\.file|host\.os|container\.(image|labels)|ecs)\..*|(docker|kubernetes|k8s)([._].*)?|(?<=@)metadata\..*"
    r"|log\.(offset|iostream|flags)|file|host|container|service|(tailed_)?path"
    r"|offset|source|stream|tags?|p|(?<=@)version|app|job|env(ironment)?|time(stamp)?|date|ts)",
    re.IGNORECASE,
)


class Reading(enum.Enum):
    """What `record_text_parser` may do with the text of a record."""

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


class LogRecord(Struct, gc=False):
    """A record of a shipper. Invalid values are converted or truncated; the record is kept.

    Attributes:
        fields: any JSON values, also nested ones.
        time: a text or a number. If it is unreadable or in the future, it becomes the field `time_field`.
        key: a valid idempotency key, or "".
        shared: further fields, such as labels. They are encoded once for consecutive records with the same object.
        nearby_time: that of its neighbours in a file, which it gets if its line has none.
        has_job_of_line: its field `job`, if it has one, is a member of a JSON line, not a shipper's label.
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

    def join(self, entry: str) -> None:
        """Replace its line by an entry of several lines, of which it is the first."""
        self.text = entry

    def original(self) -> tuple[str, Mapping[str, Any]] | None:
        """The line and the metadata as they were sent, if a subclass keeps them. The masks must cover them too."""
        return None

    def with_original(self, _line: str, _metadata: Mapping[str, Any], /) -> Self:
        """Return the record with another `original`, whose labels are the record's present shared fields."""
        return self


class DecodedBatch(Struct, gc=False):
    """Consecutive records with the same `shared` fields, as columns of the attributes of LogRecord.

    A batch is converted in one step, so it has at most a few hundred records. A column that is left out has the default
    of its attribute in each row.

    Attributes:
        times_ns: the result of `ns`, once it is known.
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
    times_ns: list[int] = []

    def __post_init__(self) -> None:
        """Fill each column that was left out with the default of its attribute in LogRecord."""
        count = len(self.texts)
        self.readings = self.readings or [Reading.KEEP] * count
        self.dated = self.dated or [Dated.SHIPPED] * count
        self.nearby_times = self.nearby_times or [None] * count
        self.have_job_of_line = self.have_job_of_line or [False] * count

    @classmethod
    def of(cls, records: Sequence[LogRecord]) -> Self:
        """The batch of records that have the same shared fields."""
        columns: list[Any] = list(map(list, zip(*map(astuple, records), strict=True)))
        batch = cls(*columns[: len(LogRecord.__struct_fields__)])
        batch.shared = records[0].shared
        return batch

    def records(self) -> Iterator[LogRecord]:
        return map(LogRecord, *self._columns())

    def originals(self) -> Iterable[list[str]]:
        """The columns of `LogRecord.original`: the lines, and the metadata as JSON or "". Most batches have none."""
        return ()

    def _columns(self) -> tuple[Iterable[Any], ...]:
        """A column for each attribute of LogRecord, in their order."""
        first = self.texts, self.fields, self.times, self.time_fields, self.keys
        last = self.readings, self.dated, self.nearby_times, self.have_job_of_line
        return (*first, repeat(self.shared), *last)

    def record(self, row: int) -> LogRecord:
        """Build a LogRecord from one row. It is a copy, so changes to its attributes must be written back by `put`."""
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
        )

    def put(self, row: int, record: LogRecord) -> None:
        """Write the attributes that parsing may have changed in `record` back into a row of the batch."""
        self.texts[row] = record.text
        self.fields[row] = record.fields
        self.time_fields[row] = record.time_field
        self.dated[row] = record.dated

        # `times_ns` caches the parsed times, so it must follow a changed one.
        if record.time is not self.times[row]:
            self.times[row] = record.time
            if self.times_ns:
                self.times_ns[row] = ns_of(record.time)

    def ns(self) -> list[int]:
        """`ns_of` each time."""
        self.times_ns = self.times_ns or ns_of_each(self.times)
        return self.times_ns

    def between(self, start: int, end: int) -> Self:
        """The records from index `start` to before `end`."""
        if end - start >= len(self.texts) and not start:
            return self

        # Slice each attribute that is a list. The only other one is `shared`, which stays the same.
        columns: list[Any] = [column[start:end] if type(column) is list else column for column in astuple(self)]
        return type(self)(*columns)

    def as_parsed(self) -> "ParsedBatch":
        """The same records, which no later step will parse. Both batches have the same lists."""
        return ParsedBatch(*astuple(self))


class ParsedBatch(DecodedBatch, gc=False):
    """Records that have the fields, the level and the time that their lines hold.

    Attributes:
        encoded: the result of `FieldEncoder.encode`, if it is known and no record needs repair.
    """

    encoded: list[str] = []

    def as_parsed(self) -> Self:
        return self


B = TypeVar("B", bound=DecodedBatch)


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


class FinalBatch(Struct, gc=False):
    """Consecutive records that lack only their ids: their times can be stored, and their fields are encoded."""

    times_ns: list[int] = []
    texts: list[str] = []
    fields: list[str] = []
    characters: int = 0  # of all fields

    def add(self, time_ns: int, text: str, fields: str) -> None:
        self.times_ns.append(time_ns)
        self.texts.append(text)
        self.fields.append(fields)
        self.characters += len(fields)


# An error rejects only its record; None is a blank line.
Item = LogRecord | DecodedBatch | ExactRecord | ExactBatch | FinalBatch | RequestError | None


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
    """Convert decoded JSON values to records, using the member names that the sender gave. The values are modified.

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
        # `keys` stays None if this group cannot be converted together. Each value then goes to `record_of`.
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
def gathered(items: Iterable[LogRecord | B], batch_type: type[B]) -> Iterator[B]: ...
@overload
def gathered(items: Iterable[Item], batch_type: type[DecodedBatch] = ...) -> Iterator[Item]: ...
def gathered(items: Iterable[Item], batch_type: type[DecodedBatch] = DecodedBatch) -> Iterator[Item]:
    """The same items, but neighbouring single records and short batches are joined into longer batches."""
    for item in in_lists(items):
        if isinstance(item, list):
            yield from map(batch_type.of, by_shared_fields(item))
        else:
            yield item


def in_lists(items: Iterable[Item]) -> Iterator[Item | list[LogRecord]]:
    """Yield the items in order, with runs of single records and short batches collected into lists of records."""
    for is_short, neighbours in groupby(items, _is_short):
        if is_short:
            yield from slices(_records_in(neighbours))
        else:
            yield from neighbours


def by_shared_fields(records: list[LogRecord]) -> Iterable[list[LogRecord]]:
    """Split records wherever their shared fields change."""
    if not any(map(_shared, records)):
        return [records]
    return ([*same] for _, same in groupby(records, lambda record: id(record.shared)))


def _is_short(item: object) -> bool:
    if isinstance(item, LogRecord):
        return True
    return isinstance(item, DecodedBatch) and len(item.texts) < FEWEST_ROWS and not item.shared


def _records_in(items: Iterable[Any]) -> Iterator[LogRecord]:
    for item in items:
        if isinstance(item, LogRecord):
            yield item
        else:
            yield from item.records()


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
    """Convert a decoded JSON object to a record, taking its text, time and key from the named members.

    An object without a text gets its whole JSON as its text. Return None for a blank line, and an error for a value
    that is not an object. If the value is itself an error, it is returned.
    """
    if not isinstance(value, dict):
        if isinstance(value, RequestError):
            return value
        return RequestError(f"a record must be a JSON object, not {json_type(value)}")

    fields = value.copy()
    text = pop_member(fields, member_names.msg_field)
    time = pop_member(fields, member_names.time_field) if member_names.time_field else None

    # Take the key only if it is valid.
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
    """Check whether a record is only an empty line of a log, rather than an event that has fields but no text.

    It is blank if its text is empty and its fields say only when and where the line was read. Fields such as `host`
    count as the event's own data, unless a shipper has evidently made the record: Docker and Fluent Bit call the text
    `log`, and other shippers add a telltale field. No shipper calls the text `msg`.

    So {"log": "", "host": "web-1"} is blank, but {"msg": "", "host": "web-1"} and {"log": "", "order": 7} are not.
    `text_name` is the member that held the text.
    """
    if not isinstance(text, str) or (text and not text.isspace()):
        return False

    # Collect the dotted names of the non-empty fields. Any field that does not describe the line's origin is data.
    origin_names = []
    objects = [("", fields)]  # each with the prefix of its dotted names; the loop appends the nested ones
    for prefix, members in objects:
        for name, value in members.items():
            if type(value) is dict and len(prefix) < NAME_CHARACTERS:
                objects.append((f"{prefix}{name[:NAME_CHARACTERS]}.", value))
            elif value not in (None, "") and not (name == "stream" and value in _STREAMS):
                if not _ORIGIN_FIELD.fullmatch(prefix + name):
                    return False
                origin_names.append(prefix + name)

    # Times and tags never count as data. Other fields of origin do, unless a shipper has made the record.
    if all(map(_TIME_OR_TAG_FIELD.fullmatch, origin_names)):
        return True
    if not may_be_shipped or text_name == "msg":
        return False
    return text_name == "log" or any(map(_SHIPPER_FIELD.fullmatch, origin_names))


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
