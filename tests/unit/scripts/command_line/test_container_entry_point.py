"""The defaults of the image. tests/cluster/containers runs it."""

import os
from unittest import mock

import pytest

from common import config
from scripts.command_line import container_entry_point, program


@pytest.fixture
def settings_of(tmp_path):
    """The settings that a command line gets with a mounted file."""

    def settings_of(line, text):
        (file := tmp_path / "config.toml").write_text(text)
        environ = {"THREEFOLD_CONFIG": str(file)}
        return config.load(file, environ | container_entry_point.defaults(line.split(), environ))

    return settings_of


@pytest.mark.parametrize("line", ["serve --port 6000", "--data collect serve --port=6000 --host status"])
def test_a_host_with_the_users_arguments_and_file_still_requires_a_token(settings_of, line):
    settings = settings_of(line, "[storage]\nretention_days = 7")

    assert settings.security.require_token
    assert "0.0.0.0:6000" == settings.facade.address
    assert "/data" == settings.storage.directory


def test_the_users_settings_are_kept(settings_of):
    settings = settings_of("serve", 'storage.directory = "/data/log"\nsecurity.require_token = false')

    assert not settings.security.require_token
    assert "/data/log" == settings.storage.directory


def test_the_file_of_the_option_precedes_that_of_the_environment(settings_of, tmp_path):
    (tmp_path / "own.toml").write_text("security.require_token = false")
    assert not settings_of(f"serve --config {tmp_path}/own.toml", "# defaults").security.require_token


def test_another_command_gets_only_the_folder_and_an_invalid_file_is_left_to_the_command(tmp_path):
    environ = {"THREEFOLD_CONFIG": str(tmp_path / "config.toml")}
    (tmp_path / "config.toml").write_text("# defaults")
    assert {"THREEFOLD_STORAGE__DIRECTORY": "/data"} == container_entry_point.defaults(["status"], environ)
    (tmp_path / "config.toml").write_text("[")
    assert {} == container_entry_point.defaults(["serve"], environ)


def test_the_collector_keeps_its_state_in_the_volume():
    assert {"XDG_STATE_HOME": "/own"} == container_entry_point.defaults(["collect"], {"XDG_STATE_HOME": "/own"})
    assert {"XDG_STATE_HOME": "/data"} == container_entry_point.defaults(
        ["--url", "http://logs", "collect", "serve"], {}
    )


@pytest.mark.parametrize("init", ["python /bin/threefold", "docker-init -- threefold", "python -m scripts.cli"])
def test_other_commands_in_the_container_find_the_folder_and_the_file_of_its_host(init, tmp_path, monkeypatch):
    """Else the health check would fail, and `tokens add` would edit another file."""
    (command_line := tmp_path / "cmdline").write_text(
        f"{init} --data=/logs serve --config /my.toml ".replace(" ", "\0")
    )
    monkeypatch.setattr(container_entry_point, "INIT_ARGUMENTS", command_line)

    variables = container_entry_point.paths_of_host(container_entry_point.main_arguments())

    assert {"THREEFOLD_CONFIG": "/my.toml", "THREEFOLD_STORAGE__DIRECTORY": "/logs"} == variables


def test_the_first_argument_may_be_a_module():
    words = ("facade", "nodes", "registry", "scripts.cli", "serve", "--url=http://a.example")

    assert [*words[:4]] == [*filter(container_entry_point.is_module, words)]


def test_no_value_of_an_option_is_taken_for_the_command():
    """`serve` would miss its defaults."""
    with_values = {name for option in program.main.params if not option.is_flag for name in option.opts}

    assert with_values <= {*container_entry_point.OPTIONS}


@pytest.fixture
def started(tmp_path, monkeypatch):
    """Runs a command line in a container with a main command. Returns the modules that run, and FACADE_TOKEN."""

    def start(main_command, *arguments, **environ):
        modules = []
        monkeypatch.setattr(container_entry_point, "main_arguments", lambda: [main_command])
        monkeypatch.setattr(
            container_entry_point, "_run_module", lambda name, given: modules.append(" ".join([name, *given]))
        )
        monkeypatch.setattr("sys.argv", ["threefold", *arguments])
        with mock.patch.dict(os.environ, environ, THREEFOLD_CONFIG=str(tmp_path / "absent.toml")):
            container_entry_point.run()
            return modules, os.environ.get("FACADE_TOKEN")

    return start


@pytest.mark.parametrize(
    ("main_command", "line", "expected"),
    [
        ("serve", "threefold status", ["scripts.cli status"]),
        ("serve", "health --alive", ["scripts.launcher.ping --alive"]),
        ("collect", "health", []),
    ],
)
def test_the_health_check_asks_a_host_but_no_collector(started, main_command, line, expected):
    modules, _ = started(main_command, *line.split())
    assert expected == modules


def test_a_token_comes_from_a_file_or_a_variable_and_no_error_shows_the_name_of_the_file(started, tmp_path):
    (file := tmp_path / "token").write_text("sesame\n")
    _, token = started("collect", "collect", FACADE_TOKEN_FILE=str(file))
    assert "sesame" == token
    with pytest.raises(SystemExit, match="both set"):
        started("collect", "collect", FACADE_TOKEN_FILE=str(file), FACADE_TOKEN=token)
    with pytest.raises(SystemExit, match="cannot read") as raised:
        started("collect", "collect", FACADE_TOKEN_FILE=token)
    assert "sesame" not in str(raised.value)


@pytest.mark.parametrize(("main_command", "folder"), [("serve", "/logs"), ("collect", "/data")])
def test_a_command_runs_with_the_folder_of_a_host_or_else_with_the_volume(tmp_path, monkeypatch, main_command, folder):
    folders = []
    monkeypatch.setattr(container_entry_point, "main_arguments", lambda: [main_command, "--data", "/logs"])
    monkeypatch.setattr(
        "runpy.run_module", lambda *_, **_options: folders.append(os.environ["THREEFOLD_STORAGE__DIRECTORY"])
    )
    monkeypatch.setattr("sys.argv", ["threefold"])
    (tmp_path / "config.toml").write_text("# defaults")
    with mock.patch.dict(os.environ, THREEFOLD_CONFIG=str(tmp_path / "config.toml")):
        container_entry_point.run()
    assert [folder] == folders
