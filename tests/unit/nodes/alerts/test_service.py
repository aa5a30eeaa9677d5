"""Tests of the alerts of messages nodes: election, evaluation, delivery and the size of the topic."""

import asyncio
import itertools
import random
from asyncio import sleep

import pytest
from msgspec import Raw
from structlog.testing import capture_logs

from common.alerts.evaluator_protocol import Match, SendTest
from common.alerts.notifications import Occasion
from common.client import replicated_objects
from common.client.discovery import Discovery
from common.client.log_client import LogClient
from common.errors import Cause, TimedOutError
from common.protocol.requests_and_replies import (
    Append,
    Code,
    Failure,
    Forget,
    LookupResult,
    Page,
    Ping,
    Read,
    State,
    Status,
    Tailed,
)
from common.query.protocol.tables import Tabulate
from nodes.alerts import delivery_backlog, delivery_ledger, delivery_queue, store
from nodes.alerts.evaluator import RuleEvaluator
from nodes.alerts.evaluator_election import START_S
from nodes.alerts.rule_runtime_state import ActiveRule
from nodes.alerts.service import POLICY, AlertService
from nodes.messages_node.service import MessagesNode
from tests.support.alert_log import ModelLog
from tests.support.alert_world import HOSTS, AlertWorld, now_ms
from tests.support.memory_transport import AsyncMemoryTransport
from tests.support.virtual_time import in_virtual_time


@pytest.mark.slow
@in_virtual_time
async def test_each_match_is_reported_once_and_soon():
    """The lowest address evaluates. A rule starts when it is made, and a late record counts."""
    async with AlertWorld() as world:
        world.post("boom before the rule")
        await sleep(3)
        world.put("r")
        for number in range(1, 9):
            posted = world.post("boom", time_ms=now_ms() - number * 3_600_000)
            world.post("other")
            await sleep(1.3)
            assert number == world.receivers.counted()
            assert posted == world.receivers.received["ops"][-1].lines[0].id

        report = world.report("r")
        assert ["a"] == world.evaluators()
        assert 8 == len(report.history)
        assert 0 == report.lag_s
        assert "" == report.error
        assert posted == report.history[0].notification.ids[0]


@pytest.mark.slow
@in_virtual_time
async def test_takeover_and_handover_repeat_nothing_that_was_stored():
    """What a cooldown has gathered survives the death of two hosts, and their return."""
    async with AlertWorld() as world:
        world.put("r", cooldown_ms=8_000)
        world.post("boom")
        await sleep(3)
        world.post("boom", count=2)
        await sleep(1)
        world.kill("a")
        world.kill("b")
        world.post("boom", count=4)
        await sleep(14)
        assert ["c"] == world.evaluators()
        assert 7 == world.receivers.counted()

        world.start("a")
        for _ in range(40):
            world.post("boom")
            await sleep(0.25)
            assert len(world.evaluators()) <= 1
        await sleep(10)

        assert ["a"] == world.evaluators()
        assert 47 == sum(content.notification.count for content in world.receivers.received["ops"])


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_matches_of_earlier_topics_are_reported_by_themselves():
    """Their notification has those topics, so that the facade can hide it from a token that may see only the rule."""
    async with AlertWorld() as world:
        world.put("r", cooldown_ms=60_000)
        for count in (1, 7):
            world.post("boom", count=count)
            await sleep(8)
        world.put("r", cooldown_ms=60_000, topics=("",))
        await sleep(3)
        assert 0 == world.report("r").last_fired_ms
        assert 0 == world.report("r").firing
        world.post("boom", count=2)
        await sleep(3)

        made = [notified.notification for notified in world.report("r").history]
        assert [(2, ("",)), (7, None), (1, None)] == [(one.count, one.topics) for one in made]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_deliveries_about_earlier_topics_are_counted_apart():
    """The facade hides them from a limited token."""
    async with AlertWorld() as world:
        for topics in (None, ("",)):
            world.put("r", notify=("unknown",), topics=topics)
            await sleep(8)
            world.post("boom")
            await sleep(3)

        assert 2 == world.report("r").pending
        assert 1 == world.report("r").hidden_pending


@pytest.mark.slow
@in_virtual_time
async def test_a_host_that_starts_does_not_evaluate_beside_another():
    """It does not know the others at first. If they stay away, it evaluates alone."""
    async with AlertWorld() as world:
        world.kill("a")
        await sleep(10)
        world.split("a")
        world.start("a")
        await sleep(START_S - 1)
        assert ["b"] == world.evaluators()
        await sleep(2)

        assert ["a", "b"] == sorted(world.evaluators())


@pytest.mark.slow
@in_virtual_time
async def test_a_node_that_cannot_evaluate_blocks_no_other():
    """One node refuses to report, and one reaches no logging node until later."""
    async with AlertWorld() as world:
        world.kill("a")
        world.start("a")
        world.services.pop("a")
        world.handlers["a:3"] = MessagesNode(None).handle
        world.blocked = {("a", f"{host}:2") for host in HOSTS}
        world.put("r")
        await sleep(8)
        assert ["b"] == world.evaluators()

        world.blocked |= {("b", f"{host}:2") for host in HOSTS}
        world.post("boom")
        await sleep(30)
        assert ["c"] == world.evaluators()
        assert 1 == world.receivers.counted()
        assert "no logging node" in world.services["b"].report("").problem

        world.blocked = {pair for pair in world.blocked if pair[0] == "a"}
        world.post("boom")
        await sleep(20)
        assert ["b"] == world.evaluators()
        assert 2 == len(world.receivers.received["ops"])


@pytest.mark.parametrize("seed", range(3))
@in_virtual_time
@pytest.mark.slow
async def test_no_match_is_lost_in_kills_splits_and_outages(seed, monkeypatch):
    """Each match is a group of its own, so it can be found. Commits have many parts, and compactions are frequent."""
    monkeypatch.setattr(store, "CHUNK_CHARACTERS", 700)
    monkeypatch.setattr(replicated_objects, "SPARE_BYTES", 0)
    chance, posted = random.Random(seed), set()
    async with AlertWorld() as world:
        world.put("r", by=("n",), cooldown_ms=3_000)
        for _ in range(6):
            dead = chance.sample(HOSTS, chance.choice([0, 0, 1, 2]))
            for host in dead:
                world.kill(host)
            world.split(*chance.sample(HOSTS, chance.choice([0, 1, 1])))
            world.receivers.down = chance.choice([{}, {"ops": 0}])
            world.lost_replies = chance.randrange(5)
            for _ in range(chance.randrange(2, 12)):
                posted.add(name := str(len(posted)))
                world.post("boom", chance.choice([*world.services]), n=name)
                await sleep(chance.uniform(0, 4))
            for host in dead:
                world.start(host)
        world.split()
        world.receivers.down = {}
        await sleep(60)

        assert posted == {content.notification.group[0] for content in world.receivers.received["ops"]}
        assert ["a"] == world.evaluators()
        assert 0 == world.report("r").pending
        assert world.requests[Forget]


@pytest.mark.slow
@in_virtual_time
async def test_an_evaluator_that_was_cut_off_goes_on_from_its_successor():
    """It does not report again what the other has reported meanwhile. Its heartbeats pause, too."""
    async with AlertWorld() as world:
        world.put("r")
        await sleep(3)
        world.blocked = {("a", "a:2")}
        world.split("a")
        for _ in range(20):
            world.post("boom")
            await sleep(1.5)
        assert ["a", "b"] == world.evaluators()
        world.split()
        await sleep(15)
        assert ["a"] == world.evaluators()
        assert 20 == sum(content.notification.count for content in world.receivers.received["ops"])

        world.blocked = {(host, f"{other}:2") for host in HOSTS for other in HOSTS}
        await sleep(2)
        heartbeats = world.receivers.heartbeats
        await sleep(30)
        assert 3 < heartbeats == world.receivers.heartbeats


@in_virtual_time
async def test_a_failing_heartbeat_is_reported_until_one_succeeds():
    """It is no reason for another node to take over."""
    async with AlertWorld() as world:
        world.receivers.down["heartbeat"] = 0
        await sleep(30)
        assert ["a"] == world.evaluators()
        assert "it is down" == world.services["a"].report("").heartbeat_error
        world.receivers.down.clear()
        await sleep(15)
        assert "" == world.services["a"].report("").heartbeat_error


@pytest.mark.slow
@in_virtual_time
async def test_a_dead_destination_delays_no_other_and_loses_no_count():
    """A flood makes a notification a second. The queue stays short, survives a takeover, and has no erased line."""
    async with AlertWorld() as world:
        receivers = world.receivers
        receivers.down["ops"] = 0
        world.put("r", notify=("ops", "chat"))
        first = world.post("boom secret")
        for _ in range(160):
            await sleep(0.25)
            world.post("boom")
        await sleep(2)
        report = world.report("r")
        assert 161 == receivers.counted("chat")
        assert 30 < len(receivers.received["chat"]) <= 42
        assert delivery_backlog.GATHER_MATCHES == report.pending
        assert "ops: it is down" == report.error
        assert not any("secret" in message.msg for message in world.logs["c"].between(internal=True))

        world.kill("a")
        world.erase(first)
        await sleep(10)
        receivers.down.clear()
        await sleep(31)

        assert 161 == sum(content.notification.count for content in receivers.received["ops"])
        assert first in receivers.received["ops"][0].notification.ids
        assert first not in [line.id for line in receivers.received["ops"][0].lines]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_delivery_is_retried_with_back_off_and_then_given_up(monkeypatch):
    """The wait that a destination asks for is kept. A destination that this host lacks is an error, too."""
    monkeypatch.setattr(delivery_queue, "RETRY_S", 100)
    async with AlertWorld() as world:
        world.receivers.down = {"ops": 0, "chat": 45}
        world.put("r", notify=("ops", "chat", "typo"))
        world.post("boom")
        await sleep(20)
        assert 3 == world.report("r").pending
        assert "[notify.typo]" in world.report("r").error
        await sleep(130)

        def pauses_s(name):
            return [(later - first) // 1_000 for first, later in itertools.pairwise(world.receivers.attempts[name])]

        assert [1, 2, 4, 8, 16, 30, 30, 30] == pauses_s("ops")
        assert [45, 45, 45] == pauses_s("chat")
        assert 0 == world.report("r").pending
        assert 3 == world.report("r").failed


@pytest.mark.slow
@in_virtual_time
async def test_what_cannot_be_stored_is_sent_and_stored_later():
    """The report says so meanwhile, and a successor repeats nothing."""
    async with AlertWorld() as world:
        world.put("r")
        await sleep(3)
        world.is_full = True
        world.post("boom")
        await sleep(10)
        assert 1 == world.receivers.counted()
        assert world.services["a"].report("").store_error
        world.is_full = False
        await sleep(10)
        assert not world.services["a"].report("").store_error
        world.kill("a")
        await sleep(15)

        assert 1 == len(world.receivers.received["ops"])


@pytest.mark.slow
@in_virtual_time
async def test_an_idle_cluster_is_neither_written_nor_searched():
    """Without rules nothing is stored. With rules, other records cause one checkpoint, which causes no other."""
    async with AlertWorld() as world:
        world.post("other")
        await sleep(65)
        assert 0 == world.requests[Append]
        world.put("r")
        await sleep(2)
        world.post("other")
        await sleep(65)
        matches = world.requests[Match]
        await sleep(130)

        assert 1 == world.requests[Append]
        assert matches == world.requests[Match]


@pytest.mark.slow
@in_virtual_time
async def test_a_cluster_that_gets_only_heartbeats_stores_all_its_rules_once_a_minute():
    async with AlertWorld() as world:
        world.put("errors")
        await sleep(20)
        world.put("collectors", "alive", absent_ms=180_000)
        await world.beat(["a"], 120, every_s=60)
        commits = world.requests[Append]
        await world.beat(["a"], 300, every_s=60)

        # About one minute in four has a second commit, depending on the simulated delays of all requests.
        assert 5 <= world.requests[Append] - commits <= 7


@pytest.mark.slow
@in_virtual_time
async def test_the_topic_stays_small_and_keeps_every_rule(monkeypatch):
    """A change between the copy and the Forget survives, and so does a tombstone. A removed rule is silent."""
    monkeypatch.setattr(replicated_objects, "SPARE_BYTES", 2_000)
    async with AlertWorld() as world:
        world.receivers.down["chat"] = 0
        world.put("r")
        world.put("gone", notify=("chat",))
        world.post("boom")
        await sleep(3)
        world.put("gone", "")
        await sleep(1)
        world.receivers.down.clear()
        append, changes = ModelLog.append, []

        def append_after_a_change(log, records):
            if getattr(records[0], "term", 0) < 0:  # a cut-off
                changes.append(f"word{len(changes)}")
                world.put("changed", changes[-1])
            append(log, records)
            assert "r" in world.rules()

        monkeypatch.setattr(ModelLog, "append", append_after_a_change)
        for _ in range(60):
            world.post("boom")
            await sleep(1.1)

        assert len(changes) > 3
        assert changes[-1] == world.rules()["changed"].rule.query
        assert world.rules()["gone"].rule is None
        assert len(world.logs["c"].between(internal=True)) < 30
        assert 61 == world.receivers.counted()
        assert 0 == world.receivers.counted("chat")
        world.kill("a")
        await sleep(10)
        assert delivery_ledger.HISTORY == len(world.report("r").history)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_absence_goes_by_the_clock_but_not_while_the_rule_cannot_read():
    """The report has the error and the lag meanwhile, and what retention has removed."""
    async with AlertWorld() as world:
        world.put("r", absent_ms=5_000)
        await sleep(4.5)
        assert not world.receivers.received["ops"]
        await sleep(2)
        assert 1 == world.report("r").firing
        world.post("boom")
        await sleep(2)
        for log in world.logs.values():
            log.error = "too costly"
        world.post("other")
        await sleep(9)
        assert "too costly" == world.report("r").error
        assert 2 == len(world.receivers.received["ops"])
        assert world.report("r").lag_s > 8
        for log in world.logs.values():
            log.error, log.truncated = "", True
        await sleep(3)

        occasions = [content.notification.occasion for content in world.receivers.received["ops"]]
        assert [Occasion.FIRING, Occasion.RESOLVED, Occasion.FIRING] == occasions
        assert world.report("r").missed_ms


@pytest.mark.slow
@in_virtual_time
async def test_matching_is_paced_while_the_log_grows_fast(monkeypatch):
    """It takes a tenth of the time, and catches up afterwards."""
    monkeypatch.setattr("nodes.alerts.new_records_poller.FAST_RATE", 20)
    monkeypatch.setattr(ModelLog, "took_ms", 100.0)
    monkeypatch.setattr(ModelLog, "step", 10)
    async with AlertWorld() as world:
        world.put("r")
        for second in range(15):
            if second == 5:
                world.requests.clear()
            for _ in range(4):
                world.post("other", count=25)
                await sleep(0.25)
        assert 5 < world.requests[Match] <= 12
        assert world.report("r").behind > 500
        await sleep(5)

        assert 0 == world.report("r").behind
        assert 0 == world.report("r").lag_s


@pytest.mark.slow
@in_virtual_time
async def test_a_backlog_is_read_once_although_a_rule_queries_the_log(monkeypatch):
    """The rule stays at the position of the others, and misses no window."""
    handle, positions = ModelLog.handle, []

    async def slowly(log, request):
        if isinstance(request, Match):
            positions.append({watch.position for watch in request.watches})
        await sleep({Tabulate: 0.3, Match: 0.3}.get(type(request), 0))
        return await handle(log, request)

    monkeypatch.setattr(ModelLog, "handle", slowly)
    monkeypatch.setattr(ModelLog, "step", 2)
    async with AlertWorld() as world:
        world.put("any", notify=("chat",))
        world.put("r", above=1, window_ms=60_000, every_ms=60_000)
        await sleep(3)
        positions.clear()
        for minute in range(20):
            world.post("boom", time_ms=now_ms() - 7_200_000 + minute * 60_000, count=2)
        await sleep(20)

        firing = [one.notification for one in world.receivers.received["ops"] if one.notification.occasion == "firing"]
        assert 40 == world.receivers.counted("chat")
        assert 40 == sum(notification.count for notification in firing)
        assert {1} == set(map(len, positions))


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_match_is_paced_by_the_time_that_it_really_takes(monkeypatch):
    """A node reports only the time of the last attempt of a request that it has resumed."""
    handle = ModelLog.handle

    async def slowly(log, request):
        await sleep(0.5 * isinstance(request, Match))
        return await handle(log, request)

    monkeypatch.setattr("nodes.alerts.new_records_poller.FAST_RATE", 20)
    monkeypatch.setattr(ModelLog, "handle", slowly)
    async with AlertWorld() as world:
        world.put("r")
        for step in range(80):
            if step == 20:
                world.requests.clear()
            world.post("other", count=25)
            await sleep(0.25)

        assert 3 == world.requests[Match]

        while world.requests[Match] == 3:
            world.post("other", count=25)
            await sleep(0.25)
        await sleep(0.5)
        world.post("boom")
        await sleep(3)
        assert 1 == world.receivers.counted(), "the rest ends with the flood"


@in_virtual_time
async def test_any_node_sends_a_test_of_a_new_rule():
    """Each destination has its own outcome, and an unknown rule is refused."""
    async with AlertWorld() as world:
        world.receivers.down["chat"] = 0
        world.put("r", notify=("ops", "chat", "typo"))
        sent, unknown = [await world.handlers["b:3"](SendTest(name=name)) for name in ("r", "s")]

        assert ["delivered", "failed", "failed"] == [delivery.state for delivery in sent.deliveries]
        assert "[notify.typo]" in sent.deliveries[2].error
        assert Occasion.TEST is world.receivers.received["ops"][0].notification.occasion
        assert Failure is type(unknown)
        assert Code.UNKNOWN_NAME == unknown.code
        world.put("r", "")
        assert Code.UNKNOWN_NAME == (await world.services["b"].send_test("r")).code


@pytest.mark.slow
@in_virtual_time
async def test_evaluation_starts_again_after_a_defect_and_after_a_restore(monkeypatch):
    """Both times it starts from the topic, so no match is lost."""
    async with AlertWorld() as world:
        world.put("r")
        backup = world.backup()
        with monkeypatch.context() as patch, capture_logs():  # a rendered traceback takes long
            patch.setattr(ActiveRule, "observe", None)
            world.post("boom")
            await sleep(7)
            assert "internal error" in world.services["a"].report("").problem
            patch.undo()
            patch.setattr(world.receivers, "send", None)
            await sleep(15)
            assert "ops: internal error" in world.report("r").error
        await sleep(20)
        assert 1 == world.receivers.counted()

        world.restore(backup)
        await sleep(25)
        world.post("boom")
        await sleep(5)

        assert 2 == world.receivers.counted()


@in_virtual_time
async def test_a_commit_counts_when_it_is_complete_also_across_a_compaction(monkeypatch):
    """Its first part arrives, is compacted by another evaluator, and then the rest arrives."""
    monkeypatch.setattr(store, "CHUNK_CHARACTERS", 100)
    world = AlertWorld()
    world.put("r")
    entry, logs = world.rules()["r"], world.logs

    def store_at(host):
        async def registry(request):
            return LookupResult(name=request.name, values=("log:2",))

        transport = AsyncMemoryTransport({"registry:1": registry, "log:2": logs[host].handle})
        return store.AlertStore(LogClient(Discovery(transport, ["registry:1"]), POLICY, None), now_ms)

    async def read():
        reader = store_at("c")
        await reader.read()
        return reader

    progress = store.RuleProgress(name="r", origin=entry.origin, version=entry.origin, position="p", state=Raw(b"{}"))
    await store_at("a").commit([progress], [])
    first, *rest = logs["a"].records[logs["a"].origin]
    logs["c"].records[logs["a"].origin] = [first]
    await (await read()).compact([])
    assert (await read()).progress(entry) is None
    assert first.id not in [message.id for message in logs["c"].between(internal=True)]
    logs["c"].records[logs["a"].origin] += rest

    assert "p" == (await read()).progress(entry).position


@pytest.mark.slow
@in_virtual_time
async def test_what_was_gathered_survives_a_change_of_the_query_and_a_crash():
    """The successor cannot find these matches again, because it has only the new query."""
    async with AlertWorld() as world:
        world.put("r", cooldown_ms=20_000)
        world.post("boom")
        await sleep(3)
        world.post("boom", count=7)
        await sleep(2)
        world.put("r", "bang", cooldown_ms=20_000)
        await sleep(2)
        world.kill("a")
        await sleep(30)

        assert 8 == world.receivers.counted()


@pytest.mark.slow
@in_virtual_time
async def test_a_takeover_in_an_idle_cluster_stores_the_matches_that_it_finds():
    """Else each later evaluator would read the last match anew, and put off the absence."""
    async with AlertWorld() as world:
        world.put("r", absent_ms=100_000)
        await sleep(3)
        world.kill("a")
        world.post("boom")
        await sleep(80)
        world.kill("b")
        await sleep(35)

        assert [Occasion.FIRING] == [content.notification.occasion for content in world.receivers.received["ops"]]


@pytest.mark.slow
@in_virtual_time
async def test_a_slow_destination_serves_every_rule_and_group_during_a_flood():
    """A group keeps its place when it is gathered, and a quiet rule does not wait for the queue of a noisy one."""
    async with AlertWorld() as world:
        world.receivers.delay_s, sites = 0.5, {str(number) for number in range(20)}
        world.put("noisy", by=("site",))
        world.put("quiet", "bang")
        for second in range(20):
            for site in sorted(sites):
                world.post("boom", site=site)
            if second == 18:
                world.post("bang")
            await sleep(1.1)

        groups = {content.notification.group for content in world.receivers.received["ops"]}
        assert {(), *((site,) for site in sites)} == groups


@pytest.mark.slow
@in_virtual_time
async def test_a_waiting_notification_keeps_the_names_of_its_group():
    """The rule gets other dimensions while its destination is down."""
    async with AlertWorld() as world:
        world.receivers.down["ops"] = 0
        world.put("r", by=("site",))
        world.post("boom", site="x", user="ada")
        await sleep(3)
        world.put("r", by=("user",))
        await sleep(1)
        world.receivers.down.clear()
        await sleep(10)

        (content,) = world.receivers.received["ops"]
        assert ("site",) == content.rule.by
        assert ("x",) == content.notification.group


@pytest.mark.slow
@in_virtual_time
async def test_frequent_restarts_do_not_put_off_an_absence():
    """No evaluator lives until its first checkpoint."""
    async with AlertWorld() as world:
        world.put("r", absent_ms=40_000)
        await sleep(3)
        world.post("boom")
        for _ in range(4):
            await sleep(19)
            world.kill("a")
            await sleep(0.1)
            world.start("a")
            await sleep(1.3)

        assert [Occasion.FIRING] == [content.notification.occasion for content in world.receivers.received["ops"]]


@pytest.mark.slow
@pytest.mark.parametrize("kind", [{"cooldown_ms": 60_000}, {"above": 1, "window_ms": 60_000}, {"absent_ms": 2_000}])
@pytest.mark.parametrize("is_taken_over", [False, True])
@in_virtual_time
async def test_erased_values_leave_the_history_and_the_topic(kind, is_taken_over):
    """A group of which a message is left keeps its values."""
    async with AlertWorld() as world:
        world.put("r", by=("user",), **kind)
        ada, bob = ([world.post("boom", user=user) for _ in range(2)] for user in ("ada!", "bob!"))
        await sleep(8.1)
        world.mute("r", 3_600, ("ada!",))
        world.retire("r", ("ada!",))
        assert any("ada!" in message.msg for message in world.logs["c"].between(internal=True))
        if is_taken_over:
            world.kill("a")
        world.erase(*ada, bob[1])
        await sleep(15)

        assert {(), ("bob!",)} == {notified.notification.group for notified in world.report("r").history}
        assert not any("ada!" in message.msg for message in world.logs["c"].between(internal=True))


@pytest.mark.parametrize(
    ("stats", "is_taken_over"),
    [
        (
            "last(user) as gone, last(@shape(user)), first(@pattern) if (ada), last(@host) if (ada), last(msg) as kept",
            False,
        ),
        ("last(msg) if (user=*) as gone, last(msg) as kept by hostname", True),
        pytest.param(
            "first(user) as u, last(msg) as m by hostname | stats last(u) as gone, last(m) as kept",
            False,
            marks=pytest.mark.slow,
        ),
        pytest.param("values(msg) as gone, last(msg) as kept by hostname", False, marks=pytest.mark.slow),
        pytest.param(
            "values(msg) as all, last(msg) as m by hostname | stats last(all) as gone, last(m) as kept",
            False,
            marks=pytest.mark.slow,
        ),
        pytest.param(
            "first(user) as u, last(msg) as kept | math lower(u) as low | rename low as gone | fields kept, gone",
            False,
            marks=pytest.mark.slow,
        ),
    ],
)
@in_virtual_time
async def test_a_computed_text_is_erased_with_the_message_that_it_quotes(stats, is_taken_over):
    async with AlertWorld() as world:
        world.define("r", f"boom | stats {stats} | where kept=*", window="4s")
        world.post("boom", hostname="h")
        quoted = world.post("boom ada!", hostname="h", user="ada!")
        await sleep(0.01)
        world.post("boom last", hostname="h")
        await sleep(10)
        assert any("ada!" in message.msg for message in world.logs["c"].between(internal=True))
        if is_taken_over:
            world.kill("a")
        world.erase(quoted)
        await sleep(15)

        assert {(), (("kept", "boom last"),)} == {told.notification.values for told in world.report("r").history}
        assert not any("ada!" in message.msg for message in world.logs["c"].between(internal=True))


@pytest.mark.slow
@in_virtual_time
async def test_an_evaluator_stops_while_its_wait_for_the_log_ends():
    """The cancellation arrives in any of the steps in which a new message wakes the evaluator, and must not be lost."""
    for steps in range(4):
        async with AlertWorld() as world:
            await sleep(3.5)
            world.post("boom")
            for _ in range(steps):
                await sleep(0)
            assert ["a"] == world.evaluators()
        assert [] == world.evaluators()


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_source_that_cannot_be_read_does_not_stop_the_rules(monkeypatch):
    """Such as one in an archive that hangs. It is read because the other source of its group was erased."""
    handle, archived = ModelLog.handle, []

    async def handle_without_archive(log, request):
        if isinstance(request, Read) and any(request.after < old < request.before for old in archived):
            await sleep(2)
            return Failure(code=Code.STARTING, reason="the archive does not answer")
        return await handle(log, request)

    monkeypatch.setattr(ModelLog, "handle", handle_without_archive)
    async with AlertWorld() as world:
        world.put("r", by=("user",))
        old, erased = (world.post("boom", user="ada") for _ in range(2))
        await sleep(4)
        archived.append(old)
        world.erase(erased)
        await sleep(10)
        world.post("boom", user="bob")
        await sleep(30)

        assert 3 == world.receivers.counted()


@pytest.mark.slow
@in_virtual_time
async def test_a_match_that_is_refused_as_too_costly_is_retried_without_a_restart(monkeypatch):
    """A restart of the evaluator would forget which deliveries are done, and pause all rules."""
    handle, refusals = ModelLog.handle, []

    async def refuse(log, request):
        return refusals.pop() if refusals and isinstance(request, Match) else await handle(log, request)

    monkeypatch.setattr(ModelLog, "handle", refuse)
    async with AlertWorld() as world:
        world.put("r")
        await sleep(3)
        refusals.append(Failure(code=Code.INVALID, reason="too costly", cause=Cause.COSTLY_SEARCH))
        with capture_logs() as lines:
            world.post("boom")
            await sleep(3)

        assert [] == refusals
        assert 1 == world.receivers.counted()
        assert not [line for line in lines if line["log_level"] == "error"]


@in_virtual_time
async def test_a_poll_is_answered_although_it_waits_for_slow_commits_at_every_node():
    """Otherwise no rule would be evaluated for as long as messages arrive on slow disks."""
    commit_s = 9

    class Network:
        async def call(self, address, request, *, timeout_s):
            if address == "registry":
                nodes = ("a:2", "b:2", "c:2") if request.name == "logging-service" else ()
                return LookupResult(name=request.name, values=nodes)
            if isinstance(request, Ping):
                return Status(service="logging-service", state=State.READY)
            await sleep(min(commit_s, timeout_s))
            if timeout_s < commit_s:
                raise TimedOutError(address, "no reply")
            return Tailed(journal="j", entries=(), next=7, more=False, node=address)

    service = AlertService("a:3", Discovery(Network(), ["registry"]), AlertWorld().receivers)
    running = asyncio.create_task(service.run())
    await sleep(20)  # The node has checked by now whether it can read the log.
    problem = service.report("").problem
    running.cancel()
    await asyncio.wait([running])

    assert "" == problem


@in_virtual_time
async def test_a_read_that_stays_pending_at_one_node_goes_to_the_next():
    """Such as at a host whose archive hangs."""

    class Network:
        async def call(self, address, request, **_):
            if address == "registry":
                return LookupResult(name=request.name, values=("hung", "healthy"))
            await sleep(0.5)
            if address == "hung":
                return Failure(code=Code.PENDING, reason="still reading")
            return Page(entries=(), next=None, node=address)

    client = LogClient(Discovery(Network(), ["registry"]), POLICY, None, shuffled=list)

    assert "healthy" == (await client.ask(Read(after="", limit=1), Page)).node


@pytest.mark.slow
@in_virtual_time
async def test_an_evaluator_that_is_stopped_during_a_handover_still_stores_what_it_has_sent(monkeypatch):
    """In a rolling upgrade, the next host stops just when the preferred one has returned."""
    close, is_closing, have_finished = RuleEvaluator.close, asyncio.Event(), []

    async def close_slowly(evaluator, *, saves):
        is_closing.set()
        await sleep(0.5)  # as if a request to a destination were under way
        await close(evaluator, saves=saves)
        have_finished.append(saves)

    async with AlertWorld() as world:
        await world.stop("a")
        await sleep(10)
        (evaluator,) = world.evaluators()
        monkeypatch.setattr(RuleEvaluator, "close", close_slowly)
        world.start("a")
        await is_closing.wait()
        await world.stop(evaluator)

        assert [True] == have_finished
