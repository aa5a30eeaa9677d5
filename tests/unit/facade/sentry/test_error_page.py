"""What Errors and the page of an error make of the events of Sentry's SDKs."""

import json
import time

import pytest

from tests.support.dsn import add_dsn
from tests.support.sentry import crash, event, frame, logs, send

LIBRARY = "/usr/lib/python3/site-packages/bank/api.py"


@pytest.fixture
def sent(http):
    """Sends each item in an envelope of its own."""
    dsn = add_dsn(http)

    def send_all(*items):
        for item in items:
            response = send(http, dsn, item)
            assert 200 == response.status_code, response.text

    return send_all


def raised(name, value, *frames, **members):
    """An exception whose frames are each a path and a function, and perhaps further members. The innermost is last."""
    calls = [{"filename": path, "function": call, "lineno": 7, **dict(*more)} for path, call, *more in frames]
    return {"type": name, "value": value, "stacktrace": {"frames": calls}, **members}


def failure(platform, *exceptions, **members):
    return event(None, platform=platform, exception={"values": list(exceptions)}, **members)


def counts(http, dimension="@record(kind)", search=""):
    table = http.simulate_get("/v1/table", params={"q": f"{search} | stats count() by {dimension}"}).json
    return dict(table["rows"])


def page_of_newest(http):
    (message,) = http.simulate_get("/v1/messages", params={"limit": 1, "order": "desc"}).json["messages"]
    response = http.simulate_get("/v1/error", params={"at": message["id"]})
    assert 200 == response.status_code, response.text
    return response.json


OWN = {"in_app": True}
GO_MAIN = {"module": "main", **OWN}
LOGGED_AND_SENT = {
    "KeyError at cart.py:total: vat": (
        (
            'Traceback (most recent call last):\n  File "/app/cart.py", line 7, in total\n'
            '    sum(r["vat"] for r in rows)\n'
            '  File "/app/cart.py", line 7, in <genexpr>\n    sum(r["vat"] for r in rows)\nKeyError: \'vat\''
        ),
        failure(
            "python",
            raised(
                "KeyError",
                "'vat'",
                ("cart.py", "total", OWN),
                ("cart.py", "<genexpr>", OWN | {"context_line": '    sum(r["vat"] for r in rows)'}),
            ),
        ),
    ),
    "bank.Declined at pay.py:charge: no funds; Caller: views.py:pay": (
        (
            'Traceback (most recent call last):\n  File "/app/pay.py", line 7, in charge\n'
            f'  File "{LIBRARY}", line 7, in '
            "post\nbank.Declined: no funds\n\nDuring handling of the above exception, another exception occurred:\n\n"
            'Traceback (most recent call last):\n  File "/app/views.py", line 7, in pay\nRuntimeError: unpaid'
        ),
        failure(
            "python",
            raised("Declined", "no funds", ("pay.py", "charge", OWN), (LIBRARY, "post"), module="bank"),
            raised("RuntimeError", "unpaid", ("views.py", "pay", OWN)),
        ),
    ),
    "Error at bank.js:<anonymous> (ECONNREFUSED)": (
        "Error: connect ECONNREFUSED 192.0.2.7:443\n    at Array.map (<anonymous>)\n    at /app/bank.js:7:3",
        failure(
            "node",
            raised(
                "Error",
                "connect ECONNREFUSED 192.0.2.9:443",
                ("/app/bank.js", "?", OWN),
                ("<anonymous>", "Array.map", OWN),
            ),
        ),
    ),
    "java.lang.NullPointerException at Cart.java:total": (
        (
            "java.lang.IllegalStateException: unpaid\n\tat shop.Pay.run(Pay.java:7)\n"
            "Caused by: java.lang.NullPointerException\n"
            "\tat java.base/java.util.Objects.requireNonNull(Objects.java:7)\n"
            "\tat shop.Cart.lambda$total$3(Cart.java:7)"
        ),
        failure(
            "java",
            raised(
                "NullPointerException",
                None,
                ("Cart.java", "lambda$total$3", {"module": "shop.Cart"}),
                ("Objects.java", "requireNonNull", {"module": "java.util.Objects"}),
                module="java.lang",
            ),
            raised("IllegalStateException", "unpaid", ("Pay.java", "run", {"module": "shop.Pay"}), module="java.lang"),
        ),
    ),
    "panic at cart.go:cart.(*Cart).Pay: nil map; Caller: main.go:serve": (
        (
            "panic: assignment to entry in nil map\n\ngoroutine 1 [running]:\ngithub.com/lib/pq.Get(...)\n"
            "\t/go/pkg/mod/github.com/lib/pq@v1.10.9/conn.go:7\nexample.com/shop/cart.(*Cart).Pay(...)\n"
            "\t/src/cart/cart.go:7\nmain.serve()\n\t/src/main.go:7 +0x2b"
        ),
        failure(
            "go",
            raised(
                "runtime.plainError",
                "assignment to entry in nil map",
                ("/src/main.go", "serve", GO_MAIN),
                ("/src/cart/cart.go", "(*Cart).Pay", OWN | {"module": "example.com/shop/cart"}),
                ("/go/pkg/mod/github.com/lib/pq@v1.10.9/conn.go", "Get", OWN | {"module": "github.com/lib/pq"}),
                ("/src/main.go", "serve.func1", GO_MAIN),  # It has recovered.
            ),
            level="fatal",
        ),
    ),
}


def test_an_exception_that_is_logged_and_sent_is_one_row_of_errors(http, sent):
    for trace, item in LOGGED_AND_SENT.values():
        http.simulate_post("/v1/messages", json={"msg": trace, "fields": {"level": "error", "service": "shop"}})
        sent(item)

    assert dict.fromkeys(LOGGED_AND_SENT, 2) == counts(http, search="level>=error")
    rows = http.simulate_get("/v1/patterns", params={"q": "level>=error", "by": "kind"}).json["patterns"]
    assert [2] * len(LOGGED_AND_SENT) == [row["messages"] for row in rows]


def test_in_app_decides_the_frame(http, sent):
    def through(is_helper_own, is_library_own):
        helper = frame(filename="retry.py", function="call", in_app=is_helper_own)
        return crash(frame(), helper, frame(filename=LIBRARY, function="post", in_app=is_library_own))

    sent(through(False, False), through(True, False), through(False, True))
    assert {"cart.py:total": 1, "retry.py:call": 1, "bank/api.py:post": 1} == counts(http, "@error(frame)")

    sent(crash(frame(filename=LIBRARY, in_app=False)))
    assert page_of_newest(http)["occurrence"]["message"]["error"]["in_library"]


def test_a_fingerprint_decides_the_kind(http, sent):
    elsewhere = frame(function="discount")
    sent(
        crash(fingerprint=["bank", "down"]),
        crash(elsewhere, fingerprint=["bank", "down"]),
        event("no answer", fingerprint=["bank", "down"]),
        *(crash(fingerprint=["{{default}}", f"shard {number}"]) for number in (1, 2)),
        crash(fingerprint=["{{ default }}"]),
        crash(),
        crash(fingerprint=["{{ transaction }}"], transaction="/pay"),
        *(event(f"took {number} ms", fingerprint=["{{ default }}", "eu"]) for number in (10, 20)),
        event("queue full", fingerprint=["{{ default }}", "eu"]),
    )
    assert counts(http) == {
        "[bank, down]": 3,
        "KeyError at cart.py:total [shard 1]": 1,
        "KeyError at cart.py:total [shard 2]": 1,
        "KeyError at cart.py:total": 2,
        "[/pay]": 1,
        "[took <#> ms, eu]": 2,
        "[queue full, eu]": 1,
    }
    assert {"[bank, down]": 2, None: 1} == counts(http, "@error(kind)", '@record(kind) = "[bank, down]"')
    assert "queue full" == page_of_newest(http)["title"]


def test_long_fingerprints_that_differ_at_the_end_are_two_kinds(http, sent):
    sent(*(crash(fingerprint=["é" * 5_000, last]) for last in "aab"))
    assert [1, 2] == sorted(counts(http).values())


def test_other_errors_that_an_event_mentions_do_not_change_its_kind(http, sent):
    earlier = 'Traceback (most recent call last):\n  File "/app/mail.py", line 3, in send\nOSError: no route'
    noise = {"breadcrumbs": [{"message": earlier}], "extra": {"last": earlier}, "tags": {"error_type": "Gone"}}
    stack = {"stacktrace": {"frames": [frame()]}}
    sent(crash(**noise), crash(), event(**noise), event(**stack), event(), logs(earlier))
    assert {"KeyError at cart.py:total": 2, "disk full": 3, "OSError at mail.py:send: no route": 1} == counts(http)


def test_the_root_cause_of_a_long_chain_of_deep_traces_decides(http, sent):
    calls = [(f"/app/{'deep/' * 20}walk.py", "walk", OWN)] * 80
    wrappers = [raised("RuntimeError", "again", *calls)] * 3
    sent(failure("python", raised("OSError", "disk full", *calls, ("disk.py", "write", OWN)), *wrappers))
    assert {"OSError at disk.py:write": 1} == counts(http)
    assert "exception" in page_of_newest(http)["occurrence"]["shortened"]


def test_the_components_around_an_error_of_react_are_not_its_cause(http, sent):
    components = raised("React ErrorBoundary TypeError", "torn", ("/app.js", "Shop", OWN))
    sent(failure("javascript", components, raised("TypeError", "torn", ("/app.js", "Receipt", OWN))))
    assert {"TypeError at app.js:Receipt": 1} == counts(http)
    assert [False, True] == [each["beside"] for each in page_of_newest(http)["occurrence"]["stack"]["exceptions"]]


def test_other_platforms_and_exceptions_without_frames_have_their_root_cause(http, sent):
    sent(
        failure(
            "php", raised("App\\Gone", "no price", ("/app/Cart.php", "App\\Cart::total", OWN)), raised("Wrapper", "")
        ),
        failure(
            "go", raised("*net.OpError", "refused"), raised("*fmt.wrapError", "pay", ("/src/pay.go", "pay", GO_MAIN))
        ),
        failure("javascript", raised("UnhandledRejection", "not found")),
    )
    kinds = [
        "*net.OpError at pay.go:pay: refused; Context: pay",
        "App\\Gone at Cart.php:total: no price",
        "UnhandledRejection - not found",
    ]
    assert kinds == sorted(counts(http))


def test_the_page_has_values_source_lines_variables_and_breadcrumbs(http, sent):
    code = {"pre_context": ["def total():"], "context_line": "    return row['vat']", "post_context": [""]}
    clicked = {"timestamp": 1_700_000_000.5, "category": "ui.click", "message": "#pay", "data": {"x": 3}}
    trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    contexts = {"trace": {"trace_id": trace}, "response": {"status_code": 502}}
    circumstances = {"release": "1.5", "environment": "staging", "user": {"id": 7}, "contexts": contexts}
    sent(crash(frame(**code, vars={"row": {"net": 3}}), breadcrumbs=[clicked], **circumstances))

    page = page_of_newest(http)
    occurrence = page["occurrence"]
    values = {"environment": "staging", "release": "1.5", "status": "502", "user": "7", "trace": trace}
    assert {"service": "shop", "host": None, "route": None, "browser": None, **values} == occurrence["values"]
    (call,) = occurrence["stack"]["exceptions"][0]["frames"]
    assert [(22, "def total():"), (23, "    return row['vat']"), (24, "")] == [
        tuple(line.values()) for line in call["source"]
    ]
    assert [{"name": "row", "value": '{"net": 3}'}] == call["variables"]
    assert [] == occurrence["shortened"]
    assert ">   23      return row['vat']" in page["markdown"]
    assert "2023-11-14T22:13:20.500Z ui.click #pay x=3" in page["markdown"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "value",
    [
        "[",
        "7",
        "[" * 5_000,
        json.dumps([{"type": "\ud800", "timestamp": 1e300, "stacktrace": {"frames": [{"lineno": 10**40}]}}]),
    ],
    ids=["torn", "number", "deep", "extreme"],
)
def test_the_page_opens_whatever_a_writer_has_stored_in_the_fields_of_an_event(http, value):
    fields = {"sentry.fingerprint": "a", "sentry.exception": value, "sentry.breadcrumbs": value, "level": "error"}
    assert 201 == http.simulate_post("/v1/messages", json={"msg": "failed", "fields": fields}).status_code
    assert 1 == page_of_newest(http)["messages"]


TRACE_ID = "ab" * 16
KIND = "KeyError at cart.py:total"


def traced(exception, at_s, message="cannot pay", **members):
    """An event of Python's SDK with a trace id."""
    circumstances = {"timestamp": at_s, "contexts": {"trace": {"trace_id": TRACE_ID}}, **members}
    return event(message, exception={"values": [exception]}, **circumstances)


def missing_key(key="vat", **members):
    return raised("KeyError", repr(key), ("/app/cart.py", "total", OWN), **members)


def error_log(at_s, text="cannot pay", **members):
    return logs(text, **{"level": "error", "timestamp": at_s, "trace_id": TRACE_ID, **members})


def test_the_sdks_log_of_an_exception_has_the_kind_of_its_event(http, sent):
    at_s = time.time() - 60
    request = {"url": "https://shop.example/cart/7"}
    crash_of_view = traced(missing_key(mechanism={"type": "django"}), at_s, None, request=request)

    sent(traced(missing_key(), at_s), crash_of_view)
    sent(error_log(at_s - 0.01), error_log(at_s + 0.01, "Internal Server Error: /cart/7"))

    assert {KIND: 4} == counts(http)


def test_flasks_log_of_a_crash_has_the_kind_of_its_event(http, sent):
    at_s = time.time() - 60
    request = {"url": "https://shop.example/cart/7", "method": "GET"}

    sent(traced(missing_key(mechanism={"type": "flask"}), at_s, None, request=request))
    sent(error_log(at_s, "Exception on /cart/7 [GET]"))

    assert {KIND: 2} == counts(http)


@pytest.mark.parametrize(
    ("delay_s", "members"),
    [(30, {}), (0, {"trace_id": "cd" * 16}), (0, {"body": "cannot ship"}), (0, {"level": "info"})],
)
def test_another_log_gets_no_stack_trace(http, sent, delay_s, members):
    at_s = time.time() - 60

    sent(traced(missing_key(), at_s), error_log(at_s + delay_s, **members))

    assert {"shop": 1} == counts(http, "@service", "exception.stacktrace=*")


def test_a_log_gets_no_stack_trace_if_its_event_is_in_doubt_or_of_another_key(http, sent):
    at_s = time.time() - 60

    sent(traced(missing_key(), at_s))
    send(http, add_dsn(http, "other"), error_log(at_s))
    sent(traced(missing_key("price"), at_s), error_log(at_s))

    assert {"shop": 2} == counts(http, "@service", "exception.stacktrace=*")


@pytest.mark.parametrize(("delay_s", "shows_event"), [(1, True), (121, False)])
def test_the_page_opens_with_the_event_of_an_exception_that_was_logged_a_moment_later(http, sent, delay_s, shows_event):
    at_s = time.time() - 180
    trace = "Traceback (most recent call last):\n  File \"/app/cart.py\", line 7, in total\nKeyError: 'vat'"
    sent(traced(missing_key(), at_s))
    line = {"msg": trace, "time": at_s + delay_s, "level": "error", "service": "shop"}
    http.simulate_post("/v1/ingest", body=json.dumps(line), headers={"Content-Type": "application/x-ndjson"})

    occurrence = http.simulate_get("/v1/error", params={"kind": KIND}).json["occurrence"]

    assert shows_event == ("sentry.event_id" in occurrence["message"]["fields"])
    assert occurrence["newer"] is None
    assert shows_event == (occurrence["older"] is None)
    assert shows_event != bool(occurrence["older"])
    assert occurrence["is_newest"]
    event_id = occurrence["older"] or occurrence["message"]["id"]
    assert shows_event == http.simulate_get("/v1/error", params={"at": event_id}).json["occurrence"]["is_newest"]
