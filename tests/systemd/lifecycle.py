"""A restart, a refill and a removal under a real systemd. The tests continue one story, so they run in this order."""

import json
import re
import shutil
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.systemd.debian import Debian, wait_for
from tests.systemd.network import Port
from tests.systemd.scenarios import HOOK, RECEIVER, notifications, records, threefold

SETUP = f"echo {HOOK} | threefold setup --yes --notify webhook --backup /backups '/srv/log/*.log'"
JOIN = "threefold setup --join --yes --backup /backups '/srv/log/*.log'"
RESTORE = """
    systemctl stop threefold
    runuser -u threefold -- threefold restore /backups/threefold --replace --data /var/lib/threefold
"""
ROTATION = """
rotate 20
compress
/srv/log/renamed.log {
    create
    delaycompress
}
/srv/log/copied.log {
    copytruncate
}
"""
SOURCES = ("renamed", "copied", "journal")


@contextmanager
def machine(number):
    debian = Debian(f"test-life-{number}")
    debian.remove()
    try:
        debian.boot(port=Port("test-life", number))
        debian.install()
        (debian.root / "srv/rotation").write_text(ROTATION)
        shutil.copy(Path(__file__).with_name("receiver.py"), debian.root / "srv")
        debian.run(f"mkdir /srv/log; touch /srv/notifications; {RECEIVER}")
        yield debian
    finally:
        debian.remove()


@pytest.fixture(scope="module")
def host():
    with machine(1) as debian:
        debian.run(SETUP)
        yield debian


@pytest.fixture(scope="module")
def second(host):
    with machine(2) as debian:
        join(debian, host)
        yield debian


def join(debian, inviter):
    code = inviter.run("threefold invite host --yes 2>/dev/null")
    debian.run(f"echo {code} | {JOIN}")


def write(host, first, last):
    for source in SOURCES:
        target = "| systemd-cat" if source == "journal" else f">> /srv/log/{source}.log"
        host.run(f'seq --format "$(date +%FT%T.%NZ) numbered {source}-%g" {first} {last} {target}')


def assert_stored_once(host, last):
    def stored():
        return Counter(record["msg"].split()[-1] for record in records(host, "numbered"))

    expected = Counter(f"{source}-{number}" for source in SOURCES for number in range(1, last + 1))
    wait_for(lambda: stored() >= expected, "all numbered lines", 60)
    assert not stored() - expected


def assert_retired(host, name):
    for rule in ("collectors", "log-backup"):
        retirements = json.loads(threefold(host, f"alerts show {rule} -o json"))["retired_groups"]
        assert {"@host": name} in [retirement["group"] for retirement in retirements]


def test_a_restart_renews_both_services_and_the_backup_of_0_7_0(host):
    show_processes = "systemctl show --property=MainPID --value threefold threefold-collect"
    before = host.run(show_processes).split()
    host.run("sed -i '/save-positions/d; s/ --field host=%H//' /etc/systemd/system/threefold-backup.service")
    write(host, 1, 200)

    host.run("threefold setup --restart --yes")

    assert "one copy" in threefold(host, "status")
    assert set(before).isdisjoint(host.run(show_processes).split())
    assert_stored_once(host, 200)
    host.run("systemctl start threefold-backup")
    assert 2 == len(records(host, "@service=threefold-backup host=test-life-1"))


def test_a_refill_brings_back_each_rotated_line_once_although_it_is_killed(host):
    for first in (201, 401, 601):
        write(host, first, first + 199)
        host.run("logrotate --force /srv/rotation")
    write(host, 801, 1_000)
    assert_stored_once(host, 1_000)
    assert "was not restored" in host.run("threefold setup --refill --yes", code=1)
    assert "setup --refill" in host.run(RESTORE)

    for step in ("wait until the host", "start threefold-collect", "send again"):
        host.run(f"exec 3< <(exec threefold setup --refill --yes); grep --quiet '] {step}' <&3; kill -KILL $!")
    # The last kill may have left a `collect --refill` running.
    host.run("while grep --quiet --null-data --line-regexp -- --refill /proc/[0-9]*/cmdline; do sleep 0.1; done")
    host.run("threefold setup --refill --yes")
    assert "nothing to do" in host.run("threefold collect --refill --state /var/lib/threefold-collect")

    assert_stored_once(host, 1_000)


def test_a_setup_after_a_removal_continues_with_the_same_log(host):
    output = host.run("threefold setup --remove --yes")

    named = re.findall(r"(?m)^  (/\S+)", output)
    left = host.run("find /etc /usr /var /opt /backups -name '*threefold*' -prune -print").split()
    assert {*named, "/var/lib/threefold-collect"} == set(left)  # That is systemd's link to the positions.
    assert "" == host.run("systemctl list-units --all --no-legend 'threefold*'")

    write(host, 1_001, 1_200)
    assert "another host" not in host.run(SETUP)
    assert_stored_once(host, 1_200)


def test_a_dead_host_is_reported_although_its_collector_lives_on(host, second):
    assert "the rule host" not in host.run("FACADE_TOKEN=$(cat /etc/threefold/admin-token) threefold status", code=3)
    host.run("systemctl stop threefold")
    write(host, 1_201, 1_300)

    wait_for(lambda: "10.0.0.1:5000" in notifications(second, "hosts"), "the notification")

    assert_stored_once(second, 1_300)
    host.run("threefold setup --restart --yes")


def test_each_host_of_a_restored_cluster_refills_its_own_lines(host, second):
    for debian in (second, host):
        debian.run("systemctl start threefold-backup")
    write(host, 1_301, 1_400)
    write(second, 1_401, 1_500)
    assert_stored_once(host, 1_500)
    second.run("systemctl stop threefold-collect threefold; threefold cluster wipe -y --data /var/lib/threefold")
    host.run(RESTORE)

    command = host.run("threefold setup --refill --yes").rpartition("sudo ")[2]
    second.run(f"{command} --yes")

    assert_stored_once(second, 1_500)


def test_a_removed_host_is_no_longer_watched_and_can_join_again(host, second):
    host.run("threefold setup --remove --yes")

    wait_for(lambda: "one copy" in threefold(second, "status", code=None), "the smaller cluster")
    assert_retired(second, host.name)

    write(host, 1_501, 1_600)
    join(host, second)
    assert_stored_once(host, 1_600)


def test_a_replaced_host_is_no_longer_watched(host, second):
    second.shut_down()

    host.run("threefold invite host --yes --replace 10.0.0.2")

    assert_retired(host, second.name)
