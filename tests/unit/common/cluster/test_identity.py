"""Tests of common.cluster.process_cluster_id: whom a process follows, and what it reports of strangers."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from common import config
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster
from common.cluster.process_cluster_id import LASTING_S, QUIET_S, REMEMBERED, REVIEW_S, IdFollower, Mismatch, with_hosts
from common.protocol.cluster_identity import Certainty, Profile
from common.protocol.roster_exchange import HostEntry
from tests.support.waiting import ManualClock

PROFILE = Profile(name="logs", cluster_id="ours", nodes=("a:5002", "b:5002", "c:5002"), registries=("a:5005", "b:5005"))
STRANGER = Mismatch("theirs", "x:5002")
ROSTER = Roster("b:5000", (HostEntry("a:5000", 0), HostEntry("b:5000", 1)), invited=("c:5000",))


def test_calls_of_another_cluster_are_reported_from_when_they_last_until_they_stop(logged):
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    identity.refusal(STRANGER)
    assert "" == identity.report().foreign_calls
    clock.now_s += LASTING_S
    for _ in range(2):
        identity.refusal(Mismatch("theirs", ""))
    assert "x:5002" in identity.report().foreign_calls
    assert 1 == len(logged)
    clock.now_s += QUIET_S
    assert "" == identity.foreign_calls()
    identity.refusal(STRANGER)
    assert "" == identity.foreign_calls(), "a call after a pause counts as new"


def test_an_outdated_peer_is_logged_once_and_reported_while_it_is_met(logged):
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    for _ in range(2):
        identity.note_outdated("a:5002")
        clock.now_s += QUIET_S - 1
    assert ("a:5002",) == identity.report().outdated
    assert 1 == len(logged)
    clock.now_s += 1
    assert () == identity.outdated()


def test_the_same_mismatch_is_reviewed_again_only_after_a_pause():
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    identity.reviewed(STRANGER, [])
    assert not identity.should_review(STRANGER)
    assert identity.should_review(Mismatch("third", "x:5002"))
    assert not identity.should_review(Mismatch("ours", "x:5002"))
    clock.now_s += REVIEW_S
    assert identity.should_review(STRANGER)


def test_a_registry_follows_the_nodes_and_others_follow_the_registries():
    assert ["a:5005", "b:5005", "x:1"] == IdFollower(PROFILE).sources("x:1")
    assert list(PROFILE.nodes) == IdFollower(PROFILE, is_registry=True).sources("b:5002")
    starting = IdFollower(replace(PROFILE, cluster_id=""), is_registry=True)
    assert ["b:5002"] == starting.sources("b:5002"), "it must not wait for hung nodes"


def test_a_process_of_a_host_follows_that_host_alone():
    assert ["b:5002"] == IdFollower(PROFILE, ROSTER, is_registry=True).sources("x:1")
    identity = IdFollower(PROFILE, ROSTER)
    identity.learn(
        [replace(PROFILE, address="a:5005", cluster_id="other"), replace(PROFILE, address="b:5005", cluster_id="")]
    )
    assert "ours" == identity.profile.cluster_id
    identity.learn([replace(PROFILE, address="b:5005", cluster_id="new")])
    assert "new" == identity.profile.cluster_id


def test_a_less_similar_process_at_the_address_of_a_dead_one_is_not_followed():
    identity = IdFollower(PROFILE)
    identity.learn([PROFILE])
    identity.learn(
        [replace(PROFILE, cluster_id="theirs", certainty=Certainty.FINAL, nodes=("a:5002", "b:5002", "x:5002"))]
    )
    assert "ours" == identity.profile.cluster_id


def test_a_profile_has_removed_and_invited_hosts_and_names_the_founders():
    profile = with_hosts(Profile(name="logs"), ROSTER.without("a:5000"))
    assert ("a:5002", "b:5002", "c:5002") == profile.nodes
    assert ("a:5002",) == profile.founders


def test_an_id_that_becomes_final_is_passed_on_once():
    identity, changes = IdFollower(PROFILE), []
    identity.on_change = changes.append
    for _ in range(2):
        identity.hold(ClusterId("ours", Certainty.FINAL))
    assert [ClusterId("ours", Certainty.FINAL)] == changes


def test_the_callers_whose_id_was_adopted_are_no_strangers_any_more():
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    for clock.now_s in (0, LASTING_S):
        identity.refusal(STRANGER)
    identity.hold(ClusterId(STRANGER.cluster_id))
    assert "" == identity.foreign_calls()


def test_a_starting_registry_asks_its_own_nodes_before_it_follows_a_stranger():
    starting = IdFollower(replace(PROFILE, cluster_id=""), is_registry=True)
    assert [*PROFILE.nodes, "x:5002"] == starting.sources("x:5002")


def test_a_process_does_not_ask_itself():
    assert ["b:5005"] == IdFollower(replace(PROFILE, address="a:5005")).sources()


def test_a_process_reports_its_current_settings():
    identity, settings = IdFollower(PROFILE), config.check({"storage": {"min_in_sync": 2}})
    identity.use_settings(settings)
    assert settings.shared() == identity.report().settings


@pytest.mark.parametrize(
    ("own", "other", "reason"),
    [("ours", "theirs", "id ours, not theirs"), ("ours", "", "the caller has no"), ("", "theirs", "it has no")],
)
def test_a_refusal_says_which_side_lacks_an_id(own, other, reason):
    refusal = IdFollower(replace(PROFILE, cluster_id=own)).refusal(Mismatch(other, ""))
    assert reason in refusal.reason
    assert own == refusal.cluster_id


def test_callers_without_an_id_are_no_other_cluster(logged):
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    for clock.now_s in (0, LASTING_S):
        identity.refusal(Mismatch("", "x:5002"))
    assert "" == identity.foreign_calls()
    assert [] == logged


def test_a_limited_number_of_outdated_peers_is_reported_and_each_new_encounter_is_logged(logged):
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    for number in range(REMEMBERED + 1):
        identity.note_outdated(f"host{number}:5002")
    assert REMEMBERED == len(identity.outdated())
    clock.now_s = QUIET_S
    identity.note_outdated("host0:5002")
    assert ("host0:5002",) == identity.outdated()
    assert REMEMBERED + 1 == len(logged)


def test_a_limited_number_of_unknown_addresses_is_asked():
    identity = IdFollower(PROFILE)
    assert all(f"x:{port}" in identity.sources(f"x:{port}") for port in range(REMEMBERED))
    assert list(PROFILE.registries) == identity.sources("surplus:1")
    assert "x:0" in identity.sources("x:0")


def test_a_review_of_one_mismatch_does_not_end_the_pause_of_another():
    identity = IdFollower(PROFILE, clock=ManualClock())
    identity.reviewed(STRANGER, [])
    identity.reviewed(Mismatch("third", ""), [])
    assert not identity.should_review(STRANGER)


def test_a_registry_at_an_unconfigured_address_lists_itself():
    elsewhere = replace(PROFILE, address="x:1")
    assert (*PROFILE.registries, "x:1") == IdFollower(elsewhere, is_registry=True).profile.registries
    assert PROFILE.registries == IdFollower(elsewhere).profile.registries
    assert PROFILE.registries == IdFollower(replace(PROFILE, address="a:5005"), is_registry=True).profile.registries


def test_a_single_node_is_a_placeholder_except_for_a_registry_or_a_host():
    single = replace(PROFILE, address="a:5005", nodes=("a:5002",))
    assert () == IdFollower(single).profile.nodes
    assert single.nodes == IdFollower(single, is_registry=True).profile.nodes
    assert single.nodes == IdFollower(single, ROSTER).profile.nodes


def test_a_process_of_a_host_starts_with_the_id_and_the_addresses_of_its_roster():
    hosts = SimpleNamespace(roster=Roster(ROSTER.own, ROSTER.entries, cluster_id="stored"))
    identity = IdFollower.of(config.Config(), hosts, "b:5005", is_registry=True)
    assert "stored" == identity.profile.cluster_id
    assert "b:5005" == identity.profile.address
    assert ("a:5005", "b:5005") == identity.profile.registries
    assert config.Config().shared() == identity.profile.settings
    assert ["b:5002"] == identity.sources()


def test_a_new_roster_changes_the_addresses_and_the_source():
    identity = IdFollower(PROFILE)
    identity.use_roster(ROSTER)
    assert ("a:5005", "b:5005", "c:5005") == identity.profile.registries
    assert ["b:5005"] == identity.sources()


def test_a_follower_takes_the_certainty_with_the_id_and_then_follows_no_less_similar_process():
    identity = IdFollower(replace(PROFILE, cluster_id=""))
    identity.learn([replace(PROFILE, certainty=Certainty.FINAL)])
    assert Certainty.FINAL is identity.profile.certainty
    identity.learn([replace(PROFILE, cluster_id="theirs", nodes=("a:5002", "b:5002", "x:5002"))])
    assert "ours" == identity.profile.cluster_id


def test_a_follower_accepts_a_new_id_from_a_source_whose_addresses_have_changed_before():
    identity, grown = IdFollower(PROFILE), replace(PROFILE, nodes=(*PROFILE.nodes, "d:5002"))
    for source in (PROFILE, grown, replace(grown, cluster_id="new")):
        identity.learn([source])
    assert "new" == identity.profile.cluster_id


def test_mismatches_are_still_throttled_after_many_earlier_ones():
    clock = ManualClock()
    identity = IdFollower(PROFILE, clock=clock)
    for number in range(REMEMBERED):
        identity.reviewed(Mismatch(str(number), ""), [])
    clock.now_s += REVIEW_S
    identity.reviewed(STRANGER, [])
    assert not identity.should_review(STRANGER)


def test_a_starting_facade_asks_the_registries_after_a_node_has_refused_it():
    assert [*PROFILE.registries, "b:5002"] == IdFollower(replace(PROFILE, cluster_id="")).sources("b:5002")


def test_the_most_similar_holder_of_the_id_sets_the_standard_for_a_new_one():
    identity, grown = IdFollower(PROFILE), replace(PROFILE, nodes=(*PROFILE.nodes, "d:5002"))
    identity.learn([PROFILE, replace(grown, certainty=Certainty.FINAL), replace(grown, cluster_id="new")])
    identity.learn([replace(grown, cluster_id="new")])
    assert "ours" == identity.profile.cluster_id
