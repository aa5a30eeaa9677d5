"""Runs the commands of the pages about hosts and of the example deployments, from a wheel, in network namespaces."""

import re
import shlex
import shutil
import socket
from contextlib import ExitStack

import pytest
import yaml

from scripts.launcher.background_processes import ROOT
from tests.chaos.checker import WriteOutcome
from tests.chaos.recorder import LoadProfile, Recorder
from tests.support.cluster import runbook_site
from tests.support.cluster.installed import (
    threefold,  # noqa: F401 (fixtures)
    wheel,  # noqa: F401 (fixtures)
)
from tests.support.cluster.runbook_site import MANUAL, blocks, commands
from tests.support.served import LONGEST_S, status_of, wait_until_in_sync
from tests.support.waiting import eventually

site = runbook_site.site  # a fixture

pytestmark = pytest.mark.needs("ip", "nft", "root")

EXAMPLES = ROOT / "docs" / "examples"
LOAD = LoadProfile(writers=1, write_every_s=0.1, read_pause_s=2.0, look_pause_s=0.5, curl=False)


def test_one_command_each_and_a_host_serves_alone(site):
    """Two hosts lose power and the last is restarted: it reads all messages, and writes. Another one catches up."""
    serve = {number: line.removesuffix(" --secrets secrets") for number, line in commands("Without systemd")[2:]}
    for number, line in serve.items():
        site.start(number, line)
    assert "without keys and tokens" in site.running[1].wait_for("this host listens beyond loopback")["event"]
    wait_until_in_sync(*site.facades(*serve))
    site.post(1, "before")
    site.repeat(2, "threefold status")
    wait_until_in_sync(*site.facades(*serve))

    site.power_off(1, 2)
    site.running[3].kill()
    site.start(3, serve[3]).wait_for("ready")
    assert ["before"] == site.read(3)
    site.post(3, "alone")

    site.hosts.heal()
    site.start(1, serve[1]).wait_for("ready")
    eventually(lambda: site.read(1) == ["before", "alone"])


def grow_and_shrink(site, load=LOAD):
    """One host grows to three, then four, and loses its first one, under load; returns the recorders."""
    serve, ((remover, remove),) = dict(commands("Add a host by hand")), commands("Remove a host")
    recorders = {number: Recorder(*site.facades(number), f"host{number}w", load) for number in serve}

    def under_load(*numbers):
        wait_until_in_sync(*site.facades(*numbers))
        goals = {number: len(recorders[number].writes) + 10 for number in numbers}
        eventually(lambda: all(len(recorders[number].writes) >= goal for number, goal in goals.items()))

    with ExitStack() as staying, ExitStack() as leaving:
        site.start(1, serve[1]).wait_for("ready")
        leaving.enter_context(recorders[1].running())
        under_load(1)
        for added, hosts in (((2, 3), (1, 2, 3)), ((4,), (1, 2, 3, 4))):
            for host in [site.start(number, serve[number]) for number in added]:
                host.wait_for("ready")
            for number in added:
                staying.enter_context(recorders[number].running())
            under_load(*hosts)
        leaving.close()  # the load balancer
        site.repeat(remover, remove)
        assert 0 == site.running[1].wait()
        under_load(2, 3, 4)
    return list(recorders.values())


def test_one_host_grows_to_four_and_shrinks_to_three_under_load(site):
    """No request fails and nothing is lost, although the first host goes; a restart does not need that host."""
    (_, serve), send, status = commands("One host")
    alone = site.start(1, serve)
    assert "embedded" == alone.wait_for("starting")["engine"]
    assert [] == alone.events("running the embedded engine")
    assert "http://127.0.0.1:5000/" == alone.wait_for("ready")["url"]
    site.run(*send)
    eventually(lambda: "every message is on one disk" in site.attempt(*status).stdout)
    assert 0 == alone.stop()

    recorders = grow_and_shrink(site)
    writes = [write for recorder in recorders for write in recorder.writes]
    assert [] == [problem for recorder in recorders for problem in (*recorder.errors, *recorder.missing)]
    assert {WriteOutcome.OK} == {write.outcome for write in writes}

    wait_until_in_sync(*site.facades(2, 3, 4))
    site.kill_all()
    site.start(*commands("Add a host by hand")[1]).wait_for("ready")
    assert sorted(["hello", *(write.text for write in writes)]) == sorted(site.read(2))


def test_a_secure_cluster_replaces_a_dead_host_which_later_joins_again(site):
    """Two more commands keep out clients without a token; the dead host is removed only by force."""
    site.secure()
    (_, init), (_, copy), *serve = commands("Without systemd")
    token = site.run(1, init).strip()
    site.run(1, copy)
    for number, line in serve:
        site.start(number, line)
    status = site.wait_until_in_sync(1, 2, 3, token=token)
    assert [] == [warning for warning in status["warnings"] if "[security]" in warning]
    assert [] == site.running[1].events("this host listens beyond loopback")
    assert "token" in site.attempt(2, "threefold read").stderr
    for port in (5000, 5012):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((site.hosts.address(1), port), LONGEST_S)
    (add_token,) = re.findall(r"`(threefold tokens add \w+ --scope write)`", MANUAL)
    writer = site.run(1, add_token, FACADE_TOKEN=token).strip()
    site.repeat(3, "threefold send hello", FACADE_TOKEN=writer)

    site.power_off(3)
    (remover, remove), (new, join) = commands("Replace a dead host by hand")
    assert "add --force" in site.attempt(remover, remove.replace("--force", "")).stderr
    site.run(remover, remove)
    site.run(1, "scp -rp secrets 10.0.0.4:")
    site.start(new, f"{join} --secrets secrets")
    site.wait_until_in_sync(1, 2, 4, token=token)
    assert "hello" in site.run(4, "threefold read", FACADE_TOKEN=token)
    site.run(4, "threefold tokens remove app", FACADE_TOKEN=token)

    site.hosts.heal()
    assert 0 == site.start(*serve[2]).wait()
    (hosts_file,) = site.home(3).rglob("hosts.json")
    hosts_file.unlink()
    site.running[2].kill()
    shutil.rmtree(site.home(2) / "threefold")  # it loses its disk
    for number, line in serve[1:]:
        site.start(number, re.sub(r"--peers \S+", "--peers 10.0.0.1", line))
    site.wait_until_in_sync(1, 2, 3, 4, token=token)
    assert "not known" in site.attempt(3, "threefold send again", FACADE_TOKEN=writer).stderr


def test_the_hazelcast_member_of_a_later_host_joins_and_takes_over_the_map(site, runtime):
    """The first host began without Java. The map is complete on both members, and on the later one alone."""
    alone = site.start(*commands("One host")[0])
    alone.wait_for("ready")
    site.run(1, "threefold send first")
    assert 0 == alone.stop()
    del runtime, site.environ["PYTHONPATH"]
    serve = dict(commands("Add a host by hand"))

    def has_map(number, members, entries):
        found = (status_of(*site.facades(number)) or {}).get("hazelcast", {"members": [], "entries": 0})
        return [members] * members == [len(one["seen_by"]) for one in found["members"]] and found["entries"] == entries

    site.start(1, serve[1]).wait_for("ready")
    eventually(lambda: has_map(1, members=1, entries=1), timeout_s=LONGEST_S)
    site.start(2, serve[2]).wait_for("the Hazelcast port has no authentication")
    eventually(lambda: has_map(2, members=2, entries=1), timeout_s=LONGEST_S)
    wait_until_in_sync(*site.facades(1, 2))
    site.repeat(*commands("Remove a host")[0])
    site.post(2, "second")

    eventually(lambda: has_map(2, members=1, entries=2), timeout_s=LONGEST_S)


def test_a_hand_configured_cluster_takes_a_node_and_moves_to_serve(site):
    """The documented file and commands form a cluster, whose messages `threefold serve` takes over."""
    (config,), lines = blocks("A hand-configured cluster", "toml"), commands("A hand-configured cluster")
    site.environ["THREEFOLD_STORAGE__ENGINE"] = "embedded"
    for number in site.hosts.numbers:
        own = config.replace('address = "10.0.0.1:5000"', f'address = "10.0.0.{number}:5000"')
        (site.home(number) / "config.toml").write_text(site.translated(own))
    for number in (1, 2, 3):
        for _, line in lines if number == 1 else lines[:-1]:
            site.start(number, line.replace("10.0.0.1", f"10.0.0.{number}"))
    wait_until_in_sync(*site.facades(1, 2, 3))
    site.post(1, "by-hand")
    extra = site.start(4, commands("Add and remove nodes by hand")[0][1])
    eventually(
        lambda: sum(node["listed"] for node in (status_of(*site.facades(1)) or {}).get("logging_nodes", ())) == 4
    )
    assert 0 == extra.stop()
    wait_until_in_sync(*site.facades(1, 2, 3))

    site.kill_all()
    ((_, serve),) = commands("Move to `threefold serve`")
    for number in (1, 2, 3):
        site.start(number, serve.replace("--host 10.0.0.1", f"--host 10.0.0.{number}"))
    wait_until_in_sync(*site.facades(1, 2, 3))
    assert ["by-hand"] == site.read(3)


def test_a_host_of_each_example_forms_one_cluster_with_the_others(site):
    """The command lines and settings of systemd, Compose and Kubernetes work, and so does their probe."""
    ((peers, unit),) = re.findall(r"(--host .*)\nExecStart=\S+ (.*)", (EXAMPLES / "threefold.service").read_text())
    compose = yaml.safe_load((EXAMPLES / "compose.yaml").read_text())["services"]["host2"]["command"]
    objects = yaml.safe_load_all((EXAMPLES / "kubernetes" / "hosts.yaml").read_text())
    (pod,) = (one["spec"]["template"]["spec"]["containers"][0] for one in objects if one["kind"] == "StatefulSet")
    in_pod = shlex.join(pod["args"]).replace("$(POD_NAME)", "host-2")
    lines = {
        1: f"threefold {unit} {peers}".replace("/var/lib/threefold", "data"),
        2: f"python -m {shlex.join(compose)}".replace("172.30.0.1", "10.0.0.").replace("/tokens/", ""),
        3: "python -m " + re.sub(r"host-(\d)[a-z.]+", lambda found: f"10.0.0.{int(found[1]) + 1}", in_pod),
    }
    for number, file in ((2, EXAMPLES / "config.toml"), (3, EXAMPLES / "kubernetes" / "config.toml")):
        (site.home(number) / "config.toml").write_text(file.read_text().replace('"/data', '"data'))
    token = site.run(1, "threefold keys init secrets").strip()
    site.run(*commands("Without systemd")[1])
    site.secure()
    for number, line in lines.items():
        site.start(number, line.replace("/etc/threefold/", ""), THREEFOLD_PLAIN_HTTP="true")  # as in the image

    wait_until_in_sync(*site.facades(1, 2, 3), token=token)
    probe = shlex.join(pod["readinessProbe"]["exec"]["command"])
    for number in (2, 3):
        site.repeat(number, probe)
    assert [0, 0, 0] == [site.running[number].stop() for number in lines]
