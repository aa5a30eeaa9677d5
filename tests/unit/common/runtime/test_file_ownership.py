"""What root writes into a folder belongs to that folder's owner."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from common.runtime import file_ownership
from scripts.launcher.background_processes import ROOT
from tests.support.waiting import eventually

NOBODY = 65_534
pytestmark = [pytest.mark.slow, pytest.mark.needs("root")]


@pytest.fixture
def folder(tmp_path):
    (made := tmp_path / "data").mkdir(mode=0o700)
    os.chown(made, NOBODY, NOBODY)
    return made


def test_new_files_belong_to_the_owner_while_root_still_reads_its_own(folder, tmp_path):
    (secret := tmp_path / "secret").touch(mode=0o600)

    with file_ownership.as_owner_of(folder / "new"), ThreadPoolExecutor() as threads:
        (folder / "new").mkdir()
        threads.submit((folder / "new" / "file").write_bytes, secret.read_bytes()).result()
    (folder / "afterwards").touch()

    owners = {file.name: (file.stat().st_uid, file.stat().st_gid) for file in folder.rglob("*")}
    assert {"new": (NOBODY, NOBODY), "file": (NOBODY, NOBODY), "afterwards": (0, 0)} == owners


PARENT = """
import pathlib, subprocess, sys
from common.runtime import file_ownership, process_setup
CHILD = '''
import pathlib, sys
from common.runtime import file_ownership
with file_ownership.as_owner_of(pathlib.Path(sys.argv[1])):
    print("running", flush=True)
    sys.stdin.read()
'''
with file_ownership.as_owner_of(pathlib.Path(sys.argv[1])):
    subprocess.run([sys.executable, "-c", CHILD, sys.argv[1]], preexec_fn=process_setup.die_with_parent())
"""


def test_a_child_still_dies_with_its_parent(folder):
    """Linux forgets that request whenever the file system user changes."""
    command = [sys.executable, "-c", PARENT, folder]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert b"running\n" == parent.stdout.readline()
        parent.kill()
        os.set_blocking(parent.stdout.fileno(), False)

        eventually(lambda: parent.stdout.read() == b"")  # The child has closed the pipe.
