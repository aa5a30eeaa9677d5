"""Summarises the whole log and its last backup for the cluster's status, and warns about leftover data.

Leftovers are folders that a restore or repair has *set aside*, and *strays*: files that a node has but does not list as
part of its log.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence

from common.data_folder import set_aside_old_data
from common.protocol.admin import Report, TopicReport
from common.text.plurals import counted
from facade.status.schema import LogStatus
from facade.status.warning_types import Concern


def log_status(topics: Sequence[TopicReport], reports: Mapping[str, Report], now_ms: int) -> LogStatus | None:
    """Add up the topics and the nodes' reports into the status of the whole log; None if no topic was reported."""
    # The default topic has the name "". Its limits are shown as those of the log.
    default = next((report for report in topics if not report.topic), None)
    if not default:
        return None
    backup_ms = max(report.backup_ms for report in reports.values())  # Every node has the whole log.
    return LogStatus(
        messages=sum(report.messages for report in topics),
        bytes=sum(report.size_bytes for report in topics),
        retention_days=default.retention_days,
        retention_gb=default.retention_gb,
        backup_age_s=max(now_ms - backup_ms, 0) // 1_000 if backup_ms else None,
        unlisted_files=sum(report.strays for report in reports.values()),
        set_aside_folders=sum(len(report.set_aside) for report in reports.values()),
        folders_in_doubt=sum(1 for report in reports.values() if report.archive and report.archive.doubt),
    )


def set_aside_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn about each node that still has folders which a restore or a repair has set aside."""
    for address, report in reports.items():
        if paths := [f"{report.folder}/{set_aside_old_data.FOLDER}/{name}" for name in report.set_aside]:
            yield Concern(
                f"{address} has data that was set aside, which may hold erased text: "
                f"when you no longer need it, run `rm -r {shlex.join(paths)}` there",
                f"the data that {address} has set aside",
                f"When you no longer need it, delete it from the folder {set_aside_old_data.FOLDER} "
                "in that host's data folder.",
            )


def stray_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """Warn about each node that keeps unlisted files, because it cannot prove that they are redundant."""
    for address, report in reports.items():
        if report.strays:
            yield Concern(
                f"{address} keeps {counted(report.strays, 'unlisted file')}, such as {report.first_stray}, that may "
                "have the only copy of some messages. Reads and erasures do not reach them: stop that host, and run "
                f"`threefold repair --data {shlex.quote(report.folder)}` there",
                f"the unlisted files of {address}",
                "Stop that host, and run `threefold repair` there.",
            )


def unreadable_warnings(reports: Mapping[str, Report]) -> Iterator[str]:
    """The files that nodes cannot read, without which the status would look better or worse than it is."""
    for address, report in reports.items():
        if report.unreadable:
            yield f"{address} may not show its last backup, or data that was set aside: {report.unreadable}"
