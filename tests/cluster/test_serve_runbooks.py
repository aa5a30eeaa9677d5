"""Runs the runbooks for `threefold serve` as the pages show them, from a wheel, on hosts in network namespaces."""

import contextlib
import json
import os
import re
import shutil
import sys
import time
from pathlib import Path

import pytest

from common import ids
from nodes.storage.recovery.database_inspection import manifest_of
from tests.support.cluster.installed import (
    threefold,  # noqa: F401 (fixtures)
    wheel,  # noqa: F401 (fixtures)
)
from tests.support.cluster.runbook_site import site  # noqa: F401 (fixtures)
from tests.support.disks import fill, small_disk
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.manual import blocks
from tests.support.processes import run_command
from tests.support.served import LONGEST_S, status_of, wait_until_in_sync
from tests.support.versions import checkout_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("ip", "nft", "root", "mount", "sqlite3")

DATA = "--data disk"  # in the home folder of a host, for the /var/lib/threefold of the pages
SETTINGS = '[storage]\nengine = "embedded"\n'


def steps(page, heading, folder="operate"):
    """The shell blocks of a section, with folders in the home folder of a host."""
    found = blocks(f"docs/{folder}/{page}.md", heading, "sh")
    return [block.replace("/var/lib/threefold", "disk").replace("/backups/", "backups/").strip() for block in found]


def follow(hosts, number, *scripts):
    """The output of scripts, in which every command must succeed."""
    return hosts.run(number, "\n".join(["set -e", *scripts]))


def serve(hosts, number, more=""):
    """Start a host of three with the documented command."""
    line = steps("operation", "# Start, stop and restart a host")[0]
    return hosts.start(number, f"{line} --host 10.0.0.{number} --peers 10.0.0.1,10.0.0.2,10.0.0.3 {more}")


def configure(hosts, more=""):
    """Write the config.toml of each host."""
    for number in hosts.hosts.numbers:
        (hosts.home(number) / "config.toml").write_text(SETTINGS + more)


def call(address, method, path, body=None, token=""):
    """The status and the document of a reply; (0, {}) if there is none."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    with contextlib.suppress(*CLIENT_ERRORS), client(address) as connection:
        reply = connection.call(method, path, body and json.dumps(body).encode(), headers)
        return reply.status, reply.document
    return 0, {}


def post(address, text, token=""):
    """Post a message once."""
    return call(address, "POST", "/v1/messages", {"msg": text}, token)


def says_disk_full(address):
    """True if the status names a full disk as its reason."""
    return "disk full" in (status_of(address) or {}).get("reason", "")


@pytest.fixture
def hosts(site):  # noqa: F811 (a fixture)
    """Hosts with the embedded engine, and the programs that the runbooks use."""
    tools = Path(site.environ["PYTHONPATH"])
    for name in ("sqlite3", "mkdir", "sleep", "env"):
        (tools / name).symlink_to(shutil.which(name))
    (tools / "waitress-serve").write_text('#!/bin/sh\nexec python -m waitress "$@"\n')
    (tools / "waitress-serve").chmod(0o700)
    configure(site)
    return site


@pytest.fixture
def disk(hosts):
    """The data folder of the first host, on a file system of 40 MB."""
    with small_disk(hosts.home(1) / "disk") as folder:
        yield folder


def test_three_hosts_are_backed_up_sealed_repaired_and_restored(hosts):
    """Each runbook leaves the log as its page promises, and a forgotten --data changes nothing."""
    everyone, first = (1, 2, 3), hosts.facades(1)[0]
    configure(hosts, "seal = false\n")
    for number in everyone:
        serve(hosts, number)
    wait_until_in_sync(*hosts.facades(*everyone))
    hosts.post(1, "kept")
    secret = eventually(lambda: post(first, "a password")[1].get("id"))
    eventually(lambda: all(manifest_of(hosts.home(n) / "disk" / "journal-5002.sqlite").messages == 2 for n in (1, 2)))
    # Earlier manuals had people back up an unsealed log with SQLite.
    copy = "sqlite3 'file:disk/journal-5002.sqlite?mode=ro' \"VACUUM INTO 'backups/threefold/journal.sqlite'\""
    follow(hosts, 2, "mkdir -p backups/threefold", copy)
    assert "restored 2 messages" in hosts.run(2, "threefold restore backups/threefold --data drill")
    assert "backed up 2 messages" in follow(hosts, 1, steps("backup", "## Back up the log")[0])
    forgotten = hosts.attempt(1, "threefold status")
    assert 1 == forgotten.returncode
    assert f"--data {hosts.home(1) / 'disk'}" in forgotten.stderr

    (sealing,) = blocks("docs/operate/upgrade.md", "### Turn on sealing", "toml")
    configure(hosts, sealing.removeprefix("[storage]\n"))
    for number in everyone:
        assert 0 == hosts.running[number].stop()
        serve(hosts, number).wait_for("ready")
        wait_until_in_sync(*hosts.facades(*everyone))  # cheaper than the turns of the documented loop
    follow(hosts, 3, *steps("operation", "## Rolling restart"))
    hosts.repeat(1, *steps("upgrade", "### Turn on sealing"))
    assert manifest_of(hosts.home(2) / "disk" / "journal-5002.sqlite").segments

    wipe, start, verify = steps("hosts", "### Replace a disk")
    hosts.running[3].kill()
    assert "removed 0 files" not in follow(hosts, 3, wipe)
    hosts.start(3, start)
    wait_until_in_sync(*hosts.facades(*everyone))
    follow(hosts, 3, verify, steps("export", "# Export and import messages")[0])
    assert 2 == len((hosts.home(3) / "messages.ndjson").read_text().splitlines())
    assert ["kept", "a password"] == hosts.read(3)

    hosts.post(1, "after-the-backup")
    eventually(lambda: call(first, "DELETE", f"/v1/messages/{secret}")[0] == 204)
    wait_until_in_sync(*hosts.facades(*everyone))  # the erasure is read from the first host's journal
    hosts.kill_all()
    restore = steps("backup", "## Restore")[0]
    (wipe,) = steps("backup", "### Restore a cluster of several hosts")
    forgotten = hosts.attempt(1, wipe.replace(DATA, ""))
    assert 1 == forgotten.returncode
    assert f"--data {hosts.home(1) / 'disk'}" in forgotten.stderr
    follow(hosts, 1, *steps("backup", "## Verify a backup"), restore)
    follow(hosts, 2, wipe)
    for number in (1, 2):
        serve(hosts, number).wait_for("ready")
    assert ["kept"] == hosts.read(2)


def import_old_messages(hosts):
    """Store 12 MB, which is more than the disk's headroom, and return their ids. Only a part fits in unsealed."""
    old = [ids.first_id(ids.now_ms() - 3_600_000 + number) for number in range(2_000)]
    for start in range(0, len(old), 400):
        records = ({"id": one, "msg": os.urandom(6_000).hex()} for one in old[start : start + 400])
        (hosts.home(1) / "old.ndjson").write_text("".join(json.dumps(record) + "\n" for record in records))
        hosts.repeat(1, f"threefold import {DATA} < old.ndjson")
        hosts.repeat(1, *steps("retention", "## A full disk"))
    return old


def test_a_host_starts_on_a_full_disk_and_frees_space(hosts, disk):
    """It reads, says so, erases and compacts. A lower retention makes room, and then it accepts posts."""
    line, (address,) = f"threefold serve --host 10.0.0.1 {DATA}", hosts.facades(1)
    hosts.start(1, line).wait_for("ready")
    old = import_old_messages(hosts)
    hosts.post(1, "kept")

    def restarts_full():
        """A start may free megabytes that the killed node has left, such as its write-ahead log."""
        hosts.running[1].kill()
        fill(disk)
        hosts.start(1, line).wait_for("ready")
        return says_disk_full(address)

    eventually(restarts_full, timeout_s=LONGEST_S)
    assert 200 == call(address, "GET", f"/v1/messages/{old[0]}")[0]
    assert 204 == call(address, "DELETE", f"/v1/messages/{old[-1]}")[0]
    hosts.repeat(1, *steps("retention", "## A full disk"))
    assert 0 == hosts.running[1].stop()
    fill(disk)

    configure(hosts, "retention_gb = 0.001\n")
    hosts.start(1, line).wait_for("ready")
    eventually(lambda: post(address, "there is room again")[0] == 201, timeout_s=LONGEST_S)
    assert 404 == call(address, "GET", f"/v1/messages/{old[0]}")[0]
    assert "kept" in hosts.read(1)


@pytest.mark.parametrize("setting", ["retention_gb", "local_gb"])
def test_a_log_that_fills_its_disk_leaves_room_refuses_at_once_and_names_the_way_out(hosts, disk, setting):
    """It deletes nothing until the operator follows the manual. Meanwhile it reads, erases and restarts."""
    line, (address,) = f"threefold serve --host 10.0.0.1 {DATA}", hosts.facades(1)
    archive = f'[archive]\nurl = "{(hosts.home(1) / "bucket").as_uri()}"\n' if setting == "local_gb" else ""
    (hosts.home(1) / "bucket").mkdir()
    configure(hosts, archive)
    hosts.start(1, line).wait_for("ready")
    first_s = time.time() - 7_200  # The times are spread, because retention spares the newest minute.
    eventually(lambda: call(address, "POST", "/v1/ingest", [{"msg": "the first", "time": first_s}])[0] == 200)
    first_id = eventually(lambda: call(address, "GET", "/v1/messages")[1].get("messages"))[0]["id"]
    free_bytes, stored = [], 1

    def is_refused():
        nonlocal stored
        time_s = first_s + stored / 3  # A minute then holds less than the lower limit that is set below.
        batch = [{"msg": os.urandom(5_000).hex(), "user": f"u{number}", "time": time_s} for number in range(40)]
        began_s = time.monotonic()
        status, answer = call(address, "POST", "/v1/ingest", batch)
        free_bytes.append(shutil.disk_usage(disk).free)
        stored += answer["stored"] if status == 200 else 0
        return status == 503 and (answer["detail"], time.monotonic() - began_s)

    def count():
        return eventually(lambda: (status_of(address) or {}).get("logging_nodes"))[0]["messages"]

    def stays_full():
        """Sealing frees some space, so it takes several rounds until the log itself fills the disk.

        The status is part of the condition, because it shows a node's previous report if the node answers late.
        """
        eventually(is_refused, timeout_s=LONGEST_S)
        hosts.repeat(1, *steps("retention", "## A full disk"))
        refusal = is_refused()
        return setting in status_of(address)["reason"] and refusal

    detail, took_s = eventually(stays_full, timeout_s=4 * LONGEST_S)
    assert took_s < 5  # A retry would take 10 s.
    assert setting in detail
    assert "starting" not in detail
    assert min(free_bytes) > 1_000_000
    eventually(lambda: stored == count())
    assert 200 == call(address, "GET", f"/v1/messages/{first_id}")[0]

    erased = call(address, "POST", "/v1/erasures", {"query": "user=u7", "confirm": True})[1]["erased"]
    assert erased > 0
    hosts.running[1].kill()
    hosts.start(1, line).wait_for("ready")
    eventually(lambda: stored - erased == count())

    assert 0 == hosts.running[1].stop()
    configure(hosts, f"{archive}{setting} = 0.001\n")
    hosts.start(1, line).wait_for("ready")
    eventually(lambda: shutil.disk_usage(disk).free > 15_000_000, timeout_s=LONGEST_S)
    eventually(lambda: post(address, "there is room again")[0] == 201)
    assert (200 if archive else 404) == call(address, "GET", f"/v1/messages/{first_id}")[0]


def test_a_host_leaves_room_while_another_one_stores_the_posts_and_catches_up_later(hosts, disk):
    facades = hosts.facades(1, 2)
    for number in (1, 2):
        hosts.start(number, f"threefold serve --host 10.0.0.{number} --peers 10.0.0.1,10.0.0.2 {DATA}")
    wait_until_in_sync(*facades)

    for _ in range(40):  # 40 MB, even when they are sealed
        batch = [{"msg": os.urandom(10_000).hex()} for _ in range(100)]
        eventually(lambda: call(facades[0], "POST", "/v1/ingest", batch)[0] == 200)  # noqa: B023
        assert shutil.disk_usage(disk).free > 0
    eventually(lambda: "retention_gb" in str(status_of(facades[1])))

    run_command("mount", "-o", "remount,size=400m", str(disk))
    wait_until_in_sync(*facades)


def test_a_lower_limit_is_confirmed_for_a_dead_host_on_a_full_disk(hosts, disk):
    """The status prints the command. The confirmation outlasts a restart, and ends when that host returns."""
    address, _ = facades = hosts.facades(1, 2)
    lines = {number: f"threefold serve --host 10.0.0.{number} --peers 10.0.0.1,10.0.0.2 {DATA}" for number in (1, 2)}

    def warnings():
        return " ".join((status_of(address) or {}).get("warnings", ()))

    def ship(age_days):
        return call(address, "POST", "/v1/ingest", [{"msg": "late", "time": time.time() - age_days * 86_400}])

    configure(hosts, "retention_gb = 1\nretention_days = 30\n")
    for number, line in lines.items():
        hosts.start(number, line)
    wait_until_in_sync(*facades)
    eventually(lambda: "older than the 30 days" in str(ship(40)))  # The hosts have agreed.
    hosts.running[2].kill()
    old = import_old_messages(hosts)
    hosts.post(1, "kept")  # retention spares the minute before the newest message
    (hosts.home(1) / "config.toml").write_text(f"{SETTINGS}retention_gb = 0.001\nretention_days = 3\n")

    def restarts_full():
        hosts.running[1].kill()
        fill(disk)
        hosts.start(1, lines[1]).wait_for("ready")
        return "disk full" in str(status_of(address))  # its first reason is the dead host

    eventually(restarts_full, timeout_s=LONGEST_S)
    assert 200 == call(address, "GET", f"/v1/messages/{old[0]}")[0]
    (command,) = eventually(lambda: re.findall("`(threefold cluster .*?)`", warnings()))
    assert "retention_gb of the topic default is now 0.001" in hosts.run(1, command)
    eventually(lambda: call(address, "GET", f"/v1/messages/{old[0]}")[0] == 404, timeout_s=LONGEST_S)
    eventually(lambda: post(address, "there is room again")[0] == 201, timeout_s=LONGEST_S)

    (disk / "other").unlink()
    hosts.running[1].kill()
    hosts.start(1, lines[1]).wait_for("ready")
    eventually(lambda: "older than the 3 days" in str(ship(10)))
    assert "confirm-retention" not in warnings()

    hosts.start(2, lines[2]).wait_for("ready")
    eventually(lambda: ship(10) == (200, {"stored": 1}))  # its 30 days are in force again
    assert "is running" in hosts.attempt(1, command).stderr


def test_a_host_is_upgraded_on_a_full_disk(hosts, disk, tmp_path):
    """It has no reserve, and must rewrite serve.toml and its tables. It reads, and resumes without a restart."""
    (address,), earlier = hosts.facades(1), checkout_of("4a33425", tmp_path)
    options = f"serve --host 10.0.0.1 --data {disk} --engine embedded"
    hosts.start(1, f"env -C {earlier} {sys.executable} -m scripts.cli {options}").wait_for("ready")
    hosts.post(1, "kept")
    assert 0 == hosts.running[1].stop()
    fill(disk)

    hosts.start(1, f"threefold {options}", THREEFOLD_FACADE__DEADLINE_S="2").wait_for("ready")
    assert ["kept"] == hosts.read(1)
    eventually(lambda: says_disk_full(address))
    eventually(lambda: "disk full" in post(address, "refused")[1]["detail"])  # the deadline may cut an attempt short
    assert "backed up 1 messages" in follow(hosts, 1, steps("backup", "## Back up the log")[0])
    (disk / "other").unlink()
    hosts.post(1, "later")
    assert ["kept", "later"] == hosts.read(1)
    assert [] == hosts.running[1].events("a process ended")


def test_waitress_beside_a_host_without_tokens_lets_strangers_only_send(hosts):
    """The kernel knows no account for a client on another machine."""
    hosts.secure()
    server = f"{hosts.hosts.address(1)}:8080"
    line, _ = steps("wsgi", "# Running the server on waitress", "reference")
    hosts.start(1, f"threefold serve {DATA}").wait_for("ready")
    hosts.start(1, "env " + line.replace("127.0.0.1:8080", "0.0.0.0:8080"))

    eventually(lambda: post(server, "hello")[0] == 201, timeout_s=LONGEST_S)
    assert 401 == call(server, "GET", "/facade")[0]
    assert "hello" in hosts.run(1, "threefold read --url http://127.0.0.1:8080")
    token = hosts.run(1, f"threefold tokens add reader --scope read {DATA}").strip()
    assert ["hello"] == call(server, "GET", "/facade", token=token)[1]["logs"]


def test_waitress_finds_a_secure_host_that_starts_later_and_follows_the_hosts(hosts):
    """With either configuration file, it demands the host's tokens, and goes on with a host that joins later."""
    token = hosts.run(1, "threefold keys init secrets").strip()
    hosts.run(1, "scp -rp secrets 10.0.0.2:")
    servers = [f"{hosts.hosts.address(1)}:{port}" for port in (8080, 8081)]
    for line, server in zip(steps("wsgi", "# Running the server on waitress", "reference"), servers, strict=True):
        hosts.start(1, "env " + line.replace("127.0.0.1:8080", server))
    eventually(lambda: all(call(server, "GET", "/readyz")[0] == 503 for server in servers), timeout_s=LONGEST_S)

    first = hosts.start(1, f"threefold serve --host 10.0.0.1 {DATA} --secrets secrets")
    for server in servers:
        eventually(lambda server=server: post(server, "early", token)[0] == 201, timeout_s=LONGEST_S)
        assert 401 == post(server, "anonymous")[0]
    hosts.start(2, f"threefold serve --host 10.0.0.2 --peers 10.0.0.1 {DATA} --secrets secrets")
    wait_until_in_sync(*servers, token=token)  # each lists the two hosts
    assert 0 == first.stop()
    for server in servers:
        eventually(lambda server=server: post(server, "late", token)[0] == 201, timeout_s=LONGEST_S)
    assert {"early", "late"} == set(call(hosts.facades(2)[0], "GET", "/facade", token=token)[1]["logs"])
