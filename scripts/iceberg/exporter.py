"""One round of the export: apply the new erasures, then append the new messages."""

import hashlib
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress

import pyarrow as pa
from msgspec.structs import replace
from pyiceberg.table import Table

from common.protocol.content import Message
from facade.client.client import Client
from scripts.iceberg.checkpoint import Checkpoint
from scripts.iceberg.feed import ClusterFeed
from scripts.iceberg.rows import rows_of
from scripts.iceberg.table import OvertakenError, TableWriter

PART_SIZE = 4_000_000  # Messages with about this many characters are converted at once.
ROW_SIZE = 150  # what a row takes beside its text and its fields
COMMIT_PARTS = 8  # A commit has this many parts. Two commits are in memory: one is read while the other is written.
GAP = "gap: retention has removed messages before they were exported; export more often, or keep them longer"


class IcebergExporter:
    """Exports the topics of a client.

    Args:
        cluster: the name that the user has given to the cluster, if any.
        say: gets sentences for the user.
        report: gets the number of messages that were read so far.

    Attributes:
        appended, deleted: the rows that it has committed.
        has_gap: retention was faster than this export.
        known_as: the name of the cluster in the table, after the first round.
    """

    def __init__(
        self,
        client: Client,
        table: Table,
        cluster: str | None,
        say: Callable[[str], object],
        report: Callable[[int], object],
    ) -> None:
        self._client = client
        self._table = table
        self._cluster = cluster
        self._say = say
        self._report = report
        self._read = 0
        self.appended = 0
        self.deleted = 0
        self.has_gap = False
        self.known_as = ""

    def catch_up(self) -> None:
        """Bring the table up to date. If another exporter of this cluster commits first, continue from there."""
        while True:
            feed = ClusterFeed(self._client)
            writer = TableWriter(self._table, feed.cluster_id(), self._cluster, self._client.topics)
            self.known_as = writer.cluster
            checkpoint = writer.checkpoint
            if feed.is_behind(checkpoint.position):  # A restore may have brought erased messages back.
                self._say("the cluster has an earlier state than at the last export, so its whole log is read again")
                checkpoint = Checkpoint()
            with suppress(OvertakenError):
                has_erasures = feed.may_have_erasures(checkpoint.erasures_position)
                if has_erasures:
                    checkpoint = replace(checkpoint, erasure_digests=self._erase(feed, writer, checkpoint))
                self._copy(feed, writer, replace(checkpoint, erasures_position=feed.end), must_commit=has_erasures)
                return

    def _erase(self, feed: ClusterFeed, writer: TableWriter, checkpoint: Checkpoint) -> dict[int, str]:
        """Delete the erased rows of each day whose erasures have changed, and return the digests of all days."""
        digests = {}
        for day, message_ids in feed.erased_by_day():
            _, _, characters = message_ids.buffers()
            digests[day] = hashlib.blake2b(characters, digest_size=8).hexdigest()
            if digests[day] != checkpoint.erasure_digests.get(day):
                self.deleted += writer.delete(message_ids)
        return digests

    def _copy(self, feed: ClusterFeed, writer: TableWriter, checkpoint: Checkpoint, *, must_commit: bool) -> None:
        """Append the messages after a checkpoint. A thread converts and commits them while the next ones are read."""

        def commit(parts: Sequence[Future[pa.Table]], position: str) -> None:
            self.appended += writer.append([part.result() for part in parts], replace(checkpoint, position=position))

        position = checkpoint.position
        messages: list[Message] = []
        size = 0
        parts: list[Future[pa.Table]] = []
        has_more = True
        with ThreadPoolExecutor(max_workers=1) as thread:
            last_commit = thread.submit(lambda: None)
            while has_more:
                page = feed.page(position)
                position, has_more = page.next, page.more
                if page.truncated:
                    self._say(GAP)
                    self.has_gap = True
                    must_commit = True
                messages += page.entries
                size += sum([len(message.msg) + len(message.fields) + ROW_SIZE for message in page.entries])
                self._read += len(page.entries)
                self._report(self._read)

                if size >= PART_SIZE or (messages and not has_more):
                    wait(parts[:-1])  # Messages take much more memory than rows, so only two parts may queue.
                    parts.append(thread.submit(rows_of, messages, writer.cluster))
                    messages = []
                    size = 0
                if len(parts) == COMMIT_PARTS or (not has_more and (parts or must_commit)):
                    last_commit.result()  # If it has failed, no later position may be committed.
                    last_commit = thread.submit(commit, parts, position)
                    parts = []
            last_commit.result()
