"""Nodes that upload their segments to a bucket."""

import gzip

from common import ids
from common.protocol.replication import Record
from common.topics import key_prefix
from nodes.storage.archive.manifest import Head
from nodes.storage.archive.uploader import Uploader
from nodes.storage.value_types import Range, SegmentLimits
from tests.support.nodes.journals import ORIGIN, range_of
from tests.unit.nodes.storage.archive.nodes import GRACE_S
from tests.unit.nodes.storage.segments.journals import messages

ENTRIES = messages(3)
ROOMY = 10**9
SIZES = SegmentLimits(segment_rows=40, group_rows=20, large_parts=1)  # the spool holds 10 messages
FIRST = Head(1, "token")


async def uploader(node, entries=ENTRIES, **options):
    """A node that has archived some messages."""
    first = node("first", leads=True, **options)
    await first.journal.commit([range_of(entries)], None)
    await first.archiver.flush()
    return first


class TwoNodes:
    """An uploader and a follower. The first upload, which is always overdue, has been made."""

    def __init__(self, node, **options):
        self.first, self.second = (node(name, leads=name == "first", **options) for name in ("first", "second"))
        self.sent = []

    @classmethod
    async def started(cls, node, sizes=SIZES, **options):
        cluster = cls(node, sizes=sizes, **options)
        await cluster.send([""])
        await cluster.rounds()
        return cluster

    async def send(self, topics):
        """Commit a keyed message into each of some topics."""
        after = len(self.sent)
        pairs = zip(messages(after + len(topics))[after:], topics, strict=True)
        new = [message._replace(topic=topic) for message, topic in pairs]
        records = tuple(
            Record.of(message._replace(key=f"{key_prefix(message.topic)}k{number}"), number, 0, ids.now_ms())
            for number, message in enumerate(new, after + 1)
        )
        await self.first.journal.commit([Range(ORIGIN, after, after + len(new), records)], None)
        self.sent += new
        return new

    async def flood(self, *quiet):
        """A message into each quiet topic, and then a segment of `debug`; returns the former."""
        sent = await self.send([*quiet, *["debug"] * self.first.journal.engine.sizes.segment_rows])
        await self.first.journal.engine.sealer.seal("debug")
        await self.rounds()
        return sent[: len(quiet)]

    async def rounds(self):
        """Work as nodes do by themselves, and let the grace period pass."""
        await self.second.catch_up(self.first)
        for one in (self.first, self.second, self.first):
            while await one.archiver.step():
                pass
            one.now_s += GRACE_S


def spooled_text(tmp_path):
    """The content of all spools in the bucket."""
    return "".join(gzip.decompress(file.read_bytes()).decode() for file in (tmp_path / "bucket" / "spool").glob("*"))


def uploader_of(node, head=FIRST):
    made = Uploader(node.journal.engine, node.bucket, GRACE_S, lambda: node.now_s, lambda: node.has_all_peers)
    made.head = head
    return made
