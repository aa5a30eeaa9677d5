"""Sentry's real SDKs need only a DSN. Each program in `programs` runs once, with tracing and sessions switched on.

`.ci/sentry` builds the programs. They all have the same troubles, in functions of the same names.
"""

import contextlib
import http.server
import json
import os
import re
import shlex
import subprocess
import sys
import threading
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

import pytest
import urllib3

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from tests.stack.examples import destination
from tests.support import commands, manual
from tests.support.host import running_host
from tests.support.page import chromium
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("sentry_sdk", "django", "node", "javac", "chromium-headless-shell", "sentry/classes")

PROGRAMS = Path(__file__).parent / "programs"
BUILT = ROOT / "build" / "sentry"
MANUAL = "docs/use/sentry.md"
RELEASE = "shop@1.5.0"
ENVIRONMENT = "staging"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-classpath", f"{BUILT}/sentry.jar:{BUILT}/classes"]
COMMANDS = {
    "python": [sys.executable, PROGRAMS / "shop.py"],
    "node": ["node", BUILT / "shop.cjs"],
    "go": [BUILT / "shop"],
    "java": [*JAVA, "com.example.Shop"],
    "django": [sys.executable, PROGRAMS / "website.py"],
}


class Expected(NamedTuple):
    """How the errors of one program should be read."""

    file: str  # of its frames
    bug: str  # the type that `total` and `discount` raise
    cause: str  # the type that `connect` raises, and `charge` wraps
    crash: str  # the type with which `checkout` ends the program
    declined: set[str]


EXPECTED = {
    "python": Expected("shop.py", "ValueError", "ConnectionError", "LookupError", {"span", "session"}),
    "node": Expected("shop.cjs", "RangeError", "URIError", "TypeError", {"span", "session"}),
    "go": Expected("shop.go", "main.PriceError", "main.BankError", "panic", {"transaction"}),
    "java": Expected(
        "Shop.java",
        "java.lang.IllegalArgumentException",
        "java.lang.SecurityException",
        "java.lang.IllegalStateException",
        {"transaction", "session"},
    ),
    "chromium": Expected("storefront.js", "RangeError", "URIError", "TypeError", {"session"}),
}
each_sdk = pytest.mark.parametrize("sdk", EXPECTED)
each_server_sdk = pytest.mark.parametrize("sdk", ["python", "node", "go", "java"])


class Shops:
    """Runs the programs against one host. The service of each is named after its SDK."""

    def __init__(self, host, client):
        self.host = host
        self.client = client
        self._outputs = {}
        self.logs = {}  # by service, what its program has written to stdout

    def run(self, sdk):
        """Run a program unless it has already run, and return what it printed as errors."""
        if sdk not in self._outputs:
            self._outputs[sdk] = self._visit_page() if sdk == "chromium" else self.execute(sdk, COMMANDS[sdk])
        return self._outputs[sdk]

    def execute(self, service, command):
        """Run a command with a new DSN. It gets no other variables, so the SDK knows of no proxy or second server."""
        environ = {
            "PATH": os.environ["PATH"],
            "SENTRY_DSN": self.follow_manual("## Move a Django application", {"shop": service}),
            "SENTRY_RELEASE": RELEASE,
            "SENTRY_ENVIRONMENT": ENVIRONMENT,
        }
        ended = subprocess.run(command, env=environ, capture_output=True, text=True, check=False, timeout=300)
        self.logs[service] = ended.stdout
        return ended.stderr

    def follow_manual(self, heading, replacements):
        """Run the only command of a section with some words replaced, and return its output."""
        (command,) = manual.blocks(MANUAL, heading, "sh")
        replacements = {"https://errors.example": commands.url(self.host), **replacements}
        _program, *arguments = (replacements.get(word, word) for word in shlex.split(command.replace("\\\n", "")))
        return self.threefold(*arguments).strip()

    def threefold(self, *arguments):
        ended = commands.run(self.host, *arguments)
        assert 0 == ended.returncode, ended.stderr
        return ended.stdout

    def records(self, sdk, query):
        """The records of an SDK that match a query."""
        self.run(sdk)
        return list(self.client.read(f"@service={sdk} sentry.sdk=* {query}"))

    def values(self, sdk, query, name):
        """Count the matching records of an SDK by a value such as `@error(type)`."""
        self.run(sdk)
        table = self.client.table(f"@service={sdk} sentry.sdk=* {query} | stats count() as n by {name}")
        return dict(table.rows)

    def rows_of_errors(self, service):
        """The rows that Errors shows for a service."""
        return commands.objects(self.threefold("-o", "ndjson", "errors", f"@service={service}"))

    def ship(self, sdk):
        """Send what a program has printed as one error, as a shipper that joins stack traces does."""
        trace, _, _ = self.run(sdk).partition("Sentry is attempting")  # Python's SDK prints this while it exits.
        self.client.send(trace.strip(), service=sdk, level="error")

    def _visit_page(self):
        """Click through the React page, which another site serves."""
        with serving_page() as origin, chromium() as browser:
            names = {"storefront": "chromium", "https://shop.example": origin}
            dsn = self.follow_manual("## Move a React application", names)
            page = browser.new_page()
            page.goto(f"{origin}/?{urlencode({'dsn': dsn, 'release': RELEASE, 'environment': ENVIRONMENT})}")
            page.get_by_text("Buy").wait_for()
            page.evaluate("flush()")  # The SDK now knows our rate limits.
            for button in ("Buy", "Check out", "Receipt"):
                page.get_by_text(button).click()
            page.get_by_text("Sorry").wait_for()
            page.evaluate("flush()")
        return ""


class PageHandler(http.server.BaseHTTPRequestHandler):
    """Serves the bundle, and a page that loads it at every other path."""

    def do_GET(self):
        is_script = self.path == "/storefront.js"
        self.send_response(200)
        self.send_header("Content-Type", "text/javascript" if is_script else "text/html")
        self.end_headers()
        html = b'<!doctype html><meta charset="utf-8"><main></main><script src="/storefront.js"></script>'
        self.wfile.write((BUILT / "storefront.js").read_bytes() if is_script else html)


@contextlib.contextmanager
def serving_page():
    """Serve the React page, and yield its origin."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), PageHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://localhost:{server.server_port}"
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def shops(tmp_path_factory):
    (web_topic,) = manual.blocks(MANUAL, "## Move a React application", "toml")
    with (
        Receiver() as receiver,
        running_host(tmp_path_factory.mktemp("sentry"), destination(receiver.url) + web_topic) as host,
        Client(commands.url(host)) as client,
    ):
        yield Shops(host, client)


@each_sdk
def test_a_crash_is_one_record_with_its_type_and_frame(shops, sdk):
    expected = EXPECTED[sdk]
    crash = f'@error(frame) = "{expected.file}:checkout"'
    assert {expected.crash: 1} == shops.values(sdk, f"level>=error {crash}", "@error(type)")


@each_sdk
def test_a_chained_exception_is_one_record_that_keeps_its_cause(shops, sdk):
    expected = EXPECTED[sdk]
    (record,) = shops.records(sdk, f'@error(type) = "{expected.cause}"')
    chain = json.loads(record.fields["sentry.exception"])
    assert ["the bank is away", "the payment failed"] == [exception["value"] for exception in chain]

    function = "charge" if sdk == "go" else "connect"  # Go's errors have no stack, so the SDK takes that of its caller.
    frames = shops.values(sdk, f'@error(type) = "{expected.cause}"', "@error(frame)")
    assert {f"{expected.file}:{function}": 1} == frames


@each_sdk
def test_two_bugs_of_one_type_are_two_kinds_and_a_repeated_bug_is_one(shops, sdk):
    expected = EXPECTED[sdk]
    bugs = f'@error(type) = "{expected.bug}"'
    assert {f"{expected.file}:total": 2, f"{expected.file}:discount": 1} == shops.values(sdk, bugs, "@error(frame)")
    assert [1, 2] == sorted(shops.values(sdk, bugs, "@record(kind)").values())


@each_sdk
def test_a_message_and_a_log_are_one_record_each(shops, sdk):
    texts = [record.text for record in shops.records(sdk, "level=warn")]
    assert ["the shelf is empty", "the stock is low"] == sorted(texts)


@each_sdk
def test_every_event_arrives_with_its_release_environment_user_tag_and_trace(shops, sdk):
    events = "sentry.event_id=*"
    count = 7 if sdk == "chromium" else 6  # The page also fails to render.
    assert {RELEASE: count} == shops.values(sdk, events, "@record(release)")
    assert {ENVIRONMENT: count} == shops.values(sdk, events, "@record(environment)")
    assert {"42": count} == shops.values(sdk, events, "@record(user)")
    assert {"gold": count} == shops.values(sdk, events, "sentry.tags.plan")
    assert count == len(shops.records(sdk, f"{events} @record(trace) = *"))


@each_sdk
def test_sources_counts_what_was_declined(shops, sdk):
    shops.run(sdk)

    def declined():
        answer = urllib3.request("GET", f"{commands.url(shops.host)}/v1/sources", timeout=60).json()
        return {row["kind"] for row in answer["declined"] if row["service"] == sdk}

    eventually(lambda: EXPECTED[sdk].declined <= declined(), explain=declined)


@each_server_sdk
def test_the_manuals_rule_matches_the_end_of_a_cron_job_but_not_its_start(shops, sdk):
    shops.run(sdk)
    shops.follow_manual("## Watch a cron job", {"nightly": sdk})
    rule = shops.client.alert(sdk)
    assert "nightly" in rule["title"]
    assert 2 == len(list(shops.client.read(f"@service={sdk} sentry.monitor=nightly")))
    # The programs run in staging, which must not keep the rule for production quiet.
    assert [] == list(shops.client.read(f"@service={sdk} {rule['query']}"))
    assert 1 == len(list(shops.client.read(f"@service={sdk} {rule['query'].replace('production', ENVIRONMENT)}")))


@pytest.mark.parametrize(
    ("sdk", "language", "source"),
    [
        ("django", "Python", "website.py"),
        ("node", "Node.js", "shop.cjs"),
        ("go", "Go", "shop.go"),
        ("java", "Java", "Shop.java"),
    ],
)
def test_the_manuals_recipe_puts_a_logged_line_on_the_page_of_its_error(shops, sdk, language, source):
    recipe = re.search(rf"^\| {language} \| `(.+?)`", (ROOT / MANUAL).read_text(), re.MULTILINE)[1]
    assert recipe in (PROGRAMS / source).read_text()
    event = shops.records(sdk, "sentry.event_id=* level>=error")[0]

    url = f"{commands.url(shops.host)}/v1/ingest?field.service={sdk}-log"
    urllib3.request("POST", url, body=shops.logs[sdk], headers={"Content-Type": "text/plain"}, timeout=60)

    related = shops.client.error(at=event.id)["related"]
    assert any("buying" in line["msg"] and line["service"] == f"{sdk}-log" for line in related["messages"])
    assert not related["is_page_view"]


def test_the_trace_of_a_browser_is_called_a_page_view(shops):
    event = shops.records("chromium", "sentry.event_id=* level>=error")[0]
    assert "Lines of the same page view" in shops.threefold("error", event.id, "--markdown")


@each_server_sdk
def test_a_crash_that_is_printed_and_sent_is_one_row_in_errors(shops, sdk):
    shops.ship(sdk)
    counts = sorted(row["messages"] for row in shops.rows_of_errors(sdk))
    assert [1, 1, 2, 2] == counts  # `charge`, `discount`, `total` and the crash


def test_an_error_of_a_react_component_arrives(shops):
    assert {"storefront.js:Receipt": 1} == shops.values("chromium", "@error(type) = SyntaxError", "@error(frame)")


def test_a_failed_request_of_django_is_masked_and_shares_a_row_with_its_logged_trace(shops):
    shops.ship("django")

    (event,) = shops.client.read("@service=django sentry.event_id=*")
    assert "POST" == event.fields["sentry.request.method"]
    assert event.fields["sentry.request.url"].endswith("/price/coffee")
    assert "postgres://shop:" in event.fields["sentry.exception"]
    assert "2retnuh" not in str(list(shops.client.read("@service=django")))
    assert {"website.py:price": 1} == shops.values("django", "sentry.event_id=*", "@error(frame)")

    # The three messages are the event, the SDK's own log, and the line that the program has printed.
    counts = {row["title"]: row["messages"] for row in shops.rows_of_errors("django")}
    assert {"KeyError: 'coffee'": 3} == counts
