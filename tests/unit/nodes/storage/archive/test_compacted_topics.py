"""Internal topics are compacted by copying what is live and cutting off the rest. A restore must have what is live."""

import random
import shutil

import pytest

from common.protocol.read_position import Position
from nodes.storage.archive import recent_messages_file
from tests.support.nodes.journals import ORIGIN, check_journal, commit_own
from tests.support.storage.archived_logs import restored
from tests.support.storage.uploads import TwoNodes, spooled_text
from tests.unit.nodes.storage.archive.nodes import archived_ids, restored_journal
from tests.unit.nodes.storage.segments.journals import erase, everything

TOPIC = "_own"


async def compact(cluster):
    """Replace the content of the topic by two new messages, and return those."""
    journal, position = cluster.first.journal, Position({ORIGIN: len(cluster.sent)}).text()
    copies = await cluster.send([TOPIC] * 2)
    await commit_own(journal, await journal.plan_forgetting(TOPIC, position))
    await journal.engine.compactor.settle()
    return copies


async def publish(cluster):
    """Cause a manifest without an upload."""
    await erase(cluster.first.journal, await cluster.send([""]))
    await cluster.rounds()


async def restored_messages(node, tmp_path, topic=TOPIC):
    """The messages of a topic that the bucket alone restores."""
    third, _ = await restored(node, tmp_path)
    await check_journal(third.journal)
    messages = [message for message in await everything(third.journal) if message.topic == topic]
    third.close()
    shutil.rmtree(third.path.parent)
    return messages


@pytest.mark.slow
@pytest.mark.parametrize("place", ["object", "spool"])
async def test_a_compaction_reaches_the_bucket_together_with_its_copies(node, tmp_path, place):
    """Long before the next upload, and wherever the originals were. Other topics stay in the spool."""
    cluster = await TwoNodes.started(node)
    _, audit = await cluster.flood(TOPIC, "audit")
    if place == "object":
        await cluster.first.settle()
    copies = await compact(cluster)
    await publish(cluster)

    assert copies == await restored_messages(node, tmp_path)
    assert [audit] == await restored_messages(node, tmp_path, "audit")


@pytest.mark.slow
async def test_outdated_copies_leave_the_spool_within_an_hour(node, tmp_path):
    """They may have values of erased messages. An upload then makes the spool needless."""
    cluster = await TwoNodes.started(node)
    await cluster.send([TOPIC])
    outdated = await compact(cluster)
    await publish(cluster)
    assert outdated[0].id in spooled_text(tmp_path)
    copies = await compact(cluster)
    cluster.first.now_s += 3_600
    await cluster.rounds()
    assert outdated[0].id not in spooled_text(tmp_path)
    await cluster.first.settle()

    assert "" == spooled_text(tmp_path)
    assert copies == await restored_messages(node, tmp_path)


@pytest.mark.slow
async def test_an_uploader_that_lacks_the_copies_keeps_them(node, tmp_path):
    """It was on the other side of a split. They leave the spool when it has caught up and uploaded them."""
    cluster = await TwoNodes.started(node)
    first, second = cluster.first, cluster.second
    await cluster.flood(TOPIC)
    copies = await compact(cluster)
    await erase(first.journal, await cluster.send([""]))
    await first.archiver.step()
    first.leads, second.leads = False, True
    await second.settle()
    assert copies == await restored_messages(node, tmp_path)
    await second.catch_up(first)
    await second.settle()

    assert "" == spooled_text(tmp_path)
    assert copies == await restored_messages(node, tmp_path)


@pytest.mark.slow
async def test_a_node_that_has_missed_a_compaction_keeps_the_originals(node, tmp_path):
    """The node that has the copies may never return. The originals leave the bucket when all nodes are in sync."""
    cluster = await TwoNodes.started(node)
    first, second, (original,) = cluster.first, cluster.second, await cluster.send([TOPIC])
    await first.settle()
    await cluster.rounds()
    first.has_all_peers = False
    await compact(cluster)
    await first.settle()
    await second.settle()
    assert original in await everything(second.journal)
    first.has_all_peers = True
    await cluster.rounds()
    await first.settle()

    assert original.id not in archived_ids(tmp_path)


@pytest.mark.slow
async def test_a_lost_spool_is_replaced_whole(node, tmp_path):
    """By an uploader that has never read it."""
    cluster = await TwoNodes.started(node)
    _, audit = await cluster.flood(TOPIC, "audit")
    shutil.rmtree(tmp_path / "bucket" / "spool")
    cluster.first.open()
    copies = await compact(cluster)
    await publish(cluster)

    assert copies == await restored_messages(node, tmp_path)
    assert [audit] == await restored_messages(node, tmp_path, "audit")


@pytest.mark.slow
@pytest.mark.parametrize("place", ["object", "spool"])
async def test_a_new_uploader_adds_the_copies_that_its_predecessor_left_out(node, tmp_path, monkeypatch, place):
    """An uploader of 0.3.0 archives only the cut-off."""
    cluster = await TwoNodes.started(node)
    await cluster.flood(TOPIC, "audit")
    if place == "object":
        await cluster.first.settle()
    copies = await compact(cluster)
    with monkeypatch.context() as patch:
        patch.setattr(recent_messages_file, "collect_ahead", lambda *_: [])
        await publish(cluster)
    cluster.first.leads, cluster.second.leads = False, True
    await cluster.rounds()

    assert copies == await restored_messages(node, tmp_path)


@pytest.mark.slow
async def test_copies_in_a_damaged_file_reach_the_bucket_after_its_repair(memory_node, tmp_path):
    """An erasure does not wait for the repair, and its manifest has the cut-off."""
    cluster = await TwoNodes.started(memory_node)
    await cluster.send([TOPIC])
    copies, journal = await compact(cluster), cluster.first.journal
    await cluster.second.catch_up(cluster.first)
    await journal.engine.sealer.seal(TOPIC)
    folder = cluster.first.tables.folder
    folder.remove(damaged := next(name for name in folder.names() if TOPIC in name))
    await journal.repairs.verify()
    await publish(cluster)
    await journal.repairs.rebuild(damaged, [await cluster.second.journal.load(ORIGIN, 0, len(cluster.sent))])
    await cluster.rounds()

    assert copies == [
        message for message in await everything(await restored_journal(tmp_path)) if message.topic == TOPIC
    ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_every_manifest_restores_one_whole_state_of_the_topic(node, tmp_path, seed):
    """Whatever is uploaded, rewritten or erased between compactions, and by whichever node. It never goes back."""
    chance, cluster = random.Random(seed), await TwoNodes.started(node)
    first, second, states = cluster.first, cluster.second, [await cluster.send([TOPIC] * 2)]
    await first.settle()
    archived = 0
    for step in chance.sample(["flood", "publish", "purge", "flush"] * 2, 8):
        if step == "flood":  # its upload ends at the last, unsealed message, and so before the copies
            await cluster.send(["debug"] * 40)
            await first.journal.engine.sealer.seal("debug")
            await cluster.send(["debug"])
        states += [await compact(cluster) for _ in range(chance.randint(1, 2))]
        if chance.random() < 0.5:
            await first.journal.engine.sealer.seal(TOPIC)
        first.leads, second.leads = chance.sample((True, False), 2)
        if step == "purge":
            first.now_s = second.now_s = first.now_s + 3_600
        elif step == "flush":
            await first.settle()
        await (publish(cluster) if step == "publish" else cluster.rounds())
        state = await restored_messages(node, tmp_path)

        assert state in states[archived:]
        archived = states.index(state)
    assert archived
