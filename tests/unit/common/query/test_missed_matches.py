"""Which terms of a search may leave out what its author wants."""

import pytest

from common.query.conditions.condition_tree import Builtin
from common.query.hints.missed_match_hints import MOST_OMISSIONS, SERVER_ERROR, omissions_of, omitted_sources
from common.query.syntax.parser import parse


@pytest.mark.parametrize(
    ("query", "expected"),
    [("level=error", True), ("level>=warn", True), ("error", True), ("level>=info", False), ("-level=error", False)],
)
def test_only_a_search_for_errors_also_means_server_errors(query, expected):
    meant = [omission.meant for omission in omissions_of(parse(query))]
    assert (SERVER_ERROR in meant) == expected


def test_a_field_may_be_meant_as_a_pair_with_or_without_quotes():
    assert [omission.pair for omission in omissions_of(parse("user=eve"))] == ["user=eve", 'user="eve"']


@pytest.mark.parametrize(
    "query", ["-user=eve", "user=eve OR *", "msg=eve", "-service=web", 'user=""', "user=" + "e" * 100]
)
def test_a_negated_empty_or_long_term_omits_nothing(query):
    assert omissions_of(parse(query)) == []


@pytest.mark.parametrize("query", ["host=web", "host=web*", "host~web"])
def test_the_field_host_may_mean_the_derived_host(query):
    [omission] = omitted_sources(parse(f"{query} user=eve"))
    assert omission.meant.subject is Builtin.HOST


def test_only_so_many_omissions_are_checked():
    assert len(omissions_of(parse(" ".join(f"f{number}=x" for number in range(20))))) == MOST_OMISSIONS


def test_a_term_beside_a_star_still_omits_messages():
    assert omissions_of(parse("* user=eve")) == omissions_of(parse("user=eve"))
