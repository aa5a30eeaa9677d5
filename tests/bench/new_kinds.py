"""How often a rule for new kinds notifies on Loghub's samples (https://github.com/logpai/loghub).

    python -m tests.bench.new_kinds FOLDER

FOLDER has NAME_2k.log_structured.csv at any depth. The real evaluator runs on virtual time. The first half of a sample
is in the log when the rule is made. The second half follows, with five invented errors among it, each three times.
"""

import asyncio
import csv
import random
from collections import Counter
from pathlib import Path

import click
import structlog

from common.protocol.log_message import Message
from common.query.values import masking_for_patterns
from tests.support.alert_world import AlertWorld, new_id, now_ms
from tests.support.virtual_time import in_virtual_time

INVENTED = (
    "Ledger checksum mismatch in shard {}",
    "Could not renew the lease of volume vol-{}: permission denied",
    "Worker {} ran out of file descriptors",
    "Unexpected end of stream after {} bytes, giving up",
    "Import {} failed\njava.lang.IllegalStateException: closed\n\tat a.B.c(B.java:1)\nCaused by: java.io.EOFException",
)
PAUSE_S = 12  # after a line of an unseen form; longer than the evaluator waits for further kinds
WEEK_MS = 7 * 86_400_000


@in_virtual_time
async def replay(past, lines, *, is_at_once):
    """The number of requests, and the template of each reported kind. Lines are pairs of a text and its template."""
    templates, seen = {}, {masking_for_patterns.form_of(text) for text, _ in past}
    async with AlertWorld() as world:
        world.logs["c"].append([Message(new_id(now_ms() - WEEK_MS), text) for text, _ in past])
        world.define("new", "", new="30d")
        await asyncio.sleep(PAUSE_S)
        for text, template in lines:
            templates[world.post(text)] = template
            if not is_at_once and (form := masking_for_patterns.form_of(text)) not in seen:
                seen.add(form)
                await asyncio.sleep(PAUSE_S)
        await asyncio.sleep(2 * PAUSE_S)
        reported = [templates[content.notification.ids[0]] for content in world.receivers.received["ops"]]
        return len(world.receivers.attempts["ops"]), Counter(reported)


@click.command()
@click.argument("folder", type=click.Path(exists=True))
@click.option("--at-once", is_flag=True, help="Send the second half in one burst, instead of pausing after new texts.")
@click.option("--backwards", is_flag=True, help="Learn from the second half, and replay the first.")
def main(folder, at_once, backwards):
    """Print what was reported of each sample."""
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    columns = "invented once", "new templates", "reports", "unreported", "over two", "of old ones", "requests"
    click.echo(f"{'sample':12} {'  '.join(columns)}")

    def show(name, numbers):
        click.echo(f"{name:12} {'  '.join(f'{n:{len(column)}}' for column, n in zip(columns, numbers, strict=True))}")

    results, rng = [], random.Random(1)
    for path in sorted(Path(folder).rglob("*_2k.log_structured.csv")):
        with path.open(newline="", encoding="utf-8") as file:
            rows = [(row["Content"], row["EventId"]) for row in csv.DictReader(file)]
        halves = rows[: len(rows) // 2], rows[len(rows) // 2 :]
        past, lines = halves[::-1] if backwards else halves
        old = {template for _, template in past}
        new = {template for _, template in lines} - old
        for invented in INVENTED * 3:
            lines.insert(rng.randrange(len(lines)), (invented.format(rng.randrange(1_000)), invented))
        requests, reports = replay(past, lines, is_at_once=at_once)
        counts = [reports[template] for template in new]
        once = sum(reports[invented] == 1 for invented in INVENTED)
        of_old = sum(reports[template] for template in old)
        results.append((once, len(new), sum(counts), counts.count(0), sum(n > 2 for n in counts), of_old, requests))
        show(path.name.partition("_")[0], results[-1])
    show("all", [*map(sum, zip(*results, strict=True))])


if __name__ == "__main__":
    main()
