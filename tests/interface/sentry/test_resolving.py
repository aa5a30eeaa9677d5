"""Django sends and logs each crash. From the first report to a regression, the chat hears of it as one error."""

import os
import shlex
import subprocess
import sys
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
import urllib3

from scripts.client import Client
from scripts.installer.host.default_alert_rules import RULES
from tests.stack.examples import destination
from tests.support import commands
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("sentry_sdk", "django")]

WEBSITE = Path(__file__).parent / "programs" / "logging_website.py"


def test_an_error_that_is_resolved_from_the_chat_is_silent_until_a_release_breaks_it_again(tmp_path):
    log = tmp_path / "shop.log"
    with (
        Receiver() as chat,
        running_host(tmp_path, destination(chat.url)) as host,
        Client(commands.url(host)) as client,
    ):

        def threefold(*arguments):
            ended = commands.run(host, *map(str, arguments))
            assert ended.returncode == 0, ended.stderr
            return ended.stdout

        def visit(release, **environ):
            environ |= {"PATH": os.environ["PATH"], "SENTRY_DSN": dsn, "SENTRY_RELEASE": release}
            subprocess.run([sys.executable, WEBSITE, log, "coffee"], env=environ, check=True, timeout=120)
            threefold("collect", "--once", "--state", tmp_path / "state", "--field=service=shop", log)

        def reports():
            """Return the shop's notifications, once the rule has reported a later error of another service."""
            for _ in range(2):  # The first may be found together with the shop's error, and be delivered before it.
                service = f"probe-{len(chat.requests)}"
                client.send("the probe has failed", service=service, level="error")
                eventually(lambda service=service: service in str(chat.notifications))
            sent = {entry["id"]: entry for request in chat.requests[:] for entry in request.notifications}
            return [entry for entry in sent.values() if entry["group"]["@service"] == "shop"]

        def open_counts():
            url = f"{commands.url(host)}/v1/patterns"
            listing = urllib3.request(
                "GET", url, fields={"q": "@service=shop", "by": "kind", "marks": "open"}, timeout=60
            )
            return [row["messages"] for row in listing.json()["patterns"]]

        dsn = threefold("dsn", "add", "shop").strip()
        threefold("alerts", "add", "new-errors", *shlex.split(RULES["new-errors"]), "--notify", "ops")
        assert reports() == []

        visit("shop@1.0")
        (report,) = reports()
        assert open_counts() == [2]

        # The buttons of the page pass on the parameters of its link.
        link = dict(parse_qsl(urlsplit(report["error_link"]).query))
        assert link["environment"] == "production"
        mark = {name: link[name] for name in ("kind", "service", "environment")}
        mark |= {"state": "resolved", "next_release": True}
        assert urllib3.request("POST", f"{commands.url(host)}/v1/marks", json=mark, timeout=60).status < 300
        visit("shop@1.0")
        visit("shop@1.1", IS_FIXED="yes")
        assert len(reports()) == 1
        assert open_counts() == []

        visit("shop@1.2")
        assert len(reports()) == 2
        assert open_counts() == [6]
