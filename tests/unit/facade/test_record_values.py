"""Derived values such as `@record(release)` in requests, stored rules and drops."""

import pytest

from common.alerts import title_templates
from common.query.conditions.condition_tree import RECORD_SPELLINGS, subjects
from common.query.conditions.message_matching import DecodedMessage
from common.query.protocol.search import staged_of
from common.query.protocol.tables import decoded_plan, encoded_plan
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.query.syntax.parser import parse_table
from facade.alerts import validation
from facade.alerts.schema import AlertRequest

RELEASE = "@record(release)"
RULES = [
    {"query": "@record(status) >= 500"},
    {"query": "level>=error", "by": RELEASE, "new": "30d"},
    {"query": "| stats distinct(@record(user)) as n | where n>5", "window": "5m"},
    {"query": "| stats count() if (@record(status) >= 500) as n | where n>5", "window": "5m"},
]


def test_a_plan_names_derived_values_as_stored_rules_do():
    plan = parse_table("| stats count() if (@record(status) >= 500 OR @record(user) = *)").plan
    encoded = encoded_plan(plan)

    assert '["compare","\\u0000@record(status)",' in encoded
    assert '["contains","\\u0000@record(user)",' in encoded
    assert decoded_plan(encoded) == plan


@pytest.mark.parametrize("body", RULES, ids=str)
def test_the_stored_search_of_a_rule_names_its_derived_values(body):
    """As in 0.9.0. Otherwise a rule that is saved again would restart."""
    staged = staged_of(validation.rule("r", AlertRequest(**body), None, has_topics=False).search)

    assert RECORD_SPELLINGS.keys() & set(subjects(staged.conditions))


def test_a_drop_can_test_a_derived_value():
    condition = parse_drop("@record(status) < 400 -@record(environment) = production", has_topics=False)
    assert DecodedMessage("", '{"res.statusCode":200,"env":"staging"}').satisfies(condition)
    assert not DecodedMessage("", '{"res.statusCode":200,"env":"production"}').satisfies(condition)


@pytest.mark.parametrize("query", ["-@record(environment)=production", "NOT @record(status)>=500"])
def test_a_negated_drop_without_spaces_spares_what_its_author_meant_to_keep(query):
    condition = parse_drop(query, has_topics=False)
    assert DecodedMessage("", '{"status":200,"env":"staging"}').satisfies(condition)
    assert not DecodedMessage("", '{"status":500,"env":"production"}').satisfies(condition)


def test_a_title_names_a_missing_value():
    assert title_templates.filled(f"{{{RELEASE}}} fails", {RELEASE: None}) == "(no release) fails"
