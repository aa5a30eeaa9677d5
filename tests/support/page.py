"""The page in a real Chromium."""

import contextlib
import json
import shutil
import urllib.request
from urllib.parse import urlencode

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

CHROMIUM = "chromium"  # that of Debian
OPTIONS = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-dev-shm-usage"]

expect.set_options(timeout=60_000)  # on a busy machine, a fenced node may be kept out for 16 s before it joins


@contextlib.contextmanager
def chromium(*options):
    """Chromium without a window, with further options of its command line."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which(CHROMIUM), args=[*OPTIONS, *options])
        yield browser
        browser.close()


def url(cluster, path="/", **place):
    """A URL of the facade; `place` is what the page shows."""
    query = urlencode({name.removesuffix("_"): value for name, value in place.items()})
    return f"http://{cluster.settings.facade.address}{path}{'?' if query else ''}{query}"


def post(cluster, *messages, query=""):
    """Store a batch; returns the ids."""
    body = json.dumps(messages).encode()
    asked = urllib.request.Request(url(cluster, f"/v1/messages{query}"), body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(asked, timeout=30) as answer:
        return [result.get("id") for result in json.load(answer).get("results", [])]


def post_at(cluster, *messages):
    """Store messages with times of their own, each a pair of a time and an object with `msg`."""
    records = [{**message, "date": time.isoformat()} for time, message in messages]
    return post(cluster, *records, query="?msg_field=msg&time_field=date&results=all")


def get(cluster, message_id):
    """A stored message."""
    with urllib.request.urlopen(url(cluster, f"/v1/messages/{message_id}"), timeout=10) as answer:
        return json.load(answer)


def texts(page):
    """The texts of the messages that are shown."""
    return page.locator(".text")


def line_of(page, text):
    """The line of a message, which can be opened."""
    return page.locator(".what", has_text=text)


def live(page):
    """The button that says whether new messages are shown."""
    return page.locator(".live")


def violations(page):
    """What is serious or worse among that which axe finds."""
    found = Axe().run(page).response["violations"]
    return [one["id"] for one in found if one["impact"] in ("serious", "critical")]


def search(page, query):
    """Enter a query."""
    page.get_by_role("searchbox").fill(query)
    page.keyboard.press("Enter")


def downloaded(page, kind):
    """The text of a download, NDJSON or CSV."""
    with page.expect_download() as started:
        page.get_by_role("button", name=f"Download {kind}").click()
    return started.value.path().read_bytes().decode("utf-8-sig")
