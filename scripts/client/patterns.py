"""The kinds of the messages that match a search."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Self

PATTERNS = 50  # by default
PATTERNS_TIMEOUT_S = 60.0  # a facade may scan for 45 s


@dataclass(frozen=True, slots=True)
class Pattern:
    """A kind of messages.

    Attributes:
        pattern: their text, with `<*>` for what varies.
        query: finds exactly these messages within the same time range.
        messages: their number.
        level: the highest one among them, or "".
        trend: their number in each step of time.
        first, last: the times of the oldest and the newest.
        example, example_id: the text, up to 4,000 characters, and the id of the newest; "" if it could not be read.
    """

    pattern: str
    query: str
    messages: int
    level: str
    trend: Sequence[int]
    first: datetime
    last: datetime
    example: str
    example_id: str


@dataclass(frozen=True, slots=True)
class Patterns:
    """The result of `Client.patterns`.

    Attributes:
        messages: the number of matches that were examined.
        patterns: the most frequent first.
        trend_start, trend_step: the start of the first step of each trend, and the length of a step.
        more_patterns: some were left out because of `top`.
        approximate: the answer is partial.
        note: what was left out, if it is partial.
        hint: why nothing matched, if the facade can tell.
        unmatched: the messages that did not fit an `extract` or `regexp` stage.
    """

    messages: int
    patterns: Sequence[Pattern]
    trend_start: datetime
    trend_step: timedelta
    more_patterns: bool
    approximate: bool
    note: str
    hint: str
    unmatched: int

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Convert a response of `GET /v1/patterns`."""
        patterns = [
            Pattern(
                pattern=listed["pattern"],
                query=listed["query"],
                messages=listed["messages"],
                level=listed["level"] or "",
                trend=listed["trend"],
                first=datetime.fromisoformat(listed["first"]),
                last=datetime.fromisoformat(listed["last"]),
                example=(example := listed["example"] or {}).get("text", example.get("msg", "")),
                example_id=example.get("id", ""),
            )
            for listed in document["patterns"]
        ]
        return cls(
            messages=document["messages"],
            patterns=patterns,
            trend_start=datetime.fromisoformat(document["trend"]["from"]),
            trend_step=timedelta(seconds=document["trend"]["step_s"]),
            more_patterns=document["more_patterns"],
            approximate=document["approximate"],
            note=document.get("note", ""),
            hint=document.get("hint", ""),
            unmatched=document.get("unmatched", 0),
        )
