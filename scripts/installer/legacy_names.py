"""Gives the collector's and the installer's modules the names that they had in earlier releases of `threefold`.

The product never imports this. `client/_earlier_modules.py` does, when a program imports `threefold.collector` or
`threefold.setup`. Assigning to one of these constants changes nothing.
"""

from ..collector import (
    file_source,
    file_streams,
    find_continuing_file,
    journal_source,
    journalctl,
    keeping_files_open,
    new_file_decisions,
    plain_or_compressed_reader,
    problem_reports,
    rotation,
    stream_to_file_mapping,
)
from ..collector.discovery import duplicate_files, files_also_in_journal
from ..collector.plain_or_compressed_reader import OpenFile
from ..machine import setup_plan
from . import source_selection, unit_templates


def _resolved(self: problem_reports.Reports, text: str, subject: str) -> None:
    """Say that a problem is over, if there was a warning about it."""
    if self._printed.forget(subject):
        self.say(text)


_NAMES: dict[object, dict[str, object]] = {
    # Up to 0.8.0
    OpenFile: {"head": OpenFile.first_sample, "forget_head": OpenFile.forget_first_sample},
    plain_or_compressed_reader: {"Head": plain_or_compressed_reader.FirstSample},
    file_source: {"HEAD_BYTES": file_source.HEADER_BYTES, "HEAD_LINES": file_source.HEADER_LINES},
    file_streams: {"Mark": file_streams.RangeChecksum, "RECENT_MARKS": file_streams.RECENT_SAMPLES},
    new_file_decisions: {"Newcomers": new_file_decisions.NewFiles},
    problem_reports.Reports: {"resolved": _resolved},
    setup_plan: {"template": unit_templates.template},
    # Up to 0.7.0
    duplicate_files: {"JOURNAL": "the journal", "SEARCHED_JOURNAL_LINES": 100_000},
    source_selection: {
        "FOLDERS": (
            *("/var/log", "/var/log/*", "/var/log/*/*"),
            *("/var/lib/pgsql/data/log", "/var/lib/pgsql/*/data/log"),
        ),
        "IGNORED": (
            *("apt/*", "anaconda/*", "installer/*", "alternatives.log", "bootstrap.log", "fontconfig.log"),
            *("journal/*", "containers/*"),
        ),
        "JOURNAL_COPIES": ("auth", "boot", "cloud-init-output", "cron", "daemon", "kern", "mail", "ufw", "user"),
        "NAMES": ("*.log", "*_log", "mainlog"),
        "NETWORK_INPUTS": files_also_in_journal.NETWORK_INPUTS,
        "SYSLOG_CONFIGS": ("/etc/rsyslog.conf", "/etc/rsyslog.d/*.conf", "/etc/syslog-ng/**/*.conf"),
    },
    # Up to 0.4.0
    journal_source: {
        "ENTRY_BYTES": journalctl.ENTRY_BYTES,
        "FOLDERS": journalctl.FOLDERS,
        "MACHINE_ID": journalctl.MACHINE_ID,
    },
    problem_reports: {"LOSSES": 1_000, "LOSS_BYTES": 1_000, "REPEAT_S": 600.0, "SUBJECTS": 10_000},
    rotation: {
        "DELETED_S": stream_to_file_mapping.DELETED_S,
        "GONE_STREAMS": 2_000,
        "LIST_S": keeping_files_open.LIST_S,
        "MOVED_S": stream_to_file_mapping.MOVED_S,
        "SEARCH_S": find_continuing_file.SEARCH_S,
        "SPARE_DESCRIPTORS": keeping_files_open.SPARE_DESCRIPTORS,
        "TRUNCATE_S": 5.0,
    },
}

for _owner, _values in _NAMES.items():
    for _name, _value in _values.items():
        setattr(_owner, _name, _value)
