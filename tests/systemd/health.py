"""Three hosts with the rules of `setup` tell when they are unwell, and only then. Numbered lines flow meanwhile."""

import json
import os
import time
from contextlib import ExitStack, contextmanager

import pytest

from scripts.installer.host.default_alert_rules import CLUSTER_RULES, RULES
from tests.support.versions import PREVIOUS, checkout_of
from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.growing import Story

CONFIG = "/etc/threefold/config.toml"
DATA = "/var/lib/threefold"
AS_ADMIN = "export FACADE_TOKEN=$(cat /etc/threefold/admin-token)"
RESTART = "threefold setup --restart --yes"
FILL_UP = f"systemd-run --unit=filler sh -c 'while :; do cat /dev/zero >> {DATA}/filler 2> /dev/null; sleep 1; done'"
CUT_S = 180
QUIET_S = 200  # A false firing of any rule would come within this time.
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
        """The occasions that have arrived, by rule and group. A request that is repeated keeps its id."""
        lines = self._receiver.run("cat /srv/notifications").splitlines()
        sent = {body["id"]: body for body in map(json.loads, lines)}
        told = {}
        for body in sent.values():
            if body["occasion"] != "test" and body["rule"] != "digest":
                group = next(iter(body["group"].values()), "")
                told.setdefault((body["rule"], group), []).append(body["occasion"])
        told.pop(("health", "the number of hosts"), None)  # On a busy machine, there are only two for minutes.
        return told


@contextmanager
def watched_story(kind, name):
    """Boot the machines. At the end, check the numbered lines, and that only the expected notifications have come."""
    with ExitStack() as stack:
        story = Story(kind, f"{name}{os.getpid()}", stack)
        stack.callback(lambda: print(story.sender.run("cat /srv/notifications", code=None)))  # noqa: T201
        inbox = Inbox(story.sender)
        yield story, inbox
        story.check_lines()
        inbox.check()


def put_rule(host, name, arguments):
    host.run(f"{AS_ADMIN}; threefold alerts add {name} {arguments} --notify ops")


def miss_a_backup(host, inbox):
    """The rule waits for a minute here, instead of 26 hours."""
    put_rule(host, "log-backup", RULES["log-backup"].replace("26h", "1m"))
    inbox.expect("log-backup", {host.name: FIRING})

    host.run("systemctl start threefold-backup")
    inbox.expect("log-backup", {host.name: ENDED})
    put_rule(host, "log-backup", RULES["log-backup"])


def have_faults_of_settings_disk_and_backup(story, inbox):
    """The faults overlap, and `health` waits for only 40 s. That saves ten minutes."""
    first, second, third = story.hosts
    masks = "[topics] mask_fields and mask_patterns"
    disk = f"the disk of {third.port.address}:5002"
    node = f"the logging node {third.port.address}:5002"
    first.run("threefold setup --yes --backup /backups")
    put_rule(first, "health", "--status 40s")

    second.run(f"sed -i 's/^.storage.$/&\\nmask_keys = [\"pin\"]/' {CONFIG}; {RESTART}")
    third.run(f"fallocate --length 400M {DATA}/filler")
    miss_a_backup(first, inbox)
    inbox.expect("health", {masks: FIRING, disk: FIRING})

    second.run(f"sed -i /^mask_keys/d {CONFIG}; {RESTART}")
    third.run(FILL_UP)
    inbox.expect("health", {masks: ENDED, node: FIRING})

    third.run(f"systemctl stop filler; rm {DATA}/filler")
    inbox.expect("health", {disk: ENDED, node: ENDED})
    put_rule(first, "health", CLUSTER_RULES["health"])


def cut_off_the_evaluator(story, inbox):
    """Its collector is silent for longer than `collectors` allows, but only `hosts` reports it."""
    first = story.hosts[0]
    first.port.cut_off()
    time.sleep(CUT_S)
    first.port.reconnect()
    inbox.expect("hosts", {f"{first.port.address}:5000": ENDED})


@pytest.mark.timeout(3_000)  # Each fault must last for minutes, and so must its end.
def test_each_fault_is_one_notification_with_its_end_and_a_restart_is_none():
    with watched_story(BareDebian, "well") as (story, inbox):
        story.hosts[-1].run(f"mkdir {DATA}; mount --types=tmpfs --options=size=600m,mode=700 tmpfs {DATA}")
        story.grow()
        inbox.expect("health", {f"the new host {host.port.address}:5000": FIRING for host in story.hosts[1:]})

        for host in story.hosts:
            host.run(RESTART)
        have_faults_of_settings_disk_and_backup(story, inbox)
        cut_off_the_evaluator(story, inbox)


@pytest.mark.timeout(1_500)
def test_an_upgrade_is_no_notification_and_leaves_no_rule_to_update(tmp_path):
    release = checkout_of(PREVIOUS, tmp_path)

    class OldDebian(BareDebian):
        """A container with the whole of the previous release, even if it only collects."""

        def install(self, **_options):
            super().install(checkout=release)

    with watched_story(OldDebian, "old") as (story, inbox):
        first = story.hosts[0]
        story.grow()
        inbox.expect("health", {f"the new host {host.port.address}:5000": FIRING for host in story.hosts[1:]})
        first.run("threefold setup --yes --backup /backups")
        for host in story.hosts:
            host.run("systemctl stop threefold")
            BareDebian.install(host)
            host.run(RESTART)

        assert "sudo threefold alerts " not in first.run("threefold setup --yes")
        time.sleep(QUIET_S)
