"""Plans the daily backup that `threefold setup --backup FOLDER` installs: its systemd service, timer and folder."""

import re
import socket
from contextlib import suppress
from functools import partial
from pathlib import Path

from common.data_folder import last_backup_record
from common.errors import DamagedError, FatalError
from scripts.installer.migrations.backup_jobs import plan_unit_upgrade
from scripts.installer.unit_templates import template
from scripts.machine.files_programs_systemd import UNITS, SetupError
from scripts.machine.service_installation import PROGRAM, TEMPORARY, why_unusable
from scripts.machine.setup_plan import SetupPlan
from scripts.recovery import last_restore_record
from scripts.shared.local_systemd_service import DATA, LocalHost

BACKUP_UNIT = "threefold-backup.service"
BACKUP_TIMER = "threefold-backup.timer"
BACKUP_TIMER_STAMP = f"/var/lib/systemd/timers/stamp-{BACKUP_TIMER}"  # systemd makes it at the timer's first start.
BACKUP_TIMER_LINK = f"{UNITS}/timers.target.wants/{BACKUP_TIMER}"  # exists while the timer is enabled
BACKUP_CRON_JOB = "/etc/cron.daily/threefold-backup"  # A host that has this job keeps it, and gets no timer.
UNIT_FILE = f"{UNITS}/{BACKUP_UNIT}"

_BACKUP_COMMAND = re.compile(r"(?m)^ExecStart=(?P<program>/\S+) backup (?:--full )?(?P<target>/\S+)")


class DailyBackup:
    """Adds the steps for the daily backup to a plan. `target` is the folder of an existing unit, or ""."""

    def __init__(self, plan: SetupPlan, host: LocalHost) -> None:
        self._plan = plan
        self._machine = machine = plan.machine
        self._host = host
        command = _BACKUP_COMMAND.search(machine.read(UNIT_FILE))
        self.target = command["target"].rstrip("/") if command else ""
        self._has_timer = machine.has(f"{UNITS}/{BACKUP_TIMER}")

        # The user has disabled the timer if it once ran (systemd's stamp file) but has no link that enables it.
        self._is_disabled = self._has_timer and machine.has(BACKUP_TIMER_STAMP) and not machine.has(BACKUP_TIMER_LINK)

    @property
    def is_scheduled(self) -> bool:
        """True if backups run once the steps so far are done."""
        return (self._has_timer and not self._is_disabled) or self._machine.has(BACKUP_CRON_JOB)

    def plan_files(self, folder: str | None) -> None:
        """Add the steps that create the backup's folder, service and timer. `folder` is the value of `--backup`.

        Without a folder, it only updates an existing unit. An existing cron job for backups is kept instead of a unit.
        """
        plan, machine = self._plan, self._machine
        if machine.has(BACKUP_CRON_JOB):
            _plan_keeping_cron_job(plan, folder)
            return

        self.plan_update()
        if not folder:
            if not self._has_timer:
                plan.note("no daily backup is set up; to add one, run setup with --backup FOLDER")
            return

        # Refuse a folder that is unusable, is in a forbidden place, or differs from that of the existing unit.
        target = self._target_in(folder)
        if reason := why_unusable(machine, folder, TEMPORARY):
            plan.refuse(f"the account threefold cannot back up into {folder}: {reason}")
        if f"{target}/".startswith((f"{self._host.data}/", "/etc/", "/usr/", "/boot/")):
            plan.refuse(f"--backup needs a folder outside {self._host.data}, /etc, /usr and /boot, such as /backups")
        if machine.has(UNIT_FILE) and target not in machine.read(UNIT_FILE).split():
            plan.refuse(f"{UNIT_FILE} backs up into another folder: edit or delete it")

        # Create the folder and the units. `paths` replaces the example paths in the unit's template.
        if not machine.has(target):
            command = ("install", "--directory", "--owner=threefold", "--mode=700", target)
            plan.add(f"make {target}", partial(machine.run, *command))
        paths = {PROGRAM: self._host.program, DATA: self._host.data, "/backups/threefold": target}
        plan.add_file(
            UNIT_FILE, template(BACKUP_UNIT, paths), "a verified backup of the log, and a copy of the settings"
        )
        plan.add_file(f"{UNITS}/{BACKUP_TIMER}", template(BACKUP_TIMER), "run it daily")
        self._has_timer = True
        self._is_disabled = False  # The option asks for backups.

    def plan_update(self) -> None:
        """Add a step that brings an existing backup unit up to date, if it needs that."""
        if command := _BACKUP_COMMAND.search(self._machine.read(UNIT_FILE)):
            plan_unit_upgrade(self._plan, UNIT_FILE, command)

    def plan_start(self) -> None:
        """Add a step that starts the timer and takes a first backup, unless the user has disabled the timer."""
        plan = self._plan
        if self._is_disabled:
            plan.note(f"{BACKUP_TIMER} stays disabled; for backups, run `systemctl enable --now {BACKUP_TIMER}`")
        elif self._has_timer:
            plan.add(f"start {BACKUP_TIMER}, and take a backup now", self._back_up)

    def folders(self) -> dict[str, str]:
        """The existing folders of this host's backup, each with what it holds."""
        contents = {"": "the log", "-settings": "the settings", last_restore_record.POSITIONS_SUFFIX: "the positions"}
        return {
            target + suffix: f"a backup of {content}"
            for target in self._used_targets()
            for suffix, content in contents.items()
            if self._machine.has(target + suffix)
        }

    def _target_in(self, folder: str) -> str:
        """Choose this host's backup folder inside `folder`: the one it has used before, or else `threefold`.

        Hosts may share a folder, as on NFS. If `threefold` may belong to another host, `threefold-HOSTNAME` is used.
        """
        usual = str(Path(folder, "threefold"))
        named = f"{usual}-{socket.gethostname()}"
        for target in self._used_targets():
            if target in (usual, named) or (target == self.target and target.startswith(f"{usual}-")):
                return target
        if self._machine.has(UNIT_FILE) or not self._machine.glob(f"{usual}/journal*"):
            return usual
        self._plan.note(f"{usual} has a backup that may be from another host, so this one uses {named}")
        return named

    def _used_targets(self) -> list[str]:
        """Return the backup folders that this host has used: that of its unit, its last backup and its last restore."""
        targets = [self.target] if self.target else []
        data = self._machine.path(self._host.data)
        with suppress(OSError, DamagedError, FatalError):  # A dry run may lack the rights.
            if backup := last_backup_record.read(data):
                targets.append(backup.folder)
            if restore := last_restore_record.read(data):
                targets.append(restore.source)
        return targets

    def _back_up(self) -> None:
        self._machine.start(BACKUP_TIMER)
        try:
            self._machine.run("systemctl", "start", BACKUP_UNIT)
        except SetupError as error:
            raise SetupError(f"the backup has failed. {self._machine.journal_of(BACKUP_UNIT)}") from error


def _plan_keeping_cron_job(plan: SetupPlan, folder: str | None) -> None:
    """Note that the existing cron job is kept instead of a unit. `folder` is `--backup`, which must be the job's."""
    # Find the absolute paths in the job, without its comments. One of them must be the requested target.
    paths_of_job = re.findall(r"""/[^\s"';]+""", re.sub("#.*", "", plan.machine.read(BACKUP_CRON_JOB)))
    if folder and Path(folder, "threefold") not in map(Path, paths_of_job):
        plan.refuse(f"{BACKUP_CRON_JOB} backs up into another folder: edit or delete it")
    plan.note(f"{BACKUP_CRON_JOB} is kept, and no second backup is set up")
