"""Evaluates the nodes' reports for the cluster's status: whether it is safe, its warnings, and its events.

The cluster is *safe* if any two logging nodes may die without losing a record. The *in-sync set* has the nodes that
must confirm a record before it is acknowledged; its *term* rises with each change of the set. The *feeder* is the node
that copies messages into the Hazelcast map. Most functions yield sentences for the operator. None does any I/O.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations
from operator import attrgetter
from typing import NamedTuple

from common.cluster.settings_comparison import MAP_ON_LOOPBACK, Difference
from common.incomplete_log import why_incomplete
from common.protocol.admin import ArchiveReport, Report, Sealing
from common.protocol.requests_and_replies import State
from common.text.durations import rough_duration
from facade.client.clock_skew import CLOCKS_MS
from facade.status.schema import ClusterStatus, MemberStatus, NodeStatus, StatusEvent
from facade.status.warning_types import Concern, ConcernOrigin

MAY_DIE = 2  # In a safe cluster, this many nodes may die at once without loss.
SAFE = "any two nodes may die"
ONE_COPY = "the cluster has one host, so every message is on one disk"
DOWN = "down"  # the state of a node that does not answer
CLOCKS_S = CLOCKS_MS / 1_000
SOON_S = 30 * 86_400  # A disk that fills within this time gets a warning, early enough to order another.
# A disk is almost full if less than LOW_BYTES, and also less than LOW_SHARE of its size, is free.
LOW_BYTES = 1 << 30
LOW_SHARE = 0.05
# A node does not report the size of its disk. It is taken to be the journal plus the free space, and at least this.
DISK_BYTES = 5 << 30
INCOMPLETE_S = 30.0  # A map that is incomplete for this long gets a warning. Refilling a full map takes less.
SEALING_SAVES = 0.9  # Sealing saves this share of the space, because real logs shrink to less than a tenth.
GB = 1e9
BURST = 5  # This many failed attempts at one node between two statuses make a `retry-burst` event.

FREE_THE_DISK = (
    "Free some space there, or enlarge the disk. If the log itself fills it, lower retention_gb on every host, or with "
    "an archive [archive] local_gb on this one."
)
CHECK_THE_DISK = (
    "Check whether its volume is throttled or failing, or another program keeps it busy. While that host is in sync, "
    "every write waits for its disk."
)
SAME_SETTING = (
    "Give every host the same value. `threefold invite settings` passes on the settings of the host where you run it."
)
CHECK_THE_NETWORK = "Check that all hosts run and reach each other, and read their logs."
CHECK_THE_MAP = "Check that the hosts reach each other on the map's port, and that Java has enough memory."
REPLICATION = "the replication"  # the subjects of several concerns
MAP = "the Hazelcast map"
TOO_FEW_NODES = "the number of hosts"


class StatusChange(NamedTuple):
    """One difference between two successive statuses, which `changes` turns into an event."""

    kind: str  # such as "node-down"
    subject: str  # the address concerned, or "" for the whole cluster
    text: str  # a sentence for the operator


def why_not_safe(
    nodes: Sequence[NodeStatus], *, registry_answers: bool, disagreements: Iterable[str] = ()
) -> Iterator[str]:
    """Yield each reason why losing two logging nodes could lose records now, the most serious first.

    There is no reason if there are at least three nodes, each of them is ready, can write and is listed, and all report
    the same in-sync set of the same term, with all nodes in it. Hazelcast members do not count, because the map is
    refilled from the journals. `disagreements` are further reasons, about nodes that are in sync.
    """
    yield from _problems(nodes, registry_answers=registry_answers)
    yield from disagreements
    if not nodes:
        yield _replication_concern("no logging node is known")
    elif len(nodes) <= MAY_DIE:
        subject = "is only 1 logging node" if len(nodes) == 1 else f"are only {len(nodes)} logging nodes"
        text = f"there {subject}, but three are needed to survive the loss of two"
        yield Concern(text, TOO_FEW_NODES, "Add a host: `threefold invite host` prints a code for it.")


def is_one_copy(nodes: Sequence[NodeStatus], *, registry_answers: bool) -> bool:
    """True if there is exactly one logging node, and nothing is wrong with it."""
    return len(nodes) == 1 and not any(_problems(nodes, registry_answers=registry_answers))


def _problems(nodes: Sequence[NodeStatus], *, registry_answers: bool) -> Iterator[str]:
    """Yield what is wrong with the registries, the nodes' states and the in-sync set, the most serious first."""
    if missing_nodes := {address for node in nodes if node.state == State.READY for address in node.missing_nodes}:
        yield _replication_concern(why_incomplete(sorted(missing_nodes)))
    if not registry_answers:
        yield _replication_concern("no registry answers")
    for fault in _describe_faults(nodes):
        yield Concern(fault, REPLICATION, origin=ConcernOrigin.REPEAT)  # It repeats what `node_faults` reports.

    unlisted = [node.address for node in nodes if not node.listed]
    if unlisted:
        yield _replication_concern(f"{words(unlisted)} {_is_or_are(unlisted)} not listed by a registry")

    yield from map(_replication_concern, _out_of_sync([node for node in nodes if node.state == State.READY]))

    registered = {node.address for node in nodes}
    in_sync = {address for node in nodes for address in node.in_sync}
    unregistered = sorted(in_sync - registered)
    if unregistered:
        yield _replication_concern(
            f"{words(unregistered)} {_is_or_are(unregistered)} in the in-sync set, and no registry names the address"
        )


def _replication_concern(text: str) -> Concern:
    """Attach a subject and a remedy to a warning about replication. It starts no alert while a node has a fault."""
    return Concern(text, REPLICATION, CHECK_THE_NETWORK, ConcernOrigin.OUTAGE)


def node_faults(nodes: Sequence[NodeStatus]) -> Iterator[Concern]:
    """Yield a concern, with a remedy for the operator, for each node that is down, is not ready, or cannot write."""
    for node in nodes:
        text = next(_describe_faults([node]), None)  # A single node has at most one fault.
        if text is None:
            continue
        if node.state == DOWN:
            remedy = "Start it, or check its network. If it is gone for good, replace it."
            yield Concern(text, f"the host of {node.address}", remedy, ConcernOrigin.HOST_DOWN)
        elif _is_almost_full(node):
            yield Concern(text, f"the logging node {node.address}", FREE_THE_DISK)
        else:
            remedy = "Read the log of that host. If it is only copying the log from the others, wait."
            yield Concern(text, f"the logging node {node.address}", remedy)


def _describe_faults(nodes: Sequence[NodeStatus]) -> Iterator[str]:
    """Describe the nodes that are not ready or cannot write. Nodes with the same state and reason share a sentence."""
    down = [node for node in nodes if node.state == DOWN]
    not_ready = [node for node in nodes if node.state not in (DOWN, State.READY)]
    cannot_write = [node for node in nodes if node.state == State.READY and node.reason]

    addresses_by_fault: dict[tuple[str, str], list[str]] = {}
    for node in down + not_ready + cannot_write:  # the most serious first
        addresses_by_fault.setdefault((node.state, node.reason), []).append(node.address)

    for (state, reason), addresses in addresses_by_fault.items():
        sentence = f"{words(addresses)} {_is_or_are(addresses)} {state}"
        if state == State.READY:
            sentence += f", but {reason}"
        elif reason:
            sentence += f": {reason}"
        yield sentence


def _out_of_sync(nodes: Sequence[NodeStatus]) -> Iterator[str]:
    """Describe the ready nodes that are not in their own in-sync set, and the pairs that disagree about the set."""
    for node in nodes:
        if node.address not in node.in_sync:
            yield f"{node.address} is ready and in no in-sync set"
    for first, other in combinations(nodes, 2):
        if other.address not in first.in_sync or first.address not in other.in_sync:
            yield f"{first.address} and {other.address} are not in sync with each other"
        elif first.term != other.term:
            terms = f"{first.term} and {other.term}"
            yield f"{first.address} and {other.address} report in-sync sets of different terms, {terms}"


def words(addresses: Sequence[str]) -> str:
    """The addresses as an enumeration: "a", "a and b", "a, b and c"."""
    *first, last = addresses
    return f"{', '.join(first)} and {last}" if first else last


def describe_difference(difference: Difference, effects: Mapping[str, str]) -> str:
    """A sentence that says who has which value of a setting, and the consequence if `effects` has its key."""
    values = ", but ".join(f"{value} at {words(addresses)}" for value, addresses in difference.addresses.items())
    effect = f": {effects[difference.key]}" if difference.key in effects else ""
    return Concern(f"{difference.key} is {values}{effect}", difference.key, SAME_SETTING)


def some_names(noun: str, names: Sequence[str], limit: int = 5) -> str:
    """Such as "the topic a", or "the topics a, b, c, d, e and 95 more"."""
    shown = list(names[:limit])
    if len(names) > limit:
        shown.append(f"{len(names) - limit} more")
    if len(names) > 1:
        noun += "s"
    return f"the {noun} {words(shown)}"


def _is_or_are(addresses: Collection[str]) -> str:
    """The form of the verb "to be" for so many addresses."""
    return "is" if len(addresses) == 1 else "are"


def clock_warnings(nodes: Sequence[NodeStatus], facade: str) -> Iterator[str]:
    """Warn about each node whose clock differs from this facade's by more than CLOCKS_S.

    If all nodes differ from it but agree with each other, warn once about the facade, whose address is `facade`.
    """
    ahead_s = {node.address: node.clock_ahead_s for node in nodes if node.clock_ahead_s is not None}
    wrong = {address: seconds for address, seconds in ahead_s.items() if abs(seconds) > CLOCKS_S}

    # Each facade compares with its own clock, so they blame different hosts for one fault. Hence the common subject.
    concern = partial(Concern, subject="the clocks", remedy="Synchronise the clocks of all hosts, such as with NTP.")

    # Several nodes that all differ from this facade, but agree with each other, show that the facade is wrong.
    if len(ahead_s) > 1 and wrong == ahead_s and max(ahead_s.values()) - min(ahead_s.values()) <= CLOCKS_S:
        seconds = -sum(ahead_s.values()) / len(ahead_s)
        name = f"this server, {facade}," if facade else "this server"
        yield concern(f"the clock of {name} is {_ahead_or_behind(seconds)} those of all logging nodes")
        return
    for address, seconds in wrong.items():
        yield concern(f"the clock of {address} is {_ahead_or_behind(seconds)} that of this server")


def disk_warnings(nodes: Sequence[NodeStatus]) -> Iterator[str]:
    """Warn about each node whose disk will be full within SOON_S, or is almost full already."""
    for node in nodes:
        disk = f"the disk of {node.address}"
        is_fault_reported = bool(node.reason) and _is_almost_full(node)  # by `node_faults`, with the same remedy
        origin = ConcernOrigin.REPEAT if is_fault_reported else ConcernOrigin.OWN
        if node.full_in_s is not None and node.full_in_s < SOON_S:
            when = f" in about {rough_duration(node.full_in_s)}" if node.full_in_s else ""
            yield Concern(f"{disk} is full{when}", disk, FREE_THE_DISK, origin)
        elif node.free_bytes is not None and _is_almost_full(node):
            text = f"{disk} is almost full: {node.free_bytes / 1e6:.0f} MB are left for the log"
            yield Concern(text, disk, FREE_THE_DISK, origin)


def _is_almost_full(node: NodeStatus) -> bool:
    """True if a node's free space is below both LOW_BYTES and the share LOW_SHARE of its estimated disk size."""
    if node.free_bytes is None:
        return False
    disk_bytes = max(node.free_bytes + node.journal_bytes, DISK_BYTES)  # Nodes do not report the size of their disk.
    return node.free_bytes < min(LOW_BYTES, LOW_SHARE * disk_bytes)


def slow_disk_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn about each node whose disk is slow or hangs, whether it is in sync or not."""
    for address, report in reports.items():
        if report.hanging_flush_ms:
            problem = f"hangs: a flush has been waiting for {rough_duration(report.hanging_flush_ms / 1_000)}"
        elif report.slow_flush_ms:
            problem = f"is slow: a flush takes {report.slow_flush_ms / 1_000:.1f} s"
        else:
            continue
        # A full disk has another subject, so that an open alert about its space does not hide one about its speed.
        yield Concern(f"the disk of {address} {problem}", f"the speed of the disk of {address}", CHECK_THE_DISK)


def full_disk_advice(nodes: Sequence[NodeStatus], reports: Mapping[str, Report]) -> Iterator[str]:
    """Advise lowering `[archive] local_gb` on the nodes that have an archive and are short of disk space.

    Stricter retention would not help, because it removes the oldest messages, which may be only in the bucket.
    """
    archiving = [node for node in nodes if node.address in reports and reports[node.address].archive]
    if short := [node.address for node in archiving if any(disk_warnings([node]))]:
        yield Concern(
            f"to make room at {words(short)}, lower [archive] local_gb there and restart: "
            "it limits the copies of archived messages on the disk, and lowering it loses no message",
            origin=ConcernOrigin.REPEAT,
        )


def member_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn about nodes that lack or cannot reach a Hazelcast member, and about a map that is split.

    Args:
        reports: those of the logging nodes that have seen the same members for some seconds, by address.
    """
    visible: dict[str, set[str]] = {}  # the members that each node sees
    running: dict[str, str] = {}  # the member that each node has started, if the node sees it
    for node, report in reports.items():
        visible[node] = {member.address for member in report.members}
        if report.own_member in visible[node]:
            running[node] = report.own_member

    for node, report in reports.items():
        # Only a ready node with the engine `hazelcast` must have a member.
        if report.engine != "hazelcast" or report.state is not State.READY:
            continue
        if report.own_member and node not in running:
            yield _hazelcast_concern(f"{node} runs without its Hazelcast member")
        elif not visible[node]:
            yield _hazelcast_concern(f"{node} reaches no Hazelcast member")

    # The map is split if a node does not see the member that another node runs. A member that listens only on loopback
    # is meant to be alone, and does not count.
    running = {node: member for node, member in running.items() if not _has_own_map(reports[node])}
    for node in running:
        unseen = sorted(set(running.values()) - visible[node])
        if unseen:
            same_side = sorted(member for other, member in running.items() if visible[other] == visible[node])
            verb = "does" if len(same_side) == 1 else "do"
            yield _hazelcast_concern(f"the Hazelcast map is split: {words(same_side)} {verb} not see {words(unseen)}")
            return  # The other side would only describe the same split.


def _hazelcast_concern(text: str) -> Concern:
    """Attach a subject and a remedy to a warning about the map. It starts no alert while a node has a fault."""
    return Concern(text, MAP, CHECK_THE_MAP, ConcernOrigin.OUTAGE)


def _has_own_map(report: Report) -> bool:
    """True if the member of a node is meant to see no others."""
    return report.profile is not None and report.profile.settings.get(MAP_ON_LOOPBACK) == "true"


def map_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn if the feeder has been unable to confirm for INCOMPLETE_S that the Hazelcast map is complete."""
    for address, report in reports.items():
        if report.map and report.map.unverified_s >= INCOMPLETE_S:
            yield _hazelcast_concern(
                f"the Hazelcast map has been incomplete or unresponsive for {rough_duration(report.map.unverified_s)} "
                f"({address} feeds it); reads use the disk"
            )


def feeder_warnings(nodes: Sequence[NodeStatus], reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn if no node feeds the Hazelcast map, because the one elected to do so cannot reach it.

    `reports` has only those of the nodes whose view of the members is steady.
    """
    if any(node.listed and node.address not in reports for node in nodes):
        return  # The node without a report may be the feeder.

    # Only the feeder reports a `map`. If some nodes reach Hazelcast and still none feeds it, the election has chosen
    # one that does not. If none reaches it, `member_warnings` says so.
    connected = [bool(report.members) for report in reports.values() if report.engine == "hazelcast"]
    if any(connected) and not all(connected) and not any(report.map for report in reports.values()):
        yield _hazelcast_concern("no node feeds the Hazelcast map: it may lack messages and keep erased ones")


def sealing_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Advise enabling sealing for a log from an earlier version, and warn about nodes that should seal but cannot.

    Sealing moves older messages into compressed, indexed segment files.
    """
    # OPT_IN means that the log is from an earlier version, and the operator has not set `seal` either way.
    if undecided := [report for report in reports.values() if report.sealing is Sealing.OPT_IN]:
        # Estimate the saving at the largest node, from the bytes that are neither sealed yet nor keys.
        largest = max(undecided, key=lambda report: report.journal_bytes)
        saving = SEALING_SAVES * max(largest.journal_bytes - largest.sealed_bytes - largest.key_bytes, 0)
        yield Concern(
            f"set [storage] seal = true to save about {_size(saving)} of {_size(largest.journal_bytes)} on each node "
            "and speed up searches; back up with `threefold backup` from then on (seal = false hides this advice)",
            "[storage] seal",
            "Set [storage] seal to true or false on every host.",
        )

    for address, report in reports.items():
        if report.sealing in (Sealing.ON, Sealing.WAITING) and report.sealing_reason and report.state is State.READY:
            remedy = "Start the node that it names, or free some space on its disk."
            yield Concern(f"{address} cannot seal: {report.sealing_reason}", remedy=remedy, origin=ConcernOrigin.OUTAGE)


def archive_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn about nodes that cannot use the archive. Nodes with the same problem share one warning.

    Each warning lists the effects, such as how far the archive lags behind, and a repair command if data is lost.
    """
    # A `doubt` says why a node only reads the archive: its data folder may be a copy. That is reported for each node.
    # Real failures are grouped by their text.
    by_problem: dict[str, dict[str, ArchiveReport]] = {}
    for address, report in reports.items():
        if report.archive and report.archive.doubt:
            yield f"new messages and erasures at {address} may not reach the archive: {report.archive.doubt}"
        if report.archive and report.archive.problem not in ("", report.archive.doubt):
            by_problem.setdefault(report.archive.problem, {})[address] = report.archive

    for problem, archives in by_problem.items():
        # Describe the effects by the worst figures among these nodes: the lag, the damage, and the messages at risk.
        effects = []
        furthest_behind = max(archives.values(), key=attrgetter("waiting", "lag_s"))
        lag = rough_duration(furthest_behind.lag_s)
        if furthest_behind.waiting:
            effects.append(f"it is {lag} behind, and lacks {furthest_behind.waiting:,} messages")
        elif furthest_behind.lag_s:
            effects.append(f"it is {lag} behind, and lacks erasures")

        damaged = max(archive.damaged_objects for archive in archives.values())
        if damaged:
            objects = "object" if damaged == 1 else "objects"
            effects.append(
                f"reads of {damaged:,} damaged or missing {objects} may fail, and erased text stays "
                "in a damaged object until you put an intact copy back or it expires"
            )
        is_lost = any(archive.is_lost for archive in archives.values())
        archived = max(archive.messages for archive in archives.values())
        if archived and (is_lost or not effects):
            effects.append(f"reads of its {archived:,} messages may fail")
        if (is_lost or damaged) and "threefold repair" not in problem:  # The advice must not stand twice.
            folder = shlex.quote(reports[min(archives)].folder or "FOLDER")
            effects.append(f"if its data cannot be put back, stop the host, and run `threefold repair --data {folder}`")
        text = "; ".join([f"the archive fails at {words(sorted(archives))}: {problem}", *effects])
        yield archive_concern(text)


def archive_concern(text: str) -> Concern:
    """Attach a subject and a remedy to a warning about the archive.

    With the origin CUT_OFF, it starts no alert of its own at a host that reaches none of the other hosts.
    """
    return Concern(
        text, "the archive", "Check the bucket, its keys, and that these hosts reach it.", ConcernOrigin.CUT_OFF
    )


def _size(size_bytes: float) -> str:
    return f"{size_bytes / GB:,.1f} GB" if size_bytes >= GB else f"{size_bytes / 1e6:.1f} MB"


def _ahead_or_behind(seconds: float) -> str:
    return f"{rough_duration(abs(seconds))} {'ahead of' if seconds > 0 else 'behind'}"


def changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusEvent]:
    """Compare two successive statuses, and yield an event for each change, with likely causes before effects."""
    for compare in (_registry_changes, _node_changes, _in_sync_changes, _member_changes, _safety_changes):
        for kind, subject, text in compare(before, after):
            yield StatusEvent(time=after.time, kind=kind, subject=subject, text=text)  # type: ignore[arg-type]


def _registry_changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusChange]:
    """Yield a change for each registry that has stopped answering, or answers again."""
    previous_statuses = {server.address: server.status for server in before.registries}
    for server in after.registries:
        is_down = server.status == "down"
        was_down = previous_statuses.get(server.address) == "down"
        if is_down and not was_down:
            yield StatusChange("registry-down", server.address, f"registry {server.address} does not answer")
        elif was_down and not is_down:
            yield StatusChange("registry-up", server.address, f"registry {server.address} answers")


def _node_changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusChange]:
    """Yield the changes of logging nodes: a new status, a burst of failed requests, or leaving the cluster."""
    previous_nodes = {node.address: node for node in before.logging_nodes}
    for node in after.logging_nodes:
        previous = previous_nodes.get(node.address)
        if previous is None:
            yield _describe_node_status(node)
            continue
        if node.status != previous.status or node.state != previous.state:
            yield _describe_node_status(node)
        new_errors = node.errors - previous.errors
        if new_errors >= BURST:
            text = f"{new_errors} requests to {node.address} went to another node instead"
            yield StatusChange("retry-burst", node.address, text)

    current_addresses = {node.address for node in after.logging_nodes}
    for address in previous_nodes.keys() - current_addresses:
        yield StatusChange("node-down", address, f"node {address} has left")


def _describe_node_status(node: NodeStatus) -> StatusChange:
    """Describe the present condition of a logging node that is new or has changed.

    `node.status` says whether it answers this facade: up, suspect or down. `node.state` is what the node reports about
    itself, such as ready.
    """
    if node.status == "down":
        return StatusChange("node-down", node.address, f"node {node.address} does not answer")
    if node.state != "ready":
        return StatusChange("node-changed", node.address, f"node {node.address} is {node.state}")
    if node.status == "up":
        return StatusChange("node-up", node.address, f"node {node.address} is ready")
    return StatusChange("node-suspect", node.address, f"node {node.address} did not answer its last request")


def _in_sync_changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusChange]:
    """Yield a change for each node that has left or joined the in-sync set, the nodes that must confirm each record.

    If no node reports that set now, it is unknown and not empty, so nothing is yielded.
    """
    previous, current = _in_sync(before), _in_sync(after)
    if not current:
        return
    for address in sorted(previous - current):
        text = f"logging node {address} is not in the in-sync set any more: records are acknowledged without it"
        yield StatusChange("replica-fenced", address, text)
    for address in sorted(current - previous):
        text = f"logging node {address} is in sync: no record is acknowledged without it"
        yield StatusChange("replica-in-sync", address, text)


def _in_sync(view: ClusterStatus) -> frozenset[str]:
    """Return the in-sync set with the highest term, since an excluded node may still report an older one."""
    reports = [(node.term, node.in_sync) for node in view.logging_nodes if node.in_sync]
    if not reports:
        return frozenset()
    _term, addresses = max(reports)
    return frozenset(addresses)


def _member_changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusChange]:
    """Yield a change for each Hazelcast member that left or joined, and one if partitions moved between members."""
    previous, current = _visible_members(before), _visible_members(after)
    for address in previous.keys() - current.keys():
        yield StatusChange("member-left", address, f"Hazelcast member {address} left; members now: {len(current)}")
    for address in current.keys() - previous.keys():
        yield StatusChange("member-joined", address, f"Hazelcast member {address} joined; members now: {len(current)}")

    moves = []
    for address, member in current.items():
        if address in previous and previous[address].partitions != member.partitions:
            moves.append(f"{address} {previous[address].partitions} -> {member.partitions}")
    if moves:
        yield StatusChange("partitions-moved", subject="", text=f"partitions moved: {', '.join(moves)}")


def _visible_members(view: ClusterStatus) -> Mapping[str, MemberStatus]:
    """The Hazelcast members that at least one logging node sees, by address."""
    return {member.address: member for member in view.hazelcast.members if member.seen_by}


def _safety_changes(before: ClusterStatus, after: ClusterStatus) -> Iterator[StatusChange]:
    """Yield a change if the cluster has become safe or unsafe, or if the reason is now a different one."""
    if (before.safe, before.reason) != (after.safe, after.reason):
        yield StatusChange("safe" if after.safe else "not-safe", subject="", text=after.reason)
