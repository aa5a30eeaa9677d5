"""`/v1/dsn-keys`: adds, lists and revokes the keys of Sentry's SDKs. A client sends only the hash of a new key."""

import re
from typing import Annotated, Literal

import falcon
import structlog
from msgspec import UNSET, Meta, Struct, UnsetType

from common import ids
from common.errors import MissingError, RequestError
from common.security.sentry_dsn_keys import (
    MAX_KEYS,
    MAX_ORIGINS,
    MAX_RATE,
    SERVER_RATE,
    WEB_RATE,
    DsnKey,
    DsnKeyEntry,
    parse_origin,
)
from common.security.tokens import NAME, Digest, Scope
from common.topics import DEFAULT, NAME_RULE, shown_name, stored_name
from common.topics import NAME as TOPIC_NAME
from facade.api import json_body, query_string
from facade.api.handler_dependencies import Services
from facade.api.route_types import Operation, Route
from facade.api.tokens import absent_nodes
from facade.auth.cluster_token_sync import MAX_AGE_S
from facade.compression_and_charsets import JSON
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.sender_auth import topic_problem

log = structlog.get_logger()

MAX_SERVICE_CHARACTERS = 128
_EXAMPLE = '{"service": "shop", "sha256": "<the SHA-256 of the key, as 64 hexadecimal digits>"}'

_Service = Annotated[
    str, Meta(min_length=1, max_length=MAX_SERVICE_CHARACTERS, description="The service of all its records")
]
_Topic = Annotated[str, Meta(description="The topic of all its records", examples=[DEFAULT])]
_Origins = Annotated[
    tuple[str, ...],
    Meta(max_length=MAX_ORIGINS, description="The sites whose pages may use it; empty for a program on a server"),
]
_Rate = Annotated[int, Meta(ge=1, le=MAX_RATE)]


class DsnKeyRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A new DSN key."""

    service: _Service
    sha256: Annotated[Digest, Meta(description="The hash of the key, which should be 32 random hexadecimal digits")]
    topic: _Topic = DEFAULT
    origins: _Origins = ()
    rate: Annotated[
        _Rate | None, Meta(description=f"Events per minute; null for {SERVER_RATE}, or {WEB_RATE} with `origins`")
    ] = None
    project: Annotated[
        str | None, Meta(description="For an existing DSN, the number at its end. The key is refused if that differs")
    ] = None


class ListedDsnKey(Struct, frozen=True):
    """A DSN key, without its hash."""

    name: Annotated[str, Meta(description="Its name")]
    project: Annotated[str, Meta(description="The number at the end of its DSN, `https://KEY@HOST/PROJECT`")]
    service: _Service
    topic: _Topic
    origins: _Origins
    rate: Annotated[int, Meta(description="Events per minute that each server accepts")]
    state: Annotated[Literal["valid", "revoked"], Meta(description="Whether it is accepted")]
    changed: Annotated[str, Meta(description="When it was added, or revoked")]
    changed_by: Annotated[str | None, Meta(description="The token or user that did so; null without tokens")]


class DsnKeyList(Struct, frozen=True):
    """DSN keys, in the order of their names."""

    keys: Annotated[list[ListedDsnKey], Meta(description="After a change, only the keys that it concerns")]
    warning: Annotated[str, Meta(description="Names the hosts that may have missed a change")] | UnsetType = UNSET


def list_keys(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """List the valid and the revoked keys."""
    _respond(services, response, _read_entries(services, request))


def add_key(services: Services, request: falcon.Request, response: falcon.Response, key_name: str) -> None:
    """Add a key. A repeated request changes nothing."""
    key = _requested_key(request, key_name)
    if problem := topic_problem(key, services.topics):
        raise RequestError(problem)

    entries = _read_entries(services, request)
    is_repeated = any(entry.key == key and not entry.is_revoked for entry in entries)
    if not is_repeated:
        _check_can_add(key, entries)
        services.state(DsnKeys).log.store(DsnKeyEntry(key, ids.new_id(), request.context.client))
        log.info("DSN key added", name=key.name, client=request.context.client)
        response.status = falcon.HTTP_201
    _respond_when_effective(services, response, {key})


def revoke_key(services: Services, request: falcon.Request, response: falcon.Response, key_name: str) -> None:
    """Revoke all DSN keys that are named `key_name`. A repeated request changes nothing.

    A name can be used again after a revocation, so it may belong to several keys.
    """
    named = [entry for entry in _read_entries(services, request) if entry.key.name == key_name]
    if not named:
        raise MissingError(f"there is no DSN key {key_name[:64]}; `threefold dsn list` shows their names")
    for entry in named:
        if not entry.is_revoked:
            services.state(DsnKeys).log.store(
                DsnKeyEntry(entry.key, ids.new_id(), request.context.client, is_revoked=True)
            )
            log.info("DSN key revoked", name=key_name, client=request.context.client)
    _respond_when_effective(services, response, {entry.key for entry in named})


def _read_entries(services: Services, request: falcon.Request) -> list[DsnKeyEntry]:
    """Read the latest entry of each key from the log. Raises RequestError if the request has query parameters."""
    query_string.refuse_unknown(request.params, ())
    services.state(DsnKeys).log.refresh()
    return services.state(DsnKeys).latest_entries()


def _requested_key(request: falcon.Request, name: str) -> DsnKey:
    """Validate the name and the request's body, and build the key to add."""
    body = json_body.decode(request, DsnKeyRequest, _EXAMPLE)
    if not re.fullmatch(NAME, name):
        raise RequestError(
            f"{name[:80]!r} is not a valid key name: use letters, digits, dots and hyphens, as in shop-2"
        )
    if not body.service.isprintable() or body.service != body.service.strip():
        raise RequestError(f"the service {body.service!r} has control characters or outer spaces; give one like shop")
    if not re.fullmatch(TOPIC_NAME, body.topic):
        raise RequestError(f"{body.topic[:80]!r} is not a valid topic: a name has {NAME_RULE}")

    origins = tuple(dict.fromkeys(map(parse_origin, body.origins)))
    default_rate = WEB_RATE if origins else SERVER_RATE
    # The hash is stripped because the `$` in its schema's pattern lets a final newline pass.
    key = DsnKey(name, body.sha256.strip(), body.service, stored_name(body.topic), body.rate or default_rate, origins)
    if body.project not in (None, key.project):
        raise RequestError(
            f"this DSN would not work, because the DSN of its key ends in /{key.project}; if it is not mistyped but "
            "comes from another product, give only its key, and deploy the new DSN"
        )
    return key


def _check_can_add(key: DsnKey, entries: list[DsnKeyEntry]) -> None:
    """Raise RequestError if the name or the hash of a new key is taken, or if there are too many keys."""
    valid_names = [entry.key.name for entry in entries if not entry.is_revoked]
    if key.name in valid_names:
        raise RequestError(
            f"there is a DSN key {key.name} already: give the new one another name (--name), or revoke the old one"
        )
    if same := next((entry for entry in entries if entry.key.sha256 == key.sha256), None):
        problem = "was revoked, which is permanent" if same.is_revoked else f"exists already, as {same.key.name}"
        raise RequestError(f"this DSN key {problem}; `threefold dsn add SERVICE` creates a new one")
    if len(valid_names) >= MAX_KEYS:
        raise RequestError(f"there are {MAX_KEYS:,} DSN keys, which is the limit; revoke one first")


def _respond_when_effective(services: Services, response: falcon.Response, changed: set[DsnKey]) -> None:
    """Wait until all facades apply the addition or revocation of the keys `changed`, and then respond with them.

    Each facade caches the keys for up to MAX_AGE_S, so that is how long this waits.
    """
    services.state(DsnKeys).log.refresh()
    services.client.scheduler.sleep(MAX_AGE_S)
    _respond(services, response, [entry for entry in services.state(DsnKeys).latest_entries() if entry.key in changed])


def _respond(services: Services, response: falcon.Response, entries: list[DsnKeyEntry]) -> None:
    """Respond with a list of keys, and with a warning if a host of the cluster is absent and so misses changes."""
    keys = sorted(map(_listed, entries), key=lambda key: (key.name, key.changed))
    absent = ", ".join(absent_nodes(services.client))
    warning = f"changes do not reach {absent}: until such a host is in sync again, it uses its earlier keys"
    json_body.answer(response, DsnKeyList(keys, warning if absent else UNSET))


def _listed(entry: DsnKeyEntry) -> ListedDsnKey:
    """Convert the stored entry of a key to its form in a response, which leaves out the hash."""
    key = entry.key
    return ListedDsnKey(
        name=key.name,
        project=key.project,
        service=key.service,
        topic=shown_name(key.topic),
        origins=key.origins,
        rate=key.rate,
        state="revoked" if entry.is_revoked else "valid",
        changed=ids.time_text(entry.version),  # The version is an id, which contains its time.
        changed_by=entry.author or None,
    )


_KEYS = {JSON: DsnKeyList}
DSN_KEY_ROUTES = {
    "/v1/dsn-keys": Route(
        get=Operation(list_keys, Scope.ADMIN, "listDsnKeys", "Valid and revoked DSN keys", {200: _KEYS}, (400, 503)),
    ),
    "/v1/dsn-keys/{key_name}": Route(
        in_path={"key_name": (Annotated[str, Meta(pattern=NAME, examples=["shop"])], "Name of a DSN key")},
        put=Operation(
            add_key,
            Scope.ADMIN,
            "addDsnKey",
            "Add a key for Sentry's SDKs, by its hash",
            {201: _KEYS, 200: _KEYS},
            (400, 404, 413, 503),
            {JSON: DsnKeyRequest},
        ),
        delete=Operation(revoke_key, Scope.ADMIN, "revokeDsnKey", "Revoke a DSN key", {200: _KEYS}, (400, 404, 503)),
    ),
}
