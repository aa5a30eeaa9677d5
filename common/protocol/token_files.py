"""Defines the request with which a facade learns the tokens in the file of each host, to list and revoke them."""

from typing import Annotated

from msgspec import Meta

from common.protocol.requests_and_replies import WireReply, WireRequest
from common.security.tokens import MAX_TOKENS, Token


class ReadTokenFile(WireRequest, frozen=True, kw_only=True):
    """Asks a registry for the token file of its host. Answered by FileTokens, or a failure if the file is invalid."""


class FileTokens(WireReply, frozen=True, kw_only=True):
    """The tokens in a host's file; none if it has no such file."""

    tokens: Annotated[tuple[Token, ...], Meta(max_length=MAX_TOKENS)] = ()
