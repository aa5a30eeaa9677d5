"""The HTTP handlers that read messages: `GET /v1/messages`, `/v1/messages/{id}`, `/v1/counts` and `/v1/fields`."""

from collections.abc import Generator
from urllib.parse import urlencode

import falcon
import msgspec
from msgspec.structs import replace

from common.analysis.largest_services import MOST_READS
from common.errors import MissingError, RequestError
from common.protocol.read_position import BEGINNING, NOW, PREFIX
from common.protocol.requests_and_replies import Page
from common.query.protocol.search import stages_of
from facade import compression_and_charsets
from facade.api import query_string
from facade.api.responses import stream
from facade.greenlet_scheduler import CONNECTION_CLOSED
from facade.query import counts, field_listing, paging, read_from_position, search_params, server_sent_events
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.client.parallel_scans import DividedScan
from facade.query.handler_dependencies import QueryServices
from facade.query.messages_to_json import Presenter, message_body
from facade.query.schema import EVENTS, MessagePage


@suggestions.corrects_errors
def list_messages(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with a page, with all matching messages as NDJSON, or with new ones as server-sent events."""
    last_event_id = request.get_header("Last-Event-ID")
    response.append_header("Vary", "Accept, Accept-Encoding")
    media_type = request.client_prefers((falcon.MEDIA_JSON, compression_and_charsets.NDJSON, EVENTS))
    # A client of events that reconnects sends the id of its last event, which is a position or the id of a message.
    resumes_at_position = media_type == EVENTS and last_event_id and last_event_id.startswith(PREFIX)
    if "position" in request.params or resumes_at_position:
        _read_from_position(services, request, response, media_type, last_event_id if media_type == EVENTS else None)
    elif media_type == EVENTS:
        _follow_by_id(services, request, response, last_event_id)
    elif media_type == compression_and_charsets.NDJSON:
        if "limit" in request.params:
            raise RequestError(f"limit applies only to JSON pages, not to {compression_and_charsets.NDJSON}")
        _stream_ndjson(
            services,
            request,
            response,
            search_params.parse(request.params, has_topics=services.has_topics, formats=services.formats),
        )
    else:
        _send_page(
            services,
            request,
            response,
            search_params.parse(request.params, has_topics=services.has_topics, formats=services.formats),
        )


def get_message(services: QueryServices, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
    """Answer with one message, or with 404."""
    entry, node = services.client.find(query_string.message_id(message_id, "the id"), request.context.timing)
    response.set_header("X-Logging-Node", node)
    if entry is None:
        raise MissingError(f"there is no message {message_id}")
    response.data = msgspec.json.encode(message_body(entry, services.default_topic))
    response.cache_control = ["no-store"]  # a cache would go on showing it when it is erased


@suggestions.corrects_errors
def count_messages(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with the counts of each step of time, and with the first hint that applies."""
    context = request.context
    question = counts.parse(request.params, has_topics=services.has_topics, formats=services.formats)
    answer, scan = counts.count(services.client, question, context.timing, context.must_end)
    outcome = SearchOutcome(bool(answer.counts), answer.next, scan.is_readable, scan.omits_nothing)
    findings = query_checks.for_count(services, request.params, question, answer, outcome, must_end=context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))


@suggestions.corrects_errors
def list_fields(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    query, survey, top = field_listing.parse(request.params, has_topics=services.has_topics, formats=services.formats)
    wants_record = search_params.wants_record(request.params)
    answer = field_listing.survey(
        services.client, survey, top, request.context.timing, request.context.must_end, reads=MOST_READS
    )
    if wants_record:
        answer = field_listing.with_record_names(answer)
    findings = query_checks.for_search(services, query, SearchOutcome(answer.messages > 0), request.context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))


def _presenter(services: QueryServices, query: search_params.Query) -> Presenter:
    return Presenter(services.client.scheduler, query.extras, query.search, services.default_topic)


def _read_from_position(
    services: QueryServices,
    request: falcon.Request,
    response: falcon.Response,
    media_type: str | None,
    last_event_id: str | None,
) -> None:
    """Answer with the messages that were stored after a position, as events, as NDJSON or as a JSON page.

    The `last_event_id` of a client that reconnects takes precedence over the position in the parameters.
    """
    params = search_params.options(request.params)
    if media_type in (EVENTS, compression_and_charsets.NDJSON):
        query_string.refuse_unknown(params, read_from_position.STREAM_PARAMETERS, f" with position for {media_type}")
    else:
        query_string.refuse_unknown(params, read_from_position.PAGE_PARAMETERS, " with position")

    seal = request.context.seal()  # It decodes the position of this client, and encodes the next one.
    position = (
        read_from_position.position(last_event_id, "Last-Event-ID", seal)
        if last_event_id
        else read_from_position.position(params["position"], "position", seal)
    )
    reader = _create_feed(services, request, position, params, is_live=media_type == EVENTS)
    response.cache_control = ["no-store"]

    # Events and NDJSON are streamed.
    if media_type == EVENTS:
        chunks = server_sent_events.by_position(reader, check_interval_s=services.check_interval_s)
        _send_events(services, request, response, chunks)
        return
    if media_type == compression_and_charsets.NDJSON:
        if position == NOW:
            raise RequestError(
                "position=now returns no lines; request a JSON page, whose `next` is the current position"
            )
        response.content_type = compression_and_charsets.NDJSON
        stream(request, response, reader.lines(lambda: response.set_header("X-Truncated", "true")), services.streams)
        return

    # Otherwise read one JSON page. If it is empty and the client allows it, wait for a message.
    limit = search_params.limit(params)
    wait_s = read_from_position.wait_s(params)
    page = reader.page(limit)
    if wait_s and not (page.entries or page.truncated):
        # A waiting reader counts as a stream. Otherwise such readers could take the place of all posts.
        services.streams.admit()
        try:
            page = reader.awaited_page(limit, wait_s)
        finally:
            services.streams.release()

    response.set_header("X-Logging-Node", page.node)
    next_position = seal.sealed(page.next)
    response.append_link(f"/v1/messages?{urlencode({**request.params, 'position': next_position}, doseq=True)}", "next")

    messages = list(reader.presenter.bodies(page.entries))
    query = search_params.Query(search=reader.search, given=request.params)
    # Only a reader's first request gets the hints that cost requests to the nodes, because it may poll often.
    if position in (BEGINNING, NOW):
        advice = members_of(
            query_checks.for_search(services, query, SearchOutcome(bool(messages)), request.context.must_end)
        )
    else:
        advice = members_of(query_checks.for_poll(services, query))
    unmatched = reader.unmatched if stages_of(reader.search) else msgspec.UNSET
    answer = MessagePage(messages, next_position, page.more, page.truncated or msgspec.UNSET, unmatched, **advice)
    response.data = msgspec.json.encode(answer)


def _create_feed(
    services: QueryServices, request: falcon.Request, position: str, params: dict[str, str], *, is_live: bool
) -> read_from_position.Feed:
    """Create the Feed that reads the messages which match the request's search, from the log position `position` on.

    `params` has the request's parameters other than those of the search. `is_live` is True for an event stream. If its
    user has signed in by a cookie or a proxy, such a stream gets a time limit, so that it does not outlast the session
    for long.
    """
    must_end = request.context.must_end
    if is_live:
        must_end = services.access.limit_stream(request.context.principal, must_end)
    return read_from_position.Feed(
        services.client,
        services.subscriptions,
        position,
        search_params.search(request.params, has_topics=services.has_topics, formats=services.formats),
        extras=search_params.extras(params),
        default_topic=services.default_topic,
        # The seal encrypts the positions for a client that is limited to some topics.
        seal=request.context.seal(),
        must_end=must_end,
        closed=request.env.get(CONNECTION_CLOSED),
        timing=request.context.timing,
    )


def _send_page(
    services: QueryServices, request: falcon.Request, response: falcon.Response, query: search_params.Query
) -> None:
    """Answer with one JSON page. A search may need several replies of the nodes to fill it."""
    limit = query.limit
    context = request.context

    # Without a search, the first reply is already a full page.
    with DividedScan(services.client, query.request(limit), Page, context.timing, wanted=limit) as scan:
        page = paging.fill_page(scan, limit, context.must_end) if query.search else next(scan)
    response.set_header("X-Logging-Node", page.node)

    messages = list(_presenter(services, query).bodies(page.entries))
    outcome = SearchOutcome(bool(messages), page.next, scan.is_readable, scan.omits_nothing)
    advice = members_of(query_checks.for_search(services, query, outcome, context.must_end))
    answer = MessagePage(messages, page.next, unmatched=scan.unmatched(page.next), **advice)
    response.data = msgspec.json.encode(answer)
    if page.next:
        response.append_link(f"/v1/messages?{query.following(page.next)}", "next")


def _stream_ndjson(
    services: QueryServices, request: falcon.Request, response: falcon.Response, query: search_params.Query
) -> None:
    """Stream all matches as NDJSON. The first page is read up front, so that its errors can still set the status."""
    scan = DividedScan(services.client, query.request(), Page, request.context.timing)
    # No background work starts before the second page is requested, so nothing leaks if the stream never begins.
    first = next(scan)
    presenter = _presenter(services, query)
    response.set_header("X-Logging-Node", first.node)
    response.content_type = compression_and_charsets.NDJSON
    stream(request, response, paging.ndjson(scan, first, presenter), services.streams)


def _follow_by_id(
    services: QueryServices, request: falcon.Request, response: falcon.Response, last_event_id: str | None
) -> None:
    """Send new messages as server-sent events, resuming after `last_event_id` or the parameter `after`, if given."""
    params = search_params.options(request.params)
    query_string.refuse_unknown(params, ("after", "with", *search_params.SEARCH), f" for {EVENTS}")
    cursor = last_event_id or params.get("after")
    after = query_string.message_id(cursor, "Last-Event-ID" if last_event_id else "after") if cursor else None
    # The feed supplies only new messages. `by_id` first searches the log for those since `after`.
    feed = _create_feed(services, request, NOW, params, is_live=True)
    chunks = server_sent_events.by_id(
        feed, after=after, reconnected=last_event_id is not None, check_interval_s=services.check_interval_s
    )
    _send_events(services, request, response, chunks)


def _send_events(
    services: QueryServices, request: falcon.Request, response: falcon.Response, chunks: Generator[bytes, None, None]
) -> None:
    """Stream the chunks as server-sent events, with headers that keep proxies from caching or buffering them."""
    response.content_type = EVENTS
    response.cache_control = ["no-store"]
    response.set_header("X-Accel-Buffering", "no")  # else nginx holds events back until 4 KiB have come
    stream(request, response, server_sent_events.with_refusal(chunks), services.streams)
