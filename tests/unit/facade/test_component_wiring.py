"""Tests of facade.component_wiring: the settings that protect a facade reach its application."""

from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from falcon import testing

from common import config
from common.cluster.host_roster import Roster, RosterFile, write_roster
from common.protocol.requests_and_replies import State
from common.protocol.roster_exchange import HostEntry
from common.runtime import memory_budget
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade import component_wiring
from facade.client.cluster_connection import ClusterConnection
from facade.component_wiring import Assembly
from facade.greenlet_scheduler import Scheduler
from facade.status.status_collection import INTERVAL_S
from scripts.command_line.admin import tokens
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import metric_values


@pytest.fixture
def session_of():
    """Assembles a facade from the tables of a configuration, and returns a function that asks it who is signed in.

    That route needs no node, so no cluster runs.
    """
    with ExitStack() as stack:

        def assemble(tables, known_tokens=None):
            [registry] = free_addresses(1)
            settings = config.check(tables | {"registry": {"addresses": [registry]}})
            scheduler = Scheduler()
            stack.callback(scheduler.close)
            facade = Assembly(
                scheduler, settings, scheduler.event(), own=None, tokens=known_tokens, keys=None, warnings=[]
            )
            stack.callback(facade.pools.close)
            return lambda headers: testing.simulate_get(facade.app, "/v1/session", headers=headers)

        yield assemble


def test_tokens_are_required_if_there_are_any(session_of, tmp_path):
    tokens.write(tmp_path / "tokens.toml", [Token("ci", (Scope.READ,), digest_of("secret"))])
    session = session_of({}, Tokens(tmp_path / "tokens.toml"))

    assert session({}).json["required"]
    assert "ci" == session({"Authorization": "Bearer secret"}).json["name"]
    assert not session_of({})({}).json["required"]


def test_single_sign_on_gives_the_configured_roles(session_of):
    role = {"groups": ["ops"], "scopes": ["read"], "topics": ["*"]}
    session = session_of({"sso": {"secret_sha256": digest_of("proxy")}, "roles": {"operators": role}})
    user = {"X-Proxy-Secret": "proxy", "Remote-User": "ada"}

    assert session({}).json["required"]
    assert ["read"] == session(user | {"Remote-Groups": "ops"}).json["scopes"]
    assert [] == session(user | {"Remote-Groups": "devops"}).json["scopes"]


def test_the_rate_of_a_client_is_limited(session_of, tmp_path):
    tokens.write(tmp_path / "tokens.toml", [])
    session = session_of({"limits": {"client_rate": "1/day"}}, Tokens(tmp_path / "tokens.toml"))

    assert 200 == session({}).status_code
    assert 429 in {session({}).status_code, session({}).status_code}  # A new window may begin between two requests.


def test_an_open_facade_answers_browsers_only_for_the_configured_hosts_and_origins(session_of):
    session = session_of({"facade": {"hosts": ["logs.example"], "cors_origins": ["https://app.example"]}})
    browser = {"Accept-Language": "en", "Host": "logs.example"}

    assert 200 == session(browser).status_code
    assert 421 == session(browser | {"Host": "other.example"}).status_code
    assert "access-control-allow-origin" in session(browser | {"Origin": "https://app.example"}).headers
    assert "access-control-allow-origin" not in session(browser | {"Origin": "https://other.example"}).headers


@pytest.fixture
def assemble(monkeypatch):
    """Assembles a facade that sends nothing, because its transport and its Registration are mocks."""
    monkeypatch.setattr(component_wiring, "PooledTransport", Mock())
    monkeypatch.setattr(component_wiring, "Registration", Mock())
    monkeypatch.setattr(component_wiring, "StatusCollector", Mock(wraps=component_wiring.StatusCollector))
    scheduler = Scheduler()
    monkeypatch.setattr(scheduler, "repeat", Mock())

    def assemble(own, hosts=None, *, tables=None, known_tokens=None, **options):
        settings, stop = config.check(tables or {}), scheduler.event()
        facade = Assembly(
            scheduler, settings, stop, own=own, tokens=known_tokens, keys=None, warnings=[], hosts=hosts, **options
        )
        return SimpleNamespace(scheduler=scheduler, stop=stop, http=testing.TestClient(facade.app))

    yield assemble
    scheduler.close()


@pytest.mark.parametrize(("own", "registers"), [("127.0.0.1:5000", True), ("0.0.0.0:5000", False), (None, False)])
def test_a_facade_registers_only_an_address_that_can_be_reached(assemble, own, registers):
    assemble(own)
    assert registers == component_wiring.Registration.return_value.renew.called


def test_the_status_is_told_of_a_drop_that_is_ignored(assemble):
    assemble(None, tables={"storage": {"drop": ["@record(env)=test", "path=/healthz"]}})

    (warning,) = component_wiring.StatusCollector.call_args.kwargs["config_warnings"]

    assert "'@record(env)=test' in config.toml is ignored" in warning
    assert "@record(environment)" in warning


def test_the_facade_of_a_host_registers_as_that_host_and_follows_the_roster(assemble, tmp_path):
    roster = Roster("a:5000").joined()
    write_roster(tmp_path, roster)
    scheduler = assemble("0.0.0.0:5000", RosterFile(tmp_path)).scheduler
    is_single_host = component_wiring.StatusCollector.call_args.kwargs["is_single_host"]
    assert "a:5000" == component_wiring.Registration.call_args.kwargs["address"]
    assert is_single_host()
    write_roster(tmp_path, roster.merged([HostEntry("b:5000", 1)]))
    _pause_s, refresh, _stop = scheduler.repeat.call_args.args
    refresh()
    component_wiring.Registration.return_value.use_registries.assert_called_with(("a:5005", "b:5005"))
    assert ("a:5005", "b:5005") == component_wiring.StatusCollector.call_args.args[0].connection.discovery.registries
    assert not is_single_host()


def test_a_facade_that_stops_deregisters_and_is_not_ready(assemble, monkeypatch):
    monkeypatch.setattr(ClusterConnection, "states", lambda *_, **__: [("node:5002", State.READY)])
    facade = assemble("127.0.0.1:5000")
    assert 200 == facade.http.simulate_get("/readyz").status_code
    facade.stop.set()
    facade.scheduler.sleep(0.0)
    component_wiring.Registration.return_value.deregister.assert_called_once()
    assert 503 == facade.http.simulate_get("/readyz").status_code


def test_a_facade_follows_the_tokens_of_the_cluster_and_keeps_a_copy(assemble, tmp_path, monkeypatch):
    monkeypatch.setattr(component_wiring, "ClusterTokens", Mock())
    monkeypatch.setattr(component_wiring, "OwnerBinder", Mock())
    tokens.write(tmp_path / "tokens.toml", [Token("ci", (Scope.READ,), digest_of("secret"))])
    facade = assemble(None, known_tokens=Tokens(tmp_path / "tokens.toml"), path=tmp_path / "config.toml")
    cluster = component_wiring.ClusterTokens.return_value
    repeated = [call.args[1] for call in facade.scheduler.repeat.call_args_list]
    assert cluster.poll in repeated
    assert component_wiring.OwnerBinder.return_value.poll in repeated
    assert tmp_path / "data" == component_wiring.ClusterTokens.call_args.args[2].parent
    cluster.warnings.return_value = ["the tokens cannot be read"]
    auth_warnings = component_wiring.StatusCollector.call_args.kwargs["auth_warnings"]
    assert auth_warnings() == ["the tokens cannot be read"]
    facade.http.simulate_get("/v1/topics", headers={"Authorization": "Bearer secret"})
    cluster.require_current.assert_called_once()


def test_the_configured_topics_limits_and_filters_apply_to_posts(assemble):
    http = assemble(None, tables={"topics": {"web": {"drop": ["healthz"]}}, "limits": {"message_bytes": 20}}).http
    assert http.simulate_post("/facade?topic=web", json={"msg": "GET /healthz"}).json["dropped"]
    assert 413 == http.simulate_post("/facade", json={"msg": "x" * 21}).status_code


@pytest.mark.parametrize(
    ("own", "host", "status"),
    [
        ("192.0.2.7:5000", "192.0.2.7", 200),
        ("192.0.2.7:5000", "192.0.2.8", 421),
        ("0.0.0.0:5000", "192.0.2.8", 200),
        ("logs.example:5000", "192.0.2.8", 200),
        ("0.0.0.0:5000", "logs.example", 421),
    ],
)
def test_browsers_may_use_any_address_only_if_the_facade_may_listen_there(assemble, own, host, status):
    browser = {"Accept-Language": "en", "Host": host}
    assert status == assemble(own).http.simulate_get("/v1/session", headers=browser).status_code


def test_browsers_may_use_any_name_if_they_must_sign_in(assemble):
    role = {"groups": ["ops"], "scopes": ["read"], "topics": ["*"]}
    http = assemble(None, tables={"sso": {"secret_sha256": digest_of("proxy")}, "roles": {"ops": role}}).http
    browser = {"Accept-Language": "en", "Host": "logs.example"}
    assert 200 == http.simulate_get("/v1/session", headers=browser).status_code


@pytest.fixture
def spy(monkeypatch):
    """Records how the assembly makes one of its parts, which stays real."""

    def spy(name):
        monkeypatch.setattr(component_wiring, name, Mock(wraps=getattr(component_wiring, name)))
        return getattr(component_wiring, name)

    return spy


def test_the_settings_reach_the_client_and_the_maker_of_messages(assemble, spy):
    client, maker, subscriptions, application = map(spy, ("Client", "MessageMaker", "Subscriptions", "create_app"))
    tables = {
        "facade": {"attempt_timeout_s": 3, "deadline_s": 20, "streams": 7, "loki_labels": ["zone"]},
        "storage": {"assemble_s": 44, "retention_days": 9},
        "memory": {"budget_mb": 512},
        "topics": {"web": {"retention_days": 2}},
    }
    settings = config.check(tables)
    assemble(None, tables=tables)

    assert component_wiring.PooledTransport.call_args.kwargs["in_flight"] == component_wiring.IN_FLIGHT
    policy = client.call_args.args[3]
    assert policy.attempt_timeout_s == 3
    assert policy.deadline_s == 20
    assert client.call_args.kwargs["reset_after_s"] == 44
    assert client.call_args.kwargs["memory_bytes"] == memory_budget.shares(settings).server
    assert client.call_args.kwargs["abandon"] == component_wiring.PooledTransport.return_value.abandon
    assert subscriptions.call_args.kwargs["max_store_ms"] == 40_000
    assert maker.call_args.kwargs["retention_days"] == 9
    assert maker.call_args.kwargs["topics"] == settings.topics
    assert maker.call_args.kwargs["days_in_force"].__name__ == "retention_days"
    assert application.call_args.args[1].streams.limit == 7
    states = application.call_args.args[1].adapter_states.values()
    assert [state.labels for state in states if hasattr(state, "labels")] == [("zone",)]


def test_the_status_is_watched_and_knows_this_facade_and_its_configuration(assemble, tmp_path, monkeypatch):
    monkeypatch.setattr(ClusterConnection, "watch", Mock())
    facade = assemble("127.0.0.1:5000", path=tmp_path / "config.toml")
    given = component_wiring.StatusCollector.call_args.kwargs
    assert given["own"] == "127.0.0.1:5000"
    assert given["settings"] == config.Config().shared()
    assert str(tmp_path / "config.toml") in given["command_of"](["status"])
    assert not given["is_single_host"]()
    ClusterConnection.watch.assert_called_once_with(facade.stop)
    interval_s, watch, stop = facade.scheduler.repeat.call_args.args
    assert interval_s == INTERVAL_S
    assert watch.__name__ == "watch"
    assert stop is facade.stop


def test_a_facade_under_a_wsgi_server_follows_the_roster_from_its_start(assemble, tmp_path, monkeypatch):
    monkeypatch.setattr(component_wiring, "IdFollower", Mock())
    write_roster(tmp_path, Roster("a:5000").joined())
    hosts = RosterFile(tmp_path)
    assemble(None, hosts)
    component_wiring.IdFollower.of.return_value.use_roster.assert_called_once_with(hosts.roster)
    assert component_wiring.StatusCollector.call_args.args[0].connection.discovery.registries == ("a:5005",)
    component_wiring.Registration.assert_not_called()


def test_the_metrics_count_dropped_records_and_open_streams(assemble, spy):
    application = spy("create_app")
    http = assemble(None, tables={"topics": {"web": {"drop": ["healthz"]}}}).http
    http.simulate_post("/facade?topic=web", json={"msg": "GET /healthz"})
    application.call_args.args[1].streams.admit()
    values = metric_values(http.simulate_get("/metrics").text)
    assert values['threefold_dropped_records_total{topic="web"}'] == 1
    assert values["threefold_streams_open"] == 1


def test_only_a_host_with_the_ca_of_the_cluster_publishes_it_and_the_hosts(assemble, tmp_path):
    entries = (HostEntry("a:5000"), HostEntry("[fd00::2]:6000"), HostEntry("c:5000", removed=True))
    write_roster(tmp_path, Roster("a:5000", entries))
    opened = assemble("127.0.0.1:5000", RosterFile(tmp_path), ca_pem="the CA").http
    plain = assemble("127.0.0.1:5000", RosterFile(tmp_path)).http

    assert "the CA" == opened.simulate_get("/v1/ca").text
    hosts = opened.simulate_get("/v1/hosts").json
    assert {"urls": ["https://a:5443", "https://[fd00::2]:6443"], "removed": ["https://c:5443"]} == hosts
    assert 404 == plain.simulate_get("/v1/ca").status_code
    assert 404 == plain.simulate_get("/v1/hosts").status_code
