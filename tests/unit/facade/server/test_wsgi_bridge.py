"""Tests of facade.server.wsgi_bridge, called as a WSGI server calls it."""

import contextlib
import io
from unittest.mock import Mock

import pytest
from falcon import testing

from common.config import Limits
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import CONNECTION_CLOSED, Scheduler
from facade.server.wsgi_bridge import Bridge
from tests.support.servers import hello
from tests.support.waiting import eventually


@contextlib.contextmanager
def bridged(application, *, has_left=False):
    """A bridge to an application."""
    scheduler = Scheduler()
    bridge = Bridge(
        scheduler, application, Limits(batch_bytes=1_024), routes=ROUTES, watch_client=lambda _: lambda: has_left
    )
    try:
        yield bridge
    finally:
        bridge.close()
        eventually(lambda: not scheduler.loop.is_running())
        scheduler.close()


def call(bridge, environ=None):
    """The status of the response, and its body as the bridge returns it."""
    start_response = testing.StartResponseMock()
    body = bridge(testing.create_environ() | (environ or {}), start_response)
    return int(start_response.status[:3]), body


def streaming(chunks):
    """An application whose body is `chunks(environ)`."""

    def application(environ, start_response):
        start_response("200 OK", [])
        return chunks(environ)

    return application


def test_chunks_are_made_on_demand_and_close_ends_the_stream():
    """A slow client costs no memory."""
    made = []

    def chunks(_environ):
        try:
            for number in range(100):
                made.append(number)
                yield b"x"
        finally:
            made.append("closed")

    with bridged(streaming(chunks)) as bridge:
        _, body = call(bridge)
        assert [b"x", b"x"] == [next(body), next(body)]
        body.close()
        eventually(lambda: "closed" in made)
    assert [0, 1, "closed"] == made


def test_an_aborted_stream_does_not_look_complete():
    """The server gets the error, and so breaks the connection."""

    def chunks(_environ):
        yield b"x"
        raise ConnectionAbortedError

    with bridged(streaming(chunks)) as bridge, pytest.raises(ConnectionAbortedError):
        list(call(bridge)[1])


def test_a_waiting_request_learns_that_its_client_has_left():
    """It need not write to find out."""

    def chunks(environ):
        yield b"left" if environ[CONNECTION_CLOSED].wait(60.0) else b"timeout"

    with bridged(streaming(chunks), has_left=True) as bridge, contextlib.closing(call(bridge)[1]) as body:
        assert [b"left"] == list(body)


CHUNKED = {"HTTP_TRANSFER_ENCODING": "chunked", "wsgi.input_terminated": True}


@pytest.mark.parametrize(
    ("environ", "size", "status"),
    [
        ({"CONTENT_LENGTH": "1024"}, 1_024, 200),
        (CHUNKED, 1_024, 200),
        ({"CONTENT_LENGTH": "1025"}, 1_025, 413),
        (CHUNKED, 1_025, 413),
        ({"CONTENT_LENGTH": "10"}, 9, 400),
        ({"QUERY_STRING": "x" * 9_000}, 0, 414),
        ({"HTTP_COOKIE": "x" * 17_000}, 0, 431),
    ],
)
def test_only_complete_requests_within_the_limits_reach_the_application(environ, size, status):
    """Also on servers that pass a body on while it arrives."""
    received = []

    def application(environ, start_response):
        received.append(environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"])))
        return hello(environ, start_response)

    with bridged(application) as bridge:
        assert status == call(bridge, environ | {"wsgi.input": io.BytesIO(bytes(size))})[0]
    assert ([bytes(size)] if status == 200 else []) == received


def test_a_request_without_a_running_loop_fails_instead_of_hanging():
    """As in a worker that was forked after `create`."""
    with bridged(hello) as bridge:
        bridge.close()
        with pytest.raises(RuntimeError, match="after a fork"):
            eventually(lambda: not call(bridge))


def test_an_oversized_otlp_request_is_answered_with_a_status():
    """As by the built-in server."""
    with bridged(hello) as bridge:
        answer = call(bridge, {"PATH_INFO": "/v1/logs", "CONTENT_TYPE": "application/json", "CONTENT_LENGTH": "1025"})

    assert (413, [b'{"message": "the body is over the limit of 1024 bytes"}']) == answer


def test_an_oversized_envelope_is_told_the_limit_of_its_route():
    with bridged(hello) as bridge:
        status, (body,) = call(bridge, {"PATH_INFO": "/api/1/envelope/", "CONTENT_LENGTH": "10241"})

    assert 413 == status
    assert b"10240 bytes" in body


def test_later_requests_get_the_application_and_the_limits_that_replace_the_first():
    with bridged(lambda *_: pytest.fail("the replaced application ran")) as bridge:
        bridge.replace(hello, Limits(url_bytes=300), watch_client=lambda _: lambda: False)
        assert 200 == call(bridge, {"REQUEST_URI": "/" * 300})[0]
        assert 414 == call(bridge, {"REQUEST_URI": "/" * 301})[0]
        assert [] == call(bridge, {"REQUEST_URI": "/" * 301, "REQUEST_METHOD": "HEAD"})[1]


def test_a_rejection_has_the_request_id_and_the_security_headers():
    response = testing.StartResponseMock()
    environ = testing.create_environ(headers={"X-Request-ID": "mine"}) | {"CONTENT_LENGTH": "1025"}
    with bridged(hello) as bridge:
        (body,) = bridge(environ, response)
    assert response.headers_dict["X-Request-ID"] == "mine"
    assert response.headers_dict["X-Content-Type-Options"] == "nosniff"
    assert response.headers_dict["Content-Length"] == str(len(body))
    assert b'"mine"' in body


def test_a_url_of_loki_may_be_long():
    application = Mock(wraps=hello)
    with bridged(application) as bridge:
        call(bridge, {"PATH_INFO": "/loki/api/v1/query", "QUERY_STRING": "query=" + "x" * 20_000 + "%C3%A9"})
    assert application.call_args.args[0]["QUERY_STRING"].endswith("x%C3%A9")


def test_a_chunked_body_is_not_read_from_a_server_whose_input_has_no_end():
    source = io.BytesIO(b"next request")
    with bridged(hello) as bridge:
        call(bridge, CHUNKED | {"wsgi.input_terminated": False, "wsgi.input": source})
    assert source.tell() == 0


def test_a_stream_is_closed_although_the_server_refuses_its_head():
    body = Mock(__iter__=lambda _: iter([b"x"]))
    with bridged(streaming(lambda _environ: body)) as bridge:
        with pytest.raises(BrokenPipeError):
            bridge(testing.create_environ(), Mock(side_effect=BrokenPipeError))
        eventually(lambda: body.close.called)


def test_a_request_without_a_length_has_no_body_unless_it_is_chunked_and_the_new_watcher_sees_it():
    source, watch_client = io.BytesIO(b"next request"), Mock()
    with bridged(hello) as bridge:
        bridge.replace(hello, Limits(), watch_client=watch_client)
        call(bridge, {"wsgi.input_terminated": True, "wsgi.input": source})
    assert source.tell() == 0
    watch_client.assert_called_once()
