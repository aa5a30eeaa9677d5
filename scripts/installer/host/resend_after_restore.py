"""Implements `threefold setup --refill`: after a restore, the collector sends again the lines that the backup lacks.

It starts the host and the collector. A collector knows from its receipts what the log lacks, so it usually only needs
`threefold collect --refill`. But a new machine has no receipts, and the first host of a restored cluster cannot check
them until a second one has started. For these cases, each daily backup first saves the collector's read positions. All
lines before them were acknowledged, so each backup that begins later has those lines. The collector is then rewound to
the last positions that were saved before the restored backup.
"""

import json
import re
import socket
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from common import ids
from common.text.durations import rough_duration
from scripts.collector.delivery import REQUEST_BYTES
from scripts.collector.position_backups import REFILL, read_backlog, read_positions, rewind
from scripts.collector.receipts import RECEIPTS_SINCE
from scripts.installer import collector_service
from scripts.installer.host.collector_after_restore import reconnect_collector
from scripts.installer.host.daily_backup_timer import DailyBackup
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.recovery import last_restore_record
from scripts.recovery.last_restore_record import POSITIONS_SUFFIX
from scripts.shared.local_systemd_service import UNIT, LocalHost

KEPT_POSITIONS = 7  # A restore from a copied backup, or from another host's backup, may need older positions.
CATCH_UP_S = 600
MANUAL = "docs/operate/backup.md"
MAY_RETURN = "erased lines may return, if the files or the journal still have them: erase them again afterwards"


class SavedPositions(NamedTuple):
    """A file with the positions that the collector of a machine had reached by a time."""

    time_ms: int
    hostname: str
    path: str


def save_positions(machine: Machine, backup: str) -> None:
    """Save the collector's read positions beside the folder `backup`, and delete old ones beyond KEPT_POSITIONS.

    This is `setup --save-positions BACKUP`, which the daily backup runs first.
    """
    state = collector_service.state_folder(machine)
    if not machine.has(f"{state}/state.sqlite"):
        raise SetupError(f"no positions are saved: {state} has none, or this user is not root")
    positions = read_positions(machine.path(state))
    hostname = socket.gethostname()
    folder = backup + POSITIONS_SUFFIX
    machine.path(folder).mkdir(mode=0o700, exist_ok=True)  # Positions have samples of the logs.
    machine.write(f"{folder}/{ids.now_ms()}-{hostname}.json", json.dumps(positions), 0o600)

    # While backups fail, the positions for the last good one must stay.
    database = machine.path(f"{backup}/journal.sqlite")
    backed_up_ms = database.stat().st_mtime * 1_000 if database.exists() else 0
    files = [saved for saved in _list_saved_positions(machine, backup) if saved.hostname == hostname]
    before_backup = [saved for saved in files if saved.time_ms <= backed_up_ms]

    # Delete all but the newest KEPT_POSITIONS files, and spare the last one from before that backup.
    for saved in files[:-KEPT_POSITIONS]:
        if saved not in before_backup[-1:]:
            machine.path(saved.path).unlink()


def plan_refill(plan: SetupPlan, host: LocalHost, backup_time: datetime | None) -> str:
    """Add the steps that start the host and the collector, and send the lines since the restored backup again.

    Returns the summary to print afterwards. `backup_time` is given if the backup was restored on another host.
    Otherwise the time comes from this host's record of its last restore.
    """
    machine = plan.machine
    if not host.has_unit or machine.command_of(collector_service.UNIT) is None:
        raise SetupError(f"--refill needs {UNIT} and {collector_service.UNIT}; for other collectors, see {MANUAL}")

    # Find the time up to which the restored log is complete. `refill_id` names this restore in the collector's state,
    # so that a second run does not rewind again.
    backups = [DailyBackup(plan, host).target]
    is_wiped = not machine.glob(f"{host.data}/journal-*.sqlite")
    if backup_time:
        until_ms = round(backup_time.timestamp() * 1_000)
        refill_id = f"backup of {until_ms}"
    elif not is_wiped and (restore := last_restore_record.read(machine.path(host.data))):
        until_ms = restore.complete_until_ms
        refill_id = f"restore of {restore.restored_ms}"
        backups.append(restore.source)
    else:
        raise SetupError(
            f"the log in {host.data} was not restored, so a refill would store lines twice. After a restore on another "
            "host, add the time that it printed, as in --backup-time 2026-11-24T04:30:07.120Z"
        )

    state = machine.path(collector_service.state_folder(machine))
    present = read_positions(state)
    has_receipts = RECEIPTS_SINCE in present and 1_000 * present[RECEIPTS_SINCE] <= until_ms
    starts_cluster = host.has_peers() and not backup_time and not machine.is_active(UNIT)
    # Do not rewind twice for one restore. But an empty data folder means that the log was lost once more, perhaps with
    # the same backup restored elsewhere.
    is_rewound = present.get(REFILL) == refill_id and not is_wiped
    uses_receipts = has_receipts and not starts_cluster and not is_rewound
    if uses_receipts:
        plan.note(MAY_RETURN)
    elif is_rewound:
        plan.note("the collector was already rewound for this restore, so it only continues")
    else:
        saved = _choose_positions(machine, backups, until_ms, is_new_machine=not present)
        since = ids.text_of_ms(saved.time_ms)
        plan.add(f"stop {collector_service.UNIT}", partial(machine.run, "systemctl", "stop", collector_service.UNIT))
        plan.add(f"rewind it to its positions of {since}", partial(rewind, state, _load(machine, saved), refill_id))
        plan.note(MAY_RETURN)
        overlap = rough_duration(max(1, (until_ms - saved.time_ms) / 1_000))
        plan.note(f"lines that arrived while the backup began are stored twice: those of at least {overlap}")
        if machine.is_active(UNIT):
            plan.note(
                "the host is already running, so what it has collected since the restore is stored twice, too. "
                "To avoid that, restore again, and run this command while the host is stopped"
            )

    # The collector starts last, once the host is in sync.
    plan.add(f"start {UNIT}", partial(machine.start, UNIT))
    plan.add("wait until the host is in sync", host.wait_until_in_sync)
    plan.add("check the collector's URLs and token", partial(reconnect_collector, machine, host))
    if uses_receipts:
        plan.add(f"start {collector_service.UNIT}", partial(collector_service.start, machine))
        plan.add("send again what the log lacks", partial(_fill_gaps, machine, host))
        summary = "The host and the collector are running."
    else:
        plan.add(f"start {collector_service.UNIT}, and wait until it has caught up", partial(_catch_up, machine, state))
        summary = "The collector is running, and continues from the positions of the backup."
    summary += "\nThis refills only the lines of this machine. `threefold status` names the command for each other one."
    if host.has_peers() and not backup_time:
        command = f"sudo threefold setup --refill --backup-time {ids.text_of_ms(until_ms)}"
        # Also in the plan, because a step may fail, or need the other hosts, as with `min_in_sync = 2`.
        plan.note(f"once this host has started, start each other one with `{command}`")
        summary += f"\nOn each other host:  {command}"
    return summary


def _fill_gaps(machine: Machine, host: LocalHost) -> None:
    """Run `collect --refill` with the collector's connection, and show what it has sent and any warnings.

    Raises SetupError, also if lines are lost permanently.
    """
    command = (host.program, "collect", "--refill", "--state", collector_service.state_folder(machine))
    output = machine.run(*command, variables=collector_service.read_variables(machine), with_stderr=True)
    for line in output.splitlines():
        say(f"  {line}")


def _list_saved_positions(machine: Machine, backup: str) -> list[SavedPositions]:
    """Return the files with saved positions that belong to a backup folder, the oldest first.

    They are in a folder beside the backup, and are named TIME_MS-HOSTNAME.json.
    """
    folder = backup + POSITIONS_SUFFIX
    saved = []
    for file in machine.path(folder).glob("*"):
        if match := re.fullmatch(r"(\d+)-(.+)\.json", file.name):
            time_ms, hostname = match.groups()
            saved.append(SavedPositions(int(time_ms), hostname, f"{folder}/{file.name}"))
    return sorted(saved)


def _choose_positions(machine: Machine, backups: list[str], until_ms: int, *, is_new_machine: bool) -> SavedPositions:
    """Choose the saved read positions to which the collector is rewound after a restore.

    These are the latest that this machine saved beside any of the `backups` up to `until_ms`, the time up to which the
    restored log is complete. If it has saved none and `is_new_machine` is set, those of any machine are used. Raises
    SetupError if there are none.
    """
    earlier = []
    for backup in backups:
        earlier += [saved for saved in _list_saved_positions(machine, backup) if saved.time_ms <= until_ms]
    usable = [saved for saved in earlier if saved.hostname == socket.gethostname()]
    if not usable and is_new_machine:  # It replaces the backed-up machine, and may have that one's log files.
        usable = earlier
    if not usable:
        raise SetupError(
            f"no backup has positions of {socket.gethostname()} from before {ids.text_of_ms(until_ms)}. "
            f"Start all hosts, and send the missing lines with `threefold collect`, as in {MANUAL}"
        )
    return max(usable)  # They compare by their first field, the time.


def _load(machine: Machine, saved: SavedPositions) -> dict[str, Any]:
    try:
        return dict(json.loads(machine.read(saved.path)))
    except (ValueError, TypeError) as error:
        raise SetupError(f"{saved.path} is damaged; delete it to refill from earlier positions") from error


def _catch_up(machine: Machine, state: Path) -> None:
    """Start the collector, and wait until it has sent its backlog.

    Raises SetupError if it reports a loss, or takes over CATCH_UP_S.
    """
    started_s = ids.now_ms() // 1_000
    collector_service.start(machine)
    machine.sleep(collector_service.WATCH_S)  # It searches for the rotated files first.
    for _ in machine.polls(CATCH_UP_S):
        machine.check_running(collector_service.UNIT)
        backlog = read_backlog(state)
        if backlog.caught_up_s is None:
            say("  without a heartbeat, its progress is unknown; it continues in the background")
            break

        # It is done if it has kept up with its input since this start, and at most one request is left.
        if backlog.caught_up_s >= started_s and backlog.unsent_bytes <= REQUEST_BYTES:
            break
        machine.sleep(1)
    else:
        raise SetupError(
            f"the collector is still behind, and is catching up. {machine.journal_of(collector_service.UNIT)}"
        )
    lines = collector_service.show_warnings(machine, has_delivered=True)
    if any(line.startswith("threefold collect: error") for line in lines):
        raise SetupError("the collector has sent what is left, but reports the losses above")
