"""Tests of scripts.launcher.ping, which containers run as their probes."""

from http import HTTPStatus
from types import SimpleNamespace
from unittest import mock

import pytest
from click.testing import CliRunner

from common.config import load
from common.errors import FatalError
from common.protocol.requests_and_replies import State, Status
from common.security.curve_keyring import Keyring
from scripts.command_line.admin import keys
from scripts.launcher import ping
from scripts.launcher.free_ports import write_config
from tests.support.servers import respond, serving, serving_http


@pytest.fixture
def config(tmp_path):
    """The configuration of a cluster that is down."""
    write_config(tmp_path / "config.toml")
    return tmp_path / "config.toml"


def run(config, *arguments, **environ):
    """The exit code, and the output or the sentence of an error."""
    result = CliRunner().invoke(ping.main, arguments, env={"THREEFOLD_CONFIG": str(config)} | environ)
    return (1, str(result.exception)) if isinstance(result.exception, FatalError) else (result.exit_code, result.output)


def in_state(state):
    """A handler that answers every request with a state."""

    async def handle(_request):
        return Status(service="test", state=state)

    return handle


@pytest.mark.slow
def test_a_node_is_ready_or_only_alive(config):
    """Readiness waits until the node has caught up; meanwhile it must not be restarted.

    The address may be in the environment, because probes of Kubernetes cannot name that of their own pod in a command.
    """
    with serving(in_state(State.READY)) as address:
        assert (0, "") == run(config, address) == run(config, THREEFOLD_ADDRESS=address)
    with serving(in_state(State.JOINING)) as address:
        assert (1, f"{address} is not ready: it is joining") == run(config, address)
        assert (0, "") == run(config, address, "--alive")


def test_what_does_not_answer_is_named(config):
    """A process that is down is not alive, and an address has a port."""
    settings = load(config)
    for address, arguments in ((settings.registry.addresses[0], [settings.registry.addresses[0]]), ("the server", [])):
        code, sentence = run(config, *arguments, "--alive")
        assert 1 == code, sentence
        assert address in sentence, sentence
        assert "does not answer: " in sentence, sentence
    assert (1, "registry is not an address: use host:port") == run(config, "registry")


def test_the_own_key_is_enough(config):
    """A container has the secret key of its own process only, and the process answers to it."""
    address = load(config).registry.addresses[0]
    folder = config.parent / "keys"
    keys.write_pair(folder, address)
    config.write_text(config.read_text() + '[security]\nkeys = "keys"\n')
    with serving(in_state(State.READY), address=address, keyring=Keyring(folder, address)):
        assert (0, "") == run(config, address)


def test_the_facade_is_asked_over_http(config):
    """Without an address, or with that of the facade; one that listens everywhere is asked at loopback."""

    def application(environ, start_response):
        status = "200 OK" if environ["PATH_INFO"] == "/livez" else "503 Service Unavailable"
        return respond(start_response, status, b"")

    with serving_http(application) as server:
        everywhere = f"0.0.0.0:{server.address.partition(':')[2]}"
        for address in (server.address, everywhere):
            environ = {"THREEFOLD_FACADE__ADDRESS": address}
            assert (0, "") == run(config, "--alive", **environ) == run(config, address, "--alive", **environ)
            assert (1, f"the server at {address} answers 503 for /readyz") == run(config, **environ)


def test_beside_serve_the_logging_node_must_be_ready_too(tmp_path, monkeypatch):
    monkeypatch.setattr(ping, "ask_facade", lambda *_, **_options: None)
    monkeypatch.setattr(ping, "ask", lambda *_, **_options: Status(service="test", state=State.JOINING))
    write_config(config := tmp_path / "config.toml", nodes=1, more='[serve]\nhost = "127.0.0.1:5000"')
    assert "is joining" in run(config)[1]
    assert 0 == run(config, load(config).facade.address)[0], "a probe may ask for the server alone"


@pytest.mark.parametrize(
    ("address", "host"), [("0.0.0.0:5000", "127.0.0.1"), ("[::]:5000", "::1"), ("logs.example:5000", "logs.example")]
)
@pytest.mark.parametrize("kind", ["HTTPConnection", "HTTPSConnection"])
def test_a_probe_has_a_timeout_and_uses_loopback_only_for_a_wildcard(monkeypatch, address, host, kind):
    connect = mock.Mock()
    connect.return_value.getresponse.return_value.status = 200
    client = SimpleNamespace(**{kind: connect})
    monkeypatch.setattr(ping, "http", SimpleNamespace(client=client, HTTPStatus=HTTPStatus))
    monkeypatch.setattr(ping, "unverified_context", lambda: None)
    ping.ask_facade(address, "/livez", tls=kind == "HTTPSConnection")
    assert [host, 5000] == list(connect.call_args.args)
    assert ping.ANSWER_S == connect.call_args.kwargs["timeout"]
