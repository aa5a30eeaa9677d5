"""Defines the result types of `Client.compare`, which finds what sets the matches of a search apart.

For example, it may find that most errors come from one host.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Self

from .suggestions import NO_SUGGESTION, Suggestion

FINDINGS = 10  # by default
COMPARISON_TIMEOUT_S = 120.0  # a comparison takes several scans


@dataclass(frozen=True, slots=True)
class Finding:
    """A value or a pattern that is over-represented among the matches.

    Attributes:
        field, value: what stands out; the field of a pattern is "@pattern", and that of a kind "@record(kind)".
        within: another field with its value, if the finding is limited to it.
        query: the terms that select its messages.
        kind: "risen", "new", "higher", "grown" or "symptom".
        matches: the number of its matches in the range.
        share, share_others, share_before: its share of the matches, of the other messages, and of the earlier matches.
        rate, rate_before: the share of its messages that match, in the range and before. A share of nothing is None.
        aliases: the terms of other findings that cover nearly the same messages.
        title, alias_titles: with `by="kind"`, the finding and its aliases in words; else empty.
    """

    field: str
    value: str
    within: Mapping[str, str]
    query: str
    kind: str
    matches: int
    share: float
    share_others: float | None
    share_before: float | None
    rate: float
    rate_before: float | None
    aliases: Sequence[str] = ()
    title: str = ""
    alias_titles: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Period:
    """A time range that was examined, with its numbers of matches and of other messages."""

    since: datetime
    until: datetime
    matches: int
    others: int


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of `Client.compare`.

    Attributes:
        findings: the likeliest cause first; empty if chance explains all differences.
        against: what the matches were compared with: "others", "before" or "both".
        range, before: the two periods; None for one that was not examined or has no messages.
        more_findings: weaker findings or candidates were left out.
        approximate: a limit has left something out.
        notes: what was left out or assumed.
        hint, suggestion: as in `Results`.
    """

    findings: Sequence[Finding]
    against: str
    range: Period | None
    before: Period | None
    more_findings: bool
    approximate: bool
    notes: Sequence[str]
    hint: str
    suggestion: Suggestion = NO_SUGGESTION

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/compare`."""
        return cls(
            findings=[_finding(listed) for listed in document["findings"]],
            against=document["against"],
            range=_period(document["range"]),
            before=_period(document["before"]),
            more_findings=document["more_findings"],
            approximate=document["approximate"],
            notes=document["notes"],
            hint=document.get("hint", ""),
            suggestion=Suggestion.of(document),
        )


def _finding(listed: Mapping[str, Any]) -> Finding:
    """Convert a finding in the server's JSON. The titles get defaults unless `by=kind` has added them."""
    return Finding(**{field.name: listed[field.name] for field in fields(Finding) if field.name in listed})


def _period(listed: Mapping[str, Any] | None) -> Period | None:
    if listed is None:
        return None
    since, until = datetime.fromisoformat(listed["from"]), datetime.fromisoformat(listed["to"])
    return Period(since, until, listed["matches"], listed["others"])
