"""Tests of facade.previous_release: what a facade does for nodes of release 0.4.0."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import Cause
from common.protocol.admin import TopicReport
from common.protocol.alerts import AlertReport, InspectAlerts
from common.protocol.content import Message
from common.protocol.messages import Code, Count, failure
from common.protocol.search import Matcher
from common.protocol.summaries import FinalSteps, SentNumbers, SentSummary
from common.query.reducers.summaries import Summary
from common.topics import TopicSettings
from facade import previous_release
from facade.api import query

REFUSAL, REPORT = failure(Code.INVALID, "unknown field"), AlertReport(node="a:1", is_evaluating=True, rules=())


class Replies:
    """A transport that answers with these replies in turn."""

    def __init__(self, *replies):
        self._replies = iter(replies)

    def call(self, _address, _request, *, timeout_s):
        assert timeout_s > 0
        return next(self._replies)


@pytest.mark.parametrize(
    ("replies", "lacks"),
    [
        ([REPORT], False),
        ([REFUSAL, REPORT], True),
        ([REFUSAL, REFUSAL], False),
        ([failure(Code.STARTING, "wait"), REPORT], False),
    ],
)
def test_a_node_lacks_the_options_of_rules_if_it_refuses_only_them(replies, lacks):
    assert lacks == previous_release.lacks_rule_options(Replies(*replies), "a:1", 1.0)


@pytest.mark.parametrize(
    ("known", "unknown", "expected"), [(True, (), []), (False, None, ["a", "b"]), (True, None, ["b"])]
)
def test_unknown_ids_are_found_one_by_one_only_if_the_node_does_not_name_them(known, unknown, expected):
    erased = SimpleNamespace(known=known, unknown=unknown)
    assert expected == list(
        previous_release.unknown_ids(erased, ["a", "b"], lambda name: SimpleNamespace(known=name == "a"))
    )


def test_upgraded_nodes_decide_and_others_apply_only_undisputed_settings():
    old = TopicReport(topic="a", retention_days=3.0, retention_gb=5.0, disputed=("retention_gb",), dissenters=("b:1",))
    new = TopicReport(topic="a", in_force=TopicSettings())
    assert [new] == previous_release.with_settings_in_force([old, new])
    (completed,) = previous_release.with_settings_in_force([old])
    assert TopicSettings(retention_days=3.0) == completed.in_force
    assert ["b:1"] == [host.address for host in completed.absent]


@pytest.mark.parametrize(
    ("reply", "calls"),
    [(REFUSAL, 2), (failure(Code.INVALID, "slow", Cause.COSTLY_SEARCH), 1), (failure(Code.STARTING, "wait"), 1)],
)
def test_a_count_is_repeated_without_its_hint_only_if_the_node_does_not_know_that(reply, calls):
    transport = Mock(**{"call.return_value": reply})
    previous_release.call(transport, "a:1", Count(step_ms=1_000, final=FinalSteps("", "", ("50",), 1)), 1.0)
    assert calls == transport.call.call_count
    assert (calls == 2) == (transport.call.call_args.args[1].final is None)


def test_the_numbers_of_a_small_group_are_added_again_exactly():
    summary = Summary()
    previous_release.add_summary(
        SentSummary(3, numbers=(SentNumbers("", 0.1 + 0.1 + 0.1, 0.1, (0.1,), (3,)),)), summary
    )
    assert 3 == summary.messages
    assert 0.3 == summary.numbers[""].statistic("sum")
    assert not summary.numbers[""].is_rounded


@pytest.mark.parametrize(("point", "is_rounded"), [(1.0, False), (0.1, True)])
def test_the_sum_of_a_large_group_may_be_rounded_unless_its_numbers_are_whole(point, is_rounded):
    summary, count = Summary(), previous_release.EXACT_NUMBERS + 1
    previous_release.add_summary(
        SentSummary(count, numbers=(SentNumbers("", point * count, point, (point,), (count,)),)), summary
    )
    assert is_rounded == summary.numbers[""].is_rounded
    assert summary.numbers[""].has_close_points


def test_a_group_at_the_limit_is_still_exact():
    summary, count = Summary(), previous_release.EXACT_NUMBERS
    previous_release.add_summary(SentSummary(count, numbers=(SentNumbers("", 99.9, 0.1, (0.1,), (count,)),)), summary)
    assert not summary.numbers[""].has_close_points


def test_a_node_of_0_4_0_removes_nothing_from_a_topic_that_it_does_not_declare():
    (completed,) = previous_release.with_settings_in_force([TopicReport(topic="a", retention_days=3.0, declared=False)])
    assert TopicSettings(erasable=False) == completed.in_force


@pytest.mark.parametrize("weight", [1, previous_release.EXACT_NUMBERS])
def test_a_group_keeps_its_numbers_whatever_its_size(weight):
    summary = Summary()
    sent = SentNumbers("", 4.0 * weight, 1.5, (1.5, 2.5), (weight, weight))
    previous_release.add_summary(SentSummary(2 * weight, numbers=(sent,)), summary)
    numbers = summary.numbers[""]
    assert numbers.statistic("sum") == 4 * weight
    assert numbers.statistic("min") == 1.5
    assert numbers.statistic("avg") == 2
    assert bool(numbers.total.long_numbers) == (weight > 1)


def test_a_count_without_a_hint_is_not_repeated_and_one_with_it_keeps_its_timeout():
    assert previous_release.call(Replies(REFUSAL), "a:1", Count(step_ms=1_000), 1.0) == REFUSAL
    hinted = Count(step_ms=1_000, final=FinalSteps("", "", ("50",), 1))
    assert previous_release.call(Replies(REFUSAL, REPORT), "a:1", hinted, 1.0) == REPORT


def test_the_whole_history_of_a_rule_is_asked_for():
    assert previous_release.with_whole_history(InspectAlerts(name="a")) == InspectAlerts(name="a", extended=True)


def test_the_search_of_a_rule_is_respelled_but_finds_the_same():
    typed = query.search({"q": "disk"})
    stored = previous_release.rule_search(typed, (), is_computed=True)
    assert stored != typed
    assert Matcher(stored).matches(Message("", "disk"))
    assert not Matcher(stored).matches(Message("", "cpu"))


def test_the_settings_of_a_host_that_disagrees_with_a_node_of_0_4_0_are_unknown():
    (completed,) = previous_release.with_settings_in_force([TopicReport(topic="a", dissenters=("b:1",))])
    assert not completed.absent[0].is_known
