"""`/v1/changes` leads with what matters, and calls only that important."""

import msgspec
import pytest

from common.alerts import daily_digest_rows
from common.analysis.changes.ranking import ranked_rows
from common.analysis.changes.report_schema import ChangeReport
from tests.support.changes import DAY, HOUR, lines, requests, scattered
from tests.support.facades.change_requests import BEFORE, END, EVERY_DAY, NAMES, WIKI, answer, daily, store


def ranked(http, *span):
    return answer(http, *span)["changes"]


def errors(service, text, start, every=3, **fields):
    return lines(service, text, range(start, start + 200, every), level="error", **fields)


def steady(service, until=END):
    return lines(service, "served", range(BEFORE, until, 20))


FAULTS = {
    "a chain of callers": [
        errors("stock", "column shelf is absent", 200, every=40),
        errors("cart", "call to stock failed", 200),
        errors("front", "request failed", 200, every=2, upstream="cart:8080"),
    ],
    "a silent crash": [steady("stock", 200), steady("cart"), errors("cart", "dial stock:80: connection refused", 201)],
    "last words": [
        lines("stock", "out of memory", [195], level="fatal"),
        errors("cart", "10.0.0.7: connection refused", 200),
        requests("proxy", "GET /cart 502", range(200, 400, 2)),
    ],
    "a slow dependency": [
        lines("stock", "counted", range(BEFORE, 200, 20), took_ms=20),
        lines("stock", "counted", range(200, END, 20), took_ms=5_000),
        errors("cart", "stock-service timed out", 205),
    ],
    "a status that is passed on": [
        errors("stock", "division by zero", 200, every=10),
        requests("proxy", "GET /cart 500", range(200, 400, 2)),
    ],
    "callers that give no reason": [
        errors("stock", "division by zero", 205, every=20),
        errors("cart", "could not reserve items", 200),
        errors("front", "cart returned 500", 200),
    ],
    "only a warning": [
        lines("stock", "heap is at 95%", range(150, 400, 50), level="warn"),
        errors("cart", "order rejected by stock", 200),
    ],
    "a service that cannot start": [
        *(steady(name, 180) for name in ("cart", "mail", "search")),
        lines("stock", "stock - CRITICAL - cannot start: a setting is missing", range(200, END, 20), level="fatal"),
        errors("proxy", "connection refused while connecting to upstream", 205),
    ],
    "louder noise": [
        errors("stock", "division by zero", 200, every=10),
        errors("sshd", "Failed password for root from 192.0.2.1 port 22 ssh2", 190),
        errors("threefold-collect", "panic", 190),
    ],
}


@pytest.mark.sampled
@pytest.mark.parametrize("fault", FAULTS)
def test_the_faulty_service_comes_before_its_victims_and_a_stray_error(http, fault):
    store(http, WIKI, lines("wiki", "bad markup", [150], level="error"), *FAULTS[fault])
    assert ranked(http)[0]["service"] == "stock"


def test_an_ignored_kind_is_counted_and_shown_on_request(http):
    store(http, WIKI, errors("cron", "no MTA installed", 200))
    (row,) = ranked(http)
    body = {"kind": row["kind"], "service": "cron", "state": "ignored"}
    (mark,) = http.simulate_post("/v1/marks", json=body).json["marks"]

    assert answer(http).items() >= {"changes": [], "hidden": 1}.items()
    assert answer(http, ignored="show")["changes"] == [row | {"mark_ids": [mark["id"]]}]


def test_a_kind_is_hidden_only_if_it_is_ignored_in_all_its_environments(http):
    store(http, WIKI, *(errors("cron", "no MTA installed", 200, env=name) for name in ("staging", "prod")))
    body = {"kind": "no mta installed", "service": "cron", "state": "ignored"}

    http.simulate_post("/v1/marks", json=body | {"environment": "staging"})
    assert [row["service"] for row in ranked(http)] == ["cron"]

    http.simulate_post("/v1/marks", json=body | {"environment": "prod"})
    assert ranked(http) == []


def test_the_query_of_a_kind_does_not_find_its_parts(http):
    refused = "Error: connect ECONNREFUSED\n    at call (/app/http.js:1:1)"
    store(http, WIKI, errors("shop", refused, 200), errors("shop", refused + "\n    at pay (/app/cart.js:1:1)", 200))

    queries = [line["query"] for row in ranked(http) for line in (row, *row.get("also", ()))]

    found = [http.simulate_get("/v1/messages", params={"q": query, "limit": 1_000}).json for query in queries]
    assert [1, 1] == [len({message["msg"] for message in page["messages"]}) for page in found]


def test_a_kind_is_hidden_only_if_it_is_ignored_on_all_its_routes(http):
    store(http, WIKI, *(errors("cron", "no MTA installed", 200, route=name) for name in ("/cart", "/pay")))
    body = {"kind": "no mta installed", "service": "cron", "state": "ignored"}

    http.simulate_post("/v1/marks", json=body | {"only": {"route": "/cart"}})
    assert [row["service"] for row in ranked(http)] == ["cron"]

    http.simulate_post("/v1/marks", json=body | {"only": {"route": "/pay"}})
    assert ranked(http) == []


@pytest.mark.parametrize(("logged_from", "shown"), [(201, []), (400, ["cron"])])
def test_a_mark_on_an_environment_also_hides_the_logged_copies_of_its_events(http, logged_from, shown):
    events = errors("cron", "no MTA installed", 200, **{"sentry.environment": "staging"})
    store(http, WIKI, events, errors("cron", "no MTA installed", logged_from))
    body = {"kind": "no mta installed", "service": "cron", "state": "ignored", "environment": "staging"}

    http.simulate_post("/v1/marks", json=body)
    assert [row["service"] for row in ranked(http)] == shown


def test_a_kind_that_a_mark_excepts_is_not_hidden_with_its_template(http):
    names = "ann", "bob", "eve", "joe", "kim"
    store(http, WIKI, *(errors("cron", f"mailbox {name} is almost full", 200) for name in names))
    body = {"kind": "mailbox <*> is almost full", "service": "cron", "state": "ignored"}

    http.simulate_post("/v1/marks", json=body | {"except": ["mailbox kim is almost full"]})

    assert [row["service"] for row in ranked(http)] == ["cron"]


def test_a_resolved_kind_is_not_hidden(http):
    store(http, WIKI, errors("cron", "no MTA installed", 200))
    http.simulate_post("/v1/marks", json={"kind": "no mta installed", "service": "cron", "state": "resolved"})

    assert [row["service"] for row in ranked(http)] == ["cron"]


def test_a_rise_of_all_errors_is_hidden_if_its_kinds_are_ignored(http):
    texts = ("no mta", "lock: is held", "bad crontab (line)", "mail was not sent", "job, skipped", "pam = slow")
    for text in texts:
        store(http, lines("cron", text, [BEFORE, -900, *range(200, 260, 15)], level="error"))
        http.simulate_post("/v1/marks", json={"kind": text, "service": "cron", "state": "ignored"})
    store(http, WIKI)

    assert answer(http, ignored="show")["changes"][0]["title"] == "all errors"
    assert ranked(http) == []


def test_callers_may_name_a_database_by_its_port(http):
    waits = lines("postgresql", "still waiting for a lock", range(200, 400, 20))
    store(http, WIKI, waits, errors("cart", "10.0.0.7:5432 timed out", 200))
    assert ranked(http)[0]["service"] == "postgresql"


def test_a_row_has_the_headline_of_its_kind(http):
    store(http, WIKI, errors("apache2", "[proxy:error] [pid 7] no backend", 200))
    assert ranked(http)[0]["title"] == "no backend"


def test_threefolds_own_lines_come_last(http):
    store(http, WIKI, errors("threefold", "no quorum", 10), lines("wiki", "page moved", range(300, 320)))
    assert [row["service"] for row in ranked(http)] == ["wiki", "threefold"]


@pytest.mark.parametrize(("unit", "first"), [("threefold.service", "wiki"), ("docker.service", "registry")])
def test_a_service_with_the_name_of_a_process_is_judged_by_its_unit(http, unit, first):
    failures = errors("registry", "no quorum", 10, _SYSTEMD_UNIT=unit)
    store(http, WIKI, failures, lines("wiki", "page moved", range(300, 320)))
    assert ranked(http)[0]["service"] == first


def test_a_young_log_does_not_show_that_a_line_is_rare(http):
    served = lines("wiki", "served", range(-100, END, 2))
    store(http, served, lines("ci", "deployed v2", [150]), errors("wiki", "no such table", 200))
    assert [row["preceded_by"] for row in ranked(http)] == [[]]


def test_a_rare_line_goes_with_its_finding_unless_many_are_as_rare(http):
    chatter = [lines(name, "voucher redeemed", scattered(BEFORE, END, 3, name)) for name in NAMES]
    store(http, WIKI, *chatter, lines("ci", "deployed v2", [170]), errors("wiki", "no such table", 200))
    store(http, lines("ci", "key rotated", [495]), lines("sshd", "Invalid user x from 192.0.2.1", range(500, 530)))
    report = msgspec.convert(answer(http), ChangeReport)

    assert [[line.title for line in row.preceded_by] for row in report.changes] == [["deployed v2"], []]
    assert [row.title for row in daily_digest_rows.chosen_rows(report)] == ["no such table", "deployed v2"]


def test_one_lull_is_one_row(http):
    store(http, *(lines(name, "served", [*range(-300, 60, 2), *range(60, 240, 20)]) for name in NAMES[:3]))
    (row,) = ranked(http, 0, 240)
    assert {finding["service"] for finding in (row, *row["also"])} == set(NAMES[:3])
    assert "2 other services" in row["summary"]


BURST = range(200, 500, 10)
NOISE = {
    "guessers begin": lines("", "Failed password for root from 192.0.2.1 port 22 ssh2", BURST),
    "guessers end": lines("", "Connection closed by 192.0.2.1 port 22 [preauth]", range(BEFORE, 100, 20)),
    "a stranger's login": lines("", "Access denied for user 'root'@'192.0.2.1'", BURST, level="error"),
    "guessers at a form": requests("", "POST /login 200", range(BEFORE, END, 20))
    + requests("", "POST /login 401", BURST),
    "a probe": requests("", "GET /wp-login.php 503", [90]),
    "a few warnings": lines("", "option x is deprecated", [90, 91], level="warn"),
}
TROUBLES = {
    "our own login": lines("", "Access denied for user 'shop'@'10.0.0.5'", BURST, level="error"),
    "our login elsewhere": lines("", "cannot connect to 192.0.2.1: authentication failed", BURST, level="error"),
    "a route is refused": requests("", "GET /feed 200", range(BEFORE, 200, 20)) + requests("", "GET /feed 403", BURST),
    "for a while": requests("", "GET /cart 200", [*range(BEFORE, 200, 20), 550]) + requests("", "GET /cart 403", BURST),
    "a route with names": [
        line
        for name in ("shoe", "hat")
        for status, times in ((200, range(BEFORE, 200, 40)), (403, BURST))
        for line in requests("", f"GET /products/{name} {status}", times)
    ],
    "a missing file": lines("", "file not found: /etc/shop.toml", [90], level="error"),
    "a failure without a level": lines("", "backup failed", [90, 91]),
}


def test_noise_is_listed_but_only_troubles_are_important(http):
    store(http, WIKI, (line | {"service": name} for name, records in (NOISE | TROUBLES).items() for line in records))
    rows = ranked(http)
    assert {row["service"] for row in rows if row["important"] and row["finding"] == "new"} == set(TROUBLES)
    assert {row["service"] for row in rows if not row["important"]} == set(NOISE)


def test_a_refused_login_is_important_unless_it_comes_from_the_internet(http):
    local = {"docker": "172.17.0.3", "compose": "172.31.0.3", "office": "192.168.1.5", "vpn": "100.101.1.5"}
    for service, address in (local | {"internet": "172.32.0.3"}).items():
        store(http, lines(service, f"Access denied for user 'shop'@'{address}'", BURST, level="error"))
    store(http, WIKI)

    assert {row["service"] for row in ranked(http) if row["important"]} == set(local)


PYTHON_WARNING = "[error] /srv/shop/views.py:24: DeprecationWarning: fetch() will be removed"
FINALIZER = "Exception {} in <module 'threading' from '/usr/lib/threading.pyc'> ignored"
NOTICE = "PHP Notice:  Undefined variable: day in /srv/cron.php on line 4"
ABORTED = "Aborted connection 7 to db: 'shop' (Got an error reading communication packets)"
NO_FILE = "[client 192.0.2.1] File does not exist: /srv/www"
# A harmless line, and a fault in similar words
LOOKALIKES = [
    (
        "unknown[192.0.2.1]: SASL LOGIN authentication failed",
        "SASL authentication failed; server smtp.example.com[203.0.113.5] said: 535",
    ),
    ("script '/srv/x.php' not found or unable to stat", "Target WSGI script not found or unable to stat: /srv/a.wsgi"),
    ('directory index of "/srv/www/" is forbidden', "EXT4-fs warning: Directory index full!"),
    ("lost connection after AUTH from unknown[192.0.2.1]", "replica lost connection after 30 s"),
    ("404 Page Not Found: Wp-admin/index", "InnoDB: page not found in tablespace"),
    ("Not Found: /wp-admin/", "ERROR: not found: /var/lib/db"),
    ("sshd[7]: kex_exchange_identification: read: reset", "kex_exchange_identification: read: reset"),
    ("incomplete startup packet", "could not send startup packet"),
    ('no pg_hba.conf entry for host "192.0.2.1"', "could not load pg_hba.conf of 192.0.2.1"),
    ("Got packets out of order", "Packets out of order. Expected 1 received 0"),
    ('No route found for "GET /admin"', "no route found to the broker"),
    ("RCPT from a[192.0.2.1]: Relay access denied", "host a[192.0.2.1] said: Relay access denied"),
    ("NOQUEUE: reject: a[192.0.2.1]: 554 blocked", "NOQUEUE: reject: a[192.0.2.1]: 452 Insufficient system storage"),
    ("TLS handshake error from 192.0.2.1:7: EOF", "TLS handshake error from 192.0.2.1:7: expired certificate"),
    (f"{NO_FILE}/admin.css", f"{NO_FILE}/site.css, referer: https://shop.example/"),
    ("timeout after EHLO from unknown[192.0.2.1]", "timeout after request from billing"),
    ("an upstream response is buffered to a temporary file", "cannot write a temporary file"),
    (
        "IP address '192.0.2.1' could not be resolved: Name or service not known",
        "IP address '192.0.2.1' could not be resolved: Temporary failure in name resolution",
    ),
    (PYTHON_WARNING, "the payment API is deprecated"),
    (FINALIZER.format("KeyError: KeyError(7,)"), FINALIZER.format("IOError: 'No space left on device'")),
]


def importance(rows):
    """Whether each listed service has an important finding."""
    findings = [finding for row in rows for finding in (row, *row["also"])]
    important = {finding["service"] for finding in findings if finding["important"]}
    return {finding["service"]: finding["service"] in important for finding in findings}


def importance_of_texts(http, texts, times, level="error"):
    """Whether each text is important. Each gets a service of its own, and a report has at most 15 rows."""
    store(http, WIKI, *(lines(NAMES[number], text, times, level=level) for number, text in enumerate(texts)))
    by_service = importance(ranked(http))
    assert len(by_service) == len(texts)
    return {text: by_service[NAMES[number]] for number, text in enumerate(texts)}


@pytest.mark.sampled
@pytest.mark.parametrize("start", range(0, len(LOOKALIKES), 7))
def test_a_fault_is_not_taken_for_noise_with_similar_words(http, start):
    expected = {}
    for noise, fault in LOOKALIKES[start : start + 7]:
        expected |= {noise: False, fault: True}
    assert importance_of_texts(http, expected, BURST[:20]) == expected


def cron(host, start, end):
    return lines("", f"2025-06-02T08:00:00Z {host} CRON[7]: session closed", range(start, end, 20))


CODE = "[error]   rows = cursor.fetch()"
FORWARD = "error: connect_to db.example port 3306: failed."
PHP_WARNING = "PHP Warning:  Invalid argument supplied for foreach() in /srv/cart.php on line 4"
DUPLICATE = 'ERROR:  duplicate key value violates unique constraint "users_pkey"'
ROUTINE = (
    "[7] shop@shop ERROR:  could not serialize access due to concurrent update",
    "[7] shop@shop FATAL:  terminating connection due to administrator command",
    "Forbidden (CSRF cookie not set.): /login",
    'production.ERROR: Command "migrat" is not defined.',
    "OCSP responder timed out while requesting certificate status",
    PHP_WARNING,
)
# Harmless lines, and the same ones in circumstances in which they matter
CIRCUMSTANCES = {
    **{f"a few, or many: {text}": (errors("", text, 200, every=50), errors("", text, 200)) for text in ROUTINE},
    "a constraint in the log of the database, or of its client": (
        errors("", f"[7] shop@shop {DUPLICATE}", 200, every=50),
        errors("", f"Query error: {DUPLICATE}", 200, every=50),
    ),
    "a warning in a loop, or one about the database": (
        lines("", PHP_WARNING, [200] * 30, level="error"),
        lines("", "PHP Warning:  mysqli_query(): MySQL server has gone away", [200], level="error"),
    ),
    "more of a known warning, or a flood": (
        lines("", PHP_WARNING, [BEFORE, *BURST], level="error"),
        lines("", PHP_WARNING, [BEFORE, *list(BURST) * 35], level="error"),
    ),
    "an icon has always failed, or has worked": (
        requests("", "GET /logo.ico 500", [BEFORE, *BURST]),
        requests("", "GET /logo.ico 500", [BEFORE, *BURST]) + requests("", "GET /logo.ico 200", [-100]),
    ),
    "a known notice, or many new ones": (
        lines("", NOTICE, [BEFORE, *BURST], level="error"),
        lines("", NOTICE, BURST, level="error"),
    ),
    "aborted connections end, or last": (
        lines("", ABORTED, [BEFORE, *BURST], level="warn"),
        lines("", ABORTED, [BEFORE, *range(300, END, 5)], level="warn"),
    ),
    "one port forward, or many": (lines("", FORWARD, [200], level="error"), errors("", FORWARD, 200)),
    "code under a warning, or later": (
        errors("", PYTHON_WARNING, 200) + errors("", CODE, 200),
        errors("", PYTHON_WARNING, 200) + errors("", CODE, 300),
    ),
    "a host is renamed, or another goes on": (
        cron("oak", BEFORE, 100) + cron("elm", 100, END),
        cron("oak", BEFORE, 100) + cron("elm", BEFORE, END),
    ),
    "two warnings, or two of a loss": (
        lines("", "replica is 30 s behind", [200, 201], level="warn"),
        lines("", "replica lost connection after 30 s", [200, 201], level="warn"),
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize("case", CIRCUMSTANCES)
def test_circumstances_tell_noise_from_a_fault(http, case):
    noise, fault = CIRCUMSTANCES[case]
    store(http, WIKI, (line | {"service": "noise"} for line in noise), (line | {"service": "fault"} for line in fault))
    assert importance(ranked(http)) == {"noise": False, "fault": True}


FEW = BURST[:10]
CLIENT_FAILURES = (
    "pg_dump: error: connection to server failed: FATAL:  the database system is starting up",
    'not saved err="ERROR: null value in column a violates not-null constraint (SQLSTATE 23502)"',
    "unhandled error: duplicate key value violates unique constraint",
    "[7] ERROR: duplicate key value violates unique constraint",
    f"psql:schema.sql:3: {DUPLICATE}",
    f"2025-06-02 08:00:00 UTC [7] import stopped: {DUPLICATE}",
)
POSTGRESQL_PREFIXES = (
    "2025-06-02 08:00:00.123 CEST [7] ",
    "2025-06-02 08:00:00 UTC ",
    "2025-06-02 08:00:00 +03 [7]: [3-1] user=shop,db=shop ",
    "2025-06-02 08:00:00 UTC:10.0.0.5(4711):shop@shop:[7]:",
    "Jun  2 08:00:00 oak postgres[7]: [3-1] ",
)


def test_only_the_databases_own_line_is_routine(http):
    expected = dict.fromkeys(CLIENT_FAILURES, True) | {prefix + DUPLICATE: False for prefix in POSTGRESQL_PREFIXES}
    assert importance_of_texts(http, expected, FEW) == expected


@pytest.mark.parametrize("level", ["warn", "error"])
def test_an_unfamiliar_php_warning_is_important(http, level):
    failures = (
        "mkdir(): Read-only file system",
        "SQLite3::exec(): database is locked",
        "oci_execute(): ORA-00942",
        "mail(): SMTP server response: 550",
    )
    expected = {f"PHP Warning:  {text} in /srv/cart.php on line 4": True for text in failures} | {PHP_WARNING: False}
    assert importance_of_texts(http, expected, FEW, level) == expected


def test_a_5xx_is_minor_only_where_it_has_long_turned_strangers_away(http):
    sites = {  # the usual answer to probes, today's failures, and whether these are important
        "missing": (500, "GET /old 500", FEW, False),
        "deployed": (500, "GET /new 500", BURST, True),
        "served": (500, "GET /cart 500", FEW, True),
        "form": (500, "POST /order 500", FEW, True),
        "healthy": (404, "GET /old 500", FEW, True),
        "bot": (503, "POST /cart 503", FEW, False),
        "limited": (503, "GET /cart 503", [200], False),
        "outage": (503, "GET /cart 503", FEW, True),
        "unready": (503, "POST /new 503", BURST, True),
        "first": (404, "GET /cart 503", [200], True),
    }
    for site, (usual_status, failed, times, _) in sites.items():
        probes = requests(site, f"GET /.env {usual_status}", daily([60], EVERY_DAY))
        store(http, probes, requests(site, "GET /cart 200", [BEFORE, -60, 10]), requests(site, failed, times))
    store(http, requests("bot", "POST /cart 200", [BEFORE]))
    assert importance(ranked(http)) == {site: case[-1] for site, case in sites.items()}


def test_an_everyday_error_may_rise_with_the_traffic_as_far_as_it_has_before(http):
    ordinary = daily([60], EVERY_DAY)
    busy_day = daily(BURST, [3])
    for site, earlier, visits in (("busy", busy_day, BURST), ("outage", busy_day, [60]), ("record", [], BURST)):
        failures = lines(site, "no cache driver", [*ordinary, *earlier, *BURST], level="error")
        store(http, failures, requests(site, "GET / 200", [*ordinary, *visits]))
    assert importance(ranked(http)) == {"busy": False, "outage": True, "record": True}


@pytest.mark.parametrize("prefix", ["2025-06-02 08:00:00.000 CEST [7] shop@shop ", "< 2025-06-02 08:00:00 UTC >"])
def test_a_known_error_of_postgresql_is_not_important_for_a_new_statement_alone(http, prefix):
    def failures(service, error, statement, seconds):
        return lines(service, f"{prefix}ERROR:  {error}\n{prefix}STATEMENT:  {statement}", seconds, level="error")

    known = "division by zero"
    cases = {"usual": (known, [100]), "flood": (known, range(100, 300)), "other": ("deadlock detected", [100])}
    for service, (error, seconds) in cases.items():
        store(http, steady(service), failures(service, known, "SELECT a / b FROM carts", [BEFORE]))
        store(http, failures(service, error, "UPDATE stock\n\tSET share = 1 / total", seconds))

    rows = ranked(http)
    assert importance(rows) == {"usual": False, "flood": True, "other": True}
    assert not [row["title"] for row in rows if "stock" in row["title"]]


def failed_statement(service, error, statement, seconds):
    prefix = "2025-06-02 08:00:00.000 CEST [7] shop@shop"
    return lines(service, f"{prefix} ERROR:  {error}\n{prefix} STATEMENT:  {statement}", seconds, level="error")


STATEMENTS = ["COMMIT", "DELETE FROM carts WHERE paid", "SELECT name, price FROM stock ORDER BY name FOR UPDATE"]


@pytest.mark.parametrize("earlier", [[], [BEFORE]])
def test_a_flood_of_a_routine_error_is_important_although_each_statement_has_few_lines(http, earlier):
    error = "could not serialize access due to concurrent update"
    store(http, steady("db"), failed_statement("db", error, "TRUNCATE visits", earlier))
    store(http, *(failed_statement("db", error, statement, range(100, 115)) for statement in STATEMENTS))
    assert ranked(http)[0]["important"]


def test_an_earlier_error_of_postgresql_excuses_no_breakdown_and_no_other_syntax_error(http):
    cases = {"disk": 'could not extend file "{}": No space left on device', "bug": 'syntax error at or near "{}"'}
    for service, error in cases.items():
        store(http, steady(service), failed_statement(service, error.format("a b"), STATEMENTS[0], [BEFORE]))
        store(http, failed_statement(service, error.format(","), STATEMENTS[1], [100]))
    assert importance(ranked(http)) == {"disk": True, "bug": True}


def test_a_usual_error_of_postgresql_may_have_more_new_statements_than_are_examined(http, monkeypatch):
    monkeypatch.setattr(ranked_rows, "MAX_EXAMINED", 1)
    store(http, steady("db"), failed_statement("db", "division by zero", "CALL bill()", range(BEFORE, END, 60)))
    store(http, *(failed_statement("db", "division by zero", statement, [100]) for statement in STATEMENTS))
    assert {row["important"] for row in ranked(http)} == {False}


def test_the_title_of_an_error_of_postgresql_keeps_its_last_value(http):
    store(http, steady("db"), failed_statement("db", "cache lookup failed for type 17", "COMMIT", [100, 200]))
    assert [row["title"] for row in ranked(http)] == ["cache lookup failed for type <*>"]


def test_the_details_in_an_error_of_another_program_count(http):
    error = "08:00:00 ERROR: payment of order 17 detail:"
    store(http, steady("shop"), lines("shop", f"{error} card declined", [BEFORE], level="error"))
    store(http, lines("shop", f"{error} the bank has revoked our key", [100, 200], level="error"))
    (row,) = ranked(http)
    assert row["important"]
    assert "revoked" in row["title"]


def test_visits_and_failures_are_no_jobs(http):
    runs = daily([60], EVERY_DAY)
    store(
        http,
        lines("backup", "done, 0 failed", runs),
        requests("cms", "GET /cron.php 200", runs),
        requests("site", "GET /robots.txt 200", runs),
        lines("db", "Got an error reading communication packets", runs),
    )
    assert {row["service"] for row in ranked(http)} == {"backup", "cms"}


@pytest.mark.slow
def test_a_quiet_day_is_not_important_but_a_silent_one_is(http):
    usual = scattered(-2 * DAY, 6 * HOUR, 2_000)
    store(http, lines("quiet", "sold", usual + scattered(6 * HOUR, DAY, 120)), lines("silent", "sold", usual))
    assert [(row["service"], row["important"]) for row in ranked(http, 0, DAY)] == [("silent", True), ("quiet", False)]


def test_another_value_is_refused_with_an_example(http):
    response = http.simulate_get("/v1/changes", params={"ranked": "yes"})
    assert response.status_code == 400
    assert "ranked=false" in response.text
