"""Tests of common.formats.traces."""

import json
import traceback

import pytest

from common.formats.timestamps import Timestamps
from common.formats.traces import ENTRY_BYTES, EntryJoiner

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
