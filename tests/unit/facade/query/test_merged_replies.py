"""Counts, field lists and patterns are merged from several replies. The node's replies are scripted."""

import itertools
from unittest.mock import Mock

import pytest
from msgspec import UNSET

from common import ids
from common.errors import RequestError, UnavailableError
from common.protocol.log_message import Message
from common.query.grouping.group_by_dimensions import key_of
from common.query.levels.log_levels import LEVELS
from common.query.protocol.partial_count_encoding import FormCount, SentCaveats, SentNumbers, SentSummary
from common.query.protocol.summary_requests import Classified, Counted, StepCount
from common.query.values.text_normalisation import NOTES
from common.telemetry.metrics import Timing
from facade.query import counts, field_listing, message_patterns, search_params
from tests.unit.facade.query.conftest import BEGIN_MS
from tests.unit.facade.query.scripted import ScriptedNode, surveyed, values

HOUR_MS = 3_600_000
WITHIN = ids.first_id(BEGIN_MS + 5)  # a cursor within the first step
LATER = ids.text_of_ms(BEGIN_MS + HOUR_MS)


@pytest.fixture
def scripted(virtual_scheduler):
    """Makes a client whose node gives some replies, and finds no message by its id."""

    def make(*replies):
        node = ScriptedNode(virtual_scheduler, *replies)
        node.find = Mock(return_value=(None, "n"))
        node.find_all = lambda wanted: (message for message, _ in map(node.find, wanted) if message)
        return node

    return make


def has_left():
    return True


# Counts


def counted(*summaries, cursor=None, first_hour=0, caveats=()):
    """A reply with a summary for each of some consecutive hours."""
    steps = [StepCount(BEGIN_MS + hour * HOUR_MS, sent.messages) for hour, sent in enumerate(summaries, first_hour)]
    return Counted(steps=tuple(steps), summaries=summaries, caveats=caveats, next=cursor, node="n")


def numbers(*points):
    return SentSummary(len(points), numbers=(SentNumbers("", sum(points), min(points), points, (1,) * len(points)),))


def count(node, must_end=bool, clock=float, **parameters):
    answer, _ = counts.count(node, counts.parse(parameters), Timing(), must_end, clock=clock)
    return answer


def test_totals_that_replies_share_are_added_once(scripted):
    node = scripted(
        counted(values(a=1), cursor=WITHIN),
        counted(values(a=2), values(a=4), cursor=ids.last_id(BEGIN_MS + 2 * HOUR_MS - 1)),
        counted(values(a=8), first_hour=2),
    )

    answer = count(node)

    assert [step.messages for step in answer.counts] == [3, 4, 8]
    assert answer.next is None
    assert answer.sort is UNSET


def test_the_groups_of_a_step_that_replies_share_are_added(scripted):
    node = scripted(counted(values(a=1, b=2), cursor=WITHIN), counted(values(a=4), values(c=1)))

    first, second = count(node, by="host").counts

    assert first.by == {"a": 5, "b": 2}
    assert first.approximate is UNSET
    assert first.more_values is UNSET
    assert first.rest is UNSET
    assert first.stats_by is UNSET
    assert second.by == {"c": 1}


def test_a_step_is_complete_if_the_cursor_is_its_last_id(scripted):
    cursor = ids.last_id(BEGIN_MS + HOUR_MS - 1)

    answer = count(scripted(counted(values(a=2, b=1), cursor=cursor)), has_left, by="host", top="1")

    assert answer.next == cursor
    assert answer.counts[0].approximate is UNSET


def test_a_response_leaves_an_unfinished_step_to_the_next_one_unless_it_has_no_other(scripted):
    only = count(scripted(counted(values(a=2, b=1), cursor=WITHIN)), has_left, by="host", top="1")
    assert only.next == WITHIN
    assert only.counts[0].approximate is True

    reply = counted(numbers(1.0), numbers(2.0), cursor=ids.first_id(BEGIN_MS + HOUR_MS + 5))
    answer = count(scripted(reply), has_left, of="n")
    assert [step.stats["sum"] for step in answer.counts] == [1]
    assert answer.next == ids.last_id(BEGIN_MS + HOUR_MS - 1)


def test_statistics_are_not_answered_from_a_part_of_a_step(scripted):
    with pytest.raises(UnavailableError, match="ended before"):
        count(scripted(counted(numbers(1.0), cursor=WITHIN)), has_left, of="n")


@pytest.mark.parametrize(
    ("start", "is_approximate"), [({"after": WITHIN}, True), ({"from": ids.text_of_ms(BEGIN_MS + 5)}, UNSET)]
)
def test_only_the_step_that_a_cursor_divides_is_a_part(scripted, start, is_approximate):
    first, second = count(scripted(counted(values(a=2, b=1), values(a=2, b=1))), by="host", top="1", **start).counts

    assert first.approximate is is_approximate
    assert second.approximate is UNSET


def test_too_many_numbers_of_a_step_become_a_sketch_and_say_so(scripted, monkeypatch):
    def step(most):
        monkeypatch.setattr(counts, "STEP_POINTS", most)
        parts = [numbers(1.0, 2.0), numbers(3.0, 4.0)]
        replies = [
            counted(part, cursor=at, caveats=(SentCaveats(),)) for part, at in zip(parts, (WITHIN, None), strict=True)
        ]
        return count(scripted(*replies), of="n").counts[0]

    exact = step(4)
    assert exact.approximate_percentiles is UNSET
    assert exact.approximate_stats is UNSET
    assert exact.rest is UNSET
    sketched = step(3)
    assert sketched.approximate_percentiles is True
    assert "p50" in sketched.approximate_stats
    assert "sum" not in sketched.approximate_stats
    assert sketched.stats["sum"] == 10


@pytest.mark.parametrize(
    ("nodes", "took_s", "has_more", "restarts"),
    [("ab", 0, True, True), ("ab", 0, False, False), ("ab", 0.3, True, False), ("", 0, True, False)],
)
def test_a_count_starts_over_only_if_a_probe_has_just_cut_a_step_of_too_many_values(
    scripted, nodes, took_s, has_more, restarts
):
    node = scripted(counted(values(has_more, a=1), cursor=WITHIN), counted(values(a=2)))
    node.listed_nodes = lambda: list(nodes)

    [step] = count(node, clock=lambda: took_s * node.scan.call_count, by="host").counts

    assert step.by == {"a": 2 if restarts else 3}
    assert not node.requests[1].brief


def test_a_response_names_the_statistic_that_ranks_its_groups(scripted):
    assert count(scripted(counted()), by="host", of="n", sort="max").sort == "max"


@pytest.mark.parametrize("is_whole", [True, False])
def test_patterns_from_a_part_of_the_range_are_marked_only_if_the_count_has_other_responses(scripted, is_whole):
    cursor = None if is_whole else ids.last_id(BEGIN_MS + HOUR_MS - 1)
    node = scripted(counted(values(**{key_of(["a"]): 1}), cursor=cursor), classified(form("a", 0), cursor=WITHIN))

    [step] = count(node, has_left, by="@pattern").counts

    assert step.approximate is (UNSET if is_whole else True)


def test_an_empty_count_by_pattern_looks_for_no_patterns(scripted):
    assert count(scripted(counted()), by="@pattern").counts == []


@pytest.mark.parametrize(
    ("parameters", "reason"),
    [
        ({"of": "n", "bins": "x"}, "bins needs"),
        ({"of": "n", "percentiles": "half"}, "percentiles needs"),
        ({"of": "n", "by": "a", "sort": "median"}, "sort must"),
        ({"group": "host,@shape("}, "@shape needs"),
        ({"limit": "5"}, "limit"),
    ],
)
def test_an_invalid_count_is_refused(parameters, reason):
    with pytest.raises(RequestError, match=reason):
        counts.parse(parameters)


def test_a_count_asks_the_nodes_for_no_more_than_it_lists():
    question = counts.parse({"by": "a,b,c,d", "top": "3"})

    assert question.request.by == ("a", "b", "c", "d")
    assert question.request.top == 3
    assert question.request.final is None
    assert question.listing.percentiles == []
    assert counts.parse({"group": "a", "top": "3"}).request.top == 3
    assert counts.parse({"by": "@shape(a)", "top": "1000"}).request.top == 1_000
    assert counts.parse({}).listing.form == ""


# Field lists


def survey(node, **parameters):
    _, request, top = field_listing.parse(parameters)
    return field_listing.survey(node, request, top, Timing(), bool, clock=float)


def test_an_internal_note_is_listed_only_by_its_name(scripted):
    note = min(NOTES)
    reply = surveyed({note: values(a=1)})

    assert survey(scripted(reply)).fields == []
    assert [field.name for field in survey(scripted(reply), name=note).fields] == [note]


@pytest.mark.parametrize(
    ("sent", "is_approximate"),
    [
        (values(a=1), False),
        (values(True, a=2, b=1), False),
        (values(True, a=1), True),
        (values(a=1)._replace(is_approximate=True), True),
    ],
)
def test_a_field_is_approximate_if_it_lacks_wanted_values_or_exact_counts(scripted, sent, is_approximate):
    node = scripted(surveyed({"host": sent}))
    node.listed_nodes = lambda: ["a", "b"]

    [field] = survey(node, top="2").fields

    assert field.approximate is is_approximate
    assert field.values[0].truncated is UNSET
    assert not node.requests[0].brief


@pytest.mark.parametrize(("most", "is_approximate"), [(2, False), (1, True)])
def test_a_field_list_is_approximate_if_its_replies_together_have_too_many_names(
    scripted, monkeypatch, most, is_approximate
):
    monkeypatch.setattr(field_listing, "FIELD_NAMES", most)
    node = scripted(surveyed({"a": values(x=1)}, WITHIN), surveyed({"b": values(x=1)}))

    assert survey(node).approximate is is_approximate


@pytest.mark.parametrize("module", [field_listing, message_patterns])
def test_a_summary_refuses_the_parameters_of_a_page(module):
    with pytest.raises(RequestError, match="limit"):
        module.parse({"limit": "5"})


# Patterns


def form(text, *seconds, level=-1):
    """The count of a form that has one message at each of some seconds."""
    times_ms = [BEGIN_MS + 1_000 * second for second in seconds]
    steps = tuple(time_ms // 1_000 for time_ms in times_ms)
    return FormCount(text, len(steps), level, times_ms[0], ids.first_id(times_ms[-1]), steps, (1,) * len(steps))


def classified(*forms, cursor=None, **rest):
    return Classified(forms=forms, step_ms=1_000, next=cursor, **rest)


def patterns_of(node, must_end=bool, *, has_topics=False, **parameters):
    question = message_patterns.parse(parameters, has_topics=has_topics)
    return message_patterns.PatternSearch(node, Timing(), must_end, clock=float).answer(question)


def test_a_pattern_adds_up_its_replies_and_its_trend_spans_them(scripted):
    node = scripted(
        classified(form("disk", 1_170, 1_199, level=LEVELS.index("warn")), cursor=WITHIN),
        classified(cursor=ids.first_id(BEGIN_MS + 4)),
        classified(form("disk", 0, 29, 30, level=0), form("cpu", 600)),
    )

    answer = patterns_of(node)

    disk, cpu = answer.patterns
    assert disk.messages == 5
    assert disk.level == "warn"
    assert disk.first == ids.text_of_ms(BEGIN_MS)
    assert disk.last == ids.text_of_ms(BEGIN_MS + 1_199_000)
    assert answer.trend.step_s == 30
    assert disk.trend == [2, 1, *[0] * 37, 2]
    assert cpu.trend.index(1) == 20
    assert cpu.level is None
    assert cpu.example is None
    assert answer.note is UNSET


def test_a_trend_covers_exactly_the_range(scripted):
    bounds = {"from": ids.text_of_ms(BEGIN_MS), "to": ids.text_of_ms(BEGIN_MS + 4_000)}
    node = scripted(classified(form("disk", 2, level=0)))

    [pattern] = patterns_of(node, q="disk", **bounds).patterns

    assert pattern.trend == [0, 0, 1, 0]
    assert pattern.level == LEVELS[0]
    [request] = node.requests
    assert request.after == search_params.parse(bounds).after
    assert request.before == search_params.parse(bounds).before
    assert request.search == search_params.search({"q": "disk"})


def test_a_trend_without_bounds_lasts_from_the_oldest_to_the_newest_pattern(scripted):
    answer = patterns_of(scripted(classified(form("disk full", 0, 1), form("cpu", 2))))

    assert [pattern.trend for pattern in answer.patterns] == [[1, 1, 0], [0, 0, 1]]


@pytest.mark.parametrize(("limit", "value"), [("MOST_FORMS", 2), ("MOST_CHARACTERS", len("diskcpu"))])
def test_a_scan_for_patterns_ends_when_it_has_too_many_texts(scripted, monkeypatch, limit, value):
    monkeypatch.setattr(message_patterns, limit, value)
    monkeypatch.setattr(message_patterns.largest_services, "MOST_READS", 1)
    node = scripted(*(classified(form(text, 0), cursor=WITHIN) for text in ("disk", "disk", "cpu")))

    answer = patterns_of(node)

    assert answer.messages == 3
    assert "too many different texts" in answer.note


def test_new_patterns_are_listed_by_frequency_and_start_where_the_history_ends(scripted):
    recent = classified(form("disk failed", 3_600, level=len(LEVELS) - 1), form("hello", 3_600, 3_601))
    node = scripted(recent, classified())

    answer = patterns_of(node, new_since=LATER, q="a")

    assert [pattern.pattern for pattern in answer.patterns] == ["hello", "disk failed"]
    assert not answer.approximate
    in_range, history = node.requests
    assert ids.following(in_range.after) == history.before
    assert history.search == in_range.search


def test_the_history_is_read_only_until_every_recent_form_has_occurred(scripted):
    node = scripted(classified(form("disk", 3_600)), classified(form("disk", 9), cursor=WITHIN))

    answer = patterns_of(node, new_since=LATER)

    assert answer.patterns == []
    assert not answer.approximate
    assert patterns_of(scripted(classified()), new_since=LATER).patterns == []


def test_a_history_of_too_many_characters_says_that_it_lacks_texts(scripted, monkeypatch):
    monkeypatch.setattr(message_patterns, "MOST_CHARACTERS", 10)
    node = scripted(classified(form("disk", 3_600)), classified(form("a long old text", 9), form("cpu", 9)))

    assert "may resemble old ones" in patterns_of(node, new_since=LATER).note


def test_no_example_is_fetched_for_a_client_that_has_left(scripted):
    node = scripted(classified(form("disk", 0)))

    patterns_of(node, has_left)

    node.find.assert_not_called()


def test_each_pattern_has_its_own_newest_message_as_its_example(scripted):
    texts = [" ".join(["word"] * length) for length in range(1, 7)]
    node = scripted(classified(*(form(text, second) for second, text in enumerate(texts))))
    node.find = lambda wanted: (Message(wanted, texts[(ids.time_ms(wanted) - BEGIN_MS) // 1_000]), "n")

    listed = patterns_of(node).patterns

    assert len(listed) == len(texts)
    assert [pattern.example.msg for pattern in listed] == [pattern.pattern for pattern in listed]


def test_patterns_report_the_messages_that_fit_no_stage(scripted):
    assert patterns_of(scripted(classified(unmatched=(("", 3),))), q='| extract "a <b>"').unmatched == 3


def test_the_groups_of_a_count_are_named_from_its_whole_range_whatever_its_cursor(scripted):
    node = scripted(classified())
    whole = {"q": "disk", "from": ids.text_of_ms(BEGIN_MS), "to": LATER}
    search = message_patterns.PatternSearch(node, Timing(), bool, clock=itertools.count().__next__)

    assert search.names(search_params.parse(whole | {"after": WITHIN}), 1, {"disk"}) == {"disk": "disk"}
    [request] = node.requests
    assert request.after == search_params.parse(whole).after
    assert request.before == search_params.parse(whole).before
    assert request.search == search_params.search(whole)


@pytest.mark.parametrize(
    ("parameters", "start"),
    [
        ({"q": "host=a"}, "host=a "),
        ({"q": " ", "contains": ""}, ""),
        ({"topic": "web"}, ""),
        ({"topic": "web", "has_topics": True}, "(@topic=web) "),
        ({"q": ['| extract "a <b>"', '| extract "c <d>"']}, ""),
        ({"q": ["host=a", '| extract "a <b>"']}, '| extract "a <b>" | where host=a '),
    ],
)
def test_the_query_of_a_pattern_begins_with_the_search_if_that_is_one_query(scripted, parameters, start):
    [pattern] = patterns_of(scripted(classified(form("disk", 0))), **parameters).patterns

    assert pattern.query == f'{start}@pattern="disk"'


@pytest.mark.parametrize("excess", [0, 1])
def test_the_query_of_a_pattern_is_never_longer_than_a_query_may_be(scripted, monkeypatch, excess):
    whole = 'host=a @pattern="disk"'
    monkeypatch.setattr(message_patterns, "QUERY_CHARACTERS", len(whole) - excess)

    [pattern] = patterns_of(scripted(classified(form("disk", 0))), q="host=a").patterns

    assert pattern.query == ('@pattern="disk"' if excess else whole)
