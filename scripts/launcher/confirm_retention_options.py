"""Parses the arguments of `threefold cluster confirm-retention`, and formats its result.

A stricter retention limit applies only once all hosts agree. That command agrees on behalf of a host that is down.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

import msgspec

from common import hostport
from common.cluster.host_roster import host_of_node
from common.cluster.settings_comparison import LIMIT_KEYS, as_written
from common.config import TopicSettings
from common.errors import FatalError
from common.protocol.admin import ConfirmedLimit, ConfirmLimits, Report
from common.topics import MOST_RETENTION_DAYS, MOST_RETENTION_GB, shown_name, stored_name
from facade.status import topics

EXAMPLE = "such as retention_gb=50 for the topic default, or debug.retention_days=3 for the topic debug"
RANGES = {"retention_days": f"0 to {MOST_RETENTION_DAYS}", "retention_gb": f"0 to {MOST_RETENTION_GB}"}


def node_named(name: str, nodes: Sequence[str]) -> str:
    """Return the logging node that `name` means: its own host:port, or the address of the host on which it runs.

    Raises FatalError if no node matches, or several.
    """
    if name in nodes:
        return name
    matches = [node for node in nodes if name in (hostport.split(node)[0], host_of_node(node))]
    if len(matches) > 1:
        raise FatalError(f"{name} has several logging nodes: name one of {', '.join(matches)}")
    if not matches:
        raise FatalError(f"{name[:80]} is not a host of this cluster; its logging nodes are {', '.join(nodes)}")
    return matches[0]


def parse_limits(texts: Sequence[str], declared: Collection[str]) -> tuple[ConfirmedLimit, ...]:
    """The limits in arguments such as `debug.retention_days=3`; raises FatalError for none, or for an invalid one."""
    if not texts:
        raise FatalError(f"name the limits to confirm, {EXAMPLE}; `threefold status` prints those that are needed")
    limits: dict[tuple[str, str], ConfirmedLimit] = {}
    for text in texts:
        limit = _parse_limit(text, declared)
        if limits.setdefault((limit.topic, limit.key), limit) != limit:
            raise FatalError(f"{limit.key} of the topic {shown_name(limit.topic)} has two values: give it only one")
    return tuple(limits.values())


def _parse_limit(text: str, declared: Collection[str]) -> ConfirmedLimit:
    """Parse one argument such as `retention_gb=50` or `debug.retention_days=3`, where `debug` is a topic.

    Raises FatalError for an unknown key, a topic that is not in `declared`, or a value out of range.
    """
    name, _, number = text.partition("=")
    topic, _, given_key = name.rpartition(".")

    # Looking the key up in LIMIT_KEYS validates it, and gives it the literal type that ConfirmedLimit needs.
    key = next((key for key in LIMIT_KEYS if key == given_key), None)
    if key is None:
        raise FatalError(f"{text[:80]!r} is not a limit, {EXAMPLE}")
    if stored_name(topic) not in declared:
        names = ", ".join(map(shown_name, declared))
        raise FatalError(f"the topic {topic[:80]!r} is not in the configuration, which has {names}")

    # The conversion only checks that the value is in the range which the configuration allows.
    try:
        value = float(number)
        msgspec.convert({key: value}, TopicSettings)
    except ValueError as error:
        reason = f"{key} must be a number from {RANGES[key]}, not {number[:80]!r}"
        raise FatalError(f"{reason}: write it like {name}=30, or 0 for no limit") from error
    return ConfirmedLimit(stored_name(topic), key, value)


def outcome(request: ConfirmLimits, reports: Mapping[str, Report]) -> Iterator[str]:
    """Yield a line for each confirmed limit, with the value that applies now according to the nodes' reports."""
    in_force = {report.topic: report for report in topics.combined(reports)}
    for topic, key, value in request.limits:
        applied = getattr(in_force[topic], key)
        applied_text = as_written(applied) if applied else "off"
        line = f"{key} of the topic {shown_name(topic)} is now {applied_text}"
        if applied != value:
            line += ", because another host keeps more: see `threefold status`"
        yield line
