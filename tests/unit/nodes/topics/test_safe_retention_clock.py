"""The time by which messages expire."""

from asyncio import sleep

from common.client.log_client import loop_time
from common.errors import TimedOutError
from common.protocol.admin import Health
from common.protocol.requests_and_replies import Code, failure
from nodes.topics.safe_retention_clock import READINGS, AgreedClock
from tests.support.virtual_time import in_virtual_time

START_MS, HOUR_MS = 1_800_000_000_000, 3_600_000


class Hosts:
    """The clock of a node and those of its peers. `ahead_ms` has None for a peer that is down."""

    def __init__(self, **ahead_ms):
        self.ahead_ms, self.is_lone = {"own": 0, **ahead_ms}, not ahead_ms
        self.clock = AgreedClock(self, [*ahead_ms], lambda: self.is_lone, lambda: self._now_ms("own"))

    async def looks(self, count=READINGS):
        """Look at the clocks so often within one instant. Returns how far the agreed time is ahead."""
        for _ in range(count):
            await self.clock.read_clocks()
        return self.clock.steady_ms - round(1_000 * loop_time()) - START_MS

    async def call(self, peer, _request, **_timeout):
        if peer == "busy":
            return failure(Code.OVERLOADED, "busy")
        if self.ahead_ms[peer] is None:
            raise TimedOutError(peer, "no answer")
        return Health(self._now_ms(peer)).result()

    def _now_ms(self, host):
        return START_MS + round(1_000 * loop_time()) + self.ahead_ms[host]


@in_virtual_time
async def test_the_slowest_clock_that_answers_counts_once_there_were_enough_looks():
    hosts = Hosts(fast=HOUR_MS, slow=-HOUR_MS, down=None, busy=0)
    await hosts.looks(READINGS - 1)
    assert 0 == hosts.clock.steady_ms

    assert -HOUR_MS == await hosts.looks(1)
    assert 0 == await Hosts(fast=HOUR_MS).looks()


@in_virtual_time
async def test_without_its_peers_a_node_follows_its_clock_back_but_not_ahead():
    hosts = Hosts(peer=0)
    await hosts.looks()
    hosts.ahead_ms = {"own": HOUR_MS, "peer": None}
    await sleep(60)
    assert 0 == await hosts.looks()
    assert not hosts.clock.needs_peer

    hosts.ahead_ms["own"] = -HOUR_MS
    assert -HOUR_MS == await hosts.looks()


@in_virtual_time
async def test_a_node_that_becomes_lone_goes_on_from_the_time_that_its_peers_had_confirmed():
    hosts = Hosts(peer=-HOUR_MS)
    await hosts.looks()
    hosts.ahead_ms["peer"], hosts.is_lone = None, True

    assert -HOUR_MS == await hosts.looks()
    assert HOUR_MS == hosts.clock.jumped_ms


@in_virtual_time
async def test_a_lone_host_goes_by_the_earliest_of_its_recent_looks():
    hosts = Hosts()
    await hosts.looks()
    await sleep(60)

    assert -60_000 == await hosts.looks(READINGS - 1)
    assert 0 == await hosts.looks(1)


@in_virtual_time
async def test_clocks_that_are_all_wrong_for_a_moment_do_not_advance_the_time():
    hosts = Hosts(peer=0)
    await hosts.looks()
    hosts.ahead_ms = {"own": HOUR_MS, "peer": HOUR_MS}

    assert 0 == await hosts.looks(READINGS - 1)


@in_virtual_time
async def test_a_fast_peer_does_not_let_a_later_jump_of_this_clock_count():
    hosts = Hosts(peer=HOUR_MS)
    await hosts.looks()
    hosts.ahead_ms = {"own": HOUR_MS, "peer": None}

    assert 0 == await hosts.looks()


@in_virtual_time
async def test_only_a_node_whose_peers_were_silent_at_a_look_waits_for_them():
    hosts = Hosts(peer=None)
    assert not hosts.clock.needs_peer
    await hosts.looks(1)
    assert hosts.clock.needs_peer

    hosts.is_lone = True
    assert not hosts.clock.needs_peer
