"""Tests of facade.loki.storing.decoding: a large push is decoded in bounded pieces."""

import json

import pytest

from common.errors import RequestError, TooLargeError
from facade.ingest import json_decoding
from facade.ingest.record_types import gathered
from facade.loki.storing import decoding as loki
from tests.support.ingest import field

PATH, NS, TIME = "/loki/api/v1/push", "1763971200123000000", "2025-11-24T08:00:00.123Z"


def records_of_stream(stream):
    return [
        record
        for batch in gathered(loki.parse_json(json.dumps({"streams": [stream]}).encode()))
        for record in batch.records()
    ]


def test_an_entry_that_cannot_be_decoded_costs_only_itself(monkeypatch):
    monkeypatch.setattr(json_decoding, "SAFE_BYTES", 40)
    monkeypatch.setattr(json_decoding, "VALUES", 10)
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
