"""The routes under `/v1/alerts`, each with its handler, the scope that it needs, and its description for OpenAPI."""

from typing import Annotated, Literal

from msgspec import Meta

from common.alerts.rules import RULE_NAME
from common.security.tokens import Scope
from facade.alerts import handlers
from facade.alerts.schema import Alert, AlertList, AlertPreview, AlertRequest, AlertTest, MuteRequest, RetireRequest
from facade.api.if_match import ETAG, IF_MATCH
from facade.api.route_types import TOPICS, Named, Operation, Route
from facade.compression_and_charsets import JSON

_RULE_HEADERS = {"Prefer": (str, f"`{handlers.MINIMAL}` leaves out the warnings that need a search of the log")}
_RULE_TOPICS: Named = {"topic": (TOPICS["topic"][0], "Only rules that read no other topics than these")}
_IN_PATH: Named = {
    "name": (Annotated[str, Meta(pattern=f"^{RULE_NAME}$", examples=["many-5xx"])], "Name of an alert rule")
}

ALERT_ROUTES = {
    "/v1/alerts": Route(
        get=Operation(
            handlers.list_all,
            Scope.READ,
            "listAlerts",
            "The alert rules with their states, and the destinations",
            {200: {JSON: AlertList}},
            (400, 503),
            headers=_RULE_HEADERS,
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}": Route(
        in_path=_IN_PATH,
        get=Operation(
            handlers.get,
            Scope.READ,
            "getAlert",
            "One alert rule with its state and history",
            {200: {JSON: Alert}},
            (400, 404, 503),
            query=_RULE_TOPICS,
            headers=_RULE_HEADERS,
            response_headers=ETAG,
        ),
        put=Operation(
            handlers.put,
            Scope.EDIT,
            "putAlert",
            "Create (201) or change (200) an alert rule",
            {201: {JSON: Alert}, 200: {JSON: Alert}},
            (400, 404, 412, 413, 503),
            {JSON: AlertRequest},
            headers=IF_MATCH,
            response_headers=ETAG,
            example={"query": "level>=error", "notify": "ops"},
            query={"dry_run": (Literal["true", "false"], "Validate and answer as usual, but store nothing"), **TOPICS},
            links={"getAlert": {"name": "$response.body#/name"}},
        ),
        delete=Operation(
            handlers.delete,
            Scope.EDIT,
            "deleteAlert",
            "Remove an alert rule",
            {204: {}},
            (400, 404, 412, 503),
            headers=IF_MATCH,
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/mute": Route(
        in_path=_IN_PATH,
        post=Operation(
            handlers.mute,
            Scope.EDIT,
            "muteAlert",
            "Hold back the notifications of a rule, or of one group, for some time",
            {200: {JSON: Alert}},
            (400, 404, 413, 503),
            {JSON: MuteRequest},
            example={"for": "2h"},
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/retire": Route(
        in_path=_IN_PATH,
        post=Operation(
            handlers.retire,
            Scope.EDIT,
            "retireAlertGroup",
            "Stop watching one group of a rule until it has a new match",
            {200: {JSON: Alert}},
            (400, 404, 413, 503),
            {JSON: RetireRequest},
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/test": Route(
        in_path=_IN_PATH,
        post=Operation(
            handlers.send_test,
            Scope.EDIT,
            "testAlert",
            "Send a test notification to each destination of a rule",
            {200: {JSON: AlertTest}},
            (400, 404, 503),
            query=_RULE_TOPICS,
        ),
    ),
    "/v1/alerts/{name}/preview": Route(
        in_path=_IN_PATH,
        post=Operation(
            handlers.show_preview,
            Scope.READ,
            "previewAlert",
            "When a rule would have fired in the last day; stores nothing",
            {200: {JSON: AlertPreview}},
            (400, 404, 413, 503),
            {JSON: AlertRequest},
            example={"query": "level>=error", "notify": "ops"},
            query=TOPICS,
        ),
    ),
}
