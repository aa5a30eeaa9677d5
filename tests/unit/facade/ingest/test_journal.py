"""Tests of facade.ingest.protocols.journal: which entries of systemd's journal are joined."""

import pytest

from facade.ingest.protocols.journal import join_entries

TRACE = ("Traceback (most recent call last):", '  File "app.py", line 1, in <module>', "ValueError: no")


def entry(text, at_ms=0, **members):
    time_us = 1_795_507_200_000_000 + 1_000 * at_ms
    return {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(time_us), "_STREAM_ID": "a"} | members


def texts(*entries):
    return [value["MESSAGE"] for value in join_entries(entries, is_open=False).values.values()]


@pytest.mark.parametrize("member", ["_STREAM_ID", "CONTAINER_ID_FULL", "_PID", "PRIORITY"])
def test_a_trace_is_joined_around_a_line_of_another_stream_and_keeps_its_place(member):
    first, *rest = map(entry, TRACE)
    assert ["\n".join(TRACE), "other"] == texts(first, entry("other", **{member: "3"}), *rest)


def test_a_pause_of_over_a_second_ends_a_trace():
    assert 1 == len(texts(entry(TRACE[0]), entry(TRACE[1], 1_000), entry(TRACE[2], 2_000)))
    assert 2 == len(texts(entry(TRACE[0]), entry(TRACE[1], 1_001)))


@pytest.mark.parametrize("mark", [{"_LINE_BREAK": "line-max"}, {"CONTAINER_PARTIAL_MESSAGE": "true"}])
def test_the_pieces_of_a_long_line_are_joined_up_to_the_last(mark):
    pieces = entry("a", **mark), entry("b", 900, **mark), entry("c", 1_800), entry("next", 1_800)
    assert ["abc", "next"] == texts(*pieces)


def test_a_joined_entry_has_the_members_of_its_first_line_and_those_that_it_lacks():
    lines = [entry(TRACE[0], unit="first"), entry(TRACE[1], 5, unit="second", extra="x")]
    assert {0: entry("\n".join(TRACE[:2]), unit="first", extra="x")} == join_entries(lines, is_open=False).values


def test_a_line_that_is_written_as_bytes_is_joined():
    assert ["\n".join(TRACE[:2])] == texts(entry(TRACE[0]), entry([*TRACE[1].encode()]))


def test_entries_that_no_service_has_printed_are_not_joined():
    logged = [{"MESSAGE": text, "__REALTIME_TIMESTAMP": "1795507200000000", "_PID": "7"} for text in TRACE]
    assert [*TRACE] == texts(*logged)


def test_an_open_input_leaves_only_the_entry_that_may_continue():
    joined = join_entries([entry("started"), entry(TRACE[0]), entry(TRACE[1])], is_open=True)
    assert [0] == [*joined.values]
    assert [1, 2] == joined.left


def test_a_later_line_of_any_service_shows_that_an_entry_is_complete():
    joined = join_entries([entry(TRACE[0]), entry(TRACE[1]), entry("other", 1_001, _STREAM_ID="b")], is_open=True)
    assert [0] == [*joined.values]
    assert [2] == joined.left


@pytest.mark.parametrize("text", ["two\nlines", " ", None, [300]])
def test_an_entry_that_is_no_single_line_stays_as_it_is(text):
    assert [text, "next"] == texts(entry(text), entry("next"))


def test_an_open_input_leaves_a_line_whose_last_piece_is_missing():
    assert [0] == join_entries([entry('{"msg":"a', _LINE_BREAK="line-max")], is_open=True).left


def test_an_entry_with_an_unreadable_time_stays_as_it_is():
    assert [*TRACE] == texts(*(entry(text, __REALTIME_TIMESTAMP="soon") for text in TRACE))


def test_only_the_last_burst_of_a_stream_may_continue_and_for_one_second():
    lines = [entry(TRACE[0]), entry(TRACE[0], 2_000), entry("other", 1_000, _STREAM_ID="b")]

    assert [1, 2] == join_entries(lines, is_open=True).left


def test_a_trace_is_split_at_the_given_limit():
    joined = join_entries([*map(entry, TRACE)], is_open=False, entry_bytes=len("\n".join(TRACE)))

    assert {0: "\n".join(TRACE[:2]), 2: TRACE[2]} == {index: value["MESSAGE"] for index, value in joined.values.items()}
