"""`python -m tests.bench.services COMMIT FOLDER`: questions about one service, disk and CPU time, beside a commit.

Both clusters get each batch and each question in turn, so that a drift of the machine affects both alike. They keep
their data in FOLDER, and a second run only asks.
"""

import itertools
import json
import random
import re
import statistics
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import click
import pyarrow.parquet as pq
import urllib3

from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config
from scripts.launcher.processes import ROOT
from tests.bench.compare import Side, settle
from tests.bench.history import QUESTIONS, ask
from tests.bench.load.records import NDJSON, batches, lines_of, post_all
from tests.bench.load.wrk import cpu_s
from tests.support.versions import checkout_of

SHARES = {"an eighth": 1 / 8, "a hundredth": 1 / 100}  # of the records; the services nearest to these are asked for
SAMPLE = 100_000  # records from which the questions are made
TURN = 20  # batches that one side gets before the other
IDS = 30  # that are looked up, each once
CONSUMED_PAGES = 100


@click.command()
@click.argument("commit")
@click.argument("folder", type=click.Path(path_type=Path, resolve_path=True))
@click.option("--records", type=Path, help="JSON lines with `log`, `time`, `service`, `kubernetes.pod` and `trace_id`.")
@click.option("--count", default=10_000_000, show_default=True, help="Records that each side gets.")
@click.option("--nodes", default=3, show_default=True, help="Logging nodes of each side.")
@click.option("--rounds", default=5, show_default=True, help="Runs of each question after the first.")
@click.option("--engine", type=click.Choice(["hazelcast", "embedded"]), default="hazelcast", show_default=True)
def main(*, commit, folder, records, count, nodes, rounds, engine):
    """Print figures as `this checkout / baseline = ratio`, and times as `baseline / this checkout = speed`."""
    is_new = not folder.exists()
    folder.mkdir(exist_ok=True)
    baseline = next(folder.glob("*/pyproject.toml"), None)
    checkouts = {"ours": ROOT, "baseline": baseline.parent if baseline else checkout_of(commit, folder)}
    with ExitStack() as stack:
        sides = [_start(stack, checkout, folder / name, nodes, engine) for name, checkout in checkouts.items()]
        if is_new:
            _fill(sides, lines_of(records, count), count * nodes)
            for side in sides:  # so that the first run of a question finds nothing in a cache
                side.run("down")
                side.up()
        for side in sides:
            settle(side)
        sizes = [sum(file.stat().st_size for file in _files(side)) / count for side in sides]
        click.echo(f"bytes a record: {sizes[0]:.2f} / {sizes[1]:.2f} = {sizes[0] / sizes[1]:.3f}")

        for name, question in _service_questions(lines_of(records, SAMPLE)).items():
            _compare(name, sides, [question] * (1 + rounds))
        for name, (route, query) in QUESTIONS.items():
            if "extract" not in name:
                _compare(name, sides, [partial(ask, route, query)] * (1 + rounds))
        sampled = {side: _sample_ids(side) for side in sides}
        numbers = random.Random(0).sample(range(IDS), IDS)
        _compare("one id", sides, [partial(_look_up, sampled, number) for number in numbers])
        _compare("a consumer by position", sides, [_consume] * (1 + rounds))


def _start(stack, checkout, folder, nodes, engine):
    if not folder.exists():
        folder.mkdir()
        write_config(folder / "config.toml", nodes=nodes)
    cluster = stack.enter_context(closing(Cluster(folder / "config.toml", engine=engine)))
    stack.callback(cluster.end)
    side = Side(checkout, cluster)
    side.up()
    return side


def _fill(sides, lines, copies):
    """Store and compact the records, and print what that has cost each node."""
    began = [cpu_s(side.parts["logging"]) for side in sides]
    for bodies in batches(map(b"".join, batches(lines)), TURN):
        for side in sides:
            assert 0 == post_all(side.address, bodies, *NDJSON), "a batch was refused"
    for side in sides:
        side.run("compact")
    ours, theirs = (1e6 * (cpu_s(side.parts["logging"]) - s) / copies for side, s in zip(sides, began, strict=True))
    click.echo(f"CPU µs a record in a node, with all merges: {ours:.1f} / {theirs:.1f} = {ours / theirs:.2f}")


def _files(side):
    """The segments of one node."""
    return sorted(min(side.cluster.path.parent.rglob("*.segments")).glob("*.parquet"))


def _service_questions(lines):
    """Five kinds of question for each of SHARES that a service has, within a factor of two."""
    by_service = defaultdict(list)
    for record in map(json.loads, lines):
        by_service[record["service"]].append(record)
    total = sum(map(len, by_service.values()))
    questions = {}
    for label, share in SHARES.items():
        service, own = min(by_service.items(), key=lambda pair: abs(len(pair[1]) / total - share))
        if not share / 2 < len(own) / total < 2 * share:
            continue
        others = {record["log"] for name, records in by_service.items() if name != service for record in records}
        word = Counter(word for record in own for word in re.findall("[a-z]{5,}", record["log"])).most_common(3)[-1][0]
        phrases = Counter(phrase for record in own for phrase in re.findall(r"[A-Za-z]{4,} (?=\S)", record["log"]))
        phrase = next(
            text for text, _ in phrases.most_common() if not any(text.lower() in log.lower() for log in others)
        )
        kinds = {
            "a number of five digits": partial(_count, f"service={service} 38926"),
            "one pod, and a word": partial(_count, f"kubernetes.pod={own[0]['kubernetes']['pod']} {word}"),
            "without a word": partial(_count, f"service={service} -{word}"),
            "its own phrase, and extract": partial(_count, f'"{phrase}" | extract "{phrase}<x>"', by="x"),
            "distinct ids": partial(_table, f"service={service} | stats distinct(trace_id)"),
        }
        questions |= {f"{label}: {kind}": question for kind, question in kinds.items()}
    return questions


def _count(search, side, **more):
    return ask("counts", {"step": "all", "q": search, **more}, side)


def _table(search, side):
    return urllib3.request("GET", f"http://{side.address}/v1/table", fields={"q": search}, timeout=60).json()["rows"]


def _look_up(sampled, number, side):
    return urllib3.request("GET", f"http://{side.address}/v1/messages/{sampled[side][number]}").status


def _sample_ids(side):
    """IDS ids that are evenly spread over the files."""
    files = _files(side)
    rows = [pq.read_metadata(file).num_rows for file in files]
    wanted = [sum(rows) * (2 * number + 1) // (2 * IDS) for number in range(IDS)]
    message_ids = []
    for file, (start, stop) in zip(files, itertools.pairwise(itertools.accumulate(rows, initial=0)), strict=True):
        if within := [row - start for row in wanted if start <= row < stop]:
            message_ids += pq.read_table(file, columns=["id"])["id"].take(within).to_pylist()
    return message_ids


def _consume(side):
    position, read = "", 0
    for _ in range(CONSUMED_PAGES):
        query = {"position": position, "limit": 1_000}
        page = urllib3.request("GET", f"http://{side.address}/v1/messages", fields=query, timeout=60).json()
        position, read = page["next"], read + len(page["messages"])
    return read


def _compare(name, sides, questions):
    """Ask both sides each question, and print the first time and the median of the others."""
    took_ms, answers = {side: [] for side in sides}, {}
    for number, question in enumerate(questions):
        for side in reversed(sides) if number % 2 else sides:
            began_s = time.perf_counter()
            answers[side] = question(side)
            took_ms[side].append(1_000 * (time.perf_counter() - began_s))
    ours, theirs = took_ms.values()
    pairs = {"first": (theirs[0], ours[0]), "median": (statistics.median(theirs[1:]), statistics.median(ours[1:]))}
    shown = "; ".join(f"{kind} {old:.1f} / {new:.1f} ms = {old / new:.2f}" for kind, (old, new) in pairs.items())
    is_same = answers[sides[0]] == answers[sides[1]]
    click.echo(f"{name}: {shown}; found {answers[sides[0]]}{'' if is_same else f', BUT {answers[sides[1]]} before'}")


if __name__ == "__main__":
    main()
