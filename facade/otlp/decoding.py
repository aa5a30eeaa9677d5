"""Decodes OpenTelemetry log requests (OTLP over HTTP) into records, from protobuf or from JSON.

A request has resources, each with scopes, each with log records. A record's body becomes its text, and its attributes
become fields. The attributes of its resource and scope become shared fields named `resource.*` and `scope.*`.
"""

import base64
import contextlib
import functools
import re
from collections.abc import Iterable, Iterator
from decimal import Decimal
from itertools import repeat
from operator import ior
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.resource.v1 import resource_pb2

from common.config import Limits
from common.errors import MediaTypeError, RequestError, TooLargeError
from common.formats.lossless_values import merged
from common.text.bytes_to_text import AS_WINDOWS_1252, as_utf8
from facade.compression_and_charsets import JSON, PROTOBUF, type_and_charset
from facade.ingest import json_decoding
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.duplicate_json_keys import object_of
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.json_decoding import LENIENT, Raw
from facade.ingest.parsing import shipper_multiline
from facade.ingest.protocols import protobuf
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import DecodedBatch, Item, LogRecord, Reading, is_blank, json_type, line_of, lines_of

DEPTH = 32  # limit on nested values
TOO_DEEP = "nested too deeply"  # replaces a deeper one
CACHED_ATTRIBUTES, CACHED_BYTES = 2_048, 200  # most attributes are short, and repeat from record to record

_BUILT_IN = ("severity", "severity_number", "event", "trace_id", "span_id", "scope")  # the first fields of a record
_SEVERITIES = dict(
    enumerate((name for name in ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL") for _ in range(4)), 1)
)
_SEVERITY_NUMBERS = dict(logs_pb2.SeverityNumber.items())
_VALUE_TYPES = {  # the members of an AnyValue, by both of their spellings
    kind + suffix: f"{kind}Value"
    for kind in ("string", "bool", "int", "double", "bytes", "array", "kvlist")
    for suffix in ("Value", "_value")
}
_NUMBER = re.compile(r"[-+]?[0-9]{1,20}(\.[0-9]{1,20})?([eE][-+]?[0-9]{1,2})?")


def parse(content_type: str | None, body: bytes) -> Iterator[Item]:
    """The log records of an export request.

    Raises:
        MediaTypeError: the Content-Type is neither protobuf nor JSON.
        RequestError: the body is not such a request, or (TooLargeError) exceeds a limit.
    """
    is_json = media_type_of(content_type) == JSON
    with explaining_errors("logs"):
        yield from _decode_json(body) if is_json else _decode_protobuf(body)


def media_type_of(content_type: str | None) -> str:
    """Return the encoding of a request, JSON or PROTOBUF. Raises MediaTypeError for any other."""
    media_type, _ = type_and_charset(content_type)
    if media_type not in (JSON, PROTOBUF):
        raise MediaTypeError(f"Content-Type must be {PROTOBUF} or {JSON}, not {(content_type or 'missing')[:100]}")
    return media_type


@contextlib.contextmanager
def explaining_errors(signal: str) -> Iterator[None]:
    """Reword a RequestError from the `with` block as "the body is not an OTLP request for logs: <reason>".

    `signal` is the kind of telemetry: "logs", "traces" or "metrics". A TooLargeError passes unchanged.
    """
    try:
        yield
    except TooLargeError:
        raise
    except RequestError as error:
        # The new message already names "the body". What follows a semicolon is advice for other APIs.
        reason = str(error).partition(";")[0].replace("the body", "it")
        raise RequestError(f"the body is not an OTLP request for {signal}: {reason}") from error


def _record(
    body: Any, time: Any, built_in: dict[str, Any], attributes: dict[str, Any], resource: dict[str, Any]
) -> LogRecord | None:
    """The record for an OTLP log record of either encoding; None if it is only a blank line.

    Args:
        body: its text, or any other JSON value, or None.
        time: in nanoseconds since 1970, if it is valid.
        built_in: the values for the names in _BUILT_IN. Empty ones are left out.
        attributes: its further fields. One whose name is taken gets the prefix `attributes.`.
        resource: the fields that it shares with the other records of its scope.
    """
    # A blank record is still stored if it has a severity, an event or a trace. The scope alone does not count.
    if is_blank(body, attributes) and not any(value for name, value in built_in.items() if name != "scope"):
        return None

    fields = {name: value for name, value in built_in.items() if value}
    if attributes.keys().isdisjoint(fields.keys()) and attributes.keys().isdisjoint(resource.keys()):
        fields |= attributes
    else:
        names = [f"attributes.{name}" if name in fields or name in resource else name for name in attributes]
        fields |= object_of(list(zip(names, attributes.values(), strict=True)))

    text = "" if body is None else line_of(body)
    if text:
        return LogRecord(text, fields, time, shared=resource)
    # A message needs a text, so the name of the event stands in, or else the JSON of the fields. It is not parsed.
    text = line_of(built_in["event"] or "") or line_of(attributes or fields)
    return LogRecord(text, fields, time, shared=resource, reading=Reading.VERBATIM)


def _with_scope(resource: dict[str, Any], version: object, attributes: dict[str, Any]) -> dict[str, Any]:
    """The shared fields of the records of a scope."""
    described = merged({"version": version}, attributes) if version else attributes
    if not described:
        return resource
    return resource | {f"scope.{name}": value for name, value in described.items()}


def _with_resource_prefix(attributes: dict[str, Any]) -> dict[str, Any]:
    return {f"resource.{name}": value for name, value in attributes.items()}


# Protobuf


def _decode_protobuf(request: bytes) -> Iterator[Item]:
    """Yield the records of a protobuf request, decoding only a few at a time to limit memory.

    The request is nested like this, with the field numbers in parentheses:

        request         ResourceLogs (1, repeated)
        ResourceLogs    the resource (1), ScopeLogs (2, repeated)
        ScopeLogs       the scope (1), log records (2, repeated)
    """
    for resource_logs in protobuf.fields(request, 1):
        resource = protobuf_resource_fields(resource_logs)
        for scope_logs in protobuf.fields(resource_logs, 2):
            # If the scope occurs several times, protobuf merges the occurrences. Joining their bytes does the same.
            encoded_scope = b"".join(protobuf.fields(scope_logs, 1))
            scope = protobuf.decode(_SCOPE, encoded_scope, common_pb2.InstrumentationScope.DESCRIPTOR)
            shared_fields = _with_scope(resource, _text(scope.version), _attributes(scope))
            for piece in protobuf.pieces(scope_logs, json_decoding.chunk_bytes(request)):
                records = protobuf.decode(_SCOPE_LOGS, piece, logs_pb2.ScopeLogs.DESCRIPTOR).log_records[:]
                yield from _convert_log_records(records, _text(scope.name), shared_fields)


def protobuf_resource_fields(item: Raw) -> dict[str, Any]:
    """Return the fields `resource.*` for an encoded ResourceLogs, ResourceSpans or ResourceMetrics."""
    # Field 1 is the resource. If it is repeated, protobuf merges its occurrences, which joining their bytes does too.
    encoded = b"".join(protobuf.fields(item, 1))
    resource = protobuf.decode(_RESOURCE, encoded, resource_pb2.Resource.DESCRIPTOR)
    return _with_resource_prefix(_attributes(resource))


def _convert_log_records(records: list[Any], scope_name: str, shared_fields: dict[str, Any]) -> Iterator[Item]:
    """Convert decoded protobuf log records of one scope to our records.

    They are yielded as one DecodedBatch, which is faster, if they are many, all have a text, and no attribute has the
    name of a built-in or shared field. Otherwise they are yielded one by one.
    """
    built_in_rows = [  # in the order of _BUILT_IN; None is not stored
        (
            record.severity_text.decode("utf-8", AS_WINDOWS_1252) or _SEVERITIES.get(record.severity_number),
            record.severity_number or None,
            record.event_name.decode("utf-8", AS_WINDOWS_1252) or None,
            record.trace_id.hex() or None,
            record.span_id.hex() or None,
            scope_name or None,
        )
        for record in records
    ]

    # A body that is not a string gives "" here, and is converted by `_value` below.
    texts = [record.body.string_value.decode("utf-8", AS_WINDOWS_1252) for record in records]
    times = [record.time_unix_nano or record.observed_time_unix_nano for record in records]
    all_attributes: list[Any] = list(map(_attributes, records))

    count = len(records)
    if count >= FEWEST_ROWS and all(map(str.strip, texts)):
        fields = _fields_of_batch(built_in_rows, all_attributes, shared_fields)
        if fields is not None:
            time_fields = ["time"] * count  # the name of the field that each record's time came from
            no_keys = [""] * count  # The records have no idempotency keys.
            yield DecodedBatch(lines_of(texts), fields, times, time_fields, keys=no_keys, shared=shared_fields)
            return

    # Otherwise convert the records one by one.
    for record, text, time, row, attributes in zip(records, texts, times, built_in_rows, all_attributes, strict=True):
        built_in = dict(zip(_BUILT_IN, row, strict=True))
        yield _record(text or _value(record.body), time, built_in, attributes, shared_fields)


def _fields_of_batch(
    built_in_rows: list[Any], all_attributes: list[Any], shared_fields: dict[str, Any]
) -> list[Any] | None:
    """Return the fields of each record: its built-in fields, such as the severity, followed by its attributes.

    `built_in_rows` has a tuple for each record, with its values in the order of _BUILT_IN. A built-in field that no
    record has is left out. Return None if an attribute has the name of a remaining built-in field or a shared field.
    """
    # Turn the rows into columns, such as `{"severity": ("INFO", "WARN", ...)}`.
    columns = zip(*built_in_rows, strict=True)
    used_columns = {name: column for name, column in zip(_BUILT_IN, columns, strict=True) if any(column)}
    attribute_names = set().union(*all_attributes)
    if not attribute_names.isdisjoint([*used_columns, *shared_fields]):
        return None
    if not used_columns:
        return all_attributes

    # `map` avoids a slow loop in Python.
    used_rows = zip(*used_columns.values(), strict=True)  # for each record: (value, ...)
    named_rows = map(zip, repeat(used_columns), used_rows)  # for each record: (name, value), ...
    built_in_dicts = map(dict, named_rows)  # for each record: {name: value, ...}
    return list(map(ior, built_in_dicts, all_attributes))  # `ior(a, b)` is `a |= b`.


def _attributes(owner: Any) -> dict[str, Any]:
    """The attributes of a resource, a scope or a log record."""
    encoded = owner.attributes[:]
    attributes = dict(map(_cache.__getitem__, encoded))
    if len(attributes) == len(encoded):
        return attributes
    return object_of(list(map(_cache.__getitem__, encoded)))  # a name is repeated


class _AttributeCache(dict[bytes, tuple[str, Any]]):
    """The name and the value of an encoded attribute."""

    def __missing__(self, raw: bytes) -> tuple[str, Any]:
        """Decode an attribute that is not cached yet, and cache it if it is short. A full cache is emptied."""
        if len(self) >= CACHED_ATTRIBUTES:
            self.clear()
            checkpoint()
        pair = protobuf.decode(_KEY_VALUE, raw)
        value = pair.value
        attribute = (_text(pair.key) or "unnamed", _text(value.string_value) or _value(value))
        if len(raw) <= CACHED_BYTES:
            self[raw] = attribute
        return attribute


_cache = _AttributeCache()


def _value(value: Any, depth: int = 0) -> Any:
    """Convert a protobuf AnyValue to a plain JSON value. Bytes become Base64 text."""
    if depth > DEPTH:
        return TOO_DEEP
    match value.WhichOneof("value"):
        case "string_value":
            return _text(value.string_value)
        case "bool_value" | "int_value" | "double_value" as variant:
            return getattr(value, variant)
        case "array_value":
            return [_value(item, depth + 1) for item in value.array_value.values]
        case "kvlist_value":
            pairs = value.kvlist_value.values
            return object_of([(_text(pair.key) or "unnamed", _value(pair.value, depth + 1)) for pair in pairs])
        case variant:
            return base64.b64encode(value.bytes_value).decode() if variant == "bytes_value" else None


def _text(encoded: bytes) -> str:
    return encoded.decode("utf-8", AS_WINDOWS_1252)


def _tolerant_types(*originals: Any) -> list[Any]:
    """Build variants of the OTLP message types in which strings and attributes are declared as bytes.

    Strings may then hold invalid UTF-8, and attributes stay encoded, so that they can be looked up in a cache.
    """
    # Copy the schemas into a pool of their own, change the fields there, and generate classes from the copies.
    pool = descriptor_pool.DescriptorPool()
    for module in (common_pb2, resource_pb2, logs_pb2):
        file = descriptor_pb2.FileDescriptorProto()
        module.DESCRIPTOR.CopyToProto(file)
        for message_type in file.message_type:
            for field in message_type.field:
                if field.type == field.TYPE_STRING or field.name == "attributes":
                    field.type = field.TYPE_BYTES
                    field.ClearField("type_name")
        pool.Add(file)
    return [
        message_factory.GetMessageClass(pool.FindMessageTypeByName(message_type.DESCRIPTOR.full_name))
        for message_type in originals
    ]


_RESOURCE, _SCOPE, _SCOPE_LOGS, _KEY_VALUE = _tolerant_types(
    resource_pb2.Resource, common_pb2.InstrumentationScope, logs_pb2.ScopeLogs, common_pb2.KeyValue
)


# JSON. The library's own reader would refuse a whole request for one invalid value.


def _decode_json(request: bytes) -> Iterator[Item]:
    """Yield the records of a JSON request, or a RequestError in place of one that is invalid.

    A request has resources, each with scopes, each with log records. Each list stays undecoded until its turn, so that
    a large request takes bounded memory.
    """
    for resource_logs in json_resources(request, "resourceLogs"):
        resource, raw_scopes = _member_and_raw_list(resource_logs, "resource", "scopeLogs")
        resource_fields = _fields_of_json_resource(resource)
        for scope_logs in json_decoding.items(raw_scopes):
            scope, raw_records = _member_and_raw_list(scope_logs, "scope", "logRecords")
            name = _member(scope, "name")
            scope_name = name if isinstance(name, str) else ""
            attributes = _json_attributes(_list_member(scope, "attributes"))
            shared = _with_scope(resource_fields, _member(scope, "version"), attributes)
            if json_decoding.kind(raw_records) == b"[":  # Any other value, such as null, counts as no records.
                for record in LENIENT.array(raw_records):
                    yield record if isinstance(record, RequestError) else _json_record(record, scope_name, shared)


def json_resources(body: bytes, list_name: str) -> Iterator[Raw]:
    """Return the undecoded items of a list in a JSON request, such as `{"resourceLogs": [...]}`.

    A missing list counts as empty. Raises RequestError if the body is not an object, or the member is not a list.
    """
    request = as_utf8(body, "")
    if json_decoding.kind(request) != b"{":
        raise RequestError(f"it must be a JSON object, not {json_type(LENIENT.decode(request))}")
    _, resources = _member_and_raw_list(request, "", list_name)  # Only the list is wanted, so "" names no other member.
    if json_decoding.kind(resources) != b"[":
        value = LENIENT.decode(resources)
        if value not in (None, {}):  # for an empty list, Go writes null and Lua {}
            raise RequestError(f"{list_name} must be a list, not {json_type(value)}")
    return json_decoding.items(resources)


def json_resource_fields(item: Raw) -> dict[str, Any]:
    """Return the fields `resource.*` for an item of `json_resources`."""
    resource = json_decoding.members(item, "resource").get("resource", b"null")
    return _fields_of_json_resource(LENIENT.decode(resource))


def _fields_of_json_resource(resource: Any) -> dict[str, Any]:
    return _with_resource_prefix(_json_attributes(_list_member(resource, "attributes")))


def _member_and_raw_list(raw: Raw, description: str, listed: str) -> tuple[Any, Raw]:
    """Split one level of a JSON request into its decoded `description` member and its undecoded `listed` array.

    With "scope" and "logRecords", `{"scope": {}, "logRecords": [...]}` gives `({}, b"[...]")`. The array may also be
    named `log_records`. If they are missing, the result is `(None, b"null")`.
    """
    members = json_decoding.members(raw, description, listed, snake_case(listed))
    decoded = LENIENT.decode(members[description]) if description in members else None
    return decoded, _member(members, listed) or b"null"


def _json_record(record: Any, scope: str, resource: dict[str, Any]) -> Item:
    """Convert a decoded JSON log record. Return None for a blank one, and an error if it is not an object."""
    if not isinstance(record, dict):
        return RequestError(f"a log record must be a JSON object, not {json_type(record)}")
    # JSON may give an enum as its number, or as its name, such as SEVERITY_NUMBER_WARN.
    severity = _json_integer(_member(record, "severityNumber"))
    severity_name = (
        severity.removeprefix("SEVERITY_NUMBER_").removeprefix("UNSPECIFIED") if isinstance(severity, str) else ""
    )
    number = severity if type(severity) is int else _SEVERITY_NUMBERS.get(f"SEVERITY_NUMBER_{severity_name}", 0)
    built_in = {
        "severity": _member(record, "severityText") or _SEVERITIES.get(number, severity_name),
        "severity_number": number,
        "event": _member(record, "eventName"),
        "trace_id": _json_id(_member(record, "traceId")),
        "span_id": _json_id(_member(record, "spanId")),
        "scope": scope,
    }

    # Prefer the time of the event to the time at which it was observed.
    time = _json_integer(_member(record, "timeUnixNano")) or _json_integer(_member(record, "observedTimeUnixNano"))
    attributes = _json_attributes(_list_member(record, "attributes"))
    return _record(_json_value(record.get("body")), time, built_in, attributes, resource)


def _json_attributes(pairs: Iterable[Any], depth: int = 0) -> dict[str, Any]:
    """Convert OTLP's list of `{"key": ..., "value": ...}` objects to a dict of plain values."""
    return object_of(
        [
            (str(pair.get("key") or "unnamed"), _json_value(pair.get("value"), depth))
            for pair in pairs
            if type(pair) is dict
        ]
    )


def _json_value(value: Any, depth: int = 0) -> Any:
    """Convert an AnyValue in JSON, such as {"intValue":"7"}, to a plain value. Unknown members are ignored."""
    if depth > DEPTH:
        return TOO_DEEP
    if not isinstance(value, dict):  # a bare value is accepted as it is, unless it is empty
        return None if value in ("", []) else value
    for name, inner in value.items():  # the first known member gives the type and the value
        if name in _VALUE_TYPES and inner is not None:
            break
    else:
        return None

    # JSON may give a number as a text, and a double as an integer. Texts, booleans and bytes stay as they are.
    match _VALUE_TYPES[name]:
        case "arrayValue":
            inner = [_json_value(item, depth + 1) for item in _list_member(inner, "values")]
        case "kvlistValue":
            inner = _json_attributes(_list_member(inner, "values"), depth + 1)
        case "intValue":
            inner = _json_integer(inner)
        case "doubleValue" if not isinstance(inner, float):
            with contextlib.suppress(TypeError, ValueError, OverflowError):
                would_lose_digits = type(inner) is int and float(inner) != inner
                inner = inner if would_lose_digits else float(inner)
    return inner


def _json_integer(value: Any) -> Any:
    """An integer in any spelling, such as "500", 500.0 or "5e2"; another value is returned as it is."""
    if isinstance(value, (str, float)) and _NUMBER.fullmatch(text := str(value)):
        number = Decimal(text)
        return int(number) if number == int(number) else value
    return value


def _json_id(value: Any) -> Any:
    return value.lower() if isinstance(value, str) and re.fullmatch("[0-9A-Fa-f]+", value) else value


def _member(value: Any, name: str) -> Any:
    """The member of an object, whose name may also be written as in protobuf; None if there is none."""
    if not isinstance(value, dict):
        return None
    return value[name] if name in value else value.get(snake_case(name))


def _list_member(value: Any, name: str) -> list[Any]:
    member = _member(value, name)
    return member if isinstance(member, list) else []


@functools.cache
def snake_case(name: str) -> str:
    return re.sub("([A-Z])", r"_\1", name).lower()


def _parse_and_join(body: bytes, options: FormatOptions, _limits: Limits) -> Iterator[Item]:
    items = parse(options.content_type, body)
    if options.joins_lines is None and options.reads_lines:
        return shipper_multiline.joined(items, shipper_multiline.is_line_of_file, formats=options.formats)
    return shipper_multiline.joined(items, formats=options.formats) if options.joins_lines else items


OTLP = Format(_parse_and_join)
