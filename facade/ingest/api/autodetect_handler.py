"""Handles `/v1/ingest`, which stores log files, JSON records or forms, and detects which of them it was sent."""

from datetime import UTC
from typing import Annotated, cast

import falcon
import msgspec
from falcon.uri import parse_query_string
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import CrossSiteError, RequestError, ServiceError, TooLargeError
from common.formats.timestamps import Timestamps
from common.text.times import zone_of
from facade import problem_details
from facade.api import middleware, query_string
from facade.auth.cross_site_protection import is_of_browser
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import SYSLOG_NG, drop_conditions, other_parameters, reads_lines, store_batch
from facade.ingest.api.schema import CutWarning, DroppedCount
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.logfile import LineCounts
from facade.ingest.protocols import body_formats, urlencoded
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import MemberNames
from facade.ingest.sending.outgoing_batch import BatchOutcome

PARAMETERS = ("field.NAME", "tz", "msg_field", "time_field", "parse", "drop")


class IngestCount(Struct, frozen=True):
    """The response to `POST /v1/ingest`."""

    stored: Annotated[int, Meta(description="Number of stored messages")]
    rejected: Annotated[int, Meta(description="Number of rejected records, if any")] | UnsetType = UNSET
    message: Annotated[str, Meta(description="Why the first of them was rejected")] | UnsetType = UNSET
    undated: Annotated[int, Meta(description="Number of lines that got the time of arrival")] | UnsetType = UNSET
    broken_json: Annotated[int, Meta(description="Number of invalid JSON lines, stored as text")] | UnsetType = UNSET
    dropped: DroppedCount | UnsetType = UNSET
    unmatched: Annotated[int, Meta(description="Number of records that do not fit their format")] | UnsetType = UNSET
    cut: CutWarning | UnsetType = UNSET
    note: Annotated[str, Meta(description="What was assumed or left out, in sentences for people")] | UnsetType = UNSET


def post(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/ingest`: validate the parameters, store the body's records, and respond with their number."""
    params = other_parameters(services.topics, request, repeatable="drop")
    query_string.refuse_unknown(params, PARAMETERS)
    if request.get_header("Idempotency-Key") is not None:
        raise RequestError(
            "/v1/ingest does not support Idempotency-Key; use /v1/messages or `threefold send --parse --retry 60s`"
        )
    timestamps = timestamps_of(params)
    member_names = MemberNames(
        query_string.field_name(params, "msg_field"), query_string.field_name(params, "time_field")
    )
    counts = LineCounts()
    options = FormatOptions(
        request.content_type,
        reads_lines(request),
        added_fields(request),
        timestamps,
        member_names,
        counts=counts,
        drop=drop_conditions(services, request),
        assumes_zone="tz" not in params,
    )
    _respond(request, response, store_batch(services, request, response, body_formats.DETECTED, options), counts)


def get(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `GET /v1/ingest`: store the record that Python's `logging.handlers.HTTPHandler` sends as a query.

    That handler uses GET unless it is configured otherwise. Any other GET request is refused.
    """
    if request.method != "GET" or not urlencoded.is_of_handler(request.params):
        raise falcon.HTTPMethodNotAllowed(["POST"])
    if is_of_browser(request.get_header):  # any page can cause a GET, without revealing its origin
        raise CrossSiteError("a browser must use POST to store messages")

    # All parameters belong to the record, except `field.NAME`, and `topic` if the cluster has topics.
    params = _without_topic(request) if any(services.topics) else request.params
    form = {name: value for name, value in query_string.single(params).items() if not name.startswith("field.")}
    record = Inference().of_object(urlencoded.record_in(form))

    # There is no body to parse, so this format ignores it and yields the record.
    options = FormatOptions(default_fields=added_fields(request), reads_lines=reads_lines(request))
    batch = store_batch(services, request, response, Format(lambda *_: [record]), options)
    _respond(request, response, batch, LineCounts())


def _without_topic(request: falcon.Request) -> query_string.Parameters:
    """Separate the `topic` that selects where to store a record from the record's own attribute `topic`.

    Python's HTTPHandler appends the attributes of a record to its URL, beginning with `name`. In
    `?topic=audit&name=root&topic=orders`, the record goes to the topic `audit`, and has the field topic=orders.

    This returns all parameters with topic=orders, and changes `request.params` in place to have topic=audit.
    """
    url_query, _, record_query = f"&{request.query_string}".partition("&name=")
    record_params = {name: value for name, value in request.params.items() if name != "topic"}
    request_params = cast("dict[str, str | list[str]]", request.params)
    request_params.pop("topic", None)
    for params, encoded in ((request_params, url_query), (record_params, record_query)):
        topic = parse_query_string(encoded, keep_blank=True).get("topic")
        if topic is not None:
            params["topic"] = topic
    return record_params


def timestamps_of(params: dict[str, str]) -> Timestamps:
    """Return a timestamp parser for the time zone in the parameter `tz`, by default UTC. Raises RequestError."""
    try:
        return Timestamps(zone_of(params["tz"]) if "tz" in params else UTC)
    except ValueError as error:
        raise RequestError(f"tz must be a time zone like Europe/Berlin or -05:00, not {params['tz'][:40]!r}") from error


def added_fields(request: falcon.Request) -> dict[str, object]:
    """Return the default fields for all records, from `field.NAME` parameters and syslog-ng's headers."""
    fields: dict[str, object] = {name: value for name in SYSLOG_NG if (value := request.get_header(f"X-Syslog-{name}"))}
    if "field." in request.params:
        raise RequestError("a field needs a name, such as field.service=web")
    return fields | {
        name.removeprefix("field."): value for name, value in request.params.items() if name.startswith("field.")
    }


def _respond(request: falcon.Request, response: falcon.Response, batch: BatchOutcome, lines: LineCounts) -> None:
    """Answer with the numbers of stored, rejected and dropped records, or with an error.

    A batch that is only partly valid gets a 200 that says so, because after an error a shipper would send the stored
    records again.

    `lines` counts the lines that were stored despite a problem, such as a missing time.
    """
    # A ServiceError means that the nodes have not confirmed some records, so the client should retry.
    error = batch.error
    if isinstance(error, ServiceError):
        if not batch.stored:
            raise error
        message = f"{batch.stored} records are stored, but {len(batch.unconfirmed)} are not confirmed: {error}"
        middleware.set_problem(
            request, response, 503, message, kind=problem_details.type_of(error), stored=batch.stored
        )
        return

    # Report the first refusal. It becomes an error only if no record was stored or dropped.
    count = IngestCount(batch.stored)
    if batch.refused:
        index, reason = next(iter(batch.refused.items()))  # the first one
        count = IngestCount(batch.stored, len(batch.refused), f"record {index + 1}: {reason}")
        if not batch.stored and not batch.dropped:
            error_type = TooLargeError if isinstance(batch.outcomes[index], TooLargeError) else RequestError
            raise error_type(f"nothing is stored; {count.message}")
    count = msgspec.structs.replace(  # the response leaves out a number that is 0
        count,
        undated=lines.undated or UNSET,
        broken_json=lines.broken_json or UNSET,
        dropped=batch.dropped or UNSET,
        unmatched=lines.unmatched or UNSET,
        cut=batch.cut_warning or UNSET,
        note=_note_about(lines) or UNSET,
    )
    response.data = msgspec.json.encode(count)


def _note_about(lines: LineCounts) -> str:
    sentences = []
    if lines.lacks_zone:
        sentences.append(
            "Times without a zone were read as UTC; name their zone, such as ?tz=Europe/Berlin or ?tz=UTC."
        )
    if lines.undated and lines.has_ambiguous_date:
        sentences.append(
            "Dates such as 01/02/2026 do not show which number is the day; "
            'give their layout in [formats.NAME], such as time = "%d/%m/%Y %H:%M:%S", and add ?parse=NAME.'
        )
    if lines.is_not_utf8:
        sentences.append(
            "Lines that are not UTF-8 were read as Windows-1252; "
            "name their encoding, such as Content-Type: text/plain; charset=gbk."
        )
    if lines.not_rows:
        sentences.append(f"Titles and totals of the table that were left out: {lines.not_rows}.")
    return " ".join(sentences)
