"""Builds the Falcon application of a facade from a table of routes: its router, middleware and error handlers."""

from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import falcon
from falcon.routing import CompiledRouter

from common.errors import ThreefoldError
from common.security.tokens import Scope
from facade.api import middleware
from facade.api import topics as request_topics
from facade.api.handler_dependencies import Services
from facade.api.route_types import Routes
from facade.auth.cross_site_protection import Origins

_routers: dict[tuple[str, ...], CompiledRouter] = {}  # by their paths; a router is slow to compile


def create_app(routes: Routes, services: Services, origins: Origins) -> "falcon.App[falcon.Request, falcon.Response]":
    """Create the WSGI application of a facade. This reads no configuration and opens no sockets.

    Args:
        routes: the handlers by path.
        services: the first argument of each handler. If the routes include features, it must have what they need.
        origins: decides which pages of other sites may use this facade.
    """
    checks = middleware.Middleware(routes, services, origins)
    app = falcon.App(middleware=checks, router=_router(routes))
    app.add_middleware(_ProvideServices(services))
    app.req_options.keep_blank_qs_values = True
    suggested_paths = [path for path, route in routes.items() if "{" not in path and route.is_documented]
    app.set_error_serializer(partial(middleware.on_http_error, suggested_paths))
    app.add_error_handler(Exception, middleware.on_defect)
    app.add_error_handler(ThreefoldError, middleware.on_error)
    return app


@dataclass(frozen=True)
class _ProvideServices:
    """Middleware that gives each request the services of its application."""

    services: Services

    def process_request(self, request: falcon.Request, _response: falcon.Response, /) -> None:
        request.context.services = self.services


def _router(routes: Routes) -> CompiledRouter:
    """Return a Falcon router for the paths in `routes`, cached because compiling one is slow.

    Applications with the same paths can share a router, because it sends every request to `_respond`, which looks up
    the real handler in the request's context.
    """
    paths = tuple(routes)
    if paths not in _routers:
        _routers[paths] = CompiledRouter()
        for path, route in routes.items():
            # Falcon expects an object with a method such as `on_get` for each HTTP method. HEAD is answered like GET.
            responders = {f"on_{method}": _respond for method in route.operations}
            _routers[paths].add_route(path, SimpleNamespace(**responders, on_head=responders.get("on_get")))
    return _routers[paths]


def _respond(request: falcon.Request, response: falcon.Response, /, **path_params: str) -> None:
    """Call the handler of the request's route, and list a read among the running queries while it lasts.

    The handler gets services that can reach only the permitted topics: those of the token, narrowed by `?topic=` if the
    operation supports that. So no handler can forget the restriction.
    """
    services: Services = request.context.services
    route = request.context.route
    operation = route.operation(request.method)
    if route.authenticate:
        route.authenticate(services, request, **path_params)

    topics = request_topics.selected(services.topics, request) if operation.selects_topics else request.context.topics
    with services.queries.tracking(request) if operation.scope is Scope.READ else nullcontext():
        operation.handler(services.within(topics), request, response, **path_params)
