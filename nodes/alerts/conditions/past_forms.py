"""Reads the forms of a rule's earlier matches from the log, in slices of time that are each quick to scan."""

from common.client.log import loop_time
from common.errors import TableLimitError
from common.protocol.alert_rules import Rule
from common.query.reducers.known_kinds import FormRow
from nodes.alerts.conditions.tables import Tables

FIRST_SLICE_MS = 600_000
SHORTEST_SLICE_MS, LONGEST_SLICE_MS = 1_000, 86_400_000
SLICE_S = 1.0  # a slice should take about this long, because the tables of other rules may wait for it
SLICE_ROWS = 20_000  # a slice with more forms is divided
GROWTH = 4  # by which a slice is longer or shorter than the one before


class PastForms:
    """Goes through a range of time, the newest slice first, because that has most of the forms that will recur."""

    def __init__(self, from_ms: int, to_ms: int) -> None:
        self._from_ms, self._to_ms = max(from_ms, 0), to_ms
        self._slice_ms = FIRST_SLICE_MS

    @property
    def is_read(self) -> bool:
        return self._to_ms <= self._from_ms

    async def next_slice(self, tables: Tables, rule: Rule) -> list[FormRow]:
        """The forms of the next slice, or none if it must be divided. After an error, it may be called again."""
        begin_ms, began_s = max(self._to_ms - self._slice_ms, self._from_ms), loop_time()
        can_divide = self._slice_ms > SHORTEST_SLICE_MS
        try:
            rows = await tables.forms(rule, (begin_ms, self._to_ms), SLICE_ROWS)
        except TableLimitError:
            if not can_divide:
                raise
            self._resize(1 / GROWTH)
            return []
        if can_divide and len(rows) >= SLICE_ROWS:
            self._resize(1 / GROWTH)
            return []
        self._to_ms, took_s = begin_ms, loop_time() - began_s
        if took_s < SLICE_S and len(rows) < SLICE_ROWS / GROWTH:
            self._resize(GROWTH)
        elif took_s > GROWTH * SLICE_S and self._slice_ms > FIRST_SLICE_MS:  # a slow one may only have waited its turn
            self._resize(1 / GROWTH)
        return rows

    def _resize(self, factor: float) -> None:
        self._slice_ms = min(max(int(factor * self._slice_ms), SHORTEST_SLICE_MS), LONGEST_SLICE_MS)
