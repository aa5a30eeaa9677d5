"""These tests write many small files, which is much cheaper in memory."""

from tests.support.storage import cheap_files

tmp_path = cheap_files.tmp_path
