"""What the replies of scans say about a few batches, and where they end."""

import math

import pytest

from common import ids
from common.protocol.messages import Classify, Count, Read, Sample, Survey
from common.protocol.summaries import FinalSteps
from common.query.dimensions import VALUE_CHARACTERS
from common.query.levels import LEVELS
from common.query.reducers.summaries import REST
from nodes.query.limits import ScanLimits
from nodes.query.reducers import counts, fields, pages, patterns, samples
from nodes.query.reducers.base import Reducer, WindowOverflowError
from nodes.storage.batch import MessageBatch
from tests.unit.nodes.query.small_logs import NOW_MS, message, search_of


def reducer_of(request):
    return Reducer.by_request[type(request)](request, ScanLimits(math.inf))


def reply_to(request, *batches, cursor=None):
    """The reply after one window with some lists of messages. The scan stops at `cursor`, unless it does earlier."""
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
    monkeypatch.setattr(pages, "DECODED", 1)
    messages = list(map(message, "abcdef"))
    page = reply_to(Read(after="", limit=3, newest_first=newest_first), messages[:1], messages[1:5], messages[5:])
    assert "".join(entry.msg for entry in page.entries) == texts
    assert page.next == page.entries[-1].id


def test_a_page_ends_with_the_message_that_reaches_its_bytes(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_BYTES", 1_500)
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
    monkeypatch.setattr(fields, "FIELD_NAMES", 1)
    reply = reply_to(Survey(), [message(a=1), message(a=1, b=1)], [message(b=1)])
    assert {name: summary.is_approximate for name, summary in reply.fields} == {"a": False, "b": True}
    assert reply.has_more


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


def test_a_window_with_too_many_forms_leaves_the_reply_as_it_was(monkeypatch):
    monkeypatch.setattr(patterns, "REPLY_FORMS", 2)
    reducer = reducer_of(Classify())
    reducer.add([MessageBatch([message("one"), message("two")])])
    with pytest.raises(WindowOverflowError):
        reducer.add([MessageBatch([message("one")]), MessageBatch([message("three")])])
    assert {form.form: form.messages for form in reducer.finish(None).forms} == {"one": 1, "two": 1}


@pytest.mark.parametrize("selection", ["slow", '| extract "<word> " | word=slow'])
@pytest.mark.parametrize(("other_share", "expected"), [(1, {True: ["a"], False: ["b", None]}), (0, {True: ["a"]})])
def test_a_sample_divides_the_found_messages_by_the_selection(selection, other_share, expected):
    messages = [message("slow call", host="a"), message("call", host="b"), message("slow", host="c"), message("call")]
    request = Sample(search=search_of("call"), selection=search_of(selection), other_share=other_share, names=("host",))
    hosts = {chunk.matches: chunk.columns[1] for chunk in reply_to(request, messages).chunks}
    assert {kind: [column.values[index] for index in column.indices()] for kind, column in hosts.items()} == expected


def test_a_sample_refuses_the_window_that_would_overfill_its_reply(monkeypatch):
    monkeypatch.setattr(samples, "MOST_BYTES", 200)
    reducer = reducer_of(Sample(names=("host",)))
    batch = MessageBatch([message(host="x" * 90)])
    reducer.add([batch])
    with pytest.raises(WindowOverflowError):
        reducer.add([batch])
    assert len(reducer.finish(None).chunks) == 1
