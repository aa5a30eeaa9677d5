"""Tests of how large batches share the memory and the time of a facade with other requests."""

import gzip
from functools import partial

import pytest

from common.errors import RateError
from common.protocol.log_message import content_bytes
from common.protocol.requests_and_replies import LIST_BYTES, Append
from facade.client_disconnects import PEER, HttpPeer
from facade.compression_and_charsets import NDJSON, PROTOBUF
from facade.greenlet_scheduler import Semaphore
from facade.ingest import cooperative_yielding, memory_limits, store_request_body
from facade.ingest.memory_limits import Reservation, UploadSlots
from facade.ingest.sending import sender
from facade.ingest.sending.outgoing_batch import CHUNK_BYTES
from tests.support.ingest import otlp_record, otlp_request


def test_large_requests_wait_for_each_other_and_smaller_ones_pass(system):
    scheduler = system.scheduler
    budget = UploadSlots(scheduler, 2**20, system.client.memory)
    reservations = [Reservation(budget) for _ in range(memory_limits.MEDIUM_SLOTS - 1)]
    granted = [scheduler.started(partial(held.grow_to, memory_limits.LARGE_BYTES)) for held in reservations]

    scheduler.sleep(0.0)
    Reservation(budget).grow_to(memory_limits.MEDIUM_BYTES)
    for index, grant in enumerate(granted):
        scheduler.wait(grant)
        assert not any(later.done() for later in granted[index + 1 :])
        reservations[index].release()


def test_an_untrusted_sender_holds_one_slot_and_waits_in_its_own_queue(system):
    """Its small requests and the large ones of others pass. When its queue is full, it is told to slow down."""
    scheduler, medium_bytes = system.scheduler, memory_limits.MEDIUM_BYTES
    budget = UploadSlots(scheduler, 2**20, system.client.memory)
    flood = [Reservation(budget, "page") for _ in range(memory_limits.SENDER_QUEUE + 2)]
    *granted, refused = [scheduler.started(partial(held.grow_to, medium_bytes)) for held in flood]

    with pytest.raises(RateError):
        scheduler.wait(refused)
    Reservation(budget, "page").grow_to(memory_limits.SMALL_BYTES)
    Reservation(budget, "shop").grow_to(medium_bytes)
    Reservation(budget).grow_to(medium_bytes)
    assert 1 == sum(grant.done() for grant in granted)
    for reservation, grant in zip(flood, granted, strict=False):
        scheduler.wait(grant)
        reservation.release()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "limit", "value"),
    [
        (memory_limits, "LARGE_BYTES", 5_000_000),
        (store_request_body, "RECORDS", 1_999),
        (cooperative_yielding, "CHECKPOINTS", 100),
    ],
)
def test_a_body_over_a_limit_stores_nothing(system, monkeypatch, module, limit, value):
    """The response names the limit, and the memory is free for the next request."""
    monkeypatch.setattr(memory_limits, "EXPANSION", 0)
    monkeypatch.setattr(module, limit, value)
    http, body = system.http(), gzip.compress(otlp_request({"command": "x" * 3_000}, otlp_record("a" * 200) * 2_000))
    for _ in range(2):
        refused = http.simulate_post("/v1/logs", body=body, content_type=PROTOBUF)
        assert 413 == refused.status_code
        assert b"over the limit of" in refused.content
    assert [] == http.simulate_get("/facade").json["logs"]


@pytest.mark.parametrize(("has_neighbour", "parts"), [(False, [2_500, 200]), (True, [1, 625, 625, 625, 625, 200])])
def test_a_single_post_overtakes_a_large_batch(system, http, monkeypatch, has_neighbour, parts):
    """It is stored while the batch is decoded, and the batch then leaves room at the nodes for more."""
    monkeypatch.setattr(sender, "MEDIUM_BYTES", 100_000)
    monkeypatch.setattr(cooperative_yielding, "SHORT_TURN_S", 0)
    batch = partial(http.simulate_post, "/v1/messages", body='{"msg":"x"}\n' * 2_700, content_type=NDJSON)
    single = partial(http.simulate_post, "/v1/messages", json={"msg": "y"})

    assert 200 == system.scheduler.all([batch, single] if has_neighbour else [batch])[0].status_code
    assert parts == [len(request.messages) for _, request in system.transport.called if isinstance(request, Append)]


@pytest.mark.slow
@pytest.mark.parametrize(("key", "limit"), [("id", LIST_BYTES), ("none", CHUNK_BYTES)])
def test_long_messages_travel_in_smaller_parts(system, http, key, limit):
    """Their bytes count, not their characters, and the order is kept. Messages with keys are not packed."""
    texts = [f"{number}" + "é" * 600 * (number > 700) for number in range(1_500)]
    records = [{"log": text, "id": number} for number, text in enumerate(texts)]
    posted = http.simulate_post(f"/v1/messages?msg_field=log&key_field={key}", json=records)
    parts = [request.messages for _, request in system.transport.called if isinstance(request, Append)]

    assert 1_500 == posted.json["stored"]
    assert texts == [message.msg for part in parts for message in part]
    assert limit - 2_000 < max(sum(map(content_bytes, part)) for part in parts) <= limit


def test_a_long_message_for_the_plain_route_passes_a_full_queue_of_batches(http, monkeypatch):
    """That route takes no batches, and its message needs no slot."""
    monkeypatch.setattr(Semaphore, "waiting", 1)
    monkeypatch.setattr(Semaphore, "acquire", lambda *_: False)
    message = {"msg": "x" * 60_000}

    assert 503 == http.simulate_post("/v1/messages", json=[message]).status_code
    assert 200 == http.simulate_post("/facade", json=message).status_code


@pytest.mark.parametrize(("path", "status"), [("/v1/ingest", 503), ("/v1/messages", 200)])
def test_only_a_shipper_is_refused_by_a_queue_that_moves_slowly(http, monkeypatch, path, status):
    monkeypatch.setattr(Semaphore, "waiting", 1)
    monkeypatch.setattr(Semaphore, "acquire", lambda _self, _timeout_s, is_total=False: not is_total)
    peer = HttpPeer(lambda: -1, lambda _data: None)

    assert status == http.simulate_post(path, json=[{"msg": "x" * 60_000}], extras={PEER: peer}).status_code
