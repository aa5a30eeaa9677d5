"""Imitated machines that invite each other, and rotate their secrets."""

import itertools
import os
import shutil
import socket
import threading
import tomllib
from contextlib import ExitStack, closing, suppress
from types import SimpleNamespace
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

import pytest
from click.testing import CliRunner

from common import VERSION, hostport, ids
from common.client import token_cache_file
from common.cluster.host_roster import Roster, https_address, ports_of, write_roster
from common.protocol.cluster_identity import Profile
from common.protocol.roster_exchange import HostEntry
from common.security import certificate_authority, tokens
from common.security.join_codes import TOKEN_AUTHOR
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from facade.api.handler_dependencies import ClusterHttps
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from facade.server.host_certificate import HostCertificate
from scripts.installer import collector_service
from scripts.installer.host import setup_command as setup
from scripts.installer.host.daily_backup_timer import BACKUP_UNIT
from scripts.installer.host.default_alert_rules import ADDED_RULES
from scripts.installer.invitations import (
    address_and_port_checks,
    enable_cluster_https,
    invite_command,
    join_as_new_host,
)
from scripts.installer.invitations.config_editing import edited
from scripts.installer.secret_rotation import rotate_command
from scripts.installer.unit_templates import template
from scripts.launcher import cluster_secret
from scripts.machine import service_installation
from scripts.machine.files_programs_systemd import UNITS
from scripts.shared import local_systemd_service
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, DATA, NOTIFY_URL, SECRETS, UNIT, LocalHost
from tests.support.facade import MemorySystem
from tests.support.scripts.setup_machine import IN_OPT, FakeMachine

NETWORK = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}"  # It stands for a real one, in this process only.
FIRST = f"{NETWORK}.1"
SECOND = f"{NETWORK}.2"
PORT = 8_100
ADDRESS = f"{FIRST}:{PORT}"
AS_HOST = f"--host {SECOND}"
SET_UP = {
    f"{UNITS}/{UNIT}": template(UNIT),
    f"{UNITS}/{BACKUP_UNIT}": template(BACKUP_UNIT),
    "/backups/threefold/journal.sqlite": "",
    CONFIG: f'# a comment\n[notify.ops]\nkind = "slack"\nurl_file = "{NOTIFY_URL}"\n',
    NOTIFY_URL: "SECRET-url\n",
    ADMIN_TOKEN: "SECRET-admin\n",
    ADDED_RULES: "new-errors\nfailed-requests\ncollectors\nlog-backup\ndigest\n",
    f"{SECRETS}/cluster.secret": "SECRET-cluster\n",
    f"{SECRETS}/tokens.toml": "# tokens\n",
    collector_service.ENVIRONMENT: f"FACADE_URL=http://127.0.0.1:{PORT}\nFACADE_TOKEN=SECRET-write\n",
}
TOKEN_FILE = f"{SECRETS}/tokens.toml"
COPY = f"{DATA}/{token_cache_file.FILE}"
SHARED = (ADMIN_TOKEN, f"{SECRETS}/cluster.secret", f"{SECRETS}/cluster-ca.pem", f"{SECRETS}/cluster-ca.key")
IN_FILE = {"admin": "SECRET-admin", "collector-0a1b2c": "SECRET-write"}
INVITED = {"collector-second-111111": "SECRET-second", "collector-stolen-222222": "SECRET-stolen"}
OF_USERS = {"collector-web-202401": "SECRET-web", "admin-ann": "SECRET-ann"}  # Their names are near misses.
OLD = (*IN_FILE.values(), *INVITED.values())


class Killed(BaseException):
    """No handler of the program catches it."""


class HostMachine(FakeMachine):
    """Also imitates the start of a host, and a kill before its `fatal_change`-th change."""

    fatal_change = 0

    def __init__(self, root):
        super().__init__(root)
        nodes = [ports_of(f"{name}:{PORT}").node for name in (FIRST, SECOND)]
        self.nodes = [
            {"address": node, "version": VERSION, "listed": True, "in_sync": nodes, "journal_bytes": 5}
            for node in nodes
        ]
        self.client.cluster.return_value = {"logging_nodes": self.nodes, "safe": False, "reason": "two hosts"}

    def write(self, *arguments, **options):
        self._count_change()
        super().write(*arguments, **options)

    def run(self, *words, **options):
        if words[1] not in ("cat", "show"):
            self._count_change()
        if words[1] in ("restart", "enable") and words[-1] == UNIT:
            self.serve()
        return "" if "--property=Environment" in words else super().run(*words, **options)

    def serve(self, *peers):
        address = f"{LocalHost(self, '').flags.get('host', '127.0.0.1')}:{PORT}"
        settings = tomllib.loads(self.read(CONFIG))
        changes = {("serve", "host"): address, ("security", "tokens"): "tokens.toml"}
        changes["facade", "address"] = settings.get("facade", {}).get("address", address)
        write_roster(self.path(DATA), Roster(address).merged(map(HostEntry, (address, *peers))))
        self.path(f"{DATA}/serve.toml").write_text(edited(self.read(CONFIG), changes))

    def _count_change(self):
        self.fatal_change -= 1
        if self.fatal_change == 0:
            raise Killed


class Handler(WSGIRequestHandler):
    """Serves one request on a TLS connection."""

    disable_nagle_algorithm = True

    def get_environ(self):
        return super().get_environ() | {"HTTPS": "on"}

    def log_message(self, *_):
        pass


class Site:
    """A host that is set up, and a new machine. `paths` are those that the host's server was asked for."""

    def __init__(self, folder, stack):
        self._folders = (folder / str(number) for number in itertools.count())
        self._stack = stack
        self.first = self.machine(SET_UP)
        self.new = self.current = self.machine()
        self.profile = Profile(name="-", settings={enable_cluster_https.CLUSTER_HTTPS: "false"})
        self.paths = []

    def machine(self, files=None):
        machine = HostMachine(next(self._folders))
        if files:
            machine.add(files)
            machine.serve()
        return machine

    def invite(self, arguments="host", exit_code=0, yes="--yes", address=f"--host {FIRST}"):
        self.current = self.first
        result = CliRunner().invoke(invite_command.main, f"{address} {yes} {arguments}", catch_exceptions=False)
        assert exit_code == result.exit_code, result.output
        return result.stderr if exit_code else result.stdout

    def open(self, arguments="host"):
        """Make the first invitation, and start the host's listeners."""
        code = self.invite(arguments)
        ca = certificate_authority.read_authority(self.first.path(SECRETS))
        self.context = HostCertificate(ca, [FIRST]).context()
        self.ports = self._stack.enter_context(ExitStack())
        listeners = address_and_port_checks.listeners_of(ADDRESS, has_open_map=True)
        listeners.remove(https_address(ADDRESS))
        self.ports.enter_context(address_and_port_checks.listening(listeners))
        self.tokens = Tokens(self.first.path(f"{SECRETS}/tokens.toml"))
        server = self._stack.enter_context(WSGIServer(hostport.split(https_address(ADDRESS)), Handler))
        thread = threading.Thread(target=self._serve, args=(server, ca.pem))
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(server.socket.shutdown, socket.SHUT_RDWR)
        return code

    def join(self, code, arguments=AS_HOST, exit_code=0):
        self.current = self.new
        result = CliRunner().invoke(setup.main, f"--join --yes {arguments}", input=code, catch_exceptions=False)
        assert exit_code == result.exit_code, result.output
        return result.output

    def refusal(self, code, arguments=AS_HOST):
        """The output of a join that must fail, and change nothing."""
        before = self.new.files()
        output = self.join(code, arguments, 1)
        assert before == self.new.files()
        return output

    def _serve(self, server, ca_pem):
        system = MemorySystem()
        hosts = SimpleNamespace(folder=self.first.path(DATA), roster=Roster(ADDRESS).joined())
        self.cluster = cluster = ClusterTokens(system.client, self.tokens, None, clock=lambda: system.now_s)
        https = ClusterHttps(ca_pem, hosts)
        app = system.http(access=Access(self.tokens), cluster_tokens=cluster, cluster_https=https).app

        def respond(environ, start):
            self.paths.append(environ["PATH_INFO"])
            body = app(environ, start)
            cluster.refresh()
            return body

        server.set_app(respond)
        with closing(system.scheduler), suppress(OSError):
            while True:
                plain, sender = server.socket.accept()
                with plain, suppress(OSError), self.context.wrap_socket(plain, server_side=True) as connection:
                    server.finish_request(connection, sender)


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr("os.fsync", lambda _: None)
    monkeypatch.setattr("socket.getfqdn", str)
    monkeypatch.setattr(hostport, "is_loopback", lambda address: address.startswith("127.0.0.1:"))
    monkeypatch.setattr(join_as_new_host, "LOOPBACK", f"{NETWORK}.3")
    monkeypatch.setattr(service_installation, "running_installation", lambda: IN_OPT)
    monkeypatch.setattr(enable_cluster_https, "profiles_of", lambda _machine, _host, roster: {roster.own: site.profile})
    for module in (
        "scripts.installer.host.setup_command",
        "scripts.installer.invitations.invite_command",
        "scripts.machine.files_programs_systemd",
    ):
        monkeypatch.setattr(f"{module}.Machine", lambda: site.current)
    for module in (local_systemd_service, collector_service):
        monkeypatch.setattr(module, "Client", lambda *_, **__: site.current.client)
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        yield site


def token_of(name, secret):
    return Token(name, (Scope.ADMIN if name.startswith("admin") else Scope.WRITE,), digest_of(secret))


def entry_of(name, secret, author="admin", **options):
    return TokenEntry(token_of(name, secret), ids.new_id(), author, **options)


def accepts(machine, secret):
    """Whether a server that starts with this machine's files accepts a token."""
    valid = Tokens(machine.path(TOKEN_FILE))
    valid.apply(token_cache_file.load(machine.path(COPY)).values())
    return valid.find(secret.strip()) is not None


def collector_token(machine):
    return collector_service.read_variables(machine)["FACADE_TOKEN"]


class TwoHosts:
    """Two hosts with the same secrets, whose servers keep the cluster's tokens in their copies."""

    def __init__(self, invitations):
        self.site = invitations
        self.first = first = invitations.first
        self.second = second = invitations.new
        cluster_secret.write_secret(first.path(SECRETS))
        tokens.write(first.path(TOKEN_FILE), list(itertools.starmap(token_of, IN_FILE.items())))
        invitations.invite()
        entries = [entry_of(*pair, TOKEN_AUTHOR) for pair in INVITED.items()]
        token_cache_file.save(first.path(COPY), [*entries, *itertools.starmap(entry_of, OF_USERS.items())])

        shutil.copytree(first.path("/"), second.path("/"), dirs_exist_ok=True)
        second.write(f"{UNITS}/{UNIT}", first.read(f"{UNITS}/{UNIT}").replace(FIRST, SECOND))
        collector_service.save_token(second, "SECRET-second")
        first.serve(f"{SECOND}:{PORT}")
        second.serve(ADDRESS)
        for machine in (first, second):
            self._imitate_tokens_api(machine)

    def run(self, machine, arguments="--yes", typed="", exit_code=0):
        self.site.current = machine
        result = CliRunner().invoke(rotate_command.main, arguments, input=typed, catch_exceptions=False)
        assert exit_code == result.exit_code, result.output
        return result

    def rotate(self, arguments="--yes"):
        """Rotate on the first host, start its server, and return the code."""
        code = self.run(self.first, arguments).stdout
        self.site.open("collector")
        return code

    def join(self, code, exit_code=0):
        return self.run(self.second, "--join --yes", code, exit_code).stderr

    def refusal(self, code):
        """The output of a join that must leave the secrets, and the host, alone."""
        before = [self.second.read(name) for name in (*SHARED, TOKEN_FILE, COPY)]
        self.second.commands.clear()
        output = self.join(code, 1)
        assert before == [self.second.read(name) for name in (*SHARED, TOKEN_FILE, COPY)]
        assert f"systemctl stop {UNIT}" not in self.second.commands
        return output

    def _imitate_tokens_api(self, machine):
        numbers = itertools.count()

        def entries():
            return list(token_cache_file.load(machine.path(COPY)).values())

        def known():
            return [*tokens.read(machine.path(TOKEN_FILE)), *(entry.token for entry in entries())]

        def add(name, _scopes):
            assert not any(token["name"] == name and token["state"] != "revoked" for token in listing()["tokens"])
            secret = f"SECRET-new-{next(numbers)}"
            author = next(token.name for token in known() if token.sha256 == digest_of(LocalHost(machine, "").token()))
            token_cache_file.save(machine.path(COPY), [*entries(), entry_of(name, secret, author)])
            return {"secret": secret}

        def revoke(name):
            named = [TokenEntry(token, ids.new_id(), "x", is_revoked=True) for token in known() if token.name == name]
            token_cache_file.save(machine.path(COPY), [*entries(), *named])
            return {}

        def listing():
            rows = dict.fromkeys(known(), ("file", None, None))
            for entry in sorted(entries(), key=lambda entry: entry.is_revoked):
                rows[entry.token] = ("revoked" if entry.is_revoked else "cluster", "today", entry.author)
            columns = ("name", "scopes", "state", "changed", "changed_by")
            values = ((token.name, list(token.scopes), *row) for token, row in rows.items())
            return {"tokens": [dict(zip(columns, row, strict=True)) for row in values]}

        machine.client.add_token = add
        machine.client.revoke_token = revoke
        machine.client.tokens = listing


@pytest.fixture
def hosts(site, monkeypatch):
    run = HostMachine.run

    def run_with_stop(machine, *words, **options):
        output = run(machine, *words, **options)
        if words[1:] == ("stop", UNIT):
            machine.stopped_units.add(UNIT)
        if words[1:] == ("start", UNIT):
            machine.stopped_units.discard(UNIT)
        return output

    monkeypatch.setattr(HostMachine, "run", run_with_stop)
    monkeypatch.setattr(rotate_command, "Machine", lambda: site.current)
    return TwoHosts(site)


def assert_is_locked_out(machine, old_files):
    for name in SHARED:
        assert old_files[name] != machine.read(name), name
        assert machine.path(name).stat().st_mode & 0o077 == 0, name
    assert [] == [secret for secret in OLD if accepts(machine, secret)]
    assert accepts(machine, machine.read(ADMIN_TOKEN))
    assert accepts(machine, collector_token(machine))
    assert all(accepts(machine, secret) for secret in OF_USERS.values())
    ca_pem = certificate_authority.read_authority(machine.path(SECRETS)).pem
    assert ca_pem == machine.read(collector_service.CERTIFICATES)
    assert not machine.stopped_units
