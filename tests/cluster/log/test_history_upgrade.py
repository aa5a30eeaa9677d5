"""An upgrade takes over the journals, backups and buckets of the earlier format of the archive."""

import shutil
from typing import NamedTuple

import pytest

from tests.support.history import history_cluster, repeating, wait_until
from tests.support.ledger import Consumer, Ledger
from tests.support.s3 import s3_mock
from tests.support.versions import checkout_of

pytestmark = pytest.mark.needs("git")

EARLIER = "4a33425"


class Legacy(NamedTuple):
    """Something that the earlier version has written: its ledger, its files, and the objects in the bucket then."""

    ledger: Ledger
    folder: object
    objects: dict


@pytest.fixture(scope="module")
def s3():
    """The bucket, which this process and those that it starts are set up to use."""
    with s3_mock() as server, server.in_environment():
        yield server


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """The files of the earlier version."""
    return checkout_of(EARLIER, tmp_path_factory.mktemp("earlier"))


def settings(s3=None):
    """Small segments; with a bucket, only some of them stay on the disk."""
    return {"segment_records": 2_000, "archive": s3 and {"url": s3.url, "local_gb": 0.0002}}


def write_unsealed(ledger):
    """Store a block and keyed rows, too few to be sealed soon, and erase one message of each and a sealed one."""
    sealed = next(iter(ledger.stored))
    for message_id in (sealed, ledger.ship_now(600)[7], ledger.ship_now(50, keyed=True)[7]):
        ledger.erase(message_id)


@pytest.fixture(scope="module")
def legacies(s3, checkout, tmp_path_factory):
    """What the earlier version has left, by kind. The cluster of their ledgers is down, and now runs this version."""
    folder, legacies = tmp_path_factory.mktemp("legacy"), {}
    with history_cluster(folder, nodes=1, checkout=checkout, **settings()) as cluster:
        ledger = Ledger(cluster)

        def write_sealed():
            for _ in range(3):
                ledger.ship_mixture()
            cluster.compact_all()

        def keep_journal(kind):
            cluster.end()
            legacies[kind] = Legacy(ledger.copy(), shutil.copytree(cluster.folder, folder / kind), dict(s3.objects))

        write_sealed()
        write_unsealed(ledger)
        cluster.operate("backup", folder / "backup")
        legacies["backup"] = Legacy(ledger.copy(), folder / "backup", {})
        keep_journal("journal")

        cluster.configure(**settings(s3))
        cluster.launch()
        write_sealed()
        ledger.erase(next(iter(ledger.stored)))
        cluster.compact_all()
        legacies["bucket"] = Legacy(ledger.copy(), None, dict(s3.objects))
        write_unsealed(ledger)
        keep_journal("journal and bucket")

        cluster.checkouts.clear()
        yield legacies


@pytest.mark.parametrize("kind", ["journal", "backup", "bucket", "journal and bucket"])
def test_what_the_earlier_version_has_written_opens_whole(legacies, s3, kind):
    """Keys are still replayed and erased messages stay erased, also after this version has added to it."""
    ledger, folder, objects = legacies[kind]
    cluster, s3.objects = ledger.cluster, dict(objects)
    cluster.configure(**settings(s3 if "bucket" in kind else None))
    shutil.rmtree(cluster.folder)
    try:
        if "journal" in kind:
            shutil.copytree(folder, cluster.folder)
            cluster.launch()
        else:
            cluster.restore(folder or s3.url)
        ledger.assert_all_reads()

        ledger.erase(next(iter(ledger.stored)))
        ledger.ship_mixture()
        cluster.compact_all()
        if "bucket" in kind:
            cluster.restore(s3.url)
        ledger.assert_all_reads()
    finally:
        cluster.end()


def test_a_rolling_upgrade_under_batches_with_an_archive_loses_nothing(tmp_path, checkout, s3):
    """Both versions store, erase and upload side by side. Afterwards the bucket alone restores the log."""
    s3.objects = {}
    with history_cluster(tmp_path, checkout=checkout, **settings(s3)) as cluster:
        ledger, consumer = Ledger(cluster), Consumer(cluster)
        for _ in range(2):
            ledger.ship_mixture()
        cluster.compact_all()

        def write():
            ledger.erase(ledger.ship_now(600)[7])
            ledger.ship_now(100, keyed=True)

        def upgrade(name):
            del cluster.checkouts[name]
            cluster.restart(name)

        with repeating(write, pause_s=0.5):
            for name in ("registry-1", "messages-1", "logging-1", "logging-2", "logging-3"):
                upgrade(name)
                enough = len(ledger.stored) + 2_000  # for a segment
                wait_until(lambda enough=enough: len(ledger.stored) > enough)
        upgrade("facade")
        cluster.checkouts.clear()
        write()

        assert set() == ledger.stored.keys() - consumer.catch_up().keys()
        ledger.assert_all_reads()
        cluster.compact_all()
        cluster.restore(s3.url)
        ledger.assert_all_reads()
