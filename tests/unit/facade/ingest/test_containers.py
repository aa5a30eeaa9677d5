"""Tests of facade.ingest.protocols.containers: which lines of containers are joined."""

from copy import deepcopy

import pytest

from facade.ingest.protocols.containers import (
    DOCKER_PIECE,
    INTERLEAVED_LINES,
    ContainerLines,
    cri_line,
    cri_lines,
    joined,
)
from facade.ingest.protocols.streams import WORD_CHARACTERS

HEAD, FRAME = "Traceback (most recent call last):", '  File "app.py", line 1, in <module>'


def line(text, stream="stderr", second="00", **members):
    return {"log": text, "stream": stream, "time": f"2026-11-24T08:00:{second}Z"} | members


def texts(*lists):
    return [value["log"] for values in joined(lists) for value in values]


def test_a_joined_line_has_the_time_of_its_first_piece_and_is_not_partial():
    pieces = [line("a", logtag="P"), line("b", second="05", logtag="F")]
    assert [line("ab", logtag="F")] == [value for values in joined([pieces]) for value in values]


def test_the_pieces_of_two_pods_stay_apart():
    pieces = [line("a", pod="1", _p="P"), line("x", pod="2", _p="P"), line("b", pod="1"), line("y", pod="2")]
    assert ["ab", "xy"] == texts(pieces)


@pytest.mark.parametrize(("size", "count"), [(-1, 2), (0, 1), (12, 1), (13, 2)])
def test_a_piece_of_docker_is_recognised_by_its_size(size, count):
    assert count == len(texts([line("a" * (DOCKER_PIECE + size)), line("end\n")]))


def test_a_line_of_the_size_of_a_piece_is_whole_if_it_has_its_end():
    assert 2 == len(texts([line("a" * (DOCKER_PIECE - 1) + "\n"), line("next\n")]))


def test_an_unfinished_line_holds_back_only_a_limited_amount_of_others(monkeypatch):
    monkeypatch.setattr("facade.ingest.protocols.streams.WAITING_CHARACTERS", 1_000)
    lines = ContainerLines()

    assert [] == lines.add_all([line("a", logtag="P"), line("request", "stdout")])
    assert "a" == lines.add_all([line("request", "stdout") for _ in range(10)])[0]["log"]


def test_a_line_that_is_too_long_is_split_between_words_unless_it_is_json():
    def split(start):
        lines = ContainerLines(entry_bytes=12)
        complete = lines.add_all([line(start, logtag="P"), line("ret end", logtag="F")])
        return [value["log"] for value in (*complete, *lines.end())]

    assert ["the ", "secret end"] == split("the sec")
    assert ['{"a": secret end'] == split('{"a": sec')


def test_a_trace_is_joined_across_lists_and_within_a_second():
    assert [f"{HEAD}\n{FRAME}"] == texts([line(HEAD)], [line(FRAME, second="01")])
    assert ["failed\n\tat A.b(A.java:1)"] == texts([line("failed")], [line("\tat A.b(A.java:1)")])
    assert [HEAD, FRAME] == texts([line(HEAD), line(FRAME, second="01.001")])


def test_stdout_follows_a_trace_on_stderr_unless_too_many_lines_come_between():
    def between(count):
        return [line("request", "stdout") for _ in range(count)]

    within = texts([line(HEAD), *between(INTERLEAVED_LINES), line(FRAME), *between(INTERLEAVED_LINES), line(FRAME)])
    assert [f"{HEAD}\n{FRAME}\n{FRAME}", *["request"] * 2 * INTERLEAVED_LINES] == within
    assert HEAD == texts([line(HEAD), *between(INTERLEAVED_LINES + 1), line(FRAME)])[0]


def test_ordinary_lines_of_both_streams_keep_their_order():
    assert ["a", "b", "c", "d"] == texts([line("a"), line("b", "stdout"), line("c"), line("d", "stdout")])


def test_log_beside_a_message_is_an_ordinary_field():
    assert [HEAD, FRAME] == texts([line(HEAD, message="a"), line(FRAME, message="a")])


@pytest.mark.parametrize("first", ["started", HEAD])
def test_a_record_of_another_kind_does_not_overtake_a_waiting_line(first):
    other = {"msg": "other"}

    assert [line(first), other] == [value for values in joined([[line(first)], [other]]) for value in values]


def test_a_frame_of_another_pod_does_not_continue_a_trace():
    assert [HEAD, FRAME] == texts([line(HEAD, pod="1"), line(FRAME, pod="2")])


def test_without_times_a_trace_continues_but_a_crash_report_ends():
    assert 1 == len(texts([{"log": HEAD}, {"log": FRAME}]))
    assert 2 == len(texts([{"log": "panic: no"}, {"log": "next request"}]))


def test_the_times_of_fluent_bit_end_a_trace_too():
    assert 2 == len(texts([{"log": HEAD, "date": 1_795_507_200}, {"log": FRAME, "date": 1_795_507_202}]))


def test_the_cri_parser_of_fluent_bit_has_the_text_in_message():
    pieces = [
        {"message": HEAD[:5], "logtag": "P"},
        {"message": HEAD[5:], "logtag": "F"},
        {"message": FRAME, "logtag": "F"},
    ]

    assert [{"message": f"{HEAD}\n{FRAME}", "logtag": "F"}] == [
        value for values in joined([pieces]) for value in values
    ]


def test_a_text_with_several_lines_is_whole():
    assert [f"{HEAD}\n{FRAME}", FRAME] == texts([line(f"{HEAD}\n{FRAME}"), line(FRAME)])


@pytest.mark.parametrize("last", ["", "2026-11-24T08:00:00Z next", '{"msg":"a"}'])
def test_lines_of_stdout_that_were_held_back_are_not_lost(last):
    assert "request" in texts([line(HEAD), line("request", "stdout")], [line(last)])


def test_a_line_whose_last_piece_is_missing_is_kept():
    assert ["ab"] == texts([line("a", logtag="P"), line("b", logtag="P")])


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


def test_each_trace_has_its_own_limit_on_the_lines_between():
    between = [line("request", "stdout") for _ in range(INTERLEAVED_LINES)]

    assert f"{HEAD}\n{FRAME}" in texts(
        [line("warning"), *between, line('{"msg":"a"}'), line(HEAD), *between, line(FRAME)]
    )


def test_the_lines_after_a_crash_report_and_a_pause_are_entries_of_their_own():
    assert ["panic: no", "a", "b"] == texts([line("panic: no"), line("a", second="05"), line("b", second="05")])


def values_of(*lists, **options):
    lines = ContainerLines(**options)
    return [*(value for values in lists for value in lines.add_all(values)), *lines.end()]


def test_a_list_that_ends_with_json_repeats_no_line():
    assert ["a", "b", '{"n":1}', "c"] == texts([line("a")], [line("b"), line('{"n":1}')], [line("c")])


def test_a_crash_report_goes_on_in_a_list_of_ordinary_lines():
    assert 1 == len(texts([line("panic: no"), line("goroutine 1 [running]:")], [line("main.main()")]))


@pytest.mark.parametrize("other", [{"log": 7}, {"log": None}, {"n": 1}, "text", 7])
def test_a_value_without_a_text_keeps_its_place_and_ends_a_trace(other):
    given = [line("failed"), other, line("\tat A.b(A.java:1)")]

    assert given == values_of(deepcopy(given))


@pytest.mark.parametrize("members", [{"msg": "a"}, {"message": "a", "logtag": "F"}])
def test_a_frame_does_not_continue_the_field_log_of_a_record_with_a_message(members):
    first, frame = line("failed", **members), line("\tat A.b(A.java:1)", **members)

    assert [first, frame] == values_of([dict(first)], [dict(frame)])


def test_messages_are_lines_of_a_container_only_beside_its_tag():
    assert 2 == len(values_of([{"message": HEAD}, {"message": FRAME}, {"log": "a"}])[:-1])


def test_a_piece_is_recognised_by_either_tag_in_a_list_that_has_both():
    assert ["ab"] == texts([line("a", _p="P"), line("b", logtag="F")])


def test_a_line_of_the_size_of_a_piece_is_whole_without_a_stream():
    assert 2 == len(texts([{"log": "a" * DOCKER_PIECE}, {"log": "next"}]))


def test_a_piece_of_docker_is_measured_in_bytes():
    assert 1 == len(texts([line("😀" * (DOCKER_PIECE // 4)), line("end\n")]))


@pytest.mark.parametrize("between", ["request", '{"msg":"request"}'])
def test_a_trace_on_stderr_goes_on_after_a_list_of_stdout(between):
    frame = "\tat A.b(A.java:1)"

    assert [f"failed\n{frame}", between] == texts([line("failed")], [line(between, "stdout")], [line(frame)])


def test_a_trace_on_stdout_goes_on_after_a_line_of_another_pod():
    given = [line(HEAD, "stdout"), line("request", "stdout", pod="2"), line(FRAME, "stdout")]

    assert [f"{HEAD}\n{FRAME}", "request"] == texts(given)


@pytest.mark.parametrize("following", [HEAD, "panic: no", '{"n":1}', "plain"])
def test_the_next_entry_of_stderr_follows_the_lines_that_were_held_back(following):
    given = [line("\tat A.b(A.java:1)"), line("request", "stdout"), line(following), line("later", "stdout")]

    assert [value["log"] for value in given] == texts(deepcopy(given))


def test_a_record_of_logfmt_on_stderr_releases_the_lines_that_were_held_back():
    complete = ContainerLines().add_all([line(HEAD), line("one", "stdout"), line("two", "stdout"), line("a=1 b=2")])

    assert [HEAD, "one"] == [value["log"] for value in complete]


def test_a_line_of_json_does_not_overtake_a_trace():
    assert [f"{HEAD}\n{FRAME}", '{"n":1}'] == texts([line(HEAD), line(FRAME), line('{"n":1}')])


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


def test_a_trace_in_messages_is_not_joined_if_the_records_have_a_log_too():
    given = [line("a", message=HEAD, logtag="F"), line("b", message=FRAME, logtag="F")]

    assert given == values_of(deepcopy(given))


def test_a_line_of_stdout_does_not_overtake_those_that_are_held_back():
    between = [f"request {number}" for number in range(INTERLEAVED_LINES + 2)]

    assert [HEAD, *between] == texts([line(HEAD), *(line(text, "stdout") for text in between)])
