"""`python -m tests.tools.screenshots [FOLDER]` (`make screenshots`): takes the pictures in docs/use/pictures.

They show an empty log, a thousand messages of a shop, a search, an opened trace, its context, a phone, a chart of a
number, a table, a comparison, the overview, patterns, one request in order, and a cluster with two dead nodes. Prints
how long the page took to show the warning.
"""

import contextlib
import json
import random
import sys
import tempfile
import time
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

from scripts.launcher.processes import ROOT
from tests.support import page_cases
from tests.support.clusters import running_cluster
from tests.support.page import chromium

SCREEN, PHONE = {"width": 1_280, "height": 800}, {"width": 390, "height": 800}
MESSAGES = 1_000
TABLE = "service=* | stats count() as messages, count() if (level>=error) as errors, p95(took_ms) as p95 by service"
PINNED = {
    "errors": {"query": "level>=error", "view": {"by": "service"}},
    "latency": {"query": "service=web", "view": {"of": "took_ms"}},
    "orders": {"query": "paid | stats count() as paid"},
    "services": {"query": TABLE},
}
PYTHON_TRACE = """Traceback (most recent call last):
  File "/srv/shop/billing/cards.py", line 212, in charge
    answer = self.bank.post("/v2/charges", json=request)
  File "/srv/shop/billing/bank.py", line 58, in post
    raise BankError(answer.status, answer.json()["reason"])
shop.billing.BankError: 402: the card of order {order} has expired"""
JAVA_TRACE = """java.lang.IllegalStateException: no stock is reserved for order {order}
    at shop.stock.Reservations.take(Reservations.java:88)
    at shop.stock.Shipping.ship(Shipping.java:41)
    at java.base/java.util.concurrent.ThreadPoolExecutor.runWorker(ThreadPoolExecutor.java:1136)"""


def record(chance, order):
    """What one of several programs logs, each in its own way; its text is `log`."""
    customer = {"order": order, "customer": f"c-{chance.randrange(900, 999)}"}
    took = round(chance.lognormvariate(3.2, 0.7), 1)
    path = chance.choice(["/", "/checkout", "/cart", f"/orders/{order}", "/search?q=lamp"])
    kinds = [
        (30, {"log": f"GET {path} 200", "level": "info", "service": "web", "took_ms": took, "host": "web-1"}),
        (20, {"log": f"order {order} paid", "level": "info", "service": "billing", **customer}),
        (12, {"log": f"order {order} shipped to Lviv, Україна", "level": "INFO", "service": "stock", **customer}),
        (14, {"log": f"cache miss for product {order % 97}", "level": "debug", "service": "web", "host": "web-2"}),
        (6, {"log": f"slow answer of {path}", "level": "warn", "service": "web", "took_ms": took * 40}),
        (3, {"log": PYTHON_TRACE.format(order=order), "level": "error", "service": "billing", **customer}),
        (1, {"log": JAVA_TRACE.format(order=order), "severity": "ERROR", "service": "stock", "thread": "ship-3"}),
        (3, {"log": f"retry {order % 4 + 1} of 5 for the bank", "severity": "WARN", "trace_id": f"{order:032x}"}),
        (5, {"log": json.dumps({"event": "mail", "to": f"c-{order % 97}", "template": "paid"}), "service": "mail"}),
        (6, {"log": f"cron[{order}]: /usr/bin/backup --incremental finished"}),
    ]
    return chance.choices([kind for _, kind in kinds], [weight for weight, _ in kinds])[0]


def fill(url, messages=MESSAGES, span=timedelta(minutes=58)):
    """Store the messages of a shop, more and more often until now, with some trouble in the middle."""
    chance = random.Random(7)
    now = datetime.now(UTC)
    places = sorted([chance.triangular(0, 1, 0.9) for _ in range(messages * 9 // 10)])
    places += [chance.gauss(0.62, 0.01) for _ in range(messages - len(places))]
    records = []
    for number, place in enumerate(sorted(min(place, 1) for place in places)):
        one = record(chance, 4_100 + number // 3)
        if 0.6 < place < 0.64 and chance.random() < 0.4:
            one = {"log": "the bank does not answer", "level": "error", "service": "billing", "attempt": 3}
        records.append(one | {"date": (now - span * (1 - place)).isoformat()})
    post(url, records, "?msg_field=log&time_field=date")


def post(url, records, query=""):
    """Store records in one batch."""
    body = json.dumps(records).encode()
    request = urllib.request.Request(f"{url}/v1/messages{query}", body, {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=30).close()


def drag(page, begin, end):
    """Select a part of the chart, between two fractions of its width."""
    box = page.locator(".bars[aria-busy=false] .plot").bounding_box()
    page.mouse.move(box["x"] + box["width"] * begin, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * end, box["y"] + 20, steps=3)
    page.mouse.up()


def take_summaries(opened, url):
    """The table, the comparison and the overview of the shop."""
    with opened("table", f"/?{urlencode({'q': TABLE})}") as page:
        page.locator(".grid td").first.wait_for()
        page.locator(".keys bdi").first.wait_for()
    with opened("compare", scheme="dark") as page:
        drag(page, 0.59, 0.64)
        page.get_by_role("button", name="What is different here?").click()
        page.locator(".finding").first.wait_for()
        for name, search in PINNED.items():
            page.request.put(f"{url}/v1/searches/{name}", data=search | {"pinned": True}, fail_on_status_code=True)
    with opened("overview", "/overview?range=1h") as page:
        page.locator(".bars[aria-busy=false]").nth(2).wait_for()


def take(browser, cluster, folder, prepare=lambda _context: None):
    """Take all pictures; returns the seconds from the kill of two nodes until the page shows the warning."""
    url = f"http://{cluster.settings.facade.address}"

    @contextlib.contextmanager
    def opened(name, path="/", size=SCREEN, scheme="light"):
        with browser.new_context(viewport=size, color_scheme=scheme, timezone_id="Europe/Kyiv") as context:
            prepare(context)
            page = context.new_page()
            page.goto(f"{url}{path}")
            page.locator("header .good").first.wait_for()
            yield page
            page.wait_for_load_state("load")
            page.screenshot(path=folder / f"page-{name}.png")

    with opened("empty") as page:
        page.get_by_role("textbox", name="Message").wait_for()
    fill(url)
    with opened("log") as page:
        page.locator("aside .top").first.wait_for()
    with opened("search", "/?q=(bank+OR+slow)+level>%3Dwarn") as page:
        page.locator("aside .top").first.wait_for()
        page.get_by_role("searchbox").fill("(bank OR slow) level>=warn service=")
        page.get_by_role("listbox").wait_for()
        page.keyboard.press("ArrowDown")
    with opened("trace", "/?levels=error", scheme="dark") as page:
        page.locator("aside .top").first.wait_for()
        page.locator(".what", has_text="BankError").first.click()
    with opened("context", "/?q=IllegalState") as page:
        page.locator(".what").nth(2).click()
        page.keyboard.press("c")
        page.locator(".target").wait_for()
    with opened("phone", size=PHONE) as page:
        page.locator(".total b").wait_for()
    take_summaries(opened, url)
    for store in (page_cases.store_slow_endpoint, page_cases.store_deploy, page_cases.store_requests):
        store(url, datetime.now(UTC))
    slow = {"q": "service=nginx", "of": "request_time", "by": "@shape(path)", "field": "request_time"}
    with opened("chart", f"/?{urlencode(slow)}") as page:
        page.locator(".keys em").wait_for()
        page.locator(".distribution .rest").wait_for()
    with opened("patterns", "/?q=service=shop&range=1h&view=patterns", scheme="dark") as page:
        page.locator(".pattern").first.wait_for()
        page.locator("aside [role=group]").first.wait_for()
    with opened("request", "/?q=declined") as page:
        page.locator(".what").click()
        page.get_by_role("button", name="Find everywhere: X-Request-ID").click()
        page.locator(".what", has_text="checkout answered").wait_for()
        page.locator("aside[aria-busy=false] .top").first.wait_for()
    with opened("two-dead", "/cluster") as page:
        cluster.kill([1, 2])
        began_s = time.monotonic()
        page.locator(".banner.warn").wait_for()
        took_s = time.monotonic() - began_s
        page.get_by_text("does not answer").nth(1).wait_for()
    return took_s


def main():
    """Start a cluster, take the pictures, stop the cluster."""
    target = Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "docs/use/pictures"
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), engine="embedded") as cluster,
        chromium() as browser,
    ):
        print(f"warning shown {take(browser, cluster, target):.2f} s after the kill")  # noqa: T201 (a program)


if __name__ == "__main__":
    main()
