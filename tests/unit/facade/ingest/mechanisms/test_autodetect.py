"""Tests of facade.ingest.protocols.autodetect: the limits of a large upload, and a failure in its middle."""

import json

import pytest

from common.errors import TooLargeError
from common.protocol.requests_and_replies import Code, Failure
from facade.ingest import json_decoding
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.protocols import autodetect
from facade.ingest.protocols.urlencoded import MEDIA_TYPE
from facade.ingest.record_types import gathered
from facade.ingest.sending.outgoing_batch import CHUNK_MESSAGES
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode

TIME, READ_AT = "2025-11-24T08:00:00.000Z", "2025-11-24T08:00:01.000Z"
RECORDS = [{"message": "Grüße", "time": TIME, "n": 1}, {"msg": "b", "ts": 1763971200, "fields": {"n": 2}}]


def post(http, body, query="", content_type=MEDIA_TYPE):
    """Post a body, by default as curl labels it."""
    return http.simulate_post(f"/v1/ingest?{query}", body=body, content_type=content_type)


@pytest.mark.slow
def test_a_503_says_how_much_is_stored():
    """Whoever sends the file again gets these records twice."""

    class FailingNode(MemoryNode):
        async def append(self, request):
            if request.messages[0].msg == "late":
                return Failure(code=Code.OVERLOADED, reason="too many requests are in flight")
            return await super().append(request)

    system = MemorySystem(FailingNode)
    response = post(system.http(), "early\n" * CHUNK_MESSAGES + "late")
    system.scheduler.close()

    assert 503 == response.status_code
    assert CHUNK_MESSAGES == response.json["stored"]
    assert f"{CHUNK_MESSAGES} records are stored" in response.json["detail"]


@pytest.mark.slow
def test_a_batch_that_is_wrapped_twice_is_not_limited_as_one_record(http, monkeypatch):
    """Its records are decoded one at a time."""
    monkeypatch.setattr(json_decoding, "SAFE_BYTES", 1_000)
    monkeypatch.setattr(json_decoding, "VALUES", 500)

    assert {"stored": 900} == post(http, json.dumps({"status": "ok", "data": {"logs": RECORDS[:1] * 900}})).json


def test_a_file_may_have_exactly_the_limit_of_lines(monkeypatch):
    monkeypatch.setattr(autodetect, "LINES", 2)

    assert 2 == len([*autodetect.parse(None, Inference(), b"a\nb\n")])
    with pytest.raises(TooLargeError):
        list(autodetect.parse(None, Inference(), b"a\nb\nc\n"))


def parsed(body, content_type=None, parse=autodetect.parse, **options):
    """The records of a body, before their lines are read."""
    items = parse(content_type, Inference(**options), body.encode())
    return [record for batch in gathered(filter(None, items)) for record in batch.records()]


def test_the_largest_member_of_an_envelope_is_decoded_one_record_at_a_time(monkeypatch):
    monkeypatch.setattr(json_decoding, "SAFE_BYTES", 1_000)
    monkeypatch.setattr(json_decoding, "VALUES", 50)
    batch = [{"msg": "a" * (json_decoding.CHUNK_BYTES // 50)}] * 60

    records = parsed(json.dumps({"result": "ok", "logs": batch}))

    assert [{"result": "ok"}] * 60 == [record.shared for record in records]
