"""The requests with which the web UI opens each screen, one after the other."""

from tests.bench.growth.reading import DAY, RANKED, SOME
from tests.bench.growth.works import Request, work

ROWS = {"limit": 100, "order": "desc", "with": "error,level,matches,record,service,text"}
RULES_NEAR_THE_SCREEN = 15  # The Alerts screen checks about this many rules for mistakes when it opens.
FRAME = (  # of every screen
    Request("GET /v1/session", "scopes"),
    Request("GET /v1/topics", "default"),
    Request("GET /v1/alerts", "alerts", headers={"Prefer": "return=minimal"}),
    Request("GET /v1/cluster", "logging_nodes"),
)


def chart(**search):
    return Request("GET /v1/counts", SOME, DAY | search | {"step": "15m", "by": "@level", "tz": "UTC"})


def _search(query=""):
    """The list, the chart and the field list, which each view of a search has."""
    search = {"q": query} if query else {}
    return (
        *([Request("GET /v1/suggestion", "{", search)] if query else []),
        Request("GET /v1/messages", '"next"', search | {"position": "now"}),
        Request("GET /v1/messages", '"id"', search | ROWS),
        chart(**search),
        Request("GET /v1/releases", "releases", DAY | search),
        *(Request("GET /v1/counts", SOME, DAY | search | {"step": "all", "by": by}) for by in ("@service", "@host")),
        Request("GET /v1/fields", SOME, DAY | search | {"top": 10, "with": "record"}),
    )


def _kinds(**parameters):
    return Request("GET /v1/patterns", r'"patterns":\[{', DAY | {"by": "kind", "with": "services"} | parameters)


def screen(name, *requests):
    return work(f"screen {name}", *FRAME, *requests)


def errors(name):
    return screen(
        name, Request("GET /v1/errors", r'"errors":\[{', DAY | {"top": 500}), Request("GET /v1/marks", "marks")
    )


def error(name):
    return screen(name, Request("GET /v1/error", "$kind", {"kind": "$kind", "service": "$service", "with": "record"}))


def changes(name):
    return screen(name, Request("GET /v1/changes", SOME, RANKED | {"tz": "UTC"}))


def overview(name, *tiles):
    report = Request("GET /v1/changes", SOME, RANKED | {"from": "$from", "tz": "UTC"})
    return screen(name, Request("GET /v1/searches", "searches"), report, chart(), *tiles)


def alerts(name):
    def check_rules(host):
        # The stage RULES deletes the last rule during its set-up.
        for number in range(min(RULES_NEAR_THE_SCREEN, host.facts["rules"] - 1)):
            Request(f"GET /v1/alerts/saved{number}", "ops")(host)

    return screen(name, check_rules)


def sources(name):
    return screen(name, Request("GET /v1/sources", "booking"))


TABLE = {"q": "| stats count(), p95(took_ms) by app"}
SCREENS = [
    screen("Messages", *_search()),
    screen("Messages, a word", *_search("declined")),
    screen("Messages, a number", *_search("$number")),
    screen("Messages, one service", *_search("@service=booking")),
    screen("Table", Request("GET /v1/outline", "stages", TABLE), Request("GET /v1/table", "booking", DAY | TABLE)),
    screen("Patterns", _kinds(top=100)),
    screen("Compare", Request("GET /v1/compare", "findings", DAY | {"q": "status>=500"})),
    errors("Errors"),
    error("of one error"),
    changes("Changes"),
    overview("Overview"),
    sources("Sources"),
    screen("Cluster", Request("GET /v1/history", "samples"), Request("GET /v1/placement", '"node"')),
]
