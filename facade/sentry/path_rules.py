"""Declares how the facade treats the paths of Sentry's SDKs: their body limit, priority and cross-origin rule."""

import re

import falcon

from common.errors import CrossSiteError
from facade.api.handler_dependencies import Services
from facade.api.middleware import is_preflight
from facade.api.route_types import PathRules
from facade.auth.cross_site_protection import PREFLIGHT_S
from facade.sentry.dsn_keys import DsnKeys

# An SDK sends an event in front of its attachments, and does not retry. So a body that is up to this many times over
# the limit is truncated instead of refused.
TRUNCATED_BODY_FACTOR = 10
_SDK_PATH = re.compile(r"/api/(?P<project>[^/]+)/.+")  # Sentry's SDKs derive such paths from their DSN.
_TOOL_PATH = re.compile(r"/api/0/(organizations|projects)/")  # Sentry's build tools use these, with a token.


def is_tool_path(path: str) -> bool:
    return bool(_TOOL_PATH.match(path))


def sdk_project(path: str) -> str:
    """Return the project in a path of Sentry's SDKs, such as `/api/123456/envelope/`, or "" for any other path."""
    match = _SDK_PATH.fullmatch(path)
    return match["project"] if match and not is_tool_path(path) else ""


def sdk_cors_headers(origin: str) -> dict[str, str]:
    """Return the CORS headers for a page that may use a DSN key. They suit a preflight as well as the POST itself."""
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Methods": "POST",
        "Access-Control-Allow-Headers": (
            "Authorization, baggage, Content-Encoding, Content-Type, sentry-trace, X-Sentry-Auth"
        ),
        "Access-Control-Expose-Headers": "Retry-After, X-Sentry-Rate-Limits",
        "Access-Control-Max-Age": str(PREFLIGHT_S),
    }


def _apply_cors(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Apply CORS to a request from Sentry's browser SDK.

    A page is allowed if a DSN key of the path's project lists its origin. It then gets the CORS headers, and its
    preflight request is answered here. Raises CrossSiteError for the preflight of any other page.
    """
    response.append_header("Vary", "Origin")
    origin = request.get_header("Origin")
    if not origin:
        return
    if services.state(DsnKeys).allows_origin(sdk_project(request.path), origin):
        response.set_headers(sdk_cors_headers(origin))
        if is_preflight(request):
            response.status = falcon.HTTP_204
            response.complete = True
    elif is_preflight(request):
        raise CrossSiteError(f"this project has no DSN for pages of {origin[:100]}; see `threefold dsn add --web`")


SDK_RULES = PathRules(
    sdk_project,
    body_factor=TRUNCATED_BODY_FACTOR,
    public_prefix=lambda path: f"/api/{sdk_project(path)}/",  # The DSN of a web page is public.
    cross_origin=_apply_cors,
    # After any `Retry-After`, the JavaScript SDK discards all events for that long, even if the server is back at once.
    # A 429 keeps the header, because SDKs pause for a minute without it.
    retries_503=False,
)
