"""Tests of facade.status.safety_and_warnings: whether a cluster is safe, what needs attention, and what has changed."""

import msgspec
import pytest

from common import config
from common.protocol.admin import ArchiveReport, HazelcastMember, MapReport, Report, Sealing
from common.protocol.cluster_identity import Profile
from common.protocol.requests_and_replies import State
from common.text.durations import rough_duration
from facade.status.safety_and_warnings import (
    BURST,
    INCOMPLETE_S,
    SOON_S,
    archive_warnings,
    changes,
    clock_warnings,
    disk_warnings,
    feeder_warnings,
    is_one_copy,
    map_warnings,
    member_warnings,
    sealing_warnings,
    some_names,
    why_not_safe,
)
from facade.status.schema import (
    ClusterStatus,
    HazelcastStatus,
    MemberStatus,
    NodeStatus,
    RequestRateSample,
    ServerStatus,
    StatusEvent,
)

NODES = A, B, C = ("127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004")
TERM = 12
TIME = "2026-11-24T08:00:00.000Z"


def node_status(address, **fields):
    """The status of a node that is well, except for the given fields."""
    well = {
        "status": "up",
        "state": "ready",
        "listed": True,
        "since": TIME,
        "term": TERM,
        "in_sync": list(NODES),
    }
    return NodeStatus(address=address, **well | fields)


WELL = [node_status(address) for address in NODES]
FENCED = node_status(C, state="joining", reason="this node was fenced", listed=False, in_sync=[], term=13)
WITHOUT_FENCED = [node_status(address, in_sync=[A, B], term=13) for address in (A, B)]


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        (WELL, []),
        (
            [*WELL[:2], node_status(C, status="down", state="down", in_sync=[], term=0)],
            [f"{C} is down"],
        ),
        (
            [WELL[0], *(node_status(address, status="down", state="down", in_sync=[], term=0) for address in (B, C))],
            [f"{B} and {C} are down"],
        ),
        (
            [*WITHOUT_FENCED, FENCED],
            [f"{C} is joining: this node was fenced", f"{C} is not listed by a registry"],
        ),
        (
            [node_status(A, state="joining", reason="it takes records"), WELL[1], node_status(C, state="down")],
            [f"{C} is down", f"{A} is joining: it takes records"],
        ),
        ([*WELL[:2], node_status(C, state="starting")], [f"{C} is starting"]),
        (
            [*WELL[:2], node_status(C, reason="nothing can be written: disk full")],
            [f"{C} is ready, but nothing can be written: disk full"],
        ),
        ([*WELL[:2], node_status(C, listed=False)], [f"{C} is not listed by a registry"]),
        (
            [WELL[0], node_status(B, listed=False), node_status(C, listed=False)],
            [f"{B} and {C} are not listed by a registry"],
        ),
        (
            [node_status(A, in_sync=[A, B]), WELL[1], node_status(C, in_sync=[B, C])],
            [f"{A} and {C} are not in sync with each other"],
        ),
        ([*WELL[:2], node_status(C, in_sync=[B, C])], [f"{A} and {C} are not in sync with each other"]),
        (
            [*WELL[:2], node_status(C, in_sync=[])],
            [
                f"{C} is ready and in no in-sync set",
                f"{A} and {C} are not in sync with each other",
                f"{B} and {C} are not in sync with each other",
            ],
        ),
        (
            [*WELL[:2], node_status(C, term=11)],
            [
                f"{A} and {C} report in-sync sets of different terms, 12 and 11",
                f"{B} and {C} report in-sync sets of different terms, 12 and 11",
            ],
        ),
        (
            [node_status(address, in_sync=[*NODES, "10.0.0.9:5002"]) for address in NODES],
            ["10.0.0.9:5002 is in the in-sync set, and no registry names the address"],
        ),
        (
            [node_status(address, in_sync=[A, B]) for address in (A, B)],
            ["there are only 2 logging nodes, but three are needed to survive the loss of two"],
        ),
        (
            [node_status(A, in_sync=[A])],
            ["there is only 1 logging node, but three are needed to survive the loss of two"],
        ),
        ([], ["no logging node is known"]),
    ],
)
def test_a_cluster_is_safe_if_all_nodes_are_in_sync_with_each_other(nodes, expected):
    """Each reason against it is a sentence, the most important first; a missing registry comes before all others."""
    assert expected == list(why_not_safe(nodes, registry_answers=True))
    assert ["no registry answers", *expected] == list(why_not_safe(nodes, registry_answers=False))


FACADE = "127.0.0.1:5000"
DAY_S = 86_400


def clocks(*ahead_s):
    """Nodes whose clocks are so many seconds ahead."""
    return [node_status(node, clock_ahead_s=ahead) for node, ahead in zip((A, B, C), ahead_s, strict=True)]


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        (clocks(0.0, 4.9, -5.0), []),
        (clocks(0.0, 5.1, None), [f"the clock of {B} is 5 seconds ahead of that of this server"]),
        (clocks(0.0, -300.0, 1.0), [f"the clock of {B} is 5 minutes behind that of this server"]),
        (clocks(8.0 * DAY_S, 0.0, 0.0), [f"the clock of {A} is 8 days ahead of that of this server"]),
        (
            clocks(-300.0, -302.0, -298.0),
            [f"the clock of this server, {FACADE}, is 5 minutes ahead of those of all logging nodes"],
        ),
        (
            clocks(-300.0, -300.0, 60.0),
            [
                f"the clock of {A} is 5 minutes behind that of this server",
                f"the clock of {B} is 5 minutes behind that of this server",
                f"the clock of {C} is 60 seconds ahead of that of this server",
            ],
        ),
        (clocks(300.0, None, None), [f"the clock of {A} is 5 minutes ahead of that of this server"]),
        (clocks(None, None, None), []),
    ],
)
def test_the_odd_clock_is_named(nodes, expected):
    """It is that of a node, or that of the facade if all nodes agree; nodes of an earlier version tell nothing."""
    assert expected == list(clock_warnings(nodes, FACADE))


@pytest.mark.parametrize(
    ("disk", "expected"),
    [
        ({"full_in_s": 31 * DAY_S}, []),
        ({"full_in_s": 9 * DAY_S + 3_000, "free_bytes": 10**12}, [f"the disk of {A} is full in about 9 days"]),
        ({"full_in_s": 5_000}, [f"the disk of {A} is full in about 83 minutes"]),
        ({"full_in_s": 0}, [f"the disk of {A} is full"]),
        ({"free_bytes": 2 * 10**8}, [f"the disk of {A} is almost full: 200 MB are left for the log"]),
        (
            {"free_bytes": 9 * 10**8, "journal_bytes": 10**11},
            [f"the disk of {A} is almost full: 900 MB are left for the log"],
        ),
        ({"free_bytes": 9 * 10**8, "journal_bytes": 10**9}, []),
        ({"free_bytes": 2 * 10**9, "journal_bytes": 10**12}, []),
        ({}, []),
    ],
)
def test_a_disk_that_is_full_soon_is_named(disk, expected):
    """By the messages that arrive, or because little space is left."""
    assert expected == list(disk_warnings([node_status(A, **disk), node_status(B, free_bytes=10**12)]))


def report(member, *seen, **more):
    """The report of a node that started a Hazelcast member, and sees these members."""
    fields = {"state": State.READY, "engine": "hazelcast", "own_member": member}
    members = tuple(HazelcastMember(one, one, 90) for one in seen)
    return Report(service="logging-service", members=members, **fields | more)


WHOLE = ("m:1", "m:2", "m:3")
OWN_MAP = Profile(
    name="logs", settings=config.check({"hazelcast": {"loopback": True}, "serve": {"host": "a:5000"}}).shared()
)


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        ({A: report("m:1", *WHOLE), B: report("m:2", *WHOLE), C: report("m:3", *WHOLE)}, []),
        ({A: report("m:1", "m:1", "m:2"), B: report("m:2", "m:1", "m:2")}, []),
        ({A: report("m:1", "m:1", profile=OWN_MAP), B: report("m:2", "m:2", profile=OWN_MAP)}, []),
        (
            {A: report("m:1", "m:1", "m:2"), B: report("m:2", "m:1", "m:2"), C: report("m:3", "m:3")},
            ["the Hazelcast map is split: m:1 and m:2 do not see m:3"],
        ),
        (
            {A: report("m:1", "m:1"), B: report("m:2", "m:2"), C: report("m:3", "m:3")},
            ["the Hazelcast map is split: m:1 does not see m:2 and m:3"],
        ),
        (
            {A: report("m:1", "m:1", "m:2"), B: report("m:2", "m:1", "m:2"), C: report("m:3", "m:1", "m:2")},
            [f"{C} runs without its Hazelcast member"],
        ),
        ({A: report("m:1", "m:1"), B: report("")}, [f"{B} reaches no Hazelcast member"]),
        ({A: report("m:1", "m:1"), B: report("", state=State.STARTING)}, []),
        ({A: report("", "m:7"), B: report("", "m:7")}, []),
        ({A: report("", engine="embedded")}, []),
    ],
)
def test_members_that_do_not_see_each_other_are_named(reports, expected):
    """One sentence for the whole map, and one for each node without its member; dead nodes do not count."""
    assert expected == list(member_warnings(reports))


def members(*partitions, seen_by=NODES):
    """A Hazelcast map whose members m:1, m:2 … own so many partitions; the nodes in `seen_by` see the last one."""
    *others, last = enumerate(partitions, 1)
    seen = [(*one, NODES) for one in others] + [(*last, seen_by)]
    return HazelcastStatus(
        partitions=271,
        entries=0,
        members=[
            MemberStatus(address=f"m:{number}", uuid="", node="", partitions=owned, seen_by=[*nodes])
            for number, owned, nodes in seen
        ],
    )


def cluster_status(**fields):
    """The status of a cluster that is well, except for the given fields."""
    well = {
        "safe": True,
        "reason": "any two nodes may die",
        "time": TIME,
        "engine": "hazelcast",
        "registries": [REGISTRY],
        "facades": [],
        "messages_nodes": [],
        "logging_nodes": WELL,
        "hazelcast": members(90, 90, 90),
        "traffic": RequestRateSample(time=TIME, requests_per_s=0.0, p50_ms=None, p99_ms=None),
        "warnings": [],
        "events": [],
    }
    return ClusterStatus(**well | fields)


REGISTRY = ServerStatus(address="r:1", status="up", since=TIME)
DEAD_REGISTRY = msgspec.structs.replace(REGISTRY, status="down")
DEAD = node_status(A, status="down", state="down")
JOINING = [node_status(address, state="joining", in_sync=[], term=13) for address in NODES]  # none is in an in-sync set
WITHOUT_C = [node_status(address, term=14, in_sync=[A, B]) for address in (A, B)]


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({}, {}, []),
        ({}, {"registries": [DEAD_REGISTRY]}, [("registry-down", "r:1")]),
        ({"registries": [DEAD_REGISTRY]}, {}, [("registry-up", "r:1")]),
        ({}, {"safe": False, "logging_nodes": [DEAD, *WELL[1:]]}, [("node-down", A), ("not-safe", "")]),
        ({"safe": False, "logging_nodes": [DEAD, *WELL[1:]]}, {}, [("node-up", A), ("safe", "")]),
        ({}, {"logging_nodes": [node_status(A, state="leaving"), *WELL[1:]]}, [("node-changed", A)]),
        ({}, {"logging_nodes": [node_status(A, status="suspect"), *WELL[1:]]}, [("node-suspect", A)]),
        ({}, {"logging_nodes": WELL[:2]}, [("node-down", C)]),
        ({"logging_nodes": WELL[:2]}, {}, [("node-up", C)]),
        ({}, {"logging_nodes": [node_status(A, errors=BURST), *WELL[1:]]}, [("retry-burst", A)]),
        ({}, {"logging_nodes": [node_status(A, errors=BURST - 1), *WELL[1:]]}, []),
        ({}, {"logging_nodes": [*WITHOUT_FENCED, FENCED]}, [("node-changed", C), ("replica-fenced", C)]),
        ({"logging_nodes": [*WITHOUT_FENCED, FENCED]}, {}, [("node-up", C), ("replica-in-sync", C)]),
        ({}, {"logging_nodes": [*WITHOUT_C, WELL[2]]}, [("replica-fenced", C)]),
        ({}, {"logging_nodes": JOINING}, [("node-changed", node) for node in NODES]),
        (
            {"logging_nodes": JOINING},
            {},
            [(kind, node) for kind in ("node-up", "replica-in-sync") for node in NODES],
        ),
        ({}, {"hazelcast": members(136, 135)}, [("member-left", "m:3"), ("partitions-moved", "")]),
        ({"hazelcast": members(90, 90, 90, seen_by=())}, {}, [("member-joined", "m:3")]),
    ],
)
def test_changes_are_events(before, after, expected):
    """Each difference between two statuses is one event of a kind that the API documents, and names its subject."""
    events = list(changes(cluster_status(**before), cluster_status(**after)))

    assert events == msgspec.convert(msgspec.to_builtins(events), list[StatusEvent])
    assert expected == [(event.kind, event.subject) for event in events]
    assert all(event.text and event.subject in event.text for event in events)


def test_a_map_that_stays_incomplete_is_a_warning():
    """A feeder that is a few seconds behind is none."""
    maps = {A: None, B: MapReport(shares=(), unverified_s=5.0), C: MapReport(shares=(), unverified_s=40.0)}
    (warning,) = map_warnings({node: Report(service="x", state=State.READY, map=maps[node]) for node in NODES})
    assert f"40 seconds ({C} feeds it)" in warning


def test_a_map_without_a_feeder_is_a_warning():
    """A listed node that has not reported may be the feeder."""
    nodes, reports = list(map(node_status, NODES)), {A: report(""), B: report("", "m:7")}
    assert [1, 0] == [len(list(feeder_warnings(some, reports))) for some in (nodes[:2], nodes)]
    reports[B] = msgspec.structs.replace(reports[B], map=MapReport(shares=(), unverified_s=0.0))
    assert [] == list(feeder_warnings(nodes[:2], reports))


@pytest.mark.parametrize(
    ("sealing", "reason", "expected"),
    [
        (Sealing.OPT_IN, "why", ["save about 90.0 GB of 100.0 GB"]),
        (Sealing.WAITING, "upgrade c:1", [f"{A} cannot seal: upgrade c:1", f"{B} cannot seal"]),
        (Sealing.ON, "the disk is full", ["the disk is full"] * 2),
        (Sealing.ON, "", []),
        (Sealing.OFF, "why", []),
    ],
)
def test_sealing_is_recommended_once_and_its_obstacles_are_named(sealing, reason, expected):
    """An operator who has switched it off is left alone."""
    node = Report(service="x", state=State.READY, journal_bytes=10**11, sealing=sealing, sealing_reason=reason)
    assert all(part in text for part, text in zip(expected, sealing_warnings({A: node, B: node}), strict=True))


def with_archive(problem, **figures):
    well = dict.fromkeys(
        ("messages", "size_bytes", "copied_bytes", "waiting", "lag_s", "requests", "received_bytes"), 0
    )
    return report("", archive=ArchiveReport(problem=problem, **well | figures))


def test_each_problem_of_the_archive_is_one_warning_with_the_worst_figures():
    reports = {
        A: with_archive("denied", waiting=5, lag_s=10, damaged_objects=2),
        B: with_archive("denied", waiting=9, lag_s=20),
        C: with_archive("slow", lag_s=30),
        "well:1": with_archive(""),
    }
    denied, slow = archive_warnings(reports)
    assert f"{A} and {B}: denied; it is 20 seconds behind, and lacks 9 messages" in denied
    assert "2 damaged or missing objects" in denied
    assert "30 seconds behind, and lacks erasures" in slow


def test_the_advice_to_seal_counts_only_what_the_largest_journal_can_save():
    reports = {
        A: report("", sealing=Sealing.OPT_IN, journal_bytes=10**9),
        B: report("", sealing=Sealing.OPT_IN, journal_bytes=100 * 10**9, sealed_bytes=30 * 10**9, key_bytes=20 * 10**9),
        C: report("", sealing=Sealing.WAITING, sealing_reason="it joins", state=State.JOINING),
    }
    (advice,) = sealing_warnings(reports)
    assert "45.0 GB of 100.0 GB" in advice


def test_a_long_list_of_names_ends_with_the_number_of_the_others():
    assert "the topics a and b" == some_names("topic", "ab", limit=2)
    assert "the topics a, b and 3 more" == some_names("topic", "abcde", limit=2)


def test_a_new_reason_against_safety_is_an_event():
    (event,) = changes(cluster_status(safe=False, reason="first"), cluster_status(safe=False, reason="second"))
    assert "not-safe" == event.kind
    assert "second" == event.text


def test_old_failures_are_no_new_burst():
    before, after = (cluster_status(logging_nodes=[node_status(A, errors=errors)]) for errors in (BURST, BURST + 1))
    assert [] == list(changes(before, after))


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(119, "119 seconds"), (120, "2 minutes"), (7_140, "119 minutes"), (7_200, "2 hours"), (2 * DAY_S, "2 days")],
)
def test_a_duration_has_the_largest_unit_that_fits_twice(seconds, text):
    assert rough_duration(seconds) == text


def test_a_registry_that_stays_down_is_no_new_event():
    status = cluster_status(registries=[DEAD_REGISTRY])
    assert list(changes(status, status)) == []


def test_an_event_has_the_time_and_the_figures_of_its_change():
    before = cluster_status(logging_nodes=[node_status(A, errors=2)], time="earlier")
    after = cluster_status(logging_nodes=[node_status(A, errors=9)], hazelcast=members(90, 180))
    burst, left, moved = changes(before, after)
    assert burst.time == TIME
    assert burst.text.startswith("7 requests")
    assert left.text.endswith(": 2")
    assert moved.text.endswith(": m:2 90 -> 180")


def test_a_suspect_that_is_not_ready_is_reported_with_its_state():
    after = cluster_status(logging_nodes=[node_status(A, status="suspect", state="joining"), *WELL[1:]])
    assert [event.kind for event in changes(cluster_status(), after)] == ["node-changed"]


def test_one_copy_needs_exactly_one_node_and_a_registry():
    alone = [node_status(A, in_sync=[A])]
    assert is_one_copy(alone, registry_answers=True)
    assert not is_one_copy(alone, registry_answers=False)
    assert not is_one_copy(WITHOUT_C, registry_answers=True)
    assert not is_one_copy([], registry_answers=True)


def test_warnings_about_disks_and_the_map_begin_at_their_limits():
    assert list(disk_warnings([node_status(A, full_in_s=SOON_S)])) == []
    assert len(list(disk_warnings([node_status(A, full_in_s=SOON_S, free_bytes=0)]))) == 1
    assert len(list(disk_warnings([node_status(A, full_in_s=SOON_S - 1, free_bytes=0)]))) == 1
    assert list(map_warnings({A: report("", map=MapReport(shares=(), unverified_s=INCOMPLETE_S))}))


def test_a_server_without_an_address_is_still_told_that_its_clock_is_wrong():
    (warning,) = clock_warnings(clocks(20.0, 25.0, None), "")
    assert "this server is 22 seconds behind" in warning


@pytest.mark.parametrize(
    ("figures", "words"),
    [
        ({"messages": 7}, "reads of its 7 messages may fail"),
        ({"is_lost": True}, "`threefold repair --data"),
        ({"damaged_objects": 1}, "slow; reads of 1 damaged or missing object may"),
    ],
)
def test_an_archive_that_fails_without_a_lag_is_not_called_behind(figures, words):
    (warning,) = archive_warnings({A: with_archive("slow", **figures)})
    assert words in warning


def test_the_advice_to_seal_promises_no_negative_saving():
    (advice,) = sealing_warnings({A: report("", sealing=Sealing.OPT_IN, journal_bytes=2 * 10**6, key_bytes=10**7)})
    assert "about 0.0 MB of 2.0 MB" in advice


@pytest.mark.parametrize(
    "reports",
    [
        {A: report(""), B: report("")},
        {A: report("", "m:7"), B: report("", "m:7")},
        {A: report("", engine="embedded"), B: report("", "m:7")},
    ],
    ids=["none", "all", "all with that engine"],
)
def test_no_feeder_is_missed_if_the_nodes_agree_on_whether_they_reach_the_map(reports):
    assert list(feeder_warnings(WELL[:2], reports)) == []


def test_an_unlisted_node_without_a_report_is_not_taken_for_the_feeder():
    assert list(feeder_warnings([*WELL[:2], FENCED], {A: report(""), B: report("", "m:7")}))


def test_a_node_that_does_not_wait_for_a_later_one_is_out_of_sync():
    (reason,) = why_not_safe([node_status(A, in_sync=[A, B]), *WELL[1:]], registry_answers=True)
    assert f"{A} and {C} are not in sync" in reason


def test_a_node_without_a_set_does_not_hide_a_fenced_replica_by_its_higher_term():
    after = cluster_status(logging_nodes=[*WITHOUT_FENCED, node_status(C, in_sync=[], term=99)])
    assert [event.kind for event in changes(cluster_status(), after)] == ["replica-fenced"]
