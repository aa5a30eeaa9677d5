"""Tests of `python -m facade`: what its settings decide. Its parts are mocks; test_main.py has real ones."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import config
from common.errors import ConfigError
from common.runtime import idle_memory_release
from facade import __main__ as program


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Runs the program with a configuration and options, and returns its parts."""
    names = (
        "Assembly",
        "CertificateFiles",
        "HttpServer",
        "Scheduler",
        "WaitressServer",
        "logs",
        "signal",
        "worker_processes",
    )
    parts = SimpleNamespace(**{name: Mock() for name in names})
    parts.CertificateFiles.return_value.warnings = ["it expires soon"]
    for name in names:
        monkeypatch.setattr(program, name, getattr(parts, name))

    def start(text, *options):
        (tmp_path / "config.toml").write_text(text)
        program.main(["--config", str(tmp_path / "config.toml"), *options], standalone_mode=False)
        return parts

    return start


def test_options_overrule_the_configured_port_and_workers(start):
    workers = start("[facade]\nworkers = 2\n", "--port", "6000", "--workers", "3").worker_processes
    workers.listen.assert_called_once_with("127.0.0.1", 6_000)
    assert 3 == workers.run.call_args.args[0]
    workers.run.call_args.kwargs["on_stop"]()
    workers.listen.return_value.close.assert_called_once()


@pytest.mark.parametrize(
    ("text", "options", "on_waitress"),
    [
        ("", [], False),
        ("", ["--server", "waitress"], True),
        ('server = "waitress"', [], True),
        ('server = "waitress"', ["--server", "built-in"], False),
    ],
)
def test_the_flag_or_else_the_setting_chooses_the_server(start, text, options, on_waitress):
    parts = start(f"[facade]\n{text}", *options)
    assert on_waitress == parts.WaitressServer.return_value.run.called
    assert on_waitress != parts.HttpServer.called


def test_waitress_is_refused_with_a_certificate(start):
    with pytest.raises(ConfigError, match="waitress cannot serve HTTPS"):
        start('[facade]\ntls_cert = "cert.pem"\ntls_key = "key.pem"', "--server", "waitress")


def test_a_facade_has_room_for_its_streams_and_lets_requests_finish_when_it_stops(start):
    parts = start("[facade]\nworkers = 1\nthreads = 5\nstreams = 7\ndeadline_s = 20\n")
    assert 12 == parts.HttpServer.call_args.kwargs["requests"]
    assert parts.HttpServer.call_args.kwargs["tls"] is None
    stopping = parts.HttpServer.return_value.run.call_args.kwargs
    assert 20 + program.SHUTDOWN_GRACE_S == stopping["drain_s"]
    assert parts.Assembly.return_value.subscriptions.stop == stopping["on_stop"]


def test_the_status_has_the_warnings_about_an_open_port_and_the_current_certificate(start, tmp_path):
    parts = start('[facade]\nworkers = 1\naddress = "0.0.0.0:5000"\ntls_cert = "cert.pem"\ntls_key = "key.pem"\n')
    certificates, warnings = parts.CertificateFiles.return_value, parts.Assembly.call_args.kwargs["warnings"]
    assert [tmp_path / "cert.pem", tmp_path / "key.pem"] == list(parts.CertificateFiles.call_args.args)
    assert certificates.current.context is parts.HttpServer.call_args.kwargs["tls"]()
    assert "may read and write" in warnings[0]
    assert ["it expires soon"] == warnings[1:]
    certificates.warnings = []
    _interval_s, refresh, _stop = parts.Scheduler.return_value.repeat.call_args_list[0].args
    refresh()
    assert 1 == len(warnings)


def test_the_facade_of_a_host_gets_its_tokens_and_the_keys_of_that_host(start, monkeypatch):
    monkeypatch.setattr(program, "process_setup", Mock(**{"connections_for_clients.return_value": 100}))
    monkeypatch.setattr(program, "RosterFile", Mock())
    parts = start('[serve]\nhost = "logs.test:5000"\n[facade]\naddress = "0.0.0.0:5000"\n')
    given = parts.Assembly.call_args.kwargs
    assert program.process_setup.tokens_of.return_value is given["tokens"]
    assert program.process_setup.keyring_of.return_value is given["keys"]
    assert program.RosterFile.of.return_value is given["hosts"]
    assert "logs.test:5000" == program.process_setup.keyring_of.call_args.args[2]
    assert 100 == parts.HttpServer.call_args.kwargs["limits"].connections
    parts.logs.set_shows_writes.assert_called_once_with(shown=False, with_texts=False)


def test_sigterm_and_sigint_stop_a_facade_in_good_order(start):
    parts = start("# defaults")
    handlers = dict(call.args for call in parts.signal.signal.call_args_list)
    for number in (parts.signal.SIGTERM, parts.signal.SIGINT):
        handlers[number](number, None)
    assert 2 == parts.HttpServer.return_value.run.call_args.args[0].set.call_count


def test_a_facade_is_known_by_the_port_of_its_option(start, monkeypatch, tmp_path):
    monkeypatch.setattr(program.process_setup, "keyring_of", Mock())
    parts = start("[facade]\nworkers = 1\n", "--port", "6000")
    assert parts.Assembly.call_args.kwargs["own"] == "127.0.0.1:6000"
    assert parts.Assembly.call_args.kwargs["path"] == tmp_path / "config.toml"
    assert program.process_setup.keyring_of.call_args.args[2] == "127.0.0.1:6000"
    assert parts.HttpServer.call_args.kwargs["on_lone_post"] is parts.Assembly.return_value.look_up_early
    assert parts.Scheduler.return_value.repeat.call_args.args[0] == idle_memory_release.CHECK_S


def test_a_facade_with_tls_checks_its_files_at_once_and_keeps_a_copy_for_commands(start, tmp_path):
    parts = start('[facade]\nworkers = 1\naddress = "127.0.0.1:5443"\ntls_cert = "cert.pem"\ntls_key = "key.pem"\n')
    parts.worker_processes.listen.assert_called_once_with("127.0.0.1", 5_443)
    parts.CertificateFiles.return_value.refresh.assert_called_once()
    settings = parts.Assembly.call_args.args[1]
    copy = config.certificate_copy(settings, tmp_path, "127.0.0.1:5443")
    assert parts.CertificateFiles.call_args.kwargs["copy"] == copy


def test_the_metrics_have_the_queued_and_the_refused_requests(start):
    parts = start("[facade]\nworkers = 1\n")
    parts.HttpServer.return_value.configure_mock(queue=[Mock()] * 2, refused=5)
    (load,) = parts.Assembly.return_value.metrics.add.call_args.args
    values = {metric.name: metric.samples[0].value for metric in load()}
    assert values == {"threefold_http_queue_length": 2, "threefold_http_refused": 5}
