"""A step of a count lists its groups, and says what they leave out."""

import pytest
from msgspec import UNSET

from common.errors import RequestError
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS, key_of
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.reducers.counts_by_value import Summary
from facade.query import counts
from facade.query.count_bucket_response import Listing, merge_similar, plain_step_of, step_of


def step(values, *, messages, top=2, is_partial=False):
    summary = Summary(messages)
    summary.values.add(list(values.items()), has_more=False)
    return step_of(Listing("by", (), top, ()), 0, summary, is_partial=is_partial)


def test_the_rest_has_the_messages_of_no_listed_group():
    listed = step({"a": 1, "b": 5, "c": 3}, messages=10)
    assert listed.by == {"b": 5, "c": 3}
    assert listed.more_values is True
    assert listed.rest.messages == 2
    assert listed.approximate is UNSET


def test_a_part_of_a_step_is_approximate_only_if_it_leaves_values_out():
    assert step({"a": 1, "b": 1, "c": 1}, messages=3, is_partial=True).approximate is True
    assert step({"a": 1, "b": 1}, messages=3, is_partial=True).approximate is UNSET


def test_a_value_as_long_as_the_limit_may_stand_for_several():
    assert step({"x" * VALUE_CHARACTERS: 1}, messages=1).approximate is True
    assert step({"x" * (VALUE_CHARACTERS - 1): 1}, messages=1).approximate is UNSET


def test_the_percentile_that_ranks_the_groups_is_listed_too():
    question = counts.parse({"by": "path", "of": "took", "percentiles": "50", "sort": "p75"})
    assert question.listing.percentiles == ["50", "75"]


@pytest.mark.parametrize("bins", [2, 100])
def test_a_distribution_has_from_2_to_100_bins(bins):
    assert counts.parse({"of": "took", "bins": str(bins)}).request.bins == bins


@pytest.mark.parametrize(
    ("parameters", "reason"),
    [
        ({"of": "took", "bins": "1"}, "bins needs"),
        ({"of": "took", "bins": "101"}, "bins needs"),
        ({"bins": "5"}, "bins needs"),
        ({"of": "took", "sort": "max"}, "sort must"),
        ({"by": "path", "sort": "max"}, "sort must"),
        ({"percentiles": "50"}, "percentiles needs"),
        ({"by": "a", "group": "b"}, "either by or group"),
        ({"by": "a,@pattern"}, "first of several"),
    ],
)
def test_an_incomplete_grouping_is_refused(parameters, reason):
    with pytest.raises(RequestError, match=reason):
        counts.parse(parameters)


def test_a_step_is_listed_as_it_was_sent_only_if_it_has_all_its_values_and_they_fit():
    listing = Listing("by", (), 2, ())
    sent = SentSummary(messages=3, values=(("a", 2), ("b", 1)))

    assert plain_step_of(listing, 0, sent).by == {"a": 2, "b": 1}
    assert plain_step_of(listing, 0, sent._replace(is_approximate=True)).approximate is True
    assert plain_step_of(listing, 0, sent._replace(has_more=True)) is None
    assert plain_step_of(listing._replace(top=1), 0, sent) is None


def test_merged_patterns_are_approximate_if_a_node_has_left_texts_out():
    summary = Summary(9)
    summary.values.add([(key_of(["a 1"]), 2), (key_of(["a 2"]), 3)], has_more=True)

    merge_similar([summary], ["@pattern"], lambda forms: dict.fromkeys(forms, "a <*>"), iter)

    merged = step_of(Listing("by", ("@pattern",), 2, ()), 0, summary)
    assert merged.by == {"a <*>": 5}
    assert merged.approximate is True


@pytest.mark.parametrize("by", ["a,,b", 'a"b', "a" * 129, "a,b,c,d,e,f,g,h,i"])
def test_invalid_names_of_fields_are_refused(by):
    with pytest.raises(RequestError, match="by must be"):
        counts.parse({"by": by})
