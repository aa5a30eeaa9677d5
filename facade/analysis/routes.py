"""The routes of patterns, errors, comparisons, changes, releases and sources."""

from typing import Literal

from common.security.tokens import Scope
from facade.analysis.changes_handler import ChangeList, list_changes
from facade.analysis.compare.handler import Comparison, Reference, compare_messages
from facade.analysis.error_page.handler import get_error
from facade.analysis.error_page.schema import ErrorPage
from facade.analysis.log_sources.handler import SourceList, list_sources
from facade.analysis.patterns_handler import list_patterns
from facade.analysis.releases_handler import ReleaseList, list_releases
from facade.api.route_types import TOPICS, Operation, PageSize, Route, TimeParameter
from facade.api.schema import Id
from facade.compression_and_charsets import JSON
from facade.query.routes import SELECTION
from facade.query.schema import PatternList

ANALYSIS_ROUTES = {
    "/v1/patterns": Route(
        get=Operation(
            list_patterns,
            Scope.READ,
            "listPatterns",
            "The kinds of messages, each with its count, level, trend, example and query",
            {200: {JSON: PatternList}},
            (400, 414, 503),
            query={
                "new_since": (
                    TimeParameter,
                    "Only patterns that no match had before this time, not even before `from`",
                ),
                "by": (Literal["pattern", "kind"], "With `kind`, list the values of `@record(kind)`"),
                "top": (PageSize, "Maximum patterns, by default 50"),
                "sort": (Literal["count", "new"], "With `new`, the patterns with the latest `first_ever` come first"),
                "turns": (Literal["services"], "If `top` leaves rows out, the services take turns"),
                "with": (Literal["services"], "Add the services of each pattern, which takes a second scan"),
                "marks": (
                    Literal["open", "hidden"],
                    "With `by=kind`: `open` leaves out ignored and resolved kinds, and `hidden` lists only these",
                ),
                **SELECTION,
            },
        ),
    ),
    "/v1/error": Route(
        get=Operation(
            get_error,
            Scope.READ,
            "getError",
            "One error: its state, its extent, an occurrence with its stack trace, and the lines of the same request",
            {200: {JSON: ErrorPage}},
            (400, 404, 414, 503),
            query={
                "kind": (str, "A value of `@record(kind)`, perhaps with `<*>`; by default that of the message `at`"),
                "service": (str, "Only this `@service`; if it is empty, only the lines that have none"),
                "except": (list[str], "Kinds that fit `kind`, but are left out: the `except` of a row"),
                "environment": (str, "Only this `@record(environment)`"),
                "at": (Id, "The id of the occurrence to show; by default the newest"),
                "with": (Literal["record"], "Add `record` to each message, as in /v1/messages"),
                **TOPICS,
            },
        ),
    ),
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
                "ranked": (Literal["true", "false"], "The most useful answer that this release can give"),
                "ignored": (Literal["hide", "show"], "With `ranked`, ignored kinds are hidden by default"),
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
