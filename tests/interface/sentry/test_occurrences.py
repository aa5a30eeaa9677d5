"""A program with Sentry's real SDK fails seven times, and its log is collected too. People read 7 everywhere."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.client import Client
from scripts.installer.host.default_alert_rules import RULES
from tests.support import commands
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("sentry_sdk")]

JOB = Path(__file__).parent / "programs" / "crashing_job.py"
CRASHES = 7


@pytest.fixture(scope="module")
def chat():
    with Receiver() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def host(tmp_path_factory, chat):
    config = f'[notify.ops]\nurl = "{chat.url}"\nkind = "slack"\n'
    with running_host(tmp_path_factory.mktemp("host"), config) as host:
        threefold(host, "alerts", "add", "new-errors", *shlex.split(RULES["new-errors"]), "--notify", "ops")
        yield host


def threefold(host, *arguments):
    ended = commands.run(host, *map(str, arguments))
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@pytest.mark.parametrize(("service", "arguments", "senders"), [("plain", [], 2), ("verbose", ["logs"], 3)])
def test_each_crash_counts_once(host, chat, tmp_path, service, arguments, senders):
    log = tmp_path / "job.log"
    dsn = threefold(host, "dsn", "add", service).strip()
    environ = {"PATH": os.environ["PATH"], "SENTRY_DSN": dsn, "SENTRY_RELEASE": "1.0"}
    subprocess.run([sys.executable, JOB, log, str(CRASHES), *arguments], env=environ, check=True, timeout=120)
    threefold(host, "collect", "--once", "--state", tmp_path / "state", f"--field=service={service}", log)

    search = f"@service={service}"
    (row,) = json.loads(threefold(host, "errors", search, "--sort", "users", "-o", "json"))["patterns"]
    assert (row["messages"], row["occurrences"], row["users"]) == (senders * CRASHES, CRASHES, 3)
    assert sum(row["occurrence_trend"]) == CRASHES
    for name in (search, row["example"]["id"]):
        shown = json.loads(threefold(host, "error", name, "-o", "json"))["occurrence"]["message"]
        assert "sentry.event_id" in shown["fields"], "the event is shown, and not its copy"

    with Client(commands.url(host)) as client:
        for term in ("", "@record(environment) = production", "@record(release) = 1.0"):
            for since in ("", "10m", "30d"):
                (pattern,) = client.patterns(f"{search} level>=error {term}", since=since, marks="open").patterns
                assert pattern.occurrences == CRASHES, (term, since)

        for environment in ("", "production"):
            page = client.error(row["kind"], service=service, environment=environment)
            assert page["occurrences"] == sum(page["trend"]["occurrences"]) == CRASHES
            assert {value["occurrences"] for value in page["releases"] + page["environments"]} == {CRASHES}
            assert f"Occurrences: {CRASHES}," in page["markdown"]

        steps = 0
        at = ""
        while at is not None:
            at = client.error(row["kind"], service=service, at=at)["occurrence"]["older"]
            steps += 1
        assert steps == CRASHES

    def reports():
        return [str(request.body) for request in chat.requests[:] if service in str(request.body)]

    eventually(reports)
    assert f"{CRASHES} times so far" in reports()[0]
