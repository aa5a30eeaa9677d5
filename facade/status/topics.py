"""Sums up what the logging nodes report about topics, and says where their configurations differ."""

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from msgspec import structs

from common import ids
from common.cluster.settings import LIMIT_KEYS, UNDECLARED, as_written, differences, settings_in_force, spell_limit
from common.config import Config, TopicSettings
from common.protocol.admin import AbsentHost, ConfirmedLimit, Report, TopicReport
from common.protocol.messages import State
from common.topics import shown_name
from facade import previous_release
from facade.status.judgement import describe_difference, some_names, words
from facade.status.schema import TopicStatus

KEYS = UNDECLARED.__struct_fields__
SHOWN_LIMITS = 3  # in the explanation of a warning; its command has all of them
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
    """Each topic with the figures of a node that is in sync, and with the settings in force as its settings."""
    ranked = sorted(nodes, key=lambda address: (nodes[address].state is not State.READY, -nodes[address].term))
    topics = []
    for topic, reports in _by_topic(nodes).items():
        figures = next(reports[address] for address in ranked if address in reports)
        is_declared = any(report.declared for report in reports.values())
        in_force = _in_force(topic, nodes, reports)
        topics.append(structs.replace(figures, declared=is_declared, in_force=in_force, **structs.asdict(in_force)))
    return topics


def statuses(topics: Sequence[TopicReport]) -> list[TopicStatus]:
    """The results of `combined`, as `/v1/cluster` shows them; none if `default` is the only topic."""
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


def cluster_command(settings: Config, path: Path, arguments: Sequence[str]) -> str:
    """A command line of `threefold cluster` that finds the cluster whose configuration file is at `path`."""
    if settings.serve.host:
        return plain_command([*arguments, "--data", str(path.absolute().parent)])
    return plain_command(["--config", str(path.absolute()), *arguments])


def plain_command(arguments: Sequence[str]) -> str:
    """A command line of `threefold cluster` for the default configuration."""
    return shlex.join(["threefold", "cluster", *arguments])


def topic_warnings(nodes: Mapping[str, Report], command_of: CommandOf) -> Iterator[str]:
    """Topics that some configurations lack or limit differently, and what that means.

    Args:
        nodes: the reports of the logging nodes, by address.
        command_of: spells the commands in the warnings.
    """
    missing = defaultdict[str, list[str]](list)  # topics, by where
    obstacles = defaultdict[str, _Obstacle](_Obstacle)  # by address
    for topic, reports in _by_topic(nodes).items():
        declared = {address: report for address, report in reports.items() if report.declared}
        if not declared:
            missing["stored, but missing from the configuration of every host"].append(topic)
        elif lacking := [address for address in nodes if topic and address not in declared]:
            missing[f"missing from the configuration of {words(lacking)}"].append(topic)
        else:
            yield from _differences(topic, declared, _in_force(topic, nodes, reports))
            _note_obstacles(topic, nodes, reports, obstacles)
    yield from _retention_problems(nodes)
    for where, topics in missing.items():
        verb, whose = ("is", "its") if len(topics) == 1 else ("are", "their")
        yield f"{_named(topics)} {verb} {where}: {whose} messages are kept, and none is removed or erased"
    for address, obstacle in sorted(obstacles.items()):
        yield from _obstacle_warnings(address, obstacle, command_of)


def _in_force(topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> TopicSettings:
    """What the nodes apply. They differ only for a moment, or during a split."""
    applied = [report.in_force or UNDECLARED for report in _deciding(nodes, reports)]
    return settings_in_force(topic, [*applied, _of_running(topic, nodes, reports)])


def _of_running(topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> TopicSettings:
    """The settings that would be in force if the cluster had only the nodes that answer."""
    hosts = [
        TopicSettings(**{key: getattr(report, key) for key in KEYS}) for report in reports.values() if report.declared
    ]
    if topic and len(hosts) < len(nodes):
        hosts.append(UNDECLARED)
    return settings_in_force(topic, hosts)


def _deciding(nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> list[TopicReport]:
    """The reports of the nodes whose knowledge counts. One that is joining may not have asked its peers yet."""
    ready = [report for address, report in reports.items() if nodes[address].state is State.READY]
    return previous_release.with_settings_in_force(ready or list(reports.values()))


def _differences(topic: str, reports: Mapping[str, TopicReport], in_force: TopicSettings) -> Iterator[str]:
    effects = {"erasable": "nothing can be erased until all hosts allow it"}
    for key in LIMIT_KEYS:
        limit = getattr(in_force, key)
        effect = f"the most generous limit, {as_written(limit)}, is in force" if limit else UNLIMITED[key]
        effects[key] = f"{effect} until all hosts agree"
    table = f"topics.{topic}" if topic else "storage"
    settings = {node: {key: as_written(getattr(report, key)) for key in KEYS} for node, report in reports.items()}
    for difference in differences(settings):
        yield f"[{table}] {describe_difference(difference, effects)}"


def _note_obstacles(
    topic: str, nodes: Mapping[str, Report], reports: Mapping[str, TopicReport], obstacles: dict[str, _Obstacle]
) -> None:
    """Add to `obstacles` how each host that is down affects one topic."""
    deciding = _deciding(nodes, reports)
    running = _of_running(topic, nodes, reports)
    needs_clock = all(report.needs_clock for report in deciding)
    views = defaultdict[str, list[AbsentHost]](list)  # what each node knows, by the address of the absent host
    for report in deciding:
        for host in report.absent:
            if host.address not in nodes:
                views[host.address].append(host)
    for address, hosts in views.items():
        obstacle = obstacles[address]
        obstacle.is_known &= all(host.is_known for host in hosts)
        together = settings_in_force(topic, [running, *(host.settings for host in hosts)])
        for key in LIMIT_KEYS:
            limit = ConfirmedLimit(topic, key, getattr(running, key))
            kept = getattr(together, key)
            if kept != limit.value:
                obstacle.limits.append(limit)
                value = as_written(kept) if kept else "off"
                obstacle.reasons.append(f"{key} of {shown_name(topic)} is {value}, not {as_written(limit.value)}")
            elif key == "retention_days" and kept and needs_clock and not all(host.is_confirmed for host in hosts):
                obstacle.limits.append(limit)
                obstacle.needs_clock = True
        if running.erasable and not together.erasable:
            obstacle.unerasable.append(topic)


def _obstacle_warnings(address: str, obstacle: _Obstacle, command_of: CommandOf) -> Iterator[str]:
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
        command = command_of(["confirm-retention", address, *map(spell_limit, obstacle.limits)])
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
            yield f"retention of {names} waits at {address}: {failing[0].problem}"


def _named(topics: Sequence[str]) -> str:
    return some_names("topic", [*map(shown_name, topics)])


def _by_topic(nodes: Mapping[str, Report]) -> dict[str, dict[str, TopicReport]]:
    by_topic: dict[str, dict[str, TopicReport]] = {}
    for address, report in nodes.items():
        for topic in report.topics:
            by_topic.setdefault(topic.topic, {})[address] = topic
    return by_topic
