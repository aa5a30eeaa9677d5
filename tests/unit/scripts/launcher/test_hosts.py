"""Tests of scripts.launcher.host_membership: joining and removal, on hosts that answer from memory."""

from concurrent.futures import Future
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster, RosterFile, ports_of, write_roster
from common.cluster.settings_comparison import ARCHIVE_URL, MIN_IN_SYNC
from common.errors import FatalError
from common.protocol.cluster_identity import Certainty, Profile
from common.protocol.requests_and_replies import Code, Failure, State
from common.protocol.roster_exchange import HostEntry
from scripts.launcher import host_removal_watch
from scripts.launcher.host_membership import HostsClient, why_writes_stop
from scripts.launcher.host_removal_watch import RemovalWatch
from tests.support.waiting import ManualClock, eventually
from tests.unit.scripts.hosts import Peers, founded

A, B, C, D = (f"10.0.0.{number}:5000" for number in (1, 2, 3, 4))


@pytest.mark.parametrize(
    ("running", "peers", "stored", "expected"),
    [
        ((), [], None, (A,)),
        ((), [C, A, B], None, (A, B, C)),
        ((B, C), [C], None, (B, C, A)),
        ((C,), [A, B, C], None, (C, A)),  # B joins when it starts
        ((B,), [A, B], founded(A, A, B, C), (A, B, C)),
        ((), [D], founded(A, A), (A,)),
    ],
)
def test_a_host_founds_joins_or_restarts(running, peers, stored, expected):
    """A running peer decides over the list in --peers, and a restart needs no peer."""
    assert expected == Peers(*running).with_id("a").client.enter(A, peers, stored).active


def test_a_new_host_does_not_start_without_its_peers():
    """It would found another cluster."""
    with pytest.raises(FatalError, match=r"no answer from 10\.0\.0\.2:5000 within 60 s"):
        Peers().client.enter(A, [B], None)


@pytest.mark.parametrize("is_silent", [False, True], ids=["registry answers", "registry flushes"])
def test_a_new_host_waits_for_the_cluster_id_of_a_peer_that_starts_on_a_slow_disk(is_silent):
    """Without that id it would draw its own, and stay apart from its cluster permanently."""
    peers = Peers(B).with_id("")

    def sleep(_seconds):
        peers.clock.now_s += 10
        if peers.clock() >= 120:
            peers.with_id("theirs")

    if is_silent:
        peers.profiles.clear()
    client = HostsClient(peers, "logs", clock=peers.clock, sleep=sleep)

    assert "theirs" == client.enter(A, [B], None).cluster_id


def test_two_clusters_are_not_merged():
    """Neither by a data folder of the one and a peer of the other, nor by a peer of each."""
    peers = Peers(B)
    with pytest.raises(FatalError, match="a different cluster than this data folder"):
        peers.client.enter(A, [B], founded(A, A))
    peers.rosters |= Peers(C).rosters
    with pytest.raises(FatalError, match="check --peers"):
        peers.with_id("a").client.enter(A, [B, C], None)


@pytest.mark.parametrize(("code", "text"), [(Code.INVALID, "not started with"), (Code.FORBIDDEN, "its reason")])
def test_a_refusal_is_reported_at_once(code, text):
    """A hand-configured registry and one of another cluster will not change their minds."""
    peers = Peers()
    peers.replies[ports_of(B).registry] = Failure(code=code, reason="its reason")
    with pytest.raises(FatalError, match=text):
        peers.client.enter(A, [B], None)

    assert 0 == peers.clock()


def test_a_removal_reaches_all_hosts_and_can_be_repeated():
    """The port may be left out."""
    peers = Peers(A, B, C)

    assert peers.remove("10.0.0.2") == peers.remove(B)
    assert {(A, C)} == {roster.active for roster in peers.rosters.values()}
    assert not peers.client.wait_until_stopped(B)


@pytest.mark.parametrize(
    ("host", "fields", "forced"),
    [
        (B, {"term": 2}, True),
        (B, {"state": State.JOINING, "in_sync": ()}, True),
        (A, {"in_sync": (ports_of(A).node,)}, True),
        (A, {"state": State.JOINING}, False),
        (A, {"damaged_segments": 1}, False),
    ],
)
def test_a_host_that_may_have_the_only_copy_stays(host, fields, forced):
    """`--force` gives up what only that host has, but never the last complete copy."""
    peers = Peers(A, B)
    peers.change(host, **fields)
    with pytest.raises(FatalError, match="only"):
        peers.remove(B, force=not forced)
    assert {(A, B)} == {roster.active for roster in peers.rosters.values()}
    if forced:
        assert (A,) == peers.remove(B, force=True)[1].active


def test_other_removals_that_are_refused():
    """Each error says why."""
    peers = Peers(A, B, "10.0.0.2:6000")
    for name, min_in_sync, text in ((D, 1, "its hosts are"), ("10.0.0.2", 1, "several"), (B, 3, "min_in_sync")):
        with pytest.raises(FatalError, match=text):
            peers.remove(name, min_in_sync=min_in_sync)
    peers.replies |= dict.fromkeys(peers.rosters, Failure(code=Code.FAILED, reason="no space left"))
    with pytest.raises(FatalError, match="no remaining host has confirmed"):
        peers.remove(B)


@pytest.mark.parametrize("running", [(C,), (B, C)])
def test_a_cluster_grows_by_a_list_that_has_all_of_its_hosts(running):
    """One provisioning script serves all hosts. They know of the new one before it starts."""
    peers = Peers(*running).with_id("a")
    roster = peers.client.enter(A, [A, B, C], None)
    peers.client.announce(roster, [A, B, C])

    assert {(*running, A)} == {known.active for known in (roster, *peers.rosters.values())}


def test_a_new_host_announces_itself_only_to_its_cluster_and_needs_an_answer():
    """A peer with a full disk does not keep it out."""
    roster = Peers(B).with_id("a").client.enter(A, [B], None)
    with pytest.raises(FatalError, match="start it again"):
        Peers().client.announce(roster, [B])
    stranger, full = Peers(B).with_id("b"), Peers(B).with_id("a")
    full.replies[ports_of(B).registry] = Failure(code=Code.FAILED, reason="no space left")
    for peers in (stranger, full):
        peers.client.announce(roster, [B])
        assert (B,) == peers.rosters[ports_of(B).registry].active


def restart_with_peer(listed, strayed, cluster_id="b", journal_id="b"):
    """The roster of A, which has a cluster of the hosts in `strayed`, after a start with C of the cluster "a"."""
    stored = Roster(A, cluster_id=cluster_id).merged(map(HostEntry, strayed))
    return Peers(*listed).with_id("a").client.enter(A, [C], stored, journal_id=ClusterId(journal_id, Certainty.FINAL))


@pytest.mark.parametrize("strayed", [(A,), (A, B)])
def test_hosts_that_founded_a_cluster_on_empty_disks_return_to_the_one_that_lists_them(strayed):
    """`--peers` is enough."""
    roster = restart_with_peer((A, B, C), strayed)

    assert "a" == roster.cluster_id
    assert (A, B, C) == roster.active


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(((B, C), (A,)), id="not listed"),
        pytest.param(((A, C), (A, D)), id="with a host that is not listed"),
        pytest.param(((A, C), (A,), "0", "0"), id="older than the cluster"),
        pytest.param(((A, C), (A,), "", "b"), id="from another address"),
        pytest.param(((A, C), (A,), "b", "c"), id="restored from a third cluster"),
    ],
)
def test_any_other_folder_stays_apart_and_is_to_be_kept(case):
    """The advice saves its messages."""
    with pytest.raises(FatalError, match=r"keep this folder.*threefold export"):
        restart_with_peer(*case)


def test_a_typo_in_the_founders_is_refused():
    """Unless the running host expects this one, or only running hosts are named."""
    peers = Peers(C, D).with_id("a")
    with pytest.raises(FatalError, match="typo"):
        peers.client.enter(A, [A, B, C], None)
    assert "a" == peers.client.enter(A, [C], None).cluster_id
    peers.invited = (A, B)

    assert (C, D, A) == peers.client.enter(A, [A, B, C], None).active


def test_a_journal_joins_only_its_own_family():
    """New founders take its id instead. A roster with a reused address is no reason to merge either."""
    journal_id = ClusterId("b.x", Certainty.FINAL)
    assert "b" == Peers(B).with_id("b").client.enter(A, [B], None, journal_id=journal_id).cluster_id
    assert Peers(A, B).with_id("a", Certainty.PROVISIONAL).client.enter(A, [A, B], None, journal_id=journal_id)
    with pytest.raises(FatalError, match="than the journal"):
        Peers(A, B).with_id("a").client.enter(A, [A, B], None, journal_id=journal_id)
    with pytest.raises(FatalError, match=r"delete hosts\.json"):
        Peers(A, B).with_id("b").client.enter(A, [B], founded(A, A), journal_id=journal_id)


def test_a_host_moves_only_if_it_no_longer_runs_at_its_old_address():
    """Another cluster may have that address by now."""
    stored = Roster(A, cluster_id="a").merged(map(HostEntry, (A, B)))
    with pytest.raises(FatalError, match="is a copy"):
        Peers(A).with_id("a").client.move(stored, D)
    moved = Peers(A).with_id("b").client.move(stored, D)

    assert D == moved.own
    assert (B, D) == moved.active
    assert "a" == moved.cluster_id


def test_a_removal_that_would_stop_writes_or_meets_another_one_is_refused():
    """A host that is down does not count for `min_in_sync`, even before it is fenced, and may itself be removed."""
    peers = Peers(A, B, C)
    del peers.replies[ports_of(C).node]
    with pytest.raises(FatalError, match="all writes would fail"):
        peers.remove(B, force=True, min_in_sync=2)
    assert (A, B) == peers.remove(C, force=True, min_in_sync=2)[1].active
    peers.replies[ports_of(A).registry] = Failure(code=Code.FORBIDDEN, reason="at the same time")
    with pytest.raises(FatalError, match="not removed: at the same time"):
        peers.remove(B)


def test_a_host_hears_of_its_removal_although_its_file_does_not_change(tmp_path):
    """It may stop once a host that stays has its messages."""
    write_roster(tmp_path, founded(A, A, B))
    peers = Peers(A, B)
    peers.rosters[ports_of(B).registry] = founded(B, A, B).without(A)
    watch = RemovalWatch(RosterFile(tmp_path), lambda _roster: peers.client)
    eventually(lambda: watch.roster().is_removed)
    assert "" == peers.client.why_not_handed_over(roster := watch.roster())
    watch.close()
    peers.rosters[ports_of(B).registry] = founded(B, A, B).without(B)

    assert "no other host" in peers.client.why_not_handed_over(roster)


def test_a_removed_host_in_the_list_does_not_hide_a_typo():
    """Its address may well have gone to the new cluster."""
    peers = Peers(C, B, D).with_id("a")
    peers.rosters = {ports_of(C).registry: founded(C, B, C, D).without(B)}
    with pytest.raises(FatalError, match="typo"):
        peers.client.enter(A, [A, B, C], None)


def test_two_hosts_swap_their_addresses():
    """The second one starts while the first already runs at its old address."""
    peers = Peers()
    first = peers.client.move(founded(A, A, B, C), B)
    peers.rosters[ports_of(B).registry] = first
    second = peers.with_id("a").client.move(founded(B, A, B, C), A)

    assert {A, B, C} == {*first.merged(second.entries).active}


def test_the_answer_of_another_cluster_does_not_stand_for_a_dead_peer():
    """Otherwise the host would start although no host of its cluster knows it."""
    roster = Peers(B, C).with_id("a").client.enter(A, [B], None)

    with pytest.raises(FatalError, match="start it again"):
        Peers(C).with_id("b").client.announce(roster, [B, C])


def test_the_only_host_is_not_removed_even_by_force():
    with pytest.raises(FatalError, match="the only host"):
        Peers(A).remove(A, force=True)


def test_a_removal_counts_the_hosts_that_only_others_know_of_and_claims_their_number():
    """That number lets a host refuse the second of two removals at the same time."""
    peers = Peers(A, B, C)
    peers.rosters[ports_of(A).registry] = founded(A, A, B)
    assert (A, C) == peers.remove(B)[1].active
    assert [2] == [request.keep for request in peers.shared if request.keep]


@pytest.mark.parametrize(
    ("in_sync", "setting_of_c", "is_refused"),
    [((A, B, C), "2", False), ((A, B, C), "3", True), ((A, B), "1", True), ((B,), "1", False)],
    ids=["enough stay", "another host needs more", "one that stays is not in sync", "writes fail already"],
)
def test_a_removal_must_leave_enough_hosts_in_sync_for_the_highest_setting(in_sync, setting_of_c, is_refused):
    peers = Peers(A, B, C)
    peers.change(B, in_sync=tuple(ports_of(host).node for host in in_sync))
    peers.change(C, profile=Profile(name="logs", settings={MIN_IN_SYNC: setting_of_c}))
    reports = {host: peers.replies[ports_of(host).node] for host in (A, B, C)}
    assert is_refused == bool(why_writes_stop(reports, B, min_in_sync=2))


def test_a_new_host_needs_the_archive_of_its_cluster():
    peers = Peers(B)
    peers.profiles[ports_of(B).node] = Profile(name="logs", cluster_id="a", settings={ARCHIVE_URL: "s3://a"})
    assert peers.client.enter(A, [B], None, settings={ARCHIVE_URL: "s3://a"})
    with pytest.raises(FatalError, match="could not read archived messages"):
        peers.client.enter(A, [B], None, settings={ARCHIVE_URL: "s3://b"})


def with_two_ids(first, second):
    """The hosts B and C list each other, and each has an id."""
    peers = Peers(B, C).with_id(*first)
    peers.profiles[ports_of(C).node] = Peers(B, C).with_id(*second).profiles[ports_of(C).node]
    return peers


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (("a", Certainty.PROVISIONAL), ("b", Certainty.FINAL), "b"),
        (("b", Certainty.PROVISIONAL), ("a", Certainty.PROVISIONAL), "a"),
        (("a.x", Certainty.COPIED), ("a.y", Certainty.FINAL), "a.y"),
        (("", Certainty.FINAL), ("b", Certainty.FINAL), "b"),
        (("a", Certainty.COPIED), ("b", Certainty.FINAL), None),
        (("a", Certainty.FINAL), ("b", Certainty.FINAL), None),
    ],
)
def test_a_new_host_takes_the_firmest_id_of_its_peers_unless_they_will_never_agree(first, second, expected):
    with nullcontext() if expected else pytest.raises(FatalError, match="check --peers"):
        assert expected == with_two_ids(first, second).client.enter(A, [B, C], None).cluster_id


def test_a_host_invites_the_peers_that_are_not_in_its_cluster_yet():
    assert (D,) == Peers(B, C).with_id("a").client.enter(A, [B, C, D], None).invited


def test_a_restarting_host_learns_of_the_hosts_that_have_joined_meanwhile():
    peers = Peers(A, B, C, D).with_id("a")
    del peers.rosters[ports_of(D).registry]
    roster = peers.client.enter(A, [C, D], Roster(A, cluster_id="a").merged(map(HostEntry, (A, B))))
    assert (A, B, C, D) == roster.active
    assert () == roster.invited


def test_a_single_common_address_does_not_make_one_cluster_of_two_new_ones():
    stored = Roster(A, cluster_id="a").merged(map(HostEntry, (A, B)))
    peers = Peers(C, D, "10.0.0.9:5000").with_id("b", Certainty.PROVISIONAL)
    peers.rosters[ports_of(C).registry] = founded(C, B, C, D)
    with pytest.raises(FatalError, match="a different cluster"):
        peers.client.enter(A, [C], stored)


def test_a_journal_gives_its_id_only_to_a_new_cluster_that_lists_its_host():
    peers = Peers(B).with_id("a", Certainty.PROVISIONAL)
    with pytest.raises(FatalError, match="than the journal"):
        peers.client.enter(A, [B], None, journal_id=ClusterId("b", Certainty.FINAL))


@pytest.fixture
def watched(tmp_path, monkeypatch):
    """A watch of the host A with a manual `clock`. The other hosts answer at once, with the roster `heard`."""

    def submit(ask, roster):
        future = Future()
        future.set_result(ask(roster))
        return future

    def current(_roster):
        watched.asked_s.append(watched.clock.now_s)
        return watched.heard

    watched = SimpleNamespace(clock=ManualClock(), asked_s=[], heard=founded(A, A, B))
    monkeypatch.setattr(host_removal_watch, "time", SimpleNamespace(monotonic=watched.clock))
    monkeypatch.setattr(host_removal_watch, "ThreadPoolExecutor", lambda _count: SimpleNamespace(submit=submit))
    write_roster(tmp_path, watched.heard)
    watched.watch = RemovalWatch(RosterFile(tmp_path), lambda _roster: SimpleNamespace(current=current))
    return watched


def test_the_hosts_are_asked_once_a_minute_and_soon_after_a_doubt(watched):
    for watched.clock.now_s in range(100):
        if watched.clock.now_s == 70:
            watched.watch.doubt()
        watched.watch.roster()
    assert [0, 61, 70] == watched.asked_s


def test_a_host_stays_if_it_hears_that_all_hosts_were_removed(watched):
    watched.heard = watched.heard.without(A).without(B)
    watched.watch.roster()
    assert not watched.watch.roster().is_removed


def test_a_removed_host_tells_the_others_of_its_removal_before_it_relies_on_them():
    peers = Peers(A, B)
    assert "" == peers.client.why_not_handed_over(founded(A, A, B).without(A))
    assert (B,) == peers.rosters[ports_of(B).registry].active


def test_a_host_that_has_no_cluster_id_yet_does_not_move_while_it_runs():
    with pytest.raises(FatalError, match="is a copy"):
        Peers(A).with_id("a").client.move(founded(A, A, B), D)


def test_a_host_that_hears_of_its_removal_asks_again_every_two_seconds(watched):
    watched.heard = watched.heard.without(A)
    for watched.clock.now_s in range(7):
        roster = watched.watch.roster()
    assert roster.is_removed
    assert [0, 3, 6] == watched.asked_s


def test_a_host_that_is_left_alone_asks_nobody(watched):
    watched.heard = watched.heard.without(B)
    for watched.clock.now_s in (0, 1, 100):
        watched.watch.roster()
    assert [0] == watched.asked_s


def test_a_slow_or_failed_round_leaves_the_roster_as_it_is_and_no_rounds_overlap(tmp_path, monkeypatch):
    rounds = []
    pool = SimpleNamespace(submit=lambda *_: rounds.append(Future()) or rounds[-1])
    monkeypatch.setattr(host_removal_watch, "ThreadPoolExecutor", lambda _count: pool)
    monkeypatch.setattr(host_removal_watch, "time", SimpleNamespace(monotonic=ManualClock()))
    write_roster(tmp_path, founded(A, A, B))
    watch = RemovalWatch(RosterFile(tmp_path), lambda _roster: SimpleNamespace(current=None))
    watch.roster()
    watch.roster()
    [pending] = rounds
    pending.set_exception(FatalError("too many hosts"))
    assert (A, B) == watch.roster().active


@pytest.mark.parametrize(
    ("peers", "stored", "waited_s"),
    [([A], None, 0), ([A, B], founded(A, A, B), 0), ([D], founded(A, A, B), 2), ([A, D], None, 2)],
    ids=["itself", "a known host", "a restart", "a founder"],
)
def test_a_host_that_can_start_alone_looks_only_for_unknown_peers_and_only_briefly(peers, stored, waited_s):
    nobody = Peers()
    nobody.client.enter(A, peers, stored)
    assert waited_s == nobody.clock()


def test_a_restarting_host_invites_the_peers_that_do_not_answer():
    assert (D,) == Peers().client.enter(A, [B, D], founded(A, A, B)).invited


def test_a_new_host_needs_the_cluster_id_of_one_peer():
    without_id, with_one = Peers(B).with_id(""), with_two_ids(("", Certainty.FINAL), ("b", Certainty.FINAL))
    with pytest.raises(FatalError, match=r"no cluster id from 10\.0\.0\.2:5000 within 480 s"):
        without_id.client.enter(A, [B], None)
    assert "b" == with_one.client.enter(A, [B, C], None).cluster_id
    assert 0 == with_one.clock()


def test_a_host_announces_itself_neither_to_itself_nor_outside_its_roster():
    peers = Peers(A, D)
    peers.client.announce(founded(A, A, B), [A, D])
    assert [] == peers.shared


def test_one_peer_with_a_full_disk_is_enough_for_a_new_host_although_another_is_down():
    roster = Peers(B, C).with_id("a").client.enter(A, [B], None)
    full = Peers(B).with_id("a")
    full.replies[ports_of(B).registry] = Failure(code=Code.FAILED, reason="no space left")
    full.client.announce(roster, [B, C])
    assert (B,) == full.rosters[ports_of(B).registry].active


def test_the_registry_tells_the_profile_of_a_host_whose_node_is_down():
    peers = Peers()
    peers.profiles[ports_of(B).registry] = profile = Profile(name="logs", cluster_id="a")
    assert {B: profile} == peers.client.profiles([B, C])


def test_a_repeated_removal_does_not_need_the_removed_host():
    peers = Peers(A, B, C)
    peers.remove(B)
    del peers.replies[ports_of(B).node]
    assert (A, C) == peers.remove(B)[1].active


@pytest.mark.parametrize("failure", [None, Failure(code=Code.FAILED, reason="no space left")], ids=["down", "full"])
def test_a_removal_is_claimed_at_the_first_host_that_can_store_it(failure):
    peers = Peers(A, B, C)
    del peers.rosters[ports_of(A).registry]
    if failure:
        peers.replies[ports_of(A).registry] = failure
    peers.remove(C)
    assert [2] == [request.keep for request in peers.shared if request.keep]


def test_a_host_may_be_removed_if_one_other_is_in_sync_with_it():
    peers = Peers(A, B, C)
    peers.change(C, term=9, profile=Profile(name="logs"))
    assert (A, C) == peers.remove(B)[1].active


@pytest.mark.parametrize("code", [Code.INVALID, Code.FORBIDDEN])
def test_a_refusal_of_one_host_does_not_stop_a_round_among_the_running_ones(code):
    peers = Peers(A, B, C)
    peers.replies[ports_of(B).registry] = Failure(code=code, reason="no")
    assert (A, B, C) == peers.client.current(founded(A, A, B)).active


def test_a_passing_failure_of_one_peer_does_not_keep_a_new_host_out():
    peers = Peers(B, C).with_id("a")
    peers.replies[ports_of(B).registry] = Failure(code=Code.FAILED, reason="no space left")
    assert (B, C, A) == peers.client.enter(A, [B, C], None).active


def test_a_removed_host_returns_with_its_journal_although_its_list_names_only_one_host_of_the_cluster():
    journal_id = ClusterId("a", Certainty.FINAL)
    assert A in Peers(C, D).with_id("a").client.enter(A, [A, C], None, journal_id=journal_id).active
