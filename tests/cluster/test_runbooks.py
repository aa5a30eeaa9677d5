"""Runs the runbooks for `threefold cluster up` on real clusters, with the commands and settings that the pages show.

test_serve_runbooks.py has those for `threefold serve`, and chaos/test_upgrade.py upgrades and rolls back.
"""

import os
import re
import shlex
import subprocess
from contextlib import ExitStack, closing, suppress

import pytest

from common.errors import UnreachableError
from common.protocol.requests_and_replies import Ping
from nodes.storage.recovery.database_inspection import manifest_of
from scripts.client import Client, Error
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.chaos.convergence import differing
from tests.support.clusters import fill, running_cluster, wait_for_all_nodes
from tests.support.commands import url
from tests.support.forking import write_forking_programs
from tests.support.http_client import client
from tests.support.manual import blocks
from tests.support.processes import started
from tests.support.servers import single
from tests.support.waiting import eventually

EMBEDDED = '[storage]\nengine = "embedded"\nassemble_s = 3\n'
SCRIPT_S = 600


class Operator:
    """Follows the manual in the folder of a cluster, whose addresses replace the default ones."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.folder = cluster.path.parent
        (self.folder / "bin").mkdir()
        write_forking_programs(self.folder / "bin")

    def localized(self, script):
        """A script with the ports and folders of this cluster."""
        settings = self.cluster.settings
        addresses = [settings.facade.address, *settings.service_ips.messages_service]
        addresses += [*settings.service_ips.logging_service, *settings.registry.addresses]
        ports = {str(default): address.rpartition(":")[2] for default, address in enumerate(addresses, 5000)}
        return re.sub(r"\b500[0-5]\b", lambda match: ports[match[0]], script)

    def run(self, *scripts):
        """Run scripts, in which every command must succeed; return their output."""
        environ = {name: value for name, value in os.environ.items() if not name.startswith("FACADE_")} | {
            "PATH": os.pathsep.join([str(self.folder / "bin"), os.environ["PATH"]]),
            "PYTHONPATH": str(ROOT),
            "THREEFOLD_CONFIG": str(self.cluster.path),
        }
        script = self.localized("".join(scripts))
        ended = subprocess.run(
            ["/bin/sh", "-ex", "-c", script],
            cwd=self.folder,
            env=environ,
            capture_output=True,
            text=True,
            check=False,
            timeout=SCRIPT_S,
        )
        assert 0 == ended.returncode, ended.stdout + ended.stderr
        return ended.stdout

    def follow(self, page, heading):
        """Run all shell blocks of a section; return their output."""
        return self.run(*blocks(page, heading, "sh"))

    def configure(self, page, heading):
        """Put the setting that a section shows into config.toml."""
        ((table, setting),) = (block.splitlines() for block in blocks(page, heading, "toml"))
        name = setting.partition("=")[0]
        lines = [line for line in self.cluster.path.read_text().splitlines() if not line.startswith(name)]
        if table not in lines:
            lines.append(table)
        lines.insert(lines.index(table) + 1, setting)
        self.cluster.path.write_text("\n".join(lines) + "\n")

    def texts(self):
        """The texts of the whole log."""
        with Client(url(self.cluster)) as api:
            return [message.text for message in api.read()]


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    """The operator of a cluster with sealed and unsealed messages."""
    more = EMBEDDED + "segment_records = 200\n"
    with running_cluster(tmp_path_factory.mktemp("runbooks"), engine="embedded", more=more) as cluster:
        fill(cluster, [f"line {number}" for number in range(300)])
        eventually(lambda: manifest_of(cluster.journal(1)).segments)
        yield Operator(cluster)


@pytest.mark.needs("curl")
def test_the_readme_sends_and_finds_logs(operator):
    """Each way of sending stores its message, and each search finds it."""
    (operator.folder / "app.log").write_text('{"message":"upstream failed","status":503}\n')
    operator.follow("README.md", "## Send logs")
    found = operator.follow("README.md", "## Search")

    assert {"disk full", "upstream failed", "backup finished"} <= set(operator.texts())
    assert "disk full" in found
    assert "web\t1\n" in found


@pytest.mark.needs("curl")
def test_a_request_is_found_in_the_logs(operator):
    """The node that stored the message has logged the request id."""
    request, search = blocks("docs/reference/status.md", "## Logs", "sh")[0].splitlines()
    operator.run(request)

    assert eventually(lambda: '"event":"stored"' in operator.run(f"{search} || true"))


def test_a_replaced_disk_is_refilled(operator):
    """The node has every message again."""
    texts = operator.texts()
    wait_for_all_nodes(operator.cluster)
    printed = operator.follow("docs/reference/clusters.md", "### Wipe a node")

    assert "removed 0 files" not in printed
    assert 0 == differing(operator.cluster, set(texts))


@pytest.mark.needs("sqlite3")
def test_a_vacuumed_journal_is_still_valid(operator):
    """The node starts, and has every message."""
    texts = operator.texts()
    operator.follow("docs/reference/removal.md", "## Vacuum a journal")

    assert 0 == differing(operator.cluster, set(texts))


def test_tokens_and_keys_are_turned_on_and_changed(tmp_path):
    """Afterwards only current tokens and keys are accepted, and the log is intact."""
    page = "docs/reference/security.md"
    with running_cluster(tmp_path, engine="embedded", more=EMBEDDED) as cluster:
        operator = Operator(cluster)
        fill(cluster, ["before"])

        def post(name):
            token = (tmp_path / f"{name}.token").read_text().strip()
            headers = {"Content-Type": "text/plain", "Authorization": f"Bearer {token}"}
            with client(cluster.settings.facade.address) as http:
                return http.call("POST", "/v1/messages", name.encode(), headers).status

        operator.run(blocks(page, "## Token files", "sh")[0])
        operator.configure(page, "## Token files")
        stop, start, *_ = blocks(page, "## Keys for the processes", "sh")
        operator.run(stop)
        operator.configure(page, "## Keys for the processes")
        operator.run(start)
        assert 201 == post("sensors")
        with single(None) as transport, pytest.raises(UnreachableError):
            transport.call(cluster.settings.registry.addresses[0], Ping(), timeout_s=1.0)

        as_admin = 'export FACADE_TOKEN="$(cat operator.token)"\n'
        operator.run(as_admin, *blocks("docs/operate/tokens.md", "## Rotate a token", "sh"))
        eventually(lambda: post("sensors") == 401)
        assert 201 == post("sensors-2")

        listed = operator.run(as_admin, *blocks("docs/operate/tokens.md", "## Add and revoke tokens", "sh"))
        assert re.search(r"ci\twrite\t.*\trevoked\t.*\toperator", listed)
        assert 401 == post("ci")

        key = tmp_path / "keys" / f"{cluster.settings.service_ips.logging_service[0]}.pub"
        old_key = key.read_text()
        operator.follow(page, "### Add, revoke or replace a key")
        assert old_key != key.read_text()
        with Client(url(cluster), (tmp_path / "operator.token").read_text().strip()) as api:
            eventually(lambda: api.cluster()["safe"])
            assert {"before", "sensors", "sensors-2"} == {message.text for message in api.read()}


def test_a_cluster_is_started_by_hand(tmp_path):
    """The six programs form a safe cluster, and each exits with 0 on SIGTERM."""
    write_config(path := tmp_path / "config.toml", more=EMBEDDED)
    with closing(Cluster(path)) as cluster, ExitStack() as programs, Client(url(cluster), retry_s=0) as api:
        (script,) = blocks("docs/reference/clusters.md", "### By hand", "sh")
        for command in Operator(cluster).localized(script).splitlines():
            arguments = shlex.split(command.removeprefix("python -m "), comments=True)
            programs.enter_context(started(*arguments, THREEFOLD_CONFIG=str(path)))

        def is_safe():
            with suppress(Error):
                return api.cluster()["safe"]

        eventually(is_safe, timeout_s=120.0)
        with Client(url(cluster)) as writer:
            assert "by hand" == writer.get(writer.send("by hand")).text


@pytest.mark.needs("root", "nft", "unshare")
def test_the_firewall_rules_are_accepted():
    """They are loaded into a network namespace that exists only for this test."""
    (script,) = blocks("docs/internals/map.md", "## A private network for Hazelcast", "sh")
    command = ["unshare", "--net", "/bin/sh", "-e", "-c", script + "nft list ruleset"]

    assert "5701-5703" in subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
