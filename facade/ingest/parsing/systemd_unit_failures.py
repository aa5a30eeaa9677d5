"""Raises the failure of a systemd unit to an error, although systemd logs it as a warning.

One crash leaves several lines, from the kernel, systemd and systemd-coredump.
Each gets the unit's name in the field FAILED_UNIT, so that they count as one kind of error. They are recognised by
their text, because syslog files have no message ids. A container counts as a unit of its own; see `container_failures`.

systemd also says that a unit has failed if it was told to stop, and then exited with 143 or took too long. Such a
failure is *excused*. Only the neighbouring lines show the difference: those before it in the same upload, or the next
one (`parsing.systemd_crash_or_stop`). A *manager* is one systemd process.
"""

from collections.abc import Mapping
from typing import Any

from common.formats.lines.compile_and_parse import LineFit
from common.query.values.text_normalisation import FAILED_UNIT
from common.text.lazy_regex import lazy_regex
from facade.ingest.parsing import container_failures
from facade.ingest.parsing.raise_level_to_error import error_level_field, is_error

FORMATS = ("systemd", "kernel", "dockerd")
STOP_REQUESTED = "stop_requested"  # the field of a failure that only ended a stop
REMEMBERED = 10_000  # limit on the units and processes that one upload remembers
UNIT_CHARACTERS = 255  # systemd's limit on a name

_OUT_OF_MEMORY = (
    "A process of this unit has been killed by the OOM killer",
    "The kernel OOM killer killed some processes",
    "systemd-oomd killed ",
)
_FAILURE_WITHOUT_RESULT = "entered failed state"  # systemd 219 logs no result
_SYSLOG_TAG = lazy_regex(r"systemd\[(\d{1,10})\]: ")
_ANY_RESULT = "*"
# In a syslog file, "Stopping" may lack the unit's name, or be in an earlier upload. These lines then excuse a result.
_RESULT_EXCUSED_BY_MESSAGE = {
    "Main process exited, code=exited, status=143": "exit-code",
    "Main process exited, code=killed, status=15/": "signal",
    "State 'stop-sigterm' timed out": "timeout",
    "Stopping timed out": "timeout",
    "start operation timed out": "",  # systemd stops the unit because it has failed, so nothing is excused
    "Service reached runtime time limit": "",
}
# The part of a name that is new for each session, command, container or connection
_PER_RUN_PART = lazy_regex(
    r"(?<=^session-)c?\d+(?=\.scope)|(?<=^run-)[upr][\da-f]+(?:-i\d+)?(?=\.)|(?<=-)\d+(?=\.scope)"
    r"|[\da-f]{32,}(?:-[\da-f]+)?|[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}|(?<=@)\d+-(?:\d+-|.*:).*(?=\.service)"
)


class FailureReader:
    """Reads the lines of FORMATS in one upload, in their order."""

    def __init__(self) -> None:
        self._excused_results: dict[tuple[str, str], str] = {}  # by manager and unit, the result that its stop may have
        self._last_failed_units: dict[str, str] = {}  # the unit, by manager
        self._oom_victim_units: dict[tuple[str, str], str] = {}  # by host and pid

    def added_fields(self, text: str, fit: LineFit, known: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields to add to a line of the kernel, dockerd or systemd. Most lines get none.

        `fit` is the line parsed by one of FORMATS. Fields that are already in `known` are never replaced.
        """
        # Bound what is remembered about earlier lines.
        for memory in (self._excused_results, self._last_failed_units, self._oom_victim_units):
            if len(memory) > REMEMBERED:
                memory.clear()

        host = str(known.get("_HOSTNAME") or known.get("host"))
        if fit.format.name == "kernel":
            added = self._track_oom_kill(fit.values, host, known)
        elif fit.format.name == "dockerd":
            added = _docker_restart_fields(fit.values, known)
        else:
            # Units are tracked for each systemd process (a *manager*). Its pid is in the syslog tag or a journal field.
            tag = _SYSLOG_TAG.search(text)
            manager = f"{host} {tag[1] if tag else known.get('_PID')}"  # Each user has a systemd of their own.
            added = self._track_systemd(fit.values, manager, known)
        return {name: value for name, value in added.items() if name not in known}

    def _track_oom_kill(self, parsed_line: Mapping[str, str], host: str, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields that make the kernel's report of an out-of-memory kill an error of the affected unit.

        The kernel logs two lines. The first, `oom-kill:...,task_memcg=CGROUP,...,pid=N`, reveals the systemd unit,
        which is remembered. The second, `Out of memory: Killed process N`, gets the fields. Any other line gives {}.
        """
        host_and_pid = (host, parsed_line.get("pid", ""))

        if "cgroup" in parsed_line:
            units = [name for name in parsed_line["cgroup"].split("/") if name.endswith((".service", ".scope"))]
            innermost_unit = units[-1] if units else ""
            self._oom_victim_units[host_and_pid] = _reported_name(innermost_unit, fields, cgroup=parsed_line["cgroup"])
        elif "ut of memory" in parsed_line.get("msg", ""):  # `Out of memory`, or `Memory cgroup out of memory`
            return _error_fields(self._oom_victim_units.pop(host_and_pid, ""), fields)
        return {}

    def _track_systemd(self, parsed_line: Mapping[str, str], manager: str, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields to add to a line from systemd, and keep track of the units that are being stopped.

        A line such as `web.service: Failed with result 'exit-code'` becomes an error of that unit. But systemd also
        logs this if a unit was told to stop, and then exited with 143 or took too long. Such a failure is *excused*,
        and only gets the field STOP_REQUESTED. Other lines that were logged as errors get the name of their unit, if it
        can be found.

        `manager` identifies the systemd process.
        """
        journal_unit = fields.get("USER_UNIT") or fields.get("UNIT")
        unit = str(journal_unit or parsed_line.get("unit", ""))[:UNIT_CHARACTERS]
        message = parsed_line.get("msg", "")
        action = parsed_line.get("action", "")
        result = parsed_line.get("result")
        manager_and_unit = (manager, unit)

        # The line reports a failure. It is excused if a stop was requested, and that stop allows this result.
        if result or message == _FAILURE_WITHOUT_RESULT:
            excused_result = self._excused_results.pop(manager_and_unit, "")
            if excused_result in (_ANY_RESULT, result) or fields.get(STOP_REQUESTED):
                return {STOP_REQUESTED: True}
            self._last_failed_units[manager] = unit  # A following "Failed to start" may not name the unit.
            return _unit_error_fields(unit, fields)

        if message.startswith(_OUT_OF_MEMORY):
            is_parent = unit.endswith(".slice") or unit.startswith("user@")  # It repeats the line of a unit inside it.
            return {} if is_parent else _unit_error_fields(unit, fields)

        # Remember which result would be excused if this unit fails later.
        if action == "Stopping":
            self._excused_results[manager_and_unit] = _ANY_RESULT
        elif action:  # such as "Started", so the unit is no longer being stopped
            self._excused_results.pop(manager_and_unit, None)
        elif not journal_unit:
            # In a syslog file, "Stopping" may not name the unit. A line such as "Stopping timed out" then shows the
            # stop, and excuses one result, in that case `timeout`.
            for stop_message in filter(message.startswith, _RESULT_EXCUSED_BY_MESSAGE):
                self._excused_results.setdefault(manager_and_unit, _RESULT_EXCUSED_BY_MESSAGE[stop_message])

        if not is_error(fields):
            return {}
        failed_unit = self._unit_of_error(unit, action or message, manager, fields)
        return _unit_error_fields(failed_unit, fields)

    def _unit_of_error(self, unit: str, message: str, manager: str, record_fields: Mapping[str, Any]) -> str:
        """Return the name of the unit whose crash a line with the level `error` reports, or "" if there is none."""
        if message.startswith("Failed to start"):  # Older versions give only the unit's description.
            return unit or self._last_failed_units.pop(manager, "")

        # A report of systemd-coredump names the unit that crashed in a field of the journal.
        dumped_unit = str(record_fields.get("COREDUMP_USER_UNIT") or record_fields.get("COREDUMP_UNIT"))
        if dumped_unit.endswith(".service"):
            return dumped_unit

        # An invocation id shows that the error concerns a run of the unit, and not a mistake in its unit file.
        is_of_run = "INVOCATION_ID" in record_fields or "USER_INVOCATION_ID" in record_fields
        return unit if is_of_run or message.startswith(("Failed at step ", "Watchdog timeout")) else ""


def _docker_restart_fields(parsed: Mapping[str, str], record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that label a container as failed, for Docker's line that says it is restarting it.

    A requested stop or restart gives {}.
    """
    # `parsing.container_exits` has set STOP_REQUESTED, whereas `manualRestart` is a pair in Docker's own line.
    if record_fields.get(STOP_REQUESTED) or record_fields.get("manualRestart") in (True, "true"):
        return {}
    status = container_failures.parse_exit_status(parsed["exit_status"])
    return container_failures.failure_fields(
        str(record_fields.get("container")), record_fields, status, is_restarted=True, is_out_of_memory=False
    )


def _unit_error_fields(unit: str, record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """The fields that make a record an error of a unit, which is "" if unknown."""
    return _error_fields(_reported_name(unit, record_fields), record_fields)


def _error_fields(reported_name: str, record_fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return fields that raise a record to an error and name the failed unit, unless `reported_name` is empty."""
    unit_field = {FAILED_UNIT: reported_name} if reported_name else {}
    return error_level_field(record_fields) | unit_field


def _reported_name(unit: str, record_fields: Mapping[str, Any], cgroup: str = "") -> str:
    """Return the name under which the failure of a systemd unit is reported, in the field FAILED_UNIT.

    A part that is new for each run becomes `*`, so `session-42.scope` gives `session-*.scope`. A container's scope
    gives a name such as `container web`, which is taken from `record_fields`. The control group `cgroup` is examined
    only if `unit` is empty, so a container inside a service is reported as that service.
    """
    if container_id := container_failures.container_id_in(unit or cgroup):
        return container_failures.reported_name(container_id, record_fields)
    return _PER_RUN_PART.sub("*", unit[:UNIT_CHARACTERS])
