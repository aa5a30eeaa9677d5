"""Tests of scripts.prepare without Java; tests/cluster/hazelcast/test_prepare.py makes a real archive."""

from pathlib import Path

import psutil
import pytest
from click.testing import CliRunner

from common.errors import FatalError
from nodes.hazelcast import java_and_jar_lookup
from scripts.launcher import prepare_java


@pytest.fixture
def environ(tmp_path):
    """The variables for a folder that looks like a Java of version 25, an empty jar and an empty cache."""
    home = tmp_path / "java"
    (home / "bin").mkdir(parents=True)
    (home / "bin" / "java").touch(mode=0o755)
    (home / "release").write_text('JAVA_VERSION="25.0.1"\n')
    (tmp_path / "x.jar").touch()
    return {
        "JAVA_HOME": str(home),
        "HAZELCAST_JAR": str(tmp_path / "x.jar"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
    }


def run(environ):
    """Run the command with these variables."""
    return CliRunner().invoke(prepare_java.main, [], env=environ)


def test_there_is_nothing_to_do_if_the_archive_exists(environ):
    """The command only says which Java and jar will be used, and leaves the archive alone."""
    archive = java_and_jar_lookup.find(environ).archive
    archive.parent.mkdir(parents=True)
    archive.write_bytes(b"made before")
    ended = run(environ)

    assert 0 == ended.exit_code
    assert f"ready: Java 25 in {environ['JAVA_HOME']}, x.jar\n" == ended.output
    assert b"made before" == archive.read_bytes()


def test_an_archive_that_cannot_be_made_is_not_fatal(environ):
    """Members start without it, only slower; the command says why."""
    Path(environ["XDG_CACHE_HOME"]).write_text("a file in the place of the folder")
    ended = run(environ)
    first, second, last = ended.output.splitlines()

    assert 0 == ended.exit_code
    assert "preparing Java for Hazelcast, once: about 5 s" == first
    assert second.startswith("members will start slower, without a class-data archive: ")
    assert environ["XDG_CACHE_HOME"] in second
    assert last.startswith("ready: Java 25")


def test_a_missing_jar_is_fatal(environ, tmp_path):
    """Without it no member can start, and nothing is prepared."""
    ended = run(environ | {"HAZELCAST_JAR": str(tmp_path / "none.jar")})

    assert isinstance(ended.exception, FatalError)
    assert "none.jar, which is not a file" in str(ended.exception)
    assert "" == ended.output


def test_a_java_that_hangs_is_reported_and_holds_the_start_only_until_the_limit(environ, monkeypatch):
    Path(environ["JAVA_HOME"], "bin", "java").write_text("#!/bin/sh\nexec sleep 600\n")
    for name, value in environ.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(prepare_java, "REPORT_S", 0.05)
    lines = []
    runtime = prepare_java.prepare(lines.append, limit_s=0.4)

    assert "still preparing Java" in lines[1]
    assert "it was not ready after" in lines[-1]
    assert not runtime.archive.exists()
    assert [] == [child for child in psutil.Process().children() if child.name() == "sleep"]
