"""Three hosts with the rules of `setup` tell when they are unwell, and only then. Numbered lines flow meanwhile."""

import json
import os
import time
from contextlib import ExitStack

import pytest

from tests.systemd.debian import BareDebian, wait_for
from tests.systemd.growing import Story

CONFIG = "/etc/threefold/config.toml"
DATA = "/var/lib/threefold"
RESTART = "threefold setup --restart --yes"
FILL_UP = f"systemd-run --unit=filler sh -c 'while :; do cat /dev/zero >> {DATA}/filler 2> /dev/null; sleep 1; done'"
CUT_S = 180
NOTIFY_S = 300
ENDED = ["firing", "resolved"]


def told(story, rule):
    """The occasions that have arrived for each group of a rule."""
    lines = story.sender.run("cat /srv/notifications").splitlines()
    sent = {body["id"]: body for body in map(json.loads, lines) if body["rule"] == rule and body["group"]}
    occasions = {}
    for body in sent.values():
        occasions.setdefault(*body["group"].values(), []).append(body["occasion"])
    occasions.pop("the number of hosts", None)  # On a busy machine, there are only two for minutes.
    return occasions


@pytest.mark.timeout(2_400)  # Each fault must last for minutes, and so must its end.
def test_each_fault_is_one_notification_with_its_end_and_a_restart_is_none():
    with ExitStack() as stack:
        story = Story(BareDebian, f"well{os.getpid()}", stack)
        stack.callback(lambda: print(story.sender.run("cat /srv/notifications", code=None)))  # noqa: T201
        first, second, third = story.hosts
        expected = {}

        def expect(news):
            expected.update(news)
            wait_for(lambda: all(told(story, "health").get(key) == news[key] for key in news), str(news), NOTIFY_S)
            assert expected == told(story, "health")

        third.run(f"mkdir {DATA}; mount --types=tmpfs --options=size=600m,mode=700 tmpfs {DATA}")
        story.grow()
        for host in story.hosts:
            host.run(RESTART)
        expect({f"the new host {host.port.address}:5000": ["firing"] for host in (second, third)})

        masks = "[topics] mask_fields and mask_patterns"
        disk = f"the disk of {third.port.address}:5002"
        second.run(f"sed -i 's/^.storage.$/&\\nmask_keys = [\"pin\"]/' {CONFIG}; {RESTART}")
        third.run(f"fallocate --length 400M {DATA}/filler")
        expect({masks: ["firing"], disk: ["firing"]})

        node = f"the logging node {third.port.address}:5002"
        second.run(f"sed -i /^mask_keys/d {CONFIG}; {RESTART}")
        third.run(FILL_UP)
        expect({masks: ENDED, node: ["firing"]})

        third.run(f"systemctl stop filler; rm {DATA}/filler")
        expect({disk: ENDED, node: ENDED})
        assert {} == told(story, "hosts")

        first.port.cut_off()
        time.sleep(CUT_S)
        first.port.reconnect()
        wait_for(lambda: told(story, "hosts").get(f"{first.port.address}:5000") == ENDED, "the cut's end", NOTIFY_S)
        assert expected == told(story, "health")
        story.check_lines()
