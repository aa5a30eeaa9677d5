"""The handlers of Loki's read API, except `tail`. Each has the whole answer before it sends the status."""

import re
from collections.abc import Generator, Iterable, Iterator
from itertools import chain

import falcon
from msgspec import UNSET, Struct
from msgspec.json import encode

from common.durations import NS_PER_MS
from common.errors import RequestError
from common.loki.stages import LogQuery
from common.query.labels import LABEL_NAME
from facade.api.loki import encoding
from facade.api.loki.context import for_tenants, reading
from facade.api.loki.parameters import Parameters
from facade.api.loki.schema import LokiData, LokiList, LokiResult, LokiStats
from facade.api.read.handlers import stream
from facade.api.responses import CHUNK_BYTES, joined
from facade.api.services import Services
from facade.logql import label_lists, parser
from facade.logql.lines import LineScanner
from facade.logql.metrics.evaluation import evaluate
from facade.logql.metrics.grid import Grid
from facade.logql.pipeline import LogPipeline
from facade.logql.source import LogSource
from facade.logql.syntax import Scalar, UnsupportedError

FLAGS_HEADER, CATEGORIZE = "X-Loki-Response-Encoding-Flags", "categorize-labels"


def query_range(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Answer a log query with streams, and a metric query with a matrix."""
    given = Parameters(request)
    services = for_tenants(services, request, given)
    tree, span = parser.parse(given.query()), given.time_range()
    with reading(services, request) as source:
        if isinstance(tree, LogQuery):
            data, pieces = _streams(source, request, given, tree)
        else:
            grid = Grid.covering(span.start_ns // NS_PER_MS, -(-span.end_ns // NS_PER_MS), given.step_ms(span))
            data, pieces = LokiData(result_type="matrix", result=[]), encoding.matrix(evaluate(tree, grid, source))
        _send(source, request, response, _envelope(source, data), pieces)


def query(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Answer a metric query with a vector, or with a scalar if it has only numbers."""
    given = Parameters(request)
    if isinstance(tree := parser.parse(given.query()), LogQuery):
        raise UnsupportedError("a log query at an instant", "use query_range, which is the type Range in Grafana")
    with reading(for_tenants(services, request, given), request) as source:
        result = evaluate(tree, Grid.instant(*divmod(given.time_ns("time"), NS_PER_MS)), source)
        if isinstance(tree, Scalar):
            data, pieces = LokiData(result_type="scalar", result=[]), encoding.scalar(result[0])
        else:
            data, pieces = LokiData(result_type="vector", result=[]), encoding.vector(result)
        _send(source, request, response, _envelope(source, data), pieces)


def labels(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    given = Parameters(request)
    selector, span = _selector(given.text("query")), given.time_range()
    with reading(for_tenants(services, request, given), request) as source:
        names = label_lists.names(source, selector, span.after, span.before)
        _send_list(source, request, response, names)


def label_values(services: Services, request: falcon.Request, response: falcon.Response, label: str) -> None:
    if not re.fullmatch(LABEL_NAME, label):
        raise RequestError(f"a label's name has letters, digits and _, such as service_name, not {label[:40]!r}")
    given = Parameters(request)
    selector, span = _selector(given.text("query")), given.time_range()
    with reading(for_tenants(services, request, given), request) as source:
        rows = label_lists.combinations(source, [label], [selector], span.after, span.before)
        _send_list(source, request, response, (value for (value,) in rows if value))


def series(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    given, names = Parameters(request), services.loki_labels
    selectors, span = map(_selector, given.all("match[]") + given.all("match") or [""]), given.time_range()
    with reading(for_tenants(services, request, given), request) as source:
        rows = label_lists.combinations(source, names, selectors, span.after, span.before)
        label_sets = ({name: value for name, value in zip(names, row, strict=True) if value} for row in rows)
        _send_list(source, request, response, label_sets)


def index_stats(_services: Services, _request: falcon.Request, response: falcon.Response) -> None:
    """Answer with zeros. Grafana asks while a query is being typed, and only shows the estimate."""
    response.data = encode(LokiStats())


def _envelope(source: LogSource, data: LokiData) -> LokiResult:
    return LokiResult(status="success", warnings=source.caveats.sentences() or UNSET, data=data)


def _streams(
    source: LogSource, request: falcon.Request, given: Parameters, tree: LogQuery
) -> tuple[LokiData, Iterator[bytes]]:
    if given.text("interval") not in ("", "0"):
        raise UnsupportedError("the parameter interval", "use limit to get fewer lines")
    span, limit, is_backward = given.time_range(), given.limit(), given.is_backward()
    scanner = LineScanner(source, LogPipeline(tree, source.labels))
    entries = scanner.first(span.after, span.before, limit, newest_first=is_backward)
    is_categorized = CATEGORIZE in map(str.strip, (request.get_header(FLAGS_HEADER) or "").split(","))
    data = LokiData(result_type="streams", encoding_flags=[CATEGORIZE] if is_categorized else UNSET, result=[])
    return data, encoding.streams(source.scheduler.paced(entries), source.labels if is_categorized else None)


def _selector(text: str) -> LogQuery:
    """A selector without a pipeline. "" and `{}` select everything."""
    if "".join(text.split()) in ("", "{}"):
        return LogQuery(())
    if (tree := parser.parse_log(text)).stages:
        raise UnsupportedError("a pipeline in a request for labels or series", 'give only a selector, like {job="web"}')
    return tree


def _send_list(source: LogSource, request: falcon.Request, response: falcon.Response, items: Iterable[object]) -> None:
    _send(source, request, response, LokiList("success", []), encoding.separated(map(encode, items)))


def _send(
    source: LogSource, request: falcon.Request, response: falcon.Response, envelope: Struct, pieces: Iterable[bytes]
) -> None:
    """Send a small answer at once, and stream a large one."""
    chunks = joined(source.scheduler.paced(encoding.filled(envelope, pieces)))
    response.cache_control = ["no-store"]  # the answer depends on headers
    if len(first := next(chunks)) < CHUNK_BYTES:
        response.data = first
    else:
        stream(request, response, _holding_memory(source, chain([first], chunks)), None)


def _holding_memory(source: LogSource, chunks: Iterable[bytes]) -> Generator[bytes, None, None]:
    """A stream outlives its handler, so with its first chunk it takes over the memory that its query has reserved."""
    with source.memory.kept_for_sending():
        yield from chunks
