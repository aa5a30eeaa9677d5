"""Sends the batches of all sources to a server, so that each is stored exactly once.

A request is saved with its idempotency key before it is sent. It is repeated unchanged, even after a restart, until a
server acknowledges it. A single commit then advances the source's position and deletes the saved request. For
the commits that a power cut loses, see `request_keys`.

Each request has a URL query string with its topic and options. A refusal, such as for a topic that was removed, may
concern only one query string. So a refused request that is certainly not stored makes way for requests with other query
strings. Its lines stay with their source, and are read again later.
"""

import json
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from ..client.errors import RefusedError, UnavailableError
from .problem_reports import Reports
from .request_keys import KEYS_S, RequestKeys
from .source_interface import Batch, Source
from .state import State, StateError

# The limit on the logs in one request. In Base64 they stay below the 1 MiB that proxies allow by default.
REQUEST_BYTES = 524_288
FEWEST_BYTES = 256
GROW_AFTER = 1_000  # Status 413 halves the size of requests. It doubles again after this many successful ones.
# A refused query string lets others go first for this long. Trying sooner would write to the state too often.
REFUSED_S = 60.0
REFUSALS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN)  # the statuses that a query string can cause

Post = Callable[[str, bytes], dict[str, Any]]  # takes a query string and a body; raises as `Connection.answer`


class Delivery:
    """Sends one request at a time, taking the sources in turn. `query` is the query string for batches without one."""

    def __init__(
        self,
        sources: Mapping[str, Source],
        state: State,
        reports: Reports,
        query: str,
        now: Callable[[], float] = time.time,
        *,
        on_stored: Callable[[dict[str, Any], dict[str, Any]], None] = lambda _request, _answer: None,
    ) -> None:
        self._now, self._on_stored = now, on_stored
        self._sources, self._state, self._reports, self._query = sources, state, reports, query
        self._turns = deque(sources)  # the names of the sources; the first is asked next

        # The request that is not acknowledged yet. If the previous run has left one, a server may already have it.
        self._pending: dict[str, Any] | None = state.load("pending")
        self._may_be_stored = self._pending is not None
        self._keys = RequestKeys(state, reports, now)

        # The present limit on a request's size, and the successful requests since it was last lowered.
        self._max_request_bytes, self._successes_since_halving = REQUEST_BYTES, 0
        self._refusal_time_by_query: dict[str, float] = {}
        self._is_refused_and_unstored = False  # This describes the pending request.
        self.stored = self.dropped = 0

    @property
    def is_sending(self) -> bool:
        return self._pending is not None

    @property
    def has_refusals(self) -> bool:
        """True if some lines wait because their query string is refused."""
        return bool(self._refusal_time_by_query)

    def poll(self) -> None:
        """Let each source look for new input. While a request is pending, also save what they have changed."""
        for source in self._sources.values():
            source.poll(is_sending=self.is_sending)
        if self.is_sending:  # otherwise the next step commits
            with suppress(StateError):
                self._state.commit()

    def is_drained(self) -> bool:
        return not self.is_sending and all(source.is_drained() for source in self._sources.values())

    def end_recovery(self) -> None:
        """Stop looking for lines that a power cut has made this run read again. Call this once it `is_drained`."""
        if self._keys.is_recovering:
            self._keys.end_recovery()

    def backlog_bytes(self) -> int:
        """How much of the input that the sources have seen is not stored yet."""
        return sum(source.backlog_bytes() for source in self._sources.values())

    def step(self, post: Post) -> bool:
        """Make one attempt to send the pending request, or else the next batch.

        Return False if there is nothing to send.

        Raises StateError, and whatever `post` raises. The request then stays pending for the next call.
        """
        self._swap_out_refused_request()

        if not self._pending:
            self._pending = self._next_request()
        pending = self._pending
        if not pending and self._keys.is_recovering and self._has_caught_up():
            self._keys.note_caught_up()
        self._state.commit()  # the request is saved before it is sent, so that the next run can repeat it unchanged
        if not pending:
            self._refusal_time_by_query = self._recent_refusals()
            return False

        # Send it. After a failure, remember whether a server may have stored it nevertheless.
        body = {name: pending[name] for name in ("key", "chunks", "lost") if name in pending}
        try:
            answer = post(pending["query"], json.dumps(body).encode())
        except UnavailableError as error:
            self._may_be_stored |= error.may_be_stored
            raise
        except RefusedError as error:
            self._may_be_stored |= error.may_be_stored
            if self._fix_refused_request(pending, error.status):
                return True  # the next step tries again
            if error.status in REFUSALS and not self._may_be_stored:
                self._refusal_time_by_query[pending["query"]] = self._now()
                self._is_refused_and_unstored = True
            raise

        if answer.get("differing") and not self._may_be_stored and self._keys.is_in_series(pending):
            self._resend_with_another_key(pending)
        else:
            self._acknowledge(pending, answer)
        return True

    def _resend_with_another_key(self, pending: dict[str, Any]) -> None:
        """Give the lines of a request back to their source, because its key has already stored other lines.

        That happens if a virtual machine returns to a snapshot of its memory, from which it repeats its series of keys.
        """
        self._keys.retire_key()
        self._reports.doubt("a request's key was already used, as after a snapshot, so some lines may be stored twice")
        self._sources[pending["source"]].withdraw(_batch_of(pending))
        self._clear_pending()

    def _has_caught_up(self) -> bool:
        """Check, when no source has a batch, that none is still starting or refused."""
        return not self.has_refusals and not any(source.is_starting() for source in self._sources.values())

    def _swap_out_refused_request(self) -> None:
        """Replace a refused request by another one that is ready, so that one refusal does not block all sources.

        This happens only if the pending request was refused and is certainly not stored. The refused lines go back to
        their source, which offers them again later. If nothing else is ready, the request stays pending.
        """
        if self._pending and self._is_refused_and_unstored:
            # This skips recently refused query strings, and puts the new request into the state in place of the old.
            other = self._next_request()
            if other:
                self._sources[self._pending["source"]].withdraw(_batch_of(self._pending))
                self._pending = other
        self._is_refused_and_unstored = False

    def _acknowledge(self, pending: dict[str, Any], answer: dict[str, Any]) -> None:
        """Finish a request that a server has accepted: advance its source's read position, and delete the request.

        A request consists of chunks, which are pieces of logs. Raises UnavailableError unless `answer` has one result
        for each chunk.
        """
        if len(answer.get("chunks", ())) != len(pending["chunks"]):
            raise UnavailableError("the response is not that of a Threefold server")
        self._on_stored(pending, answer)
        self._sources[pending["source"]].acknowledge(_batch_of(pending), answer["chunks"])
        self._keys.acknowledge(pending, answer, was_repeated=self._may_be_stored)
        self._report_problems(pending, answer)
        self._refusal_time_by_query.pop(pending["query"], None)
        self._clear_pending()

        self.stored += answer["stored"]
        self.dropped += answer.get("dropped", 0)
        # Status 413 halves the size limit of requests. Double it again after every GROW_AFTER successful ones.
        self._successes_since_halving += 1
        if self._successes_since_halving % GROW_AFTER == 0:
            self._max_request_bytes = min(2 * self._max_request_bytes, REQUEST_BYTES)
        self._state.commit()  # moves the position and deletes the request, together

    def _next_request(self) -> dict[str, Any] | None:
        """Build a request from the next source that has a batch, and put it into the state. Return None if none has.

        Batches whose query string was refused recently are skipped.
        """
        refused = set(self._recent_refusals())
        if self._query in refused:
            refused.add("")  # a batch names the general query string by an empty one

        # Ask each source at most once. The one that is asked moves to the back, so that the sources take turns.
        for _ in self._sources:
            name = self._turns[0]
            self._turns.rotate(-1)
            batch = self._sources[name].read(self._max_request_bytes, refused)
            if batch:
                query = batch.query or self._query
                request = {"source": name, **self._keys.for_request(batch, query), "at": self._now()}
                request |= {"chunks": batch.chunks, "position": batch.position, "query": query}
                self._state.set("pending", request)
                return request
        return None

    def _recent_refusals(self) -> dict[str, float]:
        return {query: at for query, at in self._refusal_time_by_query.items() if 0 <= self._now() - at < REFUSED_S}

    def _fix_refused_request(self, pending: dict[str, Any], status: int) -> bool:
        """Try to fix a request that was refused with this HTTP status. Return whether it is worth trying again.

        Two causes can be fixed. After status 413 (too large), the lines go back to their source, and the size limit of
        requests is halved. After 400 or 403, a request that the previous run saved with other options, such as a wrong
        topic, gets the current options.
        """
        if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and self._max_request_bytes > FEWEST_BYTES:
            self._switch_to_smaller_requests(pending)
            return True

        # The options are in the URL's query string. Compare the saved one with what these lines would get now.
        source = self._sources[pending["source"]]
        current_query = source.query_for(_batch_of(pending)) or self._query
        if status in REFUSALS and pending["query"] != current_query:
            pending["query"] = current_query
            self._state.set("pending", pending)
            self._reports.doubt("the last run's open request is sent with the new options, so it may be stored twice")
            return True
        return False

    def _switch_to_smaller_requests(self, pending: dict[str, Any]) -> None:
        """Halve the size limit of requests, and give the lines of the oversized request back to their source."""
        self._max_request_bytes //= 2
        self._successes_since_halving = 0
        self._reports.warn("a server or a proxy refuses large requests, so smaller ones are sent")
        if self._may_be_stored:
            self._keys.retire_key()
            self._reports.doubt("the refused request was tried before, so its lines may be stored twice")
        self._sources[pending["source"]].withdraw(_batch_of(pending))
        self._clear_pending()

    def _clear_pending(self) -> None:
        """Forget the pending request. Its saved copy is deleted only by the next commit of the state."""
        self._pending, self._may_be_stored = None, False
        self._state.set("pending", None)

    def _report_problems(self, pending: dict[str, Any], answer: dict[str, Any]) -> None:
        """Report what the server's answer to a request says about rejected records and possible duplicates."""
        if pending["source"] == "reports":  # a report about a report could loop
            return
        for chunk, result in zip(pending["chunks"], answer["chunks"], strict=True):
            if result.get("rejected"):
                # The chunk's first field says where its records come from.
                origin = next(iter(chunk["fields"].values()))
                self._reports.loss(
                    f"a server rejected {result['rejected']} of the records of {origin}: {result['message']}"
                )
        differing = answer.get("differing")
        if differing:
            self._reports.warn(f"an earlier attempt has stored {differing} records in another form, which is kept")

        # A server remembers idempotency keys only for KEYS_S. After that, it cannot recognise a repeated request.
        may_have_stored_again = self._may_be_stored and answer["stored"]
        if may_have_stored_again and self._now() - pending["at"] > KEYS_S:
            self._reports.doubt(f"{answer['stored']} records may be stored twice: their request has outlived its key")


def _batch_of(request: dict[str, Any]) -> Batch:
    return Batch(request["chunks"], request["position"], request["query"])
