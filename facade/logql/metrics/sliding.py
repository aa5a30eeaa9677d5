"""Slides a window over samples. Each sample enters and leaves once, however many windows contain it."""

import bisect
import itertools
import math
import operator
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from typing import Protocol

from common.errors import RequestError
from common.query.sketch import bucket_of
from facade.logql.metrics.grid import RangeWindows
from facade.logql.metrics.vectors import Labels, PacedLoop, Vector

WINDOW_SAMPLES = 1_000_000  # limit on the samples in one window
SAMPLE_BYTES = 200

# A time, a series, a number, and its weight: how many lines it stands for. For a mean, the number is their sum.
Sample = tuple[int, Labels, float, int]


class WindowState(Protocol):
    """The samples of one series within the window. They leave in the order in which they entered.

    Attributes:
        weight: the sum of their weights.
    """

    weight: int

    def enter(self, number: float, weight: int, /) -> None: ...

    def leave(self, number: float, weight: int, /) -> None: ...

    def value(self) -> float: ...


def new_state(function: str, percent: Decimal) -> WindowState:
    """The empty state of a function of tables."""
    match function:
        case "count":
            return _Count()
        case "percentile":
            return _Percentile(percent)
        case "mean":
            return _Mean(operator.add, 0.0)
        case "min":
            return _Fold(min, math.inf)
        case "max":
            return _Fold(max, -math.inf)
    return _Fold(operator.add, 0.0)


def slide(
    samples: Iterable[Sample],
    windows: RangeWindows,
    state: Callable[[], WindowState],
    paced: PacedLoop,
    add_memory: Callable[[int], None],
) -> Iterator[Vector]:
    """The vector of each window, from samples in the order of time. Raises RequestError if a window has too many."""
    states, vector, within = defaultdict[Labels, WindowState](state), Vector(), deque[Sample]()
    coming, most_samples = iter(samples), 0
    sample = next(coming, None)
    for start_ms in windows.starts_ms:
        changed = dict[Labels, None]()  # unlike a set, it has the same order in every process
        while sample and sample[0] < start_ms + windows.length_ms:
            _, labels, number, weight = sample
            states[labels].enter(number, weight)
            changed[labels] = None
            within.append(sample)
            if len(within) > most_samples:
                most_samples += 1
                add_memory(SAMPLE_BYTES)
            if len(within) > WINDOW_SAMPLES:
                advice = "choose a longer step, a shorter window such as [5m], or fewer labels"
                raise RequestError(f"a window has over {WINDOW_SAMPLES:,} partial results; {advice}")
            sample = next(coming, None)
        for _, labels, number, weight in paced(_pop_before(within, start_ms)):
            states[labels].leave(number, weight)
            changed[labels] = None
        for labels in paced(changed):
            if states[labels].weight:
                vector[labels] = states[labels].value()
            else:
                del states[labels]
                vector.pop(labels, None)
        yield vector.copy()


def _pop_before(samples: deque[Sample], time_ms: int) -> Iterator[Sample]:
    while samples and samples[0][0] < time_ms:
        yield samples.popleft()


class _Count:
    weight = 0

    def enter(self, _number: float, weight: int, /) -> None:
        self.weight += weight

    def leave(self, _number: float, weight: int, /) -> None:
        self.weight -= weight

    def value(self) -> float:
        return self.weight


class _Fold:
    """A sum, minimum or maximum, as a queue of two stacks. Subtracting would keep old rounding errors."""

    def __init__(self, combine: Callable[[float, float], float], neutral: float) -> None:
        self.weight, self._combine, self._neutral = 0, combine, neutral
        self._newer, self._newer_result = list[float](), neutral
        self._older_results = [neutral]  # item n is the result for the last n of the older numbers

    def enter(self, number: float, weight: int) -> None:
        self.weight += weight
        self._newer.append(number)
        self._newer_result = self._combine(self._newer_result, number)

    def leave(self, _number: float, weight: int, /) -> None:
        self.weight -= weight
        if len(self._older_results) == 1:
            self._older_results += itertools.accumulate(reversed(self._newer), self._combine)
            self._newer, self._newer_result = [], self._neutral
        self._older_results.pop()

    def value(self) -> float:
        return self._combine(self._older_results[-1], self._newer_result)


class _Mean(_Fold):
    def value(self) -> float:
        return super().value() / self.weight


class _Percentile:
    """A histogram with bins of under 1 %. The newest number of a bin stands for it, because it is the last to leave."""

    def __init__(self, percent: Decimal) -> None:
        self.weight, self._percent = 0, percent
        self._weights, self._newest = defaultdict[float, int](int), dict[float, float]()

    def enter(self, number: float, weight: int) -> None:
        self.weight += weight
        self._weights[key := bucket_of(number)] += weight
        self._newest[key] = number

    def leave(self, number: float, weight: int, /) -> None:
        self.weight -= weight
        self._weights[key := bucket_of(number)] -= weight
        if not self._weights[key]:
            del self._weights[key], self._newest[key]

    def value(self) -> float:
        keys = sorted(self._weights)
        ranks = list(itertools.accumulate(map(self._weights.__getitem__, keys)))
        return self._newest[keys[bisect.bisect_left(ranks, math.ceil(self._percent * self.weight / 100))]]
