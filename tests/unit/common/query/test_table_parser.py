"""Tests of the language of tables."""

import random
import re

import pytest

from common.errors import QueryError
from common.protocol.tables import decoded_plan, encoded_plan
from common.query.parser import parse_table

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
    for _ in range(500):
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
