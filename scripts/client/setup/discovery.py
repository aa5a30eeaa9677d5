"""Finds the logs of a machine, and leaves out the files that repeat the journal."""

import glob
import json
import re
from collections.abc import Callable, Collection
from fnmatch import fnmatchcase
from pathlib import PurePath
from typing import Any

from ..collector.options import DOCKER_FOLDER
from .duplicates import JOURNAL, find_originals
from .machine import Machine
from .plan import SetupPlan

SourceTable = dict[str, Any]  # a [[source]] of `threefold collect --sources`

LOGS = "/var/log"
FOLDERS = (LOGS, f"{LOGS}/*", f"{LOGS}/*/*", "/var/lib/pgsql/data/log", "/var/lib/pgsql/*/data/log")
NAMES = ("*.log", "*_log", "mainlog")  # The last two are those of Apache on Red Hat, and of Exim.
SYSLOG_CONFIGS = ("/etc/rsyslog.conf", "/etc/rsyslog.d/*.conf", "/etc/syslog-ng/**/*.conf")
NETWORK_INPUTS = r"\bim(udp|p?tcp|relp)\b|\bsource\b[^{}()]*\{[^}]*\b(network|syslog|tcp|udp)\s*\("
# These repeat the journal even if no configuration names them, as after the removal of rsyslog.
JOURNAL_COPIES = ("auth", "boot", "cloud-init-output", "cron", "daemon", "kern", "mail", "ufw", "user")
# The output of installers, binary files, and the logs of pods, which need `kubernetes = true`.
IGNORED = (
    "apt/*",
    "anaconda/*",
    "installer/*",
    "alternatives.log",
    "bootstrap.log",
    "fontconfig.log",
    "journal/*",
    "containers/*",
)


def find_sources(plan: SetupPlan, chosen: Collection[str], is_excluded: Callable[[str], bool]) -> list[SourceTable]:
    """The journal, Docker and the log files. The plan gets a note about what is left out.

    `chosen` has the patterns that the user has given or configured.
    Files for which `is_excluded` is true are skipped without a note.
    """
    if not plan.machine.has(f"{LOGS}/journal"):
        plan.note(f"the journal is only in memory, so a reboot loses its last lines; to keep them, make {LOGS}/journal")
    return [{"journal": True, "unit_names": True}, *_docker(plan), *_files(plan, chosen, is_excluded)]


def name_of(source: SourceTable) -> str:
    if "patterns" in source:
        return ", ".join(source["patterns"])
    return "the journal" if "journal" in source else "Docker"


def _docker(plan: SetupPlan) -> list[SourceTable]:
    try:
        settings = dict(json.loads(plan.machine.read("/etc/docker/daemon.json")))
    except (ValueError, TypeError):
        settings = {}
    folder = settings.get("data-root") or DOCKER_FOLDER
    if not plan.machine.has(folder):
        return []
    driver = settings.get("log-driver", "json-file")
    if driver in ("journald", "syslog"):
        plan.note(f"Docker's logging driver is {driver}, so its lines come through the journal")
    elif driver != "json-file":
        plan.note(f"the collector cannot read Docker's logging driver {driver}; choose json-file or journald")
    # A container can have json-file despite the default. It has only one driver, so no line is taken twice.
    if driver != "json-file" and not plan.machine.glob(f"{folder}/containers/*/*-json.log"):
        return []
    return [{"docker": True} if folder == DOCKER_FOLDER else {"docker_dir": folder}]


def _files(plan: SetupPlan, chosen: Collection[str], is_excluded: Callable[[str], bool]) -> list[SourceTable]:
    machine = plan.machine
    copies = _journal_copies(machine)
    copy_reason = "the journal has the same lines"
    if any(re.search(NETWORK_INPUTS, text) for text in _syslog_configs(machine)):
        copy_reason = "the journal has this machine's lines"
        plan.note(
            "the syslog daemon also receives lines from the network, which are not in the journal and are left out; "
            "to collect them, name their files, as in `threefold setup '/var/log/remote/*.log'`"
        )
    patterns: dict[str, str] = {}  # by file
    left_out: dict[str, list[str]] = {}  # files by reason
    for name in NAMES:
        for file in (file for folder in FOLDERS for file in machine.glob(f"{folder}/{name}")):
            if is_excluded(file) or any(fnmatchcase(file, f"{LOGS}/{ignored}") for ignored in IGNORED):
                continue
            is_copy = any(PurePath(file).match(copy) for copy in copies)
            folder = str(PurePath(file).parent)
            if reason := copy_reason if is_copy else _why_unreadable(machine, file):
                left_out.setdefault(reason, []).append(file)
            elif folder == LOGS:  # A pattern here would match the files of a syslog daemon that is installed later.
                patterns[file] = glob.escape(file)
            else:
                patterns[file] = f"{glob.escape(folder)}/{name}"
    for file in _repeated_in_journal(plan, list(patterns), chosen):
        if patterns[file] == glob.escape(file):  # A wildcard stays, for the files that the program creates later.
            del patterns[file]
        left_out.setdefault("the journal has the recent lines (older ones are not read)", []).append(file)
    for reason, files in left_out.items():
        plan.note(f"left out, because {reason}: {', '.join(files)}")
    return _with_exclusions(set(patterns.values()), [file for files in left_out.values() for file in files])


def _with_exclusions(patterns: Collection[str], left_out: Collection[str]) -> list[SourceTable]:
    sources: list[SourceTable] = []
    for pattern in sorted(patterns):
        excluded = [glob.escape(file) for file in left_out if PurePath(file).match(pattern)]
        sources.append({"patterns": [pattern], "exclude": excluded} if excluded else {"patterns": [pattern]})
    return sources


def _repeated_in_journal(plan: SetupPlan, files: list[str], chosen: Collection[str]) -> list[str]:
    """The files to leave out because the journal has their lines. The plan gets a note about each other duplicate."""
    repeated = []
    for file, original in find_originals(plan.machine, files).items():
        # A file that repeats another file stays, because two workers may have logged the same so far.
        if original == JOURNAL and not any(fnmatchcase(file, pattern) for pattern in chosen):
            repeated.append(file)
        else:
            plan.note(
                f"{original} has all recent lines of {file}; "
                f"if one program writes both, they are stored twice unless sources.toml excludes {file}"
            )
    return repeated


def _syslog_configs(machine: Machine) -> list[str]:
    """Their texts, without comments."""
    return [re.sub("#.*", "", machine.read(file)) for pattern in SYSLOG_CONFIGS for file in machine.glob(pattern)]


def _journal_copies(machine: Machine) -> list[str]:
    """Patterns of the files whose lines are in the journal, too. A syslog daemon gets its lines from there."""
    copies = [f"{LOGS}/{name}.log" for name in JOURNAL_COPIES]
    for config in _syslog_configs(machine):
        # Remove the statements that name a file which the daemon reads.
        text = re.sub(r"\$InputFileName.*|\binput\s*\([^)]*\)|\bsource\s+\w+\s*\{[^}]*\}", "", config)
        for path in re.findall(rf"""{LOGS}/[^\s"';)]+""", text):
            copies.append(re.sub(r"%[^%]*%|\$\{?\w+\}?", "*", path))  # noqa: PERF401 (a variable, such as %HOSTNAME%)
    audit = f"{LOGS}/audit/audit.log"
    if machine.has(audit) and machine.run("journalctl", "--quiet", "--boot", "--lines=1", "_TRANSPORT=audit"):
        copies.append(audit)
    return copies


def _why_unreadable(machine: Machine, file: str) -> str:
    """The collector may read whatever root may."""
    try:
        if not machine.path(file).is_file():
            return "only regular files can be collected"
        machine.path(file).open("rb").close()
    except OSError as error:
        return f"reading fails ({error.strerror})"
    return ""
