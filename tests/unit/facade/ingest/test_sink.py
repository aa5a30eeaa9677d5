"""Tests of facade.ingest.sink: many messages in one upload."""

import gzip
import itertools
import json
import time

import pytest

from common.config import Limits
from common.errors import UnavailableError
from common.protocol.search import NAME_CHARACTERS
from facade import coding
from facade.api.write.messages import RESULTS_THAT_FIT
from facade.client.posts import Posts
from facade.ingest import sink as sink_module
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.protocols import table
from facade.ingest.protocols.table import FormatOptions
from facade.ingest.sink import Body, Producer, Sink
from tests.support.facade import NODES
from tests.support.filtering import collect_body
from tests.support.ingest import stored


@pytest.mark.parametrize("content_type", [coding.JSON, coding.NDJSON])
def test_each_message_of_a_batch_has_its_own_result(http, content_type):
    """Results are in order; an invalid message is named by its index and the reason, and the others are stored.

    The status is 400, so that a program that reads only the status does not take the batch for stored.
    """
    sent = [{"msg": "a"}, {"msg": ""}, {"msg": "b"}, 5, {"msg": "x" * 70_000}, {"msg": "c"}]
    lines = [json.dumps(item) for item in sent]
    text = "\n".join(lines) + "\n\n" if content_type == coding.NDJSON else f"[{','.join(lines)}]"
    posted = http.simulate_post("/v1/messages", body=text, content_type=content_type)
    results = posted.json["results"]

    assert 400 == posted.status_code
    assert NODES[0] == posted.headers["x-logging-node"]
    assert "3 of 6 messages are not valid, and only they are not stored; see results" == posted.json["detail"]
    assert [None, 1, None, 3, 4, None] == [item.get("index") for item in results]
    assert "No message provided" == results[1]["message"]
    assert "the body must be a JSON object, not a number" == results[3]["message"]
    assert "over the limit of 65536" in results[4]["message"]
    good = [item["id"] for item in results if "id" in item]
    assert good == sorted(good)
    messages = http.simulate_get("/v1/messages").json["messages"]
    assert [("a", good[0]), ("b", good[1]), ("c", good[2])] == [(item["msg"], item["id"]) for item in messages]


def test_a_batch_of_over_ten_thousand_messages_is_refused(http):
    refused = http.simulate_post("/v1/messages", body='{"msg":"x"}\n' * 10_001, content_type=coding.NDJSON)

    assert 400 == refused.status_code
    assert "a batch has 1 to 10000 messages, not more" == refused.json["message"]
    assert [] == stored(http)


@pytest.mark.slow
def test_a_batch_of_ten_thousand_messages_is_stored(http):
    """It takes several requests to a node."""
    lines = '{"msg":"x"}\n' * 10_000
    posted = http.simulate_post("/v1/messages", body=lines, content_type=coding.NDJSON)

    assert 200 == posted.status_code
    assert 10_000 == len({item["id"] for item in posted.json["results"]})
    assert 10_000 == len(http.simulate_get("/facade").json["logs"])


@pytest.mark.slow
def test_a_batch_that_no_node_confirmed_has_an_unknown_outcome(system, http):
    """The response is 503: the messages that were sent may be stored, the others were not sent; each has its id."""
    for node in NODES:
        system.transport.hang(node)
    posted = http.simulate_post("/v1/messages", body='{"msg":"x"}\n' * 8_001, content_type=coding.NDJSON)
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


def test_a_listener_stores_without_http(system):
    """Its bytes are decompressed and parsed like those of a request."""
    sink, body = Sink(system.client, MessageMaker()), Body.of(gzip.compress(b'level=warn msg="disk full"\nstarted\n'))
    batch = sink.store(table.DETECTED, body, Producer(), FormatOptions(default_fields={"host": "db"}))

    assert 2 == batch.stored
    assert batch.error is None
    assert [{"level": "warn", "host": "db"}, {"host": "db"}] == [fields for *_, fields in stored(system.http())]


@pytest.mark.parametrize("encode", [bytes, gzip.compress])
@pytest.mark.parametrize(("size", "status"), [(65_536, 200), (65_537, 413)])
def test_a_body_may_have_exactly_its_limit_also_after_decompression(system, encode, size, status):
    http = system.http(maker=MessageMaker(Limits(batch_bytes=65_536)))
    assert status == http.simulate_post("/v1/ingest", body=encode(b"a" * size)).status_code


def test_a_field_of_the_query_precedes_a_header_of_syslog_ng(http):
    headers = {"X-Syslog-Host": "header", "X-Syslog-Program": "cron"}
    http.simulate_post("/v1/ingest?field.host=query", body="a", headers=headers)
    (message,) = http.simulate_get("/v1/messages").json["messages"]
    assert {"host": "query", "program": "cron"} == message["fields"]


def test_a_record_whose_time_is_in_the_future_counts_as_undated(http):
    assert 1 == http.simulate_post("/v1/ingest", json={"message": "a", "time": "2200-01-01T00:00:00Z"}).json["undated"]


def test_a_request_of_only_dropped_and_invalid_records_is_no_error(http):
    answer = http.simulate_post("/v1/ingest?drop=noise", json=[{"message": "noise"}, 5]).json
    assert 1 == answer["dropped"]
    assert 1 == answer["rejected"]
    assert answer["message"].startswith("record 2:")


def test_a_repeat_of_the_collector_in_another_form_counts_as_stored(http):
    body = collect_body(b"disk full\n")
    http.simulate_post("/v1/collect?field.env=a", json=body)
    answer = http.simulate_post("/v1/collect?field.env=b", json=body).json
    assert 1 == answer["stored"]
    assert 1 == answer["differing"]
    assert "rejected" not in answer["chunks"][0]


def test_the_collector_may_leave_out_the_backlog_before_a_time(http):
    body = collect_body(b"2024-01-01T07:59:59Z before\n2024-01-01T08:00:00Z since\n")
    assert 1 == http.simulate_post("/v1/collect?since=2024-01-01T08:00:00Z", json=body).json["stored"]


def test_the_collector_learns_that_a_failed_request_may_be_partly_stored(http, monkeypatch):
    calls = itertools.count()
    outcomes_of = Posts.outcomes_of

    def failing_second(posts, entries, *arguments, **options):
        if next(calls):
            return [UnavailableError("logging-service", "no node")] * len(entries)
        return outcomes_of(posts, entries, *arguments, **options)

    monkeypatch.setattr(Posts, "outcomes_of", failing_second)
    monkeypatch.setattr(sink_module, "PAGE_MESSAGES", 1)  # each chunk is then a part
    monkeypatch.setattr(sink_module, "CHUNKS_AT_ONCE", 1)
    body = collect_body(b"disk full\n")
    partly = http.simulate_post("/v1/collect", json=body | {"chunks": body["chunks"] * 2})
    not_at_all = http.simulate_post("/v1/collect", json=collect_body(b"disk full\n"))
    assert 503 == partly.status_code == not_at_all.status_code
    assert "uuid" in partly.json
    assert "uuid" not in not_at_all.json


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/v1/ingest", {"Idempotency-Key": "k"}),
        ("/v1/ingest?parse=no", {}),
        ("/v1/ingest?field.=a", {}),
        ("/loki/api/v1/push?time=line", {}),
    ],
)
def test_an_option_that_would_have_no_effect_is_refused(http, path, headers):
    assert 400 == http.simulate_post(path, json={"streams": []}, headers=headers).status_code


def test_the_parameters_of_a_shipper_name_different_members(http):
    def status(query):
        return http.simulate_post(f"/v1/messages?{query}", json=[{"msg": "a"}]).status_code

    assert 400 == status("msg_field=a&key_field=a")
    assert 400 == status("msg_field=msg&results=some")
    assert 200 == status("results=all")
    assert 200 == status(f"msg_field=msg&key_field={'k' * NAME_CHARACTERS}")


def test_a_shipper_gets_a_count_instead_of_results_that_are_too_long(http):
    posted = http.simulate_post("/v1/messages?msg_field=log", json=[{"log": "a"}] * RESULTS_THAT_FIT)

    assert {"stored": RESULTS_THAT_FIT, "results": []} == posted.json


def test_the_collector_learns_which_chunk_of_a_request_in_parts_had_rejected_records(system, monkeypatch):
    monkeypatch.setattr(sink_module, "PAGE_MESSAGES", 1)  # each chunk is then a part
    expired, undated = b"2001-01-01T00:00:00Z a\n", b"a\n"
    chunks = [collect_body(data)["chunks"][0] for data in (expired, undated, undated, expired)]

    http = system.http(maker=MessageMaker(retention_days=1))
    answer = http.simulate_post("/v1/collect", json=collect_body(b"") | {"chunks": chunks}).json

    assert 2 == answer["stored"]
    assert [1, None, None, 1] == [chunk.get("rejected") for chunk in answer["chunks"]]


def test_a_field_in_the_url_of_pythons_handler_is_stored_once(http):
    http.simulate_get("/v1/ingest?field.env=prod&name=app&msg=a&levelname=INFO&created=1763971200")

    assert [{"env": "prod", "name": "app", "levelname": "INFO"}] == [fields for *_, fields in stored(http)]
