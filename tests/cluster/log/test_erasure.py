"""Tests of erasing a message, on real clusters."""

import secrets

import pytest

from common import ids
from nodes.storage.recovery.backups.incremental_file_updates import back_up
from nodes.storage.recovery.copying_journal_files import copy_to_journal
from scripts.client import Client, RefusedError
from tests.support.cluster.stored_files import files_with
from tests.support.clusters import quiet, wait_for_all_nodes
from tests.support.commands import operate, run, url
from tests.support.waiting import eventually


def test_nothing_brings_an_erased_message_back(own_cluster, tmp_path):
    """Neither a restored backup, a node with an empty disk, an import nor anti-entropy; and no file has its text."""
    cluster, secret, backup = own_cluster, secrets.token_hex(), tmp_path / "backup"
    with Client(url(cluster)) as client:
        begin = client.page_since("now", {})["next"]
        line = f'{{"_msg":"{secret * 200}","user":"{secret}","_time":{ids.now_ms() - 600_000}}}\n'
        (stored,) = client.store([line.encode()], are_records=True)
        client.send("it stays")
        exported = [one for one in operate(cluster, "export").splitlines() if secret in one]
        wait_for_all_nodes(cluster)
        back_up(cluster.journal(1), backup)
        assert exported
        assert files_with(cluster, secret)

        assert 0 == run(cluster, "erase", stored["id"]).returncode
        eventually(lambda: not files_with(cluster, secret))
        wait_for_all_nodes(cluster)
        cluster.kill([1, 2])
        cluster.wipe([1, 2])
        copy_to_journal(backup, cluster.journal(1))
        cluster.start([1, 2], quiet)
        operate(cluster, "import", stdin=exported[0])
        wait_for_all_nodes(cluster)
        assert [0, 0, 0] == [one.repaired for one in cluster.verify()]

        eventually(lambda: not files_with(cluster, secret))
        assert ["it stays"] == [one["msg"] for one in client.page_since(begin, {})["messages"]]
        client.erase(stored["id"])  # it may be repeated
        with pytest.raises(RefusedError, match="404"):
            client.get(stored["id"])
        with pytest.raises(RefusedError, match="404"):
            client.erase(ids.new_id())
