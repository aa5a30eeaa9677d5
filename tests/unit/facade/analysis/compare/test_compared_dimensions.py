"""Which dimensions a comparison samples, and what it says about the others. The node's replies are scripted."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from common import ids
from common.errors import UnavailableError
from common.query.protocol.summary_requests import Sampled
from common.query.values.text_normalisation import NOTES
from common.telemetry.metrics import Timing
from facade.analysis.compare import cluster_queries
from facade.analysis.compare.cluster_queries import ClusterSource, Period
from facade.analysis.compare.significance import Against
from facade.analysis.compare.statistics import MatchCounts
from facade.query import search_params
from tests.unit.facade.query.scripted import ScriptedNode, surveyed, values

RANGE = Period(1_000, 4_000)
COMMON = values(a=5)
EVERYWHERE = values(a=100)
NO_ROWS = Sampled(chunks=(), next=None)


def survey(summaries, **changes):
    return replace(surveyed(summaries), messages=EVERYWHERE.messages, **changes)


@pytest.fixture
def sampled(virtual_scheduler):
    """Samples RANGE from a node that gives some replies. Returns the source, its requests and the dimensions."""

    def sample(
        *replies, q="disk", against=Against.OTHERS, has_topics=False, must_end=bool, memory_bytes=10**6, **options
    ):
        node = ScriptedNode(virtual_scheduler, *replies, NO_ROWS)
        node.memory = SimpleNamespace(sample_bytes=memory_bytes)
        source = ClusterSource(node, search_params.search({"q": q}), Timing(), must_end, has_topics=has_topics)
        source.periods = [RANGE]
        source.total = MatchCounts(100, 100)
        source.sample(against, **options)
        sent = node.requests
        return SimpleNamespace(source=source, requests=sent, names=sent[-1].names, notes=" ".join(source.notes()))

    return sample


@pytest.mark.parametrize(
    ("summaries", "options", "name", "is_compared"),
    [
        ({"app": EVERYWHERE}, {}, "@service", False),
        ({"app": COMMON}, {}, "@service", True),
        ({}, {"q": "@service=web"}, "@service", False),
        ({"a": COMMON}, {}, "@level", True),
        ({"a": COMMON, "severity": COMMON}, {}, "@level", False),
        ({}, {"q": "level>=error"}, "@level", False),
        ({"severity": COMMON}, {}, "severity", True),
        ({"severity": COMMON}, {"q": "level>=error"}, "severity", False),
        ({"a": COMMON}, {"q": "level>=error"}, "a", True),
        ({}, {}, "@topic", False),
        ({}, {"has_topics": True}, "@topic", True),
        ({"a": COMMON}, {"q": "a>0"}, "a", False),
        ({"a": COMMON}, {"q": "a>0", "against": Against.BOTH}, "a", True),
        ({min(NOTES): COMMON}, {}, min(NOTES), False),
        ({"a": values(x=5, y=1)}, {}, "a", True),
        ({"a": values(x=4, y=4)}, {}, "a", False),
        ({"a": values(x=5, y=1)}, {}, "@shape(a)", False),
        ({"a": values(**{"/x": 5})}, {}, "@shape(a)", False),
        ({"a": values(True, **{"/x": 5})}, {}, "@shape(a)", True),
        ({"a": values(**{"/x": 5, "http://y": 4})}, {}, "@shape(a)", True),
        ({"a": values(**{"/x": 5, "y": 4})}, {}, "@shape(a)", False),
        ({"a b": values(True, **{"/x": 5})}, {}, "@shape(a b)", False),
    ],
)
def test_a_dimension_is_compared_only_if_it_can_tell_something_new(sampled, summaries, options, name, is_compared):
    assert (name in sampled(survey(summaries), **options).names) == is_compared


def test_fields_that_cannot_be_compared_are_named_unless_they_are_rare(sampled):
    reserved = ["@time", "@shape(a)", ""]

    result = sampled(survey(dict.fromkeys([*reserved, "created_at"], COMMON) | {"rare": values(a=4)}))

    assert not {*reserved, "created_at", "rare"} & {*result.names}
    assert "@time" in result.notes
    assert "rare" not in result.notes
    assert not result.source.is_partial


@pytest.mark.parametrize(("clocks", "end"), [(8, "n7_at."), (9, "n7_at and 1 more.")])
def test_a_note_lists_at_most_eight_names(sampled, clocks, end):
    assert sampled(survey({f"n{number}_at": COMMON for number in range(clocks)})).notes.endswith(end)


@pytest.mark.parametrize(
    ("reply", "note"),
    [
        (survey({}, has_more=True), "rarer fields"),
        (survey({"a": COMMON, "b": COMMON}), "rarer fields"),
        (survey({}, next=ids.first_id(2_000)), "time ran out"),
        (survey({"a": COMMON}), ""),
    ],
)
def test_an_incomplete_list_of_fields_makes_a_comparison_partial(sampled, monkeypatch, reply, note):
    monkeypatch.setattr(cluster_queries, "FIELD_NAMES", 1)
    monkeypatch.setattr(cluster_queries, "SURVEY_S", 0)

    result = sampled(reply)

    assert note in result.notes
    assert result.source.is_partial == bool(note)


@pytest.mark.parametrize(
    ("most", "q", "has_search"), [(200, "disk", True), (199, "disk", False), (199, '| extract "<a>"', True)]
)
def test_the_fields_of_a_large_range_come_from_indexes_unless_a_stage_adds_some(
    sampled, monkeypatch, most, q, has_search
):
    monkeypatch.setattr(cluster_queries, "SAMPLE_MESSAGES", most)

    assert bool(sampled(survey({}), q=q).requests[0].search) == has_search


def test_the_matches_are_surveyed_if_the_indexes_list_too_many_fields(sampled, monkeypatch):
    monkeypatch.setattr(cluster_queries, "SAMPLE_MESSAGES", 1)

    result = sampled(survey({}, has_more=True), survey({"a": COMMON}))

    assert "a" in result.names
    assert not result.source.is_partial


def test_a_sample_of_many_dimensions_has_fewer_messages(sampled, monkeypatch):
    monkeypatch.setattr(cluster_queries, "SAMPLE_CELLS", 100)

    request = sampled(survey({"a": COMMON})).requests[-1]

    assert 100 * (request.match_share + request.other_share) == pytest.approx(100 // len(request.names))


def test_the_others_are_sampled_with_the_stages_of_a_search_but_without_its_filters(sampled):
    request = sampled(survey({}), q='disk | extract "<a>" | a=1').requests[-1]

    assert request.search == search_params.search({"q": '| extract "<a>"'})


def test_a_selection_keeps_its_stages_if_one_of_them_removes_a_field(sampled):
    q = '> a=1 | extract "<c>" | rename a as b'

    assert sampled(survey({}), q=q).requests[-1].selection == search_params.search({"q": q})


def test_a_sample_that_fills_its_memory_covers_only_the_newest_part_of_the_range(sampled):
    result = sampled(survey({}), replace(NO_ROWS, next=ids.first_id(3_000)), memory_bytes=-1)

    assert result.source.periods == [Period(3_000, RANGE.to_ms)]


def test_a_comparison_ends_when_its_client_has_left(sampled):
    with pytest.raises(UnavailableError, match="ended before"):
        sampled(survey({}, next=ids.first_id(2_000)), must_end=lambda: True)


def test_without_bookkeeping_the_host_the_image_and_searched_fields_are_still_compared(sampled):
    fields = survey(dict.fromkeys(["_PID", "_UID", "_HOSTNAME", "container_image"], EVERYWHERE))
    names = set(sampled(fields, q="_UID=*", against=Against.BOTH, with_bookkeeping=False).names)

    assert {"@host", "container_image", "_UID"} <= names
    assert names.isdisjoint({"_PID", "_HOSTNAME"})
    assert "_PID" in sampled(fields).names
