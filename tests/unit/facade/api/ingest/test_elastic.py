"""Tests of facade.api.ingest.elastic."""

import json

import pytest

from tests.support.ingest import stored

TIME = "2025-11-24T08:00:00.000Z"
A, B = ({"@timestamp": TIME, "message": text} for text in "ab")


def bulk(http, *lines, path="/elastic/logs/_bulk"):
    """Post lines, each a text or a JSON value."""
    return http.simulate_post(path, body="\r\n".join(x if isinstance(x, str) else json.dumps(x) for x in lines))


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

    assert (200, True) == (response.status_code, response.json["errors"])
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
    "lines", [[], [A], [{"index": {}}, A, "x"], [{"index": {}}], [{"index": {"_id": "x" * 513}}, A]]
)
def test_a_malformed_action_refuses_the_request(http, lines):
    """The following lines could not be paired."""
    response = bulk(http, *lines)

    assert (400, 400, []) == (response.status_code, response.json["status"], stored(http))


@pytest.mark.parametrize("rest", ["_doc", "_doc/1", "_create/1", "events", "events/_bulk"])
def test_single_documents_and_types_are_accepted(http, rest):
    """Older clients put a type into the path."""
    lines = [{"index": {}}, A] if "_bulk" in rest else [A]

    assert (200 if "_bulk" in rest else 201) == bulk(http, *lines, path=f"/elastic/logs/{rest}").status_code
    assert [("a", TIME, {"_index": "logs"})] == stored(http)


@pytest.mark.parametrize("path", ["", "/", "/_license", "/_cluster/health", "/_cat/health"])
def test_the_checks_of_shippers_succeed(http, path):
    """Official clients require the product header."""
    for response in (http.simulate_get(f"/elastic{path}"), http.simulate_head(f"/elastic{path}")):
        assert (200, "Elasticsearch") == (response.status_code, response.headers["X-Elastic-Product"])


@pytest.mark.parametrize(
    "call",
    [
        "GET _search",
        "POST logs/_search",
        "POST logs/events/_search",
        "POST logs/_doc/_delete_by_query",
        "PUT logs",
        "PUT _template/a",
        "DELETE a/_doc/1",
    ],
)
def test_other_paths_say_that_there_is_only_ingestion(http, call):
    """Their bodies are not stored."""
    method, path = call.split()
    response = http.simulate_request(method, f"/elastic/{path}", json=A)

    assert (404, []) == (response.status_code, stored(http))
    assert "only ingestion" in response.json["error"]["reason"]
