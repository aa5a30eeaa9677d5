"""The routes of patterns, the list of errors, and the page of an error. The marks have their own, in `marks`."""

from typing import Literal

from common.security.tokens import Scope
from facade.api.route_types import TOPICS, Operation, PageSize, Route, TimeParameter
from facade.api.schema import Id
from facade.compression_and_charsets import JSON
from facade.error_tracking.error_list.handler import list_errors
from facade.error_tracking.error_list.ranking import ErrorOrder
from facade.error_tracking.error_list.schema import ErrorList
from facade.error_tracking.error_list.search import MarkChoice
from facade.error_tracking.error_page.handler import get_error
from facade.error_tracking.error_page.schema import ErrorPage
from facade.error_tracking.patterns_handler import PatternList, list_patterns
from facade.query.routes import SELECTION

ERROR_ROUTES = {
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
                "top": (PageSize, "Maximum patterns, by default 50; if there are more, the services take turns"),
                "sort": (
                    Literal["count", "new", "last", "occurrences", "users"],
                    (
                        "The highest `messages` (the default), `first_ever`, `last`, `occurrences` or `users` first. "
                        "The last two need `marks`. Except with `count`, a cut list keeps the worst and newest kinds"
                    ),
                ),
                "with": (Literal["services"], "Add the services of each pattern, which takes a second scan"),
                "marks": (MarkChoice, "With `by=kind`: the rows of `GET /v1/errors` with these `marks`, of all levels"),
                **SELECTION,
            },
        ),
    ),
    "/v1/errors": Route(
        get=Operation(
            list_errors,
            Scope.READ,
            "listErrors",
            "The kinds of errors, ranked, each with its counts, state, users, example and query",
            {200: {JSON: ErrorList}},
            (400, 414, 503),
            query={
                "sort": (
                    ErrorOrder,
                    (
                        "`priority` (the default) puts the kinds that are `back` first, and then the `new` ones. The "
                        "others put the highest `last`, `first_ever`, `occurrences` or `users` first"
                    ),
                ),
                "top": (PageSize, "Maximum kinds, by default 50. A cut list keeps the worst and the newest"),
                "marks": (
                    MarkChoice,
                    "`open` (the default) leaves out ignored and resolved lines, `hidden` lists only these, `off` all",
                ),
                "environment": (str, "Only this `@record(environment)`"),
                "all_levels": (
                    Literal["true", "false"],
                    "With `true`, also the matches that are below the level error and have no 5xx",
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
                "kind": (str, "A value of `@record(kind)`, perhaps empty or with `<*>`; by default that of `at`"),
                "service": (str, "Only this `@service`; if it is empty, only the lines that have none"),
                "except": (list[str], "Kinds that fit `kind`, but are left out: the `except` of a row"),
                "environment": (str, "Only this `@record(environment)`"),
                "at": (Id, "The id of the occurrence to show; by default the newest"),
                "with": (Literal["record"], "Add `record` to each message, as in /v1/messages"),
                **TOPICS,
            },
        ),
    ),
}
