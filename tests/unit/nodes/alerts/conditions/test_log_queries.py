"""What conditions learn from the log, and which messages the texts of a computed row quote."""

import asyncio

import pytest

from common.client.log_client import loop_time
from common.errors import TableLimitError
from nodes.alerts.conditions import tracing_rows_to_messages
from nodes.alerts.conditions.log_queries import Tables, tallied_dimensions
from nodes.alerts.conditions.tracing_rows_to_messages import TOO_MANY_VALUES
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, MINUTE, START, WEB
from tests.unit.nodes.alerts.evaluation import Evaluation, client_of, parsed_rule

pytestmark = pytest.mark.usefixtures("one_host")

WINDOW = START, START + MINUTE


async def computed(stages):
    """The rows for four messages, and the `user` of each by its id."""
    log = Evaluation(f"| {stages}", window="1m")
    users = {log.post(START + 1, user="ann"): "ann", log.post(START + 2, user="bob"): "bob"}
    users |= {log.post(START + 3): None, log.post(START + 4, host="web", user="eve"): "eve"}
    return (await log.tables.computed(log.condition.rule, WINDOW)).rows, users


@pytest.mark.parametrize(
    ("stages", "group", "quoted"),
    [
        ("stats values(user) as who by host", DB, ["ann", "bob"]),
        ("stats values(user) as who by host", WEB, ["eve"]),
        ("stats last(user) as who by host", DB, ["bob"]),
        ("stats last(missing) as who by host", DB, []),
        ("stats first(user) as one by host | rename one as who", DB, ["ann"]),
        ("stats values(user) as some by host | stats last(some) as who", (), ["ann", "bob", "eve"]),
    ],
)
@in_virtual_time
async def test_a_computed_text_names_the_messages_that_it_quotes_so_that_an_erasure_finds_it(stages, group, quoted):
    rows, users = await computed(stages)

    assert quoted == sorted({users[source] for name, source in rows[group].text_sources if name == "who"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "value", "is_kept"),
    [
        ("QUOTED_MESSAGES", 2, True),
        ("QUOTED_MESSAGES", 1, False),
        ("LISTED_VALUES", 4, True),
        ("LISTED_VALUES", 3, False),
    ],
)
@in_virtual_time
async def test_a_text_that_quotes_too_many_messages_to_follow_is_left_out(limit, value, is_kept, monkeypatch):
    monkeypatch.setattr(tracing_rows_to_messages, limit, value)
    rows, _ = await computed("stats values(user) as who by host")

    assert is_kept == (dict(rows[DB].values)["who"] != TOO_MANY_VALUES)


@pytest.mark.slow
@in_virtual_time
async def test_a_row_counts_its_messages_through_a_second_stats_and_a_missing_value_is_none():
    rows, _ = await computed("stats count() as n by host | stats count() as hosts")
    assert 4 == rows[()].messages

    rows, _ = await computed("stats count() by user")
    assert (None,) in rows


@pytest.mark.parametrize(
    ("stages", "tallied"),
    [
        ("stats count() as n by a, b, c, d | where n>1", ("a", "b", "c", "d")),
        ("stats count() by lower(a)", ()),
        ("stats count() by a, b, c, d, e, f", ()),
        ("rename a as b | stats count() by b", ()),
        ("stats count() as n by a, b | stats max(n) by a", ()),
    ],
)
def test_lateness_is_learnt_by_group_only_if_the_groups_are_plain_fields(stages, tallied):
    assert tallied == tallied_dimensions(parsed_rule(f"| {stages}", window="1m"))


@in_virtual_time
async def test_a_window_includes_its_start_but_not_its_end_and_its_lines_are_those_of_one_group():
    log = Evaluation("boom", topics=("",), by="host", above=1, window="1m")
    rule = log.condition.rule
    for time_ms in (START - 1, START + MINUTE):
        log.post(time_ms)
    log.post(START + 1, host="web")
    hidden = log.post(START + 1, topic="audit")
    inside = log.post(START), log.post(START + MINUTE - 1)

    assert {DB: 2} == {group: row.messages for group, row in (await log.tables.counts(rule, WINDOW, 1)).items()}
    assert inside == await log.tables.lines(rule, DB, WINDOW)
    assert () == await log.tables.lines(parsed_rule("boom", by="@pattern"), ("boom",), WINDOW)
    assert inside[0] == (await log.tables.first_message(rule, [hidden, *inside])).id
    assert await log.tables.has_message(rule, inside[0])
    assert not await log.tables.has_message(rule, hidden)


@in_virtual_time
async def test_a_table_waits_for_the_rest_that_earlier_ones_have_earned_even_if_they_failed():
    log = Evaluation("boom", above=1, window="1m").log
    log.error = "too many groups"

    async def slowly(request):
        await asyncio.sleep(1)
        return await log.handle(request)

    tables = Tables(client_of(slowly), lambda worked_s: 5 * worked_s)
    for _ in range(3):
        with pytest.raises(TableLimitError):
            await tables.counts(parsed_rule("boom"), WINDOW)

    assert pytest.approx(1 + 5 + 1 + 5 + 1, abs=0.2) == loop_time()
