"""Sends the queries of one error's page to the logging nodes, and notes when a limit has cut an answer short."""

import copy
import functools
import time
from collections.abc import Sequence
from typing import Any, NamedTuple, Self

import falcon
from msgspec.structs import replace

from common import ids
from common.error_tracking.marks.error_states import Occurrences
from common.error_tracking.marks.mark_storage import StoredMark
from common.error_tracking.tables_by_key import with_kind_keys
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.counting_entries import each_entry_once
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.syntax import parser
from facade.error_tracking.marks.lookup import OccurrenceReader
from facade.query import long_entries, paging, search_params
from facade.query.client.parallel_scans import DividedScan
from facade.query.client.table_queries import tabulate
from facade.query.handler_dependencies import QueryServices
from facade.query.messages_to_json import Presenter
from facade.query.schema import MessageBody

SEARCH_S = 6.0  # A page makes up to five searches that can take long, and proxies close a silent connection after 60 s.
SHOWN_PARTS = 32  # of a long entry, which is 2 MB
_EXTRAS = frozenset(("error", "level", "service", "text"))


class IdBounds(NamedTuple):
    """Two exclusive bounds on the ids of messages. An empty one means no bound."""

    after: str = ""
    before: str = ""

    @classmethod
    def of_times(cls, first_ms: int, last_ms: int) -> "IdBounds":
        """Return exclusive bounds that lie just outside `first_ms` and `last_ms`, so both times are included."""
        after = ids.last_id(first_ms - 1) if first_ms > 0 else ""
        before = ids.first_id(last_ms + 1) if last_ms < ids.HIGHEST_MS else ""
        return cls(after, before)


class PageReader:
    """Reads the log for one request, within its topics. Its methods raise UnavailableError.

    Attributes:
        client: reads the request's topics, and may use a recent lookup of the nodes.
        omissions: a sentence for each way in which the page is incomplete.
    """

    def __init__(self, services: QueryServices, request: falcon.Request) -> None:
        self.omissions: list[str] = []
        self._services = services
        self._extras = _EXTRAS | {"record"} if search_params.wants_record(request.params) else _EXTRAS

        # A handler's `services` are already limited to the topics that the token may read and that `?topic=` selects.
        self.client = services.client.reusing_lookups()

        # `in_all_topics` needs a client that ignores `?topic=`. A client can only be narrowed, so start again from the
        # server's unrestricted one (in `context.services`), and limit it to the token's topics (`context.topics`).
        self._all_topics_client = request.context.services.client.within(request.context.topics).reusing_lookups()
        self._timing = request.context.timing
        self._must_end = request.context.must_end

    def in_all_topics(self) -> Self:
        """Return a reader of all topics that the token may read, whatever `?topic=` says. It shares `omissions`."""
        widened = copy.copy(self)
        widened.client = self._all_topics_client
        return widened

    def message(self, message_id: str) -> Message | None:
        """Fetch a message by its id, or the first part of its entry. Return None if this reader's topics lack it."""
        message = self.client.find(message_id, self._timing)[0]
        return message and long_entries.parts_of(self.client, message, self._timing, most=1)[0]

    def whole_entry(self, message: Message) -> Message:
        """Return a message with the texts of its later parts, if it has any."""
        parts = long_entries.parts_of(self.client, message, self._timing, most=SHOWN_PARTS + 1)
        if len(parts) > SHOWN_PARTS:
            self.omissions.append(f"Only the first {SHOWN_PARTS} parts of this long message are shown.")
        return long_entries.joined(parts[:SHOWN_PARTS])

    def matches(self, query: str, message: Message) -> bool:
        """Ask a node whether a query selects a message, so that the answer agrees with that node's counts."""
        return bool(self.messages(query, IdBounds(*ids.around(message.id)), 1))

    def messages(self, query: str, bounds: IdBounds, limit: int, *, newest_first: bool = False) -> list[Message]:
        """Return up to `limit` matches. If time runs out first, return those found so far, and note the omission."""
        search = search_params.Query(*bounds, newest_first=newest_first, search=each_entry_once(self._search(query)))
        found: list[Message] = []
        deadline_s = time.monotonic() + SEARCH_S
        request = search.request(limit)
        while True:
            wanted = limit - len(found)
            with DividedScan(self.client, request, Page, self._timing, wanted=wanted) as scan:
                page = paging.fill_page(scan, wanted, self._must_end)
            found += page.entries
            if page.next is None or len(found) >= limit:
                return found
            if time.monotonic() >= deadline_s or self._must_end():
                self.omissions.append("A search ran out of time, so occurrences or related lines may be missing.")
                return found
            # The scan has stopped at the id `page.next`, so continue from there in the same direction.
            request = replace(request, before=page.next) if newest_first else replace(request, after=page.next)

    def table(self, query: str, stages: str, bounds: IdBounds) -> list[Any]:
        """Apply stages such as `| stats count()` to the matches of a query, and return the rows.

        A column `@record(kind)` has the keys of the kinds, not their display texts.
        """
        plan = _plan_of(stages)
        request = Tabulate(after=bounds.after, before=bounds.before, search=self._search(query), plan=plan)
        with tabulate(self.client, request, self._timing, self._must_end) as table:
            return list(self.client.scheduler.paced(table.rows()))

    def occurrences(
        self, query: str, first_ms: int, last_ms: int, step_ms: int, marks: Sequence[StoredMark] = ()
    ) -> Sequence[Occurrences]:
        """Count the matches in steps of time as the list of errors does, in which logged copies follow their events."""
        reader = OccurrenceReader(self.client, self._timing, self._must_end, marks)
        return reader.read(self._search(query), *IdBounds.of_times(first_ms, last_ms), step_ms, with_examples=False)

    def bodies(self, messages: list[Message]) -> list[MessageBody]:
        """Convert messages to their form in a response, with their level, service and root cause."""
        presenter = Presenter(self.client.scheduler, self._extras, NO_SEARCH, self._services.default_topic)
        return list(presenter.bodies(messages))

    def _search(self, query: str) -> Search:
        return search_params.search({"q": query}, has_topics=self._services.has_topics)


@functools.lru_cache(maxsize=128)  # The stages of all pages differ only in their step of time.
def _plan_of(stages: str) -> str:
    return encoded_plan(with_kind_keys(parser.parse_table(stages, has_topics=True).plan))
