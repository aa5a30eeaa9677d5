"""A runtime's own report of a crash is an error, whichever level a logger has given it."""

import json

import pytest

from common.formats import crash_reports, sidekiq_failures
from common.query.levels.log_levels import level_of
from tests.support.facades.format_doors import BATCH, NO_GUESSES, ROUTES, SENT, SENT_NS, Doors, file_of

SERVING = "http: panic serving 127.0.0.1:50588: assignment to entry in nil map"
GOROUTINE = "goroutine 382 [running]:\nmain.book(...)\n\t/src/main.go:58 +0x2f1"
PANIC = f"{SERVING}\n{GOROUTINE}"
LOGGERS = {  # how each writes a text at the level INFO
    "json": lambda text: json.dumps({"time": SENT, "level": "INFO", "msg": text}, separators=",:"),
    "logfmt": lambda text: f"time={SENT} level=INFO msg={json.dumps(text)}",
    "plain": lambda text: f"2025/11/06 12:00:00 INFO {text.splitlines()[0]}",
}
REPORTS = [
    PANIC,
    "http2: panic serving [::1]:50588: boom",
    f"panic: boom\n\n{GOROUTINE}",
    f"panic: runtime error: invalid memory address\n[signal SIGSEGV: segmentation violation]\n\n{GOROUTINE}",
    f"fatal error: concurrent map writes\n\n{GOROUTINE}",
    'Exception in thread "main" java.lang.IllegalStateException: closed',
    "# A fatal error has been detected by the Java Runtime Environment:",
    "Exception in thread Thread-1 (work):",
    "Exception in thread mailer:\nTraceback (most recent call last):\nKeyError: 7",
    "Fatal Python error: Segmentation fault",
    "Unhandled exception. System.IO.FileNotFoundException: Could not find file",
    "thread 'main' (19693) panicked at src/main.rs:1:101:",
    "thread 'worker' has overflowed its stack",
    "FATAL ERROR: Reached heap limit Allocation failed - JavaScript heap out of memory",
    '[pool www] child 12 said into stderr: "NOTICE: PHP message: PHP Fatal error:  Uncaught Error: boom"',
    "#<Thread:0x00007f3 app.rb:3 run> terminated with exception (report_on_exception is true):",
    "/app/job.rb:7: [BUG] Segmentation fault at 0x0000000000000000",
    "terminate called after throwing an instance of 'std::bad_alloc'",
]
NOT_REPORTS = [
    f"the retry has failed\n{GOROUTINE}",
    f"recovered from a panic: boom\n\n{GOROUTINE}",
    "panic: boom\n\ngoroutine 7 [running]:\nruntime/debug.Stack()\n\truntime/debug/stack.go:26 +0x5e",
    "panic: the button was pressed",
    'Traceback (most recent call last):\n  File "a.py", line 1, in pay\nKeyError: 7',
    "Exception in thread pool, trying again",
    "Unhandled exception. Trying again",
    f"ann has searched for {SERVING}",
    f'search: "{SERVING}"',
]


def levels_of(messages):
    return [level_of(message["msg"], message["fields"]) for message in messages]


@pytest.mark.parametrize("logger", LOGGERS)
@pytest.mark.parametrize("route", ROUTES)
def test_a_panic_is_an_error_by_every_route_alone_and_in_a_batch(system, route, logger):
    doors = Doors(system)
    panic, usual = LOGGERS[logger](PANIC), LOGGERS[logger]("the order is paid")

    assert ["error"] == levels_of(doors.store(route, [panic]))
    stored = doors.store(route, [usual] * BATCH + [panic] * 6 + [usual] * BATCH)
    assert ["error"] * 6 + ["info"] * 2 * BATCH == sorted(levels_of(stored))


def test_a_panic_is_an_error_as_the_body_of_an_opentelemetry_record(system):
    doors = Doors(system)
    record = {"timeUnixNano": SENT_NS, "severityNumber": 9, "severityText": "INFO", "body": {"stringValue": PANIC}}

    doors.post("/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [record] * BATCH}]}]})

    assert ["error"] * BATCH == levels_of(doors.news())


def test_the_reports_of_all_runtimes_are_raised_and_what_an_application_logs_is_not(system):
    texts = [*REPORTS, *NOT_REPORTS]

    messages = Doors(system).store("file", [LOGGERS["json"](text) for text in texts])

    levels = dict(zip((message["msg"] for message in messages), levels_of(messages), strict=True))
    assert dict.fromkeys(REPORTS, "error") | dict.fromkeys(NOT_REPORTS, "info") == levels
    markers = set(crash_reports.MARKERS) - {sidekiq_failures.MARKER}  # See test_framework_errors.py.
    assert all(any(mark in report for report in REPORTS) for mark in markers)


@pytest.mark.parametrize(
    "line",
    [
        f"{SENT}\tINFO\thttp/server.go:3411\t{SERVING}",
        f"{SENT} web-1 shop[7]: 2025/11/06 12:00:00 {SERVING}",
        f"\x1b[90m12:00PM\x1b[0m \x1b[32mINF\x1b[0m {SERVING}",
        "[2025-11-06 12:00:00,049: WARNING/ForkPoolWorker-1] Exception in thread Thread-1 (work):",
        "[2025-11-06T12:00:00.000+0000] {subprocess.py:93} INFO - Fatal Python error: Aborted",
    ],
)
def test_a_report_behind_the_header_of_a_logger(system, line):
    assert ["error"] == levels_of(Doors(system).store("file", [line]))


@pytest.mark.parametrize("name", ["level", "levelname", "level_name", "severity", "lvl"])
def test_the_level_of_the_sender_stays_a_field(system, name):
    [message] = Doors(system).store("file", [json.dumps({name: "INFO", "msg": PANIC})])

    assert ["error"] == levels_of([message])
    assert "INFO" == message["fields"][name]


def test_a_fatal_report_stays_fatal(system):
    assert ["fatal"] == levels_of(Doors(system).store("file", ["Fatal Python error: Aborted"]))


@pytest.mark.parametrize("setting", ["", NO_GUESSES])
def test_it_also_applies_without_detection_and_under_a_format_of_the_user(system, setting):
    doors = Doors(system, f"{setting}[formats.own]\nservices = ['own']\npattern = '<level> <user> <msg>'\n")

    doors.post("/v1/collect", file_of([f"INFO ann {SERVING}"], "own"))
    doors.post("/v1/collect", file_of([LOGGERS["json"](PANIC)]))

    assert ["error"] * 2 == levels_of(doors.news())
