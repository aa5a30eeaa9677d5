"""Cut-offs, size limits and erasures remove what they name, and spare its nearest neighbours."""

from unittest.mock import AsyncMock

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.read_position import Position
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.maintenance.size_limit_cutoff import YOUNG_MS, sparing_newest
from nodes.storage.write import retention
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import commit_own, expire
from tests.unit.nodes.storage.segments.journals import BEGIN_S, erase, everything, messages
from tests.unit.nodes.storage.tiers import LAST_ID, SIZES, holding, in_each_tier, in_topic, keyed, sent

A, B, C, D, E, F = messages(6)


async def check_leaves(journal, expected):
    """Assert that just these messages are left, both before and after the compactor has applied the removals."""
    assert expected == await everything(journal)
    await journal.engine.compactor.settle()
    assert expected == await everything(journal)


@pytest.mark.parametrize("tier", ["rows", "blocks", "files", "yet to arrive"])
@pytest.mark.parametrize(("topic", "other"), [("", "app"), ("app", "app2")])
@pytest.mark.parametrize(("upto", "bound"), [(3, LAST_ID), (9, E.id)], ids=["by sequence", "by id"])
async def test_a_cutoff_spares_the_next_record_other_origins_and_other_topics(tier, topic, other, upto, bound):
    ranges = [
        sent(11, *in_topic(other, A, B)),
        sent(12, *in_topic(topic, C, D)),
        sent(11, *in_topic(topic, E, F), after=2),
    ]
    cutoff = sent(13, record_of(0, 11, upto, bound, topic))
    if tier == "yet to arrive":
        journal = await holding("blocks", cutoff, *ranges)
    else:
        journal = await holding(tier, *ranges)
        await journal.commit([cutoff], None)

    await check_leaves(journal, in_topic(other, A, B) + in_topic(topic, C, D, F))


@in_each_tier
@pytest.mark.parametrize(("first", "second"), [(11, 12), (12, 11)])
async def test_a_message_that_was_sent_twice_stays_until_both_records_have_expired(tier, first, second):
    journal = await holding(tier, sent(11, A, B), sent(12, A, B))
    await commit_own(journal, [record_of(0, first, 2, B.id)])
    await check_leaves(journal, [A, B])

    await commit_own(journal, [record_of(0, second, 1, B.id)])
    await check_leaves(journal, [B])


@in_each_tier
@pytest.mark.parametrize("limit", ["EXPIRE_MESSAGES", "EXPIRE_SEGMENTS"])
async def test_a_removal_in_batches_ends_at_its_bound(tier, limit, monkeypatch):
    monkeypatch.setattr(retention, limit, 1)
    journal = await holding(tier, sent(11, D, C, B, A))
    assert [] == await journal.plan_cutoffs("")
    await expire(journal, ids.previous(C.id))

    await check_leaves(journal, [C, D])


@in_each_tier
async def test_a_decision_spares_an_old_message_that_arrives_after_it(tier):
    journal = await holding(tier, sent(11, B, C))
    cutoffs = await journal.plan_cutoffs(C.id)
    await journal.commit([sent(11, A, after=2)], None)
    await commit_own(journal, cutoffs)

    await check_leaves(journal, [A])


@in_each_tier
async def test_forgetting_spares_what_the_position_does_not_cover(tier):
    journal = await holding(tier, sent(11, A, *in_topic("app", D, E, F)), sent(12, *in_topic("app", B, C)))
    await commit_own(journal, [record_of(0, 11, 4, D.id, "app")])  # Its sequence number is beyond the position.
    await commit_own(journal, await journal.plan_forgetting("app", Position({11: 3}).text()))

    await check_leaves(journal, [A, *in_topic("app", B, C, F)])


async def test_no_cutoff_is_planned_from_a_catalog_that_fails_its_check():
    journal = await holding("rows", sent(11, *in_topic("app", A)))
    position = Position({11: 1}).text()
    assert await journal.plan_cutoffs(A.id, topic="app")
    assert await journal.plan_forgetting("app", position)

    journal.engine.require_checked_catalog = AsyncMock(side_effect=StoreError("damaged"))
    with pytest.raises(StoreError):
        await journal.plan_cutoffs(A.id, topic="app")
    with pytest.raises(StoreError):
        await journal.plan_forgetting("app", position)


@in_each_tier
async def test_an_erasure_spares_the_messages_outside_its_topics(tier):
    journal = await holding(tier, sent(11, A, *in_topic("app", B, C), *in_topic("app2", D, E)), sent(12, A))
    assert [] == await journal.plan_erasure(A.id, B.id, topics=[])
    await commit_own(journal, await journal.plan_erasure(A.id, B.id, D.id, topics=["app"]))

    await check_leaves(journal, [A, *in_topic("app", C), *in_topic("app2", D, E)])


@pytest.mark.parametrize("tier", ["rows", "files"])
@pytest.mark.parametrize("is_erased_first", [False, True])
async def test_an_erasure_reaches_a_retry_only_with_the_same_key_and_content_within_a_day(tier, is_erased_first):
    first = keyed(A)
    retry = first._replace(id=B.id)
    others = [
        first._replace(id=C.id, msg="another text"),
        first._replace(id=D.id, key="another key"),
        first._replace(id=ids.first_id(1_000 * (BEGIN_S + 3 * 86_400))),
    ]
    journal = await holding(tier, sent(11, first))
    if is_erased_first:
        await erase(journal, [first])
    await journal.commit([sent(12, retry, *others)], None)
    await journal.engine.compactor.settle()
    await erase(journal, [first])

    assert [message.id for message in others] == [message.id for message in await everything(journal)]


async def test_a_topic_that_just_fits_its_limit_loses_nothing():
    journal = await holding("files", *(sent(11 + n, message) for n, message in enumerate(in_topic("app", A, B, C))))
    sizes = [size for _, size in sorted(journal.tables.folder.sizes().items())]

    assert "" == await journal.find_excess("app", sum(sizes), 0, seals=False)
    assert A.id == await journal.find_excess("app", sum(sizes) - 1, 0, seals=False)
    assert A.id == await journal.find_excess("app", sum(sizes[1:]), 0, seals=False)


@pytest.mark.parametrize(
    ("segment_rows", "until", "bound"),
    [
        (3, C.id, ids.last_id(ids.time_ms(C.id) - YOUNG_MS)),
        (3, ids.last_id(1), ids.last_id(1)),
        (2, C.id, ids.previous(C.id)),
        (2, A.id, A.id),
    ],
)
async def test_a_size_limit_spares_the_newest_minute_or_in_a_flood_the_newest_message(segment_rows, until, bound):
    journal = await holding("rows", sent(11, A, B, C))
    sizes = SIZES._replace(segment_rows=segment_rows)
    assert bound == await journal.engine.in_background(lambda log: sparing_newest(log, until, sizes))


async def test_a_row_that_just_fits_the_limit_stays():
    journal = await holding("rows", sent(11, *in_topic("app", A, B, C, D)))
    half_bytes = await journal.engine.in_background(lambda log: messages_still_in_sqlite.row_bytes(log, "app")) // 2

    assert B.id == await journal.find_excess("app", half_bytes, 0, seals=False)
    assert C.id == await journal.find_excess("app", half_bytes - 1, 0, seals=False)
