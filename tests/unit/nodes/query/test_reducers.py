"""What the replies of scans say about a few batches, and where they end."""

import pytest

from common import ids
from common.protocol.requests_and_replies import Read
from common.query.grouping.group_by_dimensions import RECORD_KIND, VALUE_CHARACTERS, values_of
from common.query.levels.log_levels import LEVELS
from common.query.protocol.partial_count_encoding import FinalSteps
from common.query.protocol.sample_encoding import SAMPLED_CHARACTERS
from common.query.protocol.summary_requests import COUNTED_VALUES, Classify, Count, Sample, Survey
from common.query.reducers.counts_by_value import REST
from nodes.query.reducers import counts, field_listing, message_patterns, random_samples, search_pages
from nodes.query.reducers.base import PortionOverflowError
from nodes.query.resources.memory import DEFAULT_MEMORY
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.unit.nodes.query.small_logs import NOW_MS, message, reducer_of, search_of


def reply_to(request, *batches, cursor=None):
    """The reply after one portion with some lists of messages. The scan stops at `cursor`, unless it does earlier."""
    reducer = reducer_of(request)
    return reducer.finish(reducer.add(map(MessageBatch, batches)) or cursor)


def by_second(*hosts_of_seconds):
    """For each second from NOW_MS on, a message for each letter, which is its host."""
    return [
        message(ms=NOW_MS + 1_000 * second, host=host, n=number)
        for second, hosts in enumerate(hosts_of_seconds)
        for number, host in enumerate(hosts)
    ]


@pytest.mark.parametrize(("newest_first", "texts"), [(False, "abc"), (True, "fed")])
def test_a_page_merges_overlapping_batches_up_to_its_limit(newest_first, texts, monkeypatch):
    monkeypatch.setattr(search_pages, "DECODED", 1)
    messages = list(map(message, "abcdef"))
    page = reply_to(Read(after="", limit=3, newest_first=newest_first), messages[:1], messages[1:5], messages[5:])
    assert "".join(entry.msg for entry in page.entries) == texts
    assert page.next == page.entries[-1].id


def test_a_page_ends_with_the_message_that_reaches_its_bytes(monkeypatch):
    monkeypatch.setattr(search_pages, "PAGE_BYTES", 1_500)
    messages = [message("x" * 1_000) for _ in range(3)]
    assert reply_to(Read(after="", limit=10), messages).next == messages[1].id


@pytest.mark.parametrize("few_values", [0, 200], ids=["in Arrow", "in Python"])
def test_inner_steps_have_their_top_values_and_the_outer_ones_keep_all_for_merging(few_values, monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", few_values)
    messages = by_second("abc", "dccb", "ba", "abc")
    request = Count(step_ms=1_000, by=("host",), top=2)
    summaries = reply_to(request, messages[::2], messages[1::2], cursor=messages[-1].id).summaries
    assert [summary.messages for summary in summaries] == [3, 4, 2, 3]
    assert [list(summary.values) for summary in summaries] == [
        [("a", 1), ("b", 1), ("c", 1)],
        [("c", 2), ("b", 1)],
        [("a", 1), ("b", 1)],
        [("a", 1), ("b", 1), ("c", 1)],
    ]
    assert [summary.has_more for summary in summaries] == [False, True, False, False]


def test_a_statistic_ranks_a_rare_value_first_among_many(monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", 0)
    monkeypatch.setattr(counts, "SENT_VALUES", 1)
    [summary] = reply_to(Count(step_ms=1_000, by=("host",), of="n", sort="max", top=1), by_second("aab")).summaries
    assert summary.values == (("b", 1),)


@pytest.mark.parametrize("by", [(), ("host",)])
def test_a_full_count_ends_before_a_step_and_has_all_of_the_earlier_ones(by, monkeypatch):
    monkeypatch.setattr(counts, "PAGE_MESSAGES", 2)
    messages = by_second("aa", "aaa", "a", "a")
    reply = reply_to(Count(step_ms=1_000, by=by), messages[::2], messages[1::2])
    assert [step.messages for step in reply.steps] == [2, 3]
    assert reply.next == ids.last_id(NOW_MS + 1_999)
    assert reply_to(Count(step_ms=1_000, by=by), messages[:5]).next is None


def test_a_count_whose_values_fill_a_reply_ends_before_a_step(monkeypatch):
    monkeypatch.setattr(counts, "PAGE_BYTES", 1)
    reply = reply_to(Count(step_ms=1_000, by=("host",)), by_second("a", "a", "a", "a"))
    assert reply.next == ids.last_id(reply.steps[-1].begin_ms + 999)


def test_a_count_in_overtime_ends_as_soon_as_its_step_is_complete():
    reducer = reducer_of(Count(step_ms=1_000, by=("host",)))
    reducer.is_overdue = True
    assert reducer.add([MessageBatch(by_second("ab", "a"))]) == ids.last_id(NOW_MS + 999)


@pytest.mark.parametrize(("hosts", "needs_overtime"), [("aab", False), ("abc", True)])
@pytest.mark.parametrize("few_values", [0, 200], ids=["in Arrow", "in Python"])
def test_a_step_needs_overtime_if_a_reply_cannot_have_all_its_values(few_values, hosts, needs_overtime, monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", few_values)
    monkeypatch.setattr(counts, "SENT_VALUES", 2)
    reducer = reducer_of(Count(step_ms=1_000, by=("host",)))
    reducer.add([MessageBatch(by_second(hosts))] * 2)
    assert reducer.needs_overtime() == needs_overtime


@pytest.mark.parametrize(
    ("bounds", "cursor", "is_reduced"),
    [
        ({}, None, True),
        ({"after": ids.last_id(NOW_MS - 1), "before": ids.first_id(NOW_MS + 1_000)}, None, True),
        ({}, ids.last_id(NOW_MS + 999), True),
        ({"after": ids.first_id(NOW_MS)}, None, False),
        ({"before": ids.last_id(NOW_MS + 999)}, None, False),
        ({}, ids.last_id(NOW_MS + 998), False),
    ],
    ids=["no split", "a split with the step", "ends with it", "lacks its start", "lacks its end", "ends inside it"],
)
def test_a_step_is_reduced_to_what_is_listed_only_if_no_other_reply_has_a_part_of_it(bounds, cursor, is_reduced):
    final = FinalSteps(after="", before="", percents=("50",), top=1)
    request = Count(step_ms=1_000, by=("host",), of="n", final=final, **bounds)
    [summary] = reply_to(request, by_second("aab"), cursor=cursor).summaries
    assert {part.value for part in summary.numbers} == {"", "a", REST if is_reduced else "b"}


def test_each_step_has_its_own_numbers_and_skipped_values():
    messages = [message(n=1), message(n="slow"), message(), message(ms=NOW_MS + 1_000, n=-0.3)]
    reply = reply_to(Count(step_ms=1_000, of="n", bins=10), messages)
    assert [summary.numbers[0].total for summary in reply.summaries] == [1, -0.3]
    assert [caveats.skipped for caveats in reply.caveats] == [1, 0]
    assert [cell * 10.0**exponent for exponent, [(cell, _)] in reply.histograms] == pytest.approx([1, -0.3])


def test_long_values_are_counted_by_their_start_and_an_empty_one_is_no_group():
    start = "x" * VALUE_CHARACTERS
    messages = [message(host=host) for host in (start, start + "y", "")]
    [summary] = reply_to(Count(step_ms=1_000, by=("host",)), messages).summaries
    assert summary.values == ((start, 2),)


def test_a_field_list_adds_up_its_batches_and_has_empty_values():
    reply = reply_to(Survey(), [message(a=""), message(a="x")], [message(a="x"), message()])
    [(_, summary)] = reply.fields
    assert reply.messages == 4
    assert summary.messages == 3
    assert dict(summary.values) == {"x": 2, "": 1}
    assert not reply.has_more


def test_a_field_that_one_batch_has_left_out_is_approximate(monkeypatch):
    monkeypatch.setattr(field_listing, "FIELD_NAMES", 1)
    reply = reply_to(Survey(), [message(a=1), message(a=1, b=1)], [message(b=1)])
    assert {name: summary.is_approximate for name, summary in reply.fields} == {"a": False, "b": True}
    assert reply.has_more


@pytest.mark.slow
def test_a_field_list_says_that_its_batches_have_too_many_names_together():
    batches = [[message(**{f"{prefix}{number}": 1 for number in range(101)})] for prefix in "ab"]
    assert reply_to(Survey(), *batches).has_more


def test_a_form_spans_its_messages_in_overlapping_batches():
    messages = [message(f"took {second}", ms=NOW_MS + 1_000 * second) for second in (0, 1, 100, 101)]
    messages.insert(2, message("took 2", ms=NOW_MS + 2_000, level="warn"))
    reply = reply_to(Classify(), [messages[0], messages[4]], messages[1:3], messages[3:4])
    [form] = reply.forms
    assert form.messages == 5
    assert LEVELS[form.level] == "warn"
    assert form.first_ms == NOW_MS
    assert form.last_id == messages[4].id
    assert reply.step_ms == 5_000
    assert dict(zip(form.steps, form.counts, strict=True)) == {NOW_MS // 5_000: 3, NOW_MS // 5_000 + 20: 2}


def test_the_form_of_a_match_has_its_own_error():
    messages = [message("failed", error="gone"), message("failed", error="timeout")]
    [form] = reply_to(Classify(search=search_of("timeout")), messages).forms
    assert form.form == "failed: timeout"


def test_a_portion_with_too_many_forms_leaves_the_reply_as_it_was(monkeypatch):
    monkeypatch.setattr(message_patterns, "REPLY_FORMS", 2)
    reducer = reducer_of(Classify())
    reducer.add([MessageBatch([message("one"), message("two")])])
    with pytest.raises(PortionOverflowError):
        reducer.add([MessageBatch([message("one")]), MessageBatch([message("three")])])
    assert {form.form: form.messages for form in reducer.finish(None).forms} == {"one": 1, "two": 1}


@pytest.mark.parametrize("selection", ["slow", '| extract "<word> " | word=slow'])
@pytest.mark.parametrize(("other_share", "expected"), [(1, {True: ["a"], False: ["b", None]}), (0, {True: ["a"]})])
def test_a_sample_divides_the_found_messages_by_the_selection(selection, other_share, expected):
    messages = [message("slow call", host="a"), message("call", host="b"), message("slow", host="c"), message("call")]
    request = Sample(search=search_of("call"), selection=search_of(selection), other_share=other_share, names=("host",))
    hosts = {chunk.matches: chunk.columns[1] for chunk in reply_to(request, messages).chunks}
    assert {kind: [column.values[index] for index in column.indices()] for kind, column in hosts.items()} == expected


def test_a_sample_refuses_the_portion_that_would_overfill_its_reply(monkeypatch):
    monkeypatch.setattr(random_samples, "MOST_BYTES", 200)
    reducer = reducer_of(Sample(names=("host",)))
    batch = MessageBatch([message(host="x" * 90)])
    reducer.add([batch])
    with pytest.raises(PortionOverflowError):
        reducer.add([batch])
    assert len(reducer.finish(None).chunks) == 1


def test_a_very_late_count_ends_after_its_first_step():
    reducer = reducer_of(Count(step_ms=1_000, by=("host",)))
    reducer.limits.is_very_late = lambda: True
    assert reducer.add([MessageBatch(by_second("a", "a", "a"))]) == ids.last_id(NOW_MS + 999)


def test_the_last_portion_of_a_late_count_keeps_all_steps_but_the_last_of_any_batch():
    messages = by_second("a", "a", "a", "a")
    reducer = reducer_of(Count(step_ms=1_000, by=("host",)))
    reducer.is_last_before_timeout = True
    assert reducer.add([MessageBatch(messages[::2]), MessageBatch(messages[1::2])]) == ids.last_id(NOW_MS + 2_999)


@pytest.mark.parametrize(
    ("options", "cursor", "is_cut"),
    [
        ({}, None, True),
        ({}, ids.last_id(NOW_MS), False),
        ({"after": ids.last_id(NOW_MS - 1)}, None, False),
        ({"before": ids.last_id(NOW_MS + 1)}, None, False),
        ({"group": ("host", "@pattern")}, None, False),
    ],
)
def test_the_last_step_keeps_its_rare_values_if_a_facade_may_merge_it(options, cursor, is_cut, monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", 0)
    messages = by_second([f"h{number}" for number in range(COUNTED_VALUES + 1)])
    [summary] = reply_to(
        Count(step_ms=1_000, top=1, **{"group": ("host",)} | options), messages, cursor=cursor
    ).summaries
    assert len(summary.values) == (COUNTED_VALUES if is_cut else COUNTED_VALUES + 1)
    assert summary.has_more == is_cut


def test_the_values_of_a_short_and_of_a_long_batch_add_up(monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", 1)
    reply = reply_to(Count(step_ms=1_000, by=("host",)), by_second("abb"), by_second("aa"))
    assert reply.summaries[0].values == (("a", 3), ("b", 2))


@pytest.mark.parametrize(("limit_bytes", "is_full"), [(10, True), (1_000, False)])
def test_a_count_is_large_and_full_by_the_memory_of_its_values(limit_bytes, is_full, monkeypatch):
    monkeypatch.setattr(counts, "FEW_VALUES", 0)
    memory = DEFAULT_MEMORY._replace(answer_bytes=limit_bytes, small_bytes=1_010 - limit_bytes)
    reducer = reducer_of(Count(step_ms=1_000, by=("host",)), memory)
    reducer.add([MessageBatch(by_second("abc"))])
    assert reducer.is_full() == is_full
    assert reducer.is_large() != is_full


@pytest.mark.parametrize(("limit", "options"), [("SORTED_VALUES", {"sort": "max"}), ("EXACT_POINTS", {})])
@pytest.mark.parametrize(("hosts", "is_full"), [("ab", False), ("abc", True)])
def test_a_count_is_full_beyond_its_limit_on_values_or_numbers(limit, options, hosts, is_full, monkeypatch):
    monkeypatch.setattr(counts, limit, 2)
    reducer = reducer_of(Count(step_ms=1_000, by=("host",), of="n", **options))
    reducer.add([MessageBatch(by_second(hosts))])
    assert reducer.is_full() == is_full


@pytest.mark.parametrize(("bins", "steps"), [(0, 3), (10, 2)])
def test_numbers_and_histograms_count_towards_the_size_of_a_reply(bins, steps, monkeypatch):
    monkeypatch.setattr(counts, "PAGE_BYTES", counts.PART_BYTES + 2 * counts.POINT_BYTES)
    assert len(reply_to(Count(step_ms=1_000, of="n", bins=bins), by_second(*["aa"] * 5)).steps) == steps


@pytest.mark.parametrize(
    ("reply_bytes", "sketched"), [(3 * counts.POINT_BYTES, ()), (3 * counts.POINT_BYTES - 1, ("",))]
)
def test_numbers_that_would_overfill_a_frame_are_sent_as_a_sketch(reply_bytes, sketched, monkeypatch):
    monkeypatch.setattr(counts, "REPLY_BYTES", reply_bytes)
    assert reply_to(Count(step_ms=1_000, of="n"), by_second("aaa")).caveats[0].sketched == sketched


def test_patterns_get_no_overtime(monkeypatch):
    monkeypatch.setattr(counts, "SENT_VALUES", 1)
    reducer = reducer_of(Count(step_ms=1_000, group=("@pattern",)))
    reducer.add([MessageBatch([message("one"), message("two")])])
    assert not reducer.needs_overtime()


def test_an_unlisted_group_and_those_beyond_the_top_give_their_numbers_to_the_rest():
    final = FinalSteps(after="", before="", percents=("50",), top=1, unlisted=("a",))
    [summary] = reply_to(Count(step_ms=1_000, by=("host",), of="n", final=final), by_second("aaabbc")).summaries
    assert summary.values == (("b", 2),)
    assert {part.value: part.total for part in summary.numbers} == {"": 15, "b": 7, REST: 8}


def test_a_step_that_begins_with_the_whole_question_sends_only_the_points_of_its_percentiles():
    after = ids.first_id(NOW_MS)
    final = FinalSteps(after=after, before="", percents=("50",), top=1)
    [summary] = reply_to(Count(step_ms=1_000, of="n", after=after, final=final), by_second("a" * 30)).summaries
    [part] = summary.numbers
    assert len(part.points) < 10
    assert sum(part.weights) == 30


def test_a_step_without_a_number_has_an_empty_histogram_and_a_count_without_statistics_no_caveats():
    [histogram] = reply_to(Count(step_ms=1_000, of="host", bins=10), by_second("a")).histograms
    assert histogram.cells == ()
    assert reply_to(Count(step_ms=1_000, by=("host",)), by_second("a")).caveats == ()


@pytest.mark.parametrize(
    ("before", "cursor", "seconds"),
    [
        ("", None, [0, 1]),
        (ids.last_id(NOW_MS + 9_500), None, [0, 1, 9]),
        (ids.last_id(NOW_MS + 9_500), ids.last_id(NOW_MS + 5_500), [0, 1, 5]),
    ],
)
@pytest.mark.parametrize("by", [(), ("host",)])
def test_a_client_may_end_a_count_before_each_step_and_before_the_one_in_which_it_ends(by, before, cursor, seconds):
    reducer = reducer_of(Count(step_ms=1_000, by=by, before=before))
    reducer.add([MessageBatch(by_second("a", "a"))])
    reducer.finish(cursor)
    assert reducer.stops(cursor) == [ids.last_id(NOW_MS + 1_000 * second - 1) for second in seconds]


@pytest.mark.parametrize(("step_ms", "likely_end"), [(1_000, ids.last_id(NOW_MS + 1_001_000)), (3_600_000, "")])
def test_a_count_in_short_steps_expects_to_end_after_a_page_of_them(step_ms, likely_end):
    assert reducer_of(Count(step_ms=step_ms, after=ids.first_id(NOW_MS))).likely_end == likely_end


@pytest.mark.parametrize(
    "scan_request",
    [Classify(search=search_of("absent")), Sample(search=search_of("absent")), Survey(search=search_of("absent"))],
)
def test_a_reply_without_matches_still_has_its_cursor(scan_request):
    assert reply_to(scan_request, [message()], cursor=ids.last_id(NOW_MS)).next == ids.last_id(NOW_MS)


def test_undated_forms_have_their_counts_but_no_example():
    [form] = reply_to(Classify(dated=False), by_second("a", "a")).forms
    assert form.messages == 2
    assert form.level == -1
    assert form.last_id == ""
    assert form.first_ms == 0


def test_many_batches_with_one_form_fit_into_the_room_of_one(monkeypatch):
    monkeypatch.setattr(message_patterns, "MOST_BYTES", message_patterns.FORM_BYTES + 2 * message_patterns.STEP_BYTES)
    [form] = reply_to(Classify(), *([message()] for _ in range(3))).forms
    assert form.messages == 3
    with pytest.raises(PortionOverflowError):
        reply_to(Classify(), by_second("a", "a", "a"))


def test_a_sample_has_the_step_of_each_message_and_truncates_long_values():
    messages = [message(ms=NOW_MS + 1_999, host="x" * 300), message(ms=NOW_MS + 2_000, host="y")]
    [chunk] = reply_to(Sample(names=("host",), step_ms=1_000), messages).chunks
    steps, hosts = chunk.columns
    assert [int(step) - NOW_MS // 1_000 for step in steps.values] == [1, 2]
    assert hosts.values == ("x" * SAMPLED_CHARACTERS, "y")


def test_a_sample_keeps_its_patterns_whole(monkeypatch):
    monkeypatch.setattr(random_samples, "SAMPLED_CHARACTERS", 2)
    [chunk] = reply_to(Sample(names=("@pattern",)), [message("disk full")]).chunks
    assert chunk.columns[1].values == ("disk full",)


def test_a_selection_with_stages_does_not_see_those_of_the_search():
    request = Sample(search=search_of('| extract "<word> "'), selection=search_of('| extract " <word>" | word=call'))
    chunks = reply_to(request, [message("slow call"), message("call me"), message("call you")]).chunks
    assert {chunk.matches: len(chunk.columns[0].indices()) for chunk in chunks} == {True: 1, False: 2}


@pytest.mark.parametrize("where", ["text", "stack_trace"])
def test_messages_with_one_form_are_grouped_by_their_root_cause(where):
    traces = [
        f"failed\n\tat a.B.c(B.java:1)\nCaused by: java.io.{cause}: gone" for cause in ("EOFException", "IOError")
    ]
    messages = [message(trace) if where == "text" else message("failed", stack_trace=trace) for trace in traces]
    messages += [message("failed"), message("other\nline")]
    request = Count(step_ms=1_000, group=(RECORD_KIND,), search=search_of("failed"))
    forms = [values_of(key)[0] for key, _ in reply_to(request, messages).summaries[0].values]
    assert len(forms) == 3
    assert "failed" in forms
    assert sum("EOFException" in form for form in forms) == 1
