"""Finds out which name a collector has for the host that an SDK names differently, as it does in a container.

No message has both names, but an event and its line are written at the same moment. So an SDK's name is *placed* at the
collector's name whose errors are nearest in time to its own. The two are names of one host only if no other SDK's name
of that service is placed there, or could be. Otherwise a line whose event was lost could be from either container.

A container that has sent no error at all cannot be seen. It is most likely the successor of a known one, so a line has
the SDK's name only around the time in which that name was in use.
"""

import bisect
import statistics
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.error_tracking.failure_clues import FailureReport
from common.error_tracking.logged_copies import WINDOW_MS, Reads, id_bounds, span_of
from common.error_tracking.marks.error_states import SENDER_FIELDS, Sender
from common.error_tracking.marks.search_conditions import in_services, narrowed_search
from common.error_tracking.messages_of_one_failure import hosts_that_may_pair
from common.query.grouping.group_by_dimensions import TOPIC
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax.parser import parse, parse_table

SURROUNDINGS_MS = 3_600_000  # Other containers are looked for this long before and after the error's messages.
MOST_TIMED_MESSAGES = 20_000  # The times of at most this many errors are read, the newest first.
SAMPLED_EVENTS = 25  # About this many messages of each SDK's name are compared with the lines of each host.
MOST_COMPARISONS = 2_500  # With more combinations of an SDK's and a collector's name, none is placed.
PAUSES_IN_USE = 10  # A name counts as in use for this many average pauses before and after its events.
# A host is ruled out if its distance in time exceeds the nearest host's distance times this factor, plus this margin.
CLEAR_FACTOR = 4
CLEAR_MARGIN_MS = 10

_ERROR_LEVELS = encoded_search(parse("level>=error"))  # This leaves out access lines, which a proxy may have written.
_PLACE = f"{TOPIC}, @host, {', '.join(SENDER_FIELDS)}"
_NAMES = encoded_plan(parse_table(f"| stats count() by {_PLACE}", has_topics=True).plan)
_TIMES = encoded_plan(
    parse_table(
        f"| sort @time desc | limit {MOST_TIMED_MESSAGES} | math @time + 0 as ms | fields {_PLACE}, ms", has_topics=True
    ).plan
)


class _ErrorsByHost(NamedTuple):
    """For each name of a host, the sorted times of its errors. From the table `_NAMES`, they are counts instead."""

    sent: dict[str, list[int]]
    logged: dict[str, list[int]]


def join_host_names(reports: Sequence[FailureReport], request: Tabulate) -> Reads[None]:
    """Give the messages of one error both names of their host, where those are certain.

    Call this after `make_comparable`. `request` has the topics to read.
    """
    may_pair = hosts_that_may_pair(reports)
    if not may_pair:
        return
    scope = reports[0].lines.scope
    first_ms, last_ms = span_of(reports)
    after, before = id_bounds(first_ms - SURROUNDINGS_MS, last_ms + SURROUNDINGS_MS)
    search = narrowed_search(_ERROR_LEVELS, in_services([scope.service]))
    request = replace(request, after=after, before=before, search=search)

    names = _by_host((yield replace(request, plan=_NAMES)).rows(), scope.topic)
    sdk_names = {report.clues.host for report in reports if report.clues.host_named_by == "sdk"}
    sdk_names |= names.sent.keys() - names.logged.keys()
    if len(sdk_names) == len(may_pair) == 1:  # There is no choice, so the times are not needed.
        places = {sdk_name: [host] for sdk_name, host in may_pair}
    else:
        places = _possible_places(sdk_names, _by_host((yield replace(request, plan=_TIMES)).rows(), scope.topic))

    # A name without any place may be that of a container on any host.
    if not all(places.values()):
        return
    names_at = defaultdict[str, list[str]](list)
    for sdk_name, hosts in places.items():
        for host in hosts:
            names_at[host].append(sdk_name)
    by_host = defaultdict[str, list[FailureReport]](list)
    for report in reports:
        by_host[report.clues.host].append(report)
    for sdk_name, host in may_pair:
        if places[sdk_name] == [host] and names_at[host] == [sdk_name] and host not in names.sent:
            _join(by_host[sdk_name], by_host[host])


def _by_host(rows: Iterable[Sequence[Any]], topic: str) -> _ErrorsByHost:
    errors = _ErrorsByHost({}, {})
    for row_topic, host, *sender_cells, number in rows:
        if host and str(row_topic) == topic:
            side = errors.sent if Sender.of(*sender_cells) < Sender.LINE else errors.logged
            side.setdefault(str(host), []).append(int(number))
    for numbers in (*errors.sent.values(), *errors.logged.values()):
        numbers.sort()
    return errors


def _possible_places(sdk_names: Collection[str], times: _ErrorsByHost) -> dict[str, list[str]]:
    """Return for each SDK's name the collector's names that its host may have."""
    if len(sdk_names) * len(times.logged) > MOST_COMPARISONS:
        return {sdk_name: [] for sdk_name in sdk_names}
    distances = {name: _distances_ms(times.sent.get(name, []), times.logged) for name in sdk_names}
    places = {}
    for sdk_name, by_host in distances.items():
        limit_ms = CLEAR_FACTOR * min(by_host.values(), default=0) + CLEAR_MARGIN_MS
        places[sdk_name] = [host for host, distance_ms in by_host.items() if distance_ms <= limit_ms]

    # A busy host has a line near any moment. So a host that no other name explains remains possible, since its
    # collector may only lag behind, unless it has too few lines.
    explained = {host for hosts in places.values() for host in hosts} | times.sent.keys()
    for sdk_name, by_host in distances.items():
        fewest_lines = len(times.sent.get(sdk_name, ())) / 2
        places[sdk_name] += [
            host for host in by_host if host not in explained and len(times.logged[host]) >= fewest_lines
        ]
    return places


def _distances_ms(event_times: Sequence[int], line_times: Mapping[str, Sequence[int]]) -> dict[str, float]:
    """Return the usual time between an event and the nearest line of each host, if that is within WINDOW_MS."""
    if not event_times:
        return {}
    sample = event_times[:: 1 + len(event_times) // SAMPLED_EVENTS]
    distances = {}
    for host, times in line_times.items():
        nearest = []
        for time_ms in sample:
            index = bisect.bisect(times, time_ms)
            nearest.append(min(abs(time_ms - other) for other in times[max(index - 1, 0) : index + 1]))
        distances[host] = statistics.median(nearest)
    return {host: distance_ms for host, distance_ms in distances.items() if distance_ms <= WINDOW_MS}


def _join(sent: Sequence[FailureReport], logged: Sequence[FailureReport]) -> None:
    """Give the SDK's messages and the lines of one host each other's name."""
    sdk_name, host = sent[0].clues.host, logged[0].clues.host
    first_ms, last_ms = span_of(sent)
    # The fewer events arrive, the longer a container may run before its first and after its last.
    pauses = max(sum(report.lines.messages for report in sent) - 1, 1)
    reach_ms = WINDOW_MS + PAUSES_IN_USE * (last_ms - first_ms) // pauses
    for report in sent:
        report.clues = report.clues._replace(host=host, host_named_by="")
        report.add_partner_value("host", host)
    for report in logged:
        report.clues = report.clues._replace(host_named_by="")
        if first_ms - reach_ms <= report.first_ms and report.last_ms <= last_ms + reach_ms:
            report.add_partner_value("host", sdk_name)
