"""Handles `POST /v1/tokens/{name}/searches`, which transfers saved searches from one token to another.

That is needed when a token is replaced, because only its owner or an admin may change a saved search.
"""

from typing import Annotated

import falcon
import structlog
from msgspec import Meta, Struct

from common.errors import MissingError
from common.file_helpers import CHECK_INTERVAL_S
from common.security.tokens import NAME
from facade.api import json_body
from facade.api.handler_dependencies import Services
from facade.api.tokens import refreshed_tokens
from facade.query.saved_searches import owners

log = structlog.get_logger()


class HandOverRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """The token whose saved searches get a new owner."""

    previous: Annotated[str, Meta(pattern=NAME, description="Its name; it may have been removed", examples=["ci"])]


class HandedOver(Struct, frozen=True):
    """What has got a new owner."""

    searches: Annotated[list[str], Meta(description="The names of the saved searches")]


def hand_over(services: Services, request: falcon.Request, response: falcon.Response, token_name: str) -> None:
    """Make a token the owner of the saved searches of another one. A repeated request changes nothing."""
    previous = json_body.decode(request, HandOverRequest, '{"previous": "ci"}').previous
    cluster = refreshed_tokens(services, request)
    services.client.scheduler.sleep(CHECK_INTERVAL_S)  # the token may have just been written to the token file
    valid = cluster.tokens.current()
    if not any(token.name == token_name for token in valid):
        raise MissingError(f"there is no valid token {token_name[:64]}; add it first")
    names = owners.hand_over(services.client, valid, previous, token_name, request.context.timing)
    log.info(
        "searches handed over", name=token_name, previous=previous, count=len(names), client=request.context.client
    )
    json_body.answer(response, HandedOver(names))
