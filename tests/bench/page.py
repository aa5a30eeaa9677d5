"""`python -m tests.bench.page`: how soon the page shows a message and complete bars, and how it bears load."""

import json
import statistics
import tempfile
import threading
import time
import urllib.request
from pathlib import Path
from urllib.parse import urlencode

import click

from common import ids
from scripts import export
from tests.bench.measure import old_line
from tests.support.clusters import running_cluster
from tests.support.page import chromium

BATCH = 1_000  # messages of one request under load
LEVELS = ("info", "info", "debug", "info", "warn", "info", "info", "error")
QUERIES = ("", "level=error", "status>=500 service=hadoop", "timeout")
MILESTONES = {"first message": ".row .text", "complete bars": ".total b", "field list": "aside[aria-busy=false]"}
WATCH = f"""window.reached = {{}};
new MutationObserver(() => {{
    for (const [name, selector] of Object.entries({json.dumps(MILESTONES)})) {{
        if (document.querySelector(selector)) window.reached[name] ??= performance.now();
    }}
}}).observe(document, {{ subtree: true, childList: true, attributes: true }})"""
LONG_TASKS = """() => {
    window.longTasks = [];
    new PerformanceObserver((list) => window.longTasks.push(...list.getEntries().map((one) => one.duration)))
        .observe({ type: "longtask" });
}"""


@click.command()
@click.option("--url", help="Only time the page of this facade, and store nothing.")
@click.option("--query", "queries", multiple=True, default=QUERIES, help="A query to time with --url.")
@click.option("--runs", default=7, show_default=True, help="Times that the page is opened, with an empty cache.")
@click.option("--messages", default=1_000_000, show_default=True, help="Messages to store before.")
@click.option("--rate", default=10_000, show_default=True, help="Messages a second that arrive.")
@click.option("--seconds", default=20, show_default=True, help="For which they arrive.")
def main(*, url, queries, runs, messages, rate, seconds):
    """Store messages, open the page, then let new ones arrive; print what a user waits for."""
    if url:
        with chromium() as browser:
            for query in queries:
                _time_opening(browser, url, query, runs)
        return
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), engine="embedded") as cluster,
    ):
        now_ms = ids.now_ms()
        with export.connected(cluster.settings, cluster.path.parent) as nodes:
            export.import_lines(nodes, (old_line(now_ms - messages + number, number) for number in range(messages)))
        url = f"http://{cluster.settings.facade.address}"
        with chromium() as browser:  # only now: its loop is in the way of that of the import
            _time_opening(browser, url, "", runs)
            _time_tasks(browser.new_page(), url, rate, seconds)


def _time_opening(browser, url, query, runs):
    """Print the time from opening the page, over any time, to each milestone."""
    reached = []
    for _ in range(runs):
        with browser.new_context() as context:
            page = context.new_page()
            page.add_init_script(WATCH)
            page.goto(f"{url.rstrip('/')}/?{urlencode({'q': query})}")
            page.locator(MILESTONES["field list"]).wait_for(timeout=300_000)
            reached.append(page.evaluate("window.reached"))
            total = page.locator(".total").text_content()
    click.echo(f"{query or 'no query'}: {total}")
    for name in MILESTONES:
        if took_ms := [run[name] for run in reached if name in run]:
            click.echo(f"  {name} after {statistics.median(took_ms):.0f} ms, {_all(took_ms)}")


def _time_tasks(page, url, rate, seconds):
    """Print for how long the page is unresponsive while messages arrive."""
    page.goto(url)
    page.locator(MILESTONES["complete bars"]).wait_for()
    page.evaluate(LONG_TASKS)
    arrived = _flood(url, rate, seconds, page)
    tasks_ms = page.evaluate("window.longTasks")
    click.echo(
        f"{arrived / seconds:,.0f} a second arrived: the longest task took {max(tasks_ms, default=0):.0f} ms, "
        f"{len(tasks_ms)} took over 50 ms"
    )


def _flood(url, rate, seconds, page):
    """Post at a rate while the page is open; returns the number of messages."""
    over, sent = threading.Event(), [0]

    def post():
        began_s = time.monotonic()
        while not over.wait(max(began_s + sent[0] / rate - time.monotonic(), 0)):
            batch = [
                {"msg": f"order {sent[0] + number} is packed and waits for the night train", "fields": {"level": level}}
                for number, level in enumerate(LEVELS * (BATCH // len(LEVELS)))
            ]
            request = urllib.request.Request(
                f"{url}/v1/messages", json.dumps(batch).encode(), {"Content-Type": "application/json"}
            )
            urllib.request.urlopen(request, timeout=30).close()
            sent[0] += len(batch)

    thread = threading.Thread(target=post)
    thread.start()
    page.wait_for_timeout(1_000 * seconds)
    arrived = sent[0]
    over.set()
    thread.join()
    return arrived


def _all(took_ms):
    return "of " + ", ".join(f"{one:.0f}" for one in sorted(took_ms))


if __name__ == "__main__":
    main()
