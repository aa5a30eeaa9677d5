"""Parses LogQL by the grammar in `logql.lark`. lark is imported at the first query, so that facades start quickly."""

import asyncio
import functools
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, cast

from msgspec.structs import astuple

from common.errors import QueryError, RequestError
from common.query.loki.logql_syntax_tree import LogQuery, Node
from facade.greenlet_scheduler import Scheduler
from facade.loki.logql.metric_syntax_tree import Query, UnsupportedError, Unwrap

if TYPE_CHECKING:
    import lark

QUERY_CHARACTERS = 65_536  # variables of dashboards expand to long lists
MAX_TOKENS = 4_000  # A query has at most this many tokens, which take about 40 ms to parse.
MAX_STRINGS = 300  # Each string of a query may be a regular expression, which takes milliseconds to compile.
MAX_DEPTH = 100  # The tree is at most this deep, because it is evaluated recursively.

_LOG_EXAMPLE = '{app="web"} |= "timeout" | status >= 500'
_METRIC_EXAMPLE = 'sum by (host) (rate({app="web"}[5m]))'
_UNSUPPORTED_TOKENS = {  # the advice for each type of token
    "IP": 'use a regular expression, such as | client =~ "10[.]0[.].*"',
    "STRICT": "use | logfmt without it",
    "UNPACK": "use | json",
    "PATTERN_FILTER": 'use a regular expression instead of a pattern filter, such as |~ "took .* ms"',
}


def wait_until_built(scheduler: Scheduler) -> None:
    """Wait for the thread that builds the parser, without blocking other requests. A slow CPU needs seconds."""
    if not _parser().done():
        scheduler.wait(asyncio.wrap_future(_parser(), loop=scheduler.loop))


def parse(text: str) -> Query:
    """Parse a LogQL query into its syntax tree. Raises RequestError if it is invalid, unsupported or too large."""
    if len(text) > QUERY_CHARACTERS:
        raise RequestError(f"the query is over the limit of {QUERY_CHARACTERS} characters")
    # `_parser()` is the future of a thread that builds the parser once. It is fed token by token, so that a limit ends
    # the work as soon as it is exceeded.
    parser = _parser().result().parse_interactive(text)
    import lark  # noqa: PLC0415 (the thread has imported it by now)

    counts = Counter[str]()
    try:
        for token in parser.iter_parse():
            if token.type in _UNSUPPORTED_TOKENS:
                raise UnsupportedError(f"`{token}`", _UNSUPPORTED_TOKENS[token.type])
            counts[token.type] += 1
            _check_token_counts(counts)
        query = cast("Query", parser.feed_eof())  # type: ignore[no-untyped-call]
    except lark.UnexpectedInput as error:
        # For an unexpected end, point at the end of the text.
        is_at_end = isinstance(error, lark.UnexpectedToken) and error.token.type == "$END"
        position = len(text) if is_at_end else error.pos_in_stream
        raise _syntax_error(text, position or 0) from error

    # Check what the grammar cannot.
    _check_depth(query, MAX_DEPTH)
    if isinstance(query, LogQuery) and any(isinstance(stage, Unwrap) for stage in query.stages):
        raise RequestError('unwrap needs a range function, as in sum_over_time({app="web"} | unwrap size [5m])')
    return query


def _check_token_counts(counts: Counter[str]) -> None:
    """Raise RequestError if a query has too many tokens or strings. `counts` has the number of tokens of each type."""
    if counts.total() > MAX_TOKENS or counts["STRING"] > MAX_STRINGS:
        raise RequestError(
            f"the query is over the limit of {MAX_STRINGS} strings, "
            f"or of {MAX_TOKENS} names, values and operators; "
            'write a list of values as host=~"a|b|c"'
        )


def parse_log(text: str) -> LogQuery:
    """Like `parse`, but raises RequestError for a metric query."""
    query = parse(text)
    if not isinstance(query, LogQuery):
        raise RequestError(f"expected a log query such as {_LOG_EXAMPLE}, not a metric query")
    return query


@functools.cache
def _parser() -> "Future[lark.Lark]":
    thread = ThreadPoolExecutor(1, thread_name_prefix="logql")
    built = thread.submit(_build)
    thread.shutdown(wait=False)
    return built


def _build() -> "lark.Lark":
    import lark  # noqa: PLC0415

    from facade.loki.logql.syntax_tree_builder import TreeBuilder  # noqa: PLC0415

    return lark.Lark.open("logql.lark", rel_to=__file__, parser="lalr", transformer=TreeBuilder())


def _syntax_error(text: str, position: int) -> QueryError:
    """Build the error for a syntax mistake at `position`, quoting the text around it."""
    before = text[max(0, position - 30) : position].strip()
    after = text[position : position + 30]
    mistake = f"unexpected {after!r}" if after else "the query ends"
    if before:
        mistake += f" after {before!r}"
    return QueryError(
        f"parse error at character {position + 1}: {mistake}. LogQL looks like {_LOG_EXAMPLE} or {_METRIC_EXAMPLE}",
        position,
    )


def _check_depth(node: object, remaining: int) -> None:
    """Raise RequestError if the syntax tree below `node` is more than `remaining` levels deep."""
    if not remaining:
        raise RequestError(f"the query is over the limit of {MAX_DEPTH} nested operations")
    if isinstance(node, Node | tuple):
        for child in astuple(node) if isinstance(node, Node) else node:
            _check_depth(child, remaining - 1)
