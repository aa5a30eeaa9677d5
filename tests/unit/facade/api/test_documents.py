"""Tests of facade.api.health_and_status: health, readiness and limits over HTTP."""

from types import SimpleNamespace

import falcon
import falcon.testing
import pytest

from common import config
from common.protocol.requests_and_replies import PAGE_MESSAGES
from facade.api.health_and_status import client_limits, get_document
from facade.api.responses import Document
from tests.support.facade import NODES, OTHER_REGISTRY, REGISTRY


def probe(system, path, *, draining=False):
    """The response of a new facade, which has cached nothing yet."""
    return system.http(draining=lambda: draining).simulate_get(path)


def test_a_facade_is_alive_in_any_case(system):
    """Liveness does not depend on the nodes."""
    for node in NODES:
        system.transport.kill(node)
    alive = probe(system, "/livez", draining=True)

    assert 200 == alive.status_code
    assert {"status": "alive"} == alive.json


def test_a_facade_is_ready_while_any_node_is_ready(system):
    """One ready node suffices, also without the registries; without a ready node the facade is not ready."""
    ready = probe(system, "/readyz?verbose")
    assert 200 == ready.status_code
    assert dict.fromkeys(NODES, "ready") == ready.json["logging_nodes"]
    assert {"status": "ready"} == probe(system, "/readyz").json == probe(system, "/ready?verbose").json
    for address in (*NODES[:2], REGISTRY, OTHER_REGISTRY):
        system.transport.kill(address)
    one_left = probe(system, "/readyz?verbose")
    assert 200 == one_left.status_code
    assert "ready" == one_left.json["logging_nodes"][NODES[2]]
    assert "ready" not in [one_left.json["logging_nodes"][address] for address in NODES[:2]]
    system.transport.kill(NODES[2])
    assert 503 == probe(system, "/readyz").status_code == probe(system, "/ready").status_code


def test_a_facade_that_stops_is_not_ready(system):
    """The response says why, and when to retry."""
    stopping = probe(system, "/readyz", draining=True)

    assert 503 == stopping.status_code
    assert "this server is stopping" in stopping.json["message"]
    assert "1" == stopping.headers["retry-after"]


def test_readiness_probes_share_one_check_of_the_nodes(system):
    """Many probes cost the nodes no more than one; that the facade stops is reported at once all the same."""
    draining = []
    http = system.http(draining=lambda: bool(draining))
    for _ in range(20):
        assert 200 == http.simulate_get("/readyz").status_code

    assert len(system.attempts()) < 20
    draining.append(True)
    assert 503 == http.simulate_get("/readyz").status_code


def test_the_limits_are_documented_for_clients(system):
    """`/v1/limits` names the limits of a message, of a batch, and of the time for a request."""
    limits = system.http().simulate_get("/v1/limits").json

    assert (65_536, 20_971_520, 10_000, 5.0) == tuple(
        limits[name] for name in ("message_bytes", "batch_bytes", "batch_messages", "receive_s")
    )


def served(headers, document=None):
    document = document or Document(b"plain", etag="v1", gzipped=b"compressed")
    request, response = falcon.testing.create_req(headers=headers), falcon.Response()
    request.uri_template = "/"
    get_document(SimpleNamespace(documents={"/": lambda _: document}), request, response)
    return response


@pytest.mark.parametrize(("tags", "status"), [('W/"v1"', 304), ('"v0", "v1"', 304), ("*", 304), ('"v10"', 200)])
def test_a_document_is_not_sent_again_to_a_client_that_has_it(tags, status):
    assert status == served({"If-None-Match": tags}).status_code


@pytest.mark.parametrize(("codings", "body"), [("gzip", b"compressed"), ("gzip;q=0", b"plain"), ("br", b"plain")])
def test_a_document_is_compressed_only_for_a_client_that_accepts_it(codings, body):
    response = served({"Accept-Encoding": codings})
    assert body == response.data
    assert "Accept-Encoding" == response.get_header("Vary")


def test_a_facade_whose_messages_all_nodes_refuse_is_not_ready(system):
    for node in system.nodes.values():
        node.behind_ms = 3_600_000
    system.http().simulate_post("/facade", json={"msg": "a"})
    assert 503 == probe(system, "/readyz").status_code


def test_a_document_has_its_media_type_and_only_the_headers_that_apply_to_it():
    compressed = served({"Accept-Encoding": "gzip"})
    assert compressed.get_header("Content-Encoding") == "gzip"
    assert compressed.get_header("ETag") == 'W/"v1"'
    assert served({}).get_header("Content-Encoding") is None
    assert served({"If-None-Match": "*"}).data is None

    plain = served({"Accept-Encoding": "gzip", "If-None-Match": "*"}, Document(b"plain", "text/css"))
    assert plain.data == b"plain"
    assert plain.headers == {"content-type": "text/css"}


def test_no_cache_may_answer_for_the_server(http):
    for path in ("/livez", "/readyz", "/v1/history", "/metrics", "/v1/topics", "/v1/session", "/v1/erasures"):
        assert http.simulate_get(path).headers["cache-control"] == "no-store", path
    for path in ("/v1/cluster", "/v1/limits"):
        assert http.simulate_get(path).headers["cache-control"] == "no-cache", path


def test_a_verbose_probe_of_a_stopping_server_has_the_details(system):
    details = probe(system, "/readyz?verbose", draining=True).json
    assert details["draining"] is True
    assert details["logging_nodes"] == dict.fromkeys(NODES, "ready")


def test_clients_are_told_the_configured_limits():
    limits = client_limits(config.check({"facade": {"deadline_s": 33, "streams": 7}, "limits": {"key_characters": 99}}))
    assert limits.deadline_s == 33
    assert limits.streams == 7
    assert limits.idempotency_key_characters == 99
    assert limits.page_messages == PAGE_MESSAGES


def test_the_history_counts_only_requests_for_messages(system, http):
    http.simulate_get("/livez")
    http.simulate_get("/v1/topics")
    assert system.collector.request_rate.last().p50_ms is None
    samples = http.simulate_get("/v1/history").json["samples"]
    assert {sample["requests_per_s"] for sample in samples} == {0}
