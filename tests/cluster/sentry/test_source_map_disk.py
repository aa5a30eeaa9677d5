"""What source maps need of a host's disks: room for a burst of uploads, and no writable temporary folder."""

import contextlib
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.cluster.loopback_site import site  # noqa: F401 (a fixture)
from tests.support.cluster.sentry_hosts import add_dsn_at, is_applied, listed_maps, map_of
from tests.support.served import LONGEST_S, Foreground
from tests.support.source_maps import bundle, large_map, new_debug_id, poster_at, upload
from tests.support.waiting import eventually

LIMIT_BYTES = 50_000_000
UPLOAD_BYTES = 2_000_000


def used_bytes(folder):
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(f"{parent}/{name}").st_size  # noqa: PTH116
    return total


def test_a_burst_of_uploads_takes_at_most_twice_the_limit_and_one_upload(site, tmp_path, monkeypatch):  # noqa: F811
    """Without the wait, these uploads would take twice their own size, because of their chunks."""
    monkeypatch.setenv("THREEFOLD_STORAGE__SOURCE_MAPS_GB", str(LIMIT_BYTES / 1e9))
    site.serve(1, "--data", str(tmp_path / "data")).wait_for("ready")
    address = site.address(1)
    add_dsn_at(address, "shop")
    sizes = [used_bytes(tmp_path / "data")]

    def upload_one(seed):
        return upload(poster_at(address), bundle({new_debug_id(): large_map(seed, UPLOAD_BYTES)}))[1].get("state")

    def has_ended():
        sizes.append(used_bytes(tmp_path / "data"))
        return all(result.done() for result in results)

    with ThreadPoolExecutor(2) as builds:
        results = [builds.submit(upload_one, seed) for seed in range(28)]
        eventually(has_ended, timeout_s=300)

    assert {"ok"} == {result.result() for result in results}
    assert sum(listed_maps(address).values()) > LIMIT_BYTES - 2 * UPLOAD_BYTES
    assert max(sizes) - sizes[0] <= 2 * LIMIT_BYTES + UPLOAD_BYTES


@pytest.mark.needs("bwrap", "root")
def test_maps_work_where_only_the_data_folder_is_writable(site, tmp_path):  # noqa: F811 (a fixture)
    """That is so in the Compose example. The large chunk passes through a temporary file too."""
    (data := tmp_path / "data").mkdir(mode=0o700)
    address, debug_id = site.address(1), new_debug_id()
    read_only = ["bwrap", "--die-with-parent", "--ro-bind", "/", "/", "--dev", "/dev", "--bind", data, data]
    serve = [sys.executable, "-m", "scripts.cli", "serve", "--host", address, "--data", data]
    environ = os.environ | {"THREEFOLD_CONFIG": str(site.config)}
    site.started.append(Foreground([*read_only, *serve], tmp_path / "serve.log", cwd=ROOT, env=environ))
    site.started[-1].wait_for("ready")
    dsn = add_dsn_at(address, "shop")

    maps = {debug_id: map_of(debug_id), new_debug_id(): large_map(1, 3_000_000)}
    assert "ok" == upload(poster_at(address), bundle(maps), chunk_bytes=4_000_000)[1].get("state")
    eventually(lambda: is_applied(address, dsn, debug_id), timeout_s=LONGEST_S)
