"""Implements the part of `threefold setup --join` that is specific to a new host.

It checks that this machine can join the cluster, and installs the settings and secrets from the inviting host.
"""

import os
import time
from collections.abc import Sequence
from pathlib import PurePath

import msgspec

from common import VERSION, hostport
from common.cluster.host_roster import https_url, ports_of
from common.security.join_codes import HostTerms, content_digest
from nodes.hazelcast import java_and_jar_lookup
from scripts.installer.host.daily_backup_timer import BACKUP_CRON_JOB, BACKUP_TIMER
from scripts.installer.host.default_alert_rules import ADDED_RULES
from scripts.installer.invitation_codes import InvitationCode
from scripts.installer.invitations import address_and_port_checks
from scripts.installer.invitations.config_editing import edited
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.installer.setup_join import SET_ASIDE, Enrollment
from scripts.installer.unit_templates import template
from scripts.machine.files_programs_systemd import SETTINGS, UNITS, SetupError
from scripts.machine.service_installation import PROGRAM
from scripts.machine.setup_plan import SetupPlan
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, DATA, SECRETS, UNIT, LocalHost

CLOCK_S = 5.0  # The status warns of a larger difference.
LOOPBACK = "127.0.0.1"


class HostJoin:
    """Checks that this machine can join, or raises SetupError. The checks change nothing, and leave the code unused.

    Args:
        name, port, opens_map: the options --host, --port and --open-map-port.

    Attributes:
        address: the host:port of the new host.
        terms: what it needs to know of the cluster.
    """

    def __init__(
        self, plan: SetupPlan, code: InvitationCode, *, name: str | None, port: int | None, opens_map: bool
    ) -> None:
        """Check the release, clock, address and ports with the inviting host, or resume a join that has its files."""
        self._plan = plan
        self._machine = machine = plan.machine
        self._code = code
        self._enrollment = enrollment = Enrollment(machine, code)
        local = LocalHost(machine, PROGRAM)
        name = name and address_and_port_checks.checked_host(name)
        saved = enrollment.saved
        has_log = local.has_log()
        if (hosts := local.roster()) and hosts.is_removed:
            raise SetupError(
                "this host was removed from its cluster. Run `sudo threefold setup --remove`, which sets its log "
                "aside, and join again"
            )
        # An earlier run may have installed the cluster's files and saved this host's address. Then continue that join.
        # Any code of the same cluster will do, because the first one may be lost or expired by now.
        self._has_files = "address" in saved and (enrollment.is_finished or has_log) and local.has_unit
        if self._has_files:
            self.address: str = saved["address"]
            self.terms = msgspec.convert(saved["terms"], HostTerms)
            saved_name, saved_port = hostport.split(self.address)
            if hostport.join(name or saved_name, port or saved_port) != self.address:
                raise SetupError(f"this machine has joined as {self.address}: leave out --host and --port")
            return

        # This is a new join, so the machine must have neither a log nor a customised unit.
        if has_log:
            raise SetupError(
                f"this machine has a log of its own in {local.data}, and two logs cannot merge. Nothing was changed. "
                "To keep its messages, `threefold export` them for a later import. "
                "Then run `sudo threefold setup --remove`, move that folder away, and join again"
            )
        if local.data != DATA or any("ExecStart" in machine.read(file) for file in machine.glob(f"{UNITS}/{UNIT}.d/*")):
            raise SetupError(f"{UNIT} has a command of its own: first run `sudo threefold setup --remove`")

        # Ask the inviting host for its offer, and check the release, the clock and the address against it.
        inviter = enrollment.inviter

        # `source` is the local address from which to connect. If it is empty, the first connection fills it in.
        inviter.source = name or ""
        sent_s = time.time()
        offer = inviter.check()
        if offer["version"] != VERSION:
            raise SetupError(
                f"the cluster runs {offer['version']}, and this machine {VERSION}: install the same release"
            )
        _check_clock(sent_s, offer["time_s"], time.time())
        if offer["sender"] != inviter.source:
            raise SetupError(
                f"the cluster sees this machine as {offer['sender']}, not as {inviter.source}. Hosts must reach each "
                "other without NAT: use a private network or a VPN, and give its address as --host"
            )
        if not all(map(hostport.ADDRESS.fullmatch, offer["hosts"])):  # They become part of the unit.
            raise SetupError(f"the inviting host has sent an invalid address among {offer['hosts']!r}")

        # By default, this host takes the address from which it has connected, and the port of the first offered host.
        self.terms = msgspec.convert(offer["terms"], HostTerms)
        self.address = hostport.join(name or inviter.source, port or hostport.split(offer["hosts"][0])[1])
        self._peers: list[str] = offer["hosts"]
        self._check_terms(opens_map=opens_map)
        self._check_ports()

    def plan_files(self, program: str) -> None:
        """Add the step that fetches the cluster's files and writes the unit, unless an earlier run has done that."""
        plan = self._plan
        if self._has_files:
            plan.note(f"this machine has the cluster's files already, and continues as {self.address}")
            return
        unit = self._unit_text(program)
        description = f"get the settings and secrets from {self._code.address}, and write {UNIT}"
        plan.add(description, lambda: self._install(unit), unit)
        plan.note(f"this machine joins {', '.join(self._peers)}, and will serve {https_url(self.address)}")
        if self._machine.glob(f"{SETTINGS}/*"):
            plan.note(f"a file in {SETTINGS} that differs from the cluster's is kept as NAME{SET_ASIDE}-1")

    def default_backup(self, target: str) -> str | None:
        """Return the folder to back up into if `--backup` is not given, or None if no new backup is to be set up.

        That is the inviting host's folder, if this machine can use it. `target` is the folder in this machine's
        existing backup unit, or "".
        """
        machine = self._machine
        folder = self.terms.backup_folder
        if not folder or machine.has(BACKUP_CRON_JOB):
            return None
        if target:  # An interrupted run may have written the unit, but not its timer.
            return None if machine.has(f"{UNITS}/{BACKUP_TIMER}") else str(PurePath(target).parent)
        if self.terms.is_backup_mounted and not machine.has(folder):
            self._plan.note(f"the inviting host backs up to a disk at {folder}, which this machine lacks")
            return None
        return folder

    def summary(self, host: LocalHost) -> str:
        """Return the text to print after a successful join: the new address, and whether the cluster is safe."""
        with host.client() as client:
            status = client.cluster()
        lines = [
            "This host is in sync, and collects this machine's logs.",
            f"  address:  {https_url(self.address)}",
            f"  token:    that of the inviting host, in {ADMIN_TOKEN}",
            f"  cluster:  {'safe' if status['safe'] else 'not safe yet'}: {status['reason']}",
        ]
        return "\n".join(lines)

    def _check_terms(self, *, opens_map: bool) -> None:
        """Raise SetupError unless `--open-map-port` agrees with the cluster, and its archive folder exists here."""
        terms = self.terms
        if terms.has_open_map and not opens_map:
            raise SetupError(
                f"the hosts share a Hazelcast map, whose port {ports_of(self.address).member} has no protection: "
                "let only the hosts reach it, and add --open-map-port"
            )
        if opens_map and not terms.has_open_map:
            raise SetupError("the hosts do not share a map, so leave out --open-map-port")
        if terms.engine == "hazelcast" and not java_and_jar_lookup.is_installed():
            self._plan.note("the cluster has the map, but this installation lacks the extra `cluster` for it")
        if terms.archive_folder and not self._machine.has(terms.archive_folder):
            raise SetupError(f"the cluster's archive is the folder {terms.archive_folder}: mount it here, too")

    def _check_ports(self) -> None:
        """Raise SetupError if a port that the hosts need is blocked in either direction.

        This machine listens on its ports for a moment, and asks the inviting host to connect to them.
        """
        has_open_map = self.terms.has_open_map

        # First the connections to this machine. Binding the local ports too shows that they are free.
        incoming = address_and_port_checks.listeners_of(self.address, has_open_map=has_open_map)
        local = ports_of(self._local_address())
        with address_and_port_checks.listening([*incoming, local.facade, local.metrics]):
            offer = self._enrollment.inviter.check([hostport.split(listener)[1] for listener in incoming])
        faults = []
        if blocked := offer["closed_ports"]:
            listeners = [hostport.join(offer["sender"], port) for port in blocked]
            faults.append(f"the inviting host cannot connect to {', '.join(listeners)}")

        # Then the connections from this machine to every host.
        outgoing = [
            port
            for peer in self._peers
            for port in address_and_port_checks.listeners_of(peer, has_open_map=has_open_map)
        ]
        if blocked := address_and_port_checks.unreachable(outgoing):
            faults.append(f"this machine cannot connect to {', '.join(blocked)}")
        if faults:
            raise SetupError(f"{', and '.join(faults)}: open these TCP ports between all hosts. The code stays valid")

    def _unit_text(self, program: str) -> str:
        """Return the text of the new host's systemd unit, with its address, its peers and any archive folder."""
        name, port = hostport.split(self.address)
        command = f"{program} serve --host {name} --port {port} --peers {','.join(self._peers)}"

        # With Java installed, `serve` would choose Hazelcast by itself, unlike the other hosts.
        if self.terms.engine == "embedded" and java_and_jar_lookup.is_installed():
            command += " --engine embedded"
        replacements = {f"{PROGRAM} serve": command}

        # The unit's sandbox makes the file system read-only, so an archive in a folder needs an exception.
        if folder := self.terms.archive_folder:
            replacements["ProtectSystem=strict"] = f'ProtectSystem=strict\nReadWritePaths="{folder}"'
        return template(UNIT, replacements)

    def _install(self, unit: str) -> None:
        """Redeem the code, verify the received files against its digest, and install them and the `unit` text."""
        machine, enrollment = self._machine, self._enrollment
        grant = enrollment.redeem()
        files: dict[str, str] = grant["files"]
        if content_digest(self.terms, files) != self._code.content_digest:
            raise SetupError(
                f"{self._code.address} sent settings that do not match the code, so they were not installed. "
                "Somebody may have tampered with that host: get a code from another one"
            )
        _check_paths(list(files))

        # Adapt the cluster's configuration to this host.
        changes = {
            ("facade", "cluster_https"): True,
            ("facade", "address"): self._local_address(),  # Plain HTTP must not leave the machine.
            ("metrics", "loopback"): True,
            ("hazelcast", "loopback"): not self.terms.has_open_map,
        }
        settings = edited(files.pop(CONFIG), changes)

        # Install the secrets and the settings, connect the collector, and record last of all that the join has its
        # files.
        machine.path(SECRETS).mkdir(mode=0o700, exist_ok=True)
        for name, text in files.items():
            enrollment.install(name, text, 0o600)
        enrollment.install(CONFIG, settings, 0o640)  # It may have the URL of a destination.
        machine.run("chgrp", "threefold", CONFIG)
        enrollment.install(ADDED_RULES, "".join(f"{name}\n" for name in self.terms.added_rules))
        urls = [f"http://{self._local_address()}", *grant["urls"], https_url(self.address)]
        enrollment.connect_collector(urls, grant["token"])
        enrollment.install(f"{UNITS}/{UNIT}", unit)
        enrollment.finish({"address": self.address, "terms": msgspec.to_builtins(self.terms)})

    def _local_address(self) -> str:
        return hostport.join(LOOPBACK, hostport.split(self.address)[1])


def _check_clock(sent_s: float, remote_s: float, received_s: float) -> None:
    """Raise SetupError if this machine's clock differs from the inviting host's by more than CLOCK_S.

    That host read its clock (`remote_s`) between `sent_s` and `received_s`, so a slow answer does not count as a
    difference.
    """
    for difference_s, direction in ((sent_s - remote_s, "ahead of"), (remote_s - received_s, "behind")):
        if difference_s > CLOCK_S:
            raise SetupError(
                f"this machine's clock is {difference_s:.0f} s {direction} that of the inviting host: "
                "synchronize both, as with `timedatectl set-ntp true`"
            )


def _check_paths(names: Sequence[str]) -> None:
    """Raise SetupError if a received file would be written anywhere but to a host's settings and secrets."""
    for name in names:
        if name not in (CONFIG, ADMIN_TOKEN, VARIABLES) and not os.path.normpath(name).startswith(f"{SECRETS}/"):
            raise SetupError(f"the inviting host has sent {name!r}, which is not one of a host's settings")
