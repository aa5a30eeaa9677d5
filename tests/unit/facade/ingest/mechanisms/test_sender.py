"""Tests of facade.ingest.sending.sender: the order in which an upload is stored, and that of its outcomes."""

import time
from types import SimpleNamespace

import pytest

from common import ids
from common.protocol.messages import Appended
from common.telemetry.metrics import Timing
from facade.client.posts import Acknowledgements
from facade.ingest.encoding.maker import EncodedBatch
from facade.ingest.sending.batch import PreparedBatch
from facade.ingest.sending.sender import UploadSender

BY_STREAM = [range(stream, 210, 3) for stream in range(3)]


def test_the_streams_of_a_long_push_are_stored_in_the_order_of_time(http):
    start_ns = time.time_ns() - 10**9
    streams = [
        {"stream": {"app": f"app{lines[0]}"}, "values": [[str(start_ns + n * 10**6), f"line {n}"] for n in lines]}
        for lines in BY_STREAM
    ]
    assert 204 == http.simulate_post("/loki/api/v1/push", json={"streams": streams}).status_code

    arrived = http.simulate_get("/v1/messages?position=&limit=1000").json["messages"]
    assert [(f"line {n}", f"app{n % 3}") for n in range(210)] == [(m["msg"], m["fields"]["app"]) for m in arrived]


@pytest.mark.parametrize("form", [list, lambda outcomes: outcomes], ids=["one by one", "all at once"])
def test_the_outcomes_of_a_sorted_upload_have_its_own_order(form):
    message_ids = [ids.first_id(number) for lines in BY_STREAM for number in lines]
    batch = PreparedBatch()
    batch.add(EncodedBatch(message_ids, message_ids, [""] * 210, [""] * 210))
    posts = SimpleNamespace(outcomes_of_small=lambda sent, *_: form(Acknowledgements(sent, Appended(node="n:1"))))

    outcomes = UploadSender(SimpleNamespace(posts=posts), Timing(), None, sorts=True).send(batch).outcomes
    assert message_ids == [outcome.id for outcome in outcomes]
