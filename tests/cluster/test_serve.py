"""Tests of `threefold serve` with real processes, on loopback addresses of their own."""

import ipaddress
import json
import re
import shutil
import signal
from pathlib import Path

from common import hostport
from common.cluster.host_roster import ports_of
from scripts.launcher.background_processes import gone
from tests.support.cluster import loopback_site
from tests.support.http_client import client
from tests.support.processes import run_program
from tests.support.served import answers_without_key, status_of, wait_until_in_sync
from tests.support.waiting import eventually

site = loopback_site.site  # a fixture


def listener(processes, address):
    """The process that listens at an address."""
    (found,) = (
        process
        for process in processes
        if any(connection.laddr == hostport.split(address) for connection in process.net_connections())
    )
    return found


def has_pending_sigterm(process):
    (pending,) = re.findall(r"ShdPnd:\s+(\w+)", Path(f"/proc/{process.pid}/status").read_text())
    return int(pending, 16) & 1 << (signal.SIGTERM - 1)


def test_one_host_restarts_its_processes_and_other_commands_find_it(site, tmp_path):
    """Its logs are merged, one copy is no alarm, and SIGTERM ends everything with 0. Relative files are found."""
    (tmp_path / "hook").write_text("http://127.0.0.1:9/hook")
    site.config.write_text(site.config.read_text() + '[notify.ops]\nkind = "webhook"\nurl_file = "hook"\n')
    host, address = site.serve(1, forked=False), site.address(1)
    assert f"http://{address}/" == host.wait_for("ready")["url"]
    assert f'url_file = "{tmp_path / "hook"}"' in (tmp_path / "data" / "serve" / "serve.toml").read_text()
    assert {"registry", "nodes", "facade"} == {line["service"] for line in host.events("listening")}
    assert 0 == site.run("send", "hello").returncode
    status = eventually(lambda: (found := status_of(address)) and found["one_copy"] and found)
    assert not status["safe"]
    eventually(lambda: (ended := site.run("status")).returncode == 0 and ended.stdout.startswith("one copy: "))

    ports = ports_of(address)
    assert [] == list(filter(answers_without_key, (ports.registry, ports.node, ports.messages)))

    killed = host.descendants()
    for process in killed:
        process.kill()
    eventually(lambda: len(host.events("a process ended")) == len(killed) == 4)
    eventually(lambda: (found := status_of(address)) and found["one_copy"])
    assert "hello" == json.loads(site.run("export").stdout)["msg"]
    assert "backed up 1 messages" in site.run("backup", str(tmp_path / "backup")).stdout
    eventually(lambda: "seconds ago" in site.run("status").stderr)
    eventually(lambda: run_program("scripts.launcher.ping", "--config", str(site.config)).returncode == 0)
    for arguments, reason in (
        (("serve", "--host", site.address(2)), "another `threefold serve` uses"),
        (("serve", "--host", address, *site.data(2)), "choose another --port"),
        (("cluster", "down"), "stop it with Ctrl-C or SIGTERM"),
        (("cluster", "remove", address, "--force"), "would lose the only copy"),
    ):
        ended = site.run(*arguments)
        assert 1 == ended.returncode, ended.stderr
        assert reason in ended.stderr, ended.stderr

    running, ports = host.descendants(), ports_of(address)
    messages_node, logging_node = listener(running, ports.messages), listener(running, ports.node)
    messages_node.suspend()  # it stores the state of the alert rules when it stops, so the logging node must wait
    host.process.terminate()
    eventually(lambda: has_pending_sigterm(messages_node))
    assert not gone(logging_node)
    messages_node.resume()
    assert 0 == host.wait()
    assert all(map(gone, running))

    data = ("--data", str(tmp_path / "data" / "serve"))
    assert 0 == site.run("cluster", "wipe", "--yes", *data).returncode
    assert "restored 1 messages" in site.run("restore", str(tmp_path / "backup"), *data).stdout
    ip, port = hostport.split(site.address(2))  # a single host may change its address
    name = hex(int(ipaddress.ip_address(ip)))  # every resolver knows this name, and nothing else shows it is loopback
    moved = site.serve(2, "--host", f"{name}:{port}")
    moved.wait_for("ready")
    assert [ip] == [line["ip"] for line in moved.events("the name of this host means a loopback address")]
    assert [] == moved.events("this host listens beyond loopback")
    with client(site.address(2)) as reader:
        assert ["hello"] == reader.read()


def test_a_host_that_served_alone_on_an_empty_disk_returns_with_its_messages_and_is_removed(site, tmp_path):
    """Its status fails until then. After its removal it does not start again.

    The cluster has grown by a list of all hosts, and the first host needs no restart for the keys of the second.
    """
    site.config.write_text(site.config.read_text() + "[topics.audit]\n")
    token = site.run("keys", "init", str(tmp_path / "secrets1")).stdout.strip()
    shutil.copytree(tmp_path / "secrets1", tmp_path / "secrets2")
    one, two = site.address(1), site.address(2)

    def serve(number, *options):
        host = site.serve(number, *site.data(number), "--secrets", str(tmp_path / f"secrets{number}"), *options)
        host.wait_for("ready")
        return host

    def run(*arguments):
        return site.run(*arguments, *site.data(1), FACADE_TOKEN=token)

    def says_that_tokens_differ():
        return any("the tokens differ" in warning for warning in eventually(lambda: status_of(two, token))["warnings"])

    first = serve(1)
    assert 0 == run("send", "before").returncode
    serve(2, "--peers", f"{one},{two}")
    status = wait_until_in_sync(one, two, token=token)
    assert status["safe"] is False
    assert status["one_copy"] is False
    first.kill()
    shutil.rmtree(site.data(1)[1])
    first = serve(1)
    for topic in ("default", "audit"):
        assert 0 == run("send", "--retry", "60s", "--topic", topic, f"in-{topic}").returncode
    eventually(lambda: (found := status_of(one, token)) and "--peers" in found["reason"], timeout_s=90)
    assert 3 == run("status").returncode
    assert 0 == first.stop()
    first = serve(1, "--peers", two)

    assert status["cluster_id"] == wait_until_in_sync(one, two, token=token)["cluster_id"]
    exported = [(line["msg"], line.get("topic")) for line in map(json.loads, run("export").stdout.splitlines())]
    assert [("before", None), ("in-default", None), ("in-audit", "audit")] == exported
    assert not says_that_tokens_differ()
    assert 0 == run("tokens", "add", "app", "--scope", "read", "--secrets", tmp_path / "secrets1").returncode
    eventually(says_that_tokens_differ)
    eventually(lambda: (ended := run("cluster", "verify")).returncode == 0 and ended.stdout.count(site.network) == 2)

    eventually(lambda: run("cluster", "remove", one).returncode == 0, timeout_s=180)
    assert 0 == first.wait()
    eventually(lambda: (found := status_of(two, token)) and found["one_copy"])
    assert "in-default" in site.run(*site.data(2), "read", "--token", token).stdout
    again = site.serve(1, *site.data(1), "--secrets", str(tmp_path / "secrets1"))
    assert 1 == again.wait()
    assert "this host was removed" in again.log.read_text()


def test_a_host_that_has_filled_an_archive_of_its_own_does_not_merge(site, tmp_path):
    """It would stop the uploads of the cluster, which could not read that archive either."""
    one, two = site.address(1), site.address(2)
    first = site.serve(1, *site.data(1))
    first.wait_for("ready")
    site.serve(2, *site.data(2), "--peers", one).wait_for("ready")
    first.kill()
    shutil.rmtree(site.data(1)[1])
    (bucket := tmp_path / "bucket").mkdir()
    shared = site.config.read_text()
    site.config.write_text(f'{shared}[archive]\nurl = "{bucket.as_uri()}"\n')
    first = site.serve(1, *site.data(1))
    first.wait_for("ready")
    assert 0 == site.run("send", "--retry", "60s", "alone", *site.data(1)).returncode
    eventually(lambda: site.run("cluster", "compact", *site.data(1)).returncode == 0, timeout_s=90)
    assert 0 == first.stop()
    site.config.write_text(shared)
    refused = site.serve(1, *site.data(1), "--peers", two)

    eventually(lambda: "threefold export" in refused.log.read_text(), timeout_s=60)


def test_a_process_that_cannot_start_ends_the_command(site):
    """A damaged journal is an error at once, not a restart loop."""
    folder = site.folder / "host1"
    folder.mkdir()
    (folder / f"journal-{hostport.split(site.address(1))[1] + 2}.sqlite").write_text("not a database" * 100)
    host = site.serve(1, *site.data(1))

    assert 1 == host.wait()
    assert "logging-1 could not start" in host.log.read_text().splitlines()[-1]
