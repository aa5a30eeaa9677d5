"""What hints ask of the nodes, and when they give up. The node's replies are scripted."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import ids
from common.errors import CostlyQueryError, UnavailableError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.log_message import Message, canonical
from common.protocol.requests_and_replies import Page
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.protocol.summary_requests import Surveyed
from facade.query import search_params, table_handler
from facade.query.advisor import (
    field_and_value_lookups,
    missed_match_warnings,
    query_checks,
    query_text_checks,
    unparsable_value_warnings,
)
from facade.query.advisor.findings import FieldUse, hint_of
from facade.query.advisor.unknown_fields_and_topics import field as missing_field
from facade.query.advisor.unknown_fields_and_topics import field_of_groups, field_of_plan
from tests.unit.facade.query.conftest import BEGIN_MS
from tests.unit.facade.query.scripted import ScriptedNode

NOW_ID = ids.first_id(BEGIN_MS + 5_000)
RANGE = {"from": ids.text_of_ms(BEGIN_MS), "to": ids.text_of_ms(BEGIN_MS + 10_000)}
NOTHING = Page(entries=(), next=None, node="n")
NOTHING_YET = Page(entries=(), next=NOW_ID, node="n")
FAILURE = UnavailableError("logging-service", "no node answers")


@pytest.fixture(autouse=True)
def _without_deadlines(monkeypatch):
    """No search runs out of time."""
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(missed_match_warnings, "SEARCH_S", math.inf)
    monkeypatch.setattr(unparsable_value_warnings, "SEARCH_S", math.inf)


@pytest.fixture
def facade(virtual_scheduler):
    """Makes the services of a facade whose node gives some replies, and has the fields `known`."""

    def make(*replies, known=(), has_topics=False):
        node = ScriptedNode(virtual_scheduler, *replies)
        node.topics = None
        fields = tuple((name, SentSummary(1)) for name in known)
        node.ask = Mock(return_value=Surveyed(messages=1, fields=fields, has_more=False, next=None))
        return SimpleNamespace(client=node, seen_fields={}, has_topics=has_topics, topics=[""], formats=FormatCatalog())

    return make


def found(text="text", **fields):
    return Page(entries=(Message(NOW_ID, text, canonical(fields) if fields else ""),), next=None, node="n")


def asked(q, **parameters):
    return search_params.parse({"q": q, **parameters})


def missing(services, *names, must_end=bool, **parameters):
    return hint_of(missing_field(services, search_params.parse(parameters), names, FieldUse.STAGE, must_end))


def leaves_after_one_request(services):
    return lambda: services.client.scan.called


# The text of a query


@pytest.mark.parametrize(
    ("q", "advice"),
    [
        ("a | nostage b | where c", "words to search for"),
        ("len(path)>5", "math len("),
        ("other(path)>5 len(path)>5", "math len("),
        ("> a| b | where c", "space before each |"),
    ],
)
def test_a_likely_mistake_gets_its_advice(q, advice):
    assert advice in hint_of(query_checks.for_text(asked(q)))


@pytest.mark.parametrize("q", ['"status:500"', 'status:500 "status:500"', "-localhost:8080", "other(path)>5"])
def test_a_query_that_may_mean_what_it_says_gets_no_hint(q):
    assert query_checks.for_text(asked(q)) == []


def test_a_range_of_one_millisecond_does_not_end_before_it_starts():
    start = ids.text_of_ms(BEGIN_MS)

    assert query_checks.for_text(search_params.parse({"from": start, "to": ids.text_of_ms(BEGIN_MS + 1)})) == []
    assert query_checks.for_text(search_params.parse({"to": start})) == []
    assert "ends before" in hint_of(
        query_checks.for_text(search_params.parse({"from": start, "to": ids.text_of_ms(BEGIN_MS - 1)}))
    )


def test_a_dimension_stands_for_its_stored_field_or_for_none():
    names = ["host", "@shape(path)", "@host", "@pattern", "@level", "@time"]

    assert list(query_text_checks.fields_behind(names)) == ["host", "path"]


# Missing fields


def test_the_first_field_that_no_message_has_is_named(facade):
    services = facade(found(), NOTHING_YET, NOTHING, found())

    assert missing(services, "a", "a", "b", "c", **RANGE) == "No message has a field b."
    first = services.client.requests[0]
    assert first.newest_first
    assert first.limit == 1
    survey = services.client.ask.call_args.args[1]
    assert survey.after == first.after == search_params.parse(RANGE).after
    assert survey.before == first.before == search_params.parse(RANGE).before


@pytest.mark.parametrize(
    ("bounds", "is_known"),
    [({}, True), (RANGE, True), ({"to": RANGE["from"]}, False), ({"from": RANGE["to"]}, False)],
)
def test_a_field_that_was_seen_within_a_range_costs_no_further_request(facade, bounds, is_known):
    services = facade(found(), NOTHING, NOTHING)
    missing(services, "a")

    assert f"field {'b' if is_known else 'a'}." in missing(services, "a", "b", **bounds)


def test_a_facade_remembers_a_limited_number_of_fields(facade, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "SEEN_FIELDS", 2)
    services = facade(found(), found(), found())

    missing(services, "a", "b")
    assert len(services.seen_fields) == 2
    missing(services, "c")
    assert len(services.seen_fields) == 1


def test_a_field_is_not_called_missing_if_no_node_answers(facade):
    assert missing(facade(FAILURE), "a") == ""


def test_a_missing_field_is_named_although_the_search_for_a_similar_one_fails(facade):
    services = facade(NOTHING, found())
    services.client.ask.side_effect = FAILURE

    assert "field a." in missing(services, "a", **RANGE)


def test_the_search_for_fields_ends_when_the_client_has_left(facade):
    services = facade(NOTHING_YET, NOTHING)

    assert missing(services, "a", "b", must_end=leaves_after_one_request(services)) == ""
    assert len(services.client.requests) == 1


@pytest.mark.parametrize("times_s", [[0, 9], [0, 0, 9]])
def test_the_search_for_fields_ends_at_its_deadline(facade, monkeypatch, times_s):
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", 2)
    monkeypatch.setattr(field_and_value_lookups, "time", SimpleNamespace(monotonic=Mock(side_effect=times_s)))

    assert missing(facade(NOTHING_YET, NOTHING), "a") == ""


@pytest.mark.parametrize(
    ("name", "known", "meant"),
    [
        ("Status", ["other", "status"], "status"),
        ("status", ["http.status"], "http.status"),
        ("status", ["jobstatus"], None),
        ("status", ["status"], None),
        ("Message", [], "msg"),
        ("Level", [], "level"),
        ("host", ["hostname"], "@host"),
        ("host", ["collector.host", "hostname"], "@host"),
        ("topic", [], None),
    ],
)
def test_a_similar_name_is_suggested_for_a_field_of_other_times(facade, name, known, meant):
    _, _, suggestion = missing(facade(NOTHING, found(), known=known), name, **RANGE).partition("Did you mean ")

    assert suggestion == (f"{meant}?" if meant else "")


@pytest.mark.parametrize(("name", "means_topic"), [("Topic", True), ("@Topic", True), ("@topic", False), ("a", False)])
def test_with_declared_topics_a_field_named_topic_probably_means_them(facade, name, means_topic):
    assert ("Did you mean @topic?" in missing(facade(NOTHING, has_topics=True), name)) == means_topic


@pytest.mark.parametrize(
    ("q", "has_matches", "name"),
    [
        ("a=1 b=2", True, None),
        ("a=1", False, "a"),
        ("a=1 -b=2", True, "b"),
        ("(a=1 b=2) OR (a=2 c=3)", True, "b"),
        ("disk @level=error", False, None),
        ("disk", False, None),
        ('| extract "<a>" | a=1 disk', False, None),
        ('| extract "<a>" | where disk b=1', False, "b"),
    ],
)
def test_only_stored_fields_that_the_matches_do_not_prove_are_looked_up(facade, q, has_matches, name):
    services = facade(NOTHING)

    hint = hint_of(query_checks.for_names(services, asked(q), bool, has_matches=has_matches))

    assert f"field {name}." in hint if name else services.client.requests == []


def test_a_rule_may_group_by_an_extracted_field_that_no_message_stores(facade):
    search = asked('| extract "user <who> "').search

    assert "field host." in hint_of(field_of_groups(facade(NOTHING), search, ["who", "host"], bool))


def test_a_missing_field_is_named_without_a_search_of_the_texts(facade):
    assert "quote it" in hint_of(query_checks.for_names(facade(NOTHING), asked("user=eve"), bool, has_matches=False))


@pytest.mark.parametrize(
    ("q", "advice"),
    [("| stats count() by ts", "@time"), ("| stats count() by a/b", "math"), ("| stats count() by a", "field a.")],
)
def test_a_table_explains_why_its_field_may_be_missing(facade, q, advice):
    question = table_handler.parse({"q": q})

    assert advice in hint_of(field_of_plan(facade(NOTHING), question.messages, question.table.plan, bool))


# Omissions


def omitted(services, q, *, must_end=bool, has_matches=False, **parameters):
    return hint_of(
        missed_match_warnings.for_search(services.client, asked(q, **parameters), must_end, has_matches=has_matches)
    )


def advised(services, wanted, **outcome):
    return hint_of(
        query_checks.for_search(services, wanted, query_checks.SearchOutcome(has_matches=True, **outcome), bool)
    )


def test_an_omission_gets_only_the_advice_that_applies_to_its_example(facade):
    services = facade(found("login user=eve"))

    hint = omitted(services, "user=eve OR level=error", after=NOW_ID, **RANGE)

    assert '"user=eve"' in hint
    assert "5xx" not in hint
    [request] = services.client.requests
    assert request.newest_first
    assert request.after == search_params.parse(RANGE).after


@pytest.mark.parametrize(("order", "is_limited"), [("desc", True), ("asc", False)])
def test_the_newest_page_looks_for_omissions_only_near_its_own_messages(facade, order, is_limited):
    services = facade(found(status=500))

    assert "5xx" in advised(services, asked("level=error", order=order), end=NOW_ID)

    [request] = services.client.requests
    assert request.after == (ids.first_id(ids.time_ms(NOW_ID) - 3_600_000) if is_limited else "")


def test_the_advice_for_a_service_quotes_a_name_with_a_space(facade):
    assert '@service="my web"' in omitted(facade(found(app="my web")), 'service="my web"')


@pytest.mark.parametrize(("has_matches", "has_hint"), [(False, True), (True, False)])
def test_a_search_with_matches_spends_only_one_request_on_omissions(facade, has_matches, has_hint):
    services = facade(NOTHING_YET, found(status=500))

    assert ("5xx" in omitted(services, "level=error", has_matches=has_matches)) == has_hint


def test_a_reply_that_omits_nothing_saves_the_search_for_omissions_only_without_a_cursor(facade):
    assert advised(facade(found(status=500)), asked("level=error"), omits_nothing=True) == ""
    assert "5xx" in advised(facade(found(status=500)), asked("level=error", after=NOW_ID), omits_nothing=True)


def test_a_search_that_can_omit_nothing_costs_no_request(facade):
    services = facade()

    assert omitted(services, "disk") == ""
    assert advised(services, asked("", **{"field.user": "eve"})) == ""
    assert missed_match_warnings.for_rule(services.client, asked("level=error").search, bool) == []
    assert services.client.requests == []


def test_the_search_for_omissions_ends_when_the_client_has_left(facade):
    services = facade(NOTHING_YET, found(status=500))

    for _ in range(2):
        assert omitted(services, "level=error", must_end=leaves_after_one_request(services)) == ""
    assert len(services.client.requests) == 1


@pytest.mark.parametrize("error", [FAILURE, CostlyQueryError("too costly")])
def test_a_hint_whose_search_fails_is_left_out(facade, error):
    assert omitted(facade(error), "level=error") == ""
    assert unparsable_value_warnings.for_comparisons(facade(error).client, asked("v>1"), bool) == []


def test_a_hint_whose_search_would_be_too_long_is_left_out(facade, monkeypatch):
    monkeypatch.setattr(missed_match_warnings, "TREE_CHARACTERS", 1)
    monkeypatch.setattr(unparsable_value_warnings, "TREE_CHARACTERS", 1)

    assert omitted(facade(found(status=500)), "level=error") == ""
    assert unparsable_value_warnings.for_comparisons(facade(found(v="fast")).client, asked("v>1"), bool) == []


def test_a_comparison_of_ranges_warns_of_unreadable_values_and_of_omissions(facade):
    assert "fast" in advised(facade(found(v="fast"), found()), asked("v>1"))
    assert "5xx" in advised(facade(found(status=500)), asked("level=error"))


# Unreadable values


def test_the_newest_unreadable_value_is_named_however_many_replies_that_takes(facade):
    services = facade(NOTHING_YET, found(v="fast"))

    assert "fast" in hint_of(unparsable_value_warnings.for_comparisons(services.client, asked("v>1"), bool))
    assert services.client.requests[0].newest_first


def test_a_search_that_runs_out_of_time_says_what_it_has_not_checked(facade, monkeypatch):
    monkeypatch.setattr(unparsable_value_warnings, "SEARCH_S", 0)

    assert ids.time_text(NOW_ID) in hint_of(
        unparsable_value_warnings.for_comparisons(facade(NOTHING_YET).client, asked("v>1"), bool)
    )
    assert unparsable_value_warnings.for_comparisons(facade(NOTHING).client, asked("v>1"), bool) == []


def test_the_search_for_unreadable_values_ends_when_the_client_has_left(facade):
    services = facade(NOTHING_YET, NOTHING)

    for _ in range(2):
        unparsable_value_warnings.for_comparisons(services.client, asked("v>1"), leaves_after_one_request(services))

    assert len(services.client.requests) == 1


def test_an_example_that_the_facade_can_read_gives_no_hint(facade):
    assert unparsable_value_warnings.for_comparisons(facade(found(v=5)).client, asked("v>1"), bool) == []


def test_a_query_without_comparisons_needs_no_search_for_unreadable_values(facade):
    node = facade().client

    assert unparsable_value_warnings.for_comparisons(node, asked('disk | extract "<a>" | a=1'), bool) == []
    assert node.requests == []


def test_only_the_range_that_a_response_has_covered_is_checked(facade):
    services = facade(NOTHING, NOTHING)

    for order in ("asc", "desc"):
        unparsable_value_warnings.for_comparisons(services.client, asked("v>1", order=order, **RANGE), bool, NOW_ID)

    ascending, descending = services.client.requests
    assert ascending.before == ids.following(NOW_ID)
    assert descending.after == NOW_ID


@pytest.mark.parametrize(("value", "advice"), [("250ms", "sum(seconds(v))"), ("2KB", "sum(bytes(v))"), ("n/a", "")])
def test_statistics_that_skip_a_value_name_the_function_that_reads_its_unit(facade, value, advice):
    hint = hint_of(unparsable_value_warnings.for_statistics(facade(found(v=value)).client, asked(""), "v", bool, None))

    assert value in hint
    assert advice in hint if advice else "sum(" not in hint
