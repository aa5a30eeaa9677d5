"""How stored groups get the values that a new release derives from their messages."""

import pytest
from msgspec.structs import replace

from common.errors import CostlyQueryError, TableLimitError
from nodes.alerts.conditions.group_renaming_on_upgrade import has_derived_groups, respell
from nodes.alerts.conditions.state import GroupState
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import MINUTE, START, condition, rule_of

RULE = rule_of(by=("@pattern",), absent_ms=MINUTE)


class RespelledLog:
    """A log in which the id of a message is the value that it has now. Only `recent` has had a match lately."""

    async def sizes(self, _rule, _span):
        return {("recent",): None}

    async def group_of(self, _rule, message_id):
        return None if message_id == "removed" else (message_id,)


async def respelled(sources, **state):
    groups = {(value,): GroupState((value,), sources=("older", source), **state) for value, source in sources.items()}
    await respell(groups, RULE, RespelledLog(), START)
    return {value: group.told_as for (value,), group in groups.items()}


@in_virtual_time
async def test_a_group_gets_the_values_of_its_last_match_and_a_firing_one_keeps_its_first_name_for_receivers():
    assert {"new": ()} == await respelled({"old": "new"})
    assert {"new": ("old",)} == await respelled({"old": "new"}, is_firing=True)
    assert {"new": ("oldest",)} == await respelled({"old": "new"}, is_firing=True, told_as=("oldest",))


@in_virtual_time
async def test_a_group_stays_if_it_is_recent_or_its_match_is_gone_and_ends_if_it_joins_another():
    sources = {"recent": "other", "dead": "removed", "joined": "recent"}

    assert {"recent": (), "dead": ()} == await respelled(sources, is_firing=True)


def test_only_derived_groups_of_another_release_are_looked_up():
    def needs_query(rule, **changes):
        state = replace(condition(rule).stored(), groups=[GroupState(("a",))], is_edited=False, **changes)
        return condition(rule, state).needs_query

    assert needs_query(RULE, release="0.1.0")
    assert not needs_query(RULE)
    assert not needs_query(replace(RULE, by=("host",)), release="0.1.0")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"by": ("host", "@level"), "absent_ms": 1}, True),
        ({"by": ("@level",)}, False),
        ({"by": (), "window_ms": 1}, False),
    ],
    ids=str,
)
def test_groups_are_derived_if_any_dimension_is_and_the_rule_keeps_them(options, expected):
    assert expected == has_derived_groups(rule_of(**options))


@in_virtual_time
async def test_a_group_is_left_alone_if_its_spelling_is_right_or_it_has_no_source_or_is_quiet():
    assert {"same": ()} == await respelled({"same": "same"}, is_firing=True)

    groups = {(value,): GroupState((value,)) for value in ("no source", "quiet")}
    groups["no source",].is_firing, groups["quiet",].sources = True, ("new",)
    await respell(groups, rule_of(by=("@pattern",), above=0, window_ms=MINUTE), RespelledLog(), START)
    assert [("no source",), ("quiet",)] == [*groups]


@pytest.mark.parametrize("error", [CostlyQueryError, TableLimitError])
@in_virtual_time
async def test_a_refused_table_keeps_no_other_group_from_its_new_values(error):
    class RefusingLog(RespelledLog):
        async def sizes(self, _rule, _span):
            raise error("refused")

        async def group_of(self, rule, message_id):
            return await (self.sizes if message_id == "costly" else super().group_of)(rule, message_id)

    groups = {(value,): GroupState((value,), sources=(source,)) for value, source in (("a", "costly"), ("b", "new"))}
    await respell(groups, RULE, RefusingLog(), START)

    assert [("a",), ("new",)] == [group.group for group in groups.values()] == [*groups]
