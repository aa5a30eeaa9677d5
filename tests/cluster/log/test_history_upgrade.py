"""What each earlier release has stored opens after a full stop."""

import contextlib
import json

import pytest

from common.security.tokens import digest_of
from scripts.launcher.free_ports import write_config
from tests.support.clusters import quiet, up_until_killed
from tests.support.commands import operate
from tests.support.forking import ForkedCluster
from tests.support.history import HistoryCluster, wait_until
from tests.support.http_client import CLIENT_ERRORS, client
from tests.support.receiver import Receiver
from tests.support.s3 import s3_mock
from tests.support.shipper import BLOCK, Shipper
from tests.support.stored_objects import StoredObjects
from tests.support.versions import RELEASES, checkout_of, start_unready

pytestmark = pytest.mark.needs("git")

TEXTS = ["first", "zweite Zeile\nÄÖß 😀", "last"]
WITH_SEGMENTS = list(RELEASES)[list(RELEASES).index("0.2.0") :]
WITH_MANY_FIELDS = (*WITH_SEGMENTS[:3], WITH_SEGMENTS[-1])  # The search index changed most in the first ones.


@pytest.mark.parametrize("release", WITH_SEGMENTS)
def test_the_segments_backups_and_buckets_of_a_release_open_whole(tmp_path, release):
    """Keys are still replayed and erased messages stay erased, also after this version has added to the data.

    Its rules, saved searches, tokens, DSN keys and marks still apply. No rule reports an error that it already knew.
    """
    with s3_mock() as s3, s3.in_environment(), Receiver() as receiver:
        settings = {"segment_records": 400, "archive": {"url": s3.url, "local_gb": 0.00002}}
        cluster = HistoryCluster(tmp_path, nodes=1, **settings)
        parts = ["cli", *(spec.name for spec in cluster.specs)]
        cluster.checkouts = dict.fromkeys(parts, checkout_of(RELEASES[release], tmp_path))
        shipper = Shipper(cluster)
        stored_objects = StoredObjects(release, shipper, receiver)
        with up_until_killed(cluster):
            with stored_objects.storing():
                shipper.ship_mixture()
                if release in WITH_MANY_FIELDS:
                    shipper.ship_many_fields()
            cluster.operate("cluster", "compact")
            archived = shipper.copy(), dict(s3.objects)
            for message_id in (min(shipper.stored), shipper.ship_now(BLOCK)[7], shipper.ship_now(9, keyed=True)[7]):
                shipper.erase(message_id)  # in a segment, a block and a row
            cluster.operate("backup", tmp_path / "backup")
            cluster.end()
            backed_up = shipper.copy(), dict(s3.objects)

            cluster.checkouts.clear()
            cluster.launch()
            shipper.assert_messages()
            stored_objects.assert_rules_are_unchanged()
            stored_objects.assert_whole()
            stored_objects.provoke_rules()
            shipper.erase(min(shipper.stored))
            shipper.ship_now(10)
            cluster.compact()
            shipper.assert_all_reads()
            stored_objects.assert_rules_have_notified()

            for source, (expected, objects) in {tmp_path / "backup": backed_up, s3.url: archived}.items():
                cluster.end()
                s3.objects = objects
                if source != s3.url:
                    assert "would restore" in cluster.operate("backup", "--verify", source)
                cluster.restore(source)
                expected.assert_messages()
                expected.assert_keys_are_replayed()
                stored_objects.assert_whole()


def test_the_events_and_narrow_marks_of_0_9_outlive_an_upgrade_and_a_restore(tmp_path):
    """Its backup has them, and so has its bucket. The event's kind was `Error` then, so the mark must be converted."""
    key = "1" * 32
    event = {"event_id": "a" * 32, "exception": {"values": [{"type": "Error", "value": "the bank is down"}]}}

    def call(method, path, document=None):
        status, reply = cluster.request(method, path, document)
        assert status < 300, reply
        return reply

    def send(**members):
        project = cluster.get("/v1/dsn-keys")["keys"][0]["project"]
        call("POST", f"/api/{project}/store/?sentry_key={key}", event | members)

    def open_environments():
        return [row["environments"] for row in cluster.get("/v1/patterns", by="kind", marks="open")["patterns"]]

    def stored():
        send(environment="staging")  # A repeated event is stored once.
        wait_until(lambda: [["production"]] == open_environments())  # The mark is converted in the background.
        events = [(message["id"], message["fields"]) for message in cluster.messages()]
        members = "id", "topic", "service", "kind_hash", "state", "time", "until", "environment", "next_release"
        marks = [[mark[name] for name in members] for mark in cluster.get("/v1/marks")["marks"]]
        return events, marks

    with s3_mock() as s3, s3.in_environment():
        cluster = HistoryCluster(tmp_path, nodes=1, archive={"url": s3.url})
        parts = ["cli", *(spec.name for spec in cluster.specs)]
        cluster.checkouts = dict.fromkeys(parts, checkout_of(RELEASES["0.9.0"], tmp_path))
        with up_until_killed(cluster):
            call("PUT", "/v1/dsn-keys/shop", {"service": "shop", "sha256": digest_of(key)})
            send(environment="staging")
            send(environment="production", event_id="b" * 32)
            mark = {"kind": "Error", "service": "shop", "state": "ignored", "environment": "staging"}
            call("POST", "/v1/marks?topic=default", mark)
            expected = stored()
            cluster.operate("cluster", "compact")
            cluster.operate("backup", tmp_path / "backup")
            cluster.end()
            objects = dict(s3.objects)

            cluster.checkouts.clear()
            cluster.launch()
            assert expected == stored()
            for source in (tmp_path / "backup", s3.url):
                cluster.end()
                s3.objects = dict(objects)
                cluster.restore(source)
                assert expected == stored()


@pytest.mark.parametrize("release", ["db34e4d", "50c0d90", "b5032b9"])
def test_the_journal_of_a_release_keeps_its_messages_and_keys(tmp_path, release):
    """Also if its folder has moved, and commands get that folder before the first start."""
    with stopped_cluster(tmp_path, nodes=1) as cluster:
        checkout, address = checkout_of(release, tmp_path), cluster.settings.facade.address
        registry, _, node, facade = cluster.specs
        for spec in (registry, node, facade):
            start_unready(cluster, spec, checkout)
        ids = [post_with_key(address, text) for text in TEXTS]
        cluster.end()

        moved = cluster.folder.rename(tmp_path / "moved")
        (cluster.folder / "logs").mkdir(parents=True)
        if release != "db34e4d":  # Its messages.sqlite becomes a journal only at the first start.
            assert str(moved) in operate(cluster, "repair", "--dry-run", "--data", moved)
            assert str(moved) in operate(cluster, "backup", tmp_path / "backup", "--data", moved)
        cluster.path.write_text(cluster.path.read_text() + '[storage]\ndirectory = "moved"\n')
        cluster.up(quiet)

        assert ids == [post_with_key(address, text) for text in TEXTS]
        with client(address) as http:
            messages = http.call("GET", "/v1/messages").document["messages"]
        assert list(zip(ids, TEXTS, strict=True)) == [(message["id"], message["msg"]) for message in messages]


@contextlib.contextmanager
def stopped_cluster(folder, *, nodes):
    """A cluster with only the settings that all releases know. Its processes are killed at the end of the block."""
    write_config(folder / "config.toml", nodes=nodes)
    with contextlib.closing(ForkedCluster(folder / "config.toml", engine="embedded")) as cluster:
        try:
            yield cluster
        finally:
            cluster.end()


def post_with_key(address, text):
    """Post one of the TEXTS until a facade acknowledges it, and return its id."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": f"key-{TEXTS.index(text)}"}

    def attempt():
        with contextlib.suppress(*CLIENT_ERRORS), client(address) as http:
            reply = http.call("POST", "/facade", json.dumps({"msg": text}).encode(), headers)
            return reply.status == 200 and reply.document["uuid"]

    return wait_until(attempt)
