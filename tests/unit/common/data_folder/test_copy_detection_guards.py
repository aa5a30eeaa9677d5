"""A copy of a data folder never gets to delete in the archive or at the peers of its original."""

import os
import shutil
from dataclasses import replace

import pytest

from common.cluster.host_roster import write_roster
from common.data_folder import copy_detection
from common.errors import FatalError
from tests.support import data_folders
from tests.support.data_folders import URL, start, swap_for_copy
from tests.unit.scripts.hosts import founded

data = data_folders.data
OTHER_URL = "s3://logs/rehearsal"
ONE, TWO, THREE = (f"127.0.0.{number}:5000" for number in (1, 2, 3))


def copy_of(folder, name="copy"):
    return shutil.copytree(folder, folder.with_name(name))


def is_refused(folder, url=URL, **options):
    try:
        start(folder, url, **options)
    except FatalError as error:
        if "is a copy of" not in str(error):
            raise
        return True
    return False


def set_hosts(folder, own, *peers, cluster_id="c1"):
    write_roster(folder, replace(founded(own, own, *peers), cluster_id=cluster_id))


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("s3://logs/a", "s3://logs/a", True),
        ("s3://logs/a", "s3://logs/a/", True),
        ("s3://logs/a", "s3://logs/a//", True),
        ("s3://logs/a", "s3://logs//a", True),
        ("s3://logs/a", "s3://LOGS/a", True),
        ("s3://logs/a", "s3://logs/%61", True),
        ("s3://logs", "s3://logs/", True),
        ("s3://logs/a", "s3://logs/A", False),
        ("s3://logs/a", "s3://logs/ab", False),
        ("s3://logs/a", "s3://other/a", False),
        ("file://{}/a", "file://{}/a/", True),
        ("file://{}/a", "file://{}/b/../a", True),
        ("file://{}/a b", "file://{}/a%20b", True),
        ("file://{}/a", "file://{}/link", True),
        ("file://{}/a", "file://{}/ab", False),
        ("s3://logs/a", "", False),
        ("", "", False),
    ],
)
def test_an_archive_is_recognised_in_any_spelling(tmp_path, first, second, is_same):
    """The folders do not exist, as when they are not mounted yet."""
    (tmp_path / "link").symlink_to("a")
    first, second = first.format(tmp_path), second.format(tmp_path)

    assert is_same == copy_detection.Original("data", first).has_archive(second)
    assert is_same == copy_detection.Original("data", second).has_archive(first)


def test_an_archive_is_recognised_by_its_inode(tmp_path):
    """A hard link stands for a folder that is mounted at two paths."""
    (tmp_path / "a").touch()
    os.link(tmp_path / "a", tmp_path / "b")

    assert copy_detection.Original("data", (tmp_path / "a").as_uri()).has_archive((tmp_path / "b").as_uri())


@pytest.mark.parametrize("permission", ["takes_over", "joins"])
def test_a_copy_gets_the_archive_of_its_original_only_on_request(data, permission):
    copy = copy_of(data)
    assert is_refused(copy)
    assert is_refused(copy, URL + "/")
    assert not start(copy, OTHER_URL)
    assert is_refused(copy)

    assert not start(copy, **{permission: True})


def test_a_copy_is_refused_the_archive_that_its_original_got_later(data):
    copy = copy_of(data)
    start(data, OTHER_URL)

    assert is_refused(copy, OTHER_URL)


def test_a_copy_of_a_copy_gets_neither_archive(data):
    first = copy_of(data)
    start(first, OTHER_URL)
    second = copy_of(first, "second")

    assert is_refused(second, URL)
    assert is_refused(second, OTHER_URL)
    assert not start(second, "s3://logs/third")


def test_a_copy_doubts_all_archives_of_an_original_that_is_out_of_sight(data):
    copy = copy_of(data)
    start(data, OTHER_URL)
    start(copy, "s3://logs/third")
    shutil.rmtree(data)

    assert start(copy, URL)
    assert start(copy, OTHER_URL)
    assert not start(copy, "s3://logs/third")


def test_one_unseen_archive_among_several_is_enough_for_doubt(data, tmp_path):
    for name in ("seen", "mounted"):
        (tmp_path / name / "manifests").mkdir(parents=True)
    for name in ("seen", "unseen"):
        assert not start(data, (tmp_path / name).as_uri())
        shutil.rmtree(swap_for_copy(data))

    assert start(data, (tmp_path / "mounted").as_uri())


def test_a_snapshot_with_the_same_inodes_is_a_copy(data):
    copy = copy_of(data)
    (copy / copy_detection.FILE).unlink()
    os.link(data / copy_detection.FILE, copy / copy_detection.FILE)

    assert is_refused(copy)


def test_a_copy_with_a_damaged_note_is_recognised_by_its_last_start(data):
    (data / "serve.toml").write_text(f'[storage]\ndirectory = "{data}"\n[archive]\nurl = "{URL}"\n')
    (data / copy_detection.FILE).write_text("rot")

    assert is_refused(copy_of(data))
    assert not start(data)


@pytest.mark.parametrize(("cluster_id", "expected"), [("c1", True), ("", True), ("c2", False)])
def test_the_log_at_home_is_the_original_unless_it_is_known_to_be_another(data, cluster_id, expected):
    set_hosts(data, ONE)
    copy = copy_of(data)
    set_hosts(data, ONE, cluster_id=cluster_id)

    assert expected == is_refused(copy)


@pytest.mark.parametrize(("peers", "expected"), [([TWO], True), ([TWO, THREE], True), ([THREE], False), ([], False)])
def test_one_shared_peer_stops_a_copy(data, peers, expected):
    set_hosts(data, ONE, TWO)
    copy = copy_of(data)
    set_hosts(copy, ONE, *peers)

    assert expected == is_refused(copy, OTHER_URL)


@pytest.mark.parametrize(("hosts", "expected"), [([ONE], True), ([TWO], True), ([TWO, ONE], False)])
def test_a_copy_without_a_note_is_recognised_unless_it_is_a_peer(data, tmp_path, hosts, expected):
    set_hosts(data, ONE)
    copy = copy_of(data)
    (copy / copy_detection.FILE).unlink()
    set_hosts(copy, *hosts)

    assert expected == is_refused(copy, others=[tmp_path / "gone", copy, data])


def test_an_original_is_refused_after_its_copy_has_taken_over(data):
    set_hosts(data, ONE)
    copy = copy_of(data)
    assert not is_refused(data, others=[copy])
    start(copy, takes_over=True)
    assert not is_refused(copy, others=[data])

    assert is_refused(data, others=[copy])


@pytest.mark.parametrize("link", [os.link, os.symlink])
@pytest.mark.parametrize("name", ["journal-5002.sqlite-wal", "journal-5002.sqlite.segments", "journal-5003.sqlite"])
def test_one_shared_file_stops_a_copy(data, name, link):
    copy = copy_of(data)
    (data / name).touch()
    link(data / name, copy / name)

    with pytest.raises(FatalError, match="link to the same file"):
        start(copy, OTHER_URL)
