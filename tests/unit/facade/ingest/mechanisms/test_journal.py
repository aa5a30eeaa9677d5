"""Tests of facade.ingest.parsing.systemd_journal_multiline: the limit on a joined entry."""

from facade.ingest.parsing.systemd_journal_multiline import join_entries

TRACE = ("Traceback (most recent call last):", '  File "app.py", line 1, in <module>', "ValueError: no")


def entry(text, at_ms=0, **members):
    time_us = 1_795_507_200_000_000 + 1_000 * at_ms
    return {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "_STREAM_ID": "a"} | members


def test_a_trace_is_split_at_the_given_limit():
    joined = join_entries([*map(entry, TRACE)], is_open=False, entry_bytes=len("\n".join(TRACE)))

    assert {0: "\n".join(TRACE[:2]), 2: TRACE[2]} == {index: value["MESSAGE"] for index, value in joined.values.items()}
