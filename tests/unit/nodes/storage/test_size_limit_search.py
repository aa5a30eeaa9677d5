"""Tests of nodes.storage.maintenance.size_limit_cutoff: sizes are measured, however unlike the messages are."""

import base64
import json
import random

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.replication import Record
from nodes.storage.maintenance import size_limit_cutoff
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal, commit_own, messages_in, range_of
from tests.support.nodes.replicas import new_journal
from tests.support.selection.cases import quick_only
from tests.support.storage.merge_plans import listing
from tests.unit.nodes.storage.segments.entries import entry, id_of

START_MS = 1_700_000_000_000


async def sealed(sizes, *, rows=1_000, topic="app", is_ordered=True):
    """A journal whose messages have so many random bytes, and their ids."""
    journal, chance = new_journal(), random.Random(1)
    journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits(segment_rows=rows)
    texts = [chance.randbytes(size).hex() for size in sizes]
    entries = [Message(ids.first_id(START_MS + n), text, topic=topic) for n, text in enumerate(texts)]
    await commit_own(journal, range_of(entries if is_ordered else chance.sample(entries, len(entries))).records)
    await journal.engine.sealer.seal_all()
    return journal, [entry.id for entry in entries]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("sizes", "rows", "is_ordered"),
    [
        ([5_000] * 40 + [1] * 560, 1_000, True),
        ([5_000] * 40 + [1] * 560, 200, False),
        ([1] * 560 + [5_000] * 40, 200, True),
        ([300] * 600, 200, False),
    ],
)
async def test_what_is_left_just_fits(sizes, rows, is_ordered):
    """The files are rewritten to check that."""
    journal, _ = await sealed(sizes, rows=rows, is_ordered=is_ordered)
    until = await journal.find_excess("app", 100_000, seals=True)
    await commit_own(journal, await journal.plan_cutoffs(until, topic="app"))
    assert not await journal.plan_cutoffs(await journal.find_excess("app", 100_000, seals=True), topic="app")
    await journal.engine.compactor.settle()
    await journal.engine.compactor.rewrite()

    assert 94_000 < (await journal.topic_sizes())["app"].bytes <= 100_000


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
async def test_sealing_in_pieces_does_not_make_a_topic_too_large(seed):
    """Retention seals early, which must not cost messages that fit once the pieces are merged."""
    (journal, _), chance = await sealed([]), random.Random(seed)
    for piece in range(chance.randint(5, 30)):
        times_ms = [START_MS + 100 * n + piece for n in range(chance.randint(1, 30))]
        entries = [Message(ids.first_id(ms), chance.randbytes(20).hex(), topic="app") for ms in times_ms]
        await commit_own(journal, range_of(entries).records)
        await journal.engine.sealer.hurry("app")
    limit_bytes = (await journal.topic_sizes())["app"].bytes // 2

    assert "" == await journal.find_excess("app", limit_bytes, seals=True)
    assert await journal.find_excess("app", limit_bytes // 20, seals=True)
    await journal.engine.compactor.compact()
    assert (await journal.topic_sizes())["app"].bytes < limit_bytes


@pytest.mark.parametrize(
    "repeats", [pytest.param(200, marks=pytest.mark.slow), 500, pytest.param(900, marks=pytest.mark.slow)]
)
async def test_repeated_text_does_not_inflate_the_messages_beside_it(repeats):
    """The search index must not become a second copy of their random texts."""
    (journal, _), chance = await sealed([]), random.Random(repeats)
    texts = [base64.b64encode(chance.randbytes(2_000)).decode() for _ in range(50)] + ["." * 2_000] * repeats
    entries = [Message(ids.first_id(START_MS + n), text, topic="app") for n, text in enumerate(texts)]
    await commit_own(journal, range_of(entries).records)
    await journal.engine.sealer.seal_all()

    assert "" == await journal.find_excess("app", 125_000, seals=True)


async def test_erased_messages_stop_counting_at_once():
    """They are few and large, and their file is not rewritten yet."""
    journal, message_ids = await sealed([1] * 50 + [20_000] * 4)
    assert await journal.find_excess("app", 50_000, seals=True)
    await commit_own(journal, await journal.plan_erasure(*message_ids[50:]))

    assert "" == await journal.find_excess("app", 50_000, seals=True)
    await journal.engine.compactor.settle()
    assert "" == await journal.find_excess("app", 50_000, seals=True)


@pytest.mark.parametrize("topic", ["", "app"])
@pytest.mark.slow
async def test_erasures_take_nothing_from_the_limit(topic):
    """A fifth of a full topic is erased. The erasures take far more space than they free."""
    journal, message_ids = await sealed([1] * 3_000, topic=topic)
    limit_bytes = (await journal.topic_sizes())[topic].bytes
    await commit_own(journal, await journal.plan_erasure(*message_ids[::5]))
    await journal.engine.compactor.settle()
    assert (await journal.size()).erasure_bytes > limit_bytes / 2

    assert "" == await journal.find_excess(topic, limit_bytes, seals=True)
    assert await journal.find_excess(topic, limit_bytes // 2, seals=True) > message_ids[0]


@pytest.mark.parametrize("topic", quick_only([""], ["", "app"]))
async def test_a_lost_newest_file_does_not_stop_retention(topic):
    """On a full disk, no newer message could take its place."""
    journal, message_ids = await sealed([1_000] * 300, rows=100, topic=topic)
    files = journal.tables.folder.files
    del files[max(files)]

    assert message_ids[100] < await journal.find_excess(topic, 150_000, seals=True) < message_ids[200]


async def test_a_lost_file_at_the_limit_does_not_keep_older_ones():
    """It cannot be divided, so it stays whole."""
    journal, message_ids = await sealed([1_000] * 300, rows=100)
    files = journal.tables.folder.files
    content = files.pop(name := sorted(files)[1])
    until = await journal.find_excess("app", 150_000, seals=True)
    await commit_own(journal, await journal.plan_cutoffs(until, topic="app"))
    files[name] = content
    await check_journal(journal)

    assert message_ids[100:] == [message.id for message in await messages_in(journal)]


@pytest.mark.parametrize(("count", "is_spared"), [(100, True), (101, False)])
async def test_default_spares_its_newest_minute_up_to_a_segment(count, is_spared):
    """A flood of it is bounded like any other, but never leaves it empty."""
    journal, message_ids = await sealed([100] * count, rows=100, topic="")
    until = await journal.find_excess("", 1_000, seals=True)

    assert is_spared == (until < message_ids[0])
    assert until < message_ids[-1]


async def bytes_left_of_a_set(contents, limit_bytes):
    """The size of two rewritten runs, after a limit has cut through them. A content is a text, fields and a key."""
    journal = new_journal()
    journal.maintenance.sealing = True
    journal.engine.sizes = SegmentLimits(segment_rows=len(contents) // 2, large_parts=2, indexed_rows=0)
    messages = [
        Message(
            ids.first_id(START_MS + n),
            text,
            json.dumps({"service": f"s{n % 2}", **fields}, separators=(",", ":")),
            key,
            topic="app",
        )
        for n, (text, fields, key) in enumerate(contents)
    ]
    await commit_own(journal, [Record.of(message, 0) for message in messages])
    await journal.engine.compactor.compact()
    assert ["_set" in name for name in journal.tables.folder.files] == [True, True]

    until = await journal.find_excess("app", limit_bytes, seals=True)
    await commit_own(journal, await journal.plan_cutoffs(until, topic="app"))
    await journal.engine.compactor.settle()
    await journal.engine.compactor.rewrite()
    return (await journal.topic_sizes())["app"].bytes


@pytest.mark.slow
@pytest.mark.parametrize(
    "sizes",
    [[5_000] * 40 + [1] * 560, [1] * 560 + [5_000] * 40],
    ids=["large ones first", "large ones last"],
)
async def test_the_runs_of_a_set_count_with_the_sizes_of_their_own_messages(sizes):
    chance = random.Random(1)
    contents = [(chance.randbytes(size).hex(), {}, "") for size in sizes]

    assert 90_000 < await bytes_left_of_a_set(contents, 100_000) <= 100_000


@pytest.mark.slow
async def test_the_keys_of_old_messages_in_a_run_do_not_count_against_newer_ones():
    chance = random.Random(1)
    keyed = [("ok", {}, chance.randbytes(120).hex()) for _ in range(300)]

    assert 27_000 < await bytes_left_of_a_set(keyed + [("ok", {}, "")] * 300, 30_000) <= 30_000


@pytest.mark.slow
async def test_the_fields_of_a_run_count_with_the_sizes_of_their_columns():
    """The flags take much space as JSON, and little in columns. The rare fields have no column."""
    chance = random.Random(1)
    rare = [("ok", {f"rare{n}": chance.randbytes(50).hex()}, "") for n in range(500)]
    flags = [("ok", {f"flag{n}": chance.choice(["on", "off"]) for n in range(10)}, "") for _ in range(500)]

    assert 22_500 < await bytes_left_of_a_set(rare + flags, 25_000) <= 25_000


@pytest.mark.slow
async def test_many_small_columns_of_a_run_count_with_the_sizes_of_their_own_values():
    """No column matters alone, but together they hold most bytes of the older messages."""
    chance = random.Random(1)
    varied = [("ok", {f"count{n}": chance.randrange(200) for n in range(60)}, "") for _ in range(1_000)]
    zeros = [("ok", {f"count{n}": 0 for n in range(60)}, "")] * 600

    assert 63_000 < await bytes_left_of_a_set(varied + zeros, 70_000) <= 70_000


async def test_a_limit_that_whole_files_exceed_removes_only_what_is_before_them():
    """With a wide tolerance the catalog alone decides."""
    journal, message_ids = await sealed([10] * 4, rows=2)
    newer = journal.tables.folder.files[max(journal.tables.folder.files)]

    assert ids.previous(message_ids[2]) == await journal.find_excess("app", len(newer) - 1, 2 * len(newer), seals=False)


@pytest.mark.parametrize(("segment_bytes", "is_spared"), [(10_000, True), (500, False)])
async def test_default_spares_its_newest_minute_only_up_to_the_bytes_of_a_segment(segment_bytes, is_spared):
    journal = new_journal()
    entries = [Message(ids.first_id(START_MS + n), "x" * 1_000) for n in range(2)]
    await journal.commit([range_of(entries)], None)
    until = size_limit_cutoff.sparing_newest(
        journal.tables.view(), entries[1].id, SegmentLimits(segment_bytes=segment_bytes)
    )

    assert is_spared == (until < entries[0].id)


@pytest.mark.parametrize(
    ("young", "is_spared"),
    [
        pytest.param([entry(70, 99, 10)], True, id="a full segment"),
        pytest.param([entry(70, 80, 5), entry(81, 99, 6)], False, id="more messages"),
        pytest.param([entry(70, 99, 1, content_bytes=1_001)], False, id="more bytes"),
        pytest.param([entry(30, 50, 11), entry(70, 99, 1)], True, id="a file that begins earlier"),
        pytest.param([entry(70, 99, 1), entry(70, 200, 11, topic="app")], True, id="another topic"),
    ],
)
async def test_the_newest_minute_of_default_is_measured_by_the_files_that_begin_in_it(young, is_spared):
    log = (await listing(entry(0, 9), *young)).tables.view()
    limits = SegmentLimits(segment_rows=10, segment_bytes=1_000)
    last_old_id = ids.last_id(ids.time_ms(id_of(39)))

    assert (last_old_id if is_spared else id_of(75)) == size_limit_cutoff.sparing_newest(log, id_of(75), limits)
    assert id_of(5) == size_limit_cutoff.sparing_newest(log, id_of(5), limits)


async def test_the_files_of_other_topics_do_not_count_against_a_limit():
    own = [entry(start, start + 9, topic="app") for start in (10, 20, 30)]
    journal = await listing(*own, entry(15, 50, 1_000, topic="other").hiding([0]), entry(0, 5, topic="other"))

    assert "" == await journal.find_excess("app", 3_000, seals=False)
    assert ids.previous(id_of(20)) == await journal.find_excess("app", 1_999, 500, seals=False)


@pytest.mark.parametrize(("kept", "tolerated"), [(1, 0), (4, 0), (7, 0), (7, 2)])
async def test_of_unsealed_messages_as_many_stay_as_fit(kept, tolerated):
    """Nothing is removed while the excess is within the tolerance."""
    journal = new_journal()
    entries = [Message(ids.first_id(START_MS + n), "x" * 10_000, topic="app") for n in range(8)]
    await journal.commit([range_of(entries)], None)
    until = await journal.find_excess("app", 10_000 * kept + 5_000, 10_000 * tolerated, seals=False)

    assert ("" if tolerated else entries[-kept - 1].id) == until
