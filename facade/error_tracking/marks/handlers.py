"""Handles `/v1/marks`, which lists, stores and removes marks, and undoes those changes.

A *mark* is a person's decision to ignore or resolve a kind of message in one service. A request sees and changes only
the marks in its own topics. A mark in any other topic is reported as missing.
"""

from collections.abc import Callable, Iterable
from typing import TypeVar

import falcon
import structlog
from msgspec import UNSET
from msgspec.structs import asdict, replace

from common import ids
from common.error_tracking.marks.mark_storage import MarkScope, StoredMark
from common.error_tracking.marks.message_kind_hashes import hash_of, wildcards_of
from common.error_tracking.migrations.earlier_kinds import predates_corrections
from common.errors import MissingError, PreconditionError, RequestError, ServiceError
from common.text import durations
from common.topics import shown_name
from facade import problem_details
from facade.api import if_match, json_body, query_string
from facade.error_tracking.marks.lookup import OccurrenceReader, read_marks
from facade.error_tracking.marks.mark_changes import MarkChanges, MarksInForce, changing_marks, described
from facade.error_tracking.marks.marks_from_request import MarkDraft, draft_marks
from facade.error_tracking.marks.schema import (
    FailedItem,
    MadeMarks,
    MarkBatch,
    MarkBatchResult,
    MarkList,
    MarkRequest,
    StoredDecision,
    UndoRequest,
    UndoResult,
    compared_members,
    presented_mark,
    presented_marks,
)
from facade.error_tracking.marks.unmatched_marks import unmatched_marks
from facade.query import search_params
from facade.query.handler_dependencies import QueryServices

log = structlog.get_logger()

Result = TypeVar("Result")

LONGEST_MS = 3_650 * 86_400_000
_EXAMPLE = '{"kind": "POST /cart/* 500", "service": "shop", "state": "ignored", "for": "7d"}'
_TOO_LARGE_TO_UNDO = "The replaced mark is too large to be kept, so this cannot be undone."


def list_marks(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `GET /v1/marks`, and flag the marks that match nothing.

    Finding those reads the log. So unless `check` is set, it is done only for marks that an upgrade may have broken.
    """
    query_string.refuse_unknown(request.params, ("check", "topic"))
    checks_all = query_string.flag(request.params, "check")
    context = request.context
    marks = read_marks(services.client, context.timing)
    listed = presented_marks(marks)
    checked = marks if checks_all else list(filter(predates_corrections, marks))
    unmatched = unmatched_marks(checked, services.client, context.timing, context.must_end)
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
    client, timing = services.client, request.context.timing
    draft = _draft(services, request, body, MarksInForce(client, timing))
    with changing_marks(client, timing) as changes:
        made = _store(request, body, draft, changes)
    json_body.answer(response, made)


def post_batch(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/marks/batch`: store several decisions, and name those that have failed."""
    query_string.refuse_unknown(request.params, ("topic",))
    decisions = json_body.decode(request, MarkBatch, f'{{"decisions": [{_EXAMPLE}]}}').decisions
    client, timing = services.client, request.context.timing

    # A draft may search the log, so all are made before other changes have to wait.
    present = MarksInForce(client, timing)
    drafts, refused = _try_each(
        range(len(decisions)), lambda index: _draft(services, request, decisions[index], present)
    )
    with changing_marks(client, timing) as changes:
        made, failed = _try_each(drafts, lambda index: _store(request, decisions[index], drafts[index], changes))
    result = MarkBatchResult(
        results=[StoredDecision(**asdict(marks), index=index) for index, marks in made.items()],
        failed=sorted(refused + failed, key=lambda failure: failure.index),
        undo=list(changes.undoable.values()),
    )
    json_body.answer(response, result)


def post_undo(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/marks/undo`: put back what some changes have replaced, unless their marks have changed again."""
    query_string.refuse_unknown(request.params, ("topic",))
    body = json_body.decode(request, UndoRequest, '{"changes": ["5f0c2a91d47be836-9b1e04c7"]}')
    with changing_marks(services.client, request.context.timing) as changes:
        restored, failed = _try_each(range(len(body.changes)), lambda index: changes.undo(body.changes[index]))
    for index in restored:
        log.info("change of a mark undone", change=body.changes[index], client=request.context.client)
    json_body.answer(response, UndoResult(presented_marks(filter(None, restored.values())), failed=failed))


def delete_mark(services: QueryServices, request: falcon.Request, response: falcon.Response, mark_id: str) -> None:
    """Handle `DELETE /v1/marks/{mark_id}` by replacing the mark's entry with an empty one of a newer version."""
    query_string.refuse_unknown(request.params, ("topic",))
    client, context = services.client, request.context
    with changing_marks(client, context.timing) as changes:
        mark = changes.before.get(mark_id, client.topics)
        if mark is None:
            raise MissingError(f"there is no mark {mark_id[:40]!r}; `threefold marks list` shows their ids")
        _require_seen(request, [mark])
        changes.replace(mark_id, None)
        if mark_id in changes.undoable:
            response.set_header("X-Undo", changes.undoable[mark_id])
    log.info("mark removed", mark=mark_id, client=context.client)
    response.status = falcon.HTTP_204


def _draft(services: QueryServices, request: falcon.Request, body: MarkRequest, present: MarksInForce) -> MarkDraft:
    """Validate a decision, and build its marks."""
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
            covers_all_copies=True,
            state=body.state,
            author=str(context.principal) if context.principal else None,
            at_ms=now_ms,
            until_ms=_until_ms(body, now_ms),
        )
        for topic in (services.topics if client.topics is None else client.topics)
    ]
    reader = OccurrenceReader(client.reusing_lookups(), context.timing, context.must_end)
    return draft_marks(body, query, wide_marks, present, reader)


def _store(request: falcon.Request, body: MarkRequest, draft: MarkDraft, changes: MarkChanges) -> MadeMarks:
    """Store the marks of one decision, or none if one of them is refused."""
    _require_seen(request, [changes.before.get(mark.id) for mark in draft.marks])
    changes.require_room({mark.id for mark in draft.marks})
    for mark in draft.marks:
        changes.replace(mark.id, mark)
        log.info("kind marked", mark=mark.id, state=mark.state, client=request.context.client)
    undo = [changes.undoable[mark.id] for mark in draft.marks if mark.id in changes.undoable]
    notes = draft.notes if len(undo) == len(draft.marks) else [*draft.notes, _TOO_LARGE_TO_UNDO]
    return MadeMarks(
        marks=[presented_mark(mark, draft.limit_values) for mark in draft.marks],
        undo=undo,
        outside_query=draft.outside_query if body.query.strip() else UNSET,
        note=" ".join(notes) or UNSET,
    )


def _require_seen(request: falcon.Request, replaced: list[StoredMark | None]) -> None:
    """Raise PreconditionError if the request has `If-Match`, and that does not name each mark that it would replace."""

    def describe(index: int) -> str:
        mark = replaced[index]
        change = described(mark) if mark else "its mark was removed"
        return f"this would replace a decision that you have not seen: {change}"

    if_match.require_seen(request, [compared_members(mark) for mark in replaced], describe)


def _try_each(indexes: Iterable[int], action: Callable[[int], Result]) -> tuple[dict[int, Result], list[FailedItem]]:
    """Call an action with the index of each item of a request. Return the results by index, and the failures.

    Once the cluster has failed, the remaining items are not tried, because each would wait as long again.
    """
    results: dict[int, Result] = {}
    failures = []
    outage = ""
    for index in indexes:
        if outage:
            failures.append(FailedItem(index, 503, f"it was not tried, because {outage}"))
            continue
        try:
            results[index] = action(index)
        except (RequestError, ServiceError) as error:
            etags = error.etags if isinstance(error, PreconditionError) else ()
            failures.append(FailedItem(index, problem_details.status_of(error), str(error), etags or UNSET))
            if isinstance(error, ServiceError):
                outage = str(error)
    return results, failures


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
