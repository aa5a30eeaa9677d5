"""A query in another language is recognised and translated."""

import pytest

from common.query import dialects


@pytest.mark.parametrize(
    ("theirs", "language", "ours"),
    [
        ('{app="web", env!="dev"} |= "a" != "b"', "LogQL", 'app=web env!=dev "a" -"b"'),
        ('{app=~"a|b", env!~"c"}', "LogQL", 'app~"^(a|b)$" env!~"^(c)$"'),
        ('{app="a b"} | json | status >= 500', "LogQL", 'app="a b" status>=500'),
        ('{app="web"} |~ "a.b" !~ "c"', "LogQL", 'app=web msg~"a.b" msg!~"c"'),
        ("select * from logs where a = 'x' or not b = 'y z';", "SQL", 'a=x OR NOT b="y z"'),
        ("where a = 1 and msg like '%full%' and path like '/api%'", "SQL", 'a=1 "full" path=/api*'),
        ("took between 1 and 5", "SQL", "(took>=1 took<=5)"),
        ("a IS NULL and b IS NOT NULL", "SQL", "-a=* b=*"),
        ("a:[1 TO 5] AND b:[2 TO *] AND c:[* TO 3]", "Lucene", "(a>=1 a<=5) AND b>=2 AND c<=3"),
        ("host:(a OR b) AND message:full", "Lucene", "(host=a OR host=b) AND full"),
    ],
)
def test_a_filter_is_translated(theirs, language, ours):
    hint = dialects.hint(theirs)
    assert language in hint
    assert hint.endswith(f"such as {ours}")


def test_a_filter_that_is_understood_only_in_part_is_not_translated():
    assert "shop" not in dialects.hint('{app="shop"} | line_format "x"')


@pytest.mark.parametrize("query", ['rate({app="web"}[5m])', "select count(*) from logs"])
def test_an_aggregation_is_pointed_to_tables(query):
    assert "/v1/table" in dialects.hint(query)


@pytest.mark.parametrize("query", ['"select * from logs"', "error: timeout", r"msg~a:\[1", "status>=500"])
def test_quoted_and_pasted_texts_are_no_other_language(query):
    assert dialects.hint(query) == ""
