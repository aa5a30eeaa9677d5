"""The rows of a list of patterns before they are presented, their order, and which of them a cut list keeps."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import nlargest
from typing import Any, NamedTuple, TypeVar

from common import ids
from common.fair_shares import within_limit
from common.query.protocol.partial_count_encoding import FormCount
from common.query.protocol.summary_requests import Classify
from facade.query import search_params

SHARE_OF_LEADERS = 10  # In a list that is cut, the first rows of each order get one in this many places.


class PatternQuestion(NamedTuple):
    """What a client asks.

    Attributes:
        messages: those that are counted.
        history_end: the exclusive bound of the ids among which a pattern must not occur; "" to list all patterns.
        top: limit on the patterns. If there are more, each service gets a row in turn.
        order: "count" for the most messages first, or the name of another measure, such as those in MEASURES.
    """

    messages: search_params.Query
    history_end: str
    top: int
    order: str = "count"
    with_services: bool = False
    by_kind: bool = False

    @property
    def request(self) -> Classify:
        """The scan that counts the messages. With `new_since`, it starts no earlier than where the history ends."""
        query = self.messages
        after = max(query.after, ids.previous(self.history_end)) if self.history_end else query.after
        return Classify(after=after, before=query.before, search=query.search, kinds=self.by_kind)


@dataclass(slots=True)
class PatternTally:
    """The messages of a form or a template.

    Attributes:
        level: the index in LEVELS of their highest level; -1 if none has a level.
        first_ms, last_id: the time of the oldest one, and the id of the newest one.
        trend: their number in each step of time, by the start of the step.
    """

    messages: int = 0
    level: int = -1
    first_ms: int = ids.HIGHEST_MS
    last_id: str = ""
    trend: Counter[int] = field(default_factory=Counter)

    def add(self, other: "FormCount | PatternTally") -> None:
        """Add other messages, except for their trend."""
        self.messages += other.messages
        self.level = max(self.level, other.level)
        self.first_ms = min(self.first_ms, other.first_ms)
        self.last_id = max(self.last_id, other.last_id)


@dataclass(slots=True, eq=False)
class TemplateRow:
    """A template, such as "user <*> left", with the forms that it merges.

    Attributes:
        total: their messages in the range; do not use its trend.
        first_ever_ms: the time of the first message, also before the range if that was searched.
        services: those that have logged it, the most frequent first. None stands for no service.
    """

    template: str
    forms: list[str]
    total: PatternTally
    first_ever_ms: int
    example_id: str
    services: Sequence[str | None] = ()


_Row = TypeVar("_Row", bound=TemplateRow)

MEASURES: dict[str, Callable[[TemplateRow], Any]] = {
    "new": lambda row: (row.first_ever_ms, row.template),
    "last": lambda row: row.total.last_id,
}


def in_order(
    rows: Iterable[_Row],
    question: PatternQuestion,
    measures: Mapping[str, Callable[[_Row], Any]],
    urgent: Sequence[_Row] = (),
) -> list[_Row]:
    """Return the `top` rows of a question in its order, which is "count" or a key of `measures`.

    The `urgent` rows are among them.
    """

    def importance(row: _Row) -> tuple[int, int, str]:
        """Among new patterns, a rare error is more important than frequent chatter."""
        return row.total.level if question.history_end else 0, row.total.messages, row.template

    ordered = sorted(rows, key=importance, reverse=True)
    if question.order == "count":
        # The chosen rows are listed by their counts, whatever their levels.
        return sorted(cut(ordered, question.top, urgent), key=lambda row: -row.total.messages)
    ordered.sort(key=measures[question.order], reverse=True)
    leading = leaders(ordered, question.top, measures.values()) if question.by_kind else []
    return cut(ordered, question.top, [*leading, *urgent])


def leaders(rows: Sequence[_Row], limit: int, measures: Iterable[Callable[[_Row], Any]]) -> list[_Row]:
    """Return the rows that a list of `limit` rows must keep, however it is sorted: the highest by each measure.

    Otherwise a year of one-off errors would push out an old one that is raging now. A row may be returned twice, and
    one whose measure is 0 or None does not lead.
    """
    if len(rows) <= limit:
        return []
    places = limit // SHARE_OF_LEADERS
    return [row for measure in measures for row in nlargest(places, filter(measure, rows), key=measure)]


def cut(rows: Sequence[_Row], limit: int, preferred: Iterable[_Row], *, takes_turns: bool = True) -> list[_Row]:
    """Keep `limit` rows, in their order. The `preferred` ones get the first places, and the services share the rest.

    Without `takes_turns`, the rest goes to the first rows, whatever their services are.
    """
    kept = set(list(dict.fromkeys(preferred))[:limit])
    others = [row for row in rows if row not in kept]
    room = limit - len(kept)
    kept.update(within_limit(others, room, lambda row: frozenset(row.services))[0] if takes_turns else others[:room])
    return [row for row in rows if row in kept]
