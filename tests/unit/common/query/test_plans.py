"""What planners and rules can learn about a plan before it runs: its columns, its inputs and its warnings."""

import pytest

from common.query.conditions.condition_tree import And, Builtin, Unreadable
from common.query.pipelines import pipeline_plans
from common.query.pipelines.column_types import ID, INTERNAL, Kind, Schema, Unit
from common.query.pipelines.expressions import Aggregate, Arithmetic, Constant, Value
from common.query.pipelines.pipeline_plans import Plan, StagedQuery
from common.query.stages.extract import Extract
from common.query.stages.fields import SelectFields
from common.query.stages.fill import Fill
from common.query.stages.limit import Limit
from common.query.stages.math import Math
from common.query.stages.where import Where
from common.query.syntax.parser import parse, parse_table

PER_STEP = "| stats count() as n, max(a) as m by @time, host"


def plan_of(query):
    return parse_table(query, step_ms=1_000 if "by @time" in query else 0).plan


@pytest.mark.parametrize(
    ("formula", "unit"),
    [
        ("seconds(a) + 1", Unit.SECONDS),
        ("abs(floor(ceil(round(bytes(a) - bytes(b)))))", Unit.BYTES),
        ("now() - @time", Unit.MILLISECONDS),
        ("1h", Unit.MILLISECONDS),
        ("total(seconds(a))", Unit.SECONDS),
        ("seconds(a) * 2", Unit.NONE),
        ("seconds(a) / seconds(b)", Unit.NONE),
        ("seconds(a) + bytes(b)", Unit.NONE),
    ],
)
def test_sums_and_rounded_numbers_keep_their_unit(formula, unit):
    assert plan_of(f"| math {formula} as x | fields x").schema().columns["x"].unit is unit


@pytest.mark.parametrize(
    ("aggregate", "kind", "unit", "when_quiet"),
    [
        ("min(@time)", Kind.TIME, Unit.MILLISECONDS, None),
        ("max(@time)", Kind.TIME, Unit.MILLISECONDS, None),
        ("mean(@time)", Kind.NUMBER, Unit.MILLISECONDS, None),
        ("sum(bytes(a))", Kind.NUMBER, Unit.BYTES, 0),
        ("rate(bytes(a))", Kind.NUMBER, Unit.NONE, 0),
        ("distinct(seconds(a))", Kind.NUMBER, Unit.NONE, 0),
        ("last(level)", Kind.TEXT, Unit.LEVEL, None),
        ("values(seconds(a))", Kind.TEXT, Unit.NONE, None),
    ],
)
def test_the_type_of_an_aggregate_follows_from_its_values(aggregate, kind, unit, when_quiet):
    column = plan_of(f"| stats {aggregate} as x").schema().columns["x"]
    assert column.kind is kind
    assert column.unit is unit
    assert column.when_quiet == when_quiet


@pytest.mark.parametrize(
    ("query", "advice"),
    [
        (f"{PER_STEP} | stats mean(n)", "fill"),
        (f"{PER_STEP} | math n * 2 as d | stats count(), min(n) by host", "fill"),
        (f"{PER_STEP} | sort n | stats sum(n) as n by @time | stats mean(n)", "fill"),
        (f"{PER_STEP} | fill | stats mean(n)", ""),
        (f"{PER_STEP} | where n>1 | math n * 2 as d | stats mean(n)", ""),
        (f"{PER_STEP} | stats mean(n) by host, @time", ""),
        (f"{PER_STEP} | stats max(n), sum(n), first(n), count(), mean(m)", ""),
        ("| stats count() as n by host | stats mean(n)", ""),
        ("| math 1 + abs(@time - seconds(a)) as x", "1000"),
        ("| math @time / seconds(a) + 1 as x", ""),
        ("| stats count() by A, b | where b=a", "not with that column"),
        ("| stats count() by a, b | where b~x b=lower(a)", "not with that column"),
        ("| stats count() as n by b | where b=n OR b=lower(n)", ""),
        ("| rename x as a | where b=a", ""),
    ],
)
def test_a_stage_warns_only_if_it_probably_does_not_do_what_its_author_expects(query, advice):
    stages = plan_of(f"{query} | limit 1").stages
    *earlier, stage = stages[: stages.index(Limit(1))]
    hint = stage.hint(pipeline_plans.schema_after(earlier), earlier)
    assert advice in hint
    assert bool(hint) == bool(advice)


@pytest.mark.parametrize(
    ("formula", "kinds"),
    [("a", {"a": "number"}), ("seconds(a) + bytes(b) * c", {"a": "duration", "b": "size", "c": "number"})]
    + [(formula, {}) for formula in ("len(a)", "lower(a)", "len(lower(a)) + 1")],
)
def test_a_formula_looks_for_the_values_that_it_would_skip(formula, kinds):
    [stage] = parse(f"> | math {formula} as x").stages
    assert list(stage.unreadable_tests()) == [Unreadable(name, kind) for name, kind in kinds.items()]


def test_each_column_of_stats_depends_only_on_its_own_inputs():
    [stats] = plan_of("| stats sum(a) if (b>1) as s, max(c) by d as e, f").stages
    assert stats.sources_of("s") == ["a", "b"]
    assert stats.sources_of("e") == ["d"]
    assert list(stats.unreadable_tests()) == [Unreadable("b", "number")]


def test_one_stage_or_aggregate_is_enough_to_need_the_clock_or_the_range():
    table = plan_of("| stats count(), rate() | math now() as at")
    assert table.reads_clock
    assert table.needs_start
    assert not plan_of("| stats count()").reads_clock


@pytest.mark.parametrize(
    ("query", "step"),
    [
        ("| stats count() by host, @time as at", "at"),
        ("| stats count() by host, @time as at | stats count() by at as t", "t"),
        ("| stats count() by host, @time | stats count() by host", None),
        ("| stats max(@time) as t by host, @time as at | rename t as @time | stats count() by @time", None),
        ("| stats count() as n | rename @time as at | stats max(n)", "at"),
    ],
)
def test_the_steps_of_time_are_followed_through_later_stages(query, step):
    assert parse_table(query, step_ms=1_000).plan.schema().step_column == step


def test_dimensions_keep_their_order_and_an_overwritten_column_is_no_dimension():
    schema = plan_of("| stats count() by a, b, c | math 1 as b | fields c, b, a as first, a").schema()
    assert schema.dimension_names() == ["first", "c"]


def test_the_first_stages_work_on_messages_until_one_names_the_columns():
    stages = plan_of("| sort a | fields a | limit 1").stages
    assert tuple(pipeline_plans.on_messages(stages)) == stages[:2]


def test_a_scan_reads_only_what_no_earlier_stage_has_made():
    stages = plan_of("| math a + b as a | rename c as d | stats sum(a) by c, d, e | sort e").stages
    assert list(pipeline_plans.stored_subjects(stages)) == ["a", "b", "c", "e"]


def test_combined_queries_test_early_what_no_stage_changes_and_the_rest_after_the_stages():
    staged = parse("> a>1 | math a as b | where (b>1 OR c>1) d>1")
    combined = pipeline_plans.combined([parse("b<9 e>1"), staged])
    assert combined.condition == parse("a>1 d>1 e>1")
    assert combined.stages == (staged.stages[0], Where(parse("(b>1 OR c>1) b<9")))


def test_every_condition_of_a_search_is_listed_and_rewritten():
    search = parse("> a | math 1 as b | where c")
    assert search.conditions == parse("a c")
    rewritten = search.with_conditions(lambda condition: And((condition, parse("x"))))
    assert rewritten == StagedQuery(parse("a x"), (search.stages[0], Where(parse("c x"))))


def test_a_copy_of_a_schema_is_independent():
    schema = Schema()
    Math("x", Constant(1)).advance(schema.copy())
    assert "x" not in schema.columns


def test_the_id_and_internal_columns_survive_fields_but_not_stats():
    hidden = Math(f"{INTERNAL}x", Constant(1))
    schema = pipeline_plans.schema_after([hidden, SelectFields((("b", "a"),))])
    assert list(schema.columns) == ["b", hidden.name]
    assert schema.columns["b"].source == "a"
    assert schema.type_of(ID).kind is Kind.TEXT
    with pytest.raises(ValueError, match="no column"):
        plan_of("| stats count()").schema().type_of(ID)


def test_messages_may_get_more_fields_than_a_table_has_columns():
    assert len(pipeline_plans.schema_after(Math(f"f{number}", Constant(1)) for number in range(70)).columns) > 70


ONLY_A = SelectFields((("a", "a"),))


@pytest.mark.parametrize(
    ("build", "reason"),
    [
        (lambda: Value("a", "abs"), "does not take one text"),
        (lambda: Value("a", "unknown"), "no function"),
        (lambda: Arithmetic("+", (Constant(1),)), "number of operands"),
        (lambda: Aggregate("x", ""), "no aggregate"),
        (lambda: Aggregate("x", "sum"), "needs a value"),
        (lambda: Aggregate("x", "count", parameter="5"), "no parameter"),
        (lambda: Aggregate("x", "percentile", Value("a"), parameter="101"), "percentage"),
        (lambda: Aggregate("x", "quantile", Value("a"), parameter="1.5"), "from 0 to 1"),
        (lambda: Aggregate("x", "quantile", Value("a"), parameter="-0.5"), "0 to 1"),
        (lambda: Extract(Builtin.LEVEL, "(?P<g0>a)", ("a",)), "its source"),
        (lambda: Extract("a", "(?P<g0>a)", ("a", "b")), "names"),
        (lambda: Plan(()), "names its columns"),
        (lambda: Plan((ONLY_A,), "week", phases_ms=(1,)), "one length"),
        (lambda: Plan((ONLY_A, Where(parse("b>1")))), "no column b"),
        (lambda: Plan((ONLY_A, Fill())), "groups by @time"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_plan_that_no_node_could_run_is_refused(build, reason):
    with pytest.raises(ValueError, match=reason):
        build()


def test_a_plan_has_the_step_and_the_zone_of_its_question():
    table = parse_table("| stats count()", step_ms="week", tz="Europe/Berlin").plan
    assert table.step_ms == "week"
    assert table.tz == "Europe/Berlin"
