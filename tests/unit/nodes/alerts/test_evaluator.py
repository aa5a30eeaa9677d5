"""One evaluator on a model log, whose rounds the test runs."""

import contextlib
from asyncio import sleep

import pytest

from common.alerts.destinations.catalog import services
from common.alerts.evaluator_protocol import Match
from common.client.log_client import LogClient, loop_time
from common.errors import UnavailableError
from common.protocol.requests_and_replies import Code, Failure, FindErased
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.delivery_sender import DEFECT
from nodes.alerts.evaluator import RuleEvaluator
from nodes.alerts.rule_runtime_state import CHANGE_ATTEMPTS
from nodes.alerts.service import POLICY
from tests.support.alert_log import BROKEN
from tests.support.alert_world import START_MS, AlertWorld
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.evaluation import discovery_of

pytestmark = pytest.mark.usefixtures("one_host")

HOUR_MS = 3_600_000


class Term:
    """An evaluator on the clock of host `c`. Its logging node refuses the types of request in `refused`.

    A table takes `table_s`, and is refused for the reason `table_refusal` if there is one.
    """

    def __init__(self, world, predecessor_epoch_ms):
        self.refused, self.asked = (), []
        self.table_s, self.table_refusal = 0, ""
        self._world = world
        discovery = discovery_of(self._handle)
        client = LogClient(discovery, POLICY, None)
        self.evaluator = RuleEvaluator(
            client, discovery, world.receivers, lambda: world.clock_ms("c"), predecessor_epoch_ms
        )

    async def rounds(self, count=1):
        for _ in range(count):
            await self.evaluator.round()
            await sleep(0.1)  # for its commit and its deliveries

    @property
    def report(self):
        (report,) = self.evaluator.reports("r")
        return report

    async def _handle(self, request):
        self.asked.append(type(request))
        if isinstance(request, self.refused):
            return Failure(code=Code.STARTING, reason="joining")
        if isinstance(request, Tabulate):
            await sleep(self.table_s)
            if self.table_refusal:
                return Tabulated(rows=b"[]", refusal=self.table_refusal, node="c")
        return await self._world.logs["c"].handle(request)


@contextlib.asynccontextmanager
async def evaluating(world, *, saves=True, predecessor_epoch_ms=None):
    """A term after its first round. Unless it `saves`, it ends in a crash."""
    term = Term(world, predecessor_epoch_ms)
    try:
        await term.rounds()
        yield term
    finally:
        await term.evaluator.close(saves=saves)


def world_with(query="boom", **members):
    world = AlertWorld()
    world.define("r", query, **members)
    return world


@in_virtual_time
async def test_a_removed_rule_ends_its_groups_and_a_new_one_of_its_name_starts_anew():
    world = world_with(by="host", above=0, window="1h")
    world.post_from("db", "boom")
    async with evaluating(world) as term:
        assert term.report.last_fired_ms
        world.put("r", "")
        world.post_from("web", "boom")
        await term.rounds()
        assert () == term.evaluator.reports("")

        world.define("r", "boom", by="host")
        world.post_from("mail", "boom")
        await term.rounds()

    assert {"db": ["firing", "unwatched"], "mail": ["firing"]} == world.told("r")


@in_virtual_time
async def test_an_evaluator_goes_on_from_another_one_that_has_got_further():
    world = world_with(by="host", cooldown="1h")
    async with evaluating(world) as earlier:
        async with evaluating(world) as later:
            for host in ("db", "web"):  # two commits, because the first one may lose a tie with the earlier evaluator
                world.post_from(host, "boom")
                await sleep(1)
                await later.rounds()
        world.post_from("db", "boom")
        await earlier.rounds(2)

        assert 2 == world.receivers.counted(), "the cooldown of the other one holds"
        assert earlier.report.last_fired_ms


@in_virtual_time
async def test_matches_that_a_cooldown_holds_are_stored_within_a_minute_and_then_nothing_is_written():
    world = world_with(cooldown="1h")
    log = world.logs["c"]
    world.post("boom")
    async with evaluating(world) as term:
        world.post("boom")
        await term.rounds()
        ends = [log.end()]
        for _ in range(2):
            await sleep(60)
            await term.rounds(2)
            ends.append(log.end())

    assert ends[0] != ends[1] == ends[2]


@in_virtual_time
async def test_the_position_of_a_quiet_rule_is_stored_each_minute_while_the_log_grows():
    world = world_with()
    async with evaluating(world) as term:
        world.post("other")
        await term.rounds()
        before = world.logs["c"].end()
        await sleep(60)
        await term.rounds()

        assert before != world.logs["c"].end()


@in_virtual_time
async def test_matches_within_a_second_of_a_notification_share_the_next_one():
    world = world_with()
    world.post("boom")
    async with evaluating(world) as term:
        for _ in range(2):
            world.post("boom")
            await term.rounds()

    assert [1, 2] == [content.notification.count for content in world.receivers.received["ops"]]


@pytest.mark.sampled
@pytest.mark.parametrize("jump_ms", [HOUR_MS, -HOUR_MS])
@pytest.mark.parametrize("is_taken_over", [False, True])
@in_virtual_time
async def test_neither_a_clock_that_is_set_nor_the_clock_of_a_successor_moves_an_absence(jump_ms, is_taken_over):
    world = world_with(absent="20s")
    async with contextlib.AsyncExitStack() as terms:
        term = await terms.enter_async_context(evaluating(world))
        world.post("boom")
        await term.rounds()
        if is_taken_over:
            await terms.aclose()
        world.skew_ms["c"] = jump_ms
        if is_taken_over:
            term = await terms.enter_async_context(evaluating(world, predecessor_epoch_ms=START_MS))
        await sleep(10)
        await term.rounds()
        assert 0 == term.report.firing

        await sleep(10)
        await term.rounds()
        assert 1 == term.report.firing


@in_virtual_time
async def test_the_silence_before_an_orderly_stop_counts_but_not_the_outage_after_it():
    world = world_with(absent="60s")
    async with evaluating(world) as term:
        await term.rounds()
        await sleep(40)
        await term.rounds()
    await sleep(10)
    world.logs["c"].started_s = loop_time()
    async with evaluating(world) as term:
        for pause_s, firing in ((12, 0), (8, 1)):
            await sleep(pause_s)
            await term.rounds()
            assert firing == term.report.firing


@pytest.mark.slow
@in_virtual_time
async def test_a_rule_whose_tables_fail_says_so_holds_up_no_other_and_tries_again_after_ten_seconds():
    world = world_with(above=0, window="1h")
    world.define("other", "boom")
    async with evaluating(world) as term:
        term.refused = (Tabulate,)
        world.post("boom")
        await term.rounds()
        assert "cannot query" in term.report.error
        assert not term.report.still_runs
        assert term.report.is_broken
        assert world.told("other")

        term.refused = ()
        await term.rounds()
        assert not world.told("r")
        await sleep(10)
        await term.rounds()
        assert {"": ["firing"]} == world.told("r")
        assert not term.report.error


@in_virtual_time
async def test_a_round_that_cannot_match_shows_as_lag_and_the_next_one_makes_up_for_it():
    world = world_with()
    async with evaluating(world) as term:
        term.refused = (Match,)
        world.post("boom")
        with pytest.raises(UnavailableError):
            await term.rounds()
        await sleep(5)
        assert term.report.lag_s >= 5

        term.refused = ()
        await term.rounds()
        assert 0 == term.report.lag_s
        assert 1 == world.receivers.counted()

        await term.rounds(4)  # these read its own commits
        term.asked.clear()
        await term.rounds()
        assert Match not in term.asked, "an idle log is not searched"


@pytest.mark.slow
@in_virtual_time
async def test_a_rule_that_gets_other_topics_shows_nothing_of_the_earlier_ones_while_it_finishes_them():
    world = AlertWorld()
    world.logs["c"].step = 2
    world.put("r", by=("host",), above=0, window_ms=HOUR_MS)
    world.post_from("db", "boom")
    async with evaluating(world) as term:
        assert term.report.groups
        world.post_from("web", "boom", count=9)
        await sleep(1)
        world.put("r", by=("host",), above=0, window_ms=HOUR_MS, topics=("audit",))
        for _ in range(10):
            await term.rounds()
            assert () == term.report.groups
            assert 0 == term.report.last_fired_ms

    assert "firing" in world.told("r")["web"]


@in_virtual_time
async def test_the_matches_before_a_change_of_by_are_reported_without_their_groups():
    world = world_with(by="host")
    world.post_from("db", "boom")
    world.define("r", "boom", by="site")
    async with evaluating(world) as term:
        await term.rounds(2)

    assert {"": ["firing"]} == world.told("r")


@in_virtual_time
async def test_the_warning_of_a_rule_quotes_no_value_because_an_erasure_could_not_remove_it():
    world = world_with("| stats max(took) as slowest | where slowest>1", window="1s")
    world.post("served", took="private")
    async with evaluating(world) as term:
        await term.rounds(3)

        assert "slowest" in term.report.caveats.warning
        assert "private" not in term.report.caveats.warning


@pytest.mark.slow
@in_virtual_time
async def test_an_erasure_ends_the_group_only_in_the_rule_whose_matches_are_all_gone():
    world = world_with(by="user", above=0, window="1h")
    world.define("other", "bang", by="user", above=0, window="1h")
    erased = world.post("boom", user="ann")
    world.post("bang", user="ann")
    world.post("boom", user="bob")
    async with evaluating(world) as term:
        world.erase(erased)
        await sleep(5)
        await term.rounds(2)

        assert [("bob",)] == [firing.group for firing in term.report.groups]
    assert {"ann": ["firing"]} == world.told("other")


@pytest.mark.slow
@in_virtual_time
async def test_a_retired_group_is_no_longer_watched():
    world = world_with(by="host", absent="1s")
    async with evaluating(world) as term:
        world.post_from("db", "boom")
        await term.rounds(4)
        world.retire("r", ("db",))
        await term.rounds(3)

    assert ["firing", "unwatched"] == world.told("r")["db"]


@in_virtual_time
async def test_an_erasure_removes_the_values_that_only_earlier_commits_have():
    world = world_with(by="user")
    erased = world.post("boom", user="private")
    async with evaluating(world) as term:
        assert any("private" in message.msg for message in world.logs["c"].between(internal=True))
        world.erase(erased)
        await sleep(5)
        await term.rounds(2)

    assert not any("private" in message.msg for message in world.logs["c"].between(internal=True))


@pytest.mark.slow
@in_virtual_time
async def test_a_changed_rule_for_new_kinds_first_reports_those_that_wait():
    world = world_with("", new="1h")
    world.post("disk full")
    world.define("r", "bang")
    async with evaluating(world) as term:
        await term.rounds(4)

    assert [1] == [content.notification.new_kinds for content in world.receivers.received["ops"]]


@pytest.mark.slow
@in_virtual_time
async def test_after_a_split_the_matches_that_either_side_has_reported_are_not_reported_again():
    world, other_side = world_with(), AlertWorld()
    other_side.logs["c"].restore(world.backup(), 99)
    for _ in range(2):
        other_side.post("boom")
        async with evaluating(other_side):
            pass
    world.post("boom")
    async with evaluating(world) as term:
        world.logs["c"].records[99] = other_side.logs["c"].records[99]
        await sleep(1)
        await term.rounds(3)

    assert 1 == world.receivers.counted()


@in_virtual_time
async def test_an_evaluator_that_stops_within_a_backlog_leaves_its_heartbeats_to_the_successor():
    world, hosts = world_with(by="host", absent="5s"), {"a", "b", "c", "d"}
    async with evaluating(world) as term:
        await term.rounds(2)
        world.logs["c"].step = 3
        for host in hosts:
            world.post_from(host, "boom")
        await term.rounds()
        assert term.report.behind
    async with evaluating(world) as term:
        await term.rounds(2)
        await sleep(6)
        await term.rounds(2)

    assert hosts == set(world.told("r"))


@pytest.mark.slow
@in_virtual_time
async def test_a_report_lists_the_groups_with_their_values_only_for_the_rule_that_is_asked_for():
    world = world_with("boom | stats count() as n by host", window="1s")
    world.define("other", "boom", by="host", cooldown="1h")
    async with evaluating(world) as term:
        world.post_from("db", "boom")
        await term.rounds()
        await sleep(0.8)
        await term.rounds()
        reports = {report.name: report for report in term.evaluator.reports("")}

        assert [(("n", 1),)] == [firing.values for firing in term.report.groups]
        assert term.report.caveats is None
        assert () == reports["r"].groups
        assert 1 == reports["r"].firing == reports["other"].firing


@in_virtual_time
async def test_an_end_does_not_change_when_a_rule_has_last_fired():
    world = world_with(absent="1s")
    async with evaluating(world) as term:
        await sleep(2)
        await term.rounds()
        fired_ms = term.report.last_fired_ms
        await sleep(1)
        world.post("boom")
        await term.rounds()

        assert {"": ["firing", "resolved"]} == world.told("r")
        assert 0 < fired_ms == term.report.last_fired_ms


@in_virtual_time
async def test_a_rule_whose_windows_are_refused_is_shown_as_broken():
    world = world_with(above=0, window="1h")
    async with evaluating(world) as term:
        term.table_refusal = "too many groups"
        world.post("boom")
        await term.rounds()

        assert "too many groups" in term.report.error
        assert term.report.still_runs
        assert term.report.is_broken


@in_virtual_time
async def test_a_slow_table_is_asked_for_once_and_holds_up_no_other_rule():
    world = world_with(above=0, window="1h")
    world.define("other", "bang")
    async with evaluating(world) as term:
        term.table_s = 2
        term.asked.clear()
        for text in ("boom", "boom", "bang"):
            world.post(text, count=2)
            await term.evaluator.round()
        await sleep(0.1)

        assert world.told("other")
        assert not world.told("r")
        assert 1 == term.asked.count(Tabulate)


@in_virtual_time
async def test_a_defect_in_the_query_of_a_rule_shows_as_its_error(monkeypatch):
    monkeypatch.setattr(Tables, "counts", None)
    async with evaluating(world_with(above=0, window="1h")) as term:
        assert DEFECT == term.report.error


@in_virtual_time
async def test_an_entry_that_cannot_be_matched_is_skipped_up_to_its_change():
    world = world_with(BROKEN)
    world.post("boom")
    world.define("r", "boom")
    world.post("boom")
    async with evaluating(world) as term:
        for _ in range(CHANGE_ATTEMPTS + 1):
            await sleep(1)
            await term.rounds()

        assert not term.report.error
    assert 1 == world.receivers.counted()


@pytest.mark.parametrize("saves", [True, False])
@in_virtual_time
async def test_only_an_orderly_stop_stores_the_time_of_a_rule(saves):
    world = world_with(absent="1h")
    async with evaluating(world, saves=saves) as term:
        await term.rounds(2)
        before = world.logs["c"].end()

    assert saves == (before != world.logs["c"].end())


@pytest.mark.slow
@in_virtual_time
async def test_an_erasure_of_a_group_spares_the_same_values_in_another_rule_that_has_lost_a_group_too():
    world = world_with(by="user", above=0, window="1h")
    world.define("other", "bang", by="user", above=0, window="1h")
    erased = world.post("boom", user="ann"), world.post("bang", user="bob")
    world.post("boom", user="bob")
    async with evaluating(world) as term:
        world.erase(*erased)
        await sleep(5)
        await term.rounds(2)

    assert {"ann": ["firing"], "": ["unwatched"], "bob": ["firing"]} == world.told("r")


@in_virtual_time
async def test_erasures_are_looked_for_every_five_seconds():
    world = world_with(by="user")
    world.post("boom", user="ann")
    async with evaluating(world) as term:
        await term.rounds(2)
        assert 1 == term.asked.count(FindErased)
        await sleep(5)
        await term.rounds()
        assert 2 == term.asked.count(FindErased)


@pytest.mark.parametrize(("age_ms", "table_s"), [(0, 0), pytest.param(48 * HOUR_MS, 2, marks=pytest.mark.slow)])
@in_virtual_time
async def test_a_dead_host_fires_until_all_its_lines_are_erased(age_ms, table_s):
    world = world_with(by="node", absent="1s")
    older = world.post("boom", node="private", time_ms=START_MS - age_ms)
    async with evaluating(world) as term:
        latest = [world.post("boom", node="private") for _ in range(2)]
        await term.rounds(5)
        term.table_s = table_s
        for erased, occasion in ((latest, "firing"), ([older], "unwatched")):
            world.erase(*erased)
            for _ in range(3):
                await sleep(5)
                await term.rounds(2)
            assert occasion == world.receivers.received["ops"][-1].notification.occasion

    assert not any("private" in message.msg for message in world.logs["c"].between(internal=True))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "remind", "expected"),
    [
        ("slack", None, ["firing", "resolved"]),
        pytest.param("email", "12s", ["firing", "reminder", "resolved"], marks=pytest.mark.slow),
        pytest.param("webhook", None, ["firing"] * 4 + ["resolved"], marks=pytest.mark.slow),
    ],
)
@in_virtual_time
async def test_people_hear_of_each_burst_once_and_a_webhook_of_each_window(kind, remind, expected):
    async with AlertWorld() as world:
        world.receivers.pace = services()[kind].limits
        world.define("r", "boom", above=2, window="5s", remind=remind)
        await sleep(11)
        for _burst in range(2):
            for _window in range(4):
                world.post("boom", count=3)
                await sleep(5)
            await sleep(15)

    assert {"": expected * 2} == world.told("r")
    assert 12 == world.receivers.received["ops"][-1].notification.count


@pytest.mark.slow
@in_virtual_time
async def test_the_last_match_survives_a_restart_but_not_another_query():
    world = world_with(above=5, window="1h")
    world.post("boom", time_ms=START_MS - 7)
    async with evaluating(world) as term:
        assert START_MS - 7 == term.report.last_matched_ms
        await sleep(60)
        await term.rounds(2)
    async with evaluating(world) as term:
        assert START_MS - 7 == term.report.last_matched_ms
        world.define("r", "bang", above=5, window="1h")
        await term.rounds(4)
        assert 0 == term.report.last_matched_ms


@in_virtual_time
async def test_a_round_of_a_trickle_is_one_request_and_misses_no_match_and_no_change_of_a_rule():
    world = world_with()
    async with evaluating(world) as term:

        async def requests_after(*texts):
            for text in texts:
                world.post(text)
                term.asked.clear()
                await term.rounds()
            return term.asked

        assert [Match] == await requests_after("calm", "calm", "calm", "calm")
        await requests_after("boom")
        assert 1 == len(world.told("r"))

        await requests_after("calm", "calm", "calm")
        world.put("r", "")
        world.define("other", "boom")
        await requests_after("boom")
        assert 1 == len(world.told("r"))
        assert 1 == len(world.told("other"))

        await term.rounds(4)
        term.asked.clear()
        await term.rounds(3)
        assert Match not in term.asked


@in_virtual_time
async def test_while_rules_are_saved_a_round_matches_each_rule_once():
    world = world_with()
    async with evaluating(world) as term:
        for number in range(8):
            world.define(f"saved{number}", "boom")
            term.asked.clear()
            await term.rounds()

            assert term.asked.count(Match) == 1


@in_virtual_time
async def test_a_clock_that_is_set_during_a_trickle_does_not_delay_a_new_kind():
    world = world_with(new="1d")
    async with evaluating(world) as term:
        for _ in range(8):
            world.post("calm")
            await term.rounds()
        world.skew_ms["c"] = HOUR_MS
        world.post("boom")
        await term.rounds(10)

    assert 1 == len(world.told("r"))
