"""Tests of facade.ingest.parsing.logfile: a file that arrives as a stream, and the path for many lines."""

import pytest

from facade.ingest.parsing import csv_and_tsv
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.logfile import LineCounts, LogFile
from facade.ingest.record_types import SHORTEST_BATCH, DecodedBatch, LogRecord, gathered
from tests.support.ingest import stored

pytestmark = pytest.mark.usefixtures("endless_turns")
TIME, LATER = "2025-11-24T08:00:00.000Z", "2025-11-24T08:00:09.000Z"
CRASH = "panic: no\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:7 +0x1d\nexit status 2"
CSV = f'Date,Host,Status,Message\n{TIME},web-1,error,"a, ""b""\n\nc"\n{LATER},,info,d\n'


def post(http, *lines, query=""):
    """The response to a file."""
    return http.simulate_post(f"/v1/ingest?{query}", body="\n".join(lines).encode()).json


def texts(http):
    """The stored texts, in the order of time."""
    return [text for text, _, _ in stored(http)]


@pytest.mark.parametrize("text", [CSV, f"{TIME} up\n{CRASH}\n", f"{TIME} stdout P a\n{TIME} stdout F b\n"])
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


@pytest.mark.parametrize("last", ["c", 'c "d" e'])
def test_a_stray_quote_beyond_the_limit_swallows_no_rows(http, monkeypatch, last):
    """Many tools write TSV without quoting."""
    monkeypatch.setattr(csv_and_tsv, "ROW_CHARACTERS", 10)
    post(http, "time\tmessage", *(f"{TIME}\t{text}" for text in ('"a', "b", last)))

    assert ['"a', "b", last] == texts(http)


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


def test_json_is_not_offered_a_time_that_was_forgotten():
    file = LogFile(Inference(), LineCounts())

    _, record = [*file.add([f"{TIME} up"]), *file.forget_time(), *file.add(['{"msg":"a"}'])]

    assert record.nearby_time is None


def test_only_the_first_lines_of_a_file_may_be_a_header():
    file = LogFile(Inference(), LineCounts())

    records = [*file.add(["started"]), *file.add([]), *file.add(["time,message", f"{TIME},a"]), *file.end()]

    assert ["started", "time,message", f"{TIME},a"] == [record.text for record in records]


@pytest.mark.parametrize("name", ["json", "cri", "docker", "text"])
def test_many_lines_of_one_format_are_converted_together_unless_that_is_turned_off(name):
    def kinds(**options):
        return {*map(type, LogFile(Inference(), LineCounts(), **options).add([LINES[name]] * 2 * SHORTEST_BATCH))}

    assert {DecodedBatch} == kinds()
    assert {LogRecord} == kinds(gathers=False)
