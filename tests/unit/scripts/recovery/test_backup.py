"""`threefold backup` and `restore` on real journals and buckets. Success means that the messages can be read."""

import os
import re
import shutil
import socket
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from common.alerts.notifications import RESTORE_MARKER
from common.client import token_cache_file
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster, write_roster
from common.config import data_folder_lookup
from common.data_folder import last_backup_record, set_aside_old_data
from common.errors import FatalError
from common.protocol.cluster_identity import Certainty
from common.protocol.replication import Lineage
from nodes.storage import recovery
from nodes.storage.archive import local_segment_copies
from nodes.storage.db.connections import exclusive
from nodes.storage.db.disk_reserve import Reserve, reserve_of
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery import copying_journal_files, preserving_erasures
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.value_types import Absences
from scripts.launcher import lock_and_config_files
from scripts.launcher.local_cluster import Cluster
from scripts.serve.data_folder_choice import choose_folder
from tests.support.disks import fill, flip_bit, small_disk
from tests.support.nodes.journals import (
    commit_own,
    execute,
    packed_range,
    sealed_texts,
)
from tests.support.scripts import backup_host
from tests.support.scripts.backup_host import ENTRIES, files_in, flip
from tests.support.versions import unpack

host = backup_host.host  # a fixture

slow = pytest.mark.slow


@pytest.mark.slow
def test_a_refused_restore_names_the_one_that_sets_the_log_aside_and_keeps_erasures(host):
    host.run("backup", host.backup)
    assert str(host.backup) == last_backup_record.read(host.data).folder
    host.erase(ENTRIES[0])
    said = host.paste(host.run("restore", host.backup, code=1), "--replace")

    assert "restored 9 messages" in said
    assert "1 message erased" in said
    assert "(1 in default) will stay erased" in said
    assert ENTRIES[1:10] == host.read()
    (aside,) = set_aside_old_data.folders(host.data)
    assert 10 == len(sealed_texts(aside / host.journal.name))


@slow
def test_a_plain_restore_names_what_returns_and_its_backups_keep_that(host):
    host.run("backup", host.backup)
    host.erase(*ENTRIES[:2])
    host.run("cluster", "wipe", "-y")
    host.paste(host.run("restore", host.backup), "--replace")
    assert ENTRIES[2:10] == host.read()

    host.run("cluster", "wipe", "-y")
    assert 1 == len(preserving_erasures.files(host.data))
    assert "(2 in default) will return" in host.run("restore", host.backup)
    host.run("backup", host.backup)
    host.erase(ENTRIES[0])
    host.run("restore", host.backup, "--replace")
    assert ENTRIES[1:10] == host.read()


@slow
@pytest.mark.parametrize("victim", ["journal", "record"])
def test_erasures_that_damage_hides_are_announced(host, victim):
    host.run("backup", host.backup)
    host.erase(ENTRIES[0])
    if victim == "record":
        host.run("cluster", "wipe", "-y")
    (host.journal if victim == "journal" else preserving_erasures.files(host.data)[0]).write_bytes(b"rot" * 100)
    assert "erasures of the previous log cannot be read" in host.run("restore", host.backup, "--replace")


@pytest.mark.parametrize("flags", [[], pytest.param(["--full"], marks=slow)])
def test_erased_text_leaves_the_backup_before_the_host_has_rewritten_its_files(host, flags):
    if flags:
        host.upload()
    host.run("backup", host.backup, *flags)
    host.erase(ENTRIES[0])
    assert "backed up 9 messages" in host.run("backup", host.backup)

    assert [entry.msg for entry in ENTRIES[1:10]] == sealed_texts(host.backup / recovery.DATABASE)
    assert [] == list(host.backup.glob("*draft*"))


@slow
def test_erased_text_leaves_the_blocks_of_a_backup(host):
    host.store(ENTRIES[10:], seal=False, as_range=packed_range)
    host.erase(ENTRIES[-1])
    assert "erased" not in host.run("backup", host.backup).replace(str(host.config.parent), "")
    host.run("restore", host.backup, "--replace")
    assert ENTRIES[:-1] == host.read()


@slow
@pytest.mark.parametrize(("flags", "later"), [([], 20), ([], 40), (["--full"], 40)])
def test_a_restore_continues_from_the_bucket_and_uploads_again(host, flags, later):
    host.upload()
    host.store(ENTRIES[10:20], seal=False)
    assert bool(flags) != ("depends on the bucket" in host.run("backup", host.backup, *flags))
    if later > 20:
        host.store(ENTRIES[20:later])
        host.upload()
    shutil.rmtree(host.data)
    host.run("backup", "--verify", host.backup)

    assert f"restored {later} messages" in host.run("restore", host.backup)
    host.store(ENTRIES[later:50])
    host.upload()
    assert ENTRIES[:50] == host.read()


@slow
def test_a_restore_adds_what_a_newer_bucket_lacks(host):
    host.upload()
    shutil.copytree(host.data, peer := host.data.with_name("peer"))
    host.store(ENTRIES[10:50])
    host.erase(ENTRIES[0])
    host.run("backup", host.backup)
    shutil.rmtree(host.data)
    peer.rename(host.data)
    host.store(ENTRIES[50:55])
    host.erase(ENTRIES[1])
    host.upload()
    shutil.rmtree(host.data)

    assert "restored 53 messages" in host.run("restore", host.backup)
    host.upload()
    assert ENTRIES[2:55] == host.read()


@slow
def test_only_a_full_backup_survives_an_emptied_bucket(host):
    host.store(ENTRIES[10:])
    host.upload()
    host.run("backup", host.backup)
    host.run("backup", full := host.backup.with_name("full"), "--full")
    shutil.rmtree(host.bucket)

    assert "lacks 200 of 200" in host.run("backup", "--verify", host.backup, code=1)
    assert "was emptied" in host.run("restore", host.backup, "--replace", code=1)
    assert "`threefold repair" in host.run("backup", host.backup, code=1)
    assert [] == set_aside_old_data.folders(host.data)
    host.run("restore", full, "--replace")
    assert ENTRIES == host.read()
    host.upload()
    host.run("restore", host.url, "--replace")
    assert ENTRIES == host.read()


@slow
def test_a_full_backup_undoes_the_erasure_of_an_archived_message(host):
    host.upload()
    host.run("backup", host.backup, "--full")
    host.erase(ENTRIES[0])
    host.upload()
    host.run("cluster", "wipe", "-y")
    assert "(1 in default) will return" in host.run("restore", host.backup, "--without-archive")
    assert ENTRIES[:10] == host.read()


@pytest.mark.parametrize("victim", ["segment", pytest.param("object", marks=slow), pytest.param("table", marks=slow)])
def test_verify_and_restore_find_damage_and_change_nothing(host, victim):
    if victim == "object":
        host.upload()
    host.run("backup", host.backup)
    shutil.rmtree(host.data)
    before = files_in(host.backup)
    assert "would restore 10 messages" in host.run("backup", "--verify", host.backup)
    assert before == files_in(host.backup)

    if victim == "table":
        execute(host.backup / recovery.DATABASE, "UPDATE spans SET upto = 3")
    else:
        flip(next((host.bucket if host.url else host.backup).rglob("*.parquet")))
    assert "is damaged" in host.run("backup", "--verify", host.backup, code=1)
    assert "is damaged" in host.run("restore", host.backup, code=1)
    assert [".lock"] == [file.suffix for file in host.data.iterdir()]


@slow
def test_a_partial_backup_saves_the_rest_and_keeps_the_previous_one(host):
    host.run("backup", host.backup)
    before, noted = files_in(host.backup), last_backup_record.read(host.data)
    host.store(ENTRIES[10:15])
    host.work(lambda journal: journal.maintenance.compact())
    (merged,) = segments_of(host.journal).iterdir()
    host.store(ENTRIES[15:18])
    flip(merged)

    for folder in (host.backup, first := host.backup.with_name("first")):
        assert "partial: 3 of 18" in host.run("backup", folder, code=1)
        assert "is partial" in host.run("backup", "--verify", folder, code=1)
    assert before.items() < files_in(host.backup).items()
    assert noted == last_backup_record.read(host.data)
    assert "--partial" in host.run("restore", first, "--replace", code=1)
    flip(merged)
    host.run("backup", first)
    host.run("backup", "--verify", first)

    shutil.rmtree(host.data)
    said = host.run("restore", host.backup)
    assert ENTRIES[:10] == host.read()
    said = host.paste(said, "--partial", code=1)
    assert "15 of 18 messages cannot be read" in said


@pytest.mark.parametrize("when", ["first", pytest.param("meanwhile", marks=slow)])
def test_a_backup_that_does_not_fit_leaves_nothing(host, monkeypatch, when):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=1, free=9 if when == "first" else 10**9))
    monkeypatch.setattr(
        incremental_file_updates, "check", lambda draft: copying_journal_files.require_room(draft, 10**10)
    )
    assert "does not fit" in host.run("backup", host.backup, code=1)
    assert not host.backup.exists()


@slow
def test_a_backup_prefers_a_serving_node_that_is_intact(host, monkeypatch):
    flip(next(segments_of(host.journal).iterdir()))
    for port in (5003, 5004):
        shutil.copy(host.journal, copy := host.data / f"journal-{port}.sqlite")
        flip(next(shutil.copytree(segments_of(host.journal), segments_of(copy)).iterdir()))
    monkeypatch.setattr(Cluster, "is_ready", lambda _cluster, number: number != 2)
    assert f"10 messages from {copy}" in host.run("backup", host.backup)


@slow
@pytest.mark.parametrize("how", ["backup", "merge", "own bucket", "other bucket"])
def test_only_a_merge_or_the_configured_bucket_gives_up_the_cluster_id(host, how):
    host.work(lambda journal: journal.cluster.store_cluster_id(ClusterId("a" * 24, Certainty.FINAL)))
    host.run("backup", host.backup)
    if "bucket" in how:
        host.upload()
    if how == "other bucket":
        host.url = f"file://{shutil.copytree(host.bucket, host.bucket.with_name('other'))}"
    host.configure('[serve]\nhost = "a:5000"\n[security]\ntokens = "tokens.toml"')
    write_roster(host.data, Roster("a:5000", cluster_id="b" * 24).joined().merged(Roster("b:5000").joined().entries))
    said = host.run("restore", host.url or host.backup, "--replace", *(["--merge"] if how == "merge" else []))

    gives_up = how in ("merge", "own bucket")
    assert gives_up == (recovery.cluster_id_of(host.journal).certainty is Certainty.PROVISIONAL)
    assert gives_up != ("belongs to another cluster" in said)
    assert (how != "merge") == (host.data / RESTORE_MARKER).exists()
    assert (how == "other bucket") == ("set [archive] url" in said)
    assert "may be valid again" in said


@slow
@pytest.mark.parametrize("folder", ["intact", "without tokens", "with peers", "lost", "started empty"])
def test_a_restore_warns_of_erasures_and_tokens_only_if_they_may_return(host, folder):
    def start(cluster_id):
        host.work(lambda journal: journal.cluster.store_cluster_id(ClusterId(cluster_id, Certainty.FINAL)))
        if folder != "without tokens":
            token_cache_file.save(host.data / token_cache_file.FILE, [])

    start("a" * 24)
    host.run("backup", host.backup)
    if folder in ("lost", "started empty"):
        shutil.rmtree(host.data)
    if folder == "started empty":
        start("b" * 24)
    if folder == "with peers":
        host.configure('[serve]\nhost = "a:5000"\n[security]\ntokens = "tokens.toml"')
        write_roster(host.data, Roster("a:5000").joined().merged(Roster("b:5000").joined().entries))
    said = host.run("restore", host.backup, "--replace")

    assert ("erase them again" in said) == (folder not in ("intact", "without tokens"))
    assert ("may be valid again" in said) == (folder != "intact")
    assert ("threefold dsn list" in said) == (folder not in ("intact", "without tokens"))


@slow
def test_the_start_that_a_restore_suggests_keeps_the_secrets(host):
    host.run("backup", host.backup)
    assert "If the host had --secrets" in host.run("restore", host.backup, "--replace")
    secrets = host.config.with_name("secrets")
    host.run("keys", "init", secrets)
    assert f"`threefold serve --secrets '{secrets}' --data" in host.run("restore", host.backup, "--replace")


@slow
@pytest.mark.parametrize("name", ["50c0d90-embedded", "b5032b9-embedded", "b5032b9-erasure"])
def test_the_copy_of_an_early_journal_is_verified_and_restored(host, name):
    shutil.rmtree(host.data)
    for database in (host.journal, host.backup / recovery.DATABASE):
        unpack(name, database)
        execute(database, "UPDATE meta SET value = 'test' WHERE name = 'cluster'")
    said = host.run("backup", "--verify", host.backup) + host.run("restore", host.backup, "--replace")

    assert 2 == said.count(f" {len(host.read())} messages")
    assert "warning" not in said
    assert name.endswith("erasure") == bool(list(preserving_erasures.read(host.data)))


@slow
def test_a_host_serves_a_restored_log_or_says_that_it_does_not(host):
    host.run("backup", host.backup)
    with lock_and_config_files.locked(host.data):
        assert "is running" in host.run("restore", host.backup, "--replace", code=1)
    shutil.rmtree(host.data)
    host.run("restore", host.backup)
    other = host.data.with_name("other")
    with capture_logs() as lines:
        assert other == choose_folder(host.config, other, host.journal.name)
    assert str(host.data) in lines[0]["advice"]

    assert host.data == choose_folder(host.config, None, host.journal.name)
    (host.data / RESTORE_MARKER).unlink()
    assert host.data == data_folder_lookup.default_folder(host.config, os.environ)


@slow
def test_a_host_does_not_start_empty_after_an_interrupted_restore(host, monkeypatch):
    host.run("backup", host.backup)
    host.erase(ENTRIES[0])
    with monkeypatch.context() as patch:
        patch.setattr(
            copying_journal_files, "install", lambda draft, _journal: copying_journal_files.require_room(draft, 10**20)
        )
        said = host.run("restore", host.backup, "--replace", code=1)
    with pytest.raises(FatalError, match="has not finished"):
        choose_folder(host.config, host.data, host.journal.name)
    host.paste(said, "restore")
    assert ENTRIES[1:10] == host.read()


@slow
@pytest.mark.parametrize(("fault", "left"), [("segment", 13), ("bucket", 18), ("database", 18)])
def test_the_named_commands_lead_from_a_faulty_backup_to_a_readable_log_on_a_new_disk(host, fault, left):
    host.work(lambda journal: journal.cluster.store_cluster_id(ClusterId("a" * 24, Certainty.FINAL)))
    host.run("backup", host.backup)
    host.store(ENTRIES[10:15])
    host.work(lambda journal: journal.maintenance.compact())
    if fault == "segment":
        flip(next(segments_of(host.journal).iterdir()))
    if fault == "bucket":
        host.upload(local_bytes=10**9)
        shutil.rmtree(host.bucket)
    host.store(ENTRIES[15:18])
    host.run("backup", host.backup, code=int(fault != "database"))
    if fault == "database":
        (host.backup / recovery.DATABASE).write_bytes(b"rot" * 1_000)
    shutil.rmtree(host.data)

    said = host.run("restore", host.backup, "--partial", code=1)
    said = host.paste(said.replace("threefold repair", "threefold repair --yes"), "repair")
    assert left == len(host.read()), said


@slow
def test_no_command_takes_a_damaged_write_ahead_log_for_a_shorter_one(host):
    async def erase_until_killed(journal):
        for entry in ENTRIES[:3]:
            await commit_own(journal, await journal.plan_erasure(entry.id))
        return files_in(host.data)

    host.run("backup", host.backup)
    for file, content in host.work(erase_until_killed).items():
        file.write_bytes(content)
    flip_bit(next(host.data.glob("*-wal")), 1_000)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Cluster, "is_ready", lambda _cluster, _number: False)
        assert "threefold repair" in host.run("backup", host.backup, code=1)
    assert "erasures of the previous log cannot be read" in host.run("restore", host.backup, "--replace")


@pytest.mark.sampled
@pytest.mark.parametrize("suffix", [".repair", ".restore"])
def test_a_start_removes_the_copy_that_a_killed_command_has_left(host, suffix):
    draft = shutil.copytree(segments_of(host.journal), f"{host.journal}{suffix}")
    assert ENTRIES[:10] == host.read()
    assert draft not in map(str, host.data.iterdir())


@slow
@pytest.mark.slow
@pytest.mark.needs("mount", "root")
@pytest.mark.parametrize("command", [("repair", "--yes", "--from"), ("restore", "--replace")])
def test_recovery_on_a_full_disk_uses_the_reserve_or_asks_for_space(host, command):
    host.run("backup", host.backup)
    flip(next(segments_of(host.journal).iterdir()))
    original = host.data.rename(host.data.with_name("original"))
    with small_disk(host.data) as disk:
        shutil.copytree(original, disk, dirs_exist_ok=True)
        fill(disk)
        assert re.search("Free (some )?space", host.run(*command, host.backup, code=1))
        (disk / "other").unlink()
        Reserve(reserve_of(host.journal)).refill()
        fill(disk)

        host.run(*command, host.backup)

        assert reserve_of(host.journal).stat().st_size > 5_000_000
        (disk / "other").unlink()
        assert ENTRIES[:10] == host.read()


@slow
@pytest.mark.parametrize("command", [("repair", "--dry-run", "--from"), ("backup", "--verify")])
def test_an_object_that_a_serving_host_replaces_during_the_check_is_no_damage(host, tmp_path, monkeypatch, command):
    host.upload()
    host.run("backup", host.backup)
    earlier = {
        folder: shutil.copytree(folder, tmp_path / "earlier" / folder.name) for folder in (host.data, host.bucket)
    }
    host.erase(ENTRIES[0])
    host.work(lambda journal: journal.maintenance.compact())
    host.upload()
    later = host.bucket.rename(tmp_path / "later")
    shutil.rmtree(host.data)
    for folder, copy in earlier.items():
        copy.rename(folder)
    assert not all((later / "history" / file.name).exists() for file in host.bucket.glob("history/*"))
    read_sum = local_segment_copies.read_sum

    async def read_and_move_on(*arguments):
        archive = await read_sum(*arguments)
        if later.exists():
            shutil.rmtree(host.bucket)
            later.rename(host.bucket)
        return archive

    monkeypatch.setattr(local_segment_copies, "read_sum", read_and_move_on)
    host.run(*command, host.backup)
    assert not later.exists()


@slow
def test_a_repair_finds_the_last_full_backup_behind_a_later_ordinary_one(host):
    host.upload()
    host.run("backup", host.backup.with_name("weekly"), "--full")
    host.run("backup", host.backup)
    shutil.rmtree(host.bucket)
    host.bucket.mkdir()

    assert "no message is lost" in host.run("repair", "--yes")
    assert ENTRIES[:10] == host.read()


@slow
def test_an_unreachable_bucket_is_only_a_warning_for_an_ordinary_backup(host, monkeypatch):
    host.upload()
    host.config.write_text(host.config.read_text().replace(host.url, "s3://logs/test"))
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://127.0.0.1:{refusing.getsockname()[1]}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")

        assert re.search("warning: .* refuses connections", host.run("backup", host.backup))
        host.run("backup", "--verify", host.backup, code=1)
        host.run("backup", "--full", host.backup, code=1)

    host.config.write_text(host.config.read_text().replace("s3://logs/test", host.url))
    host.run("backup", "--verify", host.backup)
    shutil.rmtree(host.bucket / "manifest")
    assert "has lost data" in host.run("backup", host.backup, code=1)


@slow
def test_a_backup_keeps_its_copy_of_a_lost_object_while_the_bucket_is_unreachable(host):
    host.upload(local_bytes=10**9)
    shutil.rmtree(host.bucket)
    host.run("backup", host.backup, code=1)
    (copy,) = host.backup.rglob("*.parquet")
    host.config.write_text(host.config.read_text().replace(host.url, f"{host.url}/not/mounted"))

    assert "could not be checked" in host.run("backup", host.backup, code=1)
    assert copy.exists()


def test_a_wipe_removes_nothing_while_a_repair_holds_the_journal(host):
    before = files_in(host.data)
    with exclusive(host.journal):
        assert "a repair" in host.run("cluster", "wipe", "-y", code=1)
    assert before == files_in(host.data)


@slow
@pytest.mark.parametrize("backup_has_more", [False, True])
def test_a_backup_is_updated_after_the_repair_of_a_version_vector_unless_it_has_more(host, backup_has_more):
    host.store(ENTRIES[10:20], seal=False)
    content = host.journal.read_bytes()
    if backup_has_more:
        host.store(ENTRIES[20:30], seal=False)
    host.run("backup", host.backup)
    host.journal.write_bytes(content)
    execute(host.journal, "UPDATE incarnations SET guard = 1")

    assert "rebuilt from 1 segment\n" in host.run("repair", "--yes")
    assert ENTRIES[:20] == host.read()
    host.run("backup", host.backup, code=int(backup_has_more))


@pytest.mark.parametrize("absence", ["missing", "unmet"])
def test_a_backup_remembers_that_its_log_may_have_been_incomplete(host, absence):
    peer = "127.0.0.1:5003"  # in the default configuration

    def continue_without(*nodes):
        host.work(lambda journal: journal.store_lineage(Lineage(), Absences(**{absence: frozenset(nodes)})))

    continue_without(peer)
    assert peer in host.run("backup", host.backup, code=1)
    assert f"may be incomplete: it was made while the log ran without {peer}" in host.run(
        "backup", "--verify", host.backup, code=1
    )
    restored = host.run("restore", host.backup, "--replace", code=3)
    assert "restored 10 messages" in restored
    assert peer in restored

    continue_without("10.0.0.9:5002")  # a host that has been removed
    host.run("backup", host.backup)
    host.run("backup", "--verify", host.backup)
    assert "incomplete" not in host.run("restore", host.backup, "--replace")
