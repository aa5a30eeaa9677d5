"""Repeats a series of works on all hosts in turn, and sums up what each work has cost."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from statistics import median

from urllib3.exceptions import HTTPError

from scripts.client import Error
from tests.bench.measure.host import WrongResultError

SMALL, LARGE = "small", "large"
OURS, THEIRS = "this checkout", "the other checkout"
MOST_GROWTH, MOST_RATIO = 11, 1.05
# A series runs at least the first number of rounds, and then until it has used that CPU time or has run the second.
ROUNDS, BUDGET_S = (2, 30), 0.3
# A series that seems to be over a limit gets more rounds, because chance alone puts many there.
DOUBTFUL_ROUNDS, DOUBTFUL_BUDGET_S = (3, 100), 2.0
CHEAP_S = 0.2  # of a round on all hosts


@dataclass
class Result:
    """What a work has cost. Each dict is by checkout and size. A host on which it has failed has no costs."""

    name: str
    costs: dict = field(default_factory=lambda: defaultdict(list))
    server_mb: dict = field(default_factory=dict)
    failures: dict = field(default_factory=dict)

    def median(self, part, size, side=OURS):
        return median(getattr(cost, part) for cost in self.costs[side, size])

    def has(self, side):
        return all(self.costs[side, size] and (side, size) not in self.failures for size in (SMALL, LARGE))

    def growth(self, side=OURS):
        return self.median("cpu_s", LARGE, side) / self.median("cpu_s", SMALL, side)

    def ratio(self, size):
        """Each round is compared by itself, so that a change of the machine's speed affects both sides alike."""
        # A host has fewer rounds if another work of the series has failed on it.
        pairs = zip(self.costs[OURS, size], self.costs[THEIRS, size], strict=False)
        return median(ours.cpu_s / theirs.cpu_s for ours, theirs in pairs)

    @property
    def excess(self):
        """The largest share of a limit that it reaches. It is over a limit if this is above 1."""
        if not self.has(OURS):
            return 0.0
        ratios = [self.ratio(size) for size in (SMALL, LARGE)] if self.has(THEIRS) else []
        return max([self.growth() / MOST_GROWTH, *(ratio / MOST_RATIO for ratio in ratios)])


def measure(series, hosts, *, alternates):
    """Return a result for each work. `hosts` are by checkout and size. A host that fails leaves the series.

    The checkouts take turns. Unless `alternates` is set, they do expensive works side by side, to use a second core.
    """
    results = [Result(work.name) for work in series.works]
    hosts, done = dict(hosts), 0

    def take_round(key):
        for work, result in zip(series.works, results, strict=True):
            try:
                _take(work, result, key, hosts[key])
            except (WrongResultError, Error, HTTPError, AssertionError, OSError, KeyError) as error:
                result.failures[key] = f"{type(error).__name__}: {error}"
                del hosts[key]
                return

    while hosts and _needs_more(series, results, done):
        # Alternate which checkout goes first, but keep the order of the sizes. Otherwise one host would run twice in a
        # row, and its warm CPU caches would make short requests about 10 % cheaper.
        sides = (THEIRS, OURS) if done % 2 else (OURS, THEIRS)
        keys = [(side, size) for size in (SMALL, LARGE) for side in sides if (side, size) in hosts]
        if series.mostly_waits:
            groups = [keys]
        elif alternates or 0 < _used_s(results) < done * CHEAP_S:
            groups = [[key] for key in keys]
        else:
            groups = [[key for key in keys if key[1] == size] for size in (SMALL, LARGE)]
        for group in groups:
            with ThreadPoolExecutor() as threads:
                list(threads.map(take_round, group))
        done += 1
    return results


def _take(work, result, key, host):
    is_first = not result.costs[key]  # It fills the caches, and so needs the most memory.
    if is_first:
        host.reset_peak()
    result.costs[key].append(host.cost_of(work.steps))
    if is_first:
        result.server_mb[key] = host.peak_mb()


def _needs_more(series, results, done):
    if series.rounds or not done:
        return done < (series.rounds or 1)
    is_doubtful = any(result.name and result.excess > 1 for result in results)
    (fewest, most), budget_s = (DOUBTFUL_ROUNDS, DOUBTFUL_BUDGET_S) if is_doubtful else (ROUNDS, BUDGET_S)
    return done < fewest or (done < most and _used_s(results) < budget_s * len(results))


def _used_s(results):
    return sum(cost.cpu_s for result in results for costs in result.costs.values() for cost in costs)
