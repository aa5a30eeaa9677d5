"""Makes a host reachable from other machines, over HTTPS, when `threefold invite` first runs on it.

This is called *opening* the host. It creates the cluster's certificate authority (CA), edits the configuration and the
unit, and restarts the host. The host can start after each step. It counts as open only when it runs with the new
settings, so a rerun after a kill safely repeats the steps.

The *map* is the optional Hazelcast map. Its port has no protection, so hosts share it only with `--open-map-port`.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus

from common import VERSION, config, hostport
from common.cluster.host_roster import Roster, https_address, https_url, ports_of, read_roster
from common.errors import ConfigError
from common.protocol.cluster_identity import Profile
from common.security import certificate_authority
from scripts.client.connection import split_urls
from scripts.client.errors import Error, RefusedError, UnavailableError
from scripts.installer import collector_restart_remove, collector_service
from scripts.installer.invitations import address_and_port_checks, rollback, shared_settings, untrust_replaced_ca
from scripts.installer.invitations.config_editing import KeyChanges, edited
from scripts.installer.invitations.last_good_start import LastGoodStart
from scripts.installer.invitations.pending_edits import note_pending_edits
from scripts.installer.join_requests import without_proxy
from scripts.launcher.local_cluster import Cluster
from scripts.machine.files_programs_systemd import UNITS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, ROTATION_ADVICE, SECRETS, UNIT, LocalHost
from scripts.shared.toml_values import toml_value

CLUSTER_HTTPS = "[facade] cluster_https"  # in the profile of a host


def profiles_of(machine: Machine, host: LocalHost, roster: Roster) -> Mapping[str, Profile]:
    """The profiles of the hosts that answer."""
    with closing(Cluster(machine.path(host.served), environ={})) as cluster:
        return cluster.hosts_client(roster).profiles(roster.active)


class HostOpening:
    """Plans the steps that open this host. The constructor raises SetupError if this host cannot invite.

    Attributes:
        roster: the hosts of the cluster, before any change.
        silent: those of them that do not answer.
    """

    def __init__(self, plan: SetupPlan, host: LocalHost) -> None:
        self._plan = plan
        self._machine = machine = plan.machine
        self._host = host

        # The host must be installed as `threefold setup` does it: as a service, with secrets and an admin token.
        if not host.has_unit or not machine.has(host.served):
            raise SetupError("only a host that runs as a service can invite: first run `sudo threefold setup`")
        has_secrets = host.flags.get("secrets") == SECRETS and host.load(host.served).security.tokens
        if not has_secrets or host.flags.get("config", CONFIG) != CONFIG:
            raise SetupError(
                f"a host is opened only with tokens and secrets: {UNIT} must run with --secrets {SECRETS} and "
                f"{CONFIG}. See docs/operate/tokens.md"
            )
        if not host.token():
            raise SetupError(f"there is no {ADMIN_TOKEN}: `sudo threefold setup` makes one")
        if machine.has(CONFIG):
            host.load(CONFIG)  # An invalid edit must neither stop this host, nor reach the next.

        # Ask the running hosts for their profiles. A peer that sends none is silent.
        self._wait_until_ready()
        self._served = host.load(host.served)
        self.roster = self._roster()
        self._profiles = profiles_of(machine, host, self.roster)
        self.silent = [peer for peer in self.roster.active if peer not in (*self._profiles, self.roster.own)]
        self._check_releases()

    def plan_steps(self, name: str | None, *, opens_map: bool, may_ask: bool) -> bool:
        """Add the steps that open the host to other machines. Return False, and add none, if it is open already.

        `name` and `opens_map` are the options `--host` and `--open-map-port`. With `may_ask`, the user may be prompted
        to choose an address.
        """
        plan, served = self._plan, self._served
        is_local = hostport.is_loopback(served.serve.host)
        address = self._choose_address(name, may_ask=may_ask)
        name, _port = hostport.split(address)

        # The map is the optional Hazelcast map, which `--open-map-port` moves from loopback to the host's address.
        # There is nothing to do if the host serves HTTPS beyond loopback already, and the map need not move.
        moves_map = opens_map and (is_local or served.hazelcast.loopback)
        if opens_map:
            self._check_map(name, moves_map=moves_map)
        if served.facade.cluster_https and not is_local and not moves_map:
            return False

        # Work out the new settings, keyed by table and key, and the new text of each file that changes.
        changes: dict[tuple[str, str], object] = {("facade", "cluster_https"): True}
        if is_local:  # Keep these listeners on loopback. Otherwise they would move to the address of --host.
            if not self._machine.has(CONFIG) or not config.is_set(self._machine.path(CONFIG), {}, "facade", "address"):
                changes["facade", "address"] = served.facade.address
            changes["metrics", "loopback"] = True
            changes["hazelcast", "loopback"] = True
        if moves_map:
            changes["hazelcast", "loopback"] = False
        files = {CONFIG: edited(shared_settings.config_text(self._machine), changes)}
        listeners = address_and_port_checks.listeners_of(address, has_open_map=opens_map)
        if is_local:
            files |= self._unit_with_host(name)
        if not served.facade.cluster_https:
            with address_and_port_checks.listening(listeners if is_local else [https_address(address)]):
                pass  # Binding them for a moment raises an error if a port is taken.

        # Nothing has been changed so far. If this last check passes, add the steps.
        self._check_https()

        plan.add(f"make the cluster's CA in {SECRETS}, unless it exists", self._make_authority)
        description = (
            f"open this host at {name}, and restart it: this edits {' and '.join(files)}; if that fails, revert"
        )
        plan.add(description, partial(self._apply, files), _shown(changes))
        if self._machine.has(collector_service.ENVIRONMENT):
            plan.add(
                f"give the collector the CA and all URLs, in {collector_service.ENVIRONMENT}", self.connect_collector
            )
        self._note_listeners(address, listeners, opens_map=opens_map)
        note_pending_edits(plan, self._host)
        return True

    def connect_collector(self) -> None:
        """Give this machine's collector the cluster's CA and the URLs of all hosts, so that it can fail over.

        New hosts accept its token, because they copy the token file. A collector that sends to another cluster is kept.
        """
        machine = self._machine
        variables = collector_service.read_variables(machine)
        if "FACADE_URL" not in variables:
            return

        # The files need an edit only if the collector does not trust the cluster's CA yet, or has no URL for it, as
        # after a restore on a new machine.
        ca_pem = certificate_authority.read_authority(machine.path(SECRETS)).pem
        trusted = machine.read(collector_service.CERTIFICATES)
        is_trusting = variables.get("FACADE_CA_FILE") == collector_service.CERTIFICATES and ca_pem in trusted
        if not is_trusting or "https://" not in variables["FACADE_URL"]:
            roster = self._roster()
            if not self._accepts(roster.own, variables.get("FACADE_TOKEN", "")):
                say(f"  {collector_service.ENVIRONMENT} is kept, because its token does not belong to this cluster")
                return
            # The file of the CA replaces what the collector has trusted, so other HTTPS URLs would fail.
            urls = [url for url in split_urls(variables["FACADE_URL"]) if not url.startswith("https:")]
            urls += map(https_url, dict.fromkeys([roster.own, *roster.active]))
            if ca_pem not in trusted:
                machine.write(collector_service.CERTIFICATES, untrust_replaced_ca.with_cluster_ca(trusted, ca_pem))

            # Replace the URL and the CA file, and keep all other variables, including the token.
            others = re.sub(r"(?m)^FACADE_(URL|CA_FILE)=.*\n?", "", machine.read(collector_service.ENVIRONMENT))
            text = collector_service.environment_text(",".join(urls), "", collector_service.CERTIFICATES) + others
            machine.write(collector_service.ENVIRONMENT, text, 0o600)
        if machine.command_of(collector_service.UNIT) is not None:
            machine.restart_if_edited(collector_service.UNIT, collector_service.ENVIRONMENT)

    def _choose_address(self, name: str | None, *, may_ask: bool) -> str:
        """Return the host:port at which the others will reach this host. `name` is the value of `--host`, if given.

        Raises SetupError if that would change the address of a host that has peers or is not on loopback.
        """
        current, port = hostport.split(self._served.serve.host)
        is_local = hostport.is_loopback(self._served.serve.host)
        if not name:
            # An interrupted run may have written `--host` into the unit already, although the host is still on
            # loopback.
            name = self._host.flags.get("host", current) if is_local else current
            if hostport.is_loopback(hostport.join(name, port)):
                name = address_and_port_checks.choose_host(may_ask=may_ask)
        name = address_and_port_checks.checked_host(name)
        if name != current and (self._host.has_peers() or not is_local):
            raise SetupError(f"this host has the address {current}; to change it, see docs/operate/hosts.md")
        return hostport.join(name, port)

    def _check_map(self, name: str, *, moves_map: bool) -> None:
        """Raise SetupError if `--open-map-port` cannot be applied. `moves_map` says that the map is still local."""
        if not shared_settings.has_member(self._served):
            raise SetupError("this host runs without the map, so leave out --open-map-port")
        if moves_map and self._host.has_peers():
            raise SetupError(f"to share the map now, set [hazelcast] loopback = false in {CONFIG} on all hosts")
        if moves_map and hostport.is_name(name):
            raise SetupError("with --open-map-port, --host must be an IP address such as 10.0.0.1")

    def _note_listeners(self, address: str, listeners: Sequence[str], *, opens_map: bool) -> None:
        """Add notes to the plan that say which addresses and ports will be exposed."""
        plan, served = self._plan, self._served
        name, _port = hostport.split(address)
        ports = ", ".join(str(hostport.split(listener)[1]) for listener in listeners)
        plan.note(f"the host will also serve {https_url(address)}, and {served.facade.local_url} stays as it is")
        plan.note(f"the other hosts need the TCP ports {ports} at {name}")
        if hostport.is_public(address):
            plan.note(f"{name} may be reachable from the internet; --host chooses another address")
        if opens_map:
            plan.note(f"the map at {ports_of(address).member} has no protection: let only the hosts reach it")
        elif hostport.is_loopback(served.serve.host) and shared_settings.has_member(served):
            plan.note("the map's port stays on loopback, so each host has its own map; --open-map-port shares one")

    def _check_releases(self) -> None:
        """Raise SetupError if any host that answers runs a different release than this command."""
        with self._host.client() as client:
            versions = {node["address"]: node["version"] for node in client.cluster()["logging_nodes"]}
        for address in self._profiles:
            version = versions.get(ports_of(address).node) or VERSION
            if version != VERSION:
                raise SetupError(
                    f"{address} still runs {version}, which is not the release of this command: upgrade all hosts, "
                    "and run `sudo threefold setup --restart` on each. See docs/operate/upgrade.md"
                )

    def _check_https(self) -> None:
        """Raise SetupError if this host cannot serve HTTPS, or might create a second CA for its cluster."""
        if self._served.facade.server == "waitress":
            raise SetupError('waitress cannot serve HTTPS: set [facade] server = "built-in", and restart the host')
        if not self._host.has_peers():
            return
        # Hosts that were joined by hand must not end up with a CA each.
        files = f"{SECRETS}/cluster-ca.*"
        opened = [peer for peer, profile in self._profiles.items() if profile.settings.get(CLUSTER_HTTPS) == "true"]
        if not self._machine.has(f"{SECRETS}/{certificate_authority.KEY}"):
            if opened:
                raise SetupError(f"the cluster has a CA already: copy {files} from {opened[0]}")
            if self.silent:
                raise SetupError(f"{self.silent[0]} is down, and may have a CA: start or remove it first")

        # The peers that are not open yet need a copy of this CA.
        if closed := [peer for peer in self.roster.active if peer not in (*opened, self.roster.own)]:
            self._plan.note(f"before a machine joins, copy {files} to {', '.join(closed)}, and invite once there")

    def _unit_with_host(self, name: str) -> dict[str, str]:
        """Return {path: new text} for the unit or drop-in file that runs `serve`, with `--host NAME` in its command."""
        # The last drop-in that has an ExecStart overrides the others and the unit itself.
        for file in reversed([f"{UNITS}/{UNIT}", *self._machine.glob(f"{UNITS}/{UNIT}.d/*.conf")]):
            text = self._machine.read(file)

            # Group 1 has the options after `serve`, which may continue on further lines after a backslash.
            if command := re.search(r"(?m)^[ \t]*ExecStart\s*=(?:\\\n|.)*?\bserve\b((?:\\\n|.)*)", text):
                options = re.sub(r" *--host[ =]+\S+", "", command[1])
                return {file: f"{text[: command.start(1)]} --host {name}{options}{text[command.end(1) :]}"}
        raise SetupError(f"{UNITS} has no {UNIT} that runs `serve`: copy it there with `systemctl edit --full {UNIT}`")

    def _make_authority(self) -> None:
        certificate_authority.ensure_authority(self._machine.path(SECRETS))
        self._machine.run("chown", "--recursive", f"--reference={SECRETS}", SECRETS)

    def _apply(self, files: Mapping[str, str]) -> None:
        """Write the new files and restart the host. If it does not come up with HTTPS, roll back and raise."""
        machine = self._machine
        last = LastGoodStart(machine, self._host)
        earlier = rollback.files_of(machine, last)
        units = {name: machine.read_exactly(name) for name in files if name != CONFIG}
        if units and "host" in self._host.flags:  # An interrupted run may have written the new address already.
            units = self._unit_with_host(hostport.split(last.settings.serve.host)[0])
        try:
            for name, text in files.items():
                machine.rewrite(name, text)
            collector_restart_remove.restart(machine, UNIT)
            self._wait_until_ready()
            if not self._host.load(self._host.served).facade.cluster_https:
                raise SetupError(f"{UNIT} does not take {CLUSTER_HTTPS} from {CONFIG}: check its variables")
        except (Error, ConfigError, OSError) as error:
            # The unit comes first. With the new address but the old settings, the host would open all its ports.
            for name, text in units.items():
                machine.rewrite(name, text)
            raise SetupError(rollback.roll_back(machine, last, earlier, self._wait_until_ready, error)) from error

    def _wait_until_ready(self) -> None:
        """Wait until the local host answers a request. Raises SetupError if it does not, or refuses the admin token."""

        def is_ready() -> bool:
            with self._host.client() as client:
                return bool(client.position())

        try:
            if self._machine.run("systemctl", "show", "--property=ActiveState", "--value", UNIT) == "deactivating":
                self._machine.run("systemctl", "start", UNIT)  # This waits for the restart of an interrupted run.
            with suppress(UnavailableError):
                if is_ready():
                    return
            self._host.wait(UNIT, is_ready, "the host does not answer")
        except RefusedError as error:
            raise SetupError(f"{error}\n{ROTATION_ADVICE}") from error

    def _accepts(self, address: str, token: str) -> bool:
        """Check whether the host at `address` accepts a token, by sending a test line with it over HTTPS."""
        ca_file = self._machine.path(f"{SECRETS}/{certificate_authority.CERTIFICATE}")
        try:
            with without_proxy():
                collector_service.send_test_line(https_url(address), token, str(ca_file))
        except SetupError as error:
            if isinstance(error.__cause__, RefusedError) and error.__cause__.status == HTTPStatus.UNAUTHORIZED:
                return False
            raise
        return True

    def _roster(self) -> Roster:
        return read_roster(self._machine.path(self._host.data))


def _shown(changes: KeyChanges) -> str:
    """Only the changes are shown, because the whole file may have secrets."""
    return "\n".join(f"[{table}] {key} = {toml_value(value).as_string()}" for (table, key), value in changes.items())
