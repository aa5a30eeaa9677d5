"""The steps of `threefold rotate` that the first host and the other hosts have in common."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from common import config
from common.errors import ConfigError, FatalError
from common.file_helpers import flush_folder
from common.security import join_codes
from scripts.client.errors import Error
from scripts.installer import collector_service
from scripts.installer.invitations import code_issuing, rollback, shared_settings, untrust_replaced_ca
from scripts.installer.invitations.last_good_start import LastGoodStart
from scripts.installer.invitations.pending_edits import Files, SettingsChange, note_pending_edits
from scripts.installer.secret_rotation.host_tokens import HostTokens, is_setup_admin
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, SECRETS, UNIT, LocalHost

RELOAD_S = 2  # A running host reads its token file once a second.


class RotatingHost:
    """The host on this machine. The constructor raises SetupError if its secrets cannot be rotated by command.

    Attributes:
        served: the settings of its last start.
        peers: the addresses of the other hosts.
        reverted: what to tell the user if the host did not start with a pending edit; otherwise empty.
    """

    def __init__(self, machine: Machine, local: LocalHost) -> None:
        roster = local.roster()
        is_set_up = local.has_unit and local.flags.get("secrets") == SECRETS and machine.has(local.served)
        if not is_set_up or roster is None:
            raise SetupError(
                f"rotate needs a host that runs as {UNIT} with --secrets {SECRETS}, as after `threefold setup`. "
                "For any other host, see docs/operate/stolen-host.md"
            )
        if roster.is_removed:
            raise SetupError("this host was removed from its cluster: run this on a host that stays")
        self.machine = machine
        self.local = local
        self.roster = roster
        self.served = local.load(local.served)
        self.peers = [address for address in roster.active if address != roster.own]
        self.tokens = HostTokens(machine, local)
        self.reverted = ""
        self._before_edits: LastGoodStart | None = None
        self._earlier_files: Files = {}
        self._check_settings()

    def note_restart(self, plan: SetupPlan) -> None:
        """Add notes to the plan about the effects of a restart. A pending edit never holds up a lock-out."""
        plan.note(self.effect_on_writes())
        if rollback.has_rejected_edit(self.machine):  # A run that was killed during its revert could not say so.
            plan.note(f"the edit in {rollback.REJECTED} is not applied, because the host did not start with it")
        if last := note_pending_edits(plan, self.local):
            with suppress(SetupError):  # The earlier text could not be rebuilt, so there is nothing to go back to.
                self._earlier_files = rollback.files_of(self.machine, last)
                self._before_edits = last
                plan.note("if the host does not start with these edits, they are reverted, and the new secrets stay")

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop the host for a change of its files, and start it afterwards, even if a file could not be written.

        If it does not start with a pending edit, it starts with its earlier settings, so that the lock-out can go on.
        """
        last = self._before_edits
        self.machine.run("systemctl", "stop", UNIT)
        try:
            yield
        except (Error, FatalError, OSError) as error:
            self.machine.run("systemctl", "start", UNIT)
            raise SetupError(str(error)) from error
        try:
            self.machine.run("systemctl", "start", UNIT)
            if last:
                self.wait_until_serving()
        except (Error, ConfigError, OSError) as error:
            if not last:
                raise
            self.reverted = rollback.roll_back(self.machine, last, self._earlier_files, self.wait_until_serving, error)

    def ca_fingerprint(self) -> str:
        """Return the fingerprint of this host's CA, or "" if an interrupted run has left it incomplete."""
        with suppress(ConfigError):
            return code_issuing.own_fingerprint(self.machine)
        return ""

    def cancel_invitations(self) -> None:
        """Delete this host's codes. They would hand out the old secrets, or a token to whoever has stolen one."""
        self.machine.delete(f"{self.local.data}/{join_codes.FOLDER}")

    def save_admin_token(self, secret: str) -> None:
        """Write the new admin token to ADMIN_TOKEN durably. Its hash must already be in the token file."""
        flush_folder(self.machine.path(SECRETS))  # After a power failure, the token must not exist without its hash.
        self.machine.write(ADMIN_TOKEN, f"{secret}\n", 0o600)
        flush_folder(self.machine.path(SETTINGS))

    def wait_until_serving(self) -> None:
        """Wait until the host answers with the token in ADMIN_TOKEN. It need not be in sync with any other."""

        def is_serving() -> bool:
            with self.local.client() as client:
                return bool(client.position())

        self.machine.sleep(RELOAD_S)  # A running host must first reload the token file.
        self.local.wait(UNIT, is_serving, "the host does not answer")

    def update_collector(self) -> None:
        """Let this machine's collector trust only the current CA, and restart it if its files have changed."""
        untrust_replaced_ca.replace_cluster_ca(self.machine, self.local)
        if self.machine.command_of(collector_service.UNIT) is not None:
            files = (collector_service.ENVIRONMENT, collector_service.CERTIFICATES)
            self.machine.restart_if_edited(collector_service.UNIT, *files)

    def hand_over_searches(self, further_names: Iterable[str] = ()) -> None:
        """Give the saved searches of the old admin tokens to the new one. A failure is only reported.

        The old tokens are the revoked admin tokens that `setup` or `rotate` has made, and those in `further_names`.
        """
        names = {entry.token.name for entry in self.tokens.revocations() if is_setup_admin(entry.token)}
        admin = self.tokens.find(self.local.token())
        if admin is None:
            return
        with self.local.client() as client:
            for name in sorted(names.union(further_names)):
                try:
                    client.hand_over_searches(name, admin.name)
                except Error as error:
                    say(f"  {error}. Later, run `sudo threefold tokens hand-over {name} {admin.name}`")

    def effect_on_writes(self) -> str:
        """Say whether writes pause while the hosts restart with a new secret, one after the other."""
        needed = self.served.storage.min_in_sync
        with suppress(SetupError, ConfigError):  # The restart applies a pending edit of that setting.
            last = LastGoodStart(self.machine, self.local)
            needed = SettingsChange(self.machine, last, {}).settings.storage.min_in_sync
        if not self.peers:
            return "writes pause for a few seconds while this host restarts; collectors keep their lines"
        if needed > 1:
            return (
                f"writes pause at each host that has the new secret until {needed} hosts have it, and at the others "
                f"once fewer than {needed} are left, because of [storage] min_in_sync; collectors keep their lines"
            )
        return (
            "writes do not pause while another host runs. Until all hosts have the new secret, the cluster is split: "
            "both sides accept writes and may report the other as down, and reads may lack the other side's new lines"
        )

    def _check_settings(self) -> None:
        """Raise SetupError if this host's settings do not allow a rotation.

        A host with peers must serve HTTPS to pass the new secrets on. And neither the configuration nor a variable may
        supply the admin token, because the host would not start once that token is revoked.
        """
        if self.peers and not self.served.facade.cluster_https:
            raise SetupError(
                "the hosts pass the secrets on over HTTPS, which this one does not serve yet: first run "
                "`sudo threefold invite host` on each, as in docs/reference/invitations.md"
            )

        variables = shared_settings.service_variables(self.machine)
        keys = ("admin_token", "admin_token_file")
        is_supplied = any(config.variable_of("security", key) in variables for key in keys)
        with suppress(ConfigError):  # An invalid edit must not hold up a lock-out. The restart reverts it.
            security = self.local.load(CONFIG).security
            is_supplied = is_supplied or bool(security.admin_token or security.admin_token_file)
        if is_supplied:
            raise SetupError(
                "this host would not start without its old admin token: first remove [security] admin_token and "
                f"admin_token_file from {CONFIG} and from the service's variables"
            )
