"""Records of log shippers: JSON objects of any shape, and OpenTelemetry (OTLP over HTTP). Pure.

A record becomes a message: one member is the text, one the time, and everything else is fields. Nobody can mend a
record that a program has written, so what does not fit is made to fit (facade.api.messages.fitting).
"""

import base64
import contextlib
import itertools
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.resource.v1 import resource_pb2

from common.errors import MediaTypeError, RequestError
from common.protocol.content import Message
from facade.api.coding import type_and_charset
from facade.api.messages import TOO_DEEP, MessageMaker, each_message, json_type

JSON, PROTOBUF = "application/json", "application/x-protobuf"
DEPTH = 32  # limit on values within values

_SEVERITIES = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
_KINDS = {  # the members of an AnyValue, by both of their spellings
    kind + suffix: f"{kind}Value"
    for kind in ("string", "bool", "int", "double", "bytes", "array", "kvlist")
    for suffix in ("Value", "_value")
}


@dataclass(frozen=True, slots=True)
class RecordShape:
    """Where the records of a shipper have their text, time and key; all other members become fields.

    Attributes:
        msg_field: the member with the text; a name with dots may be that of a member of a member.
        time_field, key_field: the members with the time and with an idempotency key; "" for none.
    """

    msg_field: str
    time_field: str = ""
    key_field: str = ""


def message_of_record(value: object, shape: RecordShape, maker: MessageMaker) -> Message | None:
    """The message of a record of a shipper; None for an empty line. A record without a text has all of it as its text.

    Raises:
        RequestError: it is no JSON object, or older than messages are kept.
    """
    if not isinstance(value, dict):
        raise RequestError(f"a record must be a JSON object, not {json_type(value)}")
    text, rest = _taken(value, shape.msg_field)
    made, rest = _taken(rest, shape.time_field) if shape.time_field else (None, rest)
    if text is None or (text == "" and any(one not in (None, "") for one in rest.values())):
        text = value  # an empty line of a log has nothing else
    if not (text := _line(text)):
        return None
    found, others = _taken(rest, shape.key_field) if shape.key_field else (None, rest)
    if key := maker.key_of_record(found):
        return maker.of_record(text, others, made, shape.time_field)._replace(key=key)
    return maker.of_record(text, rest, made, shape.time_field)  # what is no key is a field as any other


def _taken(members: dict[str, Any], name: str) -> tuple[Any, dict[str, Any]]:
    """The member with this name, or that of a nested object (`a.b`), and the object without it."""
    if name in members:
        rest = dict(members)
        return rest.pop(name), rest
    for place in (place for place, letter in enumerate(name) if letter == "."):
        outer, inner = name[:place], name[place + 1 :]
        if isinstance(nested := members.get(outer), dict):
            found, rest = _taken(nested, inner)
            if found is not None:
                return found, members | {outer: rest}
    return None, members


def messages_of_otlp(
    content_type: str | None, body: bytes, maker: MessageMaker
) -> Iterator[Message | RequestError | None]:
    """The message of each log record of a request, or why there is none; None for an empty line.

    Raises:
        MediaTypeError: the Content-Type is neither protobuf nor JSON.
        RequestError: the body is not a request.
    """
    media_type = type_and_charset(content_type)[0]
    if media_type not in (JSON, PROTOBUF):
        raise MediaTypeError(f"Content-Type must be {PROTOBUF} or {JSON}, not {(content_type or 'missing')[:100]}")
    try:
        records = _of_json(json.loads(body)) if media_type == JSON else _of_protobuf(_REQUEST.FromString(body))
    except (DecodeError, ValueError, RecursionError) as error:
        raise RequestError(f"the body is not an OTLP request for logs: {str(error)[:200]}") from error
    return each_message(records, lambda record: _message(record, maker))


def response(content_type: str | None, errors: Mapping[int, str]) -> tuple[str, bytes]:
    """The media type and the body of the response to a request of this type.

    Args:
        content_type: of the request.
        errors: why records were not stored, by their places.
    """
    answer = logs_service_pb2.ExportLogsServiceResponse()
    if errors:
        answer.partial_success.rejected_log_records = len(errors)
        place, reason = next(iter(errors.items()))
        answer.partial_success.error_message = f"record {place}: {reason}"
    if type_and_charset(content_type)[0] == PROTOBUF:
        return PROTOBUF, answer.SerializeToString()
    return JSON, json_format.MessageToJson(answer, indent=None).encode()


def failure(content_type: str | None, _status: int, reason: str) -> tuple[str, bytes]:
    """The media type and the body of an error: a `google.rpc.Status`, of which OTLP uses the message alone."""
    if type_and_charset(content_type)[0] == PROTOBUF:
        # On the wire this is the same: the text is field 2 of both.
        status = logs_service_pb2.ExportLogsPartialSuccess(error_message=reason.encode("utf-8", "replace").decode())
        return PROTOBUF, status.SerializeToString()
    return JSON, json.dumps({"message": reason}).encode()


class _LogRecord(NamedTuple):
    """A log record of OTLP; its values are those of JSON.

    Attributes:
        body, attributes: what the program wrote.
        shared: fields of all records of its resource and scope.
        own: further fields.
        times: when it happened, and when it was seen; 0 if unknown.
    """

    body: Any
    attributes: dict[str, Any]
    shared: dict[str, Any]
    own: dict[str, Any]
    times: tuple[Any, Any]


def _message(record: _LogRecord, maker: MessageMaker) -> Message | None:
    fields: dict[str, Any] = {name: value for name, value in record.own.items() if value}
    taken = fields.keys() | record.shared.keys()
    fields |= {f"attributes.{name}" if name in taken else name: value for name, value in record.attributes.items()}
    fields |= record.shared  # at the end: if there are too many fields, the last ones are left out
    text = record.body
    if text is None or (text == "" and record.attributes):
        text = record.own["event"] or record.attributes or fields
    if not (text := _line(text)):
        return None
    return maker.of_record(text, fields, next((time for time in record.times if time not in (0, "0", None)), None))


def _of_protobuf(request: Any) -> Iterator[_LogRecord]:
    for of_resource in request.resource_logs:
        resource = _resource(_attributes(of_resource.resource.attributes))
        for of_scope in of_resource.scope_logs:
            shared = resource | _scope(_text(of_scope.scope.name))
            for one in of_scope.log_records:
                own = {
                    "severity": _text(one.severity_text) or _severity(one.severity_number),
                    "event": _text(one.event_name),
                    "trace_id": one.trace_id.hex(),
                    "span_id": one.span_id.hex(),
                }
                times = one.time_unix_nano, one.observed_time_unix_nano
                yield _LogRecord(_value(one.body), _attributes(one.attributes), shared, own, times)


def _attributes(pairs: Iterable[Any], depth: int = 0) -> dict[str, Any]:
    return {_text(pair.key) or "unnamed": _value(pair.value, depth) for pair in pairs}


def _value(value: Any, depth: int = 0) -> Any:
    """A value as JSON has it; bytes as base64, and a text for what is nested deeper than DEPTH."""
    found: Any = TOO_DEEP
    match value.WhichOneof("value") if depth <= DEPTH else "":
        case None:
            found = None
        case "string_value":
            found = _text(value.string_value)
        case "array_value":
            found = [_value(one, depth + 1) for one in value.array_value.values]
        case "kvlist_value":
            found = _attributes(value.kvlist_value.values, depth + 1)
        case "bytes_value":
            found = base64.b64encode(value.bytes_value).decode()
        case "bool_value" | "int_value" | "double_value" as kind:
            found = getattr(value, kind)
    return found


def _of_json(request: Any) -> Iterator[_LogRecord | RequestError]:
    """Read as the protobuf form, but value by value: protobuf's own reader refuses a request for one odd value.

    Raises:
        ValueError: the request is no object, or what it lists has no list.
    """
    if not isinstance(request, dict):
        raise ValueError(f"it must be a JSON object, not {json_type(request)}")  # noqa: TRY004 (a wrong value, no defect)
    listed = _member(request, "resourceLogs")
    if request and not request.keys() & {"resourceLogs", "resource_logs"}:
        raise ValueError("it must have resourceLogs")
    if listed not in (None, {}) and not isinstance(listed, list):  # Lua writes {} for an empty list
        raise ValueError(f"resourceLogs must be a list, not {json_type(listed)}")
    return itertools.chain.from_iterable(map(_of_resource, listed or ()))


def _of_resource(of_resource: Any) -> Iterator[_LogRecord | RequestError]:
    resource = _resource(_json_attributes(_list(_member(of_resource, "resource"), "attributes")))
    for of_scope in _list(of_resource, "scopeLogs"):
        name = _member(_member(of_scope, "scope"), "name")
        shared = resource | _scope(name if isinstance(name, str) else "")
        for one in _list(of_scope, "logRecords"):
            if not isinstance(one, dict):
                yield RequestError(f"a log record must be a JSON object, not {json_type(one)}")
                continue
            own = {
                "severity": _member(one, "severityText") or _severity(_member(one, "severityNumber")),
                "event": _member(one, "eventName"),
                "trace_id": _json_id(_member(one, "traceId")),
                "span_id": _json_id(_member(one, "spanId")),
            }
            times = _member(one, "timeUnixNano"), _member(one, "observedTimeUnixNano")
            attributes = _json_attributes(_list(one, "attributes"))
            yield _LogRecord(_json_value(_member(one, "body")), attributes, shared, own, times)


def _member(value: Any, name: str) -> Any:
    """The member of an object, whose name may also be written as in protobuf; None if there is none."""
    if not isinstance(value, dict):
        return None
    return value[name] if name in value else value.get(re.sub("([A-Z])", r"_\1", name).lower())


def _list(value: Any, name: str) -> list[Any]:
    found = _member(value, name)
    return found if isinstance(found, list) else []


def _json_id(value: Any) -> Any:
    return value.lower() if isinstance(value, str) and re.fullmatch("[0-9A-Fa-f]+", value) else value


def _json_attributes(pairs: Iterable[Any], depth: int = 0) -> dict[str, Any]:
    return {str(_member(pair, "key") or "unnamed"): _json_value(_member(pair, "value"), depth) for pair in pairs}


def _json_value(value: Any, depth: int = 0) -> Any:
    if depth > DEPTH:
        return TOO_DEEP
    if not isinstance(value, dict):
        return value or None
    # OTLP ignores null and unknown members. An object without any known member is kept as it is.
    known = [(_KINDS[name], inner) for name, inner in value.items() if name in _KINDS]
    given = [(kind, inner) for kind, inner in known if inner is not None]
    if len(given) != 1:
        return None if known and not given else value or None
    ((kind, inner),) = given
    value = inner
    match kind:
        case "arrayValue":
            value = [_json_value(one, depth + 1) for one in _list(inner, "values")]
        case "kvlistValue":
            value = _json_attributes(_list(inner, "values"), depth + 1)
        case "intValue" if isinstance(inner, str) and re.fullmatch("-?[0-9]{1,19}", inner):
            value = int(inner)
        case "intValue" if isinstance(inner, float) and inner.is_integer():
            value = int(inner)
        case "doubleValue":
            with contextlib.suppress(TypeError, ValueError, OverflowError):
                value = float(inner)
    return value


def _resource(attributes: dict[str, Any]) -> dict[str, Any]:
    return {f"resource.{name}": value for name, value in attributes.items()}


def _scope(name: str) -> dict[str, Any]:
    return {"scope": name} if name else {}


def _severity(number: object) -> str:
    """The name of a severity: four numbers have one name, from 1 on; in JSON, it may also be SEVERITY_NUMBER_ERROR2."""
    if isinstance(number, str | float) and re.fullmatch(r"[0-9]{1,9}(\.0)?", str(number)):
        number = int(float(number))
    if isinstance(number, str):
        return number.removeprefix("SEVERITY_NUMBER_").rstrip("234").removeprefix("UNSPECIFIED")
    return _SEVERITIES[(number - 1) // 4] if isinstance(number, int) and 1 <= number <= 4 * len(_SEVERITIES) else ""


def _text(encoded: bytes) -> str:
    return encoded.decode("utf-8", "replace")


def _line(text: object) -> str:
    """The text of a record, or its JSON, without a newline at its end."""
    if not isinstance(text, str):
        try:
            text = json.dumps(text, ensure_ascii=False, separators=(",", ":"))
        except RecursionError:
            text = TOO_DEEP
    return text.removesuffix("\n").removesuffix("\r")


def _tolerant_request() -> Any:
    """The type of a request whose texts are bytes: protobuf refuses a whole request for one text that is not UTF-8."""
    pool = descriptor_pool.DescriptorPool()
    for module in (common_pb2, resource_pb2, logs_pb2, logs_service_pb2):
        file = descriptor_pb2.FileDescriptorProto()
        module.DESCRIPTOR.CopyToProto(file)
        for kind in file.message_type:
            for field in kind.field:
                if field.type == field.TYPE_STRING:
                    field.type = field.TYPE_BYTES
        pool.Add(file)
    name = logs_service_pb2.ExportLogsServiceRequest.DESCRIPTOR.full_name
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


_REQUEST = _tolerant_request()
