"""Tests of scripts.launcher.lock_and_config_files."""

import errno
import os
import stat

import pytest

from common import config
from common.config.notify_reloading import IGNORED_EDIT
from common.errors import FatalError
from scripts.launcher import lock_and_config_files


def test_a_new_data_folder_is_private(tmp_path):
    with lock_and_config_files.locked(tmp_path / "state" / "data"):
        assert 0o700 == stat.S_IMODE((tmp_path / "state" / "data").stat().st_mode)


def test_a_data_folder_that_cannot_be_made_gets_advice(tmp_path):
    (tmp_path / "file").touch()
    with (
        pytest.raises(FatalError, match="; choose another folder"),
        lock_and_config_files.locked(tmp_path / "file" / "data"),
    ):
        pass


@pytest.mark.parametrize("is_invalid", [False, True])
def test_the_effective_configuration_marks_an_ignored_edit_and_has_no_empty_keys(tmp_path, is_invalid):
    settings = config.check({"topics": {"web": {"retention_days": 3}}})
    text = lock_and_config_files.write_config(tmp_path, settings, has_invalid_edit=is_invalid).read_text()
    assert is_invalid == (IGNORED_EDIT in text)
    assert "[topics.web]" in text
    assert "[]" not in text


def test_an_unchanged_configuration_still_gets_the_time_of_the_start(tmp_path):
    path = lock_and_config_files.write_config(tmp_path, config.Config())
    os.utime(path, (0, 0))
    lock_and_config_files.write_config(tmp_path, config.Config())
    assert path.stat().st_mtime > 0


def test_a_full_disk_gets_an_existing_file_in_place_and_loses_the_draft(tmp_path, monkeypatch):
    def write_private(path, _text):
        path.with_name(f"{path.name}.new").touch()
        raise FatalError("cannot write") from OSError(errno.ENOSPC, "no space left")

    monkeypatch.setattr(lock_and_config_files, "write_private", write_private)
    (file := tmp_path / "file").write_text("a longer text")
    lock_and_config_files.update(file, "new")
    assert "new\n" == file.read_text()
    assert 0o600 == stat.S_IMODE(file.stat().st_mode)
    assert [file] == list(tmp_path.iterdir())
    with pytest.raises(FatalError, match="disk full"):
        lock_and_config_files.update(tmp_path / "absent", "new")
