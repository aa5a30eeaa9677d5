"""`/v1/ingest`: recognises the format of a body by its content, because few senders label it correctly."""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC
from functools import partial, reduce
from itertools import chain, islice
from operator import getitem
from typing import Annotated, cast

import falcon
import msgspec
from falcon.uri import parse_query_string
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import CrossSiteError, MediaTypeError, RequestError, ServiceError, TooLargeError
from common.formats.decoding import text_lines
from common.formats.timestamps import Timestamps
from common.times import zone_of
from facade import problem
from facade.api import middleware, query
from facade.api.services import Services
from facade.api.write.upload import other_parameters
from facade.auth.access import is_of_browser
from facade.coding import JSON, type_and_charset
from facade.ingest import jsontext
from facade.ingest.formats import urlencoded as forms
from facade.ingest.formats.containers import joined
from facade.ingest.formats.inference import BATCH_NAMES, WRAPPER_NAMES, WRAPPERS, Inference, pop_path
from facade.ingest.formats.logfile import LineCounts, LogFile
from facade.ingest.jsontext import CHUNK_BYTES, LENIENT, Raw
from facade.ingest.records import Item, LogRecord
from facade.ingest.sink import Format
from facade.ingest.turns import checkpoint

PARAMETERS = ("field.NAME", "tz", "msg_field", "time_field", "parse")
LINES = 1_000_000  # limit for a log file; its stack traces make it longer than its number of records
SYSLOG_NG = ("host", "program", "facility", "level")  # by default it sends these as headers, such as X-Syslog-Level

_ARRAY = re.compile(rb'\s*+\[\s*+\{\s*+["}]')
_OBJECT = re.compile(rb'\s*+\{(\s*+)["}]')


class IngestCount(Struct, frozen=True):
    """The response to `POST /v1/ingest`."""

    stored: Annotated[int, Meta(description="Number of stored messages")]
    rejected: Annotated[int, Meta(description="Number of rejected records, if any")] | UnsetType = UNSET
    message: Annotated[str, Meta(description="Why the first of them was rejected")] | UnsetType = UNSET
    undated: Annotated[int, Meta(description="Number of lines that got the time of arrival")] | UnsetType = UNSET
    broken_json: Annotated[int, Meta(description="Number of invalid JSON lines, stored as text")] | UnsetType = UNSET


def post(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store the records of the body, and answer with their number."""
    params = other_parameters(services.topics, request)
    query.refuse_unknown(params, PARAMETERS)
    if request.get_header("Idempotency-Key") is not None:
        raise RequestError(
            "/v1/ingest has no Idempotency-Key; use /v1/messages or `threefold send --parse --retry 60s`"
        )
    try:
        timestamps = Timestamps(zone_of(params["tz"]) if "tz" in params else UTC)
    except ValueError as error:
        raise RequestError(f"tz must be a time zone like Europe/Berlin or -05:00, not {params['tz'][:40]!r}") from error
    inference = Inference(timestamps, query.field_name(params, "msg_field"), query.field_name(params, "time_field"))
    counts = LineCounts()
    records = partial(parse if query.parses(params) else parse_none, request.content_type, inference, counts=counts)
    _store(services, request, response, records, counts, timestamps=timestamps)


def get(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store the record that Python's HTTPHandler puts into the query, unless it is told to use POST."""
    if request.method != "GET" or not forms.is_of_handler(request.params):
        raise falcon.HTTPMethodNotAllowed(["POST"])
    if is_of_browser(request.get_header):  # any page can cause a GET, without revealing its origin
        raise CrossSiteError("a browser must use POST to store messages")
    params = _without_topic(request) if any(services.topics) else request.params
    form = {name: value for name, value in query.single(params).items() if not name.startswith("field.")}
    record = Inference().of_object(forms.record_in(form))
    _store(services, request, response, lambda _: [record], LineCounts())


def parse(
    content_type: str | None, inference: Inference, body: bytes, counts: LineCounts | None = None, *, joins: bool = True
) -> Iterator[Item]:
    """The records of a form, of JSON documents, or else of the lines of a log file, which are added to `counts`.

    The lines of containers are joined, unless `joins` is false or the user has named their member.
    """
    joins = joins and not inference.msg_field
    media_type, charset = type_and_charset(content_type)
    if media_type.startswith("multipart/"):
        raise MediaTypeError("send the file itself as the body, such as with `curl --data-binary @app.log`")
    if media_type.endswith(("msgpack", "protobuf")):
        raise MediaTypeError("send text or JSON, such as with `format json` in Fluent Bit; OTLP goes to /v1/logs")
    if not body.startswith(bytes(4)):  # a hole in a file, not UTF-32
        body = jsontext.as_utf8(body, charset)
    if media_type == forms.MEDIA_TYPE and (form := forms.parse(body)):
        yield inference.of_object(forms.record_in(form))
    elif _ARRAY.match(body, 0, CHUNK_BYTES) or (jsontext.kind(body[:CHUNK_BYTES]) == b"[" and _is_one_value(body)):
        yield from inference.of_array(joined(LENIENT.array(body)) if joins else LENIENT.array(body))
    elif _is_objects(body, media_type):
        yield from _of_objects(body, inference)
    else:
        file = LogFile(inference, counts or LineCounts(), joins_containers=joins)
        for lines in _lines(body):
            yield from file.add(lines)
        yield from file.end()


def parse_none(
    content_type: str | None, inference: Inference, body: bytes, counts: LineCounts | None = None
) -> Iterator[Item]:
    """Each line as it is. A body that is labelled as JSON is that of a shipper, whose records have the lines."""
    media_type, charset = type_and_charset(content_type)
    if "json" in media_type or media_type.startswith("multipart/") or media_type.endswith(("msgpack", "protobuf")):
        yield from parse(content_type, inference, body, counts, joins=False)
    else:
        for line in chain.from_iterable(_lines(jsontext.as_utf8(body, charset))):
            checkpoint()
            if line.strip():
                yield LogRecord(line, {})


def _is_objects(body: bytes, media_type: str) -> bool:
    """True for JSON objects, false for a log file, in which text may follow a line of JSON."""
    if not (start := _OBJECT.match(body, 0, CHUNK_BYTES)):
        return False
    if b"\n" in start[1] or _is_one_value(body):
        return True
    is_one_line = body.find(b"\n", start.end(), -1) < 0
    return is_one_line and (media_type == JSON or b'}{"' in body or len(body) > CHUNK_BYTES)  # `curl -d` joins lines


def _is_one_value(body: bytes) -> bool:
    try:
        msgspec.json.decode(body, type=msgspec.Raw)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return False
    return True


def _of_objects(body: bytes, inference: Inference) -> Iterator[Item]:
    """The records of consecutive objects. A large wrapped batch is decoded one record at a time."""
    path, array = _large_array(body) if len(body) > CHUNK_BYTES else ((), b"")
    if path:
        values = LENIENT.array(array)
        first = list(islice(values, 1))
        wrapper = LENIENT.decode(body.replace(array, b"[]", 1))
        # The first item decides whether this is a batch. One that cannot be decoded counts as a record without a text.
        reduce(getitem, path, wrapper).extend({} if isinstance(item, RequestError) else item for item in first)
        if inference.batch_path(wrapper) == path:
            pop_path(wrapper, path)
            yield from inference.of_batch(chain(first, values), wrapper)
            return
    for value in chain.from_iterable(LENIENT.values(body)):
        yield from inference.of_value(value)


def _large_array(body: bytes) -> tuple[tuple[str, ...], Raw]:
    """Find a batch array that makes up most of the body. Returns its path and its bytes; an empty path if none."""
    path: tuple[str, ...] = ()
    value: Raw = body
    with suppress(RequestError):  # there are several objects
        while len(path) < WRAPPERS and (members := jsontext.members(value, *BATCH_NAMES, *WRAPPER_NAMES)):
            name, value = max(members.items(), key=lambda member: len(member[1]))
            path += (name,)
            if len(value) > len(body) // 2 and jsontext.kind(value) == b"[" and name in BATCH_NAMES:
                return path, value
    return (), b""


def _lines(body: bytes) -> Iterator[list[str]]:
    if body.count(b"\n") > LINES:
        raise TooLargeError(f"the body is over the limit of {LINES} lines; use `threefold send --parse`")
    chunks = text_lines(body[start : start + CHUNK_BYTES] for start in range(0, len(body), CHUNK_BYTES))
    return chain([[*chain.from_iterable(islice(chunks, 2))]], chunks)  # a last line without an end comes on its own


def _without_topic(request: falcon.Request) -> query.Parameters:
    """The parameters of an HTTPHandler without the `topic` of its URL, which alone stays among those of the request.

    The handler appends the attributes of a record to its URL, beginning with `name`. One of them may be `topic`, too.
    """
    url, _, attributes = f"&{request.query_string}".partition("&name=")
    others = {name: value for name, value in request.params.items() if name != "topic"}
    own = cast("dict[str, str | list[str]]", request.params)
    own.pop("topic", None)
    for params, text in ((own, url), (others, attributes)):
        if (value := parse_query_string(text, keep_blank=True).get("topic")) is not None:
            params["topic"] = value
    return others


def _added_fields(request: falcon.Request) -> dict[str, object]:
    """The fields that the query and the headers give to each record that lacks them."""
    fields: dict[str, object] = {name: value for name in SYSLOG_NG if (value := request.get_header(f"X-Syslog-{name}"))}
    if "field." in request.params:
        raise RequestError("a field needs a name, such as field.service=web")
    return fields | {
        name.removeprefix("field."): value for name, value in request.params.items() if name.startswith("field.")
    }


def _store(
    services: Services,
    request: falcon.Request,
    response: falcon.Response,
    records: Format,
    lines: LineCounts,
    *,
    timestamps: Timestamps | None = None,
) -> None:
    """A partly valid batch is a 200 that says so: after an error, shippers would send its stored records again."""
    batch = services.pipeline.store(request, response, records, defaults=_added_fields(request), timestamps=timestamps)
    if isinstance(error := batch.error, ServiceError):
        if not batch.stored:
            raise error
        message = f"{batch.stored} records are stored, but {len(batch.unconfirmed)} are not confirmed: {error}"
        middleware.set_problem(request, response, 503, message, kind=problem.type_of(error), stored=batch.stored)
        return
    count = IngestCount(batch.stored)
    if batch.refused:
        index, reason = next(iter(batch.refused.items()))
        count = IngestCount(batch.stored, len(batch.refused), f"record {index + 1}: {reason}")
        if not batch.stored:
            kind = TooLargeError if isinstance(batch.outcomes[index], TooLargeError) else RequestError
            raise kind(f"nothing is stored; {count.message}")
    count = msgspec.structs.replace(count, undated=lines.undated or UNSET, broken_json=lines.broken_json or UNSET)
    response.data = msgspec.json.encode(count)
