"""`/loki/api/v1/tail`: the latest lines of a query, and then every line that arrives, over a WebSocket."""

import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack, closing

import falcon
from msgspec.json import encode

from common import ids
from common.errors import RequestError, ServiceError
from common.protocol.read_position import NOW
from facade.api import websocket_handshake
from facade.api.responses import KEEP_ALIVE_S, joined
from facade.greenlet_scheduler import CONNECTION_CLOSED
from facade.loki import response_encoding
from facade.loki.handler_dependencies import LokiState
from facade.loki.logql import parser
from facade.loki.logql.fetch_log_lines import LineScanner, StreamEntry
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.pipeline import LogPipeline
from facade.loki.parameters import CATEGORIZE, Parameters, wants_categories
from facade.loki.request_context import for_tenants, reading
from facade.query.handler_dependencies import QueryServices
from facade.query.read_from_position import Feed

PING = b""


def tail(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    params = Parameters(request)
    services = for_tenants(services, request, params)
    websocket_handshake.accept(request, response, _follow(services, request, params), services.streams)


def _follow(services: QueryServices, request: falcon.Request, params: Parameters) -> Generator[bytes, None, None]:
    """Yield the WebSocket messages of a tail: first the recent matching lines, then new ones as they arrive.

    The position of the live feed is fixed before the history is read, so no line falls between them.

    Raises:
        ConnectionAbortedError: after the first message, if lines would be missing.
    """
    parser.wait_until_built(services.client.scheduler)
    state = services.state(LokiState)
    pipeline = LogPipeline(parser.parse_log(params.query()), state.labels)
    scheduler = services.client.scheduler

    # This is the id just before the start time, because the bound `after` is exclusive.
    after = ids.previous(ids.first_id_at(params.start_ns()))
    limit = params.limit()
    is_categorized = wants_categories(request)

    # Subscribe from the current end of the log, and prepare to run the remaining stages on the lines that arrive.
    feed = Feed(
        services.client,
        services.subscriptions,
        NOW,
        pipeline.translation.search,
        must_end=services.access.limit_stream(request.context.principal, request.context.must_end),
        closed=request.env.get(CONNECTION_CLOSED),
        timing=request.context.timing,
    )
    keeps_nothing = ExitStack()  # no memory stays reserved, because lines are sent as they arrive
    live_source = LogSource(
        services.client,
        request.context.timing,
        feed.must_end,
        state.labels,
        keeps_nothing,
    )
    live = LineScanner(live_source, pipeline)

    with closing(feed.batches(services.check_interval_s)) as batches:
        # The deadline of a query covers only the reading of the history. Its memory stays reserved until it is sent.
        with reading(services, request) as source:
            history = LineScanner(source, pipeline).first(after, "", limit, newest_first=True)
            memory = source.memory.kept_for_sending()
        with memory:
            sent = {entry.id for entry in history}  # These may arrive as new lines too.
            pinged_s = time.monotonic()
            if history:
                yield from _messages(scheduler.paced(reversed(history)), is_categorized=is_categorized)
            else:
                yield PING  # The response begins only with a first message, so do not wait for a line.
        del history  # The stream may stay open for days.

        # Follow the feed. The response has begun, so an error can only close the connection.
        for batch in batches:
            if batch.truncated:
                raise ConnectionAbortedError("lines were deleted by retention before this client had read them")
            arrived = [message for message in batch.entries if message.id not in sent]
            try:
                yield from _messages(live.applied(arrived), is_categorized=is_categorized)
            except (RequestError, ServiceError) as error:
                raise ConnectionAbortedError(str(error)) from error
            if time.monotonic() - pinged_s >= KEEP_ALIVE_S:
                pinged_s = time.monotonic()
                yield PING


def _messages(entries: Iterable[StreamEntry], *, is_categorized: bool) -> Iterator[bytes]:
    """Messages of limited size. Each line is a stream of its own, so that clients show them in this order."""
    # Every stream gets a comma before it, and each chunk loses its first one.
    streams = (b"," + b"".join(response_encoding.streams([entry], is_categorized=is_categorized)) for entry in entries)
    flags = b',"encodingFlags":' + encode([CATEGORIZE]) if is_categorized else b""
    return (b'{"streams":[%b]%b}' % (chunk[1:], flags) for chunk in joined(streams))
