"""A data folder that can be started, and replaced by its copy."""

import shutil

import pytest

from common import config
from common.data_folder import copy_detection

URL = "s3://logs/production"


def start(folder, url=URL, others=(), **options):
    """The doubt of a folder after a start."""
    settings = config.check({"archive": {"url": url}})
    copy_detection.check_and_record_home(folder, settings, others, advice="", **options)
    return copy_detection.why_archive_is_read_only(folder, settings)


@pytest.fixture
def data(tmp_path):
    (folder := tmp_path / "private/data").mkdir(parents=True)
    for name in ("journal-5002.sqlite", "serve.lock"):
        (folder / name).touch()
    assert not start(folder)
    return folder


def swap_for_copy(folder):
    """Returns the new path of the original."""
    original = folder.rename(folder.with_name("original"))
    shutil.copytree(original, folder)
    return original
