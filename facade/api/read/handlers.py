"""The handlers of requests that read messages."""

from collections.abc import Generator
from urllib.parse import urlencode

import falcon
import msgspec
from msgspec.structs import replace

from common.errors import MissingError, RequestError
from common.protocol.messages import Page
from common.protocol.position import BEGINNING, NOW, PREFIX
from common.protocol.search import stages_of
from facade import coding
from facade.api import query, responses, schema
from facade.api.read import counts, events, feed, fields, hints, patterns, unreadable
from facade.api.read.presenter import Presenter, message_body
from facade.api.schema import EVENTS
from facade.api.services import Services
from facade.client.scans import DividedScan
from facade.scheduler import CONNECTION_CLOSED


def get_logs(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Stream all messages in the order of their ids; the first page is read before the status is sent."""
    scan = DividedScan(services.client, query.Query().request(), Page, request.context.timing)
    first = next(scan)
    response.content_type = falcon.MEDIA_JSON
    response.set_header("X-Logging-Node", first.node)
    stream(request, response, responses.logs(services.client, scan, first), services.streams if first.next else None)


def list_messages(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with a page, with all matching messages as NDJSON, or with new ones as server-sent events."""
    last = request.get_header("Last-Event-ID")
    response.append_header("Vary", "Accept, Accept-Encoding")
    match form := request.client_prefers((falcon.MEDIA_JSON, coding.NDJSON, EVENTS)):
        case _ if request.params.keys() & {"position", "since"} or (
            form == EVENTS and last and last.startswith(PREFIX)
        ):
            _since(services, request, response, form, last if form == EVENTS else None)
        case "text/event-stream":
            _follow(services, request, response, last)
        case "application/x-ndjson":
            if "limit" in request.params:
                raise RequestError(f"limit applies only to JSON pages, not to {coding.NDJSON}")
            _everything(services, request, response, query.parse(request.params, has_topics=services.has_topics))
        case _:
            _page(services, request, response, query.parse(request.params, has_topics=services.has_topics))


def get_message(services: Services, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
    """Answer with one message, or with 404."""
    entry, node = services.client.find(query.message_id(message_id, "the id"), request.context.timing)
    response.set_header("X-Logging-Node", node)
    if entry is None:
        raise MissingError(f"there is no message {message_id}")
    response.data = msgspec.json.encode(message_body(entry, services.default_topic))
    response.cache_control = ["no-store"]  # a cache would go on showing it when it is erased


def count_messages(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    question, context = counts.parse(request.params, has_topics=services.has_topics), request.context
    answer, scan = counts.count(services.client, question, context.timing, context.must_end)
    wanted, field = question.messages, question.request.of
    has_matches = bool(answer.counts)
    hint = _mistake(services, request, wanted, has_matches=has_matches, end=answer.next, is_readable=scan.is_readable)
    if field and answer.counts and not (hint or scan.is_readable):
        hint = unreadable.for_statistics(services.client, wanted, field, context.must_end, answer.next) or hint
    lacks_numbers = answer.counts and field and not any(step.stats for step in answer.counts)
    if lacks_numbers and not (hint or answer.next):
        hint = f"None of these messages has a number in the field {field}."
    hint = hint or _omission(
        services, request, wanted, has_matches=has_matches, end=answer.next, omits_nothing=scan.omits_nothing
    )
    response.data = msgspec.json.encode(replace(answer, hint=hint or msgspec.UNSET))


def list_fields(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    wanted, survey, top = fields.parse(request.params, has_topics=services.has_topics)
    answer = fields.survey(services.client, survey, top, request.context.timing, request.context.must_end)
    hint = _hint(services, request, wanted, has_matches=answer.messages > 0)
    response.data = msgspec.json.encode(replace(answer, hint=hint))


def list_patterns(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    question = patterns.parse(request.params, has_topics=services.has_topics)
    answer = patterns.PatternSearch(services.client, request.context.timing, request.context.must_end).answer(question)
    hint = _hint(services, request, question.messages, has_matches=answer.messages > 0 or answer.approximate)
    response.data = msgspec.json.encode(replace(answer, hint=hint))


def _presenter(services: Services, wanted: query.Query) -> Presenter:
    return Presenter(services.client.scheduler, wanted.extras, wanted.search, services.default_topic)


def _hint(
    services: Services,
    request: falcon.Request,
    wanted: query.Query,
    *,
    has_matches: bool,
    end: str | None = None,
    is_readable: bool = False,
    omits_nothing: bool = False,
) -> str | msgspec.UnsetType:
    """The hint of a response whose `next` is `end`."""
    hint = _mistake(services, request, wanted, has_matches=has_matches, end=end, is_readable=is_readable)
    hint = hint or _omission(services, request, wanted, has_matches=has_matches, end=end, omits_nothing=omits_nothing)
    return hint or msgspec.UNSET


def _mistake(
    services: Services,
    request: falcon.Request,
    wanted: query.Query,
    *,
    has_matches: bool,
    end: str | None,
    is_readable: bool,
) -> str:
    """The hint for a mistake in a query. Only the first and the last response check for missing fields."""
    must_end = request.context.must_end
    if end and "after" in wanted.given:
        hint = hints.for_text(wanted)
    else:
        hint = hints.for_query(services, wanted, must_end, has_matches=has_matches)
    if not (hint or is_readable):
        hint = unreadable.for_comparisons(services.client, wanted, must_end, end)
    return hint


def _omission(
    services: Services,
    request: falcon.Request,
    wanted: query.Query,
    *,
    has_matches: bool,
    end: str | None,
    omits_nothing: bool,
) -> str:
    """The hint for what a query leaves out. Only the first and the last response look for that."""
    if end and "after" in wanted.given:
        return ""
    must_end = request.context.must_end
    return hints.for_omissions(services, wanted, must_end, has_matches=has_matches, omits_nothing=omits_nothing)


def _since(
    services: Services, request: falcon.Request, response: falcon.Response, form: str | None, last: str | None
) -> None:
    """Answer with what a position lacks; that of a client which reconnects is `last`."""
    params = query.options(request.params)
    name = "since" if "since" in params else "position"
    if params.keys() >= {"position", "since"}:
        raise RequestError("since is the earlier name of position: give one of them, such as position=now")
    if form in (EVENTS, coding.NDJSON):
        query.refuse_unknown(params, feed.STREAM_PARAMETERS, f" with {name} for {form}")
    else:
        query.refuse_unknown(params, feed.PAGE_PARAMETERS, f" with {name}")
    seal = request.context.seal()
    position = feed.position(last, "Last-Event-ID", seal) if last else feed.position(params[name], name, seal)
    reader = _feed(services, request, position, params, is_live=form == EVENTS)
    response.cache_control = ["no-store"]
    if form == EVENTS:
        _send_events(
            services, request, response, events.by_position(reader, check_interval_s=services.check_interval_s)
        )
        return
    if form == coding.NDJSON:
        if position == NOW:
            raise RequestError(
                f"{name}=now returns no lines; request a JSON page, whose `next` is the current position"
            )
        response.content_type = coding.NDJSON
        stream(request, response, reader.lines(lambda: response.set_header("X-Truncated", "true")), services.streams)
        return
    limit, wait_s = query.limit(params), feed.wait_s(params)
    page = reader.page(limit)
    if wait_s and not (page.entries or page.truncated):
        services.streams.admit()  # else readers that wait could take the place of all posts
        try:
            page = reader.awaited_page(limit, wait_s)
        finally:
            services.streams.release()
    response.set_header("X-Logging-Node", page.node)
    following = seal.sealed(page.next)
    response.append_link(f"/v1/messages?{urlencode({**request.params, name: following}, doseq=True)}", "next")
    messages = list(reader.presenter.bodies(page.entries))
    wanted = query.Query(search=reader.search, given=request.params)
    if position in (BEGINNING, NOW):  # a reader that polls does not look for fields again
        hint = _hint(services, request, wanted, has_matches=bool(messages))
    else:
        hint = hints.for_text(wanted) or msgspec.UNSET
    unmatched = reader.unmatched if stages_of(reader.search) else msgspec.UNSET
    answer = schema.MessagePage(messages, following, page.more, page.truncated or msgspec.UNSET, hint, unmatched)
    response.data = msgspec.json.encode(answer)


def _feed(
    services: Services, request: falcon.Request, position: str, params: dict[str, str], *, is_live: bool
) -> feed.Feed:
    must_end = request.context.must_end
    if is_live:
        must_end = services.access.limit_stream(request.context.principal, must_end)
    return feed.Feed(
        services.client,
        services.subscriptions,
        position,
        query.search(request.params, has_topics=services.has_topics),
        extras=query.extras(params),
        default_topic=services.default_topic,
        seal=request.context.seal(),
        must_end=must_end,
        closed=request.env.get(CONNECTION_CLOSED),
        timing=request.context.timing,
    )


def _page(services: Services, request: falcon.Request, response: falcon.Response, wanted: query.Query) -> None:
    limit, context = wanted.limit, request.context
    with DividedScan(services.client, wanted.request(limit), Page, context.timing, wanted=limit) as scan:
        page = responses.fill_page(scan, limit, context.must_end) if wanted.search else next(scan)
    response.set_header("X-Logging-Node", page.node)
    messages = list(_presenter(services, wanted).bodies(page.entries))
    hint = _hint(
        services,
        request,
        wanted,
        has_matches=bool(messages),
        end=page.next,
        is_readable=scan.is_readable,
        omits_nothing=scan.omits_nothing,
    )
    answer = schema.MessagePage(messages, page.next, hint=hint, unmatched=scan.unmatched(page.next))
    response.data = msgspec.json.encode(answer)
    if page.next:
        response.append_link(f"/v1/messages?{wanted.following(page.next)}", "next")


def _everything(services: Services, request: falcon.Request, response: falcon.Response, wanted: query.Query) -> None:
    scan = DividedScan(services.client, wanted.request(), Page, request.context.timing)
    first = next(scan)  # no split runs ahead before the next page is requested
    presenter = _presenter(services, wanted)
    response.set_header("X-Logging-Node", first.node)
    response.content_type = coding.NDJSON
    stream(request, response, responses.ndjson(scan, first, presenter), services.streams)


def _follow(services: Services, request: falcon.Request, response: falcon.Response, last: str | None) -> None:
    params = query.options(request.params)
    query.refuse_unknown(params, ("after", "with", *query.SEARCH), f" for {EVENTS}")
    given = last or params.get("after")
    after = query.message_id(given, "Last-Event-ID" if last else "after") if given else None
    reader = _feed(services, request, NOW, params, is_live=True)
    chunks = events.by_id(reader, after=after, reconnected=last is not None, check_interval_s=services.check_interval_s)
    _send_events(services, request, response, chunks)


def _send_events(
    services: Services, request: falcon.Request, response: falcon.Response, chunks: Generator[bytes, None, None]
) -> None:
    response.content_type = EVENTS
    response.cache_control = ["no-store"]
    response.set_header("X-Accel-Buffering", "no")  # else nginx holds events back until 4 KiB have come
    stream(request, response, events.with_refusal(chunks), services.streams)


def stream(
    request: falcon.Request,
    response: falcon.Response,
    chunks: Generator[bytes, None, None],
    streams: responses.StreamSemaphore | None,
) -> None:
    """Stream chunks, as gzip if the client asks for it; nothing for HEAD, whose response has no length either.

    Raises:
        OverloadError: `streams` has none left. None: this stream is not counted.
    """
    if request.method == "HEAD":
        response.stream = iter(())
        return
    if streams:
        streams.admit()
    compress = coding.accepts(request.get_header("Accept-Encoding"), coding.GZIP)
    release = streams.release if streams else lambda: None
    response.stream = responses.Stream(coding.compressed(chunks) if compress else chunks, release)
    if compress:  # only now: an error in the first chunk is answered without a coding
        response.set_header("Content-Encoding", coding.GZIP)
