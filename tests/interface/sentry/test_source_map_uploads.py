"""Sentry's real build tools upload source maps with only their settings changed. `.ci/sentry` installs them."""

import json
import os
import shutil
import subprocess

import pytest

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from tests.support import commands
from tests.support.host import running_host

pytestmark = pytest.mark.needs("node", "git", "sentry/bundlers.mjs")

BUILT = ROOT / "build" / "sentry"
PROGRAMS = BUILT / "node_modules" / ".bin"
NO_TELEMETRY = {"DO_NOT_TRACK": "1", "SENTRY_CLI_NO_TELEMETRY": "1", "SENTRY_CLI_NO_UPDATE_CHECK": "1"}


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    with running_host(tmp_path_factory.mktemp("host")) as cluster:
        with Client(commands.url(cluster)) as client:
            client.add_dsn("shop")
        yield cluster


def run(host, folder, *command, project="shop"):
    """Run a tool, and return its output. It gets no other variables, so it knows of no second server."""
    settings = {"URL": commands.url(host), "AUTH_TOKEN": "unused", "ORG": "any", "PROJECT": project}
    environ = {"PATH": os.environ["PATH"], "HOME": str(folder), "SENTRY_DISABLE_UPDATE_CHECK": "true", **NO_TELEMETRY}
    environ |= {f"SENTRY_{name}": value for name, value in settings.items()}
    ended = subprocess.run(command, cwd=folder, env=environ, capture_output=True, text=True, check=False, timeout=300)
    return ended.stdout + ended.stderr


def build(host, folder, bundler, project="shop", **release):
    arguments = (bundler, commands.url(host), "unused", project, folder / "dist", json.dumps(release))
    return run(host, folder, "node", BUILT / "bundlers.mjs", *arguments, project=project)


def make_checkout(host, folder):
    """Make the folder a git repository with a remote and two commits."""
    run(host, folder, "git", "init")
    run(host, folder, "git", "remote", "add", "origin", "https://git.example/acme/shop.git")
    author = ("-c", "user.name=Ada", "-c", "user.email=ada@example.org")
    for message in ("Add a cart", "Add a checkout"):
        run(host, folder, "git", *author, "commit", "--allow-empty", "-m", message)


def latest_debug_id(host):
    return commands.objects(commands.run(host, "-o", "ndjson", "source-maps", "list").stdout)[0]["id"]


def scripts_in(folder):
    return "".join(path.read_text() for path in (folder / "dist").rglob("*.js"))


@pytest.mark.parametrize(
    ("bundler", "commits"), [("vite", {"auto": True}), ("webpack", {"repo": "acme/shop", "commit": "a1" * 20})]
)
def test_a_plugin_uploads_the_map_of_its_script_and_no_option_of_the_release_fails(host, tmp_path, bundler, commits):
    make_checkout(host, tmp_path)
    deploy = {"env": "staging", "name": "nightly", "url": "https://shop.example", "time": 30}
    output = build(host, tmp_path, bundler, setCommits=commits, deploy=deploy, finalize=True, dist="web")

    assert "Successfully uploaded" in output
    assert "Error" not in output
    assert latest_debug_id(host) in scripts_in(tmp_path)


def test_a_plugin_prints_the_right_names_for_an_unknown_project(host, tmp_path):
    assert "known: shop" in build(host, tmp_path, "vite", project="shopp")


def test_the_command_line_takes_a_release_through_its_steps(host, tmp_path):
    make_checkout(host, tmp_path)
    for step in (
        "releases new 1.0",
        "releases set-commits 1.0 --auto",
        "releases finalize 1.0",
        "deploys new --release 1.0 --env staging",
    ):
        assert "error" not in run(host, tmp_path, PROGRAMS / "sentry-cli", *step.split())


def test_the_command_line_uploads_maps_once_they_have_debug_ids_and_an_admin_deletes_one(host, tmp_path):
    shutil.copy(BUILT / "cart.js", tmp_path)
    run(host, tmp_path, PROGRAMS / "esbuild", "cart.js", "--minify", "--sourcemap", "--outdir=dist")
    upload = (PROGRAMS / "sentry-cli", "sourcemaps", "upload", "--release", "1.0", "dist")
    assert "sourcemaps inject" in run(host, tmp_path, *upload)

    run(host, tmp_path, PROGRAMS / "sentry-cli", "sourcemaps", "inject", "dist")
    assert "error" not in run(host, tmp_path, *upload)

    debug_id = latest_debug_id(host)
    assert debug_id in scripts_in(tmp_path)
    assert debug_id in commands.run(host, "sources").stderr
    assert "deleted cart.js.map of shop\n" == commands.run(host, "source-maps", "delete", debug_id).stdout
    assert debug_id not in commands.run(host, "source-maps", "list").stdout
