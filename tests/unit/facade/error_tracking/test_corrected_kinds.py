"""One bug is one row, and the marks and filters of earlier releases cover the same lines, or say that they do not."""

import json
import time
from functools import partial

import pytest
from msgspec.structs import replace

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.conditions.message_matching import DecodedMessage
from common.query.error_tracking import classify_record
from common.query.syntax.parser import parse
from common.query.syntax.quoting import quoted
from facade.error_tracking.marks import handlers
from facade.error_tracking.migrations.corrected_kinds import CorrectedKinds
from facade.error_tracking.migrations.mark_conversion import convert_marks

DOWN = "ERROR java.lang.IllegalStateException: payment provider is down"
CLICK = "java.lang.IllegalStateException: backdrop click"
YII = (
    "[error][yii\\base\\ErrorException:2] yii\\base\\ErrorException: A non-numeric value in /srv/Cart.php:21\n"
    "Stack trace:\n#0 /srv/Cart.php(21): yii\\base\\ErrorHandler->handleError()\n"
    "#1 [internal function]: app\\Cart->actionTotal()\n#2 {main}"
)
CAKE = (
    "Error: [PDOException] Unknown column 'age' in 'field list'\nRequest URL: /members\nStack Trace:\n"
    "#0 /srv/Member.php(31): PDOStatement->execute(Array)\n#1 /srv/index.php(9): Member->adults()\n#2 {main}"
)
CHROMIUM = "TypeError: Cannot read properties of undefined (reading 'id')\n    at https://shop.example/cart.js:3:9"
FIREFOX = (
    'TypeError: can\'t access property "id", cart.user is undefined\n    at pay/< (https://shop.example/cart.js:3:9)'
)
SAFARI = "TypeError: undefined is not an object (evaluating 'cart.user.id')\n    at https://shop.example/cart.js:3:9"
IN_BROWSERS = "TypeError at cart.js:<anonymous>: id"
SYNC = {"sentry.template": "cannot sync the group %s"}

LOOKUP = (
    'Traceback (most recent call last):\n  File "/srv/cart.py", line 5, in total\n    net * rates[{}]\nKeyError: {}'
)
HOOK = "event_from_panic_info (/home/ci/.cargo/registry/src/index/sentry-panic-0.46.2/src/lib.rs:134)"


def event(platform, stored_frame, *lines):
    """The fields of a stored event."""
    fields = {"sentry.fingerprint": "{{ default }}", "sentry.platform": platform, "sentry.frame": stored_frame}
    return {name: value for name, value in fields.items() if value} | {"exception.stacktrace": "\n".join(lines)}


# A record's text and fields, its kind, and the kind that release 0.9.0 gives it
CASES = [
    (DOWN, {}, "java.lang.IllegalStateException - payment provider is down", "java.lang.IllegalStateException"),
    ("NotFoundError: user 'ann' not found", {}, "NotFoundError - user <#> not found", "NotFoundError: not found"),
    (
        "FetchError: connect ECONNREFUSED",
        {},
        "FetchError - connect econnrefused (ECONNREFUSED)",
        "FetchError (ECONNREFUSED)",
    ),
    ("ERROR", {"err.type": "Gone"}, "Gone - no message", "Gone"),
    ("KeyError: 'total'", {}, "KeyError: total", "KeyError: total"),
    ("cannot sync the group Night Shift", SYNC, "cannot sync the group <#>", "cannot sync the group night shift"),
    ("cannot sync the group a: timed out", SYNC, *["cannot sync the group a: timed out"] * 2),
    ("Error: Night Shift", {"sentry.template": "Error: %s"}, *["error: night shift"] * 2),
    (
        "cron job s3-backup failed",
        {"sentry.monitor": "s3-backup", "sentry.check_in.status": "error"},
        "cron job s3-backup failed",
        "cron job <#> failed",
    ),
    (YII, {}, "yii\\base\\ErrorException at Cart.php:actionTotal", "yii\\base\\ErrorException at handleError"),
    (
        CAKE,
        {},
        "PDOException at Member.php:adults: age",
        (
            "error: [pdoexception] unknown column 'age' in 'field list' request url: <#> stack trace: <#>: "
            "pdostatement->execute(array) <#>: member->adults() <#> {main}"
        ),
    ),
    (LOOKUP.format("country", "'CH'"), {}, "KeyError at cart.py:total: rates[]", "KeyError at cart.py:total"),
    (LOOKUP.format("zone", "17"), {}, "KeyError at cart.py:total: rates[]", "KeyError at cart.py:total"),
    (LOOKUP.format("'vat'", "'vat'"), {}, "KeyError at cart.py:total: vat", "KeyError at cart.py:total: vat"),
    (
        "panic: gone",
        event(
            "native",
            "lib.rs:event_from_panic_info",
            "panic: gone",
            f"    at {HOOK}",
            "    at __rustc::rust_begin_unwind (/rustc/59807616/library/std/src/panicking.rs:689)",
            "    at shop::orders::price::{{closure}} (/srv/src/orders.rs:8)",
        ),
        "panic at orders.rs:price",
        "panic at lib.rs:event_from_panic_info",
    ),
    (
        "OSError: gone",
        event(
            "python",
            "<frozen codecs>:decode",
            '  File "/srv/lab.py", line 10, in read',
            '  File "/srv/<frozen codecs>", line 322, in decode',
            "OSError: gone",
        ),
        "OSError at lab.py:read",
        "OSError at <frozen codecs>:decode",
    ),
    (
        "Error: backdrop click",
        event("node", "", "Error: backdrop click", "    at capture (/srv/node_modules/@sentry/core/a.js:1:2)"),
        "Error - backdrop click",
        "Error at a.js:capture",
    ),
    (
        "Error: cannot charge",
        event("native", "", "Os: gone", "Which led to: Error: cannot charge"),
        "Os - cannot charge: gone",
        "Os",
    ),
    (
        "RuntimeError: gone",
        event("ruby", "app.rb:<main>", "RuntimeError: gone", "    at pay (/srv/shop.rb:2)", "    at <main> (app.rb:7)"),
        "RuntimeError at shop.rb:pay",
        "RuntimeError at app.rb:<main>",
    ),
    (
        "TypeError: Load failed (api.example)\n    at load (https://shop.example/cart.js:3:9)",
        {},
        "TypeError - failed to fetch (api.example)",
        "TypeError at cart.js:load: failed",
    ),
    (
        "RuntimeException: gone in /srv/Cart.php:4\nCaused by: [PDOException] gone",
        {},
        *["RuntimeException at Cart.php"] * 2,
    ),
    (
        "gone",
        event("node", "", "gone", "not an exception", "    at pay/< (https://shop.example/cart.js:3:9)"),
        "gone at cart.js:<anonymous>",
        "gone at cart.js:pay/<",
    ),
    (CHROMIUM, {}, IN_BROWSERS, IN_BROWSERS),
    (FIREFOX, {}, IN_BROWSERS, "TypeError at cart.js:pay/<: id"),
    (SAFARI, {}, IN_BROWSERS, "TypeError at cart.js:<anonymous>: not an object"),
]


@pytest.fixture
def log(system):
    def log(*texts, **fields):
        encoded = canonical({"level": "error", "service": "shop", **fields})
        system.store([Message(ids.new_id(), text, encoded) for text in texts])

    return log


@pytest.fixture
def mark(http):
    def mark(kind, state="ignored"):
        response = http.simulate_post("/v1/marks", json={"kind": kind, "service": "shop", "state": state})
        assert response.status_code < 300, response.text

    return mark


def rows(http, marks="open"):
    return http.simulate_get("/v1/patterns", params={"by": "kind", "marks": marks}).json["patterns"]


def counts(http, marks="open"):
    return {row["kind"]: row["messages"] for row in rows(http, marks)}


def found(http, query):
    return len(http.simulate_get("/v1/messages", params={"q": query}).json["messages"])


@pytest.mark.sampled
@pytest.mark.parametrize(("text", "fields", "kind"), [case[:3] for case in CASES])
def test_a_record_has_its_kind_and_a_filter_finds_it(http, log, text, fields, kind):
    key = classify_record.key_of(text, fields)
    log(text, **fields)

    assert classify_record.spelled(key) == kind
    assert counts(http) == {kind: 1}
    query = f"@record(kind) = {quoted(kind)}"
    assert found(http, query) == 1
    assert found(http, f"-{query}") == 0
    assert DecodedMessage(text, json.dumps(fields)).satisfies(parse(query))


def test_messages_without_frames_that_differ_in_a_name_are_one_row_with_one_mark(http, log, mark):
    log(CLICK, *(f"TariffError: nothing is on offer to {name} today" for name in ("ann", "bob", "eve", "joe")))
    template = "TariffError - nothing is on offer to <*> today"

    assert counts(http)[template] == 4
    assert sorted(found(http, row["query"]) for row in rows(http)) == [1, 4]
    mark(template)
    log("TariffError: nothing is on offer to kim today")
    assert counts(http, "hidden") == {template: 5}


@pytest.mark.parametrize("character", ["\x1c", "\x1d"])
def test_a_control_character_in_a_type_or_a_frame_does_not_divide_the_kind(http, log, character):
    log("failed", **event("native", "", f"Bad{character}Card: declined"))
    log("failed", **event("native", f"cart.c:{character}pay", "Gone: declined"))

    assert counts(http) == {"Bad Card - declined": 1, "Gone at cart.c: pay: declined": 1}


@pytest.mark.parametrize("frame", [" (" * 15_000, "a<" * 100_000 + " (a.rs:1)"], ids=["brackets", "type arguments"])
def test_a_long_malformed_frame_is_read_quickly(frame):
    fields = event("native", "", "Gone: declined", "    at sentry::capture (lib.rs:1)", f"    at {frame}")
    start_s = time.thread_time()

    assert classify_record.spelled(classify_record.key_of("failed", fields)).startswith("Gone")
    assert time.thread_time() - start_s < 1


def test_failed_cron_jobs_are_never_merged(http, log):
    jobs = ("backup", "invoices", "sitemap", "reminders", "cleanup")
    for job in jobs:
        log(f"cron job {job} failed", **{"sentry.monitor": job, "sentry.check_in.status": "error"})

    assert counts(http) == {f"cron job {job} failed": 1 for job in jobs}


def test_a_kind_with_more_wildcards_than_a_filter_allows_can_be_marked(http, mark):
    mark("<*> " * 480)

    assert len(listed_marks(http)) == 1


def test_a_mark_on_one_part_leaves_the_others(http, log, mark):
    log(DOWN, CLICK)
    mark("java.lang.IllegalStateException - backdrop click")

    assert list(counts(http)) == ["java.lang.IllegalStateException - payment provider is down"]


TIMEOUT = "java.net.SocketTimeoutException at Http.java:call: timed out"


def timeout(caller=""):
    """A timeout in a shared helper. With a caller, its kind is a part of TIMEOUT."""
    frames = ["java.net.Socket.read(Socket.java:1)", "shop.Http.call(Http.java:2)"]
    frames += [f"shop.{caller}.run({caller}.java:3)"] if caller else []
    return "\n\tat ".join(["java.net.SocketTimeoutException: Read timed out", *frames])


def listed_marks(http):
    return http.simulate_get("/v1/marks").json["marks"]


@pytest.fixture
def mark_in_0_10(mark, monkeypatch):
    def mark_in_0_10(kind, **members):
        stored_mark = handlers.StoredMark
        members["covers_all_copies"] = False
        with monkeypatch.context() as patch:
            patch.setattr(handlers, "StoredMark", lambda **given: replace(stored_mark(**given), **members))
            mark(kind)

    return mark_in_0_10


@pytest.fixture
def mark_in_0_9(mark_in_0_10):
    return partial(mark_in_0_10, is_up_to_date=False)


@pytest.mark.parametrize(("marked", "hidden"), [("[bank]", 1), ("KeyError at cart.py:total: vat", 2)])
def test_a_mark_of_0_10_hides_the_same_lines_when_events_and_copies_are_joined(
    http, log, mark, mark_in_0_10, marked, hidden
):
    trace = LOOKUP.format("'vat'", "'vat'")
    log("KeyError: 'vat'", **event("python", "cart.py:total", trace) | {"sentry.fingerprint": "bank"})
    log(trace, trace)
    assert counts(http) == {"[bank]": 3}

    mark_in_0_10(marked)
    assert counts(http) == {"[bank]": 3 - hidden}

    mark("[bank]")
    assert counts(http) == {}


def test_a_mark_of_0_10_still_hides_the_copies_that_this_release_had_joined(http, log, mark_in_0_10):
    log("cannot sync the group Night Shift", **SYNC)
    log("cannot sync the group Night Shift")
    log("Error: gone", **event("node", "cart.js:pay", "Error: gone", "    at pay (/app/cart.js:1:2)"))
    log("Error: gone\n    at pay (/app/cart.js:1:2) {\n  code: 'EPIPE'\n}")
    rows_before = counts(http)

    for kind in rows_before:
        mark_in_0_10(kind)

    assert counts(http, "hidden") == rows_before
    assert counts(http) == {}


def test_a_mark_a_filter_and_a_page_cover_the_parts_of_their_kind(http, log, mark):
    log(timeout("Tax"), timeout("Bank"), DOWN)
    query = f"@record(kind) = {quoted(TIMEOUT)}"
    assert len(counts(http)) == 3
    assert found(http, query) == 2
    assert found(http, f"-{query}") == 1
    assert DecodedMessage(timeout("Tax"), "{}").satisfies(parse(query))

    mark(TIMEOUT)

    page = http.simulate_get("/v1/error", params={"kind": TIMEOUT, "service": "shop"}).json
    assert (page["state"], page["messages"]) == ("ignored", 2)
    assert len(counts(http, "hidden")) == 2


def test_a_row_without_details_neither_counts_nor_hides_the_rows_with_them(http, log, mark):
    log(timeout(), timeout("Tax"))
    assert [found(http, row["query"]) for row in rows(http)] == [1, 1]
    assert http.simulate_get("/v1/error", params={"kind": TIMEOUT}).json["messages"] == 1

    mark(TIMEOUT)
    log(timeout("Bank"))

    assert counts(http, "hidden") == {TIMEOUT: 1}
    assert len(counts(http)) == 2


@pytest.mark.sampled
@pytest.mark.parametrize(("text", "fields", "kind", "earlier"), CASES)
def test_a_mark_of_0_9_is_converted_or_says_that_it_matches_nothing(
    http, system, log, mark_in_0_9, text, fields, kind, earlier
):
    is_read_differently = text in (YII, CAKE, FIREFOX, "gone") or earlier == "Error at a.js:capture"
    mark_in_0_9(earlier)
    log(text, **fields)

    convert_marks(system.client)

    (listed,) = listed_marks(http)
    assert listed.get("matches_nothing", False) == is_read_differently
    assert counts(http) == ({kind: 1} if is_read_differently else {})


def test_a_converted_mark_hides_no_more_when_kinds_are_joined(http, system, log, mark_in_0_9):
    mark_in_0_9(IN_BROWSERS)
    log(CHROMIUM, SAFARI)

    convert_marks(system.client)

    assert counts(http) == {IN_BROWSERS: 2}
    assert listed_marks(http)[0]["matches_nothing"]


def test_the_status_names_only_the_searches_on_corrected_kinds(http, system, log):
    log(DOWN, timeout("Tax"))
    kinds = {"corrected": "java.lang.IllegalStateException", "divided": TIMEOUT, "quiet": "KeyError at a.py:total"}
    for name, kind in kinds.items():
        response = http.simulate_put(f"/v1/searches/{name}", json={"query": f"@record(kind) = {quoted(kind)}"})
        assert response.status_code < 300, response.text
    part = CorrectedKinds(system.client)

    part._read()

    (warning,) = part.warnings()
    assert [name for name in kinds if f"saved search {name}" in warning] == ["corrected"]
