"""Tests of what `threefold serve` refuses before it starts a process; tests/cluster/test_serve.py starts them."""

import signal

import pytest
from click.testing import CliRunner

from common import config
from common.cluster.roster import Roster, write_roster
from common.errors import FatalError
from common.protocol.hosts import HostEntry
from common.rpc.sockets import public_half
from common.security.keyring import Keyring
from common.security.tokens import Tokens
from scripts import cli
from scripts.launcher import host_files, secret
from scripts.launcher.ports import write_config

A, B = "127.0.0.1:5000", "127.0.0.2:5000"


@pytest.fixture
def run(tmp_path):
    """Runs `threefold`, and returns its exit code and its output or error."""
    write_config(tmp_path / "config.toml")
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}

    def invoke(*arguments, **environ):
        environ = {"THREEFOLD_CONFIG": str(tmp_path / "config.toml")} | environ
        result = CliRunner().invoke(cli.main, map(str, arguments), env=environ)
        return result.exit_code, str(result.exception) if isinstance(result.exception, FatalError) else result.output

    yield invoke
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("serve --peers 10.0.0.1", "--peers needs the address of this host"),
        ("serve --host 0.0.0.0", "THREEFOLD_FACADE__ADDRESS"),
        ("serve --host ::", "not an address that others can connect to"),
        ("serve --host http://10.0.0.1", "such as 10.0.0.1"),
        ("serve --host 10.0.0.256", "such as 10.0.0.1"),
        ("serve --host 10.0.0.1:65000", "such as 10.0.0.1"),
        (f"serve --host {'a' * 60}", "up to 58 characters"),
        ("serve --host 10.0.0.1 --peers 10.0.0.1;10.0.0.2", "--peers has"),
        ("serve --host 127.0.0.1 --peers 10.0.0.2", "loopback"),
        ("--engine embedded status", "--engine applies to"),
        ("--data x keys list", "--data does not apply"),
    ],
)
def test_wrong_usage_is_explained(run, line, text):
    """The exit code is 2."""
    code, output = run(*line.split())

    assert (2, True) == (code, text in output), output


@pytest.mark.parametrize(
    ("roster", "text"),
    [
        (Roster(B, (HostEntry(A), HostEntry(B))), f"start with --host {B}"),
        (Roster(A, (HostEntry(A, removed=True), HostEntry(B))), "this host was removed"),
    ],
)
def test_a_data_folder_belongs_to_its_host(run, tmp_path, roster, text):
    """`--data` works before the command, too."""
    write_roster(tmp_path / "host", roster)

    assert text in run("--data", tmp_path / "host", "serve")[1]


def test_the_journals_of_another_layout_are_not_ignored(run, tmp_path):
    """An empty log in their place would look like success."""
    (tmp_path / "journal-5003.sqlite").touch()

    assert "journal-5003.sqlite, which belongs to another --port" in run("serve", "--data", tmp_path)[1]


def test_a_chosen_engine_is_not_replaced(run):
    """Whether an option before or after the command or a setting chooses it."""
    serve = ("serve", "--host", "localhost")
    for arguments, environ in (
        (("--engine", "hazelcast", *serve), {}),
        ((*serve, "--engine=hazelcast"), {}),
        (serve, {"THREEFOLD_STORAGE__ENGINE": "hazelcast"}),
    ):
        assert "Hazelcast needs an IP address" in run(*arguments, **environ)[1]


def test_commands_say_when_they_find_no_host(run, tmp_path):
    """They do not fall back to another cluster."""
    assert "--data must be the data folder" in run("export", "--data", tmp_path)[1]
    assert "found no running `threefold serve`" in run("cluster", "remove", "10.0.0.1")[1]


def test_the_effective_configuration_keeps_every_setting(tmp_path):
    """Also texts with quotes and letters beyond ASCII."""
    settings = config.check({"storage": {"directory": '/dätä/"😀"\\', "retention_gb": 1e-7, "seal": False}})

    assert settings == config.load(host_files.write_config(tmp_path, settings))
    assert "tls_cert" not in (tmp_path / host_files.CONFIG).read_text()  # earlier releases reject unknown keys


def test_hosts_with_one_secret_know_the_keys_of_each_other(run, tmp_path):
    """`keys init` makes the secret and an admin token, and never replaces them. A new secret leaves no old key."""
    folder = tmp_path / "secrets"
    token = run("keys", "init", folder)[1].split()[0]
    assert "already exists" in run("keys", "init", folder)[1]
    assert "admin" == Tokens(folder / secret.TOKENS).find(token).name
    for own, other in ((A, B), (B, A)):
        secret.write_keys(tmp_path / own, secret.read_secret(folder), own, [other])
    one, two = Keyring(tmp_path / A, A), Keyring(tmp_path / B, B)
    assert public_half(two.secret) == one.key_of(B) != one.public
    assert not (tmp_path / A / f"{B}.key").exists()

    secret.write_keys(tmp_path / A, b"another secret", A, [])
    assert not Keyring(tmp_path / A, A).has_key_of(B)


def test_keys_that_a_volume_made_readable_are_private_again(tmp_path):
    """Kubernetes gives the group access to the files of a volume."""
    secret.write_keys(tmp_path, b"secret", A, [])
    (tmp_path / f"{A}.key").chmod(0o660)
    secret.write_keys(tmp_path, b"secret", A, [])

    assert Keyring(tmp_path, A).secret


def test_a_bad_secret_is_refused(run, tmp_path):
    """One that is missing, public or cut off."""
    serve, file = ("serve", "--secrets", tmp_path), tmp_path / secret.FILE
    assert "threefold keys init" in run(*serve)[1]
    file.write_text("abc")
    file.chmod(0o644)
    assert "chmod 600" in run(*serve)[1]
    file.chmod(0o640)

    assert "is damaged" in run(*serve)[1]
