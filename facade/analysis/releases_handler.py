"""Handles `GET /v1/releases`, which lists the new releases of services. The web UI marks them on its charts.

`common.analysis.changes.release_detection` finds them, also for the report of changes.
"""

import time
from typing import Annotated

import falcon
import msgspec
from msgspec import Meta, Struct

from common import ids
from common.analysis.changes.baseline_periods import DAY_MS
from common.analysis.changes.log_queries import LogReader
from common.analysis.changes.release_detection import find_releases
from facade.analysis.changes_handler import range_of, run_requests
from facade.api import query_string
from facade.query import search_params
from facade.query.advisor import suggestions
from facade.query.handler_dependencies import QueryServices

PARAMETERS = ("from", "to", *search_params.SEARCH)


class ListedRelease(Struct, frozen=True):
    """A release that has replaced another one, in one service and environment."""

    time: Annotated[str, Meta(description="The time of its first line")]
    service: Annotated[str | None, Meta(description="The `@service` of its lines")]
    environment: Annotated[str | None, Meta(description="Their `@record(environment)`")]
    release: Annotated[str, Meta(description="Their `@record(release)`")]
    previous: Annotated[str, Meta(description="The release that ran before it")]
    query: Annotated[str, Meta(description="Selects its lines, at any time")]


class ReleaseList(Struct, frozen=True):
    """The new releases in a range of time."""

    releases: Annotated[list[ListedRelease], Meta(description="At most 100, the oldest first")]
    others: Annotated[int, Meta(description="Number of further ones, whose services have no match")]
    notes: Annotated[list[str], Meta(description="What may be missing, in sentences for people")]


@suggestions.corrects_errors
def list_releases(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Validate the parameters of `GET /v1/releases`, find the releases, and respond with them as JSON."""
    query_string.refuse_unknown(request.params, PARAMETERS)
    now_ns = time.time_ns()
    # Without `from`, the range lasts one day.
    since_ms, until_ms = range_of(search_params.options(request.params), now_ns, DAY_MS)
    query = search_params.parse(request.params, now_ns, has_topics=services.has_topics, formats=services.formats)
    # `is_late` lets the report of changes skip earlier days when time runs short. Here it never skips any.
    reader = LogReader(query.search, services.client.scheduler.paced, is_late=lambda: False)
    analysis = find_releases(reader, since_ms, until_ms)
    releases, notes, excluded_by_search = run_requests(
        services.client, analysis, request.context.timing, request.context.must_end
    )
    # A deployment is the pair of service and environment.
    listed = [
        ListedRelease(
            ids.text_of_ms(release.began_ms), *release.deployment, release.name, release.previous, release.query
        )
        for release in releases
    ]
    response.data = msgspec.json.encode(ReleaseList(listed, excluded_by_search, notes))
