"""An operator's slips with the data folder of a real host: a copy, an older file, `sudo`, an emptied file."""

import shutil

import pytest

from tests.support.machine import NEEDS, ROOT_USER, SERVICE_USER, Host, copy, give
from tests.support.stored_lines import fingerprint, lines, lines_in_bucket, lines_in_folder, not_owned_by
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(*NEEDS)

FIRST, SECOND = lines("a", range(100)), lines("a", range(100, 250))


def store_sealed(host, texts):
    assert host.post(texts)
    host.must("cluster", "compact")


def test_commands_act_on_the_copy_that_data_names(machine):
    original, copied = Host(machine, "original"), Host(machine, "copy")
    store_sealed(original.start(), FIRST)
    original.stop()
    copy(original.data, copied.data)
    assert original.start().post(SECOND)
    original.stop()
    before = fingerprint(original.data)
    backup = machine.folder / "of-the-copy"

    copied.must("backup", backup)
    assert set(FIRST) == lines_in_folder(backup)
    assert str(original.data) not in copied.must("repair", "--dry-run")
    assert str(copied.data) in copied.must("restore", backup, "--replace")
    assert set(FIRST) == lines_in_folder(copied.data / "set-aside")
    assert str(copied.data) in copied.run("cluster", "wipe").text  # It asks, and gets no answer.
    copied.must("cluster", "wipe", "-y")

    assert set() == lines_in_folder(copied.data, with_set_aside=False)
    assert before == fingerprint(original.data)


def test_commands_on_a_copy_do_not_reach_the_running_original(machine):
    """The copy names the same addresses."""
    original, copied = Host(machine, "original"), Host(machine, "copy")
    assert original.start().post(FIRST)
    copy(original.data, copied.data)

    assert 0 != copied.run("erase", "--query", FIRST[0], "--yes").code
    assert 0 != copied.run("cluster", "compact").code
    copied.run("cluster", "wipe", "-y")

    assert FIRST == original.texts()


def test_a_copy_gets_the_archive_of_the_original_only_when_asked(machine):
    bucket = machine.directory("bucket", ROOT_USER)
    original, copied = Host(machine, "original", bucket=bucket), Host(machine, "copy", bucket=bucket)
    store_sealed(original.start(), FIRST)
    original.stop()
    copy(original.data, copied.data)
    before = fingerprint(bucket)

    assert not copied.try_start()
    assert "--take-over" in copied.serving.text
    assert before == fingerprint(bucket)

    assert FIRST == copied.start("--take-over").texts()


def test_a_copy_at_the_path_of_its_original_serves_and_only_reads_the_archive(machine):
    bucket = machine.directory("bucket", ROOT_USER)
    original, copied = Host(machine, "original", bucket=bucket), Host(machine, "copy", bucket=bucket)
    store_sealed(original.start(), FIRST)
    original.stop()
    copy(original.data, copied.data)
    copied.mounted_at = original.data
    before = fingerprint(bucket)

    assert copied.start().post(SECOND)
    assert "--take-over" in copied.serving.text
    assert "--take-over" in copied.warnings()
    assert "--take-over" in copied.must("erase", "--query", FIRST[0], "--yes")
    assert "--take-over" in copied.run("cluster", "compact").text
    assert FIRST[1:] + SECOND == copied.texts()
    copied.stop()
    assert before == fingerprint(bucket)

    copied.start("--take-over").must("cluster", "compact")
    assert "--take-over" not in copied.warnings()
    assert set(SECOND) <= lines_in_bucket(bucket)


def test_files_that_were_put_back_repair_the_archive_only_after_taking_over(machine):
    bucket = machine.directory("bucket", ROOT_USER)
    host = Host(machine, "data", bucket=bucket)
    store_sealed(host.start(), FIRST)
    host.stop()
    copy(host.data.rename(machine.folder / "snapshot"), host.data)
    next(bucket.rglob("*.parquet")).write_bytes(b"damaged")
    before = fingerprint(bucket)

    assert "--take-over" in host.run("repair", "--yes").text
    assert before == fingerprint(bucket)

    host.start("--take-over").stop()
    host.must("repair", "--yes")
    assert before != fingerprint(bucket)


def test_the_sqlite_file_of_a_backup_costs_no_newer_segment(machine):
    host = Host(machine, "data").start()
    store_sealed(host, FIRST)
    host.must("backup", machine.folder / "nightly")
    store_sealed(host, SECOND)
    host.stop()
    host.journal.unlink()
    assert not host.try_start()
    shutil.copy(machine.folder / "nightly/journal.sqlite", host.journal)

    assert not host.try_start()
    assert "`threefold repair" in host.serving.text
    assert 1 == host.run("repair", "--dry-run").code
    host.must("repair", "--yes")

    assert FIRST + SECOND == host.start().texts()


def test_a_copy_of_a_running_folder_that_meets_a_seal_keeps_its_lines(machine):
    """It has the SQLite file from before the seal, and the emptied -wal and the segments from after it."""
    host, copied = Host(machine, "data").start(), Host(machine, "copy")
    store_sealed(host, FIRST)
    assert host.post(SECOND[:30])
    copy(host.journal, machine.folder / "early.sqlite")
    store_sealed(host, SECOND[30:])
    copy(host.data, copied.data)
    copy(machine.folder / "early.sqlite", copied.journal)
    host.stop()
    shutil.rmtree(host.data)

    if copied.try_start():
        eventually(lambda: "`threefold repair" in copied.warnings())
    assert "`threefold repair" in copied.warnings() + copied.stop().text
    copied.must("repair", "--yes")

    assert FIRST + SECOND == copied.start().texts()


@pytest.fixture
def erased_after_backup(machine):
    """The stopped host of a service account, and a backup with the line FIRST[0], which the host has erased since."""
    host = Host(machine, "data", user=SERVICE_USER).start()
    backup = machine.directory("backups", SERVICE_USER) / "nightly"
    store_sealed(host, FIRST)
    host.must("backup", backup)
    host.must("erase", "--query", FIRST[0], "--yes")
    host.stop()
    return host, backup


def test_what_root_writes_belongs_to_the_owner_of_the_folder(erased_after_backup):
    host, backup = erased_after_backup

    host.must("cluster", "wipe", "-y", user=ROOT_USER)
    assert set() == not_owned_by(SERVICE_USER, host.data)
    host.must("restore", backup, "--replace")
    host.must("restore", backup, "--replace", user=ROOT_USER)
    assert set() == not_owned_by(SERVICE_USER, host.data)
    store_sealed(host.start(user=ROOT_USER), SECOND)
    host.serving.kill()
    assert set() == not_owned_by(SERVICE_USER, host.data)

    assert FIRST[1:] + SECOND == host.start().texts()


def test_erasures_that_cannot_be_read_stop_a_restore(erased_after_backup):
    host, backup = erased_after_backup
    host.must("cluster", "wipe", "-y")
    give(host.data / "erasures", ROOT_USER)

    code, text = host.run("restore", backup, "--replace")
    assert 1 == code
    assert str(host.data / "erasures") in text

    give(host.data, SERVICE_USER)
    host.must("restore", backup, "--replace")
    assert FIRST[1:] == host.start().texts()


def test_a_repair_needs_no_serve_toml(machine):
    """A power loss has emptied it, and the journal. The name of the journal depends on a port that only it had."""
    host = Host(machine, "data", port=6_100).start()
    assert host.post(FIRST)
    host.must("backup", machine.folder / "nightly")
    host.stop()
    (host.data / "serve.toml").write_text("")
    host.journal.write_text("")

    host.must("repair", "--yes", "--from", machine.folder / "nightly")

    assert FIRST == host.start().texts()
