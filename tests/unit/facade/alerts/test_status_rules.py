"""Storing and reading rules on the status through `/v1/alerts`."""

import pytest

from common.protocol.roster_exchange import HostEntry
from common.security.tokens import Scope, Token, digest_of
from scripts.command_line.admin import tokens
from tests.support.alert_api import DESTINATIONS
from tests.support.facades.alert_routes import Api

RULE = {"status": "2m", "notify": ["ops"]}


@pytest.fixture
def api(tmp_path, monkeypatch):
    write = tokens.write
    editor = Token("editor", (Scope.EDIT,), digest_of("editor"), None)
    monkeypatch.setattr(tokens, "write", lambda path, others: write(path, [*others, editor]))
    yield (made := Api(tmp_path))
    made.system.scheduler.close()


def test_a_status_rule_is_stored_with_the_hosts_that_it_must_not_announce(api):
    hosts = HostEntry("a:5000"), HostEntry("b:5000", 1)
    api.http = api.system.http(access=api.access, destinations=DESTINATIONS, host_entries=lambda: hosts)

    api("PUT", "/health", RULE)

    assert hosts == api.entries()["health"].hosts


def test_a_status_rule_is_stored_and_gets_no_advice_about_a_query(api):
    assert 201 == api("PUT", "/health", RULE).status_code
    assert "unchanged" == api("PUT", "/health", RULE | {"query": "", "labels": {}}).json["change"]

    for alert in (api("GET", "/health").json, *api("GET").json["alerts"]):
        assert "2m" == alert["status"]
        assert not alert["computed"]
        assert "warning" not in alert


@pytest.mark.parametrize(
    "mistake", [{"query": "disk"}, {"by": "host"}, {"above": 0}, {"for": "5m"}, {"topic": "audit"}, {"status": "1s"}]
)
def test_an_option_that_would_have_no_effect_is_refused(api, mistake):
    response = api("PUT", "/health", RULE | mistake)

    assert 400 == response.status_code
    assert next(iter(mistake)) in response.text


def test_only_who_may_read_the_status_may_store_a_rule_on_it(api):
    assert 403 == api("PUT", "/health", RULE, user="editor").status_code
    assert 400 == api("PUT", "/health", RULE, user="auditor").status_code
    assert {} == api.entries()

    api("PUT", "/health", RULE)

    assert 404 == api("GET", "/health", user="auditor").status_code
