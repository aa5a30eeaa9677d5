"""Tests of facade.ingest.api: the parameters of each route, and what its response tells a shipper."""

import json

import pytest

from common.errors import UnavailableError
from common.topics import FilterSettings
from facade.client_disconnects import PEER
from facade.ingest.api.post_messages_handler import FAILURES, RESULTS_THAT_FIT
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from tests.support.facade import NODES
from tests.support.facades.faulty_nodes import GONE, WAITS
from tests.support.filtering import JSON, collect_body, encoded
from tests.support.ingest import bulk, stored

A = {"@timestamp": "2025-11-24T08:00:00.000Z", "message": "a"}


def test_each_route_names_the_node_and_counts_dropped_records_only_if_there_are_some(system):
    http = system.http(filters=Filters({"": FilterSettings(drop=("noise",))}))
    batch = http.simulate_post("/v1/messages", json=[{"msg": "a"}])
    document = http.simulate_post("/elastic/logs/_doc", json=A)
    ingested = http.simulate_post("/v1/ingest", json={"msg": "a"})
    dropped = http.simulate_post("/v1/messages", json={"msg": "noise"})

    for response in (batch, document, ingested, bulk(http, {"index": {}}, A)):
        assert NODES[0] == response.headers["X-Logging-Node"]
        assert "X-Dropped-Records" not in response.headers
    assert ["results"] == [*batch.json]
    assert {"id", "time"} == batch.json["results"][0].keys()
    assert "created" == document.json["result"]
    assert "Elasticsearch" == document.headers["X-Elastic-Product"]
    assert 201 == dropped.status_code
    assert "Location" not in dropped.headers


def test_the_api_of_elasticsearch_answers_checks_only_when_they_are_read(http):
    for path in ("_license", "_cluster/health", "_nodes/http"):
        assert 404 == http.simulate_delete(f"/elastic/{path}").status_code
    assert {"logs": {}} == http.simulate_get("/elastic/_index_template/logs").json
    assert {"<logs-1>": {}} == http.simulate_get("/elastic/%3Clogs-1%3E").json


def test_a_document_keeps_its_id_and_fluentd_gets_a_409_for_another_one_that_it_creates(http):
    created = bulk(http, {"create": {"_id": "1"}}, A)
    other = bulk(http, {"create": {"_id": "1"}}, A | {"message": "other"}, agent="fluentd")

    assert "1" == created.json["items"][0]["create"]["_id"]
    assert 409 == other.json["items"][0]["create"]["status"]


def test_the_503_for_rsyslog_has_both_the_error_and_the_items(system, http):
    error = UnavailableError("logging-service", "no node")
    system.client.batches.outcomes_of_small = lambda messages, *_: [error] * len(messages)

    response = bulk(http, {"index": {}}, A, agent="")

    assert 503 == response.json["status"]
    assert "no node" in response.json["error"]["reason"]
    assert 429 == response.json["items"][0]["index"]["status"]


def test_files_may_have_several_drop_queries_but_no_unknown_parameter(http):
    queries = "drop=noise&drop=chatter"

    ingested = http.simulate_post(f"/v1/ingest?{queries}", body="noise\nchatter\nevent\n")
    collected = http.simulate_post(f"/v1/collect?{queries}", body=encoded(collect_body(b"event\n")), headers=JSON)

    assert "undated" in ingested.json
    assert 2 == ingested.json["dropped"]
    assert {"stored", "chunks", "cluster_id", "receipt"} == collected.json.keys()
    assert 400 == http.simulate_post("/v1/ingest?zone=UTC", body="a").status_code


def test_our_own_routes_do_not_read_the_lines_of_a_batch(http):
    line = '{"msg":"a","user":"ada"}'

    http.simulate_post("/v1/messages?msg_field=log", json=[{"log": line}])

    ((text, _, fields),) = stored(http)
    assert line == text
    assert {} == fields


def test_only_a_shipper_gets_a_summary_and_it_has_the_first_failures(system):
    http = system.http(filters=Filters({"": FilterSettings(drop=("noise",))}))
    batch = [{"msg": "a"}] + [{"msg": "noise"}] * RESULTS_THAT_FIT

    summary = http.simulate_post("/v1/messages?msg_field=msg", json=batch + [7] * (FAILURES + 1)).json

    assert 1 == summary["stored"]
    assert [*range(len(batch), len(batch) + FAILURES)] == [result["index"] for result in summary["results"]]
    assert len(batch) == len(http.simulate_post("/v1/messages", json=batch).json["results"])


def test_an_equal_batch_of_our_own_api_is_never_taken_for_a_repeat(http):
    for peer in (GONE, WAITS):
        http.simulate_post("/v1/messages", json=[{"msg": "a"}], extras={PEER: peer})

    assert 2 == len(stored(http))


@pytest.mark.parametrize(
    ("query", "headers", "topic"),
    [("", {}, "audit"), ("", {"X-Scope-OrgID": "web"}, "web"), ("?topic=default", {"X-Scope-OrgID": "web"}, "default")],
)
def test_the_parameter_precedes_the_tenant_and_the_tenant_the_index(system, query, headers, topic):
    http = system.http(topics=["web", "audit"])

    http.simulate_post(f"/elastic/audit/_doc{query}", body=json.dumps(A), headers=headers)

    (message,) = http.simulate_get("/v1/messages").json["messages"]
    assert topic == message.get("topic", "default")
