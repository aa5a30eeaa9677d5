"""Handles a request that all logging nodes refuse, because a message is too far ahead of their clocks.

Either that message is dated in the future, or the clock of this facade is wrong. The other messages of the request are
stored anyway. In the second case the facade also reports that it is not ready, so that load balancers avoid it.
"""

from collections.abc import Callable, Sequence

from msgspec import structs

from common import ids
from common.client.log_client import AHEAD_S, REFUSAL_S, AheadError
from common.errors import PeerError, RequestError, ServiceError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed, ids_of, wire_fields
from common.protocol.requests_and_replies import Append, Appended
from facade.client.write_outcomes import Outcome, outcomes_in, write_error

# Clocks that differ by more than this are considered wrong, because they order the messages of different facades.
CLOCKS_MS = 5_000


class ClockSkew:
    """Remembers whether the nodes disagree with the clock of this facade.

    Args:
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
    """

    def __init__(self, clock: Callable[[], float], now_ms: Callable[[], int]) -> None:
        self._clock = clock
        self._now_ms = now_ms
        self._refusal = ""
        self._refusal_ends_s = 0.0

    @property
    def refusal(self) -> str:
        """The reason why the nodes refuse this facade's messages, if its clock is ahead of theirs. Otherwise "".

        While there is a reason, the facade reports that it is not ready. A load balancer may then send it no more
        messages, so no successful write could clear the reason. That is why it expires after REFUSAL_S.
        """
        return self._refusal if self._clock() < self._refusal_ends_s else ""

    def may_be_refused(self, message_id: str) -> bool:
        """True if the nodes may refuse a message as too far in the future, so that it should not share a request.

        That is so if they have recently found this facade's clock to be ahead, or if the message is ahead of that clock
        by more than clocks normally differ (CLOCKS_MS).
        """
        return bool(self.refusal) or ids.time_ms(message_id) - self._now_ms() > CLOCKS_MS

    def note_stored(self, request: Append) -> None:
        """Forget the refusal if the nodes have stored a message with the current time, so the clocks agree again.

        A request that has only old messages proves nothing, because nodes accept those from a fast clock too.
        """
        if self._refusal and self._now_ms() - ids.time_ms(max(ids_of(request.messages))) < CLOCKS_MS:
            self._refusal = ""

    def store_all_but_ahead(
        self, request: Append, refusal: AheadError, send: Callable[[Append], Appended], failures: Sequence[PeerError]
    ) -> list[Outcome]:
        """Store the acceptable messages of a request that was refused for a future timestamp.

        Returns the outcome of each message, in the request's order. A node does not say which message is ahead of its
        clock, so this does a binary search by time: it sends the older half alone, and so on. `send` adds its failed
        attempts to `failures`.
        """
        entries = request.messages
        by_time = sorted(range(len(entries)), key=ids_of(entries).__getitem__)
        outcomes: dict[int, Outcome] = {}
        # Throughout, by_time[:stored_end] are stored, and by_time[:refused_end] contains a message that is ahead.
        stored_end = 0
        refused_end = len(entries)
        while refused_end - stored_end > 1:
            middle = (stored_end + refused_end) // 2
            indices = sorted(by_time[stored_end:middle])
            half = _with_only(request, indices)
            try:
                appended = send(half)
            except AheadError:
                refused_end = middle
            except UnavailableError as error:
                outcomes |= {index: write_error(entries[index].id, failures, error) for index in by_time[stored_end:]}
                break
            else:
                outcomes.update(zip(indices, outcomes_in(half.messages, appended), strict=True))
                stored_end = middle
        # A message that has no outcome yet is the oldest one that is ahead, or a later one.
        return [
            outcomes.get(index) or self._error_for_future_message(entry, failures, refusal)
            for index, entry in enumerate(entries)
        ]

    def _error_for_future_message(
        self, entry: Message, failures: Sequence[PeerError], error: AheadError
    ) -> RequestError | ServiceError:
        """Return the error for a message that the nodes have refused because its time is ahead of their clocks.

        The result is normally UnavailableError, or OutcomeUnknownError if an attempt in `failures` got no answer and
        may have stored the message. It is RequestError only if the client is clearly at fault, and the message is
        certainly not stored. If this facade's clock is at fault, that is also remembered in `refusal`.
        """
        # The nodes accept times up to a minute ahead. AHEAD_S and ids.AHEAD_MS are that same limit in two units.
        time = ids.time_text(entry.id)
        nodes = ", ".join(error.nodes)
        reason = f"the time of the message, {time}, is over {AHEAD_S} s ahead of the clocks of {nodes}"

        # This facade's own clock tells who is at fault, allowing CLOCKS_MS (5 s) for normal differences between
        # clocks. If the message is under 5 s ahead of it, that clock is itself ahead. If it is over 55 s, the client
        # sent a future time. In between, the cause is unclear, and neither is blamed.
        ahead_ms = ids.time_ms(entry.id) - self._now_ms()
        is_facade_at_fault = ahead_ms < CLOCKS_MS
        is_client_at_fault = ahead_ms > ids.AHEAD_MS - CLOCKS_MS
        if is_facade_at_fault:
            self._refusal = reason
            self._refusal_ends_s = self._clock() + REFUSAL_S

        outcome = write_error(entry.id, failures, UnavailableError(error.service, reason))
        is_certainly_not_stored = isinstance(outcome, UnavailableError)
        if is_client_at_fault and is_certainly_not_stored:
            return RequestError(reason)
        return outcome


def _with_only(request: Append, indices: Sequence[int]) -> Append:
    """Return a copy of the request that contains only the messages at `indices`."""
    entries = request.messages
    if type(entries) is Packed:
        return structs.replace(request, **wire_fields(entries.at(indices)))
    contexts = tuple(request.contexts[index] for index in indices) if request.contexts else ()
    return structs.replace(request, entries=tuple(entries[index] for index in indices), contexts=contexts)
