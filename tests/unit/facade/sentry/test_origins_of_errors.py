"""A kind says where its error came from, and is the same for an event and its logged copy."""

import json

import pytest

from common.query.error_tracking import classify_record, copy_kinds, exception_dimensions
from common.query.grouping.group_by_dimensions import CALLER, REMOTE_HOST
from facade.sentry.grouping_fields import grouping_of

LIBRARY = "/app/.venv/lib/python3.11/site-packages/httpx/_client.py", "send"
HELPER = "/app/clients.py", "call"
CHARGE = "/app/cart.py", "charge"


def kind_of(text, **fields):
    return classify_record.spelled(classify_record.key_of(text, fields))


def traceback(line, *frames):
    calls = [f'  File "{path}", line 7, in {function}' for path, function in frames]
    return "\n".join(["Traceback (most recent call last):", *calls, line])


def raised(name, value, *frames, **members):
    calls = [
        {"abs_path": path, "function": function, "lineno": 7, "colno": 1, "in_app": "site-packages" not in path}
        for path, function in frames
    ]
    return {"type": name, "value": value, "stacktrace": {"frames": calls}, **members}


def event(platform, *exceptions, fingerprint=()):
    fields = {"sentry.platform": platform, "exception.message": exceptions[-1]["value"]}
    grouping = grouping_of("failed", "error", fields, list(exceptions), fingerprint)
    return fields | grouping.fields | {"exception.stacktrace": grouping.stacktrace}


def is_copy(text, event_fields, **fields):
    quote = classify_record.quote_in(classify_record.key_of("failed", event_fields))
    return copy_kinds.fits(kind_of(text, **fields), quote)


def test_a_failed_call_is_known_by_its_caller_and_host():
    message = "timed out for https://pay.example/v1/7"
    kind = "ReadTimeout at clients.py:call: timed out; Caller: cart.py:charge; Host: pay.example"

    assert kind_of(traceback(f"ReadTimeout: {message}", CHARGE, HELPER, LIBRARY)) == kind
    assert kind_of("failed", **event("python", raised("ReadTimeout", message, CHARGE, HELPER, LIBRARY))) == kind


def test_a_function_that_fails_by_itself_has_one_kind_for_all_callers():
    texts = [traceback("ZeroDivisionError", ("/app/cart.py", caller), HELPER) for caller in ("pay", "quote")]

    assert {kind_of(text) for text in texts} == {"ZeroDivisionError at clients.py:call"}
    assert [exception_dimensions.part_of(CALLER, text, {}) for text in texts] == ["cart.py:pay", "cart.py:quote"]


def java_trace(line, *functions):
    return "\n".join([line, *(f"\tat {function}(Shop.java:7)" for function in functions)])


def test_a_wrong_value_for_the_standard_library_is_one_bug_for_all_callers():
    helper = "java.math.BigDecimal.divide", "com.acme.Money.net"
    in_java = {kind_of(java_trace("java.lang.ArithmeticException", *helper, f"com.acme.Shop.{name}")) for name in "ab"}
    enum = "/usr/lib/python3.11/enum.py", "__new__"
    in_python = {kind_of(traceback("ValueError", ("/app/cart.py", name), HELPER, enum)) for name in "ab"}

    assert in_java == {"java.lang.ArithmeticException at Shop.java:net"}
    assert in_python == {"ValueError at clients.py:call"}


def test_a_caller_may_have_the_name_of_its_helper():
    text = java_trace("java.io.IOException", "java.io.File.open", "com.acme.Db.save", "com.acme.Shop.save")

    assert kind_of(text) == "java.io.IOException at Shop.java:save; Caller: Shop.java:save"


def test_a_monitoring_agent_is_not_the_application():
    trace = (
        "java.net.ConnectException: Connection refused\n"
        "\tat io.sentry.spring.tracing.Interceptor.intercept(Interceptor.java:70)\n"
        "\tat shop.Gateway.get(Gateway.java:12)\n"
        "\tat shop.Cart.pay(Cart.java:30)"
    )
    assert exception_dimensions.part_of(CALLER, trace, {}) == "Cart.java:pay"


def test_an_event_keeps_its_caller_however_deep_the_library_is():
    frames = [LIBRARY] * 10 + [CHARGE, HELPER] + [LIBRARY] * 80

    assert kind_of("failed", **event("python", raised("OSError", "", *frames))).endswith("; Caller: cart.py:charge")


def test_a_middleware_is_not_a_caller():
    assert kind_of(traceback("OSError", CHARGE, *[LIBRARY] * 12, HELPER, LIBRARY)) == "OSError at clients.py:call"


@pytest.mark.parametrize(
    ("line", "host"),
    [
        ("ConnectionError: HTTPSConnectionPool(host='api.stripe.com', port=443): Max retries", "api.stripe.com"),
        ("OSError: connect ECONNREFUSED 10.0.3.7:5432", "<#>"),
        ("OSError: getaddrinfo ENOTFOUND tax.default.svc.cluster.local", "tax.default.svc.cluster.local"),
        ("ReadTimeout: https://ann:secret@tenant-42.crm.example/a", "tenant-<#>.crm.example"),
        ("ReadTimeout: https://acme.api.crm.example/a", "*.api.crm.example"),
        ("ReadTimeout: https://acme.myshopify.com/a", "*.myshopify.com"),
        ("TimeoutError: connection timed out (Background on this error at: https://sqlalche.me/e/21/3o7r)", None),
        ("ValueError: invalid literal for int(): 'https://ann.example'", None),
    ],
)
def test_remote_hosts_have_no_addresses_or_tenants(line, host):
    assert exception_dimensions.part_of(REMOTE_HOST, traceback(line, HELPER, LIBRARY), {}) == host


def test_go_errors_are_known_by_their_wrapping():
    def kind(context):
        cause = {"type": "*errors.errorString", "value": "sql: no rows"}
        wrapper = raised("*fmt.wrapError", f"{context}: sql: no rows", ("/src/main.go", "main.handle"))
        return kind_of("failed", **event("go", cause, wrapper))

    assert kind("load invoice 7") == kind("load invoice 58") != kind("load plan 7")
    assert kind("order: notify Ann") == kind("order: notify Mary O'Neill")
    assert kind("order: charge card") != kind("order: charge wallet")
    assert kind('reserve "Blue Hoodie"') == kind('reserve "socks"') == kind('reserve "Tea (Large)"')
    assert kind("call GetUser") != kind("call GetPlan")


def test_a_logged_go_error_is_known_by_its_host():
    kind = kind_of("request failed", err='Get "http://tax.internal/7": EOF')

    assert kind == "request failed: get <#>: eof; Host: tax.internal"


@pytest.mark.parametrize(
    "frame",
    [
        ("lib/sqlalchemy/engine/_result_cy.py", "sqlalchemy.engine._result_cy.BaseResultInternal._only_one_row"),
        ("/app/<sqlalchemy generated warned() wrapper for sqlalchemy.orm.session.Session._flush>", "_flush"),
    ],
)
def test_generated_code_is_not_the_application(frame):
    assert kind_of(traceback("LookupError", HELPER, frame)) == "LookupError at clients.py:call"
    assert kind_of("failed", **event("python", raised("LookupError", "", HELPER, frame))) == kind_of(
        traceback("LookupError", HELPER, frame)
    )


@pytest.mark.parametrize("generated", [("/app/<generated wrapper>", "flush"), ("orm/row.py", "orm.row.Row.get")])
def test_generated_code_is_not_the_application_in_a_trace_that_is_too_long_to_keep(generated):
    frames = [*[LIBRARY] * 30, CHARGE, HELPER, LIBRARY, generated, *[LIBRARY] * 80]

    kind = kind_of("failed", **event("python", raised("OSError", "", *frames)))

    assert kind == "OSError at clients.py:call; Caller: cart.py:charge"


def test_a_list_of_problems_from_node_js_is_known_by_its_name_and_its_first_problem():
    def message(field):
        return json.dumps([{"code": "invalid_type", "path": ["items", 3, field], "message": "Required"}], indent=2)

    def logged(field):
        return kind_of(f"Error [ZodError]: {message(field)}\n    at check (/app/form.js:3:9)")

    frames = ("/app/form.js", "check"), ("/app/.next/server/chunks/node_modules_zod_d1e61c8a.js", "parse")

    assert logged("price") == "ZodError at form.js:check; Cause: items.price required"
    assert logged("price") != logged("title")
    assert kind_of("failed", **event("node", raised("ZodError", message("price"), *frames))) == logged("price")


@pytest.mark.parametrize(
    ("path", "folder"),
    [
        ("/app/src/app/api/pears/%5Bid%5D/route.ts", "api/pears/[id]"),
        ("app/pear-list/page.tsx", "pear-list"),
        ("app/pears/actions.ts", "pears"),
        ("src/routes/pears/+page.server.ts", "pears"),
    ],
)
def test_a_route_file_is_known_by_its_folder(path, folder):
    assert kind_of(f"TypeError: oops\n    at load ({path}:3:9)").endswith(f"; Folder: {folder}")


def test_a_heading_is_known_by_the_cause_below_it():
    def message(field, value):
        return f"1 validation error for Order\n{field}\n  Field required [type=missing, input_value={value}]"

    def kind(field, value):
        return kind_of(traceback(f"ValidationError: {message(field, value)}", HELPER))

    assert kind("price", "ann") == kind("price", "bob") != kind("email", "ann")
    assert kind_of("failed", **event("python", raised("ValidationError", message("price", "x"), HELPER))) == kind(
        "price", "ann"
    )
    assert kind_of("sync failed:\n  disk 2 is full") == "sync failed:; Cause: disk <#> is full"


def test_a_copy_fits_an_event_with_a_fingerprint():
    sent = event("python", raised("OSError", "", CHARGE, HELPER, LIBRARY), fingerprint=["bank"])

    assert is_copy(traceback("OSError", CHARGE, HELPER, LIBRARY), sent)
    assert is_copy(traceback("OSError", HELPER, LIBRARY), sent)
    assert not is_copy(traceback("OSError", ("/app/cart.py", "quote"), HELPER, LIBRARY), sent)


def test_a_copy_from_next_js_needs_no_function():
    sent = event("node", raised("TypeError", "oops", ("app/api/quote/route.js", "shippingZone")))

    assert is_copy("TypeError: oops\n    at <unknown> (app/api/quote/route.js:2:10)", sent)
    assert not is_copy("TypeError: oops\n    at total (app/api/quote/route.js:9:10)", sent)
    assert not is_copy("TypeError: oops\n    at <unknown> (app/admin/quote/route.js:2:10)", sent)
