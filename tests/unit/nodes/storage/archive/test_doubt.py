"""A node whose data folder may be a copy reads the archive, changes nothing there, and says so."""

import pytest

from common.errors import StoreError
from common.protocol.admin import TopicReport
from facade.status.backup_status import log_status
from facade.status.config_agreement import disagreements
from facade.status.safety_and_warnings import archive_warnings
from nodes.storage.archive import Bucket
from tests.support.facades.status_reports import report
from tests.support.storage.archived_logs import ENTRIES, IDS, archived, filled
from tests.support.stored_lines import fingerprint
from tests.unit.nodes.storage.archive.nodes import archived_ids
from tests.unit.nodes.storage.segments.journals import erase, everything

DOUBT = "it may be a copy"


async def test_an_erasure_reaches_the_archive_only_when_the_doubt_has_ended(memory_node, tmp_path):
    first, _ = await archived(memory_node)
    before = fingerprint(tmp_path / "bucket")
    first.open(DOUBT)

    await erase(first.journal, ENTRIES[:1])
    await first.rounds()
    with pytest.raises(StoreError, match=DOUBT):
        await first.archiver.flush()

    assert before == fingerprint(tmp_path / "bucket")
    assert ENTRIES[1:] == await everything(first.journal)
    first.open()
    await first.settle()
    assert IDS[1:] == archived_ids(tmp_path)


async def test_it_follows_the_uploads_of_a_peer_but_keeps_its_segments(memory_node):
    first, second = await filled(memory_node)
    second.open(DOUBT)

    await first.archiver.flush()
    await second.rounds()

    assert len(ENTRIES) == (await second.report()).messages
    second.bucket.requests_left = 0
    assert ENTRIES == await everything(second.journal)


async def test_the_status_warns_once_and_the_cluster_stays_safe(memory_node):
    first, second = await archived(memory_node)
    second.open(DOUBT)
    await second.rounds()
    nodes = {"a:1": first, "b:1": second}
    reports = {address: report(archive=await one.report()) for address, one in nodes.items()}

    (warning,) = archive_warnings(reports)

    assert "b:1" in warning
    assert DOUBT in warning
    assert DOUBT == reports["b:1"].archive.problem  # for the metric, and for facades of earlier releases
    assert 1 == log_status([TopicReport(topic="", messages=1, size_bytes=1)], reports, 0).folders_in_doubt
    assert [] == list(disagreements(reports))


def test_a_bucket_in_doubt_refuses_every_write(tmp_path):
    Bucket(tmp_path.as_uri()).create("kept", b"1")
    bucket = Bucket(tmp_path.as_uri(), DOUBT)

    with pytest.raises(StoreError, match=DOUBT):
        bucket.delete("kept")
    with pytest.raises(StoreError, match=DOUBT):
        bucket.create("new", b"2")

    assert b"1" == bucket.get("kept")
    assert bucket.get("new") is None
