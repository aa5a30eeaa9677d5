"""Defines the result types of `Client.errors`, which lists what is broken and since when."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from datetime import datetime, timedelta
from typing import Any, Self

from .suggestions import Suggestion

SORTS = ("priority", "last", "first", "count", "users")


@dataclass(frozen=True, slots=True)
class ErrorKind:
    """A kind of errors, which is usually one bug.

    Attributes:
        kind, excepted: its `@record(kind)`, and the kinds that fit it but belong to other rows. Pass both on to
            `Client.error`, or when you mark it.
        title: for people.
        query: finds exactly its messages within the same time range.
        new, back: it did not occur before `Errors.new_since`; it has returned after a resolution, or by a surge.
        occurrences: the number of failures, in which a Sentry event and its logged copies count once.
        ignored, resolved: the numbers of further occurrences, which marks hide.
        messages, trend: the number of its messages, in all and in each step of time.
        users: the number of distinct users; None if no message names one.
        first_ever, last: the times of its first message, also before the range, and of its newest.
        services, environments: the most frequent first.
        releases: the latest first.
        example, sources, marks, error_notes: as in `GET /v1/errors`.
    """

    kind: str
    excepted: Sequence[str]
    title: str
    query: str
    new: bool
    back: bool
    occurrences: int
    ignored: int
    resolved: int
    messages: int
    trend: Sequence[int]
    users: int | None
    first_ever: datetime
    last: datetime
    services: Sequence[str]
    environments: Sequence[str]
    releases: Sequence[str]
    example: Mapping[str, Any] | None
    sources: Sequence[Mapping[str, Any]]
    marks: Sequence[Mapping[str, Any]]
    error_notes: Sequence[Mapping[str, Any]]

    @classmethod
    def of(cls, row: Mapping[str, Any]) -> Self:
        """Convert a row of `GET /v1/errors`."""
        times = {name: datetime.fromisoformat(row[name]) for name in ("first_ever", "last")}
        members = {"error_notes": [], **row, **times, "excepted": row["except"]}
        return cls(*(members[field.name] for field in fields(cls)))


@dataclass(frozen=True, slots=True)
class Errors:
    """The result of `Client.errors`.

    Attributes:
        errors: in the order of `sort`.
        left_out, hidden: the numbers of kinds that did not fit into `top`, and of those that are ignored or resolved.
        occurrences, messages: the totals, with the kinds that did not fit.
        new_since: the time from which a kind is new.
        trend_start, trend_step, approximate, note, hint, suggestion, unmatched: as in `Patterns`.
    """

    errors: Sequence[ErrorKind]
    left_out: int
    hidden: int
    occurrences: int
    messages: int
    new_since: datetime
    trend_start: datetime
    trend_step: timedelta
    approximate: bool
    note: str
    hint: str
    suggestion: Suggestion
    unmatched: int

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/errors`."""
        return cls(
            errors=[ErrorKind.of(row) for row in document["errors"]],
            left_out=document["left_out"],
            hidden=document["hidden"],
            occurrences=document["occurrences"],
            messages=document["messages"],
            new_since=datetime.fromisoformat(document["new_since"]),
            trend_start=datetime.fromisoformat(document["trend"]["from"]),
            trend_step=timedelta(seconds=document["trend"]["step_s"]),
            approximate=document["approximate"],
            note=document.get("note", ""),
            hint=document.get("hint", ""),
            suggestion=Suggestion.of(document),
            unmatched=document.get("unmatched", 0),
        )
