"""The requests of Grafana's Loki data source, under the strict client."""

from urllib.parse import urlencode

import pytest

from tests.cluster.loki import reference
from tests.cluster.loki.client import PREFIX
from tests.cluster.loki.records import END_MS, MS, SPAN_MS, START_MS

RANGE = {"start": START_MS * MS, "end": END_MS * MS}


@pytest.fixture
def shop(lines):
    return reference.select(lines, reference.matcher("job", "=", "shop"))


def test_connection_test(loki):
    """Save & test expects one sample with the value 2."""
    points = loki.vector("vector(1)+vector(1)", time=4_000_000_000, direction="backward")

    assert [(frozenset(), 2)] == [(labels, value) for (labels, _), value in points.items()]


def test_search(loki, shop):
    """The builder's first query has an empty filter. Only configured fields are labels; the others are metadata."""
    entries = loki.entries('{job="shop"} |= ``', **RANGE, limit=1_000, direction="backward", step="1000ms")

    assert [(line.time_ns, line.text, reference.stream_of(line), line.labels, {}) for line in shop.lines] == [
        (entry.time_ns, entry.text, entry.stream, entry.labels, entry.parsed) for entry in entries
    ]


@pytest.mark.parametrize("step_ms", [1_000, 7_855, 60_000])
def test_volume_chart(loki, shop, step_ms):
    """The bars count each line once, under its normalised level."""
    step = f"{step_ms}ms"
    query = f'sum by (level, detected_level) (count_over_time({{job="shop"}} |= `` | drop __error__[{step}]))'

    points = loki.matrix(query, **RANGE, step=step, direction="backward", limit=1_000)

    counts = reference.over_time("count_over_time", shop, step_ms, by=["detected_level"])
    assert reference.points(counts, START_MS, END_MS, step_ms) == points
    assert len(shop.lines) == sum(points.values())


@pytest.mark.parametrize("parser", ["json", "logfmt"])
def test_message_label(loki, shop, parser):
    """After a parser, `msg` is the message, although ingestion keeps no such field."""
    entries = loki.entries(shop.text + f" | {parser}" + ' | msg="disk full" | line_format "{{.msg}}!"', **RANGE)

    parsed = reference.piped(shop, reference.parser(parser, msg="msg"))
    expected = [(line.time_ns, "disk full!") for line in parsed.lines if line.labels["msg"] == "disk full"]
    assert expected == [(entry.time_ns, entry.text) for entry in entries]


def test_older_lines(loki, shop):
    """Pages that end at the oldest time so far show each line once, also within a millisecond."""
    times = [RANGE["end"]]
    while entries := loki.entries(shop.text, start=RANGE["start"], end=times[0], limit=23):
        assert entries[-1].time_ns < times[0]
        times[:0] = [entry.time_ns for entry in entries]

    assert [line.time_ns for line in shop.lines] == times[:-1]


def test_context(loki, lines):
    """A selector of all labels of a line finds its neighbours, even if its service name is a fallback."""
    entries = loki.entries('{service_name=~".+"}', **RANGE)
    assert 100 == len(entries)
    for entry in {entry.stream["service_name"]: entry for entry in entries}.values():
        log = reference.select(lines, *(reference.matcher(name, "=", value) for name, value in entry.stream.items()))
        times = [line.time_ns for line in log.lines]
        index = times.index(entry.time_ns)

        before = loki.entries(log.text, start=RANGE["start"], end=entry.time_ns, limit=10, direction="backward")
        after = loki.entries(log.text, start=entry.time_ns, end=RANGE["end"], limit=10, direction="forward")

        assert times[index - 10 : index + 10] == [neighbour.time_ns for neighbour in before + after]


def test_label_browser_and_variables(loki, lines, shop):
    """Names, values and series are those of the range and the selector."""
    assert sorted(reference.STREAM_LABELS) == loki.data("labels", **RANGE)
    assert [] == loki.data("label/job/values", start=END_MS * MS, end=(END_MS + SPAN_MS) * MS)
    for name in reference.STREAM_LABELS:
        for selected, selector in ((lines, {}), (shop.lines, {"query": shop.text})):
            values = {line.labels[name] for line in selected if name in line.labels}
            assert sorted(values) == loki.data(f"label/{name}/values", **RANGE, **selector)

    series = loki.data("series", **RANGE, **{"match[]": [shop.text, '{app="web"}']})

    selected = shop.lines + [line for line in lines if line.labels.get("app") == "web"]
    streams = {tuple(sorted(reference.stream_of(line).items())) for line in selected}
    assert sorted(streams) == sorted(tuple(sorted(labels.items())) for labels in series)


def test_variable_with_many_values(loki, shop):
    """All values of a variable fit into a URL or a form."""
    query = '{job=~"(' + "|".join(f"job-{number}" for number in range(3_000)) + '|shop)"}'
    form = {"Content-Type": "application/x-www-form-urlencoded"}

    expected = loki.data("query_range", query=shop.text, **RANGE)

    assert expected == loki.data("query_range", query=query, **RANGE)
    assert (
        expected
        == loki.call("POST", f"{PREFIX}query_range", urlencode(RANGE | {"query": query}), form).document["data"]
    )


def test_size_estimate(loki, shop):
    """The editor reads four numbers without an envelope."""
    stats = loki.get("index/stats", query=shop.text, **RANGE).document

    assert dict.fromkeys(("streams", "chunks", "entries", "bytes"), int) == {
        name: type(value) for name, value in stats.items()
    }


@pytest.mark.parametrize(("sort", "extremes"), [("sort_desc", "topk"), ("sort", "bottomk")])
def test_table_panel(loki, shop, sort, extremes):
    """A ranking keeps its labels and its order."""
    sizes = reference.over_time("bytes_over_time", shop, SPAN_MS, by=["user"])

    points = loki.vector(f"{sort}({extremes}(3, {sizes.text}))", time=RANGE["end"])

    expected = reference.points(sizes, END_MS, END_MS).items()
    assert sorted(expected, key=lambda point: point[1], reverse=extremes == "topk")[:3] == list(points.items())
