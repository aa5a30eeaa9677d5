"""Tests of how a log file is cut into records: facade.ingest.protocols.logfile, with its tables and containers."""

import json

import pytest

from common.formats.traces import FLAT_LINES
from common.query.levels import level_of
from facade.ingest.parsing.lines import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.protocols import delimited
from facade.ingest.protocols.inference import Inference
from facade.ingest.protocols.logfile import LineCounts, LogFile
from facade.ingest.records import SHORTEST_BATCH, DecodedBatch, LogRecord, Reading, gathered
from tests.support.ingest import stored

pytestmark = pytest.mark.usefixtures("endless_turns")
TIME, LATER = "2025-11-24T08:00:00.000Z", "2025-11-24T08:00:09.000Z"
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
CSV = f'Date,Host,Status,Message\n{TIME},web-1,error,"a, ""b""\n\nc"\n{LATER},,info,d\n'
ROWS = [
    ('a, "b"\n\nc', TIME, {"level": "error", "Host": "web-1", "Status": "error"}),
    ("d", LATER, {"level": "info", "Status": "info"}),
]


def post(http, *lines, query=""):
    """The response to a file."""
    return http.simulate_post(f"/v1/ingest?{query}", body="\n".join(lines).encode()).json


def texts(http):
    """The stored texts, in the order of time."""
    return [text for text, _, _ in stored(http)]


@pytest.mark.sampled
@pytest.mark.parametrize("before", RECORDS.values(), ids=RECORDS)
@pytest.mark.parametrize(("level", "crash"), CRASHES.values(), ids=CRASHES)
def test_a_crash_is_one_message_between_its_neighbours(before, level, crash):
    """It has its own level."""
    _, (_, record, _) = parsed([before, *crash.split("\n"), f"{LATER} up"])

    record = LineReader().read(record)
    assert crash == record.text
    assert ns_of(TIME) == ns_of(record.time)
    assert {} == record.fields
    assert level == level_of(crash, {})


@pytest.mark.parametrize(
    "rest",
    [
        "\tFROM a\n\tWHERE b = 'ERROR'",
        "FROM a\n\nWHERE t > '2025-01-01 00:00:00'",
        '{\n  "a": 1\n}',
        "Error: a\n  at b:1",
    ],
)
def test_undated_lines_continue_the_line_before_them(http, rest):
    """Also at the end of a file."""
    entry = f"{TIME} WARN SELECT id\n{rest}"
    post(http, entry, entry)

    assert [(entry, TIME, {})] * 2 == stored(http)


@pytest.mark.parametrize(
    "line", [*RECORDS.values(), '{"a":1}', '{"a', "a=1 b=2", "INFO:root:up", "01/02/2026 08:00:00 a", "db-1  | ready"]
)
def test_a_line_that_is_an_entry_is_not_swallowed(line):
    """Programs share files."""
    _, records = parsed([f"web-1  | {TIME} up", line, f"{LATER} up"])

    assert 3 == len(records)


def test_lines_above_the_first_time_get_that_time(http):
    """A rotation may cut an entry."""
    post(http, "\tat a", "\tat b", f"{TIME} up")

    assert ("\tat a\n\tat b", TIME, {}) == stored(http)[0]


@pytest.mark.sampled
@pytest.mark.parametrize("line", ["line", "\tGrüße " * 30, "x" * 1_000])
def test_endless_undated_lines_are_stored_in_order_without_loss(http, line):
    """Those without indentation are messages of their own."""
    lines = [f"{TIME} up", *(f"{line} {number}" for number in range(FLAT_LINES * 2))]
    count = post(http, *lines)["stored"]

    assert "\n".join(lines) == "\n".join(texts(http))
    assert count < 10 if line.startswith("\t") else count == len(lines)


def test_a_long_log_after_a_record_has_no_empty_message(http):
    """Nothing precedes its first undated line."""
    assert {"stored": FLAT_LINES + 1} == post(http, RECORDS["json"], *["line"] * FLAT_LINES)


def test_lines_without_a_time_and_broken_json_are_counted(http):
    """A time inside of a line counts as one."""
    lines = ["17/06/09 20:10:40 a", '{"msg":"b"}', RECORDS["logfmt"], '{"msg":"c']

    assert {"stored": 4, "undated": 2, "broken_json": 1} == post(http, *lines)


@pytest.mark.parametrize("text", [CSV, f"{TIME} up\n{CRASHES['go'][1]}\n", f"{TIME} stdout P a\n{TIME} stdout F b\n"])
def test_the_batches_of_a_stream_do_not_matter(text):
    """`send --parse` gets its lines as they are written."""
    whole, stream, lines = LogFile(Inference(), LineCounts()), LogFile(Inference(), LineCounts()), text.splitlines()

    assert [*whole.add(lines), *whole.end()] == [
        *(each for line in lines for each in stream.add([line])),
        *stream.end(),
    ]


def test_an_old_time_can_be_forgotten():
    """A crash that comes hours after the last line is dated by its arrival."""
    file = LogFile(Inference(), LineCounts())
    before, crash = [*file.add([f"{TIME} up"]), *file.forget_time(), *file.add(["panic: no"]), *file.end()]

    assert bool(before.time)
    assert crash.time is None


@pytest.mark.sampled
@pytest.mark.parametrize(
    "saved",
    [
        CSV,
        f"Export of 2 rows,,,\n\n{CSV},,,\nDate,Host,Status,Message",
        "sep=;\n" + CSV.replace(",", ";").replace("a;", "a,"),
        CSV.replace(",", "\t").replace("a\t", "a,"),
        CSV.replace(TIME, '"Nov 24, 2025 @ 08:00:00.000"').replace(LATER, "1763971209000"),
        CSV.replace("\n2", "\r2").rstrip(),
        CSV.replace("Date", "Date,Time").replace("24T", "24,"),
    ],
    ids=["commas", "title", "semicolons", "tabs", "other times", "cr", "two columns"],
)
def test_the_rows_of_an_export_are_records(http, saved):
    """The header is not stored."""
    post(http, saved)

    assert ROWS == stored(http)[:2]
    assert texts(http)[2:] in ([], ["Export of 2 rows,,,"])


@pytest.mark.parametrize(
    ("table", "query", "expected"),
    [
        (f"time,status\n{TIME},500", "", (f"{TIME},500", TIME, {"status": 500})),
        (f"Level,Date and Time\nError,{TIME},a, b", "", ("a, b", TIME, {"Level": "Error"})),
        (f"at,what,n\n{TIME},a,007", "msg_field=what&time_field=at", ("a", TIME, {"n": "007"})),
        ('TimeGenerated [UTC],Message\n"11/24/2025, 8:00:00 AM",a', "tz=CET", ("a", TIME, {})),
    ],
)
def test_tables_with_other_columns(http, table, query, expected):
    """A row without a text is its own text."""
    post(http, table, query=query)

    assert [expected] == stored(http)


@pytest.mark.parametrize("limit", [10, 1_000])
@pytest.mark.parametrize("last", ["c", 'c "d" e'])
def test_a_stray_quote_swallows_no_rows(http, monkeypatch, limit, last):
    """Many tools write TSV without quoting."""
    monkeypatch.setattr(delimited, "ROW_CHARACTERS", limit)
    post(http, "time\tmessage", *(f"{TIME}\t{text}" for text in ('"a', "b", last)))

    assert ['"a', "b", last] == texts(http)


@pytest.mark.parametrize(
    "log",
    [
        *("Starting, please wait\nDone, bye", "retrying, time\nfailed, again", "error, message\na, b", "a,b,c\n1,2,3"),
        *("up\nChecking date, time, message\na, b, c", "importing\nid,date,text\n5 rows, 3 skipped"),
        *("got event, status, line\na, b, c", "columns are\ntime,message"),
    ],
)
def test_commas_do_not_make_a_table(log):
    """A header has the usual names, and rows that fit them."""
    _, records = parsed(log.splitlines())

    assert log.splitlines() == [record.text for record in records]


def test_the_pieces_of_cri_lines_are_joined_by_stream(http):
    """A last piece may be missing."""
    post(http, *(f"{TIME} {rest}" for rest in ('stdout P {"msg":', "stderr P a ", 'stdout F "b"}', "stderr P c")))

    assert [("b", TIME, {"stream": "stdout"}), ("a c", TIME, {"stream": "stderr"})] == stored(http)


def test_an_endless_cri_line_is_split_without_loss(http):
    """No message is truncated."""
    post(http, *[f"{TIME} stdout P {'é' * 8_000}"] * 10)

    assert "é" * 80_000 == "".join(texts(http))


@pytest.mark.parametrize("piece", ["a" * 16_384, "a" * 16_383 + "\ufffd"], ids=["whole", "cut character"])
def test_the_pieces_of_a_docker_line_are_joined(http, piece):
    """Docker splits at 16 KiB."""
    post(http, *(json.dumps({"log": text, "stream": "stdout"}, separators=(",", ":")) for text in (piece, "b\n")))

    assert [piece + "b"] == texts(http)


@pytest.mark.parametrize("trace", [CRASHES["go"][1], "java.io.IOException: x\n\tat A.b(A.java:1)\n\tat A.c(A.java:2)"])
def test_stdout_does_not_split_a_trace_on_stderr(http, trace):
    """Entries keep the order of their first lines."""
    lines = trace.split("\n")
    both = [f"{TIME} stderr F {line}" + f"\n{TIME} stdout F tick" * 15 for line in lines]
    post(http, *both, f"{LATER} stderr F a", f"{LATER} stdout F b", f"{LATER} stderr F c")

    assert [trace, *["tick"] * 15 * len(lines), "a", "b", "c"] == texts(http)


@pytest.mark.sampled
@pytest.mark.parametrize("trace", [CRASHES["go"][1], f"{TIME} ERROR no\n\njava.io.IOException: x\n\tat A.b(A.java:1)"])
@pytest.mark.parametrize("form", ["cri", "docker", "fluent bit"])
def test_a_trace_of_a_container_is_one_message(http, trace, form):
    """Other lines have times of their own, and stay apart."""
    lines = [*((line, TIME) for line in ("up", "  and running", *trace.split("\n"))), ("", TIME), ("again", LATER)]
    objects = [
        json.dumps({"log": f"{line}\n", "time": time, "src": "a"}, separators=(",", ":")) for line, time in lines
    ]
    cri = [f"{time} stderr F {line}" for line, time in lines]
    post(http, *{"cri": cri, "docker": objects, "fluent bit": [f"[{','.join(objects)}]"]}[form])

    assert ["up", "  and running", trace, "again"] == texts(http)


def test_records_of_a_shipper_are_not_joined_over_a_pause(http):
    """Nor is an event lost because its text is empty."""
    lines = [{"log": "up", "time": TIME}, {"log": "  at home (Ann)", "time": LATER}]
    post(http, json.dumps([*lines, *[{"log": "", "kind": "beat", "time": LATER}] * 2]))

    assert 4 == len(texts(http))
    assert ["up", "  at home (Ann)"] == texts(http)[:2]


def test_undated_json_among_dated_text_stays_at_its_place(http):
    """Among other JSON, it gets the time of its arrival."""
    assert {"stored": 4, "undated": 1} == post(http, f"{TIME} got:", '{"a":1}', RECORDS["json"], '{"a":2}')

    assert ('{"a":1}', TIME, {"a": 1}) == stored(http)[1]


def test_a_statement_is_one_entry_whatever_its_lines_resemble(http):
    """They are neither logfmt, nor an error, nor dated."""
    entry = f'{TIME} LOG:  statement: UPDATE t SET\na=1, b=2\nWHERE level="error" AND t IN (\n  "2020-01-01 10:00:00")'
    post(http, entry)

    assert [(entry, TIME, {})] == stored(http)


def test_an_ambiguous_date_among_dated_lines_is_counted(http):
    """It may be months from the line before it."""
    assert {"stored": 2, "undated": 1} == post(http, f"{TIME} up", "01/02/2026 08:00 a")


@pytest.mark.parametrize("separator", "\t|")
def test_quotes_in_different_rows_or_cells_are_no_pair(http, separator):
    """A text that is really quoted may still have several lines."""
    cells = [('"cut', "ada"), ("disk full", "ada"), ('27"', "ada"), ('"a', 'b"'), ('"one\n\tat two\nthree"', "ada")]
    post(http, *(separator.join(row) for row in [("time", "message", "user"), *((TIME, *row) for row in cells)]))

    assert ['"cut', "disk full", '27"', '"a', "one\n\tat two\nthree"] == texts(http)


@pytest.mark.sampled
@pytest.mark.parametrize("before", [[], [RECORDS["text"]], ["Building..."]])
@pytest.mark.parametrize("in_container", [False, True])
def test_an_entry_of_dotnet_is_one_record_with_its_level(http, before, in_container):
    """Its console logger prints the text below the level, without a time."""
    entries = [
        "info: Microsoft.Hosting.Lifetime[14]\n      2019-03-01 10:00:00 is the oldest order",
        "fail: Shop.Cart[13]\n      Unhandled.\n      \n      System.Exception: no\n         at Shop.Cart.Total()",
        'dbug: Program[0]\n      {"a":1}',
    ]
    lines = "\n".join([*before, *entries, "INFO next"]).split("\n")
    post(http, *(f"{TIME} stdout F {line}" if in_container else line for line in lines))

    assert [*before, *entries, "INFO next"] == texts(http)
    assert ["info", "error", "debug"] == [level_of(entry, {}) for entry in entries]


def parsed(lines, **options):
    """The counts of a file, and its records before their lines are read."""
    counts = LineCounts()
    file = LogFile(Inference(), counts, **options)
    items = filter(None, [*file.add(lines), *file.end()])
    return counts, [record for batch in gathered(items) for record in batch.records()]


LINES = {
    "json": '{"msg":"#"}',
    "dated json": f'{{"msg":"#","time":"{TIME}"}}',
    "broken json": '{"msg":"#',
    "cri": f"{TIME} stdout F #",
    "no cri": f"{TIME} stdout is #",
    "docker": f'{{"log":"#\\n","stream":"stdout","time":"{TIME}"}}',
    "broken docker": '{"log":"#',
    "text": f"{TIME} #",
}


@pytest.mark.sampled
@pytest.mark.parametrize("odd", LINES)
@pytest.mark.parametrize("usual", ["json", "cri", "docker"])
def test_a_line_among_many_of_another_format_keeps_its_place_and_is_counted_alike(usual, odd):
    forms = [LINES[usual]] * SHORTEST_BATCH + [LINES[odd]] + [LINES[usual]] * SHORTEST_BATCH
    lines = [form.replace("#", f"line {number}") for number, form in enumerate(forms)]

    counts, records = parsed(lines)
    counts_alone, records_alone = parsed(lines, gathers=False)

    assert len(lines) == len(records)
    assert [record.text for record in records_alone] == [record.text for record in records]
    assert counts_alone == counts


def test_the_last_row_of_a_table_is_kept_although_its_quote_is_open():
    _, (record,) = parsed(["time,message", f'{TIME},"open'])

    assert "open" in record.text


@pytest.mark.parametrize("undated", ['{"msg":"a"}', '{"msg":"broken'])
@pytest.mark.parametrize("count", [1, SHORTEST_BATCH + 1])
def test_json_without_a_time_is_offered_that_of_the_dated_text_before_it(undated, count):
    file, reader = LogFile(Inference(), LineCounts()), LineReader()

    items = file.add([*[f"{TIME} up"] * SHORTEST_BATCH, f"{LATER} up", *[undated] * count])
    *_, last = (reader.read(item) for item in items if isinstance(item, LogRecord))

    assert ns_of(LATER) == ns_of(last.time)


def test_json_is_not_offered_a_time_that_was_forgotten():
    file = LogFile(Inference(), LineCounts())

    _, record = [*file.add([f"{TIME} up"]), *file.forget_time(), *file.add(['{"msg":"a"}'])]

    assert record.nearby_time is None


def test_the_line_of_a_container_is_not_overtaken_by_later_plain_lines():
    _, records = parsed([f"{TIME} stdout F a", f"{TIME} b", f"{TIME} c"])

    assert [*"abc"] == [record.text[-1] for record in records]


def test_plain_text_after_many_lines_of_json_has_the_time_of_the_last():
    _, records = parsed([*[RECORDS["json"]] * SHORTEST_BATCH, RECORDS["json"].replace(TIME, LATER), "plain"])

    assert ns_of(LATER) == records[-1].time


def test_the_named_text_of_a_table_is_not_parsed_and_its_job_is_no_label():
    file = LogFile(Inference(msg_field="what", time_field="at"), LineCounts())

    (record,) = file.add(["at,what,job", f"{TIME},a=1 b=2,web"])

    assert "a=1 b=2" == record.text
    assert Reading.VERBATIM is record.reading
    assert record.has_job_of_line
    assert ns_of(TIME) == ns_of(record.time)
    assert {"job": "web"} == record.fields


def test_only_the_first_lines_of_a_file_may_be_a_header():
    file = LogFile(Inference(), LineCounts())

    records = [*file.add(["started"]), *file.add([]), *file.add(["time,message", f"{TIME},a"]), *file.end()]

    assert ["started", "time,message", f"{TIME},a"] == [record.text for record in records]


@pytest.mark.parametrize("count", [1, SHORTEST_BATCH])
@pytest.mark.parametrize("start", ['{"log":"#"}', '{"date":1763971200,"logtag":"F","message":"#"}'])
def test_lines_in_the_json_of_a_container_are_joined_only_on_request(start, count):
    lines = [start.replace("#", text) for text in ("failed", *["  at A.b(A.java:1)"] * count)]

    assert 1 == len(parsed(lines)[1])
    assert len(lines) == len(parsed(lines, joins_containers=False)[1])


def test_a_trace_of_a_container_does_not_go_on_after_other_lines():
    lines = [f"{TIME} stderr F failed", *[LINES["json"]] * SHORTEST_BATCH, f"{TIME} stderr F \tat A.b(A.java:1)"]

    _, records = parsed(lines)

    assert len(lines) == len(records)
    assert "\tat A.b(A.java:1)" == records[-1].text


@pytest.mark.parametrize("count", [1, SHORTEST_BATCH + 1])
@pytest.mark.parametrize("between", ["01/02/2026 08:00:00 a", f'{{"msg":"a","time":"{LATER}"}}', '{"msg":""}'])
def test_json_is_not_offered_the_time_of_a_text_beyond_a_line_that_may_have_another(between, count):
    _, records = parsed([*[f"{TIME} up"] * count, between, '{"msg":"b"}'])

    assert records[-1].nearby_time is None


@pytest.mark.parametrize("count", [1, SHORTEST_BATCH])
def test_each_undated_record_after_a_dated_text_is_offered_its_time(count):
    _, (_, *records) = parsed([f"{TIME} up", *['{"msg":"a"}'] * count])

    assert [ns_of(TIME)] * count == [record.nearby_time for record in records]


@pytest.mark.parametrize("count", [1, SHORTEST_BATCH])
def test_broken_json_is_offered_the_time_of_the_last_dated_record(count):
    lines = [*[RECORDS["json"]] * count, RECORDS["json"].replace(TIME, LATER), '{"msg":"a"}', '{"msg":"cut']

    counts, records = parsed(lines)

    assert LATER == records[-1].nearby_time
    assert LineCounts(undated=2, broken_json=1) == counts


@pytest.mark.parametrize("record", ['{"msg":"a"}', '{"msg":"a","at":"soon"}'])
def test_text_after_a_record_without_a_readable_time_has_none(record):
    file = LogFile(Inference(time_field="at"), LineCounts())

    _, text = [*file.add([record, "plain"]), *file.end()]

    assert text.time is None


@pytest.mark.parametrize("name", ["json", "cri", "docker", "text"])
def test_many_lines_of_one_format_are_converted_together_unless_that_is_turned_off(name):
    def kinds(**options):
        return {*map(type, LogFile(Inference(), LineCounts(), **options).add([LINES[name]] * 2 * SHORTEST_BATCH))}

    assert {DecodedBatch} == kinds()
    assert {LogRecord} == kinds(gathers=False)


def test_json_is_decoded_among_many_undated_lines():
    _, records = parsed(['{"msg":"a"}', "n=1 user=ada"] * SHORTEST_BATCH)

    assert ["a", "n=1 user=ada"] * SHORTEST_BATCH == [record.text for record in records]


@pytest.mark.parametrize("line", ["n=1 user=ada", '{"msg":"01/02/2026 08:00:00 a"}', '{"msg":"{\\"cut"}'])
def test_an_undated_record_is_offered_the_time_of_the_text_before_it_whatever_its_message_resembles(line):
    counts, (_, record) = parsed([f"{TIME} up", line])

    assert ns_of(TIME) == record.nearby_time
    assert 0 == counts.broken_json
