"""The hint for a missing extra fits how Threefold was installed."""

import sys
import tomllib
from pathlib import Path

import pytest

from common import extras
from common.extras import PythonEnvironment, install_hint
from scripts.launcher.background_processes import ROOT

MCP = "'mcp>=2.4,<3'"
PIPX = {"pipx_metadata.json": "{}"}
UV = {"pyvenv.cfg": "home = /usr/bin\nuv = 0.9.0\n"}


@pytest.mark.parametrize(
    ("files", "has_pip", "needs_sudo", "command"),
    [
        (PIPX, True, False, "pipx inject threefold-2"),
        (PIPX | UV, False, False, "pipx inject threefold-2"),
        ({}, True, False, "'/my env/python' -m pip install"),
        ({}, True, True, "sudo '/my env/python' -m pip install"),
        (UV, False, False, "uv pip install --python '/my env/python'"),
        ({}, False, False, "pip --python '/my env/python' install"),
    ],
)
def test_the_command_is_that_of_the_installer(tmp_path, files, has_pip, needs_sudo, command):
    folder = tmp_path / "threefold-2"  # as after `pipx install --suffix=-2`
    folder.mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    environment = PythonEnvironment(folder, "/my env/python", has_pip, needs_sudo)
    assert f"run `{command} {MCP}`" == install_hint("mcp", environment)


def test_a_global_installation_of_pipx_is_named_as_such(tmp_path, monkeypatch):
    monkeypatch.setattr(extras, "GLOBAL_PIPX_FOLDER", tmp_path.parent)
    (tmp_path / "pipx_metadata.json").touch()
    environment = PythonEnvironment(tmp_path, "python", has_pip=True, needs_sudo=True)
    assert f"sudo pipx inject --global {tmp_path.name} {MCP}" in install_hint("mcp", environment)


def test_the_image_is_rebuilt():
    environment = PythonEnvironment(Path("/opt/threefold/.venv"), "python", has_pip=True, needs_sudo=False)
    assert f"RUN .venv/bin/pip install {MCP}" in install_hint("mcp", environment)


def test_by_default_the_hint_is_for_the_running_environment(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    assert sys.executable in install_hint("mcp")
    (tmp_path / "pipx_metadata.json").touch()
    assert f"pipx inject {tmp_path.name} {MCP}" in install_hint("mcp")


def test_the_packages_are_those_of_each_extra_for_users():
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    for_users = {name: tuple(packages) for name, packages in declared.items() if name not in ("check", "test")}
    assert for_users == extras.REQUIREMENTS
