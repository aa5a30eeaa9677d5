"""Handles `POST /v1/collect`, to which `threefold collect` sends chunks of the log files that it follows.

Each chunk carries idempotency keys, so the collector can repeat a request without storing any line twice.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Annotated

import falcon
import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType, structs

from common import ids
from common.errors import KeyConflictError, NotUpgradedError
from common.protocol.log_message import Vector
from common.text.bytes_to_text import codec_of_lines
from common.text.durations import NS_PER_MS
from common.topics import shown_name
from facade.api import query_string
from facade.api.write_route_helpers import set_dropped_header
from facade.ingest.api import collector_gaps
from facade.ingest.api.autodetect_handler import added_fields, timestamps_of
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import (
    drop_conditions,
    open_upload_with_random_keys,
    other_parameters,
    topic_of_write,
)
from facade.ingest.api.schema import DroppedCount
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.protocols.collector_chunks import COLLECTOR_HOST, ChunkReader, ChunkResult
from facade.ingest.protocols.collector_receipts import ReceiptCheck
from facade.ingest.sending.lost_requests import LostLines, LostResult

_Numbers = dict[str, int]  # of records, by their origin


class CollectResult(Struct, frozen=True):
    """The response to `POST /v1/collect`."""

    stored: Annotated[int, Meta(description="Number of records that this attempt or an earlier one has stored")]
    chunks: list[ChunkResult]
    cluster_id: Annotated[str, Meta(description="Id of the cluster; empty while this server does not know it yet")]
    differing: Annotated[int, Meta(description="Those that were stored in another form")] | UnsetType = UNSET
    dropped: DroppedCount | UnsetType = UNSET
    topic: Annotated[str, Meta(description="The topic of the records, if the cluster has topics")] | UnsetType = UNSET
    lost: LostResult | UnsetType = UNSET  # if the request names lost ones, and the nodes can look for them
    receipt: Annotated[_Numbers, Meta(description="The log has the records while it holds these")] | UnsetType = UNSET
    held: Annotated[_Numbers, Meta(description="For `check`; absent if the log may be incomplete")] | UnsetType = UNSET
    lost_numbers: Annotated[list[int], Meta(description="For `check`: its lost sealed numbers")] | UnsetType = UNSET
    backup_age_s: Annotated[float, Meta(description="Seconds since the last backup began")] | UnsetType = UNSET
    is_reported: Annotated[bool, Meta(description="For `check`: the status has its report")] | UnsetType = UNSET


def post(services: IngestServices, request: falcon.Request, response: falcon.Response) -> None:
    """Store the complete log entries of each chunk, and respond with a result for each chunk.

    After a 503, the collector repeats the same request, which stores whatever was still missing.

    A *chunk* is a piece of one log file that the collector has read. Its records get idempotency keys, so those that an
    earlier attempt has stored are not stored twice.
    """
    store = partial(_store, services, request, response)
    services.abandoned_uploads.serve(request, response, store, services.client.scheduler)


def _store(services: IngestServices, request: falcon.Request, response: falcon.Response) -> Callable[[], bytes]:
    """Store the chunks and write the response. Return a function that makes the response body for a retry."""
    params = other_parameters(services.topics, request, repeatable="drop")
    query_string.refuse_unknown(params, ("field.NAME", "tz", "drop", "since", "parse", "encoding"))
    codec = codec_of_lines(params.get("encoding", ""))
    since_ns = query_string.ms_of(params["since"], "since", None) * NS_PER_MS if "since" in params else 0
    options = FormatOptions(
        default_fields=added_fields(request),
        timestamps=timestamps_of(params),
        drop=drop_conditions(services, request),
    )

    # The body has a format of its own, whose reader also collects the result of each chunk.
    chunks = Format(
        lambda body, given, _: ChunkReader(
            body, given.timestamps, given.default_fields, since_ns, given.formats, codec=codec
        )
    )

    seen_before = services.client.session.vector
    earlier_records = 0  # in the batches before the current one
    stored = 0
    differing = 0
    with open_upload_with_random_keys(services, request, chunks, options) as (upload, reader):
        parts = upload.pipeline.collected_parts(reader)
        lost_lines = None
        if reader.lost:
            with suppress(NotUpgradedError):  # The collector then warns that lines may be stored twice.
                lost_lines = LostLines(services.client, topic_of_write(services, request), reader.lost)
        if lost_lines:
            batches = upload.store_keyed(lost_lines.noted(parts, reader), lost_lines.without_repeats)
        else:
            batches = upload.store_keyed(parts)

        # Each `batch` is the outcome of some consecutive records. Its indexes start at 0, whereas the reader numbers
        # the records of the whole request.
        for batch in batches:
            for index, reason in batch.refused.items():
                if isinstance(batch.outcomes[index], KeyConflictError):
                    # The key is already stored, with different content. Keys are unique, so that is this same record
                    # from an earlier attempt, when it was parsed differently, for example because its time was still in
                    # the future. It is counted separately, so that the collector can warn that another form is kept.
                    differing += 1
                else:
                    reader.reject(earlier_records + index, reason)
            earlier_records += batch.count
            stored += batch.stored

    # A differing record also counts as stored. UNSET leaves a number out of the response if it is 0.
    dropped = upload.pipeline.dropped
    set_dropped_header(response, dropped)
    topic = shown_name(topic_of_write(services, request)) if services.has_topics else UNSET
    lost = lost_lines.result() if lost_lines else UNSET
    result = CollectResult(
        stored + differing, reader.results, services.cluster_id(), differing or UNSET, dropped or UNSET, topic, lost
    )
    if lost_lines and lost_lines.has_left_out_lines:  # The lost requests may have stored them in any origin.
        result = structs.replace(result, receipt=_receipt((), services.client.session.vector, request))
    elif result.stored or (reader.results and not dropped):  # Lines that were only dropped need no receipt.
        result = structs.replace(result, receipt=_receipt(seen_before, services.client.session.vector, request))
    if reader.check:
        result = _with_check(result, reader.check, services, request)
    if backup_ms := services.backup_ms():
        result = structs.replace(result, backup_age_s=(ids.now_ms() - backup_ms) / 1_000)
    response.data = msgspec.json.encode(result)
    return partial(msgspec.json.encode, result)


def _receipt(seen_before: Vector, seen_now: Vector, request: falcon.Request) -> _Numbers:
    """Return the entries of this facade's session that cover a request, given the session before and after it.

    New records have advanced their origins. If none has advanced, an earlier attempt has stored them in any origin.
    """
    advanced = set(seen_now).difference(seen_before)
    seal = request.context.seal()
    return {str(origin): seal.sealed_number(origin, upto) for origin, upto in sorted(advanced or seen_now)}


def _with_check(
    result: CollectResult, check: ReceiptCheck, services: IngestServices, request: falcon.Request
) -> CollectResult:
    """Answer a collector's question about its receipts, and store its report of a gap."""
    if check.origins:
        held = collector_gaps.held_records(services.client, check.origins)
        if held is not None:
            seal = request.context.seal()
            shown = {} if seal.hides_counts else {str(origin): upto for origin, upto in held.items()}
            lost_numbers = collector_gaps.lost_numbers(held, check.sealed, seal)
            result = structs.replace(result, held=shown, lost_numbers=lost_numbers or UNSET)
    if check.report:
        host = str(added_fields(request).get(COLLECTOR_HOST, ""))
        collector_gaps.store_report(services.client, check.report, host, request.context.timing)
        result = structs.replace(result, is_reported=True)
    return result
