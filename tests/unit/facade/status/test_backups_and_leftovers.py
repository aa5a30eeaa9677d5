"""The status shows the log's size, its retention, its last backup, and data that was set aside."""

import msgspec
import pytest

from common.data_folder import last_backup_record, set_aside_old_data
from common.protocol.admin import TopicReport
from facade.status.backup_status import log_status, set_aside_warnings, stray_warnings, unreadable_warnings
from nodes.logging_node import backup_status
from scripts.shared import output
from tests.support.disks import unreadable
from tests.support.facades.status_reports import report


def test_the_summary_has_all_topics_and_the_latest_backup_of_any_node(capsys):
    topics = [TopicReport(topic=name, messages=2, size_bytes=1_000, retention_days=437) for name in ("", "web")]
    assert log_status(topics, {"a:1": report()}, 1).backup_age_s is None
    log = log_status(topics, {"a:1": report(), "b:1": report(backup_ms=3_600_000)}, 4 * 3_600_000)
    status = {"safe": True, "reason": "", "warnings": [], "logging_nodes": [], "log": msgspec.to_builtins(log)}
    output.cluster(status, "table")

    assert "4 messages, 2.0 kB; retention: 437 days\nlast backup: 3 hours ago" in capsys.readouterr().err


def test_data_that_was_set_aside_is_named_with_the_command_that_deletes_it():
    (warning,) = set_aside_warnings({"a:1": report(folder="/my data", set_aside=("x",)), "b:1": report()})
    assert "`rm -r '/my data/set-aside/x'`" in warning


def test_unlisted_files_are_named_with_the_repair_that_takes_them_in():
    keeping = report(folder="/my data", strays=2, first_stray="/my data/x.parquet")
    (warning,) = stray_warnings({"a:1": keeping, "b:1": report()})
    assert "2 unlisted files" in warning
    assert "`threefold repair --data '/my data'`" in warning


@pytest.mark.parametrize("name", [set_aside_old_data.FOLDER, last_backup_record.FILE])
def test_an_unreadable_file_of_the_data_folder_is_named_with_the_command_that_mends_it(tmp_path, name):
    set_aside_old_data.make(tmp_path, "restore")
    last_backup_record.write(tmp_path, last_backup_record.LastBackup("/backups", 5))
    assert [] == list(unreadable_warnings({"a:1": report(**backup_status.read(tmp_path)._asdict())}))

    with unreadable(tmp_path / name):
        notes = backup_status.read(tmp_path)
    (warning,) = unreadable_warnings({"a:1": report(**notes._asdict())})
    assert f"u+rwX {tmp_path / name}`" in warning
    assert notes.backup_ms or notes.set_aside
