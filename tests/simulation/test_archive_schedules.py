"""Scripted schedules with an archive: its bucket is away, or its uploader stands still."""

import pytest

from common.protocol.admin import Compact, Compacted
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended, Erase, Erased, Page, Read
from nodes.storage.maintenance.seal.sealer import RETRIES_S
from tests.simulation import archive, mutants
from tests.simulation.cluster import Node
from tests.support.simulation.archive_steps import LIMITS, bucket_away, flush
from tests.support.simulation.steps import ALL, A, B, C, on_disks, post, started


def archived(*texts, limits=LIMITS):
    """A cluster whose messages are only in the bucket, and their ids."""
    simulation = started(seal="auto", archive=limits)
    message_ids = [post(simulation, text, hours=1) for text in texts]
    flush(simulation)
    return simulation, message_ids


def shown(simulation, address):
    """The texts that one node shows; None if the read fails."""
    reply = simulation.reply_of(address, Read(after="", limit=1_000))
    return [entry.msg for entry in reply.entries] if isinstance(reply, Page) else None


def test_a_quiet_topic_stays_restorable_while_a_flood_changes_its_uploader():
    """The second uploader fills the spool from its own rows, and the first one follows when it returns."""
    simulation, _ = archived("first")

    def flood(text):
        for topic, count in (("audit", 1), ("debug", simulation.sizes.segment_rows)):
            entries = tuple(Message(simulation.new_id(), f"{text} {topic} {n}", topic=topic) for n in range(count))
            simulation.history.note_sent(entries, simulation.world.now_s)
            simulation.ask(Append(entries=entries, fresh=True), Appended)
        simulation.pass_time(15.0)

    flood("early")
    simulation.nodes[A].kill()
    simulation.pass_time(15.0)
    flood("late")
    simulation.nodes[A].start()
    simulation.pass_time(15.0)

    assert not [name for name in simulation.store.objects if ".audit." in name]
    assert [] == list(archive.problems(simulation, restarts=False))


def test_a_retry_that_meets_its_archived_copy_is_one_message():
    """It is acknowledged although the bucket is away, and the duplicate is resolved when the bucket is back."""
    simulation, (_, repeated) = archived("first", "second")
    bucket_away(simulation)
    simulation.ask(Append(entries=(Message(repeated, "second"),), fresh=True), Appended)

    assert [["first", "second"]] * 3 == on_disks(simulation)
    simulation.store.heal()
    assert [] == archive.settle(simulation)
    assert [["first", "second"]] * 3 == on_disks(simulation)


@pytest.mark.parametrize(("key", "is_erased"), [("", True), ("k", False), ("k", True)])
def test_a_node_returns_with_a_message_whose_retry_was_archived_long_ago(key, is_erased):
    """It died before its answer. Its copy is neither a second message, nor does it undo an erasure."""
    simulation, _ = archived("first")
    request = Append(entries=(Message(simulation.new_id(), "second", key=key),), fresh=True)
    simulation.each(Node.kill, A, B)
    simulation.until(lambda: simulation.listed() == {C}, 15.0)
    assert isinstance(simulation.reply_of(C, request), Appended)
    simulation.nodes[C].kill()
    simulation.each(Node.start, A, B)
    assert simulation.until(lambda: simulation.listed() == {A, B}, 30.0)
    retry = Message(simulation.new_id(), "second", key=key) if key else request.entries[0]
    simulation.ask(Append(entries=(retry,), fresh=True), Appended, facade=1)
    assert isinstance(simulation.reply_of(A, Compact()), Compacted)
    if is_erased:
        simulation.ask(Erase(id=retry.id), Erased, facade=1)
    simulation.pass_time(RETRIES_S + 3)

    simulation.nodes[C].start()

    assert simulation.becomes_safe(15.0)
    flush(simulation)
    assert [["first"] + ["second"] * (not is_erased)] * 3 == [shown(simulation, address) for address in ALL]
    assert [] == list(archive.problems(simulation, restarts=False))


def test_an_erasure_holds_at_a_node_that_cannot_reach_the_bucket():
    """That node stays in sync. Its first answer after the outage lacks the message, and so does the bucket."""
    simulation, (erased, _) = archived("erased", "kept")
    assert simulation.until(lambda: not simulation.nodes[C].disk.tables.folder.files, 15.0)
    simulation.nodes[C].kill()
    bucket_away(simulation, C)
    simulation.nodes[C].start()  # with empty caches
    assert simulation.becomes_safe(15.0)

    assert isinstance(simulation.reply_of(B, Erase(id=erased)), Erased)

    assert [["kept"]] * 3 == on_disks(simulation)
    assert shown(simulation, C) is None
    assert simulation.is_safe()
    simulation.store.heal()
    assert [] == archive.settle(simulation)
    assert [["kept"]] * 3 == [shown(simulation, address) for address in ALL]


def test_a_paused_uploader_cannot_list_an_object_that_was_swept():
    """It stands still between its put and its manifest, and the next uploader takes its object for an orphan."""
    simulation, _ = archived("first")
    post(simulation, "second")
    objects = simulation.store.objects
    before = set(objects)
    simulation.nodes[A].compact()
    assert simulation.until(lambda: set(objects) - before, 5.0, 0.001)
    (orphan,) = set(objects) - before
    simulation.nodes[A].hang()
    assert simulation.until(lambda: orphan not in objects, 30.0)

    simulation.nodes[A].resume()

    assert simulation.becomes_safe(15.0)
    flush(simulation)
    assert [["first", "second"]] * 3 == [shown(simulation, address) for address in ALL]


@mutants.shown_by(
    {
        "a commit does not look for sealed copies": test_a_retry_that_meets_its_archived_copy_is_one_message,
        "reads do not apply pending erasures": test_an_erasure_holds_at_a_node_that_cannot_reach_the_bucket,
        "an object is adopted without the join": test_a_retry_that_meets_its_archived_copy_is_one_message,
        "orphans are swept without a manifest in between": test_a_paused_uploader_cannot_list_an_object_that_was_swept,
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
