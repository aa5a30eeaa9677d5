"""Tests of scripts.prepare with a real Java."""

import os
import shutil
import subprocess
import sys

from nodes.hazelcast import java_and_jar_lookup
from scripts.launcher import prepare_java
from scripts.launcher.background_processes import ROOT


def test_the_archive_is_made_once_and_old_archives_are_removed(runtime, tmp_path):
    """The first run writes the archive of this Java and jar, the second one finds it, and few old ones are kept.

    The folder may have any name, in any locale: Java finds the jar in it.
    """
    cache = tmp_path / "übung 'eins'" / "threefold"
    cache.mkdir(parents=True)
    jar = shutil.copy(runtime.jar, cache)
    for number in range(6):
        (cache / f"classes-{number}.jsa").touch()
    environ = os.environ | {"XDG_CACHE_HOME": str(cache.parent), "HAZELCAST_JAR": jar, "LC_ALL": "C"}

    def run():
        return subprocess.run(
            [sys.executable, "-m", "scripts.prepare"], cwd=ROOT, env=environ, capture_output=True, text=True, check=True
        ).stdout

    first, second = run(), run()
    archive = java_and_jar_lookup.find(environ).archive

    notices = [line for line in first[: first.index("ready")].splitlines() if not line.startswith("still preparing")]
    assert ["preparing Java for Hazelcast, once: about 5 s"] == notices
    assert first.endswith(second)
    assert second.startswith(f"ready: Java {runtime.version} in {runtime.home}")
    assert archive.stat().st_size > 10_000_000
    assert prepare_java.KEPT_ARCHIVES == len(list(cache.glob("classes-*.jsa")))


def test_an_archive_that_cannot_be_written_is_reported_and_not_fatal(runtime, tmp_path):
    """Without a writable cache the command says so, and members start without an archive."""
    (tmp_path / "threefold").write_text("a file in the place of the folder")
    environ = os.environ | {"XDG_CACHE_HOME": str(tmp_path), "HAZELCAST_JAR": str(runtime.jar)}
    ended = subprocess.run(
        [sys.executable, "-m", "scripts.prepare"], cwd=ROOT, env=environ, capture_output=True, text=True, check=True
    )

    assert "members will start slower, without a class-data archive: " in ended.stdout
