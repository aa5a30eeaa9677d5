"""Reading the stored alert rules."""

from unittest.mock import Mock

from common import ids
from common.alerts.migrations import earlier_rules
from common.alerts.rule_encoding import RULES
from common.alerts.rule_table import RuleTable
from common.alerts.rules import MOST_RULES, Rule, RuleEntry
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse


def stored(name, query):
    rule = Rule(name=name, query=query, search=encoded_search(parse(query)), notify=("ops",))
    return RULES.encode(RuleEntry(name=name, version=ids.new_id(), rule=rule))


def test_a_full_table_of_edited_rules_is_read_again_without_parsing_a_query(monkeypatch):
    texts = [stored(f"r{number}", query) for query in ("before", "after") for number in range(MOST_RULES)]
    first = RuleTable(texts)
    # These parse a query, and are called only when a cache misses.
    spies = {name: Mock(wraps=getattr(earlier_rules, name)) for name in ("with_quoted_numbers", "has_new_meaning")}
    for name, spy in spies.items():
        monkeypatch.setattr(earlier_rules, name, spy)

    assert first.entries == RuleTable(texts).entries
    assert [0, 0] == [spy.call_count for spy in spies.values()]
