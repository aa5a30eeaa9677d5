"""A seeded run in which a host is cut off, under the rules `hosts` and `collectors` of setup and a rule for errors.

Each host logs what the real `PeerWatch` makes of its side, and its collector's heartbeats, into its own log. A further
machine only sends, to the larger side.
"""

import asyncio
import itertools
import random
from collections import defaultdict
from contextlib import asynccontextmanager
from unittest.mock import patch

from structlog.testing import CapturingLogger, capture_logs

from common.cluster.host_roster import Roster
from common.protocol.log_message import Message
from common.protocol.roster_exchange import HostEntry
from common.protocol.status_diagnosis import HOST_DOWN
from facade.status import host_down_warnings
from tests.simulation.alerts.receivers import KINDS, PagerReceivers
from tests.support.alert_world import AlertWorld, new_id, now_ms

SENDER = "sender"
HEARTBEAT_S = 60
STEP_S = 5
CALM_S = 420  # enough for the merge, the last window, and the wait for late records
QUIET_S = 65  # longer than a step of `hosts`, and than the time for which a firing is held back after a merge


class CutTrial:
    """A world with its input.

    Attributes:
        stopped: the machines whose collectors send no heartbeat.
        merge_step_s: after a cut, the hosts copy one origin's records at a time, with up to this pause before each.
    """

    def __init__(self, world, chance):
        self.world = world
        self.stopped = set()
        self.merge_step_s = 0
        self._chance = chance

    def slow_down(self, *, table_s, merge_step_s):
        """Let queries and merges take time, as on real hosts. The rules then act on half-finished ones."""
        self.merge_step_s = merge_step_s
        for log in self.world.logs.values():
            log.table_s = table_s

    async def cut(self, host, seconds, *, is_offline=True):
        """Cut a host off, by default from the receivers too. The logs merge a while after the receivers are back."""
        self.world.split(host)
        self.world.offline |= {host} if is_offline else set()
        await asyncio.sleep(seconds)
        self.world.offline.clear()
        await asyncio.sleep(self._chance.uniform(0, 10))
        if self.merge_step_s:
            await self._merge_gradually()
        else:
            self.world.split()

    async def _merge_gradually(self):
        world = self.world
        pairs = itertools.permutations(world.hosts, 2)
        missing = [(host, world.logs[other].origin) for host, other in pairs if not world.reaches(host, other)]
        self._chance.shuffle(missing)
        world.unmerged.update(missing)
        world.split()
        for host_and_origin in missing:
            await asyncio.sleep(self._chance.uniform(0, self.merge_step_s))
            world.unmerged.remove(host_and_origin)
            world.replicate()

    async def calm_down(self, limit_s=CALM_S):
        """Wait until every alert of `hosts` has ended and nothing has waited or been sent for QUIET_S, or the limit."""
        quiet_s, sent = 0, None
        for _ in range(limit_s // STEP_S):
            await asyncio.sleep(STEP_S)
            before, sent = sent, len(self.world.receivers.requests)
            quiet_s = quiet_s + STEP_S if sent == before and self._is_idle() else 0
            if quiet_s >= QUIET_S:
                return

    def _is_idle(self):
        reports = [rule for service in self.world.services.values() for rule in service.report("").rules]
        is_busy = any(report.pending or (report.name == "hosts" and report.firing) for report in reports)
        return bool(reports) and not is_busy

    def alerts(self):
        """For each receiver, whether each alert that has paged is still open, by rule and group."""
        found = {}
        for receiver, pager in self.world.receivers.pagers.items():
            groups = found[receiver] = defaultdict(list)
            for alert in pager.alerts:
                if alert.rule != "errors":
                    group = next(value for name, value in alert.labels.items() if name.endswith("host"))
                    groups[alert.rule, group.partition(":")[0]].append(alert.is_open(now_ms()))
        return found

    def webhook_groups(self):
        """The rule and the group of everything that the webhook has got, including ends."""
        sent = self.world.receivers.pagers["webhook"].notifications.values()
        return {(body["rule"], "".join(body["group"].values()).partition(":")[0]) for body in sent}

    def webhook_occasions(self, rule):
        """The occasion of each notification of a rule that the webhook has got."""
        sent = self.world.receivers.pagers["webhook"].notifications.values()
        return [body["occasion"] for body in sent if body["rule"] == rule]

    async def run_host(self, host, logger):
        """Log as a host and its collector do, for ever. `logger` captures the lines of the watch."""
        addresses = {other: f"{other}:5000" for other in self.world.hosts}
        roster = Roster(addresses[host]).merged(map(HostEntry, addresses.values()))
        watch = host_down_warnings.PeerWatch(asyncio.get_running_loop().time)
        machine = {"collector.host": host}
        await asyncio.sleep(self._chance.uniform(0, HEARTBEAT_S))
        for elapsed_s in itertools.count(step=STEP_S):
            if host in self.world.services:
                logger.calls.clear()
                watch.check(roster, [addresses[other] for other in addresses if not self.world.reaches(host, other)])
                for line in logger.calls:
                    self.world.post(*line.args, host, level=line.method_name, **line.kwargs, **machine)
                if elapsed_s % HEARTBEAT_S == 0 and host not in self.stopped:
                    self._beat(host, via=host)
            await asyncio.sleep(STEP_S)

    async def run_sender(self):
        while True:
            if SENDER not in self.stopped:
                self._beat(SENDER, via=max(self.world.services.keys() - self.world.apart))
            await asyncio.sleep(HEARTBEAT_S)

    def _beat(self, machine, via):
        self.world.logs[via].append([Message(new_id(), "heartbeat", f'{{"host":"{machine}"}}')])


@asynccontextmanager
async def cut_trial(seed, hosts="abc", *, skip_down_hosts=False):
    """Start the hosts, and wait until the rules watch every machine. `skip_down_hosts` is for `collectors`."""
    random.seed(seed)  # for ids, and for the choice of nodes
    world = AlertWorld(tuple(hosts))
    world.receivers = PagerReceivers()
    trial = CutTrial(world, random.Random(seed))
    with capture_logs(), patch.object(host_down_warnings, "log", CapturingLogger()) as logger:
        async with world:
            query = f'"{HOST_DOWN}" cluster_host=* level>=warn'
            world.define("hosts", query, notify=KINDS, above=0, window="2m", every="1m", by="cluster_host")
            world.define(
                "collectors", "heartbeat", notify=KINDS, absent="3m", by="@host", skip_down_hosts=skip_down_hosts
            )
            world.define("errors", "boom", notify="webhook")
            writers = [trial.run_sender(), *(trial.run_host(host, logger) for host in hosts)]
            tasks = [*map(asyncio.create_task, writers)]
            try:
                await asyncio.sleep(2 * HEARTBEAT_S + seed % HEARTBEAT_S)
                yield trial
            finally:
                for task in tasks:
                    task.cancel()
