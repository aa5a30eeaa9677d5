"""The routes of comparisons, changes, releases and sources."""

from typing import Literal

from common.security.tokens import Scope
from facade.analysis.changes_handler import ChangeList, list_changes
from facade.analysis.compare.handler import Comparison, Reference, compare_messages
from facade.analysis.log_sources.handler import SourceList, list_sources
from facade.analysis.releases_handler import ReleaseList, list_releases
from facade.api.route_types import Operation, PageSize, Route
from facade.compression_and_charsets import JSON
from facade.query.routes import SELECTION

ANALYSIS_ROUTES = {
    "/v1/compare": Route(
        get=Operation(
            compare_messages,
            Scope.READ,
            "compareMessages",
            "The values and patterns that stand out in the matches, against the other messages and the time before",
            {200: {JSON: Comparison}},
            (400, 414, 503),
            query={
                "by": (Literal["pattern", "kind"], "With `kind`, compare by `@record(kind)`, and add titles"),
                "bookkeeping": (bool, "With `false`, fields such as `_PID` are compared only if `q` names them"),
                "against": (Reference, "With `others`, the time before `from` is ignored; by default `both`"),
                "top": (PageSize, "Maximum findings, by default 10"),
                **SELECTION,
            },
        ),
    ),
    "/v1/changes": Route(
        get=Operation(
            list_changes,
            Scope.READ,
            "listChanges",
            "What has changed in a range of time, by default the last hour",
            {200: {JSON: ChangeList}},
            (400, 414, 503),
            query={
                "tz": (str, "The zone for the same hours of earlier days, such as Europe/Berlin"),
                "ranked": (Literal["true", "false"], "With `false`, the earliest row comes first"),
                "ignored": (Literal["hide", "show"], "Ignored kinds are hidden by default"),
                **SELECTION,
            },
        ),
    ),
    "/v1/releases": Route(
        get=Operation(
            list_releases,
            Scope.READ,
            "listReleases",
            "The new releases of the services that have matches in a range of time, by default the last day",
            {200: {JSON: ReleaseList}},
            (400, 414, 503),
            query=SELECTION,
        ),
    ),
    "/v1/sources": Route(
        get=Operation(
            list_sources,
            Scope.READ,
            "listSources",
            "The services with their files or containers, how their lines are read, and what would read them better",
            {200: {JSON: SourceList}},
            (400, 414, 503),
            query={"top": (PageSize, "Maximum sources, by default 100"), **SELECTION},
        ),
    ),
}
