"""Tests of the language of tables."""

import random
import re

import pytest

from common.errors import QueryError
from common.query.conditions.message_matching import DecodedMessage
from common.query.functions.total import AddTotal
from common.query.pipelines.column_types import COLUMNS, NAME_CHARACTERS
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, STAGES
from common.query.pipelines.single_message_stages import MessageRow
from common.query.protocol.tables import decoded_plan, encoded_plan
from common.query.stages.stats import DIMENSIONS
from common.query.syntax.conditions import TERMS
from common.query.syntax.parser import parse_table

BY_HOST = "| stats count() as n by host"


def names(count):
    return ", ".join(f"f{number}" for number in range(count))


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
        ("| math @time - (1h - 2 * 10m + 1s * 3) as x | fields x", "| math @time - 2403000 as x | fields x"),
        ("| math -250ms + seconds(a) as x | fields x", "| math -0.25 + seconds(a) as x | fields x"),
        ("| math 1m / 2s as x | fields x", "| math 60 / 2 as x | fields x"),
        ("| math round(a, 2) as x | fields x", "| math round(a * 100) / 100 as x | fields x"),
        ("| stats sum(a) as 5m | math 5m as x", '| stats sum(a) as 5m | math "5m" as x'),
        ("| stats count() as by | sort by desc", '| stats count() as by | sort "by" desc'),
        ("| stats count() as fill | fill >= 5", "| stats count() as fill | where fill>=5"),
        (f"{BY_HOST} | sort n asc, -host", f"{BY_HOST} | sort n, host desc"),
        (f"{BY_HOST} | where n!=2", f"{BY_HOST} | where NOT (n>=2 n<=2)"),
        ("| stats max(@time) as t | t>1970-01-01T01:00:02+01:00", "| stats max(@time) as t | t>1970-01-01T00:00:02Z"),
        ("| math now() - @time as x | x>2s | fields x", "| math now() - @time as x | x>2000.0 | fields x"),
        ("| stats count(a/b) as n", '| stats count("a/b") as n'),
        ("| stats max(a) as a/b | stats sum(a/b) as n", '| stats max(a) as a/b | stats sum("a/b") as n'),
        (f'{BY_HOST} | where n>"5"', f"{BY_HOST} | where n>5"),
        (f"{BY_HOST} | where (n>1) (n<9)", f"{BY_HOST} | where n>1 n<9"),
        ("| stats sum(a) as 5m | math 5m + 1 as x", '| stats sum(a) as 5m | math "5m" + 1 as x'),
        ("| stats sum(a) as 5 | where 5>5", '| stats sum(a) as 5 | where "5">5'),
        ("| stats sum(a) as n, sum(b) as nn | sort nn", '| stats sum(a) as n, sum(b) as nn | sort "nn"'),
        ("| stats sum(a), sum(a) if (b) | sort sum(a) if (b)", '| stats sum(a), sum(a) if (b) | sort "sum(a) if (b)"'),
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
        ("| stats count() by ^bin(x)", "time step"),
        ("| ^fields a, b as a", "same name"),
        ("error | where a | ^json | stats count()", "expected a stage"),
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
        ("| stats count() as n ^if (a)", "one if"),
        ("| stats ^variance(a)", "expected a function"),
        (f"| stats count()^ by {names(DIMENSIONS)}, @time, @time as t", "at most 16"),
        ("| math abs(a^, b) as x", "as in abs(x)"),
        ("| math seconds(^@time) as x", "a number already"),
        ("| math ^5x as x", "a duration such as"),
        ("| rename ^msg as text", "only a field"),
        ("| rename ^@time as at", "only a field"),
        ("| rename a^ b", "expected as"),
        ("| sort ^", "sort n desc, host"),
        ("| math 1 as a, 2 as b | where a>^b", "their difference"),
        (f"{BY_HOST} | where n^", "expected =, !="),
        ("| stats min(a), min(b) | sort ^min", "no column min"),
        ("| stats min(a) | sort ^min(b)", "no column min(b)"),
        ("a" * 4_000 + "^ | limit 1", "at most 4000"),
        ("| math (a + 1^ as x", "closing parenthesis"),
        ("| math ^number(a) as x", "no function number"),
        (f"{BY_HOST} | math ^log(n) as x", "no column log(n)"),
        (f"{BY_HOST} | where n>^*", "plain number"),
        (f"{BY_HOST} | where ^abs(n)~n", "no column abs(n)"),
        (f"{BY_HOST} | where now() > ^x", "no column x"),
        (f"| math {'-' * 21}^a as x", "20 deep"),
        (f"| math {'lower(' * 21}^a{')' * 21} as x", "20 deep"),
        (f"| stats max(bytes(a)) as m | where m>^{'9' * 400}kB", "plain number"),
        ("| math @time - ^1h * 1e305 as x", "a duration needs"),
        (f"{BY_HOST} | where n~^1", "not text"),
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
    for _ in range(80):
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
        ("| sort a, b | math a + 1 as a", ["@time", "a", "b", "msg"]),
        ("| sort now()", ["@time", "msg"]),
        ('| fields level, "a b", msg, lower(c)', ["level", "a b", "msg", "lower(c)"]),
        ('| stats count() by "a b", floor(c), level', ["a b", "floor(c)", "level", "count()"]),
        ("| stats count() by @level | fields level", ["@level"]),
        ("| stats count() by a | rename a as a", ["a", "count()"]),
        ("| stats count() as n by @host | rename @host as level | math n as @n", ["level", "n", "@n"]),
        ("| stats min(a) as a, max(a) as b, sum(a) as c | rename c as a", ["b", "a"]),
        (f"| math {' + '.join(['(-len(a))'] * 22)} as x | fields x", ["x"]),
        ("| fields now()", ["now()"]),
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


def test_the_time_does_not_count_as_a_dimension():
    table = parse_table(f"| stats count() by @time, {names(DIMENSIONS)}", step_ms=1_000)
    assert table.plan.schema().dimensions == DIMENSIONS + 1


@pytest.mark.parametrize(
    ("query", "columns"),
    [
        (f"{BY_HOST} | stats max(n) as m", ["@time", "m"]),
        ("| stats count() as n by @time | stats max(n) as m", ["m"]),
        (f"{BY_HOST} | stats max(n) as m by @time | stats min(m) as k", ["@time", "k"]),
    ],
)
def test_each_stats_groups_by_the_step_unless_the_first_one_names_the_time(query, columns):
    assert list(parse_table(query, step_ms=1_000).plan.schema().shown) == columns


@pytest.mark.parametrize(
    ("query", "step"),
    [
        (f"{BY_HOST} | math total(n) as t", "@time"),
        ("| stats count() as n by @time | math total(n) as t", None),
        ("| math total(a) as t | stats max(t)", None),
    ],
)
def test_a_total_is_within_each_step_only_after_a_stats_that_repeats_for_steps(query, step):
    [total] = [stage for stage in parse_table(query, step_ms=1_000).plan.stages if isinstance(stage, AddTotal)]
    assert total.step == step


@pytest.mark.parametrize(
    ("stages", "advice"),
    [
        ("fields n | stats max(n)", "must keep @time"),
        ("fields n | math total(n) as t", "must keep @time"),
        ("where n>1 | fill", "directly follow"),
    ],
)
def test_a_stage_that_needs_the_steps_is_refused_after_they_are_gone(stages, advice):
    with pytest.raises(QueryError, match=advice):
        parse_table(f"{BY_HOST} | {stages}", step_ms=1_000)


def test_the_filters_of_a_table_are_its_conditions_on_messages():
    table = parse_table("a | sort b | where c=1 | stats count() if (d>2) as n | where n>3")
    assert table.filters == ("a", "c=1", "d>2")


@pytest.mark.parametrize(
    ("condition", "is_kept"),
    [
        ("a > b", True),
        ("b > a", False),
        ("a - 1 == b", True),
        ("a != b + 1", False),
        ("(a + b) * 2 >= 10", True),
        ("(a) < 3", False),
        ("-a > b", False),
        ("-b > a", True),
        ("now() > 5", True),
        ("seconds(dur) > 999ms", True),
        ("seconds(dur) > 1", False),
        ("lower(dur) ~ s$", True),
        ("a=*", True),
        ("level>=warn", True),
        ("level!=error", False),
        ("@shape(dur)=1S", True),
    ],
)
def test_a_condition_on_columns_may_compare_formulas(condition, is_kept):
    query = f"| math 3 as a, 2 as b | fields a, b, dur, level, @shape(dur) | where {condition}"
    row = MessageRow(DecodedMessage("ERROR x", '{"dur":"1S"}')).run(parse_table(query).plan.stages)
    assert row.is_kept == is_kept


def test_a_total_of_the_longest_name_reaches_a_node():
    name = "n" * NAME_CHARACTERS
    plan = parse_table(f"| stats count() as {name} | math total({name}) as t").plan
    assert plan == decoded_plan(encoded_plan(plan))


def test_a_formula_computes_a_function_anew_although_a_column_has_its_name():
    *_, stage = parse_table('| stats max(a) as a, min(a) as "abs(a)" | math abs(a) as x').plan.stages
    assert stage.reads() == ["a"]


def test_a_formula_reads_the_column_that_a_function_of_texts_has_made():
    *_, stage = parse_table("| stats count() by seconds(a) | math seconds(a) as x").plan.stages
    assert stage.reads() == ["seconds(a)"]
