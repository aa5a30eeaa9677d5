"""Random requests of 24 customers before and during an incident, and a comparison that counts them in memory."""

import random

from common.query.pipelines.column_types import TIME
from facade.analysis.compare.cluster_queries import SAMPLE_MESSAGES
from facade.analysis.compare.ranking import Ranking
from facade.analysis.compare.sampled_messages import MessageSample
from facade.analysis.compare.significance import Against, Model, SamplingRates
from facade.analysis.compare.statistics import MatchCounts

CUSTOMERS = [f"c{number:02}" for number in range(24)]
VICTIM, NOISY, VERSION = "c08", "c05", "2.1"
CHECKOUT = "/api/checkout"
ENDPOINTS = [("GET", "/api/products"), ("GET", "/api/cart"), ("GET", "/api/search"), ("POST", CHECKOUT)]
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


def shop_requests(seed, healthy_s, failing_s):
    """Three requests a second on three hosts, of which 0.4 % fail. After `healthy_s`, 60 % of the checkouts do."""
    rng = random.Random(seed)
    for number in range(3 * (healthy_s + failing_s)):
        method, path = rng.choice(ENDPOINTS)
        is_broken = path == CHECKOUT and number >= 3 * healthy_s
        status = 500 if rng.random() < (0.6 if is_broken else 0.004) else 200
        yield {"method": method, "path": path, "status": status, "host": f"web-{rng.randrange(3)}"}


def _outcome(rng, *, is_error):
    speed = "slow" if rng.random() < (0.3 if is_error else 0.02) else "fast"
    status = rng.choice(("500", "503")) if is_error else "200"
    return {"level": "error" if is_error else "info", "status": status, "speed": speed}


def findings(earlier, recent, against=Against.BOTH, limit=SAMPLE_MESSAGES):
    """Compare a sample of some records. Errors match, or for Against.BEFORE all records."""
    rng, cells = random.Random(1), [[], [], [], []]
    for at, records in ((0, recent), (2, [] if against is Against.OTHERS else earlier)):
        for index, record in enumerate(records):
            is_other = against is not Against.BEFORE and record["level"] != "error"
            cells[at + is_other].append(record | {TIME: str(index * STEPS // len(records))})
    shares = SamplingRates.for_sample_size(MatchCounts(*map(len, cells)), limit)
    cells = [[record for record in cell if rng.random() < shares[at % 2]] for at, cell in enumerate(cells)]
    names = [name for name in cells[0][0] if name != "level"]
    sample = MessageSample([{name: [record[name] for record in cell] for name in names} for cell in cells])
    return Ranking(Model(against, sample.total, shares), sample).findings()
