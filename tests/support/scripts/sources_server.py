"""A server with collected lines, for the commands that list their sources."""

import pytest

from scripts.client import Client
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http

SERVICE = "shop\n[storage]\t\u202e'"
LINE = "04/11/2025 08:00:00 | E | ann | card declined"


@pytest.fixture(scope="module")
def url():
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        with Client(address := f"http://{server.address}") as client:
            client.send("hello", service="cron-job")
            client.send(LINE, service=SERVICE)
        yield address
