"""The root causes of stack traces."""

import json
import time

import pytest

from common.query.error_tracking.root_cause_exception import CAUSE_CHARACTERS, root_cause
from tests.support.exceptions import EXCEPTIONS, node, python

PYTHON = """Request failed
Traceback (most recent call last):
  File "db.py", line 3, in connect
    sock.connect(address)
ConnectionRefusedError: [Errno 111] refused

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "app.py", line 9, in get
RuntimeError: no database"""
JAVA = """Charge failed
java.lang.IllegalStateException: no
\tat a.B.c(B.java:1)
Caused by: a.DaoException: query
\tat a.B.d(B.java:2)
Caused by: java.io.IOException: Broken pipe
\tat a.B.e(B.java:3)
\tSuppressed: a.CloseException
\tCaused by: a.Other"""


def cause_of(text, fields):
    cause = root_cause(text, fields)
    return cause.printed if cause else ""


@pytest.mark.parametrize(
    ("text", "fields", "expected"),
    [
        (PYTHON, {}, "ConnectionRefusedError: [Errno 111] refused"),
        (JAVA, {}, "java.io.IOException: Broken pipe"),
        (json.dumps({"log": JAVA}), {}, "java.io.IOException: Broken pipe"),
        ("failed", {"stack_trace": JAVA}, "java.io.IOException: Broken pipe"),
        ("failed\nTypeError: x is undefined\n    at f (a.js:1:2)", {}, "TypeError: x is undefined"),
        ("Error: a\n    at f (a.js:1:2) {\n  [cause]: Error: b\n      at g (b.js:1:2)\n}", {}, "Error: b"),
        ("A.Error: a ---> B.Error: b ---> C.Error: c\n   at D.E()", {}, "C.Error: c"),
        ("panic: nil map\n\ngoroutine 1 [running]:\nmain.f()", {}, "panic: nil map"),
        ("http: panic serving 10.0.0.1:80: nil map\ngoroutine 1 [running]:", {}, "nil map"),
        ("failed\na.SqlException: duplicate\n  Detail: id=1\n\tat a.B.c(B.java:1)", {}, "a.SqlException: duplicate"),
        (
            "failed",
            {"err.stack": "Error: a\n    at f (a.js:1:2)\ncaused by: Error: b\n    at g (b.js:1:2)"},
            "Error: b",
        ),
        pytest.param('  File "\n' * 7_000, {}, "", id="truncated"),
        ("two\nlines", {"stack": 3}, ""),
    ],
)
def test_the_cause_is_the_error_from_which_the_others_followed(text, fields, expected):
    assert expected == cause_of(text, fields)


def test_the_text_precedes_the_fields_and_a_cause_is_short_and_without_colours():
    assert cause_of(PYTHON, {}) == cause_of(PYTHON, {"stack": JAVA})
    assert "no disk" == cause_of("failed\n\x1b[31mno disk\x1b[0m\n    at f (a.js:1:2)", {})
    assert CAUSE_CHARACTERS == len(cause_of(f"panic: {'x' * 1_000}\n", {}))


@pytest.mark.parametrize(("text", "fields", "kind"), EXCEPTIONS)
def test_the_kind_has_the_type_the_frame_of_the_application_and_no_value(text, fields, kind):
    cause = root_cause(text, fields)

    assert kind == (cause and cause.kind)


@pytest.mark.parametrize(
    "texts",
    [
        [python("KeyError: 'total'", path=f"/srv/{folder}/views.py") for folder in ("shop-1.2", "20261124", "blue")],
        [python(f"KeyError: '{user}'", source="return users[name]") for user in ("ann", "bob")],
        [python(f"ValueError: no results for {text}") for text in ("red shoes", "what is not art?")],
        [python(f"shop.Banned: {user} is not welcome") for user in ("ann", "Bob O'Neil")],
        [python(f"shop.NoUser: {user}") for user in ("ann", "bob")],
        [node(f"SyntaxError: Unexpected {what}") for what in ("token '<'", "end of JSON input")],
        [
            node("Error: no", path=f"/app/main.{digest}.js")
            for digest in ("3f2a1b9c", "BxK9aQ2z", "TUJNITAP", "b_x-aQpz")
        ],
        [node(f"TypeError: {name}.pay is not a function", name, "/app/shop.min.js") for name in ("t", "Xe")],
        [node("Error: no", path=f"/app/.next/server/chunks/{name}.js") for name in ("12", "873-4f3a9c01")],
        [f'a.NoError: Cannot invoke "Pay${number}.f()"\n\tat a.Pay.run(Pay.java:3)' for number in (1, 2)],
        [node("Error: no", path=f"/srv/releases/{name}/index.js") for name in ("alder", "birch")],
        [f"a.NoError: no\n\tat a.Pay.run$lambda${number}(Pay.kt:3)" for number in (1, 2)],
        [f"a.NoError: no\n\tat a.Pay.lambda$run${number}(Pay.java:{number})" for number in (1, 2)],
    ],
)
def test_other_values_and_another_release_give_the_same_kind(texts):
    assert 1 == len({root_cause(text, {}).kind for text in texts})


CODES = {
    "Error: connect ECONNREFUSED 192.0.2.7:443": "ECONNREFUSED",
    "AxiosError: Request failed with status code 401": "401",
    "httpx.HTTPStatusError: Client error '404 Not Found' for url 'https://a.example/500'": "404",
    "requests.exceptions.HTTPError: 503 Server Error: Service Unavailable for url: http://a:80/": "503",
    "urllib.error.HTTPError: HTTP Error 403: Forbidden": "403",
    "a.HttpClientErrorException$NotFound: 404 : [no body]": "404",
    "java.io.IOException: Server returned HTTP response code: 502 for URL: http://a": "502",
    "ClientException: Client error: `GET http://a/7` resulted in a `429 Too Many Requests` response:": "429",
    "HttpRequestException: Response status code does not indicate success: 401 (Unauthorized).": "401",
    "Faraday::ServerError: the server responded with status 500": "500",
    "ConnectionRefusedError: [Errno 111] Connection refused": "111",
    "TypeError [ERR_INVALID_URL]: Invalid URL": "ERR_INVALID_URL",
    "PDOException: SQLSTATE[42S02]: Base table or view not found": "42S02",
    "java.sql.SQLException: ORA-00942: table or view does not exist": "ORA-00942",
    "Error: 14 UNAVAILABLE: No connection established": "UNAVAILABLE",
    "Error: order 404 not found": "",
    "Error: invalid order status: 7": "",
    "Error: no such order: 404": "",
    "Error: unknown currency EUR": "",
    "Error: cannot reach http://bank:443 for 'ENOENT'": "",
}


def test_the_code_is_a_status_or_an_error_code_and_never_a_value():
    assert {line: root_cause(node(line), {}).code for line in CODES} == CODES


def test_a_code_may_be_a_property_or_a_field_of_the_exception():
    trace = "Error: no\n    at pay (/app/pay.js:1:2)"

    assert "P2002" == root_cause(trace + " {\n  code: 'P2002',\n  body: {\n    code: 7\n  }\n}", {}).code
    assert "402" == root_cause(trace, {"err.code": "ERR_BAD_REQUEST", "err.response.status": 402}).code
    assert "" == root_cause(trace, {"code": "SUMMER_SALE", "status": 500}).code


@pytest.mark.slow
@pytest.mark.parametrize(
    "piece", ["a", "a.", "A: ", " '", "(", " at a", "a:1:in '", "---> ", "A (", " in ", " -- ", "Ab", "Ab: ", "-A"]
)
def test_a_long_text_is_read_in_a_short_time(piece):
    line = piece * (600 // len(piece))
    began_s = time.process_time()

    root_cause(f' File ".go:.php:in ** ( panicked at \n{line}\n   at {line}\n' * 50, {"error": line * 100})

    assert time.process_time() - began_s < 1
