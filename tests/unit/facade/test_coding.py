"""Tests of facade.compression_and_charsets: compressed requests and responses."""

import gzip
import itertools
import json
import zlib
from functools import partial

import cramjam
import pytest

from common.errors import MediaTypeError, RequestError, TooLargeError
from facade import compression_and_charsets
from tests.support.facade import NODES
from tests.support.ingest import field, stored

LIMIT = 1_000
compress = partial(gzip.compress, mtime=0)  # the time would make the names of tests differ
LINES = b"".join(b'{"msg":"line %d"}\n' % number for number in range(50))
CODINGS = [
    ("gzip", compress),
    ("deflate", zlib.compress),
    ("zlib", zlib.compress),
    ("zstd", cramjam.zstd.compress),
    ("snappy", cramjam.snappy.compress_raw),
    ("snappy", cramjam.snappy.compress),
    ("x-snappy-framed", cramjam.snappy.compress),
    ("lz4", cramjam.lz4.compress),
    ("br", partial(cramjam.brotli.compress, level=1)),
]
BODIES = {
    "/facade": b'{"msg":"a"}',
    "/v1/messages": b'{"msg":"a"}',
    "/v1/ingest": b"a",
    "/v1/logs": b'{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}}]}]}]}',
    "/loki/api/v1/push": b'{"streams":[{"values":[["0","a"]]}]}',
    "/elastic/_bulk": b'{"index":{}}\n{"msg":"a"}',
    "/elastic/logs/_doc": b'{"msg":"a"}',
}


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (None, False),
        ("", False),
        ("gzip", True),
        ("GZIP", True),
        ("x-gzip", True),
        ("gzip;q=0", False),
        ("gzip; q=0.000", False),
        ("gzip;q=0.001", True),
        ("gzip;q=1.5", False),
        ("gzip;q=x", False),
        ("deflate, gzip;q=0.5", True),
        ("br", False),
        ("*", True),
        ("*;q=0", False),
        ("gzip;q=0, *", False),
        ("*;q=0, gzip", True),
        ("identity;q=0", False),
        ("notgzip", False),
    ],
)
def test_the_weights_of_accept_encoding_decide(header, *, expected):
    """A weight of 0 refuses a coding, also where another one or `*` is named; a wrong weight counts as 0."""
    assert expected is compression_and_charsets.accepts(header, compression_and_charsets.GZIP)


@pytest.mark.parametrize(
    ("encoding", "body"),
    [
        (None, b"text"),
        ("identity", b"text"),
        ("gzip", compress(b"text")),
        ("X-GZip", compress(b"text")),
        ("gzip", compress(b"te") + compress(b"xt")),
        ("deflate", zlib.compress(b"text")),
        ("deflate", zlib.compress(b"text")[2:-4]),
        ("identity, gzip", compress(b"text")),
        ("gzip,", compress(b"text")),
    ],
)
def test_a_body_is_decompressed(encoding, body):
    """Identity is no coding; gzip may have several members, and deflate has two forms in the field."""
    assert b"text" == compression_and_charsets.decoded(body, encoding, LIMIT)


@pytest.mark.parametrize(
    ("encoding", "body", "error", "reason"),
    [
        ("compress", b"x", MediaTypeError, "Content-Encoding must be one of gzip, .*, not 'compress'"),
        ("br", b"x", RequestError, "not valid br"),
        ("br", b"\x11\x1e\x03", RequestError, "window of at most 16 MiB"),
        ("gzip, zstd", b"x", MediaTypeError, "not 'gzip, zstd'"),
        ("gzip," * 3_000, b"x", MediaTypeError, "not 'gzip, gzip"),
        ("gzip", compress(b"") * 100_000, RequestError, "the body has over 16 gzip members"),
        ("gzip", b"text", RequestError, "the body is not valid gzip"),
        ("gzip", b"", RequestError, "it is truncated"),
        ("gzip", compress(b"text")[:-1], RequestError, "it is truncated"),
        ("gzip", compress(b"text") + b"rest", RequestError, "the body is not valid gzip"),
        ("deflate", zlib.compress(b"text") + b"rest", RequestError, "4 bytes follow its end"),
        ("gzip", compress(b"x" * (LIMIT + 1)), TooLargeError, "over the limit of 1000 bytes"),
        ("gzip", compress(b"x" * LIMIT) + compress(b"x"), TooLargeError, "over the limit of 1000 bytes"),
    ],
)
def test_a_wrong_coding_is_one_error(encoding, body, error, reason):
    """A coding that is unknown, a body that is not valid in it, and one that grows too large are told apart."""
    with pytest.raises(error, match=reason):
        compression_and_charsets.decoded(body, encoding, LIMIT)


@pytest.mark.parametrize(("name", "encode"), CODINGS)
def test_each_coding_has_the_same_limit_and_refuses_damage(name, encode):
    """No part of a damaged body counts as the whole."""
    body = bytes(encode(LINES))

    assert compression_and_charsets.decoded(body, name, len(LINES)) == LINES
    with pytest.raises(TooLargeError):
        compression_and_charsets.decoded(body, name, len(LINES) - 1)
    for damaged in (body[:-1], body[: len(body) // 2], body + b"more text", b""):
        with pytest.raises(RequestError, match="is not valid"):
            compression_and_charsets.decoded(damaged, name, 10 * LIMIT)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "encode"), CODINGS)
def test_each_route_takes_each_coding_and_refuses_its_bomb(http, name, encode):
    """Loki's protobuf is itself snappy, so another coding lies around that."""
    headers, bomb = {"Content-Type": "application/json", "Content-Encoding": name}, bytes(encode(bytes(21 * 2**20)))
    for path, body in BODIES.items():
        assert http.simulate_post(path, body=bytes(encode(body)), headers=headers).status_code < 300
        assert 413 == http.simulate_post(path, body=bomb, headers=headers).status_code
    push = field(1, field(2, field(2, b"a")))
    push = bytes(encode(push if "snappy" in name else bytes(cramjam.snappy.compress_raw(push))))
    for body, status in ((push, 204), (bomb, 413)):
        response = http.simulate_post("/loki/api/v1/push", body=body, headers={"Content-Encoding": name})
        assert status == response.status_code

    assert ["a"] * (len(BODIES) + 1) == [text for text, _, _ in stored(http)]


@pytest.mark.parametrize("codec", [cramjam.gzip, cramjam.zstd, cramjam.snappy, cramjam.lz4])
def test_a_compressed_file_needs_no_header_and_may_have_several_parts(http, codec):
    """That is what `cat *.zst | curl --data-binary @-` sends."""
    http.simulate_post("/v1/ingest", body=bytes(codec.compress(b"a\n")) + bytes(codec.compress(b"b\n")))

    assert ["a", "b"] == [text for text, _, _ in stored(http)]


@pytest.mark.parametrize("before", [b"", compress(b"x" * LIMIT)], ids=["alone", "after a full member"])
def test_a_bomb_is_not_decompressed_beyond_the_limit(before):
    """Its damaged end is never reached, so it takes no more memory than a valid body."""
    bomb = compress(bytes(10 * LIMIT))[:-8] + bytes(8)
    with pytest.raises(TooLargeError):
        compression_and_charsets.decoded(before + bomb, "gzip", LIMIT)


@pytest.mark.parametrize("encoding", [None, "snappy", "gzip"])
def test_a_format_that_is_itself_snappy_need_not_name_that_coding(encoding):
    body = bytes(cramjam.snappy.compress_raw(b"text"))
    assert b"text" == compression_and_charsets.snappy_decoded(
        compress(body) if encoding == "gzip" else body, encoding, LIMIT
    )


def test_each_chunk_of_a_compressed_stream_can_be_read_when_it_arrives():
    """A follower sees an event at once, and not when the compressor's buffer is full."""
    decompressor = zlib.decompressobj(wbits=31)
    chunks = compression_and_charsets.compressed(chunk for chunk in (b"one", b"two"))

    assert [b"one", b"two"] == [decompressor.decompress(chunk) for chunk in itertools.islice(chunks, 2)]
    assert b"" == decompressor.decompress(b"".join(chunks))
    assert decompressor.eof


def test_compressed_lines_are_stored_and_read(http):
    """A shipper posts gzip, and reads gzip if it asks for it."""
    headers = {"Content-Type": "application/x-ndjson", "Content-Encoding": "gzip"}
    posted = http.simulate_post("/v1/messages", body=compress(LINES), headers=headers)
    read = http.simulate_get("/v1/messages", headers={"Accept": "application/x-ndjson", "Accept-Encoding": "gzip"})
    plain = http.simulate_get("/v1/messages", headers={"Accept": "application/x-ndjson", "Accept-Encoding": "gzip;q=0"})

    assert 200 == posted.status_code
    assert 50 == len(posted.json["results"])
    assert "gzip" == read.headers["content-encoding"]
    assert "Accept, Accept-Encoding" == read.headers["vary"]
    assert plain.content == gzip.decompress(read.content)
    assert [f"line {number}" for number in range(50)] == [
        json.loads(line)["msg"] for line in plain.content.splitlines()
    ]
    assert "content-encoding" not in plain.headers


def test_an_unknown_coding_is_415_with_those_that_are_taken(http):
    """Nothing is stored, and Accept-Encoding of the response names the codings (RFC 9110, section 15.5.16)."""
    headers = {"Content-Type": "text/plain", "Content-Encoding": "compress"}
    refused = http.simulate_post("/v1/messages", body=b"x", headers=headers)

    assert 415 == refused.status_code
    assert "gzip, deflate, zstd, snappy, lz4, br" == refused.headers["accept-encoding"]


def test_a_stream_that_the_client_leaves_is_closed():
    """The generator behind a compressed stream is closed with it, so that its slot is free again."""
    closed = []

    def chunks():
        try:
            yield b"one"
            yield b"two"
        finally:
            closed.append(True)

    stream = compression_and_charsets.compressed(chunks())
    next(stream)
    stream.close()

    assert [True] == closed


def test_an_error_before_a_compressed_stream_is_not_compressed(system):
    """A browser asks for gzip, and must be able to read why it gets no events."""
    for node in NODES:
        system.transport.kill(node)
    headers = {"Accept": "text/event-stream", "Accept-Encoding": "gzip"}
    refused = system.http().simulate_get("/v1/messages?after=01a20c21-40b9-743e-8cff-65c316df4a96", headers=headers)

    assert 503 == refused.status_code
    assert "content-encoding" not in refused.headers
    assert 503 == refused.json["status"]


@pytest.mark.parametrize(
    ("content_type", "charset"),
    [
        ("a/b; charset=x; charset", "x"),
        ("a/b; charset=x; version=1", "x"),
        ('a/b; charset="', '"'),
        ('a/b; charset="x', '"x'),
        ('a/b; Charset=xy"', 'xy"'),
        ('a/b; charset=""', ""),
    ],
)
def test_a_charset_needs_a_value_and_loses_only_a_pair_of_quotes(content_type, charset):
    assert compression_and_charsets.type_and_charset(content_type) == ("a/b", charset)


def test_the_weight_of_a_coding_may_follow_another_parameter():
    assert compression_and_charsets.accepts("gzip;level=1;q=0.5", "gzip")
    assert not compression_and_charsets.accepts("gzip;level=1;q=0", "gzip")


def test_raw_deflate_is_understood_although_its_first_byte_looks_like_that_of_zlib():
    stored_block, last_block = b"\x08\x01\x00\xfe\xffa", b"\x03\x00"
    assert compression_and_charsets.decoded(stored_block + last_block, "deflate", LIMIT) == b"a"


def test_a_compressed_stream_that_is_closed_closes_its_source():
    source = (chunk for chunk in (b"a", b"b"))
    stream = compression_and_charsets.compressed(source)
    next(stream)
    stream.close()
    assert list(source) == []
