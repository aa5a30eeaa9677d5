"""Decoding a push lets other requests run."""

import json

from facade.loki.storing import decoding as loki
from tests.support.facades.pauses import COUNT, checkpoints_in
from tests.support.ingest import field


def test_a_push_may_pause_at_each_label_each_pair_of_metadata_and_each_stream(monkeypatch):
    monkeypatch.setattr(
        "facade.ingest.stream_label_caches.ENTRY_CHARACTERS", 0
    )  # as for labels that are too long to be kept
    labels = ",".join(f'n{number}="a"' for number in range(COUNT))
    streams = json.dumps({"streams": [{"labels": labels, "values": [["1", "a"]]}] * COUNT}).encode()
    entry = field(1, field(2, field(3, field(1, b"n")) * 10 * COUNT))

    assert COUNT * (COUNT + 1) <= checkpoints_in(lambda: loki.parse_json(streams))
    assert 10 * COUNT <= checkpoints_in(lambda: loki.parse_protobuf(entry))
