"""Tests of `threefold export --iceberg --maintain`, with nodes in memory, a real table and a virtual clock."""

import shutil
from itertools import count
from pathlib import Path

import pytest
from pyiceberg.io.pyarrow import PyArrowFileIO

from scripts.iceberg import export_command, small_file_compaction, snapshot_expiry
from scripts.iceberg.maintenance import Maintenance
from tests.support import lake as lakes
from tests.support.lake import Node, export_beside, follow, message

clock, lake = lakes.clock, lakes.lake  # fixtures

AT_ONCE = ("--maintain", "--keep-snapshots", "0s")
HOUR_S = 3_600


def export_each(lake, node, texts):
    for text in texts:
        node.add(message(text))
        lake.export(node)


def maintain_beside(lake):
    Maintenance(lake.table(), 0, print).run_if_due()


def unused_files(lake):
    """The files that the metadata does not lead to. Those that it leads to must exist."""
    table = lake.table()
    used = {table.metadata_location, *(entry.metadata_file for entry in table.metadata.metadata_log)}
    for snapshot in table.snapshots():
        used.add(snapshot.manifest_list)
        for manifest in snapshot.manifests(table.io):
            used.add(manifest.manifest_path)
            used.update(entry.data_file.file_path for entry in manifest.fetch_manifest_entry(table.io))
    paths = {Path(path.removeprefix("file://")) for path in used}
    assert paths <= lake.files()
    return lake.files() - paths


def before_next_call(monkeypatch, module, name, act):
    original = getattr(module, name)

    def delayed(*arguments, **options):
        monkeypatch.setattr(module, name, original)
        act()
        return original(*arguments, **options)

    monkeypatch.setattr(module, name, delayed)


def test_files_are_merged_erased_text_leaves_and_an_idle_cluster_keeps_its_position(lake, clock):
    idle, node = Node(cluster_id="c2"), Node(secret := message("secret"))
    export_each(lake, idle, "x")
    lake.delete_in_engine("x")  # So no row proves the position, and a second reading would show.
    export_each(lake, node, "ab")
    node.remove(secret)
    clock.now_s += 10 * HOUR_S
    lake.export(node, "--maintain")
    assert 1 == len(lake.table().scan().plan_files())
    assert "replace" == lake.table().current_snapshot().summary.operation.value
    assert "secret" in lake.texts_on_disk()  # A query may still be reading the snapshot that was current until now.

    clock.now_s += HOUR_S
    lake.export(node, "--maintain")
    assert ["a", "b"] == lake.texts_on_disk()
    assert set() == unused_files(lake)

    clock.now_s += HOUR_S
    before = lake.table().metadata_location
    assert "exported 0 messages" in lake.export(idle, "--maintain")
    assert before == lake.table().metadata_location


def test_the_first_run_reports_no_deleted_file(lake):
    assert "deleted" not in lake.export(Node(message("a")), "--maintain")
    assert set() == unused_files(lake)


@pytest.mark.slow
def test_the_table_stops_growing_while_it_is_followed(lake, clock):
    """A week, with a round every six hours. Only a data file for each day remains."""
    node, rounds, sizes = Node(), count(1), {}

    def between_rounds():
        number = next(rounds)
        if number % 4 == 0:
            metadata = lake.files() - lake.files("*.parquet")
            sizes[number // 4] = (
                len(lake.table().snapshots()),
                len(metadata),
                sum(path.stat().st_size for path in metadata),
            )
        clock.now_s += 6 * HOUR_S
        node.add(message(str(number), day=clock.now_s // 86_400))
        return number < 28

    follow(node, between_rounds, maintains=True)

    assert sorted(map(str, range(1, 28))) == lake.texts()
    assert 6 + 4 == len(lake.table().scan().plan_files())
    for snapshots, files, size in sizes.values():
        assert snapshots <= 5
        assert files <= 40
        assert size <= 300_000


@pytest.mark.slow
def test_many_commits_within_an_hour_keep_few_metadata_files_and_few_files_of_today(lake, clock, monkeypatch):
    monkeypatch.setattr(small_file_compaction, "LEAST_FILES_TODAY", 10)
    node, rounds = Node(), count(1)

    def between_rounds():
        clock.now_s += 60
        node.add(message("heartbeat", day=20_001))
        return next(rounds) <= 18

    follow(node, between_rounds, maintains=True)

    assert ["heartbeat"] * 18 == lake.texts()
    assert 11 == len(lake.files("*.metadata.json"))
    assert 4 == len(lake.table().scan().plan_files())


@pytest.mark.slow
def test_late_records_do_not_rewrite_a_large_file(lake, monkeypatch):
    monkeypatch.setattr(small_file_compaction, "TINY_BYTES", 10_000)
    node = Node(*(message(f"order {number}") for number in range(3_000)))
    lake.export(node)
    large = lake.files("*.parquet")
    export_each(lake, node, "ab")
    lake.export(node, *AT_ONCE)

    assert large < lake.files("*.parquet")
    assert [2, 3_000] == sorted(task.file.record_count for task in lake.table().scan().plan_files())


@pytest.mark.slow
def test_without_the_option_snapshots_stay_and_a_warning_names_it(lake, clock):
    node = Node()
    export_each(lake, node, "a")
    with lake.edited_metadata() as metadata:
        (last,) = metadata["snapshots"]
        for number in range(2, export_command.SLOW_SNAPSHOTS + 1):
            last = last | {"snapshot-id": number, "parent-snapshot-id": last["snapshot-id"], "sequence-number": number}
            metadata["snapshots"].append(last)
        metadata["current-snapshot-id"] = metadata["refs"]["main"]["snapshot-id"] = number
        metadata["last-sequence-number"] = number
    clock.now_s += 48 * HOUR_S

    assert "add --maintain" in lake.export(node)
    assert export_command.SLOW_SNAPSHOTS == len(lake.table().snapshots())
    assert "warning" not in lake.export(node, "--maintain")
    assert 2 == len(lake.table().snapshots())
    assert ["a"] == lake.texts()


@pytest.mark.slow
def test_tags_and_branches_keep_their_files_also_if_they_are_made_during_the_expiry(lake, monkeypatch):
    node = Node(secret := message("secret"))
    export_each(lake, node, "abc")
    first, second, _ = (snapshot.snapshot_id for snapshot in lake.table().snapshots())
    lake.table().manage_snapshots().create_branch(second, "trial").commit()
    lake.delete_in_engine("a", branch="trial")
    node.remove(secret)
    before_next_call(
        monkeypatch,
        snapshot_expiry,
        "commit_snapshot",
        lambda: lake.table().manage_snapshots().create_tag(first, "v1").commit(),
    )

    assert "erased rows may stay in these tags or branches: trial" in lake.export(node, *AT_ONCE)
    assert set() == unused_files(lake)
    for ref, expected in {"v1": ["a", "secret"], "trial": ["b", "secret"], "main": ["a", "b", "c"]}.items():
        assert expected == sorted(lake.table().scan().use_ref(ref).to_arrow()["msg"].to_pylist())


def export_hourly(lake, node, clock, texts):
    """Returns the id of the snapshot of each text."""
    for text in texts:
        export_each(lake, node, text)
        clock.now_s += HOUR_S
    return dict(zip(texts, (snapshot.snapshot_id for snapshot in lake.table().snapshots()), strict=True))


def kept(lake, snapshots):
    return "".join(text for text, snapshot_id in snapshots.items() if lake.table().snapshot_by_id(snapshot_id))


@pytest.mark.parametrize("has_gap", [False, True])
def test_time_travel_to_an_expired_snapshot_does_not_read_an_older_tag(lake, clock, has_gap):
    node, start_s = Node(), clock.now_s
    snapshots = export_hourly(lake, node, clock, "abcd")
    lake.table().manage_snapshots().create_tag(snapshots["a"], "audit").commit()
    if has_gap:  # as 0.7.0 has left it
        lake.export(node, "--maintain", "--keep-snapshots", "9h")
        lake.table().maintenance.expire_snapshots().by_id(snapshots["b"]).commit()
    lake.export(node, "--maintain", "--keep-snapshots", "2h")

    assert lake.table().snapshot_as_of_timestamp((start_s + HOUR_S) * 1_000) is None
    assert snapshots["c"] == lake.table().snapshot_as_of_timestamp((start_s + 2 * HOUR_S) * 1_000).snapshot_id
    assert "acd" == kept(lake, snapshots)

    lake.table().manage_snapshots().remove_tag("audit").commit()
    lake.export(node, "--maintain", "--keep-snapshots", "2h")
    assert "cd" == kept(lake, snapshots)


@pytest.mark.parametrize(("expired", "logged"), [("a", "bcb"), ("c", "b")])
def test_a_rollback_is_a_gap_only_if_it_has_left_a_snapshot_that_is_gone(lake, clock, expired, logged):
    snapshots = export_hourly(lake, Node(), clock, "abc")
    lake.table().manage_snapshots().rollback_to_snapshot(snapshots["b"]).commit()
    lake.table().maintenance.expire_snapshots().by_id(snapshots[expired]).commit()
    snapshot_expiry.expire(lake.table(), set())

    assert [snapshots[text] for text in logged] == [entry.snapshot_id for entry in lake.table().history()[:-1]]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, "c"),
        ({"min_snapshots_to_keep": 2}, "bc"),
        ({"max_snapshot_age_ms": 2 * HOUR_S * 1_000}, "bc"),
        ({"min_snapshots_to_keep": 3, "max_snapshot_age_ms": 1}, "abc"),
        ({"max_ref_age_ms": HOUR_S * 1_000}, "c"),
        ({"min_snapshots_to_keep": 3, "max_ref_age_ms": HOUR_S * 1_000 - 1}, ""),
    ],
)
def test_a_branch_keeps_what_its_retention_asks_for(lake, clock, settings, expected):
    snapshots = export_hourly(lake, node := Node(), clock, "abc")
    lake.table().manage_snapshots().create_branch(snapshots["c"], "audit", **settings).commit()
    said = lake.export(node, *AT_ONCE)

    assert expected == kept(lake, snapshots)
    assert bool(expected) == ("audit" in lake.table().refs())
    assert bool(expected) != ("'audit'" in said)
    assert set() == unused_files(lake)


def test_the_retention_of_main_survives_commits_and_an_idle_table_comes_to_rest(lake):
    export_each(lake, node := Node(), "a")
    first = lake.table().current_snapshot().snapshot_id
    lake.table().manage_snapshots().create_branch(first, "main", min_snapshots_to_keep=3).commit()
    export_each(lake, node, "bc")
    lake.export(node, *AT_ONCE)
    before = lake.table().metadata_location
    lake.export(node, *AT_ONCE)

    assert 3 + 1 == len(lake.table().snapshots())  # The expiry itself adds one.
    assert before == lake.table().metadata_location


@pytest.mark.slow
def test_an_expiry_does_not_hide_a_rollback_from_another_cluster(lake):
    node, other = Node(), Node(cluster_id="c2")
    export_each(lake, other, "x")
    export_each(lake, node, "a")
    snapshot_id = lake.table().current_snapshot().snapshot_id
    export_each(lake, other, "y")
    lake.table().manage_snapshots().rollback_to_snapshot(snapshot_id).commit()
    lake.export(node, *AT_ONCE)
    assert ["a", "x"] == lake.texts_on_disk()

    assert "the table lacked 1 messages" in lake.export(other)
    assert ["a", "x", "y"] == lake.texts()


@pytest.mark.slow
@pytest.mark.parametrize("deletions", [0, 2, 5, 9])
def test_the_next_run_finishes_an_expiry_that_was_killed(lake, monkeypatch, deletions):
    node = Node(secret := message("secret"))
    export_each(lake, node, "a")
    lake.delete_in_engine("a")  # The files of another writer are found only through the plan.
    export_each(lake, node, "b")
    node.remove(secret)
    delete, calls = PyArrowFileIO.delete, count()
    with monkeypatch.context() as patch:
        patch.setattr(PyArrowFileIO, "delete", lambda *given: delete(*given) if next(calls) < deletions else 1 / 0)
        assert "the messages are exported, but" in lake.export(node, *AT_ONCE, code=1)
    assert unused_files(lake)
    lake.export(node, "--maintain")

    assert ["b"] == lake.texts_on_disk()
    assert set() == unused_files(lake)


@pytest.mark.slow
def test_the_files_of_a_killed_exporter_are_deleted_but_not_those_of_other_programs(lake):
    node = Node(secret := message("secret"))
    lake.before_next_commit(lambda: 1 / 0)
    lake.export(node, code=1)
    (abandoned,) = lake.files("*.parquet")
    uncommitted = Path(shutil.copy(abandoned, abandoned.with_name("00000-0-of-an-engine.parquet")))
    node.remove(secret)
    export_each(lake, node, "a")
    lake.export(node, *AT_ONCE)

    assert {uncommitted} == unused_files(lake)


@pytest.mark.slow
def test_an_exporter_commits_no_file_that_maintenance_has_taken_for_abandoned(lake):
    node, other = Node(), Node(cluster_id="c2")
    export_each(lake, node, "a")

    def overtake():
        other.add(message("x"))
        export_beside(lake, other)
        maintain_beside(lake)
        assert "b" not in lake.texts_on_disk()

    lake.before_next_commit(overtake)
    export_each(lake, node, "b")

    assert ["a", "b", "x"] == lake.texts()


@pytest.mark.slow
@pytest.mark.parametrize("rival", ["erasure", "append", "merge", "expiry"])
def test_another_writer_commits_during_a_merge(lake, monkeypatch, rival):
    node, other = Node(secret := message("secret")), Node(message("x"), cluster_id="c2")
    export_each(lake, node, "ab")

    def overtake():
        if rival == "erasure":
            node.remove(secret)
            export_beside(lake, node)
        if rival in {"append", "expiry"}:
            export_beside(lake, other)
        if rival == "merge":
            maintain_beside(lake)
        if rival == "expiry":  # It deletes the merged file, and leaves the small ones as they are.
            table = lake.table()
            snapshot_expiry.expire(table, {snapshot.snapshot_id for snapshot in table.snapshots()[:-1]})
            snapshot_expiry.Sweep(table).run(lambda: True)

    before_next_call(monkeypatch, small_file_compaction, "commit_snapshot", overtake)
    lake.export(node, *AT_ONCE)
    lake.export(other)

    assert ["a", "b", *["secret"] * (rival != "erasure"), "x"] == lake.texts()
    assert 2 == len(lake.table().scan().plan_files())


@pytest.mark.slow
def test_a_damaged_file_stops_the_maintenance_but_not_the_export(lake, clock, capsys):
    node, rounds = Node(), count()
    export_each(lake, node, "ab")
    min(lake.files("*.parquet")).write_bytes(b"rot")

    def between_rounds():
        clock.now_s += HOUR_S
        node.add(message("new", day=20_001))
        return next(rounds) < 2

    follow(node, between_rounds, maintains=True)

    assert 3 == capsys.readouterr().err.count("warning: the messages are exported, but")
    assert 4 == sum(task.file.record_count for task in lake.table().scan().plan_files())


@pytest.mark.slow
def test_the_files_of_other_tables_are_left_alone(lake, tmp_path):
    node = Node()
    export_each(lake, node, "ab")
    shutil.copytree(tmp_path / "threefold", tmp_path / "copy/threefold")
    assert "seems to be a copy" in lake.export(node, *AT_ONCE, code=1, XDG_STATE_HOME=str(tmp_path / "copy"))

    renamed = lake.files()
    lake.catalog.rename_table("logs.shop", "logs.old")  # The next logs.shop gets the same folder.
    for _ in range(5):
        node.add(message("c"))
        lake.export(node, *AT_ONCE)
    assert renamed == unused_files(lake)

    lake.table().transaction().set_properties({"gc.enabled": "false"}).commit_transaction()
    assert "gc.enabled" in lake.export(node, *AT_ONCE, code=1)
