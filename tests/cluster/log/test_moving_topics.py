"""The archive, exports and imports keep topics. The tests build on each other's log, in their order."""

import gzip
import json
import time

import pytest

from nodes.storage.segments.catalog import topic_of
from tests.support.cluster.stored_files import NODES
from tests.support.clusters import compact_all, quiet, running_cluster, wait_for_all_nodes
from tests.support.commands import operate, run_as_operator
from tests.support.http_client import client
from tests.support.servers import metric_values, scrape
from tests.support.waiting import eventually

SETTINGS = """[storage]
segment_records = 500
assemble_s = 1
[archive]
url = "file://{}"
[topics.audit]
retention_days = 10000
erasable = false
[topics.debug]
"""
WAIT_S = 120


@pytest.fixture(scope="module")
def bucket(tmp_path_factory):
    """The folder of the archive."""
    return tmp_path_factory.mktemp("bucket")


@pytest.fixture(scope="module")
def flooded(bucket, tmp_path_factory):
    """A cluster that has uploaded a flood of `debug`, with some messages of `audit` and `default` before it."""
    with running_cluster(tmp_path_factory.mktemp("flooded"), engine="embedded", more=SETTINGS.format(bucket)) as made:
        post(made, "default", ["first"])
        compact_all(made)  # the next upload of quiet topics is then due in an hour
        post(made, "audit", ["login", "logout"])
        post(made, "default", ["second"])
        for batch in range(2):
            post(made, "debug", [f"flood {batch} {number}" for number in range(500)])
        eventually(lambda: archived(bucket, "debug") == 1_000, timeout_s=WAIT_S, pause=lambda: time.sleep(0.2))
        yield made


def post(cluster, topic, texts):
    """Store texts as soon as topics are usable."""
    body, headers = json.dumps([{"msg": text} for text in texts]).encode(), {"Content-Type": "application/json"}
    with client(cluster.settings.facade.address) as http:
        eventually(
            lambda: http.call("POST", f"/v1/messages?topic={topic}", body, headers).status < 300, timeout_s=WAIT_S
        )


def archived(bucket, topic):
    """The number of messages of a topic that were uploaded as objects."""
    manifests = (json.loads(gzip.decompress(file.read_bytes())) for file in bucket.glob("manifest/*.gz"))
    uploads = (slot["segment"] for manifest in manifests for slot in manifest["slots"] if slot["kept"])
    return sum(segment[3] for segment in uploads if topic_of(segment[0]) == topic)


def exported(cluster, *options):
    """The lines of an export."""
    return list(map(json.loads, operate(cluster, "export", *options).splitlines()))


def test_the_bucket_alone_restores_quiet_topics_that_have_no_object(flooded, bucket):
    """The other nodes copy the restored one, and all agree."""
    before = exported(flooded)
    assert 0 == archived(bucket, "audit")
    flooded.kill(NODES)
    flooded.wipe(NODES)
    operate(flooded, "restore", f"file://{bucket}")
    flooded.start(NODES, quiet)

    assert 1_004 == len(before)
    assert before == exported(flooded)
    wait_for_all_nodes(flooded)
    operate(flooded, "cluster", "verify")


def test_the_status_and_the_metrics_have_the_settings_and_the_content_of_a_topic(flooded):
    """The nodes have them from config.toml, and agree on them."""
    expected = {"name": "audit", "messages": 2, "retention_days": 10_000, "erasable": False}
    with client(flooded.settings.facade.address) as http:
        expected["oldest"] = http.call("GET", "/v1/messages?topic=audit").document["messages"][0]["time"]
        eventually(
            lambda: any(
                expected.items() <= topic.items() for topic in http.call("GET", "/v1/cluster").document["topics"]
            )
        )
    for address in flooded.settings.metrics.logging_service:
        assert 10_000 * 86_400 == metric_values(scrape(address))['threefold_topic_retention_seconds{topic="audit"}']


def test_export_and_import_take_a_topic(flooded):
    """A misspelled one is an error, not an empty export or an import into `default`."""
    line = json.dumps({"id": "01a20c21-40b9-743e-8cff-65c316df4a96", "msg": "imported"})
    refused = [run_as_operator(flooded, name, "--topic", "adit", stdin=line) for name in ("export", "import")]
    operate(flooded, "import", "--topic", "audit", stdin=line)

    assert all(ended.returncode and "the topics are default, audit, debug" in ended.stderr for ended in refused)
    audit = [("audit", text) for text in ("imported", "login", "logout")]
    lines = exported(flooded, "--topic", "audit,default")
    assert {*audit, (None, "first"), (None, "second")} == {(line.get("topic"), line["msg"]) for line in lines}
