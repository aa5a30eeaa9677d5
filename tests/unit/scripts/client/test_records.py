"""Tests of scripts.client.log_record_json."""

import json
import logging

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from scripts.client.log_record_json import LONGEST, line_of


def stored(text="text", fields=(), **extra):
    return json.loads(line_of(logging.makeLogRecord({"name": "shop", **extra}), text, dict(fields)))


def test_extra_overrides_the_fields_of_the_handler_unless_it_is_none():
    record = stored(fields={"a": 1, "b": 1}, a=2, b=None, logger="own", created=5.0)
    assert record.items() >= {"a": 2, "b": 1, "logger": "shop", "extra.logger": "own", "_time": 5.0}.items()


def test_a_text_is_cut_only_beyond_the_limit_of_a_server_so_that_the_server_reports_it():
    assert LONGEST_ENTRY_BYTES < len(stored("x" * 2 * LONGEST)["_msg"]) <= LONGEST


def test_numbers_and_none_keep_their_types_unless_an_integer_is_too_long_for_python():
    huge = 1 << 13_999
    assert [1, 0.5, None, hex(huge)] == stored(values=[1, 0.5, None, huge])["values"]


def test_the_attributes_that_logging_sets_are_no_fields():
    assert {"_msg", "_time", "_key", "level", "logger", "handler.host"} == stored().keys()


def test_containers_end_at_a_depth_of_sixteen():
    nested = "core"
    for _ in range(17):
        nested = [nested]
    assert "[" * 16 + '"..."' + "]" * 16 == json.dumps(stored(nested=nested)["nested"])


def test_a_short_field_is_whole_although_long_ones_have_used_up_the_room():
    record = stored(fields=dict.fromkeys("abcde", "x" * LONGEST), last="y" * 100)
    assert len(record["a"]) > LONGEST - 100
    assert len(record["e"]) < 200
    assert "y" * 100 == record["last"]
