"""Tells a systemd unit's crash from a failure during a requested stop, by looking at the next journal entries.

A stop may take minutes, and its end may be collected only after a reboot. But systemd logs "Stopped" right after a
failure that has ended a stop. So a failure waits briefly for that entry, as a stack trace does for its next line.
`parsing.systemd_unit_failures` then does not report it as an error.
"""

from collections.abc import Callable, Sequence
from typing import Any

from facade.ingest.parsing.multiline_joiner import PAUSE_NS
from facade.ingest.parsing.systemd_unit_failures import STOP_REQUESTED


def label_stops(entries: Sequence[Any], time_of: Callable[[Any], int]) -> list[int]:
    """Mark the failures of systemd units that happened during a requested stop, so that they do not count as crashes.

    systemd logs "Failed with result" also for a unit that was told to stop and exited badly. Only a "Stopped" within
    PAUSE_NS after it shows that this was not a crash. The failure's journal entry then gets the field STOP_REQUESTED,
    in place.

    Returns the indexes of the entries that still wait for a later one. These are the failures that a "Stopped" may yet
    follow, and the kernel's "oom-kill:" lines, which must be uploaded together with the report of the kill.
    """
    waiting_index_by_unit: dict[str, int] = {}
    for index, entry in enumerate(entries):
        if not isinstance(entry, dict) or entry.get("SYSLOG_IDENTIFIER") not in ("systemd", "kernel"):
            continue
        unit_identity = repr([entry.get(name) for name in ("_BOOT_ID", "_PID", "UNIT", "USER_UNIT")])
        text = str(entry.get("MESSAGE"))
        awaits_follow_up = ": Failed with result " in text or text.startswith("oom-kill:")
        if awaits_follow_up:
            waiting_index_by_unit[unit_identity] = index
        elif unit_identity in waiting_index_by_unit and text.startswith("Stopped "):
            failure = entries[waiting_index_by_unit.pop(unit_identity)]
            if time_of(entry) - time_of(failure) <= PAUSE_NS:
                failure[STOP_REQUESTED] = True
        elif unit_identity in waiting_index_by_unit and _ends_wait(text):
            del waiting_index_by_unit[unit_identity]

    # An entry without a time cannot wait, because nothing would tell when to give up.
    return [index for index in waiting_index_by_unit.values() if time_of(entries[index])]


def _ends_wait(text: str) -> bool:
    """Check whether a line ends the wait for a "Stopped", or for the kernel's report of an out-of-memory kill.

    It does if it is that report, or says that the unit is starting, has failed to do something, or will be restarted.
    An automatic restart logs "Stopped" too, which must not be mistaken for a requested stop.
    """
    is_restart = "Scheduled restart job" in text or "scheduling restart" in text
    return is_restart or text.startswith(("Start", "Failed to ")) or "ut of memory: Kill" in text
