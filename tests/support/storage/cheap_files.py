"""Fixtures that make files cheap, and journals in them. A conftest.py applies them to its folder."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from nodes.storage.db import disk_reserve

MEMORY = "/dev/shm"  # noqa: S108 (tempfile chooses the names in it)
NEEDED_BYTES = 2 << 30  # containers often have only 64 MB there


@pytest.fixture
def tmp_path(request, tmp_path_factory):
    """A folder in memory if possible, where a flush costs nothing. With `--basetemp` it is there, and is kept."""
    has_memory = os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free > NEEDED_BYTES
    has_memory = has_memory and not os.statvfs(MEMORY).f_flag & os.ST_NOEXEC  # some tests write scripts
    if not has_memory or any(str(word).startswith("--basetemp") for word in request.config.invocation_params.args):
        yield tmp_path_factory.mktemp("test")
        return
    with tempfile.TemporaryDirectory(prefix="threefold-", dir=MEMORY, ignore_cleanup_errors=True) as folder:
        yield Path(folder)


@pytest.fixture(autouse=True)
def small_reserve(request, monkeypatch):
    """Only a full disk uses the reserve, so only tests that need root, to mount one, allocate all of it."""
    if not request.node.get_closest_marker("needs"):
        monkeypatch.setattr(disk_reserve, "RESERVE_BYTES", disk_reserve.STEP_BYTES)
