"""How well patterns agree with the published templates of Loghub's samples (https://github.com/logpai/loghub).

    python -m tests.bench.patterns FOLDER

FOLDER has NAME_2k.log and NAME_2k.log_structured.csv at any depth. The measure is the grouping accuracy: the share of
lines whose pattern has exactly the lines of their template.
"""

import asyncio
import csv
import random
import re
import statistics
import time
from collections import defaultdict
from pathlib import Path

import click
import pyarrow as pa

from common import ids
from common.protocol.log_message import Message
from common.query.reducers import message_templates
from nodes.query.evaluation import masked_message_patterns
from nodes.storage.value_types import SegmentLimits
from tests.support.facade import MemorySystem


def groups(labels):
    """The sets of lines with equal labels."""
    lines = defaultdict(set)
    for line, label in enumerate(labels):
        lines[label].add(line)
    return set(map(frozenset, lines.values()))


def patterns_of(texts):
    """The template of each text."""
    found = masked_message_patterns.of_texts(pa.array(texts)).to_pylist()
    template_of = {form: template for template, members in message_templates.merged(set(found)) for form in members}
    return [template_of[form] for form in found]


def accuracy(texts, events):
    """The grouping accuracy."""
    return sum(map(len, groups(patterns_of(texts)) & groups(events))) / len(events)


def measure(name, texts):
    """Print the CPU time of nodes and facade together for `GET /v1/patterns`, without and with an index."""
    system = MemorySystem()
    messages = [Message(ids.id_at((1_767_225_600_000 + at * 10) * 10**6, at), text) for at, text in enumerate(texts)]
    for start in range(0, len(messages), 1_000):
        system.store(messages[start : start + 1_000])
    http, journal = system.http(), system.tables.journal
    for tier in ("rows", "segments"):
        for params in ({"top": 5}, {"top": 5, "new_since": ids.time_text(messages[-1_000].id)}):
            began_s = time.process_time()
            answer = http.simulate_get("/v1/patterns", params=params).json
            took_s = time.process_time() - began_s
            click.echo(
                f"{name}, {tier}, {[*params][-1]}: {took_s:.2f} s, {answer['messages']} {answer.get('note', '')}"
            )
        journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits()
        asyncio.run(journal.engine.sealer.seal_all())
    system.scheduler.close()


@click.command()
@click.argument("folder", type=click.Path(exists=True))
@click.option("--records", type=click.IntRange(2_000), default=100_000, help="Messages for measuring CPU time.")
def main(folder, records):
    """Print the accuracy for each sample."""
    results, contents = [], []
    click.echo(f"{'sample':12} content  raw lines")
    for path in sorted(Path(folder).rglob("*_2k.log_structured.csv")):
        with path.open(newline="", encoding="utf-8") as file:
            rows = list(csv.DictReader(file))
        lines = path.with_name(path.name.removesuffix("_structured.csv")).read_text("utf-8").splitlines()
        contents += [row["Content"] for row in rows]
        events = [row["EventId"] for row in rows]
        results.append((accuracy([row["Content"] for row in rows], events), accuracy(lines, events)))
        click.echo(f"{path.name.partition('_')[0]:12} {results[-1][0]:7.1%} {results[-1][1]:10.1%}")
    content, raw = map(statistics.mean, zip(*results, strict=True))
    click.echo(f"{'mean':12} {content:7.1%} {raw:10.1%}")
    rng = random.Random(1)
    texts = [re.sub(r"\d{4,}", lambda _: str(rng.getrandbits(20)), text) for text in contents]
    measure("samples", [texts[number % len(texts)] for number in range(records)])
    words = ["".join(rng.choices("ghijklmnopqrstuvwxyz", k=5)) for _ in range(5_000)]
    measure("random words", [" ".join(rng.choices(words, k=12)) for _ in range(records // 2)])


if __name__ == "__main__":
    main()
