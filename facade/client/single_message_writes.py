"""Stores single messages at the logging nodes. Those that several clients post at once travel as one request.

A request costs three nodes about 3 ms of work, and each message in it only another 0.05 ms. So concurrent posts wait
in a `Batcher` until the event loop is idle, and a lone post is sent at once.

After a failure it is safe to send a message to the next node, because a node ignores a message whose id it already has.
It looks for a `fresh` id only among recent arrivals. The ids of imports and of repeated uploads are not fresh.
"""

from collections.abc import Callable, Iterable, Sequence

import structlog

from common import ids
from common.client.log_client import AheadError, RetryPolicy
from common.client.progress_deadlines import Progress
from common.errors import OutcomeUnknownError, PeerError, UnavailableError
from common.protocol.log_message import Message, content_bytes, text_bytes
from common.protocol.packed_batch import ids_of
from common.protocol.requests_and_replies import Append, Appended
from common.telemetry import logs
from common.telemetry.metrics import Timing
from common.telemetry.request_context import RequestContext
from facade.client.clock_skew import CLOCKS_MS, ClockSkew
from facade.client.group_commit import Batcher, BatchLimits, Submission
from facade.client.write_outcomes import Acknowledgement, Outcome, acknowledged, outcomes_in, write_error
from facade.greenlet_scheduler import Scheduler

log = structlog.get_logger()

# 200 single posts are some milliseconds of work for a node.
SINGLE_POSTS = BatchLimits(messages=200, in_flight=2, idle_s=0.01)
# A request with keys is split among the nodes that own them, so it may wait for several flushes. On slow disks that
# takes seconds, so further posts wait at most `hold_s` for the requests in flight.
KEYED_POSTS = SINGLE_POSTS._replace(hold_s=1.0)
RECENT_S = 0.5  # for this long after a single post, another one is expected

Send = Callable[[Append, float, list[PeerError], Timing], Appended]  # like `Posts.send`


class Posts:
    """Stores single messages for all requests of a facade.

    Args:
        ask: `ClusterConnection.ask`, which finds a node, and fails over to the next one.
        policy: the time limits for one message, including its wait for other posts.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        ask: Callable[..., Appended],
        policy: RetryPolicy,
        clock: Callable[[], float],
        now_ms: Callable[[], int],
    ) -> None:
        self.clock_skew = ClockSkew(clock, now_ms)
        self._ask = ask
        self._policy = policy
        self._clock = clock
        self._now_ms = now_ms
        self._last_post_s = float("-inf")
        self._progress = Progress(clock)
        self._batcher = Batcher(scheduler, self._store_together, SINGLE_POSTS, clock, self._progress)
        # A particular node must check each idempotency key. Posts without a key must not wait for that node.
        self._keyed_batcher = Batcher(scheduler, self._store_together, KEYED_POSTS, clock, self._progress)

    def append(self, entry: Message, timing: Timing | None = None) -> Acknowledgement:
        """Store a message at any logging node; its new id makes it safe to try the next node after a failure.

        A message with an idempotency key is stored under the id of the first message with this key.

        Raises:
            KeyConflictError: the key was used with another message before.
            RequestError: the message is from the future.
            UnavailableError: the message is certainly not stored.
            OutcomeUnknownError: the message was sent, and no node confirmed it before the deadline.
        """
        return acknowledged(self.outcome_of(entry, timing or Timing()))

    def outcome_of(self, entry: Message, timing: Timing) -> Outcome:
        """Store one message like `append`, but return a rejection or failure as the outcome instead of raising it."""
        self._last_post_s = self._clock()
        batcher = self._keyed_batcher if entry.key else self._batcher
        size_bytes = content_bytes(entry) + text_bytes(entry.key)
        try:
            # Wait until the message is stored in one request with those of concurrent posts. It counts as 1 message.
            return batcher.submit(entry, 1, size_bytes, timing, self._policy.deadline_s)
        except TimeoutError as error:
            raise OutcomeUnknownError(entry.id, "its batch was not confirmed before its deadline") from error

    def append_urgent(self, topic: str, text: str) -> Acknowledgement:
        """Store a text in one of the URGENT_TOPICS; raises as `append`.

        It is sent alone, because a node with a full disk refuses a request that also has an ordinary message.
        """
        request = Append(entries=(Message(ids.new_id(), text, topic=topic),), fresh=True)
        (outcome,) = self.store(request, self._clock(), Timing(), self.send)
        return acknowledged(outcome)

    def has_single_posts(self) -> bool:
        """True if a client has recently posted a single message. Large batches then leave room for the next one."""
        return self._clock() - self._last_post_s < RECENT_S

    def _store_together(self, posts: Sequence[Submission[Message]], timing: Timing) -> Iterable[Outcome]:
        """Store the messages of several concurrent posts with one request, and return the outcome of each."""
        entries = tuple([post.item for post in posts])
        contexts = tuple([post.context for post in posts])
        # `arrived_ms` makes the nodes remember the idempotency key of a backdated message for the full period.
        arrived_ms = self.arrived_ms([entry.id for entry in entries if entry.key])
        request = Append(entries=entries, contexts=contexts, arrived_ms=arrived_ms, fresh=True)
        # The deadline counts from the start of the newest post, so that no post gets less than its full time.
        return self.store(request, posts[-1].began_s, timing, self.send)

    def store(self, request: Append, began_s: float, timing: Timing, send: Send) -> Iterable[Outcome]:
        """Store the messages of a request that began at `began_s`, and return the outcome of each.

        `send` delivers a request to a node, and appends each failed attempt to the list that it is given. If the nodes
        refuse the request because a message is ahead of their clocks, the other messages are still stored.
        """
        failures: list[PeerError] = []
        try:
            return outcomes_in(request.messages, send(request, began_s, failures, timing))
        except AheadError as error:
            return self.clock_skew.store_all_but_ahead(
                request, error, lambda part: send(part, began_s, failures, timing), failures
            )
        except UnavailableError as error:
            return [write_error(message_id, failures, error) for message_id in ids_of(request.messages)]

    def send(
        self,
        request: Append,
        began_s: float,
        failures: list[PeerError],
        timing: Timing,
        *,
        policy: RetryPolicy | None = None,
        progress: Progress | None = None,
    ) -> Appended:
        """Send messages to any logging node, failing over to the next one, and return the node's reply.

        The write began at `began_s`, and may have waited in a queue since. `progress` tracks when a write last made
        progress; only the wait since then counts against the deadline. `policy` replaces the default time limits. Each
        failed attempt is appended to `failures`. `LogClient.ask` describes the errors.
        """
        progress = progress or self._progress
        # However long the wait was, leave time for one full attempt.
        waited_s = min(progress.stalled_s(began_s), self._policy.deadline_s - self._policy.attempt_timeout_s)
        appended = self._ask(
            request,
            Appended,
            policy=policy or self._policy,
            waited_s=waited_s,
            progress=progress,
            failures=failures,
            timing=timing,
        )
        self.clock_skew.note_stored(request)
        if request.contexts and logs.shows_writes():  # Only requests from `_store_together` have contexts.
            _log_stored(request, appended)
        return appended

    def arrived_ms(self, keyed_ids: Sequence[str]) -> int:
        """Return the time from which nodes should remember a request's idempotency keys, or 0 for the default.

        `keyed_ids` are the ids of the messages that have a key. By default a key is remembered for a fixed period from
        the time in its message's id. For a message dated last week, that period might be over already. So if any id is
        more than CLOCKS_MS in the past, the result is the current time.
        """
        now_ms = self._now_ms()
        is_backdated = bool(keyed_ids) and now_ms - ids.time_ms(min(keyed_ids)) > CLOCKS_MS
        return now_ms if is_backdated else 0


def log_fields(contexts: Sequence[RequestContext]) -> dict[str, list[str]]:
    """Return the request ids and trace contexts of several requests, as fields for a line in the facade's own log."""
    return {
        "request_ids": [context.request_id for context in contexts],
        "traceparents": [context.traceparent for context in contexts],
    }


def _log_stored(request: Append, appended: Appended) -> None:
    """Log the node that took some posts, their texts, and their ids. Conflicts of idempotency keys are left out."""
    stored_as = appended.stored_as or ids_of(request.entries)
    indexes = [index for index in range(len(stored_as)) if index not in appended.conflicts]
    if indexes:
        contexts = [request.contexts[index] for index in indexes]
        message_ids = [stored_as[index] for index in indexes]
        shown = [logs.shown_text(request.entries[index].msg, request.entries[index].topic) for index in indexes]
        texts = {"msgs": shown} if any(shown) else {}
        log.info("stored", node=appended.node, **texts, ids=message_ids, **log_fields(contexts))
