"""Scripted schedules of imports and of slow reads, which must neither fail nor be repeated at another node."""

from dataclasses import replace

import pytest

from common.errors import StoreError
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import Append, Appended, Code, Erase, Erased, Page, Read
from nodes.handlers import resumable_requests
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import covers
from tests.simulation.cluster import Node
from tests.support.simulation.archive_steps import READ, slow_down
from tests.support.simulation.steps import A, B, C, asking, on_disks, post, started


def records(simulation):
    """The number of records that a node has."""
    return sum(simulation.nodes[A].core.replica.vector.values())


# Imports


def test_an_import_appends_only_unknown_ids():
    """Stored and erased ids get no record, with or without a key; the reply is about the whole request."""
    simulation = started()
    stored, erased, owner = post(simulation, "stored"), post(simulation, "erased"), post(simulation, "first", key="k")
    simulation.ask(Erase(id=erased), Erased)
    entries = (
        Message(stored, "other", key="unused"),
        Message(erased, "erased"),
        Message(simulation.new_id(), "second", key="k"),
        Message(simulation.new_id(), "new"),
    )
    before = records(simulation)
    reply = simulation.ask(Append(entries=entries), Appended)

    assert (stored, erased, owner, entries[3].id) == reply.stored_as
    assert (2,) == reply.conflicts
    assert before + 1 == records(simulation)
    assert covers(dict(reply.vector), simulation.nodes[A].core.replica.vector)
    assert [["first", "new", "stored"]] * 3 == on_disks(simulation)


def test_a_packed_import_appends_only_unknown_ids():
    """A repetition appends nothing."""
    simulation = started()
    packed = Packed.of([post(simulation, "old"), simulation.new_id()], ["old", "new"], ["", ""])
    for _ in range(2):
        assert () == simulation.ask(Append(entries=(), packed=packed), Appended).stored_as
        assert 2 == records(simulation)
        assert [["new", "old"]] * 3 == on_disks(simulation)


def test_a_known_id_is_not_confirmed_by_too_few_replicas():
    """A confirmation promises `min_in_sync` disks."""
    simulation = started(settings=replace(DEFAULT, min_in_sync=2))
    request = Append(entries=(Message(post(simulation, "x"), "x"),), ticket=7)
    simulation.each(Node.kill, B, C)
    assert simulation.until(lambda: simulation.listed() == {A}, 10.0)
    assert Code.STARTING is simulation.reply_of(A, request).code


def test_a_failed_lookup_refuses_only_its_request():
    """Fresh ids need no lookup, however old they are, and neither do the new ids of an older facade."""
    simulation = started()
    events = slow_down(simulation, "known_ids", 0.0, error=StoreError("the bucket is away"))
    simulation.nodes[A].disk.tables.journal.engine.segments.last_id = simulation.new_id(1_000)
    old = Append(entries=(Message(simulation.new_id(5_000), "refused"),))
    assert Code.STARTING is simulation.reply_of(A, old).code

    simulation.reply_of(A, Append(entries=(Message(simulation.new_id(5_000), "fresh"),), fresh=True))
    simulation.reply_of(A, Append(entries=(Message(simulation.new_id(), "new"),)))
    assert 1 == events.count("began")
    assert [["fresh", "new"]] * 3 == on_disks(simulation)


# Slow reads


@pytest.mark.parametrize("method", ["read", "plan_erasure", "known_ids"])
def test_slow_work_is_done_once_and_succeeds(method):
    """It takes several times as long as an attempt."""
    simulation = started()
    message_id = post(simulation, "x")
    events = slow_down(simulation, method, 5.0)
    request, expect = {
        "read": (READ, Page),
        "plan_erasure": (Erase(id=message_id), Erased),
        "known_ids": (Append(entries=(Message(simulation.new_id(), "y"),)), Appended),
    }[method]
    simulation.ask(request, expect)
    assert ["began", "ended"] == events


def test_a_read_without_a_ticket_is_never_pending():
    """Its client may not know that code, so the node holds the request."""
    simulation = started()
    slow_down(simulation, "read", 5.0)
    assert isinstance(simulation.reply_of(A, Read(after="", limit=9), within_s=6.0), Page)


def test_a_read_that_nobody_asks_for_is_cancelled():
    """Its client has gone."""
    simulation = started()
    events = slow_down(simulation, "read", 60.0)
    assert Code.PENDING is simulation.reply_of(A, READ).code
    simulation.pass_time(resumable_requests.ABANDONED_S - 0.1)
    assert ["began"] == events
    simulation.pass_time(0.2)
    assert ["began", "cancelled"] == events


def test_too_many_slow_reads_are_refused_and_quick_ones_are_not(monkeypatch):
    """Those that are pending already keep their places."""
    monkeypatch.setattr(resumable_requests, "PENDING_READS", 2)
    simulation = started()
    events = slow_down(simulation, "read", 60.0)
    replies = [simulation.reply_of(A, Read(after="", limit=9, ticket=ticket)) for ticket in (7, 8, 9)]
    assert [Code.PENDING, Code.PENDING, Code.OVERLOADED] == [reply.code for reply in replies]
    assert isinstance(simulation.reply_of(A, Erase(id=simulation.new_id(), ticket=10)), Erased)
    assert Code.PENDING == simulation.reply_of(A, READ).code
    assert 1 == events.count("cancelled")


def test_a_wait_for_peers_is_never_pending():
    """The client of a node that is cut off goes to the next one."""
    simulation = started()
    simulation.cut_off(A)
    asking(simulation.nodes[A], Append(entries=(Message(simulation.new_id(), "x"),), fresh=True))
    simulation.pass_time(0.05)
    assert simulation.reply_of(A, READ, within_s=1.0).code in (Code.FAILED, Code.STARTING)
