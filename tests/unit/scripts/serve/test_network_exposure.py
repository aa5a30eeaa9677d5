"""What `threefold serve` opens to the network and to other accounts, and when it refuses to start."""

import os
import re
import shutil
from pathlib import Path

import pytest

from common import config
from common.cluster.host_roster import write_roster
from common.config.data_folder_lookup import OWN_SECRET
from scripts.command_line.admin.keys import main as keys
from scripts.launcher.background_processes import ROOT
from scripts.serve import command, listen_address_checks, own_secret
from tests.support.certificates import issue
from tests.support.disks import fill, small_disk
from tests.support.manual import section
from tests.unit.scripts.hosts import founded

A, B = "192.0.2.1:5000", "192.0.2.2:5000"
LOCAL, OTHER_LOCAL = "127.0.0.1:5000", "127.0.0.2:5000"
CLUSTER = f"--host {A} --peers {A},{B}"
EVERYWHERE = '[facade]\naddress = "0.0.0.0:5000"'


@pytest.fixture
def serve(host, monkeypatch):
    """Starts the host with options and settings. Returns the settings of its processes, or the text of its refusal."""
    monkeypatch.setattr(listen_address_checks, "_listen_addresses", lambda _settings: [])  # A is not an address here.
    monkeypatch.setattr(command, "prepare", lambda _progress: None)
    monkeypatch.chdir(host.folder)
    keys(["init", "secrets"], standalone_mode=False)

    def serve(options="", settings=""):
        (host.folder / "config.toml").write_text(f'[storage]\nengine = "embedded"\n{settings}')
        host.forks.events.clear()
        output = host.run("serve", *options.split())
        return config.load(host.data / "serve.toml") if host.forks.events else output

    return serve


@pytest.mark.parametrize(
    ("options", "settings", "advice"),
    [
        (CLUSTER, "", f"threefold serve {CLUSTER} --secrets secrets"),
        (f"{CLUSTER} --require-token --plain-http", "", "threefold keys init secrets"),
        (CLUSTER, f'[facade]\naddress = "{LOCAL}"', "threefold keys init secrets"),
        (f"--host {A}", "", "https://192.0.2.1:5443"),
        (f"--host {A} --plain-http", "", "threefold keys init secrets"),
        (f"--host {A} --require-token", "", "--tls-cert"),
        ("", EVERYWHERE, "--require-token"),
        ("--secrets secrets", EVERYWHERE, "--plain-http"),
        (f"{CLUSTER} --secrets secrets", f"{EVERYWHERE}\ncluster_https = true", "--plain-http"),
    ],
)
def test_an_unprotected_host_refuses_to_start_and_writes_nothing(serve, host, options, settings, advice):
    refusal = serve(options, settings)

    assert advice in refusal
    assert "set THREEFOLD_INSECURE=true or add --insecure" in refusal
    assert not host.data.exists()


def test_secrets_give_https_and_keep_the_other_ports_on_loopback_at_each_start(serve):
    for _ in range(2):
        settings = serve(f"{CLUSTER} --secrets secrets --engine hazelcast")

        assert settings.facade.cluster_https
        assert LOCAL == settings.facade.address
        assert ("127.0.0.1:5012",) == settings.metrics.logging_service
        assert ("127.0.0.1:5701",) == settings.hazelcast.clients


@pytest.mark.parametrize("options", ["--plain-http", "--tls-cert {0.certificate} --tls-key {0.key}"])
def test_a_proxy_or_a_certificate_keeps_http_at_the_address_of_the_host(serve, tmp_path, options):
    settings = serve(f"{CLUSTER} --secrets secrets --engine hazelcast {options.format(issue(tmp_path / 'tls'))}")

    assert A == settings.facade.address
    assert not settings.facade.cluster_https
    assert ("127.0.0.1:5701",) == settings.hazelcast.clients


def test_a_port_that_clients_use_moves_only_when_the_user_says_so(serve):
    assert A == serve(f"{CLUSTER} --insecure").facade.address
    assert "secure-an-open-cluster" in serve(f"--host {A}")
    assert "--plain-http" in serve(f"{CLUSTER} --secrets secrets")
    assert A == serve(f"{CLUSTER} --secrets secrets --plain-http", "[facade]\ncluster_https = true").facade.address
    moved = serve(f"{CLUSTER} --secrets secrets", f'[facade]\ncluster_https = true\naddress = "{LOCAL}"')
    assert LOCAL == moved.facade.address


def test_a_token_from_the_recipe_for_an_open_cluster_counts_once_it_is_secured(serve, host):
    recipe = section((ROOT / "docs/operate/hosts.md").read_text(), "### Secure an open cluster")
    (addition,) = re.findall("`threefold (tokens add app .*?)`", recipe)
    serve(f"{CLUSTER} --insecure")

    host.run(*addition.split())

    secured = serve(f"{CLUSTER} --secrets secrets --plain-http", "[facade]\ncluster_https = true")
    assert 'name = "app"' in Path(secured.security.tokens).read_text()


def test_a_first_config_file_does_not_empty_a_cluster(serve, host):
    earlier = host.data = host.folder / "threefold/data/serve"  # where a host without a file keeps its log
    serve(f"{CLUSTER} --insecure")
    host.data, new = None, host.folder / "data/serve"

    refusal = serve(f"{CLUSTER} --secrets secrets --plain-http")

    assert f"To keep the log, add --data {earlier}." in refusal
    assert not new.exists()
    for host.data in (earlier, new):
        assert A == serve(f"{CLUSTER} --secrets secrets --plain-http").facade.address


def test_a_first_config_file_of_a_single_host_names_the_earlier_log_once(serve, host):
    earlier = host.data = host.folder / "threefold/data/serve"
    serve()
    host.data = None

    for warnings in (1, 0):
        host.run("serve")
        assert warnings == sum(f"--data {earlier}" in line.get("advice", "") for line in host.logged)
        assert (host.folder / "data/serve/serve.toml").exists()


def test_an_insecure_host_opens_every_port_and_can_talk_to_hosts_without_keys(serve, host, monkeypatch):
    monkeypatch.setenv("THREEFOLD_INSECURE", "true")
    settings = serve(f"{CLUSTER} --engine hazelcast")

    assert A == settings.facade.address
    assert not settings.security.keys
    assert ("192.0.2.1:5701",) == settings.hazelcast.clients
    assert "microservice\n" == (host.data / "map-name").read_text()


def test_hosts_that_were_asked_to_share_a_map_have_the_same_secret_name(serve, host):
    names = set()
    for address in (A, B):
        options = f"--host {address} --secrets secrets --engine hazelcast"
        (member,) = serve(options, "[hazelcast]\nloopback = false").hazelcast.clients
        assert address.replace("5000", "5701") == member
        names.add((host.data / "map-name").read_text())
        shutil.rmtree(host.data)
    serve("--engine hazelcast")

    assert 1 == len(names)
    assert (host.data / "map-name").read_text() not in (*names, "microservice\n")


def test_a_single_host_has_keys_and_grows_with_secrets(serve, host):
    assert serve().security.keys
    assert 0o600 == (host.data / OWN_SECRET).stat().st_mode & 0o777
    assert "--secrets" not in host.run("export")

    assert serve(f"{CLUSTER} --secrets secrets").facade.cluster_https
    assert "--secrets" in host.run("export")


def test_the_files_of_a_stopped_host_can_be_used_without_its_keys(serve, host):
    shutil.rmtree(serve().security.keys)
    (host.data / OWN_SECRET).write_text("damaged")

    assert "removed" in host.run("cluster", "wipe", "--yes")
    assert serve().security.keys


@pytest.mark.slow
@pytest.mark.needs("root", "mount")
def test_a_host_gets_its_first_keys_on_a_full_disk(serve, host):
    with small_disk(host.data):
        serve("--insecure")
        (host.data / "reserve-journal-5002").write_bytes(bytes(1 << 20))
        fill(host.data)

        assert serve("--engine hazelcast").security.keys


def test_an_open_cluster_on_loopback_is_not_split_by_keys(serve, host):
    serve("--insecure")
    write_roster(host.data, founded(LOCAL, LOCAL, OTHER_LOCAL))

    assert "--insecure" in serve()


def test_only_the_loopback_hosts_of_one_account_share_a_secret(tmp_path, monkeypatch):
    def secret_of(name, state, *, is_on_loopback=True):
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / state))
        (tmp_path / name).mkdir(exist_ok=True)
        return own_secret.provide(tmp_path / name, is_on_loopback=is_on_loopback)

    first = secret_of("a", "ada")
    (tmp_path / "file").touch()

    assert first == secret_of("b", "ada")
    assert first == secret_of("a", "bob"), "a host keeps its secret"
    assert first != secret_of("c", "bob")
    assert first != secret_of("d", "ada", is_on_loopback=False)
    assert first != secret_of("e", "file"), "the state folder cannot be made"
    assert own_secret._secret_of_account(os.getuid() + 1) is None
