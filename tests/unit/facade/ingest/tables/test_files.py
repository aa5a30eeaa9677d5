"""How a log file is cut into records, and which time a line without one gets."""

from unittest.mock import ANY

import pytest

from tests.support.bodies import LATER, MANY, TIME, ship, upload
from tests.support.tables import ARRIVAL, Answer, Having, Stored, table

CRASHES = {
    "go": ("fatal", "panic: no\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:7 +0x1d\nexit status 2"),
    "deadlock": ("fatal", "fatal error: all goroutines are asleep\n\ngoroutine 1 [chan receive]:\nmain.main()"),
    "node": (
        "error",
        "/app/a.js:2\n  throw e;\n  ^\n\nError: no\n    at f (/app/a.js:2:1) {\n  code: 1\n}\n\nNode.js v20",
    ),
    "rejection": ("error", "TypeError: no\n    at f (/app/a.js:2:1)"),
    "ruby": ("error", "a.rb:2:in 'f': no (RuntimeError)\n\tfrom a.rb:5:in '<main>'"),
    "php": (
        "fatal",
        "PHP Fatal error:  Uncaught Exception: no in /a.php:3\nStack trace:\n#0 {main}\n  thrown in /a.php",
    ),
    "rust": ("fatal", "thread 'main' panicked at src/main.rs:2:5:\nno\nnote: run with `RUST_BACKTRACE=1`"),
    "python": ("error", 'Traceback (most recent call last):\n  File "a.py", line 1, in <module>\nKeyError: 1'),
    "dotnet": ("error", "Unhandled exception. System.Exception: no\n   at A.Main() in /a.cs:line 3"),
    "lua": ("error", "lua: a.lua:1: no\nstack traceback:\n\t[C]: in ?"),
}
RECORDS = {
    "text": f"{TIME} INFO up",
    "json": f'{{"time":"{TIME}","msg":"up"}}',
    "prefixed json": f'{TIME} {{"msg":"up"}}',
    "logfmt": f"level=info ts={TIME} msg=up",
    "access": '::1 - - [24/Nov/2025:08:00:00 +0000] "GET / HTTP/1.1" 200 1',
}
UP = f"{TIME} up"
FLAT_LINES = 200  # so many undated lines are a log of their own
CONTINUATIONS = [
    "\tFROM a\n\tWHERE b = 'ERROR'",
    "FROM a\n\nWHERE t > '2025-01-01 00:00:00'",
    '{\n  "a": 1\n}',
    "Error: a\n  at b:1",
]
ENTRIES = [*RECORDS.values(), '{"a":1}', '{"a', "a=1 b=2", "INFO:root:up", "01/02/2026 08:00:00 a", "db-1  | ready"]
STATEMENT = f'{TIME} LOG:  statement: UPDATE t SET\na=1, b=2\nWHERE level="error" AND t IN (\n  "2020-01-01 10:00:00")'
DOTNET = [
    "info: Microsoft.Hosting.Lifetime[14]\n      2019-03-01 10:00:00 is the oldest order",
    "fail: Shop.Cart[13]\n      Unhandled.\n      \n      System.Exception: no\n         at Shop.Cart.Total()",
    'dbug: Program[0]\n      {"a":1}',
]
PROSE = [
    *("Starting, please wait\nDone, bye", "retrying, time\nfailed, again", "error, message\na, b", "a,b,c\n1,2,3"),
    *("up\nChecking date, time, message\na, b, c", "importing\nid,date,text\n5 rows, 3 skipped"),
    *("got event, status, line\na, b, c", "columns are\ntime,message"),
]


def dotnet(before, prefix):
    """A row for the console logger of .NET, which prints the text below the level, without a time."""
    lines = "\n".join([*before, *DOTNET, "INFO next"]).split("\n")
    records = (Stored(text, level=level) for text, level in zip(DOTNET, ("info", "error", "debug"), strict=True))
    return upload(*(prefix + line for line in lines)), *before, *records, "INFO next"


test_a_crash_is_one_record_with_its_own_level = table(
    {
        f"{name} after {kind}": (
            upload(before, crash, f"{LATER} up"),
            ANY,
            Stored(crash, TIME, {}, level),
            f"{LATER} up",
        )
        for name, (level, crash) in CRASHES.items()
        for kind, before in RECORDS.items()
    },
)

test_the_lines_of_an_entry_are_joined_and_no_others = table(
    {
        "undated lines continue an entry": [
            (upload(entry, entry), *[Stored(entry, TIME, {})] * 2)
            for entry in (f"{TIME} WARN SELECT id\n{rest}" for rest in CONTINUATIONS)
        ],
        "an entry is not swallowed": [
            (upload(f"web-1  | {UP}", line, f"{LATER} up"), f"web-1  | {UP}", ANY, f"{LATER} up") for line in ENTRIES
        ],
        "a statement, whatever its lines resemble": (upload(STATEMENT), Stored(STATEMENT, TIME, {})),
        ".NET": [
            dotnet(before, prefix)
            for before in ([], [RECORDS["text"]], ["Building..."])
            for prefix in ("", f"{TIME} stdout F ")
        ],
        "commas make no table": [(upload(text), *text.splitlines()) for text in PROSE],
        "a long log after a record": (upload(RECORDS["json"], *["line"] * FLAT_LINES), "up", *["line"] * FLAT_LINES),
        "JSON among undated lines": (upload(*[{"msg": "a"}, "n=1 user=ada"] * 6), *["a", "n=1 user=ada"] * 6),
        "different containers": (
            upload("db-1   | starting", "web-1  | starting", f"db-1   | {UP}", "db-1   | a=1 b=2"),
            *(Stored(fields=Having(container=name)) for name in ("db-1", "web-1", "db-1", "db-1")),
        ),
    }
)


def last_has(time, *lines, query=""):
    """A row in which each line is a record, and the last one has this time."""
    return upload(*lines, query=query), *[ANY] * (len(lines) - 1), Stored(time=time)


LATER_JSON = RECORDS["json"].replace(TIME, LATER)
COUNTS = (1, 7)  # lines that are read one by one, and together

test_an_undated_line_gets_the_time_of_a_neighbour = table(
    {
        "above the first time": (upload("\tat a", "\tat b", UP), Stored("\tat a\n\tat b", TIME, {}), UP),
        "JSON after text, but not after JSON": (
            upload(f"{TIME} got:", {"a": 1}, RECORDS["json"], {"a": 2}),
            ANY,
            Stored('{"a":1}', TIME, {"a": 1}),
            "up",
            Stored(time=ARRIVAL),
            Answer(undated=1),
        ),
        "JSON after much text": [
            last_has(LATER, *[UP] * 6, f"{LATER} up", *[line] * count)
            for line in ('{"msg":"a"}', '{"msg":"broken')
            for count in COUNTS
        ],
        "each record after a text": [
            (upload(UP, *[{"msg": "a"}] * count), UP, *[Stored("a", TIME)] * count) for count in COUNTS
        ],
        "whatever its message resembles": [
            (*last_has(TIME, UP, line), Answer(broken_json=None))
            for line in ("n=1 user=ada", {"msg": "01/02/2026 08:00:00 a"}, {"msg": '{"cut'})
        ],
        "a time in its message comes first": last_has(LATER, UP, {"msg": f"{LATER} a"}),
        "text after much JSON": last_has(LATER, *[RECORDS["json"]] * 6, LATER_JSON, "plain"),
        "not beyond a line that may have another": [
            last_has(ARRIVAL, *[UP] * count, between, {"msg": "b"})
            for between in ("01/02/2026 08:00:00 a", LATER_JSON)
            for count in COUNTS
        ],
        "not beyond a blank record": [
            (upload(*[UP] * count, {"msg": ""}, {"msg": "b"}), *[UP] * count, Stored("b", ARRIVAL)) for count in COUNTS
        ],
        "broken JSON": [
            (
                *last_has(LATER, *[RECORDS["json"]] * count, LATER_JSON, {"msg": "a"}, '{"msg":"cut'),
                Answer(broken_json=1),
            )
            for count in COUNTS
        ],
        "not an unreadable one": [
            (upload(record, "plain", query="time_field=at"), "a", Stored("plain", ARRIVAL, {}))
            for record in ({"msg": "a"}, {"msg": "a", "at": "soon"})
        ],
    }
)

EARLY = "2025-11-24T04:00:00Z"  # four hours before TIME
CONNECTION = "192.0.2.7:4022 [24/Nov/2025:04:00:00.000] db postgres/a 0/1/14400000 212 SD 1/1/0/0/0 0/0"
REQUEST = '192.0.2.7:4022 [24/Nov/2025:04:00:00.000] web shop/a 0/0/1/3/14400000 101 9 - - ---- 1/1/0/0/0 0/0 "GET /"'
DOWN = "[WARNING]  (8) : Server postgres/a is DOWN"
VIEW = 'Internal Server Error: /pay\nTraceback (most recent call last):\n  File "a.py", line 3, in pay\nKeyError: 7'
WARNINGS = ["/app/a.py:3: DeprecationWarning: old\n  pay()", "(node:7) Warning: slow", "a.rb:3: warning: old"]
CHAIN = """\
urllib3.exceptions.ResponseError: too many 503 error responses

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "pay.py", line 20, in <module>
requests.exceptions.RetryError: too many retries"""


def at(time):
    """A time as searches show it, to the second."""
    return Having(time.removesuffix("Z").partition(".")[0])


test_no_line_is_joined_to_an_unrelated_one_or_dated_by_it = table(
    {
        "a cause without a traceback": [
            (upload(f"{TIME} ERROR failed", CHAIN), Stored(f"{TIME} ERROR failed\n{CHAIN}", TIME, level="error")),
            (upload(UP, CHAIN), UP, Stored(CHAIN, TIME, level="error")),
        ],
        "a signal of Redis": [
            (upload(*[saved] * count, signal), *[saved] * count, Stored(signal, TIME))
            for saved in ["7:M 24 Nov 2025 04:00:00.000 * Background saving terminated with success"]
            for signal in ("7:signal-handler (1763971200) Received SIGTERM", "[7 | signal handler] (1763971200) bye")
            for count in COUNTS
        ],
        "HAProxy writes a line when its connection ends": [
            (upload(*[line] * count, note, query=query), *[Stored(line, at(EARLY))] * count, Stored(note, TIME))
            for line, note, query in ((CONNECTION, DOWN, ""), (REQUEST, "[ALERT] (8) : no server", "parse=haproxy"))
            for count in COUNTS
        ],
        "above that line": (upload(DOWN, CONNECTION), Stored(DOWN, TIME), Stored(CONNECTION, at(EARLY))),
        "Django's error precedes the line of its request": [
            (
                upload(*[old] * count, VIEW, *[new] * count),
                *[old] * count,
                Stored(VIEW, TIME, level="error"),
                *[new] * count,
            )
            for old, new in [
                ('[24/Nov/2025 07:59:58] "GET / HTTP/1.1" 200 2', '[24/Nov/2025 08:00:00] "GET /pay HTTP/1.1" 500 9')
            ]
            for count in (1, MANY)
        ],
        "warnings after a silence": [
            (
                upload(f"{EARLY} INFO done", *WARNINGS, *lines),
                ANY,
                *(Stored(text, TIME) for text in WARNINGS),
                *[ANY] * len(lines),
            )
            for lines in ([UP], [RECORDS["logfmt"]], [RECORDS["json"], *[LATER_JSON] * MANY])
        ],
        "warnings within a run": [
            (upload(UP, *WARNINGS, *lines), UP, *(Stored(text, TIME) for text in WARNINGS), *lines)
            for lines in ([], [f"{LATER} up"])
        ],
        "endless warnings": (upload(UP, *WARNINGS * FLAT_LINES), UP, *WARNINGS * FLAT_LINES),
    }
)

test_the_response_counts_what_could_not_be_read = table(
    {
        "undated and broken lines": (
            upload("17/06/09 20:10:40 a", {"msg": "b"}, RECORDS["logfmt"], '{"msg":"c'),
            *[ANY] * 4,
            Answer(undated=2, broken_json=1),
        ),
        "an ambiguous date": (upload(UP, "01/02/2026 08:00 a"), UP, ANY, Answer(undated=1)),
        "objects that name a time": (
            upload([{"msg": "a", "time": TIME}, {"msg": "a", "timeout": 5}, {"msg": "a", "login_time": "noon"}] * 3),
            *["a"] * 9,
            Answer(undated=3),
        ),
        "one object that names a time": (upload({"msg": "a", "login_time": "noon"}), "a", Answer(undated=1)),
        "one that also has a time": (
            upload({"msg": "a", "time": TIME, "login_time": "noon"}),
            "a",
            Answer(undated=None),
        ),
        "one that names none": (upload({"msg": "a", "update": 1}), "a", Answer(undated=None)),
        "a future time": (
            ship({"message": "a", "time": "2200-01-01T00:00:00Z"}),
            Stored("a", ARRIVAL),
            Answer(undated=1),
        ),
    }
)


def unused(written):
    """Rows with a time that cannot be used, in every format."""
    record = {"time": written, "msg": "a"}
    lines = (f"{written} a", f'ts="{written}" msg=a', f'::1 - - [{written}] "GET /" 200 5')
    structured = ([record] * MANY, [[record] * MANY], ["time,msg", *[f"{written},a"] * MANY])
    counted = Answer(undated=MANY)
    return [
        *((upload(*[line] * MANY), *[line] * MANY, counted) for line in lines),
        *((upload(*body), *[Stored("a", ARRIVAL, Having(time=written))] * MANY, counted) for body in structured),
    ]


test_a_time_that_is_not_used_is_kept_and_counted = table(
    {
        written: unused(written)
        for written in ("2099-11-24T08:00:00Z", "2025-13-45T08:00:00Z", "24-Nov-2025 08:00:00 CST")
    },
)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["line", "\tGrüße " * 30, "x" * 1_000], ids=["flat", "indented", "long"])
def test_endless_undated_lines_are_stored_in_order_without_loss(log, line):
    """Those without indentation are records of their own."""
    lines = [UP, *(f"{line} {number}" for number in range(FLAT_LINES * 2))]

    texts = log.send(upload(*lines)).texts

    assert "\n".join(lines) == ("" if line.startswith("\t") else "\n").join(texts)
    assert len(texts) < 10 if line.startswith("\t") else texts == lines
