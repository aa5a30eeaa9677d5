"""Tests of common.cluster.roster."""

import itertools
import random

import pytest

from common.cluster.roster import FILE, Roster, RosterFile, ports_of, read_roster, write_roster
from common.errors import FatalError
from common.protocol.hosts import HostEntry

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
