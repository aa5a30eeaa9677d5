"""Tests of facade.openapi: the table of operations describes what a facade does."""

import json
from types import SimpleNamespace

import msgspec
import pytest

from common.cluster.host_roster import Roster
from common.config import Limits
from common.errors import RequestError
from facade import compression_and_charsets
from facade.api.handler_dependencies import ClusterHttps
from facade.feature_wiring import ROUTES
from facade.ingest.protocols import native
from facade.openapi import OPERATIONS
from facade.query import search_params

MESSAGES = OPERATIONS["/v1/messages"]
TEXTS = ("/metrics", "/v1/ca")


def fits(value, kind):
    """True if a value is valid for a type of the table."""
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError:
        return False
    return True


@pytest.mark.parametrize("path", [path for path in OPERATIONS if "get" in OPERATIONS[path] and path not in TEXTS])
def test_a_response_has_exactly_the_fields_of_its_type(system, path):
    """The JSON of each GET can be read as the type in the table, and nothing of it is lost."""
    entry = system.store_message("hi")
    https = ClusterHttps("", SimpleNamespace(roster=Roster("a:5000").joined()))
    http = system.http(destinations={"ops": "webhook"}, cluster_https=https)
    if path.startswith(("/v1/alerts", "/v1/cluster")):
        http.simulate_put("/v1/alerts/rule", json={"query": "hi", "notify": ["ops"]})
    if path.startswith("/v1/searches"):
        http.simulate_put("/v1/searches/saved", json={"query": "hi"})
    required = dict.fromkeys(OPERATIONS[path]["get"].required, "vector(1)" if path.endswith("/query") else '{a="b"}')
    if path == "/v1/error":  # It needs either of two parameters.
        required = {"at": entry.id}
    response = http.simulate_get(
        path.format(message_id=entry.id, name="rule", search_name="saved", label="service_name"), params=required
    )
    kind = OPERATIONS[path]["get"].answers[response.status_code][compression_and_charsets.JSON]

    assert json.loads(msgspec.json.encode(msgspec.json.decode(response.content, type=kind))) == response.json


@pytest.mark.parametrize(
    "key",
    [
        *("k", '"k"', "", '""', '"', '"""', 'k"', '"k', "two words", "é"),
        *("x" * 255, "x" * 256, f'"{"x" * 254}', f'"{"x" * 255}', f'"{"x" * 255}"', f'"{"x" * 256}"'),
    ],
)
def test_the_pattern_of_keys_accepts_what_a_facade_accepts(key):
    """A generated client refuses exactly the idempotency keys that are answered with 400."""
    kind, _ = MESSAGES["post"].headers["Idempotency-Key"]
    try:
        accepted = bool(native.key_of(key, "", Limits()))
    except RequestError:
        accepted = False

    assert accepted == fits(key, kind)


def test_the_parameters_are_those_that_a_facade_knows():
    """The table and the parser have the same parameters, and the same limits of a page."""
    parameters = MESSAGES["get"].query
    kind, _ = parameters["limit"]

    assert {*search_params.PARAMETERS} == {*parameters}
    for limit in (0, 1, 1_000, 1_001):
        try:
            accepted = search_params.parse({"limit": str(limit)}).limit == limit
        except RequestError:
            accepted = False
        assert accepted == fits(limit, kind)


def test_a_link_leads_to_an_operation_with_its_parameters():
    """Generated clients follow it: the operation exists, and the link gives each parameter of its path."""
    paths = {operation.id: path for path, operations in OPERATIONS.items() for operation in operations.values()}
    links = [link for operations in OPERATIONS.values() for one in operations.values() for link in one.links.items()]

    assert ["getMessage", "getSearch", "getAlert"] == [target for target, _ in links]
    for target, needs in links:
        assert {name for name in ROUTES[paths[target]].in_path if f"{{{name}}}" in paths[target]} == {*needs}
    assert sum(map(len, OPERATIONS.values())) == len(paths)
