"""Tests of common.cluster.host_roster."""

import asyncio
import itertools
import os
import random
import stat
from unittest.mock import Mock

import pytest

from common import config
from common.cluster import host_roster as rosters
from common.cluster.host_roster import FILE, Roster, RosterFile, ports_of, read_roster, write_roster
from common.errors import FatalError
from common.protocol.roster_exchange import HOST_ENTRIES, HostEntry
from tests.support.virtual_time import in_virtual_time

A, B, C, D = (f"10.0.0.{number}:5000" for number in (1, 2, 3, 4))


def test_a_host_has_the_usual_ports():
    """They are counted from its first port, also with IPv6."""
    assert [f"[::1]:{port}" for port in (5000, 5001, 5002, 5005, 5012, 5701)] == list(ports_of("[::1]:5000"))


def test_founders_are_ordered_by_address_and_later_hosts_follow():
    """So a join never changes which registry decides."""
    founded = Roster(C).merged([HostEntry(C), HostEntry(B)])
    joined = Roster(A).merged(founded.entries).joined()

    assert (B, C, A) == joined.active
    assert founded.has_joined is False
    assert joined.has_joined is True
    assert joined == joined.joined()


def test_a_removed_host_returns_only_by_joining_again():
    """An outdated roster does not bring it back, and an outdated removal does not take it out again."""
    before = Roster(A).merged([HostEntry(A), HostEntry(B)])
    removed = before.without(A)
    assert removed == removed.merged(before.entries)
    assert removed.is_removed is True
    assert (B,) == removed.active
    assert (ports_of(B).node, ports_of(A).node) == removed.nodes

    assert (B, A) == removed.joined().merged(removed.entries).active


@pytest.mark.parametrize("seed", range(20))
def test_the_order_of_merges_does_not_matter(seed):
    """Hosts that join, remove and exchange at random end with the same entries."""
    chance, rosters = random.Random(seed), [Roster(own).joined() for own in (A, B, C, D)]
    for _ in range(30):
        index, other = chance.randrange(4), chance.choice(rosters)
        roster = rosters[index]
        rosters[index] = chance.choice((roster.joined(), roster.without(other.own), roster.merged(other.entries)))

    merged = {
        a.merged(b.entries).merged(c.entries).merged(d.entries).entries
        for a, b, c, d in itertools.permutations(rosters)
    }
    assert 1 == len(merged)


def test_the_number_of_hosts_is_limited():
    """An in-sync set has at most 100 members."""
    full = Roster(A).merged(HostEntry(f"10.1.0.{number}:5000") for number in range(100))
    with pytest.raises(FatalError, match="at most 100 hosts"):
        full.joined()


def test_a_process_follows_the_file_and_survives_its_damage(tmp_path):
    """It keeps the last good roster; a start with a damaged or missing file says what to do."""
    with pytest.raises(FatalError, match="cannot read"):
        read_roster(tmp_path)
    first, seen = Roster(A).joined(), []
    write_roster(tmp_path, first)
    file = RosterFile(tmp_path)
    file.refresh(seen.append)
    write_roster(tmp_path, second := first.merged([HostEntry(B, 1)]))
    file.refresh(seen.append)
    (tmp_path / FILE).write_text("{")
    file.refresh(seen.append)

    assert [second] == seen
    assert second == file.roster
    with pytest.raises(FatalError, match=r"is damaged.*--peers"):
        read_roster(tmp_path)


def test_a_removed_host_uses_itself_last_and_others_do_not_use_it():
    entries = (HostEntry("a:5000", 0), HostEntry("b:5000", 0))
    removed, other = (rosters.Roster(own, entries).without("a:5000") for own in ("a:5000", "b:5000"))
    assert ("b:5005", "a:5005") == removed.registries
    assert () == removed.removed
    assert ("b:5002",) == other.nodes
    assert ["a:5002"] == [host.node for host in other.removed]


def test_a_host_stays_if_all_were_removed():
    roster = rosters.Roster("a:5000", (HostEntry("a:5000", 0), HostEntry("b:5000", 0))).without("a:5000")
    assert ("b:5000",) == roster.with_any_host().active
    assert ("a:5000",) == roster.without("b:5000").with_any_host().active


def test_an_invited_host_is_awaited_until_it_has_joined_once():
    entries = (HostEntry("a:5000", 0), HostEntry("b:5000", 1))
    roster = rosters.Roster("a:5000", entries, invited=("b:5000", "c:5000"))
    assert ("c:5000",) == roster.without("b:5000").awaited
    assert not roster.has_joined
    assert rosters.Roster("b:5000", entries).has_joined


@in_virtual_time
async def test_a_follower_gets_the_current_roster_and_then_each_new_one(tmp_path):
    first, seen = rosters.Roster("a:5000").joined(), []
    second = first.merged([HostEntry("b:5000", 1)])
    rosters.write_roster(tmp_path, first)
    following = rosters.RosterFile(tmp_path).follow(seen.append)
    rosters.write_roster(tmp_path, second)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(following, 5)
    assert [first, second] == seen


def test_a_roster_is_on_the_disk_before_it_replaces_the_last_one_and_its_name_afterwards(tmp_path, monkeypatch):
    steps = []

    def fsync(descriptor):
        status = os.fstat(descriptor)
        flushed = "folder" if stat.S_ISDIR(status.st_mode) else "content" if status.st_size else "nothing"
        steps.append(f"{flushed} {'after' if (tmp_path / FILE).exists() else 'before'}")

    monkeypatch.setattr(os, "fsync", fsync)
    write_roster(tmp_path, Roster(A).joined())
    assert ["content before", "folder after"] == steps


def test_the_number_of_removed_hosts_is_limited():
    full = Roster(A).merged(HostEntry(f"host{number}:5000", removed=True) for number in range(HOST_ENTRIES))
    with pytest.raises(FatalError, match="with the removed ones"):
        full.joined()


def test_rosters_overlap_in_any_one_host_even_a_removed_one():
    roster = Roster(A).merged([HostEntry(A), HostEntry(B)]).without(B)
    assert roster.overlaps([HostEntry(C), HostEntry(B, 7)])
    assert not roster.overlaps([HostEntry(C)])


def test_a_node_belongs_to_the_host_at_its_first_port():
    assert "[::1]:6000" == rosters.host_of_node("[::1]:6002")


def test_only_a_process_of_a_host_reads_the_roster_and_checks_it_less_often_while_alone(tmp_path):
    assert RosterFile.of(config.Config(), tmp_path) is None
    write_roster(tmp_path / "data", alone := Roster(A).joined())
    file = RosterFile.of(config.check({"serve": {"host": A}}), tmp_path)
    assert rosters.FOLLOW_ALONE_S == file.pause_s()
    write_roster(tmp_path / "data", alone.merged([HostEntry(B, 1)]))
    file.refresh()
    assert rosters.FOLLOW_S == file.pause_s()


def test_a_folder_that_cannot_be_flushed_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=[None, OSError(5, "broken disk")]))
    with pytest.raises(FatalError, match=r"cannot flush .*broken disk"):
        write_roster(tmp_path, Roster(A).joined())


def test_a_host_joins_after_the_latest_of_all_others():
    assert (B, C, A) == Roster(A).merged([HostEntry(B), HostEntry(C, 5)]).joined().active
