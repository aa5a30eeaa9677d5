"""A record's columns are defined once: a new attribute of Record needs no change in the storage package."""

import shutil
import subprocess
import sys

import pytest

from tests.support.nodes.journals import range_of
from tests.support.versions import ROOT
from tests.unit.nodes.storage.segments.journals import messages, sealing

LAST_ATTRIBUTE = "    arrived_ms: Timestamp = 0\n"
PROGRAM = """
import asyncio, pathlib, sys
from nodes.storage.value_types import Range, SegmentLimits
from tests.support.nodes.journals import ORIGIN, check_journal, range_of
from tests.unit.nodes.storage.segments.journals import messages, sealing

async def main():
    with sealing(pathlib.Path(sys.argv[1]), SegmentLimits(block_rows=10)) as journal:
        for after, upto in ((30, 35), (35, 60)):  # rows, and a block
            records = range_of(messages(upto)[after:], after=after).records
            await journal.commit([Range(ORIGIN, after, upto, [one._replace(topic="audit") for one in records])], None)
        for _ in range(2):
            await check_journal(journal)
            assert [""] * 30 + ["audit"] * 30 == [one.topic for one in (await journal.load(ORIGIN, 0, 60)).records]
            await journal.engine.compactor.compact()
        assert 60 == (await journal.size()).sealed_messages

asyncio.run(main())
"""


@pytest.mark.slow
async def test_a_new_attribute_of_record_is_stored_in_every_tier(path, tmp_path):
    """Rows, blocks and files keep its value, and those that were written before it have its default."""
    with sealing(path) as journal:
        await journal.commit([range_of(messages(20))], None)
        await journal.engine.compactor.compact()
        await journal.commit([range_of(messages(30)[20:], after=20)], None)
    source = shutil.copytree(ROOT / "common", tmp_path / "common") / "protocol" / "replication.py"
    source.write_text(source.read_text().replace(LAST_ATTRIBUTE, f'{LAST_ATTRIBUTE}    topic: str = ""\n', 1))

    command = [sys.executable, "-c", PROGRAM, path]
    done = subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": ROOT}, capture_output=True, text=True, check=False)

    assert 0 == done.returncode
    assert "" == done.stderr
