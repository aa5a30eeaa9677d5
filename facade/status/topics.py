"""Combines the logging nodes' reports about topics for the cluster's status, and warns where their settings differ.

Each host configures its topics itself. The settings *in force* are the most generous ones of all hosts, so that no host
removes what another wants to keep. The last known settings of a host that is down still count, which makes that host an
*obstacle* if they are more generous.
"""

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from msgspec import structs

from common import ids
from common.cluster.settings_comparison import (
    LIMIT_KEYS,
    UNDECLARED,
    as_written,
    differences,
    format_limit,
    settings_in_force,
)
from common.protocol.admin import AbsentHost, ConfirmedLimit, Report, TopicReport
from common.protocol.requests_and_replies import State
from common.settings import CoreConfig
from common.topics import TopicSettings, shown_name
from facade.status.safety_and_warnings import SAME_SETTING, describe_difference, some_names, words
from facade.status.schema import TopicStatus
from facade.status.warning_types import Concern, ConcernOrigin

KEYS = UNDECLARED.__struct_fields__
SHOWN_LIMITS = 3  # A warning explains at most this many limits. The command that it suggests has all of them.
UNLIMITED = {"retention_days": "nothing is removed by age", "retention_gb": "nothing is removed by size"}

CommandOf = Callable[[Sequence[str]], str]  # the command line of `threefold cluster` with some arguments


@dataclass(slots=True)
class _Obstacle:
    """How a host that is down keeps the settings of the running hosts from applying.

    Attributes:
        is_known: False if some node does not know its settings.
        limits: the limits of the running hosts that wait for it.
        reasons: a phrase for each limit that is more generous at that host.
        needs_clock: a limit of age waits for that host to confirm the time.
        unerasable: the topics in which only that host forbids erasures.
    """

    is_known: bool = True
    limits: list[ConfirmedLimit] = field(default_factory=list)
    reasons: list[str] = field(default_factory=list)
    needs_clock: bool = False
    unerasable: list[str] = field(default_factory=list)


def combined(nodes: Mapping[str, Report]) -> list[TopicReport]:
    """Merge the nodes' reports into one for each topic, with the best node's figures and the settings in force."""
    # The figures come from a ready node if there is one, and among those from the one with the highest term.
    ranked = sorted(nodes, key=lambda address: (nodes[address].state is not State.READY, -nodes[address].term))
    topics = []
    for topic, reports in _by_topic(nodes).items():
        figures = next(reports[address] for address in ranked if address in reports)
        is_declared = any(report.declared for report in reports.values())
        in_force = _in_force(topic, nodes, reports)
        topics.append(structs.replace(figures, declared=is_declared, in_force=in_force, **structs.asdict(in_force)))
    return topics


def at_risk_until_ms(topic: TopicReport, now_ms: int) -> int:
    """Return the time before which messages may soon be removed by the topic's size limit, or 0 if none are.

    A topic that is less than half full has no such risk. In a fuller one, only the newer half of its time span counts
    as safe, and at most the last day, because a few very old messages would make the span look long.
    """
    if not topic.retention_gb or topic.size_bytes < topic.retention_gb * 10**9 / 2:
        return 0
    return max((topic.oldest_ms + now_ms) // 2, now_ms - 86_400_000)


def statuses(topics: Sequence[TopicReport]) -> list[TopicStatus]:
    """Convert the results of `combined` to the entries of `/v1/cluster`. Return none if there is only `default`."""
    if not any(report.topic for report in topics):
        return []
    return [
        TopicStatus(
            name=shown_name(report.topic),
            messages=report.messages,
            bytes=report.size_bytes,
            oldest=ids.text_of_ms(report.oldest_ms) if report.oldest_ms else "",
            declared=report.declared,
            retention_days=report.retention_days,
            retention_gb=report.retention_gb,
            erasable=report.erasable,
        )
        for report in topics
    ]


def cluster_command(settings: CoreConfig, path: Path, arguments: Sequence[str]) -> str:
    """A command line of `threefold cluster` that finds the cluster whose configuration file is at `path`."""
    if settings.serve.host:
        return plain_command([*arguments, "--data", str(path.absolute().parent)])
    return plain_command(["--config", str(path.absolute()), *arguments])


def plain_command(arguments: Sequence[str]) -> str:
    """A command line of `threefold cluster` for the default configuration."""
    return shlex.join(["threefold", "cluster", *arguments])


def topic_warnings(nodes: Mapping[str, Report], command_of: CommandOf) -> Iterator[str]:
    """Yield warnings about topics that hosts declare or limit differently, or whose retention is held up.

    Args:
        nodes: the reports of the logging nodes, by address.
        command_of: builds the command lines that the warnings suggest.
    """
    missing = defaultdict[str, list[str]](list)  # topics, by the phrase that says where they are missing
    obstacles = defaultdict[str, _Obstacle](_Obstacle)  # by address
    for topic, reports in _by_topic(nodes).items():
        declared = {address: report for address, report in reports.items() if report.declared}
        # The topic `default`, whose name here is "", needs no declaration.
        lacking = [address for address in nodes if topic and address not in declared]
        if not declared:
            missing["stored, but missing from the configuration of every host"].append(topic)
        elif lacking:
            missing[f"missing from the configuration of {words(lacking)}"].append(topic)
        else:
            yield from _differences(topic, declared, _in_force(topic, nodes, reports))
            _note_obstacles(topic, nodes, reports, obstacles)

    # The topics that are missing in the same places share a warning, and so do all effects of one host that is down.
    yield from _retention_problems(nodes)
    for where, topics in missing.items():
        verb, whose = ("is", "its") if len(topics) == 1 else ("are", "their")
        text = f"{_named(topics)} {verb} {where}: {whose} messages are kept, and none is removed or erased"
        yield Concern(text, _named(topics), "Declare each topic in the config.toml of every host.")
    for address, obstacle in sorted(obstacles.items()):
        for text in _obstacle_warnings(address, obstacle, command_of):
            yield Concern(text, f"the settings of {address}", origin=ConcernOrigin.OUTAGE)


def _in_force(topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> TopicSettings:
    """The settings that the nodes apply to a topic. Nodes differ in them only for a moment, or during a split."""
    applied = [report.in_force or UNDECLARED for report in _informed_reports(nodes, reports)]
    return settings_in_force(topic, [*applied, _settings_of_running_hosts(topic, nodes, reports)])


def _settings_of_running_hosts(
    topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]
) -> TopicSettings:
    """Return the topic's settings that would be in force if the cluster had only the nodes that answer.

    A node that does not declare the topic counts with the settings UNDECLARED.
    """
    hosts = [
        TopicSettings(**{key: getattr(report, key) for key in KEYS}) for report in reports.values() if report.declared
    ]
    if topic and len(hosts) < len(nodes):
        hosts.append(UNDECLARED)
    return settings_in_force(topic, hosts)


def _informed_reports(nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> list[TopicReport]:
    """The reports of the nodes whose knowledge counts. One that is joining may not have asked its peers yet."""
    ready = [report for address, report in reports.items() if nodes[address].state is State.READY]
    return ready or list(reports.values())


def _differences(topic: str, reports: Mapping[str, TopicReport], in_force: TopicSettings) -> Iterator[str]:
    """Yield a warning, with its consequence, for each setting of a topic on which the hosts disagree."""
    effects = {"erasable": "nothing can be erased until all hosts allow it"}
    for key in LIMIT_KEYS:
        limit = getattr(in_force, key)
        effect = f"the most generous limit, {as_written(limit)}, is in force" if limit else UNLIMITED[key]
        effects[key] = f"{effect} until all hosts agree"
    table = f"topics.{topic}" if topic else "storage"
    settings = {node: {key: as_written(getattr(report, key)) for key in KEYS} for node, report in reports.items()}
    for difference in differences(settings):
        text = f"[{table}] {describe_difference(difference, effects)}"
        yield Concern(text, f"[{table}] {difference.key}", SAME_SETTING)


def _note_obstacles(
    topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport], obstacles: dict[str, _Obstacle]
) -> None:
    """Add to `obstacles` how each host that is down keeps the running hosts' settings of one topic from applying.

    The most generous limit of all hosts is in force, and the last settings of a host still count while it is down. So
    if the running hosts now have `retention_days = 7`, but a stopped one had 30, messages are still kept for 30 days.
    `obstacles` is keyed by the stopped host's address. `nodes` has the running nodes' reports, and `reports` their
    parts about this topic.
    """
    informed = _informed_reports(nodes, reports)
    wanted = _settings_of_running_hosts(topic, nodes, reports)
    needs_clock = all(report.needs_clock for report in informed)

    views_by_host = defaultdict[str, list[AbsentHost]](list)  # what each running node remembers of a host that is down
    for report in informed:
        for view in report.absent:
            if view.address not in nodes:
                views_by_host[view.address].append(view)

    # For each such host, compare what the running hosts want with what applies once its last settings are included.
    for address, views in views_by_host.items():
        obstacle = obstacles[address]
        if not all(view.is_known for view in views):
            obstacle.is_known = False
        is_confirmed = all(view.is_confirmed for view in views)
        including_absent_host = settings_in_force(topic, [wanted, *(view.settings for view in views)])
        for key in LIMIT_KEYS:
            limit = ConfirmedLimit(topic, key, getattr(wanted, key))
            applied = getattr(including_absent_host, key)  # 0 means no limit.
            if applied != limit.value:
                obstacle.limits.append(limit)
                value = as_written(applied) if applied else "off"
                obstacle.reasons.append(f"{key} of {shown_name(topic)} is {value}, not {as_written(limit.value)}")
            elif key == "retention_days" and applied and needs_clock and not is_confirmed:
                # The limits agree. But a node removes nothing by age until a peer has confirmed its clock, or an
                # operator has confirmed the limit in the absent host's name.
                obstacle.limits.append(limit)
                obstacle.needs_clock = True
        if wanted.erasable and not including_absent_host.erasable:
            obstacle.unerasable.append(topic)


def _obstacle_warnings(address: str, obstacle: _Obstacle, command_of: CommandOf) -> Iterator[str]:
    """Yield warnings that the host at `address` holds up retention or erasures while it is down, with remedies."""
    causes = []
    if obstacle.reasons:
        reasons = obstacle.reasons[:SHOWN_LIMITS]
        if more := len(obstacle.reasons) - len(reasons):
            reasons.append(f"{more} more limits differ")
        why = "its last settings keep more" if obstacle.is_known else "its settings are unknown"
        causes.append(f"{why}, so {', and '.join(reasons)}")
    if obstacle.needs_clock:
        causes.append("retention by age waits for another host to confirm the time")
    if causes:
        command = command_of(["confirm-retention", address, *map(format_limit, obstacle.limits)])
        yield (
            f"{address} is down, and {'; also, '.join(causes)}: start it, or confirm the limits in its name by running "
            f"`{command}` on the host of this server"
        )
    if obstacle.unerasable:
        yield (
            f"{address} is down, and its last settings allow no erasure in {_named(obstacle.unerasable)}: nothing can "
            "be erased there until it returns with other settings, or is removed from the cluster"
        )


def _retention_problems(nodes: Mapping[str, Report]) -> Iterator[str]:
    for address, report in nodes.items():
        if failing := [topic for topic in report.topics if topic.problem]:
            names = _named([topic.topic for topic in failing])
            text = f"retention of {names} waits at {address}: {failing[0].problem}"
            yield Concern(text, f"retention at {address}", origin=ConcernOrigin.OUTAGE)


def _named(topics: Sequence[str]) -> str:
    return some_names("topic", [*map(shown_name, topics)])


def _by_topic(nodes: Mapping[str, Report]) -> dict[str, dict[str, TopicReport]]:
    """Regroup the nodes' reports about their topics: first by topic, then by the address of the node."""
    by_topic: dict[str, dict[str, TopicReport]] = {}
    for address, report in nodes.items():
        for topic in report.topics:
            by_topic.setdefault(topic.topic, {})[address] = topic
    return by_topic
