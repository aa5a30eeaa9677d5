"""Hooks of schemathesis for rules that the OpenAPI description cannot express."""

import gc
import json
import uuid

import schemathesis

gc.set_threshold(50_000, 20, 100)  # Python's defaults take a tenth of the run

LARGE_BATCH = 1_000  # A larger one gets a text that the test's host drops, or every later search would scan it.


@schemathesis.serializer("application/x-ndjson")  # without it this media type is never sent
def ndjson(context, value):
    """Send any JSON value as one line; the answer reports a wrong line in its results."""
    action = '{"index":{}}\n' if context.case.operation.path.endswith("/_bulk") else ""
    return (action + json.dumps(value)).encode("utf-8", "surrogatepass")


@schemathesis.deserializer("application/x-ndjson")
def lines(_context, response):
    """The messages of an answer, one per line."""
    return [json.loads(line) for line in response.content.splitlines() if line]


@schemathesis.hook("before_call")
def keep_wrong_times_wrong(_context, case, _kwargs):
    """A facade takes more forms of times than the description has, so a negative case gets one that is in none."""
    if case.meta and not case.meta.generation.mode.is_positive:
        for name in {"from", "to", "new_since", "wait"} & {*(case.query or {})}:
            case.query[name] = "no time"
        if case.operation.path == "/v1/collect" and "since" in (case.query or {}):
            case.query["since"] = "no time"


@schemathesis.hook("before_call")
def keep_encodings_valid(_context, case, _kwargs):
    """The description cannot list the names of all code pages."""
    if case.meta and case.meta.generation.mode.is_positive and "encoding" in (case.query or {}):
        case.query["encoding"] = "gbk"


@schemathesis.hook("before_call")
def keep_integers_valid(_context, case, _kwargs):
    """JSON Schema counts 1.0 as an integer, but no collector and no joining host sends that."""
    is_positive = case.meta and case.meta.generation.mode.is_positive
    if is_positive and case.operation.path.startswith(("/v1/collect", "/v1/join")) and isinstance(case.body, dict):
        case.body = json.loads(json.dumps(case.body), parse_float=lambda _: 1)


@schemathesis.hook("before_call")
def keep_wrong_messages_wrong(_context, case, _kwargs):
    """With `msg_field` any object is a valid record, and lines get 200 with a result each; a wrong body has neither."""
    body = case.meta and case.meta.components.get("body")
    if body and not body.mode.is_positive and case.operation.path == "/v1/messages":
        (case.query or {}).pop("msg_field", None)
        if case.media_type == "application/x-ndjson":
            case.media_type = "application/json"


@schemathesis.hook("before_call")
def keep_positions_valid(_context, case, _kwargs):
    """A position is one that a facade has given, and excludes the parameters of ids; `wait` needs one."""
    if case.operation.path != "/v1/messages":
        return
    if case.meta and case.meta.generation.mode.is_positive and {"position", "wait"} & {*(case.query or {})}:
        for name in ("after", "from", "to", "order"):
            case.query.pop(name, None)
        case.query.update(position="", wait=0)


@schemathesis.hook("before_call")
def keep_queries_valid(_context, case, _kwargs):
    """The description has no grammar of queries and steps, no names of zones and topics, nor what needs `of`."""
    if case.meta and case.meta.generation.mode.is_positive and case.query:
        valid = {"q": "level>=warn OR -disk", "tz": "Europe/Berlin", "topic": "default", "step": "1h30m"}
        valid["drop"] = "path=/healthz"
        valid["parse"] = "haproxy"
        if case.operation.path in ("/v1/changes", "/v1/releases"):  # They refuse a range that ends before it starts.
            valid |= {"from": "2h", "to": "1h"}
        case.query.update({name: valid[name] for name in valid.keys() & case.query.keys()})
        if case.query.keys() & {"percentiles", "bins", "sort"}:
            case.query["of"] = "took_ms"
        if case.query.keys() & {"group", "sort"}:
            case.query.pop("by", None)
            case.query["group"] = "host,@shape(path)"


@schemathesis.hook("before_call")
def keep_tables_valid(_context, case, _kwargs):
    """A facade takes more bodies than the description has, so a negative case gets a wrong q."""
    if case.operation.path != "/v1/table" or not case.meta:
        return
    valid = {"q": "disk | stats count() by host", "from": "2h", "to": "now", "step": "5m", "tz": "UTC"}
    if not case.meta.generation.mode.is_positive:
        if case.operation.method.lower() == "post":
            case.query = {**(case.query or {}), "q": "| stats ("}
    elif isinstance(case.body, dict):
        case.body = {name: valid[name] for name in valid.keys() & case.body.keys()}
    elif "q" in (case.query or {}):
        case.query["q"] = valid["q"]


@schemathesis.hook("before_call")
def keep_logql_valid(_context, case, _kwargs):
    """The description has no LogQL. Loki's API ignores unknown parameters, so a negative case gets a wrong topic."""
    path = case.operation.path
    if not path.startswith("/loki/") or path.endswith("/push") or not case.meta:
        return
    if not case.meta.generation.mode.is_positive:
        case.query = {**(case.query or {}), "topic": "no topic"}
        return
    valid = {
        **dict.fromkeys(("query", "match[]"), 'rate({job="web"}[1m])' if path.endswith("/query") else '{job="web"}'),
        "start": "1700000000",
        "end": "4000000000",
        "time": "4000000000",
        "since": "2h",
        "step": "30d" if path.endswith("/volume_range") else "1m",
        "targetLabels": "job",
        "X-Scope-OrgID": "default",
    }
    for given in filter(None, (case.query, case.headers)):
        given.update({name: value for name, value in valid.items() if name in given})


@schemathesis.hook("before_call")
def keep_alert_rules_valid(_context, case, _kwargs):
    """The description has neither the destinations, nor the grammar of durations, nor which conditions go together."""
    path = case.operation.path
    if not (path.startswith("/v1/alerts/") and case.meta and case.meta.generation.mode.is_positive):
        return
    if path.endswith("/mute"):
        case.body = {"for": "2h"}
    elif path.endswith("/retire"):
        case.body = {"group": {"host": "a"}}
    elif isinstance(case.body, dict):
        valid = {"by": "host", "cooldown": "5m", "topic": "default"}
        given = {name for name, value in case.body.items() if value is not None}
        conditions = {
            "above": {"above": 9, "window": 60},
            "absent": {"absent": "26h"},
            "new": {"new": "30d"},
            "for": {"above": 9, "window": 60, "for": "5m"},
            "delay": {"absent": "26h", "delay": "5m"},
        }
        condition = next((members for name, members in conditions.items() if name in given), {})
        case.body = {
            "query": "disk",
            "notify": ["ops"],
            **condition,
            **{name: valid[name] for name in given & {*valid}},
        }


@schemathesis.hook("before_call")
def keep_erasures_valid(_context, case, _kwargs):
    """An erasure needs a query under one of two names, and its confirmation comes from a preview."""
    is_positive = case.meta and case.meta.generation.mode.is_positive
    if is_positive and case.operation.path == "/v1/erasures" and isinstance(case.body, dict):
        valid = {"topic": "default", "from": "2h", "to": "1h", "confirm": True, "at_most": 1_000_000}
        case.body = {"query": "user=ada", **{name: valid[name] for name in valid.keys() & case.body.keys()}}


@schemathesis.hook("before_call")
def keep_tokens_and_searches_valid(_context, case, _kwargs):
    """The description has neither the declared topics nor the grammar of queries."""
    is_positive = case.meta and case.meta.generation.mode.is_positive
    if is_positive and case.operation.path.startswith(("/v1/tokens/", "/v1/searches/")) and isinstance(case.body, dict):
        valid = {"topics": ["default"], "topic": "default", "query": "disk"}
        case.body.update({name: valid[name] for name in valid.keys() & case.body.keys()})


@schemathesis.hook("before_call")
def keep_dsn_keys_valid(_context, case, _kwargs):
    """The description has neither the declared topics nor the grammar of services and origins. A key must be new."""
    is_positive = case.meta and case.meta.generation.mode.is_positive
    if is_positive and case.operation.path.startswith("/v1/dsn-keys/") and isinstance(case.body, dict):
        case.path_parameters["key_name"] = f"key-{uuid.uuid4().hex[:12]}"
        valid = {"service": "shop", "topic": "default", "origins": [], "sha256": uuid.uuid4().hex * 2}
        case.body.update({name: valid[name] for name in valid.keys() & case.body.keys()})
        case.body.pop("project", None)  # It must fit the key.


@schemathesis.hook("before_call")
def keep_preconditions_valid(_context, case, _kwargs):
    """An entity tag is one that a facade has given."""
    if case.meta and case.meta.generation.mode.is_positive and "If-Match" in (case.headers or {}):
        del case.headers["If-Match"]


@schemathesis.hook("before_call")
def keep_marks_valid(_context, case, _kwargs):
    """The description has neither the grammar of durations, nor the options that need each other."""
    if not (case.meta and case.meta.generation.mode.is_positive):
        return
    if case.operation.path == "/v1/marks" and isinstance(case.body, dict):
        for name in ("next_release", "query", "except"):  # They must fit the kind, or its lines in the log.
            case.body.pop(name, None)
        if "for" in case.body:
            case.body.update({"for": "7d", "state": "ignored"})
    if case.operation.path == "/v1/notes" and isinstance(case.body, dict) and not case.body.get("text", "").strip():
        case.body["text"] = "mine"  # A blank note is refused.
    if case.operation.path == "/v1/error":  # It needs `kind` or `at`.
        case.query = {**(case.query or {}), "kind": "disk full"}
    if case.operation.path == "/v1/patterns" and "marks" in (case.query or {}):
        case.query["by"] = "kind"


@schemathesis.hook
def before_call(_context, case, _kwargs):
    """Keep positive cases valid: a key belongs to one message (otherwise 422) and to no batch (otherwise 400).

    A record has the members that msg_field and the others name, so these are left out. A request of OTLP has none.
    """
    if not (case.operation.method.lower() == "post" and case.meta and case.meta.generation.mode.is_positive):
        return
    if case.operation.path in ("/v1/logs", "/v1/traces", "/v1/metrics"):  # the description leaves out OTLP's resources
        case.body = {"resourceLogs": [], "resourceSpans": [], "resourceMetrics": []}
        return
    if case.operation.path == "/loki/api/v1/push":  # and what is in a stream
        case.body, case.media_type = {"streams": [{"values": [["0", "a"]]}]}, "application/json"
        return
    if case.operation.path == "/v1/ingest":  # any text is valid, but an array must have records
        case.body = f"line {case.body!a}"
    for name in ("msg_field", "time_field", "key_field", "tz"):
        (case.query or {}).pop(name, None)
    for message in case.body if isinstance(case.body, list) else [case.body]:
        if isinstance(message, dict) and "key" in message:
            message["key"] = uuid.uuid4().hex
    if case.operation.path == "/v1/messages" and isinstance(case.body, list) and len(case.body) > LARGE_BATCH:
        case.body = [{"msg": "filler"}] * len(case.body)
    if (case.headers or {}).get("Idempotency-Key"):
        _keep_header_key_valid(case)


def _keep_header_key_valid(case):
    """A batch takes no Idempotency-Key header, and a single message takes a new key, in the header alone."""
    if isinstance(case.body, dict):
        case.body.pop("key", None)
    if isinstance(case.body, list) or case.media_type == "application/x-ndjson":
        del case.headers["Idempotency-Key"]
    else:
        case.headers["Idempotency-Key"] = uuid.uuid4().hex
