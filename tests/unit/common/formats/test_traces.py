"""Tests of common.formats.traces."""

import json
import traceback

import pytest

from common.formats.timestamps import Timestamps
from common.formats.traces import ENTRY_BYTES, FLAT_LINES, HELD_LINES, EntryJoiner, from_logged_line

LOGGED, NEXT = "2025-11-24 08:00:00 ERROR failed", "2025-11-24 08:00:01 INFO up"
JAVA = """java.lang.IllegalStateException: no order
for this customer
\tat com.shop.Cart.pay(Cart.java:7) ~[shop.jar:1.0]
\tSuppressed: java.io.IOException: closed
\t\t... 1 more
Caused by: org.postgresql.util.PSQLException: ERROR: duplicate key
  Detail: Key (id)=(7) already exists.
\tat java.base/java.lang.Thread.run(Thread.java:833)
\t... 12 common frames omitted"""


def python_trace(error):
    """The real traceback of an error that has a cause."""
    try:
        try:
            json.loads("{")
        except ValueError as cause:
            raise error from cause
    except BaseException:
        return traceback.format_exc().rstrip()


def entries(*texts):
    """The entries in the lines of these texts."""
    joiner = EntryJoiner(Timestamps())
    return [entry for line in "\n".join(texts).split("\n") for entry in joiner.add(line)] + list(joiner.flush())


@pytest.mark.parametrize(
    "trace",
    [
        JAVA,
        "\n".join(f"\x1b[31m{line}\x1b[0m" for line in JAVA.splitlines()),
        python_trace(TimeoutError("no answer")),
        python_trace(KeyboardInterrupt()),
        python_trace(ValueError("1 validation error\nname\n  Field required")),
        python_trace(ExceptionGroup("tasks", [ValueError(1), OSError(2)])),
    ],
    ids=["java", "colours", "python", "bare", "multi-line", "group"],
)
@pytest.mark.parametrize("after", [NEXT, "level=info n=1", '{"msg":"a"}', "INFO:root:up"])
def test_a_stack_trace_is_one_entry_with_the_line_that_logged_it(trace, after):
    """It takes no unrelated line with it."""
    for texts in (
        [f"{LOGGED}\n{trace}", after],
        [f"{LOGGED}\n\n{trace}", after],
        [f"ERROR:root:failed\n{trace}", after],
        ["starting", trace, trace, after],
        ['{"level":"ERROR"}', trace],
    ):
        assert texts == [entry.text for entry in entries(*texts)]


def test_a_multi_line_error_ends_at_the_next_timestamp():
    """Nothing else marks its end."""
    text = LOGGED + "\n" + python_trace(ValueError("first\nsecond"))

    assert [text, NEXT] == [entry.text for entry in entries(text, "", NEXT)]


def test_a_crash_has_the_time_of_the_line_before_it():
    """It is an entry of its own."""
    crash = f'Exception in thread "main" {JAVA}'
    before, entry = entries(NEXT, crash)

    assert (crash, before.time_ns) == entry


def test_other_lines_stay_apart():
    """Without times, indentation alone joins nothing."""
    lines = ["ERROR failed", "  indented", "  at noon", "plain"]

    assert lines == [entry.text for entry in entries("", *lines, " ")]


def test_an_endless_trace_is_split_without_loss():
    """Memory stays bounded."""
    text = JAVA + f"\n\tat {'a' * 200}(A.java:1)" * 3_000
    texts = [entry.text for entry in entries(text)]

    assert text == "\n".join(texts)
    assert max(map(len, texts)) < ENTRY_BYTES


def texts_of(*texts):
    return [entry.text for entry in entries(*texts)]


def test_many_flat_lines_are_a_log_of_their_own():
    flat = [f"line {number}" for number in range(FLAT_LINES)]
    assert [f"{NEXT}\n  detail", *flat] == texts_of(NEXT, "  detail", *flat)
    assert 1 == len(entries(NEXT, *flat[1:]))
    assert 1 == len(entries(NEXT, *flat[1:], "  indented", "flat"))


def test_a_time_in_an_indented_line_is_only_a_value():
    assert [f"{LOGGED}\n  {NEXT}"] == texts_of(LOGGED, f"  {NEXT}")


def test_a_line_with_a_level_is_a_new_entry_but_an_unreadable_time_inherits_none():
    dated, levelled, unreadable = entries(NEXT, "WARN: slow", "01/02/2025 08:00:00 up")
    assert dated.time_ns == levelled.time_ns
    assert unreadable.time_ns is None


def test_a_crash_is_split_off_once():
    crash = "panic: first\nfatal error: second"
    assert [NEXT, crash] == texts_of(NEXT, crash)


def test_the_lines_of_another_compose_service_do_not_continue_an_entry():
    first = f"web-1  | {LOGGED}\nweb-1  | detail"
    assert [first, "db-1   | ready"] == texts_of(first, "db-1   | ready")


def test_lines_before_the_first_timestamp_get_its_time():
    joiner, lines = EntryJoiner(Timestamps()), ["a banner", NEXT]
    joiner.look_ahead(lines)
    (banner,) = [entry for line in lines for entry in joiner.add(line)]
    assert Timestamps().leading(NEXT) == banner.time_ns


def test_a_line_after_a_record_has_the_time_of_that_record():
    joiner = EntryJoiner(Timestamps(), time_of_record=lambda _record: 7)
    joiner.add('{"msg":"up"}')
    joiner.add("plain")
    assert [7] == [entry.time_ns for entry in joiner.flush()]


def test_the_logged_line_of_dotnet_follows_its_header_and_its_scopes():
    entry = "info: Shop.Cart[0]\n      => RequestPath:/pay\n      paid"
    assert [entry, "plain"] == texts_of(entry, "plain")
    assert "paid" == from_logged_line(entry)


def test_a_forgotten_time_is_not_taken_from_the_last_record_either():
    joiner = EntryJoiner(Timestamps(), time_of_record=lambda _record: 7)
    joiner.add('{"msg":"up"}')

    joiner.forget_time()
    joiner.add("plain")

    assert [None] == [entry.time_ns for entry in joiner.flush()]


def test_each_entry_counts_its_own_flat_lines():
    text = "\n".join([NEXT, *["detail"] * (FLAT_LINES - 1)])

    assert [text, text] == texts_of(text, text)


def test_blank_lines_between_many_flat_ones_are_no_entries():
    flat = [f"line {number}" for number in range(FLAT_LINES)]

    assert [NEXT, *flat] == texts_of(NEXT, "\n\n".join(flat))


def test_an_uncaught_exception_keeps_the_lines_of_its_message():
    crash = f'Exception in thread "main" {JAVA}'

    assert ["starting", crash] == texts_of("starting", crash)


def test_the_message_of_an_exception_has_a_limit_on_its_lines():
    def count(lines):
        return len(entries("java.io.IOException: no", *["text"] * lines, "\tat A.b(A.java:1)"))

    assert 1 == count(HELD_LINES)
    assert 1 < count(HELD_LINES + 1)


def test_an_unrelated_traceback_is_an_entry_of_its_own():
    trace = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1'

    assert [f"{LOGGED}\n{trace}", trace] == texts_of(LOGGED, trace, trace)


def test_an_entry_may_have_exactly_its_limit_with_its_line_ends():
    def count(entry_bytes):
        joiner = EntryJoiner(Timestamps(), entry_bytes=entry_bytes)
        return len([*joiner.add(LOGGED), *joiner.add(" é"), *joiner.flush()])

    size = len(f"{LOGGED}\n é\n".encode())
    assert 1 == count(size)
    assert 2 == count(size - 1)


@pytest.mark.parametrize("text", ["read [1]\n      paid", "info: Shop.Cart[0]"])
def test_any_other_text_is_its_own_logged_line(text):
    assert text == from_logged_line(text)


@pytest.mark.parametrize(
    ("lines", "record_ns"), [(['{"msg":"a"}', NEXT, "plain"], 7), ([NEXT, '{"msg":"a"}', "plain"], None)]
)
def test_an_undated_line_has_the_time_of_the_nearest_line_that_has_one(lines, record_ns):
    joiner = EntryJoiner(Timestamps(), time_of_record=lambda _record: record_ns)
    for line in lines:
        joiner.add(line)

    assert [Timestamps().leading(NEXT)] == [entry.time_ns for entry in joiner.flush()]


@pytest.mark.parametrize(("host", "count"), [("web-1", 1), ("web-2", 2)])
def test_the_text_of_dotnet_continues_only_a_header_of_the_same_source(host, count):
    header, text = "Nov 24 08:00:00 web-1 shop[7]: info: Shop.Cart[0]", f"Nov 24 08:00:01 {host} shop[7]:       paid"

    assert count == len(entries(header, text))
