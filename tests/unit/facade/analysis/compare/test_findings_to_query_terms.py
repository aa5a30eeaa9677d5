"""Findings are spelled as queries, and some fields are no causes."""

import pytest

from facade.analysis.compare import findings_to_query_terms
from facade.analysis.compare.significance import DimensionValue


@pytest.mark.parametrize(
    ("field", "text", "query"),
    [
        ("path", "/a/b", "path=/a/b"),
        ("user", "a b*", 'user="a b*"'),
        ("level", "30", '"level"=30'),
        ("a b", "c", '"a b"=c'),
        ("user", "\x1b\b", r'user="\u001b\u0008"'),
        ("@pattern", "took 0", '@pattern="took <#>"'),
    ],
)
def test_a_value_is_spelled_as_a_term(field, text, query):
    assert findings_to_query_terms.Terms(has_topics=False).query((DimensionValue(field, text),)) == query


def test_only_a_value_beyond_the_limit_is_selected_by_its_beginning():
    longest = "x" * findings_to_query_terms.TERM_CHARACTERS
    speller = findings_to_query_terms.Terms(has_topics=False)
    assert speller.query((DimensionValue("a", longest),)) == f"a={longest}"
    assert speller.query((DimensionValue("a", longest + "y"),)) == f'a="{longest}"*'
    assert findings_to_query_terms.shown(DimensionValue("a", longest)) == longest
    assert findings_to_query_terms.shown(DimensionValue("a", longest + "y")) == longest + "…"


def test_a_clock_is_known_by_its_name_or_by_all_its_values():
    assert findings_to_query_terms.is_clock("created_at", ["5"])
    assert findings_to_query_terms.is_clock("when", ["2026-01-01T10:00", "10:15:00"])
    assert not findings_to_query_terms.is_clock("when", ["10:15:00", "never"])
    assert not findings_to_query_terms.is_clock("format", ["json"])


def test_a_duration_with_few_values_may_be_a_setting():
    assert findings_to_query_terms.is_measurement("took_ms", findings_to_query_terms.SETTING_VALUES + 1)
    assert not findings_to_query_terms.is_measurement("took_ms", findings_to_query_terms.SETTING_VALUES)
    assert findings_to_query_terms.is_measurement("res.headers.content-length", 3)
    assert not findings_to_query_terms.is_measurement("customer", 1_000)


def test_a_field_that_states_the_level_is_known_by_its_whole_name():
    assert all(
        map(findings_to_query_terms.states_level, ["level", "log.level", "severity_text", "levelname", "PRIORITY"])
    )
    assert not findings_to_query_terms.states_level("battery_level")


def test_a_pattern_is_shown_with_its_placeholders():
    assert findings_to_query_terms.shown(DimensionValue("@pattern", "took 0")) == "took <*>"
