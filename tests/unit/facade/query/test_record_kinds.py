"""`@record(kind)` is the same in tables, counts, filters and followers, and `/v1/patterns?by=kind` lists it."""

import asyncio
import itertools
import json
from collections import Counter

import pytest

from common.error_tracking import merging_similar_kinds
from common.errors import RequestError
from common.protocol.log_message import Message, canonical
from common.query.error_tracking import classify_record
from common.query.protocol.search import Matcher
from common.query.reducers.message_templates import Seen
from common.query.syntax.ingestion_drop_queries import parse_drop
from facade.query import search_params
from nodes.storage.value_types import SegmentLimits

CART = {"method": "POST", "path": "/cart/17", "status": 500}
FAILED = "POST /cart/* 500"
ACCESS = '192.0.2.7 - - [04/Nov/2025:08:00:00 +0000] "{}" 500 12 "-" "{}"'
FRAME = "\n    at call (/app/bank.js:9:11)"
WORDS = ["".join(letters) for letters in itertools.product("ghkmnprstvw", repeat=3)]

RECORDS = [
    # Access lines, whatever their browser says
    (ACCESS.format("POST /cart/17 HTTP/1.1", "Mozilla/5.0 (iPhone)"), CART, FAILED),
    (ACCESS.format("POST /cart/17 HTTP/1.1", "not a failed bot"), CART | {"status": 504}, "POST /cart/* 504"),
    (ACCESS.format("POST /cart/17?e=a.TypeError(1) HTTP/1.1", "x.KeyError: 1"), CART, FAILED),
    (ACCESS.format(r"\x16\x03\x01", "-"), {"status": 400}, "- - 400"),
    ('[GIN] 2025/11/04 - 08:00:00 | 500 | 31ms | 192.0.2.7 | POST     "/cart/17"', CART, FAILED),
    ("router: completed POST /cart/17 for 192.0.2.7, 500 Internal Server Error in 2ms @ cart.Add", CART, FAILED),
    ('at=info method=POST path="/cart/17" status=500 agent="a b"', CART, FAILED),
    ("request", CART | {"path": "/<*>"}, "POST /%3C*> 500"),
    # The usual names
    ("request completed", {"req.method": "POST", "req.url": "/cart/9?a=b", "res.statusCode": 500}, FAILED),
    ("handled request", {"request.method": "post", "request.uri": "/cart/9", "status": "500"}, FAILED),
    ("-", {"http.request.method": "POST", "url.path": "/cart/9", "http.response.status_code": 500}, FAILED),
    ("http_request", {"http.method": "POST", "http.url": "https://a.example/cart/9", "http.status_code": 500}, FAILED),
    ('{"a":"b"}', {"RequestMethod": "POST", "RequestPath": "/cart/9", "DownstreamStatus": 500}, FAILED),
    ("access", {"request": "POST /cart/9 HTTP/1.1", "response": 500, "status": "bad", "path": "/var/a.log"}, FAILED),
    ("request errored", CART | {"err.stack": f"Error: failed with status code 500{FRAME}"}, FAILED),
    # A message that says more, and what is no request
    ("payment failed", CART, "payment failed"),
    ("POST /cart/17: card declined", CART, "post <#>: card declined"),
    ("request failed", CART | {"error": "pool exhausted"}, "request failed: pool exhausted"),
    ("POST /cart/17: insufficient funds", CART, "post <#>: insufficient funds"),
    ("request", CART | {"error": "pgx.ErrNoRows"}, "request: pgx.errnorows"),
    ("dial: refused", CART | {"err_trace": "reverseproxy.statusError (reverseproxy.go:12)"}, "dial: refused"),
    ("done", {"method": "Login", "path": "/a", "status": 500}, "done"),
    ("done", {"method": "GET", "log.file.path": "/a.log", "status": 200}, "done"),
    # Exceptions
    (f"Error: connect ETIMEDOUT 192.0.2.7:443{FRAME}", CART, "Error at bank.js:call (ETIMEDOUT)"),
    (f"Error: connect ECONNREFUSED 192.0.2.7:443{FRAME}", {}, "Error at bank.js:call (ECONNREFUSED)"),
    (f"AxiosError: got status code 404{FRAME}", {}, "AxiosError at bank.js:call (404)"),
    (f"AxiosError: got status code 401{FRAME}", {}, "AxiosError at bank.js:call (401)"),
    # Patterns
    ('Job "mail" took 12 ms', {}, 'job "mail" took <#> ms'),
    ("no order", {"err": 'parsing "ten": invalid syntax'}, "no order: parsing <#>: invalid syntax"),
    ("no order", {"err": 'parsing "a few": invalid syntax'}, "no order: parsing <#>: invalid syntax"),
    ("no sync", {"err": "tariff of ann: out of time: refused"}, "no sync: tariff of <#>: out of time: refused"),
    ("mail for guest ann failed: user ann not found", {}, "mail for guest <#> failed: user <#> not found"),
    ("cannot connect to redis: user is not known", {}, "cannot connect to redis: user is not known"),
    ("health check for billing failed: refused", {}, "health check for billing failed: refused"),
    ("write for redis failed: refused", {}, "write for redis failed: refused"),
    ("Operation ended", {"attr.error": "disk 3 is full"}, "operation ended: disk <#> is full"),
    ('ERROR: column "vat" does not exist', {}, 'error: column "vat" does not exist'),
]


def request(kind):
    method, path, status = kind.split()
    return {"_msg": "request", "method": method, "path": path, "status": int(status), "service": "front"}


@pytest.mark.parametrize("is_sealed", [False, True])
def test_tables_counts_and_the_list_give_each_record_its_kind(system, store, get, is_sealed):
    store(
        [{"_msg": text, **fields, "n": n, "copy": copy} for copy in "ab" for n, (text, fields, _) in enumerate(RECORDS)]
    )
    if is_sealed:
        journal = system.tables.journal
        journal.maintenance.sealing = True
        journal.engine.sizes = SegmentLimits(group_rows=20, indexed_rows=0)
        asyncio.run(journal.engine.sealer.seal_all())
        assert system.tables.folder.files
    kinds = [kind for _, _, kind in RECORDS]

    rows = get("table", q="copy=b | sort n | fields @record(kind)")["rows"]
    (step,) = get("counts", step="all", by="@record(kind)", top=100)["counts"]
    listed = get("patterns", q="copy=a status=5*", by="kind")["patterns"]

    assert kinds == [kind for (kind,) in rows]
    assert Counter(2 * kinds) == step["by"]
    assert {"exception", "request", "pattern"} == {row["category"] for row in listed}
    for row in listed:
        assert row["messages"] == len(get("messages", q=row["query"])["messages"]), row["query"]


@pytest.mark.slow
def test_many_different_paths_get_the_same_kinds_by_column_as_one_by_one(store, get):
    shapes = ("/{}/17/v2", "/12/{}.7?a=/3", "http://a.example:80/{}/9", "{}/4", "GET /é/{}/5 HTTP/1.1", "/{}/a%40b.de/")
    records = [CART | {"path": shape.format(word)} for shape in shapes for word in WORDS[:8]]
    store([{"_msg": "request", **fields} for fields in records])

    rows = get("table", q="| stats count() by @record(kind)")["rows"]

    assert Counter(classify_record.spelled(classify_record.key_of("request", fields)) for fields in records) == dict(
        rows
    )


def test_a_follower_finds_each_record_by_its_kind():
    for text, fields, kind in RECORDS:
        follower = Matcher(search_params.search({"q": f"@record(kind) = {json.dumps(kind)}"}))
        assert follower.matches(Message("", text, canonical(fields))), kind
        assert not follower.matches(Message("", "another text", ""))


def test_many_paths_bury_no_failure_and_each_query_finds_its_row(store, get):
    own_rows = {"GET /app.js 404": 4, "GET /products/search 500": 1} | {f"GET /api/{word} 500": 1 for word in WORDS[:9]}
    scanned = [f"{method} /{word}/x 404" for word in WORDS[:30] for method in ("GET", "HEAD")] + 9 * ["GET /.env 404"]
    named = [f"GET /products/{word} 500" for word in WORDS[:5]]
    outage = [f"GET /{word} 502" for count, word in enumerate(WORDS[:8], 3) for _ in range(count)]
    store([*map(request, [*Counter(own_rows).elements(), *scanned, *named, *outage])])
    store([{"_msg": f"user {word} has left", "service": "front"} for word in [*WORDS[:4], 7]])

    listed = get("patterns", by="kind", sort="new", **{"with": "services"})["patterns"]

    merged = {"<*> /<*> 404": 69, "GET /products/<*> 500": 5, "GET /<*> 502": 52, "user <*> has left": 5}
    assert own_rows | merged == {row["title"]: row["messages"] for row in listed}
    for row in listed:
        assert ["front"] == row["services"]
        assert row["messages"] == len(get("messages", q=row["query"], limit=1000)["messages"]), row["query"]


@pytest.mark.parametrize(
    ("status", "counts", "expected"),
    [
        (500, {"/en/pay": 1, "/pt-BR/pay": 1, "/api/pay": 1}, ["/<*>/pay", "/api/pay"]),
        (500, {"/go/*": 1, "/go/NUVXPbY": 1, "/go/xgdhtF5": 1, "/go/getUser": 1}, ["/go/<*>", "/go/getUser"]),
        (500, {"/payments/apple-pay": 9, "/payments/by-card": 9}, ["/payments/apple-pay", "/payments/by-card"]),
        (500, {"/users/*": 1, "/users/online": 1}, ["/users/*", "/users/online"]),
        (500, {"/a1/exportPDF": 1, "/a1/s3upload": 1, "/a1/*": 1}, ["/a1/*", "/a1/exportPDF", "/a1/s3upload"]),
        (500, {"/users/invite": 1, "/users/verify": 1}, ["/users/invite", "/users/verify"]),
        (500, {"/flights/*/seats": 1, "/flights/LH45/seats": 1}, ["/flights/<*>/seats"]),
        (500, {"/hls/*/360p": 1, "/hls/*/*": 1}, ["/hls/<*>/<*>"]),
        (500, {"/sso/mit/acs": 1, "/sso/tum/acs": 1, "/sso/ucla/acs": 1}, ["/sso/<*>/acs"]),
        (500, {"/shops/acme/orders": 1, "/shops/zenith/orders": 1}, ["/shops/<*>/orders"]),
        (507, {"/uploads/*/logo.png": 1, "/uploads/*/*.jpg": 1, "/uploads/*/a%20b.csv": 1}, ["/uploads/<*>/<*>"]),
        (502, {"/img/*/*.png": 1, "/img/5b/*.jpg": 1, "/img/ab/*.jpg": 1}, ["/img/<*>/<*>"]),
        (500, {"/groups/new-york/events": 1, "/groups/oslo/events": 1}, ["/groups/<*>/events"]),
        (502, {f"/go/to/{word}": 1 for word in WORDS[:6]}, [f"/go/to/{word}" for word in WORDS[:6]]),
        (404, {"/products/a-b": 5, "/products/c-d": 5}, ["/products/<*>"]),
        (502, {f"/{word}": 5 for word in WORDS[:6]} | {"/pay": 50}, ["/<*>", "/pay"]),
        (502, {f"/{word}": 600 // rank for rank, word in enumerate(WORDS[:9], 1)}, ["/<*>"]),
        (401, {f"/{word}": 1 for word in WORDS[:6]}, ["/<*>"]),
    ],
)
def test_values_in_paths_are_merged_but_routes_are_not(status, counts, expected):
    rows = merging_similar_kinds.merged(
        {classify_record.exact(f"GET {path} {status}"): count for path, count in counts.items()}
    )

    assert expected == sorted(classify_record.request_of(template).path for template, _ in rows)


def test_a_further_status_is_new_but_a_further_name_is_not():
    def seen(*kinds):
        return {classify_record.exact(kind): Seen(1, -1) for kind in kinds}

    earlier = seen("GET /pay 500", "GET /products/red-shoe 500", "Error at a.js:f (EPIPE)")
    recent = earlier | seen("GET /pay 504", "GET /products/blue-hat 500", "Error at a.js:f (EIO)")

    assert {"GET /pay 504", "Error at a.js:f (EIO)"} == {
        classify_record.spelled(key) for key, _ in merging_similar_kinds.new_among(recent, earlier)
    }


def test_one_old_failure_does_not_make_an_outage_known_but_a_further_scanner_is():
    def kinds(words, status):
        return {classify_record.exact(f"GET /{word} {status}"): Seen(1, -1) for word in words}

    outage = classify_record.exact("GET /<*> 502")
    new = merging_similar_kinds.new_among(
        kinds(WORDS[9:18], 404) | kinds(WORDS[:9], 502), kinds(WORDS[:9], 404) | kinds("x", 502)
    )

    assert merging_similar_kinds.first_of(outage, kinds("x", 502)) is None
    assert merging_similar_kinds.first_of(outage, kinds(WORDS[:9], 502))
    assert [outage] == [template for template, _ in new]


def test_a_template_also_filters_the_groups_of_a_table(shared_get):
    q = '| stats count() by @record(kind) | where @record(kind) = "GET /<*> 500"'

    assert [["GET /pay 500", 1]] == shared_get([request("GET /pay 500")])("table", q=q)["rows"]


def test_a_title_shows_the_code_that_tells_two_rows_apart(shared_get):
    get = shared_get([{"_msg": f"Error: no{FRAME} {{\n  code: '{code}'\n}}"} for code in ("EPIPE", "EACCES")])

    assert {"Error: no (EPIPE)", "Error: no (EACCES)"} == {
        row["title"] for row in get("patterns", by="kind")["patterns"]
    }


def test_a_suggestion_does_not_take_by_kind_for_a_field(http):
    def suggestion(**more):
        return http.simulate_get("/v1/patterns", params={"q": "status >= 500 | stats count()", **more}).json[
            "suggestion"
        ]

    assert suggestion() == suggestion(by="kind")


def test_a_drop_of_every_kind_is_refused():
    with pytest.raises(RequestError, match="every record"):
        parse_drop("@record(kind) = *", has_topics=False)
