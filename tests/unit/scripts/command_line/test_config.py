"""Tests of `threefold config`."""

import json

import pytest
from click.testing import CliRunner

from common.config import PACKAGED
from common.errors import ConfigError, FatalError
from scripts.command_line.admin import config
from scripts.launcher.free_ports import write_config


@pytest.fixture
def file(tmp_path):
    """A configuration file."""
    write_config(tmp_path / "config.toml", more="[limits]\nqueued = 9\n")
    return tmp_path / "config.toml"


def run(command, path, *arguments, **environ):
    """Run a command of the group on a file."""
    return CliRunner().invoke(config.main, [command, "--config", str(path), *arguments], env=environ)


def test_a_valid_configuration_is_one_sentence(file):
    """The exit code is 0."""
    ended = run("check", file)

    assert 0 == ended.exit_code
    assert f"the configuration {file} is valid\n" == ended.output


def test_an_invalid_configuration_is_the_error_of_a_start(file):
    """In the file, in the environment, or in the file of tokens, which is read, too."""
    missing = file.with_name("none.toml")
    ended = [
        run("check", missing),
        run("check", file, THREEFOLD_LIMITS__QUEUED="0"),
        run("check", file, THREEFOLD_SECURITY__TOKENS="none.toml"),
    ]

    assert [ConfigError] * 3 == [type(one.exception) for one in ended]
    assert str(ended[1].exception).startswith("THREEFOLD_LIMITS__QUEUED is '0': ")
    assert f"cannot read the token file {missing}" in str(ended[2].exception)


def test_each_key_is_shown_with_its_source(file):
    """A default, the file, or a variable; in each form. In a pipe, the columns of the table are separated by tabs."""
    environ = {"THREEFOLD_FACADE__THREADS": "7"}
    shown = json.loads(run("show", file, "-o", "json", **environ).output)
    by_key = {(one["table"], one["key"]): (one["value"], one["source"]) for one in shown}
    table = run("show", file, **environ).output.splitlines()

    assert (9, f"file:{file}") == by_key["limits", "queued"]
    assert (7, "THREEFOLD_FACADE__THREADS") == by_key["facade", "threads"]
    assert (1, "default") == by_key["facade", "workers"]
    assert (f"threefold-{file.parent.name}", f"file:{file}") == by_key["hazelcast", "hazelcast-cluster-name"]
    assert shown == [json.loads(line) for line in run("show", file, "-o", "ndjson", **environ).output.splitlines()]
    assert [
        "key\tvalue\tsource",
        *(f"[{one['table']}] {one['key']}\t{json.dumps(one['value'])}\t{one['source']}" for one in shown),
    ] == table


def test_the_packaged_file_is_a_start_for_an_own_one(tmp_path):
    """A file that exists is not overwritten, and an error of the system is one sentence."""
    path = tmp_path / "state" / "config.toml"
    ended = run("init", path)
    assert 0 == ended.exit_code
    assert f"wrote {path}\n" == ended.output
    assert PACKAGED.read_text() == path.read_text()

    errors = [run("init", one).exception for one in (path, path / "config.toml")]
    assert [FatalError, FatalError] == [type(error) for error in errors]
    assert str(errors[0]).startswith(f"{path} already exists")
    assert [f"cannot write {path / 'config.toml'}: File exists"] == list(map(str, errors[1:]))
