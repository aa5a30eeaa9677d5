"""`/v1/session`: a browser signs in with a token, asks who it is, and signs out.

These routes never answer 401: that would make a browser forget the password of a proxy with Basic authentication.
"""

from typing import Annotated

import falcon
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import CrossSiteError, UnauthenticatedError
from common.security.tokens import Scope
from facade.api import json_body
from facade.api.handler_dependencies import Services
from facade.api.route_types import Operation, Route
from facade.auth import cookie
from facade.auth.cross_site_protection import is_cross_site
from facade.auth.principal import Via
from facade.auth.sso import SECRET_HEADER
from facade.client_disconnects import PEER
from facade.compression_and_charsets import JSON

TOKEN_CHARACTERS = 1_024  # browsers drop a cookie of over 4 KiB


class SignInRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """The token with which a browser signs in."""

    token: Annotated[str, Meta(max_length=TOKEN_CHARACTERS, description="As `threefold tokens add` printed it")]


class SessionInfo(Struct, frozen=True):
    """Who has sent a request."""

    required: Annotated[bool, Meta(description="False if the server needs no authentication")]
    name: Annotated[str | None, Meta(description="The token or user; null if nobody is signed in")] = None
    via: Annotated[Via | None, Meta(description="The kind of credentials")] = None
    scopes: Annotated[tuple[Scope, ...], Meta(description="What is allowed in some topic; admin implies edit")] = ()
    proxy_error: Annotated[str | None, Meta(description="Why the headers of a proxy were not accepted")] = None
    account_error: Annotated[str, Meta(description="Why a host without tokens wants one")] | UnsetType = UNSET


def get(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Describe the sender of the request."""
    json_body.answer(response, _session(services, request))


def sign_in(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Exchange a token for the session cookie."""
    _refuse_other_sites(request)
    body = json_body.decode(request, SignInRequest, '{"token": "TOKEN"}')
    _set_cookie(request, response, services.access.sign_in(body.token.strip(), request.remote_addr), cookie.LIFETIME_S)


def sign_out(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """End the sign-in on every host, so that copies of the cookie are refused too, and remove it from the browser."""
    _refuse_other_sites(request)
    if services.sign_outs and (sign_ins := set(services.access.sign_ins(request.get_header))):
        services.sign_outs.end(sign_ins)
    _set_cookie(request, response, "", 0)


def _session(services: Services, request: falcon.Request) -> SessionInfo:
    """Describe who sent the request and what they may do. Invalid credentials give a session without a name."""
    peer = request.env.get(PEER)
    if not services.access.is_required(request.get_header, peer):
        return SessionInfo(required=False, scopes=tuple(Scope))
    try:
        principal = services.access.authenticate(request.get_header, request.remote_addr)
    except UnauthenticatedError as error:
        return SessionInfo(
            required=True,
            proxy_error=str(error) if request.get_header(SECRET_HEADER) else None,
            account_error=services.access.why_account_is_refused(request.get_header, peer) or UNSET,
        )
    return SessionInfo(required=True, name=principal.name, via=principal.via, scopes=principal.scopes)


def _refuse_other_sites(request: falcon.Request) -> None:
    """Refuse even the sites in `cors_origins`, which could otherwise replace the user's session."""
    if is_cross_site(request.get_header):
        raise CrossSiteError("a page on another site may not sign in or out; send Authorization: Bearer TOKEN")


def _set_cookie(request: falcon.Request, response: falcon.Response, value: str, lifetime_s: int) -> None:
    """Respond with 204 and set the session cookie. A lifetime of 0 deletes it.

    The cookie gets the Secure attribute if the browser uses HTTPS, even if a proxy terminates TLS.
    """
    origin_scheme = (request.get_header("Origin") or "").partition(":")[0]  # shows TLS that a proxy has terminated
    secure = "; Secure" if "https" in (request.scheme, request.forwarded_scheme, origin_scheme) else ""
    response.append_header(
        "Set-Cookie", f"{cookie.NAME}={value}; Max-Age={lifetime_s}; Path=/; HttpOnly; SameSite=Strict{secure}"
    )
    response.cache_control = ["no-store"]
    response.status = falcon.HTTP_204


SESSION_ROUTE = Route(
    get=Operation(get, None, "getSession", "Who is signed in", {200: {JSON: SessionInfo}}, (429, 503)),
    post=Operation(
        sign_in, None, "signIn", "Exchange a token for a cookie", {204: {}}, (400, 413, 429, 503), {JSON: SignInRequest}
    ),
    delete=Operation(sign_out, None, "signOut", "End the sign-in, and remove the cookie", {204: {}}),
)
