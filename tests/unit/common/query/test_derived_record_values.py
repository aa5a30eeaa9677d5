"""The environment, release, status, user and trace id come from the usual fields, and from no lookalike."""

import re

import pytest

from common.errors import QueryError
from common.query.error_tracking import http_requests
from common.query.grouping.group_by_dimensions import BROWSER, ROUTE
from common.query.records.derived_record_values import ENVIRONMENT, FIELDS, RELEASE, STATUS, TRACE, USER, value_of
from common.query.syntax.parser import parse
from tests.tools import reference

ID = "4bf92f3577b34da6a3ce929d0e0e4736"
WEBKIT = "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko)"
CHROME = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/126.0.0.0 Safari/537.36"
AGENTS = {
    CHROME: "Chrome",
    f"{CHROME} Edg/126.0.0.0": "Edge",
    f"{CHROME} (compatible; Googlebot/2.1)": "Bot",
    f"{WEBKIT} Version/17.5 Mobile/15E148 Safari/604.1": "Safari",
    f"{WEBKIT} CriOS/126.0 Mobile/15E148 Safari/604.1": "Chrome",
    "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0": "Firefox",
    "Mozilla/5.0 (compatible)": "Other",
    "curl/8.5.0": "curl",
    "-": None,
}
EXAMPLES = [
    *((BROWSER, {"sentry.request.headers.User-Agent": agent}, name) for agent, name in AGENTS.items()),
    *((BROWSER, {field: CHROME}, "Chrome") for field in ("agent", "user_agent.original", "req.headers.user-agent")),
    (BROWSER, {"request.headers.User-Agent": f'["{CHROME}"]'}, "Chrome"),
    (BROWSER, {"agent": "filebeat"}, None),
    *((ROUTE, {"http.route": f"/orders/{part}"}, "/orders/*") for part in ("{id}", ":id", "[id]", "<int:id>")),
    (ROUTE, {"sentry.transaction": "GET /users/{name}", "sentry.request.url": "https://a/users/ann"}, "/users/*"),
    (ROUTE, {"sentry.transaction": "OrdersController#show"}, "OrdersController#show"),
    (ROUTE, {"sentry.request.url": "https://shop.example/orders/7?full=1"}, "/orders/*"),
    (ROUTE, {"method": "GET", "path": "/orders/7"}, "/orders/*"),
    (ROUTE, {"request": "GET /orders/7 HTTP/1.1"}, "/orders/*"),
    (ROUTE, {"path": "/var/log/shop.log"}, None),
    (ROUTE, {"method": "send", "path": "/var/log/shop.log"}, None),
    (ENVIRONMENT, {"resource.deployment.environment.name": "staging", "env": "other"}, "staging"),
    (ENVIRONMENT, {"deployment_environment": "prod"}, "prod"),
    (ENVIRONMENT, {"dd.env": "", "service.environment": "null", "env": "\x1b[1mQA\x1b[0m"}, "QA"),
    (ENVIRONMENT, {"channel": "production", "collector.environment": "test"}, "production"),
    (ENVIRONMENT, {"channel": "request", "collector.environment": "test"}, "test"),
    (ENVIRONMENT, {"kubernetes.labels.tags_datadoghq_com/env": "prod"}, "prod"),
    (ENVIRONMENT, {"env": "PATH=/bin"}, None),
    (ENVIRONMENT, {"env": '["a"]'}, None),
    (RELEASE, {"resource.service.version": "1", "release": "v2"}, "1"),
    (RELEASE, {"sentry.release": "spring"}, "spring"),
    *((RELEASE, {"release": name}, name) for name in ("shop@1.4.0", "v41", "2026-11-24", "f3a9c1e", "shop-2")),
    (RELEASE, {"release": 41}, "41"),
    (RELEASE, {"version": "1.4.2"}, "1.4.2"),
    (RELEASE, {"app_kubernetes_io_version": "5.7.21", "release": "k8s-shop"}, "5.7.21"),
    (RELEASE, {"kubernetes.labels.release": "shop-2"}, None),
    (RELEASE, {"release": "shop-2", "heritage": "Helm"}, None),
    *((RELEASE, {"release": name}, None) for name in ("6.8.0-45-generic", "5.14.0-427.el9.x86_64", "6.1.0-18-amd64")),
    *((RELEASE, {"version": version}, None) for version in (1, "1.1", "HTTP/2.0", "TLSv1.3")),
    (RELEASE, {"@version": "1.2.3", "ecs.version": "8.11.0", "scope.version": "1.2.3"}, None),
    (RELEASE, {"version": "3.0.2-1", "package": "openssl"}, None),
    *((STATUS, {name: 502}, "502") for name in ("status", "res.statusCode", "http.response.status_code", "_status")),
    *((STATUS, {name: 502}, "502") for name in ("http.status_code", "http_response_status_code", "DownstreamStatus")),
    (STATUS, {"status": "error", "http.status_code": "503 Service Unavailable"}, "503"),
    (STATUS, {"status": 500.0}, "500"),
    (STATUS, {"status": 200, "upstream_status": 502, "upstream.status": 502}, "200"),
    (STATUS, {"code": 502, "method": "GET"}, "502"),
    (STATUS, {"response": "404", "request": "GET /a HTTP/1.1"}, "404"),
    (STATUS, {"code": 550, "method": "send"}, None),
    (STATUS, {"job.status": 500, "err.status": 500}, None),
    (STATUS, {"restore.status": 500, "scheduler.status": 500, "requirement_status": 500}, None),
    *((STATUS, {name: 502}, "502") for name in ("res.statusCode", "sc-status", "EdgeResponseStatus")),
    *((STATUS, {"status": status}, None) for status in (1, 137, 255, 600, 5000, "203/EXEC", "failed")),
    (USER, {"user.email": "ann@example.com", "user.id": 7}, "7"),
    (USER, {"usr.id": "u1"}, "u1"),
    (USER, {"user": "ann"}, "ann"),
    *((USER, {"user": name}, None) for name in ("-", "", "AnonymousUser", "None")),
    *((TRACE, {name: ID}, ID) for name in ("trace_id", "trace.id", "traceId", "otelTraceID", "sentry.trace_id")),
    (TRACE, {"trace_id": "0" * 32, "dd.trace_id": 1234567890}, "1234567890"),
    (TRACE, {"traceparent": f"00-{ID}-00f067aa0ba902b7-01"}, ID),
    (TRACE, {"logging.googleapis.com/trace": f"projects/shop/traces/{ID}"}, ID),
    (TRACE, {"dd.trace_id": "0", "traceparent": f"00-{'0' * 32}-00f067aa0ba902b7-01"}, None),
]


def test_each_record_has_its_value():
    for spelling, fields, expected in EXAMPLES:
        assert value_of(spelling, fields) == expected, fields


def test_a_request_has_the_status_of_its_kind():
    for name in FIELDS[STATUS]:
        fields = {"method": "GET", "path": "/", name: 503}
        assert value_of(STATUS, fields) == http_requests.request_in(fields).status == "503"


def test_the_manual_has_the_current_fields():
    assert reference.derived_values() == reference.DERIVED_VALUES.read_text(), "run `make docs`"


@pytest.mark.parametrize(
    "term",
    ["@record(user)=7", "@record(status)>=500", "@record(release)!=1", "@record(trace)~a", "@record(environment)=x"],
)
def test_it_is_a_filter_also_without_spaces_around_the_operator(term):
    assert parse(re.sub("[=!>~]+", r" \g<0> ", term)) == parse(term) != parse(f'"{term}"')


def test_an_unknown_name_is_explained():
    with pytest.raises(QueryError, match=r"@record\(environment\)"):
        parse("@record(env) = prod")
