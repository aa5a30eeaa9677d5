"""Keeps waiting for a node that is slow but still working on a request, instead of failing over to another node.

Such a node answers PENDING before the attempt times out, and continues its work; see
`nodes.handlers.resumable_requests`. The client sends it the same request again at once. The deadline restarts whenever
a PENDING reports progress.
"""

from collections.abc import Awaitable, Callable

from msgspec import structs

from common.client.discovery import ReplyType
from common.client.query_quarantine import Quarantine
from common.client.request_state import RequestExchange
from common.errors import (
    AttemptUnknownError,
    Cause,
    CostlyQueryError,
    DisconnectedError,
    FailedError,
    NotErasableError,
    PeerError,
    RefusedError,
    UnavailableError,
    UnlistedError,
    UnreachableError,
)
from common.protocol.codec import Request
from common.protocol.requests_and_replies import PENDING_S, Append, Code
from common.protocol.search import TOO_COSTLY

# A request is not resent with less time left than this, because a timeout would make its node a suspect.
RESUME_S = 1.5 * PENDING_S
FRESH_S = 10.0  # a third of the time for which nodes recognise the retry of a fresh id


async def send_while_pending(
    send: Callable[[str, Request, RequestExchange[ReplyType]], Awaitable[ReplyType]],
    address: str,
    request: Request,
    exchange: RequestExchange[ReplyType],
    quarantine: Quarantine,
) -> ReplyType:
    """Send a request to one node, and again for as long as it answers PENDING, which means "still working on it".

    `exchange` holds the deadline and the failures of the request across all nodes. `quarantine` is told of nodes that
    die during the work, so that a query which crashes them is not passed on to all others.

    Raises:
        PeerError: the next node should be tried.
        CostlyQueryError, NotErasableError, UnavailableError: the request has failed, and would do so at any node.
    """
    has_work_begun = False
    last_progress_s = exchange.clock()
    while True:
        request = _with_lookup_if_needed(request, exchange)
        try:
            return await send(address, request, exchange)
        except PeerError as error:
            failure = error
        _raise_if_final(failure)
        # Any answer other than PENDING ends the attempts at this node.
        if not (isinstance(failure, RefusedError) and failure.code == Code.PENDING):
            raise _error_after_work_began(failure, exchange, quarantine) if has_work_begun else failure
        has_work_begun = True
        exchange.first = address  # The node keeps its partial work for a while, so the next round should try it first.

        # Progress renews the deadline. A node that has reported none for too long is given up.
        if failure.cause == Cause.PROGRESS:
            last_progress_s = exchange.clock()
            exchange.renew_deadline()
        elif exchange.clock() - last_progress_s > exchange.policy.stalled_s:
            raise _error_after_work_began(failure, exchange, quarantine)

        # Give up if too little time is left to ask again, or if the caller no longer waits.
        is_out_of_time = exchange.left_s() < RESUME_S and failure.cause != Cause.PROGRESS
        if is_out_of_time or exchange.must_end() or exchange.is_unwanted():
            exchange.failures.append(_error_after_work_began(failure, exchange, quarantine))
            raise UnavailableError(exchange.service, failure.reason) from failure  # Other nodes would take as long.


def _with_lookup_if_needed(request: Request, exchange: RequestExchange[ReplyType]) -> Request:
    """Return the request to send next. An Append loses its `fresh` flag if the node should look its ids up.

    With that flag, a node writes a record for each message, and merges it with a copy among its recent messages. After
    FRESH_S, the copy of an earlier attempt might no longer be among those. And merging a whole batch costs many times
    as much as storing it, so a batch that may be stored is looked up at once, unless its keys are looked up anyway.
    """
    if not (isinstance(request, Append) and request.fresh):
        return request
    is_late = exchange.clock() - exchange.began_s > FRESH_S
    may_be_stored = any(isinstance(failure, AttemptUnknownError) for failure in exchange.failures)
    if is_late or (may_be_stored and request.is_batch and not _has_keys(request)):
        return structs.replace(request, fresh=False)
    return request


def _has_keys(request: Append) -> bool:
    return bool(request.keys) or any(entry.key for entry in request.entries)


def _error_after_work_began(
    error: PeerError, exchange: RequestExchange[ReplyType], quarantine: Quarantine
) -> PeerError:
    """Return the error to report for a node that failed after it had begun to work on the request.

    For an Append, that must be an error which means "the messages may have been stored". This also records in
    `exchange` and `quarantine` if the node seems to have crashed, so that one query cannot crash every node in turn.
    """
    # A node that was working a moment ago and has now lost its connection has probably died. But an UnlistedError
    # only means that the registry has stopped listing the node, which may well be alive.
    if isinstance(error, DisconnectedError | UnreachableError) and not isinstance(error, UnlistedError):
        exchange.died.append(error.address)
        quarantine.note_deaths(exchange.request, exchange.died)
    if isinstance(exchange.request, Append) and not isinstance(error, AttemptUnknownError):
        return FailedError(error.address, error.reason)  # It is an AttemptUnknownError, so the outcome is open.
    return error


def _raise_if_final(error: PeerError) -> None:
    """Raise if a node has refused the request for a reason that applies to every node, so that retries are useless."""
    if not isinstance(error, RefusedError):
        return
    if error.cause == Cause.COSTLY_SEARCH:
        raise CostlyQueryError(TOO_COSTLY) from error
    if error.cause == Cause.NOT_ERASABLE:
        raise NotErasableError(error.explanation) from error
