"""Random requests of 24 customers before and during an incident, and a comparison that counts them in memory."""

import functools
import itertools
import operator
import random
from collections import defaultdict

from facade.compare.model import Against, Model
from facade.compare.ranking import FieldCounts, GroupSeries, Ranking
from facade.compare.statistics import MatchCounts

CUSTOMERS = [f"c{number:02}" for number in range(24)]
VICTIM, NOISY, VERSION = "c08", "c05", "2.1"
STEPS = 30  # in each period


def requests(seed, size, incident="", traits=(), rate=0.03):
    """`size` records before, and twice as many afterwards, each in the order of time.

    The `incident` multiplies an error rate by 2.5: "cell" that of VICTIM on VERSION, "customer" that of VICTIM through
    VERSION alone, "upgrade" that of VICTIM on a version that only it gets, "rollout" on one that all get.
    """
    rng = random.Random(seed)
    rates = {name: rate * (rng.lognormvariate(0, 0.5) if "uneven" in traits else 1) for name in CUSTOMERS}
    rates |= {NOISY: 5 * rate, VICTIM: rate}
    periods = []
    for is_recent in (False, True):
        weights = [1 / (number + 3) for number in range(24)]
        weights[5] *= 5 if is_recent and "mix" in traits else 1
        count, records = size * (1 + is_recent), []
        for index, number in enumerate(rng.choices(range(24), weights, k=count)):
            customer, version = CUSTOMERS[number], ("1.9", "2.0", VERSION)[int(rng.random() * 3)]
            path = int(rng.random() * 8)
            chance = rates[customer] * (0.8 if path else 2.4) * (2 if is_recent and "outage" in traits else 1)
            if is_recent and version == VERSION:
                if incident and customer == VICTIM:
                    chance *= 5.5 if incident == "customer" else 2.5
                if incident == "rollout" or (incident == "upgrade" and customer == VICTIM):
                    version = "3.0"
            record = {"customer": customer, "version": version, "path": f"/p{path}", "region": f"r{number % 5}"}
            record["user"] = f"u{number}-{int(rng.random() ** 2 * 100)}"
            record["pod"] = f"p{path}-{is_recent and 'restart' in traits}"
            if "sessions" in traits:
                record["session"] = f"s{is_recent}{number}-{index // 1_000}"
            if "bursts" in traits and rng.random() < 6 / size:
                records += [record | _outcome(rng, is_error=True)] * rng.randrange(10, 60)
            is_error = rng.random() < chance
            record |= _outcome(rng, is_error=is_error)
            if is_error and "symptom" in traits and is_recent and (customer, version) == (VICTIM, VERSION):
                record |= {"status": "502", "speed": "slow"}
            records.append(record)
        periods.append(records)
    return periods


def _outcome(rng, *, is_error):
    speed = "slow" if rng.random() < (0.3 if is_error else 0.02) else "fast"
    status = rng.choice(("500", "503")) if is_error else "200"
    return {"level": "error" if is_error else "info", "status": status, "speed": speed}


class MemorySource:
    """A CountSource whose sets of records are the bits of integers. Errors match, or for Against.BEFORE all records."""

    def __init__(self, earlier, recent, against=Against.BOTH):
        earlier = [] if against is Against.OTHERS else earlier
        records, self.against = earlier + recent, against
        bitmaps = defaultdict(lambda: bytearray(len(records) // 8 + 1))
        for index, record in enumerate(records):
            byte, bit = index >> 3, 1 << (index & 7)
            for item in record.items():
                bitmaps[item][byte] |= bit
        self._sets = defaultdict(dict)
        for (name, text), bitmap in bitmaps.items():
            self._sets[name][text] = int.from_bytes(bitmap, "little")
        self._matches = -1 if against is Against.BEFORE else self._sets["level"]["error"]
        self._steps = [_steps(len(earlier), len(recent)), _steps(0, len(earlier))]
        self._cells = [sum(steps) & side for steps in self._steps for side in (self._matches, ~self._matches)]

    def findings(self):
        total = self._counts(-1)
        fields = {name: FieldCounts(self._by(name, -1), total) for name in self._sets}
        return Ranking(Model(self.against, total), fields, self).findings()

    def strata(self, groups, fields):
        return [{name: self._by(name, self._members(group)) for name in fields} for group in groups]

    def series(self, groups, without=()):
        kept = ~functools.reduce(operator.or_, map(self._members, without), 0)
        sets = [self._members(group) & kept for group in groups]
        return [GroupSeries(*([self._split(bits & step) for step in steps] for steps in self._steps)) for bits in sets]

    def _members(self, group):
        return functools.reduce(operator.and_, (self._sets[name][text] for name, text in group), -1)

    def _by(self, name, members):
        return {text: self._counts(bits & members) for text, bits in self._sets[name].items() if bits & members}

    def _counts(self, members):
        return MatchCounts(*((members & cell).bit_count() for cell in self._cells))

    def _split(self, members):
        return (members & self._matches).bit_count(), (members & ~self._matches).bit_count()


def _steps(first, count):
    bounds = [1 << (first + count * step // STEPS) for step in range(STEPS + 1)]
    return [end - start for start, end in itertools.pairwise(bounds)]
