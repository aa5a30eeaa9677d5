"""Restarts a host with changed settings, and goes back to its earlier files if it does not start with them.

Both `threefold invite settings` and `threefold setup --settings` use this. The earlier files are saved in PENDING
before anything changes, so that a rerun after a kill can still go back to them.
"""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import PurePath

import msgspec
import tomli

from common import config
from common.config.settings_shared_by_hosts import SecretSources, shared_values
from common.errors import ConfigError
from scripts.client.errors import Error, RefusedError, UnavailableError
from scripts.installer import collector_restart_remove
from scripts.installer.invitations import settings_diff, shared_settings
from scripts.installer.invitations.config_editing import edited, values_in
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, SECRETS, UNIT, LocalHost

PENDING = f"{SETTINGS}/settings-change.json"  # exists from the first change until the host has started
REJECTED = f"{CONFIG}.rejected"  # the last configuration with which the host did not start
REPLACED = f"{CONFIG}.before-settings"
LOSS_FLAG = "--allow-data-loss"
LOSS_HELP = "also apply a lower retention limit, a new drop query or a different archive."
RESTORED = f"# The host did not start with {REJECTED}. These are the settings with which it ran before.\n"
# `threefold serve` adds these to its copy of the configuration, from its options.
DERIVED_TABLES = ("serve", "service_ips", "registry", "security")
DERIVED_KEYS = (("metrics", "logging-service"), ("hazelcast", "hazelcast-clients"), ("storage", "directory"))

Files = Mapping[str, str | None]  # texts by their paths; None: the file does not exist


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
        self._is_running = self._answers()
        self._backup = self._backup_of_interrupted_run()  # the texts that a rollback restores, by path

        # The settings and environment variables before the change, and after it.
        self._old_settings = host.load(host.served)
        self._old_environ = shared_settings.service_environ(machine, self._earlier_text(VARIABLES) or "")
        self._new_environ = shared_settings.service_environ(machine, self._new_text(VARIABLES))
        self._new_settings = _checked(self._new_text(CONFIG), self._new_environ)
        self._check_number_of_copies()

    def plan_steps(self, *, allows_loss: bool) -> bool:
        """Print which settings change, and add the steps for a restart to the plan.

        Returns False, and does neither, if the host already runs with these settings. A change that could lose
        messages, such as a shorter retention, is refused unless `allows_loss` is set.
        """
        plan = self._plan
        changes = self._changes()
        is_interrupted = self._machine.has(PENDING)
        needs_restart = not self._is_running or changes or self._new_files or is_interrupted or self._is_edited()
        if not needs_restart:
            return False

        say("These shared settings change:" if changes else "No shared setting changes its value.")
        for line in changes:
            say(f"  {line}")
        losses = self._losses()
        if losses and not allows_loss:
            plan.refuse(f"this can lose messages, so it needs {LOSS_FLAG}: {'; '.join(losses)}")
        for loss in losses:
            plan.note(f"this can lose messages: {loss}")
        collector_restart_remove.check_release(plan, UNIT)

        plan.add("save the earlier files", self._save_earlier_files)
        if self._new_files:
            plan.add(f"write {', '.join(self._new_files)}", self._write_new_files)
        plan.add(f"restart {UNIT}, and wait until it is in sync: if that fails, revert", self._restart)
        if CONFIG in self._new_files:
            plan.note(f"the current {CONFIG} is kept as {REPLACED}")
        return True

    # What changes

    def _changes(self) -> list[str]:
        """Describe each change for the user, as in `[storage] retention_days: 30 -> 60`.

        This covers the settings that all hosts share, and the service's environment variables. A setting may name a
        file or a variable that holds a secret. To notice a changed secret, the old settings are resolved with the
        earlier files and variables, and the new settings with the new ones.
        """
        old = shared_values(self._old_settings, _MachineSecrets(self._machine, self._backup, self._old_environ))
        new = shared_values(self._new_settings, _MachineSecrets(self._machine, self._new_files, self._new_environ))
        variables = [f"the variable {name} changes" for name in self._changed_variables()]
        return [*settings_diff.changed_values(old, new), *variables]

    def _changed_variables(self) -> list[str]:
        """Return the names of the service's environment variables that this change adds, removes or alters."""
        names = {*self._old_environ, *self._new_environ}
        return sorted(name for name in names if self._old_environ.get(name) != self._new_environ.get(name))

    def _losses(self) -> list[str]:
        """Return a phrase for each change that could lose messages, such as a lower retention or another archive."""
        losses = list(settings_diff.losses(self._old_settings, self._new_settings))
        if self._old_settings.archive.url.startswith("s3:"):  # With another endpoint, the same URL is another bucket.
            endpoints = [name for name in self._changed_variables() if name.startswith("AWS_ENDPOINT")]
            losses += [f"another archive, by {name}" for name in endpoints]
        return losses

    def _check_number_of_copies(self) -> None:
        """Raise SetupError if `min_in_sync` is raised above the number of hosts, so that no write could succeed."""
        roster = self._host.roster()
        copies = self._new_settings.storage.min_in_sync
        # Only an increase is refused: the value with which the host last started may already exceed that number.
        if roster and copies > max(len(roster.active), self._old_settings.storage.min_in_sync):
            raise SetupError(f"[storage] min_in_sync is {copies}, but the cluster has {len(roster.active)} hosts")

    def _is_edited(self) -> bool:
        """True if the configuration or the variables were written or moved after the last start of the host."""
        return any(map(self._is_newer_than_start, (CONFIG, VARIABLES)))

    def _is_newer_than_start(self, name: str) -> bool:
        """Check whether the file `name` exists, and was written or moved after the host's last start."""
        machine = self._machine
        # The host writes the file `served` when it starts. Unlike the mtime, the ctime also changes with a move.
        started_ns = machine.path(self._host.served).stat().st_mtime_ns
        return machine.has(name) and machine.path(name).stat().st_ctime_ns > started_ns

    def _answers(self) -> bool:
        """True if the host serves. Raises SetupError if it refuses the admin token, which the wait will need."""
        try:
            with self._host.client() as client:
                return bool(client.position())
        except UnavailableError:
            return False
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
        has_restarted = self._is_running and not self._is_newer_than_start(PENDING)
        if not self._machine.has(PENDING) or has_restarted:
            return {}
        try:
            return msgspec.json.decode(self._machine.read(PENDING), type=dict[str, str | None])
        except msgspec.DecodeError:
            raise SetupError(f"{PENDING} is damaged: delete it") from None

    def _new_text(self, name: str) -> str:
        """Return the text that a file will have after the change."""
        return self._new_files.get(name, self._machine.read(name))

    def _earlier_text(self, name: str) -> str | None:
        """Return the text that a file had before this run and any interrupted one, or None if it did not exist."""
        if name in self._backup:
            return self._backup[name]
        return self._machine.read(name) if self._machine.has(name) else None

    def _running_config_text(self) -> str:
        """Return the text of a config.toml with the settings of the host's last start, for a rollback.

        This is the present file, unless that is invalid or has been edited since. Then the text is rebuilt, without
        comments, from the copy of the settings that the host wrote when it started.
        """
        machine = self._machine
        with suppress(SetupError):  # It is raised if the present file is invalid.
            secrets = _MachineSecrets(machine, files={}, environ=self._old_environ)
            settings_in_file = _checked(machine.read(CONFIG), self._old_environ)
            values_in_file = shared_values(settings_in_file, secrets)
            is_edited = self._is_newer_than_start(CONFIG)
            if not is_edited and values_in_file == shared_values(self._old_settings, secrets):
                return machine.read(CONFIG)

        # Rebuild it, without what `threefold serve` has added to its copy.
        values = {}
        for (heading, key), value in values_in(machine.read(self._host.served)).items():
            is_added_by_serve = heading in DERIVED_TABLES or (heading, key) in DERIVED_KEYS
            if not is_added_by_serve:
                values[heading, key] = value
        return edited(RESTORED, values)

    # These methods are the actions that the steps run.

    def _save_earlier_files(self) -> None:
        """Back up config.toml and the files about to be replaced into the file PENDING, for a rollback.

        If an interrupted run has already backed up a file, that older text is kept.
        """
        earlier = {name: self._earlier_text(name) for name in self._new_files}
        # The file on disk may already contain the user's edit, so save the settings of the last start instead.
        earlier[CONFIG] = self._running_config_text()
        self._backup = {**earlier, **self._backup}
        self._machine.write(PENDING, json.dumps(self._backup), 0o600)

    def _write_new_files(self) -> None:
        """Write the new files. If config.toml is among them, first keep a copy of the present one as REPLACED."""
        if CONFIG in self._new_files:
            self._copy_config(REPLACED)
        self._write(self._new_files)

    def _restart(self) -> None:
        """Restart the host. If it does not get in sync, restart it with the earlier files, and raise SetupError.

        The backup on disk (PENDING) is deleted once the host runs again, with either the new or the earlier files.
        """
        machine = self._machine
        try:
            self._restart_and_wait()
        except (Error, ConfigError, OSError) as error:
            # Roll back. Print nothing before that is done, because printing fails if the user's ssh session has ended.
            is_config_changed = machine.read(CONFIG) != self._backup[CONFIG]
            if is_config_changed:
                self._copy_config(REJECTED)
            self._write(self._backup)
            try:
                self._restart_and_wait()
            except Error as second_error:
                raise SetupError(
                    f"{error}\nThe earlier files are back, but the host does not start with them either: {second_error}"
                ) from error
            machine.delete(PENDING)
            kept = f" The configuration that failed is in {REJECTED}." if is_config_changed else ""
            raise SetupError(f"{error}\nThe host is running with its earlier settings again.{kept}") from error
        machine.delete(PENDING)

    def _restart_and_wait(self) -> None:
        collector_restart_remove.restart(self._machine, UNIT)
        self._host.wait_until_in_sync()

    def _copy_config(self, name: str) -> None:
        """Copy config.toml to the path `name`. The host's group may read the copy, in case somebody moves it back."""
        machine = self._machine
        # The user id -1 leaves the owner unchanged. The secrets folder has the host's group.
        machine.write(name, machine.read(CONFIG), 0o640, owner=(-1, machine.path(SECRETS).stat().st_gid))

    def _write(self, files: Files) -> None:
        """Write the given files, and delete those whose text is None.

        The order ensures that config.toml never names a missing file, even if the command is killed halfway.
        """
        machine = self._machine
        secrets_stat = machine.path(SECRETS).stat()  # The host's account owns that folder.
        config_last = sorted(files, key=lambda name: name == CONFIG)
        to_delete = []
        for name in config_last:
            text = files[name]
            if text is None:
                to_delete.append(name)
            elif name == CONFIG:  # It may now contain a secret URL, so only its owner and the host's group may read it.
                os.chown(machine.path(name), -1, secrets_stat.st_gid)  # -1 keeps the owner.
                machine.path(name).chmod(0o640)
                machine.rewrite(name, text)
            elif name == VARIABLES:
                machine.write(name, text, 0o600)
            else:
                machine.write(name, text, 0o600, owner=(secrets_stat.st_uid, secrets_stat.st_gid))
        for name in to_delete:
            machine.delete(name)


class _MachineSecrets(SecretSources):
    """Reads the secrets on a machine as if it had `files` in place of its own."""

    def __init__(self, machine: Machine, files: Files, environ: Mapping[str, str]) -> None:
        super().__init__(machine.path("/"), environ)
        self._files = files

    def file(self, name: str) -> str:
        """Return the text of a file that a setting names: from `_files` if it is there, and else from the disk."""
        path = shared_settings.path_of(name)
        if (text := self._files.get(path)) is not None:
            return text.strip()
        # The base class resolves relative paths against `machine.path("/")`, which an absolute path would bypass.
        return super().file(str(PurePath(path).relative_to("/")))


def _checked(text: str, environ: Mapping[str, str]) -> config.Config:
    """Return the settings that result from the text of a config.toml and the service's variables."""
    try:
        tables = tomli.loads(text)
        for override in config.overrides(environ):
            tables.setdefault(override.table, {})[override.key] = override.value
        return config.check(tables)
    except (tomli.TOMLDecodeError, ConfigError, TypeError) as error:
        raise SetupError(f"the settings would be invalid on this host, so nothing was changed: {error}") from error
