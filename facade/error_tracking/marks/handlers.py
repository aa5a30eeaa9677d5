"""Handles `/v1/marks`, which lists, stores and removes marks.

A *mark* is a person's decision to ignore or resolve a kind of message in one service. A request sees and changes only
the marks in its own topics. A mark in any other topic is reported as missing.
"""

import falcon
import structlog
from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import new_version
from common.error_tracking.marks.mark_storage import (
    MarkEntry,
    MarkScope,
    StoredMark,
    marks_in_force,
    store_of,
)
from common.error_tracking.marks.message_kind_hashes import hash_of, wildcards_of
from common.error_tracking.migrations.mark_topics import MARK_STORES
from common.errors import MissingError, RequestError
from common.telemetry.metrics import Timing
from common.text import durations
from common.topics import Topics, shown_name
from facade.api import json_body, query_string
from facade.client import replicated_objects
from facade.client.client import Client
from facade.error_tracking.marks.lookup import OccurrenceReader, read_marks
from facade.error_tracking.marks.marks_from_request import draft_marks
from facade.error_tracking.marks.schema import MadeMarks, MarkList, MarkRequest, presented_mark, presented_marks
from facade.error_tracking.marks.unmatched_marks import unmatched_marks
from facade.query import search_params
from facade.query.handler_dependencies import QueryServices

log = structlog.get_logger()

MOST_MARKS = 10_000  # A cluster has at most this many, because each request reads them all.
LONGEST_MS = 3_650 * 86_400_000
_EXAMPLE = '{"kind": "POST /cart/* 500", "service": "shop", "state": "ignored", "for": "7d"}'


def list_marks(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    query_string.refuse_unknown(request.params, ("topic",))
    context = request.context
    marks = read_marks(services.client, context.timing)
    listed = presented_marks(marks)
    unmatched = unmatched_marks(marks, services.client, context.timing, context.must_end)
    if unmatched is None:
        json_body.answer(response, MarkList(listed, note="The log cannot tell now which marks match nothing."))
        return
    unmatched_ids = {mark.id for mark in unmatched}
    listed = [replace(mark, matches_nothing=True) if mark.id in unmatched_ids else mark for mark in listed]
    json_body.answer(response, MarkList(listed))


def post_mark(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/marks`: store the mark once for each topic of the request, and respond with the marks."""
    query_string.refuse_unknown(request.params, ("topic",))
    body = json_body.decode(request, MarkRequest, _EXAMPLE)
    if body.next_release and body.state != "resolved":
        raise RequestError("next_release needs the state resolved")
    query = None
    if body.query.strip():
        query = search_params.parse({"q": body.query}, has_topics=services.has_topics, formats=services.formats).search
    client, context = services.client, request.context
    now_ms = ids.now_ms()

    # Start with a mark on the whole kind in each topic. `client.topics` is None if the request covers all topics.
    # `draft_marks` then narrows these marks to what the user's query finds.
    wide_marks = [
        StoredMark(
            scope=MarkScope.of(shown_name(topic), body.service),
            kind_hash=hash_of(body.kind),
            wildcards=wildcards_of(body.kind),
            is_up_to_date=True,
            state=body.state,
            author=str(context.principal) if context.principal else None,
            at_ms=now_ms,
            until_ms=_until_ms(body, now_ms),
        )
        for topic in (services.topics if client.topics is None else client.topics)
    ]

    entries = _MarkEntries(client, context.timing)
    present = entries.in_force(None)
    draft = draft_marks(body, query, wide_marks, present, OccurrenceReader(client, context.timing, context.must_end))
    added = {mark.id for mark in draft.marks} - present.keys()
    if added and len(present) + len(added) > MOST_MARKS:
        raise RequestError(f"a cluster has at most {MOST_MARKS:,} marks; remove old ones with `threefold marks remove`")
    for mark in draft.marks:
        entries.replace(mark.id, mark)
        log.info("kind marked", mark=mark.id, state=mark.state, client=context.client)
    made = MadeMarks(
        marks=[presented_mark(mark, draft.limit_values) for mark in draft.marks],
        outside_query=UNSET if query is None else draft.outside_query,
        note=" ".join(draft.notes) or UNSET,
    )
    json_body.answer(response, made)


def delete_mark(services: QueryServices, request: falcon.Request, response: falcon.Response, mark_id: str) -> None:
    """Handle `DELETE /v1/marks/{mark_id}` by replacing the mark's entry with an empty one of a newer version."""
    query_string.refuse_unknown(request.params, ("topic",))
    client, context = services.client, request.context
    entries = _MarkEntries(client, context.timing)
    if mark_id not in entries.in_force(client.topics):
        raise MissingError(f"there is no mark {mark_id[:40]!r}; `threefold marks list` shows their ids")
    entries.replace(mark_id, None)
    log.info("mark removed", mark=mark_id, client=context.client)
    response.status = falcon.HTTP_204


class _MarkEntries:
    """The latest entries in the internal topics that hold marks, as one request has read them."""

    def __init__(self, client: Client, timing: Timing) -> None:
        self._client = client
        self._timing = timing
        self._entries = {store: replicated_objects.read(client, store, timing) for store in MARK_STORES}

    def in_force(self, topics: Topics) -> dict[str, StoredMark]:
        """Return by id the marks in `topics` that are neither removed nor expired. None stands for all topics."""
        entries = (entry for store_entries in self._entries.values() for entry in store_entries.values())
        return {mark.id: mark for mark in marks_in_force(entries, topics, ids.now_ms())}

    def replace(self, mark_id: str, mark: StoredMark | None) -> None:
        """Store a new version of a mark, or remove the mark if `mark` is None.

        An entry in another of MARK_STORES is overwritten with an empty one. The new entry is written first, with the
        highest version, so it wins even if the request fails in between.
        """
        old_entries = {store: entries[mark_id] for store, entries in self._entries.items() if mark_id in entries}
        newest_entry = max(old_entries.values(), key=lambda entry: entry.version, default=None)
        version = new_version(newest_entry)
        if mark:
            replicated_objects.write(self._client, store_of(mark), MarkEntry(mark_id, version, mark), self._timing)
            old_entries.pop(store_of(mark), None)

        # Remove the mark from every store that has not just received its new version.
        for store, entry in old_entries.items():
            if entry.mark:
                replicated_objects.write(self._client, store, MarkEntry(mark_id, version, None), self._timing)


def _until_ms(body: MarkRequest, now_ms: int) -> int:
    """Return when the requested mark expires, in milliseconds since 1970, or 0 if it has no duration."""
    if body.duration is None:
        return 0
    if body.state != "ignored":
        raise RequestError(f"a kind stays resolved until it is back, so for needs the state ignored, as in {_EXAMPLE}")
    duration_ms = (durations.typed_ns(str(body.duration), bare_seconds=True) or 0) // durations.NS_PER_MS
    if not 0 < duration_ms <= LONGEST_MS:
        raise RequestError(f"for must be a duration of up to 3650d, such as 2h or 7d, not {str(body.duration)[:40]!r}")
    return now_ms + int(duration_ms)
