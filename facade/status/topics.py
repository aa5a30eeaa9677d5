"""Sums up what the logging nodes report about topics, and says where their configurations differ."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec import structs

from common import ids
from common.cluster.settings import UNDECLARED, agreed_settings, as_written, differences
from common.config import TopicSettings
from common.protocol.admin import Report, TopicReport
from common.protocol.messages import State
from common.topics import shown_name
from facade.status.judgement import describe_difference, some_names, words
from facade.status.schema import TopicStatus

# The settings of a topic, and what it means if they differ.
EFFECTS = {
    "retention_days": "nothing is removed by age until all hosts agree",
    "retention_gb": "nothing is removed by size until all hosts agree",
    "erasable": "nothing can be erased until all hosts allow it",
}


def removes_by_agreement(nodes: Mapping[str, Report]) -> bool:
    """False if a node applies its own limits to all hosts, as 0.3.0 does in a cluster without topics."""
    has_topics = any(topic.topic and topic.declared for report in nodes.values() for topic in report.topics)
    return all(report.topics and (has_topics or report.topics[0].problem is not None) for report in nodes.values())


def combined(nodes: Mapping[str, Report]) -> list[TopicReport]:
    """Each topic with the figures of a node that is in sync, and the settings in effect; [] without topics."""
    by_topic = _by_topic(nodes)
    if not any(by_topic):
        return []
    ranked = sorted(nodes, key=lambda address: (nodes[address].state is not State.READY, -nodes[address].term))
    topics = []
    for topic, reports in by_topic.items():
        figures = next(reports[address] for address in ranked if address in reports)
        declared = [report for report in reports.values() if report.declared]
        settings = [TopicSettings(**{key: getattr(report, key) for key in EFFECTS}) for report in declared]
        if len(declared) < len(nodes):
            settings.append(UNDECLARED)
        elif _absent_dissenters(nodes, reports):  # only the nodes know which settings these dispute
            disputed = EFFECTS.keys() & {key for report in declared for key in report.disputed}
            settings.append(structs.replace(settings[0], **{key: getattr(UNDECLARED, key) for key in disputed}))
        agreed = agreed_settings(topic, settings)
        topics.append(structs.replace(figures, declared=bool(declared), **structs.asdict(agreed)))
    return topics


def status_of(report: TopicReport) -> TopicStatus:
    """One result of `combined`, as `/v1/cluster` shows it."""
    return TopicStatus(
        name=shown_name(report.topic),
        messages=report.messages,
        bytes=report.size_bytes,
        oldest=ids.text_of_ms(report.oldest_ms) if report.oldest_ms else "",
        declared=report.declared,
        retention_days=report.retention_days,
        retention_gb=report.retention_gb,
        erasable=report.erasable,
    )


def topic_warnings(nodes: Mapping[str, Report]) -> Iterator[str]:
    """Topics that some configurations lack or limit differently, and what that means."""
    missing, absent = defaultdict[str, list[str]](list), defaultdict[str, list[str]](list)  # topics, by where
    for topic, reports in _by_topic(nodes).items():
        declared = {address: report for address, report in reports.items() if report.declared}
        if not declared:
            missing["stored, but missing from the configuration of every host"].append(topic)
        elif lacking := [address for address in nodes if topic and address not in declared]:
            missing[f"missing from the configuration of {words(lacking)}"].append(topic)
        elif removes_by_agreement(nodes):
            yield from _differences(topic, declared)
            if dissenters := _absent_dissenters(nodes, reports):
                absent[words(dissenters)].append(topic)
    yield from _retention_problems(nodes)
    for where, topics in missing.items():
        verb, whose = ("is", "its") if len(topics) == 1 else ("are", "their")
        yield f"{_named(topics)} {verb} {where}: {whose} messages are kept, and none is removed or erased"
    for where, topics in absent.items():
        yield (
            f"{_named(topics)} {'was' if len(topics) == 1 else 'were'} missing or had other settings at {where}, or "
            "its settings there are unknown: the limits in doubt stay off until each host returns with the same "
            "settings, or is removed from the cluster"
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


def _absent_dissenters(nodes: Mapping[str, Report], reports: Mapping[str, TopicReport]) -> list[str]:
    return sorted({address for report in reports.values() for address in report.dissenters} - nodes.keys())


def _differences(topic: str, reports: Mapping[str, TopicReport]) -> Iterator[str]:
    table = f"topics.{topic}" if topic else "storage"
    settings = {node: {key: as_written(getattr(report, key)) for key in EFFECTS} for node, report in reports.items()}
    for difference in differences(settings):
        yield f"[{table}] {describe_difference(difference, EFFECTS)}"
