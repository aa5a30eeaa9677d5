"""Metric queries on pushed lines in a segment, whose indexes may answer in place of the lines."""

import json

import pytest

from common import ids
from common.protocol.log_message import Message
from tests.support.logql_questions import START_MS, asking, pushed
from tests.unit.facade.loki.pushing import pushed_messages

SHOP = '{app="shop"}'
FORMATTED = '| label_format copy="{{.app}}!"'  # The facade must read the lines to group by this label.
STREAMS = [
    (
        {"app": "shop"},
        {"zone": "east", "rack": "r1"},
        ["took=1s size=1KiB", "took=1m30s size=1.5kB", "took=2d level=error é"],
    ),
    ({"app": "shop", "zone": "west"}, {}, ['{"ts":"2026-01-01T00:00:01.000Z","level":"warn","msg":"slow"}']),
    ({"app": "mail"}, {}, ['{"zone":"north","msg":"sent"}']),
]


@pytest.fixture(scope="module")
def ask():
    streams = [
        {
            "stream": labels,
            "values": [[f"{START_MS + 1_000 * n}000000", line, metadata] for n, line in enumerate(lines, 1)],
        }
        for labels, metadata, lines in STREAMS
    ]
    body = json.dumps({"streams": streams}).encode()
    with asking(pushed_messages(body, keeps_times=True)) as ask:
        yield ask


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("sum by (app) (count_over_time({}[5m]))", {"mail": 1, "shop": 4}),
        ("sum by (zone) (count_over_time({}[5m]))", {"": 1, "east": 3, "west": 1}),
        ("sum by (zone) (count_over_time({} | json [5m]))", {"east": 3, "north": 1, "west": 1}),
        ("sum by (detected_level) (count_over_time({}[5m]))", {"error": 1, "unknown": 3, "warn": 1}),
        ("sum by (level) (count_over_time({} | json [5m]))", {"": 4, "warn": 1}),
        ('sum(count_over_time({rack=""}[5m]))', {"": 5}),
        ('sum(count_over_time({zone=~".+"}[5m]))', {"": 1}),
        ('sum(count_over_time({} | zone="east" [5m]))', {"": 3}),
        ('sum(count_over_time({} |= "2026-01-01T00" [5m]))', {"": 1}),
        (f"sum(sum_over_time({SHOP} | logfmt | unwrap duration(took) [5m]))", {"": 91}),
        (f"sum(sum_over_time({SHOP} | logfmt | unwrap bytes(size) [5m]))", {"": 2_524}),
        (f"sum by (copy) (sum_over_time({SHOP} | logfmt {FORMATTED} | unwrap duration(took) [5m]))", {"shop!": 91}),
        ('sum(bytes_over_time({} |= "é" [5m]))', {"": 22}),
        (f'sum by (copy) (bytes_over_time({{}} |= "é" {FORMATTED} [5m]))', {"shop!": 22}),
        ('sum(bytes_over_time({app="mail"} | json | line_format "{{.zone}}" [5m]))', {"": 5}),
        ('sum(bytes_over_time({app="mail"} | line_format "{{.app}}!" [5m]))', {"": 5}),
        (f"sum(count_over_time({SHOP} | logfmt | took > 2s or size > 1MB [5m]))", {"": 1}),
        (f'sum(count_over_time({SHOP} | logfmt | took > 1h | __error__!="" [5m]))', {"": 1}),
        (f"sum by (__error__) (count_over_time({SHOP} | logfmt | took > 1h [5m]))", {"LabelFilterErr": 1}),
        ("max by (app) (count_over_time({} | keep app, zone [5m]))", {"mail": 1, "shop": 3}),
        ('count_over_time({app="mail"} | json x="none" | keep x [5m])', {"=": 1}),
        ('sum without (app) (count_over_time({app="mail"} | json x="none" | keep app, x [5m]))', {"": 1}),
        (f"count_over_time({SHOP} {FORMATTED} | keep copy, zone [5m])", {"shop! east": 3, "shop! west": 1}),
        (f"sum without (zone) (count_over_time({SHOP} {FORMATTED} | keep copy, zone [5m]))", {"shop!": 4}),
        (f"max_over_time({SHOP} | logfmt | keep app, size | unwrap bytes(size) [5m])", {"shop": 1_500}),
    ],
)
def test_series_have_the_values_and_labels_that_loki_gives_them(ask, query, expected):
    """A series is named here by the values of its labels, with `=` for an empty one."""
    result = {" ".join(text or "=" for text in labels.values()): value for labels, [(_, value)] in ask(query)}

    assert result == expected


def test_a_segment_with_both_kinds_of_records_has_the_labels_of_each():
    [line] = pushed(["paid"], {"app": "shop"})
    line = line._replace(id=ids.first_id(START_MS + 1))
    other = Message(ids.first_id(START_MS + 2), "of another route", '{"zone":"south"}')

    with asking([line, other]) as ask:
        result = ask("sum by (zone) (count_over_time({}[5m]))")

    assert [series.labels for series in result] == [{}, {"zone": "south"}]
