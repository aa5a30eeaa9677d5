"""Finds log files whose lines are also in systemd's journal, so that those lines are not collected twice.

A typical case is /var/log/syslog, which rsyslog fills from the journal. A file's name does not prove that, so this
module compares the last lines of each file with the journal, and reads the configuration of the syslog daemons.
"""

import math
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import datetime
from enum import Enum
from pathlib import PurePath
from typing import NamedTuple

from ...machine.files_programs_systemd import Machine, SetupError
from .duplicate_files import SAMPLE_BYTES, is_distinctive, last_lines
from .log_files import LOGS, LogFile

SYSLOG_DAEMONS = (  # the unit, the process and the configuration
    ("rsyslog", "rsyslogd", ("/etc/rsyslog.conf", "/etc/rsyslog.d/*.conf")),
    ("syslog-ng", "syslog-ng", ("/etc/syslog-ng/**/*.conf",)),
)
NETWORK_INPUTS = r"\bim(udp|p?tcp|relp)\b|\bsource\b[^{}()]*\{[^}]*\b(network|syslog|tcp|udp)\s*\("
AUDIT = f"{LOGS}/audit/audit.log"
JOURNAL_LINES = 100_000
JOURNAL_TIMEOUT_S = 120
COMPARED_LINES = 100  # at the end of a syslog file
TOLERANCE = 0.1  # This share of them may differ, because a daemon rewrites some messages and adds its own.
PREFIX_WORDS = 12  # limit on what a daemon's template puts before a message

_SYSLOG_LINE = re.compile(r"(?P<time>\d{4}-\d\d-\d\dT\S+|[A-Z][a-z]{2} +\d+ \d\d:\d\d:\d\d) \S+ \S+:(?P<message>.*)")
_JOURNAL_PREFIX = re.compile(r"(?P<time>\d+\.\d{6}) .*?:(?: |$)")


class Evidence(Enum):
    """The way in which a file repeats the journal. Each value is the reason that the plan of `setup` prints."""

    SYSLOG = "the journal has the same lines"
    VERBATIM = "the journal has the recent lines (older ones are not read)"
    PARTIAL = "the journal has some of the lines, which would be stored twice"


class _Journal(NamedTuple):
    """The lines of the newest entries, and the time from which they are complete."""

    lines: set[str]
    start_s: float


def find_copies(machine: Machine, logs: Sequence[LogFile], known: Collection[str] = ()) -> dict[str, Evidence]:
    """Return the paths of the logs whose lines are in the journal, wholly or in part, each with the evidence.

    `known` are the paths that were found to be copies before. For these it is enough that the journal has their last
    line, because a rotation may have left only that.
    """
    # The files are read first, so that the journal has had time for their last lines.
    samples = {log: last_lines(machine, log.path, SAMPLE_BYTES) for log in logs}
    journal = _read_journal(machine) if any(samples.values()) else _Journal(set(), math.inf)

    # The glob patterns of the files to which the running syslog daemons are configured to write.
    outputs = _syslog_outputs(machine)
    has_remote_lines = receives_from_network(machine)
    copies = {}
    for log, lines in samples.items():
        # A syslog daemon's file has a prefix on each line, so only the messages are compared, with some tolerance.
        is_output = any(map(PurePath(log.path).match, outputs))
        recent = lines[-COMPARED_LINES:]
        if is_output or all(map(_SYSLOG_LINE.match, recent)):  # The daemon may have been removed, or be another one.
            assumed_share = 1.0 if is_output else 0.0  # Without lines to compare, the configuration decides.
            share = _share_in_journal(journal, recent, log.modified_s, default=assumed_share)
            # If nearly all lines are in the journal, the file is a copy. It is a partial one if only some are, or if
            # the daemon also writes lines from other machines into it, which the journal does not get.
            if share >= 1 - TOLERANCE:
                copies[log.path] = Evidence.SYSLOG
            elif is_output and (share > TOLERANCE or has_remote_lines):
                copies[log.path] = Evidence.PARTIAL
        # A program may also write the same lines, verbatim, to its own file and to stdout.
        if log.path in known and lines and not is_output:
            is_verbatim = _has_line_at(machine, lines[-1], log.modified_s)
        else:
            is_verbatim = is_distinctive(lines) and journal.lines.issuperset(map(_normalized, lines))
        if is_verbatim:
            copies.setdefault(log.path, Evidence.VERBATIM)

        # The journal can receive the audit records too, so the audit log has a check of its own.
        if log.path == AUDIT and _has_audit(machine, log.modified_s):
            copies[log.path] = Evidence.SYSLOG
    return copies


def _share_in_journal(journal: _Journal, lines: Sequence[str], modified_s: float, *, default: float) -> float:
    """Return the share of a syslog file's last lines whose messages are in the journal, from 0 to 1.

    Lines that are older than the journal's first entry are ignored, and if all are, the result is `default`.
    `modified_s` is the file's modification time, which helps to date the lines.
    """
    comparable = _lines_since(journal.start_s, lines, modified_s)
    if not comparable:
        return default
    in_journal = [line for line in comparable if _has_message(journal, line)]
    return len(in_journal) / len(comparable)


def receives_from_network(machine: Machine) -> bool:
    return any(re.search(NETWORK_INPUTS, text) for text in _syslog_configs(machine))


def _syslog_configs(machine: Machine) -> list[str]:
    """Return the text of each configuration file of the running syslog daemons, without comments."""
    processes = {machine.read(file).strip() for file in machine.glob("/proc/[0-9]*/comm")}
    texts = []
    for unit, process, patterns in SYSLOG_DAEMONS:
        # The collector's unit hides other users' processes. systemd keeps this link while a unit runs.
        if process in processes or machine.has(f"/run/systemd/units/invocation:{unit}.service"):
            texts += [re.sub("#.*", "", machine.read(file)) for pattern in patterns for file in machine.glob(pattern)]
    return texts


def _syslog_outputs(machine: Machine) -> list[str]:
    """Return glob patterns for the files in /var/log that a running syslog daemon is configured to write."""
    outputs = []
    for config in _syslog_configs(machine):
        # Remove the statements that name a file which the daemon reads.
        text = re.sub(r"\$InputFileName.*|\binput\s*\([^)]*\)|\bsource\s+\w+\s*\{[^}]*\}", "", config)
        for path in re.findall(rf"""{LOGS}/[^\s"';)]+""", text):
            outputs.append(re.sub(r"%[^%]*%|\$\{?\w+\}?", "*", path))  # noqa: PERF401 (a variable, such as %HOSTNAME%)
    return outputs


def _read_journal(machine: Machine, *filters: str) -> _Journal:
    """Read the newest messages that journalctl selects with `filters`. The result is empty if journalctl fails."""
    try:
        output = _journalctl(machine, "--all", "--output=short-unix", f"--lines={JOURNAL_LINES}", *filters)
    except SetupError:  # A dry run needs neither root nor systemd.
        return _Journal(set(), math.inf)
    lines = set()
    for line in output.split("\n"):
        prefix = _JOURNAL_PREFIX.match(line)  # The further lines of an entry have none.
        lines.add(_normalized(line[prefix.end() :] if prefix else line))

    # The result also says from when on it is complete: the time of its first entry. Infinity above means never.
    first = _JOURNAL_PREFIX.match(output)
    return _Journal(lines, float(first["time"]) if first else 0.0)


def _has_line_at(machine: Machine, line: str, written_s: float) -> bool:
    """Check whether the journal has this line within a minute of `written_s`.

    It searches by time, because a quiet program's line is not among the newest entries of a busy journal.
    """
    journal = _read_journal(machine, f"--since=@{int(written_s) - 60}", f"--until=@{int(written_s) + 60}")
    return _normalized(line) in journal.lines


def _has_audit(machine: Machine, modified_s: float) -> bool:
    """True if the journal still got audit records when their file was last written."""
    with suppress(SetupError):
        return bool(_journalctl(machine, f"--since=@{int(modified_s) - 60}", "--lines=1", "_TRANSPORT=audit"))
    return False


def _journalctl(machine: Machine, *arguments: str) -> str:
    return machine.run("journalctl", "--quiet", *arguments, timeout_s=JOURNAL_TIMEOUT_S)


def _lines_since(start_s: float, lines: Sequence[str], modified_s: float) -> Sequence[str]:
    """Return those last lines of a syslog file that may have been written at or after `start_s`.

    `modified_s` is the file's modification time. It supplies the year, which traditional syslog timestamps lack.
    """
    if modified_s < start_s:
        return []

    # Go backwards to the newest line that is too old, and return the lines after it. The last line needs no check,
    # because it was written at `modified_s`.
    year = datetime.fromtimestamp(modified_s).astimezone().year
    for index in reversed(range(len(lines) - 1)):
        written_s = _syslog_time_s(lines[index], year)
        if written_s is None:
            continue
        # A line that seems over a day newer than the file was given the wrong year.
        is_from_last_year = written_s > modified_s + 86_400
        if written_s < start_s or is_from_last_year:
            return lines[index + 1 :]
    return lines


def _syslog_time_s(line: str, year: int) -> float | None:
    """Return the time of a syslog line in seconds since 1970, or None if it has no valid one.

    The timestamp is either "2024-05-01T12:00:00+02:00", or "May  1 12:00:00" in the given `year`.
    """
    match = _SYSLOG_LINE.match(line)
    if not match:
        return None
    timestamp = match["time"]
    try:
        if timestamp[0].isdigit():
            return datetime.fromisoformat(timestamp).timestamp()
        return datetime.strptime(f"{year} {timestamp}", "%Y %b %d %H:%M:%S").astimezone().timestamp()
    except ValueError:
        return None


def _has_message(journal: _Journal, line: str) -> bool:
    """Check whether a line of a syslog file ends with a message that the journal has.

    Up to PREFIX_WORDS words before the message are ignored. rsyslog writes a control character in octal, as in #012.
    """
    # An empty message has nothing to compare, so it must not count as missing.
    match = _SYSLOG_LINE.match(line)
    if match and not match["message"]:
        return True
    unescaped = re.sub("#(0[0-3][0-7])", lambda escape: chr(int(escape[1], 8)), line)
    first_line, _, _further_lines = unescaped.partition("\n")
    words = _normalized(first_line).split(" ")
    for skipped in range(min(len(words), PREFIX_WORDS)):
        message = " ".join(words[skipped:])
        if message in journal.lines:
            return True
    return False


def _normalized(line: str) -> str:
    """Without colours and repeated spaces, which journalctl does not always keep."""
    return " ".join(re.sub(r"\x1b\[[\d;]*m", "", line).split())
