"""Tests of the shell scripts on a cluster of their own, run from another folder."""

import os
import re
import subprocess

import pytest
import urllib3

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import wait_for_all_nodes
from tests.support.waiting import eventually

Run = subprocess.CompletedProcess[str]


class Shell:
    """Runs the scripts as a user would, from a folder outside the project."""

    def __init__(self, folder):
        write_config(folder / "config.toml")
        self.folder = folder
        self.cluster = Cluster(folder / "config.toml")
        self._environ = os.environ | {
            "THREEFOLD_CONFIG": "config.toml",
            "FACADE_URL": f"http://{self.cluster.settings.facade.address}/facade",
            "REPLIES_DIR": "replies",
            "THREEFOLD_STORAGE__ENGINE": "embedded",  # test_walk.py uses Hazelcast
        }

    def __call__(self, script, *arguments, answer=""):
        """Run one script, with an answer to its question."""
        return subprocess.run(
            [ROOT / "scripts" / script, *arguments],
            cwd=self.folder,
            env=self._environ,
            input=answer,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )


@pytest.fixture
def shell(tmp_path):
    """The scripts with a cluster that is down."""
    made = Shell(tmp_path)
    yield made
    made.cluster.down()
    made.cluster.close()


SENT = "".join(f"Sent: msg{number} - SUCCESS\n" for number in range(1, 11))
LOGS = [f'"msg{number}"' for number in range(1, 11)]


def test_the_walk_through_loses_nothing(shell):
    """All messages are read before and after a node was killed, and the replies are kept in files."""
    reads = []

    def has_summary(logs):
        """Each read must have exactly these logs; a busy machine may leave out their summary."""
        reads.append(got := shell("send_get_req.sh"))
        texts, _, summary = got.stdout.partition(',"message":')
        assert 0 == got.returncode
        assert f'{{"logs":[{",".join(logs)}]' == texts
        return summary.startswith(f'"{len(logs)} messages, the last')

    launched = shell("launch.sh", "--server", "built-in")
    assert 0 == launched.returncode
    assert "" == launched.stderr
    assert re.search(r"^ready in \d+\.\d s: http://", launched.stdout, re.MULTILINE)
    alive = urllib3.request("GET", f"http://{shell.cluster.settings.facade.address}/livez", timeout=60.0)
    assert "waitress" != alive.headers.get("Server"), "test_walk.py has the default"
    assert 0 == (posted := shell("send_post_req.sh")).returncode
    assert SENT == posted.stdout
    eventually(lambda: has_summary(LOGS))
    wait_for_all_nodes(shell.cluster)
    assert 0 == shell("test_shut_down.sh", "1").returncode
    eventually(lambda: has_summary(LOGS))
    assert 0 == (posted := shell("send_post_req.sh")).returncode
    assert SENT == posted.stdout
    eventually(lambda: has_summary(LOGS * 2))
    stopped = shell("kill.sh", "-y")
    assert 0 == stopped.returncode
    assert "the cluster is down\n" == stopped.stdout

    kept = (shell.folder / "replies" / "post_replies.log").read_text()
    replies = r'(Logging time: \d\d-\d\d-\d{4} \d\d:\d\d:\d\d\n{"status":"success","uuid":"[0-9a-f-]{36}"}\n){20}'
    assert re.fullmatch(replies, kept)
    assert len(reads) == (shell.folder / "replies" / "get_replies.log").read_text().count("Logging time: ")


def test_the_scripts_report_failures_without_a_cluster(shell):
    """Posts and reads that fail are printed, and exit with another code than 0."""
    posted, got, killed = shell("send_post_req.sh"), shell("send_get_req.sh"), shell("kill_node.sh", "1")

    assert 1 == posted.returncode
    assert SENT.replace("SUCCESS", "FAILED") == posted.stdout
    assert got.returncode != 0
    assert "onnect" in got.stderr
    assert 1 == killed.returncode
    assert "cluster: logging-1 is not running\n" == killed.stderr


def test_wrong_arguments_are_one_sentence(shell):
    """The number of nodes to kill must be 1 or 2, and no answer but yes stops the cluster."""
    usage = shell("test_shut_down.sh", "3")

    assert 2 == usage.returncode
    assert "usage: test_shut_down.sh 1|2 (how many logging nodes to kill)\n" == usage.stderr
    assert "Missing argument" in shell("kill_node.sh").stderr
    for answer in ("n\n", "", "maybe\n"):
        asked = shell("kill.sh", answer=answer)
        assert 1 == asked.returncode
        assert "Stop the whole cluster? [y/n] nothing was stopped\n" == asked.stdout
    assert 0 == shell("kill.sh", answer="y\n").returncode
