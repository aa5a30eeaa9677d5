"""A data folder that has stayed or moved writes to its archive. One whose files were copied does so only if asked."""

import json
import os
import shutil
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from common.cluster.host_roster import write_roster
from common.data_folder import copy_detection
from common.data_folder.file_identity import FileIdentity, identity_of
from common.errors import FatalError
from tests.support import data_folders
from tests.support.data_folders import URL, start, swap_for_copy
from tests.unit.scripts.hosts import founded

data = data_folders.data  # a fixture


@pytest.fixture
def close_parent(data, monkeypatch):
    """A function that denies access to all below the parent of `data`, even to root."""

    def denying(function):
        def call(path, *arguments, **options):
            if data.parent in Path(str(path)).parents:
                raise PermissionError(path)
            return function(path, *arguments, **options)

        return call

    def close():
        for name in ("stat", "listdir"):
            monkeypatch.setattr(os, name, denying(getattr(os, name)))

    return close


def as_of_0_7_0(folder):
    (folder / copy_detection.FILE).write_text(json.dumps({"path": str(folder), "archive_url": URL}))


def test_a_copy_at_the_usual_path_is_in_doubt_until_it_takes_over(data):
    swap_for_copy(data)

    assert "--take-over" in start(data)
    assert start(data, URL + "/")
    assert not start(data, "s3://logs/rehearsal")
    assert start(data)
    assert not start(data, takes_over=True)
    assert not start(data)


def test_a_moved_original_starts_although_a_copy_has_its_old_path(data):
    original = swap_for_copy(data)
    assert start(data)
    assert not start(original, others=[data])


def test_a_copy_from_before_there_was_an_archive_is_in_doubt(data):
    start(data, "")
    swap_for_copy(data)

    assert start(data)


def test_a_full_disk_does_not_end_the_doubt(data, monkeypatch):
    swap_for_copy(data)
    monkeypatch.setattr(copy_detection, "write_private", Mock(side_effect=FatalError("disk full")))

    assert start(data)


def test_a_move_to_another_file_system_starts_in_doubt(data, tmp_path):
    moved = shutil.copytree(data, tmp_path / "moved")
    shutil.rmtree(data)

    assert start(moved)


def test_a_move_out_of_a_closed_folder_raises_no_doubt(data, tmp_path, close_parent):
    moved = data.rename(tmp_path / "moved")
    (moved / copy_detection.FILE).chmod(0o660)  # as Kubernetes does for fsGroup
    close_parent()

    assert not start(moved)


@pytest.mark.parametrize("has_identity", [True, False])
def test_a_copy_out_of_a_closed_folder_is_in_doubt(data, tmp_path, close_parent, has_identity):
    if not has_identity:
        as_of_0_7_0(data)
    copied = shutil.copytree(data, tmp_path / "copy")
    close_parent()

    assert start(copied)


def test_a_copy_out_of_a_closed_folder_does_not_join_the_peers(data, tmp_path, close_parent):
    write_roster(data, founded("127.0.0.1:5000", "127.0.0.1:5000", "127.0.0.2:5000"))
    copied = shutil.copytree(data, tmp_path / "copy")
    close_parent()

    with pytest.raises(FatalError, match="is a copy of"):
        start(copied)


def test_a_folder_of_an_earlier_release_adopts_its_identity(data):
    as_of_0_7_0(data)
    assert not start(data)

    swap_for_copy(data)
    assert start(data)


@pytest.mark.parametrize(
    ("inode", "birth_ns", "matches"), [(12, 5, True), (12, 6, False), (12, 0, True), (13, 0, False)]
)
def test_the_birth_time_tells_equal_inodes_apart_where_it_is_known(inode, birth_ns, matches):
    assert matches == FileIdentity(12, 5).matches(FileIdentity(inode, birth_ns))


def test_the_birth_time_is_not_one_that_a_copy_can_set(tmp_path):
    (file := tmp_path / "file").touch()
    before = identity_of(file)
    os.utime(file, (1, 1))

    assert before == identity_of(file)
    if not before.birth_ns:
        pytest.skip("this file system has no birth times")
    assert time.time() == pytest.approx(before.birth_ns / 1e9, abs=600)


@pytest.mark.parametrize("url", ["s3://LOGS/production", "s3://logs/%70roduction/"])
def test_another_spelling_of_the_bucket_does_not_end_the_doubt(data, url):
    swap_for_copy(data)

    assert start(data, url)


@pytest.mark.parametrize("case", ["mounted elsewhere", "copied", "empty"])
def test_an_archive_at_another_path_is_trusted_only_if_it_is_known_to_be_another(data, tmp_path, case):
    archive, other = tmp_path / "archive", tmp_path / "other"
    (archive / "manifests").mkdir(parents=True)
    start(data, archive.as_uri())
    swap_for_copy(data)
    if case == "copied":
        shutil.copytree(archive, other)
    else:
        archive.rename(other if case == "mounted elsewhere" else tmp_path / "unseen")

    doubt = start(data, other.as_uri())
    assert bool(doubt) == (case == "mounted elsewhere")
    (other / "manifests").mkdir(parents=True, exist_ok=True)
    assert doubt == start(data, other.as_uri())
