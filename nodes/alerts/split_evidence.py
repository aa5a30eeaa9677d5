"""Searches the log for evidence that a firing was caused only by a split, and so is false.

A host that is cut off takes the other hosts for dead, and their senders for silent. When the logs have merged, two
things can *refute* such a firing:

- An absence is refuted by matches that leave no gap as long as the rule's time.
- "The host A is down" is refuted if A was serving on a larger side then. While a host misses others, it logs a
  *sighting* with the hosts of its own side. Of two equal sides, as in a cluster of two, the one wins that was still
  delivering notifications.

Whatever is not refuted counts as true.
"""

import bisect
import json
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from common import ids
from common.alerts.rules import Group, Rule, RuleKind
from common.client.log_client import LogClient
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page, Read
from common.protocol.status_diagnosis import DOWN_HOST_FIELD, HOST_DOWN, SIDE_FIELD
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_record import StoredDelivery

TIME_TOLERANCE_MS = 60_000  # Each host logs a sighting every 30 s, and their clocks may differ a little.
STEPS = 4  # The rule's time is searched in this many steps, because a table names only the last match of each.
MOST_SIGHTINGS = 100_000  # about a week of a split
_SIGHTINGS_QUERY = f'"{HOST_DOWN}" OR {SIDE_FIELD}=*'


class HostSighting(NamedTuple):
    """A host's line about others that it misses.

    Attributes:
        side: the hosts that it reaches, including itself. It is empty if the line does not name them.
        down_host: the host that the line reports as down, or "".
    """

    time_ms: int
    side: frozenset[str]
    down_host: str


def blames_a_host(delivery: StoredDelivery, rule: Rule) -> bool:
    """True if a delivery is about a host being down.

    Its rule must be like the rule `hosts` that setup creates: a threshold on the logged warnings that a host is down,
    with one group for each such host.
    """
    is_about_hosts = HOST_DOWN in rule.query and rule.by == delivery.by == (DOWN_HOST_FIELD,)
    return is_about_hosts and rule.kind is RuleKind.ABOVE and bool(delivery.notification.group)


class SplitEvidence:
    """One look at the log, whose queries are shared by several firings. Its methods raise like those of `Tables`."""

    def __init__(self, client: LogClient, ledger: Ledger) -> None:
        self._client = client
        self._ledger = ledger
        self._tables = Tables(client, rest_s=lambda _worked_s: 0.0)
        self._cached_counts: dict[tuple[str, Span], dict[Group, Row]] = {}  # by the name of the rule

    async def refutes(self, firing: StoredDelivery, rule: Rule, until_ms: int) -> bool:
        """Check whether the log proves that an alert was false, and only caused by a network split.

        `firing` says either that a host is down, or that a group has been silent for too long. Its group went on firing
        until `until_ms`, so the alert must be false both for the time that it reports and at that time.
        """
        notification = firing.notification
        until_ms = max(until_ms, notification.to_ms)
        if blames_a_host(firing, rule):
            host = str(notification.group[0])
            return await self._was_serving(rule, host, (notification.from_ms, until_ms))

        # Otherwise it reports a silence. That began at the group's last match, which is among the message ids in
        # `sources`. That match is dated before `from_ms` if its sender's clock is behind.
        last_match_ms = max(map(ids.time_ms, notification.sources), default=notification.from_ms)
        silence_start_ms = min(last_match_ms, notification.from_ms)
        reported_span = (silence_start_ms, notification.to_ms)

        # Also check the time just before `until_ms`. A real silence between these two spans needs no check here,
        # because the side of the split that received the group's messages reports it.
        latest_span = (max(until_ms - 2 * _allowed_silence_ms(rule), silence_start_ms), until_ms)
        for span in (reported_span, latest_span):
            if await self._may_have_been_silent(rule, notification.group, span):
                return False
        return True

    async def _may_have_been_silent(self, rule: Rule, group: Group, span: Span) -> bool:
        """Check whether a group may have been silent for too long in `span`. False means that the log rules that out.

        The span is queried in steps that are shorter than the silence which the rule allows. A query tells only the
        time of the group's last match in its step. The gaps are measured between those times, and so may be
        overestimated.
        """
        allowed_ms = _allowed_silence_ms(rule)
        step_ms = max(allowed_ms // STEPS, 1)
        span_start_ms, end_ms = span
        first_step_start_ms = span_start_ms - span_start_ms % step_ms  # Aligned steps let firings share their queries.
        last_match_ms = span_start_ms  # Until a match is found, the silence counts from here.
        has_match = False
        for start_ms in range(first_step_start_ms, end_ms, step_ms):
            if start_ms - last_match_ms > allowed_ms:
                return True
            rows = await self._counts_in(rule, (start_ms, start_ms + step_ms))
            row = rows.get(group)
            if not row or row.last_ms <= last_match_ms:
                continue
            gap_ms = row.last_ms - last_match_ms
            if gap_ms > allowed_ms:
                return True
            last_match_ms = row.last_ms
            has_match = True
        # The last gap runs to the end of the span. A span without any match refutes nothing, however short it is.
        return not has_match or end_ms - last_match_ms >= allowed_ms

    async def _counts_in(self, rule: Rule, span: Span) -> dict[Group, Row]:
        """Return the row of each group that has matches of a rule in `span`. The result is cached."""
        if (rule.name, span) not in self._cached_counts:
            self._cached_counts[rule.name, span] = await self._tables.counts(rule, span)
        return self._cached_counts[rule.name, span]

    async def _was_serving(self, rule: Rule, host: str, span: Span) -> bool:
        """Check whether a host that was reported as down in `span` was in fact serving on another side of a split.

        An *accusation* is a logged line which says that the host is down. A *witness* is a line whose writer could
        reach the host. There must be an accusation, and witnesses must contradict each one.
        """
        from_ms, to_ms = span
        sightings = await self._read_sightings(rule, (from_ms - TIME_TOLERANCE_MS, to_ms + TIME_TOLERANCE_MS))
        accusations = [line for line in sightings if line.down_host == host and from_ms <= line.time_ms < to_ms]
        witnesses = [line for line in sightings if host in line.side]
        return bool(accusations) and all(self._is_contradicted(line, witnesses, rule) for line in accusations)

    def _is_contradicted(self, accusation: HostSighting, witnesses: Sequence[HostSighting], rule: Rule) -> bool:
        """Check whether a line which says that a host is down came from the losing side of a split.

        `witnesses` are the lines, oldest first, whose writers could reach the accused host. For example, C is alone and
        logs that A is down, while B logs that it reaches A and B. B's side is larger, so C's line is contradicted.
        """
        if not accusation.side:  # It may have come from the larger side.
            return False

        # Use the witnesses from about the same time, on a side that shares no host with the accuser's.
        first = bisect.bisect_left(witnesses, accusation.time_ms - TIME_TOLERANCE_MS, key=attrgetter("time_ms"))
        end = bisect.bisect_right(witnesses, accusation.time_ms + TIME_TOLERANCE_MS, key=attrgetter("time_ms"))
        other_sides = [line.side for line in witnesses[first:end] if line.side.isdisjoint(accusation.side)]
        other_side_size = max(map(len, other_sides), default=0)
        if other_side_size != len(accusation.side):
            return other_side_size > len(accusation.side)

        # Of two equal sides, the other one wins if it has delivered an alert that a host of the accuser's side is down.
        return any(self._was_reported_down(rule, host, accusation.time_ms) for host in accusation.side)

    def _was_reported_down(self, rule: Rule, host: str, time_ms: int) -> bool:
        """Check whether an alert that `host` is down reached a destination during the network split at `time_ms`."""
        deliveries = [
            delivery for delivery in self._ledger.of_rule(rule.name) if delivery.notification.group == (host,)
        ]
        # Only a firing that was delivered by a side without a majority counts (`arrived_in_split`).
        firings = [delivery for delivery in deliveries if delivery.is_firing and delivery.arrived_in_split]
        resolutions = [delivery for delivery in deliveries if not delivery.is_firing]

        # A firing belongs to the same split as `time_ms`, unless the alert was resolved between the two.
        for firing in firings:
            earlier_ms, later_ms = sorted((firing.notification.made_ms, time_ms))
            was_resolved_between = any(earlier_ms < end.notification.made_ms < later_ms for end in resolutions)
            if not was_resolved_between:
                return True
        return False

    async def _read_sightings(self, rule: Rule, span: Span) -> list[HostSighting]:
        """Read the lines in which hosts logged during `span` that they could not reach others, the oldest first.

        Return [] if there are about MOST_SIGHTINGS or more, because a part of them could give the wrong verdict. An
        empty list refutes nothing, so the firing then counts as true.
        """
        search = encoded_search(parse(_SIGHTINGS_QUERY))
        from_ms, to_ms = span
        after, before = ids.first_id(max(from_ms, 0)), ids.first_id(to_ms)
        sightings: list[HostSighting] = []
        while len(sightings) < MOST_SIGHTINGS:
            request = Read(after=after, before=before, limit=PAGE_MESSAGES, search=search, topics=rule.topics)
            page = await self._client.ask(request, Page)
            sightings += map(_parse_sighting, page.entries)
            if not page.next:
                return sightings
            after = page.next
        return []


def _parse_sighting(message: Message) -> HostSighting:
    """Parse a line in which a host logged that it cannot reach others.

    SIDE_FIELD lists the hosts that it does reach, separated by commas. DOWN_HOST_FIELD names one that it takes for
    dead. Either may be missing.
    """
    fields = json.loads(message.fields or "{}")
    side = frozenset(str(fields.get(SIDE_FIELD, "")).split(",")) - {""}
    return HostSighting(ids.time_ms(message.id), side, str(fields.get(DOWN_HOST_FIELD, "")))


def _allowed_silence_ms(rule: Rule) -> int:
    """Return the longest silence for which a rule for an absence does not fire."""
    return rule.absent_ms + rule.delay_ms
