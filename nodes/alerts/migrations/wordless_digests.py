"""Stores the kinds that a rule knows in such a way that release 0.11.0 knows them too, after a rollback.

That release knows an exception without the program's own words, and has only its digest once retention has removed the
lines. So `last_ms` gets that digest too. This release would take it for an exception that has occurred without words,
which makes all words known. So `own_ms`, which 0.11.0 skips, has the time of that occurrence, or 0.
"""

import heapq
from operator import itemgetter

from nodes.alerts.conditions.state import StoredKinds

MOST_DIGESTS = 500  # The oldest are kept, because retention removes their messages from the log first.


class WordlessDigests:
    """Carries those digests from one stored state to the next.

    Attributes:
        own_digests: the `last_ms` of the stored state without them.
    """

    def __init__(self, stored: StoredKinds) -> None:
        self.own_digests = {key: time_ms for key, time_ms in (stored.last_ms | stored.own_ms).items() if time_ms}
        self._last_ms = {key: stored.last_ms.get(key, 0) for key in stored.own_ms}

    def add_to(self, kinds: StoredKinds, known_ms: dict[str, int], oldest_ms: int) -> None:
        """Add the carried digests and those in `known_ms` to a state that is about to be stored."""
        latest_ms = self._last_ms | {key: max(ms, self._last_ms.get(key, 0)) for key, ms in known_ms.items()}
        needed = (item for item in latest_ms.items() if item[1] > max(oldest_ms, kinds.last_ms.get(item[0], 0)))
        self._last_ms = dict(heapq.nsmallest(MOST_DIGESTS, needed, key=itemgetter(1)))
        kinds.own_ms = {key: kinds.last_ms.get(key, 0) for key in self._last_ms}
        kinds.last_ms = kinds.last_ms | self._last_ms
