"""The shortcut for short streams, and all that is remembered between pushes, change no stored byte."""

import json
import random

import pytest

from common.config import Limits
from facade.ingest import stream_label_caches
from facade.ingest.encoding.message_maker import MessageMaker
from facade.loki.storing import fields_to_restore_lines
from facade.loki.storing.json_line_signatures import PushReader
from tests.support.json_lines import LABELS, NOW_S, ODD_MEMBERS, ODD_TEXTS
from tests.unit.facade.loki.pushing import pushed_messages

TIME, TIME_NS = "2026-11-24T07:00:00.120Z", (NOW_S - 3_600) * 10**9 + 120 * 10**6
JSON = f'{{"time":"{TIME}","level":"info","msg":"said \\"hi\\"","req":{{"id":7,"ok":true}},"nil":null,"100%":2.5}}'
ACCESS = '::1 - - [24/Nov/2026:07:00:00 +0000] "GET / HTTP/1.1" 200 1'
SIMPLE = (
    JSON,
    JSON.replace('":', '": ').replace(',"', ', "') + "\n",
    JSON.replace(TIME, "2026-11-24T08:00:00.120+01:00"),
    JSON.replace(TIME, "2026-11-24T07:00:00.120000007Z"),
    f'{{"timestamp":{TIME_NS / 1e9},"message":"café","status":"ok"}}',
    '{"msg":"undated"}',
    f'ts={TIME} level=info msg="paid in full" took=2.5 n=11\r\n',
    ACCESS,
    f"{TIME} ERROR failed\n\tat a.B.c(B.java:1)",
)
ODD_TIMES = (TIME[:-1], "2026-02-30T07:00:00.120Z", "2026-11-24T06:59:60.120Z", "2026-11-25T07:00:00.120Z", "", "7")
ODD_NUMBERS = ("2.50", "0.00001", "-0", "-0.0", "1e3", "07", "2.", "9" * 25, "1.0000000000000001", "false", "null")
ODD = (
    *(line.replace(TIME, time) for line in (JSON, SIMPLE[6]) for time in ODD_TIMES),
    *(line.replace("2.5", number) for line in (JSON, SIMPLE[6]) for number in ODD_NUMBERS),
    *(SIMPLE[4].replace(str(TIME_NS / 1e9), number) for number in ODD_NUMBERS),
    *(f"{JSON[:-1]},{member}}}" for member in ODD_MEMBERS),
    *(json.dumps({"msg": text}, ensure_ascii=False) for text in ODD_TEXTS),
    *ODD_TEXTS,
    *(
        f"{TIME} {ACCESS}",
        f"{ACCESS} job=7",
        f"date={TIME} n=1",
        'msg="a n=2" b=1',
        json.dumps({"time": TIME, "msg": TIME}),
        json.dumps({"msg": "C:\\n"}),
        '{"msg":"a","status":"error","ddsource":"x"}',
    ),
)
DELAYS_NS = (0, 400_000, -400_000, 3_000_000, 2 * 10**9)
OUTER = (*LABELS, {"n": 1}, {"n": True}, {"req": {"id": 7}}, {"msg": "undated"}, {"detected_level": "INF"})


def push_of(entries):
    """A stream for each line with its delay, its labels and its metadata."""
    streams = [
        {"stream": labels, "values": [[str(TIME_NS + delay_ns), line, metadata]]}
        for line, delay_ns, labels, metadata in entries
    ]
    return json.dumps({"streams": streams}).encode()


def stored(body, limits=None, **options):
    messages = pushed_messages(body, MessageMaker(limits, now_ms=lambda: NOW_S * 1_000), **options)
    return [(message.id[:18], message.msg, message.fields) for message in messages]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 5), marks=pytest.mark.slow)])
def test_the_shortcut_stores_the_same_bytes_as_the_general_steps(monkeypatch, seeds):
    for seed in seeds:
        choice = random.Random(seed).choice
        outer = (*OUTER, *[{}] * 20) if seed else [{}]
        body = push_of((line, choice(DELAYS_NS), choice(outer), choice(outer)) for line in (*SIMPLE * 10, *ODD * 2))
        limits = Limits(fields=8, fields_bytes=1_024, message_bytes=512) if seed % 4 == 3 else None
        options = {"limits": limits, "keeps_times": seed % 5 == 4}

        with monkeypatch.context() as patch:
            patch.setattr("facade.loki.storing.formats.PushSteps.fast_reader", None)
            patch.setattr(fields_to_restore_lines._ValueLocations, "try_apply_to", lambda *_: False)
            expected = stored(body, **options)

        assert expected == stored(body, **options), f"seed {seed}"


def test_usual_lines_take_the_shortcut_from_the_second_push_on(monkeypatch):
    monkeypatch.setattr(stream_label_caches, "CACHE_CHARACTERS", 10**9)
    body = push_of(
        (line, delay_ns, {"app": "web", "level": "info"}, metadata)
        for line in SIMPLE
        for delay_ns in DELAYS_NS
        for metadata in ({}, {"pod": "p"})
    )
    first = stored(body)
    monkeypatch.setattr(PushReader, "read", None)

    assert first == stored(body)


def test_the_layout_does_not_depend_on_the_previous_line():
    line = json.dumps({"time": TIME, "msg": "paid", "previous": 1})
    with_time_as_field = push_of([(line, 0, {"time": TIME}, {})])
    first = stored(with_time_as_field)
    stored(push_of([(line, 0, {"n": 1}, {})]))

    assert first == stored(with_time_as_field)


def test_a_cache_keeps_neither_large_entries_nor_too_many():
    cache = stream_label_caches.BoundedCache()
    for key in range(10_000):
        cache.put(key, "small", 0)
    cache.put("large", "large", stream_label_caches.ENTRY_CHARACTERS + 1)

    assert "small" == cache.get(9_999)
    assert cache.get(0) is None
    assert cache.get("large") is None
