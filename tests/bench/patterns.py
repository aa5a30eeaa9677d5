"""How well patterns agree with the published templates of Loghub's samples (https://github.com/logpai/loghub).

    python -m tests.bench.patterns FOLDER

FOLDER has NAME_2k.log and NAME_2k.log_structured.csv at any depth. The measure is the grouping accuracy: the share of
lines whose pattern has exactly the lines of their template.
"""

import csv
import statistics
from collections import defaultdict
from pathlib import Path

import click
import pyarrow as pa

from common.query import templates
from nodes.storage.read import forms


def groups(labels):
    """The sets of lines with equal labels."""
    lines = defaultdict(set)
    for line, label in enumerate(labels):
        lines[label].add(line)
    return set(map(frozenset, lines.values()))


def patterns_of(texts):
    """The template of each text."""
    found = forms.of_texts(pa.array(texts)).to_pylist()
    template_of = {form: template for template, members in templates.merged(set(found)) for form in members}
    return [template_of[form] for form in found]


def accuracy(texts, events):
    """The grouping accuracy."""
    return sum(map(len, groups(patterns_of(texts)) & groups(events))) / len(events)


@click.command()
@click.argument("folder", type=click.Path(exists=True))
def main(folder):
    """Print the accuracy for each sample."""
    results = []
    click.echo(f"{'sample':12} content  raw lines")
    for path in sorted(Path(folder).rglob("*_2k.log_structured.csv")):
        with path.open(newline="", encoding="utf-8") as file:
            rows = list(csv.DictReader(file))
        lines = path.with_name(path.name.removesuffix("_structured.csv")).read_text("utf-8").splitlines()
        events = [row["EventId"] for row in rows]
        results.append((accuracy([row["Content"] for row in rows], events), accuracy(lines, events)))
        click.echo(f"{path.name.partition('_')[0]:12} {results[-1][0]:7.1%} {results[-1][1]:10.1%}")
    content, raw = map(statistics.mean, zip(*results, strict=True))
    click.echo(f"{'mean':12} {content:7.1%} {raw:10.1%}")


if __name__ == "__main__":
    main()
