"""Restarts a host with changed settings, and goes back to its earlier files if it does not start with them.

Both `threefold invite settings` and `threefold setup --settings` use this. The earlier files are saved in PENDING
before anything changes, so that a rerun after a kill can still go back to them.
"""

import json
from collections.abc import Mapping

import msgspec

from common.errors import ConfigError
from scripts.client.errors import Error, RefusedError
from scripts.installer import collector_restart_remove
from scripts.installer.invitations import rollback
from scripts.installer.invitations.last_good_start import LastGoodStart
from scripts.installer.invitations.pending_edits import Files, SettingsChange, note_edited_units
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, SECRETS, UNIT, LocalHost

PENDING = f"{SETTINGS}/settings-change.json"  # exists from the first change until the host has started
REPLACED = f"{CONFIG}.before-settings"
LOSS_FLAG = "--allow-data-loss"
LOSS_HELP = "also apply a lower retention limit, a new drop query or a different archive."


def check_host(machine: Machine, host: LocalHost) -> None:
    """Raise SetupError unless this machine's host can exchange settings with other hosts.

    It must have run as a systemd service with the standard paths, as after `threefold setup`. It must also serve HTTPS
    for the cluster, as it does once it has invited another host or joined one.
    """
    if not host.has_unit or not machine.has(host.served):
        raise SetupError(f"this machine has no host that has run as {UNIT}, so it has no settings to share")
    has_standard_paths = host.flags.get("secrets") == SECRETS and host.flags.get("config", CONFIG) == CONFIG
    if not has_standard_paths or not host.token():
        raise SetupError(f"{UNIT} must run with --secrets {SECRETS} and {CONFIG}, and have its token in {ADMIN_TOKEN}")
    if not host.load(host.served).facade.cluster_https:
        raise SetupError(
            "this host has neither invited another nor joined one. To apply an edit on it alone, run "
            "`sudo threefold setup --restart`. For hosts that were joined by hand, see docs/reference/invitations.md"
        )


class SettingsRestart:
    """Plans a restart of this host that applies new settings, and that is rolled back if the host fails to start.

    `new_files` has the texts to write first, by path. It is empty if the user has edited the files in place. The
    constructor changes nothing, and raises SetupError if the resulting settings are invalid.
    """

    def __init__(self, plan: SetupPlan, host: LocalHost, new_files: Mapping[str, str]) -> None:
        self._plan = plan
        self._machine = machine = plan.machine
        self._host = host
        self._new_files = new_files
        self._is_running = self._check_token()
        self._last = LastGoodStart(machine, host)
        self._backup = self._backup_of_interrupted_run()  # the texts that a rollback restores, by path
        self._change = SettingsChange(machine, self._last, new_files, self._backup)
        self._check_number_of_copies()

    def plan_steps(self, *, allows_loss: bool) -> bool:
        """Print which settings change, and add the steps for a restart to the plan.

        Returns False, and does neither, if the host already runs with these settings. A change that could lose
        messages, such as a shorter retention, is refused unless `allows_loss` is set.
        """
        plan, change = self._plan, self._change
        is_interrupted = self._machine.has(PENDING)
        has_changes = change.shared or change.own or self._new_files
        if self._is_running and not has_changes and not is_interrupted and not self._is_edited():
            return False

        say("These shared settings change:" if change.shared else "No shared setting changes its value.")
        for line in change.shared:
            say(f"  {line}")
        if change.own:
            say("These settings of this host alone were edited, and change too:")
        for line in change.own:
            say(f"  {line}")

        # Another AWS_ENDPOINT_URL needs the flag on a host that receives it. The host where it was edited only warns.
        losses = [*change.losses, *change.losses_by_variables()]
        refused = losses if VARIABLES in (*self._new_files, *self._backup) else change.losses
        if refused and not allows_loss:
            plan.refuse(f"this can lose messages, so it needs {LOSS_FLAG}: {'; '.join(refused)}")
        for loss in losses:
            plan.note(f"this can lose messages: {loss}")
        note_edited_units(plan, self._last)
        collector_restart_remove.check_release(plan, UNIT)

        plan.add("save the earlier files", self._save_earlier_files)
        if self._new_files:
            plan.add(f"write {', '.join(self._new_files)}", self._write_new_files)
        plan.add(f"restart {UNIT}, and wait until it is in sync: if that fails, revert", self._restart)
        if CONFIG in self._new_files:
            plan.note(f"the current {CONFIG} is kept as {REPLACED}")
        return True

    # What changes

    def _check_number_of_copies(self) -> None:
        """Raise SetupError if `min_in_sync` is raised above the number of hosts, so that no write could succeed."""
        roster = self._host.roster()
        copies = self._change.settings.storage.min_in_sync
        # Only an increase is refused: the value with which the host last started may already exceed that number.
        if roster and copies > max(len(roster.active), self._last.settings.storage.min_in_sync):
            raise SetupError(f"[storage] min_in_sync is {copies}, but the cluster has {len(roster.active)} hosts")

    def _is_edited(self) -> bool:
        """True if the configuration or the variables were written or moved after the last start of the host."""
        return any(map(self._last.is_older_than, (CONFIG, VARIABLES)))

    def _check_token(self) -> bool:
        """Return whether the host serves. Raises SetupError if it refuses the admin token, which the wait will need."""
        try:
            return self._host.answers()
        except RefusedError as error:
            if self._machine.has(PENDING):  # The settings of the interrupted run may be the cause.
                return False
            raise SetupError(f"the host refuses a request with the token in {ADMIN_TOKEN}: {error}") from error

    # The earlier files

    def _backup_of_interrupted_run(self) -> Files:
        """Return the backup that an interrupted run has left in the file PENDING: the old text of each file, by path.

        The result is empty if there is no backup. It is also empty if the host has restarted since the backup and is
        running, because the change has then succeeded.
        """
        has_restarted = self._is_running and not self._last.is_older_than(PENDING)
        if not self._machine.has(PENDING) or has_restarted:
            return {}
        try:
            # Unlike msgspec, `json` reads the lone surrogates that stand for bytes of another encoding.
            return msgspec.convert(json.loads(self._machine.read(PENDING)), dict[str, str | None])
        except (ValueError, msgspec.ValidationError):
            raise SetupError(f"{PENDING} is damaged: delete it") from None

    # These methods are the actions that the steps run.

    def _save_earlier_files(self) -> None:
        """Back up config.toml and the files about to be replaced into the file PENDING, for a rollback.

        If an interrupted run has already backed up a file, that older text is kept.
        """
        machine = self._machine
        earlier = {name: machine.read_exactly(name) if machine.has(name) else None for name in self._new_files}
        # The files on disk may already contain the user's edit, so save the settings of the last good start instead.
        earlier |= rollback.files_of(machine, self._last)
        self._backup = {**earlier, **self._backup}
        self._machine.write(PENDING, json.dumps(self._backup), 0o600)

    def _write_new_files(self) -> None:
        """Write the new files. If config.toml is among them, first keep a copy of the present one as REPLACED."""
        if CONFIG in self._new_files and self._machine.has(CONFIG):
            rollback.copy_config(self._machine, REPLACED)
            rollback.restrict_config(self._machine)  # It may now contain a secret URL.
        rollback.write_files(self._machine, self._new_files)

    def _restart(self) -> None:
        """Restart the host. If it does not get in sync, restart it with the earlier files, and raise SetupError.

        The backup on disk (PENDING) is deleted once the host runs again, with either the new or the earlier files.
        """
        machine = self._machine
        try:
            collector_restart_remove.restart(machine, UNIT)
            self._host.wait_until_in_sync()
        except (Error, ConfigError, OSError) as error:
            outcome = rollback.roll_back(machine, self._last, self._backup, self._host.wait_until_in_sync, error)
            machine.delete(PENDING)
            raise SetupError(outcome) from error
        machine.delete(PENDING)
