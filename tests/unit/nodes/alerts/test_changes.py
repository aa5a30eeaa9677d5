"""Tests that a change of a rule takes effect at its position, and that a healed split joins two positions."""

import random
from asyncio import sleep

import pytest

from common.alerts.notifications import Occasion
from common.alerts.rule_encoding import RULES
from common.client import replicated_objects
from common.protocol.requests_and_replies import Forget
from nodes.alerts import store
from tests.support.alert_log import BROKEN, ModelLog
from tests.support.alert_world import HOSTS, AlertWorld, now_ms
from tests.support.virtual_time import in_virtual_time

WORDS = ("boom", "bang", "crash")


def reported(world, destination="ops"):
    """The ids in all notifications, without those of repeated notifications."""
    notifications = {content.notification.id: content.notification for content in world.receivers.received[destination]}
    return sorted(one for notification in notifications.values() for one in notification.ids)


@pytest.mark.slow
@pytest.mark.parametrize("crash_after", [None, 2, 7])
@in_virtual_time
async def test_each_query_gets_the_records_of_its_time(crash_after, monkeypatch):
    """No evaluator runs during the changes. The first one compacts in every round, and may die on the way."""

    def has_earlier_entries(reader):
        return len(reader.entries_from(reader.rules["r"], "")) > 1

    monkeypatch.setattr(ModelLog, "step", 2)
    monkeypatch.setattr(store.AlertStore, "needs_compaction", property(has_earlier_entries))
    async with AlertWorld() as world:
        expected = []
        for word in (*WORDS, "boom"):
            world.put("r", word, by=("n",))
            for other in WORDS * 2:
                posted = world.post(other, n=str(len(expected)))
                expected += [posted] * (other == word)
        world.put("r", "boom", by=("n",), notify=("chat",))
        if crash_after:
            while world.requests[Forget] < crash_after:
                await sleep(0.01)
            assert len(reported(world, "chat")) < len(expected)
            world.kill("a")
        await sleep(12)

        assert sorted(expected) == reported(world, "chat")
        assert [] == reported(world)
        assert 1 == len([*RULES.decode(message.msg for message in world.logs["c"].between(internal=True))])


@pytest.mark.slow
@in_virtual_time
async def test_a_change_just_before_a_match_gets_the_records_after_it(monkeypatch):
    """The evaluator has read the topic, and the old query passes the change."""
    async with AlertWorld() as world:
        world.put("r")
        await sleep(3)
        watch, posted = ModelLog._watch, [world.post("boom")]

        def watch_after_a_change(log, request):
            monkeypatch.undo()
            world.put("r", "bang")
            posted.append(world.post("bang"))
            return watch(log, request)

        monkeypatch.setattr(ModelLog, "_watch", watch_after_a_change)
        await sleep(3)

        assert sorted(posted) == reported(world)


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_query_that_cannot_be_evaluated_does_not_block_its_correction():
    """The correction does not get the records from before it."""
    async with AlertWorld() as world:
        world.put("r", BROKEN)
        world.post("boom")
        await sleep(3)
        assert world.report("r").is_broken
        world.put("r")
        posted = world.post("boom")
        await sleep(7)

        assert [posted] == reported(world)
        assert "" == world.report("r").error


@pytest.mark.slow
@pytest.mark.parametrize(("away_s", "word"), [(2, "boom"), (10, "bang")])
@in_virtual_time
async def test_records_before_a_change_are_awaited_for_some_time(away_s, word):
    """The entry arrives before them. If they come too late, the new query gets them."""
    async with AlertWorld() as world:
        world.kill("b")
        world.blocked = {("a", "b:2")}
        world.put("r")
        await sleep(10)
        posted = {one: world.post(one, "b") for one in WORDS}
        world.put("r", "bang", changed_at=world.logs["b"].end())
        await sleep(away_s)
        world.start("b")
        await sleep(5)

        assert [posted[word]] == reported(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_earlier_threshold_finishes_its_windows():
    """Its burst is reported and resolved, although the rule has another condition by then."""
    async with AlertWorld() as world:
        late_ms = now_ms() - 7_200_000
        world.post("boom", time_ms=late_ms, count=3)
        world.put("r", above=3, window_ms=60_000)
        world.post("boom", time_ms=late_ms)
        world.post("boom")  # so the burst is not that of a late shipper, which might go on
        world.put("r", "bang")
        world.post("bang")
        await sleep(5)

        made = sorted((one.notification.count, one.notification.occasion) for one in world.receivers.received["ops"])
        assert [(1, Occasion.FIRING), (4, Occasion.FIRING), (4, Occasion.RESOLVED)] == made


@pytest.mark.slow
@pytest.mark.parametrize("last", ["a", "c"])
@pytest.mark.parametrize("cooldown_ms", [0, 20_000])
@in_virtual_time
async def test_a_healed_split_does_not_count_again_what_was_reported(last, cooldown_ms):
    """Whichever progress wins. What a side has only gathered, and stored so, is matched again."""
    async with AlertWorld() as world:
        world.put("r", cooldown_ms=cooldown_ms, by=("side",))
        await sleep(3)
        world.split("a")
        await sleep(10)
        posted = []
        for host in ["a", "c"] * 3 + [last]:
            posted.append(world.post("boom", host, side=host))
            await sleep(1.5)
        for service in world.services.values():
            if service._evaluator:
                service._evaluator._checkpoint_s -= 60
        await sleep(2)
        world.split()
        await sleep(25)

        assert set(posted) == set(reported(world))
        assert cooldown_ms or len(posted) == world.receivers.counted()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@in_virtual_time
async def test_no_match_is_lost_in_changes_splits_and_kills(seed, monkeypatch):
    """Each record matches the query of its time only, and is a group of its own or one of few."""
    monkeypatch.setattr(replicated_objects, "SPARE_BYTES", 0)
    chance, posted = random.Random(seed), set()
    async with AlertWorld() as world:
        for _ in range(5):
            world.split()
            world.put("r", word := chance.choice(WORDS[:2]), by=("n",), cooldown_ms=chance.choice([0, 6_000]))
            dead = chance.sample(HOSTS, chance.choice([0, 0, 1, 2]))
            for host in dead:
                world.kill(host)
            world.split(*chance.sample(HOSTS, chance.choice([0, 1, 1])))
            group = len(posted)
            for number in range(chance.randrange(2, 10)):
                posted.add(world.post(word, chance.choice([*world.services]), n=str(group + number // 2)))
                await sleep(chance.uniform(0, 4))
            for host in dead:
                world.start(host)
        world.split()
        await sleep(30)

        assert posted == set(reported(world))


@pytest.mark.parametrize(("before", "ahead_ms", "fired"), [(2, 0, []), (4, 0, [4]), (4, 60_000, [13])])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_earlier_threshold_does_not_count_the_records_after_the_change(before, ahead_ms, fired):
    """Unless they are dated before one of its own, which it must not miss."""
    async with AlertWorld() as world:
        world.kill("c")
        await sleep((3_600_000 - now_ms() % 3_600_000) / 1_000 + 1)
        world.start("c")
        world.put("r", "bang")
        world.put("r", above=3, window_ms=3_600_000)
        world.post("boom", time_ms=now_ms() + ahead_ms, count=before)
        world.put("r", "bang")
        world.post("boom", time_ms=now_ms() + 1_000, count=9)
        await sleep(15)

        made = [one.notification for one in world.receivers.received["ops"]]
        assert fired == [one.count for one in made if one.occasion is Occasion.FIRING]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_content_names_the_query_and_topics_of_its_matches():
    """Its link would otherwise open a search that does not find them."""
    async with AlertWorld() as world:
        world.put("r", topics=("",))
        world.post("boom")
        world.put("r", "bang", topics=("",))
        world.post("bang")
        world.put("r", "crash", topics=("audit",))
        await sleep(5)

        assert [("boom", ("",)), ("bang", ("",))] == [
            (content.rule.query, content.rule.topics) for content in world.receivers.received["ops"]
        ]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_threshold_that_is_changed_back_fires_again():
    """The change has ended it, so the burst in the same window is no repeat."""
    async with AlertWorld() as world:
        for above in (2, 200, 2):
            world.put("r", above=above, window_ms=86_400_000)
            world.post("boom", count=3)
            await sleep(4)

        assert ["firing", "unwatched", "firing"] == [
            one.notification.occasion for one in world.receivers.received["ops"]
        ]


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 15])
@in_virtual_time
async def test_an_absence_that_a_cut_off_host_has_reported_is_resolved(groups):
    """The host compacts the topic, and is restarted. The state that wins has never fired."""
    async with AlertWorld() as world:

        async def beat(times):
            for _ in range(times):
                for number in range(groups):
                    world.post("boom", "a", n=str(number))
                await sleep(3)

        world.put("r", absent_ms=5_000, by=("n",))
        await beat(1)
        world.split("c")
        await beat(7)
        world.services["c"]._evaluator._store.topic._read_bytes = 10 * replicated_objects.SPARE_BYTES
        await beat(2)
        world.kill("c")
        world.split()
        world.start("c")
        await beat(2)

        occasions = [content.notification.occasion for content in world.receivers.received["ops"]]
        assert ["firing"] * groups + ["resolved"] * groups == occasions


@pytest.mark.slow
@in_virtual_time
async def test_an_absence_that_outlasts_a_split_ends_up_firing():
    """The other side's last match resolves it here, and the silence after that match has been reported before."""
    async with AlertWorld() as world:
        world.put("r", absent_ms=5_000)
        await sleep(3)
        world.split("c")
        world.post("boom", "c")
        await sleep(25)
        world.kill("c")
        world.post("other", "a")
        await sleep(2)
        world.split()
        world.start("c")
        await sleep(10)

        assert 1 == world.report("r").firing
        assert "firing" == world.receivers.received["ops"][-1].notification.occasion
