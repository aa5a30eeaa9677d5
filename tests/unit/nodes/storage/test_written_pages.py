"""How many pages a small commit writes. A host flushes each of them, so they decide how fast its disk wears."""

from pathlib import Path

from common.ids import id_at
from common.protocol.log_message import Message
from nodes.storage.db import raw_sqlite_file_parser
from nodes.storage.value_types import KEY_S
from nodes.storage.write import idempotency_keys
from tests.support.nodes.journals import opened, range_of

BEGIN_S = 1_700_002_800  # the start of an hour
FRAME_BYTES = 24 + raw_sqlite_file_parser.NEW_PAGE_BYTES  # a page in the write-ahead log, with its header


def message_at(time_s):
    return Message(id_at(time_s * 10**9, 0), "paid")


async def pages_of_commit(journal, path, *, sequence, time_s, key=None):
    assert await journal.maintenance.scrub()  # This empties the write-ahead log.
    await journal.commit([range_of([message_at(time_s)], after=sequence - 1, key=key)], None)
    return Path(f"{path}-wal").stat().st_size // FRAME_BYTES


async def test_a_short_message_writes_its_row_two_indexes_and_four_counters(path):
    with opened(path) as journal:
        await pages_of_commit(journal, path, sequence=1, time_s=BEGIN_S)

        assert 7 == await pages_of_commit(journal, path, sequence=2, time_s=BEGIN_S + 1)


async def test_an_idempotency_key_costs_one_more_page(path):
    with opened(path) as journal:
        journal.maintenance.sealing = True
        await pages_of_commit(journal, path, sequence=1, time_s=BEGIN_S, key="a")

        assert 8 == await pages_of_commit(journal, path, sequence=2, time_s=BEGIN_S + 60, key="b")


async def test_keys_still_expire_although_most_commits_do_not_note_the_time(path):
    with opened(path) as journal:
        journal.maintenance.sealing = True
        expiry_s = BEGIN_S + KEY_S
        await pages_of_commit(journal, path, sequence=1, time_s=BEGIN_S, key="a")
        await pages_of_commit(journal, path, sequence=2, time_s=expiry_s, key="b")
        assert {"a"} == (await journal.find_keys(["a"])).keys()

        await pages_of_commit(
            journal, path, sequence=3, time_s=expiry_s + idempotency_keys.HORIZON_STEP_MS // 1_000, key="c"
        )
        assert {} == await journal.find_keys(["a"])
