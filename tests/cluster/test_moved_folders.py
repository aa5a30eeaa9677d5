"""The data folder of an earlier release's `threefold serve` opens whole at another path, with its archive.

log/test_history_upgrade.py moves the folders of the releases that had no `serve`.
"""

import os
import subprocess
import sys

import pytest

from tests.support.machine import LONGEST_S, NEEDS, ROOT_USER, Host
from tests.support.served import Foreground
from tests.support.stored_lines import fingerprint, lines, lines_in_bucket, lines_in_folder
from tests.support.versions import checkout_of

pytestmark = pytest.mark.needs("git", *NEEDS)

FIRST, LAST = "4a33425", "8aca96bf"  # of the releases that had the path of their folder only in serve.toml
ARCHIVED, RECENT, OF_ANOTHER_LOG = lines("a", range(300)), lines("a", range(300, 330)), lines("b", range(70))


def test_the_moved_folder_of_a_release_opens_whole_if_its_old_path_is_gone(machine, tmp_path):
    host, _ = moved_host(machine, checkout_of(LAST, tmp_path))

    assert_opens_whole(host, machine.folder / "backup")


def test_the_moved_folder_of_a_release_opens_whole_if_another_log_is_at_its_old_path(machine, tmp_path):
    """Nothing may read or change that log."""
    host, successor = moved_host(machine, checkout_of(FIRST, tmp_path))
    assert successor.start().post(OF_ANOTHER_LOG)
    successor.stop()
    before = fingerprint(successor.data)

    assert_opens_whole(host, machine.folder / "backup")
    assert before == fingerprint(successor.data)


def moved_host(machine, checkout):
    """A host with a folder that a release has filled at another path, and a new host at that path."""
    host = Host(machine, "moved", port=6_100, bucket=machine.directory("bucket", ROOT_USER))
    successor = Host(machine, "old", port=host.port)
    fill_with_release(host, checkout, successor.data)
    successor.data.rename(host.data)
    return host, successor


def fill_with_release(host, checkout, data):
    """Let a release store ARCHIVED and RECENT in `data`, with the port and the bucket of a host. It is then killed."""
    config = checkout / "moved.toml"
    config.write_text(f'[storage]\nengine = "embedded"\n[archive]\nurl = "{host.bucket.as_uri()}"\n')
    environ = os.environ | {"THREEFOLD_CONFIG": str(config), "XDG_STATE_HOME": str(checkout / "state")}
    options = {"cwd": checkout, "env": environ}
    program = [sys.executable, "-m", "scripts.cli"]
    serving = Foreground([*program, "serve", "--port", str(host.port), "--data", data], checkout / "log", **options)
    try:
        serving.wait_for("ready")
        assert host.post(ARCHIVED)
        compact = [*program, "cluster", "--config", data / "serve.toml", "compact"]
        subprocess.run(compact, check=True, timeout=LONGEST_S, **options)
        assert host.post(RECENT)
    finally:
        serving.kill()
    assert set(ARCHIVED) <= lines_in_bucket(host.bucket)


def assert_opens_whole(host, backup):
    """The commands come before the first start, which would rewrite serve.toml."""
    assert str(host.journal) in host.must("repair", "--dry-run")
    host.must("backup", backup, "--full")
    assert {*ARCHIVED, *RECENT} == lines_in_folder(backup)

    assert ARCHIVED + RECENT == host.start().texts()
    host.must("cluster", "compact")
    assert {*ARCHIVED, *RECENT} == lines_in_bucket(host.bucket)
    assert "repair" not in host.warnings()
    host.stop()
