"""The same output gives the same records, whichever way it comes, and no drop takes somebody else's text."""

import base64
import json
import random

import pytest

from tests.support.facades.entry_doors import (
    CAUGHT,
    MODULE,
    SCRIPT,
    TIME,
    WAYS,
    as_file,
    docker_line,
    loki,
    otlp,
    stored,
    traceback_from,
)
from tests.support.filtering import collect_body
from tests.support.ingest import http_with

DEBUG, INFO, WARN, ERROR = (f"{TIME} {level} polling" for level in ("DEBUG", "INFO", "WARN", "ERROR"))


CHAINED = f"{CAUGHT}\nDuring handling of the above exception, another exception occurred:\n{SCRIPT}"
JAVA = "java.sql.SQLException: no\n\tat shop.Pay.run(Pay.java:12)"
NODE = "TypeError: no\n    at pay (/app/shop.js:2:1) {\n  code: 7\n}"
GO = "goroutine 1 [running]:\nmain.main()\n\t/src/shop.go:7 +0x1d"
BECAUSE = "The above exception was the direct cause of the following exception:"
UNRAISED = [  # causes that have no traceback
    f"{cause}\n{BECAUSE}\n{SCRIPT}"
    for cause in ("urllib3.exceptions.ResponseError: 503", "Declined", f"OSError: a\nb\n{BECAUSE}\nKeyError: 7")
]
NOTICES = {
    "/app/shop.py:3: DeprecationWarning: old\n  pay()": None,
    "shop.py:3: UserWarning: \nA copy is set.\nSee the manual.\n  pay()": None,
    "<frozen importlib._bootstrap>:241: RuntimeWarning: size changed": None,
    "shop.py:3: ResourceWarning: unclosed\n  pay()\nResourceWarning: Enable tracemalloc to get the traceback": None,
    "(node:7) [DEP0005] DeprecationWarning: old\n(Use `node --trace-deprecation ...` to show where)": None,
    "/app/cart.rb:3: warning: already initialized constant A": None,
    "PHP Warning:  Undefined variable\nPHP Stack trace:\nPHP   1. {main}() /a.php:0": "warn",
    "Not Found: /favicon.ico": "warn",
    f"Internal Server Error: /pay\n{CAUGHT}": "error",
    f"Forbidden (Permission denied): /admin\nshop.Denied: no\n{BECAUSE}\n{CAUGHT}": "warn",
}
CRASHES = {
    MODULE: "error",
    f"Process Process-1:\n{traceback_from('_bootstrap')}": "error",
    f"Exception in thread Thread-1 (work):\n{CAUGHT}": "error",
    '  File "shop.py", line 1\n    def\n       ^\nSyntaxError: invalid syntax': "error",
    f'Exception in thread "main" {JAVA}': "error",
    f"/app/shop.js:2\nlog(INFO, pay())\n^\n{NODE}\nNode.js v20.19.0": "error",
    "/app/shop.js:2\nthrow 7\n^\n7\nNode.js v20.19.0": "error",
    f"panic: no\n[signal SIGSEGV]\n{GO}\nexit status 2": "fatal",
    "thread 'main' panicked at src/main.rs:2:5:\nno settings": "fatal",
    "./start.sh: line 4:  4711 Killed     ./shop": "fatal",
    "Killed": "fatal",
}
LINES = {INFO: "info", ERROR: "error", "starting": None}
SCENES = {  # the records of an output, with their levels
    "crashes": [record for line in LINES.items() for crash in CRASHES.items() for record in (line, crash)],
    "scripts": [(INFO, "info"), (SCRIPT, "error"), (WARN, "warn"), (CHAINED, "error"), (SCRIPT, "error")],
    "logged": [
        (f"{ERROR}\n{SCRIPT}", "error"),
        (f"{WARN}\n{NODE}", "warn"),
        (f"{INFO}\n{CAUGHT}", "info"),
        (f"{DEBUG}\n{JAVA}", "debug"),
        (f"INFO:shop:retrying\n{CAUGHT}", "info"),
        (f"ERROR:asyncio:never retrieved\nfuture: <Task>\n{CAUGHT}", "error"),
        (f"level=error msg=failed\n{CAUGHT}", "error"),
        (f'{TIME}\tERROR\tfailed\t{{"order": 7}}\nmain.pay\n\t/src/cart.go:46', "error"),
        (f"E, [{TIME[:-1]} #1] ERROR -- : [4f]\n[4f] RuntimeError (no):\n[4f] cart.rb:46:in 'pay'", "error"),
        (f'[{TIME}] app.ERROR: no {{"exception":"no\n[stacktrace]\n#0 /a.php(12): pay()\n#1 {{main}}\n"}}', "error"),
        (f"{TIME} [71] LOG:  statement: SELECT total\n\tFROM carts", "info"),
    ],
    "causes": [
        *((f"{line}\n{chain}", "error") for line in (ERROR, "ERROR:shop:failed") for chain in UNRAISED),
        *(record for chain in UNRAISED for record in ((INFO, "info"), (chain, "error"))),
    ],
    "notices": [record for line in LINES.items() for notice in NOTICES.items() for record in (line, notice)],
    "notices in a row": [*NOTICES.items(), ("cart.rb:3: warning: old", "warn"), (CAUGHT, "error")],
    "indented": [
        (INFO, "info"),
        *[(" \u2a2f TypeError: no\n    at pay (/app/shop.js:2:1)", "error")] * 2,
        ("INFO polling", "info"),
        ("  Error: no\n      at pay (/app/shop.js:2:1)", "error"),
        (f"{INFO}\n  Error: 0\n  Done: 7", "info"),
        ("INFO polling\n  Error: 0", "info"),
        (f"{INFO} [\n  Error: no\n      at pay (/app/shop.js:2:1)\n]", "info"),
    ],
    "printed": [
        (INFO, "info"),
        (NODE, "error"),
        (WARN, "warn"),
        (f"payment failed: {NODE}", "error"),
        (f"{INFO}\nplain", "info"),
        ("Error: no main class", "error"),
        ("level=info polls=7", "info"),
        (CAUGHT, "error"),
        ("GET /healthz 200 1.2 ms", None),
        ("loaded {\n  token: {\n    ttl: 60\n  }\n}", None),
        ("plain", None),
    ],
}


def lines_of(texts):
    return "\n".join(texts).split("\n")


def filtering(system, **settings):
    return http_with(system, **settings)


@pytest.mark.sampled
@pytest.mark.parametrize("scene", SCENES)
@pytest.mark.parametrize("way", WAYS)
def test_every_way_gives_the_same_records(http, way, scene):
    default_level = "info" if way == "journal" else None
    expected = [(text, level or default_level) for text, level in SCENES[scene]]
    if way == "journal":  # A trace raises the level of an entry before Django's format can give it one.
        expected = [(text, "error" if text.startswith("Forbidden (") else level) for text, level in expected]

    assert sorted(expected) == sorted(stored(http, WAYS[way](lines_of(text for text, _ in expected))))


@pytest.mark.sampled
@pytest.mark.parametrize("is_container", [False, True])
def test_the_records_do_not_depend_on_where_the_chunks_end(http, is_container):
    """In the container, both streams print the same, and their lines are interleaved."""
    chance = random.Random(1)
    texts = [text for scene in SCENES.values() for text, _ in scene]
    lines = lines_of(texts)
    if is_container:
        streams = {stream: iter(lines) for stream in ("stdout", "stderr")}
        turns = chance.sample([*streams] * len(lines), 2 * len(lines))
        lines = [docker_line(next(streams[stream]), stream) for stream in turns]
        texts *= 2
    data = as_file(lines)
    start = 0
    for stop in sorted(chance.sample(range(len(data)), 30)):
        body = collect_body(data[start:stop], end="open", is_first=not start)
        start += http.simulate_post("/v1/collect", json=body).json["chunks"][0]["taken"]
    records = stored(http, ("/v1/collect", collect_body(data[start:], is_first=False)))

    assert start > len(data) // 2
    assert sorted(texts) == sorted(text for text, _ in records)


@pytest.mark.sampled
@pytest.mark.parametrize("way", WAYS)
def test_a_drop_takes_only_what_certainly_belongs_to_its_line(system, way):
    http = filtering(system, drop=("level=debug", "path=/healthz", "noise"))
    dropped = [f"{DEBUG} {{\n  a: 1\n}}", f"{DEBUG} SELECT a\nFROM b", f"{ERROR} noise\n{JAVA}", f"{INFO} noise\nnoise"]
    kept = [f"{DEBUG}\n{CAUGHT}", f"{INFO} path=/healthz\n{JAVA}", f"{DEBUG}\nbackup finished", f"{ERROR}\nnoise"]
    kept += [f"DEBUG:shop:polling\n{CAUGHT}", f"{ERROR} noise\n{SCRIPT}"]
    kept += [f"{DEBUG}\n{GO}", 'DEBUG polling\n  File "shop.py", line 4, in work\n    pay()']
    kept += [f"{DEBUG} OSError: no\nbackup finished\nAggregateError\n    at pay (/app/shop.js:2:1)"]
    dropped += [f"{DEBUG} {NODE}"]

    records = stored(http, WAYS[way](lines_of([*dropped, *kept, DEBUG, SCRIPT, DEBUG, "Killed"])))

    assert sorted([*kept, SCRIPT, "Killed"]) == sorted(text for text, _ in records)


@pytest.mark.parametrize(
    "message",
    [
        {"msg": f"polling\n{CAUGHT}", "fields": {"level": "debug"}},
        {"msg": "DEBUG first\nsecond"},
        {"msg": f"{INFO}\n{CAUGHT}", "fields": {"service": "noisy"}},
    ],
)
def test_a_drop_takes_a_message_that_was_logged_as_one_and_all_of_a_service(system, message):
    assert [] == stored(filtering(system, drop=("level=debug", "@service=noisy")), ("/v1/messages", message))


@pytest.mark.sampled
@pytest.mark.parametrize("way", WAYS)
def test_a_value_is_masked_in_an_object_of_several_lines(system, way):
    value = {"user": {"id": 7, "token": ["hunter2"]}}
    objects = [f"got {json.dumps(value, indent=2)}", json.dumps(value, indent=1), "{'token': ['a',\n  'hunter2']}"]
    objects += ["{'token': 'Bearer '\n          'hunter2',\n 'user': 7}", "all:\n 'token': 'a'\n 'token': 'hunter2'"]
    objects += ["settings:\n  token: hunter2", "level=info got={\n  token: {\n    value: 'hunter2'\n  }\n}"]

    records = stored(filtering(system, mask_keys=("token",)), WAYS[way](lines_of(objects)))

    assert len(objects) == len(records)
    assert "hunter2" not in repr(records)


@pytest.mark.parametrize(
    "send",
    [
        lambda lines: loki(lines, query=""),
        lambda lines: otlp(lines, query="multiline=false"),
        lambda lines: otlp(lines, attribute="order"),
    ],
)
def test_lines_that_are_not_joined_still_report_a_crash(http, send):
    lines = lines_of([SCRIPT, f"/app/shop.js:2\npay()\n^\n{NODE}"])

    records = stored(http, send(lines))

    assert sorted(lines) == sorted(text for text, _ in records)
    assert 2 == [level for _, level in records].count("error")


@pytest.mark.slow
@pytest.mark.parametrize(("query", "found"), [("", 0), ("multiline=false", 1)])
def test_lines_that_otlp_does_not_join_keep_their_fields(http, query, found):
    stored(http, otlp([INFO, "exported customer=17", "skipped customer=19", INFO], query))

    assert found == len(http.simulate_get("/v1/messages", params={"q": "customer=19"}).json["messages"])


def test_a_blank_line_with_attributes_stays_within_its_trace(http):
    assert [(f"panic: no\n\n{GO}", "fatal")] == stored(
        http, otlp(lines_of(["panic: no", "", GO]), "multiline=true", "n")
    )


def test_logql_returns_a_joined_entry(http):
    stored(http, loki(lines_of([ERROR, JAVA])))

    (stream,) = http.simulate_get("/loki/api/v1/query_range", params={"query": '{app="shop"}'}).json["data"]["result"]

    assert [f"{ERROR}\n{JAVA}"] == [line for _, line in stream["values"]]


def test_a_repeat_loses_no_line_if_another_facade_has_numbered_its_records_differently(http):
    """That facade has made two records of the first entry, and failed before the third."""
    repeat = collect_body(as_file([ERROR, "detail", INFO]))
    earlier = collect_body(b"", entries=[base64.b64encode(text.encode()).decode() for text in (ERROR, "detail")])
    bodies = [earlier | {"key": repeat["key"]}, repeat, repeat]

    records = stored(http, *(("/v1/collect", body) for body in bodies))

    assert sorted([ERROR, "detail", f"{ERROR}\ndetail", INFO]) == sorted(text for text, _ in records)
