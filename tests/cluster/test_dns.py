"""A cluster with host names, in network and mount namespaces of its own, whose name server stops answering."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.launcher.background_processes import ROOT
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import up_until_killed
from tests.support.http_client import client
from tests.support.processes import run_command
from tests.support.waiting import eventually

CONFIG = '[service_ips]\nlogging-service = ["a.test:5002", "b.test:5003", "c.test:5004"]\n'


@pytest.mark.needs("root", "ip", "mount")
def test_posts_go_on_with_a_silent_name_server_and_dead_nodes(tmp_path):
    """Reconnecting to a dead node does not stall the connections to the others."""
    program = "import sys; from tests.cluster.test_dns import in_namespaces; in_namespaces(sys.argv[1])"
    command = ["unshare", "--net", "--mount", sys.executable, "-c", program, str(tmp_path)]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert 0 == ended.returncode, ended.stderr


def in_namespaces(folder):
    """Start a cluster with names from /etc/hosts, then leave them to a name server that never answers."""
    folder = Path(folder)
    run_command("ip", "link", "set", "lo", "up")
    for name, text in (("hosts", "127.0.0.1 a.test b.test c.test\n"), ("resolv.conf", "nameserver 127.0.0.1\n")):
        (folder / name).write_text(text)
        run_command("mount", "--bind", str(folder / name), f"/etc/{name}")
    (folder / "config.toml").write_text(CONFIG)
    with (
        socket.socket(type=socket.SOCK_DGRAM) as name_server,
        up_until_killed(Cluster(folder / "config.toml", engine="embedded")) as cluster,
        client(cluster.settings.facade.address) as http,
    ):
        name_server.bind(("127.0.0.1", 53))
        name_server.settimeout(60.0)
        sent, nodes = [], set()

        def post():
            sent.append(f"message {len(sent)}")
            reply = http.post(sent[-1])
            assert 200 == reply.status, reply
            return reply.headers["x-logging-node"]

        while len(nodes) < 3 and len(sent) < 1_000:
            nodes.add(post())
        (folder / "hosts").write_text("")
        for victim in (3, 1):
            eventually(lambda: post().endswith(":5003"))  # the node that stays is in sync
            cluster.kill([victim])
            assert b"\x04test" in name_server.recv(512)
            for _ in range(30):
                post()
        assert sent == http.read()
