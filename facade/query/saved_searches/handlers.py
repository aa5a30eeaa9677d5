"""The HTTP handlers of `/v1/searches`, which list, read, save and delete saved searches.

A request sees only the searches that lie entirely within its topics; any other one looks missing. Whoever may read may
save a search, but only its owner or an admin of its topics may change it.
"""

import re
from typing import Annotated

import falcon
import msgspec
import structlog
from msgspec import Meta, Struct
from msgspec.structs import replace

from common.client.replicated_objects import new_version
from common.errors import ForbiddenError, MissingError, RequestError
from common.query.editor.editor_outline import is_table_query
from common.query.protocol.saved_searches import SearchEntry, StoredSearch
from common.query.syntax.split_query_text import read_pipeline
from common.security.tokens import Scope
from common.topics import is_within, shown_name
from facade.api import if_match, json_body, query_string, topics
from facade.client import replicated_objects
from facade.query import search_params, table_handler
from facade.query.handler_dependencies import QueryServices
from facade.query.saved_searches import owners
from facade.query.saved_searches.storage import SEARCHES

log = structlog.get_logger()

NAME = r"[^./ \x00-\x1f][^/\x00-\x1f]{0,99}"  # one segment of a path; clients would resolve `.` and `..`
MOST_SEARCHES = 2_000  # A cluster has at most this many, because one response lists them all.
VIEW_BYTES = 4_000  # A view has at most this size, so that it fits a URL.
_EXAMPLE = '{"query": "level>=error", "view": {"range": "1h", "by": "host"}, "pinned": true}'

QueryText = Annotated[str, Meta(description="A search or a table query", examples=["level>=error"])]
Pinned = Annotated[bool, Meta(description="Show it in the overview")]
Ignored = Annotated[str | None, Meta(description="Ignored, so that a response can be sent back")]
View = Annotated[
    dict[str, str | list[str]],
    Meta(description="Parameters of the page's URL, except `q` and `topic`", examples=[{"range": "1h", "by": "host"}]),
]


class SavedSearchRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A query, and how the page shows it."""

    query: QueryText
    topic: Annotated[str | list[str] | None, Meta(description="Only these topics: a list, or with commas")] = None
    view: View = {}
    pinned: Pinned = False
    name: Ignored = None
    owner: Ignored = None
    etag: Ignored = None
    may_change: Annotated[bool | None, Meta(description="Ignored, so that a response can be sent back")] = None


class SavedSearch(Struct, frozen=True):
    """A saved search. The page opens it at `/?saved=NAME`."""

    name: Annotated[str, Meta(description="Unique in the cluster")]
    query: QueryText
    topic: Annotated[list[str] | None, Meta(description="The topics that it reads; null for all")]
    view: View
    pinned: Pinned
    owner: Annotated[
        str | None, Meta(description="Who first saved it or took it over, such as `user ada` or `token ci`")
    ]
    etag: Annotated[str, Meta(description="Identifies its settings, for `If-Match`")]
    may_change: Annotated[bool, Meta(description="True if the sender may replace or remove it")]


class SavedSearchList(Struct, frozen=True):
    """The saved searches, sorted by name."""

    searches: list[SavedSearch]


def list_all(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the saved searches that lie within the request's topics, sorted by name."""
    visible = [
        _to_response(request, entry, entry.search)
        for _, entry in sorted(_read(services, request).items())
        if entry.search and is_within(entry.search.topics, services.client.topics)
    ]
    json_body.answer(response, SavedSearchList(visible))


def get(services: QueryServices, request: falcon.Request, response: falcon.Response, search_name: str) -> None:
    entry, search = _find(services, request, search_name)
    response.etag = if_match.etag_of(_compared_members(entry))
    json_body.answer(response, _to_response(request, entry, search))


def put(services: QueryServices, request: falcon.Request, response: falcon.Response, search_name: str) -> None:
    """Create a saved search (201), or replace one (200), which keeps its owner and needs that owner or an admin."""
    if not re.fullmatch(NAME, search_name):
        raise RequestError(
            "the name of a search has 1 to 100 characters in one line, no slash, and no dot or space at its start, "
            f"such as 'Slow checkouts', not {search_name[:120]!r}"
        )

    search = _search_from_body(services, request)
    entries = _read(services, request)
    old = entries.get(search_name)
    if old is None or old.search is None:  # An entry without a search marks a removed one.
        may_be_full = len(entries) >= MOST_SEARCHES
        if may_be_full and sum(entry.search is not None for entry in entries.values()) >= MOST_SEARCHES:
            raise RequestError(f"there are {MOST_SEARCHES:,} saved searches, which is the limit; remove one first")
        response.status = falcon.HTTP_201
    # The name belongs to a search that this request may not see.
    elif not is_within(old.search.topics, request.context.topics):
        raise ForbiddenError(f"the {request.context.principal} may not use the name {search_name!r}; choose another")
    else:
        _require_owner_or_admin(request, search_name, old.search)
        search = replace(search, owner=old.search.owner, owner_tokens=old.search.owner_tokens)

    entry = SearchEntry(search_name, new_version(old), search)
    _write(services, request, entry)
    response.etag = if_match.etag_of(_compared_members(entry))
    log.info("search saved", search=search_name, client=request.context.client)
    json_body.answer(response, _to_response(request, entry, search))


def delete(services: QueryServices, request: falcon.Request, response: falcon.Response, search_name: str) -> None:
    """Remove a saved search, by storing a newer entry without a search. Only its owner or an admin may do so."""
    old, search = _find(services, request, search_name)
    _require_owner_or_admin(request, search_name, search)
    _write(services, request, SearchEntry(search_name, new_version(old), None))
    log.info("saved search removed", search=search_name, client=request.context.client)
    response.status = falcon.HTTP_204


def _search_from_body(services: QueryServices, request: falcon.Request) -> StoredSearch:
    """Decode and validate the search in the request's body, with the sender as its owner.

    It may read only topics that the request may read.
    """
    body = json_body.decode(request, SavedSearchRequest, _EXAMPLE)

    # The search has the request's topics, unless the body names its own.
    search_topics = services.client.topics
    if body.topic is not None:
        topic_names = query_string.topic_names({"topic": body.topic}) or [""]  # "" is the topic `default`.
        search_topics = topics.named_in_body(services, request, topic_names)

    _check_query(body.query, has_topics=services.has_topics)
    if body.view.keys() & {"q", "topic"}:
        raise RequestError(f"the query and the topic go beside the view, not into it, as in {_EXAMPLE}")
    if len(msgspec.json.encode(body.view)) > VIEW_BYTES:
        raise RequestError(f"the view takes over {VIEW_BYTES:,} bytes, which is the limit")

    search = StoredSearch(
        query=body.query, topics=search_topics, view=body.view, pinned=body.pinned, has_current_grammar=True
    )
    return owners.with_owner(search, request.context.principal) if request.context.principal else search


def _check_query(text: str, *, has_topics: bool) -> None:
    """Raise RequestError unless the text is a valid search or table query."""
    if not is_table_query(text, has_topics=has_topics):
        search_params.search({"q": text}, has_topics=has_topics)
        return
    needs_step = read_pipeline(text, has_topics=has_topics).has_step
    step = "1m" if needs_step else "all"  # the page chooses one that fits its range
    table_handler.parse({"q": text, "step": step}, has_topics=has_topics)


def _may_change(request: falcon.Request, search: StoredSearch) -> bool:
    """Check whether the sender owns the search, is an admin of its topics, or needs no sign-in."""
    principal = request.context.principal
    return not principal or owners.is_owner(principal, search) or principal.allows(Scope.ADMIN, search.topics)


def _require_owner_or_admin(request: falcon.Request, name: str, search: StoredSearch) -> None:
    """Raise ForbiddenError unless the sender may change the search."""
    if _may_change(request, search):
        return

    # The owner has the sender's name, but was another token, which has since been replaced.
    if search.owner == str(request.context.principal):
        allowed = f"an earlier {search.owner} or an admin"
    else:
        allowed = f"the {search.owner} or an admin" if search.owner else "an admin"
    raise ForbiddenError(f"only {allowed} may change the search {name!r}; you can save a copy under another name")


def _read(services: QueryServices, request: falcon.Request) -> dict[str, SearchEntry]:
    query_string.refuse_unknown(request.params, ("topic",))
    return replicated_objects.read(services.client, SEARCHES, request.context.timing)


def _write(services: QueryServices, request: falcon.Request, entry: SearchEntry) -> None:
    subject = f"the search {entry.name!r}"
    if_match.write(request, services.client, SEARCHES, entry, members_of=_compared_members, subject=subject)


def _compared_members(entry: SearchEntry) -> if_match.Members | None:
    search = entry.search
    if search is None:
        return None
    return {"query": search.query, "topic": search.topics, "view": search.view, "pinned": search.pinned}


def _find(services: QueryServices, request: falcon.Request, name: str) -> tuple[SearchEntry, StoredSearch]:
    entry = _read(services, request).get(name)
    if entry is None or entry.search is None or not is_within(entry.search.topics, services.client.topics):
        raise MissingError(f"there is no saved search {name[:120]!r}")
    return entry, entry.search


def _to_response(request: falcon.Request, entry: SearchEntry, search: StoredSearch) -> SavedSearch:
    # None stands for all topics. `shown_name` turns the stored name "" into `default`.
    topic_names = None if search.topics is None else sorted(map(shown_name, search.topics))
    return SavedSearch(
        entry.name,
        search.query,
        topic_names,
        search.view,
        search.pinned,
        search.owner,
        etag=if_match.etag_of(_compared_members(entry)),
        may_change=_may_change(request, search),
    )
