"""A status rule reports each lasting problem once, ends it, and announces the hosts that join."""

from asyncio import sleep

import msgspec
import pytest

from common.alerts.destinations import rendering, web_ui_links
from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.evaluator_protocol import ShareDiagnosis
from common.protocol.roster_exchange import HostEntry
from common.protocol.status_diagnosis import HOST_DOWN, Diagnosis, StatusProblem
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

NODE = "10.0.0.2:5002"
DISK = StatusProblem(subject="disk", text=f"the disk of {NODE} is full in about 9 days", remedy="Free some space.")
MASKS = StatusProblem(subject="masks", text="the masks differ")
DOWN = StatusProblem(subject="host", text=f"{NODE} is down", is_host_down=True)
FIRST, SECOND = HostEntry("10.0.0.1:5000", 1), HostEntry("10.0.0.2:5000", 2)
DURATION_S = 10
ENOUGH_S = 2 * DURATION_S
ENDED = ["firing", "resolved"]


async def define(world):
    world.define("health", "", status=DURATION_S)
    await sleep(3)


async def show(world, seconds, *problems, uptime_s=3_600, **more):
    """Share a diagnosis every 5 s, as a facade does."""
    request = ShareDiagnosis(diagnosis=Diagnosis(problems=problems, uptime_s=uptime_s, **more))
    for _ in range(seconds // 5):
        for host, service in [*world.services.items()]:
            if service.report("").wants_diagnoses:
                await world.handlers[f"{host}:3"](request)
        await sleep(5)


@pytest.mark.usefixtures("one_host")
@pytest.mark.parametrize("is_full", [False, True], ids=["stored", "while nothing can be stored"])
@in_virtual_time
async def test_a_lasting_problem_is_reported_once_with_its_remedy_and_ends(is_full):
    async with AlertWorld() as world:
        await define(world)
        world.is_full = is_full
        await show(world, 5, DISK, MASKS)
        await show(world, ENOUGH_S, DISK)
        await show(world, 5)
        await show(world, 5, msgspec.structs.replace(DISK, text="the disk is full in about 8 days"))
        assert {"disk": ["firing"]} == world.told("health")

        await show(world, ENOUGH_S)

        assert {"disk": ENDED} == world.told("health")
        firing, end = world.receivers.received["ops"]
        assert f"Threefold: {DISK.text}" == heading([firing])
        assert DISK.text in rendering.title([firing])
        for layout in (NoticeLayout(), rendering.Layout()):
            assert "\nRemedy: Free some space.\n" in layout.body([firing])
        assert "http://logs/cluster" == web_ui_links.links_for_people("http://logs/", [firing])["Open the status"]
        assert heading([end]).startswith("disk: back to normal after")


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_restarts_postpone_a_problem_but_not_for_ever():
    async with AlertWorld() as world:
        await define(world)
        await show(world, 4 * DURATION_S, MASKS, uptime_s=3)
        assert {} == world.told("health")

        await show(world, ENOUGH_S, MASKS, uptime_s=3)

        assert {"masks": ["firing"]} == world.told("health")


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_side_effect_neither_fires_nor_ends_and_a_silent_host_has_not_recovered():
    async with AlertWorld() as world:
        await define(world)
        await show(world, ENOUGH_S, DISK)

        await show(world, ENOUGH_S, *(msgspec.structs.replace(one, is_side_effect=True) for one in (DISK, MASKS)))
        await show(world, ENOUGH_S, silent=(NODE,))
        assert {"disk": ["firing"]} == world.told("health")

        for _ in range(4):  # A host that answers only now and then still shows that the problem is gone.
            await show(world, 5)
            await show(world, 5, silent=(NODE,))
        assert {"disk": ENDED} == world.told("health")


@pytest.mark.usefixtures("one_host")
@pytest.mark.parametrize(("other_query", "told"), [("boom", {"host": ["firing"]}), (f'"{HOST_DOWN}"', {})])
@in_virtual_time
async def test_a_dead_host_is_left_to_the_rule_for_hosts(other_query, told):
    async with AlertWorld() as world:
        world.define("other", other_query)
        await define(world)

        await show(world, ENOUGH_S, DOWN)

        assert told == world.told("health")


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_each_join_is_announced_once_but_not_the_new_address_of_the_first_host():
    async with AlertWorld() as world:
        await define(world)
        await show(world, 5, hosts=(HostEntry("127.0.0.1:5000"),))

        for hosts in [(FIRST, SECOND), (FIRST,), (FIRST, SECOND), (FIRST, SECOND._replace(since=3))]:
            await show(world, 5, hosts=hosts)

        headings = [heading([content]) for content in world.receivers.received["ops"]]
        assert ["Threefold: the host 10.0.0.2:5000 has joined the cluster"] * 2 == headings


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_host_that_joins_before_the_first_diagnosis_is_announced():
    async with AlertWorld() as world:
        world.host_entries = FIRST, SECOND
        await define(world)

        await show(world, 10, hosts=(FIRST, SECOND, HostEntry("10.0.0.3:5000", 3)))

        assert {"the new host 10.0.0.3:5000": ["firing"]} == world.told("health")


@pytest.mark.slow
@in_virtual_time
async def test_a_takeover_repeats_nothing_and_misses_neither_an_end_nor_a_join():
    async with AlertWorld() as world:
        await define(world)
        await show(world, ENOUGH_S, DISK, MASKS, hosts=(FIRST,))

        world.kill("a")
        await show(world, 60, DISK, hosts=(FIRST, SECOND))

        told = {"disk": ["firing"], "masks": ENDED, "the new host 10.0.0.2:5000": ["firing"]}
        assert told == world.told("health")
