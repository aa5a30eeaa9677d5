"""A LogQL query is understood, or refused with its mistake or the unsupported construct."""

import re

import pytest

from common.errors import RequestError
from common.query.loki.logql_syntax_tree import LabelMatcher, LineFilter, LogQuery, NumberFilter
from facade import problem_details
from facade.loki.logql import metric_syntax_tree, parser
from facade.loki.logql.parser import parse
from facade.loki.logql.pipeline import LogPipeline


@pytest.mark.parametrize(
    ("query", "equivalent"),
    [
        ("1 + 2 * 3 ^ 4 ^ 5 - 6", "(1 + (2 * (3 ^ (4 ^ 5)))) - 6"),
        ("vector(1) or vector(2) unless vector(3) > 4", "vector(1) or (vector(2) unless (vector(3) > 4))"),
        ('SUM(rate({a="b"}[90m] |= "x")) BY (c) # comment', 'sum by (c) (rate(({a="b"} |= "x")[1h30m]))'),
        ("{} | a=1 or b=2 and c=3", "{} | a==1 or (b==2, c==3)"),
        ("{} | a=1, b=2 or c=3", "{} | a==1 and (b==2 or c==3)"),
        ("{} | a=1 or b=2 c=3 or d=4", "{} | a==1 or (b==2 and (c==3 or d==4))"),
        ("{} | a=1 and b=2 or c=3", "{} | (a==1 and b==2) or c==3"),
        ("vector(1) / ignoring () vector(2)", "vector(1) / vector(2)"),
        ('{} |= "" or "a" |~ "b" or "(?i).*"', '{} |= "a" |~ "b"'),
        ("{} | a=1, b=2, c=3", "{} | a==1 and (b==2 and c==3)"),
        ("rate({} | unwrap duration_seconds(a) [1m])", "rate({} | unwrap duration(a) [1m])"),
        ("2 > 1", "1"),
        ("{} | a>1s order<2KiB", "{} | a>1s and order<2KiB"),
        (r'{ip="\xc3\xa9\u00e9\101\"\\", on="#"}', '{ip=`ééA"\\`, on=`#`}'),
        ('{} | json a, b=`c["d-e"].f`', '{} | json a="a", b="c.d-e.f"'),
        ('{} | line_format "a {{- .b -}} c"', '{} | line_format "a{{.b}}c"'),
    ],
)
def test_spellings_of_one_query(query, equivalent):
    assert parse(equivalent) == parse(query)


def test_a_range_function_has_all_its_parts():
    log = LogQuery((LabelMatcher("a", "=~", "b"),), (NumberFilter("took", ">", "duration", "1m"),))
    expected = metric_syntax_tree.RangeAggregation(
        "quantile_over_time",
        log,
        7_855,
        86_400_000,
        metric_syntax_tree.Unwrap("took", "seconds"),
        0.5,
        metric_syntax_tree.LabelGrouping(()),
    )
    assert expected == parse(
        'quantile_over_time(.5, {a=~"b"} | unwrap duration(took) | took>1m [7855ms] offset 1d) by ()'
    )


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ('{} |= ip("10.0.0.1")', "`ip`"),
        ("{} | unpack", "`unpack`"),
        ('{} |> "<_> a"', "`|>`"),
        ("{} | logfmt --strict", "`--strict`"),
        ('label_replace(vector(1), "a-b", "b", "c", "d")', "letters, digits and _"),
        ("rate_counter({} | unwrap a [1m])", "`rate_counter`"),
        ("vector(1) or 1 + 1", "or vector(0)"),
        ('{} | line_format "{{.a | upper}}"', "upper"),
        ('{} | json a="b[0]"', "array index"),
        ('{} | label_format a="{{.b}}", b="{{.a}}"', "two stages"),
        ("{} | label_format a=b, a=c", "twice"),
        ("", "the query ends"),
        ("rate({}[$__auto])", "$__auto"),
        ("rate({}[5])", "a duration"),
        ("rate({}[0s])", "positive"),
        ("rate({}[1us])", "whole milliseconds"),
        ("rate({}[1m]) by (a)", "cannot be grouped"),
        ("sum by (a) (vector(1)) by (b)", "two groupings"),
        ("sum({}[1m])", "needs series"),
        ("sum(1, vector(1))", "one argument"),
        ("rate(vector(1))", "with a range"),
        ("topk(vector(1))", "a number first"),
        ("topk(0, vector(1))", "whole number"),
        ("topk(1.5, vector(1))", "whole number"),
        ("vector(vector(1))", "takes a number"),
        ("1 and vector(1)", "both sides"),
        ("vector(1) + bool 1", "bool may follow"),
        ('label_replace(1, "a", "b", "c", "d")', "needs series"),
        ("rate({} | unwrap minutes(a) [1m])", "`minutes`"),
        ('{} | json a="b..c"', "expected a json path"),
        ('{} | pattern "<_> a"', "no <name>"),
        ("{} | a > 1e999", "1e999"),
        ('{} | label_format a="x", b=c, d="{{.b}}"', "two stages"),
        ('{a="b"} ) c', "character 9"),
        pytest.param("{} | drop " + "a" * 201, "200 characters", id="long name"),
        pytest.param('{} | line_format "' + "{{.a}}" * 201 + '"', "placeholders", id="long template"),
        pytest.param("{}" + " " * 65_535, "65536 characters", id="long query"),
        ("quantile_over_time(99, {} | unwrap a [1m])", "from 0 to 1"),
        ("max_over_time({}[1m])", "needs unwrap"),
        ("count_over_time({} | unwrap a [1m])", "cannot use unwrap"),
        ("rate({} | unwrap a | json [1m])", "follow unwrap"),
        ("{} | unwrap a", "range function"),
        ("{} | a > 5parsecs", "5parsecs"),
        (r'{} |~ "\d"', "invalid escape"),
        ('{a=~"b)(c"}', "not valid"),
        ('{} | regexp "(a)"', "no group with a name"),
        ('{} | regexp "*(?P<a>b)"', "not valid"),
        ('{} | regexp "(?P<\u00e9>b)"', "only ASCII letters"),
        ("vector(5m)", "5m"),
        ('{a="b"} ) c', """') c' after '{a="b"}'"""),
        ('{} | pattern "<a><b>"', "between"),
        ('{} | pattern "<a> <a>"', "twice"),
        ('{} | line_format "{{.a"', "without }}"),
        pytest.param("vector(1)" + "+1" * 200, "nested", id="deep"),
        pytest.param("{} | a>1" + " or a>1" * 100, "filters and stages", id="many filters"),
        pytest.param("{}" + ' |~ "a"' * 400, "strings", id="long"),
    ],
)
def test_a_refusal_names_its_reason(query, reason):
    with pytest.raises(RequestError, match=re.escape(reason)) as refusal:
        LogPipeline(parse(query))
    assert 400 == problem_details.status_of(refusal.value)


def test_an_offset_and_a_compared_number_keep_their_signs():
    query = parse("rate({} | a > -5 [1m] offset -2s)")

    assert query.offset_ms == -2_000
    assert query.log.stages[0].value == "-5"


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ('|= ""', LineFilter("|=", ("",))),
        ('|~ ".*"', LineFilter("|~", (".*",))),
        ('!~ "a" or ".*"', LineFilter("!~", ("a", ".*"))),
        ('|= "a" or ".*"', LineFilter("|=", ("a", ".*"))),
    ],
)
def test_a_line_filter_keeps_its_only_value_and_all_that_it_excludes(written, expected):
    assert parse(f"{{}} {written}").stages == (expected,)


def test_a_list_of_filters_does_not_absorb_alternatives():
    [group] = parse("{} | a=1, (b=2 or c=3)").stages

    assert group.operands[1].operator == "or"


@pytest.mark.parametrize(("limit", "size"), [("MAX_TOKENS", 9), ("MAX_STRINGS", 2), ("QUERY_CHARACTERS", 13)])
def test_a_query_is_parsed_up_to_a_limit_and_refused_beyond_it(monkeypatch, limit, size):
    monkeypatch.setattr(parser, limit, size)
    assert parse('{a="b",c="d"}')
    monkeypatch.setattr(parser, limit, size - 1)
    with pytest.raises(RequestError, match="over the limit"):
        parse('{a="b",c="d"}')


def test_a_name_may_have_200_characters():
    assert parse("{} | drop " + "a" * 200)
