"""Tests of `threefold export --iceberg`, with a node in memory and a real table."""

import json
import shutil

import duckdb
import pytest

from scripts.iceberg import exporter
from scripts.iceberg.cluster_reader import ClusterFeed
from scripts.iceberg.table_schema import BY_DAY, SCHEMA
from tests.support.lake import Node, local_lake, message
from tests.support.manual import blocks


@pytest.fixture
def lake(tmp_path, monkeypatch):
    with local_lake(tmp_path, monkeypatch) as lake:
        yield lake


def test_rows_have_the_names_of_queries_and_the_fields_as_sent(lake, capsys):
    fields = '{"app":"api","hostname":"h","level":"WARNING","v":1.1,"threefold.numbers":",,,1.10"}'
    paid = message("é\0\n", fields, topic="audit")
    said = lake.export(Node(paid, message("plain", day=3)), "--cluster", "eu")
    plain, row = lake.table().scan().to_arrow().sort_by("id").to_pylist()

    assert "2024-10-04T00:00:00+00:00" == row.pop("time").isoformat()
    assert [("app", "api"), ("hostname", "h"), ("level", "WARNING"), ("v", "1.10")] == row.pop("fields")
    assert [paid.id, "eu", "audit", "api", "h", "warn", "é\0\n"] == list(row.values())
    assert ["default", None, None, None, "plain", []] == list(plain.values())[3:]
    assert {3, 20_000} == {task.file.partition[0] for task in lake.table().scan().plan_files()}
    printed = {}
    exec("\n".join(line.strip() for line in said.splitlines()[2:5]), printed)  # noqa: S102
    printed["table"].catalog.close()
    assert "api" in capsys.readouterr().out


def test_the_erasures_of_every_page_are_listed(monkeypatch):
    monkeypatch.setattr("nodes.storage.write.erasures.PAGE_MESSAGES", 2)
    secrets = sorted(message("secret") for _ in range(3))
    node = Node(*secrets)
    for secret in secrets:
        node.remove(secret)

    ((_, erased),) = ClusterFeed(node.client()).erased_by_day()

    assert [secret.id for secret in secrets] == erased.to_pylist()


@pytest.mark.slow
def test_erasures_reach_the_table_and_a_gap_is_reported_once(lake):
    node = Node(message("old", day=1), secret := message("secret"), message("kept"))
    lake.export(node)
    node.remove(secret)
    node.add(missed := message("missed", day=2), message("new"))
    node.expire(missed)

    assert "gap:" in lake.export(node, code=1)
    assert ["kept", "new", "old"] == lake.texts()
    before = lake.table().metadata_location
    lake.export(node)
    assert before == lake.table().metadata_location


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster_id", "topics", "expected"), [("c1", None, "ab"), ("c1", ("audit",), "ab"), ("c2", None, "aabb")]
)
def test_another_exporter_commits_first(lake, cluster_id, topics, expected):
    """Each cluster has its messages once."""
    messages = message("a"), message("b", topic="audit")

    def overtake():
        client = Node(*messages, cluster_id=cluster_id).client().within(topics)
        exporter.IcebergExporter(client, lake.table(), None, print, int).catch_up()

    lake.before_next_commit(overtake)
    lake.export(Node(*messages))

    assert list(expected) == lake.texts()


@pytest.mark.slow
def test_a_message_that_is_erased_on_its_way_leaves_at_the_next_run_and_only_in_its_cluster(lake):
    node = Node(secret := message("secret"))
    lake.export(Node(secret, cluster_id="c2"))
    lake.before_next_commit(lambda: node.remove(secret))
    lake.export(node)
    lake.export(node)

    assert ["c2"] == lake.table().scan().to_arrow()["cluster"].to_pylist()


@pytest.mark.slow
def test_a_failed_commit_skips_nothing(lake, monkeypatch):
    monkeypatch.setattr("scripts.iceberg.cluster_reader.PAGE_MESSAGES", 1)
    monkeypatch.setattr(exporter, "PART_SIZE", 1)
    monkeypatch.setattr(exporter, "COMMIT_PARTS", 2)
    node = Node(*map(message, "abcde"))
    lake.before_next_commit(lambda: 1 / 0)
    lake.export(node, code=1)
    lake.export(node)

    assert list("abcde") == lake.texts()


@pytest.mark.slow
def test_other_topics_a_rollback_a_restore_and_a_wipe_neither_skip_nor_double(lake):
    first = message("a"), message("b", topic="audit")
    node = Node(*first)
    lake.export(node, "--topic", "audit", "--cluster", "eu")
    assert ["b"] == lake.texts()
    snapshot_id = lake.table().current_snapshot().snapshot_id
    lake.export(node)
    lake.table().manage_snapshots().rollback_to_snapshot(snapshot_id).commit()
    lake.export(node)
    assert ["a", "b"] == lake.texts()

    node.remove(first[0])
    lake.export(node)
    assert ["b"] == lake.texts()
    lake.export(Node(*first))
    assert ["a", "b"] == lake.texts()

    lake.export(Node(*first, message("c"), cluster_id="c2"), "--cluster", "eu")
    assert "as eu" in lake.export(node, "--cluster", "us", code=1)
    assert ["a", "b", "c"] == lake.texts()


def compact_and_expire(lake):
    """Leave the metadata as Spark does: one new snapshot with the same rows, which names its expired parent."""
    with lake.edited_metadata() as metadata:
        (last,) = (each for each in metadata["snapshots"] if each["snapshot-id"] == metadata["current-snapshot-id"])
        number = metadata["last-sequence-number"] = metadata["last-sequence-number"] + 1
        last |= {"snapshot-id": number, "parent-snapshot-id": last["snapshot-id"], "sequence-number": number}
        last["summary"] = {name: value for name, value in last["summary"].items() if "threefold" not in name}
        metadata |= {"snapshots": [last], "snapshot-log": [], "current-snapshot-id": number}
        metadata["refs"]["main"]["snapshot-id"] = number


def as_release_0_6(lake):
    with lake.edited_metadata() as metadata:
        (key,) = (key for key in metadata["properties"] if "checkpoint" in key)
        stored = json.loads(metadata["properties"][key])
        names = ("position", "erasures_position", "erasure_digests", "sequence_number")
        metadata["properties"][key] = json.dumps({name: stored[name] for name in names})


def roll_back(lake, snapshot):
    lake.table().manage_snapshots().rollback_to_snapshot(snapshot.snapshot_id).commit()


@pytest.mark.parametrize("has_new_message", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_rollback_is_noticed_after_its_snapshots_have_expired(lake, has_new_message):
    node = Node(secret := message("secret"), message("first"))
    lake.export(node)
    first = lake.table().current_snapshot()
    if has_new_message:
        node.add(message("paid"))
    node.remove(secret)
    lake.export(node)
    roll_back(lake, first)
    compact_and_expire(lake)
    said = lake.export(node)

    assert ["first", *["paid"] * has_new_message] == lake.texts()
    assert has_new_message == ("the table lacked 1 messages, and had 1 erased ones" in said)


@pytest.mark.slow
def test_rows_that_the_engine_has_deleted_stay_out_after_its_maintenance(lake):
    node = Node(message("ada"), message("bob"))
    lake.export(node)
    lake.delete_in_engine("ada")
    compact_and_expire(lake)

    assert "read again" not in lake.export(node)
    assert ["bob"] == lake.texts()


@pytest.mark.slow
def test_rows_of_another_exporter_do_not_hide_a_rollback(lake):
    node = Node(message("first"))
    lake.export(node)
    first = lake.table().current_snapshot()
    for each in (message("plain"), message("audited", topic="audit")):
        node.add(each)
        lake.export(node)
    roll_back(lake, first)
    compact_and_expire(lake)
    lake.export(node, "--topic", "audit")
    lake.export(node)

    assert ["audited", "first", "plain"] == lake.texts()


@pytest.mark.slow
def test_a_rollback_during_a_round_leaves_no_erased_row(lake):
    node = Node(secret := message("secret"), message("kept"))
    lake.export(node)
    first = lake.table().current_snapshot()
    node.remove(secret)
    lake.before_next_commit(lambda: lake.before_next_commit(lambda: roll_back(lake, first)))
    lake.export(node)

    assert ["kept"] == lake.texts()


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [True, False])
def test_a_rollback_reports_a_gap_only_if_retention_has_removed_its_rows(lake, is_lost):
    node = Node(old := message("old", day=1))
    lake.export(node)
    first = lake.table().current_snapshot()
    node.add(undone := message("undone", day=2), message("new"))
    lake.export(node)
    node.expire(undone if is_lost else old)
    roll_back(lake, first)

    assert is_lost == ("gap:" in lake.export(node, code=int(is_lost)))
    assert is_lost == ("undone" not in lake.texts())


@pytest.mark.sampled
@pytest.mark.parametrize("cluster_id", ["c1", "c1.elsewhere", "wiped"])
@pytest.mark.parametrize("is_lost", [True, False])
def test_a_restore_hides_no_gap_and_invents_none(lake, cluster_id, is_lost):
    saved = message("saved", day=1)
    lake.export(Node(saved, message("after the backup")), "--cluster", "eu")
    restored = Node(saved, cluster_id=cluster_id).restarted()
    restored.add(missed := message("missed", day=2), message("new"))
    restored.expire(missed if is_lost else saved)
    said = lake.export(restored, "--cluster", "eu", code=int(is_lost))

    assert is_lost == ("gap:" in said)
    assert ["after the backup", *["missed"] * (not is_lost), "new", "saved"] == lake.texts()
    assert "read again" not in lake.export(restored)


@pytest.mark.parametrize(
    ("cluster_id", "options"),
    [
        ("c1", ()),
        pytest.param("c1.elsewhere", (), marks=pytest.mark.slow),
        pytest.param("c1", ("--topic", "default"), marks=pytest.mark.slow),
    ],
)
def test_erased_rows_do_not_return_silently_after_a_restore_on_a_new_disk(lake, cluster_id, options):
    saved = [message("kept"), secret := message("secret")]
    node = Node(*saved)
    node.remove(secret)
    lake.export(node)
    restored = Node(*saved, cluster_id=cluster_id).restarted()

    assert "up to 1 erased messages from 2024-10-04" in lake.export(restored, *options)
    restored.remove(secret)
    restored.add(message("new", day=20_001))
    assert "warning" not in lake.export(restored, *options)
    assert ["kept", "new"] == lake.texts()


@pytest.mark.slow
def test_erased_rows_do_not_return_silently_when_a_wiped_cluster_imports_them_later(lake):
    node = Node(secret := message("secret"))
    node.remove(secret)
    lake.export(node, "--cluster", "eu")
    wiped = Node(message("new", day=20_001), cluster_id="c2", address="node:2")
    assert "warning" not in lake.export(wiped, "--cluster", "eu")
    wiped.add(secret)

    assert "up to 1 erased messages" in lake.export(wiped)


@pytest.mark.slow
def test_a_checkpoint_of_release_0_6_is_continued(lake):
    node = Node(secret := message("secret"), message("deleted in the engine"))
    lake.export(node)
    as_release_0_6(lake)
    lake.delete_in_engine("deleted in the engine")
    node.remove(secret)
    node.add(message("new"))
    lake.export(node, "--maintain", "--keep-snapshots", "0s")

    assert ["new"] == lake.texts_on_disk()
    assert "read again" not in lake.export(node)


@pytest.mark.parametrize(
    "log", ["idle", *(pytest.param(log, marks=pytest.mark.slow) for log in ("grown", "empty", "erased"))]
)
def test_a_log_is_read_again_only_once_and_without_a_false_gap(lake, log):
    node = Node(old := message("old", day=1), message("ada", day=2), bob := message("bob", day=3))
    lake.export(node)
    node.expire(bob if log == "empty" else old)
    if log == "erased":
        node.add(secret := message("secret"))
        lake.export(node)
        node.remove(secret)
        lake.delete_in_engine("secret")
    else:
        as_release_0_6(lake)
    if log == "grown":
        node.add(message("new"))
    compact_and_expire(lake)
    assert "read again" in lake.export(node)
    lake.delete_in_engine("ada")
    compact_and_expire(lake)

    assert "read again" not in lake.export(node)
    assert ["bob", *["new"] * (log == "grown"), "old"] == lake.texts()


@pytest.mark.slow
def test_a_position_keeps_its_proof_when_its_last_rows_are_erased(lake):
    node = Node(message("kept"))
    lake.export(node)
    node.add(secret := message("secret"))
    lake.export(node)
    node.remove(secret)
    lake.export(node)
    compact_and_expire(lake)

    assert "read again" not in lake.export(node)


@pytest.mark.slow
@pytest.mark.parametrize("second_target", [0, 1])
def test_a_rollback_is_noticed_after_the_log_was_read_again(lake, second_target):
    node = Node()
    snapshots = []
    for each in (message("a", day=2), message("b", day=3), message("late", day=1)):
        node.add(each)
        lake.export(node)
        snapshots.append(lake.table().current_snapshot())
    roll_back(lake, snapshots[0])
    lake.export(node)
    lake.table().manage_snapshots().set_current_snapshot(snapshots[second_target].snapshot_id).commit()
    compact_and_expire(lake)
    lake.export(node)

    assert ["a", "b", "late"] == lake.texts()


@pytest.mark.slow
def test_a_gap_after_a_rollback_is_reported_once_although_the_snapshots_have_expired(lake):
    node = Node(message("old", day=1))
    lake.export(node)
    first = lake.table().current_snapshot()
    node.add(undone := message("undone", day=2))
    lake.export(node)
    node.expire(undone)
    roll_back(lake, first)
    compact_and_expire(lake)
    assert "gap:" in lake.export(node, code=1)
    compact_and_expire(lake)

    assert "read again" not in lake.export(node)


@pytest.mark.slow
def test_a_copied_catalog_is_refused_and_changes_nothing(lake, tmp_path):
    node = Node(message("a"))
    lake.export(node)
    shutil.copytree(tmp_path / "threefold", tmp_path / "copy/threefold")
    before = lake.files()
    node.add(message("b"))

    assert "seems to be a copy" in lake.export(node, code=1, XDG_STATE_HOME=str(tmp_path / "copy"))
    assert before == lake.files()


@pytest.mark.slow
@pytest.mark.parametrize("original", ["moved", "linked", "replaced"])
def test_a_catalog_whose_table_lies_in_another_folder_keeps_working(lake, tmp_path, original):
    node = Node(message("a"))
    lake.export(node)
    old, new = tmp_path / "threefold/iceberg/catalog.db", tmp_path / "new/threefold/iceberg/catalog.db"
    new.parent.mkdir(parents=True)
    old.rename(new)
    if original == "linked":
        old.symlink_to(new)
    elif original == "replaced":
        lake.export(node)  # A new catalog gets another table in the same folder.
    node.add(message("b"))

    assert "exported 1 messages" in lake.export(node, "--maintain", XDG_STATE_HOME=str(tmp_path / "new"))


def test_mistakes_are_named_and_write_nothing(lake):
    node = Node(message("a"))
    assert "logs.shop" in lake.run(node, "--iceberg", "shop").stderr
    assert "--iceberg" in lake.run(node, "--follow").stderr
    assert "--iceberg" in lake.run(node, "--maintain").stderr
    assert "--maintain" in lake.export(node, "--keep-snapshots", "1h", code=2)
    assert "6h" in lake.export(node, "--maintain", "--keep-snapshots", "100", code=2)
    assert "no catalog 'prod'" in lake.export(node, "--catalog", "prod", code=1)
    assert "one of prod" in lake.export(node, code=1, PYICEBERG_CATALOG__PROD__URI="nonsense")
    assert "nonsense" in lake.export(node, code=1, PYICEBERG_CATALOG__DEFAULT__URI="nonsense")
    assert [] == lake.catalog.list_namespaces()

    lake.catalog.create_namespace("logs")
    foreign = lake.catalog.create_table("logs.shop", SCHEMA, partition_spec=BY_DAY)
    assert "was not made by" in lake.export(node, code=1)
    assert foreign.metadata_location == lake.table().metadata_location


@pytest.mark.slow
def test_the_recipe_for_duckdb_is_exact(lake, tmp_path):
    failed, erased = (message(text, '{"service":"web","status":500}') for text in ("failed", "erased"))
    node = Node(failed, failed, erased, message("plain"))
    node.remove(erased)
    (tmp_path / "messages.ndjson").write_text(lake.run(node).stdout)
    (query,) = blocks("docs/internals/storage.md", "## Reading the log with DuckDB", "sql")

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        assert [("web", 1, "failed")] == database.sql(query.replace("'messages", f"'{tmp_path}/messages")).fetchall()
