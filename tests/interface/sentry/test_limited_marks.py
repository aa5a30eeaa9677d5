"""A Flask shop samples and loses events, and its SDK and its collector have different names for its host.

Under each limited mark, the open and the hidden crashes add up, and none outside the limit is hidden.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.client import Client
from tests.support import commands
from tests.support.host import running_host

pytestmark = [pytest.mark.slow, pytest.mark.needs("sentry_sdk", "flask")]

SHOP = Path(__file__).parent / "programs" / "sampling_shop.py"
# Each container has its name in the SDK, its name in the collector, a sample rate, and its requests.
CONTAINERS = (
    ("3f2a9c1b7d10", "node-7", 1, ["/cart/tea", "/checkout", "/cart/7?lost"] * 3 + ["/cart/7?lost"] * 3),
    ("b81e55d0c4a2", "node-8", 0.25, (["/checkout"] * 5 + ["/cart/tea"]) * 10),
)
CRASHES = 72


def threefold(host, *arguments):
    ended = commands.run(host, *map(str, arguments))
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    folder = tmp_path_factory.mktemp("host")
    with running_host(folder) as host:
        for service, options in (("plain", {}), ("traced", {"TRACE_IDS": "1"})):
            dsn = threefold(host, "dsn", "add", service).strip()
            for container, node, sample_rate, paths in CONTAINERS:
                log = folder / f"{service}-{node}.log"
                settings = {"SENTRY_DSN": dsn, "SAMPLE_RATE": str(sample_rate), "SERVER_NAME": container}
                environ = os.environ | settings | options
                subprocess.run([sys.executable, SHOP, log, *paths], env=environ, check=True, timeout=120)
                fields = f"--field=service={service}", f"--field=host={node}"
                threefold(host, "collect", "--once", "--state", folder / "state", *fields, log)
        yield host


@pytest.mark.parametrize(
    ("service", "limit", "hidden"),
    [
        ("plain", "route=/checkout", 53),
        ("plain", "route=/cart/*", 19),
        ("plain", "caller=sampling_shop.py:checkout", 53),
        ("plain", "host=node-7", 12),
        ("plain", "host=3f2a9c1b7d10", 12),
        ("plain", "host=b81e55d0c4a2", 60),
        ("traced", "route=/checkout", None),  # Only the crashes with an event are known to have that route.
        ("traced", "caller=sampling_shop.py:cart", 19),
        ("traced", "host=node-8", 60),
        ("traced", "host=3f2a9c1b7d10", 12),
    ],
)
def test_open_and_hidden_add_up(host, service, limit, hidden):
    search = f"@service={service}"
    with Client(commands.url(host)) as client:
        (row,) = client.patterns(search, marks="open").patterns
        assert row.occurrences == CRASHES
        if hidden is None:
            hidden = client.count(f"{search} sentry.transaction=/checkout").messages
        threefold(host, "marks", "ignore", search, "--only", limit)
        try:
            lists = [client.patterns(search, marks=marks).patterns for marks in ("open", "hidden")]
            found = [client.count(row.query).messages for rows in lists for row in rows]
            page = client.error(row.kind, service=service)
        finally:
            client.remove_mark(client.marks()[0]["id"])

    assert [[row.occurrences for row in rows] for rows in lists] == [[CRASHES - hidden], [hidden]]
    assert found == [row.messages for rows in lists for row in rows]
    assert (page["state"], page["occurrences"]) == ("open", CRASHES)
    assert {value["value"]: value["occurrences"] for value in page["hosts"]} == {"node-7": 12, "node-8": 60}
