"""The faults of a run. Each heals what it has broken, and notes in `trial.excuses` what it excuses."""

import math
from asyncio import sleep
from unittest.mock import patch

from common.alerts.rules import GroupMute
from common.errors import DeliveryError, FailureScope
from tests.simulation.alerts.fleet import Host
from tests.simulation.alerts.previous_release import downgraded
from tests.simulation.alerts.receivers import KINDS
from tests.simulation.alerts.rules import AbsenceRule
from tests.support.alert_world import HOSTS, now_ms

TAKEOVER_MS = 20_000
RETRY_MS = 60_000  # shippers get this long after an outage
DAY_MS = 86_400_000


async def dead_receiver(trial, chance):
    """One or two receivers are away, and may ask for a pause. The others must not notice."""
    await _away(trial, chance.sample(KINDS, chance.randint(1, 2)), chance)


async def slow_receiver(trial, chance):
    trial.excuses.delayed.update(KINDS)
    with patch.object(trial.world.receivers, "delay_s", chance.uniform(1, 9)):
        await _a_while(chance)


async def refusing_receiver(trial, chance):
    """They refuse every request that mentions one host, and others now and then."""
    host, scope = chance.choice(trial.fleet.changing).name, chance.choice([FailureScope.MESSAGE, FailureScope.UNKNOWN])

    def refusal(body):
        if host.encode() in body.lower():
            return DeliveryError("it refuses this group", scope=scope)
        return DeliveryError("it is overloaded") if chance.random() < 0.2 else None

    trial.excuses.delayed.update(KINDS)
    trial.excuses.refused = host
    with patch.object(trial.world.receivers, "refusal", refusal):
        await _a_while(chance)


async def edit(trial, chance):
    """Each query leaves out a host, and each severity changes. Then the windows cover that host again."""
    for name, rule in trial.rules.conditions.items():
        rule.excluded = chance.choice([*(host.name for host in trial.fleet.changing), "failing"])
        rule.severity = "critical"
        trial.excuses.interrupted.add((name, rule.excluded))
    trial.excuses.is_edited = True
    trial.rules.store()
    await _a_while(chance)
    await trial.is_powered.wait()
    for rule in trial.rules.conditions.values():
        if not isinstance(rule, AbsenceRule):
            rule.excluded = "nobody"
    trial.rules.store()


async def mute(trial, chance):
    """Each rule is muted as a whole, or for one host."""
    hosts = {name: chance.choice([None, chance.choice(trial.fleet.changing).name]) for name in trial.rules.names}
    hosts |= {"orders": None, "crashes": None, "unignored": None, "patterns": None}
    began_ms = now_ms()
    for name, host in hosts.items():
        trial.world.mute(name, 7_200, host and (host,))
    await _a_while(chance)
    await trial.is_powered.wait()
    for name, host in hosts.items():
        trial.world.mute(name, 0, host and (host,))
        trial.excuses.mutes[name] = host, began_ms, now_ms()


async def backfill(trial, chance):
    """Old logs are imported in several requests. They have the hosts of today, dead ones too, and some that are gone.

    Those of last month have errors, one of an unknown kind. Those of this morning have none, because a burst of the
    last day is reported.
    """
    hosts = [*trial.fleet.hosts.values(), Host("gone"), Host("forgotten")]
    hosts = [host for host in hosts if not host.erased_ms and not host.shipper.lag_ms]
    trial.fleet.store([trial.fleet.crash(trial.fleet.invent_crash(), 30 * DAY_MS)])
    for age_ms, statuses in chance.sample([(30 * DAY_MS, [500] * 6), (DAY_MS // 12, [200])], 2):
        first_ms = trial.fleet.clock_ms - age_ms
        for minute in sorted(range(3), reverse=chance.random() < 0.3):
            await sleep(chance.uniform(1, 15))
            await trial.is_powered.wait()
            dated_ms = first_ms + 60_000 * minute
            trial.fleet.store([host.message(dated_ms, status) for host in hosts for status in statuses])


async def erasure(trial, chance):
    """All messages of a customer are erased while it fires. Of a host that goes on failing, only the latest are."""
    customer = trial.fleet.add("customer", behaviour="failing")
    await sleep(chance.uniform(45, 55))
    customer.behaviour = "silent"
    await sleep(chance.uniform(0, 45))
    await trial.is_powered.wait()
    customer.buffered, customer.erased_ms = [], now_ms()
    trial.world.erase(*customer.ids, *trial.fleet.hosts["failing"].ids[-4:])


async def wrong_clock(trial, chance):
    """The clock of the first evaluator is wrong and then corrected. The others outvote it."""
    await _skewed(trial, HOSTS[:1], chance)


async def wrong_clocks(trial, chance):
    """All clocks are wrong and then corrected, also those of the senders."""
    trial.excuses.misleading += 1
    skew_ms = await _skewed(trial, HOSTS, chance)
    for host in trial.fleet.changing:
        host.is_set_back |= 0 < abs(skew_ms) < host.shipper.lag_ms


async def full_disk(trial, chance):
    trial.world.is_full = trial.excuses.is_full = True
    await _a_while(chance)
    trial.world.is_full = False


async def restore(trial, chance):
    """The log loses all matches since a backup. The operator repeats edits and erasures, and ends restored mutes."""
    world, fleet = trial.world, trial.fleet
    trial.excuses.misleading += 1
    backup, orders = world.backup(), fleet.orders.copy()
    await _a_while(chance)
    world.restore(backup)
    fleet.orders = orders
    for host in fleet.hosts.values():
        if host.erased_ms:
            world.erase(*host.ids)
    trial.rules.store()
    for name in world.rules():
        for group in (None, *world.groups(GroupMute, name)):
            world.mute(name, 0, group)


async def split(trial, chance):
    """The first evaluator is cut off from the senders, but not from the receivers."""
    trial.excuses.misleading += 1
    trial.excuses.is_split = True
    trial.world.split(HOSTS[0])
    await _a_while(chance)
    trial.world.split()


async def takeover(trial, chance):
    """One or two evaluators die in the middle of the round, and return at its end."""
    trial.excuses.slack_ms += TAKEOVER_MS
    after_s = chance.uniform(20, 70)
    await sleep(after_s)
    await _dead(trial, HOSTS[: chance.randint(1, 2)], sleep(95 - after_s))


async def outage(trial, chance):
    """All evaluators die with notifications that they could not send. The last host's log still takes messages."""
    trial.world.receivers.down |= dict.fromkeys(KINDS, 0)
    await sleep(chance.uniform(15, 25))
    await _dead(trial, HOSTS, _away(trial, KINDS, chance, share=0.75))


async def power_cut(trial, chance):
    """Everything is down. The shippers buffer, and each retries at its own time afterwards."""
    trial.excuses.may_repeat = trial.excuses.has_handover = True
    await sleep(chance.uniform(0, 20))
    began_ms = now_ms()
    trial.is_powered.clear()
    trial.world.power_off()
    for host in trial.fleet.senders:
        host.retry_ms = math.inf
    await sleep(chance.uniform(60, 80))
    trial.world.power_on()
    trial.is_powered.set()
    for host in trial.fleet.senders:
        host.retry_ms = now_ms() + chance.uniform(0, 45_000)
    trial.excuses.blind_ms = began_ms, now_ms() + RETRY_MS
    trial.excuses.slack_ms += now_ms() - began_ms + RETRY_MS + TAKEOVER_MS
    await sleep(RETRY_MS / 1_000)  # a backlog counts as lateness, so the last ends come that much later


async def upgrade(trial, chance):
    """The evaluators stop in order. Their successors find what 0.4.0 stores, and spell patterns differently."""
    world = trial.world
    trial.excuses.slack_ms += TAKEOVER_MS
    trial.excuses.has_handover = trial.excuses.is_upgraded = True
    trial.excuses.interrupted |= {("rate", "cdn"), ("rate", "router")}  # 0.4.0 has not learnt how late they are
    await sleep(chance.uniform(20, 90))
    for host in HOSTS:
        await world.stop(host)
    world.restore(downgraded(world.backup(), rules={"orders", "silence", "patterns", "errors", "rate"}))
    trial.earlier_release.close()
    for host in HOSTS:
        world.start(host)


async def _a_while(chance, share=1):
    await sleep(share * chance.uniform(85, 100))


async def _away(trial, names, chance, share=1):
    trial.excuses.delayed.update(names)
    trial.world.receivers.down |= dict.fromkeys(names, chance.choice([0, 20]))
    began_ms = now_ms()
    await _a_while(chance, share)
    for name in names:
        trial.away_ms[name] = began_ms, now_ms()
        trial.world.receivers.down.pop(name, None)


async def _skewed(trial, hosts, chance):
    skew_ms = chance.choice([3_600_000, -3_600_000, 2 * DAY_MS])
    trial.world.skew_ms |= dict.fromkeys(hosts, skew_ms)
    await _a_while(chance)
    trial.world.skew_ms |= dict.fromkeys(hosts, 0)
    return skew_ms


async def _dead(trial, hosts, meanwhile):
    trial.excuses.may_repeat = trial.excuses.has_handover = True
    for host in hosts:
        trial.world.kill(host)
    await meanwhile
    for host in reversed(hosts):
        trial.world.start(host)


# A round has at most one of these, because each stops hosts or replaces their logs.
DISRUPTIVE = (takeover, outage, power_cut, upgrade, restore, split)
OTHERS = (
    *(dead_receiver, slow_receiver, refusing_receiver, edit, mute, backfill, erasure),
    *(wrong_clock, wrong_clocks, full_disk),
)
