"""Tests of facade.elasticsearch.decoding: the limits of a bulk request, and a failure in its middle."""

import json

import pytest

from common.errors import TooLargeError
from facade.elasticsearch import decoding as elastic
from facade.elasticsearch.decoding import BulkRequest
from facade.ingest.sending import outgoing_batch
from tests.support.facade import NODES, MemorySystem
from tests.support.memory_node import MemoryNode

TIME = "2025-11-24T08:00:00.000Z"
A, B = ({"@timestamp": TIME, "message": text} for text in "ab")


def bulk(http, *lines, path="/elastic/logs/_bulk", agent="a client"):
    """Post lines, each a text or a JSON value."""
    body = "\r\n".join(x if isinstance(x, str) else json.dumps(x) for x in lines)
    return http.simulate_post(path, body=body, headers={"User-Agent": agent})


@pytest.mark.parametrize(
    ("agent", "confirmed_parts", "status", "item_statuses"),
    [
        ("Fluent-Bit", 1, 503, set()),
        ("Vector/0.50.0 (x86_64-unknown-linux-gnu)", 1, 503, set()),
        ("Elastic-filebeat/8.19.0", 1, 200, {201, 429}),
        ("Elastic-filebeat/8.19.0", 0, 503, set()),
        ("", 1, 200, {201, 429}),
        ("", 0, 503, {429}),
    ],
)
def test_each_shipper_is_told_to_retry_in_the_way_that_it_understands(
    monkeypatch, agent, confirmed_parts, status, item_statuses
):
    """The nodes fail during the request. rsyslog has no User-Agent."""

    class LastNode(MemoryNode):
        async def append(self, request):
            for node in NODES:
                system.transport.hang(node)
            return await super().append(request)

    monkeypatch.setattr(outgoing_batch, "PAGE_MESSAGES", 1)  # each document is then a request to a node
    system = MemorySystem(LastNode)
    for node in () if confirmed_parts else NODES:
        system.transport.hang(node)
    response = bulk(system.http(), *[{"index": {}}, A] * 3, agent=agent)
    system.scheduler.close()

    assert status == response.status_code
    assert (status == 503) == ("Retry-After" in response.headers)
    assert item_statuses == {item["index"]["status"] for item in response.json.get("items", ())}


@pytest.mark.parametrize(("limit", "value"), [("RECORDS", 1), ("NAMES_BYTES", 20)])
def test_a_bulk_request_has_limits_on_its_lines_and_on_the_names_that_the_response_repeats(monkeypatch, limit, value):
    monkeypatch.setattr(elastic, limit, value)
    pair = b'{"index":{}}\n{"message":"a"}\n\n'

    assert 1 == len([*BulkRequest(pair, "logs")])
    with pytest.raises(TooLargeError):
        list(BulkRequest(pair * 2, "logs"))
