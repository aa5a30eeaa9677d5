"""Tests of the rules for cluster ids; tests/simulation runs them under faults."""

import pytest
from msgspec.structs import replace

from common.cluster import cluster_ids
from common.cluster.cluster_ids import NO_ID, ClusterId
from tests.support.cluster_ids import COPIED, FINAL, PROVISIONAL, node


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (node(1), [], NO_ID),
        (node(1), [node(2, cluster_id="b")], ("b", PROVISIONAL)),
        (node(1, cluster_id="c"), [node(2, cluster_id="b"), node(3, cluster_id="d")], ("b", PROVISIONAL)),
        (node(1, cluster_id="c"), [node(2, cluster_id="b"), node(3, cluster_id="b")], ("b", FINAL)),
        (node(1, cluster_id="a"), [node(2, cluster_id="b", certainty=FINAL)], ("b", FINAL)),
        (node(1, cluster_id="b", certainty=FINAL), [node(2, cluster_id="a", certainty=FINAL)], ("b", FINAL)),
        (node(1, "1", "a"), [], ("a", FINAL)),
        (node(4), [node(1, cluster_id="b", certainty=FINAL)], ("b", FINAL)),  # added by hand
        (node(7, "783", "c"), [node(3, cluster_id="b", certainty=FINAL)], ("c", PROVISIONAL)),  # a typo
        (node(1, cluster_id="c"), [node(2, cluster_id="b", certainty=FINAL, name="other")], ("c", PROVISIONAL)),
        (node(1, "123", "b.x", COPIED), [node(2, cluster_id="a", certainty=FINAL)], ("b.x", COPIED)),
        (node(1, "123", "b.x", COPIED), [node(2, cluster_id="b", certainty=FINAL)], ("b", FINAL)),
        (node(1, cluster_id="a"), [node(2, "123", "b.x", COPIED)], ("b.x", COPIED)),
    ],
)
def test_a_node_takes_the_firmest_id_of_its_own_cluster(own, others, expected):
    """A final id never changes, and one common address does not make a cluster."""
    assert expected == cluster_ids.id_for_node(own, others, own.nodes)


@pytest.mark.parametrize(
    ("stored", "is_copy", "of_host", "expected"),
    [
        (("a", FINAL), False, "", ("a", FINAL)),
        (("a", FINAL), False, "b", ("a", FINAL)),  # restored on a host of a wiped cluster
        (("a", FINAL), True, "", ("a.new", COPIED)),
        (("a.x", FINAL), True, "", ("a.new", COPIED)),
        (("a.x", FINAL), False, "a", ("a", COPIED)),  # a copy that was told to join
        (("a", PROVISIONAL), True, "", ("a.new", PROVISIONAL)),
        (NO_ID, True, "", NO_ID),
        (NO_ID, False, "b", ("b", PROVISIONAL)),
    ],
)
def test_a_copy_starts_as_another_cluster_of_the_same_family(stored, is_copy, of_host, expected):
    """Unless its host has joined the cluster."""
    assert expected == cluster_ids.id_at_start(ClusterId(*stored), is_copy=is_copy, of_host=of_host, fresh="new")


def test_a_process_without_a_journal_follows_the_majority_of_those_most_like_it():
    """Not a stranger with some of the addresses, and not one node with the journal of another cluster."""
    facade, stranger = node(9), node(1, "128", "a", FINAL)
    ours, intruder = [node(number, "123", "c", FINAL) for number in (2, 3)], node(1, "123", "b", FINAL)

    assert "c" == cluster_ids.profile_to_follow(facade, [stranger, intruder, *ours], 0.0).cluster_id
    assert cluster_ids.profile_to_follow(facade, [stranger], cluster_ids.similarity(facade, ours[0])) is None
    assert cluster_ids.profile_to_follow(facade, [node(1, "1", "a", FINAL)], 0.0) is None


def test_an_id_that_only_a_registry_calls_final_is_not_final_yet():
    registry = replace(node(2, cluster_id="b", certainty=FINAL), address="2:5005")
    assert ClusterId("b", PROVISIONAL) == cluster_ids.id_for_node(node(1), [registry], node(1).nodes)


def test_a_node_outside_the_configuration_makes_no_id_final():
    others = [node(number, cluster_id="b") for number in (1, 2, 3)]
    assert ClusterId("b", PROVISIONAL) == cluster_ids.id_for_node(node(4), others, node(1).nodes)


def test_a_follower_keeps_its_id_in_a_tie_and_ignores_majorities_of_provisional_ids():
    tied = [node(1, "123", "a", FINAL), node(2, "123", "b", FINAL)]
    assert "b" == cluster_ids.profile_to_follow(node(9, cluster_id="b"), tied, 0.0).cluster_id
    provisional = [node(1, "123", "b"), node(2, "123", "b"), node(3, "123", "a")]
    assert "a" == cluster_ids.profile_to_follow(node(9), provisional, 0.0).cluster_id
    assert "b" == cluster_ids.profile_to_follow(node(9), [provisional[2], tied[1]], 0.0).cluster_id


def test_only_known_ids_of_different_families_have_an_order_of_age():
    older, younger = cluster_ids.new_id(1_000, 2**64 - 1), cluster_ids.new_id(1_001, 0)
    assert cluster_ids.is_younger(younger, older)
    assert not cluster_ids.is_younger(older, younger)
    assert not cluster_ids.is_younger(f"{older}.copy", older)
    assert not cluster_ids.is_younger(older, "")
    assert "" == ClusterId("a.x", PROVISIONAL).family
    assert "a" == ClusterId("a.x", COPIED).family


def test_founders_decide_about_a_common_origin_before_the_lists_of_nodes():
    assert cluster_ids.have_common_origin(node(1, "12"), node(1, "123"))
    assert cluster_ids.have_common_origin(node(1, "123"), node(1, "12"))
    assert not cluster_ids.have_common_origin(node(1, "124"), node(1, "123"))
    first = replace(node(1), founders=("1:5002",))
    assert not cluster_ids.have_common_origin(first, replace(node(2), founders=("1:5002", "2:5002")))
    assert cluster_ids.have_common_origin(first, replace(node(1, "14"), founders=("1:5002",)))


def test_a_node_keeps_its_final_id_if_its_host_has_the_same():
    stored = ClusterId("a.x", FINAL)
    assert stored == cluster_ids.id_at_start(stored, is_copy=False, of_host="a.x", fresh="new")


@pytest.mark.parametrize(
    ("nodes", "registries", "is_related"),
    [("189", "128", True), ("189", "189", False), ("", "1", True), ("", "8", False)],
)
def test_common_registries_relate_processes_whose_nodes_differ(nodes, registries, is_related):
    """It takes two, or one for a process without a list of nodes."""
    other = replace(node(8, nodes), registries=node(8, registries).registries)
    assert is_related == cluster_ids.are_related(node(1), other)


def test_a_source_without_an_id_is_not_followed():
    assert "b" == cluster_ids.profile_to_follow(node(9), [node(1), node(2, cluster_id="b")], 0.0).cluster_id


def test_the_lists_of_nodes_decide_about_a_common_origin_if_only_one_side_has_founders():
    founded = replace(node(1), founders=("1:5002",))
    assert cluster_ids.have_common_origin(founded, node(2))
    assert cluster_ids.have_common_origin(node(2), founded)


@pytest.mark.parametrize(("nodes", "is_related"), [(cluster_ids.DEFAULT_NODES, True), ((), False)])
def test_without_a_common_registry_the_default_nodes_relate_processes_but_empty_lists_do_not(nodes, is_related):
    assert is_related == cluster_ids.are_related(replace(node(1, "1"), nodes=nodes), replace(node(2, "2"), nodes=nodes))


def test_similarity_is_the_common_share_of_all_nodes_and_registries():
    assert 0.5 == cluster_ids.similarity(node(1, "123"), node(1, "124"))
    assert 0.75 == cluster_ids.similarity(node(1, "12"), replace(node(1, "12"), registries=("1:5005",)))


def test_two_common_nodes_relate_processes_whose_registries_differ():
    assert cluster_ids.are_related(node(1), replace(node(2, "128"), registries=("8:5005",)))


def test_a_provisional_id_outlasts_a_restart_and_a_peer_without_one():
    assert ClusterId("a") == cluster_ids.id_at_start(ClusterId("a"), is_copy=False, of_host="", fresh="new")
    assert ClusterId("a") == cluster_ids.id_for_node(node(1, cluster_id="a"), [node(2)], node(1).nodes)


def test_a_single_node_without_an_id_does_not_declare_it_final():
    assert NO_ID == cluster_ids.id_for_node(node(1, "1"), [], ("1:5002",))
