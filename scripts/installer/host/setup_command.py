"""Implements the command `threefold setup`, which runs a host and a collector on this machine as systemd services.

`HostSetup` adds the steps to a `SetupPlan`, which shows them and runs them after the user has confirmed. Whatever
already exists is kept, so the command can be run again.
"""

import re
import secrets
import shlex
import shutil
import socket
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any

import click
from click.core import ParameterSource

from common import hostport
from common.alerts.destinations import catalog
from common.cluster.host_roster import FIRST_PORT, OFFSETS
from common.security import tokens
from common.security.sentry_dsn_keys import WEB_TOPIC
from scripts.client.errors import Error, RefusedError
from scripts.collector import heartbeat, uncollected_log_search
from scripts.collector.options import SERVICE_STATE
from scripts.installer import ADD_USAGE, JOIN_USAGE, NO_CONNECTION_OPTIONS, OPTIONS, collector_service, setup_join
from scripts.installer.host import maintenance_options
from scripts.installer.host.daily_backup_timer import DailyBackup
from scripts.installer.host.default_alert_rules import SetupRules
from scripts.installer.invitations import sync_progress
from scripts.installer.invitations.join_as_new_host import HostJoin
from scripts.installer.invitations.pending_edits import note_pending_edits
from scripts.installer.secret_rotation.host_tokens import new_admin_name
from scripts.installer.unit_templates import template
from scripts.launcher.free_ports import is_free
from scripts.machine.files_programs_systemd import UNITS, Machine, SetupError
from scripts.machine.service_installation import PROGRAM, plan_program
from scripts.machine.setup_plan import HIDDEN, SetupPlan, ask_secret, say
from scripts.shared.local_systemd_service import (
    ACCOUNT,
    ADMIN_TOKEN,
    CONFIG,
    DATA,
    NOTIFY_URL,
    ROTATION_ADVICE,
    SECRETS,
    UNIT,
    LocalHost,
)

RETENTION_GB = 20
WEB_TOPIC_GB = 1
URL_KINDS = [  # the destinations that need only a URL
    kind for kind, service in catalog.services().items() if "https" in service.schemes and service.auth != "in_request"
]


@click.command(
    params=[
        click.Option([name], metavar=value or None, is_flag=not value, help=text) for name, value, text, _ in OPTIONS
    ]
    + list(maintenance_options.OPTIONS)
)
@click.argument("patterns", nargs=-1)
@click.option(
    "--notify", type=click.Choice(URL_KINDS), help="Send alerts to this kind of destination. Asks for its URL."
)
@click.option("--backup", type=click.Path(file_okay=False, resolve_path=True), help="Back up daily into this folder.")
@click.option(
    "--retention-days",
    type=click.IntRange(0, 36_500),
    metavar="N",
    help=f"Delete older messages; 0: never. Default for a new log: {collector_service.HISTORY_DAYS}.",
)
@click.option(
    "--retention-gb",
    type=click.IntRange(0),
    metavar="N",
    help=f"Limit on the log; 0: none. Default for a new log: {RETENTION_GB}, or half of the free space if less.",
)
@click.option(
    "--port", type=click.IntRange(1024, hostport.HIGHEST_PORT - max(OFFSETS)), help=f"HTTP port. Default: {FIRST_PORT}."
)
@click.option("--ca-file", metavar="PATH", help="With --collector: certificates (PEM) to check the server against.")
@click.option("--host", metavar="ADDRESS", help="With --join: where the other hosts reach this one.")
@click.option("--open-map-port", is_flag=True, help="With --join: share the Hazelcast map, whose port is unprotected.")
def main(
    *,
    patterns: Sequence[str],
    collector: str | None,
    ca_file: str | None,
    add: bool,
    environment: str | None = None,
    join: bool = False,
    host: str | None = None,
    open_map_port: bool = False,
    no_start: bool,
    dry_run: bool,
    yes: bool,
    **host_options: Any,
) -> None:
    """Run a host and a collector on this machine, as services of systemd. Needs root.

    It finds the journal, Docker and the files in /var/log; PATTERNS name further files. It shows its plan, and asks.
    A second run adds what is missing, and keeps what you have edited.

    \b
    sudo threefold setup --notify slack --backup /backups '/srv/shop/log/*.log'
    sudo threefold setup --join
    sudo threefold setup --collector https://logs.example:5000
    """  # noqa: D301 (click keeps the lines after a backspace character)
    root = click.get_current_context().find_root()
    if any(root.get_parameter_source(name) is ParameterSource.COMMANDLINE for name in ("urls", "token")):
        raise click.UsageError(NO_CONNECTION_OPTIONS)

    # Tasks such as --restart end the command here. Otherwise their options are of no further use.
    maintenance_options.run_and_exit_if_asked(Machine(), click.get_current_context().params)
    host_options = {name: value for name, value in host_options.items() if name not in maintenance_options.PARAMETERS}
    ca_file = ca_file or root.params.get("ca_file")
    given_host_options = [name for name, value in host_options.items() if value is not None]
    _check_usage(patterns, given_host_options, collector=collector, ca_file=ca_file, add=add, join=join)
    if not join and (host is not None or open_map_port):
        raise click.UsageError("--host and --open-map-port need --join; `threefold invite` opens the first host")
    common_options: dict[str, Any] = {"environment": environment, "no_start": no_start, "dry_run": dry_run, "yes": yes}

    try:
        # There are four modes: add patterns, set up only a collector, join as a collector, or set up a host.
        if add:
            collector_service.add_patterns(Machine(), patterns, **common_options)
            return
        if collector is not None:
            collector_service.set_up_alone(Machine(), collector, ca_file, patterns, **common_options)
            return
        plan = SetupPlan(Machine(), is_dry_run=dry_run)
        port = host_options.pop("port")
        invitation = setup_join.ask_code(patterns) if join else None
        if invitation and invitation.role == "collector":
            if given_host_options or host or open_map_port:
                raise click.ClickException(setup_join.FOR_A_HOST)
            setup_join.join_as_collector(plan, invitation, patterns, **common_options)
            return

        # Set up a host, which joins a cluster if it has an invitation.
        host_join = HostJoin(plan, invitation, name=host, port=port, opens_map=open_map_port) if invitation else None
        setup = HostSetup(plan, port, host_join)
        setup.plan_files(patterns, environment=environment, **host_options)
        if not no_start:
            setup.plan_start()
        plan.carry_out(is_confirmed=yes)
        if not dry_run:
            say(f"\n{collector_service.NOT_STARTED if no_start else setup.summary()}")
    except Error as error:
        raise click.ClickException(str(error)) from error


def _check_usage(
    patterns: Sequence[str],
    host_options: Sequence[str],
    *,
    collector: str | None,
    ca_file: str | None,
    add: bool,
    join: bool,
) -> None:
    """Raise UsageError for options that do not go together.

    `host_options` has the names of those given options that apply only to a host, such as "retention_days".
    """
    has_collector_url = collector is not None
    if ca_file and not has_collector_url:
        raise click.UsageError("--ca-file needs --collector URL")
    if has_collector_url and host_options:
        raise click.UsageError(f"--{host_options[0].replace('_', '-')} applies to a host, not to --collector")
    if add and (has_collector_url or host_options or not patterns):
        raise click.UsageError(ADD_USAGE)
    options_set_by_cluster = set(host_options) - {"backup", "port"}
    if join and (add or has_collector_url or options_set_by_cluster):
        raise click.UsageError(JOIN_USAGE)


def config_text(days: int, gigabytes: int, *, is_new: bool = True) -> str:
    """Return the text of a host's first config.toml, which keeps messages for `days` and up to `gigabytes`.

    `is_new` is False for a host that already has a log or a unit. It does not get the topic for web pages.
    """
    text = f"# See docs/operate/configuration.md. After a change: systemctl restart {UNIT}\n"
    text += "# With several hosts, run this instead: threefold invite settings\n"
    if is_new:  # This table comes first, so that a key which somebody appends to the file belongs to [storage].
        text += (
            "# For the errors that web pages send with Sentry's SDK; see docs/use/sentry.md.\n"
            f"[topics.{WEB_TOPIC}]\n"
            f"retention_days = {days}\n"
            f"retention_gb = {WEB_TOPIC_GB}\n\n"
        )
    text += (
        "[storage]\n"
        "# The oldest messages are deleted beyond either limit. 0 means no limit.\n"
        f"retention_days = {days}\n"
        f"retention_gb = {gigabytes}\n"
    )
    return text


class HostSetup:
    """Adds the steps for a host to a plan. An existing unit, configuration or log wins over the defaults."""

    def __init__(self, plan: SetupPlan, port: int | None, join: HostJoin | None = None) -> None:
        """Read the machine's existing unit, configuration and address. `join` is given for `setup --join`."""
        self._plan = plan
        self._join = join
        self._machine = machine = plan.machine
        self._program = plan_program(plan)

        self._local = LocalHost(machine, self._program)
        self._backup = DailyBackup(plan, self._local)
        self._has_unit = self._local.has_unit

        # Only a unit with the standard paths, such as setup itself writes, can be extended.
        flags = self._local.flags
        has_standard_paths = flags.get("secrets") == SECRETS and flags.get("config", CONFIG) == CONFIG
        if self._has_unit and not (has_standard_paths and "data" in flags):
            plan.refuse(
                f"{UNIT} exists, but does not run with --data, --secrets {SECRETS} and {CONFIG}. "
                "To add only a collector to it, use --collector URL"
            )
        self._data = self._local.data

        # The path of serve.toml, in which the host has recorded the settings of its last start.
        self._served = self._local.served
        self._has_log = self._local.has_log()
        self._has_config = machine.has(CONFIG)
        self._has_admin_token = machine.has(ADMIN_TOKEN)

        # The destinations of alerts come from the inviting host, or else from the existing configuration.
        self._destinations: dict[str, str] = {}  # kinds by name
        if join:
            self._destinations = join.terms.destinations
        elif machine.read(CONFIG):
            self._destinations = {name: table.kind for name, table in self._local.load(CONFIG).notify.items()}

        self._host, self._port = self._choose_address(port, port_in_unit=flags.get("port", ""))
        if port and port != self._port:
            plan.refuse(f"this host already has the port {self._port}; for another, set [facade] address in {CONFIG}")

    def _choose_address(self, requested_port: int | None, *, port_in_unit: str) -> tuple[str, int]:
        """Return the host and port at which this machine's server listens. An existing server keeps its address."""
        if self._machine.read(self._served):  # It has run before, and its data folder is tied to that address.
            last_settings = self._local.load(self._served)
            return hostport.split(last_settings.serve.host)
        if self._has_unit and not self._join:
            port = int(port_in_unit) if port_in_unit.isdecimal() else FIRST_PORT
        else:
            port = requested_port or FIRST_PORT
        return "127.0.0.1", port

    def plan_files(
        self,
        patterns: Sequence[str],
        *,
        notify: str | None,
        backup: str | None,
        retention_days: int | None,
        retention_gb: int | None,
        environment: str | None = None,
    ) -> None:
        """Add the steps that write the account, configuration, secrets and units of the host, collector and backup.

        The arguments are the options of the command. For a join, the settings come from the inviting host.
        """
        plan, machine = self._plan, self._machine
        plan.add_file(ACCOUNT, template("threefold.sysusers"), "the account threefold")
        plan.add("make the account, unless it exists", partial(machine.run, "systemd-sysusers", ACCOUNT))
        if self._join:
            self._join.plan_files(self._program)
            backup = backup or self._join.default_backup(self._backup.target)
        else:
            if self._has_config:
                self._check_existing_config(retention_days, retention_gb)
            else:
                self._plan_new_config(retention_days, retention_gb)
            if not machine.has(ADMIN_TOKEN) or not machine.has(SECRETS):
                plan.add(f"make an admin token, and write {ADMIN_TOKEN}", self._make_admin_token, HIDDEN)
            if notify:
                self._plan_destination(notify)
            self._plan_unit()

        # The collector reads as much history as retention keeps. With 0 days there is no limit.
        days = collector_service.HISTORY_DAYS if retention_days is None else retention_days
        since = f"{days}d" if days else ""
        collector_service.plan_files(
            plan, self._program, patterns, since=since, has_local_log=self._has_log, environment=environment
        )
        self._backup.plan_files(backup)

    def plan_start(self) -> None:
        """Add the steps that start the host, the collector and the backup, and that add and test the alert rules."""
        plan = self._plan
        plan.add(f"start {UNIT}", self._start_host)
        if self._has_unit and self._has_config and not self._machine.is_running(UNIT):
            note_pending_edits(plan, self._local)
        # If the admin token was missing, `plan_files` creates one, but only in this host's token file.
        creates_admin_token = not self._join and not self._has_admin_token
        if creates_admin_token and self._local.has_peers():
            plan.add("make the admin token valid at all hosts", self._share_admin_token)
        if self._join:
            wait = partial(sync_progress.wait_until_in_sync, self._machine, self._local, self._join.address)
            plan.add("copy the log, and wait until this host is in sync", wait)
        elif not self._machine.has(collector_service.ENVIRONMENT):
            preview = collector_service.environment_text(f"http://{self._host}:{self._port}", token=HIDDEN, ca_file="")
            description = f"make a write-only token, and write {collector_service.ENVIRONMENT}"
            plan.add(description, self._connect_collector, preview)
        plan.add(
            f"start {collector_service.UNIT} with its current files, and wait for a line from it", self._start_collector
        )
        rules = SetupRules(plan, self._local, self._destinations)

        # Skip the rules that setup once added on the inviting host, so that one which the user removed stays removed.
        added = self._join.terms.added_rules if self._join else ()
        rules.plan_additions(has_backup=self._backup.is_scheduled, is_joining=bool(self._join), added=added)
        self._backup.plan_start()  # after the rules, so that the backup has them
        rules.plan_test()

    def summary(self) -> str:
        """Return the text to print after a successful setup: the host's address and token, and how to use them."""
        if self._join:
            return self._join.summary(self._local)
        facade = self._local.load(self._served).facade
        host, port = hostport.split(facade.address)
        # With HTTPS, show the URL and CA file that the collector uses, because they are known to fit the certificate.
        connection = collector_service.read_variables(self._machine) if facade.tls_cert else {}
        url = connection.get("FACADE_URL", facade.local_url)
        lines = [
            "Threefold is running and collecting this machine's logs.",
            f"  address:  {url}",
            f"  token:    {self._local.token()}",
        ]
        if sys.stdout.isatty():
            lines.append("To check it:   sudo threefold status")

        export_command = f"export FACADE_URL={shlex.quote(url)} FACADE_TOKEN=$(sudo cat {ADMIN_TOKEN})"
        ca_file = connection.get("FACADE_CA_FILE")
        if ca_file:
            export_command += f" FACADE_CA_FILE={shlex.quote(ca_file)}"
        lines.append(f"For commands:  {export_command}")
        if host == "127.0.0.1":
            lines.append(f"To open the page from another machine:  ssh -L {port}:{host}:{port} {socket.gethostname()}")
        return "\n".join(lines)

    # These methods add steps to the plan, and change nothing themselves.

    def _check_existing_config(self, days: int | None, gigabytes: int | None) -> None:
        """Add notes about the existing config.toml, and refuse the plan if the options ask for another retention.

        `days` and `gigabytes` are the values of --retention-days and --retention-gb, or None if they were not given.
        """
        plan = self._plan
        plan.note(f"{CONFIG} is kept as it is; an edit applies after `systemctl restart {UNIT}`")
        storage = self._local.load(CONFIG).storage
        days_differ = days is not None and days != storage.retention_days
        gigabytes_differ = gigabytes is not None and gigabytes != storage.retention_gb
        if days_differ or gigabytes_differ:
            plan.refuse(f"{CONFIG} has different retention limits: change it there, and run `systemctl restart {UNIT}`")
        if not storage.retention_days and not storage.retention_gb:
            plan.note(f"{CONFIG} sets no retention, so the log grows until the disk is full")

    def _plan_new_config(self, days: int | None, gigabytes: int | None) -> None:
        """Add a step that writes the first config.toml, with these retention limits.

        A limit is None if the user has not given it. A new host then gets the default. A host that already has a log or
        a unit gets no limit, so that none of its messages are deleted unasked.
        """
        plan = self._plan
        is_existing = self._has_log or self._has_unit
        if is_existing:
            plan.note(f"{self._data} belongs to an existing host, so it gets only the retention that you ask for")
        else:
            # By default, keep as many days as a new collector reads back, and use at most half of the free space.
            disk = self._machine.path(DATA if self._machine.has(DATA) else "/var")
            half_of_free_gb = max(1, shutil.disk_usage(disk).free // 2 // 10**9)
            days = collector_service.HISTORY_DAYS if days is None else days
            gigabytes = min(RETENTION_GB, half_of_free_gb) if gigabytes is None else gigabytes

        text = config_text(days or 0, gigabytes or 0, is_new=not is_existing)
        limits = []
        if days:
            limits.append(f"{days} days")
        if gigabytes:
            limits.append(f"{gigabytes} GB")
        deleted = f"messages beyond {' or '.join(limits)}" if limits else "nothing"
        plan.add_file(CONFIG, text, f"detect formats, and delete {deleted}")
        if self._has_unit:
            plan.add(f"restart {UNIT} if it runs", partial(self._machine.run, "systemctl", "try-restart", UNIT))
            note_pending_edits(plan, self._local, new_config=text)

    def _plan_destination(self, kind: str) -> None:
        """Add a step that configures the alert destination `ops` for `--notify`, or checks the existing one."""
        if "ops" not in self._destinations:
            self._destinations["ops"] = kind
            table = f'\n[notify.ops]\nkind = "{kind}"\nurl_file = "{NOTIFY_URL}"\n'
            description = f"ask for the {kind} URL, write {NOTIFY_URL}, and add [notify.ops] to {CONFIG}"
            self._plan.add(description, partial(self._add_destination, kind, table), table)
        elif self._destinations["ops"] == kind:
            self._plan.note(f"[notify.ops] in {CONFIG} is kept as it is, with its URL")
            if self._machine.has(NOTIFY_URL):
                self._plan.add(f"check that the {kind} URL is still the same", partial(self._check_url, kind))
        else:
            self._plan.refuse(f"[notify.ops] in {CONFIG} is of another kind: change it there, and leave out --notify")

    def _plan_unit(self) -> None:
        """Add a step that writes the host's unit, unless it exists. Refuse the plan if one of its ports is in use."""
        if self._has_unit:
            self._plan.note(f"{UNIT} is kept as it is")
            return

        # A host uses several ports, at fixed offsets from its first one.
        ports = [self._port + offset for offset in OFFSETS]
        taken = [port for port in ports if not is_free(f"{self._host}:{port}")]
        if taken:
            self._plan.refuse(
                f"port {taken[0]} is in use, and `ss -ltnp` shows by what. Stop that program, such as a trial of "
                f"`threefold serve`, or choose other ports, as with --port {self._port + 100}"
            )
        if not self._has_log and self._machine.has(SERVICE_STATE):
            self._plan.note(f"the collector keeps its positions in {SERVICE_STATE}, so old lines are not read again")

        # The unit's command names only what differs from the defaults.
        command = f"{self._program} serve"
        if self._host != "127.0.0.1":
            command += f" --host {self._host}"
        if self._port != FIRST_PORT:
            command += f" --port {self._port}"
        text = template(UNIT, {f"{PROGRAM} serve": command})
        self._plan.add_file(f"{UNITS}/{UNIT}", text, f"the host, on port {self._port}, with its log in {DATA}")

    # These methods are the actions that the steps run.

    def _make_admin_token(self) -> None:
        """Create an admin token, together with the secrets folder if that has no token file yet, and save it."""
        if self._machine.has(f"{SECRETS}/tokens.toml"):
            token = self._add_token("admin", "admin")
        else:
            token = self._machine.run(self._program, "keys", "init", SECRETS)
            self._hand_over_secrets()
        self._machine.write(ADMIN_TOKEN, f"{token}\n", 0o600)

    def _share_admin_token(self) -> None:
        """Replace the new admin token with one that is valid at all hosts.

        The token made earlier in this run is only in this host's token file, so the other hosts would refuse it. But a
        host that has restarted alone would refuse its replacement, so the token stays while hosts are missing.
        """
        if self._local.may_be_incomplete:
            say("  it works only on this host; when the others are back, run `sudo threefold rotate --admin-token`")
            return
        token_file = self._machine.path(f"{SECRETS}/tokens.toml")
        local_hash = tokens.digest_of(self._local.token())
        name = new_admin_name()
        cluster_token = self._local.threefold("tokens", "add", name, "--scope", "admin", "--cluster")
        self._machine.write(ADMIN_TOKEN, f"{cluster_token}\n", 0o600)
        # Remove the replaced token from this host's file.
        content = tokens.load(token_file)
        other_tokens = [token for token in content.token if token.sha256 != local_hash]
        tokens.write(token_file, other_tokens, content.position_key)

    def _add_destination(self, kind: str, table: str) -> None:
        """Ask for the destination's URL, save it as a secret, and append the TOML `table` to the configuration."""
        url = ask_secret(f"The {kind} URL (not shown)")
        if not re.fullmatch(r"https?://\S+", url):
            raise SetupError("--notify needs a URL such as https://chat.example/hook, typed in or as a line on stdin")
        self._machine.create(NOTIFY_URL, f"{url}\n", 0o600)
        self._hand_over_secrets()
        self._machine.append(CONFIG, table)

    def _check_url(self, kind: str) -> None:
        """Ask for the destination's URL again. Raises SetupError unless the answer is empty or the saved URL."""
        if ask_secret(f"The {kind} URL (empty keeps it)") not in ("", self._machine.read(NOTIFY_URL).strip()):
            raise SetupError(f"{NOTIFY_URL} has a different URL: to change the destination, edit that file")

    def _start_host(self) -> None:
        """Start the host's service, and wait until it answers a request."""

        def is_ready() -> bool:
            """Check whether the host has written its configuration, and answers a request."""
            if not self._machine.has(self._served):
                return False
            with self._local.client() as client:
                return bool(client.position())

        self._hand_over_secrets()
        self._machine.start(UNIT)
        try:
            self._local.wait(UNIT, is_ready, "the host does not answer")
        except RefusedError as error:
            raise SetupError(f"{error}\n{ROTATION_ADVICE}") from error

    def _connect_collector(self) -> None:
        """Create a token for the collector, and save it with the first URL and CA file that accept a test line.

        Only a working connection is saved, because the next run keeps that file.
        """
        facade = self._local.load(self._served).facade

        # The (URL, CA file) pairs to try in order. With "" as the file, the machine's own CAs are trusted.
        connections = [(facade.local_url, facade.tls_cert)]
        public_url = self._local.load(CONFIG).alerts.public_url
        if facade.tls_cert and public_url.startswith("https://"):  # Public certificates do not cover 127.0.0.1.
            connections = [(public_url, ""), (public_url, facade.tls_cert), *connections]
        token = self._add_token("collector", "write")
        failures = ""
        for url, ca_file in connections:
            try:
                collector_service.send_test_line(url, token, ca_file or None)
            except SetupError as error:
                failures += f"{url}: {error.__cause__}\n"
            else:
                text = collector_service.environment_text(url, token, ca_file)
                self._machine.write(collector_service.ENVIRONMENT, text, 0o600)
                return
        raise SetupError(
            f"{failures}With HTTPS, set [alerts] public_url in {CONFIG} to a URL that the certificate names. "
            "For a private CA, first run `threefold setup --collector URL --ca-file PATH`."
        )

    def _start_collector(self) -> None:
        """Start the collector, and wait until a line from this machine has arrived in the log."""
        machine = self._machine
        facade = self._local.load(self._served).facade

        # A collector that still sends plain HTTP to a port that now has TLS would never deliver, so fail at once.
        url = collector_service.read_variables(machine).get("FACADE_URL", "")
        _, port = hostport.split(facade.address)
        if facade.tls_cert and re.fullmatch(rf"http://[^/]+:{port}/?", url):
            raise SetupError(
                f"the host now serves only HTTPS: in {collector_service.ENVIRONMENT}, change FACADE_URL, and set "
                "FACADE_CA_FILE unless the CA is public. Then run this command again"
            )
        # The wait below writes test lines to systemd's journal. The collector may have to send a long history before
        # it reaches them, so any line from this machine counts. Only the collector's reports about itself do not,
        # since they do not show that a source is being read.
        own_reports = f"-@service=threefold-collect -@service={uncollected_log_search.NAME}"
        query = f'collector.host="{socket.gethostname()}" {own_reports}'
        # If the journal is collected, a real line is sure to arrive, so heartbeats do not count either. Otherwise they
        # have to count, because all sources may be quiet.
        if "journal" in collector_service.read_config(machine).inputs:
            query += f" -@service={heartbeat.NAME}"
        with self._local.client() as client:
            position = client.position()

            def has_arrived() -> bool:
                """Write a test line, and check whether a new line of this machine has been stored."""
                nonlocal position
                machine.run("systemd-cat", f"--identifier={collector_service.TEST_LINE_SERVICE}", "echo", "a test line")
                page = client.page_since(position, {"q": [query]})
                position = page["next"]
                return bool(page["messages"])

            collector_service.start(machine)
            self._local.wait(
                collector_service.UNIT, has_arrived, f"no line has arrived; check {collector_service.ENVIRONMENT}"
            )
        say("  a line has arrived")
        collector_service.show_warnings(machine, has_delivered=True)

    def _add_token(self, purpose: str, scope: str) -> str:
        """Create a token with this scope and a unique name that begins with `purpose`, and return its secret."""
        name = f"{purpose}-{secrets.token_hex(3)}"  # The plain name may be taken, or revoked.
        if scope == "write" and self._local.has_peers():  # The token files of the hosts must stay equal.
            return self._local.threefold("tokens", "add", name, "--scope", scope, "--cluster")
        token = self._machine.run(self._program, "tokens", "add", name, "--scope", scope, "--secrets", SECRETS)
        self._machine.sleep(2)  # A running host reads the file once a second.
        return token

    def _hand_over_secrets(self) -> None:
        """Make the service's account the owner of the secrets folder, in which root has written files."""
        self._machine.run("chown", "--recursive", "threefold:", SECRETS)
