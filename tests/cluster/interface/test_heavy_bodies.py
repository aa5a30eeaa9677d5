"""Bodies within the size limit but costly to decode, as OTLP and at `/v1/messages`, at a facade with 512 MiB."""

import gzip
import json
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import urllib3

from facade.api.coding import JSON, NDJSON, PROTOBUF
from tests.support.ingest import field, otlp_record, otlp_request
from tests.support.servers import facade_on

OTLP, RECORDS = "/v1/logs", "/v1/messages?msg_field=m"
OTLP_JSON = b'{"resourceLogs":[{"scopeLogs":[{"logRecords":%b}]}]}'


def numbers():
    """An array of 20 MB."""
    return b"[%b0]" % (b"0," * 10_000_000)


@pytest.fixture(scope="module")
def call(module_cluster):
    """Sends a request to a facade whose memory is capped."""
    with facade_on("built-in", module_cluster.path) as (address, process), urllib3.PoolManager(retries=False) as http:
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
        (OTLP, JSON, lambda: OTLP_JSON % numbers(), 413, b"200000"),
        (RECORDS, JSON, numbers, 400, b"200000"),
        (RECORDS, JSON, lambda: b'{"m":"a","n":%b}' % numbers(), 413, b"100000"),
        (RECORDS, NDJSON, lambda: gzip.compress(b"{}\n" * 6_000_000), 400, b"200000"),
    ],
)
def test_a_heavy_body_is_stored_or_refused_with_its_limit(call, path, media_type, body, status, limit):
    """The facade does not run out of memory."""
    response = call(path, media_type, body())

    assert (status, True) == (response.status, limit in response.data)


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
