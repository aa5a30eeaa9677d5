"""`/v1/tokens`: adds, lists and revokes tokens for the whole cluster. A client sends only the hash of a new token."""

import re
import secrets
from collections.abc import Iterator, Sequence
from typing import Annotated, Literal

import falcon
import structlog
from msgspec import UNSET, Meta, Struct, UnsetType

from common import ids
from common.cluster.host_roster import ports_of
from common.errors import MissingError, RequestError
from common.security.tokens import KEY_BYTES, MAX_TOKENS, NAME, NO_TOKENS, Digest, Scope, Scopes, Token, TokenEntry
from common.topics import MOST_TOPICS, shown_name
from facade.api import json_body, query_string
from facade.api.handler_dependencies import Services
from facade.api.route_types import Named, Operation, Route
from facade.auth import host_token_files
from facade.auth.cluster_token_sync import MAX_AGE_S, ClusterTokens
from facade.client.client import Client
from facade.compression_and_charsets import JSON
from facade.status.config_agreement import missed_revocations

log = structlog.get_logger()

TokenState = Literal["cluster", "file", "revoked"]
_Topics = Annotated[tuple[str, ...], Meta(min_length=1, max_length=MOST_TOPICS + 1)]
_NO_TOKENS = f'{NO_TOKENS}: start it with --secrets or [security] tokens = "tokens.toml"'
_EXAMPLE = '{"scopes": ["read"], "sha256": "<the SHA-256 of the token, as 64 hexadecimal digits>"}'


class TokenRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A new token."""

    scopes: Annotated[Scopes, Meta(description="What it allows")]
    sha256: Annotated[Digest, Meta(description="The hash of the token, which should have 256 random bits")]
    topics: Annotated[_Topics | None, Meta(description="The only topics that it may use; null for all")] = None


class ListedToken(Struct, frozen=True):
    """A token, without its hash."""

    name: Annotated[str, Meta(description="Its name")]
    scopes: Annotated[Scopes, Meta(description="What it allows")]
    topics: Annotated[tuple[str, ...] | None, Meta(description="The only topics that it may use; null for all")]
    state: Annotated[TokenState, Meta(description="`file`: in the token file of at least one host")]
    changed: Annotated[str | None, Meta(description="When it was added to the cluster, or revoked")] = None
    changed_by: Annotated[str | None, Meta(description="The token or user that did so")] = None


class TokenList(Struct, frozen=True):
    """Tokens, in the order of their names."""

    tokens: Annotated[list[ListedToken], Meta(description="After a change, only those with its name")]
    warning: Annotated[str, Meta(description="What is left to do, or where the list does not apply")] | UnsetType = (
        UNSET
    )
    unconfirmed: Annotated[list[str], Meta(description="Hosts that may accept other tokens than these")] | UnsetType = (
        UNSET
    )


def list_all(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """List the valid and revoked tokens, with a warning if a node is absent and may have missed revocations."""
    if services.cluster_tokens is None:
        json_body.answer(response, TokenList([], _NO_TOKENS))
    else:
        cluster = refreshed_tokens(services, request)
        files = host_token_files.collect(services.client)
        absent = absent_nodes(services.client)
        warning = missed_revocations(absent) if absent else UNSET
        unconfirmed = _hosts_of(services, [*absent, *files.unknown])
        json_body.answer(response, TokenList(_token_listing(cluster, files.tokens), warning, unconfirmed or UNSET))


def put(services: Services, request: falcon.Request, response: falcon.Response, token_name: str) -> None:
    """Add a token. A repeated request changes nothing."""
    token = _new_token(services, request, token_name)
    cluster = refreshed_tokens(services, request)
    valid = cluster.tokens.current()  # from the token file and from the cluster
    stored = [entry.token for entry in cluster.entries.values()]  # in the cluster, including the revoked ones
    is_repeated = token in valid and token in stored
    if not is_repeated:
        if any(other.name == token.name for other in valid):
            raise RequestError(f"the token {token.name} already exists: use another name, or remove that token first")
        if any(other.sha256 == token.sha256 for other in (*valid, *stored)):
            raise RequestError("a token with this hash exists or was revoked: make a new random token")
        if len(valid) >= MAX_TOKENS:
            raise RequestError(f"there are {MAX_TOKENS:,} tokens, which is the limit; remove one first")
        cluster.store(TokenEntry(token, ids.new_id(), request.context.client, key=secrets.token_hex(KEY_BYTES)))
        log.info("token added", name=token.name, client=request.context.client)
        response.status = falcon.HTTP_201
    _respond_when_effective(services, cluster, response, token_name, ())


def delete(services: Services, request: falcon.Request, response: falcon.Response, token_name: str) -> None:
    """Revoke every token with a name, in the cluster and in the hosts' files. A repeated request changes nothing."""
    cluster = refreshed_tokens(services, request)
    files = host_token_files.collect(services.client)
    known = (*cluster.tokens.current(), *files.tokens, *(entry.token for entry in cluster.entries.values()))
    named = {token for token in known if token.name == token_name}
    if not named:
        silent = ", ".join(_hosts_of(services, files.unknown))
        raise MissingError(
            f"there is no token {token_name[:64]} in the cluster or in the hosts' token files"
            + (f", unless it is in that of {silent}, which could not be read" if silent else "")
            + "".join(state.revocation_hint for state in services.adapter_states.values())
        )
    for token in named:
        revocation = TokenEntry(token, ids.new_id(), request.context.client, is_revoked=True)
        if revocation.name not in cluster.entries:
            cluster.store(revocation)
            log.info("token revoked", name=token.name, client=request.context.client)
    _respond_when_effective(services, cluster, response, token_name, files.unknown)


def refreshed_tokens(services: Services, request: falcon.Request) -> ClusterTokens:
    """Read the cluster's tokens from the log again, and return them.

    Raises RequestError if the request has query parameters, and MissingError if this server does not check tokens.
    """
    query_string.refuse_unknown(request.params, ())
    if services.cluster_tokens is None:
        raise MissingError(_NO_TOKENS)
    services.cluster_tokens.refresh()
    return services.cluster_tokens


def _new_token(services: Services, request: falcon.Request, name: str) -> Token:
    """Validate the name and the request's body, and build the token to add, with its scopes in canonical form."""
    if not re.fullmatch(NAME, name):
        raise RequestError(
            f"{name[:80]!r} is not a valid token name: use letters, digits, dots and hyphens, as in ci-2"
        )
    body = json_body.decode(request, TokenRequest, _EXAMPLE)
    for topic in body.topics or ():
        if topic not in map(shown_name, services.topics):
            raise RequestError(f"the topic {topic[:80]!r} is not declared: add it to [topics] first")
    token = Token(name, body.scopes, body.sha256.strip(), body.topics)
    # This makes the token equal to the one that is read back from the log, which is how a repeated request is
    # recognised.
    return token.without_redundant_scopes()


def _respond_when_effective(
    services: Services, cluster: ClusterTokens, response: falcon.Response, name: str, unread: Sequence[str]
) -> None:
    """Wait until an added or revoked token is in effect on every facade, then list the tokens called `name`.

    A facade refreshes its cached tokens before it admits a request if they are MAX_AGE_S old. So this sleeps that long.
    `unread` are the registries whose hosts may have a further token with that name in their file.
    """
    cluster.refresh()
    services.client.scheduler.sleep(MAX_AGE_S)
    warning = "; ".join(_warnings(services, cluster, name)) or UNSET
    unconfirmed = _hosts_of(services, [*absent_nodes(services.client), *unread])
    json_body.answer(response, TokenList(_token_listing(cluster, (), name), warning, unconfirmed or UNSET))


def _hosts_of(services: Services, processes: Sequence[str]) -> list[str]:
    """Return the hosts of some registries and nodes. Without `threefold serve`, a process stands for itself."""
    host_by_process = {port: entry.address for entry in services.host_entries() for port in ports_of(entry.address)}
    return sorted({host_by_process.get(process, process) for process in processes})


def _warnings(services: Services, cluster: ClusterTokens, name: str) -> Iterator[str]:
    """Yield warnings about what the operator may still have to do after the token `name` was added or revoked."""
    absent = ", ".join(absent_nodes(services.client))
    if absent:
        yield f"the change has not reached {absent}: until such a host is in sync again, it uses its earlier tokens"

    valid = cluster.tokens.current()
    if any(token.name == name for token in valid):
        return  # The token was added. The remaining warnings are about a revocation.

    # Revoking a token does not revoke the tokens and keys that were added with it.
    authored = {entry.token for entry in cluster.entries.values() if entry.author == name}
    added = ", ".join(token.name for token in valid if token in authored)
    if added:
        yield f"the tokens that {name} has added stay valid: {added}"
    for state in services.adapter_states.values():
        yield from state.warnings_after_revoking(name)
    if not any(Scope.ADMIN in token.scopes and token.topics is None for token in valid):
        yield "no admin token is left: run `threefold tokens add NAME --scope admin` on a host, with a new name"


def absent_nodes(client: Client) -> list[str]:
    """Return the addresses of the logging nodes that are configured, but that no registry lists now.

    Callers warn about these, because such a host misses changes to tokens and keys until it is in sync again.
    """
    configured = client.connection.addresses("configured-logging-service")
    return sorted({*configured} - {*client.connection.listed_nodes()})


def _token_listing(cluster: ClusterTokens, in_files: Sequence[Token], name: str | None = None) -> list[ListedToken]:
    """Return the valid and revoked tokens as the API lists them: all of them, or only those called `name`."""
    valid = [*in_files, *cluster.tokens.current()]
    entries = list(cluster.entries.values())
    if name is not None:
        valid = [token for token in valid if token.name == name]
        entries = [entry for entry in entries if entry.token.name == name]

    # Start by listing every valid token as coming from a token file. An entry of the cluster with the same hash then
    # overwrites that. Revocations are sorted last, so they overwrite additions.
    by_hash = {token.sha256: ListedToken(token.name, token.scopes, token.topics, "file") for token in valid}
    for entry in sorted(entries, key=lambda entry: entry.is_revoked):
        token = entry.token
        state: TokenState = "revoked" if entry.is_revoked else "cluster"
        changed = ids.time_text(entry.version)
        by_hash[token.sha256] = ListedToken(token.name, token.scopes, token.topics, state, changed, entry.author)
    return sorted(by_hash.values(), key=lambda token: (token.name, token.changed or ""))


_TOKENS = {JSON: TokenList}
TOKEN_IN_PATH: Named = {"token_name": (Annotated[str, Meta(pattern=NAME, examples=["ci-2"])], "Name of a token")}
TOKEN_ROUTES = {
    "/v1/tokens": Route(
        get=Operation(list_all, Scope.ADMIN, "listTokens", "Valid and revoked tokens", {200: _TOKENS}, (400, 503)),
    ),
    "/v1/tokens/{token_name}": Route(
        in_path=TOKEN_IN_PATH,
        put=Operation(
            put,
            Scope.ADMIN,
            "addToken",
            "Add a token to the whole cluster, by its hash",
            {201: _TOKENS, 200: _TOKENS},
            (400, 404, 413, 503),
            {JSON: TokenRequest},
        ),
        delete=Operation(
            delete, Scope.ADMIN, "revokeToken", "Revoke a token in the whole cluster", {200: _TOKENS}, (400, 404, 503)
        ),
    ),
}
