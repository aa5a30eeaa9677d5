"""Real units fail or are stopped, under the rules of `setup`. The tests continue one story, in this order."""

import json
import shutil
from pathlib import Path

import pytest

from tests.systemd.debian import Debian, wait_for
from tests.systemd.scenarios import HOOK, notifications, records, threefold

UNITS = {
    "receiver": "ExecStart=python3 /srv/receiver.py 127.0.0.1\n[Install]\nWantedBy=multi-user.target",
    "killed": "ExecStart=sleep infinity",
    # With cgroup v1, MemoryMax has no effect in a container. The hog then ends because LimitAS fails an allocation.
    "hog": "ExecStart=tail /dev/zero\nMemoryMax=32M\nMemorySwapMax=0\nLimitAS=128M",
    "job": "Type=oneshot\nExecStart=false",
    "loop@": "ExecStart=/srv/missing\nRestart=always\nRestartSec=3",
    "exits-143": """ExecStart=bash -c 'trap "sleep 3; exit 143" TERM; sleep infinity & wait'""",
    "stubborn": """ExecStart=bash -c 'trap "" TERM; sleep infinity'\nTimeoutStopSec=4""",
}
CRASHED = ["hog", "job", "killed", "loop@1"]


@pytest.fixture(scope="module")
def host():
    debian = Debian("test-crashes")
    debian.remove()
    try:
        debian.boot()
        debian.install()
        shutil.copy(Path(__file__).with_name("receiver.py"), debian.root / "srv")
        for name, text in UNITS.items():
            (debian.root / f"etc/systemd/system/{name}.service").write_text(f"[Service]\n{text}\n")
        debian.run("systemctl enable --now receiver; systemctl start killed exits-143 stubborn")
        debian.run(f"echo {HOOK} | threefold setup --yes --notify webhook; : > /srv/notifications")
        yield debian
    finally:
        debian.remove()


def assert_reported_once(host, units):
    """Wait for a notification of each unit. No rule may have sent any other."""
    wait_for(lambda: all(f"{unit}.service" in notifications(host, "failed-units") for unit in units), "the failures")
    bodies = host.run("cat /srv/notifications").splitlines()
    named = [[unit for unit in units if f"{unit}.service" in body] for body in bodies]
    assert [[unit] for unit in sorted(units)] == sorted(named), "\n".join(bodies)


def test_the_rules_of_a_healthy_machine_have_no_warning(host):
    for rule in ("failed-units", "new-errors"):
        shown = json.loads(threefold(host, f"alerts show {rule} -o json"))
        assert not shown.get("warning"), shown
        assert shown["new"]


def test_each_crash_is_one_notification(host):
    host.run("systemctl kill --signal=KILL killed; systemctl start --no-block hog job loop@1")

    wait_for(lambda: len(records(host, 'systemd.failed_unit="loop@1.service" result=*')) > 5, "the crash loop")
    assert_reported_once(host, CRASHED)


def test_a_stop_and_a_reboot_send_none(host):
    host.run("systemctl stop nginx exits-143 stubborn; systemctl start nginx exits-143 stubborn; sleep 1")
    host.shut_down()
    host.boot()
    wait_for(lambda: "one copy" in threefold(host, "status", code=None), "the host")
    wait_for(lambda: len(records(host, "stop_requested=true")) >= 4, "the two untidy stops of each unit")

    host.run("systemd-run --unit=last false")  # Its notification follows any that the stops have caused.

    assert_reported_once(host, [*CRASHED, "last"])
