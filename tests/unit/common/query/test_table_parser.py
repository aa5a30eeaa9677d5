"""Tests of the language of tables."""

import random
import re

import pytest

from common.errors import QueryError
from common.protocol.tables import decoded_plan, encoded_plan
from common.query.parser import parse_table
from common.query.plan import SEARCH_STAGES, STAGES
from common.query.schema import COLUMNS, NAME_CHARACTERS
from common.query.stages.stats import DIMENSIONS
from common.query.syntax.conditions import TERMS

BY_HOST = "| stats count() as n by host"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("a=1|stats count(*) AS n BY(host)|where n>1|sort -n|limit 1", f"a=1 {BY_HOST} | n>1 | sort n desc | limit 1"),
        ("stats count() as n\n  by host\n| where n >= 2 host == a\n", f"* {BY_HOST} | where n>=2 host=a"),
        (f"a | where b OR c | d=1 {BY_HOST}", f"a (b OR c) d=1 {BY_HOST}"),
        (f"msg~rate|limit {BY_HOST}", f'msg~"rate|limit" {BY_HOST}'),
        ("| stats count() | sort by (count desc)", '| stats count() | sort "count()" desc'),
        ("| stats sum(a-b) | math sum(a-b)/2 as x", '| stats sum("a-b") as "sum(a-b)" | math "sum(a-b)" / 2 as x'),
        (f"{BY_HOST} | math n-1-n*-n/3 as x", f"{BY_HOST} | math (n - 1) - ((n * (0 - n)) / 3) as x"),
        ('| extract "x <msg>" | stats count() by msg', '| extract "x <msg>" | stats count() by "msg"'),
        ("| stats AVG(a) as m", "| stats mean(a) as m"),
        ("| stats count(1) as n by host", BY_HOST),
        ('| extract "<a>!" from msg | limit 1', '| extract "<a>!" | limit 1'),
        ("| stats count() by @service | sort service", "| stats count() by @service | sort @service"),
        (f"| math seconds(a) as s | where s>1m {BY_HOST}", f"| math seconds(a) as s | where s>60.0 {BY_HOST}"),
        ("| stats max(bytes(a)) as m | where m>2KiB", "| stats max(bytes(a)) as m | where m>2048.0"),
        ("| stats count() by level | where level=WARNING", "| stats count() by @level as level | where level=warn"),
    ],
)
def test_spellings_of_one_query(typed, meant):
    assert parse_table(meant)[:2] == parse_table(typed)[:2]


@pytest.mark.parametrize(
    ("query", "advice"),
    [
        ("error^", "needs a stage stats"),
        ("| ^fields a, b as a", "same name"),
        ("error | ^json | stats count()", "expected a stage"),
        ("| stats ^average(took)", "mean(took)"),
        ("| stats ^p101(took)", "p99"),
        ("| stats ^sum()", "needs a name"),
        ("| stats sum(a^ * b)", "compute with math"),
        ("| stats sum(^a/b)", "divide with math"),
        ("| stats count() if (^seconds(dur)>1)", "dur>1s"),
        ("| where ^a*b>1 | stats count()", "not a formula"),
        ("| math a as b | where b>^1s | stats count()", "plain number"),
        ("| stats count() if ^a=1", "parentheses"),
        ("| stats count() by a ^b", "a comma"),
        ("| ^stats count() as a by a", "same name"),
        ("| stats count()^ by @time", "needs a step"),
        ("| stats count() if (^@time>5)", "from and to"),
        (f"| stats count()^ by {','.join('abcdefghijklmnopq')}", "at most 16"),
        (f"{BY_HOST} | where ^user=a", "host, n"),
        (f"{BY_HOST} | where n>1 ^and n<5", "capitals"),
        (f"{BY_HOST} | where n>^1s", "plain number"),
        (f"{BY_HOST} | math n / ^1h as x", "needs a time"),
        ("| stats max(@time) as t | where t>^1h", "expected a time"),
        (f"{BY_HOST} | math ^x = n / 2", "follows the formula"),
        (f"{BY_HOST} | ^head 3", "limit 3"),
        (f"{BY_HOST} | limit ^-1", "number of rows"),
        (f'{BY_HOST} | ^extract "<a>"', "no column msg"),
        ("| math 1 as x | rename x as ^level | limit 1", "cannot be called"),
        ("| math ^1 as @host | limit 1", "cannot be called"),
        ("| rename ^@service as s | limit 1", "only a field"),
        ("| rename ^level as s | limit 1", "only a field"),
        ("| math ^1e999 as x | limit 1", "too large"),
        ("| math ^log(a) as x | limit 1", "no function log"),
        (f"{BY_HOST} | where n~^1", "no text"),
        (f"{BY_HOST} | where n>^", "expected a value"),
        ("| stats max(bytes(a)) as m | where m>^1s", "plain number"),
        ("| stats max(seconds(a)) as m, max(@time) as t | where ^now() - t > m", "seconds with milliseconds"),
        (f"{BY_HOST} | where ^-(n + 1) < 2", "negate"),
        (f"{BY_HOST} | math {'(' * 21}^{'(' * 2_000}", "20 deep"),
    ],
    ids=lambda value: value[-30:],
)
def test_a_mistake_is_named_with_its_position(query, advice):
    with pytest.raises(QueryError, match=re.escape(advice)) as raised:
        parse_table(query.replace("^", ""))

    assert query.index("^") == raised.value.position


def test_a_mutated_query_is_refused_or_gives_a_plan_that_nodes_accept():
    chance = random.Random(1)
    tokens = re.findall(
        r"[\w@]+|.",
        'a=1 | extract "<b>" | math -b*2 as c | stats p9(seconds(c)) if (level>=warn) as d, max(@time) as t by level, '
        '@shape(e) | where d>1s level=* t>"2026-01-01Z" | math round(d, 1) | sort d desc | limit 3',
    )
    for _ in range(200):
        start = chance.randrange(len(tokens))
        mutated = [*tokens[:start], chance.choice(tokens), *tokens[start + chance.choice([0, 1, 3, 200]) :]]
        try:
            plan = parse_table("".join(mutated)).plan
        except QueryError:
            continue
        assert plan == decoded_plan(encoded_plan(plan))


def test_a_renamed_column_names_the_field_that_it_comes_from():
    """An alert traces by this which messages its notification quotes."""
    (stage,) = parse_table("| fields user as who").plan.stages

    assert stage.sources_of("who") == ["user"]


def names(count):
    return ", ".join(f"f{number}" for number in range(count))


@pytest.mark.parametrize(
    ("query_with", "limit"),
    [
        (lambda count: f"| stats count() by {names(count)}", DIMENSIONS),
        (lambda count: f"| fields {names(count)}", COLUMNS),
        (lambda count: f"| sort {names(count)} | fields a", COLUMNS),
        (lambda count: f"| stats count() as {'n' * count} | sort {'n' * count}", NAME_CHARACTERS),
        (lambda count: f"| math {'+'.join('1' * count)} as x | fields x", TERMS),
        (lambda count: '| extract "<a>!" ' * count + "| limit 1", SEARCH_STAGES),
        (lambda count: "| fields a " * count, STAGES),
    ],
    ids=["dimensions", "columns", "sort keys", "name", "operands", "extractions", "stages"],
)
def test_a_query_may_reach_a_limit_but_not_exceed_it(query_with, limit):
    plan = parse_table(query_with(limit)).plan
    assert plan == decoded_plan(encoded_plan(plan))
    with pytest.raises(QueryError, match=f"at most {limit}"):
        parse_table(query_with(limit + 1))


@pytest.mark.parametrize(
    ("query", "columns"),
    [
        ("a=1 | sort b | where c=1", ["@time", "b", "msg"]),
        ("| sort a | rename a as b", ["@time", "b", "msg"]),
        ("| sort seconds(a)", ["@time", "a", "msg"]),
        ("| stats max(a) as a, min(a) as b | math a as c | rename a as b", ["b", "c"]),
        ('| stats max(a) as a, min(a) as "abs(a)" | where abs(a) + 0 > 1 | math total(a) as t', ["a", "abs(a)", "t"]),
        ('| stats max(a) as a, min(a) as "total(a)" | math 1 + total( a ) as t', ["a", "total(a)", "t"]),
        ('| stats max(a) as a, min(a) as "a + 1" | where a + 1 > 0', ["a", "a + 1"]),
        ('| stats max(a) as a, min(a) as "a + 1 > a" | where a + 1 > a', ["a", "a + 1 > a"]),
    ],
)
def test_a_table_shows_what_its_stages_name_and_no_intermediate_result(query, columns):
    assert list(parse_table(query).plan.schema().shown) == columns


def test_the_text_of_the_search_of_a_table_finds_the_same_messages():
    table = parse_table('a OR b | where c | extract "<d>!" | d=1 OR e | stats count()')
    assert table.search_text == '(a OR b) (c) | extract "<d>!" | where d=1 OR e'


def test_a_step_needs_stats():
    with pytest.raises(QueryError, match="a step groups"):
        parse_table("| limit 1", step_ms=1_000)


@pytest.mark.parametrize(("step_ms", "needs_start"), [(0, True), (1_000, False)])
def test_a_rate_needs_the_start_of_the_range_only_without_steps(step_ms, needs_start):
    assert parse_table("| stats rate()", step_ms=step_ms).plan.needs_start == needs_start
