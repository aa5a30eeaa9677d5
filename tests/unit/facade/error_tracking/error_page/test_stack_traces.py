"""A stack trace becomes data: exceptions with the root cause first, frames with the innermost first, and no text lost.

A frame is written as `path:line function` here, with a `*` before those of the application.
"""

import json
import time

import pytest

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.query.error_tracking.root_cause_exception import root_cause
from facade.error_tracking.error_page.stack_traces import parse_printed_traces
from facade.error_tracking.error_page.stack_traces.find_stack_trace import stack_of
from tests.support.exceptions import EXCEPTIONS

PYTHON = """failed
Traceback (most recent call last):
  File "/app/cart.py", line 3, in load
    json.loads("{")
  File "/usr/lib/python3.11/json/decoder.py", line 353, in raw_decode
    obj, end = self.scan_once(s, idx)
               ^^^^^^^^^^^^^^^^^^^^^^
json.decoder.JSONDecodeError: Expecting value

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/cart.py", line 4, in load
RuntimeError: two
lines
Stack (most recent call last):
  File "/app/main.py", line 11, in <module>"""
PYTHON_GROUP = """  + Exception Group Traceback (most recent call last):
  |   File "/app/a.py", line 7, in g
  | ExceptionGroup: many (2 sub-exceptions)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "/app/a.py", line 4, in f
    | KeyError: 1
    +---------------- 2 ----------------
    | ValueError: bare
    +------------------------------------"""
PYTHON_UNRAISED = """failed
OSError: never raised

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/a.py", line 8, in h
TypeError: x"""
JAVA = """Exception in thread "main" java.lang.RuntimeException: outer
second
\tat shop.Pay.run(Pay.java:12) ~[shop.jar:1.2]
Caused by: java.lang.NumberFormatException: bad
\tat java.base/java.lang.Integer.parseInt(Integer.java:668)
\tat shop.Cart.size(Unknown Source)
\t... 1 more
\tSuppressed: java.io.IOException: close
\t\tat shop.Cart.close(Cart.java:9)
\tCaused by: java.lang.Error: deep
\t\t... 3 more"""
LOGBACK_ROOT_FIRST = """java.io.IOException: locked
\tat shop.Db.open(Db.java:1)
Wrapped by: shop.FailedException: no
\tat shop.Pay.run(Pay.java:2)"""
NODE = """failed Error: outer
    at pay (/app/cart.js:1:49)
    ... 5 lines matching cause stack trace ...
    at node:internal/main/run_main_module:28:49 {
  code: 'X',
  [cause]: SyntaxError: bad
      at JSON.parse (<anonymous>)
      at async Router.handle (/app/node_modules/express/router.js:7:3)
      at file:///app/cart.js:2:5
}"""
NODE_AGGREGATE = """AggregateError: all failed
    at connect (/app/db.js:4:15) {
  [errors]: [
    TypeError: a
        at open (/app/db.js:5:35)
  ]
}"""
DOTNET = """      System.InvalidOperationException: cannot pay
       ---> System.FormatException: bad date
         at System.DateTime.Parse(String s)
         at Shop.Cart.Pay(Int32 id) in C:\\src\\Cart.cs:line 9
         --- End of inner exception stack trace ---
         at Shop.Api.Post() in /src/Api.cs:line 2"""
GO = """panic: nil map [recovered]
\tpanic: second

goroutine 1 [running]:
main.guard.func1()
\t/src/main.go:12 +0x2b
panic({0x71?, 0xa3?})
\t/usr/local/go/src/runtime/panic.go:860 +0x13a
main.(*Cart).Pay(...)
\t/src/cart.go:3

goroutine 7 [select]:
main.wait()
\t/src/main.go:30"""
RUBY = """cart.rb:6:in `rescue in pay': cannot pay (RuntimeError)
second line
\tfrom /var/lib/gems/rack/a.rb:9:in `call'
cart.rb:4:in `/': divided by 0 (ZeroDivisionError)
\tfrom cart.rb:4:in `pay'"""
RAILS = """Shop::Failed (no)
Caused by: KeyError (no vat)

Information for: Shop::Failed (no):

app/models/pay.rb:3:in `run'

Information for cause: KeyError (no vat):

app/models/cart.rb:7:in `total'"""
PHP = """PHP Fatal error:  Uncaught PDOException: gone in /srv/vendor/Db.php:9
Stack trace:
#0 /srv/Cart.php(5): Db->get('a')
#1 {main}

Next RuntimeException: cannot pay in /srv/Cart.php:7
Stack trace:
#0 {main}
  thrown in /srv/Cart.php on line 7"""
LARAVEL = r"""production.ERROR: no {"exception":"[object] (RuntimeException(code: 0): no at /srv/Pay.php:7)
[stacktrace]
#0 /srv/vendor/R.php(5): App\\Pay->run()
#1 {main}

[previous exception] [object] (PDOException(code: 2002): refused at /srv/Db.php:70)
[stacktrace]
#0 {main}
"}"""
RUST = """thread 'main' panicked at src/main.rs:4:9:
no price
stack backtrace:
   0: core::panicking::panic_fmt
             at /rustc/598/library/core/src/panicking.rs:80:14
   1: shop::total
             at ./src/main.rs:4:9
note: Some details are omitted"""
ANYHOW = """Error: cannot pay

Caused by:
    0: cannot read
    1: no file

Stack backtrace:
   0: shop::load
             at ./src/main.rs:4:5"""
ELIXIR = """** (exit) exited in: GenServer.call(A, :x, 5000)
    ** (ArithmeticError) bad argument
        :erlang./(1, 0)
        (shop 0.1.0) lib/a.ex:3: A.divide/1
    (elixir 1.14.0) lib/gen_server.ex:1038: GenServer.call/3
Last message: :x
    (stdlib 4.2) gen.erl:256: :gen.do_call/4"""

# For each exception: its type, its message and its frames
PRINTED = {
    PYTHON: [
        (
            *("json.decoder.JSONDecodeError", "Expecting value"),
            *("/usr/lib/python3.11/json/decoder.py:353 raw_decode", "*/app/cart.py:3 load"),
        ),
        ("RuntimeError", "two\nlines", "*/app/cart.py:4 load"),
    ],
    PYTHON_GROUP: [
        ("KeyError", "1", "*/app/a.py:4 f"),
        ("ValueError", "bare"),
        ("ExceptionGroup", "many (2 sub-exceptions)", "*/app/a.py:7 g"),
    ],
    PYTHON_UNRAISED: [("OSError", "never raised"), ("TypeError", "x", "*/app/a.py:8 h")],
    JAVA: [
        (
            "java.lang.NumberFormatException",
            "bad",
            "Integer.java:668 java.lang.Integer.parseInt",
            "*shop.Cart.size",
            "",
        ),
        ("java.lang.RuntimeException", "outer\nsecond", "*Pay.java:12 shop.Pay.run"),
    ],
    LOGBACK_ROOT_FIRST: [
        ("java.io.IOException", "locked", "*Db.java:1 shop.Db.open"),
        ("shop.FailedException", "no", "*Pay.java:2 shop.Pay.run"),
    ],
    NODE: [
        (
            *("SyntaxError", "bad", "<anonymous> JSON.parse"),
            *("/app/node_modules/express/router.js:7 Router.handle", "*file:///app/cart.js:2"),
        ),
        ("Error", "outer", "*/app/cart.js:1 pay", "", "node:internal/main/run_main_module:28"),
    ],
    NODE_AGGREGATE: [
        ("TypeError", "a", "*/app/db.js:5 open"),
        ("AggregateError", "all failed", "*/app/db.js:4 connect"),
    ],
    DOTNET: [
        ("System.FormatException", "bad date", "System.DateTime.Parse", "*C:\\src\\Cart.cs:9 Shop.Cart.Pay"),
        ("System.InvalidOperationException", "cannot pay", "*/src/Api.cs:2 Shop.Api.Post"),
    ],
    GO: [
        (
            *("panic", "nil map [recovered]", "/src/main.go:12 main.guard.func1"),
            *("/usr/local/go/src/runtime/panic.go:860 panic", "*/src/cart.go:3 main.(*Cart).Pay"),
        ),
        ("panic", "second"),
    ],
    "refused\nmain.open\n\t/src/db.go:4\ncannot pay\nmain.main\n\t/src/main.go:10": [
        ("", "refused", "*/src/db.go:4 main.open"),
        ("", "cannot pay", "*/src/main.go:10 main.main"),
    ],
    RUBY: [
        ("ZeroDivisionError", "divided by 0", "cart.rb:4 /", "*cart.rb:4 pay"),
        ("RuntimeError", "cannot pay\nsecond line", "*cart.rb:6 rescue in pay", "/var/lib/gems/rack/a.rb:9 call"),
    ],
    RAILS: [("KeyError", "no vat", "*app/models/cart.rb:7 total"), ("Shop::Failed", "no", "*app/models/pay.rb:3 run")],
    PHP: [
        ("PDOException", "gone", "/srv/vendor/Db.php:9 Db->get", "*/srv/Cart.php:5 {main}"),
        ("RuntimeException", "cannot pay", "*/srv/Cart.php:7 {main}"),
    ],
    LARAVEL: [
        ("PDOException", "refused", "*/srv/Db.php:70 {main}"),
        ("RuntimeException", "no", "*/srv/Pay.php:7 App\\Pay->run", "/srv/vendor/R.php:5 {main}"),
    ],
    RUST: [
        (
            *("panic", "no price", "/rustc/598/library/core/src/panicking.rs:80 core::panicking::panic_fmt"),
            "*./src/main.rs:4 shop::total",
        )
    ],
    "thread 'main' panicked at src/pay.rs:2:38:\nno price\nnote: run with": [("panic", "no price", "*src/pay.rs:2")],
    ANYHOW: [("Error", "no file", "*./src/main.rs:4 shop::load"), ("Error", "cannot read"), ("Error", "cannot pay")],
    ELIXIR: [
        (
            *("ArithmeticError", "bad argument", ":erlang./"),
            *("*lib/a.ex:3 A.divide/1", "lib/gen_server.ex:1038 GenServer.call/3"),
        ),
        ("exit", "exited in: GenServer.call(A, :x, 5000)"),
    ],
}
EXAMPLES = [example.text for language in LANGUAGES.values() for example in language.examples]


def brief(stack):
    def place(frame):
        file = frame.path if frame.line is None else f"{frame.path}:{frame.line}"
        return ("*" if frame.in_app else "") + " ".join(filter(None, (file, frame.function)))

    return [(exception.type, exception.message, *map(place, exception.frames)) for exception in stack.exceptions]


def kept_text(stack):
    return "\n".join(part.text for exception in stack.exceptions for part in (exception, *exception.frames))


@pytest.mark.parametrize("text", PRINTED, ids=range(len(PRINTED)))
def test_a_printed_trace_has_its_causes_and_frames_in_order(text):
    assert PRINTED[text] == brief(stack_of(text, {}))


def test_the_traces_above_cover_every_layout():
    assert parse_printed_traces.LAYOUTS.keys() == {stack_of(text, {}).language for text in PRINTED}


def test_no_line_is_lost_even_among_foreign_ones():
    for text in [*PRINTED, *EXAMPLES]:
        lines = text.split("\n")
        for index in range(len(lines) + 1):
            changed = [*lines[:index], "¿ a line of another thread", *lines[index:]]
            stack = stack_of("\n".join(changed), {})
            if stack and any(exception.frames for exception in stack.exceptions):
                assert [] == [line for line in changed if line.strip() not in kept_text(stack)]


def test_the_exception_of_a_kind_is_in_the_trace():
    for text, fields in [*((text, {}) for text in EXAMPLES), *((text, fields) for text, fields, _ in EXCEPTIONS)]:
        if cause := root_cause(text, fields):
            exceptions = stack_of(text, fields).exceptions

            assert any(each.type == cause.type and each.message.startswith(cause.message) for each in exceptions), text
            assert bool(cause.frame) == any(each.frames for each in exceptions), text


def test_a_frame_keeps_its_source_line():
    assert (
        '  File "/app/cart.py", line 3, in load\n    json.loads("{")'
        == stack_of(PYTHON, {}).exceptions[0].frames[1].text
    )


@pytest.mark.parametrize(
    ("fields", "field", "expected"),
    [
        pytest.param(
            {"exception.type": "RuntimeError", "exception.stacktrace": PYTHON},
            "exception.stacktrace",
            PRINTED[PYTHON],
            id="OpenTelemetry",
        ),
        pytest.param(
            {
                "err.type": "Error",
                "err.stack": "Error: a\n    at f (/a.js:1:2)\ncaused by: TypeError: b\n    at /b.js:3:4",
            },
            "err.stack",
            [("TypeError", "b", "*/b.js:3"), ("Error", "a", "*/a.js:1 f")],
            id="pino",
        ),
        pytest.param(
            {"err.stack": "Error: a\n    at f (/a.js:1:2)", "err.cause.stack": "TypeError: b\n    at /b.js:3:4"},
            "err.stack",
            [("TypeError", "b", "*/b.js:3"), ("Error", "a", "*/a.js:1 f")],
            id="pino with a field for each cause",
        ),
        pytest.param(
            {
                "error.type": "KeyError",
                "error.message": "a\nb",
                "error.stack_trace": '  File "/a.py", line 2, in f\n    x\n',
            },
            "error.stack_trace",
            [("KeyError", "a\nb", "*/a.py:2 f")],
            id="ECS",
        ),
        pytest.param(
            {
                "context.exception.class": "App\\Failed",
                "context.exception.message": "no",
                "context.exception.file": "/srv/Pay.php:7",
                "context.exception.trace": json.dumps(["/srv/vendor/R.php:5"]),
                "context.exception.previous.class": "PDOException",
                "context.exception.previous.message": "gone",
                "context.exception.previous.file": "/srv/Db.php:9",
            },
            "context.exception.trace",
            [
                ("PDOException", "gone", "*/srv/Db.php:9"),
                ("App\\Failed", "no", "*/srv/Pay.php:7", "/srv/vendor/R.php:5"),
            ],
            id="Monolog",
        ),
        pytest.param(
            {
                "caller.file": "/srv/Log.php:10",
                "context.exception.class": "RuntimeException",
                "context.exception.message": "no",
                "context.exception.file": "/srv/Pay.php:42",
            },
            "context.exception.class",
            [("RuntimeException", "no", "*/srv/Pay.php:42")],
            id="Monolog with the place of the logging call",
        ),
        pytest.param(
            {"error": "refused", "stacktrace": "main.pay\n\t/src/pay.go:4"},
            "stacktrace",
            [("", "refused", "*/src/pay.go:4 main.pay")],
            id="zap",
        ),
        pytest.param(
            {
                "exception": json.dumps(
                    [{"exc_type": "Gone", "frames": [{"filename": "/a.py", "lineno": 3, "name": "f"}]}]
                )
            },
            "exception",
            [("Gone", "", "*/a.py:3 f")],
            id="structlog",
        ),
    ],
)
def test_a_trace_is_read_from_fields_or_from_a_line_of_json(fields, field, expected):
    stack = stack_of("request failed", fields)

    assert expected == brief(stack)
    assert field == stack.field
    assert expected == brief(stack_of(json.dumps({"msg": "request failed", **fields}), {}))


def test_escaped_line_breaks_and_those_of_windows_are_read():
    assert PRINTED[NODE] == brief(stack_of(NODE.replace("\n", "#012"), {}))
    assert PRINTED[DOTNET] == brief(stack_of(DOTNET.replace("\n", "\r\n"), {}))


def test_a_trace_of_an_unknown_language_is_kept_as_text():
    text = "attempt to index nil\n\tcart.lua:3: in function 'pay'"
    stack = stack_of("failed", {"exception.type": "LuaError", "exception.stacktrace": text})

    assert [("LuaError", "")] == brief(stack)
    assert text == stack.exceptions[0].text


def test_a_language_without_a_layout_still_has_frames(monkeypatch):
    monkeypatch.delitem(parse_printed_traces.LAYOUTS, "rust")
    stack = stack_of(RUST, {})

    assert "*./src/main.rs shop::total" in brief(stack)[0]
    assert RUST == stack.exceptions[0].text


def test_a_text_without_an_exception_has_no_trace():
    assert stack_of("disk full", {"stack": "blue"}) is None
    assert [("KeyError", "'vat'")] == brief(stack_of("cannot pay: KeyError: 'vat'", {}))


@pytest.mark.parametrize("message", ["two\nlines", "KeyError: two\nlines"])
@pytest.mark.parametrize("field", ["err.message", "err"])
def test_a_message_in_a_field_keeps_all_its_lines(field, message):
    stack = stack_of("failed", {"err.type": "KeyError", field: message})

    assert "two\nlines" == stack.exceptions[0].message


def test_a_long_message_is_not_cut():
    message = "select a; " * 200 + "end"

    assert message == stack_of(f"Error: {message}\n    at f (/a.js:1:2)", {}).exceptions[0].message


@pytest.mark.slow
@pytest.mark.parametrize("filler", ["at ", " ", "(", "a:1", " in a.php", "\n    at x (", "A (", "\n#1 "])
def test_the_time_to_read_a_trace_grows_with_its_length(filler):
    for text in PRINTED:
        first, _, rest = text.partition("\n")
        padding = filler * (12_000 // len(filler))
        began_s = time.process_time()
        stack_of(f"{first}{padding}\n{rest}\n{padding}", {})

        assert time.process_time() - began_s < 2
