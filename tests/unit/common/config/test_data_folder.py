"""Tests of common.config.data_folder_lookup: how commands find the hosts of a configuration."""

import fcntl
import subprocess
from unittest.mock import MagicMock, Mock

import pytest

from common import config
from common.config import data_folder_lookup
from common.config.loading import CHECKOUT


@pytest.fixture
def path(tmp_path):
    (tmp_path / "config.toml").write_text("# defaults")
    return tmp_path / "config.toml"


def test_a_host_has_a_subfolder_unless_the_directory_is_configured(path):
    default = data_folder_lookup.default_folder(path, {})
    assert "serve" == default.name
    assert default.parent == data_folder_lookup.default_folder(
        path, {"THREEFOLD_STORAGE__DIRECTORY": str(default.parent)}
    )


def test_commands_use_the_configuration_of_a_host_only_while_it_runs(path):
    folder = data_folder_lookup.default_folder(path, {})
    folder.mkdir(parents=True)
    with (folder / data_folder_lookup.LOCK).open("w") as lock:
        assert path == data_folder_lookup.running_config(path, {})
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert folder / data_folder_lookup.CONFIG == data_folder_lookup.running_config(path, {})


def test_a_configuration_finds_its_own_folders_with_the_default_first(path, tmp_path):
    environ, other = {"XDG_STATE_HOME": str(tmp_path / "state")}, tmp_path / "other.toml"
    other.write_text("# defaults")
    default = data_folder_lookup.default_folder(path, environ)
    for started_with, folder in ((path, tmp_path / "a"), (other, tmp_path / "b"), (path, default)):
        folder.mkdir(parents=True)
        (folder / data_folder_lookup.CONFIG).write_text(data_folder_lookup.started_with_line(started_with))
        data_folder_lookup.remember(started_with, folder, environ)
    assert [default, tmp_path / "a"] == data_folder_lookup.folders_of(path, environ)
    assert data_folder_lookup.was_started_with(default, path)
    assert not data_folder_lookup.was_started_with(default, other)
    (default / data_folder_lookup.CONFIG).write_text("# of an earlier release")
    assert data_folder_lookup.was_started_with(default, other)


def test_a_removed_folder_is_forgotten_and_the_others_are_not(path, tmp_path):
    environ = {"XDG_STATE_HOME": str(tmp_path / "state")}
    for name in ("kept", "removed", "new"):
        (tmp_path / name).mkdir()
        data_folder_lookup.remember(path, tmp_path / name, environ)
        if name == "removed":
            (tmp_path / name).rmdir()
    links = (tmp_path / "state" / "threefold" / data_folder_lookup.LINKS).iterdir()
    assert {"kept", "new"} == {link.readlink().name for link in links}


def test_an_invalid_configuration_is_left_to_the_command(path):
    path.write_text("[broken")
    assert path == data_folder_lookup.running_config(path, {})


def test_a_folder_without_files_has_no_host(path, tmp_path):
    assert not data_folder_lookup.is_running(tmp_path)
    assert not data_folder_lookup.was_started_with(tmp_path, path)
    assert [] == data_folder_lookup.folders_of(path, {"XDG_STATE_HOME": str(tmp_path)})


def test_a_host_starts_although_the_state_folder_cannot_be_written(path, tmp_path):
    data_folder_lookup.remember(path, tmp_path, {"XDG_STATE_HOME": str(path)})
    assert [path] == list(tmp_path.iterdir())


def test_a_host_is_found_by_a_link_to_its_configuration_even_after_that_was_repointed(path, tmp_path):
    environ, link, folder = {"XDG_STATE_HOME": str(tmp_path)}, tmp_path / "current.toml", tmp_path / "host"
    link.symlink_to(path)
    folder.mkdir()
    (folder / data_folder_lookup.CONFIG).write_text(data_folder_lookup.started_with_line(link))
    data_folder_lookup.remember(path, folder, environ)
    data_folder_lookup.remember(link, folder, environ)
    link.unlink()
    link.write_text("# the next release")
    for name in (path, link):
        assert data_folder_lookup.was_started_with(folder, name)
        assert [folder] == data_folder_lookup.folders_of(name, environ)


@pytest.mark.parametrize(("second", "runs"), [(MagicMock(), True), (TimeoutError, False)])
def test_a_cluster_runs_if_any_of_its_registries_listens(monkeypatch, second, runs):
    monkeypatch.setattr(
        data_folder_lookup, "socket", Mock(**{"create_connection.side_effect": [ConnectionRefusedError, second]})
    )
    assert runs == data_folder_lookup.has_registry(config.check({"registry": {"addresses": ["a.test:1", "b.test:1"]}}))


@pytest.fixture
def stock(tmp_path, monkeypatch):
    """The configurations of a checkout and of an installed package, and the environment of their user."""
    (tmp_path / "checkout/common").mkdir(parents=True)
    (tmp_path / "checkout/common/default.toml").touch()
    (tmp_path / "checkout/config.toml").write_text("# defaults")
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    environ = {"XDG_STATE_HOME": str(tmp_path / "state")}
    return tmp_path / "checkout/config.toml", tmp_path / "state/threefold/config.toml", environ


def serve(path, environ):
    """Leave what a host without `--data` leaves, and return its folder."""
    folder = data_folder_lookup.default_folder(path, environ)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / data_folder_lookup.CONFIG).write_text(data_folder_lookup.started_with_line(path))
    data_folder_lookup.remember(path, folder, environ)
    return folder


def test_a_checkout_and_an_installed_package_share_a_new_log_in_the_state_folder(stock, path):
    checkout, installed, environ = stock
    folder = serve(checkout, environ)
    assert installed.parent / "data/serve" == folder
    assert [folder] == data_folder_lookup.folders_of(installed, environ)
    assert data_folder_lookup.was_started_with(folder, installed)
    assert path.parent / "data/serve" == serve(path, environ)


@pytest.mark.parametrize("place", ["checkout", "work"])
def test_an_existing_log_stays_in_use_and_is_then_found_from_any_folder(stock, tmp_path, monkeypatch, place):
    checkout, installed, environ = stock
    (existing := tmp_path / place / "data/serve").mkdir(parents=True)
    assert existing == serve(checkout, environ)
    monkeypatch.chdir(tmp_path)
    assert existing == serve(installed, environ)
    assert existing == serve(checkout, environ)


def test_a_new_log_does_not_hide_that_of_a_checkout(stock):
    checkout, installed, environ = stock
    (existing := checkout.parent / "data/serve").mkdir(parents=True)
    new = serve(installed, environ)
    assert existing == serve(checkout, environ)
    assert [new, existing] == data_folder_lookup.stock_logs(installed, environ)


def test_the_defaults_never_take_the_log_of_a_users_own_configuration(stock, path, monkeypatch):
    checkout, installed, environ = stock
    data_folder_lookup.remember(checkout, serve(path, environ), environ)
    monkeypatch.chdir(path.parent)
    assert installed.parent / "data/serve" == serve(checkout, environ)


@pytest.mark.parametrize(
    ("served", "kept"),
    [
        ([], []),
        (["serve/journal-5002.sqlite"], ["serve"]),
        (["my logs/a/serve.toml"], ["my logs"]),
        (["served-here"], ["journal-5003.sqlite", "served-here"]),
        (["serve.toml"], ["journal-5003.sqlite", "serve.toml"]),
    ],
)
def test_make_clean_removes_the_data_of_the_launcher_but_no_log_of_serve(tmp_path, served, kept):
    for name in ("journal-5003.sqlite", *served):
        (tmp_path / "data" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "data" / name).touch()
    subprocess.run(["make", "-f", CHECKOUT.parent / "Makefile", "clean"], cwd=tmp_path, check=True)
    assert kept == sorted(entry.name for entry in tmp_path.glob("data/*"))
    assert all((tmp_path / "data" / name).exists() for name in served)
