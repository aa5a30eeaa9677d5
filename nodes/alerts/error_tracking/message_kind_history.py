"""Reads the history of the log for a rule that reports new kinds, so that it knows which messages are not new.

It collects *forms*, which are texts of messages with their variable parts masked. The history is read in slices of
time, whose length adapts so that each query is quick.
"""

from common.alerts.rules import Rule
from common.client.log_client import loop_time
from common.error_tracking.known_kinds import FormRow
from common.errors import TableLimitError
from nodes.alerts.conditions.log_queries import Tables

FIRST_SLICE_MS = 600_000
SHORTEST_SLICE_MS, LONGEST_SLICE_MS = 1_000, 86_400_000
SLICE_S = 1.0  # a slice should take about this long, because the tables of other rules may wait for it
SLICE_ROWS = 20_000  # a slice with more forms is divided
GROWTH = 4  # by which a slice is longer or shorter than the one before
HELD_ROUNDS = 2  # the Match of the first round after a table may have begun before it


class PastForms:
    """Reads the forms in a range of time, the newest slice first, because that has most of those that will recur.

    A query selects records by their timestamps, so it also finds late records that arrive while the history is read.
    These are new, and not history. So the rows are held back until `Match` has caught up, and the caller can tell the
    two apart.

    Attributes:
        rows: the rows that were read. The caller removes them when it has processed them.
    """

    def __init__(self, from_ms: int, to_ms: int) -> None:
        self._from_ms, self._to_ms = max(from_ms, 0), to_ms
        self._slice_ms = FIRST_SLICE_MS
        self.rows: list[FormRow] = []
        self._held_rounds = 0

    @property
    def is_read(self) -> bool:
        """True if all rows have been taken."""
        return self._to_ms <= self._from_ms and not self.rows

    @property
    def is_held(self) -> bool:
        return self._held_rounds > 0

    def count_round(self) -> None:
        """Note that another Match has reached the end of the log."""
        self._held_rounds = max(self._held_rounds - 1, 0)

    async def read(self, tables: Tables, rule: Rule) -> None:
        """Query further slices of the history for about a second, and add their forms to `rows`.

        The slices go back in time, so `_to_ms` falls towards `_from_ms`. After an error, this may be called again.
        """
        began_s = loop_time()
        while self._to_ms > self._from_ms and loop_time() - began_s < SLICE_S:
            if rows := await self._next_slice(tables, rule):
                self.rows += rows
                # These rows may include late records that have only just arrived, and are not history. The caller must
                # not use them until Match has reported those records.
                self._held_rounds = HELD_ROUNDS

    async def _next_slice(self, tables: Tables, rule: Rule) -> list[FormRow]:
        """Query the next older slice and return its forms. Adapt the length of the slices to what it cost.

        If the slice has too many forms, return [] and let the next call try a shorter one.
        """
        slice_from_ms = max(self._to_ms - self._slice_ms, self._from_ms)
        began_s = loop_time()
        can_divide = self._slice_ms > SHORTEST_SLICE_MS
        try:
            rows = await tables.forms(rule, (slice_from_ms, self._to_ms), SLICE_ROWS)
        except TableLimitError:
            if not can_divide:
                raise
            self._resize(1 / GROWTH)
            return []

        # A full table may have been cut off, so try again with a shorter slice.
        if can_divide and len(rows) >= SLICE_ROWS:
            self._resize(1 / GROWTH)
            return []

        # The slice is done. Lengthen the next one if this was quick and small, or shorten it if this was slow. Slowness
        # alone does not shorten it below the first length, because the query may only have waited for others.
        self._to_ms = slice_from_ms
        took_s = loop_time() - began_s
        if took_s < SLICE_S and len(rows) < SLICE_ROWS / GROWTH:
            self._resize(GROWTH)
        elif took_s > GROWTH * SLICE_S and self._slice_ms > FIRST_SLICE_MS:
            self._resize(1 / GROWTH)
        return rows

    def _resize(self, factor: float) -> None:
        self._slice_ms = min(max(int(factor * self._slice_ms), SHORTEST_SLICE_MS), LONGEST_SLICE_MS)
