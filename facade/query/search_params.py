"""Parses the URL parameters that select messages, such as `q`, `from`, `to` and `after`, into a `Query`.

`GET /v1/messages` and most other read endpoints share them. This module does no I/O.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from urllib.parse import urlencode

from common import ids
from common.errors import CostlyQueryError, OverrunError, RequestError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.log_message import NAME_CHARACTERS
from common.protocol.requests_and_replies import PAGE_MESSAGES, Read
from common.protocol.search import CONTAINS_CHARACTERS, FIELDS, NO_SEARCH, TOO_LONG, TREE_CHARACTERS, Search
from common.query.conditions import numeric_search_terms
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Condition, Contains, Equals, Or
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.grouping.time_buckets import StepLength, parse_step
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, StagedQuery, combined
from common.query.protocol.search import encoded_search
from common.query.syntax import parser
from common.query.syntax.conditions import TERMS
from common.query.values.text_normalisation import composed, folded
from facade.api.query_string import (
    FIELD_PREFIX,
    PARSE_S,
    TOPIC,
    Parameters,
    as_list,
    message_id,
    ms_of,
    number,
    refuse_unknown,
    single,
)

LIMIT = 100  # A page has this many messages by default.
SEARCH = ("q", "contains", "field.NAME", TOPIC)  # the parameters that select messages; each may be repeated
EXTRAS = ("error", "level", "matches", "record", "service", "text")  # what `with` can add to each message
QUERIES = 4  # `q` may be given at most this many times.
PARAMETERS = ("after", "limit", "from", "to", "order", "position", "wait", "with", *SEARCH)


@dataclass(frozen=True, slots=True)
class Query:
    """Which messages a client wants.

    Attributes:
        after, before: exclusive bounds of the message ids; "" for no bound.
        limit: limit on the messages of one page.
        newest_first: descending order of ids.
        search: what the messages must have.
        given: the parameters, with `from` and `to` as absolute times, so that the next page has the same bounds.
        sent: the parameters as they were sent. Unlike `given`, they stay the same when a relative range is repeated.
        extras: those of EXTRAS that the client wants.
    """

    after: str = ""
    before: str = ""
    limit: int = LIMIT
    newest_first: bool = False
    search: Search = NO_SEARCH
    given: Parameters = field(default_factory=dict)
    extras: frozenset[str] = frozenset()
    sent: Parameters = field(default_factory=dict, compare=False)

    def request(self, limit: int = PAGE_MESSAGES) -> Read:
        """The request to a node for the first of these messages."""
        return Read(
            after=self.after, before=self.before, limit=limit, newest_first=self.newest_first, search=self.search
        )

    def following(self, cursor: str) -> str:
        """The query string of the next page."""
        return urlencode({**self.given, "after": cursor}, doseq=True)


def parse(
    parameters: Parameters, now_ns: int | None = None, *, has_topics: bool = False, formats: FormatCatalog | None = None
) -> Query:
    """Validate the parameters and return the Query that they describe.

    Relative times count from `now_ns` (nanoseconds since 1970), by default the current time. `has_topics` says that
    topics are configured, so that `@topic` is not an ordinary field. `formats` has those that a `format` stage may
    name.

    Raises:
        RequestError: a parameter is unknown or not valid; the error names it and what is allowed.
    """
    given = options(parameters)
    if "wait" in given:
        raise RequestError("wait needs a position, such as position=now&wait=10")
    refuse_unknown(given, PARAMETERS)
    order = given.get("order", "asc").lower()
    if order not in ("asc", "desc"):
        raise RequestError(f"order must be asc or desc, not {order[:40]!r}")
    newest_first = order == "desc"
    cursor = message_id(given["after"], "after") if given.get("after") else ""

    # Ids sort by time, so the time range becomes two exclusive bounds on ids.
    bounds_ms = {name: ms_of(given[name], name, now_ns) for name in ("from", "to") if name in given}
    after = ids.last_id(bounds_ms["from"] - 1) if "from" in bounds_ms else ""
    before = ids.first_id(bounds_ms["to"]) if "to" in bounds_ms else ""

    # The cursor is the last id of the previous page. It narrows the bound at which the reading starts.
    if not newest_first:
        after = max(after, cursor)
    elif cursor:
        before = min(before, cursor) if before else cursor

    absolute_times: dict[str, str] = {name: ids.text_of_ms(ms) for name, ms in bounds_ms.items()}
    return Query(
        after=after,
        before=before,
        limit=limit(given),
        newest_first=newest_first,
        search=search(parameters, has_topics=has_topics, formats=formats),
        extras=extras(given),
        given={**parameters, **absolute_times},
        sent=parameters,
    )


def search(
    parameters: Parameters, *, parse_s: float = PARSE_S, has_topics: bool = False, formats: FormatCatalog | None = None
) -> Search:
    """Combine the parameters `q`, `contains` and `field.NAME` into the Search that is sent to the nodes.

    A message must match every `q` and every `contains`, and one of the values given for each field.

    Raises:
        RequestError: a query is invalid, or a limit is exceeded.
    """
    given = {name: as_list(value) for name, value in parameters.items()}
    queries = given.get("q", [])
    texts = given.get("contains", [""])
    fields = {
        name.removeprefix(FIELD_PREFIX): values for name, values in given.items() if name.startswith(FIELD_PREFIX)
    }
    pairs = tuple((name, value) for name, values in fields.items() for value in values)

    if len(fields) > FIELDS:
        raise RequestError(f"{len(fields)} field filters are over the limit of {FIELDS}")
    if len(queries) > QUERIES or len(texts) + len(pairs) > TERMS:
        raise RequestError(f"q may be given {QUERIES} times, contains and field.NAME {TERMS} times together")
    if not all(1 <= len(name) <= NAME_CHARACTERS for name in fields):
        raise RequestError(f"field.NAME needs a name of 1 to {NAME_CHARACTERS} characters")
    if any(len(text) > CONTAINS_CHARACTERS for text in (*texts, *(value for _, value in pairs))):
        raise RequestError(f"a text to search for has at most {CONTAINS_CHARACTERS} characters")

    parsed = _parse_queries(queries, TimeBudget(parse_s), has_topics=has_topics, formats=formats)
    conditions = [condition for condition in parsed if condition != EVERYTHING]
    # Each field has one alternative for each of its values.
    alternatives_by_field = [
        tuple(numeric_search_terms.equality(composed(name), folded(value)) for value in values)
        for name, values in fields.items()
    ]

    # One text, and one plain value for each field, is the documented simple form. It needs no tree of conditions.
    has_plain_fields = all(len(any_of) == 1 and type(any_of[0]) is Equals for any_of in alternatives_by_field)
    if not conditions and len(texts) == 1 and has_plain_fields:
        return Search(texts[0], pairs)

    # Otherwise combine everything into one tree.
    conditions += [Or(any_of) for any_of in alternatives_by_field]
    conditions += [Contains(Builtin.TEXT, folded(text)) for text in texts if text]
    whole = combined(conditions)
    if isinstance(whole, StagedQuery) and whole.is_too_long:
        raise RequestError(f"the queries have at most {SEARCH_STAGES} stages together")
    encoded = encoded_search(whole)
    if len(encoded.tree) > TREE_CHARACTERS:
        raise RequestError(TOO_LONG)
    return encoded


def _parse_queries(
    queries: Sequence[str], budget: TimeBudget, *, has_topics: bool, formats: FormatCatalog | None = None
) -> list[Condition | StagedQuery]:
    """Parse each query. Raises CostlyQueryError if compiling their regular expressions uses up the time budget."""
    conditions = []
    try:
        for text in queries:
            with budget:
                conditions.append(parser.parse(text, has_topics=has_topics, formats=formats))
    except OverrunError as error:
        raise CostlyQueryError("the regular expressions of the queries take too long to compile") from error
    return conditions


def options(parameters: Parameters) -> dict[str, str]:
    """The parameters besides those of the search; raises RequestError if one is repeated."""
    return single(
        {name: value for name, value in parameters.items() if not (name in SEARCH or name.startswith(FIELD_PREFIX))}
    )


def extras(given: Mapping[str, str]) -> frozenset[str]:
    """Parse the parameter `with` into the names of the extras to add to each message. Raises RequestError."""
    names = frozenset(given.get("with", "").split(",")) - {""}
    if not names.issubset(EXTRAS):
        wrong = given["with"][:40]
        raise RequestError(f"with takes any of {', '.join(EXTRAS)}, such as level,text, not {wrong!r}")
    return names


def wants_record(parameters: Parameters) -> bool:
    """Parse the parameter `with` of a route whose only extra is `record`. Raises RequestError."""
    given = parameters.get("with", "")
    if given not in ("", "record"):
        raise RequestError(f"with takes only record here, not {str(given)[:40]!r}")
    return bool(given)


def step(text: str, shortest_ms: int = 1) -> StepLength:
    """Parse the parameter `step`, such as `5m`. The caller handles `all`. Raises RequestError if it is invalid."""
    try:
        return parse_step(text, shortest_ms)
    except ValueError as error:
        raise RequestError(str(error)) from error


def limit(given: Mapping[str, str]) -> int:
    """The limit on the messages of a page; raises RequestError."""
    return number(given, "limit", LIMIT)
