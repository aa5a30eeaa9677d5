"""Real clusters export to one Iceberg table, which Spark reads and maintains."""

import json
import os
import sys
import time
import uuid
from contextlib import ExitStack

import pytest
import urllib3
from pyarrow.fs import FileSelector
from pyiceberg.catalog import load_catalog
from pyiceberg.exceptions import NoSuchTableError

from tests.support import seaweedfs, spark
from tests.support.clusters import restore, running_cluster, wait_for_all_nodes
from tests.support.commands import objects, operate, run, run_as_operator, url
from tests.support.manual import blocks
from tests.support.served import Foreground
from tests.support.waiting import eventually

EXPORT = ("--iceberg", "logs.shop", "--catalog", "lake")
MAINTAIN = ("--maintain", "--keep-snapshots", "5s")
TABLES = {  # a query, and the same columns in SQL
    "stats count() by @service, @host, level": "service, host, level, count(*)",
    "stats sum(ms), distinct(user) by bin(1d), status, @topic": (
        "concat(to_date(time), 'T00:00:00.000Z'), fields['status'], topic, "
        "sum(int(fields['ms'])), size(collect_set(fields['user']))"
    ),
}


def configured(monkeypatch, folder, properties):
    """The catalog `lake`, which commands then find, too."""
    properties = {"uri": f"sqlite:///{folder}/catalog.db", **properties}
    for name, value in properties.items():
        monkeypatch.setenv("PYICEBERG_CATALOG__LAKE__" + name.upper().replace(".", "__").replace("-", "_"), value)
    return load_catalog("lake", **properties)


def write(cluster, step):
    """Store 40 records of three days."""
    records = [
        {"log": f"order {step} {n}", "time": time.time() - n % 3 * 86_400, "key": uuid.uuid4().hex, "shop": "lake"}
        | {"app": f"s{n % 4}", "hostname": f"h{n % 2}", "level": ("INFO", "WARNING")[n % 2], "ms": n}
        | {"status": 500 if n % 5 == 0 else 200, "user": f"u{n % 7}" if n else "ada"}
        for n in range(40)
    ]
    target = f"{url(cluster)}/v1/messages?msg_field=log&time_field=time&key_field=key"
    request = {"body": "\n".join(map(json.dumps, records)), "headers": {"Content-Type": "application/x-ndjson"}}
    eventually(lambda: urllib3.request("POST", target, timeout=60, **request).status == 200, timeout_s=120)


def erase(cluster, user):
    eventually(lambda: run(cluster, "erase", "--query", f"shop=lake user={user}", "--yes").returncode == 0)


def stored(cluster):
    return [[line["id"], line["msg"]] for line in objects(operate(cluster, "export"))]


def exported(catalog, condition):
    try:
        rows = catalog.load_table("logs.shop").scan(condition, ("id", "msg")).to_arrow()
    except (NoSuchTableError, FileNotFoundError):  # A follower may have expired the snapshot meanwhile.
        return []
    return sorted([row["id"], row["msg"]] for row in rows.to_pylist())


def export_under_faults(clusters, catalog, folder):
    """Two exporters follow `eu`, and one `us`. Each is killed while it has work, and so are nodes."""

    def wait_for(step):
        def has_arrived():
            for follower in followers:
                assert follower.process.poll() is None, follower.log.read_text()
            time.sleep(1)  # A scan is costly.
            return len(exported(catalog, f"msg = 'order {step} 0'")) >= len(clusters)

        eventually(has_arrived, timeout_s=240)

    followers = []
    with ExitStack() as stack:
        for number, (name, more) in enumerate([("us", MAINTAIN), ("eu", ()), ("eu", MAINTAIN)]):
            options = ["--config", clusters[name].path, "--cluster", name, "--follow", "--every", "1s"]
            command = [sys.executable, "-m", "scripts.cli", "export", *EXPORT, *options, *more]
            followers.append(Foreground(command, folder / f"exporter-{number}.log", env=os.environ))
            stack.callback(followers[-1].kill)
        for step in range(2):
            for cluster in clusters.values():
                write(cluster, step)
                erase(cluster, f"u{step}")
            if step == 1:
                followers.pop().kill()
                for cluster in clusters.values():
                    cluster.kill([1])
                    restore(cluster)
            wait_for(step)
        files = set(folder.glob("logs/shop/data/*/*"))
        for cluster in clusters.values():
            write(cluster, 2)
        eventually(lambda: set(folder.glob("logs/shop/data/*/*")) - files, timeout_s=120)  # A commit has begun.


@pytest.mark.needs(spark.PROGRAM, "javac")
def test_spark_finds_exactly_the_messages_of_two_clusters(embedded_cluster, tmp_path, monkeypatch):
    """The export also continues after Spark has run the statements of the manual."""
    page = "".join(blocks("docs/operate/iceberg.md", "# Export to Iceberg for SQL", "sql"))
    manual = page.replace("yesterday", "now").split(";")[:4]  # No orphan would be old enough for the last one.
    statements = {"all": "SELECT cluster, id, msg FROM lake.logs.shop"}
    for query, columns in TABLES.items():
        statements[query] = f"SELECT cluster, {columns} FROM lake.logs.shop WHERE fields['shop'] = 'lake' GROUP BY ALL"  # noqa: S608

    with configured(monkeypatch, tmp_path, {"warehouse": f"file://{tmp_path}"}) as catalog:
        with running_cluster(tmp_path, engine="embedded", nodes=1, keyed=True) as small:
            clusters = {"eu": embedded_cluster, "us": small}
            export_under_faults(clusters, catalog, tmp_path)
            expected = {name: [] for name in statements}
            for name, cluster in clusters.items():
                wait_for_all_nodes(cluster)
                erase(cluster, "u3")
                operate(cluster, "export", *EXPORT)
                expected["all"] += [[name, *row] for row in stored(cluster)]
                for query in TABLES:
                    rows = objects(run(cluster, "-o", "ndjson", "query", f"shop=lake | {query}", "--tz", "UTC").stdout)
                    assert rows, query
                    expected[query] += [[name, *row.values()] for row in rows]

        results = spark.spark_sql(tmp_path, statements | dict(enumerate(manual)))

        assert 1 == len(catalog.load_table("logs.shop").snapshots())
        erase(embedded_cluster, "u4")
        assert "exported 0 messages" in run_as_operator(embedded_cluster, "export", *EXPORT).stderr
        erase(embedded_cluster, "ada")  # Spark has deleted these rows.
        assert stored(embedded_cluster) == exported(catalog, "cluster = 'eu'")
        kept = sorted(row[1:] for row in expected["all"] if row[0] == "us" and not row[2].endswith(" 0"))
        assert kept == exported(catalog, "cluster = 'us'")
    for name, rows in expected.items():
        assert sorted(rows) == sorted(results[name]), name


@pytest.mark.needs(seaweedfs.PROGRAM)
def test_a_table_in_a_bucket(embedded_cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    # pyiceberg would ask Amazon for the region of the bucket only if `s3.resolve-region` were set, or no region.
    with seaweedfs.s3_server(tmp_path) as server:
        properties = {
            "warehouse": f"s3://{seaweedfs.BUCKET}/lake",
            "s3.endpoint": server.environ["AWS_ENDPOINT_URL"],
            "s3.region": server.environ["AWS_REGION"],
            "s3.access-key-id": seaweedfs.KEY,
            "s3.secret-access-key": seaweedfs.SECRET,
        }
        with configured(monkeypatch, tmp_path, properties) as catalog:
            for step in ("a", "b"):
                erase(embedded_cluster, "u5")
                write(embedded_cluster, step)
                operate(embedded_cluster, "export", *EXPORT, "--maintain", "--keep-snapshots", "0s")

            assert stored(embedded_cluster) == exported(catalog, "true")
            table = catalog.load_table("logs.shop")
            listed = table.io.fs_by_scheme("s3", seaweedfs.BUCKET).get_file_info(
                FileSelector(f"{table.location()}/data".removeprefix("s3://"), recursive=True)
            )
            in_bucket = {f"s3://{info.path}" for info in listed if info.is_file}
            assert {task.file.file_path for task in table.scan().plan_files()} == in_bucket
