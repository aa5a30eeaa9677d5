"""The sampled messages of a comparison, and their counts by value and by time. Pure."""

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from common.query.reducers.templates import Paced
from common.query.schema import TIME
from facade.compare.model import FEWEST_MATCHES, Group
from facade.compare.statistics import MatchCounts, Split

FEW_VALUES = 300  # of a field with more, only the values with FEWEST_MATCHES in a period are counted

Columns = dict[str, list[str | None]]  # the value of each message, by dimension; TIME has the number of its step
Strata = Mapping[str | None, MatchCounts]  # by the value of one field; None for the messages without it


class FieldCounts(NamedTuple):
    """The counts of a field's values, and the number of its values, including those that are too rare to be listed."""

    values: Mapping[str, MatchCounts]
    size: int


class GroupSeries(NamedTuple):
    """The matches and the other messages of a group in each step of time."""

    recent: Sequence[Split]
    earlier: Sequence[Split]


class MessageSample:
    """Four sets of messages with the same dimensions, in the order of the cells of MatchCounts.

    Attributes:
        fields: the dimensions that tell any messages apart.
    """

    def __init__(self, cells: Sequence[Columns], paced: Paced = iter) -> None:
        self._cells, self._paced = cells, paced
        self._rows: dict[Group, Sequence[Sequence[int]]] = {(): [list(range(len(cell[TIME]))) for cell in cells]}
        self._strata: dict[tuple[Group, str], Strata] = {}
        self._steps = [
            sorted({*cells[at][TIME], *cells[at + 1][TIME]}, key=lambda step: int(step or 0)) for at in (0, 2)
        ]
        self.total = self.counts(())
        fields = ((name, self._field(name)) for name in cells[0] if name != TIME)
        self.fields = {name: field for name, field in fields if list(field.values.values()) not in ([], [self.total])}

    def counts(self, group: Group) -> MatchCounts:
        return MatchCounts(*map(len, self._rows_of(group)))

    def counts_without(self, groups: Sequence[Group], removed: Sequence[Group]) -> Iterator[MatchCounts]:
        """The counts of each group, without the messages of the `removed` ones."""
        gone = [set(itertools.chain(*rows)) for rows in zip(*map(self._rows_of, removed), strict=True)]
        for group in self._paced(groups):
            yield self.counts(group) - MatchCounts(*map(len, map(set.intersection, gone, self._rows_of(group))))

    def strata(self, group: Group, name: str) -> Strata:
        """The messages of a group by the values of a field that has few."""
        if (group, name) not in self._strata:
            tallies = self._tallies(group, name)
            texts = dict.fromkeys(itertools.chain(*tallies))
            self._strata[group, name] = {text: _counts_of(text, tallies) for text in texts}
        return self._strata[group, name]

    def series(self, group: Group) -> GroupSeries:
        """A group in each step in which the sample has any message."""
        by_step, empty = self.strata(group, TIME), MatchCounts()
        recent, earlier = ([by_step.get(step, empty) for step in steps] for steps in self._steps)
        return GroupSeries([counts.recent for counts in recent], [counts.earlier for counts in earlier])

    def _field(self, name: str) -> FieldCounts:
        tallies = self._tallies((), name)
        texts = [text for text in dict.fromkeys(itertools.chain(*tallies)) if text is not None]
        if (size := len(texts)) > FEW_VALUES:
            matches = itertools.chain(tallies[0].items(), tallies[2].items())
            texts = [text for text, number in matches if number >= FEWEST_MATCHES and text is not None]
        return FieldCounts({text: _counts_of(text, tallies) for text in self._paced(texts)}, size)

    def _tallies(self, group: Group, name: str) -> list[Counter[str | None]]:
        columns = self._paced(zip((cell[name] for cell in self._cells), self._rows_of(group), strict=True))
        return [Counter([column[row] for row in rows] if group else column) for column, rows in columns]

    def _rows_of(self, group: Group) -> Sequence[Sequence[int]]:
        if group not in self._rows:
            name, text = group[-1]
            columns = self._paced(zip((cell[name] for cell in self._cells), self._rows_of(group[:-1]), strict=True))
            self._rows[group] = [[row for row in rows if column[row] == text] for column, rows in columns]
        return self._rows[group]


def _counts_of(text: str | None, tallies: Sequence[Counter[str | None]]) -> MatchCounts:
    return MatchCounts(*[tally.get(text, 0) for tally in tallies])
