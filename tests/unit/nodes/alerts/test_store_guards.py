"""A compaction of the topic of the alerts spares a commit that is still arriving."""

import pytest

from nodes.alerts import store
from tests.support.alert_world import new_id
from tests.support.nodes.alert_state import compacted, progress, reader
from tests.support.outbox import world_with_rule
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.usefixtures("one_host")


@pytest.mark.parametrize("is_recent", [True, False])
@in_virtual_time
async def test_the_chunks_of_an_incomplete_commit_stay_while_it_is_recent(is_recent, monkeypatch):
    monkeypatch.setattr(store, "CHUNK_CHARACTERS", 50)
    if not is_recent:
        monkeypatch.setattr(store, "KEEP_MS", -60_000)
    world = world_with_rule()
    rule, writer = world.rules()["r"], await reader(world)
    append = writer.topic.append

    async def append_around_a_compaction(chunks):
        await append(chunks[:-1])
        await compacted(world)
        await append(chunks[-1:])

    writer.topic.append = append_around_a_compaction
    await writer.commit([progress(rule, new_id())], [])

    assert is_recent == bool((await reader(world)).progress(rule))
