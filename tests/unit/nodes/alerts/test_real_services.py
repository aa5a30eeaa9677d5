"""Firing, grouping and resolving in a real Alertmanager and a real ntfy on loopback."""

import contextlib
import json
import re
import subprocess
import time
from pathlib import Path

import pytest
import urllib3

from common import config, ids
from common.alerts.notifications import Occasion
from nodes.alerts.destinations import Destinations, FailureScope
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.notifications import content_of, destinations_of, failure_of, send, send_all, silent_hosts
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

# Debian's is old enough that any alert can end the wait of its group. In the newer one, only the first alert can.
ALERTMANAGER = "prometheus-alertmanager"
NEWER_ALERTMANAGER = "alertmanager/alertmanager"  # below build/, where .ci/alertmanager puts it
NTFY = "ntfy/bin/ntfy"  # below build/, where .ci/ntfy puts it
RUNBOOK = "https://wiki.example/hosts?a=1,2;b"


def get(url):
    with urllib3.PoolManager(timeout=10, retries=False) as http:
        return http.request("GET", url)


@contextlib.contextmanager
def running(command, folder, health_url):
    def is_ready():
        assert process.poll() is None
        with contextlib.suppress(urllib3.exceptions.HTTPError):
            return get(health_url).status == 200

    with subprocess.Popen(command, cwd=folder) as process:
        try:
            eventually(is_ready, timeout_s=60)
            yield
        finally:
            process.kill()


@pytest.fixture(
    params=[
        pytest.param(ALERTMANAGER, id="debian", marks=pytest.mark.needs(ALERTMANAGER)),
        pytest.param(ROOT / "build" / NEWER_ALERTMANAGER, id="newer", marks=pytest.mark.needs(NEWER_ALERTMANAGER)),
    ]
)
def alertmanager(request, tmp_path):
    """Its URL, and the receiver of its pages. It groups by rule, and waits 2 s before the first page."""
    (address,) = free_addresses(1)
    with Receiver() as pager:
        route = {"receiver": "pager", "group_by": ["alertname"], "group_wait": "2s", "group_interval": "200ms"}
        receivers = [{"name": "pager", "webhook_configs": [{"url": pager.url}]}]
        (tmp_path / "am.yml").write_text(json.dumps({"route": route, "receivers": receivers}))
        options = ["--config.file=am.yml", "--storage.path=.", f"--web.listen-address={address}"]
        with running([request.param, *options, "--cluster.listen-address="], tmp_path, f"http://{address}/-/ready"):
            yield f"http://{address}", pager


def with_clock(url, ahead_ms):
    settings = config.check({"notify": {"ops": {"kind": "alertmanager", "url": url}}})
    return Destinations(settings, Path(), {}, lambda: ids.now_ms() + ahead_ms)


@pytest.mark.slow
def test_alertmanager_pages_once_for_ten_hosts_and_resolves_them(alertmanager):
    """They arrive in two requests, and sending them again pages nobody."""
    url, pager = alertmanager
    destinations, rule = with_clock(url, 0), {"severity": "critical", "labels": (("team", "web"),), "runbook": RUNBOOK}
    first, *others = silent_hosts(10, **rule)
    send(destinations, first)
    send(destinations, *others)
    (page,) = pager.wait()
    send(destinations, first, *others)
    send(destinations, *silent_hosts(10, Occasion.RESOLVED, **rule))
    eventually(lambda: pager.notifications[-1]["status"] == "resolved")

    assert 10 == len({alert["labels"]["host"] for alert in page["alerts"]})
    assert {"severity": "critical", "team": "web"}.items() < page["commonLabels"].items()
    assert RUNBOOK == page["commonAnnotations"]["runbook_url"]
    assert all(any(alert["status"] == "resolved" for alert in later["alerts"]) for later in pager.notifications[1:])


@pytest.mark.slow
def test_alertmanager_pages_for_groups_that_have_waited_and_end_within_its_group_wait(alertmanager):
    url, pager = alertmanager
    destinations = with_clock(url, 0)
    prompt, *delayed = silent_hosts(20)
    send(destinations, prompt, *(content._replace(waited_ms=10_000) for content in delayed))
    time.sleep(1)
    send(destinations, *silent_hosts(20, Occasion.RESOLVED))
    eventually(lambda: pager.notifications and pager.notifications[-1]["status"] == "resolved")

    hosts = {content.group["host"] for content in (prompt, *delayed)}
    firing = [alert for page in pager.notifications for alert in page["alerts"] if alert["status"] == "firing"]
    assert hosts == {alert["labels"]["host"] for alert in firing}
    assert all(host in firing[0]["annotations"]["description"] for host in hosts)


@pytest.mark.slow
def test_alertmanager_knows_the_state_although_our_clock_is_wrong(alertmanager):
    url, _ = alertmanager
    for ahead_ms in (-3_600_000, 3_600_000):
        for occasion, active in ((Occasion.FIRING, 3), (Occasion.UNWATCHED, 0)):
            send(with_clock(url, ahead_ms), *silent_hosts(3, occasion))
            assert active == len(get(f"{url}/api/v2/alerts").json())


@pytest.mark.slow
@pytest.mark.needs(NTFY)
def test_ntfy_shows_groups_summaries_and_ends_and_explains_its_limit(tmp_path):
    (address,) = free_addresses(1)
    (tmp_path / "ntfy.yml").write_text(json.dumps({"listen-http": address, "visitor-message-daily-limit": 7}))
    destinations = destinations_of({"kind": "ntfy", "url": f"http://{address}/logs"})
    with running([ROOT / "build" / NTFY, "serve", "--config=ntfy.yml"], tmp_path, f"http://{address}/v1/health"):
        rule = {"by": ("city",), "severity": "critical", "runbook": RUNBOOK}
        send(destinations, content_of("*down*", "*up*", group=("Zürich",), **rule))
        send_all(destinations, silent_hosts(500))
        send(destinations, *silent_hosts(1, Occasion.RESOLVED))
        error = failure_of(destinations)
        match, *summaries, end = map(json.loads, get(f"http://{address}/logs/json?poll=1").data.splitlines())

    assert "[critical] payments: *down* (1,234 matches, city=Zürich)" == match["title"]
    assert 5 == match["priority"]
    assert "*down*" in match["message"].splitlines()
    assert RUNBOOK == match["actions"][0]["url"]
    assert 500 == len({host for summary in summaries for host in re.findall(r"web-\d+", summary["message"])})
    assert re.search("web-0.*back to normal", end["title"])
    assert FailureScope.DESTINATION == error.scope
    assert "daily message quota" in error.reason
