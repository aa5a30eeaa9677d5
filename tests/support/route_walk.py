"""Requests for every operation of the route table, and messages of two topics, for tests of a limited token.

A route, parameter or media type that is new in the table raises KeyError here until it has an example.
"""

import itertools
import json
import re
from urllib.parse import parse_qs, quote, urlencode

from common import ids
from common.error_tracking.error_notes import StoredNote
from common.error_tracking.marks.mark_storage import MarkScope, StoredMark
from common.error_tracking.marks.message_kind_hashes import hash_of
from common.protocol.log_message import UUID, Message
from facade.api.web_ui_files import PAGES
from facade.feature_wiring import ROUTES

BEGIN_MS = ids.now_ms() - 36 * 3_600_000  # so that the summary of `GET /facade` stays `1 day ago`


def _message(second, topic, text, **fields):
    return Message(
        ids.first_id(BEGIN_MS + 1_000 * second), text, json.dumps(fields, separators=(",", ":")), topic=topic
    )


OWN = [_message(10 * n, "audit", f"login {n} took {n}ms", level="info", took=n, user=f"u{n % 2}") for n in range(1, 6)]
# Before, between and after the own ones, with a text and fields that these have, too.
OTHERS = [
    _message(
        second,
        topic,
        text,
        level="error",
        took=900,
        user="covert",
        salary=second,
        job="covert",
        **{"pay.grade": "covert"},
    )
    for topic, seconds in {"payroll": (1, 15, 25, 72_000), "": (2, 35, 72_001), "undeclared": (45, 72_002)}.items()
    for second, text in zip(seconds, itertools.cycle(["login 7 took 900ms", "covert raise"]))
]

_FILES = (*PAGES, "/assets/{name:path}")  # the same for everybody


def _mark_id(topic):
    scope = MarkScope(topic, None)
    return StoredMark(scope=scope, kind_hash=hash_of("login"), wildcards=(), state="ignored", author=None, at_ms=0).id


def _note_id(topic):
    scope = MarkScope(topic, None)
    return StoredNote(scope=scope, kind_hash=hash_of("login"), wildcards=(), text="mine", author=None, at_ms=0).id


_IN_PATHS = {
    "note_id": [_note_id("default"), _note_id("audit")],
    "mark_id": [_mark_id("default"), _mark_id("audit")],
    "message_id": [OWN[0].id, *(other.id for other in OTHERS[::3])],
    "name": ["own", "foreign", "missing"],  # of alert rules; a test may have stored the first two
    "search_name": ["own", "foreign", "missing"],
    "label": ["user", "salary"],
    "token_name": ["missing"],
    "key_name": ["missing"],
    "project": ["1"],
    "org": ["any"],
    "version": ["1.4.0"],
    "debug_id": ["6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36"],
    "monitor": ["backup"],
    "key": ["missing"],
    "index": ["payroll"],
    "rest:path": ["_doc"],
}
_TIMES = [ids.text_of_ms(BEGIN_MS + after_ms) for after_ms in (25_000, 3_000_000)]
_QUERIES = ["login", "raise", "salary=*", "grade=1", "-salary=1", "@topic=payroll", "-@topic=audit", "level>=warn"]
_PARAMETERS = {  # what follows the `=`
    "topic": ["audit", "payroll", "default", "undeclared", "audit,payroll", "audit&topic=default", "_erasures", ""],
    "q": [*_QUERIES, 'login | extract "raise <n>"', "login&position=", "salary=*&position=", "salary=*&position=now"],
    "contains": ["raise", "login"],
    "multiline": ["true"],
    "labels": ["fields"],
    "field.NAME": ["x"],
    "from": _TIMES,
    "to": _TIMES,
    "against": ["others&q=user=u1", "both&q=login"],
    "new_since": _TIMES,
    "ranked": ["true"],
    "bookkeeping": ["false"],
    "ignored": ["show&ranked=true"],
    "marks": ["open&by=kind", "hidden&by=kind", "hidden&all_levels=true"],
    "all_levels": ["true", *(f"true&sort=first&from={time}" for time in _TIMES)],
    "after": [OTHERS[0].id, OWN[-1].id],
    "kind": ["<*> raise", "login <*> took <*>"],
    "service": ["shop&kind=<*> raise"],
    "except": ["pay raise&kind=<*> raise"],
    "environment": ["production&kind=<*> raise"],
    "at": [OWN[0].id, *(other.id for other in OTHERS[::3])],
    "with": ["error,level,matches,service,text&q=login", "services"],
    "position": ["", "now", "&limit=2", f"&limit={len(OWN)}"],
    "since": [""],
    "encoding": ["gbk"],
    "wait": ["0.01&position=now"],
    "order": ["desc", "desc&limit=1"],
    "limit": ["1", str(len(OWN))],
    "step": ["all", "10s"],
    "by": ["user", "salary", "@topic", "@level", "@pattern"],
    "group": ["@topic,user", "@shape(msg)"],
    "sort": ["max&by=user&of=took", *(f"new&from={time}" for time in _TIMES)],
    "bins": ["4&of=took"],
    "top": ["1"],
    "of": ["took", "salary"],
    "percentiles": ["99&of=took"],
    "tz": ["Asia/Kolkata"],
    "name": ["user", "salary"],
    "mode": ["id"],
    "check": ["true"],
    "dry_run": ["true"],
    "query": ['{user="covert"}', '{user=~".*"}', 'sum by (user) (count_over_time({user!=""}[2d]))'],
    "match[]": ['{user="covert"}'],
    "start": _TIMES,
    "end": _TIMES,
    "time": _TIMES,
    "direction": ["forward"],
    "targetLabels": ["user"],
    "aggregateBy": ["labels"],
    "line_limit": [1],
    "field_limit": [1],
    "verbose": [""],
    "parse": ["none"],
    "drop": ("healthz", "@topic=audit", "*"),
    "results": ["all&msg_field=msg"],
    "msg_field": ["msg"],
    "time_field": ["at&msg_field=msg"],
    "key_field": ["key&msg_field=msg"],
}
_HEADERS = {
    "Idempotency-Key": "used",
    "If-Match": '"none"',
    "Prefer": "return=minimal",
    "X-Scope-OrgID": "payroll",
    "X-Loki-Response-Encoding-Flags": "categorize-labels",
}
_LOKI_DEFAULTS = {
    "query": '{user!=""}',
    "start": BEGIN_MS // 1_000,
    "end": BEGIN_MS // 1_000 + 80_000,
    "time": _TIMES[1],
}
_BULK = '{"index":{"_index":"payroll","_id":"used"}}\n{"msg":"new"}\n'
_RULES = [
    '{"query":"login","notify":["ops"],"topic":"payroll"}',
    '{"query":"@topic=payroll","notify":["ops"],"absent":"2d"}',
    '{"query":"| stats count() by @topic, user","notify":["ops"],"window":"1d"}',
    '{"query":"","notify":["ops"],"by":"@topic"}',
]
_TABLES = [
    *(f"{text} | stats count()" for text in _QUERIES),
    "| stats sum(user), max(salary), count() if (grade=1) by @pattern",
    "| stats count(), distinct(user), p99(took), last(msg), min(@time) by @topic, level",
]
_JOIN = json.dumps({"secret": "0" * 32, "role": "host", "machine": "1" * 32, "name": "web"})
_BODIES = {
    "/v1/join": [_JOIN],
    "/v1/join/check": [_JOIN],
    "/v1/table": [
        *(json.dumps({"q": _TABLES[-1], "topic": topic}) for topic in ("payroll", "", [], ["audit", "default"])),
        f"q={_TABLES[-1]}&topic=payroll",
        *(json.dumps({"q": text}) for text in _TABLES),
    ],
    "/v1/searches/{search_name}": ['{"query":"login","topic":"payroll"}', '{"query":"@topic=payroll"}'],
    "/v1/marks": ['{"kind":"login","service":null,"state":"ignored"}'],
    "/v1/marks/batch": ['{"decisions":[{"kind":"login","service":null,"state":"ignored"}]}'],
    "/v1/marks/undo": [json.dumps({"changes": [f"{_mark_id(topic)}-00000000"]}) for topic in ("default", "payroll")],
    "/v1/notes": ['{"kind":"login","service":null,"text":"mine"}'],
    "/v1/alerts/{name}": _RULES,
    "/v1/alerts/{name}/preview": _RULES,
    "/v1/alerts/{name}/mute": ['{"for":"0s"}'],
    "/v1/alerts/{name}/retire": ['{"group":{"host":"a"}}'],
    "/v1/session": ['{"token":"auditor"}'],
    "/facade": ['{"msg":"new"}'],
    "/v1/messages": ['{"msg":"new"}'],
    "/v1/logs": ['{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"new"}}]}]}]}'],
    "/v1/traces": ['{"resourceSpans":[{"scopeSpans":[{"spans":[{}]}]}]}'],
    "/v1/metrics": ['{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"sum":{"dataPoints":[{}]}}]}]}]}'],
    "/v1/collect": [json.dumps({"key": "0" * 32, "chunks": [{"data": "aGkK"}]})],
    "/v1/tokens/{token_name}": [json.dumps({"scopes": ["admin"], "sha256": "0" * 64})],
    "/v1/tokens/{token_name}/searches": ['{"previous":"root"}'],
    "/v1/dsn-keys/{key_name}": [json.dumps({"service": "shop", "sha256": "0" * 64})],
    "/v1/ingest": ["new"],
    "/loki/api/v1/push": ['{"streams":[{"values":[["0","new"]]}]}'],
    "/elastic/_bulk": [_BULK],
    "/elastic/{index}/_bulk": [_BULK],
    "/v1/erasures/ids": [json.dumps({"ids": [OTHERS[0].id, OWN[-1].id]})],
    "/v1/erasures": [
        *(json.dumps({"query": text}) for text in _QUERIES),
        '{"query":"login","topic":"payroll"}',
        '{"query":"@topic=pay*","confirm":true}',
        '{"query":"login","confirm":true}',
    ],
}


def operations():
    """The method, path and operation of each entry of the route table; those that only read come first."""
    table = [
        (method.upper(), path, operation)
        for path, route in ROUTES.items()
        for method, operation in route.operations.items()
        if path not in _FILES
    ]
    return sorted(table, key=lambda entry: entry[0] != "GET")


def requests(path, operation):
    """The URL, headers and body of requests for an operation: with each parameter, for each type of answer."""
    names = re.findall("{(.+?)}", path)
    paths = [
        re.sub("{.+?}", "{}", path).format(*values)
        for values in itertools.product(*(_IN_PATHS[name] for name in names))
    ]
    if operation.id in ("putAlert", "putSearch"):  # all tokens share the names, so this one is refused
        paths = [filled for filled in paths if not filled.endswith("/foreign")]
    queries = ["", *(f"?{name}={value}" for name in operation.query for value in _PARAMETERS[name])]
    if operation.id == "getTable":
        queries = [f"{query or '?'}&q={quote(_TABLES[-1])}" for query in queries]
    if operation.id == "lokiPush":  # its `time` is not the instant of a query
        queries = [*(query for query in queries if not query.startswith("?time=")), "?time=sender"]
    elif path.startswith("/loki/"):
        defaults = {name: value for name, value in _LOKI_DEFAULTS.items() if name in operation.query}
        queries = [
            f"?{urlencode(defaults | parse_qs(query[1:], keep_blank_values=True), doseq=True)}" for query in queries
        ]
    if path in ("/v1/changes", "/v1/errors"):  # Their answers name times, which must not move with the clock.
        end = {"to": ids.text_of_ms(BEGIN_MS + 3_600_000)}
        queries = [f"?{urlencode(end | parse_qs(query[1:], keep_blank_values=True), doseq=True)}" for query in queries]
    accepted = sorted({media_type for answers in operation.answers.values() for media_type in answers}) or ["*/*"]
    extras = [{}, *({name: _HEADERS[name]} for name in operation.headers)]
    bodies = _BODIES[path] if operation.body else [""]
    cases = [*itertools.product(queries, bodies[-1:]), *itertools.product([""], bodies[:-1])]
    for filled, (query, body), accept, extra in itertools.product(paths, cases, accepted, extras):
        if extra and "topic=" not in query and query != queries[0]:
            continue  # Only `topic` competes with a header.
        yield filled + query, {"Accept": accept, "Content-Type": "application/json", **extra}, body


def comparable(status, headers, body):
    """A response as text, without what differs between any two requests. A position leaves its length."""
    varying = ("server-timing", "x-request-id", "date", "content-length", "x-logging-node", "set-cookie")
    text = f"{status} {sorted((name, value) for name, value in headers.items() if name.lower() not in varying)} {body}"
    known = {message.id for message in (*OWN, *OTHERS)}
    text = re.sub(r"p1\.[\w-]+", lambda position: f"position of {len(position[0])}", text)
    text = re.sub(r'(?<=":)\d{50,}(?=[,}])', "sealed number", text)  # in a collector's receipt
    text = re.sub(r'"from":"[^"]*","to":"[^"]*"(?=,"approximate")', "the last day", text)
    text = re.sub(r'"from":"[^"]*"(?=,"complete")|Nothing has matched since [\w:.-]+', "the last week", text)
    text = re.sub(r'"time":"[^"]*"(?=,"until")', "when it was marked", text)
    text = re.sub(r'("author":"[^"]*"),"time":"[^"]*"', r"\1", text)  # when a note was written
    text = re.sub(r'"etag":"\w+"|(?<=[0-9a-f]{16})-[0-9a-f]{8}\b', "", text)  # of a mark, and of its change
    text = re.sub(r'"etags": ?\["[0-9a-f]{8}"\]', "one etag", text)  # of a conflict; it depends on the time of writing
    text = re.sub(r"(removed|ignored) it at [\w:.-]+", r"\1 it", text)
    text = re.sub(r'"(changed|dateCreated|request_id|traceparent)": ?"[^"]*"|"took":\d+,(?="items")', "", text)
    return re.sub(f'({UUID})(","time":"[^"]*)?', lambda found: found[0] if found[1] in known else "new id", text)
