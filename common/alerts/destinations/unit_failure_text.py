"""Describes for a notification how a systemd unit failed and what happened next, from systemd's own log lines.

An example is "failed (exit status 1); it is running again". The lines are read for each delivery, so nothing of them is
stored with a notification. A container counts as a unit too, but is described only from the record of its failure.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from common.alerts.destinations import new_message_kinds_text
from common.alerts.notifications import RECORD_KIND, Notification
from common.protocol.log_message import Message, fields_of
from common.query.records import service_and_host
from common.query.syntax.quoting import quoted
from common.query.values.text_normalisation import CONTAINER_UNIT, FAILED_UNIT

BEFORE_S = 100  # By default, systemd waits 90 s for a unit's other processes before it logs the failure.
AFTER_S = 12  # systemd logs a restart only after RestartSec, which is seldom above 10 s.
LOOP_FAILURES = 3

_KIND = re.compile(rf"(\S+\.(?:service|scope|socket|mount|automount|swap|timer|path)|{CONTAINER_UNIT}\S+) failed")
_OUT_OF_MEMORY = re.compile(r"ut of memory|OOM killer|systemd-oomd|'oom-kill'")
_EXIT = re.compile(r"(Main|Control) process exited, code=(exited|killed|dumped),? status=(\d+)(?:/([A-Z_\d]+))?")
_RESTART = re.compile(r"Scheduled restart job|scheduling restart")
_COUNTER = re.compile(r"restart counter is at (\d{1,10})")
_PLAIN_RESULTS = ("exit-code", "signal", "core-dump")  # The line about the exit says more than these.
_STATE_AFTER_VERB = {  # by the action in a later line
    "Starting": "it is starting again",
    "Started": "it is running again",
    "Finished": "its next run succeeded",
    "Stopping": "it was then stopped",
}


class UnitCrash(NamedTuple):
    """The words that follow a unit's name in a heading, and further facts with their captions."""

    summary: str
    facts: list[tuple[str, str]]


def failed_unit(notification: Notification) -> str:
    """Return the name of the unit or container whose failure a notification reports, or "" if it reports none."""
    failure = _KIND.fullmatch(new_message_kinds_text.text_of(notification, RECORD_KIND))
    return failure[1] if failure else ""


def is_about_systemd_unit(notification: Notification) -> bool:
    """Check whether a notification is about a failed systemd unit, rather than a container or anything else.

    Only for such a unit does systemd log further lines, which show what followed the failure.
    """
    unit = failed_unit(notification)
    return bool(unit) and not unit.startswith(CONTAINER_UNIT)


def query_of(failure: Message) -> str:
    """Return the search for systemd's lines about the unit that this failure names, on the same host."""
    fields = fields_of(failure.fields)

    # Prefer the exact name in `unit`, because generated parts of the name are masked in the field FAILED_UNIT.
    unit = quoted(str(fields.get("unit") or fields.get(FAILED_UNIT)))
    hosts = [*service_and_host.source_of(service_and_host.SUBJECTS["@host"], failure.msg, fields).values()]
    host = f"@host={quoted(hosts[0])}" if hosts else "-@host=*"
    return f"{host} (@service=systemd OR @service=init.scope) (unit={unit} OR UNIT={unit} OR USER_UNIT={unit})"


def described(failure: Message, lines: Sequence[Message]) -> UnitCrash | None:
    """Describe how a systemd unit or a container has failed, as in "failed (exit status 1); it is running again".

    `failure` is the message that made the alert fire, and `lines` are systemd's lines about that unit around its time,
    the oldest first. Return None if none of them has systemd's result for the run, such as `exit-code`.
    """
    if str(fields_of(failure.fields).get(FAILED_UNIT)).startswith(CONTAINER_UNIT):
        return _describe_container(failure)

    # Find the line with the result of this failure. Keep only the lines of the systemd process that wrote it, because
    # each user has their own, whose units may have the same names.
    first = next((line for line in lines if line.id >= failure.id and _failure_result(line)), None)
    if not first:
        return None
    lines = [line for line in lines if _systemd_instance(line) == _systemd_instance(first)]

    # The lines before it tell the cause, and those from it on tell what happened next.
    start = lines.index(first)
    cause = _cause(lines[:start], _failure_result(first))
    was_stopped = any(_systemd_verb(line) == "Stopping" for line in lines[:start])
    return _describe_aftermath(lines[start:], cause, was_stopped=was_stopped)


def _describe_container(failure: Message) -> UnitCrash:
    """Describe a container's failure from the fields of its record: the cause, and whether it restarts."""
    fields = fields_of(failure.fields)
    summary = "failed"
    if fields.get("oom_killed") or _OUT_OF_MEMORY.search(failure.msg):
        summary += " (out of memory)"
    elif "exit_status" in fields:
        summary += f" (exit status {fields['exit_status']})"
    if fields.get("restarted"):
        summary += "; its restart policy starts it again"
    return UnitCrash(summary, [])


class _Aftermath(NamedTuple):
    """What happened to a unit from its failure on.

    Attributes:
        failures: how often it failed, including the first time.
        state: its latest state in words, such as "it is running again".
        is_restarted: systemd has scheduled a restart at least once.
        has_given_up: systemd now refuses to start it, because it was started too often.
    """

    failures: int
    state: str
    is_restarted: bool
    has_given_up: bool


def _aftermath_in(lines: Sequence[Message]) -> _Aftermath:
    """Follow systemd's lines about a unit in order, counting its failures and tracking its latest state."""
    failures = 0
    state = ""
    is_restarted = False
    has_given_up = False
    for line in lines:
        verb = _systemd_verb(line)
        if "Start request repeated too quickly" in line.msg:
            # This is systemd's start limit. It holds until a later line, such as "Starting", shows new activity.
            has_given_up = True
            state = "it is down: systemd has given up restarting it"
        elif _RESTART.search(line.msg):
            is_restarted = True
            state = "systemd is restarting it"
        elif verb in _STATE_AFTER_VERB:
            has_given_up = False
            state = _STATE_AFTER_VERB[verb]
        elif _failure_result(line) and not has_given_up:  # A refused start repeats the last result.
            failures += 1
            # A missing line proves nothing: it may be late, dropped by the collector, or erased.
            period = "after the last one" if failures > 1 else f"within {AFTER_S} s"
            state = f"probably down, no restart seen {period}"
    return _Aftermath(failures, state, is_restarted, has_given_up)


def _describe_aftermath(lines: Sequence[Message], cause: str, *, was_stopped: bool) -> UnitCrash:
    """Describe a unit's failure and what followed, as in "failed (exit status 1); it is running again".

    `lines` are systemd's lines about the unit, starting with the failure. `cause` is a text such as "exit status 1".
    `was_stopped` says that the unit had been asked to stop shortly before it failed.
    """
    failures, state, is_restarted, has_given_up = _aftermath_in(lines)
    verbs = [verb for verb in map(_systemd_verb, lines) if verb]
    has_only_failed_to_start = verbs == ["Failed to start"]

    # Choose the most specific summary that fits.
    if is_restarted and failures >= LOOP_FAILURES and not has_given_up:
        summary = f"is in a crash loop ({cause}): {failures} failures in {AFTER_S} s"
    elif failures > 1:
        summary = f"failed {failures} times in {AFTER_S} s ({cause}); {state}"
    elif has_only_failed_to_start and was_stopped:  # as in a restart with a broken configuration
        summary = f"failed to start after a stop ({cause}); {state}"
    elif has_only_failed_to_start and not is_restarted:
        # systemd logs the same for a one-shot job as for a service that does not come up.
        summary = f"failed ({cause}); one run or start did not complete, no retry seen within {AFTER_S} s"
    else:
        summary = f"failed ({cause}); {state}"

    for line in reversed(lines):
        if latest_counter := _COUNTER.search(line.msg):
            return UnitCrash(summary, facts=[("Restart counter", latest_counter[1])])
    return UnitCrash(summary, facts=[])


def _cause(earlier: Sequence[Message], result: str) -> str:
    """Return why a unit failed, such as "exit status 1" or "out of memory".

    `result` is systemd's result for the run. If that says only that a process has ended, the first non-zero exit of the
    run is looked up in the `earlier` lines.
    """
    if result not in _PLAIN_RESULTS:
        return "out of memory" if result == "oom-kill" else result

    # Go back through this run's lines, until one that starts it or ends an earlier run. Each exit overwrites `cause`,
    # so the earliest wins.
    cause = result
    for line in reversed(earlier):
        if _systemd_verb(line) or _failure_result(line):
            break
        cause = _failed_exit(line) or cause
    return cause


def _failed_exit(line: Message) -> str:
    """Return how a process failed according to a line of systemd, or "" if the line reports no failed exit.

    "Main process exited, code=killed, status=9/KILL" gives "killed by signal KILL". A *control process* is a helper of
    the unit, such as its `ExecStartPre` command.
    """
    match = _EXIT.search(line.msg)
    if not match:
        return ""
    process, code, number, signal_name = match.groups()
    if number == "0":
        return ""
    description = f"exit status {number}" if code == "exited" else f"killed by signal {signal_name or number}"
    return f"control process: {description}" if process == "Control" else description


def _failure_result(line: Message) -> str:
    """Return "exit-code" for "Failed with result 'exit-code'", or "" if the line does not report a unit's failure."""
    fields = fields_of(line.fields)
    return str(fields.get("result", "")) if FAILED_UNIT in fields else ""


def _systemd_verb(line: Message) -> str:
    """Return the opening verb that the line format `systemd` has parsed, such as "Failed to start", or else ""."""
    return str(fields_of(line.fields).get("action", ""))


def _systemd_instance(line: Message) -> object:
    """Identify the systemd process that wrote a line. Each user has their own, whose units may have the same names."""
    fields = fields_of(line.fields)
    return fields.get("_PID"), fields.get("pid")  # The journal has the first, and a syslog line the second.
