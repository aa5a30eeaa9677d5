"""Logs whose segments have the kinds of their errors."""

import asyncio
import contextlib
from unittest.mock import patch

from common.analysis.changes.duration_field_names import AFTER_AGENT, IN_TEXT
from nodes.query import part_indexer
from nodes.query.shortcuts.error_tracking import precompute_for_index, stored_format
from nodes.storage.value_types import ABOVE_ALL, SegmentLimits
from tests.support.nodes.shortcuts import HOUR_S, START_S, random_log
from tests.unit.nodes.query.small_logs import message

TEXTS = [
    "saved order {n} in {n}.25 ms",
    "saved order {n} in 0.{n}234567891234567S.",
    "waited (1.2.{n}s) for a lock",
    "polled for \x1b[1m{n}\x1b[0m µs",
    '{{"log":"slept {n}\\u00b5s\\n","stream":"stdout","time":"2023-11-14T23:00:00Z"}}',
    '"GET /a HTTP/1.1" 200 5 "-" "curl" 1{n}.250',
    "Jan  2 03:04:05 box sshd[{n}]: accepted",
    "WARN disk {n} is slow",
    "ERROR BankError: till {n} is shut",
    "ERROR pay\nTypeError: bad order {n}\n    at charge{n} (/app/bank.js:9:11)",
    "",
]
BY_KIND = "by @service, @record(kind)"
STAGES = IN_TEXT.stage + AFTER_AGENT.stage
COUNTS = f"| stats count(), min(@time), max(@time) {BY_KIND}, level, @time"
DURATIONS = (
    f"{STAGES}| where rt=* OR {IN_TEXT.field}=* OR {AFTER_AGENT.field}=* | stats count(rt), mean(rt), max(rt),"
    f" count(seconds({IN_TEXT.field})), max(seconds({IN_TEXT.field})), min(@time) if (rt=*),"
    f" mean({AFTER_AGENT.field}) if (agent=*) {BY_KIND}, @time"
)


@contextlib.contextmanager
def empty_log(seed=0, indexer=part_indexer.INDEXER):
    with random_log(seed) as log, patch.object(precompute_for_index, "ROWS_PER_ID", 3 if seed % 4 == 3 else 0):
        limits = SegmentLimits(segment_rows=100, group_rows=32, indexed_rows=1, unmerged=0)
        log.journal.engine.sizes = limits._replace(kinds=indexer and indexer._replace(least_rows=1))
        yield log


def add(log, count, texts=TEXTS):
    """Seal random messages of three hours."""
    chance = log.chance
    messages = []
    for _ in range(count):
        request = {"method": "GET", "path": "/a/7", "status": chance.choice([200, 502, "ok"]), "agent": "curl"}
        fields = chance.choice(
            [
                {},
                {"service": "cart", "took": chance.choice([3, "2ms", "1s"]), "host": chance.choice("ab")},
                {"service": "web", "rt": chance.choice([0.125, 2, -1, 1e-7, "-", ""]), **request},
                {"service": "\x1b[1minit\x1b[0m", "level": "error", "JOB_TYPE": chance.choice(["stop", "start"])},
            ]
        )
        time_ms = 1_000 * START_S + chance.choice([1_800_000 * chance.randrange(6), chance.randrange(3_000 * HOUR_S)])
        messages.append(message(chance.choice(texts).format(n=chance.randrange(4)), ms=time_ms, **fields))
    log.system.store(messages)
    log.seal()
    return messages


def stored_groups(log):
    """The stored groups of each part, or None."""

    def read(snapshot):
        readers = map(snapshot.reader, snapshot.overlapping("", ABOVE_ALL, newest_first=False))
        return [stored_format.read_groups(part) for reader in readers for part in reader.indexes]

    return asyncio.run(log.journal.engine.in_background(read))


def seal_fields(log, all_fields, text="done"):
    """Seal a message for each set of fields, a second apart. Return the groups of their part, or None."""
    log.system.store([message(text, ms=1_000 * (START_S + n), **fields) for n, fields in enumerate(all_fields)])
    log.seal()
    [groups] = stored_groups(log)
    return groups
