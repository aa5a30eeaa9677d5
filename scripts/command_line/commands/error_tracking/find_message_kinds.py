"""Finds the kinds of messages that a user's query refers to, for `threefold error` and `threefold marks`."""

from common.errors import QueryError
from common.query.conditions.condition_tree import And, Builtin, Condition, subjects
from common.query.grouping.group_by_dimensions import RECORD_KIND
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.syntax.parser import parse
from common.query.syntax.quoting import quoted
from scripts.client import Client
from scripts.client.search import Json, Parameters

MATCHING_KINDS = 500  # A command looks at no more kinds than these.


def find_kinds(client: Client, search: Parameters, query: str = "") -> Json:
    """Return the server's list of the kinds (classes of similar messages) that match `search`, one row for each.

    Errors are searched first, and the lines of lower levels only if no error matches.
    """
    search = {**search, "sort": "count", "top": str(MATCHING_KINDS)}
    errors = _open_or_hidden(client, search, query)
    return errors if errors["errors"] else _open_or_hidden(client, {**search, "all_levels": "true"}, query)


def _open_or_hidden(client: Client, search: Parameters, query: str) -> Json:
    """Return the response of `GET /v1/errors` with the open or the hidden kinds that match `search`.

    Open kinds are preferred. Hidden ones, which a user has ignored or resolved, are returned only if no open kind
    matches.

    There is one exception. If the user's `query` spells out the kind of exactly one row, only that row is returned,
    even if it is hidden. For example, `@record(kind) = "GET /<*> 500"` selects that row, although it also matches the
    row `GET /checkout 500`.
    """
    kind_terms = _terms_about_kinds(query)
    open_kinds = client.find_errors({**search, "marks": "open"})
    exact_open_match = _only_named_row(open_kinds, kind_terms)
    if exact_open_match:
        return exact_open_match

    has_open_match = bool(open_kinds["errors"])
    hidden_match_count = open_kinds["hidden"]
    if not hidden_match_count:
        return open_kinds
    if has_open_match and not kind_terms:  # The query names no kind, so no hidden one could be preferred.
        return open_kinds

    hidden_kinds = client.find_errors({**search, "marks": "hidden"})
    exact_hidden_match = _only_named_row(hidden_kinds, kind_terms)
    if exact_hidden_match:
        return exact_hidden_match
    return open_kinds if has_open_match else hidden_kinds


def _only_named_row(document: Json, terms: list[Condition]) -> Json | None:
    """Reduce a response of `GET /v1/errors` to the one row whose kind the user has spelled out in the query.

    `terms` are the query's conditions on the kind, such as `@record(kind) = "GET /<*> 500"`. Returns None if they name
    no row, or several.
    """
    rows = [row for row in document["errors"] if terms and _term_for(row["kind"]) in terms]
    return {**document, "errors": rows, "left_out": 0} if len(rows) == 1 else None


def _term_for(kind: str) -> Condition | None:
    """Return the parsed condition `@record(kind) = "KIND"`, for comparison with the terms of the user's query.

    Returns None if that text cannot be parsed as a query.
    """
    return next(iter(_terms_about_kinds(f"{RECORD_KIND} = {quoted(kind)}")), None)


def _terms_about_kinds(query: str) -> list[Condition]:
    """Return the conditions on `@record(kind)` that every match of a query must meet."""
    try:
        parsed = parse(query)
    except QueryError:  # The server judges the query. It may know formats or syntax that this program does not.
        return []
    terms = _required_terms(parsed.condition if isinstance(parsed, StagedQuery) else parsed)
    return [term for term in terms if Builtin.RECORD_KIND in subjects(term)]


def _required_terms(condition: Condition) -> list[Condition]:
    """Flatten nested ANDs into a list: `a AND (b AND (c OR d))` gives `a`, `b` and `c OR d`."""
    if isinstance(condition, And):
        return [term for operand in condition.operands for term in _required_terms(operand)]
    return [condition]
