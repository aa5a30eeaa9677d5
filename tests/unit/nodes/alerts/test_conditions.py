"""Tests when thresholds, absences and computed rules fire and end, with real table queries on virtual time."""

import random
import shlex
from asyncio import sleep

import pytest

from common.query.protocol.tables import Tabulate
from nodes.alerts.conditions import absence, log_queries, table_query_condition
from scripts.installer.host.default_alert_rules import RULES
from tests.support.alert_world import HOSTS, AlertWorld, now_ms
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time

RATE = "api | stats count() as n, count() if (status>=500) as bad by host | math bad / n as rate | where rate>0.2"
SLIDING = {
    "above": ("boom", {"above": 3, "by": ["host"], "window": "6s", "every": "2s"}),
    "computed": ("boom | stats count() as n by host | where n>3", {"window": "6s", "every": "2s"}),
}


def sent(world, occasion):
    notifications = (content.notification for content in world.receivers.received["ops"])
    return [notification for notification in notifications if notification.occasion == occasion]


@pytest.mark.parametrize("kind", quick_only(["above"], SLIDING))
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_burst_across_the_edge_of_a_window_fires_once_and_ends_with_its_size(kind):
    query, options = SLIDING[kind]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await sleep(5)
        for count in (2, 2, 50, 7):
            world.post_from("db", "boom", count=count)
            world.post_from("web", "boom")
            await sleep(2)
        assert [("db",)] == [firing.group for firing in world.report("r").groups]
        await sleep(10)

        assert {"db": ["firing", "resolved"]} == world.told("r")
        assert 4 == sent(world, "firing")[0].count
        assert 61 == sent(world, "resolved")[0].count


@pytest.mark.slow
@pytest.mark.parametrize("kind", SLIDING)
@in_virtual_time
async def test_every_window_over_the_threshold_is_reported_with_late_records_and_a_takeover(kind):
    (query, options), chance = SLIDING[kind], random.Random(kind)
    async with AlertWorld() as world:
        world.define("r", query, **options | {"window": "7s"})
        times, start_ms = {str(host): [] for host in range(8)}, now_ms()
        for turn in range(120):
            host, age_ms = chance.choice([*times]), chance.choice([0, 0, chance.randrange(20_000)])
            world.post_from(host, "boom", age_ms=age_ms)
            times[host].append(now_ms() - age_ms)
            await sleep(chance.uniform(0, 0.6))
            if turn == 50:
                world.kill("a")
        await sleep(45)

        over = [
            (host, end_ms)
            for host in times
            for end_ms in range(start_ms - 20_000, now_ms(), 2_000)
            if sum(end_ms - 7_000 <= time_ms < end_ms for time_ms in times[host]) > 3
        ]
        assert len(over) > 10
        assert {host: "resolved" for host, _ in over} == {host: told[-1] for host, told in world.told("r").items()}
        for host, end_ms in over:
            ends = [end for end in sent(world, "resolved") if end.group == (host,)]
            assert any(end.from_ms <= end_ms - 7_000 and end_ms <= end.to_ms for end in ends)


@pytest.mark.slow
@pytest.mark.parametrize(("age_ms", "edit"), [(20_000, ""), (0, "-other ")], ids=["lagging", "edited"])
@in_virtual_time
async def test_a_burst_stays_whole_if_its_sender_lags_or_its_rule_is_edited(age_ms, edit):
    query, options = SLIDING["above"]
    async with AlertWorld() as world:
        for text in [query] * 5 + [edit + query]:
            world.define("r", text, **options)
            world.post_from("db", "boom", count=4, age_ms=age_ms)
            await sleep(2)
        await sleep(10)

        assert {"db": ["firing", "resolved"]} == world.told("r")
        assert 24 == sent(world, "resolved")[0].count


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_stream_of_late_records_does_not_hold_up_a_newer_late_burst(monkeypatch):
    monkeypatch.setattr(table_query_condition, "QUERIED_STEPS", 2)
    async with AlertWorld() as world:
        world.define("r", "boom", above=50, by=["host"], window="3m", every="1m")
        world.post_from("db", "boom", count=51, age_ms=600_000)
        for _ in range(25):
            world.post_from("web", "boom", age_ms=3_600_000)
            await sleep(0.2)

        assert {"db": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_group_is_retired_and_returns_beside_constant_queries_and_a_wrong_clock(monkeypatch):
    monkeypatch.setattr(log_queries.Tables, "_rest", lambda _self: sleep(0.3))
    async with AlertWorld() as world:
        world.define("r", "boom", above=0, by=["host"], window="1h")
        for turn in range(50):
            world.post_from("db" if turn in (0, 25) else str(turn), "boom")
            await sleep(0.3)
            if turn == 15:
                world.skew_ms["c"] = 3_600_000
                world.retire("r", ("db",))
                world.skew_ms["c"] = 0

        assert ["firing", "unwatched", "firing"] == world.told("r")["db"]


@pytest.mark.slow
@pytest.mark.parametrize("table_s", [0, 0.3])
@in_virtual_time
async def test_a_group_is_retired_although_a_window_ends_in_every_round(table_s, monkeypatch):
    monkeypatch.setattr(log_queries.Tables, "_rest", lambda _self: sleep(table_s))
    async with AlertWorld() as world:
        world.define("r", "boom | stats count() by host", window="5m", every="1s")
        hosts = ["db", "web", "cache", "mail"]
        for host in hosts:
            world.post_from(host, "boom")
        await sleep(10)
        for host in hosts:
            world.retire("r", (host,))
            await sleep(3.3)
            assert ["firing", "unwatched"] == world.told("r")[host]

        assert not world.report("r").firing


@pytest.mark.slow
@pytest.mark.parametrize("earlier", ["r", "other"], ids=["edited", "new"])
@in_virtual_time
async def test_an_absence_watches_a_group_that_has_stopped_just_before_it(earlier, monkeypatch):
    monkeypatch.setattr(absence, "RECENT_MS", 1_000)
    async with AlertWorld() as world:
        world.define(earlier, "alive host=web", by=["host"], absent="10s")
        await world.beat(["db", "web"], 2)
        await world.beat(["web"], 5)
        world.define("r", "alive", by=["host"], absent="10s")
        await world.beat(["web"], 12)

        assert {"db": ["firing"]} == world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_computed_row_fires_with_its_values_reminds_and_is_ended_by_late_records():
    async with AlertWorld() as world:
        world.define("r", RATE, window="5m", remind="1m")
        world.post_from("db", "api", age_ms=1_000, status=200, count=3)
        world.post_from("db", "api", age_ms=1_000, status=500)
        await sleep(70)
        world.post_from("db", "api", age_ms=71_000, status=200)
        await sleep(4)

        assert {"db": ["firing", "reminder", "resolved"]} == world.told("r")
        assert {"n": 4, "bad": 1, "rate": 0.25} == dict(sent(world, "firing")[0].values)


@pytest.mark.usefixtures("one_host")
@pytest.mark.parametrize(
    ("column", "shown"), [("threefold.example", "failed"), ("example.status", "served"), ("example", "served")]
)
@in_virtual_time
async def test_only_the_reserved_column_chooses_the_line_of_a_notification(column, shown):
    query = shlex.split(RULES["failed-requests"])[0].replace("threefold.example", column)
    async with AlertWorld() as world:
        world.define("failed-requests", query, window="4s")
        await sleep(1)
        world.post_from("db", "failed", age_ms=100, status=502, count=5)
        world.post_from("db", "served", status=200)
        await sleep(6)

        firing = world.receivers.received["ops"][0]
        assert [shown] == [line.msg for line in firing.lines]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_rule_for_failed_requests_reads_any_spelling_of_the_status_and_separates_environments():
    async with AlertWorld() as world:
        world.define("failed-requests", shlex.split(RULES["failed-requests"])[0], window="4s")
        await sleep(1)
        world.post("done", count=5, service="pino", env="staging", **{"res.statusCode": 500})
        world.post("done", count=100, service="pino", env="production", **{"res.statusCode": 200})
        world.post("done", count=5, service="otel", **{"http.response.status_code": 503})
        await sleep(6)

        assert {"pino,staging", "otel,None"} == world.told("failed-requests").keys()


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_end_tells_how_long_the_silence_or_the_firing_has_lasted():
    async with AlertWorld() as world:
        world.define("silence", "beat", absent="8s")
        world.define("burst", "boom", above=0, window="6s", every="1s")
        await sleep(1)
        world.post_from("db", "beat boom")
        await sleep(20)
        world.post_from("db", "beat")
        await sleep(5)

        ends = [content.notification for content in world.receivers.received["ops"] if content.has_ended]
        assert {end.rule: end.lasted_ms for end in ends} == pytest.approx(
            {"silence": 20_000, "burst": 6_000}, abs=1_000
        )


@pytest.mark.slow
@in_virtual_time
async def test_a_row_of_an_empty_window_fires_and_an_idle_log_is_not_queried():
    async with AlertWorld() as world:
        world.define("r", "order | stats count() as n | where n<2", window="10s")
        await sleep(85)
        world.requests.clear()
        await sleep(20)
        assert not world.requests[Tabulate]
        world.post("order", count=2)
        await sleep(20)

        assert {"": ["firing", "resolved", "firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_threshold_fires_at_once_without_a_query_for_each_match():
    async with AlertWorld() as world:
        world.define("r", "boom", above=20, window="1h")
        for _ in range(21):
            await sleep(1)
            assert not world.told("r")
            world.post("boom")
        await sleep(1)

        assert [(21, 5)] == [(firing.count, len(firing.ids)) for firing in sent(world, "firing")]
        assert world.requests[Tabulate] <= 5


@pytest.mark.slow
@pytest.mark.parametrize("by", [(), ("site",), ("site", "@level", "@pattern", "missing")])
@in_virtual_time
async def test_a_late_record_fires_its_window_once(by):
    """The window began before the rule, so only the log knows its count."""
    async with AlertWorld() as world:
        late = {"time_ms": now_ms() - 7_200_000, "site": "x" * 300}
        world.post("boom 17", count=3, **late)
        world.put("r", above=3, window_ms=60_000, by=by)
        for _ in range(2):
            world.post("boom 18", **late)
            await sleep(4)
        await sleep(30)

        assert [["firing", "resolved"]] == [*world.told("r").values()]
        assert [(4, bool(by))] == [(firing.count, bool(firing.sources)) for firing in sent(world, "firing")]
        assert "@pattern" in by or 4 == len(world.receivers.received["ops"][0].lines)


@pytest.mark.parametrize("kind", quick_only(["computed"], SLIDING))
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_edit_and_a_retirement_resolve_nothing(kind):
    query, options = SLIDING[kind]
    options = options | {"window": "1m", "every": "1s"}
    async with AlertWorld() as world:
        world.define("r", query, **options)
        for host in ("db", "old", "web"):
            world.post_from(host, "boom", count=4)
        await sleep(5)
        world.define("r", f"-host=old {query}", **options)
        world.retire("r", ("web",))
        await sleep(6)
        assert {"db": ["firing"], "old": ["firing", "unwatched"], "web": ["firing", "unwatched"]} == world.told("r")
        world.post_from("web", "boom")
        await sleep(4)

        assert "firing" == world.told("r")["web"][-1]


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"above": 0, "window": "1h"}, {"absent": "5s"}], ids=str)
@in_virtual_time
async def test_more_groups_than_a_page_has_fire_apart(options):
    async with AlertWorld() as world:
        world.define("r", "alive", by=["host"], **options)
        hosts = [f"web-{number}" for number in range(1_200)]
        await world.beat(hosts, 1)
        await sleep(25)

        assert {host: ["firing"] for host in hosts} == world.told("r")


@pytest.mark.slow
@pytest.mark.parametrize("age_ms", [0, 3_600_000, -30_000], ids=["right", "behind", "ahead"])
@in_virtual_time
async def test_a_successor_knows_the_groups_of_an_absence_whatever_the_clock_of_their_sender(age_ms, monkeypatch):
    monkeypatch.setattr(absence, "STORED_GROUPS", 0)
    async with AlertWorld() as world:
        world.define("r", "alive", by=["host", "@pattern", "@level"], absent="10s")
        for second in range(0, 100, 2):
            for host, is_alive in {"web": True, "db": second < 58, "gap": not 66 < second < 80}.items():
                world.post_from(host, "alive 1", age_ms=age_ms, count=is_alive)
            for host in HOSTS:
                if second == 64:
                    world.kill(host)
                elif second == 84:
                    world.start(host)
            await sleep(2)

        told = {group.partition(",")[0]: occasions for group, occasions in world.told("r").items()}
        assert {"db": ["firing"], "gap": ["firing", "resolved"]} == told


@pytest.mark.slow
@in_virtual_time
async def test_a_dead_host_outlasts_retention_an_edit_and_a_takeover():
    async with AlertWorld() as world:
        world.define("r", "alive", by=["host"], absent="5s")
        await world.beat(["db", "web"], 3)
        await world.beat(["web"], 8)
        await world.expire(now_ms() - 2_000)
        world.define("r", "alive -host=old", by=["host"], absent="5s")
        world.kill("a")
        await world.beat(["web"], 15)

        assert {"db": ["firing"]} == world.told("r")
        assert 1 == world.report("r").firing


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_absence_warns_of_groups_that_it_cannot_watch(monkeypatch):
    monkeypatch.setattr(absence, "GROUPS", 3)
    async with AlertWorld() as world:
        world.define("r", "alive", by=["host"], absent="1m")
        await world.beat("abcde", 4)

        assert "divide them" in world.report("r").error


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_reports_the_values_that_its_last_window_with_messages_has_skipped():
    async with AlertWorld() as world:
        world.define("r", "api | stats max(upstream_time) as slowest | where slowest>1", window="2s")
        await sleep(3)
        world.post("api", upstream_time="3.000, 0.020")
        await sleep(10)

        caveats = world.report("r").caveats
        assert {"slowest": 1} == caveats.skipped
        assert "slowest" in caveats.warning
        assert "3.000" not in caveats.warning

        world.post("api", upstream_time="0.5")
        await sleep(5)
        assert world.report("r").caveats is None


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_group_keeps_its_name_through_later_stages_and_now_is_the_end_of_the_window():
    query = """| stats max(@time) as last by hostname | math now() - last as quiet | where quiet>3s
        | rename hostname as machine | fields quiet, machine"""
    async with AlertWorld() as world:
        world.define("r", query, window="10s")
        await sleep(12)
        world.post("beat", hostname="db")
        await sleep(7)
        world.post("beat", hostname="web")
        await sleep(5)

        (firing,) = world.report("r").groups
        assert ("db",) == firing.group
        assert (("quiet", 8_000),) == firing.values
