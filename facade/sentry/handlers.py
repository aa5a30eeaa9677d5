"""Handles the paths below `/api/PROJECT/`, where Sentry's SDKs send their events and cron jobs check in.

These routes take a DSN key instead of a token, which `sender_auth` has checked before a handler is called.
"""

import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial

import falcon
from msgspec.structs import replace

from common.errors import ForbiddenError, MissingError, RequestError, ServiceError
from facade.api import query_string
from facade.api.write_route_helpers import set_dropped_header
from facade.greenlet_scheduler import CpuMeter
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import body_of
from facade.ingest.memory_limits import MEDIUM_BYTES, SMALL_BYTES
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.sending.outgoing_batch import BatchOutcome
from facade.ingest.store_request_body import Body, Producer, Upload
from facade.sentry.cron_check_ins import parse_url_check_in
from facade.sentry.draft_to_record import RecordDraft, RecordMaker
from facade.sentry.envelopes import SentryEnvelope, parse_envelope, parse_single_event
from facade.sentry.logged_exceptions import LoggedExceptions
from facade.sentry.oversized_envelopes import shortened_envelope
from facade.sentry.receipt import EnvelopeReceipt
from facade.sentry.sender_auth import EventSender, admit_sender, key_in_request
from facade.sentry.source_maps.original_frames import apply_source_maps

# Anybody can use the key of a web page, so a decompression bomb sent with it must not get the large memory slot.
WEB_BODY_BYTES = MEDIUM_BYTES
COSTLY_BYTES = 32_768  # Decoding and masking a larger body needs a memory slot, of which a key gets one at a time.

# What Sentry's other endpoints receive, by the first segment of their path. Sources shows these names.
_UNSUPPORTED_KINDS = {
    "security": "security report",
    "csp-report": "security report",
    "nel": "network error report",
    "minidump": "minidump",
    "unreal": "Unreal crash report",
    "playstation": "PlayStation crash report",
    "events": "attachment",
    "otlp": "OTLP request",
    "integration": "OTLP or log drain request",
}

_BYTES = Format(lambda body, _options, _limits: body)
_OPTIONS = FormatOptions(reads_lines=False, masks_secrets=True)


def post_envelope(services: IngestServices, request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Store the event, the logs and the check-ins of an envelope, and decline its other items."""
    sender, body = request.context.sender, request.context.body

    def shorten(pieces: Iterator[bytes], limit_bytes: int) -> bytes:
        # Shortening is costly even if it succeeds, so count the request as oversized now. Clearing `on_too_large`
        # keeps the middleware from counting it again after a 413.
        request.context.on_too_large = None
        sender.quota.count_oversized()
        return shortened_envelope(pieces, limit_bytes)

    _receive(services, request, response, sender=sender, body=replace(body, shorten=shorten), parse=parse_envelope)


def post_event(services: IngestServices, request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Store one event, which is the whole body."""
    _receive(
        services, request, response, sender=request.context.sender, body=body_of(request), parse=parse_single_event
    )


def check_in(
    services: IngestServices,
    request: falcon.Request,
    response: falcon.Response,
    *,
    monitor: str,
    **_path: str,
) -> None:
    """Store the check-in of a cron job that has no SDK, as in `curl .../cron/backup/KEY/?status=ok`."""
    sender = request.context.sender
    if sender.is_for_web:
        raise ForbiddenError(
            "a DSN for web pages cannot send check-ins, because its key is public; "
            "`threefold dsn add SERVICE` creates one that can"
        )
    parse = partial(parse_url_check_in, monitor, query_string.single(request.params))
    _receive(services, request, response, sender=sender, body=body_of(request), parse=parse)
    # Sentry also answers 202. The body is empty, because cron mails whatever a job prints.
    response.status = falcon.HTTP_202
    response.data = b""


def refuse_unsupported(
    services: IngestServices, request: falcon.Request, _response: falcon.Response, project: str, rest: str
) -> None:
    """Answer any other path of Sentry's with 404 and the reason. The path may contain a key, so it is not quoted."""
    if not project.isdecimal():  # This is meant for another API, such as Loki's /api/prom/push.
        raise falcon.HTTPNotFound
    endpoint, _, after_endpoint = rest.partition("/")
    subject = "this path of Sentry's API"
    if kind := _UNSUPPORTED_KINDS.get(endpoint):
        subject = f"Sentry's endpoint /{endpoint}/"
        # Nobody reads the response to a browser's report or to a crash, so Sources shows those that have a valid key.
        with suppress(RequestError, ServiceError):
            sender = admit_sender(services, request, project, key_in_request(request) or after_endpoint.strip("/"))
            services.declined.add(sender.topic, sender.service, kind)
    raise MissingError(
        f"{subject} is not supported; Threefold accepts events and logs at /api/PROJECT/envelope/, "
        "and check-ins at /api/PROJECT/cron/MONITOR/KEY/"
    )


def _receive(
    services: IngestServices,
    request: falcon.Request,
    response: falcon.Response,
    *,
    sender: EventSender,
    body: Body,
    parse: Callable[[bytes], SentryEnvelope],
) -> None:
    """Store the records in a request from a Sentry SDK, and respond once they are on disk.

    `parse` turns the decompressed body into an *envelope*, which is Sentry's list of items such as an event or logs.
    The CPU time that this takes is charged to the sender's quota.
    """
    received_ns = time.time_ns()
    if sender.is_for_web:
        body = replace(body, limit_bytes=WEB_BODY_BYTES)
    producer = _producer(sender, request)

    with CpuMeter(sender.quota.charge_cpu), services.sink.open(_BYTES, body, producer, _OPTIONS) as (upload, data):
        # The sink gives the decompressed body, unparsed. Parsing a large one needs a further reservation of memory.
        if len(data) > COSTLY_BYTES:
            upload.reserve(SMALL_BYTES)
        envelope = parse(data)
        sent_ns = ns_of(envelope.headers.get("sent_at"))
        maker = _record_maker(services, sender, upload, received_ns, sent_ns)

        def store(drafts: Iterable[RecordDraft]) -> BatchOutcome:
            # `logged_exceptions` remembers events, to give their stack traces to the logs that follow. Web pages
            # bypass it, because a flood of their events would displace those of servers.
            if sender.is_for_web:
                return upload.store_premasked(map(maker.record, drafts))
            return upload.store_premasked(
                map(partial(services.state(LoggedExceptions).record, maker, sender.name), drafts)
            )

        def must_hurry() -> bool:
            # A large event holds its key's only memory slot, and the key's other large events queue behind it.
            return len(data) > COSTLY_BYTES and services.sink.is_queue_long(sender.name)

        map_frames = partial(apply_source_maps, services, sender.service, must_hurry=must_hurry)
        receipt = EnvelopeReceipt(sender, store, map_frames)
        try:
            receipt.receive(envelope)
        finally:  # SDKs do not report an error response, so only Sources shows that an invalid event was lost.
            for kind, count in receipt.declined.items():
                services.declined.add(sender.topic, sender.service, kind, count)

    if rate_limits := receipt.rate_limits:
        response.set_header("X-Sentry-Rate-Limits", rate_limits)
    if not sender.is_for_web:  # A public web page must not learn the names of the logging nodes.
        nodes = dict.fromkeys(node for batch in receipt.batches for node in batch.nodes)
        response.set_header("X-Logging-Node", ", ".join(nodes))
        set_dropped_header(response, sum(batch.dropped for batch in receipt.batches))
    answer = {"id": receipt.event_id} if receipt.event_id else {}
    if receipt.first_error:
        answer["warning"] = f"an item was not stored: {receipt.first_error}"
    response.data = json.dumps(answer).encode()


def _producer(sender: EventSender, request: falcon.Request) -> Producer:
    """Describe a sender to the sink, which stores uploads: its scope for duplicates, its topic and its CPU limit.

    An event whose id is already stored in the same scope, such as `sentry/shop`, is a duplicate. The scope names the
    service and not the DSN key, so an event that is resent with a new key is still stored once. Web pages have a
    separate scope, so that the public cannot suppress a server's event by sending its id first.
    """
    scope = "sentry-web" if sender.is_for_web else "sentry"
    return Producer(
        f"{scope}/{sender.service}",
        lambda _index: sender.topic,  # All records go to the key's topic.
        request.context.timing,
        untrusted_name=sender.name,
        check=sender.quota.require_cpu,
    )


def _record_maker(
    services: IngestServices, sender: EventSender, upload: Upload, received_ns: int, sent_ns: int
) -> RecordMaker:
    """Set up the maker of one request's records. `sent_ns` is when the SDK has sent it, by the SDK's own clock."""
    return RecordMaker(
        service=sender.service,
        trusts_host=not sender.is_for_web,  # A web page's key is public, so anybody could claim any host.
        mask=upload.pipeline.masked_nested,
        is_exempt=upload.pipeline.is_exempt,
        limits=services.maker.limits,
        received_ns=received_ns,
        sent_ns=sent_ns,
    )
