"""Runs the brief searches with which the query advisor learns which fields, values and services the log has.

They share a short deadline, so that a hint never delays a response by much.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from common.errors import RequestError, ServiceError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page
from common.protocol.search import Search
from common.query.conditions.condition_tree import Builtin, Contains, Equals
from common.query.conditions.message_matching import DecodedMessage
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Survey, Surveyed
from common.query.values.text_normalisation import NOTES, folded
from common.telemetry.metrics import Timing
from facade.api import query_string
from facade.query import field_listing, search_params
from facade.query.advisor.rewriting.draft_query import LogFacts
from facade.query.client.parallel_scans import DividedScan
from facade.query.handler_dependencies import QueryServices

CHECK_S = 2.0  # No search of one StoredLog goes on after this time.
PROBE_S = 0.5  # A search whose answer is not essential leaves the rest of that time to the others.
SERVICES = 200  # A mistyped name is compared with at most this many.
SEEN_FIELDS = 1_000  # A facade remembers one message for each of at most this many fields.


class StoredLog(LogFacts):
    """Looks up facts about the messages in a time range. A result is None if no node answers before the deadline."""

    def __init__(self, services: QueryServices, time_range: search_params.Query, must_end: Callable[[], bool]) -> None:
        self._services = services
        self._time_range = time_range
        self._must_end = must_end
        self._deadline_s = time.monotonic() + CHECK_S
        self._fields: dict[str, bool | None] = {}
        self._searches: dict[str, bool | None] = {}
        self._names: list[str] | None = None

    def has_field(self, name: str, /) -> bool | None:
        """Check whether any message has this field, even outside the time range: then its name is not a typo."""
        if name not in self._fields:
            exists = self.has_field_in_range(name)
            if exists is False and (self._time_range.after or self._time_range.before):
                exists = self.has_field_at_any_time(name)
            self._fields[name] = exists
        return self._fields[name]

    def has_field_at_any_time(self, name: str) -> bool:
        return bool(self._has_field(name, search_params.Query(), self._probe_deadline_s()))

    def has_field_in_range(self, name: str) -> bool | None:
        return self._has_field(name, self._time_range, self._deadline_s)

    def finds(self, search: str, /) -> bool | None:
        """True if a search has a match in the range. It gets about PROBE_S, and its result is cached."""
        if search not in self._searches:
            self._searches[search] = self.has_match(search, self._probe_deadline_s())
        return self._searches[search]

    def has_match(self, search: str, deadline_s: float | None = None) -> bool | None:
        """Check whether a search matches a message in the time range, without caching. None if invalid or timed out.

        `deadline_s` is a `time.monotonic()` value. By default, the search may use all the remaining time.
        """
        try:
            parsed = search_params.search(
                {"q": search}, has_topics=self._services.has_topics, formats=self._services.formats
            )
        except RequestError:
            return None
        newest = self._newest_id(self._time_range, parsed, deadline_s or self._deadline_s)
        return None if newest is None else bool(newest)

    def newest(self, search: str) -> DecodedMessage | None:
        """The newest match of a valid search, if one is found soon."""
        parsed = search_params.search({"q": search}, has_topics=self._services.has_topics)
        entries = self._newest_entries(self._time_range, parsed, self._probe_deadline_s())
        return DecodedMessage(entries[0].msg, entries[0].fields) if entries else None

    def field_names(self) -> Sequence[str]:
        """Return the field names of the newest messages in the range (cached), or none if no node answers."""
        if self._names is None:
            self._names = []
            with suppress(ServiceError):
                request = Survey(after=self._time_range.after, before=self._time_range.before)
                survey = self._services.client.ask("logging-service", request, Surveyed)
                self._names = [name for name, _ in survey.fields if name not in NOTES]
        return self._names

    def has_service(self, name: str, /) -> bool | None:
        """True if any message belongs to this service, even outside the time range."""
        newest = self._newest_id(
            search_params.Query(), encoded_search(Equals(Builtin.SERVICE, folded(name))), self._probe_deadline_s()
        )
        return None if newest is None else bool(newest)

    def service_names(self) -> Sequence[str]:
        """The most frequent services among the newest messages of the whole log; empty if no node answers."""
        with suppress(ServiceError):
            # `must_end` is always True here, so the survey stops after its first reply, which has the newest messages.
            listed = field_listing.survey(
                self._services.client, Survey(name="@service"), SERVICES, Timing(), lambda: True
            )
            return [value.value for field in listed.fields for value in field.values]
        return ()

    def _probe_deadline_s(self) -> float:
        return min(self._deadline_s, time.monotonic() + PROBE_S)

    def _has_field(self, name: str, time_range: search_params.Query, deadline_s: float) -> bool | None:
        """Check whether a message in the range has this field. Return None if the search gave no answer in time.

        The id of a message that has it is cached across requests. If that id lies within the range, no search is
        needed.
        """
        example_ids = self._services.seen_fields
        key = self._services.client.topics, name
        has_example_in_range = (
            key in example_ids
            and time_range.after < example_ids[key]
            and (not time_range.before or example_ids[key] < time_range.before)
        )
        if has_example_in_range:
            return True
        newest = self._newest_id(time_range, encoded_search(Contains(name, "")), deadline_s)  # Every value contains "".
        if newest:
            if len(example_ids) >= SEEN_FIELDS:
                example_ids.clear()
            example_ids[key] = newest

        # `newest` is None if the search gave no answer, and "" if it found no message.
        return None if newest is None else bool(newest)

    def _newest_id(self, time_range: search_params.Query, search: Search, deadline_s: float) -> str | None:
        """The id of the newest match; "" if there is none, and None if that is unknown."""
        entries = self._newest_entries(time_range, search, deadline_s)
        return None if entries is None else next((entry.id for entry in entries), "")

    def _newest_entries(
        self, time_range: search_params.Query, search: Search, deadline_s: float
    ) -> Sequence[Message] | None:
        """Search for the newest match, and return it in a sequence, which is empty if there is no match.

        Returns None if the deadline passes, the request ends, or the search fails.
        """
        if time.monotonic() >= deadline_s or self._must_end():
            return None
        request = replace(time_range, newest_first=True, search=search).request(1)
        with suppress(ServiceError, RequestError), DividedScan(self._services.client, request, Page, wanted=1) as scan:
            for page in scan:
                if page.entries or page.next is None:
                    return page.entries
                if time.monotonic() >= deadline_s or self._must_end():
                    break
        return None


def range_of(parameters: query_string.Parameters) -> search_params.Query:
    """A query for the whole time range of a request, without its search and its cursor."""
    return search_params.parse({name: parameters[name] for name in ("from", "to") if name in parameters})


def filters_beside(parameters: query_string.Parameters) -> str:
    """Return the conditions of each `q` but the last, as a prefix for a search. Those with stages are left out."""
    others = query_string.as_list(parameters.get("q", ""))[:-1]
    return "".join(f"({other}) " for other in others if other.strip() and "|" not in other)


def differing_matches(first: str, second: str) -> str:
    """Return a search for the messages that match exactly one of two searches."""
    return f"(({first}) -({second})) OR (({second}) -({first}))"
