"""The results of a batch, with repeated keys, wrong clocks and failing nodes."""

import json
import time

import pytest

from facade.ingest.api.post_messages_handler import RESULTS_THAT_FIT
from tests.support.bodies import JSON, NDJSON
from tests.support.facade import NODES
from tests.support.filtering import collect_body


@pytest.mark.parametrize("content_type", [JSON, NDJSON])
def test_each_message_of_a_batch_has_its_own_result(http, content_type):
    """Results are in order; an invalid message is named by its index and the reason, and the others are stored.

    The status is 400, so that a program that reads only the status does not take the batch for stored.
    """
    sent = [{"msg": "a"}, {"msg": ""}, {"msg": "b"}, 5, {"msg": "x" * 70_000}, {"msg": "c"}]
    lines = [json.dumps(item) for item in sent]
    text = "\n".join(lines) + "\n\n" if content_type == NDJSON else f"[{','.join(lines)}]"
    posted = http.simulate_post("/v1/messages", body=text, content_type=content_type)
    results = posted.json["results"]

    assert 400 == posted.status_code
    assert NODES[0] == posted.headers["x-logging-node"]
    assert "3 of 6 messages are not valid, and only those were rejected; see results" == posted.json["detail"]
    assert [None, 1, None, 3, 4, None] == [item.get("index") for item in results]
    assert "No message provided" == results[1]["message"]
    assert "the body must be a JSON object, not a number" == results[3]["message"]
    assert "over the limit of 65536" in results[4]["message"]
    good = [item["id"] for item in results if "id" in item]
    assert good == sorted(good)
    messages = http.simulate_get("/v1/messages").json["messages"]
    assert [("a", good[0]), ("b", good[1]), ("c", good[2])] == [(item["msg"], item["id"]) for item in messages]


@pytest.mark.slow
def test_a_batch_of_ten_thousand_messages_is_stored(http):
    """It takes several requests to a node."""
    lines = '{"msg":"x"}\n' * 10_000
    posted = http.simulate_post("/v1/messages", body=lines, content_type=NDJSON)

    assert 200 == posted.status_code
    assert 10_000 == len({item["id"] for item in posted.json["results"]})
    assert 10_000 == len(http.simulate_get("/facade").json["logs"])


@pytest.mark.slow
def test_a_batch_that_no_node_confirmed_has_an_unknown_outcome(system, http):
    """The response is 503: the messages that were sent may be stored, the others were not sent; each has its id."""
    for node in NODES:
        system.transport.hang(node)
    posted = http.simulate_post("/v1/messages", body='{"msg":"x"}\n' * 8_001, content_type=NDJSON)
    results = posted.json["results"]

    assert 503 == posted.status_code
    assert "1" == posted.headers["retry-after"]
    assert 8_001 == len(results)
    assert "it may still be stored" in results[0]["message"]
    assert "it was not sent, because an earlier one failed" == results[-1]["message"]
    assert 36 == len(results[0]["id"])


def test_a_batch_with_keys_can_be_sent_again(http):
    """Each message is stored once, under its first id; one without a key is stored again."""
    lines = [{"msg": "a", "key": "k1"}, {"msg": "b"}, {"msg": "c", "key": "k2", "fields": {"n": 1}}]
    first, again = (http.simulate_post("/v1/messages", json=lines) for _ in range(2))
    one, two, three = first.json["results"]

    assert [200, 200] == [first.status_code, again.status_code]
    assert [one | {"replayed": True}, three | {"replayed": True}] == again.json["results"][::2]
    assert two["id"] != again.json["results"][1]["id"]
    assert ["a", "b", "c", "b"] == http.simulate_get("/facade").json["logs"]


def test_a_key_of_another_message_is_an_error_of_its_line(http):
    """The others are stored; also within one batch, and for other fields."""
    http.simulate_post("/v1/messages", json={"msg": "a", "key": "k1"})
    lines = [{"msg": "b", "key": "k1"}, {"msg": "c", "key": "k2"}, {"msg": "c", "key": "k2", "fields": {"n": 1}}]
    posted = http.simulate_post("/v1/messages", json=lines)

    wrong = "the idempotency key was sent with another message before"
    assert 400 == posted.status_code
    assert [wrong, None, wrong] == [one.get("message") for one in posted.json["results"]]
    assert ["a", "c"] == http.simulate_get("/facade").json["logs"]


def test_a_key_works_in_the_header_in_a_message_and_in_a_batch(http):
    """It is one key wherever it stands, but not two in one request."""
    headers = {"Idempotency-Key": "k"}
    posted = [
        http.simulate_post("/v1/messages", json={"msg": "a"}, headers=headers).json["id"],
        http.simulate_post("/v1/messages", json={"msg": "a", "key": "k"}).json["id"],
        http.simulate_post("/v1/messages", json=[{"msg": "a", "key": "k"}]).json["results"][0]["id"],
    ]
    differ = http.simulate_post("/v1/messages", json={"msg": "a", "key": "other"}, headers=headers)

    assert 1 == len(set(posted))
    assert 400 == differ.status_code
    assert "Idempotency-Key and the key in the message differ; give one of them" == differ.json["message"]


def test_a_record_from_the_future_has_the_time_of_its_arrival(system, http):
    """Also if the clocks of the nodes are a bit behind; its own time is a field."""
    for node in system.nodes.values():
        node.behind_ms = 2_000
    now_s = time.time()
    records = [{"log": text, "date": now_s + ahead_s} for text, ahead_s in (("a", 0), ("b", 59), ("c", 90), ("d", 30))]
    posted = http.simulate_post("/v1/messages?msg_field=log&time_field=date", json=records)

    assert 200 == posted.status_code
    stored = http.simulate_get("/v1/messages").json["messages"]
    assert {"a": None, "b": now_s + 59, "c": now_s + 90, "d": None} == {
        one["msg"]: one.get("fields", {}).get("date") for one in stored
    }


@pytest.mark.slow
def test_a_batch_goes_on_after_a_message_that_clocks_refuse(system, http):
    """Where the clocks are wrong and not the record, it is 503: the same record is stored when they are right."""
    for node in system.nodes.values():
        node.behind_ms = 40_000
    now_s = time.time()
    records = [{"log": str(number), "date": now_s + (30 if number == 7 else 0)} for number in range(1_500)]
    posted = http.simulate_post("/v1/messages?msg_field=log&time_field=date", json=records)

    assert 503 == posted.status_code
    assert [7] == [one["index"] for one in posted.json["results"] if "message" in one]
    assert 1_499 == len(http.simulate_get("/facade").json["logs"])


def test_a_repeat_of_the_collector_in_another_form_counts_as_stored(http):
    body = collect_body(b"disk full\n")
    http.simulate_post("/v1/collect?field.env=a", json=body)
    answer = http.simulate_post("/v1/collect?field.env=b", json=body).json
    assert 1 == answer["stored"]
    assert 1 == answer["differing"]
    assert "rejected" not in answer["chunks"][0]


def test_a_shipper_gets_a_count_instead_of_results_that_are_too_long(http):
    posted = http.simulate_post("/v1/messages?msg_field=log", json=[{"log": "a"}] * RESULTS_THAT_FIT)

    assert {"stored": RESULTS_THAT_FIT, "results": []} == posted.json
