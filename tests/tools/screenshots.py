"""`python -m tests.tools.screenshots [FOLDER]` (`make screenshots`): takes the pictures in docs/use/pictures.

The programs of tests/stack serve visitors for five minutes, and `threefold collect` stores their output. All of it runs
in a sandbox, so that no picture shows a path or the name of this machine.
"""

import contextlib
import itertools
import math
import random
import subprocess
import sys
import time
from pathlib import Path
from urllib.parse import urlencode

from scripts.launcher.background_processes import ROOT
from tests.stack import sandbox, scenes
from tests.stack.machine import Machine
from tests.stack.ways import Docker
from tests.support import commands
from tests.support.clusters import running_cluster
from tests.support.page import chromium

PICTURES = Path("/mnt/pictures")  # in the sandbox
SCREEN, PHONE = {"width": 1_280, "height": 800}, {"width": 390, "height": 800}
TRAFFIC_S = 300
OUTAGE = (0.6, 0.7)  # its start and end, as fractions of that time
# How often visitors ask for each path.
USUAL = {
    "/orders/{order}?user={user}&customer={customer}": 20,
    "/orders/{order}?user={user}&customer={customer}&card=expired": 3,
    "/api/products/{product}?customer={customer}": 40,
    "/api/search?customer={customer}&pages=1": 20,
    "/cart/": 10,
    "/cart/offers": 4,
    "/cart/coupon": 2,
    "/checkout": 1,
}
IN_OUTAGE = USUAL | {"/pay": 100, "/api/orders?customer=acme": 30, "/api/search?customer=acme&pages=7": 25}
JOBS = (
    scenes.backup_succeeds,
    scenes.java_logs_exceptions_and_loses_a_thread,
    scenes.python_logs_an_exception_of_its_database,
    scenes.goroutine_panics,
)
TABLE = (
    "@service=api path=* | stats count() as n, count() if (status>=500) as failed, p95(took_ms) as p95 by @shape(path)"
)
PINNED = {
    "errors": {"query": "level>=error", "view": {"by": "@service"}},
    "latency": {"query": "@service=api", "view": {"of": "took_ms"}},
    "orders": {"query": "paid | stats count() as paid"},
    "requests": {"query": TABLE},
}


def visit(machine):
    """Send waves of visitors, with an outage of the bank among them, and run a job now and then. Return the lines."""
    chance, orders, jobs = random.Random(7), itertools.count(4_100), list(JOBS)
    with scenes.running_site(machine) as site:
        start_s = time.monotonic()
        while (progress := (time.monotonic() - start_s) / TRAFFIC_S) < 1:
            in_outage = OUTAGE[0] < progress < OUTAGE[1]
            weights = IN_OUTAGE if in_outage else USUAL
            [template] = chance.choices(list(weights), weights.values())
            path = template.format(
                order=next(orders),
                product=chance.randrange(100, 999),
                user=chance.choice(["ada", "bob", "eve", "kim", "max"]),
                customer=chance.choice(["acme", "globex", "initech"]),
            )
            site.request("GET", path)
            if jobs and progress > 1 - len(jobs) / (len(JOBS) + 1):
                jobs.pop().play(machine)
            per_second = 30 if in_outage else 4 + 3 * progress + math.sin(14 * progress)
            time.sleep(chance.expovariate(per_second))
        for path in ("/pay", "/cart/offers", f"/orders/{next(orders)}?user=ada&customer=acme"):
            site.request("GET", path)
        # The pictures must not end with the shutdown.
        return list(machine.lines)


def drag(page, begin, end):
    """Select a part of the chart, between two fractions of its width."""
    box = page.locator(".bars[aria-busy=false] .plot").bounding_box()
    page.mouse.move(box["x"] + box["width"] * begin, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * end, box["y"] + 20, steps=3)
    page.mouse.up()


def take(browser, cluster, span):
    """Take all pictures. `span` has the URL parameters for the time of the traffic."""
    url = commands.url(cluster)

    @contextlib.contextmanager
    def opened(name, path="/", size=SCREEN, scheme="light", **place):
        with browser.new_context(viewport=size, color_scheme=scheme, timezone_id="UTC") as context:
            page = context.new_page()
            page.goto(f"{url}{path}?{urlencode(span | place)}")
            page.locator("header .good").first.wait_for()
            yield page
            page.mouse.move(0, 0)
            page.locator("[aria-busy=true]").first.wait_for(state="detached")
            page.screenshot(path=PICTURES / f"page-{name}.png", animations="disabled")

    with opened("log") as page:
        page.locator(".lane", has_text="5xx").wait_for()
    with opened("phone", size=PHONE, q="level>=info") as page:
        page.locator(".total b").wait_for()
    with opened("errors", view="errors") as page:
        page.locator(".error-kind").first.wait_for()
    with opened("error", view="errors") as page:
        page.locator(".error-kind", has_text="bank").first.get_by_role("link").click()
        page.locator(".related").wait_for()
    with opened("trace", scheme="dark", q="level>=error") as page:
        page.locator(".what", has_text="bank").first.click()
    with opened("table", q=TABLE) as page:
        page.locator(".grid td").first.wait_for()
    with opened("chart", q="@service=api", of="took_ms", by="@shape(path)", field="took_ms") as page:
        page.locator(".distribution .rest").wait_for()
    with opened("patterns", scheme="dark", q="@service=shop", view="patterns") as page:
        page.locator(".pattern").first.wait_for()
    with opened("request", q="declined") as page:
        page.locator(".what").first.click()
        page.get_by_role("button", name="Find everywhere: request_id").click()
        page.locator(".what", has_text="received").wait_for()
        page.locator("aside[aria-busy=false] .top").first.wait_for()
    with opened("changes") as page:
        drag(page, OUTAGE[0] - 0.1, OUTAGE[1] + 0.1)
        page.get_by_role("button", name="What changed?").click()
        page.locator(".change").first.wait_for()
    with opened("compare", scheme="dark", q="@service=api") as page:
        drag(page, *OUTAGE)
        page.get_by_role("button", name="What is different here?").click()
        page.locator(".finding").first.wait_for()
        page.get_by_text("Counting").wait_for(state="detached")
        for name, search in PINNED.items():
            page.request.put(f"{url}/v1/searches/{name}", data=search | {"pinned": True}, fail_on_status_code=True)
    with opened("overview", "/overview") as page:
        page.locator(".bars[aria-busy=false]").nth(2).wait_for()
    with opened("two-dead", "/cluster") as page:
        cluster.kill([1, 2])
        page.locator(".banner.warn").wait_for()
        page.get_by_text("does not answer").nth(1).wait_for()


def show(lines):
    """Collect the lines into a new cluster, and take its pictures."""
    docker = Docker("docker", Path("/var/lib"), url=None)
    for line in lines:
        docker.write(line)
    folder = Path("/var/lib/threefold")
    folder.mkdir()
    ends = {"from": lines[0].time_ns / 1e9, "to": lines[-1].time_ns / 1e9 + 1}
    span = {name: time.strftime("%FT%TZ", time.gmtime(end_s)) for name, end_s in ends.items()}
    with running_cluster(folder, engine="embedded") as cluster, chromium() as browser:
        subprocess.run(commands.command(cluster, "collect", "--docker", "--once"), check=True)
        take(browser, cluster, span)


def main():
    if sandbox.is_inside():
        show(visit(Machine(Path("/srv/site"), ways=[])))
    else:
        target = Path(sys.argv[1]).resolve() if len(sys.argv) > 1 else ROOT / "docs/use/pictures"
        sys.exit(subprocess.call(sandbox.command(__spec__.name, folders={PICTURES: target})))


if __name__ == "__main__":
    main()
