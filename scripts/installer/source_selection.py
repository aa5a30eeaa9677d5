"""Chooses the sources that `threefold setup` configures for the collector: the journal, Docker and log files.

Each source is a `[[source]]` table of sources.toml, such as {"patterns": ["/var/log/nginx/*.log"]}. The plan gets a
note for the logs that are left out, with the reason. "Sources" is the view in the web UI and `threefold sources`.
"""

import glob
import shlex
from collections.abc import Callable, Collection, Sequence
from typing import Any

from ..collector.discovery.duplicate_files import find_originals
from ..collector.discovery.files_also_in_journal import Evidence, find_copies, receives_from_network
from ..collector.discovery.log_files import LOGS, LogFile, docker_drivers, find_logs
from ..collector.discovery.logs_open_in_processes import find_open_logs
from ..collector.file_listing import matches_path
from ..collector.options import DOCKER_FOLDER, DOCKER_LOGS, POD_LOGS
from ..machine.service_installation import TEMPORARY
from ..machine.setup_plan import SetupPlan

IN_TEMPORARY = "a service cannot see a temporary folder (write such a log to /var/log instead)"

SourceTable = dict[str, Any]  # a [[source]] of `threefold collect --sources`


def find_sources(plan: SetupPlan, chosen: Collection[str], is_excluded: Callable[[str], bool]) -> list[SourceTable]:
    """The journal, Docker and the log files. The plan gets a note about what is left out.

    `chosen` has the patterns that the user has given or configured.
    Files for which `is_excluded` is true are skipped without a note.
    """
    if not plan.machine.has(f"{LOGS}/journal"):
        plan.note(f"the journal is only in memory, so a reboot loses its last lines; to keep them, make {LOGS}/journal")
    return [{"journal": True}, *_docker_sources(plan), *_file_sources(plan, chosen, is_excluded)]


def source_for(plan: SetupPlan, pattern: str, is_excluded: Callable[[str], bool], *, has_journal: bool) -> SourceTable:
    """Build the source for a pattern that the user adds with `setup --add`.

    If the pattern has a wildcard, the source excludes the matching files that are unreadable, not text, excluded by the
    configuration, or copies of the journal.
    """
    machine = plan.machine

    # The patterns for pods and for Docker's containers have keys of their own.
    if pattern == POD_LOGS:
        return {"kubernetes": True}
    for folder in docker_drivers(machine):
        if pattern == f"{glob.escape(folder)}/{DOCKER_LOGS}":
            return _docker_source(folder)

    # Otherwise collect the reason for each matching file that is left out. A file that is named exactly always stays.
    logs = [log for log in find_logs(machine) if matches_path(pattern, log.path) and pattern != glob.escape(log.path)]
    copies = find_copies(machine, [log for log in logs if not log.obstacle]) if has_journal else {}
    reasons = {file: evidence.value for file, evidence in copies.items() if evidence != Evidence.PARTIAL}
    reasons |= {log.path: log.obstacle for log in logs if log.obstacle}
    unwanted = [log.path for log in logs if is_excluded(log.path)]
    reasons |= dict.fromkeys(unwanted, "the configuration excludes it")
    _note_left_out(plan, reasons)
    return _with_exclusions(pattern, list(reasons), unwanted)


def name_of(source: SourceTable) -> str:
    """Describe a source for the user, such as "the journal" or its list of patterns."""
    if "patterns" in source:
        return ", ".join(source["patterns"])
    if "docker_dir" in source:
        return f"Docker in {source['docker_dir']}"
    if "kubernetes" in source:
        return "the pods"
    return "the journal" if "journal" in source else "Docker"


def _docker_sources(plan: SetupPlan) -> list[SourceTable]:
    """Return a source for each installed Docker that writes JSON log files, and add notes about other drivers."""
    sources = []
    for folder, driver in docker_drivers(plan.machine).items():
        if driver in ("journald", "syslog"):
            plan.note(f"Docker's logging driver is {driver}, so its lines come through the journal")
        elif driver != "json-file":
            plan.note(f"the collector cannot read Docker's logging driver {driver}; choose json-file or journald")
        # Single containers may use json-file although Docker's default driver is another, so look for their files too.
        # A container has only one driver, so its lines cannot also be in the journal.
        if driver == "json-file" or plan.machine.glob(f"{glob.escape(folder)}/{DOCKER_LOGS}"):
            sources.append(_docker_source(folder))
    return sources


def _docker_source(folder: str) -> SourceTable:
    return {"docker": True} if folder == DOCKER_FOLDER else {"docker_dir": folder}


def _file_sources(plan: SetupPlan, chosen: Collection[str], is_excluded: Callable[[str], bool]) -> list[SourceTable]:
    """Return a source for each pattern of log files in the usual places, without copies of the journal.

    The plan gets notes about the files that are left out, and about those that may be stored twice. `chosen` has the
    user's own patterns, and `is_excluded` tells which files the configuration excludes.
    """
    machine = plan.machine
    if receives_from_network(machine):
        plan.note(
            "the syslog daemon also receives lines from the network, which are not in the journal and are left out; "
            "to collect them, name their files, as in `threefold setup '/var/log/remote/*.log'`"
        )

    # Find the logs, apart from Docker's, which have a source of their own.
    logs = find_logs(machine, find_open_logs(machine))
    logs = [log for log in logs if not is_excluded(log.path) and not log.pattern.endswith(DOCKER_LOGS)]

    # Leave out the files that cannot be collected. A log's `obstacle` says why, for example that it is not text.
    # `is_usual` means that setup would collect it without being asked, and `is_live` that it was written to recently.
    reason_by_path = {log.path: log.obstacle for log in logs if log.obstacle and log.is_usual}
    reason_by_path |= {log.path: IN_TEMPORARY for log in logs if log.is_live and log.path.startswith(TEMPORARY)}
    logs = [log for log in logs if not log.obstacle]

    # Leave out the files that only repeat the journal, unless the user has chosen them. `copies` says how each file
    # repeats it: as the syslog daemon's output (SYSLOG), line for line (VERBATIM), or only in part (PARTIAL).
    copies = find_copies(machine, logs)
    patterns = set()
    for log in logs:
        evidence = copies.get(log.path)
        if evidence in (Evidence.SYSLOG, Evidence.VERBATIM):
            if _matches_any(chosen, log.path):
                _note_duplicate(plan, log.path, "the journal")
            else:
                reason_by_path[log.path] = evidence.value
        # A program that logs both to a file and to the journal may later create other files in its folder. So its
        # wildcard is still collected, and only this file is excluded.
        may_match_other_files = evidence == Evidence.VERBATIM and "/*" in log.pattern
        if log.is_usual and (not evidence or may_match_other_files):
            patterns.add(log.pattern)

    _note_left_out(plan, reason_by_path)
    remaining_logs = [log for log in logs if log.path not in reason_by_path]
    _note_uncollected_and_duplicates(plan, remaining_logs, {*patterns, *chosen}, copies)
    return [_with_exclusions(pattern, left_out=list(reason_by_path)) for pattern in sorted(patterns)]


def _note_uncollected_and_duplicates(
    plan: SetupPlan, logs: Sequence[LogFile], patterns: set[str], copies: Collection[str]
) -> None:
    """Add notes to the plan about logs that would be missed, and about logs that may be stored twice.

    A log is missed if it was written to recently, but none of the `patterns` to collect matches it. `copies` has the
    paths of the logs whose lines are partly in the journal, which the note then mentions.
    """
    collected = []
    missed_by_pattern: dict[str, list[str]] = {}
    for log in logs:
        if log.pattern in patterns or _matches_any(patterns, log.path):
            collected.append(log.path)
        elif log.is_live:
            remark = f" ({Evidence.PARTIAL.value})" if log.path in copies else ""
            missed_by_pattern.setdefault(log.pattern, []).append(log.path + remark)

    # A file that repeats another one only gets a note, because two workers may just have logged the same lines so far.
    for file, original in find_originals(plan.machine, collected).items():
        _note_duplicate(plan, file, original)
    for pattern, files in missed_by_pattern.items():
        plan.note(f"not collected unless you run `threefold setup --add {shlex.quote(pattern)}`: {', '.join(files)}")


def _matches_any(patterns: Collection[str], file: str) -> bool:
    return any(matches_path(pattern, file) for pattern in patterns)


def _with_exclusions(pattern: str, left_out: Sequence[str], unwanted: Collection[str] = ()) -> SourceTable:
    """Build the source for a pattern, excluding those files in `left_out` that it matches.

    They are also put under `recheck`, so that they are listed as uncollected once the reason for leaving them out is
    gone. That does not apply to the `unwanted` files, which the user has excluded.
    """
    files = [file for file in left_out if matches_path(pattern, file)]
    source = {
        "patterns": [pattern],
        "exclude": [glob.escape(file) for file in files],
        "recheck": [glob.escape(file) for file in files if file not in unwanted],
    }
    return {key: values for key, values in source.items() if values}


def _note_left_out(plan: SetupPlan, reasons: dict[str, str]) -> None:
    for reason in dict.fromkeys(reasons.values()):
        plan.note(f"left out, because {reason}: {', '.join(file for file in reasons if reasons[file] == reason)}")


def _note_duplicate(plan: SetupPlan, file: str, original: str) -> None:
    plan.note(
        f"{original} has all recent lines of {file}; "
        f"if one program writes both, they are stored twice unless sources.toml excludes {file}"
    )
