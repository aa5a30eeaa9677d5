"""The maintenance of an Iceberg table removes no snapshot, file or row that somebody may still need."""

import uuid
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pyarrow as pa
import pytest
from pyiceberg.exceptions import CommitStateUnknownException
from pyiceberg.table.refs import SnapshotRef

from common.errors import FatalError
from scripts.iceberg import commits, data_files, small_file_compaction, snapshot_expiry, snapshot_retention
from scripts.iceberg.maintenance import KEEP_PROPERTY, Maintenance
from scripts.iceberg.table_writer import TableWriter
from tests.support import lake as lakes
from tests.support.lake import Node, export_beside, message

lake, clock = lakes.lake, lakes.clock
FIVE_DAYS_MS = 5 * 86_400_000


# Which snapshots expire


def ref(kind, snapshot_id, **settings):
    return SnapshotRef(snapshot_id=snapshot_id, snapshot_ref_type=kind, **settings)


def table_with(refs=(), properties=(), log=((1, 10), (2, 20), (3, 30), (4, 40))):
    """`main` has the snapshots 1 to 4. The snapshots 5 and 6 branch off from 1. Snapshot N was made at 10 N ms."""
    snapshots = [
        SimpleNamespace(snapshot_id=number, parent_snapshot_id=parent, timestamp_ms=10 * number, manifest_list="a.avro")
        for number, parent in {1: None, 2: 1, 3: 2, 4: 3, 5: 1, 6: 5}.items()
    ]
    metadata = SimpleNamespace(
        table_uuid=uuid.uuid4(),
        current_snapshot_id=4,
        refs={"main": ref("branch", 4), **dict(refs)},
        snapshot_log=[SimpleNamespace(snapshot_id=number, timestamp_ms=time_ms) for number, time_ms in log],
    )
    return SimpleNamespace(metadata=metadata, properties=dict(properties), snapshots=lambda: snapshots)


@pytest.mark.parametrize(
    ("refs", "properties", "snapshot_ids", "names"),
    [
        ({}, {}, {1, 2, 3}, ""),
        ({"a": ref("tag", 2)}, {}, {1, 3}, ""),
        ({"a": ref("tag", 2), "b": ref("tag", 3)}, {}, {1}, ""),
        ({"a": ref("tag", 2, max_ref_age_ms=80)}, {}, {1, 3}, ""),
        ({"a": ref("tag", 2, max_ref_age_ms=79), "b": ref("tag", 3)}, {}, {1, 2}, "a"),
        ({"a": ref("tag", 2)}, {snapshot_retention.REF_AGE_PROPERTY: "80"}, {1, 3}, ""),
        ({"a": ref("tag", 2)}, {snapshot_retention.REF_AGE_PROPERTY: "1"}, {1, 2, 3}, "a"),
        ({"a": ref("tag", 2, max_ref_age_ms=80)}, {snapshot_retention.REF_AGE_PROPERTY: "1"}, {1, 3}, ""),
        ({"a": ref("branch", 6)}, {}, {1, 2, 3}, ""),
        ({"a": ref("branch", 6, min_snapshots_to_keep=1)}, {}, {1, 2, 3, 5}, ""),
        (
            {"a": ref("branch", 6, min_snapshots_to_keep=3)},
            {snapshot_retention.MIN_SNAPSHOTS_PROPERTY: "1"},
            {2, 3},
            "",
        ),
        ({"a": ref("branch", 6, max_snapshot_age_ms=50)}, {}, {1, 2, 3}, ""),
        ({"a": ref("branch", 6, max_snapshot_age_ms=49)}, {}, {1, 2, 3, 5}, ""),
        ({"main": ref("branch", 4, max_snapshot_age_ms=80)}, {}, {1}, ""),
        ({}, {snapshot_retention.MIN_SNAPSHOTS_PROPERTY: "3"}, {1}, ""),
        ({}, {snapshot_retention.MIN_SNAPSHOTS_PROPERTY: "0"}, {1, 2, 3}, ""),
    ],
)
def test_each_tag_and_branch_keeps_its_snapshots(refs, properties, snapshot_ids, names):
    expired = snapshot_retention.find_expired(table_with(refs, properties), now_ms=100, keep_ms=0)

    assert snapshot_ids == expired.snapshot_ids
    assert set(names) == expired.refs


def test_a_tag_without_an_age_stays_for_ever():
    assert {1, 3, 5, 6} == snapshot_retention.find_expired(table_with({"a": ref("tag", 2)}), 10**15, 0).snapshot_ids


@pytest.mark.parametrize(
    ("now_ms", "expected"),
    [(119, set()), (120, {1}), (139, {1, 2}), (FIVE_DAYS_MS + 149, {1, 2, 3}), (FIVE_DAYS_MS + 150, {1, 2, 3, 5})],
)
def test_a_snapshot_stays_after_its_replacement_and_a_staged_one_for_five_days(now_ms, expected):
    assert expected == snapshot_retention.find_expired(table_with(), now_ms, keep_ms=100).snapshot_ids


def test_a_snapshot_that_was_current_again_counts_from_its_last_replacement():
    table = table_with(log=[(1, 10), (2, 20), (3, 30), (4, 40), (1, 70), (4, 80)])

    assert {2, 3} == snapshot_retention.find_expired(table, now_ms=179, keep_ms=100).snapshot_ids


# A real table


@pytest.fixture
def table(lake, clock):  # noqa: ARG001
    """A table with one snapshot, whose only file has the rows a and b."""
    lake.export(Node(message("a"), message("b")))
    return lake.table()


def local(path):
    return Path(path.removeprefix("file://"))


def snapshot_ids(table):
    return {snapshot.snapshot_id for snapshot in table.refresh().snapshots()}


def expire_history(table):
    snapshot_expiry.expire(table, snapshot_ids(table) - {ref.snapshot_id for ref in table.refs().values()})


def sweep(table):
    assert snapshot_expiry.Sweep(table.refresh()).run(lambda: True)


def set_properties(lake, properties):
    with lake.edited_metadata() as metadata:
        metadata["properties"] |= properties


def uncommitted_file(table):
    (task,) = table.scan().plan_files()
    (file,) = data_files.write(table, task.file.partition[0], data_files.read(table, [task]))
    return file


def test_a_tag_keeps_its_files_even_if_it_is_made_during_the_expiry(lake, table):
    (first,) = snapshot_ids(table)
    lake.delete_in_engine("a")
    table.refresh()
    lake.table().manage_snapshots().create_tag(first, "audit").commit()
    with pytest.raises(commits.CONFLICTS):
        snapshot_expiry.expire(table, {first})
    commits.commit_snapshot(table.refresh())
    Maintenance(table, 0, print).run_if_due()
    assert 2 == len(table.scan().use_ref("audit").to_arrow())

    table.manage_snapshots().remove_tag("audit").commit()
    Maintenance(table, 0, print).run_if_due()
    assert ["b"] == lake.texts_on_disk() == lake.texts()


def test_snapshots_stay_as_long_as_the_option_the_table_or_the_default_says(lake, table, clock):
    (first,) = snapshot_ids(table)
    commits.commit_snapshot(table)

    def survives(keep_ms):
        Maintenance(table.refresh(), keep_ms, print).run_if_due()
        return first in snapshot_ids(table)

    clock.now_s += 3_599
    assert survives(None)
    clock.now_s += 3_600
    set_properties(lake, {KEEP_PROPERTY: "7200000"})
    assert survives(None)
    set_properties(lake, {KEEP_PROPERTY: "1"})
    assert survives(7_200_000)
    set_properties(lake, {"gc.enabled": "false"})
    with pytest.raises(FatalError, match="others may use its files"):
        survives(0)
    assert first in snapshot_ids(table)
    set_properties(lake, {"gc.enabled": "true"})
    assert not survives(None)


def test_an_orphan_is_deleted_only_if_it_is_ours_and_can_no_longer_be_committed(lake, table):
    abandoned = uncommitted_file(table)
    commits.commit_snapshot(table)
    pending = uncommitted_file(table)
    other_table = SimpleNamespace(metadata=SimpleNamespace(table_uuid=uuid.uuid4(), next_sequence_number=lambda: 1))
    names = (uuid.UUID(int=1, version=4), data_files.new_file_id(other_table))
    foreign = [local(pending.file_path).with_name(f"{name}.parquet") for name in names]
    for file in foreign:
        file.touch()
    before = lake.files("*.parquet")
    expire_history(table)
    sweep(table)

    assert {local(abandoned.file_path)} == before - lake.files("*.parquet")
    with pytest.raises(commits.OvertakenError):
        commits.commit_snapshot(table, added=[pending, abandoned])
    commits.commit_snapshot(table, added=[pending])


def test_the_fence_follows_the_oldest_snapshot_and_never_goes_back(lake, table):
    commits.commit_snapshot(table)
    snapshot_expiry.expire(table, set())
    assert 1 == commits.fence_of(table)
    set_properties(lake, {commits.FENCE_PROPERTY: "2"})
    snapshot_expiry.expire(table.refresh(), set())
    assert 2 == commits.fence_of(table)


def test_nothing_is_deleted_while_a_remaining_snapshot_cannot_be_read(lake, table, tmp_path):
    lake.delete_in_engine("a")
    expire_history(table)
    current = table.current_snapshot()
    before = lake.files()
    for path in (current.manifest_list, current.manifests(table.io)[0].manifest_path):
        away = local(path).rename(tmp_path / "away")
        with pytest.raises(FileNotFoundError):
            sweep(table)
        away.rename(local(path))
        assert before == lake.files()

    sweep(table)
    assert ["b"] == lake.texts_on_disk()


def test_a_file_outside_the_folders_of_the_table_stays(lake, table, tmp_path):
    lake.delete_in_engine("a")
    set_properties(lake, {"write.data.path": (tmp_path / "elsewhere").as_uri()})
    expire_history(table)
    sweep(table)

    assert ["a", "b", "b"] == lake.texts_on_disk()


def test_metadata_is_deleted_only_if_it_is_ours_and_older_than_the_log_and_the_table_allows_it(lake, table):
    set_properties(lake, {"write.metadata.previous-versions-max": "2"})
    commits.commit_snapshot(table.refresh())
    current = local(table.metadata_location)
    ours, foreign = (current.with_name(f"00000-{uuid.uuid4()}.metadata.json") for _ in range(2))
    ours.write_bytes(current.read_bytes())
    foreign.write_text("{}")
    for enabled, deleted in (("false", set()), ("true", {ours})):
        set_properties(lake, {"write.metadata.delete-after-commit.enabled": enabled})
        expire_history(table)
        watched = {ours, foreign, *(local(entry.metadata_file) for entry in table.metadata.metadata_log)}
        sweep(table)
        assert deleted == watched - lake.files()


@pytest.mark.parametrize("error", [commits.OvertakenError, CommitStateUnknownException, OSError, KeyboardInterrupt])
def test_the_files_of_a_failed_commit_stay_if_it_may_have_succeeded(error):
    table = Mock()
    with pytest.raises(error):
        commits.commit_with_retries(table, Mock(side_effect=error), Mock(), [Mock()])

    assert (error is commits.OvertakenError) == table.io.delete.called


@pytest.mark.parametrize("is_refreshed", [True, False])
def test_a_merge_replaces_no_files_that_another_writer_has_changed(lake, table, monkeypatch, is_refreshed):
    monkeypatch.setattr("time.sleep", Mock())
    commits.commit_snapshot(table, added=[uncommitted_file(table)])
    tasks = list(table.scan().plan_files())
    commits.commit_snapshot(lake.table(), removed=[tasks[1].file])
    with pytest.raises(commits.OvertakenError):
        small_file_compaction.merge(table.refresh() if is_refreshed else table, tasks)

    assert ["a", "b"] == lake.texts()


def test_an_erasure_spares_the_other_rows_of_a_file_and_the_same_id_of_another_cluster(lake, monkeypatch):
    erased = message("a")
    lake.export(Node(erased, message("b"), message("c")))
    export_beside(lake, Node(erased._replace(msg="twin"), cluster_id="c2"))
    monkeypatch.setattr(data_files, "READ_ROWS", 1)
    table = lake.table()
    small_file_compaction.merge(table, list(table.scan().plan_files()))

    assert 1 == TableWriter(table, "c1", None, None).delete(pa.array([erased.id]))
    assert ["b", "c", "twin"] == lake.texts()


def test_an_export_expires_nothing_unless_it_is_asked_to(lake, table, clock):
    commits.commit_snapshot(table)
    before = snapshot_ids(table)
    clock.now_s += 7_200
    node = Node(cluster_id="c2")
    for options in ((), ("--maintain", "--keep-snapshots", "3h")):
        lake.export(node, *options)
        assert before <= snapshot_ids(table)
    lake.export(node, "--maintain", "--keep-snapshots", "long", code=2)

    lake.export(node, "--maintain")
    assert before - snapshot_ids(table)
