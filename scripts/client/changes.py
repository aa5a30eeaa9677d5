"""Defines the result types of `Client.changes`, which lists what was unusual in the log during a range of time."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Self

from .suggestions import NO_SUGGESTION, Suggestion

CHANGES_TIMEOUT_S = 300.0  # several tables


@dataclass(frozen=True, slots=True)
class Change:
    """Something that is not as usual.

    Attributes:
        began: an estimate, unless the lines are new or rare.
        finding: "new", "rose", "fell", "stopped", "slower" or "rare".
        host: None unless it concerns only one host.
        title, summary: which lines these are, and their numbers, for people.
        messages, usual: the number of its lines between `since` and `until`, and the usual number in such a span.
        important: something may be broken, so it would send a digest.
        query: selects its lines, at any time.
        example, example_id: the text and the id of one of its lines; "" within `also`.
        also, more_also: up to 10 findings that begin with it and say the same, and the number of further ones.
        preceded_by: the rare lines shortly before it.
        occurrences: the failures that its lines report, in which a Sentry event and its logged copies count once.
    """

    began: datetime
    finding: str
    service: str | None
    host: str | None
    title: str
    summary: str
    messages: int
    usual: float
    since: datetime
    until: datetime
    important: bool
    query: str
    example: str
    example_id: str
    also: Sequence["Change"]
    more_also: int
    preceded_by: Sequence["Change"] = ()
    occurrences: int = 0


@dataclass(frozen=True, slots=True)
class Changes:
    """The result of `Client.changes`.

    Attributes:
        changes: at most 15, by default the most serious first.
        left_out: the number of less important ones.
        since, until, messages: the range that was examined, and the number of its matching messages.
        earlier_days: the number of earlier days whose same hours were compared.
        approximate: a limit has left out some history or some kinds.
        notes: what limits the answer.
        hint, suggestion: as in `Results`.
        hidden: the number of findings of ignored kinds.
    """

    changes: Sequence[Change]
    left_out: int
    since: datetime
    until: datetime
    messages: int
    earlier_days: int
    approximate: bool
    notes: Sequence[str]
    hint: str
    suggestion: Suggestion = NO_SUGGESTION
    hidden: int = 0

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/changes`."""
        return cls(
            changes=[_change(listed) for listed in document["changes"]],
            since=datetime.fromisoformat(document["from"]),
            until=datetime.fromisoformat(document["to"]),
            hint=document.get("hint", ""),
            suggestion=Suggestion.of(document),
            hidden=document.get("hidden", 0),
            **{name: document[name] for name in ("left_out", "messages", "earlier_days", "approximate", "notes")},
        )


def _change(listed: Mapping[str, Any]) -> Change:
    """Convert one change in the server's JSON, including the changes that are nested in it."""
    example = listed.get("example") or {}

    # These members need no conversion, and have the same names in the JSON and in `Change`.
    unchanged = "finding", "service", "host", "title", "summary", "messages", "usual", "important", "query"
    return Change(
        occurrences=listed["occurrences"],
        began=datetime.fromisoformat(listed["began"]),
        since=datetime.fromisoformat(listed["from"]),
        until=datetime.fromisoformat(listed["to"]),
        example=example.get("msg", ""),
        example_id=example.get("id", ""),
        also=[_change(other) for other in listed.get("also", ())],
        more_also=listed.get("more_also", 0),
        preceded_by=tuple(map(_change, listed.get("preceded_by", ()))),
        **{name: listed[name] for name in unchanged},
    )
