"""Handles `POST /api/PROJECT/envelope/` and the older `/store/`, where Sentry's SDKs send their events.

These routes take a DSN key instead of a token. `facade.ingest.sentry` turns their bodies into records.
"""

import json
import time
from collections.abc import Callable
from functools import partial

import falcon
from msgspec.structs import replace

from common.errors import RequestError, ServiceError
from facade import compression_and_charsets
from facade.api.sentry_sender_auth import EventSender, admit_sender, key_in_request
from facade.client.write_outcomes import KeyTakenError
from facade.greenlet_scheduler import CpuMeter
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import body_of, set_headers
from facade.ingest.api.sentry_receipt import EnvelopeReceipt
from facade.ingest.memory_limits import MEDIUM_BYTES, SMALL_BYTES
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.sending.outgoing_batch import BatchOutcome
from facade.ingest.sentry.draft_to_record import RecordMaker
from facade.ingest.sentry.envelopes import SentryEnvelope, dsn_in, parse_envelope, parse_single_event
from facade.ingest.store_request_body import Body, Producer, Upload

# Anybody can use the key of a web page, so a decompression bomb sent with it must not get the large memory slot.
WEB_BODY_BYTES = MEDIUM_BYTES
COSTLY_BYTES = 32_768  # Decoding and masking a larger body needs a memory slot, of which a key gets one at a time.

_BYTES = Format(lambda body, _options, _limits: body)
_OPTIONS = FormatOptions(reads_lines=False, masks_secrets=True)


def post_envelope(services: IngestServices, request: falcon.Request, response: falcon.Response, project: str) -> None:
    """Store the event, the logs and the check-ins of an envelope, and decline its other items."""
    body = body_of(request)
    dsn = ""
    if not key_in_request(request):  # A tunnel forwards only the body, whose first line has the DSN.
        dsn, body = _peek_at_dsn(body)
    sender = admit_sender(services, request, project, dsn=dsn)
    _receive(services, request, response, sender=sender, body=body, parse=parse_envelope)


def post_event(services: IngestServices, request: falcon.Request, response: falcon.Response, project: str) -> None:
    """Store one event, which is the whole body."""
    sender = admit_sender(services, request, project)
    _receive(services, request, response, sender=sender, body=body_of(request), parse=parse_single_event)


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
        # The receipt decides which items are stored, which are declined, and which exceed the rate limit.
        receipt = EnvelopeReceipt(envelope, sender)
        sent_ns = ns_of(envelope.headers.get("sent_at"))
        maker = _record_maker(services, sender, upload, received_ns, sent_ns)
        # `logged_exceptions` remembers events, to give their stack traces to the logs that follow. Web pages bypass
        # it, because a flood of their events would displace those of servers.
        if sender.is_for_web:
            records = map(maker.record, receipt.drafts())
        else:
            records = map(partial(services.logged_exceptions.record, maker, sender.name), receipt.drafts())
        batch = upload.store_premasked(records)
        _require_stored(batch, has_event=bool(receipt.event))

    for kind, count in receipt.declined.items():
        services.declined.add(sender.topic, sender.service, kind, count)
    if rate_limits := receipt.rate_limits:
        response.set_header("X-Sentry-Rate-Limits", rate_limits)
    if not sender.is_for_web:  # These headers name logging nodes, which a public web page must not learn.
        set_headers(response, batch)
    response.data = json.dumps({"id": receipt.event.event_id} if receipt.event else {}).encode()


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


def _require_stored(batch: BatchOutcome, *, has_event: bool) -> None:
    """Raise an error if the nodes have failed, or if the event or all of the records were refused.

    A record is refused if it is too old, for example. `has_event` says that the envelope has an event.
    """
    if isinstance(batch.error, ServiceError):
        raise batch.error
    # `batch.refused` maps the index of each refused record to the reason. KeyTakenError does not count as invalid: it
    # means that a record with this idempotency key was stored earlier, even if it has been erased since.
    invalid_indexes = [index for index in batch.refused if not isinstance(batch.outcomes[index], KeyTakenError)]
    is_event_invalid = has_event and 0 in invalid_indexes  # The event is the first record.
    are_all_invalid = invalid_indexes and len(invalid_indexes) == batch.count
    if is_event_invalid or are_all_invalid:
        raise RequestError(batch.refused[invalid_indexes[0]])


def _peek_at_dsn(body: Body) -> tuple[str, Body]:
    """Return the DSN in an envelope's headers or "", and a body that can still be read from its start.

    The sender is not known yet, so this decompresses only a small body.
    """
    peeked = body.read(SMALL_BYTES)
    # Every call of this `read` begins with `peeked` again. That works because an upload reads its body in one call.
    rewound_body = replace(body, read=lambda size: peeked[:size] + body.read(max(size - len(peeked), 0)))
    try:
        text = compression_and_charsets.decoded(
            peeked, body.content_encoding or compression_and_charsets.detected(peeked), SMALL_BYTES
        )
    except RequestError:
        return "", rewound_body
    return dsn_in(text), rewound_body
