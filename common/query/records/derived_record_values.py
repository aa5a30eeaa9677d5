"""Derives the environment, release, HTTP status, user, trace id, route and browser of a record from its fields.

Queries spell them `@record(environment)` and so on. Nothing is stored for them, so they work for all records. Each has
a list of *sources*: fields, each with a test that tells a real value from a placeholder or from another meaning of the
same name. The first source that gives a value decides.

Nodes apply the same sources to whole columns (`nodes.query.evaluation.derived_record_values`), so the expressions
are RE2. They ignore case. Clients get the values with a message, by the parameter `with=record`.
"""

import functools
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from common.protocol.log_message import FieldValue
from common.query.conditions.condition_tree import compiled
from common.query.error_tracking import http_requests as requests
from common.query.grouping.group_by_dimensions import BROWSER, ENVIRONMENT, RELEASE, ROUTE, STATUS, TRACE, USER
from common.query.values import value_shapes
from common.query.values.text_normalisation import as_text

__all__ = ["ENVIRONMENT", "FIELDS", "RELEASE", "STATUS", "TRACE", "USER", "ValueSource", "source_of", "value_of"]

COLLECTOR_ENVIRONMENT = "collector.environment"  # `threefold setup --environment` makes the collector add this field.

# What programs write when they have no value. An array or an object is not a value either.
_NO_VALUE = r"^(?:[ \t\r\n]*|-|\"\"|null|nil|<nil>|none|\(none\)|undefined|unknown|n/a|true|false)$"
PLACEHOLDER = rf"{_NO_VALUE}|^[\[{{]"


class ValueSource(NamedTuple):
    """A field that may give a derived value.

    Attributes:
        accepts: if given, the field's value must match this expression.
        rejects: the field's value must not match this expression.
        is_piece: the result is not the whole value, but the group `v` of `accepts`.
        needs: if given, the field counts only in a record in which one of these sources gives a value.
        unless: the field does not count in a record in which one of these sources gives a value.
        rewrites: pairs of an expression and its replacement, which are applied to the result in this order. Unlike the
            other expressions, these heed case.
    """

    field: str
    accepts: str = ""
    rejects: str = PLACEHOLDER
    is_piece: bool = False
    needs: "tuple[ValueSource, ...]" = ()
    unless: "tuple[ValueSource, ...]" = ()
    rewrites: tuple[tuple[str, str], ...] = ()

    def read(self, stored: str) -> str | None:
        """Return the derived value that a stored value of this field gives, or None if it is unusable.

        The value must not match the expression `rejects`, and must match `accepts` if there is one. With `is_piece`,
        the result is only the group that `accepts` captures. Unlike `value_in`, this does not look at other fields.
        """
        value = without_colours(stored)
        if compiled(f"(?i){self.rejects}").search(value):
            return None
        if not self.accepts:
            return value
        match = compiled(f"(?i){self.accepts}", captures=True).search(value)
        if not match:
            return None
        if self.is_piece:
            value = str(match[1])
        for expression, replacement in self.rewrites:
            value = compiled(expression, captures=True).sub(replacement, value)
        return value

    def value_in(self, fields: Mapping[str, FieldValue]) -> str | None:
        """Return the value that this field gives in a record, or None if it is absent, unusable or overruled.

        The field counts only if one of the sources in `needs` has a value, provided that there are any. It is overruled
        if one of the sources in `unless` has a value.
        """
        if self.field not in fields:
            return None
        if self.needs and not any(other.value_in(fields) for other in self.needs):
            return None
        if any(other.value_in(fields) for other in self.unless):
            return None
        return self.read(as_text(fields[self.field]))


def _plain(*fields: str, rejects: str = PLACEHOLDER) -> tuple[ValueSource, ...]:
    """Build a source for each field, which gives the field's whole value unless that matches `rejects`."""
    return tuple(ValueSource(field, rejects=rejects) for field in fields)


def _pod_label_fields(label: str) -> tuple[str, ...]:
    """Return the field names under which log shippers store a Kubernetes pod's label, such as `kubernetes.labels.env`.

    They cover Fluent Bit, Fluentd, Beats, Vector and OpenTelemetry. The last one is the bare name that Loki's agents
    use.
    """
    names = (
        f"kubernetes.labels.{label}",
        f"kubernetes.labels.{label.replace('.', '_')}",
        f"kubernetes.pod_labels.{label}",
        f"resource.k8s.pod.label.{label}",
        f"resource.k8s.pod.labels.{label}",
        re.sub("[./]", "_", label),
    )
    return tuple(dict.fromkeys(names))


# Laravel names Monolog's channel after the environment. Symfony names it after a component, such as `request`.
_LARAVEL_CHANNEL = ValueSource(
    "channel", accepts="^(?:production|prod|staging|stage|local|development|dev|testing|qa|uat)$"
)
# The application knows best, then what runs it, then what has shipped its log.
_ENVIRONMENT = (
    *_plain("sentry.environment", "resource.deployment.environment.name", "resource.deployment.environment"),
    *_plain("deployment.environment.name", "deployment.environment"),
    *_plain("deployment_environment_name", "deployment_environment", "service.environment", "dd.env", "dd_env"),
    # A program that starts another one may log its variables under these names, as in `env="PATH=/bin"`.
    *_plain("environment", "Environment", "EnvironmentName", "env", "_environment", "_env", rejects=f"{PLACEHOLDER}|="),
    *_plain("app.env", "app_env", "APP_ENV", "NODE_ENV", "context.environment", "context.env"),
    *_plain("extra.environment", "extra.env", "labels.environment", "labels.env", "fields.environment", "fields.env"),
    _LARAVEL_CHANNEL,
    *_plain(*_pod_label_fields("tags.datadoghq.com/env")),
    # Loki's agents call these two labels `environment` and `env`, which are listed above.
    *_plain(*_pod_label_fields("environment")[:-1], *_pod_label_fields("env")[:-1], COLLECTOR_ENVIRONMENT),
)

# Helm labels pods with the name of an installation, as in `release=my-shop`. A real release has a number or a hash.
_NUMBER_OR_HASH = "(?:^|[^a-z0-9])(?:(?:v|r|rc|b|build)?[0-9]|[a-f0-9]{7,}(?:$|[^a-z0-9]))"
_KERNEL = (
    r"^[0-9]+\.[0-9]+\.[0-9]+[-+.](?:.*[-+._])?"
    r"(?:generic|amd64|arm64|x86_64|aarch64|aws|azure|gcp|gke|pve|linuxkit|wsl2|(?:el|fc|amzn|arch)[0-9]+)(?:$|[-+._])"
)
# Syslog has `version=1`, GELF has `version=1.1`, and access logs have the version of HTTP or TLS.
_PROTOCOL = r"^(?:[0-9]|1\.[01]|[23]\.0)$|^(?:http|tls|ssl)"
_RELEASE = (
    *_plain("sentry.release", "resource.service.version", "service.version", "service_version", "serviceVersion"),
    *_plain("serviceContext.version", "dd.version", "dd_version"),
    *(
        ValueSource(field, _NUMBER_OR_HASH, f"{PLACEHOLDER}|{_KERNEL}", unless=_plain("chart", "heritage", "sysname"))
        for field in ("release", "Release", "_release", "context.release", "extra.release")
    ),
    *_plain("app.version", "app_version", "appVersion", "application.version", "APP_VERSION"),
    *(
        ValueSource(field, _NUMBER_OR_HASH, f"{PLACEHOLDER}|{_KERNEL}|{_PROTOCOL}", unless=_plain("package", "plugin"))
        for field in ("version", "Version")
    ),
    *_plain(*_pod_label_fields("tags.datadoghq.com/version"), *_pod_label_fields("app.kubernetes.io/version")),
    *_plain("extra.git.commit"),  # Monolog's GitProcessor
)

# An id comes before an address or a name, so that a user whose lines have both is counted once.
_NO_USER = f"{PLACEHOLDER}|^anonymous(?:user)?$"
_USER = _plain(
    *("sentry.user.id", "user.id", "enduser.id", "usr.id", "user_id", "userId", "userID", "UserId", "enduser_id"),
    *("_user_id", "req.user.id", "context.userId", "context.user_id", "extra.user_id"),
    *("sentry.user.email", "user.email", "usr.email", "user_email"),
    *("sentry.user.username", "user.name", "user.username", "usr.name", "user_name", "username", "userName"),
    *("UserName", "extra.token.user_identifier", "user", "remote_user", "ClientUsername"),
    rejects=_NO_USER,
)

# Outside a trace, OpenTelemetry and Datadog write an id that has only zeros.
_NO_TRACE = f"{PLACEHOLDER}|^[0-]+$"
_TRACE = (
    *_plain("sentry.trace_id", "trace_id", "trace.id", "traceId", "traceID", "TraceId", "TraceID", rejects=_NO_TRACE),
    *_plain("traceid", "otelTraceID", "@tr", "_trace_id", "attributes.trace_id", "mdc.traceId", rejects=_NO_TRACE),
    *_plain("mdc.trace_id", "context.trace_id", "extra.trace_id", "dd.trace_id", "dd_trace_id", rejects=_NO_TRACE),
    ValueSource("logging.googleapis.com/trace", "(?:^|/)(?P<v>[a-f0-9]{32})$", "0{32}", is_piece=True),
    *(
        ValueSource(field, "^[a-f0-9]{2}-(?P<v>[a-f0-9]{32})-", "0{32}", is_piece=True)
        for field in ("traceparent", "http_traceparent", "req.headers.traceparent")
    ),
)

# A route is the same whether a record has its template, `GET /orders/{id}`, or a URL, `https://shop/orders/7?full=1`.
# Both give `/orders/*`, so that an event and its logged copy agree.
_PATH = r"^(?:[a-z]+ )?(?:https?://[^/ ]*)?(?P<v>/[^\x00-\x20?]{0,200})"
_PLACEHOLDER_IN_PATH = r"/(?:\{[^/]*\}|<[^/]*>|\[[^/]*\]|:\w+)"
_ROUTE_REWRITES = ((_PLACEHOLDER_IN_PATH, "/*"), *value_shapes.RULES)


def _path_in(field: str, needs: tuple[ValueSource, ...] = ()) -> ValueSource:
    return ValueSource(field, _PATH, is_piece=True, needs=needs, rewrites=_ROUTE_REWRITES)


_ROUTE = (
    *map(_path_in, ("sentry.transaction", "http.route", "http_route", "attributes.http.route", "route", "req.route")),
    _path_in("sentry.attributes.http.route"),
    # The transaction of a job or a controller is a name, such as `OrdersController#show`.
    ValueSource("sentry.transaction", rejects=f"{PLACEHOLDER}|^<unlabeled|^generic .* request$"),
    *map(_path_in, ("sentry.request.url", "url.path", "url_path", "http.target", "http.path", "RequestPath")),
    *map(_path_in, ("request_uri", "request_path", "req.url")),
)

# The name of each browser, and what shows it in a User-Agent. Most also claim to be those below them.
_BROWSER_SIGNS = {
    "Bot": r"bot[/-]|\bbot\b|spider|crawler",
    "Edge": r"\bedg(?:e|a|ios)?/",
    "Opera": r"\b(?:opr|opt|opera)/",
    "Samsung Internet": r"\bsamsungbrowser/",
    "Firefox": r"\b(?:firefox|fxios)/",
    "Chrome": r"(?:chrome|chromium|crios)/",
    "Safari": r"\bsafari/|\((?:iphone|ipad|macintosh).*applewebkit/",
    "Internet Explorer": r"\bmsie |\btrident/",
}
_AGENT_REWRITES = (
    *((f"(?is)^.*(?:{sign}).*$", name) for name, sign in _BROWSER_SIGNS.items()),
    ("(?s)^Mozilla/.*$", "Other"),
    ("(?s)[/(].*$", ""),  # Any other program begins with its name, as in `curl/8.5.0`.
)
_AGENT_FIELDS = (
    *("sentry.request.headers.User-Agent", "sentry.request.headers.user-agent", "user_agent.original"),
    *("user_agent_original", "attributes.user_agent.original", "http.user_agent", "http.useragent", "http_user_agent"),
    *("user_agent", "userAgent", "UserAgent", "useragent", "user-agent", "User-Agent", "ua", "req.headers.user-agent"),
    *("request.headers.user-agent", "request.headers.User-Agent", "request_User-Agent", "httpRequest.userAgent"),
)
_BROWSER = (
    # Caddy logs each header as an array, so this accepts one.
    *(
        ValueSource(field, r'^(?:\[")?(?P<v>[a-z][^"]*)', _NO_VALUE, is_piece=True, rewrites=_AGENT_REWRITES)
        for field in _AGENT_FIELDS
    ),
    ValueSource("agent", r"^[a-z][\w .-]*/v?[0-9]", rewrites=_AGENT_REWRITES),  # of access logs; it has other meanings
    *_plain("sentry.contexts.browser.name", "sentry.tags.browser.name", "sentry.attributes.browser.name"),
    *_plain("user_agent.name", "browser.name", "browser"),
)

# The fields of the status are not listed: they are those from which the kind of a request takes it (`requests.STATUS`).
# Unlike a kind, the status must be one that HTTP uses, which rules out exit codes such as 137 and 255.
HTTP_STATUS = r"^(?P<v>10[0-3]|20[0-8]|226|30[0-8]|[45][0-9][0-9])(?:$|\.0$| [a-z])"
# These names need no further evidence. Others, such as `code` or `job.status`, count only beside an HTTP method.
STATUS_BY_ITSELF = (
    r"^_?status(?:[_-]?code)?$"
    rf"|(?:^|[._-])(?:(?:{requests.HTTP_WORDS})[a-z]*|{requests.HTTP_ABBREVIATIONS})[._-]?status(?:[_-]?code)?$"
    r"|(?:^|[._-])http[._-]?(?:response[._-]?)?code$"
)
_USUAL_STATUS_FIELDS = (
    *("status", "StatusCode", "statusCode", "http.status", "status_code", "res.statusCode", "http.status_code"),
    *("DownstreamStatus", "httpRequest.status", "http.response.status_code", "http_response_status_code"),
    *("code", "response", "response_code"),
)

LISTED_SOURCES = {
    ENVIRONMENT: _ENVIRONMENT,
    RELEASE: _RELEASE,
    USER: _USER,
    TRACE: _TRACE,
    ROUTE: _ROUTE,
    BROWSER: _BROWSER,
}
# The names of the fields of each value, in order of precedence. For STATUS, these are only the usual ones.
FIELDS: dict[str, tuple[str, ...]] = {
    **{
        spelling: tuple(dict.fromkeys(source.field for source in sources))
        for spelling, sources in LISTED_SOURCES.items()
    },
    STATUS: tuple(requests.STATUS.fields_among(_USUAL_STATUS_FIELDS)),
}
# The spelling of each value, by the name that it has in a response.
SPELLINGS = {
    "environment": ENVIRONMENT,
    "release": RELEASE,
    "status": STATUS,
    "user": USER,
    "trace": TRACE,
    "route": ROUTE,
    "browser": BROWSER,
}


def values_of(fields: Mapping[str, FieldValue]) -> dict[str, str]:
    """Return all derived values that a record has, such as {"release": "1.5.0", "status": "502"}."""
    return {name: value for name, spelling in SPELLINGS.items() if (value := value_of(spelling, fields))}


def value_of(spelling: str, fields: Mapping[str, FieldValue]) -> str | None:
    """Return a derived value of a record, or None if it has none. A value is never empty.

    `spelling` names the value as queries do, such as RELEASE, which is `@record(release)`.
    """
    return next(iter(source_of(spelling, fields).values()), None)


def source_of(spelling: str, fields: Mapping[str, FieldValue]) -> dict[str, str]:
    """Return {field: value} for the field that gives a record a derived value, or {} if none does.

    For example, the `spelling` RELEASE may give {"app_version": "1.5.0"}.
    """
    for source in sources_among(spelling, fields):
        if value := source.value_in(fields):
            return {source.field: value}
    return {}


def sources_among(value_name: str, field_names: Iterable[str]) -> tuple[ValueSource, ...]:
    """Return the fields among `field_names` that may supply a value such as `@record(release)`, the best first."""
    return _cached_sources_among(value_name, tuple(field_names))


@functools.lru_cache(maxsize=1_024)
def _cached_sources_among(value_name: str, field_names: tuple[str, ...]) -> tuple[ValueSource, ...]:
    """Return the fields that may supply a value such as `@record(release)` to a record with these `field_names`.

    The best source comes first. The result is cached, because most records have the same field names as others.
    """
    if value_name == STATUS:
        return _status_sources(field_names)
    # A source's `unless` lists other fields that overrule it. Absent ones never can, so they are dropped from it here.
    present = set(field_names)
    listed = tuple(
        source._replace(unless=tuple(other for other in source.unless if other.field in present))
        for source in LISTED_SOURCES[value_name]
        if source.field in present
    )
    if value_name == ROUTE and (methods := _method_sources(field_names)):
        # A vague name such as `path` may also be that of a file, so it counts only beside an HTTP method.
        return (*listed, *(_path_in(field, needs=methods) for field in requests.PATH.fields_among(field_names)))
    return listed


def _method_sources(field_names: tuple[str, ...]) -> tuple[ValueSource, ...]:
    return tuple(ValueSource(field, requests.METHOD_NAME) for field in requests.METHOD.fields_among(field_names))


def _status_sources(field_names: tuple[str, ...]) -> tuple[ValueSource, ...]:
    """Return the fields among `field_names` from which a record's HTTP status may come.

    A name such as `status_code` is evidence enough. A vague one such as `code` counts only beside an HTTP method.
    """
    methods = _method_sources(field_names)
    # With `is_piece`, the value is only the status that HTTP_STATUS captures, and not the field's whole text.
    sources = []
    for field in requests.STATUS.fields_among(field_names):
        if compiled(f"(?i){STATUS_BY_ITSELF}").search(field):
            sources.append(ValueSource(field, HTTP_STATUS, is_piece=True))
        elif methods:
            sources.append(ValueSource(field, HTTP_STATUS, is_piece=True, needs=methods))
    return tuple(sources)
