"""The root causes of stack traces."""

import json

import pytest

from common.formats.causes import CAUSE_CHARACTERS, cause_of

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
