"""Tests of the wheel: `threefold` in a virtual environment of its own, called from another folder."""

import json
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import urllib3

from common import VERSION
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.cluster import installed
from tests.support.cluster.installed import build, run
from tests.support.collector import collecting

threefold, wheel = installed.threefold, installed.wheel  # fixtures

NEEDED = {  # beside modules
    "common/default.toml",
    "common/formats/lines/builtin/redis.toml",
    "facade/page/index.html",
    "facade/page/vendor/preact.module.js",
    "nodes/hazelcast/member.yaml",
    "scripts/launch.sh",
    f"threefold-{VERSION}.dist-info/entry_points.txt",
}


@pytest.fixture
def environ(tmp_path):
    """The variables of an embedded cluster on free ports; there is no configuration file."""
    messages, facade, registry, *others = free_addresses(12)
    for package in ("common", "facade", "nodes", "registry", "scripts"):  # An application's, which must do no harm.
        (tmp_path / "application" / package).mkdir(parents=True)
        (tmp_path / "application" / package / "__init__.py").touch()
    return {
        "PYTHONPATH": str(tmp_path / "application"),
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "THREEFOLD_SERVICE_IPS__MESSAGES_SERVICE": messages,
        "THREEFOLD_SERVICE_IPS__LOGGING_SERVICE": ",".join(others[:3]),
        "THREEFOLD_HAZELCAST__HAZELCAST_CLIENTS": json.dumps(others[3:6]),
        "THREEFOLD_METRICS__LOGGING_SERVICE": ",".join(others[6:]),
        "THREEFOLD_REGISTRY__ADDRESSES": registry,
        "THREEFOLD_FACADE__ADDRESS": facade,
        "THREEFOLD_STORAGE__ENGINE": "embedded",
        "FACADE_URL": f"http://{facade}",
    }


@pytest.fixture
def running(threefold, environ, tmp_path):
    """The cluster of these variables."""
    try:
        run([threefold, "cluster", "up"], tmp_path, environ)
        yield
    finally:
        run([threefold, "cluster", "down"], tmp_path, environ)


def test_the_wheel_has_what_a_cluster_needs(wheel):
    """Every module, and the files that they read; no test and no note for developers."""
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
    packages = ("common", "facade", "nodes", "registry", "scripts")
    modules = {path.relative_to(ROOT).as_posix() for package in packages for path in (ROOT / package).rglob("*.py")}

    assert set() == (NEEDED | modules) - names
    assert set() == {name for name in names if name.startswith("tests/") or name.endswith("DESIGN.md")}


def test_programs_import_the_client(threefold, tmp_path):
    """By the name of the project."""
    python = str(Path(threefold).with_name("python"))
    program = "import threefold; print(threefold.Client.__module__, threefold.Handler.__doc__[:18])"

    assert "threefold.client Stores log records\n" == run([python, "-c", program], tmp_path, {})


def test_the_program_names_its_version(threefold, tmp_path):
    """It is the one in pyproject.toml."""
    assert f"threefold {VERSION}\n" == run([threefold, "--version"], tmp_path, {})


def test_the_program_has_the_protections_of_every_entry_point(threefold):
    """Output that cannot be written, and streams that the caller closed, are one sentence or nothing."""
    ended = [
        subprocess.run(
            ["sh", "-c", f"'{threefold}' {arguments}"], capture_output=True, text=True, check=False, timeout=60
        )
        for arguments in ("config show >/dev/full", "config show <&- >&- 2>&-")
    ]

    assert [
        (1, "threefold: the output cannot be written: No space left on device\n"),
        (0, ""),
    ] == [(one.returncode, one.stderr) for one in ended]


def test_the_packaged_configuration_is_the_default(threefold, tmp_path):
    """A config.toml in the current folder precedes it."""
    environ = {"XDG_STATE_HOME": str(tmp_path / "state")}

    def source():
        shown = json.loads(run([threefold, "config", "show", "-o", "json"], tmp_path, environ))
        (found,) = [str(one["source"]) for one in shown if one["key"] == "messages-service"]
        return found

    assert source().endswith("site-packages/common/default.toml")
    run([threefold, "config", "init", "--config", "config.toml"], tmp_path, environ)
    assert "file:config.toml" == source()


@pytest.mark.usefixtures("running")
def test_a_cluster_runs_without_a_checkout(threefold, environ, tmp_path):
    """Messages are sent, read, exported and imported; another program's config.toml does not stop a read."""
    run([threefold, "send", "one", "two"], tmp_path, environ)
    exported = run([threefold, "export"], tmp_path, environ)
    run([threefold, "import"], tmp_path, environ, stdin=exported)
    shown = run([threefold, "-o", "ndjson", "read"], tmp_path, environ)

    assert ["one", "two"] == [json.loads(line)["msg"] for line in shown.splitlines()]
    assert ["one", "two"] == [json.loads(line)["msg"] for line in exported.splitlines()]
    for foreign in (b'title = "blog"\n[storage]\npath = 1\n', b"\xff not TOML"):
        (tmp_path / "config.toml").write_bytes(foreign)
        try:
            assert shown == run([threefold, "-o", "ndjson", "read"], tmp_path, environ | {"FACADE_URL": ""})
        finally:
            (tmp_path / "config.toml").unlink()
    assert 3 == len(list((tmp_path / "state" / "threefold" / "data").glob("journal-*.sqlite")))


WITHOUT_UNIX = """
import os, sys
sys.modules.update(dict.fromkeys(["fcntl", "pwd", "grp", "resource", "termios", "common", "scripts"]))
del os.fork, os.register_at_fork
import logging, threefold, threefold.__main__
logging.getLogger().addHandler(threefold.Handler(sys.argv[1]))
logging.warning("installed")
"""


@pytest.mark.needs("hatchling", "uv")
def test_the_client_is_a_distribution_of_its_own(tmp_path):
    """It has one typed package, and needs only urllib3: nothing of the server, and nothing of Unix."""
    site, info = tmp_path / "site", f"threefold_client-{VERSION}.dist-info"
    with zipfile.ZipFile(build(ROOT / "scripts" / "client", tmp_path)) as archive:
        archive.extractall(site)
    required = [
        line for line in (site / info / "METADATA").read_text().splitlines() if line.startswith("Requires-Dist")
    ]

    assert {"threefold", info} == {path.name for path in site.iterdir()}
    assert [True] == ["urllib3" in line for line in required]
    assert [True, False] == [(site / "threefold" / name).exists() for name in ("py.typed", "hatch_build.py")]
    (site / "urllib3").symlink_to(Path(urllib3.__file__).parent)
    with collecting() as facade:
        run([sys.executable, "-S", "-c", WITHOUT_UNIX, facade.url], site, {})
    assert ["installed"] == facade.texts()
    assert "threefold = threefold.program:run" in (site / info / "entry_points.txt").read_text()
    assert "--journal" in run([sys.executable, "-S", "-m", "threefold", "collect", "--help"], site, {})
