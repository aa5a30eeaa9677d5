"""Rules and waiting notifications of the previous release, through a rolling upgrade of three hosts."""

import itertools
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, closing, suppress

import pytest

from common import ids
from tests.chaos.alerts import DATED, NUMBERS, Site
from tests.support.alert_pagers import Alertmanager, PagerDuty, Webhook
from tests.support.history import repeating
from tests.support.receiver import Receiver
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("git")

KINDS = {"hook": "webhook", "manager": "alertmanager", "spare": "webhook", "pager": "pagerduty"}
AWAY = ("spare", "pager")  # these are down during the upgrade
LATE_MS = 300_000
RATE = "request | stats count() as n, count() if (status>=500) as bad by host | math bad / n as rate | where rate>0.5"
RULES = {
    "orders": {"query": "declined", "by": "order", "cooldown": "4s"},
    "silence": {"query": "alive", "by": "host", "absent": "15s"},
    "errors": {"query": "request status>=500", "by": "host", "above": 2, "window": "20s", "every": "5s"},
    "rate": {"query": RATE, "window": "20s", "every": "5s"},
    "muted": {"query": "crashed", "by": "host", "above": 2, "window": "2s"},
    "plain": {"query": "request status>=500", "by": "host", "above": 2, "window": "20s"},
    "lasting": {"query": "request status>=500", "by": "host", "above": 2, "window": "10s", "for": "5s"},
    "blips": {"query": "blip", "by": "host", "above": 2, "window": "20s", "for": "10s"},
    "kinds": {"query": "Traceback", "new": "30d"},
    "digest": {"query": "unused", "changes": "08:00"},
}
FOR_WEBHOOKS = ("orders", "kinds", "digest")
TRACE = 'Traceback (most recent call last):\n  File "/app/shop.py", line 3, in {}\n    run()\nValueError: refused'
WINDOWED = ("errors", "rate", "plain", "lasting")
# The only page of each group, and whether its alert is open at the end
IS_OPEN = {
    **{("silence", host): True for host in ("dead", "dying")},
    **{(rule, host): True for rule in WINDOWED for host in ("failing", "late", "second")},
    **{(rule, "recovering"): False for rule in WINDOWED},
    ("silence", "returning"): False,
    ("muted", "job"): False,
}


class Senders:
    """Hosts that are `alive` or `failing`, and a shop. Each `write` posts two seconds' worth of their logs."""

    def __init__(self, site):
        self.alive, self.failing, self.orders = {"healthy", "late"}, {"failing", "late", "recovering"}, Counter()
        self._site, self._keys = site, itertools.count()

    def write(self):
        order = str(self.orders.total() // 3)
        self.post(
            *({"msg": "alive", "host": host} for host in [*self.alive]),
            *({"msg": "request", "host": host, "status": 500} for host in [*self.failing] * 3),
            {"msg": "declined", "order": order},
        )
        self.orders[order] += 1

    def post(self, *records):
        """The keys make a retry at another host harmless."""
        for record in records:
            age_ms = LATE_MS if record.get("host") == "late" else 0
            record.update(key=str(next(self._keys)), time=ids.text_of_ms(ids.now_ms() - age_ms))
        self._site.call("POST", DATED, records)


@pytest.fixture
def receivers():
    with ExitStack() as stack:
        yield {name: stack.enter_context(Receiver()) for name in KINDS}


@pytest.fixture
def site(tmp_path, receivers):
    """Three hosts of the previous release, with the rules."""
    with closing(Site(tmp_path)) as hosts:
        (tmp_path / "key").write_text("0" * 32)
        with hosts.config.open("a") as config:
            for name, kind in KINDS.items():
                config.write(f'[notify.{name}]\nkind = "{kind}"\nurl = "{receivers[name].url}"\ntoken_file = "key"\n')
        hosts.start(*NUMBERS, checkout=checkout_of(PREVIOUS, tmp_path))
        for name, rule in RULES.items():
            hosts.call(
                "PUT", f"/v1/alerts/{name}", rule | {"notify": ["hook", "spare"] if name in FOR_WEBHOOKS else [*KINDS]}
            )
        hosts.call("POST", "/v1/alerts/muted/mute", {"for": "1h"})
        yield hosts


def test_a_rolling_upgrade_repeats_nothing_loses_nothing_and_ends_nothing_falsely(site, receivers):
    """Alerts that the previous release has opened stay open, or end with their incidents. What waited arrives once."""
    senders, hook = Senders(site), receivers["hook"]

    def has_told(name, *groups):
        return set(groups) <= pages(name, receivers[name]).keys()

    def upgrade(number):
        site.running.pop(number).stop()
        site.start(number)

    def differences():
        """By destination and group, whether each alert is open, where that is not as expected."""
        found = {}
        for name, receiver in receivers.items():
            paged = pages(name, receiver)
            for group in paged.keys() | IS_OPEN.keys():
                if (are_open := [alert.is_open(ids.now_ms()) for alert in paged[group]]) != [IS_OPEN.get(group)]:
                    found[name, *group] = are_open
        return found

    senders.post(*({"msg": "alive", "host": host} for host in ("dead", "returning")))
    senders.post(*({"msg": "crashed", "host": "job"} for _ in range(5)))
    senders.post({"msg": TRACE.format("pay")})
    senders.alive.add("dying")
    with repeating(senders.write, pause_s=2.0):
        eventually(lambda: has_told("pager", ("silence", "dead"), ("silence", "returning"), ("rate", "late")))
        eventually(lambda: has_told("pager", ("lasting", "recovering"), ("plain", "recovering")), timeout_s=60)
        eventually(lambda: "resolved" in [sent["occasion"] for sent in site.call("GET", "/v1/alerts/muted")["history"]])
        eventually(lambda: not site.call("GET", "/v1/alerts/silence")["pending"])
        for name in AWAY:
            receivers[name].status = 503
        senders.alive.remove("dying")
        senders.failing ^= {"recovering", "second"}
        eventually(lambda: has_told("hook", ("errors", "second")))
        senders.post(*({"msg": "blip", "host": "job"} for _ in range(5)))

        upgrade(2)
        upgrade(1)  # the evaluator, which hands over to another host and then takes over again
        for name in AWAY:
            receivers[name].status = 200
        senders.alive.add("returning")
        # The previous release repeats a notification if it is stopped while it hands the evaluation over.
        site.running[1].wait_for("this node evaluates")
        upgrade(3)
        senders.post({"msg": TRACE.format("pay")}, {"msg": TRACE.format("refund")})
        assert not has_told("hook", ("muted", "job"))
        site.call("POST", "/v1/alerts/muted/mute", {"for": "0s"})

        with suppress(AssertionError):
            eventually(lambda: not differences(), timeout_s=120)
        assert {} == differences()

        # A webhook keeps its repeats. The known error stays quiet, and the one with the same text elsewhere is new.
        repeats = len(sent_by(hook, "plain", host="failing"))
        eventually(lambda: len(sent_by(hook, "plain", host="failing")) > repeats, timeout_s=60)
        eventually(lambda: len(sent_by(hook, "kinds")) > 1)
        assert ["shop.py:pay", "shop.py:refund"] == [sent["values"].get("frame") for sent in sent_by(hook, "kinds")]
        assert [] == sent_by(hook, "digest")

    for name in ("hook", "spare"):
        eventually(lambda name=name: not senders.orders - counted(receivers[name]), timeout_s=60)
        assert senders.orders == counted(receivers[name])
        assert [] == replayed(name, receivers[name]).repeats


def sent_by(webhook, rule, **group):
    return [sent for sent in webhook.notifications if (sent["rule"], sent["group"]) == (rule, group)]


def replayed(name, receiver):
    """A model of the destination's service that has got the accepted requests."""
    pager = {"webhook": Webhook(), "pagerduty": PagerDuty(), "alertmanager": Alertmanager(group_wait_ms=1_000)}[
        KINDS[name]
    ]
    epoch_ms = ids.now_ms() - 1_000 * time.monotonic()
    for request in receiver.requests[:]:
        if request.status == 200:
            pager.receive(request.body, epoch_ms + 1_000 * request.arrived_s)
    return pager


def pages(name, receiver):
    """The alerts that have paged, by rule and host."""
    groups = defaultdict(list)
    for alert in replayed(name, receiver).alerts:
        if alert.has_paged and alert.rule not in FOR_WEBHOOKS:
            groups[alert.rule, alert.labels.get("host")].append(alert)
    return groups


def counted(receiver):
    """The matches of each order that a webhook was told, with repeats."""
    orders = Counter()
    for sent in receiver.notifications:
        if sent["rule"] == "orders":
            orders[sent["group"]["order"]] += sent["count"]
    return orders
