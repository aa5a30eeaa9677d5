"""The exception and the frame that users see for the traces of each language."""

import pytest

from common.formats.stack_trace_state_machine import Author, Block
from common.query.error_tracking.root_cause_exception import is_companion, root_cause

HANDLING = "\n\nDuring handling of the above exception, another exception occurred:\n\n"
CAUSING = "\n\nThe above exception was the direct cause of the following exception:\n\n"
LIBRARY = "/usr/lib/python3.11/lib.py"
TEMPLATE = "/views/196e092d992a55e5.php"


def go(*functions, head="panic: x"):
    return f"{head}\n\ngoroutine 1 [running]:" + "".join(f"\n{name}()\n\t/src/a.go:1" for name in functions)


def at(head, *frames):
    return "\n    at ".join([head, *frames])


def python(error, *functions, path="a.py"):
    frames = "".join(f'  File "{path}", line 1, in {name}\n' for name in functions)
    return f"Traceback (most recent call last):\n{frames}{error}"


def php(head, *frames):
    return f"{head}\nStack trace:" + "".join(f"\n#{number} {frame}" for number, frame in enumerate(frames))


def rust(path, *frames):
    return f"thread 'main' panicked at {path}:1:2:\nx\nstack backtrace:" + "".join(f"\n   1: {f}" for f in frames)


SUMMARIES = {
    "go": {
        go("shop/api.Routes.func1"): "panic: x at a.go:api.Routes.func1",
        go("main.main.func2.1"): "panic: x at a.go:main.func2.1",
        go("shop/api.init.func2"): "panic: x at a.go:api.init.func2",
        go("shop/api.domain.func2.1"): "panic: x at a.go:api.domain",
        go("main.pay-range1.gowrap2"): "panic: x at a.go:pay",
        go("main.guard", "runtime.gopanic", "main.pay", head="recovered"): "panic at a.go:pay",
        go("main.guard", "panic", "main.pay", head="recovered"): "panic at a.go:pay",
        go("runtime.throw") + go("main.idle", head=""): "panic: x at a.go:runtime.throw",
        go("runtime.throw") + "\ncreated by main.pay in goroutine 1\n\t/src/b.go:1": "panic: x at b.go:pay",
        go("main.pay", head="shop fatal error: x"): "fatal error: x at a.go:pay",
        go("main.pay", head="panic:"): "panic at a.go:pay",
        go("main.pay", head="failed"): "at a.go:pay",
        'failed err="runtime error: index out of range" id=7': "runtime error: index out of range",
        'panic: no "vat" here': 'panic: no "vat" here',
        "do not panic: all is well": None,
        "lua runtime error: attempt to call nil": None,
    },
    "java": {
        at("a.Gone", "a.Pay$1.run(Unknown Source)"): "a.Gone at a.Pay.run",
        at("a.Gone", "a.Pay.$anonfun$run$1(Pay.scala:1)"): "a.Gone at Pay.scala:run",
        at("a.Gone", "a.Pay.run$lambda$1(Pay.kt:1)"): "a.Gone at Pay.kt:run",
        at("a.Gone", "a.Size.valueOf(Size.java:1)", "a.B.c(B.java:1)"): "a.Gone at Size.java:valueOf",
        at("a.Gone", "java.lang.Enum.valueOf(Enum.java:1)"): "a.Gone at Enum.java:valueOf",
        at("a.Gone", "a.B$$SpringCGLIB$$0.c(<generated>)", "a.B.d(B.java:1)"): "a.Gone at B.java:d",
        at("failed with a.Gone: x", "a.B.c(B.java:1)"): "a.Gone: x at B.java:c",
        at("a.Gone: after IOException: x", "a.B.c(B.java:1)"): "a.Gone: after IOException: x at B.java:c",
        at("a.OldError: x\na.NewError: y", "a.B.c(B.java:1)"): "a.NewError: y at B.java:c",
        at("a.Gone", "a.B.c(B.java:1)\na.LaterError: y"): "a.Gone at B.java:c",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: a.Locked"): "a.Locked at B.java:c",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: LockError"): "LockError at B.java:c",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: no disk", "a.B.d(B.java:1)"): "a.Gone at B.java:d",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: ann"): "a.Gone at B.java:c",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: Locked", "a.B.d(B.java:1)"): "Locked at B.java:d",
        at("a.Gone", "a.B.c(B.java:1)\nCaused by: a.Interrupted"): "a.Interrupted at B.java:c",
        at("a.Timeout", "a.B.c(B.java:1)\nCaused by: a.Locked"): "a.Locked at B.java:c",
        at("a.Timeout", "a.B.c(B.java:1)\nCaused by: a.Interrupted\nCaused by: a.Closed"): "a.Timeout at B.java:c",
    },
    "dotnet": {
        at("A.Gone", "A.B.<Pay>b__0(Int32 n) in /B.cs:line 1"): "A.Gone at B.cs:Pay",
        at("A.Gone", "A.B.<Pay>g__Load|0_1()"): "A.Gone at A.B.Load",
        at("A.Gone", "A.B.C() in /B.g.cs:line 1", "A.B.D() in /B.cs:line 1"): "A.Gone at B.cs:D",
        at("A.Many\n ---> (Inner Exception #1) A.Gone: x", "A.B.C()"): "A.Gone: x at A.B.C",
    },
    "node": {
        at("Error", "t (/a.js:1:199)", "pay (/a.js:1:2)"): "Error at a.js:t",
        at("Error", "t (/a.js:1:200)", "pay (/a.js:1:2)", "main (/a.js:1:2)"): "Error at a.js:pay",
        at("Error", "t (/a.js:1:200)", "pay (/b.js:1:2)"): "Error at a.js:<anonymous>",
        at("Error", "t (/a.js:1:2)", "pay (/b.js:1:200)"): "Error at a.js:t",
        at("Error", "t (/a.min.js?v=1:1:2)"): "Error at a.min.js:<anonymous>",
        at("Error", "t (/a.3f2a1b9c.js:1:2)"): "Error at a.js:<anonymous>",
        at("Error", "t (/873.js:1:2)"): "Error at chunk.js:<anonymous>",
        at("Error", "t (/node_modules/dist/a.js:1:200)"): "Error at a.js:t",
        at("Error", "Cart.t [as pay] (/a.js:1:2)"): "Error at a.js:pay",
        at("Error", "Cart.charge [as pay] (/a.js:1:2)"): "Error at a.js:charge",
        at("Error", "async pay$1 (/a.js:1:2)"): "Error at a.js:pay",
        at("Error", "pay (/a.astro:1:2)"): "Error at a.astro:pay",
        at("Error", "/bin/shop:1:2"): "Error at shop:<anonymous>",
        at("Error: ejs:1\n >> 1| a\n\nx", "pay (/a.js:1:2)"): "Error: x at a.js:pay",
        at("Error: /a.pug:1\n > 1| a\n\nx", "pay (/a.js:1:2)"): "Error: x at a.pug",
        at("failed Gone: x", "pay (/a.js:1:2)"): "Gone: x at a.js:pay",
        at("Error: x", "f (/a.js:1:2) {\n  [cause]: URIError: y {"): "URIError: y at a.js:f",
        at("Error: x\nafter OSError: y", "f (/a.js:1:2)"): "Error: x at a.js:f",
        at("  Gone: x", "f (/a.js:1:2)"): "Gone: x at a.js:f",
        at("it began", "08:00:00"): None,
        at("it began", "src/a.swift:1:2"): None,
    },
    "python": {
        python("KeyError", "get") + HANDLING + python("Gone", "get", "load"): "Gone at a.py:load",
        python("KeyError", "get", "find") + HANDLING + python("Gone", "get", "load"): "Gone at a.py:load",
        python("KeyError", "get", "find") + HANDLING + python("Gone", "find", "load"): "KeyError at a.py:find",
        python("KeyError", "get") + HANDLING + python("Gone", "main", "get"): "KeyError at a.py:get",
        python("KeyError", "get") + CAUSING + python("Gone", "get", "load"): "KeyError at a.py:get",
        python("OSError", "get") + HANDLING + python("Gone", "get", "load"): "OSError at a.py:get",
        python("KeyError", "f") + HANDLING + python("A", "f") + CAUSING + python("B", "f", "g"): "KeyError at a.py:f",
        python("OSError", "read", path=LIBRARY) + CAUSING + python("Gone", "main", "get"): "OSError at a.py:get",
        python("trio.Cancelled", "wait") + HANDLING + python("Late", "get"): "Late at a.py:get",
        python("CancelledError", "wait") + CAUSING + python("Late", "run", path=LIBRARY): "Late at a.py:wait",
        python("CancelledError", "f") + CAUSING + python("Late", "g") + CAUSING + python("B", "h"): "Late at a.py:g",
        python("_csv.Error: x", "get"): "_csv.Error: x at a.py:get",
        python("Gone", "<lambda>"): "Gone at a.py:<lambda>",
        python('  File "b.py", line 1, in <lambda>\nGone', "get"): "Gone at b.py:<lambda>",
        python("", "main", "get"): "at a.py:get",
        python("ExceptionGroup: 2\n    | Gone: x\n    | Late: y", "main", "get"): "Gone: x at a.py:get",
        python(at("Gone: x\na.IOException", "a.B.c(B.java:1)"), "get"): "Gone: x at a.py:get",
        python("Gone", "get", path="/shop/__init__.py"): "Gone at shop/__init__.py:get",
        '  File "a.py", line 1\nSyntaxError: x': "SyntaxError: x at a.py:<module>",
        "│ /a.py:1 in get │\nGone: x": "Gone: x at a.py:get",
    },
    "php": {
        php("Gone: x in /a.php:1", "/b.php(2): f()\n\nNext Late: y in /c.php:3"): "Gone: x at a.php:f",
        php("Next Gone: x in /a.php:1", "/b.php(2): f()"): "Gone: x at a.php:f",
        php("Gone: x in /a.php:1", "/b.php(2): {closure}()"): "Gone: x at a.php:{closure}",
        php("Gone: x in /a.php:1", "[internal function]: f()"): "Gone: x at a.php:f",
        php("Gone: x in /a.php:1", "/b.php(2): {closure:/a.php:1}()"): "Gone: x at a.php:{closure}",
        php("Gone: x in /a.php:1", "/b.php(2): {closure:Cart::pay():1}()"): "Gone: x at a.php:pay",
        php("Gone: x in /vendor/a.php:1", "/b.php(2): f()"): "Gone: x at b.php",
        php("Gone: x\nHint: y\nz in /a.php:1", "/b.php(2): f()"): "Gone: x at a.php:f",
        php("failed", "/b.php(2): f()"): "at f",
        f"Gone: (View: /cart/a.blade.php) in {TEMPLATE}:1": "Gone: (View: /cart/a.blade.php) at cart/a.blade.php",
        f'Gone: x in "a.twig" at line 2 in {TEMPLATE}:1': 'Gone: x in "a.twig" at line 2 at a.twig',
        "Gone: x in /196e092d992a55e5_0.file.a.tpl.php:1": "Gone: x at a.tpl",
        r"[object] (Late(code: 0): y at /b.php:1) [object] (A\\Gone(code: 0): x at /a.php:1)": r"A\Gone: x at a.php",
        f"{'y ' * 400}[object] (Gone(code: 0): x at /a.php:1){' y' * 400}": "Gone: x at a.php",
        f"Gone: {'x' * 900} in /a.php:1": f"Gone: {'x' * 294} at a.php",
        "PHP Warning: x in /a.php on line 1": None,
    },
    "ruby": {
        "a.rb:1:in `f': x (Late)\nb.rb:2:in `g': y (Gone)": "Gone: y at b.rb:g",
        "a.rb:1:in `f': x (Timeout::Error)\nb.rb:2:in `g': y (Timeout::ExitException)": "Timeout::Error: x at a.rb:f",
        "a.rb:1:in `f': unhandled exception": "RuntimeError at a.rb:f",
        "a.rb:1:in `block in f': x (Gone)\n\tfrom a.rb:1:in `each'": "Gone: x at a.rb:f",
        "a.rb:1:in `f': x (Gone)\nDone": "Gone: x at a.rb:f",
        "Gone (x):\ncart/a.erb:1:in `_a_erb__12_34'": "Gone: x at cart/a.erb",
        "failed PG::Gone: x\nand more\na.rb:1:in `f'": "PG::Gone: x at a.rb:f",
        "Gone: x\na.rb:1:in `f'\nLaterError: y": "Gone: x at a.rb:f",
    },
    "rust": {
        rust("src/a.rs", "shop::pay::h0123456789abcdef"): "panic: x at a.rs:pay",
        rust("src/a.rs", "shop::pay\n      at src/b.rs:1:2"): "panic: x at b.rs:pay",
        rust("/rustc/1/a.rs", "core::fail", "shop::pay"): "panic: x at shop::pay",
        rust("src/cart/mod.rs", "main"): "panic: x at cart/mod.rs",
        "thread 'main' panicked at a.rs:1:2:\nnote: run with it": "panic at a.rs",
        "panicked at a.rs:1:2: x\ny": "panic: x at a.rs",
        "Error: x\n\nCaused by:\n    0: y\n    1: z\n\nStack backtrace:\n   0: shop::pay": "Error: z at shop::pay",
        "failed\nStack backtrace:\n   0: shop::pay": "at shop::pay",
    },
    "elixir": {
        "** (Gone) x\n    (ecto 3.1) lib/b.ex:1: Ecto.get/1\n    (shop 1.0) lib/a.ex:1: A.f/1": "Gone: x at a.ex:f",
        "** (Gone) x\n    b.erl:1: :b.g/1\nLast message: 1\n    a.ex:1: A.f/1": "Gone: x at b.erl:g",
        '** (Gone) x\n    a.ex:1: A."-f/1-fun-0-"/1\n** (Late) y': "Gone: x at a.ex:f",
        "** (Gone) x\n    a.exs:1: (file)": "Gone: x at a.exs",
        "** (EXIT from #PID<0.1.0>) killed": "exit: killed",
    },
}


@pytest.mark.parametrize("language", SUMMARIES)
def test_the_summary_has_the_root_cause_and_the_frame_of_the_application(language):
    causes = {text: root_cause(text, {}) for text in SUMMARIES[language]}
    assert {text: cause and cause.summary for text, cause in causes.items()} == SUMMARIES[language]


LOGGERS_STACK = go("main.log", head="failed")


@pytest.mark.parametrize(
    ("text", "fields", "summary"),
    [
        (LOGGERS_STACK, {"stack": go("main.pay")}, "panic: x at a.go:pay"),
        (LOGGERS_STACK, {"stack": go("runtime.throw")}, "panic: x at a.go:log"),
        (LOGGERS_STACK, {"error": "x\ny", "attr.error": "z"}, "x at a.go:log"),
        (LOGGERS_STACK, {"error": "x", "panic": "y"}, "y at a.go:log"),
        (LOGGERS_STACK, {"error": "", "b.err": "y", "a.err": "x"}, "x at a.go:log"),
        (LOGGERS_STACK, {"err.class": "Gone", "err.file": "/a.php:1"}, "Gone at a.php"),
        (at("no disk", "f (/a.js:1:2)"), {"error": "x"}, "no disk at a.js:f"),
        (at("no disk", "f (/a.js:1:2)"), {"err.type": "Gone"}, "Gone at a.js:f"),
        ("failed", {"err.type": "Gone", "err.message": "Closed"}, "Gone: Closed"),
        (go("main.pay"), {"err.type": "Gone"}, "panic: x at a.go:pay"),
        ("failed: OSError: y", {"err.type": "Gone", "err.message": "x"}, "Gone: x"),
        ("failed", {"a.a": python("Late", "f"), "a.cause.a": python("Gone", "g")}, "Gone at a.py:g"),
        ('{"msg": "failed", "error": "OSError: x"}', {"error": "OSError: y"}, "OSError: y"),
        ("failed", {"stack": '["Error: x", "  at f (/a.js:1:2)"]'}, "Error: x at a.js:f"),
        ("failed", {"stack": '[{"file": "a.go", "func": "f", "line": 1}]'}, "at a.go:f"),
        (r"failed\r\n  File \"a.py\", line 1, in f\r\nGone: x", {}, "Gone: x at a.py:f"),
        (r"a.Gone: x\n\tat a.B.c(B.java:1)", {}, "a.Gone: x at B.java:c"),
    ],
)
def test_the_text_and_the_fields_complete_each_other(text, fields, summary):
    assert root_cause(text, fields).summary == summary


@pytest.mark.parametrize(
    ("text", "fields", "kind"),
    [
        (LOGGERS_STACK, {"error": "not found"}, ""),
        (go("panic", "main.pay", head="failed"), {"error": "a.PathError: not found"}, "panic at a.go:pay: not found"),
        (at("a.Gone$1", "a.B.c(B.java:1)"), {}, "a.Gone at B.java:c"),
        ("KeyError: 'vat'", {}, "KeyError: vat"),
        (python("KeyError: 'vat'", "f"), {}, "KeyError at a.py:f"),
        ("json.JSONDecodeError: Invalid control character", {}, "json.JSONDecodeError"),
    ],
)
def test_a_kind_has_only_what_all_occurrences_share(text, fields, kind):
    assert root_cause(text, fields).kind == kind


def test_the_code_in_the_line_precedes_a_property_which_precedes_a_field():
    frame = "f (/a.js:1:2) {\n  code: 'EBUSY'\n}"
    assert root_cause(at("Error: write EPIPE", frame), {"err.code": "EIO"}).code == "EPIPE"
    assert root_cause(at("Error: x", frame), {"err.code": "EIO"}).code == "EBUSY"


def test_a_scan_reads_the_fields_that_may_complete_an_exception():
    needed = ["error", "attr.err", "panic", "err.code", "thrown.message"]
    others = ["terror", "code", "user.message"]
    assert [name for name in needed + others if is_companion(name, ["thrown.name", "user.file"])] == needed


def first_block(text):
    first, *lines = filter(None, text.split("\n"))
    block = Block(0, first, takes_indented=False)
    for index, line in enumerate(lines, 1):
        if not block.offer(index, line):
            break
    return block


@pytest.mark.parametrize(
    ("text", "joins"),
    [
        ("Gone: x" + CAUSING + python("Late", "f"), True),
        ("INFO: x" + CAUSING + python("Late", "f"), False),
        ("Exception in thread a:\na.GoneError: x" + CAUSING + python("Late", "f"), True),
        ("panic at OSError: x" + CAUSING + python("Late", "f"), False),
        (python("Gone", "f") + CAUSING + "Late: x", True),
        (python("Gone", "f") + CAUSING + "all is well", False),
        ("Exception in thread a:\nLate: x", False),
        ("a.py:1: UserWarning: x\n" + "more\n" * 12 + "  warn()", True),
        ("a.py:1: UserWarning: x\n" + "more\n" * 13 + "  warn()", False),
        (go("main.f") + "\n...5 frames elided...\ncreated by main.g\n\t/a.go:1", True),
        (go("main.f") + "\na\nb\nc\n\t/a.go:1", False),
        (php("PHP Fatal error: x", "{main}\n") + php("Next Late: y", "{main}"), True),
        (php("PHP Fatal error: x", "{main}\n") + php("other", "/a.php(1): f()"), False),
        ("/a.js:1\nlog(INFO)\n^\nx", True),
        ("[error] #PID<0.1.0> terminated\nServer: a\nRequest: GET /\n** (exit) x", True),
        ("[error] #PID<0.1.0> terminated\nother\n** (exit) x", False),
    ],
)
def test_the_last_line_joins_only_the_trace_that_it_belongs_to(text, joins):
    assert (first_block(text).last_line == text.rpartition("\n")[2]) == joins


@pytest.mark.parametrize(
    ("text", "author"),
    [
        (python("Gone", "_run_module_as_main", "f"), Author.CRASH),
        (python("Gone", "_bootstrap_inner", "f"), Author.CRASH),
        (python("Gone", "<module>", "f"), Author.TOP_LEVEL),
        (python("Gone", "f", "<module>"), Author.LOGGER),
        ("a.GoneError: x" + CAUSING + python("Late", "<module>"), Author.TOP_LEVEL),
        ("╭─ Traceback (most recent call last)\n│ a.py:1 in f", Author.TOP_LEVEL),
        (at("a.GoneError: x", "a.B.c(B.java:1)"), Author.LOGGER),
        (at("Error: x", "f (/a.js:1:2)"), Author.PRINT),
    ],
)
def test_a_trace_shows_who_has_printed_it(text, author):
    assert first_block(text).author is author
