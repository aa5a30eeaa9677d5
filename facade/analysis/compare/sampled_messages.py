"""Holds the sampled messages of a comparison in columns, and counts them by field value and by time.

The sample is divided into four *cells*: the messages that match the search and the others, first in the requested range
and then in the time before it. A *group* is a tuple of field values, and stands for the messages that have all of them.
This module does no I/O.
"""

import itertools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from common.query.pipelines.column_types import TIME
from common.query.reducers.message_templates import Paced
from facade.analysis.compare.significance import MIN_MATCHES, Group
from facade.analysis.compare.statistics import MatchCounts, Split

LOW_CARDINALITY = 300  # If a field has more values, only those with MIN_MATCHES in a period are counted.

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
    """The sampled messages, stored as columns, which can be counted for any group.

    Args:
        cells: four sets of messages with the same dimensions, in the order of MatchCounts: the matches and the others
            of the range, then those of the time before.
        paced: lets other requests run during long loops.

    Attributes:
        total: the counts of the whole sample.
        fields: the counts of each dimension that tells any messages apart.
    """

    def __init__(self, cells: Sequence[Columns], paced: Paced = iter) -> None:
        self._cells = cells
        self._paced = paced
        # This cache has the row numbers of a group in each cell. The empty group has all rows.
        self._rows: dict[Group, Sequence[Sequence[int]]] = {(): [list(range(len(cell[TIME]))) for cell in cells]}
        self._strata: dict[Group, dict[str, Strata]] = {(): {}}  # by group and field
        matches, others, earlier_matches, earlier_others = cells
        self._recent_steps = _steps_in(matches, others)
        self._earlier_steps = _steps_in(earlier_matches, earlier_others)

        # Count the values of every dimension. One that has the same value in all messages tells nothing, and is left
        # out.
        self.total = self.counts(())

        self.fields: dict[str, FieldCounts] = {}
        for name in matches:
            if name == TIME:
                continue
            field = self._field(name)
            is_constant = list(field.values.values()) == [self.total]
            if field.values and not is_constant:
                self.fields[name] = field

    def counts(self, group: Group) -> MatchCounts:
        return MatchCounts(*map(len, self._rows_of(group)))

    def counts_without(self, groups: Sequence[Group], removed: Sequence[Group]) -> Iterator[MatchCounts]:
        """The counts of each group, without the messages of the `removed` ones."""
        # For each of the four cells, collect the rows of all removed groups.
        removed_rows = [set(itertools.chain(*rows)) for rows in zip(*map(self._rows_of, removed), strict=True)]
        for group in self._paced(groups):
            overlaps = map(set.intersection, removed_rows, self._rows_of(group))
            yield self.counts(group) - MatchCounts(*map(len, overlaps))

    def strata(self, group: Group, name: str) -> Strata:
        """Count the messages of a group for each value of a low-cardinality field."""
        if group not in self._strata:
            # Groups often have the same messages, as a service and its container do. They share their counts.
            rows = self._rows_of(group)
            shared = (by_field for other, by_field in self._strata.items() if self._rows[other] == rows)
            self._strata[group] = next(shared, {})
        by_field = self._strata[group]
        if name not in by_field:
            tallies = self._tallies(group, name)
            by_field[name] = {text: _counts_of(text, tallies) for text in dict.fromkeys(itertools.chain(*tallies))}
        return by_field[name]

    def series(self, group: Group) -> GroupSeries:
        """A group's counts in each time bucket in which the sample has any message."""
        by_step = self.strata(group, TIME)
        empty = MatchCounts()
        return GroupSeries(
            recent=[by_step.get(step, empty).recent for step in self._recent_steps],
            earlier=[by_step.get(step, empty).earlier for step in self._earlier_steps],
        )

    def _field(self, name: str) -> FieldCounts:
        """Count the values of one dimension. If it has very many values, keep only those with enough matches."""
        # There is one tally for each cell, which counts the messages by value. None stands for those without the field.
        tallies = self._tallies((), name)
        texts = [text for text in dict.fromkeys(itertools.chain(*tallies)) if text is not None]
        distinct_values = len(texts)
        if distinct_values > LOW_CARDINALITY:
            matches, _others, earlier_matches, _earlier_others = tallies
            match_counts = itertools.chain(matches.items(), earlier_matches.items())
            texts = [text for text, number in match_counts if number >= MIN_MATCHES and text is not None]
        return FieldCounts({text: _counts_of(text, tallies) for text in self._paced(texts)}, distinct_values)

    def _tallies(self, group: Group, name: str) -> list[Counter[str | None]]:
        """For each of the four cells, how often each value of a dimension occurs in a group."""
        columns = self._paced(zip((cell[name] for cell in self._cells), self._rows_of(group), strict=True))
        return [Counter([column[row] for row in rows] if group else column) for column, rows in columns]

    def _rows_of(self, group: Group) -> Sequence[Sequence[int]]:
        """A group's row numbers in each of the four cells. Filters the rows of `group[:-1]` by the last value."""
        if group not in self._rows:
            name, text = group[-1]
            columns = self._paced(zip((cell[name] for cell in self._cells), self._rows_of(group[:-1]), strict=True))
            self._rows[group] = [[row for row in rows if column[row] == text] for column, rows in columns]
        return self._rows[group]


def _steps_in(matches: Columns, others: Columns) -> list[str | None]:
    """The time buckets in which a period has any sampled message, in order."""
    return sorted({*matches[TIME], *others[TIME]}, key=lambda step: int(step or 0))


def _counts_of(text: str | None, tallies: Sequence[Counter[str | None]]) -> MatchCounts:
    return MatchCounts(*[tally.get(text, 0) for tally in tallies])
