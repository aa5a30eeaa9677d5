"""Tests of common.query.protocol.tables and notifications: what a table passes on."""

import json

import pytest

from common.alerts.notifications import drop_texts
from common.errors import InvalidMessageError
from common.query.protocol.tables import PLAIN_BYTES, Answer, Skipped, Tabulated, decoded_plan, packed_rows


def test_an_answer_has_the_rows_of_all_pages_and_the_figures_of_the_first():
    long_row = ["x" * PLAIN_BYTES]
    second = Tabulated(rows=packed_rows(json.dumps([long_row]).encode()))
    answer = Answer([Tabulated(rows=b"[[1]]", messages=7, unmatched=2), second])
    assert len(second.rows) < PLAIN_BYTES
    assert [[1], long_row] == list(answer.rows())
    assert 7 == answer.messages
    assert 2 == answer.caveats.unmatched


def test_caveats_travel_whole_but_only_for_the_columns_of_the_table():
    page = Tabulated(rows=b"[]", skipped=(Skipped("sum", 3, "n/a"),), approximate=("p99",), unmatched=2, hint="a hint")
    caveats = page.caveats
    caveats.approximate.add("dropped")
    assert page == Tabulated(rows=b"[]").with_caveats(caveats, ["sum", "p99"])


def test_only_a_column_that_quotes_an_erased_message_is_dropped():
    values, sources = drop_texts(
        (("first", "secret"), ("last", "kept"), ("count", 2)), (("first", "1"), ("last", "2")), {"1"}
    )
    assert {"last": "kept", "count": 2} == dict(values)
    assert {"last": "2"} == dict(sources)


def test_an_invalid_plan_is_an_invalid_message():
    with pytest.raises(InvalidMessageError, match="plan"):
        decoded_plan('{"type":"unknown"}')
