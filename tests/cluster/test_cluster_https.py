"""Tests of hosts that are opened to other machines: HTTPS from the cluster's CA, and a map that stays on loopback."""

import os
import subprocess
import sys

import hazelcast
import psutil
import pytest

from common import hostport
from common.cluster.host_roster import OFFSETS, https_url, ports_of
from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.cluster.loopback_site import Loopback
from tests.support.manual import blocks
from tests.support.served import Foreground, status_of, wait_until_in_sync
from tests.support.waiting import eventually

MANUAL = ("docs/operate/https.md", "## Use the cluster's CA")


@pytest.fixture
def site(tmp_path):
    made = Loopback(tmp_path)
    yield made
    for process in made.started:
        process.kill()


def test_a_collector_follows_the_cluster_to_a_host_that_it_was_never_given(site, tmp_path):
    """The hosts are configured as in the manual, and keep their plain listeners at another address than `--host`."""
    secrets = ("--secrets", str(tmp_path / "secrets"))
    admin = site.run("keys", "init", secrets[1]).stdout.strip()
    writer = site.run("tokens", "add", "collector", "--scope", "write", *secrets).stdout.strip()
    path = f"{ROOT / 'scripts'}:{os.environ['PATH']}"
    subprocess.run(["sh", "-c", *blocks(*MANUAL, "sh")], cwd=tmp_path, env=os.environ | {"PATH": path}, check=True)
    ca_file = str(tmp_path / "ca.pem")
    one, two = site.address(1), site.address(2)
    plain = {1: site.address(101), 2: site.address(102)}
    log = tmp_path / "shop.txt"

    def serve(number, *options):
        (settings,) = blocks(*MANUAL, "toml")
        file = tmp_path / f"config{number}.toml"
        file.write_text(site.config.read_text() + settings.replace("127.0.0.1:5000", plain[number]))
        host = site.serve(number, *site.data(number), *secrets, "--config", str(file), *options)
        host.wait_for("ready")
        return host

    def collect(line):
        with log.open("a") as file:
            file.write(f"{line}\n")
        environ = os.environ | {"FACADE_URL": https_url(one), "FACADE_TOKEN": writer, "FACADE_CA_FILE": ca_file}
        command = [sys.executable, "-m", "scripts.cli", "collect", "--state", tmp_path / "state", log]
        site.started.append(Foreground(command, tmp_path / f"{line}.out", cwd=ROOT, env=environ))
        return site.started[-1]

    def orders_at(url):
        with Client(url, admin, ca_file=ca_file) as client:
            return [message.text for message in client.read("order")]

    first = serve(1)
    collector = collect("order 1")
    eventually(lambda: orders_at(f"http://{plain[1]}") == ["order 1"])
    serve(2, "--peers", one)
    status = wait_until_in_sync(*plain.values(), token=admin)
    assert [] == [warning for warning in status["warnings"] if "differ" in warning or "https" in warning]
    eventually(lambda: https_url(two) in collector.log.read_text())
    collector.kill()
    eventually(lambda: site.run("cluster", "remove", one, *site.data(2)).returncode == 0, timeout_s=180)
    assert 0 == first.wait()

    collector = collect("order 2")
    eventually(lambda: orders_at(https_url(two)) == ["order 1", "order 2"])
    eventually(lambda: f"sending to {https_url(two)}\n" in collector.log.read_text())
    served = subprocess.check_output(["curl", "-fsS", "--cacert", ca_file, f"{https_url(two)}/v1/ca"], text=True)
    assert (tmp_path / "ca.pem").read_text() == served


def test_each_host_fills_a_map_of_its_own_on_loopback(site):
    """The two hosts share this machine's 127.0.0.1, so they have different ports."""
    site.config.write_text('[storage]\nengine = "hazelcast"\nassemble_s = 3\n[hazelcast]\nloopback = true\n')
    first_ports = [hostport.split(member)[1] - OFFSETS[-1] for member in free_addresses(2)]
    one, two = (f"{site.network}.{number}:{port}" for number, port in enumerate(first_ports, 1))
    hosts = {one: site.serve(1, *site.data(1), "--host", one)}
    hosts[one].wait_for("ready")
    with Client(one) as client:
        client.send("before")
        hosts[two] = site.serve(2, *site.data(2), "--host", two, "--peers", one)
        wait_until_in_sync(one, two)
        client.send("after")

    for number, (address, host) in enumerate(hosts.items(), 1):
        host.wait_for("this node feeds the Hazelcast map")
        _ip, port = hostport.split(ports_of(address).member)
        name_file = site.folder / f"host{number}" / "map-name"
        name = name_file.read_text().strip()
        command = [sys.executable, ROOT / "docs/examples/read_map.py", name_file, f"127.0.0.1:{port}"]
        eventually(lambda command=command: subprocess.check_output(command, text=True) == "before after\n")
        (java,) = (process for process in host.descendants() if process.name() == "java")
        assert name not in " ".join(java.cmdline()) + host.log.read_text() + str(status_of(address))
        with pytest.raises(hazelcast.errors.IllegalStateError):
            hazelcast.HazelcastClient(
                cluster_name="microservice", cluster_members=[f"127.0.0.1:{port}"], cluster_connect_timeout=0.5
            )
        listening = [tuple(each.laddr) for each in java.net_connections() if each.status == psutil.CONN_LISTEN]
        assert [("127.0.0.1", port)] == [(ip.removeprefix("::ffff:"), number) for ip, number in listening]
    eventually(lambda: status_of(two)["hazelcast"]["entries"] == 2)
    assert "entries: 2" in site.run("cluster", "map", *site.data(2)).stdout
