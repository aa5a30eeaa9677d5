"""Builds logs in which something changes. Times are seconds since START, and a line is a dictionary."""

import json
import random
from datetime import UTC, datetime, timedelta

MINUTE, HOUR, DAY = 60, 3_600, 86_400
START = datetime(2025, 6, 2, 12, tzinfo=UTC)  # a Monday


def moment(seconds):
    return (START + timedelta(seconds=seconds)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def lines(service, text, times, **fields):
    return [{"time": moment(seconds), "service": service, "msg": text, **fields} for seconds in times]


def requests(service, kind, times, **fields):
    method, path, status = kind.split()
    return lines(service, "request completed", times, method=method, path=path, status=int(status), **fields)


def scattered(start, end, count, seed=1):
    chance = random.Random(seed)
    return sorted(chance.uniform(start, end) for _ in range(count))


def ndjson(records):
    return "".join(f"{json.dumps(record)}\n" for record in records)
