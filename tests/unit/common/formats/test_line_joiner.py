"""Tests of common.formats.line_joiner."""

import json
import traceback

import pytest

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.line_joiner import ENTRY_BYTES, FLAT_LINES, HELD_LINES, EntryJoiner, from_logged_line, shows_time
from common.formats.timestamps import Timestamps
from common.query.levels.log_levels import level_of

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


def entries(*texts, joiner=None):
    """The entries in the lines of these texts."""
    joiner = joiner or EntryJoiner(Timestamps())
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
    """Below a line without a time or a level, indentation alone joins nothing."""
    lines = ["started", "  indented", "  at noon", "plain"]

    assert lines == [entry.text for entry in entries("", *lines, " ")]


def test_an_endless_trace_is_split_without_loss():
    """Memory stays bounded."""
    text = JAVA + f"\n\tat {'a' * 200}(A.java:1)" * 6_000
    texts = [entry.text for entry in entries(text)]

    assert text == "\n".join(texts)
    assert max(map(len, texts)) < LONGEST_ENTRY_BYTES


def texts_of(*texts):
    return [entry.text for entry in entries(*texts)]


def joined_by(joiner, *texts):
    return [entry.text for entry in entries(*texts, joiner=joiner)]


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


def test_each_crash_of_a_loop_is_an_entry():
    assert [NEXT, "panic: first", "panic: second"] == texts_of(NEXT, "panic: first", "panic: second")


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


@pytest.mark.parametrize(
    "text", ["read [1]\n      paid", "info: Shop.Cart[0]", "info: Shop.Cart[0] paid\n      detail"]
)
def test_a_text_without_a_bare_header_of_dotnet_above_it_is_the_logged_line(text):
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


@pytest.mark.parametrize(
    ("first", "time_ns"), [("info: Shop.Cart[0]", None), ("01/02/2025 08:00:00 up", None), ('{"time":7}', 7)]
)
def test_the_first_line_that_starts_an_entry_decides_the_time_of_those_above_it(first, time_ns):
    joiner = EntryJoiner(Timestamps(), time_of_record={'{"time":7}': 7}.get)

    joiner.look_ahead(["a banner", first, NEXT])

    assert time_ns == joiner.time_ns


@pytest.mark.parametrize(
    "text",
    [
        f"{LOGGED}\n\n\n é",
        "java.io.IOException: no\nmore text\n\tat A.b(A.java:1)",
        "web-1  | info: Shop.Cart[0]\nweb-1  |       paid\nweb-1  |       twice",
    ],
    ids=["blank", "held", "dotnet"],
)
def test_every_kind_of_line_counts_towards_the_limit_of_an_entry(text):
    size = len(text.encode()) + 1

    assert [text] == joined_by(EntryJoiner(Timestamps(), entry_bytes=size), text)
    assert 1 < len(joined_by(EntryJoiner(Timestamps(), entry_bytes=size - 1), text))


def test_a_line_over_the_limit_is_an_entry_of_its_own():
    assert [LOGGED, NEXT] == joined_by(EntryJoiner(Timestamps(), entry_bytes=10), LOGGED, NEXT)


def test_the_rest_of_a_full_trace_is_joined_too():
    half = "failed\n\tat A.b(A.java:1)"

    assert [half, "  detail\n  detail\n  detail"] == joined_by(
        EntryJoiner(None, entry_bytes=27), half, *["  detail"] * 3
    )


def test_nothing_continues_an_entry_that_was_flushed():
    joiner = EntryJoiner(None)
    joined_by(joiner, "Traceback (most recent call last):")

    assert ["  a", "  b"] == joined_by(joiner, "  a", "  b")


def test_an_entry_keeps_its_blank_lines():
    gap = "\n" * (HELD_LINES + 5)

    assert [f"{LOGGED}{gap}end"] == texts_of(f"{LOGGED}{gap}end")


@pytest.mark.parametrize(
    "logged", [NEXT, "Exception in callback f()", "Exception ignored in: f", "panic: no\nINFO again", "an ERROR here"]
)
def test_a_trace_of_a_container_continues_a_line_that_was_logged(logged):
    trace = "java.io.IOException: no\n\tat A.b(A.java:1)"

    *_, last = joined_by(EntryJoiner(None, level_of=level_of), logged, trace)

    assert f"{logged.splitlines()[-1]}\n{trace}" == last


def test_a_record_ends_a_crash_and_gives_the_lines_of_a_container_no_time():
    joiner = EntryJoiner(None, time_of_record=lambda _record: 7)
    lines = ["panic: no", "a=1 b=2", "first", "second"]

    assert lines == joined_by(joiner, *lines)
    assert joiner.time_ns is None


def test_only_indented_lines_continue_a_line_that_has_a_level_but_no_time():
    assert [NEXT, "WARN: slow\n  query", "plain"] == texts_of(NEXT, "WARN: slow", "  query", "plain")


@pytest.mark.parametrize(
    "line",
    [
        "::1 - - [24/Foo/2025:99] x",
        "081109 203615 up",
        "[    1.123456] up",
        "Nov 31 08:00 up",
        "E1131 08:00:00.1 up",
        "2025-11-24\N{NO-BREAK SPACE}08:00:02 up",
    ],
)
def test_a_record_or_any_kind_of_time_ends_a_dated_entry(line):
    assert [NEXT, line] == texts_of(NEXT, line)


def test_an_indented_time_starts_an_entry_only_among_lines_that_are_not_joined_or_are_indented_too():
    assert [f"  {LOGGED}", f"  {NEXT}"] == texts_of(f"  {LOGGED}", f"  {NEXT}")
    assert [None, Timestamps().leading(NEXT)] == [entry.time_ns for entry in entries("plain", f"  {NEXT}")]
    assert not shows_time(f"  {NEXT}")


def test_a_line_with_a_level_is_no_part_of_the_message_of_an_exception():
    assert "java.io.IOException: no" == texts_of("java.io.IOException: no", "main INFO up", "\tat A.b(A.java:1)")[0]


def test_a_frame_does_not_continue_json():
    assert 2 == len(entries('{"msg":"a"}', "\tat A.b(A.java:1)"))


@pytest.mark.parametrize(
    ("rest", "count"), [('{"a":1}', 2), ('got {"a":1} twice', 1), ("got {a}", 1), ('"GET / HTTP/1.1" 200 1', 2)]
)
def test_nothing_continues_a_dated_line_that_is_a_record(rest, count):
    assert count == len(entries(f"2025-11-24T08:00:00Z {rest}", "plain"))


def test_only_a_service_is_continued_by_its_own_lines_and_ended_by_others():
    assert [f"{NEXT}\nname | size\nid | 7"] == texts_of(NEXT, "name | size", "id | 7")
    assert [f"web-1  | {NEXT}\nweb-1  | b", "db-1  | c"] == texts_of(f"web-1  | {NEXT}", "web-1  | b", "db-1  | c")


@pytest.mark.parametrize(
    "announcement", ["Exception in thread worker:", "During handling of the above exception, another occurred:\n"]
)
def test_a_traceback_stays_with_the_line_that_announced_it(announcement):
    trace = f'{announcement}\nTraceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1'

    assert texts_of(NEXT, trace)[-1].endswith(trace)


@pytest.mark.parametrize(
    ("texts", "count"),
    [
        ([NEXT, "TypeError: no\n    at f (/a.js:2:1)"], 2),
        ([NEXT, "  detail", "TypeError: no\n    at f (/a.js:2:1)"], 2),
        ([LOGGED, "TypeError: no\n    at f (/a.js:2:1)"], 1),
        ([NEXT, "detail", "more", "ERROR_CODE 5"], 1),
        ([NEXT, "java.io.IOException: no"], 1),
        ([NEXT, 'Traceback (most recent call last):\n  File "a.py", line 1, in f'], 1),
        ([NEXT, 'Traceback (most recent call last):\n  File "a.py", line 1, in <module>'], 2),
    ],
)
def test_an_error_that_no_line_has_logged_is_an_entry_of_its_own(texts, count):
    assert count == len(joined_by(EntryJoiner(Timestamps(), level_of=level_of), *texts))


def test_any_flat_line_may_start_an_error_that_was_not_logged():
    joiner = EntryJoiner(Timestamps(), level_of=lambda text, _fields: "error" if text.startswith("boom") else "")

    assert [NEXT, "boom"] == joined_by(joiner, NEXT, "boom")
    assert [f"{NEXT}\ndetail", "boom"] == joined_by(joiner, NEXT, "detail", "boom")


def test_long_flat_lines_are_a_log_of_their_own_before_they_fill_an_entry():
    few = ["x" * (ENTRY_BYTES // 10)] * 12
    many = ["x" * (ENTRY_BYTES // (HELD_LINES + 10))] * (HELD_LINES + 12)

    assert texts_of(NEXT, *few)[0].startswith(f"{NEXT}\nx")
    assert [NEXT, *many] == texts_of(NEXT, *many)


@pytest.mark.parametrize(
    ("header", "text"),
    [("read [1]", "      paid"), ("info: Shop.Cart[0] paid", "      again"), ("info: Shop.Cart[0]", "a      b")],
)
def test_only_an_indented_text_continues_only_a_bare_header_of_dotnet(header, text):
    assert 2 == len(entries(*(f"Nov 24 08:00:00 web-1 shop[7]: {line}" for line in (header, text))))


def test_the_text_of_dotnet_does_not_overtake_a_line_between():
    texts = ["web-1  | info: Shop.Cart[0]", "db-1   | ready", "web-1  |       paid"]

    assert texts == texts_of(*texts)


def test_a_blank_line_does_not_part_a_traceback_from_its_announcement():
    trace = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 1'
    text = f"{LOGGED}\nDuring handling of the above exception, another occurred:\n\n{trace}"

    assert [text] == texts_of(text)


def test_an_indented_line_is_never_the_first_of_an_error_that_was_not_logged():
    joiner = EntryJoiner(Timestamps(), level_of=lambda text, _fields: "error" if "boom" in text else "")

    assert [f"{NEXT}\n  detail", "boom"] == joined_by(joiner, NEXT, "  detail", "boom")
