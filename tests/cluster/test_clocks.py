"""Tests of processes with a wrong clock beside a real cluster."""

from pathlib import Path

import pytest

from common.errors import FatalError
from scripts.client import Client
from scripts.launcher.free_ports import free_addresses
from scripts.launcher.ping import ask_facade
from tests.support.clusters import another_facade
from tests.support.http_client import client
from tests.support.processes import started
from tests.support.waiting import eventually

FAKETIME = "faketime"

pytestmark = pytest.mark.needs(FAKETIME)


def clock(offset):
    """The environment of a process that sees a time with this offset in seconds, such as "-300"."""
    (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")  # the program `faketime` would stay as a parent
    return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def wait_for_warning(address, text):
    """Wait until the status has only this warning about clocks; it has another while just one node answers in time."""
    with Client(f"http://{address}", retry_s=0) as api:
        eventually(lambda: [text] == [one for one in api.cluster()["warnings"] if one.startswith("the clock")])


def test_a_node_with_a_wrong_clock_fails_no_post_and_is_named(embedded_cluster):
    """The nodes with the right time store what the other one refuses."""
    facade, (node,) = embedded_cluster.settings.facade.address, free_addresses(1)
    command = ("nodes", "logging", "--engine", "embedded", "--port", node.partition(":")[2])
    with started(*command, "--config", str(embedded_cluster.path), **clock("-300")), client(facade) as poster:
        wait_for_warning(facade, f"the clock of {node} is 5 minutes behind that of this server")
        assert [200] * 60 == [poster.post(f"clock-{number}").status for number in range(60)]


def test_a_facade_with_a_wrong_clock_says_so(embedded_cluster, tmp_path):
    """It is not ready, because no node takes what it dates ahead; a post fails at once, with the reason."""
    with another_facade(embedded_cluster, tmp_path, **clock("+300")) as address, client(address) as poster:
        wait_for_warning(
            address, f"the clock of this server, {address}, is 5 minutes ahead of those of all logging nodes"
        )
        refused = poster.post("from the future")
        with pytest.raises(FatalError, match="answers 503 for /readyz"):
            ask_facade(address, "/readyz")

    assert 503 == refused.status
    assert "is over 60 s ahead of the clocks of 127.0.0.1:" in refused.document["message"]
