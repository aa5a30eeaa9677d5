"""Tests of the outline and the completion. Those on the reference cover a new stage or function without an edit."""

import re

import pytest

from common.errors import QueryError
from common.query import functions
from common.query.editor import language_reference
from common.query.editor.autocompletion import complete
from common.query.editor.editor_outline import is_table_query, outline
from common.query.pipelines.pipeline_plans import SEARCH_STAGES
from common.query.syntax.parser import parse, parse_table

STAGES = language_reference.row_stages() + language_reference.table_stages()
ENTRIES = STAGES + language_reference.aggregates() + language_reference.scalars()


def on(entries):
    return pytest.mark.parametrize("entry", entries, ids=lambda entry: entry.name)


def with_term(place, term):
    return f"{place.before}{place.filter} {term}{place.after}"


def suggested(query):
    return [suggestion.text for suggestion in complete(query).suggestions]


@on(ENTRIES)
def test_every_text_in_the_outline_of_an_example_is_valid_where_it_is_meant_for(entry):
    outlined = outline(entry.example)
    table = outlined.table

    parse(outlined.search)
    parse(with_term(outlined.places.search, "host=a"))
    parse(with_term(outlined.places.unfiltered, "host=a"))
    assert table.columns == outline(with_term(outlined.places.query, "host=a")).table.columns
    plan = parse_table(f"{table.query} | limit 1", step_ms=int(table.needs_step)).plan
    assert list(plan.schema().shown) == [column.name for column in table.columns]
    assert outlined.is_computed == is_table_query(entry.example)
    if table.series:
        over_time = parse_table(table.series.query, step_ms=1).plan.schema().shown
        assert {table.series.time, *plan.schema().shown} == set(over_time)


@on(STAGES)
def test_every_stage_is_outlined_and_suggested(entry):
    assert entry.name in [stage.name for stage in outline(entry.example).stages]
    assert entry.summary in [suggestion.summary for suggestion in complete(f"x | {entry.name[:2]}").suggestions]


@on(language_reference.aggregates())
def test_every_aggregate_is_suggested(entry):
    for name in functions.aggregates()[entry.name].spellings():
        assert any(text.startswith(f"{name}(") for text in suggested(f"| stats count(), {name[:1]}"))


@on(language_reference.scalars())
@pytest.mark.parametrize("head", ["| math 1 + ", "| stats count() by ", "| stats count() as n | where "])
def test_every_scalar_function_is_suggested(entry, head):
    assert any(text.startswith(f"{entry.name}(") for text in suggested(head + entry.name[:1]))


@pytest.mark.slow
@on(ENTRIES)
def test_every_start_of_an_example_is_completed_and_outlined_or_refused(entry):
    for end in range(len(entry.example)):
        text = entry.example[:end]
        completions = complete(text)
        assert text.endswith(completions.typed)
        parse(with_term(completions.unfiltered, "host=a"))
        try:
            searched = outline(text).search
        except QueryError as error:
            searched = ""
            position = error.position
            assert 0 <= position <= end
        parse(searched)


@on(ENTRIES)
def test_the_keywords_of_an_example_are_suggested(entry):
    unquoted = re.sub(r'"[^"]*"', lambda quoted: "_" * len(quoted[0]), entry.example)
    for keyword in re.finditer(r"(?<= )(?:as|by|if|desc|from)(?= )", unquoted):
        assert f"{keyword[0]} " in suggested(entry.example[: keyword.start()])


@pytest.mark.parametrize(
    "query",
    [
        "disk full",
        "ps aux | grep x",
        "msg~error|fields",
        'a | extract "<c>!" | where c>1',
    ],
)
def test_a_search_stays_as_it_is(query):
    outlined = outline(query)

    assert query == outlined.search
    assert outlined.table is None


@pytest.mark.parametrize(
    ("query", "search", "is_table", "is_computed"),
    [
        ("x | rename a as b", "x | rename a as b", False, False),
        ("| where y", "y", False, False),
        ("x | where y", "(x) (y)", False, False),
        ("x | fields a", "x", True, False),
        ("x | sort took desc | limit 5", "x", True, True),
        ("x | stats count by host", "x", True, True),
    ],
)
def test_a_query_with_stages_has_a_search_and_may_be_a_table(query, search, is_table, is_computed):
    outlined = outline(query)

    assert search == outlined.search
    assert is_table == (outlined.table is not None)
    assert is_computed == outlined.is_computed
    assert is_computed == is_table_query(query)


@pytest.mark.parametrize(
    ("query", "position"),
    [("x | stats cuont()", 10), ("x | stats count() | bogus", 20), ("(x | y", 0), ("> x | sort", 10)],
)
def test_a_mistake_has_its_position_in_the_typed_text(query, position):
    with pytest.raises(QueryError) as raised:
        outline(query)

    assert position == raised.value.position


def test_a_term_goes_after_the_stages_that_make_fields():
    outlined = outline('x | extract "<a>!" a>1 | rename a as b | stats count() as n by b, lower(c) | sort n')

    assert ["b"] == outlined.fields
    assert ["b", None, None] == [column.source for column in outlined.table.columns]
    assert [None, None, 0] == [column.when_quiet for column in outlined.table.columns]
    assert '| extract "<a>!" | rename a as b | where  b=2' == with_term(outlined.places.unfiltered, "b=2")
    assert outlined.places.query.after.startswith(" | stats")


@pytest.mark.parametrize(
    ("query", "needs"),
    [("| stats count()", (False, False)), ("| stats count() | fill", (True, False)), ("stats rate()", (False, True))],
)
def test_a_table_says_whether_it_needs_a_step_or_a_start(query, needs):
    table = outline(query).table

    assert needs == (table.needs_step, table.needs_start)


@pytest.mark.parametrize(
    ("precision", "queries"),
    [
        (
            "exact",
            ["stats sum(a)", "stats last(seconds(a))", "math a / 3 as b | stats distinct(b)", "math round(a / 3)"],
        ),
        ("float", ["math a * b as c | stats sum(c)", "math a / 100", "math round(a / 3, 2)", "math abs(a - b)"]),
        ("rounded", ["stats rate()", "stats stddev(a)", "stats p95(a) as p | stats max(p)", "math a / b + 1"]),
    ],
)
def test_a_column_says_which_of_its_digits_to_show(precision, queries):
    for query in queries:
        columns = outline(f"| {query} | limit 1").table.columns
        assert precision == [column for column in columns if column.kind == "number"][-1].precision, query


def test_a_series_keeps_its_steps_and_all_groups():
    series = outline("| stats count() as n by host | where n>5 | limit 3 | fields n as m, host").table.series

    assert '| stats count() as n by host | fields @time, "n" as "m", "host" as "host"' == series.query


@pytest.mark.parametrize(
    ("query", "first"),
    [
        ("x | ex", 'extract "'),
        ("| stats sum(size) by host | sort su", "sum(size)"),
        ("| stats count() as n | sort n d", "desc "),
        ("| stats count() as n | fill | stats mean(n", "n) "),
        ('| stats count() as "a b" | where a', '"a b"'),
        ("| stats count() as n | math abs(", "n) "),
        ("| stats count() as n | where n>1 ", "n"),
        ("| stats count() as n | where n>1 -", "n"),
        ("| stats count() as n | where (", "n"),
        ("| stats count() as Total | sort tO", "Total"),
        ("| stats count() as n by level | fill | sort l", "level"),
        ("| stats cou", "count() "),
        ("| math no", "now() "),
        ("| limit 3 ", "by "),
        ("| stats count() as n | rename ", "n "),
        ('| extract "<a>!" f', "from "),
    ],
)
def test_a_stage_is_completed_by_what_its_parser_accepts(query, first):
    assert first == suggested(query)[0]


@pytest.mark.parametrize("query", ["a | ho", "a | where host=w", "| stats count() if (ho", "ps | grep ho", "a|b"])
def test_terms_are_left_to_the_caller(query):
    assert complete(query).is_filter


@pytest.mark.parametrize("query", ['| extract "took <m', "| stats count() as ", "| limit "])
def test_nothing_is_suggested_for_what_the_user_chooses(query):
    completions = complete(query)

    assert [] == completions.suggestions
    assert completions.field_suffix is None
    assert completions.is_filter is False


@pytest.mark.parametrize(("between", "has_series"), [("sort n", True), ("where host!=a", False), ("limit 2", False)])
def test_a_share_of_chosen_groups_has_no_series(between, has_series):
    table = outline(f"| stats count() as n by host | {between} | math n / total(n) as share").table

    assert has_series == (table.series is not None)


def test_values_can_be_looked_up_inside_a_leading_stats():
    assert "" == complete("stats sum(abs(x)) if (host=w").unfiltered.before


@pytest.mark.parametrize(
    "query", ["| stats count() as n by a | stats max(n)", "| stats count() as n by a | fields n", "| sort a"]
)
def test_a_table_whose_groups_cannot_be_followed_over_time_has_no_series(query):
    assert outline(query).table.series is None


def test_the_search_of_a_long_table_has_only_the_stages_that_a_search_may_have():
    query = "".join(f"| math 1 as f{number} " for number in range(SEARCH_STAGES + 1)) + "| limit 1"
    assert len(parse(outline(query).search).stages) == SEARCH_STAGES


@pytest.mark.parametrize(
    ("query", "advice"),
    [
        ("x | stats count by", "expected a name"),
        ("> x | limit 1 | sort", "expected a name"),
        ("x | limit (", "number of rows"),
        ('| extract "<a>!" | sort', "expected a name"),
        ("| math 1 as a " * (SEARCH_STAGES + 1), f"at most {SEARCH_STAGES} stages"),
        ("| stats count() | fill | bogus", "expected a stage"),
        ("| stats count() by @time x", "a comma"),
    ],
    ids=lambda value: value[:30],
)
def test_a_text_that_is_meant_as_a_pipeline_gets_the_mistake_of_that(query, advice):
    with pytest.raises(QueryError, match=advice):
        outline(query)


@pytest.mark.parametrize(
    ("query", "is_table"),
    [("x | stats count", True), ('"| stats count()"', False), ("> x | sort", True)],
)
def test_a_stored_text_may_be_a_table_although_it_is_not_valid(query, is_table):
    assert is_table_query(query) == is_table


def test_stages_are_outlined_with_their_kind_and_a_further_term_joins_the_last_filter():
    outlined = outline('> x | extract "<a>!" (a>1 OR b) c | limit 2')
    assert [stage.kind for stage in outlined.stages] == ["row", "filter", "table"]
    assert [stage.name for stage in outlined.stages] == ["extract", "where", "limit"]
    assert [stage.text for stage in outlined.stages] == ['extract "<a>!"', "where (a>1 OR b) c", "limit 2"]
    assert with_term(outlined.places.query, "d") == 'x | extract "<a>!" | where (a>1 OR b) c d | limit 2'
    assert with_term(outlined.places.search, "d") == 'x | extract "<a>!" | where (a>1 OR b) c d'


def test_the_stages_of_a_search_are_outlined_too():
    outlined = outline('x | extract "<a>!" | b=1 | where a>1')
    assert [stage.text for stage in outlined.stages] == ['extract "<a>!"', "where b=1", "where a>1"]
    assert outlined.fields == ["a"]


def test_the_columns_of_a_table_are_described():
    at, level, slow = outline("| stats max(seconds(a)) by @time, level").table.columns
    assert [column.kind for column in (at, level, slow)] == ["time", "text", "number"]
    assert [column.unit for column in (at, level, slow)] == ["milliseconds", "level", "seconds"]
    assert [column.is_dimension for column in (at, level, slow)] == [True, True, False]
    assert [column.is_step for column in (at, level, slow)] == [True, False, False]


def test_a_table_of_messages_names_the_columns_that_it_shows():
    table = outline("| sort a").table
    assert table.query == '| sort a | fields "@time", "a", msg'
    assert [column.name for column in table.columns] == ["@time", "a", "msg"]
    assert not table.is_grouped


@pytest.mark.parametrize(
    ("query", "series"),
    [
        ("| stats count() as n | sort n", "| stats count() as n"),
        ("| stats count() as n | fill | limit 1", "| stats count() as n | fill"),
        ("| stats count() as n by @time | fields n, @time", "| stats count() as n by @time | fields n, @time"),
    ],
)
def test_a_series_keeps_the_stages_that_handle_steps(query, series):
    assert outline(query).table.series.query == series


def test_a_stored_field_is_offered_only_where_a_name_of_messages_may_stand():
    on_messages = complete('x | extract "<made>!" | where y | stats sum(')
    assert on_messages.field_suffix == ") "
    assert on_messages.fields == ["made"]
    assert "made) " not in [suggestion.text for suggestion in on_messages.suggestions]
    assert on_messages.unfiltered.before == '| extract "<made>!" | where '
    assert complete("| stats count() by ").field_suffix == ""
    on_columns = complete("| stats count() as n | sort ")
    assert on_columns.field_suffix is None
    assert on_columns.fields == []


@pytest.mark.parametrize("query", ["| stats count() as n | bogus", "x | sor", "| stats count() as n | where n"])
def test_a_stage_or_a_condition_on_columns_is_no_term_of_a_search(query):
    assert not complete(query).is_filter


@pytest.mark.parametrize(
    "query",
    [
        "| rename a as ",
        "| math a as ",
        '| stats count() as "n"',
        "| stats count() as n | where (n>1)",
        "| stats count() as n | where n>1 | limit ",
        "| stats count() as n | where x>1 ",
    ],
)
def test_the_words_of_earlier_places_are_not_suggested(query):
    assert suggested(query) == []


def test_the_overview_shows_how_each_stage_and_function_is_written():
    overview = language_reference.overview()
    assert [entry.name for entry in ENTRIES if entry.usage not in overview] == []


def test_a_search_for_a_topic_needs_no_mark():
    outlined = outline('@topic=a | extract "<b>!" | stats count() by @topic', has_topics=True)
    assert outlined.search == '@topic=a | extract "<b>!"'
