"""The data folder of an earlier release's `threefold serve` opens whole at another path, with its archive.

log/test_history_upgrade.py moves the folders of the releases that had no `serve`.
"""

import os
import shutil
import subprocess
import sys

import pytest

from tests.support.machine import LONGEST_S, NEEDS, ROOT_USER, Host, copy
from tests.support.served import Foreground
from tests.support.stored_lines import fingerprint, lines, lines_in_bucket, lines_in_folder
from tests.support.versions import checkout_of

pytestmark = pytest.mark.needs("git", *NEEDS)

ARCHIVED, RECENT, OF_ANOTHER_LOG = lines("a", range(300)), lines("a", range(300, 330)), lines("b", range(70))


@pytest.mark.parametrize("release", ["4a33425", "8aca96bf"])  # the first and the last with its path only in serve.toml
def test_the_moved_folder_of_a_release_opens_whole(machine, tmp_path, release):
    """First its old path is gone; then another log is there, which nothing may read or change."""
    host = Host(machine, "moved", port=6_100, bucket=machine.directory("bucket", ROOT_USER))
    successor = Host(machine, "old", port=host.port)
    fill_with_release(host, checkout_of(release, tmp_path), successor.data)
    successor.data.rename(host.data)
    for folder in (host.data, host.bucket):
        copy(folder, tmp_path / folder.name)

    assert_opens_whole(host, machine.folder / "first-backup")

    for folder in (host.data, host.bucket):
        shutil.rmtree(folder)
        copy(tmp_path / folder.name, folder)
    assert successor.start().post(OF_ANOTHER_LOG)
    successor.stop()
    before = fingerprint(successor.data)

    assert_opens_whole(host, machine.folder / "second-backup")
    assert before == fingerprint(successor.data)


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
