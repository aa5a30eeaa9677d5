"""Tests of scripts.client.records."""

import json
import logging

from scripts.client.records import GAP, LONGEST, line_of


def stored(text="text", fields=(), **extra):
    return json.loads(line_of(logging.makeLogRecord({"name": "shop", **extra}), text, dict(fields)))


def test_extra_overrides_the_fields_of_the_handler_unless_it_is_none():
    record = stored(fields={"a": 1, "b": 1}, a=2, b=None, logger="own", created=5.0)
    assert record.items() >= {"a": 2, "b": 1, "logger": "shop", "extra.logger": "own", "_time": 5.0}.items()


def test_a_long_text_keeps_both_ends():
    text = stored("start" + "x" * LONGEST + "cause")["_msg"]
    assert text.startswith("start")
    assert text.endswith("cause")
    assert GAP in text
    assert len(text) <= LONGEST
