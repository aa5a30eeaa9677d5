"""Three hosts with the rules of `setup` tell when they are unwell, and only then. Numbered lines flow meanwhile."""

import json
import os
import time
from contextlib import ExitStack

import pytest

from scripts.installer.host.default_alert_rules import CLUSTER_RULES
from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.growing import Story

CONFIG = "/etc/threefold/config.toml"
DATA = "/var/lib/threefold"
AS_ADMIN = "export FACADE_TOKEN=$(cat /etc/threefold/admin-token)"
RESTART = "threefold setup --restart --yes"
FILL_UP = f"systemd-run --unit=filler sh -c 'while :; do cat /dev/zero >> {DATA}/filler 2> /dev/null; sleep 1; done'"
CUT_S = 180
NOTIFY_S = 600  # After a cut, the end of `hosts` waits for as long as its lines were late.
FIRING = ["firing"]
ENDED = ["firing", "resolved"]


class Inbox:
    """What the webhook has got from all rules. Anything that no step has expected fails the test."""

    def __init__(self, receiver):
        self._receiver = receiver
        self._expected = {}

    def expect(self, rule, news):
        """Wait until some groups of a rule have had these occasions."""
        news = {(rule, group): occasions for group, occasions in news.items()}
        self._expected |= news

        def have_arrived():
            told = self._told()
            return all(len(told.get(key, ())) >= len(occasions) for key, occasions in news.items())

        wait_for(have_arrived, str(news), NOTIFY_S)

    def check(self):
        assert self._expected == self._told()

    def _told(self):
        """The occasions that have arrived, by rule and group. Test notifications and digests have no group."""
        lines = self._receiver.run("cat /srv/notifications").splitlines()
        sent = {body["id"]: body for body in map(json.loads, lines) if body["group"]}
        told = {}
        for body in sent.values():
            occasions = told.setdefault((body["rule"], next(iter(body["group"].values()))), [])
            is_repeated_end = occasions == ENDED and body["occasion"] == "resolved"  # by the other side of a split
            if not is_repeated_end:
                occasions.append(body["occasion"])
        told.pop(("health", "the number of hosts"), None)  # On a busy machine, there are only two for minutes.
        return told


def restart_all(story, _inbox):
    for host in story.hosts:
        host.run(RESTART)


def let_masks_differ_and_a_disk_fill(story, inbox):
    _first, second, third = story.hosts
    masks = "[topics] mask_fields and mask_patterns"
    disk = f"the disk of {third.port.address}:5002"
    node = f"the logging node {third.port.address}:5002"

    second.run(f"sed -i 's/^.storage.$/&\\nmask_keys = [\"pin\"]/' {CONFIG}; {RESTART}")
    third.run(f"fallocate --length 400M {DATA}/filler")
    inbox.expect("health", {masks: FIRING, disk: FIRING})
    inbox.check()

    second.run(f"sed -i /^mask_keys/d {CONFIG}; {RESTART}")
    third.run(FILL_UP)
    inbox.expect("health", {masks: ENDED, node: FIRING})

    third.run(f"systemctl stop filler; rm {DATA}/filler")
    inbox.expect("health", {disk: ENDED, node: ENDED})


def miss_a_backup(story, inbox):
    """The rule waits for a minute here, instead of 26 hours."""
    host = story.hosts[1]
    add_rule = f"{AS_ADMIN}; threefold alerts add host-backups {CLUSTER_RULES['host-backups']} --notify ops"
    host.run("threefold setup --yes --backup /backups")
    host.run(add_rule.replace("26h", "1m"))
    inbox.expect("host-backups", {host.name: FIRING})

    host.run("systemctl start threefold-backup")
    inbox.expect("host-backups", {host.name: ENDED})
    host.run(add_rule)


def cut_off_the_evaluator(story, inbox):
    """Its collector's lines are really missing for three minutes, so `collectors` reports its machine too."""
    first = story.hosts[0]
    first.port.cut_off()
    time.sleep(CUT_S)
    inbox.expect("collectors", {first.name: FIRING})

    first.port.reconnect()
    inbox.expect("collectors", {first.name: ENDED})
    inbox.expect("hosts", {f"{first.port.address}:5000": ENDED})


@pytest.mark.timeout(3_000)  # Each fault must last for minutes, and so must its end.
def test_each_fault_is_one_notification_with_its_end_and_a_restart_is_none():
    with ExitStack() as stack:
        story = Story(BareDebian, f"well{os.getpid()}", stack)
        stack.callback(lambda: print(story.sender.run("cat /srv/notifications", code=None)))  # noqa: T201
        inbox = Inbox(story.sender)
        story.hosts[-1].run(f"mkdir {DATA}; mount --types=tmpfs --options=size=600m,mode=700 tmpfs {DATA}")
        story.grow()
        inbox.expect("health", {f"the new host {host.port.address}:5000": FIRING for host in story.hosts[1:]})

        for step in (restart_all, let_masks_differ_and_a_disk_fill, miss_a_backup, cut_off_the_evaluator):
            step(story, inbox)
            inbox.check()
        story.check_lines()
