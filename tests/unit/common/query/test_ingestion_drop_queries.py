"""A drop query is refused if it is probably a mistake."""

import pytest

from common.errors import RequestError
from common.query.conditions.condition_tree import Builtin
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.query.syntax.parser import parse


@pytest.mark.parametrize(
    "query", ["a", "-a", "user=*", "level=*", "a -a", "a OR -b", "msg=* a", "-msg=*", 'msg~"a|b"', '"a | b"', "a|b"]
)
def test_a_query_that_spares_some_records_is_accepted(query):
    assert parse_drop(query, has_topics=False) == parse(query)


@pytest.mark.parametrize("query", [" ", "*", "msg=*", 'msg~"health|"', "a OR -a", "-(a -a)", "b OR *", "@topic=*"])
def test_a_query_that_would_drop_every_record_is_refused(query):
    with pytest.raises(RequestError, match="every record"):
        parse_drop(query, has_topics=True)


@pytest.mark.parametrize("query", ["a | b", 'a | extract "<b>!"', "> a|math 1 as b"])
def test_a_query_with_stages_is_refused(query):
    with pytest.raises(RequestError, match="no stages"):
        parse_drop(query, has_topics=False)


def test_the_topic_can_be_named_only_in_a_cluster_with_topics():
    assert parse_drop("@topic=debug", has_topics=True).subject is Builtin.TOPIC
    assert parse_drop("@topic=*", has_topics=False).subject == "@topic"
