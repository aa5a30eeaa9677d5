"""What shippers get from Elasticsearch's API: results, conflicts, and answers to their checks."""

import pytest

from tests.support.ingest import bulk, stored

TIME = "2025-11-24T08:00:00.000Z"
A, B = ({"@timestamp": TIME, "message": text} for text in "ab")


def statuses(response):
    """The action and the status of each item."""
    return [(name, result["status"]) for item in response.json["items"] for name, result in item.items()]


def test_each_action_has_its_own_result(http):
    """An invalid or unsupported one does not affect the others."""
    response = bulk(
        http,
        *({"index": {}}, A, {"index": {}}, "{broken", {"delete": {"_id": "1"}}, {"update": {"_id": "1"}}, {"doc": A}),
        *({"create": {"_index": "other"}}, B, {"index": {}}, {"message": ""}),
    )

    assert 200 == response.status_code
    assert response.json["errors"] is True
    assert [
        ("index", 201),
        ("index", 400),
        ("delete", 400),
        ("update", 400),
        ("create", 201),
        ("index", 200),
    ] == statuses(response)
    assert [("a", TIME, {"_index": "logs"}), ("b", TIME, {"_index": "other"})] == stored(http)
    assert "a" == http.simulate_get(f"/v1/messages/{response.json['items'][0]['index']['_id']}").json["msg"]


def test_index_and_id_are_the_idempotency_key(http):
    """A repetition stores nothing, and a changed document is a conflict instead of a silent loss."""
    same = {"_id": "é 1"}
    assert not bulk(http, {"create": same}, A).json["errors"]
    again = bulk(
        http, {"index": same}, A, {"create": same}, A, {"index": same}, B, {"index": same | {"_index": "x"}}, A
    )

    assert [200, 409, 409, 201] == [status for _, status in statuses(again)]
    assert ["logs", "x"] == [fields["_index"] for _, _, fields in stored(http)]


@pytest.mark.parametrize(
    "path", ["", "/", "/_license", "/_xpack", "/_nodes/ingest", "/_cluster/health", "/_cat/health"]
)
def test_the_checks_of_shippers_succeed(http, path):
    """Official clients require the product header."""
    for response in (http.simulate_get(f"/elastic{path}"), http.simulate_head(f"/elastic{path}")):
        assert 200 == response.status_code
        assert "Elasticsearch" == response.headers["X-Elastic-Product"]


@pytest.mark.parametrize(
    "call",
    [
        "GET _search",
        "POST logs/_search",
        "POST logs/events/_search",
        "POST logs/_doc/_delete_by_query",
        "PUT logs",
        "PUT _snapshot/a",
        "DELETE _template/a",
        "DELETE a/_doc/1",
    ],
)
def test_other_paths_say_that_there_is_only_ingestion(http, call):
    """Their bodies are not stored."""
    method, path = call.split()
    response = http.simulate_request(method, f"/elastic/{path}", json=A)

    assert 404 == response.status_code
    assert [] == stored(http)
    assert "only the ingestion" in response.json["error"]["reason"]


@pytest.mark.parametrize(
    "path",
    [
        "_ilm/policy/filebeat",
        "_index_template/filebeat-8.19.0",
        "_data_stream/filebeat-8.19.0",
        "_ingest/pipeline/filebeat-8.19.0-nginx-access-pipeline",
        "_template/fluentd",
        "%3Cecs-logstash-%7Bnow%2Fd%7D-000001%3E",
    ],
)
def test_what_shippers_install_is_acknowledged_with_a_warning(http, path):
    """They do not start otherwise. The body is not a log record."""
    responses = [http.simulate_request(method, f"/elastic/{path}", json=A) for method in ("HEAD", "GET", "PUT")]

    assert [(200, True)] * 3 == [(each.status_code, "ignores" in each.headers["Warning"]) for each in responses]
    assert {"acknowledged": True} == responses[-1].json
    assert [] == stored(http)


@pytest.mark.parametrize(
    ("headers", "address"),
    [
        ({"Host": "logs:5000"}, "logs:5000"),
        ({"Host": "[::1]"}, "[::1]:80"),
        ({"Host": "logs", "X-Forwarded-Proto": "https"}, "logs:443"),
    ],
)
def test_the_only_node_has_the_address_that_the_client_used(http, headers, address):
    """Fluentd replaces its connection, and loses the path, unless host, port and attributes are the same."""
    (node,) = http.simulate_get("/elastic/_nodes/http", headers=headers).json["nodes"].values()

    assert address == node["http"]["publish_address"]
    assert node.get("attributes") is None


@pytest.mark.slow
def test_the_response_to_fluent_bit_does_not_grow_with_its_chunk(http):
    """It reads only 512,000 bytes. Invalid lines show, but Fluent Bit finds a success and goes on."""
    body = '{"create":{"_index":"fluent-bit","_type":"_doc"}}\n{"log":"a"}\n' * 5_000 + '{"create":{}}\n{broken\n' * 9
    response = http.simulate_post("/elastic/_bulk", body=body, headers={"User-Agent": "Fluent-Bit"})

    assert 200 == response.status_code
    assert response.json["errors"] is True
    assert [("create", 201), ("create", 400)] == statuses(response)
    assert len(response.content) < 1_000


@pytest.mark.parametrize("agent", ["elastic-transport-ruby/8.3.0 (RUBY_VERSION: 3.2.2)", "Faraday v0.17.3"])
def test_fluentd_gets_a_final_status_for_a_conflict(http, agent):
    """It accepts a 409 only for `create`."""
    bulk(http, {"index": {"_id": "1"}}, A)
    response = bulk(http, {"index": {"_id": "1"}}, B, {"create": {"_id": "1"}}, A, agent=agent)

    assert [("index", 400), ("create", 409)] == statuses(response)


def test_a_repeated_chunk_of_fluent_bit_is_a_success(http):
    """It would retry for ever if all items were 409."""
    responses = [bulk(http, {"create": {"_id": "1"}}, A, agent="Fluent-Bit") for _ in range(2)]

    assert [False, False] == [response.json["errors"] for response in responses]
    assert 1 == len(stored(http))


@pytest.mark.parametrize(("path", "status"), [("_doc/1", 200), ("_create/1", 409), ("_doc/1?op_type=create", 409)])
def test_a_repeated_document_is_a_conflict_only_for_create(http, path, status):
    assert 201 == http.simulate_put(f"/elastic/logs/{path}", json={"message": "a"}).status_code
    assert status == http.simulate_put(f"/elastic/logs/{path}", json={"message": "a"}).status_code


def test_the_health_of_elasticsearch_is_red_while_the_server_stops(system):
    response = system.http(draining=lambda: True).simulate_get("/elastic/_cluster/health")
    assert 503 == response.status_code
    assert "red" == response.json["status"]


def test_fluent_bit_learns_of_an_invalid_document_and_of_the_stored_ones(http):
    response = bulk(http, {"index": {}}, "{broken", {"index": {}}, A, agent="Fluent-Bit")

    assert [("index", 400), ("index", 201)] == statuses(response)


def test_fluentd_gets_a_success_for_a_stored_document(http):
    assert [("index", 201)] == statuses(bulk(http, {"index": {}}, A, agent="fluentd"))
