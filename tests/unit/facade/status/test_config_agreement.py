"""Tests of how the status compares the settings of the logging nodes."""

import pytest
from msgspec.structs import replace

from common.cluster.peer_version_check import UPGRADE_ADVICE
from common.cluster.settings_comparison import DROP, FILTERED, NOT_SET
from common.cluster.token_file_digest import UNREADABLE
from common.errors import ForeignError, OutdatedError
from common.protocol.admin import Report
from common.protocol.cluster_identity import Profile
from common.protocol.requests_and_replies import State
from facade.status.config_agreement import (
    agreement_warnings,
    disagreements,
    filter_warnings,
    listed_elsewhere,
    token_warnings,
)
from tests.support.facades.status_cluster import report


@pytest.mark.parametrize(
    ("table", "key", "value", "is_safe"),
    [
        ("storage", "min_in_sync", 2, False),
        ("archive", "url", "s3://logs", False),
        ("security", "tokens", "tokens.toml", False),
        ("storage", "seal", False, True),
        ("limits", "fields", 10, True),
    ],
)
def test_a_difference_names_its_key_and_hosts(table, key, value, is_safe):
    """A node that reports no settings is not compared."""
    nodes = {"a:1": report(), "b:1": report(), "c:1": report({table: {key: value}})}
    nodes["d:1"] = Report(service="logging-service", state=State.READY)
    (warning,) = agreement_warnings(nodes, [], {})

    assert warning.startswith(f"[{table}] {key} is ")
    assert "at a:1 and b:1, but " in warning
    assert ([] if is_safe else [warning]) == list(disagreements(nodes))


def test_settings_of_a_single_host_and_other_spellings_may_differ():
    """Such as the size of a disk, and the folder of a file."""
    one = report({"archive": {"url": "s3://logs/a/", "local_gb": 1}, "security": {"tokens": "/a"}})
    other = report({"archive": {"url": "s3://logs/a"}, "security": {"tokens": "/b"}, "storage": {"retention_gb": 0}})

    assert [] == list(agreement_warnings({"a:1": one, "b:1": other}, [], {}))


def test_an_archive_that_fails_at_some_nodes_is_not_safe():
    """The last node might be one of them. An outage of the bucket is only a warning."""
    denied = report(problem="access denied")

    assert "fails at b:1: access denied" in next(disagreements({"a:1": report(problem=""), "b:1": denied}))
    assert [] == list(disagreements({"a:1": denied, "b:1": denied}))


def test_one_warning_names_the_outdated_processes_that_any_process_has_met():
    registry = replace(report(), profile=replace(report().profile, outdated=("a:1", "facade:1")))
    refusals = {"a:1": OutdatedError("a:1", "old"), "b:1": OutdatedError("b:1", "old"), "c:1": ForeignError("c:1", "")}
    old = replace(report(), version="0.3.0", profile=replace(report().profile, address="d:1"))
    outdated, foreign = agreement_warnings({}, [registry, old], refusals)

    assert outdated.endswith(f"a:1, b:1, d:1 and facade:1: {UPGRADE_ADVICE}")
    assert foreign.startswith("c:1")


def test_a_server_warns_only_if_no_node_has_its_filters():
    def node(settings):
        return Report(service="x", state=State.READY, profile=Profile(name="logs", settings=settings))

    nodes = {"a:1": node({DROP: "version 1"}), "b:1": node({DROP: NOT_SET})}
    assert not list(filter_warnings(nodes, {DROP: "version 1"}))
    assert not list(filter_warnings(nodes, {DROP: NOT_SET}))
    assert not list(filter_warnings({}, {DROP: "version 2"}))
    (warning,) = filter_warnings(nodes, {DROP: "version 2"})
    assert "version 2 at this server" in warning


def test_an_empty_archive_does_not_show_that_the_archive_works():
    working = report(problem="")
    empty = replace(working, archive=replace(working.archive, messages=0))
    denied = report(problem="access denied")
    assert list(disagreements({"a:1": empty, "b:1": denied})) == []
    assert list(disagreements({"a:1": working, "b:1": working})) == []


def with_digests(**digests):
    return {address: Profile(name="logs", token_digest=digest) for address, digest in digests.items()}


def test_hosts_with_other_tokens_and_hosts_with_an_unreadable_file_are_named_apart():
    unreadable, differing = token_warnings(with_digests(d="x", c=UNREADABLE, b="y", a="x", e=""))
    assert "invalid at c," in unreadable
    assert "at a and d, another at b:" in differing
    assert len(list(token_warnings(with_digests(a="x", b=UNREADABLE)))) == 1
    assert list(token_warnings(with_digests(a="x", b="x", c=""))) == []


@pytest.mark.parametrize(
    ("called", "node_count", "is_suspected"),
    [("abc", 3, True), ("ab", 3, False), ("abr", 3, False), ("r", 2, True), ("", 1, False)],
)
def test_calls_of_another_cluster_count_if_they_reach_all_nodes_or_the_cluster_is_small(
    called, node_count, is_suspected
):
    profiles = {
        address: Profile(
            name="logs", address=address, nodes=("a", "b", "c"), foreign_calls=address if address in called else ""
        )
        for address in "abcr"
    }
    assert listed_elsewhere(profiles, node_count) == (list(called) if is_suspected else [])


def test_a_warning_about_filters_says_what_follows_from_the_difference():
    usual = report()
    other = replace(usual.profile, settings={**usual.profile.settings, DROP: "version 1"})
    nodes = {"a:1": usual, "b:1": replace(usual, profile=other)}
    (warning,) = agreement_warnings(nodes, [], {})
    assert warning.endswith(FILTERED[DROP])
    assert list(disagreements(nodes)) == []
    assert list(filter_warnings(nodes, {})) == []


def test_a_process_of_this_release_is_not_called_outdated():
    assert list(agreement_warnings({}, [report(), Report(service="x", state=State.READY, version="0.3.0")], {})) == []
