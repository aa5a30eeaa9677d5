"""Keeps what a facade has read of some internal topics in memory, so that a request reads only what has changed.

Every request still asks a node, so its answer is as fresh as if it had read the whole topics. The copy is built anew
when the log no longer has all that was read: after a compaction, or after the log has gone back to a backup.

Requests share a copy without a lock. That is safe because they are greenlets of one thread, because adding a message
twice changes nothing, and because the position advances only after the messages before it have been added.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from common.client.discovery import LOGGING
from common.protocol.log_message import Message
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import PAGE_MESSAGES, Arrived, ReadSince
from common.telemetry.metrics import Timing
from facade.client.client import Client


class TopicView(Protocol):
    """What is computed from the messages of some topics. Their order and any repetitions must not matter."""

    def add_messages(self, messages: Iterable[Message]) -> None: ...


View = TypeVar("View", bound=TopicView)


@dataclass(slots=True)
class _Copy(Generic[View]):
    """A view of the messages up to `position`. It is valid while `Arrived.removals` and `Session.resets` stay."""

    view: View
    position: str
    removals: int
    resets: int


class FollowedTopics(Generic[View]):
    """Some internal topics, and the function that makes an empty view of them. Each facade has its own copy."""

    def __init__(self, topics: tuple[str, ...], new_view: Callable[[], View]) -> None:
        self._topics = topics
        self._new_view = new_view

    def read(self, client: Client, timing: Timing) -> View:
        """Return the view, with every change that was acknowledged before this call. Raises ServiceError.

        Other requests add to the same view whenever this one waits, so copy a collection before looping over it.
        """
        copy: _Copy[View] | None = client.followed_topics.get(self)
        if copy:
            page = self._read_on(client, copy, timing)
            if (page.removals, client.session.resets) == (copy.removals, copy.resets):
                return copy.view

        copy = _Copy(self._new_view(), BEGINNING, removals=0, resets=client.session.resets)
        copy.removals = self._read_page(client, copy, timing).removals
        # Always ask again: a page can lack both the entries that a compaction has just removed and their copies.
        self._read_on(client, copy, timing)
        client.followed_topics[self] = copy
        return copy.view

    def _read_on(self, client: Client, copy: _Copy[View], timing: Timing) -> Arrived:
        """Read to the end of the topics, and return the last page."""
        while (page := self._read_page(client, copy, timing)).more:
            pass
        return page

    def _read_page(self, client: Client, copy: _Copy[View], timing: Timing) -> Arrived:
        request = ReadSince(position=copy.position, limit=PAGE_MESSAGES, topics=self._topics)
        page = client.internal(*self._topics).ask(LOGGING, request, Arrived, timing=timing)
        copy.view.add_messages(client.scheduler.paced(page.entries))
        copy.position = page.next
        return page
