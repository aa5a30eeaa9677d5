"""Tests of scripts.demo."""

import json
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path

import psutil

from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.http_client import client
from tests.support.processes import run_program

SHORT_DEMO = "tests.support.cluster.short_demo"


def test_the_module_runs_the_demos_command():
    assert "--keep" in run_program("scripts.demo", "--help").stdout


def test_the_launcher_without_a_jar_exits_with_the_reason(tmp_path):
    """It names the file that the environment names."""
    missing = str(tmp_path / "none.jar")
    write_config(tmp_path / "config.toml")
    up = run_program("scripts.cluster", "--config", str(tmp_path / "config.toml"), "up", HAZELCAST_JAR=missing)

    assert 1 == up.returncode
    assert f"cluster: HAZELCAST_JAR names {missing}, which is not a file\n" == up.stderr


def test_the_demo_reports_no_loss_and_leaves_no_process(runtime, tmp_path):
    """It exits with 0, receives its alert, and ends all of its processes."""
    del runtime
    ended = run_program(SHORT_DEMO, COLUMNS="140", TMPDIR=str(tmp_path))  # other tests run demos, too

    assert 0 == ended.returncode, ended.stdout + ended.stderr
    assert re.search(r"longest gap that a client saw at the kill: \d+ ms", ended.stdout)
    assert re.search(r"\d+ acknowledged, \d+ read, 0 lost, 0 doubled, with two of three nodes dead", ended.stdout)
    assert "on the waitress server" in ended.stdout
    assert "payment 4711 failed" in ended.stdout
    assert re.search(r"the alert arrived after [\d.]+ s, with two of three nodes dead", ended.stdout)
    assert [] == [one.pid for one in psutil.process_iter(["cmdline"]) if str(tmp_path) in str(one.info["cmdline"])]


def test_the_demo_without_java_uses_the_embedded_engine_and_its_cluster_can_be_kept(tmp_path):
    """It says which engine it uses; --keep leaves the cluster up, and prints the commands that use it and end it."""
    ended = run_program(SHORT_DEMO, "--keep", HAZELCAST_JAR=str(tmp_path / "none.jar"), COLUMNS="140")
    ((program, path),) = re.findall(r"^(\S+) --config (\S+) cluster down", ended.stdout, re.MULTILINE)
    kept = Cluster(Path(path))
    try:
        assert 0 == ended.returncode, ended.stdout + ended.stderr
        assert "using the embedded engine instead" in ended.stdout
        assert "0 lost" in ended.stdout
        (url,) = re.findall(r"^curl (http://\S+)$", ended.stdout, re.MULTILINE)
        assert f"http://{kept.settings.facade.address}/facade" == url
        with client(kept.settings.facade.address) as reader:
            assert "msg1" in reader.read()
        with urllib.request.urlopen(url.replace("/facade", "/v1/alerts"), timeout=30) as answer:
            assert "waitress" == answer.headers["Server"]
            assert [] == json.load(answer)["alerts"], "the receiver has ended, so no rule may be left"
        subprocess.run([program, "--config", path, "cluster", "down"], check=True, capture_output=True, timeout=60)
        assert not Path(path).parent.exists()
    finally:
        kept.down()
        kept.close()
        shutil.rmtree(Path(path).parent, ignore_errors=True)
