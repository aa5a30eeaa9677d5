"""Builds exact histograms that can be merged before the range of all numbers is known.

Numbers are counted in narrow *cells* whose width is a power of ten, so ten cells always make one wider cell. Only at
the end are cells combined into the *bins* that users see, whose width is 1, 2 or 5 times a power of ten.
"""

import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

MOST_BINS = 100
CELLS_PER_BIN = 10  # beyond this, bins are at least ten cells wide, so wider cells lose nothing
LOWEST_EXPONENT, HIGHEST_EXPONENT = -300, 310


@dataclass
class Histogram:
    """Numbers for at most `bins` bins. `cells[i]` counts those from i to i + 1 times 10 to the power of `exponent`."""

    bins: int = MOST_BINS
    exponent: int = LOWEST_EXPONENT
    cells: Counter[int] = field(default_factory=Counter)

    def add(self, exponent: int, cells: Iterable[tuple[int, int]]) -> None:
        """Add counts of numbers, given as (index, count) for cells (narrow buckets) whose width is 10**`exponent`.

        With the exponent -1, the index 25 counts the numbers from 2.5 up to 2.6. Whichever side has the narrower cells
        is converted to the wider ones, and all are widened further if they span too many.
        """
        if exponent > self.exponent:
            self._widen(exponent - self.exponent)
        factor = 10 ** (self.exponent - exponent)
        for cell, count in cells:
            self.cells[cell // factor] += count
        while self.cells and max(self.cells) - min(self.cells) >= CELLS_PER_BIN * self.bins:
            self._widen(1)

    def to_bins(self) -> list[tuple[float, float, int]]:
        """Return (start, exclusive end, count) for each bin that users see, from the lowest number to the highest.

        Numbers were counted in narrow *cells* of the width 10**`exponent`, keyed by their index. These are combined
        into bins of the narrowest width of 1, 2 or 5 times a power of ten that needs at most `bins` bins.
        """
        if not self.cells:
            return []
        width = self._cells_per_bin()
        counts = Counter[int]()
        for cell, count in self.cells.items():
            counts[cell // width] += count
        indices = range(min(counts), max(counts) + 1)
        return [(self._edge(index * width), self._edge((index + 1) * width), counts[index]) for index in indices]

    def _cells_per_bin(self) -> int:
        """Return how many cells (narrow buckets) to combine into each bin of the histogram that users see.

        This is the first of 1, 2, 5, 10, 20 and so on that needs at most `bins` bins. For example, the cells 0 to 37
        fit into 10 bins if each bin has 5 cells.
        """
        # Skip widths that are finer than the data: whole numbers need no bins of width 0.1. Begin with the width 1,
        # which is 10**-exponent cells, and divide it by ten until every occupied cell is a multiple of it.
        power = max(0, -self.exponent)
        while any(cell % 10**power for cell in self.cells):
            power -= 1

        first, last = min(self.cells), max(self.cells)
        while True:
            for digit in (1, 2, 5):
                width: int = digit * 10**power
                needed_bins = last // width - first // width + 1
                if needed_bins <= self.bins:
                    return width
            power += 1

    def _edge(self, cell: int) -> float:
        return max(-sys.float_info.max, min(float(f"{cell}e{self.exponent}"), sys.float_info.max))

    def _widen(self, digits: int) -> None:
        """Make the cells 10**`digits` times as wide, merging their counts."""
        narrow, self.cells = self.cells, Counter()
        self.exponent += digits
        for cell, count in narrow.items():
            self.cells[cell // 10**digits] += count
