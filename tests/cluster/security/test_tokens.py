"""Tests of tokens on a real cluster."""

import contextlib
import http.client

import pytest

from common.security.tokens import Scope, Token, digest_of
from scripts import tokens
from tests.support.clusters import another_facade


@pytest.fixture
def file(tmp_path):
    """A file with a token that may read."""
    made = tmp_path / "tokens.toml"
    tokens.write(made, [Token("reader", (Scope.READ,), digest_of("reader"))])
    return made


def test_a_stream_ends_when_its_token_is_removed(file, embedded_cluster, tmp_path):
    """The response ends like any other, and a new request with the token is refused."""
    headers = {"Accept": "text/event-stream", "Authorization": "Bearer reader"}
    with (
        another_facade(embedded_cluster, tmp_path, more='[security]\ntokens = "tokens.toml"\n') as address,
        contextlib.closing(http.client.HTTPConnection(address, timeout=10.0)) as connection,
    ):
        connection.request("GET", "/v1/messages", headers=headers)
        stream = connection.getresponse()
        assert (200, b"retry: 1000\n") == (stream.status, stream.readline())
        tokens.write(file, [])
        assert b"data" not in stream.read()
        connection.request("GET", "/v1/messages", headers=headers)
        assert 401 == connection.getresponse().status
