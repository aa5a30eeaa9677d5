"""The routes of Sentry's protocol, and the adapter that they belong to."""

from functools import partial

from facade.adapter import Adapter
from facade.api.route_types import Operation, Route
from facade.sentry import handlers
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.key_management import DSN_KEY_ROUTES
from facade.sentry.logged_exceptions import LoggedExceptions
from facade.sentry.path_rules import SDK_RULES
from facade.sentry.sender_auth import authenticate, authenticate_envelope
from facade.sentry.source_maps.loaded_maps import LoadedMaps
from facade.sentry.source_maps.management import MANAGEMENT_ROUTES, MapsInSources
from facade.sentry.source_maps.store import MapStore
from facade.sentry.source_maps.upload_routes import UPLOAD_ROUTES

_sdk_route = partial(Route, in_history=True, authenticate=authenticate, rules=SDK_RULES)
_CHECK_IN = Operation(handlers.check_in, None)
_CHECK_IN_ROUTE = _sdk_route(get=_CHECK_IN, post=_CHECK_IN)
_UNSUPPORTED = Operation(handlers.refuse_unsupported, None)

# A DSN key takes the place of a token. Sentry's protocol describes these routes, so the OpenAPI document omits them.
SENTRY_ROUTES = {
    f"/api/{{project}}/{endpoint}{slash}": route
    for endpoint, route in {
        "envelope": _sdk_route(authenticate=authenticate_envelope, post=Operation(handlers.post_envelope, None)),
        "store": _sdk_route(post=Operation(handlers.post_event, None)),
        "cron/{monitor}": _CHECK_IN_ROUTE,
        "cron/{monitor}/{key}": _CHECK_IN_ROUTE,
    }.items()
    for slash in ("/", "")
} | {"/api/{project}/{rest:path}": Route(get=_UNSUPPORTED, post=_UNSUPPORTED, put=_UNSUPPORTED, delete=_UNSUPPORTED)}

ADAPTER = Adapter(
    DSN_KEY_ROUTES | MANAGEMENT_ROUTES | SENTRY_ROUTES | UPLOAD_ROUTES,
    state=(DsnKeys, LoggedExceptions, MapStore, MapsInSources, LoadedMaps),
)
