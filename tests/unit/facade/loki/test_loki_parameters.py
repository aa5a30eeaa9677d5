"""The defaults and limits of the parameters of Loki's API, and the form of its values."""

import json
from urllib.parse import urlencode

import pytest
from falcon.testing import create_req

from common import ids
from common.errors import RequestError
from common.query.loki.run_pipeline_on_line import LabelledLine
from facade.loki import response_encoding
from facade.loki.logql.fetch_log_lines import StreamEntry
from facade.loki.logql.metrics.evaluation import Series
from facade.loki.parameters import FLAGS_HEADER, FORM_BYTES, Parameters, TimeRange, wants_categories
from facade.query.table_handler import FORM

NOW_S = 1_700_000_000
SECOND_NS = 10**9


@pytest.fixture
def given(monkeypatch):
    monkeypatch.setattr(ids, "now_ms", lambda: NOW_S * 1_000 - 1)
    return lambda **params: Parameters(create_req(query_string=urlencode(params, doseq=True)))


@pytest.mark.parametrize(
    ("params", "start_s"),
    [
        ({}, NOW_S - 3_600),
        ({"since": "5m"}, NOW_S - 300),
        ({"since": "5m", "end": NOW_S - 100}, NOW_S - 400),
        ({"since": "5m", "end": NOW_S + 100}, NOW_S - 300),
        ({"since": "5m", "start": 7}, 7),
        ({"end": 10}, 0),
        ({"start": -(10**18)}, 0),
        ({"start": "1969-12-31T00:00:00Z"}, 0),
        ({"start": -5}, 0),
    ],
)
def test_without_a_start_the_range_begins_before_its_end_or_now(given, params, start_s):
    assert given(**params).time_range().start_ns == start_s * SECOND_NS


def test_the_range_includes_the_current_millisecond(given):
    assert given().time_range().end_ns == NOW_S * SECOND_NS


def test_a_range_is_rounded_outwards_to_milliseconds():
    start_ms, end_ms = TimeRange(1_999_999, 3_000_001).bounds_ms
    assert start_ms == 1
    assert end_ms == 4


@pytest.mark.parametrize(("seconds", "step_ms"), [(10, 1_000), (3_600, 14_000)])
def test_the_default_step_gives_about_250_points_of_whole_seconds(given, seconds, step_ms):
    assert given().step_ms(TimeRange(0, seconds * SECOND_NS)) == step_ms


def test_a_limit_is_100_by_default_and_from_1_to_5000(given):
    assert given().limit() == 100
    assert given(limit=1).limit() == 1
    assert given(limit=5_000).limit() == 5_000
    for limit in (0, 5_001, "ten", "1_0"):
        with pytest.raises(RequestError, match="from 1 to 5000"):
            given(limit=limit).limit()


def test_a_parameter_may_be_repeated_only_with_the_same_value(given):
    assert given(query=["a", "a", ""]).query() == "a"
    with pytest.raises(RequestError, match="2 times"):
        given(query=["a", "b"]).query()


def test_the_flag_for_categories_may_stand_among_others():
    assert wants_categories(create_req(headers={FLAGS_HEADER: "other, categorize-labels"}))
    assert not wants_categories(create_req(headers={FLAGS_HEADER: "no-categorize-labels"}))


def test_categories_move_metadata_and_parsed_labels_from_the_stream_to_the_entry():
    line = LabelledLine("text", {"app": "web"}, {"trace": "t", "status": "200"})
    line.parsed.add("status")

    stream = json.loads(
        b"".join(response_encoding.streams([StreamEntry(ids.id_at(10**18, 0), line)], is_categorized=True))
    )

    assert stream["stream"] == {"app": "web"}
    [[_, _, categories]] = stream["values"]
    assert categories == {"structuredMetadata": {"trace": "t"}, "parsed": {"status": "200"}}


def test_the_time_of_a_point_has_a_fraction_only_if_it_needs_one():
    encoded = b"".join(response_encoding.matrix([Series({}, [(1_000, 1.0), (1_500, 2.5)])]))
    assert b'[[1,"1"],[1.5,"2.5"]]' in encoded


@pytest.mark.parametrize(
    ("name", "text"), [("start", "2026-13-45T08:00:00Z"), ("end", "5m"), ("since", "99999y"), ("since", "0s")]
)
def test_an_invalid_time_or_duration_is_refused_by_its_name(given, name, text):
    with pytest.raises(RequestError, match=f"^{name} must"):
        given(**{name: text}).time_range()


def test_only_a_single_moment_is_widened_for_a_list(given):
    assert given(start=310, end=311).list_range() == TimeRange(310 * SECOND_NS, 311 * SECOND_NS)
    assert given(start=310, end=310).list_range() == TimeRange(300 * SECOND_NS, 600 * SECOND_NS)


def test_a_post_without_a_body_needs_no_content_type():
    assert Parameters(create_req(method="POST", query_string="query=a")).query() == "a"


def test_a_form_may_have_its_full_size_but_no_more_than_1000_fields():
    def posted(body):
        return Parameters(create_req(method="POST", body=body, headers={"Content-Type": FORM}))

    assert posted("query=a&x=".ljust(FORM_BYTES, "x")).query() == "a"
    with pytest.raises(RequestError, match="must be a form"):
        posted("&".join(["x=1"] * 1_001))
