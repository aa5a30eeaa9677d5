"""Lists the log files that exist on a host but are not collected, for `GET /v1/sources`.

A collector that runs with `--discover` regularly stores a report of such files as a message of the service
`threefold-discovery`. This module reads the latest report of each host.
"""

import shlex
from collections.abc import Callable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax import parser
from common.telemetry.metrics import Timing
from facade.query import search_params
from facade.query.client.table_queries import tabulate
from facade.query.handler_dependencies import QueryServices

MOST_HOSTS = 10_000
MOST_LOGS = 2_000

# A collector reports at least once a day. The list of one that has stopped expires.
_REPORTS = {"q": "@service=threefold-discovery", "from": "25h"}
_TABLE = f"| stats last(uncollected) as report by @host | sort @host | limit {MOST_HOSTS}"


class UncollectedLog(Struct, frozen=True):
    """A text log that was written in the last seven days, and that no source of its host's collector covers."""

    host: Annotated[str, Meta(description="The collector's `@host`")]
    file: Annotated[str, Meta(description="Its path on that host")]
    pattern: Annotated[str, Meta(description="Matches it, and the later files of its program")]
    command: Annotated[
        str, Meta(description="Adds the pattern on that host; empty if `setup` has not made its collector")
    ]


class _ReportedLog(Struct):
    file: str
    pattern: Annotated[str, Meta(pattern="^/")]  # Any writer can store a report, so this must not become an option.


class _DiscoveryReport(Struct):
    logs: list[_ReportedLog]
    more: int
    is_set_up: bool


def find_uncollected(
    services: QueryServices, query: search_params.Query, timing: Timing, must_end: Callable[[], bool]
) -> tuple[list[UncollectedLog], list[str]]:
    """Return the uncollected logs from each host's latest report, and notes about what had to be left out.

    Of the user's `query`, only the choice of topics applies.
    """
    topics = {name: value for name, value in query.sent.items() if name == "topic"}
    reports = search_params.parse({**topics, **_REPORTS}, has_topics=services.has_topics)
    request = Tabulate(after=reports.after, search=reports.search, plan=encoded_plan(parser.parse_table(_TABLE).plan))

    # The table has one row for each host, with the text of its latest report.
    logs: list[UncollectedLog] = []
    unlisted = 0
    unreadable = 0
    with tabulate(services.client, request, timing, must_end) as answer:
        for host, text in services.client.scheduler.paced(answer.rows()):
            try:
                report = msgspec.json.decode(str(text), type=_DiscoveryReport)
            except ValueError:
                unreadable += 1
                continue
            # List up to MOST_LOGS logs in all. `report.more` counts those that the collector itself has left out.
            listed = sorted(report.logs[: MOST_LOGS - len(logs)], key=lambda log: log.file)
            unlisted += report.more + len(report.logs) - len(listed)
            for log in listed:
                # The pattern goes into a shell command, so each unprintable character becomes the wildcard `?`.
                pattern = "".join(character if character.isprintable() else "?" for character in log.pattern)
                command = f"sudo threefold setup --yes --add {shlex.quote(pattern)}" if report.is_set_up else ""
                logs.append(UncollectedLog(str(host or ""), log.file, pattern, command))

    notes = []
    if unlisted:
        notes.append(f"Further logs that are not collected: {unlisted}. Add or exclude the listed ones to see them.")
    if unreadable:
        notes.append(f"Hosts whose list of logs that are not collected cannot be read: {unreadable}.")
    return logs, notes
