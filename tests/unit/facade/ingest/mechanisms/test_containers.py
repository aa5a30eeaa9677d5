"""The lines of containers: what is held back between lists of lines, and the limits on that."""

from copy import deepcopy

import pytest

from facade.ingest.parsing.container_log_joining import ContainerLines, cri_line, cri_lines, joined
from facade.ingest.parsing.multiline_joiner import WORD_CHARACTERS

HEAD, FRAME = "Traceback (most recent call last):", '  File "app.py", line 1, in <module>'


def line(text, stream="stderr", second="00", **members):
    return {"log": text, "stream": stream, "time": f"2026-11-24T08:00:{second}Z"} | members


def texts(*lists):
    return [value["log"] for values in joined(lists) for value in values]


def test_an_unfinished_line_holds_back_only_a_limited_amount_of_others(monkeypatch):
    monkeypatch.setattr("facade.ingest.parsing.multiline_joiner.WAITING_CHARACTERS", 1_000)
    lines = ContainerLines()

    assert [] == lines.add_all([line("a", logtag="P"), line("request", "stdout")])
    assert "a" == lines.add_all([line("request", "stdout") for _ in range(10)])[0]["log"]


def test_a_line_that_is_too_long_is_split_between_words():
    def split(start):
        lines = ContainerLines(entry_bytes=12)
        complete = lines.add_all([line(start, logtag="P"), line("ret end", logtag="F")])
        return [value["log"] for value in (*complete, *lines.end())]

    assert ["the ", "secret end"] == split("the sec")


def test_a_trace_is_joined_across_lists_and_within_a_second():
    assert [f"{HEAD}\n{FRAME}"] == texts([line(HEAD)], [line(FRAME, second="01")])
    assert ["failed\n\tat A.b(A.java:1)"] == texts([line("failed")], [line("\tat A.b(A.java:1)")])
    assert [HEAD, FRAME] == texts([line(HEAD), line(FRAME, second="01.001")])


@pytest.mark.parametrize("first", ["started", HEAD])
def test_a_record_of_another_kind_does_not_overtake_a_waiting_line(first):
    other = {"msg": "other"}

    assert [line(first), other] == [value for values in joined([[line(first)], [other]]) for value in values]


@pytest.mark.parametrize("last", ["", "2026-11-24T08:00:00Z next", '{"msg":"a"}'])
def test_lines_of_stdout_that_were_held_back_are_not_lost(last):
    assert "request" in texts([line(HEAD), line("request", "stdout")], [line(last)])


def test_a_very_long_word_is_split_where_the_runtime_has_split_it():
    lines, start = ContainerLines(entry_bytes=12), "a " + "x" * (WORD_CHARACTERS + 1)

    complete = [*lines.add_all([line(start, logtag="P"), line("y", logtag="F")]), *lines.end()]

    assert [start, "y"] == [value["log"] for value in complete]


@pytest.mark.parametrize(
    "odd", ["2026-11-24T08:00:00Z stdin F a", "2026-11-24 stdout F a", "2026-11-24T08:00:00Z stdout F", "plain"]
)
def test_a_line_among_those_of_cri_is_read_as_it_is_alone(odd):
    given = ["2026-11-24T08:00:00Z stdout F a", odd]

    assert [*map(cri_line, given)] == cri_lines(given)


def values_of(*lists, **options):
    lines = ContainerLines(**options)
    return [*(value for values in lists for value in lines.add_all(values)), *lines.end()]


def test_a_list_that_ends_with_json_repeats_no_line():
    assert ["a", "b", '{"n":1}', "c"] == texts([line("a")], [line("b"), line('{"n":1}')], [line("c")])


def test_a_crash_report_goes_on_in_a_list_of_ordinary_lines():
    assert 1 == len(texts([line("panic: no"), line("goroutine 1 [running]:")], [line("main.main()")]))


@pytest.mark.parametrize("members", [{"msg": "a"}, {"message": "a", "logtag": "F"}])
def test_a_frame_does_not_continue_the_field_log_of_a_record_with_a_message(members):
    first, frame = line("failed", **members), line("\tat A.b(A.java:1)", **members)

    assert [first, frame] == values_of([dict(first)], [dict(frame)])


@pytest.mark.parametrize("between", ["request", '{"msg":"request"}'])
def test_a_trace_on_stderr_goes_on_after_a_list_of_stdout(between):
    frame = "\tat A.b(A.java:1)"

    assert [f"failed\n{frame}", between] == texts([line("failed")], [line(between, "stdout")], [line(frame)])


def test_a_record_of_logfmt_on_stderr_releases_the_lines_that_were_held_back():
    complete = ContainerLines().add_all([line(HEAD), line("one", "stdout"), line("two", "stdout"), line("a=1 b=2")])

    assert [HEAD, "one"] == [value["log"] for value in complete]


def test_a_trace_is_split_at_the_given_limit():
    values = values_of([line(HEAD), line(FRAME)], entry_bytes=len(HEAD) + 5)

    assert [HEAD, FRAME] == [value["log"] for value in values]


def test_a_line_that_is_not_joined_keeps_its_line_end():
    assert [f"{HEAD}\n"] == texts([line(f"{HEAD}\n")])


def test_a_piece_of_one_word_is_not_moved_and_each_part_has_the_time_of_its_first_piece():
    pieces = [line("abcdefgh", logtag="P"), line("ijklmnop", second="05", logtag="F")]

    assert pieces == values_of(deepcopy(pieces), entry_bytes=12)


def test_a_record_with_a_message_does_not_wait_for_a_frame():
    assert [line("failed", msg="a")] == ContainerLines().add_all([line("failed", msg="a")])
