"""Bodies within the size limit but costly to decode, in every protocol, at a facade with 512 MiB."""

import gzip
import json
from concurrent.futures import ThreadPoolExecutor

import cramjam
import psutil
import pytest
import urllib3

from facade.compression_and_charsets import JSON, NDJSON, PROTOBUF
from tests.support.ingest import field, otlp_record, otlp_request
from tests.support.servers import facade_on

OTLP, RECORDS = "/v1/logs", "/v1/messages?msg_field=m"
INGEST, LOKI, BULK = "/v1/ingest", "/loki/api/v1/push", "/elastic/_bulk"
ACTION = b'{"index":{}}\n'
WIDE = b",".join(b'"k%d":"v"' % number for number in range(20_000))
OTLP_JSON = b'{"resourceLogs":[{"scopeLogs":[{"logRecords":%b}]}]}'


def array(item, count=10_000_000):
    """A JSON array of equal items."""
    return b"[%b%b]" % ((item + b",") * (count - 1), item)


def push(labels, entries):
    """A push request of Loki in protobuf."""
    return bytes(cramjam.snappy.compress_raw(field(1, field(1, b"{%b}" % labels) + entries)))


SHIPPED = {  # path, status and body
    "ingest shared": (INGEST, 413, lambda: b'{"a":"%b","logs":%b}' % (b"j" * 3_000, array(b'"done"', 400_000))),
    "ingest empty": (INGEST, 413, lambda: gzip.compress(b"{}\n" * 6_000_000, 1)),
    "ingest numbers": (INGEST, 413, lambda: array(b"0")),
    "ingest wide": (INGEST, 200, lambda: b'{%b,"logs":%b}' % (WIDE, array(b'"a"', 500))),
    "protobuf shared": (LOKI, 413, lambda: push(b'a="%b"' % (b"j" * 60_000), field(2, field(2, b"done")) * 20_000)),
    "protobuf empty": (LOKI, 413, lambda: push(b"", field(2, b"") * 10_000_000)),
    "protobuf wide": (LOKI, 204, lambda: push(WIDE.replace(b":", b"="), field(2, field(2, b"a")) * 500)),
    "loki numbers": (LOKI, 413, lambda: b'{"streams":[{"stream":{"a":%b},"values":[]}]}' % array(b"0")),
    "bulk shared": (f"/elastic/{'%01' * 255}/_bulk", 413, lambda: (ACTION + b"x\n") * 200_000),
    "bulk empty": (BULK, 413, lambda: gzip.compress((ACTION + b"{}\n") * 1_200_000, 1)),
    "bulk numbers": (BULK, 413, lambda: array(b"0")),
    "bulk wide": (BULK, 200, lambda: ACTION + b"{%b}" % WIDE),
}


@pytest.fixture(scope="module")
def call(module_host):
    """Sends a request to a facade whose memory is capped. In the shared host, the bodies would slow later tests."""
    with facade_on("built-in", module_host.path) as (address, process), urllib3.PoolManager(retries=False) as http:
        process.rlimit(psutil.RLIMIT_DATA, (512 << 20, 512 << 20))
        yield lambda path, media_type, body=None: http.request(
            "POST" if body else "GET",
            f"http://{address}{path}",
            body=body,
            headers={"Content-Type" if body else "Accept": media_type},
        )


@pytest.mark.parametrize(
    ("path", "media_type", "body", "status", "limit"),
    [
        (OTLP, PROTOBUF, lambda: otlp_request({"a": "j" * 3_000}, otlp_record("done") * 400_000), 413, b"200000"),
        (OTLP, PROTOBUF, lambda: gzip.compress(otlp_request({}, field(2, b"") * 10_000_000)), 413, b"200000"),
        (OTLP, PROTOBUF, lambda: otlp_request({f"k{n}": "v" for n in range(20_000)}, otlp_record("a") * 500), 200, b""),
        (OTLP, JSON, lambda: OTLP_JSON % array(b"0"), 413, b"200000"),
        (RECORDS, JSON, lambda: array(b"0"), 400, b"200000"),
        (RECORDS, JSON, lambda: b'{"m":"a","n":%b}' % array(b"0"), 413, b"100000"),
        (RECORDS, NDJSON, lambda: gzip.compress(b"{}\n" * 6_000_000), 400, b"200000"),
    ],
)
def test_a_heavy_body_is_stored_or_refused_with_its_limit(call, path, media_type, body, status, limit):
    """The facade does not run out of memory."""
    response = call(path, media_type, body())

    assert status == response.status
    assert limit in response.data


@pytest.mark.parametrize("name", SHIPPED)
def test_a_heavy_body_of_a_shipper_is_stored_or_refused_with_its_limit(call, name):
    path, status, body = SHIPPED[name]
    response = call(path, PROTOBUF if name.startswith("protobuf") else JSON, body())

    assert status == response.status
    assert (status == 413) == (b"over the limit of" in response.data)


def test_many_bodies_that_expand_share_the_memory(call):
    """Each of them alone takes a third of the cap before it is refused."""
    body = otlp_request({"a": "j" * 60_000}, otlp_record("done") * 10_000)
    with ThreadPoolExecutor(10) as threads:
        responses = list(threads.map(lambda _: call(OTLP, PROTOBUF, body), range(10)))

    assert {(413, True)} == {(response.status, b"bytes of memory" in response.data) for response in responses}


def test_the_largest_messages_fit_every_frame(call):
    """They are forwarded by key, replicated and read back whole."""
    fields = {f"f{number}": "x" * 495 for number in range(127)} | {"size": "largest"}
    messages = [{"msg": "y" * 65_536, "fields": fields, "key": f"largest-{number}"} for number in range(40)]

    assert 200 == call("/v1/messages", JSON, json.dumps(messages)).status
    lines = call("/v1/messages?field.size=largest", NDJSON).data.splitlines()
    assert [fields] * 40 == [json.loads(line)["fields"] for line in lines if line]  # empty ones are keep-alives
