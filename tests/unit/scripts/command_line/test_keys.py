"""Tests of `threefold keys`: the command that makes, lists and removes keys."""

import os

import pytest
from click.testing import CliRunner

from common.errors import FatalError
from common.security.curve_keyring import OPERATOR
from scripts.command_line.admin import keys
from scripts.launcher.free_ports import write_config

NODE = "127.0.0.1:5002"


@pytest.fixture
def run(tmp_path):
    """Runs a command on a configuration; returns the exit code, and the output or error."""
    write_config(tmp_path / "config.toml")

    def run(*arguments):
        result = CliRunner().invoke(keys.main, [*arguments, "--config", str(tmp_path / "config.toml")])
        error = isinstance(result.exception, FatalError)
        return (1, str(result.exception)) if error else (result.exit_code, result.output)

    return run


def test_all_configured_processes_get_keys(run, tmp_path):
    """Each server and the operator get a pair, whose secret key only its owner may read; a second run keeps them."""
    code, output = run("make")
    folder = tmp_path / "keys"

    assert 0 == code
    assert 7 == len(list(folder.glob("*.pub")))
    assert 7 == output.count("made ")
    assert {0o600} == {file.stat().st_mode & 0o777 for file in folder.glob("*.key")}
    assert 0o700 == folder.stat().st_mode & 0o777
    assert 'keys = "keys"' in output
    assert 7 == run("make")[1].count("kept ")
    assert 7 == run("list")[1].count("yes")
    (folder / f"{OPERATOR}.pub").write_text("ab[/x]cd[red]:smile:\n")  # the alphabet of keys looks like markup
    assert "ab[/x]cd[red]:smile:" in run("list")[1]


def test_one_key_is_made_replaced_and_removed(run, tmp_path):
    """One key is made, replaced and removed by its name; an unknown or invalid name is refused."""
    public = tmp_path / "keys" / f"{OPERATOR}.pub"
    assert 0 == run("make", OPERATOR)[0]
    before = public.read_text()

    assert 0 == run("make", "--replace", OPERATOR)[0]
    assert before != public.read_text()
    assert 0 == run("remove", OPERATOR)[0]
    assert not public.exists()
    assert "there is no public key of" in run("remove", OPERATOR)[1]
    assert "host:port" in run("make", "../../etc/x")[1]
    assert "0.0.0.0:5002 names no single process" in run("make", "0.0.0.0:5002")[1]


def test_a_secret_key_on_another_host_is_not_replaced(run, tmp_path):
    """If there is only the public key of a process, its secret key is on the host of that process."""
    assert 0 == run("make", NODE)[0]
    (tmp_path / "keys" / f"{NODE}.key").unlink()

    assert ".pub and no .key (it belongs only on its own host)" in run("make", NODE)[1]


def test_a_file_that_cannot_be_written_is_named(tmp_path):
    """The error names the file."""
    (tmp_path / "file").write_text("")

    with pytest.raises(FatalError, match=os.fspath(tmp_path / "file")):
        keys.write_pair(tmp_path / "file", NODE)


def test_no_key_is_removed_if_one_of_the_names_is_unknown(run, tmp_path):
    (config := tmp_path / "config.toml").write_text(config.read_text() + '[security]\nkeys = "own"')
    run("make", OPERATOR)
    assert "no public key of" in run("remove", OPERATOR, NODE)[1]
    assert (tmp_path / "own" / f"{OPERATOR}.pub").exists()


def test_a_secret_is_never_replaced_even_if_its_folder_has_no_tokens(tmp_path):
    (tmp_path / "cluster.secret").write_text("in use")
    assert 1 == CliRunner().invoke(keys.main, ["init", str(tmp_path)]).exit_code
    assert "in use" == (tmp_path / "cluster.secret").read_text()
