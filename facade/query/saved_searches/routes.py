"""The routes of saved searches."""

from typing import Annotated

from msgspec import Meta

from common.security.tokens import Scope
from facade.api.if_match import ETAG, IF_MATCH
from facade.api.route_types import TOPICS, Named, Operation, Route
from facade.api.tokens import TOKEN_IN_PATH
from facade.compression_and_charsets import JSON
from facade.query.saved_searches import handlers
from facade.query.saved_searches.ownership_transfer import HandedOver, HandOverRequest, hand_over

_SAVED_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Only searches that read no other topics than these")}
_IN_PATH: Named = {
    "search_name": (Annotated[str, Meta(pattern=f"^{handlers.NAME}$", examples=["errors"])], "Name of a saved search")
}

SAVED_SEARCH_ROUTES = {
    "/v1/searches": Route(
        get=Operation(
            handlers.list_all,
            Scope.READ,
            "listSearches",
            "The saved searches",
            {200: {JSON: handlers.SavedSearchList}},
            (400, 503),
            query=_SAVED_TOPICS,
        ),
    ),
    "/v1/searches/{search_name}": Route(
        in_path=_IN_PATH,
        get=Operation(
            handlers.get,
            Scope.READ,
            "getSearch",
            "One saved search",
            {200: {JSON: handlers.SavedSearch}},
            (400, 404, 503),
            response_headers=ETAG,
            query=_SAVED_TOPICS,
        ),
        put=Operation(
            handlers.put,
            Scope.READ,
            "putSearch",
            "Save (201) or replace (200) a search",
            {201: {JSON: handlers.SavedSearch}, 200: {JSON: handlers.SavedSearch}},
            (400, 404, 412, 413, 503),
            {JSON: handlers.SavedSearchRequest},
            headers=IF_MATCH,
            response_headers=ETAG,
            example={"query": "level>=error"},
            query=TOPICS,
            links={"getSearch": {"search_name": "$response.body#/name"}},
        ),
        delete=Operation(
            handlers.delete,
            Scope.READ,
            "deleteSearch",
            "Remove a saved search",
            {204: {}},
            (400, 404, 412, 503),
            headers=IF_MATCH,
            query=_SAVED_TOPICS,
        ),
    ),
}

HAND_OVER_ROUTES = {
    "/v1/tokens/{token_name}/searches": Route(
        in_path=TOKEN_IN_PATH,
        post=Operation(
            hand_over,
            Scope.ADMIN,
            "handOverSearches",
            "Make a token the owner of another token's saved searches",
            {200: {JSON: HandedOver}},
            (400, 404, 413, 503),
            {JSON: HandOverRequest},
        ),
    ),
}
