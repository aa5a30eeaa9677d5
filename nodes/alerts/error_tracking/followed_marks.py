"""Keeps the evaluator's copy of the marks up to date."""

from collections.abc import Callable, Sequence
from itertools import chain

from common.client.log_client import LogClient
from common.client.replicated_objects import CompactedTopic
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MARK_STORES, MarkEntry, latest_entries


class FollowedMarks:
    """Follows all stores of marks with one position, so it never has a change's removals without its mark.

    Attributes:
        latest: the latest entry of each mark, by its id.
        topic: holds the read position of all stores, and appends to the store of limited marks.
    """

    def __init__(self, client: LogClient, now_ms: Callable[[], int]) -> None:
        self.latest: dict[str, MarkEntry] = {}
        other_topics = [store.topic for store in MARK_STORES if store is not LIMITED_MARKS]
        self.topic = CompactedTopic(LIMITED_MARKS.topic, client, now_ms, also_reads=other_topics)

    async def read(self) -> None:
        """Read what is new. Raises UnavailableError, and may then be repeated."""
        await self.topic.read(self._add)

    def _add(self, texts: Sequence[str]) -> None:
        arrived = [entry for entry, _ in LIMITED_MARKS.decode(texts)]  # All stores have the same format.
        known = (self.latest[entry.name] for entry in arrived if entry.name in self.latest)
        self.latest |= latest_entries(chain(known, arrived))
