"""Brings an Iceberg table up to date: first deletes the rows of erased messages, then appends the new messages.

One such pass is a *round*. It starts from the *checkpoint* in the table, which says how far the log has been exported.
A *gap* means that retention removed messages from the log before they were exported.
"""

import hashlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial

import pyarrow as pa
from msgspec.structs import replace
from pyiceberg.table import Table
from pyiceberg.table.refs import MAIN_BRANCH

from common import ids
from common.protocol.log_message import Message
from common.protocol.read_position import BEGINNING
from facade.client.client import Client
from scripts.iceberg.catalog import has_changed
from scripts.iceberg.checkpoint import Checkpoint
from scripts.iceberg.cluster_reader import ClusterFeed
from scripts.iceberg.commits import OvertakenError
from scripts.iceberg.resume_point import Start, find_start
from scripts.iceberg.table_schema import DAY_MS, ids_between, rows_of
from scripts.iceberg.table_writer import TableWriter

PART_SIZE = 4_000_000  # Messages with about this many characters are converted at once.
ROW_SIZE = 150  # what a row takes beside its text and its fields
COMMIT_PARTS = 8  # A commit has this many parts. Two commits are in memory: one is read while the other is written.
GAP = "gap: retention has removed messages before they were exported; export more often, or keep them longer"
POSSIBLE_GAP = "gap: retention has removed messages that the table may lack; export more often, or keep them longer"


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
        self._said: set[str] = set()
        self.appended = 0
        self.deleted = 0
        self.has_gap = False
        self.known_as = ""

    def catch_up(self) -> None:
        """Bring the table up to date. If another exporter of this cluster commits first, continue from there."""
        while True:
            try:
                self._round()
            except OvertakenError:
                continue
            except FileNotFoundError:
                if not has_changed(self._table):  # Otherwise, an expiry may have deleted the file.
                    raise
            else:
                return

    def _round(self) -> None:
        """Find where the last export ended, apply any new erasures, and copy the messages after that point."""
        feed = ClusterFeed(self._client)
        writer = TableWriter(self._table, feed.cluster_id(), self._cluster, self._client.topics)
        self.known_as = writer.cluster
        start = find_start(feed, writer)
        for sentence in start.notices:
            self._say_once(sentence)

        # The checkpoint has two positions in the log: up to where messages were copied, and up to where erasures were
        # applied. The second advances to the log's end, and must be committed even without new messages.
        checkpoint = start.checkpoint
        has_erasures = feed.may_have_erasures(checkpoint.erasures_position)
        if has_erasures:
            checkpoint = self._erase(feed, writer, start)
        self._copy(feed, writer, start, replace(checkpoint, erasures_position=feed.end), must_commit=has_erasures)

        # This is set if the saved checkpoint could not be trusted, so that the whole log was read again.
        if start.unproven_position is not None:
            self._say(
                f"read the log again: the table lacked {self.appended} messages, and had {self.deleted} erased ones"
            )

    def _erase(self, feed: ClusterFeed, writer: TableWriter, start: Start) -> Checkpoint:
        """Delete the rows of erased messages, and return the checkpoint updated with these erasures.

        The checkpoint has a hash of each day's erased ids, so only the days whose hash has changed are processed.
        """
        checkpoint = start.checkpoint

        # `applied` has the hashes of the days that are done. At BEGINNING none is trusted, so all days are processed.
        applied = {} if checkpoint.erasures_position == BEGINNING else checkpoint.erasure_digests
        digests = {}
        highest_id = ""
        for day, message_ids in feed.erased_by_day():
            # The third buffer of an Arrow string array has the bytes of all its strings.
            _, _, characters = message_ids.buffers()
            digests[day] = hashlib.blake2b(characters, digest_size=8).hexdigest()
            highest_id = message_ids[-1].as_py()
            if digests[day] != applied.get(day):
                self.deleted += writer.delete(message_ids)

        if self.deleted:
            self._warn_of_other_refs()

        # After a restore from a backup, the cluster may lack erasures that it had before. Remember these days, to warn
        # when their messages return to the table.
        lost = start.lost_erasures(digests)
        return replace(checkpoint, erasure_digests=digests, highest_erased_id=highest_id, lost_erasures=lost)

    def _warn_of_other_refs(self) -> None:
        """Warn if the table has tags or further branches, because rows are deleted only from the main branch."""
        names = sorted(self._table.refs().keys() - {MAIN_BRANCH})
        if names:
            self._say_once(f"warning: erased rows may stay in these tags or branches: {', '.join(names)}")

    def _warn_of_returning_rows(self, lost_erasures: Mapping[int, str], new_ids: pa.Array) -> None:
        """Warn if rows about to be appended may have been erased before, by erasures that the cluster has lost.

        That can happen after a restore. `lost_erasures` maps a day since 1970 to the highest id that may be affected.
        `new_ids` is ascending.
        """
        # Ids are ordered by time, so a day is a range of ids. Collect the new ids that fall into each affected range.
        suspects = []
        for day, highest_id in sorted(lost_erasures.items()):
            highest_id_of_day = min(highest_id, ids.first_id((day + 1) * DAY_MS))
            of_day = ids_between(new_ids, ids.first_id(day * DAY_MS), highest_id_of_day)
            if len(of_day):
                suspects.append(of_day)
        if suspects:
            of_first_day, of_last_day = suspects[0], suspects[-1]
            first = ids.time_text(of_first_day[0].as_py())
            last = ids.time_text(of_last_day[-1].as_py())
            self._say_once(
                f"warning: up to {sum(map(len, suspects))} erased messages from {first} to {last} return to the table, "
                "because the cluster has lost erasures; repeat these with `threefold erase`, and export again"
            )

    def _say_once(self, sentence: str) -> None:
        if sentence not in self._said:
            self._said.add(sentence)
            self._say(sentence)

    def _copy(
        self, feed: ClusterFeed, writer: TableWriter, start: Start, checkpoint: Checkpoint, *, must_commit: bool
    ) -> None:
        """Read the log from a checkpoint to its end, and append the messages to the table.

        Pages are collected into parts of about PART_SIZE, and COMMIT_PARTS parts make one commit. A second thread
        converts and commits them while the next pages are read. With `must_commit`, the checkpoint is committed even if
        there are no new messages.
        """

        def commit(parts: Sequence[Future[pa.Table]], position: str, *, is_last: bool) -> None:
            self.appended += writer.append(
                [part.result() for part in parts],
                replace(checkpoint, position=position),
                partial(self._warn_of_returning_rows, checkpoint.lost_erasures),
                is_repeat=start.unproven_position is not None,
                is_last=is_last,
            )

        position = checkpoint.position
        messages: list[Message] = []
        size = 0
        parts: list[Future[pa.Table]] = []
        has_more = True
        with ThreadPoolExecutor(max_workers=1) as thread:
            # Start with a task that does nothing, so that there is always a previous commit to wait for.
            last_commit = thread.submit(lambda: None)
            while has_more:
                page = feed.page(position)
                # A gap means that retention removed messages before they were exported. The server reports one as
                # `truncated`, but never on a read from the beginning, so then the earlier export's position is checked.
                may_have_gap = position == BEGINNING and start.has_gap(feed)
                position, has_more = page.next, page.more
                if page.truncated or may_have_gap:
                    self._say_once(POSSIBLE_GAP if may_have_gap else GAP)
                    self.has_gap = True
                    must_commit = True
                messages += page.entries
                size += sum([len(message.msg) + len(message.fields) + ROW_SIZE for message in page.entries])
                self._read += len(page.entries)
                self._report(self._read)

                # When a part is full, or the log ends, the thread converts its messages to rows.
                if size >= PART_SIZE or (messages and not has_more):
                    wait(parts[:-1])  # Messages take much more memory than rows, so only two parts may queue.
                    parts.append(thread.submit(rows_of, messages, writer.cluster))
                    messages = []
                    size = 0
                # When there are enough parts, or the log ends, the thread commits them with the position reached.
                if len(parts) == COMMIT_PARTS or (not has_more and (parts or must_commit)):
                    last_commit.result()  # If it has failed, no later position may be committed.
                    last_commit = thread.submit(commit, parts, position, is_last=not has_more)
                    parts = []
            last_commit.result()
