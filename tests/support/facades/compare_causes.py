"""Periods of requests for Compare, and the causes that it finds in them."""

import itertools

from facade.analysis.compare.significance import Against
from tests.support.traffic import findings

CUSTOMERS = "abcdefgh"
USUAL = 0.05


def period(rate=lambda _record: USUAL, *, size=lambda _record: 60, versions="12", change=lambda record: record):
    """For each customer and version, `size` records of which the share `rate` are errors, spread evenly in time."""
    timed = []
    for number, (customer, version) in enumerate(itertools.product(CUSTOMERS, versions)):
        record = change({"customer": customer, "region": "east" if customer < "e" else "west", "version": version})
        errors = round(size(record) * rate(record))
        failure = "502" if rate(record) > USUAL else "500"
        for level, status, count in (("error", failure, errors), ("info", "200", size(record) - errors)):
            outcome = record | {"level": level, "status": status}
            timed += [((index + number * 0.618 % 1) / count, outcome) for index in range(count)]
    return [record for _, record in sorted(timed, key=lambda pair: pair[0])]


def failing(rate, **traits):
    return lambda record: rate if traits.items() <= record.items() else USUAL


def with_burst(records, customer, size):
    error = next(record for record in records if (record["customer"], record["level"]) == (customer, "error"))
    return [*records[:500], *[error] * size, *records[500:]]


def causes(earlier, recent, against=Against.BOTH):
    found = findings(earlier, recent, against)
    return [" ".join(map("=".join, finding.group)) for finding in found if not finding.is_symptom]
