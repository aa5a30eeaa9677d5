"""Fixtures that make journals in files cheap."""

from tests.support.storage import cheap_files

tmp_path = cheap_files.tmp_path
small_reserve = cheap_files.small_reserve
