"""`threefold compare` and `Client.compare` on a real host."""

import time

from scripts.client import Client
from tests.support.commands import objects, run, table, url
from tests.support.incident import store_spread

SINCE_S = int(time.time()) - 3_600
CUSTOMERS = ("[/b]\x1b[2J", "b", "c", "d", "e")


def test_the_customer_whose_error_rate_rose_is_named(module_host):
    """The command line and the Python client agree, and control characters in a value are escaped."""

    def record(number):
        fails = number % 7 < (5 if number >= 700 and not number % 5 else 1)
        return {"_msg": "request", "customer": CUSTOMERS[number % 5], "level": "error" if fails else "info"}

    store_spread(url(module_host), list(map(record, range(1_400))), SINCE_S - 700, 1)
    arguments = "compare", "level>=error", "--since", str(SINCE_S)
    term = r'customer="[/b]\u001b[2J"'
    assert table(run(module_host, *arguments))[1:] == [
        [term, "risen", "100", "55.6%", "7.7%", "20.0%", "71.4%", "14.3%"]
    ]
    assert [finding["query"] for finding in objects(run(module_host, *arguments, "-o", "ndjson").stdout)] == [term]
    with Client(url(module_host)) as client:
        comparison = client.compare("level>=error", since=str(SINCE_S))
    assert comparison.findings[0].value == CUSTOMERS[0]
    assert comparison.before.matches == 100
