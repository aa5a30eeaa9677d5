"""`python -m tests.tools.compare_loki --loki URL`: compares Threefold's answers with those of a Loki server."""

import functools
import random
import re
import sys
import tempfile
import textwrap
import uuid
from collections import Counter, defaultdict
from pathlib import Path

import click

from tests.support.clusters import compact_all
from tests.support.host import running_host
from tests.tools.compare_loki import verdicts
from tests.tools.compare_loki.answers import Server, with_levels
from tests.tools.compare_loki.cases import case_of, list_cases, random_cases, stream_cases
from tests.tools.compare_loki.streams import random_streams


@click.command()
@click.option("--loki", "url", required=True, help="The URL of a Loki that runs with loki.yaml of this package.")
@click.option("--queries", default=1_000, help="The number of generated queries.")
@click.option("--seed", default=0, help="Fixes the streams and the queries.")
@click.option("--public", type=click.File(), help="A file of further queries, one in each line.")
@click.option("--query", "only", multiple=True, help="Ask only this query, with various parameters.")
@click.option("--match", default="", help="Ask only the cases that match this regular expression.")
@click.option("--ignore-label", "ignored", multiple=True, help="Do not compare this label.")
@click.option("--read", type=click.Choice(["journal", "segments", "both"]), default="both", help="What we read.")
@click.option("--show", default=2, help="The number of examples of each kind of difference.")
def main(*, url, queries, seed, public, only, match, ignored, read, show):
    """Ask Loki and a new Threefold host about the same streams. The exit code is 1 if an answer differs."""
    streams = random_streams(seed)
    rng = random.Random(seed)
    if only:
        cases = list(dict.fromkeys(case_of(query, rng) for query in only for _ in range(6)))
    else:
        cases = stream_cases(streams) + list_cases(streams) + random_cases(streams, seed, queries)
        cases += [case_of(line.strip(), rng) for line in public or () if line.strip()]
    cases = [case for case in cases if re.search(match, str(case))]

    tenant = uuid.uuid4().hex
    with tempfile.TemporaryDirectory() as folder, running_host(Path(folder)) as host:
        threefold = Server(f"http://{host.settings.facade.address}")
        threefold.push(streams)
        levelled = with_levels(streams, threefold)
        loki = Server(url, tenant)
        loki.push(levelled)
        if not loki.ask(stream_cases(streams)[0]).items:
            raise click.ClickException("Loki does not return the pushed lines; start it with loki.yaml of this package")
        detecting_loki = Server(url, f"{tenant}-levels")
        detecting_loki.push(streams)
        _report_levels(levelled, detecting_loki)

        ask_loki = functools.cache(loki.ask)
        judged = []
        for source in ("journal", "segments") if read == "both" else (read,):
            if source == "segments":
                compact_all(host)
            earlier = set(judged)
            latest = [verdicts.judge(case, threefold.ask(case), ask_loki, ignored) for case in cases]
            _report_counts(source, latest)
            _report_examples([verdict for verdict in latest if verdict not in earlier], show)
            judged += latest
    sys.exit(any(verdict.outcome == verdicts.DIFFERENT for verdict in judged))


def _report_levels(streams, loki):
    texts = defaultdict(list)
    for stream in streams:
        for line, theirs in zip(stream.lines, loki.levels(stream), strict=True):
            if (ours := line.metadata["detected_level"]) != theirs:
                texts[stream.stored_labels["service_name"], ours, theirs].append(line.text)
    total = sum(len(stream.lines) for stream in streams)
    click.echo(f"== detected_level differs in {sum(map(len, texts.values()))} of {total} lines")
    for (service, ours, theirs), examples in sorted(texts.items()):
        click.echo(f"{len(examples):4} in {service}: ours {ours}, Loki {theirs}: {min(examples, key=len)[:100]!r}")


def _report_counts(source, judged):
    counts = Counter(verdict.outcome for verdict in judged)
    empty = sum(verdict.topic == "empty" for verdict in judged)
    outcomes = ", ".join(f"{count} {outcome}" for outcome, count in counts.most_common())
    click.echo(f"\n== {len(judged)} cases from the {source}: {outcomes}; {empty} of the equal ones are empty")


def _report_examples(judged, show):
    """Print the shortest queries of each kind. A refusal gets one example."""
    for outcome in (verdicts.WE_REFUSE, verdicts.LOKI_REFUSES, verdicts.BOTH_REFUSE, verdicts.DIFFERENT):
        by_topic = defaultdict(list)
        for verdict in sorted(judged, key=lambda verdict: len(verdict.case.query)):
            if verdict.outcome == outcome:
                by_topic[verdict.topic].append(verdict)
        for topic, members in by_topic.items():
            click.echo(f"-- {outcome}, {len(members)} times: {topic}")
            if outcome == verdicts.DIFFERENT:
                for verdict in members[:show]:
                    click.echo(f"   {verdict.case}\n{textwrap.indent(verdict.detail, ' ' * 7)}")
            else:
                click.echo(f"   {members[0].case}")


if __name__ == "__main__":
    main()
