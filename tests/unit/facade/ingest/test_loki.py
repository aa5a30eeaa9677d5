"""Tests of facade.ingest.protocols.loki."""

import json

import cramjam
import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from common.errors import RequestError, TooLargeError
from facade.ingest import jsontext
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.protocols import loki
from facade.ingest.records import gathered
from tests.support.ingest import field, stored

PATH, NS, TIME = "/loki/api/v1/push", "1763971200123000000", "2025-11-24T08:00:00.123Z"


def test_labels_metadata_and_json_lines_become_fields(http):
    """A member of a line does not replace a label, and a blank line is stored, as in Loki."""
    values = [[NS, "a\n", {"trace_id": "t"}], [NS, " "], [NS, '{"msg":"b","level":50,"n":1}'], [NS, '{"n":2}']]
    early = {"labels": r'{path="C:\Users"}', "entries": [{"ts": TIME, "line": "c"}]}
    response = http.simulate_post(PATH, json={"streams": [{"stream": {"level": "error"}, "values": values}, early]})

    assert 204 == response.status_code
    assert b"" == response.content
    assert [
        ("a", TIME, {"level": "error", "trace_id": "t"}),
        (" ", TIME, {"level": "error"}),
        ("b", TIME, {"level": "error", "level_extracted": 50, "n": 1}),
        ('{"n":2}', TIME, {"level": "error", "n": 2}),
        ("c", TIME, {"path": r"C:\Users"}),
    ] == stored(http)


@pytest.mark.parametrize("headers", [{}, {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}])
def test_protobuf_is_read_as_promtail_sends_it(http, headers):
    """Labels are quoted as in Go, and a line need not be UTF-8."""
    time = Timestamp(seconds=1763971200, nanos=123_000_000).SerializeToString()
    entry = field(1, time) + field(2, b"a\xff") + field(3, field(1, b"trace_id") + field(2, b"t"))
    stream = field(1, r'{app="é, \"b\"}", "k8s.pod"="\n"}'.encode()) + field(2, entry)
    body = bytes(cramjam.snappy.compress_raw(field(1, stream)))

    assert 204 == http.simulate_post(PATH, body=body, headers=headers).status_code
    assert [("aÿ", TIME, {"app": 'é, "b"}', "k8s.pod": "\n", "trace_id": "t"})] == stored(http)


@pytest.mark.parametrize(
    "streams", [None, [1], [{"stream": {}}], [{"labels": "{a}", "entries": []}], [{"values": [[NS, "a"], [NS]]}]]
)
def test_a_malformed_push_stores_nothing(http, streams):
    """The error has an example."""
    response = http.simulate_post(PATH, json={"streams": streams})

    assert 400 == response.status_code
    assert [] == stored(http)
    assert "like {" in response.json["detail"]


def test_a_line_older_than_retention_is_a_400_that_keeps_the_others(system):
    """Clients do not retry a 400."""
    http = system.http(maker=MessageMaker(retention_days=1))
    response = http.simulate_post(PATH, json={"streams": [{"values": [[NS, "old"], ["0", "new"]]}]})

    assert 400 == response.status_code
    assert ["new"] == [message[0] for message in stored(http)]


def test_an_empty_stream_does_not_affect_the_others(http):
    """Go writes null for an empty list."""
    response = http.simulate_post(PATH, json={"streams": [{"values": None}, {"values": [[NS, "a"]]}]})

    assert 204 == response.status_code
    assert [("a", TIME, {})] == stored(http)


def test_json_without_its_content_type_is_explained(http):
    """As in Loki, any other type means protobuf."""
    assert "Content-Type: application/json" in http.simulate_post(PATH, body='{"streams":[]}').json["detail"]


def records_of_stream(stream):
    return [
        record
        for batch in gathered(loki.parse_json(json.dumps({"streams": [stream]}).encode()))
        for record in batch.records()
    ]


@pytest.mark.parametrize("stream", [{"stream": ["app"], "values": []}, {"stream": {}}, {"stream": {}, "values": "a"}])
def test_a_stream_needs_labels_as_an_object_and_a_list_of_values(stream):
    with pytest.raises(RequestError, match="a stream needs"):
        records_of_stream(stream)


def test_the_error_for_malformed_labels_does_not_repeat_them():
    with pytest.raises(RequestError, match="label 2") as refused:
        records_of_stream({"labels": '{app="web", password=s3cr3t}', "values": []})
    assert "s3cr3t" not in str(refused.value)


def test_an_entry_that_cannot_be_decoded_costs_only_itself(monkeypatch):
    monkeypatch.setattr(jsontext, "SAFE_BYTES", 40)
    monkeypatch.setattr(jsontext, "VALUES", 10)
    values = [[NS, "wide", {"ids": [0] * 20}], [NS, "a"]]

    error, batch = gathered(loki.parse_json(json.dumps({"streams": [{"values": values}]}).encode()))

    assert isinstance(error, TooLargeError)
    assert ["a"] == batch.texts


def test_a_large_stream_is_read_in_pieces_without_loss(monkeypatch):
    monkeypatch.setattr(loki, "WHOLE_BYTES", 20)
    lines = ["a", "b", "a line that is longer than a piece", "c"]
    stream = field(1, b'{app="web"}') + b"".join(field(2, field(2, line.encode())) for line in lines)

    assert lines == [text for batch in gathered(loki.parse_protobuf(field(1, stream))) for text in batch.texts]


def test_labels_may_have_exactly_their_limit(monkeypatch):
    monkeypatch.setattr(loki, "LABELS_CHARACTERS", len('{a="b"}'))

    assert [] == records_of_stream({"labels": '{a="b"}', "values": []})
    with pytest.raises(TooLargeError):
        records_of_stream({"labels": '{a="bc"}', "values": []})


def test_an_error_passes_among_records_that_keep_the_time_of_their_sender():
    error = RequestError("invalid")

    assert [error, None] == [*loki.with_senders_times(iter([error, None]))]


def test_a_stream_of_protobuf_may_be_empty_and_an_entry_has_a_limit_on_its_metadata(monkeypatch):
    def push(pairs):
        entry = field(2, b"a") + field(3, field(1, b"n") + field(2, b"1")) * pairs
        return [*loki.parse_protobuf(field(1, field(1, b"{}")) + field(1, field(2, entry)))]

    monkeypatch.setattr(loki, "VALUES", 2)

    assert [{"n": "1"}] == [record.fields for record in push(1)]
    with pytest.raises(TooLargeError):
        push(2)


@pytest.mark.parametrize(("limit", "value"), [("SLICE_ITEMS", 2), ("LONG_STEP_BYTES", 70)])
def test_a_batch_has_limits_on_its_entries_and_on_their_bytes(monkeypatch, limit, value):
    monkeypatch.setattr(loki, "SHORTEST_BATCH", 2)
    monkeypatch.setattr(loki, limit, value)
    body = json.dumps({"streams": [{"stream": {}, "values": [[NS, line] for line in "abcd"]}]}).encode()

    assert [["a", "b"], ["c", "d"]] == [batch.texts for batch in loki.parse_json(body)]
