"""A server whose log has changes, for the commands that show them."""

import pytest
import urllib3

from tests.support.changes import lines, moment, ndjson
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http

RANGE = {"since": moment(0), "until": moment(120)}


@pytest.fixture(scope="module")
def url():
    """The shop stalls, so the share of the steady wiki grows."""
    records = lines("wiki", "page served", range(-300, 120, 10))
    records += lines('sh"op\t[red]', "basket shown", [*range(-300, 0), *range(0, 120, 10)])
    records += lines("wiki", "import started", [-100]) + lines("wiki", "disk full", [-95], level="error")
    records += lines("nginx", "request", [500], method="GET", path="/cart", status=502, PRIORITY="6")
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        address = f"http://{server.address}"
        urllib3.request(
            "POST", f"{address}/v1/ingest", body=ndjson(records), headers={"Content-Type": "application/x-ndjson"}
        )
        yield address
