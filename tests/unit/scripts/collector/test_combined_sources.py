"""Tests of scripts.collector.combined_sources."""

from scripts.collector.combined_sources import Group
from tests.unit.scripts.collector.fakes import EndlessSource


def test_members_take_turns_and_each_learns_only_of_its_own_batches():
    members = {name: EndlessSource(name, f"topic={name}") for name in "ab"}
    group = Group(members.values(), lambda batch: members.get(batch.position))
    first, second = group.read(100), group.read(100)
    group.acknowledge(first, [])
    group.withdraw(second)
    assert ["acknowledged"] == members["a"].events
    assert ["withdrawn"] == members["b"].events
    assert "topic=b" == group.query_for(second)
    assert "b" == group.read(100, refused={"topic=a"}).position


def test_a_group_is_behind_while_any_member_is():
    done, busy = EndlessSource("done"), EndlessSource("busy")
    done.drained = busy.starting = True
    done.backlog, busy.backlog = 1, 2
    group = Group([done, busy], lambda _batch: None)
    assert group.is_starting()
    assert not group.is_drained()
    assert 3 == group.backlog_bytes()


def test_a_saved_batch_without_an_owner_concerns_no_member():
    group = Group([member := EndlessSource("a", "topic=a")], lambda _batch: None)
    batch = group.read(100)
    group.acknowledge(batch, [])
    group.withdraw(batch)
    assert [] == member.events
    assert "" == group.query_for(batch)


def test_every_member_is_polled_and_closed():
    members = [EndlessSource(name) for name in "ab"]
    group = Group(members, lambda _batch: None)
    group.poll(is_sending=True)
    group.close()
    assert [[True]] * 2 == [member.polls for member in members]
    assert [["closed"]] * 2 == [member.events for member in members]
