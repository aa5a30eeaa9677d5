"""Reports the size, retention settings and problems of each topic, for the status of a logging node."""

from common.protocol.admin import REPORTED_TOPICS, TopicReport
from common.protocol.requests_and_replies import REASON_CHARACTERS
from common.topics import TopicSettings, is_internal
from nodes.storage.interface import Journal
from nodes.storage.value_types import DiskUsage, TopicSize
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import RetentionJob


async def of_journal(
    journal: Journal, size: DiskUsage, agreement: Agreement, retention: RetentionJob
) -> tuple[TopicReport, ...]:
    """Return a report for `default`, and for each other topic that the node declares or stores, except internal ones.

    Raises:
        StoreError: the journal cannot be read.
    """
    stored = sorted(topic for topic in await journal.stored_topics() if not is_internal(topic))

    # Internally, the name of the topic `default` is the empty string. That is falsy, so `any` over topic names is true
    # only if there is a topic besides `default`.
    if any(agreement.known_settings()) or any(stored):
        sizes = await journal.topic_sizes()
    else:  # The status then shows no topics, so skip the sizes by topic, which may open a file to find the oldest time.
        sizes = {"": TopicSize(size.messages, size.bytes)}

    def report(topic: str) -> TopicReport:
        """Combine one topic's size, its settings on this node, and what the other nodes say about those settings.

        Each node has its own settings, so they can differ. `in_force` has the settings that actually apply, such as the
        most generous retention limit of all hosts. `absent` lists the peers outside the in-sync set.
        """
        messages, size_bytes, oldest_ms = sizes.get(topic, TopicSize())
        settings = agreement.topics.get(topic, TopicSettings())
        return TopicReport(
            topic=topic,
            messages=messages,
            size_bytes=size_bytes,
            oldest_ms=oldest_ms,
            declared=topic in agreement.topics,
            retention_days=settings.retention_days,
            retention_gb=settings.retention_gb,
            erasable=settings.erasable,
            problem=retention.problem(topic)[:REASON_CHARACTERS],
            in_force=agreement.of_topic(topic),
            absent=tuple(agreement.absent_hosts(topic)),
            needs_clock=retention.needs_clock(topic),
        )

    undeclared = [topic for topic in stored if topic in sizes and topic not in agreement.topics]
    return tuple(map(report, [*agreement.topics, *undeclared][:REPORTED_TOPICS]))
