"""Defines what tells two failures of one error apart: their environment, caller, request, host and trace id.

An event and a line spell some of these differently. An event has the route `/cart/*` where a line has the path
`/cart/tea`, and an SDK in a container has another name for the host than the collector. `make_comparable` allows for
that, so that `contradict` is true only for the messages of different failures.
"""

import functools
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import unquote

from common.error_tracking.logged_copies import distance_ms
from common.error_tracking.marks.error_states import Occurrences, Sender
from common.error_tracking.marks.mark_storage import environment_key
from common.protocol.log_message import Message, fields_of
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import http_requests, sentry_fields
from common.query.error_tracking.root_cause_exception import root_cause
from common.query.grouping.group_by_dimensions import CALLER, ROUTE, TRACE
from common.query.records import derived_record_values
from common.query.records.service_and_host import source_of
from common.query.stages.extract import Extract
from common.query.values.value_shapes import shape_of

FOREIGN_TRACES = 5  # If two senders each have this many trace ids and share none, they use different tracers.
SAME_MOMENT_MS = 1_000  # A program logs and sends a crash within this time. Many logs have only whole seconds.

# Flask and Django log a crash below a heading that names the path of its request.
_HEADING_FIELD = "threefold.heading"
BEFORE_PATH = r"^[^\n]*(?:Exception on|Internal Server Error:) "
HEADING = Extract(Builtin.TEXT, rf"{BEFORE_PATH}(?P<path>/\S*)", (_HEADING_FIELD,))
# What a table must group by, after the stage HEADING, for the arguments of `FailureReport.of`.
# Each list is longer than the one before, and may give many more rows.
PLACES = CALLER, "@host", ROUTE
PLACES_AND_PATHS = *PLACES, f"@shape({_HEADING_FIELD})", f"@shape({sentry_fields.REQUEST_URL})"
ALL_SOURCES = *PLACES_AND_PATHS, TRACE


class Clues(NamedTuple):
    """What some messages tell about their failures. An empty value is unknown, and contradicts nothing.

    Attributes:
        paths: the routes and URL paths by which the request may be known. One in common is enough.
        host_named_by: "sdk" or "collector" if only that side uses this name of a host.
    """

    environment: str = ""
    caller: str = ""
    remote_host: str = ""
    paths: frozenset[str] = frozenset()
    host: str = ""
    host_named_by: str = ""
    has_trace: bool = False


@dataclass(eq=False, slots=True)
class FailureReport:
    """A row of one error's messages that have the same clues, and the same trace id if they have one.

    Attributes:
        clues: these get adjusted for comparisons.
        own_host: the name of the host as the messages have it.
        heading: the shape of the path in a line's heading, such as `/cart/*` for `Exception on /cart/7`.
    """

    lines: Occurrences
    clues: Clues
    trace: str = ""
    own_host: str = ""
    heading: str = ""

    @classmethod
    def of(  # noqa: PLR0917 (they are the columns of a table)
        cls,
        lines: Occurrences,
        caller: str | None = None,
        host: str | None = None,
        route: str | None = None,
        heading: str | None = None,
        url: str | None = None,
        trace: str | None = None,
    ) -> "FailureReport":
        """Build the report of some lines from their values of ALL_SOURCES."""
        clues = Clues(
            environment=environment_key(lines.environment),
            caller=caller or "",
            remote_host=dict(lines.limit_values).get("remote_host", ""),
            paths=_paths_of(route, heading, url),
            host=host or "",
            has_trace=bool(trace),
        )
        return cls(lines, clues, trace or "", host or "", heading or "")

    @classmethod
    def of_message(cls, lines: Occurrences, message: Message) -> "FailureReport":
        """Like `of`, for a row that counts only this message."""
        fields = fields_of(message.fields)
        cause = root_cause(message.msg, fields)
        return cls.of(
            lines,
            caller=cause.caller if cause else None,
            host=next(iter(source_of(Builtin.HOST, message.msg, fields).values()), None),
            route=derived_record_values.value_of(ROUTE, fields),
            heading=shape_of(HEADING.fields(message.msg).get(_HEADING_FIELD, "")),
            url=shape_of(str(fields.get(sentry_fields.REQUEST_URL, ""))),
            trace=derived_record_values.value_of(TRACE, fields),
        )

    def with_lines(self, lines: Occurrences) -> "FailureReport":
        return FailureReport(lines, self.clues, self.trace, self.own_host, self.heading)

    def add_partner_value(self, name: str, value: str) -> None:
        self.lines = self.lines._replace(partner_values=(*self.lines.partner_values, (name, value)))

    @property
    def first_ms(self) -> int:
        return self.lines.first_ms

    @property
    def last_ms(self) -> int:
        return self.lines.last_ms


def make_comparable(reports: Sequence[FailureReport]) -> None:
    """Adjust the clues of one error's messages for `contradict`."""
    sent = [report for report in reports if report.lines.is_sent]
    logged = [report for report in reports if not report.lines.is_sent]

    # A host that only SDKs name may be any host that only lines name.
    shared_hosts = {report.clues.host for report in sent} & {report.clues.host for report in logged}
    for report in reports:
        if report.lines.sender is Sender.ACCESS_LINE:  # A proxy may have written it, with its own host and ids.
            report.clues = report.clues._replace(host="", has_trace=False)
            report.trace = ""
        elif report.clues.host and report.clues.host not in shared_hosts:
            report.clues = report.clues._replace(host_named_by="sdk" if report.lines.is_sent else "collector")

    # A path that no event has may be one that an event spells differently.
    sent_paths = {path for report in sent for path in report.clues.paths}
    spellings_of = functools.cache(_PathsByEnding(sent_paths).fitting)
    for report in logged:
        paths = report.clues.paths
        if paths and sent_paths.isdisjoint(paths):
            report.clues = report.clues._replace(paths=paths.union(*map(spellings_of, paths)))


def contradict(first: Clues, second: Clues) -> bool:
    """True if messages with these clues cannot report the same failure. The caller compares the trace ids."""
    may_be_one_host = differ(first.host_named_by, second.host_named_by)
    return (
        differ(first.environment, second.environment)
        or differ(first.caller, second.caller)
        or differ(first.remote_host, second.remote_host)
        or (differ(first.host, second.host) and not may_be_one_host)
        or bool(first.paths and second.paths and first.paths.isdisjoint(second.paths))
    )


def differ(first: str, second: str) -> bool:
    """True if both values are known, and are not the same."""
    return bool(first and second) and first != second


def are_from_different_tracers(reports: Iterable[FailureReport], other_reports: Iterable[FailureReport]) -> bool:
    """True if two senders share no trace id, although they must have reported some of the same failures.

    A program may log OpenTelemetry's ids while its SDK makes its own. Each failure would then count twice. That is
    assumed if both senders have many ids. If one has few, as after sampling, the other must have several, and a message
    at the moment of each of those few.
    """
    sides = [{report.trace: report.lines for report in side if report.trace} for side in (reports, other_reports)]
    fewer, more = sorted(sides, key=len)
    if not fewer or len(more) == 1 or not fewer.keys().isdisjoint(more):
        return False
    return len(fewer) >= FOREIGN_TRACES or all(
        any(distance_ms(lines, other) <= SAME_MOMENT_MS for other in more.values()) for lines in fewer.values()
    )


def add_routes_of_paths(reports: Collection[FailureReport]) -> None:
    """Give each line that names a path the route of the events with that path, even if its own event was lost.

    Call this before `make_comparable`, which adds paths that are only possible.
    """
    routes_by_path = defaultdict[str, set[str]](set)
    for report in reports:
        if report.lines.sender is Sender.EVENT:  # An SDK's log has a path at most, like any other line.
            for path in report.clues.paths:
                routes_by_path[path].add(dict(report.lines.limit_values).get("route", ""))
    for report in reports:
        if report.clues.paths and report.lines.sender is not Sender.EVENT:
            routes = set[str]().union(*(routes_by_path.get(path, ()) for path in report.clues.paths))
            # A route that is only a name, such as that of a controller, may depend on the method too.
            if len(routes) == 1 and (route := routes.pop()).startswith("/"):
                report.add_partner_value("route", route)


@functools.lru_cache(maxsize=1_024)
def _paths_of(route: str | None, heading: str | None, url: str | None) -> frozenset[str]:
    """Return the paths by which a message knows its request. A route that is only a name is none of them."""
    url_path = unquote(http_requests.PATH.part_of(url) or "").partition(" ")[0] if url else ""
    return frozenset(path for path in (route, heading, url_path) if path and path.startswith("/"))


class _PathsByEnding:
    """A tree of events' paths that branches by their segments, from the last to the first."""

    def __init__(self, paths: Iterable[str] = ()) -> None:
        self._paths: list[str] = []  # all that end with the segments which lead to this branch
        self._branches = defaultdict[str, _PathsByEnding](_PathsByEnding)
        for path in paths:
            branch = self
            for segment in reversed(path.split("/")[1:]):
                branch = branch._branches[segment]
                branch._paths.append(path)

    def fitting(self, path: str) -> list[str]:
        """Return the paths whose end a line's path fits. It may lack the prefix under which its site is mounted."""
        branches = [self]
        for segment in reversed(path.split("/")[1:]):
            branches = [
                branch._branches[name] for branch in branches for name in {segment, "*"} if name in branch._branches
            ]
        return [fitting for branch in branches for fitting in branch._paths]
