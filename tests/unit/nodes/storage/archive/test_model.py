"""A seeded property test: with an archive, each kind of read at two nodes still equals that of a plain list."""

import random

import pytest

from nodes.storage.archive.bucket import Bucket
from nodes.storage.recovery.restore_from_bucket import restore_journal
from tests.support.nodes.journals import check_journal
from tests.support.nodes.runs import strings_in
from tests.support.storage.model import NOW_MS, SIZES, Model
from tests.unit.nodes.storage.archive.nodes import archived_ids, objects
from tests.unit.nodes.storage.segments.journals import everything


class ArchivedModel(Model):
    """The model's journal and a peer, which is often behind. They take turns as the uploader."""

    comparable = sorted  # the records of several origins are read in the order in which they reached the uploader

    def __init__(self, seed, node):
        options = {"sizes": SIZES, "now_s": NOW_MS / 1_000, "local_bytes": random.Random(seed).choice([0, 30_000])}
        self.node, self.peer = node("own", leads=True, **options), node("peer", **options)
        super().__init__(seed, SIZES)

    def open(self):
        self.node.open()
        self.tables, self.journal = self.node, self.node.journal

    async def archive(self):
        await self.node.settle()

    async def peer_archives(self):
        await self.peer.archiver.flush()
        await self.peer.catch_up(self.node)
        await self.peer.journal.engine.sealer.seal()
        await self.peer.settle()
        await self.node.archiver.flush()

    async def change_uploader(self):
        self.node.leads, self.peer.leads = self.peer.leads, self.node.leads

    async def compare_arrivals(self, arrived):
        """Archived messages have no arrival numbers."""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_every_read_equals_that_of_a_list(seed, node, tmp_path):
    """In the end the bucket has exactly these messages, and a restore has them, too."""
    model = ArchivedModel(seed, node)
    names = ["append", "back_date"] * 2 + ["seal", "repeat", "erase", "expire", "merge", "restart"]
    names += ["archive", "peer_archives", "change_uploader", "settle", "decide"]
    await model.append_history()
    await model.archive()
    for name in model.rng.sample(names * 2, 2 * len(names)):
        await model.do(name)
    await model.compare()
    model.node.now_s += 3_600
    model.peer.now_s += 3_600
    for _ in range(2):
        await model.peer_archives()
        await model.archive()
    await restore_journal(Bucket(f"file://{tmp_path}/bucket"), "test", tmp_path / "restored" / "journal.sqlite")

    expected = await everything(model.journal)
    assert [message.id for message in expected] == archived_ids(tmp_path)
    assert all(model.erased.isdisjoint(strings_in(file.read_bytes())) for file in objects(tmp_path))
    assert model.sets
    for other in (model.peer, node("restored")):
        assert expected == await everything(other.journal)
        await check_journal(other.journal)
