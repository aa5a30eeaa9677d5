"""`repair --from` a backup that is ahead of the log loses no message, and brings no removed one back."""

import shutil
from contextlib import contextmanager

import pytest

from common import config
from common.data_folder import copy_detection
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.write import retention
from tests.support.nodes.journals import commit_own, execute, sealed_texts
from tests.support.scripts import backup_host
from tests.support.scripts.backup_host import ENTRIES, Host, files_in

host = backup_host.host


@contextmanager
def only_in_backup(host):
    """Take a disk snapshot. After the block, make a backup, and return to the snapshot."""
    snapshot = shutil.copytree(host.data, host.data.with_name("snapshot"))
    yield
    host.run("backup", host.backup)
    shutil.rmtree(host.data)
    snapshot.rename(host.data)


def repair(host):
    return host.run("repair", "--yes", "--from", host.backup)


def expire_until(host, entry):
    async def step(journal):
        await commit_own(journal, await journal.engine.in_background(lambda log: retention.plan(log, entry.id)))

    host.work(step)


@pytest.mark.sampled
@pytest.mark.parametrize("case", ["plain", "damaged database", "archive", "newer archive"])
def test_the_messages_and_the_removals_of_both_sides_hold(host, case):
    if "archive" in case:
        host.upload(local_bytes=10**9)
    with only_in_backup(host):
        host.store(ENTRIES[10:20])
        if case == "newer archive":
            host.upload()
        host.store(ENTRIES[20:30], seal=False)
        host.erase(ENTRIES[5], ENTRIES[15])
        expire_until(host, ENTRIES[1])
    host.store(ENTRIES[28:40])  # A sender repeats two messages.
    host.erase(ENTRIES[6], ENTRIES[29])
    assert "threefold repair --from" in host.run("backup", host.backup, code=1)
    if case == "damaged database":
        execute(host.journal, "UPDATE checksums SET value = value + 1 WHERE name = 'segments'")
    saved = files_in(host.backup)
    host.run("repair", "--dry-run", "--from", host.backup, code=1)
    said = repair(host)

    expected = [ENTRIES[number] for number in range(2, 40) if number not in (5, 6, 15, 29)]
    assert expected == host.read()
    assert "2 erasures" in said
    assert "repeat the erasures" in said
    assert saved == files_in(host.backup)
    assert "needs no repair" in repair(host)
    assert "backed up 34 messages" in host.run("backup", host.backup)
    if "archive" in case:
        host.upload()
    host.work(lambda journal: journal.maintenance.compact())
    assert expected == host.read()
    assert ENTRIES[5].msg not in sealed_texts(host.journal)


def test_a_newer_backup_that_was_not_named_is_only_offered(host):
    host.run("backup", host.backup)
    with only_in_backup(host):
        host.store(ENTRIES[10:20])
    expire_until(host, ENTRIES[1])
    said = host.run("repair", "--yes")

    assert "needs no repair" not in said
    assert f"--from '{host.backup}'" in said
    assert ENTRIES[2:10] == host.read()
    repair(host)
    assert ENTRIES[2:20] == host.read()


@pytest.mark.parametrize("harm", [lambda file: file.write_bytes(file.read_bytes()[::-1]), lambda file: file.unlink()])
def test_a_damaged_backup_gives_the_rest_and_an_intact_one_completes_it(host, harm):
    with only_in_backup(host):
        before = set(segments_of(host.journal).iterdir())
        host.store(ENTRIES[10:20])
        (segment,) = set(segments_of(host.journal).iterdir()) - before
        host.store(ENTRIES[20:30], seal=False)
        host.erase(ENTRIES[0])
    intact = shutil.copytree(host.backup, host.backup.with_name("intact"))
    harm(next(host.backup.rglob(segment.name)))
    said = repair(host)

    assert "damaged or missing" in said
    assert "no message is lost" not in said
    assert ENTRIES[1:10] + ENTRIES[20:30] == host.read()
    assert "needs no repair" not in repair(host)
    host.run("repair", "--yes", "--from", intact)
    assert ENTRIES[1:30] == host.read()


def test_an_erasure_that_a_restore_has_undone_holds_only_if_it_was_repeated(host):
    host.run("backup", older := host.backup.with_name("older"))
    host.erase(ENTRIES[0])
    host.store(ENTRIES[10:20])
    host.run("backup", host.backup)
    host.run("cluster", "wipe", "-y")
    host.run("restore", older)
    repair(host)
    assert ENTRIES[:20] == host.read()

    with only_in_backup(host):
        host.erase(ENTRIES[0])
    repair(host)
    assert ENTRIES[1:20] == host.read()


@pytest.mark.parametrize("is_copy", [True, False])
def test_the_backup_of_a_trial_copy_or_of_another_log_erases_nothing(host, tmp_path, is_copy):
    other = Host(tmp_path / "other")
    if is_copy:
        shutil.copytree(host.data, other.data)
    else:
        other.store(ENTRIES[:20])
    other.erase(ENTRIES[0])
    other.run("backup", host.backup)

    assert (str(other.data) if is_copy else "from another log") in repair(host)
    assert ENTRIES[:10] == host.read()


def test_messages_that_an_earlier_repair_has_given_up_are_named(host):
    with only_in_backup(host):
        pass
    next(segments_of(host.journal).iterdir()).unlink()
    host.run("repair", "--yes")

    assert "10 older records" in repair(host)


def note_start(host):
    copy_detection.check_and_record_home(host.data, config.Config(), (), advice="")


def test_the_backup_of_a_trial_copy_at_the_same_path_erases_nothing(host):
    note_start(host)
    original = host.data.rename(host.data.with_name("original"))
    shutil.copytree(original, host.data)
    note_start(host)
    host.erase(ENTRIES[0])
    host.run("backup", host.backup)
    shutil.rmtree(host.data)
    original.rename(host.data)

    assert "a copy of this data folder" in repair(host)
    assert ENTRIES[:10] == host.read()


def test_files_that_were_put_back_take_the_backup_of_their_original(host):
    note_start(host)
    for end in (20, 30):  # The second original is a copy itself.
        with only_in_backup(host):
            host.store(ENTRIES[end - 10 : end])
        note_start(host)
        repair(host)
        assert ENTRIES[:end] == host.read()
