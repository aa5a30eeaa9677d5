"""Names what a restart changes in the settings of a host, and which messages that can lose.

A *pending edit* is one that was made since the host's last good start. Any restart applies it, so each command that
restarts or starts a host for another reason says so in its plan.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import PurePath

from common import config
from common.config.settings_shared_by_hosts import SecretSources, SettingKey, is_own, shared_values
from common.errors import ConfigError
from scripts.installer.invitations import settings_diff, shared_settings
from scripts.installer.invitations.last_good_start import LastGoodStart, comparable_values
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.machine.files_programs_systemd import UNITS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import CONFIG, UNIT, LocalHost

Files = Mapping[str, str | None]  # texts by their paths; None: the file does not exist


class SettingsChange:
    """The difference between the last good start and the next. The constructor raises SetupError for invalid settings.

    `new_files` has the texts that a command is about to write, by path. `earlier_files` has those that an interrupted
    run has replaced already.

    Attributes:
        settings: those of the next start.
        shared: a line for each shared setting or variable that changes, such as `[storage] retention_days: 30 -> 60`.
        own: the same for the settings that each host has for itself.
        variables: the names of the variables that change.
        losses: a phrase for each change of a setting that could lose messages, such as a lower retention.
    """

    def __init__(
        self, machine: Machine, last: LastGoodStart, new_files: Mapping[str, str], earlier_files: Files | None = None
    ) -> None:
        self._last = last
        earlier_files = earlier_files or {}
        old_environ = last.environ
        if VARIABLES in earlier_files:
            old_environ = shared_settings.service_environ(machine, earlier_files[VARIABLES] or "")
        new_environ = shared_settings.service_environ(machine, new_files.get(VARIABLES, machine.read(VARIABLES)))
        self.settings = last.settings_with(new_files.get(CONFIG, machine.read_exactly(CONFIG)), new_environ)

        # A setting may name a file or a variable that holds a secret. To notice a changed secret, the old settings are
        # resolved with the earlier files and variables, and the new settings with the new ones.
        old = _shared_values(last.settings, _MachineSecrets(machine, earlier_files, old_environ))
        new = _shared_values(self.settings, _MachineSecrets(machine, new_files, new_environ))
        names = sorted({*old_environ, *new_environ})
        self.variables = [name for name in names if old_environ.get(name) != new_environ.get(name)]
        self.shared = list(settings_diff.changed_values(old, new))
        self.shared += [f"the variable {name} changes" for name in self.variables]
        self.own = list(settings_diff.changed_values(_own_values(last.settings), _own_values(self.settings)))
        self.losses = list(settings_diff.losses(last.settings, self.settings))

    def losses_by_variables(self) -> list[str]:
        """Name each variable that changes the archive. At another endpoint, a URL is another bucket."""
        if not self._last.settings.archive.url.startswith("s3:"):
            return []
        return [f"another archive, by {name}" for name in self.variables if name.startswith("AWS_ENDPOINT")]


def note_pending_edits(plan: SetupPlan, host: LocalHost, new_config: str | None = None) -> LastGoodStart | None:
    """Add a note to the plan for each pending edit and its losses. This never refuses the plan.

    `new_config` is the text of a config.toml that the command writes in place of a missing one. Returns the last good
    start if there is an edit, so that the caller can go back to it, and otherwise None.
    """
    machine = plan.machine
    if not host.has_unit or not machine.has(host.served):
        return None
    if (other_file := host.flags.get("config", CONFIG)) != CONFIG:
        plan.note(f"the next start applies any edit of {other_file}")
        return None
    try:
        last = LastGoodStart(machine, host)
    except (ConfigError, OSError) as error:  # For example, a later release has written serve.toml.
        plan.note(
            f"the next start applies any edit of {CONFIG}; the settings of the last start are unreadable: {error}"
        )
        return None
    try:
        change = SettingsChange(machine, last, {} if new_config is None else {CONFIG: new_config})
    except SetupError as error:
        plan.note(f"an edit of {CONFIG} or the variables is invalid: {error.__cause__ or error}")
        return last

    note_edited_units(plan, last)
    lines = "".join(f"\n        {line}" for line in (*change.shared, *change.own))
    if not lines and not _has_other_text(machine, last):
        return None
    edits = f"this also applies what was edited in {CONFIG} or the variables since the last good start"
    plan.note(f"{edits}:{lines}" if lines else edits)
    for loss in (*change.losses, *change.losses_by_variables()):
        plan.note(f"this can lose messages: {loss}")
    return last


def warn_of_unapplied_edits(machine: Machine, host: LocalHost) -> None:
    """Say which pending edits a new host would start with, because it gets the files as they are."""
    with suppress(SetupError):  # The new host reports invalid variables itself.
        change = SettingsChange(machine, LastGoodStart(machine, host), {})
        for line in change.shared:
            say(f"note: the new host gets an edit that this host has not applied yet: {line}")
        for loss in (*change.losses, *change.losses_by_variables()):
            say(f"note: this can lose messages: {loss}")


def note_edited_units(plan: SetupPlan, last: LastGoodStart) -> None:
    for name in filter(last.is_older_than, [f"{UNITS}/{UNIT}", *plan.machine.glob(f"{UNITS}/{UNIT}.d/*.conf")]):
        plan.note(f"{name} was edited since the last good start, so that may take effect too")


def _has_other_text(machine: Machine, last: LastGoodStart) -> bool:
    """True if config.toml was edited. Only this shows an edit of [security], which serve.toml leaves out."""
    with suppress(SetupError):
        return machine.has(CONFIG) and last.config_text() != machine.read_exactly(CONFIG)
    return True


def _shared_values(settings: config.Config, sources: SecretSources) -> settings_diff.Values:
    """Like `shared_values`, but with absolute paths, which is how serve.toml has them."""
    return {
        key: shared_settings.path_of(value) if key.name.endswith("_file") and value else value
        for key, value in shared_values(settings, sources).items()
    }


def _own_values(settings: config.Config) -> settings_diff.Values:
    return {SettingKey(*key): value for key, value in comparable_values(settings).items() if is_own(*key)}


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
