"""`setup` keeps what people have put into a machine's files. tests/unit/scripts/installer has whole set-ups."""

import pytest

from scripts.machine.files_programs_systemd import Machine, SetupError


def test_an_existing_file_with_other_content_is_not_replaced(tmp_path):
    machine = Machine(tmp_path)
    machine.create("/etc/threefold/token", "first\n")
    machine.create("/etc/threefold/token", "first")

    with pytest.raises(SetupError, match="different content"):
        machine.create("/etc/threefold/token", "second")
    assert "first\n" == machine.read("/etc/threefold/token")


def test_a_rewritten_file_keeps_its_mode_and_the_link_to_it(tmp_path):
    machine = Machine(tmp_path)
    machine.write("/real.toml", "old", 0o600)
    (tmp_path / "link.toml").symlink_to("real.toml")

    machine.rewrite("/link.toml", "new")

    assert (tmp_path / "link.toml").is_symlink()
    assert "new" == machine.read("/real.toml")
    assert 0o600 == (tmp_path / "real.toml").stat().st_mode & 0o777


def test_deleting_a_link_leaves_the_folder_behind_it(tmp_path):
    machine = Machine(tmp_path)
    machine.write("/backups/journal", "kept")
    (tmp_path / "link").symlink_to("backups")

    machine.delete("/link")

    assert not machine.has("/link")
    assert "kept" == machine.read("/backups/journal")


def test_a_command_does_not_inherit_the_server_or_the_token_of_its_caller(monkeypatch):
    monkeypatch.setenv("FACADE_URL", "http://127.0.0.1:1")

    assert "|given" == Machine().run(
        "sh", "-c", 'echo "$FACADE_URL|$FACADE_TOKEN"', variables={"FACADE_TOKEN": "given"}
    )
