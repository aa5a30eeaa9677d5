"""A client of a server that has errors to show."""

import pytest

from scripts.client import Client
from tests.support.exceptions import node
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http


@pytest.fixture(scope="module")
def client():
    """A client of a log with a bug in `shop`, an ignored error, and failed requests that merge into one row."""
    system = MemorySystem()
    with (
        serving_http(system.http().app, scheduler=system.scheduler) as server,
        Client(f"http://{server.address}") as client,
    ):
        shop = {"service": "shop", "level": "error", "env": "production", "release": "1.4"}
        client.send(node("TypeError: 1"), user_id=1, **shop)
        client.send("charging\x1b]0;title\x07", service="bank", level="info", trace_id="t1")
        client.send(node("TypeError: 2"), user_id=2, trace_id="t1", **shop)
        client.send("no MTA", service="cron", level="error")
        client.ignore_kind("no MTA", service="cron")
        names = ("ann", "bob", "eve", "joe", "kim")
        client.send_many([(f"job {name} has crashed", {"service": "jobs", "level": "error"}) for name in names])
        yield client
