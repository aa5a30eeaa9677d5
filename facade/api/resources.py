"""The Falcon resources: parse requests, call `facade.client`, and form responses."""

from collections.abc import Callable, Generator
from functools import partial
from urllib.parse import urlencode

import falcon
import msgspec
import structlog

from common import ids
from common.errors import MissingError, OverloadError, RequestError, ServiceError, TooLargeError
from common.protocol.content import Message
from common.protocol.messages import PAGE_MESSAGES, Page
from common.protocol.position import NOW, PREFIX
from common.telemetry.metrics import Timing
from facade.api import batch, bodies, coding, counts, events, feed, middleware, query, records, responses, schema
from facade.api.messages import MessageMaker
from facade.api.openapi import EVENTS
from facade.client.client import Client
from facade.client.posts import Acknowledgement
from facade.client.subscriptions import Subscriptions
from facade.scheduler import CONNECTION_CLOSED

log = structlog.get_logger()

GZIP_BEGIN = b"\x1f\x8b"  # no text and no JSON begins so: the header was forgotten


class FacadeResource:
    """`/facade`: the interface for existing clients.

    Args:
        client, streams, maker: see `facade.app.create_app`.
    """

    def __init__(self, client: Client, streams: responses.StreamSemaphore, *, maker: MessageMaker) -> None:
        self._client = client
        self._streams = streams
        self._maker = maker

    def on_post(self, request: falcon.Request, response: falcon.Response) -> None:
        """Store one message; the response is sent when it is stored."""
        content = _content(request, self._maker.limits.body_bytes)
        message = bodies.message(request.content_type, content, self._maker)
        append_text = partial(self._client.append_or_replay, compares_fields=False)
        stored = _append(append_text, self._maker, message, request, response)
        response.data = _json(schema.StoredReply("success", stored.id))

    def on_get(self, request: falcon.Request, response: falcon.Response) -> None:
        """Stream all messages in the order of their ids; the first page is read before the status is sent."""
        first = self._client.page(after="", timing=request.context.timing)
        response.content_type = falcon.MEDIA_JSON
        response.set_header("X-Logging-Node", first.node)
        _stream(request, response, responses.logs(self._client, first), self._streams if first.next else None)

    on_head = on_get


class MessagesResource:
    """`/v1/messages`: stores one or many messages; returns a page, all messages, or new messages as they arrive.

    Args:
        client, subscriptions, streams, maker: see `facade.app.create_app`.
        check_interval_s: see `facade.api.events.by_id`.
    """

    def __init__(
        self,
        client: Client,
        subscriptions: Subscriptions,
        streams: responses.StreamSemaphore,
        *,
        maker: MessageMaker,
        check_interval_s: float,
    ) -> None:
        self._client = client
        self._subscriptions = subscriptions
        self._streams = streams
        self._maker = maker
        self._check_interval_s = check_interval_s

    def on_post(self, request: falcon.Request, response: falcon.Response) -> None:
        """Store one message, or a batch."""
        params = query.single(request.params)
        shape = query.shape(params)
        content = _content(request, self._maker.limits.batch_bytes)
        found = bodies.messages(request.content_type, content, self._maker, shape)
        if isinstance(found, Message):
            append_record = partial(self._client.append_or_replay, compares_fields=True)
            stored = _append(append_record if shape else self._client.append, self._maker, found, request, response)
            response.status = falcon.HTTP_201
            response.location = f"/v1/messages/{stored.id}"
            response.data = _json(schema.StoredMessage(stored.id, ids.time_text(stored.id)))
            return
        if request.get_header("Idempotency-Key") is not None:
            raise RequestError("Idempotency-Key belongs to one message; give each message of a batch a key of its own")
        outcome = batch.store_batch(self._client, self._maker, found, request.context)
        response.set_header("X-Logging-Node", ", ".join(outcome.nodes))
        body = outcome.body(counted=shape is not None and "results" not in params)
        if outcome.error is None:
            response.data = _json(body)
        else:
            middleware.set_error(request, response, outcome.error, **body)

    def on_get(self, request: falcon.Request, response: falcon.Response) -> None:
        """Answer with a page, with all matching messages as NDJSON, or with new ones as server-sent events."""
        last = request.get_header("Last-Event-ID")
        response.append_header("Vary", "Accept, Accept-Encoding")
        match form := request.client_prefers((falcon.MEDIA_JSON, bodies.NDJSON, EVENTS)):
            case _ if request.params.keys() & {"position", "since"} or (
                form == EVENTS and last and last.startswith(PREFIX)
            ):
                self._since(request, response, form, last if form == EVENTS else None)
            case "text/event-stream":
                self._follow(request, response, last)
            case "application/x-ndjson":
                if "limit" in request.params:
                    raise RequestError(f"limit is for pages: {bodies.NDJSON} has no limit")
                self._everything(request, response, query.parse(query.single(request.params)))
            case _:
                self._page(request, response, query.parse(query.single(request.params)))

    on_head = on_get

    def _since(self, request: falcon.Request, response: falcon.Response, form: str | None, last: str | None) -> None:
        """Answer with what a position lacks; that of a client which reconnects is `last`."""
        params = query.single(request.params)
        name = "since" if "since" in params else "position"
        if params.keys() >= {"position", "since"}:
            raise RequestError("since is the earlier name of position: give one of them, such as position=now")
        if form in (EVENTS, bodies.NDJSON):
            query.refuse_unknown(params, feed.STREAM_PARAMETERS, f" beside {name} for {form}")
        else:
            query.refuse_unknown(params, feed.PAGE_PARAMETERS, f" beside {name}")
        position = feed.position(last, "Last-Event-ID") if last else feed.position(params[name], name)
        reader = self._feed(request, position, params)
        response.cache_control = ["no-store"]
        if form == EVENTS:
            self._send_events(request, response, events.by_position(reader, check_interval_s=self._check_interval_s))
            return
        if form == bodies.NDJSON:
            if position == NOW:
                raise RequestError(f"{name}=now has no lines: ask for a page, whose `next` is the position of now")
            response.content_type = bodies.NDJSON
            _stream(request, response, reader.lines(lambda: response.set_header("X-Truncated", "true")), self._streams)
            return
        limit, wait_s = query.limit(params), feed.wait_s(params)
        page = reader.page(limit)
        if wait_s and not (page.entries or page.truncated):
            _acquire(self._streams)  # else readers that wait could take the place of all posts
            try:
                page = reader.awaited_page(limit, wait_s)
            finally:
                self._streams.release()
        response.set_header("X-Logging-Node", page.node)
        response.append_link(f"/v1/messages?{urlencode({**params, name: page.next})}", "next")
        messages = list(map(responses.message_body, page.entries))
        response.data = _json(schema.MessagePage(messages, page.next, page.more, page.truncated or msgspec.UNSET))

    def _feed(self, request: falcon.Request, position: str, params: dict[str, str]) -> feed.Feed:
        return feed.Feed(
            self._client,
            self._subscriptions,
            position,
            query.search(params),
            must_end=request.context.must_end,
            closed=request.env.get(CONNECTION_CLOSED),
            timing=request.context.timing,
        )

    def _page(self, request: falcon.Request, response: falcon.Response, wanted: query.Query) -> None:
        page = self._read(request, response, wanted, wanted.limit)
        if wanted.search:
            page = responses.searched(self._client, page, wanted)
        response.data = _json(schema.MessagePage([responses.message_body(entry) for entry in page.entries], page.next))
        if page.next:
            response.append_link(f"/v1/messages?{wanted.following(page.next)}", "next")

    def _everything(self, request: falcon.Request, response: falcon.Response, wanted: query.Query) -> None:
        first = self._read(request, response, wanted, PAGE_MESSAGES)
        response.content_type = bodies.NDJSON
        _stream(request, response, responses.ndjson(self._client, first, wanted), self._streams)

    def _follow(self, request: falcon.Request, response: falcon.Response, last: str | None) -> None:
        params = query.single(request.params)
        query.refuse_unknown(params, ("after", *query.SEARCH), f" for {EVENTS}")
        given = last or params.get("after")
        after = query.message_id(given, "Last-Event-ID" if last else "after") if given else None
        reader = self._feed(request, NOW, params)
        chunks = events.by_id(
            reader, after=after, reconnected=last is not None, check_interval_s=self._check_interval_s
        )
        self._send_events(request, response, chunks)

    def _send_events(
        self, request: falcon.Request, response: falcon.Response, chunks: Generator[bytes, None, None]
    ) -> None:
        response.content_type = EVENTS
        response.cache_control = ["no-store"]
        response.set_header("X-Accel-Buffering", "no")  # else nginx holds events back until 4 KiB have come
        _stream(request, response, chunks, self._streams)

    def _read(self, request: falcon.Request, response: falcon.Response, wanted: query.Query, limit: int) -> Page:
        page = self._client.page(
            wanted.after,
            before=wanted.before,
            limit=limit,
            newest_first=wanted.newest_first,
            search=wanted.search,
            timing=request.context.timing,
        )
        response.set_header("X-Logging-Node", page.node)
        return page


class CountsResource:
    """`/v1/counts`: how many messages there are."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def on_get(self, request: falcon.Request, response: falcon.Response) -> None:
        """Answer with the number of messages in each step of time."""
        params = query.single(request.params)
        found = counts.count(self._client, counts.parse(params), params.get("step", "1h"), request.context.timing)
        response.data = _json(found)

    on_head = on_get


class MessageResource:
    """`/v1/messages/{message_id}`: one message."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def on_get(self, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
        """Answer with one message, or with 404."""
        entry, node = self._client.find(query.message_id(message_id, "the id"), request.context.timing)
        response.set_header("X-Logging-Node", node)
        if entry is None:
            raise MissingError(f"there is no message {message_id}")
        response.data = _json(responses.message_body(entry))
        response.cache_control = ["no-store"]  # a cache would go on showing it when it is erased

    on_head = on_get

    def on_delete(self, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
        """Erase one message; 404 if there never was one."""
        message_id = query.message_id(message_id, "the id")
        erased = self._client.erase(message_id, request.context.timing)
        response.set_header("X-Logging-Node", erased.node)
        if not erased.known:
            raise MissingError(f"there is no message {message_id}")
        log.info("erased", id=message_id, node=erased.node, client=request.context.client or request.remote_addr)
        response.status = falcon.HTTP_204


class LogsResource:
    """`/v1/logs`: takes log records from exporters of OpenTelemetry.

    Args:
        client, maker: see `facade.app.create_app`.
    """

    def __init__(self, client: Client, *, maker: MessageMaker) -> None:
        self._client = client
        self._maker = maker

    def on_post(self, request: falcon.Request, response: falcon.Response) -> None:
        """Store the records; the answer counts those that are not valid."""
        content = _content(request, self._maker.limits.batch_bytes)
        found = records.messages_of_otlp(request.content_type, content, self._maker)
        outcome = batch.store_batch(self._client, self._maker, found, request.context)
        if isinstance(outcome.error, ServiceError):
            raise outcome.error
        response.set_header("X-Logging-Node", ", ".join(outcome.nodes))
        response.content_type, response.data = records.response(request.content_type, outcome.refused)


def _append(
    append: Callable[[Message, Timing], Acknowledgement],
    maker: MessageMaker,
    message: Message,
    request: falcon.Request,
    response: falcon.Response,
) -> Acknowledgement:
    """Store one message with `append`; set the headers that name the node and mark a repeated idempotency key."""
    message = maker.with_key(message, request.get_header("Idempotency-Key"), request.context.client)
    stored = append(message, request.context.timing)
    response.set_header("X-Logging-Node", stored.node)
    if stored.replayed:
        response.set_header("Idempotent-Replayed", "true")
    return stored


def _content(request: falcon.Request, limit_bytes: int) -> bytes:
    """The body of a request without its content coding; raises TooLargeError if it exceeds the limit."""
    content: bytes = request.bounded_stream.read(limit_bytes + 1)
    named = request.get_header("Content-Encoding") or (coding.GZIP if content[:2] == GZIP_BEGIN else None)
    content = coding.decoded(content, named, limit_bytes)
    if len(content) > limit_bytes:
        raise TooLargeError(f"the body has over {limit_bytes} bytes, which is the limit")
    return content


def _stream(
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
        _acquire(streams)
    compress = coding.accepts(request.get_header("Accept-Encoding"), coding.GZIP)
    release = streams.release if streams else lambda: None
    response.stream = responses.Stream(coding.compressed(chunks) if compress else chunks, release)
    if compress:  # only now: an error in the first chunk is answered without a coding
        response.set_header("Content-Encoding", coding.GZIP)


def _acquire(streams: responses.StreamSemaphore) -> None:
    if not streams.acquire():
        raise OverloadError(f"{streams.limit} streams are open, which is the limit")


_json = msgspec.json.encode
