"""Reads by id, by arrival and by position return each message of their range and their topics once."""

import itertools

import pytest

from common.errors import StoreError
from nodes.storage.log import dividing_scans
from nodes.storage.read import lookups, new_messages_as_batches
from nodes.storage.value_types import ABOVE_ALL, MERGED_ORIGINS
from nodes.storage.write.retention import record_of
from tests.support.nodes.entries import bare
from tests.unit.nodes.storage.segments.journals import messages
from tests.unit.nodes.storage.tiers import SIZES, chunks_of, holding, in_each_tier, restarted, scanned_ids, sent

ENTRIES = messages(16)
IDS = [message.id for message in ENTRIES]
A, B, C, D, E, F = ENTRIES[:6]


def joined(lists):
    return sorted(itertools.chain.from_iterable(lists))


@pytest.mark.sampled
@pytest.mark.parametrize("indexed_rows", [1, 100], ids=["with an index", "without"])
async def test_any_range_of_a_file_with_parts_beside_blocks_and_rows_is_read_exactly(monkeypatch, indexed_rows):
    """Its bounds are exclusive, also where they are the first or last id of a part or a row group."""
    monkeypatch.setattr(dividing_scans, "FIRST_ROWS", 1)
    sizes = SIZES._replace(segment_rows=4, group_rows=1, large_parts=3, indexed_rows=indexed_rows)
    plain = [message._replace(fields="") for message in ENTRIES]
    journal = await holding("files", sent(11, *plain[:5], *plain[7:10], *plain[11:15]), sizes=sizes)
    await journal.maintenance.compact()
    assert 1 == (await journal.size()).segments
    await journal.commit([sent(12, plain[5], plain[10]), sent(13, plain[6]), sent(14, plain[15])], None)

    for after, before in [
        ("", ABOVE_ALL),
        *((IDS[low], IDS[high]) for low, high in [(0, 14), (3, 11), (4, 9), (1, 3)]),
    ]:
        expected = [message_id for message_id in IDS if after < message_id < before]

        def check(snapshot, after=after, before=before, expected=expected):
            assert len(expected) == snapshot.count_between(after, before)
            for options in ({}, {"newest_first": True}, {"likely_end": IDS[8]}, {"reads_all": True}):
                assert expected == scanned_ids(snapshot, after, before, **options)

        await journal.long_read(check)
        assert expected == [message.id for message in (await journal.read(after, 100, before=before)).entries]
    for got in (0, 5):
        read = await journal.long_read(lambda snapshot, got=got: chunks_of(snapshot, 1, got={11: got}))
        assert IDS[got:] == joined(read)


@pytest.mark.slow
@in_each_tier
async def test_a_view_has_no_message_of_other_topics_and_cannot_be_widened(tier):
    app = [message._replace(topic="app") for message in (B, D)]
    journal = await holding(tier, sent(11, A, C), sent(12, *app))

    assert app == bare(await journal.get(IDS, ("app",)))
    assert app == bare((await journal.arrivals(0, 4, ("app",)))[0])
    assert [B.id, D.id] == await journal.long_read(scanned_ids, lambda snapshot: snapshot.within(["app"]))
    assert [B.id, D.id] == joined(await journal.short_read(lambda snapshot: chunks_of(snapshot, 9), ("app",)))
    assert [] == await journal.short_read(lambda snapshot: scanned_ids(snapshot.within([""])), ("app",))


async def test_a_missing_file_fails_only_the_look_ups_that_it_might_answer():
    journal = await holding("files", sent(11, A, C, F))
    (name,) = journal.tables.folder.files
    await journal.commit([sent(12, B, D)], None)
    journal.tables.folder.remove(name)
    journal = restarted(journal)

    assert [B] == bare(await journal.get([B.id]))
    with pytest.raises(StoreError, match="missing"):
        await journal.get([B.id, C.id])


async def test_a_page_of_arrivals_does_not_end_between_two_messages_with_one_number(monkeypatch):
    """A repair guesses the numbers. The next page would skip the second message."""
    monkeypatch.setattr(lookups, "PAGE_MESSAGES", 2)
    journal = await holding("files", sent(11, A, B))
    await journal.commit([sent(12, C)], None)
    journal.tables.query("UPDATE messages SET arrival = 2")

    page, upto = await journal.arrivals(0, 3)
    assert [A] == bare(page)
    assert [B, C] == sorted(bare((await journal.arrivals(upto, 3))[0]))


# By position


@pytest.mark.parametrize("is_exact", [False, True])
@pytest.mark.parametrize("limit", ["records", "bytes"])
async def test_a_chunk_of_rows_ends_at_its_limit_and_the_next_one_goes_on_there(monkeypatch, limit, is_exact):
    if limit == "bytes":
        monkeypatch.setattr(new_messages_as_batches, "CHUNK_BYTES", 1)
    journal = await holding("rows", sent(11, A, B, C, D, E, F))
    size = 2 if limit == "records" else 100
    read = await journal.long_read(lambda snapshot: chunks_of(snapshot, size, is_exact=is_exact))

    assert IDS[:6] == joined(read)
    assert max(map(len, read)) <= (2 if is_exact else 3)


@in_each_tier
async def test_a_chunk_leaves_out_a_message_that_the_reader_got_as_an_alias(tier):
    journal = await holding(tier, sent(11, A, B), sent(12, A))
    assert [[B.id]] == await journal.long_read(lambda snapshot: chunks_of(snapshot, 9, got={12: 1}))


async def test_a_reader_that_has_passed_an_expired_alias_still_gets_its_message(monkeypatch):
    """Retention has yet to remove that alias here."""
    monkeypatch.setattr("nodes.storage.write.retention.EXPIRE_MESSAGES", 1)
    journal = await holding("rows", sent(11, C), sent(12, A, B, C), sent(13, record_of(0, 12, 3, C.id)))
    assert [C.id] == joined(await journal.long_read(lambda snapshot: chunks_of(snapshot, 9, got={12: 3})))


async def test_exact_chunks_keep_the_order_of_arrival_among_more_origins_than_they_merge():
    """The first origin has a second message, which arrives last."""
    count = MERGED_ORIGINS + 2
    firsts = [sent(origin, ENTRIES[origin - 1]) for origin in range(1, count + 1)]
    journal = await holding("rows", *firsts, sent(1, ENTRIES[count], after=1))
    read = await journal.long_read(lambda snapshot: chunks_of(snapshot, 100, is_exact=True))

    assert IDS[: count + 1] == list(itertools.chain.from_iterable(read))
