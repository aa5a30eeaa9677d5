"""Turns the concerns of one collection into a diagnosis, with one problem for each subject. It does no I/O."""

from collections.abc import Container, Iterable, Mapping, Sequence

from msgspec import structs

from common.cluster.host_roster import Roster, host_of_node
from common.protocol.admin import Report
from common.protocol.requests_and_replies import REASON_CHARACTERS
from common.protocol.status_diagnosis import MOST_PROBLEMS, SUBJECT_CHARACTERS, Diagnosis, StatusProblem
from facade.status.safety_and_warnings import DOWN, node_faults
from facade.status.schema import NodeStatus
from facade.status.warning_types import Concern, ConcernOrigin, as_concern


def diagnose(
    sentences: Iterable[str],
    nodes: Sequence[NodeStatus],
    reports: Mapping[str, Report],
    *,
    server: str,
    roster: Roster | None,
    now_ms: int,
) -> Diagnosis:
    """Summarise the cluster's problems as the facade at `server` sees them, for the alert rules on the status.

    `sentences` are the status's warnings, and its reasons why the cluster is not safe. `reports` has the recent report
    of each of the `nodes` by address, including those that came too late for the status. `roster` lists the cluster's
    hosts, if it has such a list.
    """
    has_late_report = any(node.state == DOWN and node.address in reports for node in nodes)
    nodes = [_with_late_report(node, reports.get(node.address)) for node in nodes]
    faults = list(node_faults(nodes))
    down_addresses = [node.address for node in nodes if node.state == DOWN]

    side_effect_origins = _side_effect_origins(
        # `sentences` were written as if a node with a late report were down, so they may have its side effects.
        has_node_trouble=bool(faults) or has_late_report,
        reaches_only_one_node=bool(down_addresses) and len(down_addresses) == len(nodes) - 1,
    )
    concerns = [*faults, *map(as_concern, sentences)]
    problems = [_problem(concern, side_effect_origins) for concern in concerns]

    silent_addresses = list(down_addresses)
    hosts = []
    if roster:  # Name the host of each node that is down too, because the roster lists hosts, not nodes.
        silent_addresses += map(host_of_node, down_addresses)
        hosts = [entry for entry in roster.entries if not entry.removed]

    uptimes_s = [_uptime_s(node, reports[node.address], now_ms) for node in nodes if node.address in reports]
    return Diagnosis(
        server=server,
        problems=_one_per_subject(problems)[:MOST_PROBLEMS],
        silent=tuple(silent_addresses),
        # The latest start counts, because status rules wait longer during a rolling restart.
        uptime_s=min(uptimes_s, default=0),
        hosts=tuple(hosts),
    )


def _side_effect_origins(*, has_node_trouble: bool, reaches_only_one_node: bool) -> set[ConcernOrigin]:
    """Return the origins of the warnings that another problem explains at present, so that they start no alert.

    For example, while a node is down, the warning that the Hazelcast map is incomplete is only a side effect.
    """
    origins = {ConcernOrigin.REPEAT}  # Such a warning always restates another one.
    if has_node_trouble:
        origins.add(ConcernOrigin.OUTAGE)
    if reaches_only_one_node:
        origins.add(ConcernOrigin.CUT_OFF)
    return origins


def _one_per_subject(problems: Iterable[StatusProblem]) -> tuple[StatusProblem, ...]:
    """Keep the first problem of each subject. A side effect is kept only if its subject has no other problem."""
    by_subject: dict[str, StatusProblem] = {}
    for problem in sorted(problems, key=lambda problem: problem.is_side_effect):
        by_subject.setdefault(problem.subject, problem)
    return tuple(by_subject.values())


def _with_late_report(node: NodeStatus, report: Report | None) -> NodeStatus:
    """Correct the state of a node that the status shows as down, but whose `report` has arrived since.

    The status shows a node that is not in the registry as down unless it answers at once, although it may only be busy.
    """
    if report and node.state == DOWN:
        return structs.replace(node, state=str(report.state), reason=report.reason)
    return node


def _problem(concern: Concern, side_effect_origins: Container[ConcernOrigin]) -> StatusProblem:
    """Convert a warning of the status to the form that is sent to the nodes, which evaluate the alert rules.

    If its origin is among `side_effect_origins`, another problem explains it, and it starts no alert of its own.
    """
    return StatusProblem(
        subject=str(concern.subject)[:SUBJECT_CHARACTERS],
        text=str(concern)[:REASON_CHARACTERS],
        remedy=concern.remedy,
        is_side_effect=concern.origin in side_effect_origins,
        is_host_down=concern.origin is ConcernOrigin.HOST_DOWN,
    )


def _uptime_s(node: NodeStatus, report: Report, now_ms: int) -> int:
    """Return for how long a node has been running, corrected by how far its clock is ahead of ours."""
    return round((now_ms - report.started_ms) / 1_000 + (node.clock_ahead_s or 0))
