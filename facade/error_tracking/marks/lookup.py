"""Reads the marks, and the occurrences to which they apply, on behalf of a request.

The functions here raise ServiceError if no node answers.
"""

from collections.abc import Callable, Iterable, Sequence

from common import ids
from common.error_tracking.marks.error_states import MarksOnEvents, Occurrences, occurrences_from_rows, occurrences_plan
from common.error_tracking.marks.limited_lines import ready_for_marks
from common.error_tracking.marks.mark_storage import MARK_STORES, MarkIndex, MarkScope, StoredMark, marks_in_force
from common.error_tracking.tables_by_key import with_kind_keys
from common.protocol.log_message import Message
from common.protocol.search import Search
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KIND, TOPIC
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax.parser import parse_table
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.client.followed_topics import FollowedTopics
from facade.client.replicated_objects import FollowedTable
from facade.query.client.table_queries import tabulate

_BY_KIND = encoded_plan(
    with_kind_keys(parse_table(f"| stats count() by {TOPIC}, @service, {RECORD_KIND}", has_topics=True).plan)
)


class MarkTables:
    """The entries in the topics that hold marks.

    Attributes:
        ignores: every version of an ignore that was read, even if it is no longer in force.
    """

    def __init__(self) -> None:
        self.by_topic = {store.topic: FollowedTable(store) for store in MARK_STORES}
        self.ignores = MarkIndex(())

    def add_messages(self, messages: Iterable[Message]) -> None:
        for message in messages:
            entry = self.by_topic[message.topic].add_message(message)
            if entry and entry.mark and entry.mark.is_ignoring:
                self.ignores.add(entry.mark)


MARK_TABLES = FollowedTopics(tuple(store.topic for store in MARK_STORES), MarkTables)


def read_marks(client: Client, timing: Timing) -> list[StoredMark]:
    """Read the marks (decisions to ignore or resolve an error) in the client's topics, except expired ones."""
    tables = MARK_TABLES.read(client, timing).by_topic.values()
    return marks_in_force((entry for table in tables for entry in table.entries.values()), client.topics, ids.now_ms())


class OccurrenceReader:
    """Reads tables of occurrences for one request."""

    def __init__(
        self, client: Client, timing: Timing, must_end: Callable[[], bool], marks: Iterable[StoredMark] | None = None
    ) -> None:
        """With `marks`, logged copies follow their events, as far as that matters for these marks or for their kind."""
        self._marks_on_events = None if marks is None else MarksOnEvents(marks)
        self._client = client
        self._timing = timing
        self._must_end = must_end

    def kinds(self, search: Search) -> list[Occurrences]:
        """Count the matches of a search only by topic, service and kind, which is quicker than `read`."""
        request = Tabulate(after="", search=search, plan=_BY_KIND)
        with tabulate(self._client, request, self._timing, self._must_end) as table:
            return [
                Occurrences(MarkScope.of(topic, service), None, None, classify_record.listed(key or ""), count, 0)
                for topic, service, key, count in self._client.scheduler.paced(table.rows())
            ]

    def read(
        self,
        search: Search,
        after: str = "",
        before: str = "",
        step_ms: int = 0,
        limits: Sequence[str] = (),
        *,
        with_examples: bool = True,
    ) -> Sequence[Occurrences]:
        """Count the matches of a search by kind, topic, service, environment and release, and return these groups.

        `after` and `before` are exclusive bounds on the ids of the messages, and "" means no bound. The other
        arguments are as in `occurrences_plan`; a reader with marks adds the `limits` that they need by itself.
        """
        by_sender = self._marks_on_events is not None
        plan = occurrences_plan(step_ms, by_sender=by_sender, limits=limits, with_examples=with_examples)
        request = Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
        with tabulate(self._client, request, self._timing, self._must_end) as table:
            occurrences = list(occurrences_from_rows(plan, self._client.scheduler.paced(table.rows())))
        if self._marks_on_events is None:
            return occurrences

        marks = self._marks_on_events
        reads = ready_for_marks(occurrences, request, marks, step_ms=step_ms)
        try:
            request = next(reads)
            while True:
                with tabulate(self._client, request, self._timing, self._must_end) as table:
                    request = reads.send(table)
        except StopIteration as end:
            followed: list[Occurrences] = end.value
            return followed
