"""Tests of common.query.syntax.parser. The examples of docs/reference/queries.md are in tests/unit/facade/query."""

import pytest

from common.errors import QueryError
from common.query.conditions.array_element_terms import widened
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Contains, Equals, Not, Regex
from common.query.pipelines.pipeline_plans import SEARCH_STAGES
from common.query.syntax.parser import parse
from tests.fuzz import queries


@pytest.mark.parametrize(
    "word",
    [
        *("/data/year=2026/a.txt", "~/.ssh/config", r"c:\new\table.txt", "http://a.example/x_(y)?a=1&b=2", "/a?b>=1"),
        *("[::1]:80", "10.0.0.0/8", "2026-11-24t08:00:00+01:00", "main()", "--force", "a->b", "<html>", "can't", "=>"),
    ],
)
def test_pasted_text_is_a_word(word):
    """Also in parentheses."""
    assert Contains(Builtin.ANY_TEXT, word) == parse(word) == parse(f"({word})")


@pytest.mark.parametrize(
    ("query", "tree"),
    [
        (" ", EVERYTHING),
        ("*", EVERYTHING),
        ("**", Contains(Builtin.ANY_TEXT, "**")),
        ("-***", Not(Contains(Builtin.ANY_TEXT, "***"))),
        ("ORDER", Contains(Builtin.ANY_TEXT, "order")),
        ("a=**", Contains("a", "")),
        ("NOT(a=b)", Not(Equals("a", "b"))),
        ("app.kubernetes.io/name=a=b", Equals("app.kubernetes.io/name", "a=b")),
        ("नाम=x", Equals("नाम", "x")),
        (r'"a \"b\""="*\\n\n\d\ud83d\ude00"', Equals('a "b"', "*\\n\n\\d😀")),
        ('"msg"=""', Equals("msg", "")),
        ("level=WARNING", Equals(Builtin.LEVEL, "warn")),
        (r"(a!~(b|c)\))", Not(Regex("a", r"(b|c)\)"))),
    ],
)
def test_any_name_and_value_can_be_written(query, tree):
    """Quotes make everything literal."""
    assert (Not(widened(tree.operand)) if isinstance(tree, Not) else widened(tree)) == parse(query)


@pytest.mark.parametrize(
    ("query", "position"),
    [
        *(("a (b", 2), ("a b)", 3), ("()", 1), ('a "b', 2), ("a OR", 4), ("AND a", 0), ("a AND OR b", 6), ("NOT", 3)),
        *(("a -", 3), ("a=", 2), ("a= b=c", 2), ("=b", 0), ("(a) >=5", 4), ("a===b", 3), ("a=~b", 2), ("a>x", 2)),
        *(("a=(b OR c)", 2), ("a='b c'", 2), ('a="b"c', 5), ("level=loud", 6), ("level>3", 6), (r'"\ud83d"', 0)),
        *(('a~"("', 2), (r"a~(b)\1", 2), (r"a~\pL{9}", 2), ("a~" + "b" * 1_001, 2)),
        *(("@pattern=x", 9), (f'@pattern="{"x" * 401}"', 9), ("@shape(a)>x", 10), ("@shape(a)= ", 11)),
        *(('@shape(a)="b"c', 10), ("a>1e999s", 2), ("a=(b,)", 5), ('(a | extract "<b>!")', 3)),
        *(('| extract "<a><b>"', 10), ('| extract "a"', 10), ('| regexp "(a)"', 9), (r'| regexp "(?P<a>\C)"', 9)),
        *(('| extract "<a>" from', 20), (f'| extract "<a>{"x" * 998}"', 10), ('| extract "<a>" | json', 18)),
        (f"a=({'b,' * 100}b)", 203),
        *(("a" * 4_001, 4_000), ("a " * 101, 200), ("(" * 2_000, 21), ("NOT " * 30 + "a", 84)),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_mistake_has_a_position_and_an_example(query, position):
    """So does a query over a limit."""
    with pytest.raises(QueryError, match="Example: ") as raised:
        parse(query)
    assert position == raised.value.position


@pytest.mark.slow
def test_random_texts_are_parsed_or_refused():
    """A short run of the fuzzer."""
    outcome = queries.run(count=80, seed=1)

    assert [] == outcome.findings
    assert min(outcome.counts["parsed"], outcome.counts["refused"]) > 15


@pytest.mark.parametrize(
    "query", ["a~" + "b" * 1_000, f'@pattern="{"x" * 400}"', f'| extract "<a>{"x" * 997}"', '@shape(a)=""'], ids=len
)
def test_a_pattern_may_reach_its_limit(query):
    assert parse(query)


def test_a_search_has_a_limit_on_its_stages_but_not_on_its_filters():
    longest = "> " + "| math 1 as a | where b " * SEARCH_STAGES
    assert len(parse(longest).stages) == 2 * SEARCH_STAGES
    with pytest.raises(QueryError, match=f"at most {SEARCH_STAGES} stages"):
        parse(longest + "| math 1 as a")


@pytest.mark.parametrize("query", ["> | stats", "> | math total(a) as t", '| extract "<a>!" | limit 1'])
def test_a_search_refuses_what_needs_all_rows(query):
    with pytest.raises(QueryError, match="needs all rows"):
        parse(query)


@pytest.mark.parametrize(
    ("query", "same"),
    [
        ("> a | where b", "a | where b"),
        ("a|where b", "a | filter b"),
        ("a | b=1", "a | where b=1"),
        ("ps | grep a", 'ps "|" grep a'),
        ("a | INFO | where b", 'a "|" info | where b'),
        ('| extract "<a>!" | fields a|math 1 as b', '| extract "<a>!" | fields a | math 1 as b'),
        ('| extract "<a>!" | math 1 as b | b=1', '| extract "<a>!" | math 1 as b | where b>=1 b<=1'),
        ("-@record(user):ann", "-@record(user) = ann"),
        ("a==b c= d level>= warn", "a=b c=d level>=warn"),
        ('a or "b c" > 1', 'a or "b c">1'),
    ],
)
def test_two_spellings_mean_the_same(query, same):
    assert parse(same) == parse(query)
