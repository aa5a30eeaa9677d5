"""Handles `POST /v1/join/check` and `POST /v1/join`, which `threefold setup --join` calls on a new machine.

These requests are authenticated by the invitation code in their body instead of a token.
"""

import asyncio
import hmac
import re
import secrets
import time

import falcon
import structlog

from common import VERSION, ids
from common.client.discovery import LOGGING
from common.cluster.host_roster import RosterFile, https_url, ports_of
from common.errors import ForbiddenError, MissingError, UnavailableError
from common.file_helpers import explained
from common.security.join_codes import TOKEN_AUTHOR, Invitation, InvitationStore
from common.security.tokens import KEY_BYTES, Scope, Token, TokenEntry, digest_of
from facade.api import json_body
from facade.api.route_types import Operation, Route
from facade.api.tokens import refreshed_tokens
from facade.auth.cluster_token_sync import MAX_AGE_S, ClusterTokens
from facade.compression_and_charsets import JSON
from facade.invitations.handler_dependencies import InvitationServices
from facade.invitations.schema import JoinGrant, JoinOffer, JoinRequest

log = structlog.get_logger()

CONNECT_S = 4.0  # for a port of the new host; it allows for two lost packets
_EXAMPLE = "the request of `threefold setup --join`"


def check(services: InvitationServices, request: falcon.Request, response: falcon.Response) -> None:
    """Validate an invitation code without using it up, and describe the cluster to the joining machine.

    For a new host, also report which of its ports cannot be reached from here.
    """
    body = json_body.decode(request, JoinRequest, _EXAMPLE)
    invitation = _validate_code(services, request, body, binds=False)

    # Offer this host, and the other active hosts whose logging node is listed now.
    roster = _roster_file(services, request).roster
    listed = services.client.connection.addresses(LOGGING)
    others = [host for host in roster.active if host != roster.own and ports_of(host).node in listed]

    # No request may choose an address, so only the sender's own address is probed.
    scheduler = services.client.scheduler
    ports = body.ports if invitation.role == "host" else ()
    attempts = {port: scheduler.loop.create_task(_is_open(request.remote_addr, port)) for port in ports}
    closed_ports = [port for port, attempt in attempts.items() if not scheduler.wait(attempt)]

    offer = JoinOffer(
        version=VERSION,
        time_s=time.time(),
        hosts=[roster.own, *others],
        sender=request.remote_addr,
        closed_ports=closed_ports,
        terms=invitation.terms,
    )
    json_body.answer(response, offer)


def redeem(services: InvitationServices, request: falcon.Request, response: falcon.Response) -> None:
    """Use up an invitation code: bind it to the joining machine, and respond with a write token and its files.

    The token is derived from the code and the machine's key, so a retry gets the same answer. A code for settings is
    not used up. It yields only the files, and so does a code for new secrets.
    """
    body = json_body.decode(request, JoinRequest, _EXAMPLE)
    if body.role == "settings":
        files = _validate_code(services, request, body, binds=False).files
        log.info("settings handed out", address=request.remote_addr)
        json_body.answer(response, JoinGrant(urls=[], token="", files=files))
        return
    invitation = _validate_code(services, request, body, binds=True)
    if body.role == "secrets":  # Nothing is written to the log, which may refuse that until another host has them.
        log.info("secrets handed out", address=request.remote_addr)
        json_body.answer(response, JoinGrant(urls=[], token="", files=invitation.files))
        return

    # Derive the token. Its name has the host's name, made safe, and six characters that keep it unique.
    secret = hmac.digest(body.secret.encode(), f"token {body.machine}".encode(), "sha256").hex()
    digest = digest_of(secret)
    host_name = re.sub(r"[^A-Za-z0-9.-]", "-", body.name)[:40]
    cluster = refreshed_tokens(services, request)
    name = _name_to_reuse(cluster, body.previous) or f"collector-{host_name}-{digest_of(digest)[:6]}"
    token = Token(name, (Scope.WRITE,), digest)

    # Store the token, unless an earlier attempt has done so. In that case it must still be valid.
    if all(entry.token.sha256 != digest for entry in cluster.entries.values()):
        cluster.store(TokenEntry(token, ids.new_id(), TOKEN_AUTHOR, key=secrets.token_hex(KEY_BYTES)))
    elif not cluster.tokens.find(secret):
        raise ForbiddenError("the token of this code was revoked")
    services.client.scheduler.sleep(MAX_AGE_S)  # By then, every server accepts the token.

    log.info("invitation redeemed", role=invitation.role, address=request.remote_addr, name=token.name)
    urls = [https_url(host) for host in _roster_file(services, request).roster.active]
    json_body.answer(response, JoinGrant(urls=urls, token=secret, files=invitation.files))


def _name_to_reuse(cluster: ClusterTokens, fingerprint: str) -> str:
    """Return the name of a collector's previous token, so that its new token can have the same name.

    `fingerprint` identifies the previous token. The result is "" if no invitation has created that token, or if a valid
    token has its name.

    The name matters because idempotency keys are scoped by it. Under a new name, a request that the collector could not
    finish before its token was revoked might be stored twice.
    """
    valid_names = {token.name for token in cluster.tokens.current()}
    for entry in cluster.entries.values():
        is_previous = entry.author == TOKEN_AUTHOR and entry.token.fingerprint == fingerprint
        if is_previous and entry.token.name not in valid_names:
            return entry.token.name
    return ""


def _validate_code(
    services: InvitationServices, request: falcon.Request, body: JoinRequest, *, binds: bool
) -> Invitation:
    """Return the invitation for the request's code. With `binds`, also reserve it for the sending machine.

    Raises ForbiddenError if the code is refused, and RateError if the sender has tried too many wrong ones.
    """
    # Invitations are stored beside the list of hosts. `_roster_file` also refuses a request without HTTPS.
    store = InvitationStore(_roster_file(services, request).folder)
    services.wrong_codes.check(request.remote_addr)
    try:
        invitation = store.find(body.secret, body.role, body.machine, time.time())
        if binds:
            store.bind(body.secret, body.role, body.machine)
    except ForbiddenError as error:
        services.wrong_codes.count(request.remote_addr)
        log.warning("invitation refused", address=request.remote_addr, reason=str(error))
        raise
    except OSError as error:
        raise UnavailableError("the invitation", explained(error)) from error
    return invitation


def _roster_file(services: InvitationServices, request: falcon.Request) -> RosterFile:
    """Return the file that lists the cluster's hosts.

    Raises MissingError unless the cluster has its own HTTPS, and the request came over HTTPS.
    """
    if not services.cluster_https or request.scheme != "https":
        raise MissingError("a code is redeemed only over HTTPS, at the host on which `threefold invite` created it")
    return services.cluster_https.hosts


async def _is_open(host: str, port: int) -> bool:
    """Check whether a TCP connection to the port succeeds within CONNECT_S."""
    try:
        async with asyncio.timeout(CONNECT_S):
            _reader, writer = await asyncio.open_connection(host, port)
    except OSError:
        return False
    writer.close()
    return True


_FAILS = (400, 404, 413, 429, 503)
_BODY = {JSON: JoinRequest}
INVITATION_ROUTES = {
    "/v1/join/check": Route(
        post=Operation(check, None, "checkJoin", "Check an invitation", {200: {JSON: JoinOffer}}, _FAILS, _BODY)
    ),
    "/v1/join": Route(
        post=Operation(redeem, None, "join", "Redeem an invitation", {200: {JSON: JoinGrant}}, _FAILS, _BODY)
    ),
}
