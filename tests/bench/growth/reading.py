"""The works that fill the log and read it: routes, commands and Grafana."""

import json

from tests.bench.growth.works import Request, command, given, route, series, untimed, work
from tests.bench.measure.host import PUSH, check, wait_until_sealed

DAY = {"from": "$from", "to": "$to"}
LOKI_DAY = {"start": "$from", "end": "$to"}
# These are the defaults, but earlier releases must be told.
RANKED = {"ranked": "true"}
ALL = '{namespace=~"travel|shop"}'
BOOKING = '{app="booking"}'
NDJSON = {"Accept": "application/x-ndjson"}
SOME = r'"messages":\s*[1-9]'
REFUSED = range(400, 502)
PANELS = (
    f"sum by (app) (count_over_time({ALL} [10m]))",
    f'sum by (pod) (count_over_time({ALL} |= "declined" [10m]))',
    f'sum(count_over_time({ALL} |~ "(?i)deadlock|archived" [10m]))',
    f"sum by (http_path) (count_over_time({BOOKING} | json | status>=400 [10m]))",
    f"quantile_over_time(0.95, {BOOKING} | json | took_ms>0 | unwrap took_ms [10m]) by (http_path)",
    'sum by (level) (count_over_time({app="dispatch"} | logfmt [10m]))',
    'sum by (code) (count_over_time({app="gateway"} | pattern `<_> HTTP/2.0" <code> <_>` [10m]))',
    f"sum by (app) (bytes_over_time({ALL} [10m]))",
    ALL,
    f'{ALL} |= "passenger $number "',
)
DASHBOARD = [
    Request("GET /loki/api/v1/query_range", r'"values":\[\[', LOKI_DAY | {"query": panel, "step": 600, "limit": 1_000})
    for panel in PANELS
]
LOKI = {  # by the end of the path: what the answer has, and the parameters
    "query_range": ('"values"', LOKI_DAY | {"query": PANELS[0], "step": 600}),
    "query": ('"$lines"', {"query": 'sum(count_over_time({namespace="travel"} [82801s]))', "time": "$to"}),
    "labels": ('"app"', LOKI_DAY),
    "label": ('"app"', {}),
    "label/{label}/values": ("$service", LOKI_DAY),
    "series": ("$service", LOKI_DAY | {"match[]": ALL}),
    "index/stats": ('"entries":[1-9]', LOKI_DAY | {"query": ALL}),
    "index/volume": ('"booking"', LOKI_DAY | {"query": ALL, "targetLabels": "app"}),
    "index/volume_range": ('"booking"', LOKI_DAY | {"query": ALL, "targetLabels": "app", "step": 600}),
    "detected_labels": ('"app"', LOKI_DAY | {"query": ALL}),
    "detected_fields": ('"took_ms"', LOKI_DAY | {"query": BOOKING}),
    "detected_field/{label}/values": ('"values"', LOKI_DAY | {"query": BOOKING}),
}
CLIENT = {"name": "growth", "version": "1"}
MCP_CALLS = (
    {"method": "initialize", "params": {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": CLIENT}},
)


def _fill_log(host):
    host.post_all(PUSH, host.inputs.pushes())
    wait_until_sealed([host], host.facts["stored"])
    check("stored lines", host.facts["stored"], host.stored())


def _write_mcp_calls(host):
    calls = [json.dumps({"jsonrpc": "2.0", "id": number} | call) for number, call in enumerate(MCP_CALLS)]
    (host.facts["folder"] / "calls").write_text("\n".join(calls) + "\n")


def _download(host):
    response = host.send("GET", "/v1/messages", None, NDJSON)
    check("downloaded rows", host.facts["stored"], response.data.count(b"}\n"))


FILL = [
    work("pushing and sealing the log", _fill_log),
    work("a Grafana dashboard, first run on fresh lines", *DASHBOARD),
    command("cluster compact", "", "--data $data"),
    untimed(Request("GET /v1/messages", '"id":"(?P<message_id>[^"]+)"', {"q": "$trace_id"})),
    given(label="app"),
]
ROUTES = [
    work("a Grafana dashboard, merged", *DASHBOARD),
    series(work("a download of all rows", _download), rounds=2),
    route("GET /facade", '"logs"'),
    route("GET /v1/messages", '"id"', {"order": "desc", "limit": 100}),
    route("GET /v1/messages", "$trace_id", {"q": "$trace_id"}, label="a trace id"),
    route("GET /v1/messages", "$number", {"q": "$number"}, label="a number"),
    route("GET /v1/messages", r'"messages":\[\].*"next":null', {"q": "nowhere"}, label="no match"),
    route("GET /v1/messages", '"id"', {"q": "declined", "position": "", "limit": 100}, label="by position"),
    route("GET /v1/messages/{message_id}", "$trace_id"),
    route("GET /v1/counts", '"messages":$recent', DAY | {"step": "all"}),
    route("GET /v1/counts", "booking", DAY | {"step": "15m", "by": "@service"}, label="by service"),
    route("GET /v1/counts", SOME, DAY | {"step": "15m", "of": "took_ms", "percentiles": 95}, label="percentiles"),
    route("GET /v1/table", "$service", DAY | {"q": "| stats count() by @service, @level"}),
    route("GET /v1/table", SOME, DAY | {"q": "| stats count() as n by trace_id | sort n | limit 5"}, label="by trace"),
    route("POST /v1/table", "/v2/", body='{"q":"took_ms=* | stats p95(took_ms) by http.path"}'),
    route("GET /v1/outline", '"stages"', {"q": "declined | stats count() by app"}),
    route("GET /v1/suggestion", "level", DAY | {"q": "levle=error"}),
    route("GET /v1/completions", "count", {"q": "| stats c"}),
    route("GET /v1/language", "stats"),
    route("GET /v1/fields", "took_ms", DAY),
    route("GET /v1/patterns", '"messages":$recent', DAY),
    route("GET /v1/patterns", SOME, DAY | {"new_since": "12h"}, label="new ones"),
    route("GET /v1/errors", SOME, DAY),
    route("GET /v1/error", "$kind", {"kind": "$kind", "service": "$service"}),
    route("GET /v1/compare", '"matches":[1-9]', DAY | {"q": "level>=error"}),
    route("GET /v1/changes", SOME, DAY | RANKED),
    route("GET /v1/releases", '"releases"', DAY),
    route("GET /v1/sources", "booking", DAY),
    route("GET /v1/topics", "default"),
    route("GET /v1/formats", "detect_formats"),
    *(
        route(f"{method} /loki/api/v1/{path}", has, query)
        for path, (has, query) in LOKI.items()
        for method in ("GET", "POST")
    ),
    route("GET /loki/api/v1/status/buildinfo", "version"),
    route("GET /loki/api/v1/tail", "tail", status=REFUSED),
    *(route(f"GET {path}", "status") for path in ("/ready", "/readyz", "/livez")),
    route("GET /v1/cluster", "logging_nodes"),
    route("GET /v1/history", "samples"),
    route("GET /v1/placement", '"node"'),
    route("GET /v1/limits", "body_bytes"),
    route("GET /metrics", "threefold_"),
    route("GET /openapi.json", "/v1/messages"),
    *(route(f"GET {path}", "<html") for path in ("/", "/cluster", "/alerts", "/overview", "/sources", "/api")),
    series(given(name="app.js"), route("GET /assets/{name:path}", "import")),
]
COMMANDS = [
    command("read", "$trace_id", "$trace_id"),
    command("search", "declined", "declined --all", label="all matches"),
    command("read", "$trace_id", "$trace_id --context 5", label="with context"),
    command("tail", "booking", "app=booking -o json"),
    command("get", "$trace_id", "$message_id -o json"),
    command("count", "booking", "--by @service --since 1d"),
    command("query", "$service", "'| stats count() by @service'"),
    command("fields", "took_ms"),
    command("patterns", "served"),
    command("errors", "\t", "--since 1d --marks open"),  # In a pipe, earlier releases ignore marks by default.
    command("error", "$kind", "'\"$kind\"'"),
    command("changes", r"\w", "--since 1d --ranked"),
    command("compare", r"\w", "level>=error"),
    command("sources", "booking"),
    series(untimed(_write_mcp_calls), command("mcp", "serverInfo", stdin="$folder/calls")),
]
