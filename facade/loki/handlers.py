"""The HTTP handlers of Loki's read API, except `tail`. Grafana and other Loki clients call them.

Each handler computes its whole answer before it sends the status, so that an error is never hidden in a 200 response.
"""

from collections.abc import Generator, Iterable, Iterator
from itertools import chain, islice

import falcon
from msgspec import UNSET, Struct
from msgspec.json import encode

from common import VERSION, ids
from common.errors import RequestError
from common.query.loki.logql_syntax_tree import LogQuery
from common.text import durations
from common.text.durations import NS_PER_MS
from facade.api.responses import CHUNK_BYTES, joined, stream
from facade.loki import response_encoding
from facade.loki.logql import byte_volumes, field_detection, label_lists, parser, query_warnings
from facade.loki.logql.fetch_log_lines import LineScanner
from facade.loki.logql.metric_syntax_tree import Scalar, UnsupportedError
from facade.loki.logql.metrics.evaluation import evaluate
from facade.loki.logql.metrics.time_grid import Grid
from facade.loki.logql.node_access import LogSource
from facade.loki.parameters import (
    CATEGORIZE,
    DEFAULT_FIELDS,
    DEFAULT_VOLUMES,
    MOST_ITEMS,
    Parameters,
    checked_label,
    wants_categories,
)
from facade.loki.request_context import for_tenants, reading
from facade.loki.schema import (
    LokiBuild,
    LokiData,
    LokiField,
    LokiFields,
    LokiFieldValues,
    LokiLabel,
    LokiLabels,
    LokiList,
    LokiResult,
    LokiStats,
)
from facade.query.handler_dependencies import QueryServices

# Clients choose features by the version, so we report the Loki release that this API was compared with.
LOKI_VERSION = "3.7.6"


def query_range(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `/loki/api/v1/query_range`: run a LogQL query over a time range.

    A log query returns its lines, grouped into streams. A metric query returns a *matrix*: series with a value at each
    step.
    """
    params = _parameters(services, request)

    # Narrow the query to the topics that the request names.
    services = for_tenants(services, request, params)
    tree = parser.parse(params.query())
    span = params.time_range()

    # `data` is the response with an empty result, and `pieces` is the encoded result, which `_send` inserts.
    with reading(services, request) as source:
        if isinstance(tree, LogQuery):
            data, pieces = _streams(source, request, params, tree)
        else:
            grid = Grid.covering(*span.bounds_ms, params.step_ms(span))
            data = LokiData(result_type="matrix", result=[])
            pieces = response_encoding.matrix(evaluate(tree, grid, source))
        _send(source, request, response, _envelope(source, data), pieces)


def query(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `/loki/api/v1/query`: evaluate a metric query at one instant.

    The result is a *vector*, with one value for each series, or a *scalar* if the query has only numbers, like `1+1`.
    """
    params = _parameters(services, request)
    tree = parser.parse(params.query())
    if isinstance(tree, LogQuery):
        raise UnsupportedError("a log query at an instant", "use query_range, which is the type Range in Grafana")
    with reading(for_tenants(services, request, params), request) as source:
        # The instant is given as whole milliseconds and the remaining nanoseconds.
        result = evaluate(tree, Grid.instant(*divmod(params.time_ns("time"), NS_PER_MS)), source)

        # `data` is the response with an empty result, and `pieces` is the encoded result, which `_send` inserts.
        if isinstance(tree, Scalar):
            data = LokiData(result_type="scalar", result=[])
            pieces = response_encoding.scalar(result[0])
        else:
            data = LokiData(result_type="vector", result=[])
            pieces = response_encoding.vector(result)
        _send(source, request, response, _envelope(source, data), pieces)


def labels(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the names of the labels of the selected streams."""
    params = _parameters(services, request)
    selector = _selector(params.text("query"))
    span = params.list_range()
    with reading(for_tenants(services, request, params), request, lists_labels=True) as source:
        names = label_lists.names(source, selector, span.after, span.before)
        _send_list(source, request, response, names)


def label_values(services: QueryServices, request: falcon.Request, response: falcon.Response, label: str) -> None:
    """Respond with the values that one label has in the selected streams."""
    checked_label(label)
    params = _parameters(services, request)
    selector = _selector(params.text("query"))
    span = params.list_range()
    with reading(for_tenants(services, request, params), request, lists_labels=True) as source:
        _send_list(source, request, response, label_lists.values(source, label, selector, span.after, span.before))


def series(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the label set of each stream that any `match[]` selector finds."""
    params = _parameters(services, request)
    selectors = map(_selector, params.all("match[]") + params.all("match") or [""])
    span = params.list_range()
    with reading(for_tenants(services, request, params), request, lists_labels=True) as source:
        _send_list(source, request, response, label_lists.streams(source, selectors, span.after, span.before))


def index_stats(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the numbers of streams and lines that a selector finds, and an estimate of their bytes."""
    params = _parameters(services, request)
    selector = LogQuery(_log_query(params.text("query")).selector)
    span = params.time_range()
    with reading(for_tenants(services, request, params), request) as source:
        streams, lines, size = byte_volumes.estimate(source, selector, span.after, span.before)
    _send_whole(response, LokiStats(streams=streams, chunks=streams, bytes=size, entries=lines))


def volume(
    services: QueryServices, request: falcon.Request, response: falcon.Response, *, in_steps: bool = False
) -> None:
    """Respond with the size in bytes of the largest series: over the whole range, or with `in_steps` for each step."""
    params = _parameters(services, request)
    selector = _selector(params.query())
    span = params.time_range()
    periods = byte_volumes.Periods(*span.bounds_ms, params.step_ms(span) if in_steps else 0)
    limit = DEFAULT_VOLUMES  # A limit of 0 also asks for the default.
    if params.text("limit") != "0":
        limit = params.limit("limit", DEFAULT_VOLUMES, MOST_ITEMS)
    targets = [checked_label(name) for name in params.text("targetLabels").split(",") if name]
    unit = params.text("aggregateBy")
    if unit not in ("", "series", "labels"):
        raise RequestError(f"aggregateBy must be series or labels, not {unit[:40]!r}")

    with reading(for_tenants(services, request, params), request) as source:
        result = byte_volumes.largest(source, selector, targets, periods, limit, by_name=unit == "labels")
        # As in Loki, the result is a matrix if any series has several points, and otherwise a vector, on either route.
        if any(len(series.points) > 1 for series in result):
            data = LokiData(result_type="matrix", result=[])
            pieces = response_encoding.matrix(result)
        else:
            data = LokiData(result_type="vector", result=[])
            pieces = response_encoding.vector(result)
        _send(source, request, response, _envelope(source, data), pieces)


def detected_labels(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with each label of the selected streams and the number of its distinct values."""
    params = _parameters(services, request)
    selector = _selector(params.text("query"))
    span = params.list_range()
    with reading(for_tenants(services, request, params), request) as source:
        streams = label_lists.streams(source, [selector], span.after, span.before)
        counts = field_detection.label_cardinalities(source.paced(streams))
        items = (encode(LokiLabel(name, count)) for name, count in counts.items())
        _send(source, request, response, LokiLabels([]), response_encoding.separated(items))


def detected_fields(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the fields in the newest lines of a query, each with its type and the parser that extracts it."""
    params = _parameters(services, request)
    limit = _field_limit(params)
    with reading(for_tenants(services, request, params), request) as source:
        fields = islice(_sampled_fields(source, params).items(), limit)

        # In Loki's format, `parsers` is null if the field needs none, and UNSET leaves out an empty JSON path.
        items = (
            LokiField(name, field.type, len(field.values), sorted(field.parsers) or None, field.json_path or UNSET)
            for name, field in fields
        )
        _send(source, request, response, LokiFields([], limit), response_encoding.separated(map(encode, items)))


def detected_field_values(
    services: QueryServices, request: falcon.Request, response: falcon.Response, label: str
) -> None:
    """Respond with the values that one field has in the newest lines of a query."""
    params = _parameters(services, request)
    name = checked_label(label)
    limit = _field_limit(params)
    with reading(for_tenants(services, request, params), request) as source:
        field = _sampled_fields(source, params).get(name)
        values = sorted(islice(field.values, limit)) if field else []
        _send(source, request, response, LokiFieldValues([], limit), response_encoding.separated(map(encode, values)))


def build_info(_services: QueryServices, _request: falcon.Request, response: falcon.Response) -> None:
    _send_whole(response, LokiBuild(version=LOKI_VERSION, revision=f"threefold-{VERSION}"))


def _parameters(services: QueryServices, request: falcon.Request) -> Parameters:
    """Wait until the LogQL parser is built, and return the parameters of the request."""
    parser.wait_until_built(services.client.scheduler)
    return Parameters(request)


def _field_limit(params: Parameters) -> int:
    return params.limit("limit" if params.text("limit") else "field_limit", DEFAULT_FIELDS, MOST_ITEMS)


def _sampled_fields(source: LogSource, params: Parameters) -> dict[str, field_detection.DetectedField]:
    """The fields of the newest lines of the query."""
    pipeline = source.pipeline(parser.parse_log(params.query()))
    span = params.time_range()
    entries = LineScanner(source, pipeline).first(
        span.after, span.before, params.limit("line_limit"), newest_first=True
    )
    return field_detection.fields(source, (entry.line for entry in entries))


def with_warning(body: bytes, warning: str) -> bytes:
    """Put a warning first in the `warnings` of an encoded result, which are all that Grafana shows of such things."""
    success, listed = b'{"status":"success",', b'"warnings":['
    if not body.startswith(success):
        return body
    rest = body.removeprefix(success)
    rest = b"," + rest.removeprefix(listed) if rest.startswith(listed) else b"]," + rest
    return success + listed + encode(warning) + rest


def _envelope(source: LogSource, data: LokiData) -> LokiResult:
    warnings = [*source.caveats.sentences(), *source.hints]
    return LokiResult(status="success", warnings=warnings or UNSET, data=data)


def _streams(
    source: LogSource, request: falcon.Request, params: Parameters, tree: LogQuery
) -> tuple[LokiData, Iterator[bytes]]:
    """Run a log query. Return the `data` of the response with an empty result, and the encoded streams for it."""
    if params.text("interval") and durations.seconds(params.text("interval")) != 0:
        raise UnsupportedError("the parameter interval", "use limit to get fewer lines")

    span = params.time_range()
    limit = params.limit()
    is_backward = params.is_backward()
    scanner = LineScanner(source, source.pipeline(tree))
    entries = scanner.first(span.after, span.before, limit, newest_first=is_backward)
    # Look for lines that suggest a mistake in the query, such as a missing parser. If the answer has reached its limit,
    # it says nothing about the lines beyond its last one, so narrow the range of ids to what it covers.
    after, before = span.after, span.before
    if len(entries) == limit:
        last_id = entries[-1].id
        if is_backward:
            after = ids.previous(last_id)
        else:
            before = ids.first_id(ids.time_ms(last_id) + 1)
    query_warnings.HintFinder(source, tree, after, before).check()

    # By a header, a client can ask for parsed labels and metadata to be listed apart from the stream's labels.
    is_categorized = wants_categories(request)
    data = LokiData(result_type="streams", encoding_flags=[CATEGORIZE] if is_categorized else UNSET, result=[])
    return data, response_encoding.streams(source.scheduler.paced(entries), is_categorized=is_categorized)


def _log_query(text: str) -> LogQuery:
    """Parse a log query. An empty text and `{}` select everything."""
    return LogQuery(()) if "".join(text.split()) in ("", "{}") else parser.parse_log(text)


def _selector(text: str) -> LogQuery:
    """Parse a stream selector such as `{job="web"}`. Raises RequestError if it has pipeline stages."""
    if (tree := _log_query(text)).stages:
        raise UnsupportedError(
            "a pipeline in a request for labels, series or volumes", 'give only a selector, like {job="web"}'
        )
    return tree


def _send_whole(response: falcon.Response, body: Struct) -> None:
    response.cache_control = ["no-store"]
    response.data = encode(body)


def _send_list(source: LogSource, request: falcon.Request, response: falcon.Response, items: Iterable[object]) -> None:
    _send(source, request, response, LokiList("success", []), response_encoding.separated(map(encode, items)))


def _send(
    source: LogSource, request: falcon.Request, response: falcon.Response, envelope: Struct, pieces: Iterable[bytes]
) -> None:
    """Send `envelope`, with its empty list filled by the encoded `pieces`. Only a large answer is streamed."""
    chunks = joined(source.scheduler.paced(response_encoding.filled(envelope, pieces)))
    response.cache_control = ["no-store"]  # the answer depends on headers
    first = next(chunks)
    if len(first) < CHUNK_BYTES:  # Only the last chunk can be this short, so it is the whole answer.
        response.data = first
    else:
        stream(request, response, _holding_memory(source, chain([first], chunks)), None)


def _holding_memory(source: LogSource, chunks: Iterable[bytes]) -> Generator[bytes, None, None]:
    """Yield chunks while keeping the query's memory reservation, because a stream outlives its handler."""
    with source.memory.kept_for_sending():
        yield from chunks
