"""A seeded log of records that do not come through Loki's API. tests/tools/compare_loki has pushed ones."""

import random
from typing import NamedTuple

MS = 1_000_000  # in nanoseconds
TICK_NS = 15_625  # ids keep multiples of this exactly
SPAN_MS = 1_200_000
START_MS = 1_767_225_000_000  # ten minutes before the year 2026
END_MS = START_MS + SPAN_MS

STREAMS = (
    {"job": "shop", "app": "web", "env": "prod", "host": "web-1"},
    {"job": "shop", "app": "Web", "env": "Prod", "host": "web-10"},
    {"job": "shop", "app": "cart", "service": "checkout", "host": "web.1"},
    {"job": "Shop", "container": "db", "env": "test"},
    {"job": "cron", "env": "prod"},
    {"job": "cron", "service_name": "billing", "app": "web"},
    {"env": "test", "host": "Zürich"},
)
LEVELS = {"info": "info", "INFO": "info", "Warning": "warn", "warn": "warn", "error": "error", "ERROR": "error"}
PHRASES = ("disk full", "Disk Full", "timeout after retry", "paid 5.00 (card)", "Straße gesperrt", "a|b done", "ok")
UNUSUAL_TEXTS = ("\x1b[31mdisk\x1b[0m full", "sent 3\nlost 12 items, disk full")
FIELDS = {
    "method": ("GET", "get", "POST"),
    "status": (200, 200, 404, 500, "n/a"),
    "took": ("250ms", "1.5s", "2m", "1m30s", "900us", "soon"),
    "size": ("512B", "2KB", "2KiB", "1.5MB"),
    "cost": (0, 1, 7, -3, 2.5, 120, 4096),
    "user": ("ann", "Ann", "anna", "x" * 120 + "1", "x" * 120 + "2"),
}
METADATA = {
    "resource.k8s.pod": ("pod-a", "pod-B"),
    "trace-id": ("abc", "ABC", "007", ""),
    "trace_id": ("def", "7"),
}


class Record(NamedTuple):
    """A text with its fields, and the level that they state."""

    time_ns: int
    text: str
    message: str  # without a wrapper
    fields: dict  # all of them, under their stored names
    level: str


def random_records(count, seed=0):
    """Records with distinct times, in random order. Many lie on the edge of a second or a minute, or next to it."""
    rng, offsets = random.Random(seed), set()
    while len(offsets) < count:
        grain = rng.choice((TICK_NS, MS, 1_000 * MS, 15_000 * MS, 60_000 * MS))
        offsets.add(rng.randrange(grain, SPAN_MS * MS, grain) + rng.choice((0, 0, TICK_NS, -TICK_NS)))
    return [_record(rng, START_MS * MS + offset) for offset in rng.sample(sorted(offsets), count)]


def dense_records(count, span_ms):
    """Records at even intervals, which differ only in their stream and their level."""
    rng, records = random.Random(0), []
    for time_ms in range(START_MS, START_MS + span_ms, span_ms // count):
        stream, level = rng.choice(STREAMS), rng.choice(("info", "INFO", "error", ""))
        metadata, normalised = {"level": level}, LEVELS.get(level, "unknown")
        records.append(Record(time_ms * MS, "ok", "ok", stream | metadata, normalised))
    return records


def _record(rng, time_ns):
    stream, phrase, level = rng.choice(STREAMS), rng.choice(PHRASES), rng.choice(list(LEVELS))
    metadata = {name: rng.choice(values) for name, values in METADATA.items() if rng.random() < 0.4}
    fields = {"level": level} | {name: rng.choice(values) for name, values in FIELDS.items() if rng.random() < 0.8}
    level, message = LEVELS[level], phrase
    match rng.choice(("json", "logfmt", "plain")):
        case "json":
            route = rng.choice(("/cart", "/Cart", "/pay"))
            text = phrase
            fields["http.route"] = route
        case "logfmt":
            text = " ".join(f"{name}={value}" for name, value in fields.items()) + f' msg="{phrase}"'
        case _:
            prefix, level = rng.choice((("", "unknown"), ("", "unknown"), ("ERROR ", "error")))
            verb, amount = rng.choice(("sent", "Sent", "lost")), rng.choice((3, 12, 450))
            texts = (phrase, f"{verb} {amount}", f"{verb} {amount} items, {phrase}", rng.choice(UNUSUAL_TEXTS))
            text = message = prefix + rng.choice(texts)
            fields = {}
    return Record(time_ns, text, message, stream | metadata | fields, level)
