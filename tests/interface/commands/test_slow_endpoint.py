"""Finds a slow endpoint in plain nginx lines with the command line."""

import random
import re
import uuid
from datetime import UTC, datetime, timedelta

import pytest

from scripts.client import Client
from tests.support.commands import objects, on_terminal, run, url

BEGIN = datetime(2025, 3, 4, 12, tzinfo=UTC)
SLOW_SINCE = BEGIN + timedelta(minutes=102)
RANGE = ("--from", BEGIN.isoformat(), "--to", (BEGIN + timedelta(hours=3)).isoformat(), "--tz", "UTC")


def access_lines():
    """Yield 10,000 lines of three hours. Orders become 25 times slower, and the report is always slow."""
    rng = random.Random(1)
    for number in range(10_000):
        time, order = BEGIN + timedelta(seconds=number * 1.08), f"/api/orders/{rng.randrange(20_000)}"
        endpoints = [
            (order + rng.choice(["", "?full=1"]), 1.0 if time >= SLOW_SINCE else 0.04),
            (f"/api/users/{uuid.UUID(int=rng.getrandbits(128))}", 0.03),
            (f"/search?q=word{number}", 0.1),
            ("/api/report", 3.0),
        ]
        [(path, typical_s)] = rng.choices(endpoints, [20, 40, 38, 2])
        yield (
            f'10.0.0.{number % 200} - - [{time:%d/%b/%Y:%H:%M:%S %z}] "GET {path} HTTP/1.1" 200 512 "-" "curl/8.5" '
            f"rt={typical_s * rng.lognormvariate(0, 0.5):.3f}\n"
        )


@pytest.fixture(scope="module")
def log(module_host):
    """A host to which one command has sent the lines."""
    assert 0 == run(module_host, "send", "--parse", stdin="".join(access_lines())).returncode
    return module_host


def test_one_count_names_the_endpoint_that_became_slow_and_the_moment(log):
    """The endpoint that is always slow is not named."""
    ended = run(log, "count", "--by", "@shape(path)", "--of", "rt", "--step", "10m", *RANGE)
    header, *rows = (line.split("\t") for line in ended.stdout.splitlines())
    notes = ended.stderr.splitlines()

    assert ["time", "@shape(path)", "messages"] == header[:3]
    assert 10_000 == sum(int(row[2]) for row in rows)
    assert {"/api/orders/*", "/api/users/*", "/search", "/api/report"} == {row[1] for row in rows}
    assert re.search(r"/api/orders/\* is 2[4-6] times higher .* 2025-03-04T13:42:00", notes[0]), notes
    assert 1 == len(notes)


def test_a_count_by_month_names_the_values_that_it_skips(log):
    ended = run(log, "count", "--of", "path", "--step", "month", *RANGE, "--tz", "Europe/Berlin")

    assert ended.stdout.splitlines()[1].startswith("2025-03-01T00:00:00+01:00")
    assert "skipped values: 10,000 in path" in ended.stderr


def test_the_moment_does_not_depend_on_the_step(log):
    """The median of the hour in which the change begins stays as it was."""
    ended = run(log, "count", "--by", "@shape(path)", "--of", "rt", "--step", "1h", *RANGE)

    assert "since about 2025-03-04T13:42:00" in ended.stderr


def test_notes_lead_to_a_useful_dimension(log):
    """From a field with ids, and from one that does not exist."""
    assert "'@shape(path)' counts" in run(log, "count", "--by", "path", *RANGE).stderr
    assert "has a value for url" in run(log, "count", "--group", "method,url", *RANGE).stderr


def test_a_terminal_has_one_line_for_each_row_and_bars_for_the_median(log):
    """It is too narrow for all statistics."""
    shown = on_terminal(log, "count", "--by", "@shape(path)", "--of", "rt", "--step", "1h", *RANGE)
    bars = [line.count("█") for line in shown.splitlines() if re.search(r":00 .*/api/orders/\*", line)]

    assert 3 == len(bars)
    assert 0 == bars[0]
    assert bars[-1] > 0
    assert "wider terminal" in shown


def test_groups_are_sorted_by_a_statistic_in_every_form(log):
    """The rest has statistics, and the distribution has every number."""
    arguments = ("count", "--group", "method,@shape(path)", "--of", "rt", "--sort", "p95", "--top", "2", "--bins", "5")
    groups, bins = (
        [line.split("\t") for line in part.splitlines()] for part in run(log, *arguments).stdout.split("\n\n")
    )
    [document] = objects(run(log, *arguments, "-o", "ndjson").stdout)
    with Client(url(log)) as client:
        [step] = client.count(by="@shape(path)", of="rt", sort="p95", top=2, bins=5).steps

    assert ["@shape(path)", "/api/report", "/api/orders/*", "(other)"] == [row[1] for row in groups]
    assert ["/api/report", "/api/orders/*"] == list(step.by) == [group["values"][1] for group in document["groups"]]
    assert pytest.approx(step.rest.stats["max"], abs=0.01) == float(groups[-1][groups[0].index("max")])
    assert 10_000 == sum(int(row[2]) for row in bins[1:]) == sum(it.messages for it in step.distribution)
