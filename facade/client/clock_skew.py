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
        """Why all nodes refuse the messages of this facade: its clock is wrong. Empty if they do not.

        It is forgotten after REFUSAL_S, because a facade that says that it is not ready may get no more messages.
        """
        return self._refusal if self._clock() < self._refusal_ends_s else ""

    def may_be_refused(self, message_id: str) -> bool:
        """True if the nodes may refuse a message for its time."""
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
        """Return the error for a message whose time is ahead of the clocks of all nodes.

        If this facade's clock agrees with the nodes, the client sent a record from the future, and gets a RequestError.
        Otherwise the facade's clock is wrong: that is a ServiceError, and is remembered in `refusal`.
        """
        time = ids.time_text(entry.id)
        nodes = ", ".join(error.nodes)
        reason = f"the time of the message, {time}, is over {AHEAD_S} s ahead of the clocks of {nodes}"
        ahead_ms = ids.time_ms(entry.id) - self._now_ms()
        # CLOCKS_MS is the margin for normal differences between clocks.
        if ahead_ms < CLOCKS_MS:  # By this facade's clock the message is not ahead, so the clocks disagree.
            self._refusal = reason
            self._refusal_ends_s = self._clock() + REFUSAL_S
        outcome = write_error(entry.id, failures, UnavailableError(error.service, reason))
        # Blame the client only if this facade also finds the time too far ahead, and the message is surely not stored.
        if ahead_ms > ids.AHEAD_MS - CLOCKS_MS and isinstance(outcome, UnavailableError):
            return RequestError(reason)
        return outcome


def _with_only(request: Append, indices: Sequence[int]) -> Append:
    """Return a copy of the request that contains only the messages at `indices`."""
    entries = request.messages
    if type(entries) is Packed:
        return structs.replace(request, **wire_fields(entries.at(indices)))
    contexts = tuple(request.contexts[index] for index in indices) if request.contexts else ()
    return structs.replace(request, entries=tuple(entries[index] for index in indices), contexts=contexts)
