"""The faults of a run. Each is a context manager, and heals what it has broken."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

from common.errors import DeliveryError, FailureScope
from common.protocol.alert_rules import GroupMute
from tests.simulation.alerts.fleet import CHANGING, FLAKY, RULES
from tests.support.alert_world import HOSTS, now_ms


@contextmanager
def dead_receiver(fleet, chance):
    fleet.world.receivers.down["ops"] = chance.choice([0, 20])
    yield
    fleet.world.receivers.down.clear()


@contextmanager
def slow_receiver(fleet, chance):
    with patch.object(fleet.world.receivers, "delay_s", chance.uniform(1, 9)):
        yield


@contextmanager
def refusing_receiver(fleet, chance):
    """It refuses every request that mentions one host, and others now and then."""
    group, scope = (chance.choice(CHANGING),), chance.choice([FailureScope.MESSAGE, FailureScope.UNKNOWN])

    def refusal(notification):
        if notification.group == group:
            return DeliveryError("it refuses this group", scope=scope)
        return DeliveryError("it is overloaded") if chance.random() < 0.2 else None

    with patch.object(fleet.world.receivers, "refusal", refusal):
        yield


@contextmanager
def edit(fleet, chance):
    """The queries leave out a host, and then cover it again, except for that of `silence`."""
    fleet.excluded = {name: chance.choice(CHANGING) for name in RULES} | {chance.choice(["errors", "rate"]): "failing"}
    fleet.store_rules()
    yield
    fleet.excluded = dict.fromkeys(RULES, "nobody") | {"silence": fleet.excluded["silence"]}
    fleet.store_rules()


@contextmanager
def mute(fleet, chance):
    muted = {name: chance.choice([None, (chance.choice(CHANGING),)]) for name in RULES}
    muted |= {"orders": None, "silence": chance.choice([None, (FLAKY,)])}
    received, began_ms = fleet.world.receivers.received["ops"], now_ms()
    earlier = len(received)
    for name, group in muted.items():
        fleet.world.mute(name, 7_200, group)
    yield
    for sent in (content.notification for content in received[earlier:]):
        if sent.occasion.is_firing and sent.made_ms > began_ms + 2_000 and muted[sent.rule] in (None, sent.group):
            fleet.sent_while_muted.append(sent)
    for name, group in muted.items():
        fleet.world.mute(name, 0, group)


@contextmanager
def wrong_clock(fleet, chance, hosts=HOSTS[:1]):
    """The clock of the first evaluator is wrong and then corrected."""
    skew_ms = chance.choice([3_600_000, -3_600_000, 172_800_000])
    fleet.world.skew_ms |= dict.fromkeys(hosts, skew_ms)
    yield
    fleet.world.skew_ms |= dict.fromkeys(hosts, 0)


def wrong_clocks(fleet, chance):
    return wrong_clock(fleet, chance, HOSTS)


@contextmanager
def full_disk(fleet, _chance):
    fleet.world.is_full = True
    yield
    fleet.world.is_full = False


@contextmanager
def restore(fleet, _chance):
    """The log loses all matches since a backup. The operator then repeats the edits, and ends the restored mutes."""
    backup, orders = fleet.world.backup(), fleet.orders.copy()
    yield
    fleet.world.restore(backup)
    fleet.orders = orders
    fleet.store_rules()
    for name in fleet.world.rules():
        for group in (None, *fleet.world.groups(GroupMute, name)):
            fleet.world.mute(name, 0, group)


@contextmanager
def takeover(fleet, chance):
    """One or two evaluators die in the middle of the round, and return at its end."""
    with _dead(fleet.world, HOSTS[: chance.randint(1, 2)], after_s=chance.uniform(20, 70)):
        yield


@contextmanager
def outage(fleet, chance):
    """All evaluators die with notifications that they could not send. The last host's log still takes messages."""
    with dead_receiver(fleet, chance), _dead(fleet.world, HOSTS, after_s=chance.uniform(15, 25)):
        yield


@contextmanager
def _dead(world, hosts, after_s):
    def kill():
        for host in sorted(world.services.keys() & hosts):
            world.kill(host)

    asyncio.get_running_loop().call_later(after_s, kill)
    yield
    for host in reversed(hosts):
        if host not in world.services:
            world.start(host)


@contextmanager
def split(fleet, _chance):
    fleet.world.split(HOSTS[0])
    yield
    fleet.world.split()


FAULTS = (
    *(dead_receiver, slow_receiver, refusing_receiver, edit, mute, wrong_clock, wrong_clocks),
    *(full_disk, restore, takeover, outage, split),
)
MISLEADING = {wrong_clocks, restore, split}  # an evaluator sees a wrong time or a part of the log
HIDING = {edit, mute, refusing_receiver, *MISLEADING}  # the start of an episode that has ended need not arrive
FORGETTING = {takeover, outage, restore, split}  # an evaluator lacks some of what another one has sent
