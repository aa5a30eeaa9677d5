"""Tests of facade.api.websocket_handshake: the handshake."""

import falcon
import pytest
from falcon import testing

from common.errors import OverloadError, RequestError
from facade.api import websocket_handshake
from facade.api.responses import StreamSemaphore
from tests.support.facades.connections import HEADERS


def accept(streams, headers=HEADERS, method="GET"):
    """The response, and the stream that the server gets."""
    upgraded = []
    request, response = testing.create_req(headers=headers, method=method), falcon.Response()
    request.env[websocket_handshake.UPGRADE] = upgraded.append
    websocket_handshake.accept(request, response, (message for message in [b"a"]), streams)
    return response, upgraded[0]


def test_a_websocket_counts_as_a_stream_until_it_is_closed():
    streams = StreamSemaphore(1)
    response, stream = accept(streams)
    assert 101 == response.status_code
    assert "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" == response.get_header("Sec-WebSocket-Accept")
    with pytest.raises(OverloadError):
        accept(streams)
    stream.close()
    assert 0 == streams.open


@pytest.mark.parametrize(
    ("method", "changed"),
    [
        ("HEAD", {}),
        ("GET", {"Upgrade": "h2c"}),
        ("GET", {"Connection": "keep-alive"}),
        ("GET", {"Sec-WebSocket-Version": "8"}),
        ("GET", {"Sec-WebSocket-Key": "c2hvcnQ="}),
    ],
)
def test_an_invalid_handshake_is_refused_and_takes_no_stream(method, changed):
    streams = StreamSemaphore(1)
    with pytest.raises(RequestError, match="WebSocket"):
        accept(streams, HEADERS | changed, method)
    assert 0 == streams.open


def test_a_client_of_another_version_is_told_the_supported_one():
    request, response = testing.create_req(headers=HEADERS | {"Sec-WebSocket-Version": "8"}), falcon.Response()
    request.env[websocket_handshake.UPGRADE] = print
    with pytest.raises(RequestError):
        websocket_handshake.accept(request, response, iter(()), StreamSemaphore(1))
    assert response.get_header("Sec-WebSocket-Version") == "13"
