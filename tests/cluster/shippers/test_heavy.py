"""Bodies within the size limit but costly to decode, in the protocols of shippers, at a facade with 512 MiB."""

import gzip

import cramjam
import psutil
import pytest
import urllib3

from tests.support.ingest import field
from tests.support.servers import facade_on

INGEST, LOKI, BULK = "/v1/ingest", "/loki/api/v1/push", "/elastic/_bulk"
ACTION = b'{"index":{}}\n'
WIDE = b",".join(b'"k%d":"v"' % number for number in range(20_000))


def array(item, count=10_000_000):
    """A JSON array of equal items."""
    return b"[%b%b]" % ((item + b",") * (count - 1), item)


def push(labels, entries):
    """A push request of Loki in protobuf."""
    return bytes(cramjam.snappy.compress_raw(field(1, field(1, b"{%b}" % labels) + entries)))


BODIES = {  # path, status and body
    "ingest shared": (INGEST, 413, lambda: b'{"a":"%b","logs":%b}' % (b"j" * 3_000, array(b'"done"', 400_000))),
    "ingest empty": (INGEST, 413, lambda: gzip.compress(b"{}\n" * 6_000_000, 1)),
    "ingest numbers": (INGEST, 413, lambda: array(b"0")),
    "ingest wide": (INGEST, 200, lambda: b'{%b,"logs":%b}' % (WIDE, array(b'"a"', 500))),
    "protobuf shared": (LOKI, 413, lambda: push(b'a="%b"' % (b"j" * 3_000), field(2, field(2, b"done")) * 400_000)),
    "protobuf empty": (LOKI, 413, lambda: push(b"", field(2, b"") * 10_000_000)),
    "protobuf wide": (LOKI, 204, lambda: push(WIDE.replace(b":", b"="), field(2, field(2, b"a")) * 500)),
    "loki numbers": (LOKI, 413, lambda: b'{"streams":[{"stream":{"a":%b},"values":[]}]}' % array(b"0")),
    "bulk shared": (f"/elastic/{'%01' * 255}/_bulk", 413, lambda: (ACTION + b"x\n") * 200_000),
    "bulk empty": (BULK, 413, lambda: gzip.compress((ACTION + b"{}\n") * 1_200_000, 1)),
    "bulk numbers": (BULK, 413, lambda: array(b"0")),
    "bulk wide": (BULK, 200, lambda: ACTION + b"{%b}" % WIDE),
}


@pytest.fixture(scope="module")
def address(module_cluster):
    """The address of a facade whose memory is capped."""
    with facade_on("built-in", module_cluster.path) as (address, process):
        process.rlimit(psutil.RLIMIT_DATA, (512 << 20, 512 << 20))
        yield address


@pytest.mark.parametrize("name", BODIES)
def test_a_heavy_body_is_stored_or_refused_with_its_limit(address, name):
    """The facade does not run out of memory."""
    path, status, body = BODIES[name]
    headers = {"Content-Type": "application/x-protobuf" if name.startswith("protobuf") else "application/json"}
    with urllib3.PoolManager(retries=False) as http:
        response = http.request("POST", f"http://{address}{path}", body=body(), headers=headers)

    assert (status, status == 413) == (response.status, b"over the limit of" in response.data)
