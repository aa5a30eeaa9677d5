"""Tests of facade.server.parser: requests that are rejected, and where a request ends."""

import io
import threading
from urllib.parse import unquote

import httptools
import pytest

from common.config import Limits
from facade.api.route_types import PathRuleTable
from facade.feature_wiring import ROUTES
from facade.server.parser import DEFAULT, Parser, Rejection


def parse(parser, sent, *, piece_bytes=8_192):
    """Feed a parser in pieces until it has a whole request, or all bytes; returns how many bytes it took."""
    taken = 0
    while taken < len(sent) and not parser.completed:
        taken += parser.received(sent[taken : taken + piece_bytes])
    return taken


def request(first=b"GET / HTTP/1.1", *headers, host=b"Host: x", body=b""):
    """The bytes of a request."""
    return b"\r\n".join((first, *filter(None, (host, *headers)), b"", body))


POST, LENGTH, CHUNKED = b"POST / HTTP/1.1", b"Content-Length: 1", b"Transfer-Encoding: chunked"
TRAILERS = "chunk extensions or trailers are over the limit of 16384 bytes"


@pytest.mark.parametrize(
    ("sent", "status", "message"),
    [
        (request(POST, b"Content-Length: %d" % (DEFAULT.batch_bytes + 1)), 413, "the body is over the limit of 2"),
        (request(POST, b"Expect: 100-continue", b"Content-Length: 999999999"), 413, "the body is over the limit of 2"),
        (request(POST, b"X: " + b"x" * 20_000), 431, "the headers are over the limit of 16384 bytes"),
        (request(b"GET /" + b"x" * 8_192 + b" HTTP/1.1"), 414, "the URL is over the limit of 8192 bytes"),
        (b"nonsense\r\n\r\n", 400, "this is not valid HTTP: "),
        (request(POST, b"Content-Length: many"), 400, "Invalid character in Content-Length"),
        (request(host=b""), 400, "HTTP/1.1 needs a host header"),
        (request(POST, b"Host: y"), 400, "host is given more than once"),
        (request(b"\r\n GET / HTTP/1.1"), 400, "Invalid method"),
        (request(b"GET /\x01 HTTP/1.1"), 400, "Invalid char in url path"),
        (b"GET / HTTP/1.1\nHost: x\n\n", 400, "Expected CRLF after version"),
        (request(host=b"Host: x\rX: y"), 400, "Missing expected LF after header value"),
        (request(host=b"Host: x\r\n z"), 400, "Unexpected whitespace after header value"),
        (request(b"GET http://[::1 HTTP/1.1"), 400, "the URL is not valid"),
        (request(POST, LENGTH, CHUNKED), 400, "Transfer-Encoding can't be present with Content-Length"),
        (request(POST, CHUNKED, CHUNKED), 400, "Invalid `Transfer-Encoding` header value"),
        (request(POST, LENGTH, LENGTH), 400, "Duplicate Content-Length"),
        *((request(b"POST / " + end, CHUNKED), 400, "Expected CRLF") for end in (b"HTTP/1.0 ", b"HTTP/1.1 ")),
        *(
            (request(first), 400, "the first line must be METHOD URL")
            for first in (
                *(b"GET / HTTP/2.0", b"GET /  HTTP/1.1", b"GET  / HTTP/1.1", b"GET / RTSP/1.0", b"SOURCE / ICE/1.0"),
                b"GET /\r\n",
            )
        ),
        (request(b"GET /?a=b c HTTP/1.1"), 400, "write a space in a URL as %20"),
        (request(b"CONNECT x:1 HTTP/1.1"), 400, "CONNECT is not supported"),
        (request(b"PUT / HTTP/1.1", b"Transfer-Encoding: gzip, chunked"), 400, "not 'gzip, chunked'"),
        *((request(first), 400, "Invalid") for first in ("GÉT / HTTP/1.1".encode(), "/ HTTP/1.1é".encode())),
        *(
            (request(POST, CHUNKED, body=line + b"hi\r\n0\r\n\r\n"), 400, wrong)
            for line, wrong in (
                (b"2\n", "after chunk size"),
                (b"2\n\r\n", "after chunk size"),
                (b"\r\n2\r\n", "in chunk size"),
                (b"+2\r\n", "in chunk size"),
                (b"0x2\r\n", "in chunk size"),
            )
        ),
        *(
            (request(POST, CHUNKED, body=b"0\r\n" + line + b"\r\n"), 400, wrong)
            for line, wrong in (
                (b"GET / HTTP/1.1\r\n", "Invalid header token"),
                (b"X: y\n", "Missing expected CR after header value"),
                (b" X: y\r\n", "Invalid header token"),
                (b"X : y\r\n", "Invalid header token"),
                (b"X: \0\r\n", "Invalid header value char"),
                (b"X: y\r\n" * 8_192, TRAILERS),
            )
        ),
        (request(POST, CHUNKED, body=b"1;" + b"1" * 65_536), 400, TRAILERS),
        (request(POST, b"Transfer-Encoding: gzip"), 400, "Request has invalid `Transfer-Encoding`"),
        (request(POST, b"Transfer-Encoding: Chunked, chunked"), 400, "Invalid `Transfer-Encoding` header value"),
        (
            request(b"POST / HTTP/1.0", b"Connection: keep-alive", CHUNKED),
            400,
            "HTTP/1.0 does not support transfer-encoding",
        ),
    ],
)
def test_an_invalid_or_ambiguous_request_is_rejected(sent, status, message):
    """What exceeds a limit, is no HTTP, or could be read in another way by a proxy, is rejected with one sentence."""
    parser = Parser()
    parse(parser, sent)

    assert parser.error
    assert status == parser.error.code
    assert message in parser.error.message(DEFAULT)


@pytest.mark.parametrize("piece_bytes", [1, 7])
def test_a_rejected_request_is_rejected_in_pieces_of_any_size(piece_bytes):
    """A CR at the end of a piece is not yet a bare one; a bare CR is rejected all the same."""
    valid, bare = Parser(), Parser()
    parse(valid, b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n\n\r\n", piece_bytes=piece_bytes)
    parse(bare, b"GET / HTTP/1.1\r\nHost: x\rX: y\r\n\r\n", piece_bytes=piece_bytes)

    assert valid.completed is True
    assert valid.error is None
    assert b"\n\r\n" == valid.get_body_stream().read()
    assert Rejection(400, "Missing expected LF after header value") == bare.error
    valid.close()


def test_a_rejected_request_has_a_path():
    """It is empty: waitress logs it when the client has left, and without it the connection would never be closed."""
    parser = Parser()
    parser.received(b"GET / HTTP/1.0\r\nNoColon\r\n\r\n")

    assert Rejection(400, "Invalid header token") == parser.error
    assert "" == parser.path
    assert "" == parser.command


def test_trailers_are_dropped():
    """Headers after the last chunk do not change those of the request, however many they are, up to the limit."""
    parser = Parser(Limits(header_bytes=20_000))
    sent = b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n" + b"a:\r\n" * 4_000
    assert len(sent) == parse(parser, sent)
    assert not parser.completed
    parser.received(b"\r\n")

    assert parser.completed is True
    assert parser.error is None
    assert b"hi" == parser.get_body_stream().read()
    assert {"HOST": "x", "CONTENT_LENGTH": "2"} == parser.headers
    parser.close()


class CountingLlhttp:
    """llhttp, with the sizes of the pieces that it was fed.

    Args:
        callbacks: the parser.
    """

    def __init__(self, callbacks):
        self._llhttp = httptools.HttpRequestParser(callbacks)
        self.get_method, self.get_http_version = self._llhttp.get_method, self._llhttp.get_http_version
        self.fed_bytes = []

    def feed_data(self, piece):
        """See httptools."""
        self.fed_bytes.append(len(piece))
        self._llhttp.feed_data(piece)


def test_a_chunk_is_parsed_at_once():
    """A call of llhttp for each line of a chunk would take seconds of the loop, if all lines are empty."""
    made = []

    def new_llhttp(callbacks):
        made.append(CountingLlhttp(callbacks))
        return made[-1]

    parser = Parser(new_llhttp=new_llhttp)
    sent = b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n4E20\r\n%b\r\n0\r\n\r\n" % (b"\n" * 20_000)
    parse(parser, sent)

    assert parser.completed is True
    assert parser.error is None
    assert 20_000 == len(parser.get_body_stream().read())
    assert 0 < len(made[0].fed_bytes) < 10
    parser.close()


CHUNKS = b"3;x=y\r\n\n\r\n\r\n2\r\nbc\r\n0\r\nX: y\r\n\r\n"
UPGRADE = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"


@pytest.mark.parametrize("piece_bytes", [1, 7, 8_192])
@pytest.mark.parametrize(
    ("sent", "body"),
    [
        (b"\r\n\r\nPOST /a%20b?c=%20 HTTP/1.1\r\nHost: x\r\nContent-Length: 6\r\n\r\na\r\n\r\nb", b"a\r\n\r\nb"),
        (
            b"POST /a%20b?c=%20 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: Chunked\r\n\r\n" + CHUNKS,
            b"\n\r\nbc",
        ),
        (
            b"POST http://x/a%20b?c=%20 HTTP/1.1\r\nHost: x\r\n" + UPGRADE + b"Content-Length: 2\r\n\r\nhi",
            b"hi",
        ),
        (  # as `curl --http2` sends it
            b"POST /a%20b?c=%20 HTTP/1.1\r\nHost: x\r\n" + UPGRADE + b"Transfer-Encoding: chunked\r\n\r\n" + CHUNKS,
            b"\n\r\nbc",
        ),
        (b"GET /a%20b?c=%20 HTTP/1.1\r\nHost: x\r\n\r\n", b""),
    ],
)
def test_the_bytes_after_a_request_are_left_for_the_next_one(sent, body, piece_bytes):
    """The next request begins at the same byte, whatever pieces the request arrives in."""
    parser = Parser()
    taken = parse(parser, sent + b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", piece_bytes=piece_bytes)

    assert len(sent) == taken
    assert parser.error is None
    assert "/a b" == parser.path
    assert "c=%20" == parser.query
    assert body == parser.get_body_stream().read()
    parser.close()


@pytest.mark.parametrize("piece_bytes", [1, 7, 8_192])
@pytest.mark.parametrize("typed", ["c=café", "c=caf%C3%A9", "é=1&c=café%20%C3%A9"])
def test_letters_in_a_url_are_understood(typed, piece_bytes):
    """Curl sends what a person typed without escapes."""
    parser = Parser()
    parse(parser, f"\r\nGET /?{typed} HTTP/1.1\r\nHost: é\r\n\r\n".encode(), piece_bytes=piece_bytes)

    assert parser.error is None
    assert unquote(parser.query, errors="strict") == unquote(typed)


def test_a_large_body_stays_in_memory_only_with_a_slot():
    """The others wait in files. A slot is given back once, however often its request is closed."""
    slots, body = threading.Semaphore(1), bytes(300_000)

    def received():
        parser = Parser(slots=slots)
        parser.received(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 300000\r\n\r\n" + body)
        return parser

    for _ in range(2):
        parsers = [received(), received()]
        assert [True, False] == [isinstance(parser.get_body_stream(), io.BytesIO) for parser in parsers]
        assert [body, body] == [parser.get_body_stream().read() for parser in parsers]
        for parser in parsers * 2:
            parser.close()


def parsed(sent, limits=DEFAULT):
    parser = Parser(limits, rules=PathRuleTable(ROUTES))
    parse(parser, sent)
    parser.close()
    return parser


@pytest.mark.parametrize(
    ("version", "options", "closes"),
    [(b"1.1", b"TE", False), (b"1.1", b"TE, Close", True), (b"1.0", b"TE", True), (b"1.0", b"Keep-Alive", False)],
)
def test_a_connection_is_kept_by_default_only_in_http_1_1(version, options, closes):
    assert closes == parsed(request(b"GET / HTTP/" + version, b"Connection: " + options)).connection_close


@pytest.mark.parametrize(("version", "waits"), [(b"1.1", True), (b"1.0", False)])
def test_only_a_client_of_http_1_1_is_told_to_continue(version, waits):
    assert waits == parsed(request(b"POST / HTTP/" + version, LENGTH, b"Expect: 100-Continue")).expect_continue


def test_repeated_headers_are_joined_and_one_with_an_underscore_cannot_pass_for_another():
    headers = parsed(request(POST, b"Remote-User: ada", b"Remote_User: root", b"Via: a ", b"via: b")).headers
    assert {"HOST": "x", "REMOTE_USER": "ada", "VIA": "a, b"} == headers


def test_only_a_url_of_loki_may_be_long():
    query = b"?query=" + b"x" * 30_000
    assert parsed(request(b"GET /loki/api/v1/query%b HTTP/1.1" % query)).error is None
    assert parsed(request(b"GET /v1/loki/%b HTTP/1.1" % query)).error


@pytest.mark.parametrize(("size", "error"), [(100, None), (101, Rejection(413))])
def test_a_body_may_have_exactly_its_limit_with_or_without_chunks(size, error):
    limits = Limits(batch_bytes=100)
    assert error == parsed(request(POST, b"Content-Length: %d" % size), limits).error
    assert error == parsed(request(POST, CHUNKED, body=b"%x\r\n%b\r\n0\r\n\r\n" % (size, bytes(size))), limits).error


def test_an_oversized_envelope_is_told_the_limit_of_its_route():
    parser = parsed(request(b"POST /api/1/envelope/ HTTP/1.1", b"Content-Length: 999999999"))
    assert f"{200 * 2**20} bytes" in parser.error.message(DEFAULT)


def test_the_lines_between_many_small_chunks_do_not_add_up_to_a_limit():
    body = b"1\r\na\r\n" * 50 + b"0\r\n\r\n"
    assert parsed(request(POST, CHUNKED, body=body), Limits(header_bytes=100)).error is None


@pytest.mark.parametrize(("size", "error"), [(DEFAULT.url_bytes, None), (DEFAULT.url_bytes + 1, Rejection(414))])
def test_a_url_may_have_exactly_its_limit(size, error):
    parse(parser := Parser(), request(b"GET %b HTTP/1.1" % (b"/" * size)))
    assert error == parser.error


@pytest.mark.parametrize("framing", [b"Content-Length: 9\r\n\r\n", CHUNKED + b"\r\n\r\n9\r\n"])
def test_the_missing_bytes_of_a_body_end_before_the_next_request(framing):
    """The server reads so many at once."""
    parse(parser := Parser(), POST + b"\r\nHost: x\r\n" + framing + b"half")
    assert 5 == parser.body_missing


def test_a_slot_is_given_back_once():
    slots = threading.BoundedSemaphore(1)
    parse(parser := Parser(slots=slots), request(POST, b"Content-Length: 1000000"))
    assert not slots.acquire(blocking=False)
    parser.close()
    parser.close()
    assert slots.acquire(blocking=False)


@pytest.mark.parametrize(
    ("path", "length", "kept"),
    [(b"/api/1/envelope/", 1_000, 101), (b"/api/1/envelope/", 1_001, None), (b"/v1/ingest", 101, None)],
)
def test_only_of_an_sdk_the_start_of_an_oversized_body_is_kept(path, length, kept):
    parser = Parser(Limits(batch_bytes=100), rules=PathRuleTable(ROUTES))

    parse(
        parser, request(b"POST %b HTTP/1.1" % path, b"Content-Length: %d" % length, body=bytes(length)), piece_bytes=7
    )

    assert parser.completed
    assert kept == (None if parser.error else len(parser.get_body_stream().read()))
