"""Tests of store_request_body: an upload without HTTP, and a request of the collector that is sent in parts."""

import gzip
import itertools

from common.errors import UnavailableError
from facade.client.batch_writes import Batches
from facade.ingest import store_request_body as sink_module
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.protocols import body_formats
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.store_request_body import Body, Producer, Sink
from tests.support.filtering import collect_body
from tests.support.ingest import stored


def test_a_listener_stores_without_http(system):
    """Its bytes are decompressed and parsed like those of a request."""
    sink, body = Sink(system.client, MessageMaker()), Body.of(gzip.compress(b'level=warn msg="disk full"\nstarted\n'))
    batch = sink.store(body_formats.DETECTED, body, Producer(), FormatOptions(default_fields={"host": "db"}))

    assert 2 == batch.stored
    assert batch.error is None
    assert [{"level": "warn", "host": "db"}, {"host": "db"}] == [fields for *_, fields in stored(system.http())]


def test_the_collector_learns_that_a_failed_request_may_be_partly_stored(http, monkeypatch):
    calls = itertools.count()
    outcomes_of = Batches.outcomes_of

    def failing_second(posts, entries, *arguments, **options):
        if next(calls):
            return [UnavailableError("logging-service", "no node")] * len(entries)
        return outcomes_of(posts, entries, *arguments, **options)

    monkeypatch.setattr(Batches, "outcomes_of", failing_second)
    monkeypatch.setattr(sink_module, "PAGE_MESSAGES", 1)  # each chunk is then a part
    monkeypatch.setattr(sink_module, "CHUNKS_AT_ONCE", 1)
    body = collect_body(b"disk full\n")
    partly = http.simulate_post("/v1/collect", json=body | {"chunks": body["chunks"] * 2})
    not_at_all = http.simulate_post("/v1/collect", json=collect_body(b"disk full\n"))
    assert 503 == partly.status_code == not_at_all.status_code
    assert "uuid" in partly.json
    assert "uuid" not in not_at_all.json


def test_the_collector_learns_which_chunk_of_a_request_in_parts_had_rejected_records(system, monkeypatch):
    monkeypatch.setattr(sink_module, "PAGE_MESSAGES", 1)  # each chunk is then a part
    expired, undated = b"2001-01-01T00:00:00Z a\n", b"a\n"
    chunks = [collect_body(data)["chunks"][0] for data in (expired, undated, undated, expired)]

    http = system.http(maker=MessageMaker(retention_days=1))
    answer = http.simulate_post("/v1/collect", json=collect_body(b"") | {"chunks": chunks}).json

    assert 2 == answer["stored"]
    assert [1, None, None, 1] == [chunk.get("rejected") for chunk in answer["chunks"]]
